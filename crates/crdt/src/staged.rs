//! Atomic anti-entropy. A batch can span many ranges and must never be partly visible. So the ranges of a
//! repair are *staged*, and then either all applied or all discarded.
//!
//! Each range reflects a different point in time, or a different replica. The repair is *complete* if every
//! batch that one range includes is included in all ranges or is already applied here. See
//! docs/decisions/0027-whole-repairs.md.

use crate::copies::IncomingCopies;
use crate::data::Position;
use crate::deferred::DeferredFlushes;
use crate::delta_items::{Items, read_delta, read_dots};
use crate::encoding::Item;
use crate::materialize::MaterializedView;
use crate::repair::{self, bounds};
use crate::store::Store;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::Range;
use base::codec::{Decode, DecodeError, Encode};
use base::compact::{put_slice, put_varint, slice, varint};
use bytes::Bytes;

const CHECKED: &str = "ranges and deltas are validated before they are staged";

/// Ranges and deltas that wait for the repair to commit.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedRepair {
    /// The staged ranges and deltas, in order of arrival.
    entries: BTreeMap<u64, Staged>,
    /// Some ranges are applied, so the rest must follow.
    is_committing: bool,
    /// The copies (see `copies`) that the applied ranges have brought.
    incoming: Vec<IncomingCopies>,
}

#[derive(Clone, Debug)]
struct Staged {
    /// The range that `bytes` covers; `None` if `bytes` is a delta.
    range: Option<Range>,
    bytes: Bytes,
}

impl StagedRepair {
    /// Stages a fetched range, or a delta. The caller has validated it.
    pub(crate) fn push(&mut self, range: Option<&Range>, bytes: &[u8]) {
        let number = self.entries.last_key_value().map_or(0, |(last, _)| last + 1);
        // The bounds of a decoded range share the buffer of its whole operation, and would keep it alive.
        let copy = Bytes::copy_from_slice;
        let range = range.map(|range| Range { from: copy(&range.from), to: copy(&range.to) });
        self.entries.insert(number, Staged { range, bytes: copy(bytes) });
    }

    /// Moves entries into a snapshot chunk until it has about `bytes_max` bytes. Returns whether any were
    /// written.
    pub(crate) fn write_some(&mut self, to: &mut Vec<u8>, bytes_max: usize) -> bool {
        let before = to.len();
        while let Some((number, Staged { range, bytes })) = self.entries.pop_first() {
            put_varint(to, number);
            put_slice(to, &range.as_ref().map(Encode::to_bytes).unwrap_or_default());
            put_slice(to, &bytes);
            if to.len() >= bytes_max {
                break;
            }
        }
        to.len() > before
    }

    /// Loads the output of `StagedRepair::write_some`.
    pub(crate) fn read_some(&mut self, rest: &mut &[u8]) -> Result<(), DecodeError> {
        while !rest.is_empty() {
            let number = varint(rest)?;
            let range = Some(slice(rest)?).filter(|range| !range.is_empty());
            let range = range.map(|range| Range::from_bytes(Bytes::copy_from_slice(range)));
            let (range, bytes) = (range.transpose()?, slice(rest)?);
            match &range {
                Some(range) => drop(repair::read_range(range, bytes)?),
                None => drop(read_delta(bytes)?),
            }
            self.entries.insert(number, Staged { range, bytes: Bytes::copy_from_slice(bytes) });
        }
        Ok(())
    }
}

impl Store {
    /// Whether there is repair state for `Store::commit_repair` to finish.
    pub fn is_repairing(&self) -> bool {
        self.rules.stages_ranges && !(self.staged.entries.is_empty() && self.range_contexts.is_empty())
    }

    /// Whether `Store::commit_repair` has begun and not finished. Batches are partly visible then, so the
    /// caller must not read or change data.
    #[inline]
    pub fn is_committing_repair(&self) -> bool {
        self.staged.is_committing
    }

