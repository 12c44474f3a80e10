//! Long strings. They are stored like collections, so that an undo log, a snapshot, a fork or a script's
//! workspace shares a long string instead of copying it.

use super::{COLLECTION_BYTES, Collection, Contents, Typed};
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::paged::PagedBytes;
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::Value;
use base::database::StringRef;
use base::database::strings::Pages;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// The longest string that is stored in its record. A longer string is stored in pages.
pub(crate) const CONTIGUOUS_BYTES_MAX: usize = crate::snapshot::WHOLE_BYTES_MAX;
/// With its two reference counts, a page fills an allocation of 8 KiB.
const PAGE_BYTES: u64 = (8 << 10) - 16;

/// A string of more than `CONTIGUOUS_BYTES_MAX` bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongString(PagedBytes<PAGE_BYTES>);

impl LongString {
    /// Copies `bytes`.
    pub(crate) fn of_bytes(bytes: &[u8]) -> Self {
        Self(PagedBytes::of(bytes))
    }

    /// Writes `part` at `offset`, after padding with zeros if necessary. Returns the new length.
    pub(crate) fn splice(&mut self, offset: usize, part: &[u8]) -> usize {
        if offset + part.len() > self.length() {
            self.0.grow((offset + part.len()) as u64);
        }
        self.0.write(offset as u64, part);
        self.length()
    }
}

impl Pages for LongString {
    fn length(&self) -> usize {
        self.0.len() as usize
    }

    fn page_from(&self, offset: usize) -> &[u8] {
        self.0.page_from(offset as u64)
    }
}

impl Typed for LongString {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::String(string) = collection { Some(string) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::String(string) = collection { Some(string) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::String(Box::new(self))
    }
}

/// As a collection, a long string has its bytes as elements.
impl Contents for LongString {
    fn count(&self) -> usize {
        self.length()
    }

    fn cost(&self) -> u64 {
        COLLECTION_BYTES + self.0.cost()
    }

    fn normalize(&mut self) {}

    fn encoding(&self, _: &Encodings) -> &'static str {
        "raw"
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        StringRef::Paged(self).pieces(0..self.length()).for_each(|piece| hasher.write(piece));
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        let end = self.length().min(cursor.rank.saturating_add(budget_bytes));
        let bytes = StringRef::Paged(self).slice(cursor.rank..end).into_owned();
        (Value::String(bytes), (end < self.length()).then_some(Cursor { rank: end, ..cursor }))
    }

    fn relocate(&mut self, range: MovedRange) {
        self.0.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.0.free_some(limit)
    }

    fn check(&self, _: MemberOrder) {
        self.0.check();
    }
}
