//! Tells whether a write would leave the data as it is, without executing the write.

use crate::families::hyperloglog;
use crate::{Spec, id};
use base::database::Database;

/// Whether a write changes nothing so often that it is worth checking before the write is logged.
#[inline]
pub fn is_candidate(spec: &Spec) -> bool {
    spec.id == id::PFADD
}

/// The reply to a candidate that would change nothing in `db`. Returns `None` if the write may change
/// something, or fail.
pub fn reply(spec: &Spec, args: &[&[u8]], db: &dyn Database) -> Option<&'static [u8]> {
    (spec.id == id::PFADD && hyperloglog::has_counted(db, args[1], &args[2..])).then_some(b":0\r\n")
}
