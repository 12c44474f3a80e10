//! The memory of a database, counted by the pages of its table, so that a split needn't count it again.

use crate::table::PAGES;

/// The bytes of the records and collections in each page, and their sum.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PageBytes {
    total: u64,
    by_page: [u64; PAGES],
}

impl Default for PageBytes {
    fn default() -> Self {
        Self { total: 0, by_page: [0; PAGES] }
    }
}

impl PageBytes {
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    pub(crate) fn of(&self, page: usize) -> u64 {
        self.by_page[page]
    }

    /// Records that the size of a record or collection in `page` has changed from `before` to `after`.
    #[inline]
    pub(crate) fn change(&mut self, page: usize, before: u64, after: u64) {
        self.total = self.total - before + after;
        self.by_page[page] = self.by_page[page] - before + after;
    }

    /// Moves the counts of the pages from `first` on into a new `PageBytes`.
    pub(crate) fn split_off(&mut self, first: usize) -> Self {
        let mut upper = Self::default();
        for page in first..PAGES {
            upper.change(page, 0, self.by_page[page]);
            self.change(page, self.by_page[page], 0);
        }
        upper
    }
}
