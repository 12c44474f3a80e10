//! Who has seen what, where no log puts changes in one order: every change of an available database takes a [`Dot`], and
//! a [`Context`] says which dots somebody has seen.
//!
//! A dot is used once, ever. So a node counts under a new [`Origin`] after every start: what it had given out without having
//! it on disk is lost, not given out again. A context keeps gaps apart from what was seen beyond them, because a maximum would claim them,
//! and what is claimed and isn't there counts as deleted.
//!
//! Starts that have a [number](Origin::number) can be *retired*: all their dots count as seen, and the context no longer names them. That a number is
//! retired is itself a dot, of an origin that each node keeps for this; so it is merged, compared and found missing like any other.

use crate::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use crate::ids::NodeId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

#[cfg(test)]
mod tests;

/// One start of a node, as the source of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The node.
    pub node: NodeId,
    /// Chosen by chance at each start, so that even a node restored from an old backup takes a new one. Where its highest byte is zero, the three
    /// behind that are its number.
    pub start: u64,
}

/// The greatest number of a start.
const NUMBER_MAX: u64 = (1 << 24) - 1;

impl Origin {
    /// A start that is never retired.
    pub fn unnumbered(node: NodeId, chance: u64) -> Self {
        Self { node, start: chance | 1 << 63 }
    }

    /// A start with a number, from 1; nothing once there are no more.
    pub fn numbered(node: NodeId, number: u64, chance: u32) -> Option<Self> {
        (1..=NUMBER_MAX).contains(&number).then(|| Self { node, start: number << 32 | u64::from(chance) })
    }

    /// Its place among the starts of its node, if it has one. Two may have the same, where nothing is known of the first.
    pub fn number(self) -> Option<u64> {
        Some(self.start >> 32).filter(|number| (1..=NUMBER_MAX).contains(number))
    }

    /// Whose dots say which numbers of a node are retired.
    fn of_retirements(node: NodeId) -> Self {
        Self { node, start: 0 }
    }
}

/// All starts of a node up to a number are over, and whatever they have told anybody was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Retirement {
    /// Whose starts.
    pub node: NodeId,
    /// The number of the last, 1 at least.
    pub through: u64,
}

impl Retirement {
    /// Whether this start is among them.
    pub fn covers(self, origin: Origin) -> bool {
        origin.node == self.node && origin.number().is_some_and(|number| number <= self.through)
    }
}

/// The name of one change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// Where it was made.
    pub origin: Origin,
    /// Its place among the changes made there: from 1, without gaps.
    pub sequence: u64,
}

/// Dots of one origin that follow each other. There is at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dots {
    /// Where they were made.
    pub origin: Origin,
    /// The sequence of the first.
    pub first: u64,
    /// The sequence of the last.
    pub last: u64,
}

/// Which dots were seen: for each origin all up to some place, and single stretches beyond it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// For each origin of which something was seen: stretches (first, last) in order, that neither overlap nor touch. None that is retired.
    seen: BTreeMap<Origin, Vec<(u64, u64)>>,
}

impl Context {
    /// Whether nothing was seen.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Whether `dot` was seen.
    pub fn contains(&self, dot: Dot) -> bool {
        self.contains_all(Dots { origin: dot.origin, first: dot.sequence, last: dot.sequence })
    }

    /// Whether all of `dots` were seen.
    pub fn contains_all(&self, dots: Dots) -> bool {
        let Some(stretches) = self.seen.get(&dots.origin) else { return self.is_retired(dots.origin) };
        let at = stretches.partition_point(|(_, last)| *last < dots.first);
        stretches.get(at).is_some_and(|(first, last)| *first <= dots.first && dots.last <= *last)
    }

    /// Up to where everything of `origin` was seen; 0 if its first change wasn't, or if it is retired.
    pub fn through(&self, origin: Origin) -> u64 {
        match self.seen.get(&origin).and_then(|stretches| stretches.first()) {
            Some((1, last)) => *last,
            _ => 0,
        }
    }

    /// The newest change of `origin` that was seen, whatever is missing before it; 0 if there is none, or if it is retired.
    pub fn newest(&self, origin: Origin) -> u64 {
        self.seen.get(&origin).and_then(|stretches| stretches.last()).map_or(0, |(_, last)| *last)
    }

    /// Sees `dot`; whether it is new.
    pub fn insert(&mut self, dot: Dot) -> bool {
        let new = !self.contains(dot);
        if new {
            self.insert_all(Dots { origin: dot.origin, first: dot.sequence, last: dot.sequence });
        }
        new
    }

