//! Small collections, stored as consecutive rows in one exactly sized allocation. Cloning copies the bytes
//! and operations scan the rows; both are bounded by small limits.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the number of rows, less one (bits 0–6), and whether any row is flagged (bit 7) |
//! | … | the rows (see `rows`), in the same order as in a tree; hash fields in insertion order |
//!
//! An empty collection has no bytes. This format exists only in memory.

use crate::position::MemberOrder;
pub(crate) use rows::{FieldRow, Row, ScoredRow};
use std::marker::PhantomData;

/// The row encoding of each type.
mod rows;

/// A collection with more rows becomes a tree, so that the packed form is never the slower form. The limit is
/// small in tests, so that they often cross it.
pub(crate) const ROWS_MAX: usize = if cfg!(test) { 8 } else { 127 };
/// A collection that needs more bytes becomes a tree.
pub(crate) const BYTES_MAX: usize = if cfg!(test) { 256 } else { 2048 };
/// The limits of a packed hash, in fields and in bytes. Applications rely on the field order of any hash that
/// Redis packs, which is up to 128 fields whose names and values have up to 64 bytes.
const FIELDS_MAX: usize = if cfg!(test) { 7 } else { 128 };
const FIELD_BYTES_MAX: usize = if cfg!(test) { 320 } else { 18 << 10 };

const HEAD: usize = 1;
const COUNT: u8 = 0b0111_1111;
const FLAGGED: u8 = 0b1000_0000;

/// The overhead of an allocation, and the size to which it is rounded up. The minimum is two steps.
const ALLOCATION_OVERHEAD: u64 = 8;
const ALLOCATION_STEP: u64 = 16;

/// The rows of a small collection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Packed(Box<[u8]>);

/// A run of adjacent rows or, if empty, an insertion point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    rows: usize,
    start: usize,
    end: usize,
}

impl Span {
    /// The insertion point before the span.
    pub(crate) fn before(self) -> Self {
        Self { rows: 0, end: self.start, ..self }
    }
}

/// An iterator over rows.
#[derive(Debug)]
pub(crate) struct Rows<'a, R> {
    rest: &'a [u8],
    of: PhantomData<R>,
}

impl<'a, R: Row<'a>> Iterator for Rows<'a, R> {
    type Item = R;

    #[inline]
    fn next(&mut self) -> Option<R> {
        if self.rest.is_empty() { None } else { Some(R::read(&mut self.rest)) }
    }
}

/// The packed size of these `count` rows; `None` if they exceed a limit.
pub(crate) fn packed_len<'a, R: Row<'a>>(count: usize, rows: impl Iterator<Item = R>) -> Option<usize> {
    if count > R::COUNT_MAX {
        return None;
    }
    let mut len = HEAD;
    for row in rows {
        len += row.packed_len()?;
        if len > R::BYTES_MAX {
            return None;
        }
    }
    Some(len)
}

impl Packed {
    /// The collection of these `count` rows; `None` if they exceed a limit.
    pub(crate) fn of<'a, R: Row<'a>, I: Iterator<Item = R>>(
        count: usize,
        rows: impl Fn() -> I,
    ) -> Option<Self> {
        packed_len(count, rows())?;
        let mut packed = Self::default();
        let fits = packed.replace(packed.end(), &rows().collect::<Vec<_>>());
        base::invariant!("rows within the limits can be packed", fits);
        Some(packed)
    }

