//! Anti-entropy. When deltas are lost, two replicas compare range digests (`digest`, `split`, `match_range`)
//! and exchange the ranges that differ (`extract`, `merge_range`).
//!
//! A range carries its sender's causal context: an element that is in that context but not in the range was
//! deleted. The receiver applies the context only to this range, until such ranges cover all positions.

use crate::copies::IncomingCopies;
use crate::data::Position;
use crate::element::{Element, Elements};
use crate::encoding::{Item, Part, Reader, Writer, take_decoded};
use crate::materialize::MaterializedView;
use crate::merge::{MergeError, Touched};
use crate::part_map::PartMap;
use crate::store::Store;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use base::codec::{DecodeError, Encode};
use base::compact::{byte, put_slice};
use base::database::annotations::{ANNOTATED_BYTES_MAX, Annotations};
use base::{Context, DatabaseId, Digest, Dot, Range, UnixMillis};
use bytes::Bytes;

/// The version of the range encoding.
const VERSION: u8 = 1;
/// The approximate size of an element in a range, without its payload.
const ELEMENT_BYTES: usize = 8;
/// The measured memory of a hash, a set or a sorted set, without its elements.
const STORED_COLLECTION_BYTES: i64 = 560;

/// Decodes a range bound: its first 16 bytes, padded with zeros.
fn position(bytes: &[u8]) -> Position {
    let mut all = [0; 16];
    let count = bytes.len().min(16);
    all[..count].copy_from_slice(&bytes[..count]);
    Position(u128::from_be_bytes(all))
}

/// The inverse of `position`. Trailing zeros are dropped, so that the encoding is canonical.
fn position_bytes(position: Position) -> Bytes {
    let all = position.0.to_be_bytes();
    let length = all.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    Bytes::copy_from_slice(&all[..length])
}

/// The first and last position of a range; `None` if it is empty.
pub(crate) fn bounds(range: &Range) -> Option<(Position, Position)> {
    let first = position(&range.from);
    let last = match &range.to[..] {
        [] => Position::LAST,
        to => Position(position(to).0.checked_sub(1)?),
    };
    (first <= last).then_some((first, last))
}

impl Store {
    /// The digest of the elements in a range.
    pub fn digest(&self, range: &Range, annotations: &dyn Annotations) -> Digest {
        let Some((first, last)) = bounds(range) else { return Digest::default() };
        let mut sum = Digest::default();
        self.databases.values().for_each(|data| sum += data.digest(first, last, annotations));
        sum
    }

    /// Splits a range into at most `parts` ranges with about equal numbers of elements. Returns one range if
    /// it can't be split.
    pub fn split(&self, range: &Range, parts: usize, annotations: &dyn Annotations) -> Vec<Range> {
        let Some((first, last)) = bounds(range) else { return alloc::vec![range.clone()] };
        let mut counts: Vec<(Position, u64)> = Vec::new();
        let all = self.digest(range, annotations).entries;
        let group_max = all / parts.max(1) as u64 / 4;
        self.databases
            .values()
            .for_each(|data| counts.extend(data.counts(first, last, group_max, annotations)));
        counts.sort_unstable();
        let (mut ranges, mut from) = (Vec::new(), range.from.clone());
        let mut before = 0;
        for (at, count) in counts {
            let threshold = all * (ranges.len() as u64 + 1) / parts.max(1) as u64;
            if before >= threshold
                && ranges.len() + 1 < parts
                && let Some(part) =
                    Range::new(from.clone(), position_bytes(at)).filter(|part| !part.to.is_empty())
            {
                from = part.to.clone();
                ranges.push(part);
            }
            before += count;
        }
        ranges.extend(Range::new(from, range.to.clone()));
        ranges
    }

    /// Encodes the longest prefix of `range` that fits into about `bytes_max`, together with the causal
    /// context. Returns the range that was covered, and its bytes.
    pub fn extract(&self, range: &Range, bytes_max: usize, annotations: &dyn Annotations) -> (Range, Bytes) {
        let Some((first, last)) = bounds(range) else { return (range.clone(), Bytes::new()) };
        let last = self.end_of(first, last, bytes_max, annotations);
        let to = match last.0.checked_add(1) {
            Some(next) if Some(last) != bounds(range).map(|(_, last)| last) => position_bytes(Position(next)),
            _ => range.to.clone(),
        };
        let mut writer = Writer::default();
        for (database, data) in &self.databases {
            for (_, key, part, elements) in data.parts((first, last), annotations) {
                writer.part((*database, key), part, &[], &elements);
            }
        }
        let mut seen = self.context.clone();
        // With staging, the elements depend only on the global context. A larger one would make the receiver
        // wait for updates that this replica lacks in other ranges.
        if !self.rules.stages_ranges
            && let Some(common) = self.range_contexts.common(first, last)
        {
            seen.merge(&common);
        }
        let mut bytes = Vec::with_capacity(writer.len() + 1024);
        bytes.push(VERSION);
        put_slice(&mut bytes, &seen.to_bytes());
        writer.finish(&mut bytes);
        (Range { from: range.from.clone(), to }, Bytes::from(bytes))
    }