    /// Sees all of `dots`.
    ///
    /// # Panics
    /// If there are none, or if they begin at 0: nothing has that place.
    pub fn insert_all(&mut self, dots: Dots) {
        assert!(
            0 < dots.first && dots.first <= dots.last,
            "dots are counted from 1, and there is one at least"
        );
        let Dots { origin, first, last } = dots;
        if self.is_retired(origin) {
            return;
        }
        if origin == Origin::of_retirements(origin.node) {
            let goes = |start: &Origin| start.number().is_some_and(|number| (first..=last).contains(&number));
            self.seen.retain(|start, _| start.node != origin.node || !goes(start));
        }
        let stretches = self.seen.entry(origin).or_default();
        // Those that overlap or touch become one.
        let from = stretches.partition_point(|(_, last)| last.saturating_add(1) < dots.first);
        let to = stretches.partition_point(|(first, _)| *first <= dots.last.saturating_add(1));
        let mut whole = (dots.first, dots.last);
        if let Some(joined) = stretches.get(from..to).filter(|joined| !joined.is_empty()) {
            whole.0 = whole.0.min(joined[0].0);
            whole.1 = whole.1.max(joined[joined.len() - 1].1);
        }
        stretches.splice(from..to, [whole]);
    }

    /// Sees all that `other` has seen.
    pub fn merge(&mut self, other: &Context) {
        for dots in other.iter() {
            if !self.contains_all(dots) {
                self.insert_all(dots);
            }
        }
    }

    /// Whether everything that `other` has seen was seen here too.
    pub fn covers(&self, other: &Context) -> bool {
        other.iter().all(|dots| self.contains_all(dots))
    }

    /// What `other` has seen and this one hasn't, in order.
    pub fn missing(&self, other: &Context) -> Vec<Dots> {
        let mut missing = Vec::new();
        for Dots { origin, mut first, last } in other.iter().filter(|dots| !self.is_retired(dots.origin)) {
            let own = self.seen.get(&origin).map_or(&[][..], Vec::as_slice);
            let at = own.partition_point(|(_, end)| *end < first);
            for (start, end) in &own[at..] {
                if *start > last {
                    break;
                }
                if first < *start {
                    missing.push(Dots { origin, first, last: start - 1 });
                }
                // Nothing lies behind the last number there is.
                let Some(next) = end.checked_add(1) else { break };
                first = next;
            }
            if first <= last && !self.contains_all(Dots { origin, first: last, last }) {
                missing.push(Dots { origin, first, last });
            }
        }
        missing
    }

    /// What both have seen: as much as one may claim who took one part of the data from each.
    pub fn minimum(&self, other: &Context) -> Context {
        let mut both = Context::default();
        for (origin, stretches) in &self.seen {
            let Some(others) = other.seen.get(origin) else { continue };
            let (mut mine, mut theirs) = (stretches.iter().peekable(), others.iter().peekable());
            let mut common = Vec::new();
            while let (Some((first, last)), Some((start, end))) = (mine.peek(), theirs.peek()) {
                let (from, to) = (*first.max(start), *last.min(end));
                if from <= to {
                    common.push((from, to));
                }
                if last <= end {
                    mine.next()
                } else {
                    theirs.next()
                };
            }
            if !common.is_empty() {
                both.seen.insert(*origin, common);
            }
        }
        // Who has retired a start has seen all that the other has of it.
        for (one, retiring) in [(self, other), (other, self)] {
            one.iter().filter(|dots| retiring.is_retired(dots.origin)).for_each(|dots| both.insert_all(dots));
        }
        both
    }

    /// Everything that was seen, as stretches in order.
    pub fn iter(&self) -> impl Iterator<Item = Dots> {
        self.seen.iter().flat_map(|(origin, stretches)| {
            stretches.iter().map(|(first, last)| Dots { origin: *origin, first: *first, last: *last })
        })
    }

    /// The origins of which something was seen, in order.
    pub fn origins(&self) -> impl Iterator<Item = Origin> {
        self.seen.keys().copied()
    }

    /// Of how many changes something is known to be missing before what was seen.
    pub fn gaps(&self) -> u64 {
        self.seen.values().map(|stretches| gaps_of(stretches)).sum()
    }

    /// Whether all dots of `origin` count as seen, whichever there are.
    pub fn is_retired(&self, origin: Origin) -> bool {
        let of_retirements = Origin::of_retirements(origin.node);
        origin.number().is_some_and(|sequence| self.contains(Dot { origin: of_retirements, sequence }))
    }

    /// Whether `origin` is retired, and `starts` were the [origins](Context::origins) of a context that had retired some of its node.
    pub fn is_retired_among(&self, origin: Origin, starts: &[Origin]) -> bool {
        self.is_retired(origin) && starts.contains(&Origin::of_retirements(origin.node))
    }

