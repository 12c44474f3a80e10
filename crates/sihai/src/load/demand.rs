//! The memory that keys will take in a cluster, in the form in which the cluster is asked whether they fit.

use super::plan::{Command, to_command};
use base::codec::Encode;
use base::{DatabaseId, DatabaseIndex};
use catalog::forecast::Addition;
use catalog::state::databases::Mode;
use client::human::printable;
use keyspace::AssembledKey;
use resp::Frame;
use shard::sizing::Sizer;
use std::collections::BTreeMap;

/// One part in this many is added to the measured size: a leader also makes room for the writes in flight.
const MARGIN_SHARE: u64 = 10;

/// The memory that a set of keys needs.
#[derive(Debug)]
pub(crate) struct Demand {
    sizer: Sizer,
    /// By the databases' ids in the source. The sizes include the margin.
    pub(crate) additions: BTreeMap<DatabaseId, Addition>,
    pub(crate) keys: u64,
    /// The size of all keys, without the margin.
    pub(crate) bytes: u64,
}

impl Demand {
    /// An empty demand.
    pub(crate) fn new(sizer: Sizer) -> Self {
        Self { sizer, additions: BTreeMap::new(), keys: 0, bytes: 0 }
    }

    /// Measures a key that will be written to a database with this number and mode.
    pub(crate) fn add(&mut self, database: Option<DatabaseIndex>, mode: Mode, key: AssembledKey) {
        let addition = self.additions.entry(key.database).or_insert_with(|| Addition {
            database,
            mode,
            slot_bytes: BTreeMap::new(),
        });
        let slot = base::slot_of(&key.key);
        let bytes = match mode {
            Mode::Available => self.sizer.available_bytes_of(key),
            Mode::Consistent | Mode::Local(_) => self.sizer.bytes_of(key),
        };
        *addition.slot_bytes.entry(slot).or_default() += bytes + bytes / MARGIN_SHARE;
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
    }

    /// The command that asks whether one part in `parts` of the keys fits.
    pub(crate) fn fit_command(&self, parts: u64) -> Command {
        let mut additions = Vec::from_iter(self.additions.values().cloned());
        for bytes in additions.iter_mut().flat_map(|addition| addition.slot_bytes.values_mut()) {
            *bytes = bytes.div_ceil(parts);
        }
        to_command(&[b"SIHAI", b"RESTORE", b"FIT", &additions.to_bytes()])
    }
}

/// The limits that the keys would exceed, from the reply to [`Demand::fit_command`]. `None` if the keys fit.
pub(crate) fn shortage_in(reply: &Frame) -> Option<String> {
    reply.as_bytes().map(|figures| printable(&String::from_utf8_lossy(figures)).into_owned())
}