    /// The number of rows.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.first().map_or(0, |head| usize::from(head & COUNT) + 1)
    }

    /// Whether any row is flagged; see `Row::is_flagged`.
    #[inline]
    pub(crate) fn is_flagged(&self) -> bool {
        self.0.first().is_some_and(|head| head & FLAGGED != 0)
    }

    /// The heap memory of the rows. The result depends only on the rows, so that replicas agree.
    pub(crate) fn heap_bytes(&self) -> u64 {
        match self.0.len() as u64 {
            0 => 0,
            len => (len + ALLOCATION_OVERHEAD).next_multiple_of(ALLOCATION_STEP).max(2 * ALLOCATION_STEP),
        }
    }

    /// All rows, in order.
    #[inline]
    pub(crate) fn rows<'a, R: Row<'a>>(&'a self) -> Rows<'a, R> {
        Rows { rest: self.0.get(HEAD..).unwrap_or_default(), of: PhantomData }
    }

    /// The first row that matches, and its span.
    #[inline]
    pub(crate) fn find<'a, R: Row<'a>>(&'a self, matches: impl Fn(R) -> bool) -> Option<(Span, R)> {
        let mut rows = self.rows::<R>();
        loop {
            let start = self.0.len() - rows.rest.len();
            let row = rows.next()?;
            if matches(row) {
                return Some((Span { rows: 1, start, end: self.0.len() - rows.rest.len() }, row));
            }
        }
    }

    /// The row with this name, and its span.
    #[inline]
    pub(crate) fn find_name<'a, R: Row<'a>>(&'a self, name: &[u8]) -> Option<(Span, R)> {
        self.find(|row: R| row.name() == name)
    }

    /// For rows ordered by the hash of their names: the row with this name (`Ok`), or its insertion point
    /// (`Err`).
    pub(crate) fn locate<'a, R: Row<'a>>(
        &'a self,
        order: MemberOrder,
        name: &[u8],
    ) -> Result<(Span, R), Span> {
        if let Some(found) = self.find_name(name) {
            return Ok(found);
        }
        // Binary search, so that only about six names are hashed.
        let mut starts = [0u16; ROWS_MAX];
        let mut rows = self.rows::<R>();
        for start in &mut starts[..self.len()] {
            *start = (self.0.len() - rows.rest.len()) as u16;
            rows.next();
        }
        let own = order.of(name);
        let before = starts[..self.len()].partition_point(|&start| {
            let other = R::read(&mut &self.0[usize::from(start)..]).name();
            (order.of(other), other) < (own, name)
        });
        let start = starts[..self.len()].get(before).map_or(self.end().start, |&start| usize::from(start));
        Err(Span { rows: 0, start, end: start })
    }

    /// The span of up to `count` rows from `rank` on.
    pub(crate) fn span<'a, R: Row<'a>>(&'a self, rank: usize, count: usize) -> Span {
        let mut rows = self.rows::<R>();
        rows.by_ref().take(rank).for_each(drop);
        let start = self.end().start - rows.rest.len();
        let found = rows.by_ref().take(count).count();
        Span { rows: found, start, end: self.end().start - rows.rest.len() }
    }

    /// The rows from `rank` back to the first; none if `rank` is out of range.
    pub(crate) fn rows_back_from<'a, R: Row<'a>>(&'a self, rank: usize) -> impl Iterator<Item = R> {
        let count = if rank < self.len() { rank + 1 } else { 0 };
        let mut rows = Vec::with_capacity(count);
        rows.extend(self.rows::<R>().take(count));
        rows.into_iter().rev()
    }

    /// The insertion point after the last row.
    pub(crate) fn end(&self) -> Span {
        let end = self.0.len().max(HEAD);
        Span { rows: 0, start: end, end }
    }

    /// Replaces the rows of a span. Returns false, and changes nothing, if the result would exceed a limit.
    pub(crate) fn replace<'a, R: Row<'a>>(&mut self, span: Span, new: &[R]) -> bool {
        let count = self.len() - span.rows + new.len();
        let Some(added) = packed_len(count, new.iter().copied()).map(|len| len - HEAD) else { return false };
        let before = self.end().start;
        let after = before - (span.end - span.start) + added;
        if after > R::BYTES_MAX {
            return false;
        }
        let was_flagged = self.is_flagged();
        let mut bytes = Vec::from(std::mem::take(&mut self.0));
        if count == 0 {
            return true;
        }
        bytes.reserve_exact(after.saturating_sub(bytes.len()));
        bytes.resize(after.max(before), 0);
        bytes.copy_within(span.end..before, span.start + added);
        bytes.truncate(after);
        let mut gap = &mut bytes[span.start..span.start + added];
        new.iter().for_each(|row| row.write(&mut gap));
        bytes[0] = (count - 1) as u8;
        self.0 = bytes.into_boxed_slice();
        if new.iter().any(|row| row.is_flagged()) || was_flagged && self.has_flagged_row::<R::Borrowed<'_>>()
        {
            self.0[0] |= FLAGGED;
        }
        true
    }

    fn has_flagged_row<'a, R: Row<'a>>(&'a self) -> bool {
        self.rows::<R>().any(Row::is_flagged)
    }

    /// Panics if the header doesn't match the rows.
    pub(crate) fn check<'a, R: Row<'a>>(&'a self) {
        let len = packed_len(self.len(), self.rows::<R>());
        base::invariant!("a packed collection is within its limits", len == Some(self.end().start));
        base::invariant!("a packed collection counts its rows", self.rows::<R>().count() == self.len());
        base::invariant!(
            "the flag of a packed collection matches its rows",
            self.has_flagged_row::<R>() == self.is_flagged()
        );
        base::invariant!("an empty packed collection has no allocation", self.len() > 0 || self.0.is_empty());
    }
}

#[cfg(test)]
mod tests;
