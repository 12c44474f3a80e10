//! The request to run a map function on one page of a shard's keys, and its result.

use base::database::ScanPosition;
use base::{DatabaseId, GroupId, SessionId};
use bytes::Bytes;

/// Identifies one page of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageId {
    /// The coordinator's session.
    pub session: SessionId,
    /// The coordinator's id for the call.
    pub id: u64,
    /// The shard.
    pub group: GroupId,
    /// The start of the page.
    pub from: ScanPosition,
}

/// A request to run a function on a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The page.
    pub page: PageId,
    /// The database to scan.
    pub database: DatabaseId,
    /// The source of the function's library.
    pub library: Bytes,
    /// The function's name.
    pub function: String,
    /// The function's arguments, besides the keys.
    pub arguments: Vec<Bytes>,
}

/// The result of a `PageRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageResult {
    /// The function has run.
    Done {
        /// The function's return value.
        value: Bytes,
        /// The start of the shard's next page, if there is one.
        next: Option<ScanPosition>,
    },
    /// An error reply for the client.
    Failed(Bytes),
    /// Not executed; the page may be requested again, possibly from another node.
    Retry,
}

base::codec!(PageId { session, id, group, from });

base::codec!(PageRequest { page, database, library, function, arguments });

base::enum_codec!(PageResult, "a page result", {
    1 => Done { value, next },
    2 => Failed(error),
    3 => Retry,
});
