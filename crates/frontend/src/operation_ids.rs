//! The ids by which a feature recognizes the replies to its requests.

/// The counter for the ids of scatters, searches, swaps, migrations, exports, gathers and partial replies.
#[derive(Debug, Default)]
pub(crate) struct OperationIds {
    last: u64,
}

impl OperationIds {
    /// Returns an id that no other operation of this incarnation has. The id is never 0.
    pub(crate) fn allocate(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}
