//! A minimal replica that supports adds, removes and range repair. An entry is an immutable dot, positioned
//! by its hash. It handles ranges and contexts like the real data, without the value types.

use base::codec::{Decode, Decoder, Encode, Encoder};
use base::{Context, Digest, Dot, Dots, Range};
use bytes::Bytes;
use gossip::Source;
use std::collections::{BTreeMap, BTreeSet};

/// The content of a delta.
#[derive(Clone, Debug, Default)]
pub struct Change {
    pub added: Vec<Dot>,
    pub removed: Vec<Dot>,
    /// Filler bytes that stand in for values.
    pub padding: usize,
}

/// A bucket of positions with a cached digest.
#[derive(Clone, Debug, Default)]
struct Slot {
    entries: BTreeMap<u64, Dot>,
    digest: Digest,
}

#[derive(Clone, Debug)]
pub struct Replica {
    context: Context,
    slots: Vec<Slot>,
    /// The start of each range merged during an unfinished repair, with the source's context.
    taken: BTreeMap<u64, Option<Context>>,
    /// Dots that deltas don't add to the context, as if peers had removed their entries. Only a repair adds
    /// them.
    pub unseen: BTreeSet<Dot>,
    /// Makes every repair inconsistent, discarding its ranges.
    pub is_inconsistent: bool,
    /// How many bytes an entry's value has.
    pub value_bytes: usize,
}

fn mix(word: u64) -> u64 {
    base::Rng::new(word).next_u64()
}

pub fn position_of(dot: Dot) -> u64 {
    mix(dot.origin.incarnation ^ mix(dot.sequence) ^ u64::from(dot.origin.node.0) << 32)
}

fn bytes_of(position: u64) -> Bytes {
    Bytes::copy_from_slice(&position.to_be_bytes())
}

/// The first position at or after these bytes, if any.
fn bound(bytes: &Bytes) -> Option<u64> {
    let mut padded = [0; 8];
    let length = bytes.len().min(8);
    padded[..length].copy_from_slice(&bytes[..length]);
    // Longer ones lie between two positions.
    u64::from_be_bytes(padded).checked_add(u64::from(bytes.len() > 8))
}

/// The first and the last position of a range, if there is any in it.
fn ends(range: &Range) -> Option<(u64, u64)> {
    let first = bound(&range.from)?;
    let last = if range.to.is_empty() {
        u64::MAX
    } else {
        bound(&range.to).map_or(Some(u64::MAX), |to| to.checked_sub(1))?
    };
    (first <= last).then_some((first, last))
}

impl Replica {
    /// An empty replica. `slots` must be a power of two.
    pub fn new(slots: usize) -> Self {
        let taken = BTreeMap::from([(0, None)]);
        Self {
            context: Context::default(),
            slots: vec![Slot::default(); slots],
            taken,
            unseen: BTreeSet::new(),
            is_inconsistent: false,
            value_bytes: 0,
        }
    }

    fn slot_of(&self, position: u64) -> usize {
        (position >> (64 - self.slots.len().trailing_zeros())) as usize
    }

    fn add(&mut self, dot: Dot) {
        let position = position_of(dot);
        let slot = self.slot_of(position);
        let slot = &mut self.slots[slot];
        if slot.entries.insert(position, dot).is_none() {
            slot.digest += Digest { entries: 1, sum: mix(position) };
        }
    }

    fn remove(&mut self, dot: Dot) {
        let position = position_of(dot);
        let slot = self.slot_of(position);
        let slot = &mut self.slots[slot];
        if slot.entries.remove(&position).is_some() {
            slot.digest -= Digest { entries: 1, sum: mix(position) };
        }
    }

    /// Entries in a range, in order.
    pub fn entries(&self, range: &Range) -> impl Iterator<Item = (u64, Dot)> {
        ends(range).into_iter().flat_map(|(first, last)| {
            let slots = &self.slots[self.slot_of(first)..=self.slot_of(last)];
            slots.iter().flat_map(move |slot| slot.entries.range(first..=last).map(|(at, dot)| (*at, *dot)))
        })
    }

    pub fn apply(&mut self, dots: Dots, change: &Change) {
        for dot in &change.added {
            let (_, taken) =
                self.taken.range(..=position_of(*dot)).next_back().expect("everything is in a range");
            let is_old =
                self.context.contains(*dot) || taken.as_ref().is_some_and(|seen| seen.contains(*dot));
            if !is_old {
                self.add(*dot);
            }
        }
        for dot in &change.removed {
            self.remove(*dot);
            self.context.insert(*dot);
        }
        for sequence in dots.first..=dots.last {
            let dot = Dot { origin: dots.origin, sequence };
            if !self.unseen.contains(&dot) {
                self.context.insert(dot);
            }
        }
    }