    /// The greatest number that a start of `node` is known to have had; 0 if none is.
    pub fn last_number(&self, node: NodeId) -> u64 {
        let numbers = self.origins().filter(|origin| origin.node == node).filter_map(Origin::number);
        numbers.fold(self.newest(Origin::of_retirements(node)).min(NUMBER_MAX), u64::max)
    }

    /// What was seen of the starts that are to be retired, and which of their node are already.
    pub fn concerned_by(&self, retirement: Retirement) -> Context {
        let is_concerned =
            |origin: Origin| retirement.covers(origin) || origin == Origin::of_retirements(retirement.node);
        let seen = self.seen.iter().filter(|(origin, _)| is_concerned(**origin));
        Context { seen: seen.map(|(origin, stretches)| (*origin, stretches.clone())).collect() }
    }

    /// From now on all dots of these starts count as seen.
    pub fn retire(&mut self, Retirement { node, through }: Retirement) {
        self.insert_all(Dots { origin: Origin::of_retirements(node), first: 1, last: through });
    }
}

/// How many numbers from 1 to the last are in no stretch.
fn gaps_of(stretches: &[(u64, u64)]) -> u64 {
    let mut end = 0;
    let mut gaps = 0;
    for (first, last) in stretches {
        gaps += first - end - 1;
        end = *last;
    }
    gaps
}

impl Dots {
    /// How many there are.
    pub fn count(self) -> u64 {
        // Sequences begin at 1, so this can't overflow.
        self.last - self.first + 1
    }

    fn check(self) -> Result<Self, DecodeError> {
        if 0 < self.first && self.first <= self.last { Ok(self) } else { Err(DecodeError::Invalid("dots")) }
    }
}

impl Encode for Origin {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.node.0);
        to.u64(self.start);
    }
}

impl Decode for Origin {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { node: NodeId(from.u32()?), start: from.u64()? })
    }
}

impl Encode for Retirement {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.node.0);
        to.u64(self.through);
    }
}

impl Decode for Retirement {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let retirement = Self { node: NodeId(from.u32()?), through: from.u64()? };
        let is_number = (1..=NUMBER_MAX).contains(&retirement.through);
        if is_number { Ok(retirement) } else { Err(DecodeError::Invalid("the number of a start")) }
    }
}

impl Encode for Dot {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.origin.encode(to);
        to.u64(self.sequence);
    }
}

impl Decode for Dot {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let dot = Self { origin: Origin::decode(from)?, sequence: from.u64()? };
        if dot.sequence > 0 { Ok(dot) } else { Err(DecodeError::Invalid("a dot")) }
    }
}

impl Encode for Dots {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.origin.encode(to);
        to.u64(self.first);
        to.u64(self.last);
    }
}

impl Decode for Dots {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Self { origin: Origin::decode(from)?, first: from.u64()?, last: from.u64()? }.check()
    }
}

/// A list of origins in order, each with the list of its stretches.
impl Encode for Context {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(u32::try_from(self.seen.len()).expect("a cluster has far fewer than 4 Gi origins"));
        for (origin, stretches) in &self.seen {
            origin.encode(to);
            to.u32(u32::try_from(stretches.len()).expect("gaps are filled long before there are 4 Gi"));
            for (first, last) in stretches {
                to.u64(*first);
                to.u64(*last);
            }
        }
    }
}

/// Takes nothing but what [`Context::encode`] writes, so that equal contexts have equal bytes, and no more memory than a few times
/// what the bytes take.
impl Decode for Context {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut seen = BTreeMap::new();
        for _ in 0..from.u32()? {
            let origin = Origin::decode(from)?;
            if seen.last_key_value().is_some_and(|(last, _)| *last >= origin) {
                return Err(DecodeError::Invalid("the order of origins"));
            }
            let mut stretches: Vec<(u64, u64)> = Vec::new();
            for _ in 0..from.u32()? {
                let dots = Dots { origin, first: from.u64()?, last: from.u64()? }.check()?;
                if stretches.last().is_some_and(|(_, last)| last.saturating_add(1) >= dots.first) {
                    return Err(DecodeError::Invalid("the order of dots"));
                }
                stretches.push((dots.first, dots.last));
            }
            if stretches.is_empty() {
                return Err(DecodeError::Invalid("an origin without dots"));
            }
            seen.insert(origin, stretches);
        }
        let context = Self { seen };
        if context.origins().any(|origin| context.is_retired(origin)) {
            return Err(DecodeError::Invalid("dots of a start that is retired"));
        }
        Ok(context)
    }
}