    /// The last position up to which the elements fit into `bytes_max`. The first non-empty position is
    /// always included.
    fn end_of(
        &self,
        first: Position,
        last: Position,
        bytes_max: usize,
        annotations: &dyn Annotations,
    ) -> Position {
        let (mut sizes, mut limit) = (Vec::new(), last);
        for data in self.databases.values() {
            let mut sum = 0;
            for (at, key, part, elements) in data.parts((first, limit), annotations) {
                // No later position can fit.
                if sum > bytes_max {
                    limit = limit.min(at);
                    break;
                }
                let payloads =
                    elements.iter().map(|element| element.payload.len() + ELEMENT_BYTES).sum::<usize>();
                let size = key.len() + part.name().len() + payloads;
                sum += size;
                sizes.push((at, size));
            }
        }
        sizes.sort_unstable();
        let mut sum = 0;
        let start = sizes.first().map(|(at, _)| *at);
        for (at, size) in sizes.into_iter().take_while(|(at, _)| *at <= limit) {
            sum += size;
            if sum > bytes_max && Some(at) != start {
                return Position(at.0 - 1);
            }
        }
        if limit == last || start == Some(limit) { limit } else { Position(limit.0 - 1) }
    }

    /// Merges the output of another replica's `Store::extract` and updates the materialized view. Under
    /// `Rule::StageRanges`, stages it instead.
    ///
    /// # Errors
    /// If the range can't be decoded, or has a stamp too far in the future. The store is unchanged then.
    pub fn merge_range(
        &mut self,
        range: &Range,
        bytes: &[u8],
        now: UnixMillis,
        keyspace: &mut dyn MaterializedView,
    ) -> Result<(), MergeError> {
        let fetched = read_range(range, bytes)?;
        self.check_time(fetched.elements(), now)?;
        if self.rules.stages_ranges {
            self.staged.push(Some(range), bytes);
            return Ok(());
        }
        let (mut touched, incoming) = self.apply_range(&fetched, keyspace);
        self.settle_copies(incoming, &mut touched, keyspace);
        self.record_range(fetched.first, fetched.last, &fetched.seen);
        self.finish_merge(touched, keyspace);
        self.apply_deferred(keyspace);
        Ok(())
    }

    /// Applies the elements and deletions of a range. Returns the changed parts for `Store::finish_merge`,
    /// and the incoming copies for `Store::settle_copies`.
    pub(crate) fn apply_range(
        &mut self,
        fetched: &FetchedRange<'_>,
        keyspace: &mut dyn MaterializedView,
    ) -> (Vec<Touched>, Vec<IncomingCopies>) {
        base::invariant!("no batch is open during a merge", self.batch.is_none());
        let FetchedRange { first, last, ref seen, ref parts } = *fetched;
        self.check_own_retirement(seen, keyspace);
        let remote: BTreeSet<Dot> = fetched.elements().map(|(element, _)| element.dot).collect();
        let is_removed = |element: &Element| seen.contains(element.dot) && !remote.contains(&element.dot);
        let (mut touched, mut incoming) = (Vec::new(), Vec::new());
        for (database, key, part, new) in parts {
            incoming.extend(self.incoming_copies(incoming.last(), (*database, key, *part), new, keyspace));
        }
        let databases: Vec<DatabaseId> = self.databases.keys().copied().collect();
        for database in databases {
            self.remove_in_range(database, (first, last), is_removed, &mut touched, keyspace);
        }
        for (database, key, part, new) in parts {
            // Most elements of a range are already known.
            if new.iter().all(|element| self.context.contains(element.dot)) {
                continue;
            }
            let loc = self.locate(*database, key, *part);
            if first <= loc.at && loc.at <= last {
                self.merge_part(loc, &[], new.clone(), &mut touched, keyspace);
            }
        }
        (touched, incoming)
    }

    /// Estimates how much the memory of the data would grow if a fetched range were merged. The fetched
    /// elements replace all local ones that their sender has seen. Returns `None` if the range can't be
    /// decoded.
    pub fn estimate_growth(&self, range: &Range, bytes: &[u8], annotations: &dyn Annotations) -> Option<i64> {
        let FetchedRange { first, last, seen, parts } = read_range(range, bytes).ok()?;
        let local = self.databases.values().flat_map(|data| data.parts((first, last), annotations));
        let (mut added, mut replaced) = (StoredBytes::default(), StoredBytes::default());
        for (_, key, part, elements) in local {
            replaced.add(key, part, elements.iter().filter(|element| seen.contains(element.dot)));
        }
        for (_, key, part, elements) in &parts {
            added.add(key, *part, elements.iter());
        }
        Some(added.sum - replaced.sum)
    }

