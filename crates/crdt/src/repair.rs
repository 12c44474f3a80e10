//! Where deltas are missing, two copies compare ranges and exchange what lies in those that differ. A range comes with all that its copy had
//! seen: what was seen and isn't there is deleted. Here it holds for this range only, until such ranges cover everything.

use crate::data::Position;
use crate::element::{Element, Elements};
use crate::entries::{Item, Part, Reader, Writer, decoded};
use crate::merge::{MergeError, Touched};
use crate::show::Copies;
use crate::store::Store;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use base::codec::{DecodeError, Encode};
use base::compact::{byte, put_slice};
use base::database::notes::Notes;
use base::{Context, DatabaseId, Digest, Dot, Range, UnixMillis};
use bytes::Bytes;

/// The version of a range's bytes.
const VERSION: u8 = 1;
/// Stretches with fewer elements aren't looked into where a range is divided.
const TOGETHER: u64 = 64;
/// What an element takes in a range beside its payload, about.
const ELEMENT_BYTES: usize = 8;

/// The position that a place in a range means: its first 16 bytes, zeros where there are fewer.
fn position(bytes: &[u8]) -> Position {
    let mut all = [0; 16];
    let count = bytes.len().min(16);
    all[..count].copy_from_slice(&bytes[..count]);
    Position(u128::from_be_bytes(all))
}

/// The same back, without zeros at the end, so that a position has one name.
fn name(position: Position) -> Bytes {
    let all = position.0.to_be_bytes();
    let length = all.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    Bytes::copy_from_slice(&all[..length])
}

/// The first and the last position of a range; nothing if none lies there.
pub(crate) fn bounds(range: &Range) -> Option<(Position, Position)> {
    let first = position(&range.from);
    let last = match &range.to[..] {
        [] => Position::LAST,
        to => Position(position(to).0.checked_sub(1)?),
    };
    (first <= last).then_some((first, last))
}

impl Store {
    /// What lies in a range, in brief.
    pub fn digest(&self, range: &Range, notes: &dyn Notes) -> Digest {
        let Some((first, last)) = bounds(range) else { return Digest::default() };
        let mut sum = Digest::default();
        self.databases.values().for_each(|data| sum += data.digest(first, last, notes));
        sum
    }

    /// Divides a range into at most `parts`, about equally full; into one if it can't be divided.
    pub fn split(&self, range: &Range, parts: usize, notes: &dyn Notes) -> Vec<Range> {
        let Some((first, last)) = bounds(range) else { return alloc::vec![range.clone()] };
        let mut counts: Vec<(Position, u64)> = Vec::new();
        let all = self.digest(range, notes).entries;
        let together = TOGETHER.max(all / parts.max(1) as u64 / 4);
        self.databases.values().for_each(|data| counts.extend(data.counts(first, last, together, notes)));
        counts.sort_unstable();
        let (mut ranges, mut from) = (Vec::new(), range.from.clone());
        let mut before = 0;
        for (at, count) in counts {
            let due = all * (ranges.len() as u64 + 1) / parts.max(1) as u64;
            if before >= due
                && ranges.len() + 1 < parts
                && let Some(part) = Range::new(from.clone(), name(at)).filter(|part| !part.to.is_empty())
            {
                from = part.to.clone();
                ranges.push(part);
            }
            before += count;
        }
        ranges.extend(Range::new(from, range.to.clone()));
        ranges
    }

    /// What lies in a range, or in as much of its front as takes about `bytes_max`, with what this copy has seen; and which range that is.
    pub fn extract(&self, range: &Range, bytes_max: usize, notes: &dyn Notes) -> (Range, Bytes) {
        let Some((first, last)) = bounds(range) else { return (range.clone(), Bytes::new()) };
        let last = self.end_of(first, last, bytes_max, notes);
        let to = match last.0.checked_add(1) {
            Some(next) if Some(last) != bounds(range).map(|(_, last)| last) => name(Position(next)),
            _ => range.to.clone(),
        };
        let mut entries = Writer::default();
        for (database, data) in &self.databases {
            for (_, key, part, elements) in data.parts((first, last), notes) {
                entries.part((*database, key), part, &[], &elements);
            }
        }
        let mut seen = self.context.clone();
        // Where ranges are held, the elements rest on nothing else; and who fetches would wait for what this copy still lacks elsewhere.
        if !self.rules.is_holding
            && let Some(common) = self.taken.common(first, last)
        {
            seen.merge(&common);
        }
        let mut bytes = Vec::with_capacity(entries.len() + 1024);
        bytes.push(VERSION);
        put_slice(&mut bytes, &seen.to_bytes());
        entries.finish(&mut bytes);
        (Range { from: range.from.clone(), to }, Bytes::from(bytes))
    }