    /// Whether the staged ranges contain no partial batch. Linear in the number of ranges.
    pub fn is_repair_complete(&self) -> bool {
        if base::bug!(self.bugs.partial_repairs_commit) {
            return true;
        }
        if self.staged.entries.values().all(|staged| staged.range.is_none()) {
            return true;
        }
        let (mut covered, mut known) = (self.range_contexts.clone(), self.context.clone());
        for Staged { range, bytes } in self.staged.entries.values() {
            match range.as_ref().and_then(bounds) {
                Some((first, last)) => {
                    covered.insert(first, last, &repair::read_context(&mut &bytes[..]).expect(CHECKED))
                }
                None => known.insert_all(read_dots(&mut &bytes[..]).expect(CHECKED)),
            }
        }
        self.pending_flush_dots().for_each(|dots| known.insert_all(dots));
        known.merge(&covered.common(Position::default(), Position::LAST).unwrap_or_default());
        // Matched ranges count too: a batch in their context may have deleted elements in the matched range,
        // and changed other ranges as well.
        covered.iter().all(|(_, _, seen)| known.covers(seen))
    }

    /// Ends a repair: applies the staged ranges if `is_repair_complete`, and discards them otherwise. Each
    /// call applies one range; repeat until it returns true. Call `take_delta` after each call, because
    /// merging can cause local writes.
    pub fn commit_repair(&mut self, keyspace: &mut dyn MaterializedView) -> bool {
        if !self.staged.is_committing && !self.is_repair_complete() {
            base::mark!("repair_would_split_batch");
            self.abort_repair();
            return true;
        }
        let next =
            self.staged.entries.iter().find_map(|(number, staged)| staged.range.is_some().then_some(*number));
        if let Some(Staged { range: Some(range), bytes }) =
            next.and_then(|next| self.staged.entries.remove(&next))
        {
            self.staged.is_committing = true;
            let fetched = repair::read_range(&range, &bytes).expect(CHECKED);
            let (touched, incoming) = self.apply_range(&fetched, keyspace);
            self.staged.incoming.extend(incoming);
            self.range_contexts.insert(fetched.first, fetched.last, &fetched.seen);
            self.finish_merge(touched, keyspace);
            return false;
        }
        self.advance_context();
        self.range_contexts.clear();
        let (StagedRepair { entries, incoming, .. }, mut touched) =
            (core::mem::take(&mut self.staged), Vec::new());
        self.settle_copies(incoming, &mut touched, keyspace);
        self.finish_merge(touched, keyspace);
        for Staged { bytes, .. } in entries.into_values() {
            let (dots, items) = read_delta(&bytes).expect(CHECKED);
            self.apply_batch(dots, items, keyspace);
        }
        self.apply_deferred(keyspace);
        true
    }

    /// Discards staged ranges, deferred flushes and the contexts of matched ranges. A later repair finds the
    /// differences again.
    pub fn abort_repair(&mut self) {
        self.deferred = DeferredFlushes::default();
        if self.rules.stages_ranges {
            self.staged = StagedRepair::default();
            self.range_contexts.clear();
        }
    }

    /// Whether a delta adds an element that only the context of a matched range marks as deleted. The
    /// deleting batch may have changed other ranges that haven't arrived.
    pub(crate) fn is_overtaken(&self, items: &Items<'_>) -> bool {
        if base::bug!(self.bugs.overtaken_deltas_apply) {
            return false;
        }
        let is_overtaken = |item: &Item<'_>| {
            let Item::Part { database, key, part, new, .. } = item else { return false };
            let at = self.locate(*database, key, *part).at;
            new.iter().any(|new| self.range_contexts.contains(at, new.dot) && !self.context.contains(new.dot))
        };
        self.rules.stages_ranges
            && !self.range_contexts.is_empty()
            && items.iter().any(|item| is_overtaken(&item))
    }
}