    /// Validates a range as `Store::merge_range` would, without changing anything.
    ///
    /// # Errors
    /// If `Store::merge_range` would reject the range: it can't be decoded, or has a stamp too far ahead.
    pub fn check_range(&self, range: &Range, bytes: &[u8], now: UnixMillis) -> Result<(), MergeError> {
        self.check_time(read_range(range, bytes)?.elements(), now)
    }

    /// Compares a range with the digest of a replica whose context was `seen`, and returns whether they
    /// match. If so, the store records `seen` as the context of this range, as if it had fetched the range.
    /// Call `Store::take_delta` afterwards, because this can cause local writes.
    pub fn match_range(
        &mut self,
        range: &Range,
        digest: Digest,
        seen: &Context,
        keyspace: &mut dyn MaterializedView,
    ) -> bool {
        self.check_own_retirement(seen, keyspace);
        let is_same = self.digest(range, keyspace) == digest;
        if is_same && let Some((first, last)) = bounds(range) {
            self.record_range(first, last, seen);
            self.apply_deferred(keyspace);
        }
        is_same
    }

    fn record_range(&mut self, first: Position, last: Position, seen: &Context) {
        if self.context.covers(seen) {
            return;
        }
        if base::bug!(self.bugs.range_context_is_global) {
            self.context.merge(seen);
            return;
        }
        if base::bug!(self.bugs.no_range_contexts) && (first, last) != (Position::default(), Position::LAST) {
            return;
        }
        self.range_contexts.insert(first, last, seen);
        self.advance_context();
        // With staging, all range contexts are cleared when the repair ends.
        if !self.rules.stages_ranges {
            self.range_contexts.prune(&self.context);
        }
    }
}

/// Adds up the approximate memory of parts, which must come key by key.
#[derive(Default)]
struct StoredBytes {
    sum: i64,
    /// The key of the last collection that was counted.
    collection: Option<Vec<u8>>,
}

impl StoredBytes {
    fn add<'a>(&mut self, key: &[u8], part: Part<'_>, elements: impl Iterator<Item = &'a Element>) {
        for element in elements {
            let (name, payload) = (part.name().len(), element.payload.len());
            // The overheads of materialized values are measured, and bits count like members. Only a short
            // string shares its bytes with its materialized value.
            let stored = PartMap::bytes_of(part.name(), core::slice::from_ref(element)) as usize;
            self.sum += match part {
                Part::String => {
                    88 + (key.len() + payload) * if payload <= ANNOTATED_BYTES_MAX { 1 } else { 2 }
                }
                Part::Member(_) | Part::Bits(_) | Part::Field(_) => stored + 12 + name + payload,
                Part::Scored(_) => stored + 36 + 2 * name + payload,
            } as i64;
            if part != Part::String && self.collection.as_deref() != Some(key) {
                self.sum += STORED_COLLECTION_BYTES + 2 * key.len() as i64;
                self.collection = Some(key.to_vec());
            }
        }
    }
}

/// A decoded range: the elements from `first` to `last` of a replica whose context was `seen`.
pub(crate) struct FetchedRange<'a> {
    pub(crate) first: Position,
    pub(crate) last: Position,
    pub(crate) seen: Context,
    parts: Vec<(DatabaseId, &'a [u8], Part<'a>, Elements)>,
}

impl FetchedRange<'_> {
    fn elements(&self) -> impl Iterator<Item = (&Element, Part<'_>)> {
        self.parts.iter().flat_map(|(.., part, new)| new.iter().map(|element| (element, *part)))
    }
}

/// Decodes a range's header and returns the sender's context.
pub(crate) fn read_context(rest: &mut &[u8]) -> Result<Context, DecodeError> {
    if byte(rest)? != VERSION {
        return Err(DecodeError::Invalid("a range's version"));
    }
    take_decoded(rest)
}

/// Decodes the output of `Store::extract`.
pub(crate) fn read_range<'a>(range: &Range, mut bytes: &'a [u8]) -> Result<FetchedRange<'a>, DecodeError> {
    let (first, last) = bounds(range).ok_or(DecodeError::Invalid("a range without positions"))?;
    let rest = &mut bytes;
    let seen = read_context(rest)?;
    let mut reader = Reader::new(rest)?;
    let mut parts = Vec::new();
    while let Some(item) = reader.next()? {
        match item {
            Item::Part { database, key, part, removed, new } if removed.is_empty() => {
                parts.push((database, key, part, new))
            }
            _ => return Err(DecodeError::Invalid("a range's item")),
        }
    }
    Ok(FetchedRange { first, last, seen, parts })
}
