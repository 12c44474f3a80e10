//! The number of keys of each type, which shows without a scan whether a database has a key of some type.

use crate::record::{KINDS, code_of};
use base::database::Kind;

/// The number of keys of each type in one page of a table.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KindCounts([u64; KINDS]);

impl KindCounts {
    /// Whether some key has this type.
    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.0[usize::from(code_of(kind))] > 0
    }

    /// Counts a new key.
    #[inline]
    pub(crate) fn add(&mut self, kind: Kind) {
        self.0[usize::from(code_of(kind))] += 1;
    }

    /// Stops counting a key.
    #[inline]
    pub(crate) fn remove(&mut self, kind: Kind) {
        self.0[usize::from(code_of(kind))] -= 1;
    }
}
