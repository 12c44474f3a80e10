//! Keeps the catalog within a memory cap. Users, libraries, jobs and the definitions of indexes are in the
//! catalog, and a snapshot copies all of it at once. So the catalog may grow only to the size of one request.

use base::codec::Encode;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::jobs::JobChange;
use catalog::state::indexes::IndexChange;

/// A change of up to this size is never refused, so that a full node can still change a password or a user.
const SMALL_BYTES_MAX: usize = 1 << 10;

/// Measuring the size encodes the whole catalog, so it is repeated only after this many bytes of changes.
const UNMEASURED_BYTES_MAX: usize = 256 << 10;

/// The error for a change that would make the catalog too large.
pub(crate) const NO_ROOM: &[u8] = b"-OOM nothing was changed: the cluster's users, libraries, jobs and definitions of \
    indexes would exceed what a node's memory cap allows. Delete some, for example with JOB DELETE, or raise the cap\r\n";

/// This node's estimate of the catalog's size.
#[derive(Debug, Default)]
pub(crate) struct CatalogSize {
    /// The size at the last measurement, if there was one.
    measured_bytes: Option<usize>,
    /// The size of the changes that this node has proposed since the last measurement.
    added_bytes: usize,
}

impl CatalogSize {
    /// Counts a change whose encoding has `bytes`, and returns whether the catalog stays within `bytes_max`.
    pub(crate) fn admit(
        &mut self,
        catalog: &Catalog,
        change: &CatalogCommand,
        bytes: usize,
        bytes_max: usize,
    ) -> bool {
        match change {
            // A job copies a loaded library into the catalog, which the change's own size doesn't show.
            CatalogCommand::Job(JobChange::Start { .. } | JobChange::LoadAndStart { .. }) => {
                self.measured_bytes = None
            }
            CatalogCommand::SetUser { .. }
            | CatalogCommand::PutLibraries { .. }
            | CatalogCommand::Index(IndexChange::Create(..) | IndexChange::Alter(..))
                if bytes > SMALL_BYTES_MAX => {}
            _ => return true,
        }
        self.added_bytes += bytes;
        let is_certain = |measured: usize| {
            self.added_bytes <= UNMEASURED_BYTES_MAX && measured + self.added_bytes <= bytes_max
        };
        if self.measured_bytes.is_some_and(is_certain) {
            return true;
        }
        let measured = catalog.to_bytes().len();
        *self = Self { measured_bytes: Some(measured), added_bytes: bytes };
        measured + bytes <= bytes_max
    }
}