    /// The last position whose elements fit into so many bytes, together with all before it; the first one that has any always fits.
    fn end_of(&self, first: Position, last: Position, bytes_max: usize, notes: &dyn Notes) -> Position {
        let (mut sizes, mut limit) = (Vec::new(), last);
        for data in self.databases.values() {
            let mut sum = 0;
            for (at, key, part, elements) in data.parts((first, limit), notes) {
                // Nothing behind this one can fit.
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

    /// Takes in what [`Store::extract`] of another copy gave for `range`, and shows what has become visible; or [holds](crate::Rule::Holding) it.
    ///
    /// # Errors
    /// If it can't be read or comes from the future; nothing has changed then.
    pub fn merge_range(
        &mut self,
        range: &Range,
        bytes: &[u8],
        now: UnixMillis,
        shown: &mut dyn Copies,
    ) -> Result<(), MergeError> {
        let fetched = read_range(range, bytes)?;
        self.check_time(fetched.elements(), now)?;
        if self.rules.is_holding {
            self.held.push(Some(range), bytes);
            return Ok(());
        }
        let touched = self.take_range_in(&fetched, shown);
        self.take(fetched.first, fetched.last, &fetched.seen);
        self.finish(touched, shown);
        self.take_due(shown);
        Ok(())
    }

    /// Takes in the elements of a range, and what it has deleted; answers what is still to be [shown](Store::finish).
    pub(crate) fn take_range_in(&mut self, fetched: &Fetched<'_>, shown: &mut dyn Copies) -> Vec<Touched> {
        base::invariant!("a batch is taken before something is merged", self.batch.is_none());
        let Fetched { first, last, ref seen, ref parts } = *fetched;
        self.beware_of(seen, shown);
        let theirs: BTreeSet<Dot> = fetched.elements().map(|element| element.dot).collect();
        let is_gone = |element: &Element| seen.contains(element.dot) && !theirs.contains(&element.dot);
        let mut touched = Vec::new();
        let databases: Vec<DatabaseId> = self.databases.keys().copied().collect();
        for database in databases {
            self.sweep(database, (first, last), is_gone, &mut touched, shown);
        }
        for (database, key, part, new) in parts {
            // Most of what a range has is here already.
            if new.iter().all(|element| self.context.contains(element.dot)) {
                continue;
            }
            let spot = self.spot(*database, key, *part);
            if first <= spot.at && spot.at <= last {
                self.take_in(spot, &[], new.clone(), &mut touched, shown);
            }
        }
        touched
    }

    /// Whether [`Store::merge_range`] would take in these bytes now. Nothing changes.
    ///
    /// # Errors
    /// Those of [`Store::merge_range`].
    pub fn check_range(&self, range: &Range, bytes: &[u8], now: UnixMillis) -> Result<(), MergeError> {
        self.check_time(read_range(range, bytes)?.elements(), now)
    }

    /// Another copy, which had seen `seen`, had entries with this digest in a range: if this one has the same now, all that was seen there is
    /// known here too, as if they had been sent. Whether they are the same. Afterwards the store may have changes of its own to tell.
    pub fn agree(&mut self, range: &Range, digest: Digest, seen: &Context, shown: &mut dyn Copies) -> bool {
        self.beware_of(seen, shown);
        let is_same = self.digest(range, shown) == digest;
        if is_same && let Some((first, last)) = bounds(range) {
            self.take(first, last, seen);
            self.take_due(shown);
        }
        is_same
    }

    fn take(&mut self, first: Position, last: Position, seen: &Context) {
        if self.context.covers(seen) {
            return;
        }
        #[cfg(feature = "bugs")]
        if self.bugs.one_range_is_all {
            self.context.merge(seen);
            return;
        }
        #[cfg(feature = "bugs")]
        if self.bugs.ranges_are_forgotten && (first, last) != (Position::default(), Position::LAST) {
            return;
        }
        self.taken.insert(first, last, seen);
        self.claim();
        // Otherwise all of it goes when the repair ends.
        if !self.rules.is_holding {
            self.taken.forget(&self.context);
        }
    }
}

/// What lies from `first` to `last` in another copy, which had `seen` so much.
pub(crate) struct Fetched<'a> {
    pub(crate) first: Position,
    pub(crate) last: Position,
    pub(crate) seen: Context,
    parts: Vec<(DatabaseId, &'a [u8], Part<'a>, Elements)>,
}

impl Fetched<'_> {
    fn elements(&self) -> impl Iterator<Item = &Element> {
        self.parts.iter().flat_map(|(.., new)| new)
    }
}

/// Takes the beginning of a range's bytes: what its copy had seen.
pub(crate) fn read_seen(rest: &mut &[u8]) -> Result<Context, DecodeError> {
    if byte(rest)? != VERSION {
        return Err(DecodeError::Invalid("a range's version"));
    }
    decoded(rest)
}

/// What [`Store::extract`] has written for a range.
pub(crate) fn read_range<'a>(range: &Range, mut bytes: &'a [u8]) -> Result<Fetched<'a>, DecodeError> {
    let (first, last) = bounds(range).ok_or(DecodeError::Invalid("a range without positions"))?;
    let rest = &mut bytes;
    let seen = read_seen(rest)?;
    let mut reader = Reader::new(rest)?;
    let mut parts = Vec::new();
    while let Some(item) = reader.next()? {
        match item {
            Item::Part { database, key, part, gone, new } if gone.is_empty() => {
                parts.push((database, key, part, new))
            }
            _ => return Err(DecodeError::Invalid("a range's item")),
        }
    }
    Ok(Fetched { first, last, seen, parts })
}
