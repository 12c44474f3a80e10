//! Tells whether a write would leave the data as it is, without executing the write.

use crate::families::hyperloglog;
use crate::{Spec, id, table};
use base::database::Database;

/// The way to answer a write that would change nothing.
#[derive(Clone, Copy, Debug)]
pub enum Answer {
    /// The write has this reply.
    Fixed(&'static [u8]),
    /// The write has the reply of this read-only command with the same arguments.
    Read(&'static Spec),
}

/// Whether a write changes nothing so often that it is worth checking before the write is logged.
#[inline]
pub fn is_candidate(spec: &Spec) -> bool {
    matches!(spec.id, id::PFADD | id::GEORADIUS | id::GEORADIUSBYMEMBER)
}

/// The answer to a candidate that would change nothing in `db`. Returns `None` if the write may change
/// something.
pub fn answer(spec: &Spec, args: &[&[u8]], db: &dyn Database) -> Option<Answer> {
    let read = match spec.id {
        id::PFADD => {
            return hyperloglog::has_counted(db, args[1], &args[2..]).then_some(Answer::Fixed(b":0\r\n"));
        }
        id::GEORADIUS => id::GEORADIUS_RO,
        id::GEORADIUSBYMEMBER => id::GEORADIUSBYMEMBER_RO,
        _ => return None,
    };
    // The second key is the destination of STORE or STOREDIST.
    let may_store = spec.keys(args).len() > 1;
    table::by_id(read).filter(|_| !may_store).map(Answer::Read)
}
