//! A flush deletes a database's keys and its search indexes, or neither, also if its gateway fails.

use super::Violation;
use crate::history::History;
use crate::history::flushes::{KEYS, Remains};

/// Checks what each flush has left behind.
pub fn check(history: &History) -> Vec<Violation> {
    let is_right = |remains: &&Remains| match (remains.has_index, remains.keys) {
        (false, 0) => true,
        (true, KEYS) => !remains.was_acknowledged,
        _ => false,
    };
    let wrong = history.flushes.remains.iter().filter(|remains| !is_right(remains));
    wrong.map(|remains| Violation::new("flushes", format!("a flush has left {remains:?}"))).collect()
}
