//! A batch may lie in many ranges, and must not show in part. So the ranges of a repair are *held* until together they bring whole batches, and are then
//! taken in at once, or never.
//!
//! Each range is of another moment of its copy, or of another copy. A batch that one of them has seen is whole if all have, or if it is here already.
//! See docs/decisions/0027-whole-repairs.md.

use crate::data::Position;
use crate::early::Early;
use crate::entries::Item;
use crate::repair::{self, bounds};
use crate::show::Copies;
use crate::store::Store;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::Range;
use base::codec::{Decode, DecodeError, Encode};
use base::compact::{put_slice, put_varint, slice, varint};
use bytes::Bytes;

const CHECKED: &str = "it was read before it was held";

/// What waits for the end of a repair.
#[derive(Clone, Debug, Default)]
pub(crate) struct Held {
    /// By the order in which they came.
    pieces: BTreeMap<u64, Piece>,
    /// Whether some have been taken in, so that all must be.
    is_concluding: bool,
}

#[derive(Clone, Debug)]
struct Piece {
    /// What the bytes are of; they are a delta if of none.
    range: Option<Range>,
    bytes: Bytes,
}

impl Held {
    /// Keeps what lies in a range elsewhere, or a delta. It has been read.
    pub(crate) fn push(&mut self, range: Option<&Range>, bytes: &[u8]) {
        let number = self.pieces.last_key_value().map_or(0, |(last, _)| last + 1);
        self.pieces.insert(number, Piece { range: range.cloned(), bytes: Bytes::copy_from_slice(bytes) });
    }

    /// Moves about so many bytes of it into a snapshot's piece; whether there was any.
    pub(crate) fn write_some(&mut self, to: &mut Vec<u8>, bytes_max: usize) -> bool {
        let before = to.len();
        while let Some((number, Piece { range, bytes })) = self.pieces.pop_first() {
            put_varint(to, number);
            put_slice(to, &range.as_ref().map(Encode::to_bytes).unwrap_or_default());
            put_slice(to, &bytes);
            if to.len() >= bytes_max {
                break;
            }
        }
        to.len() > before
    }

    /// Takes what [`Held::write_some`] wrote.
    pub(crate) fn read_some(&mut self, rest: &mut &[u8]) -> Result<(), DecodeError> {
        while !rest.is_empty() {
            let number = varint(rest)?;
            let range = Some(slice(rest)?).filter(|range| !range.is_empty());
            let range = range.map(|range| Range::from_bytes(Bytes::copy_from_slice(range)));
            let (range, bytes) = (range.transpose()?, slice(rest)?);
            match &range {
                Some(range) => drop(repair::read_range(range, bytes)?),
                None => drop(crate::merge::read(bytes)?),
            }
            self.pieces.insert(number, Piece { range, bytes: Bytes::copy_from_slice(bytes) });
        }
        Ok(())
    }
}

impl Store {
    /// Whether something is left of a repair, for [`Store::conclude`].
    pub fn is_repairing(&self) -> bool {
        self.rules.is_holding && !(self.held.pieces.is_empty() && self.taken.is_empty())
    }

    /// Whether [`Store::conclude`] has begun and not ended. Batches show in part: nothing else may be called meanwhile that reads or changes data.
    #[inline]
    pub fn is_concluding(&self) -> bool {
        self.held.is_concluding
    }

    /// Whether what is held brings no batch in part. Takes time by the number of ranges.
    pub fn holds_whole(&self) -> bool {
        #[cfg(feature = "bugs")]
        if self.bugs.uneven_ranges_are_taken {
            return true;
        }
        if self.held.pieces.values().all(|piece| piece.range.is_none()) {
            return true;
        }
        let (mut reach, mut had) = (self.taken.clone(), self.context.clone());
        for Piece { range, bytes } in self.held.pieces.values() {
            match range.as_ref().and_then(bounds) {
                Some((first, last)) => {
                    reach.insert(first, last, &repair::read_seen(&mut &bytes[..]).expect(CHECKED))
                }
                None => had.insert_all(crate::merge::read_dots(&mut &bytes[..]).expect(CHECKED)),
            }
        }
        self.unclaimed().for_each(|dots| had.insert_all(dots));
        had.merge(&reach.common(Position::default(), Position::LAST).unwrap_or_default());
        // Those that were found equal, too: what they have seen may have deleted there what others bring.
        reach.iter().all(|(_, _, seen)| had.covers(seen))
    }

    /// Ends a repair: what is held is taken in if it is [whole](Store::holds_whole), and forgotten if not. One call takes in one range; it is to be repeated
    /// until it answers that all is done. After each the store may have changes of its own to tell.
    pub fn conclude(&mut self, shown: &mut dyn Copies) -> bool {
        if !self.held.is_concluding && !self.holds_whole() {
            base::mark!("a_repair_would_bring_batches_in_part");
            self.forget_repair();
            return true;
        }
        let next =
            self.held.pieces.iter().find_map(|(number, piece)| piece.range.is_some().then_some(*number));
        if let Some(Piece { range: Some(range), bytes }) =
            next.and_then(|next| self.held.pieces.remove(&next))
        {
            self.held.is_concluding = true;
            let fetched = repair::read_range(&range, &bytes).expect(CHECKED);
            let touched = self.take_range_in(&fetched, shown);
            self.taken.insert(fetched.first, fetched.last, &fetched.seen);
            self.finish(touched, shown);
            return false;
        }
        self.claim();
        self.taken.clear();
        for Piece { bytes, .. } in core::mem::take(&mut self.held).pieces.into_values() {
            let (dots, items) = crate::merge::read(&bytes).expect(CHECKED);
            self.take_batch_in(dots, items, shown);
        }
        self.take_due(shown);
        true
    }

    /// What was held, deferred or found equal counts for nothing: it will be looked at again.
    pub fn forget_repair(&mut self) {
        self.early = Early::default();
        if self.rules.is_holding {
            self.held = Held::default();
            self.taken.clear();
        }
    }

    /// Whether a delta brings something of which only a range that was found equal says that it is deleted. Who deleted it may have done more in that
    /// batch, in ranges that haven't come.
    pub(crate) fn is_overtaken(&self, items: &[Item<'_>]) -> bool {
        #[cfg(feature = "bugs")]
        if self.bugs.overtaken_deltas_are_taken {
            return false;
        }
        let is_overtaken = |item: &Item<'_>| {
            let Item::Part { database, key, part, new, .. } = item else { return false };
            let at = self.spot(*database, key, *part).at;
            new.iter().any(|new| self.taken.contains(at, new.dot) && !self.context.contains(new.dot))
        };
        self.rules.is_holding && !self.taken.is_empty() && items.iter().any(is_overtaken)
    }
}
