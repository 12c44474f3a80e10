//! Cursor and size budget for splitting a large collection in a snapshot. Each part is a value of the
//! collection's type with some of its elements.

/// The position in a value at which writing resumes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// For a stream: 0 for the entries, n for the n-th consumer group, and the next number for the producers.
    pub(crate) group: usize,
    /// The rank of the next element; for a string or a filter, the byte offset; for a document, the number
    /// of parts so far.
    pub(crate) rank: usize,
    /// For a document: the ranks that lead from its root to the next value.
    pub(crate) path: Vec<usize>,
}

/// The approximate overhead of an element in a part.
const ELEMENT_BYTES: usize = 8;

/// The bytes left for a part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    left: usize,
    is_untouched: bool,
}

impl Budget {
    /// A budget of about `budget_bytes` that admits at least one element.
    pub(crate) fn new(budget_bytes: usize) -> Self {
        Self { left: budget_bytes, is_untouched: true }
    }

    /// The most elements that the part can still take.
    pub(crate) fn elements_max(&self) -> usize {
        self.left / ELEMENT_BYTES + 1
    }

    /// Deducts an element from the bytes left for the part. Returns false if no bytes were left.
    pub(crate) fn take(&mut self, element_bytes: usize) -> bool {
        if self.left == 0 && !self.is_untouched {
            return false;
        }
        self.left = self.left.saturating_sub(element_bytes + ELEMENT_BYTES);
        self.is_untouched = false;
        true
    }
}