    pub fn merge_range(&mut self, range: &Range, bytes: Bytes) {
        if self.is_inconsistent {
            return;
        }
        let mut decoder = Decoder::new(bytes);
        let seen = Context::decode(&mut decoder).expect("a copy wrote it");
        let theirs: BTreeSet<Dot> = decoder.list().expect("a copy wrote it").into_iter().collect();
        let gone: Vec<Dot> = self
            .entries(range)
            .map(|(_, dot)| dot)
            .filter(|dot| seen.contains(*dot) && !theirs.contains(dot))
            .collect();
        gone.into_iter().for_each(|dot| self.remove(dot));
        for dot in theirs {
            let (_, taken) =
                self.taken.range(..=position_of(dot)).next_back().expect("everything is in a range");
            if !self.context.contains(dot) && !taken.as_ref().is_some_and(|seen| seen.contains(dot)) {
                self.add(dot);
            }
        }
        self.take(range, &seen);
    }

    /// True if the range has this digest, in which case it counts as merged.
    pub fn agree(&mut self, range: &Range, digest: Digest, seen: &Context) -> bool {
        let is_equal = self.digest(range) == digest;
        if is_equal {
            self.take(range, seen);
        }
        is_equal
    }

    /// Marks a range as merged. Once all ranges are, the context grows by the intersection of their contexts.
    fn take(&mut self, range: &Range, seen: &Context) {
        let Some((first, last)) = ends(range) else { return };
        for cut in [Some(first), last.checked_add(1)].into_iter().flatten() {
            let (_, before) = self.taken.range(..=cut).next_back().expect("everything is in a range");
            let before = before.clone();
            self.taken.insert(cut, before);
        }
        for (_, taken) in self.taken.range_mut(first..=last) {
            taken.get_or_insert_default().merge(seen);
        }
        let mut all = self.taken.values();
        let lowest = all.next().cloned().flatten();
        let lowest = all.fold(lowest, |lowest, taken| Some(lowest?.intersection(taken.as_ref()?)));
        if let Some(lowest) = lowest {
            self.context.merge(&lowest);
            self.taken = BTreeMap::from([(0, None)]);
        }
    }
}

impl Source for Replica {
    fn context(&self) -> &Context {
        &self.context
    }

    fn is_repair_consistent(&self) -> bool {
        !self.is_inconsistent
    }

    fn digest(&self, range: &Range) -> Digest {
        let Some((first, last)) = ends(range) else { return Digest::default() };
        let (from, to) = (self.slot_of(first), self.slot_of(last));
        let width = u64::MAX / self.slots.len() as u64 + 1;
        let mut all = Digest::default();
        for (number, slot) in (from..).zip(&self.slots[from..=to]) {
            let start = (number as u64).wrapping_mul(width);
            if first <= start && last >= start.wrapping_add(width).wrapping_sub(1) {
                all += slot.digest;
            } else {
                for at in slot.entries.range(first..=last).map(|(at, _)| *at) {
                    all += Digest { entries: 1, sum: mix(at) };
                }
            }
        }
        all
    }

    fn split(&self, range: &Range, parts: usize) -> Vec<Range> {
        let entries = self.digest(range).entries as usize;
        if entries < 2 {
            return vec![range.clone()];
        }
        let step = entries.div_ceil(parts);
        let cuts = self.entries(range).step_by(step).skip(1).map(|(at, _)| bytes_of(at));
        let mut from = range.from.clone();
        let mut split = Vec::new();
        for cut in cuts.chain([range.to.clone()]) {
            split.push(Range::new(from, cut.clone()).expect("the cuts are in order"));
            from = cut;
        }
        split
    }

    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes) {
        let one = 20 + self.value_bytes;
        let fitting = (bytes_max / one).max(1);
        let end = self.entries(range).nth(fitting).map(|(at, _)| bytes_of(at));
        let range = end.and_then(|end| Range::new(range.from.clone(), end)).unwrap_or_else(|| range.clone());
        let dots: Vec<Dot> = self.entries(&range).map(|(_, dot)| dot).collect();
        let mut buffer = Vec::new();
        let mut to = Encoder::new(&mut buffer);
        self.context.encode(&mut to);
        to.list(dots.iter());
        buffer.resize(buffer.len() + dots.len() * self.value_bytes, 0);
        (range, buffer.into())
    }
}

impl Encode for Change {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.list(self.added.iter());
        to.list(self.removed.iter());
        to.bytes(&vec![0; self.padding]);
    }
}

impl Decode for Change {
    fn decode(from: &mut Decoder) -> Result<Self, base::codec::DecodeError> {
        Ok(Self { added: from.list()?, removed: from.list()?, padding: from.bytes()?.len() })
    }
}
