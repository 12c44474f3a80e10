//! Causality tracking for available (CRDT) databases. Every change is identified by a [`Dot`], and a
//! [`Context`] is the set of dots that a replica has seen: a version vector that can represent gaps.
//!
//! A dot is never reused. Each incarnation of a node (one lifetime of its process) therefore uses a new
//! [`Origin`]: dots that were issued but not persisted are lost rather than issued again.
//!
//! A context records gaps exactly, because an absent element whose dot is in the context counts as deleted.
//! With only a maximum for each origin, elements that haven't arrived yet would count as deleted too.
//!
//! Incarnations that have a [number](Origin::number) can be *retired*: all their dots count as seen, and the
//! context stops listing them. A retirement is itself a dot, of a reserved origin per node, so it is merged,
//! compared and detected as missing like any other.

use crate::OrdMap;
use crate::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use crate::ids::NodeId;
use alloc::vec::Vec;

#[cfg(test)]
mod tests;

/// The source of dots (a CRDT actor): one incarnation of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The node.
    pub node: NodeId,
    /// Contains random bits drawn at each start, so that even a node restored from an old backup gets a new
    /// origin. If the highest byte is zero, the next three bytes are the incarnation number.
    pub incarnation: u64,
}

/// The highest incarnation number.
const NUMBER_MAX: u64 = (1 << 24) - 1;

impl Origin {
    /// An origin without an incarnation number. It is never retired.
    pub fn unnumbered(node: NodeId, random: u64) -> Self {
        Self { node, incarnation: random | 1 << 63 }
    }

    /// An origin with an incarnation number, counted from 1. `None` if the number is out of range.
    pub fn numbered(node: NodeId, number: u64, random: u32) -> Option<Self> {
        (1..=NUMBER_MAX)
            .contains(&number)
            .then(|| Self { node, incarnation: number << 32 | u64::from(random) })
    }

    /// The incarnation number, if any. Two origins of a node can share a number if the node and its peers had
    /// no record of the first origin.
    pub fn number(self) -> Option<u64> {
        Some(self.incarnation >> 32).filter(|number| (1..=NUMBER_MAX).contains(number))
    }

    /// The reserved origin whose dots are the retired incarnation numbers of `node`.
    fn for_retirements(node: NodeId) -> Self {
        Self { node, incarnation: 0 }
    }
}

/// States that all incarnations of a node up to a number have ended, and that every change they sent to any
/// peer has been seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Retirement {
    /// The node.
    pub node: NodeId,
    /// The last retired incarnation number, at least 1.
    pub through: u64,
}

impl Retirement {
    /// True if this retirement includes `origin`.
    pub fn covers(self, origin: Origin) -> bool {
        origin.node == self.node && origin.number().is_some_and(|number| number <= self.through)
    }
}

/// The unique id of one change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The origin that made the change.
    pub origin: Origin,
    /// Sequence number within the origin: from 1, without gaps.
    pub sequence: u64,
}

/// A non-empty interval of consecutive dots of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dots {
    /// The origin of all the dots.
    pub origin: Origin,
    /// The first sequence number.
    pub first: u64,
    /// The last sequence number, inclusive.
    pub last: u64,
}

/// A causal context: a set of dots, stored per origin as intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Sorted inclusive intervals per origin that neither overlap nor touch. Retired origins are absent.
    seen: OrdMap<Origin, Vec<(u64, u64)>>,
}

impl Context {
    /// True if the context has no dots.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }

    /// Whether `dot` was seen.
    pub fn contains(&self, dot: Dot) -> bool {
        self.contains_all(Dots { origin: dot.origin, first: dot.sequence, last: dot.sequence })
    }

    /// Whether all of `dots` were seen.
    pub fn contains_all(&self, dots: Dots) -> bool {
        let Some(intervals) = self.seen.get(&dots.origin) else { return self.is_retired(dots.origin) };
        let at = intervals.partition_point(|(_, last)| *last < dots.first);
        intervals.get(at).is_some_and(|(first, last)| *first <= dots.first && dots.last <= *last)
    }

    /// The end of the gap-free prefix of `origin`'s dots. 0 if its first dot is missing or it is retired.
    pub fn contiguous_end(&self, origin: Origin) -> u64 {
        match self.seen.get(&origin).and_then(|intervals| intervals.first()) {
            Some((1, last)) => *last,
            _ => 0,
        }
    }

    /// The highest sequence number seen of `origin`, ignoring gaps. 0 if there is none or it is retired.
    pub fn newest(&self, origin: Origin) -> u64 {
        self.seen.get(&origin).and_then(|intervals| intervals.last()).map_or(0, |(_, last)| *last)
    }

    /// Adds `dot`. Returns true if it is new.
    pub fn insert(&mut self, dot: Dot) -> bool {
        let new = !self.contains(dot);
        if new {
            self.insert_all(Dots { origin: dot.origin, first: dot.sequence, last: dot.sequence });
        }
        new
    }

    /// Adds all of `dots`.
    ///
    /// # Panics
    /// If the interval is empty or starts at 0.
    pub fn insert_all(&mut self, dots: Dots) {
        assert!(
            0 < dots.first && dots.first <= dots.last,
            "a dot interval is non-empty and starts at 1 or above"
        );
        let Dots { origin, first, last } = dots;
        if self.is_retired(origin) {
            return;
        }
        if origin == Origin::for_retirements(origin.node) {
            let is_covered =
                |start: &Origin| start.number().is_some_and(|number| (first..=last).contains(&number));
            self.seen.retain(|start, _| start.node != origin.node || !is_covered(start));
        }
        let intervals = self.seen.entry(origin).or_default();
        // Coalesce intervals that overlap or touch.
        let from = intervals.partition_point(|(_, last)| last.saturating_add(1) < dots.first);
        let to = intervals.partition_point(|(first, _)| *first <= dots.last.saturating_add(1));
        let mut merged = (dots.first, dots.last);
        if let Some(joined) = intervals.get(from..to).filter(|joined| !joined.is_empty()) {
            merged.0 = merged.0.min(joined[0].0);
            merged.1 = merged.1.max(joined[joined.len() - 1].1);
        }
        intervals.splice(from..to, [merged]);
    }

    /// Adds all dots of `other` (set union).
    pub fn merge(&mut self, other: &Context) {
        for (&origin, intervals) in &other.seen {
            let is_bulk = intervals.len() > 1 && origin != Origin::for_retirements(origin.node);
            if is_bulk && let Some(own) = self.seen.get_mut(&origin) {
                unite(own, intervals);
                continue;
            }
            for dots in intervals.iter().map(|&(first, last)| Dots { origin, first, last }) {
                if !self.contains_all(dots) {
                    self.insert_all(dots);
                }
            }
        }
    }

    /// True if this context is a superset of `other`.
    pub fn covers(&self, other: &Context) -> bool {
        other.iter().all(|dots| self.contains_all(dots))
    }

    /// The dots in `other` that aren't in this context, in order.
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
                // The interval ends at `u64::MAX`, so nothing can follow it.
                let Some(next) = end.checked_add(1) else { break };
                first = next;
            }
            if first <= last && !self.contains_all(Dots { origin, first: last, last }) {
                missing.push(Dots { origin, first, last });
            }
        }
        missing
    }

    /// The dots in both contexts: the most that a replica may claim after taking part of its data from each.
    pub fn intersection(&self, other: &Context) -> Context {
        let mut both = Context::default();
        for (origin, intervals) in &self.seen {
            let Some(others) = other.seen.get(origin) else { continue };
            let (mut mine, mut theirs) = (intervals.iter().peekable(), others.iter().peekable());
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
        // A context that has retired an origin contains all the other context's dots of that origin.
        for (one, retiring) in [(self, other), (other, self)] {
            one.iter().filter(|dots| retiring.is_retired(dots.origin)).for_each(|dots| both.insert_all(dots));
        }
        both
    }

    /// All dots, as intervals in order.
    pub fn iter(&self) -> impl Iterator<Item = Dots> {
        self.seen.iter().flat_map(|(origin, intervals)| {
            intervals.iter().map(|(first, last)| Dots { origin: *origin, first: *first, last: *last })
        })
    }

    /// The origins that have dots in this context, in order.
    pub fn origins(&self) -> impl Iterator<Item = Origin> {
        self.seen.keys().copied()
    }

    /// The number of dots missing below each origin's highest dot.
    pub fn gaps(&self) -> u64 {
        self.seen.values().map(|intervals| gaps_of(intervals)).sum()
    }

    /// True if `origin` is retired, so that all its dots count as seen.
    pub fn is_retired(&self, origin: Origin) -> bool {
        let retirements = Origin::for_retirements(origin.node);
        origin.number().is_some_and(|sequence| self.contains(Dot { origin: retirements, sequence }))
    }

    /// True if `origin` is retired in this context, and `origins` shows a retirement of some incarnation of
    /// the same node. `origins` must be the [origins](Context::origins) of a context.
    pub fn is_retired_among(&self, origin: Origin, origins: &[Origin]) -> bool {
        self.is_retired(origin) && origins.contains(&Origin::for_retirements(origin.node))
    }

    /// The highest known incarnation number of `node`, or 0.
    pub fn last_number(&self, node: NodeId) -> u64 {
        let numbers = self.origins().filter(|origin| origin.node == node).filter_map(Origin::number);
        numbers.fold(self.newest(Origin::for_retirements(node)).min(NUMBER_MAX), u64::max)
    }

    /// The part of this context that matters to `retirement`: the dots of the origins it covers, and the
    /// node's earlier retirements.
    pub fn restricted_to(&self, retirement: Retirement) -> Context {
        let is_relevant =
            |origin: Origin| retirement.covers(origin) || origin == Origin::for_retirements(retirement.node);
        let seen = self.seen.iter().filter(|(origin, _)| is_relevant(**origin));
        Context { seen: seen.map(|(origin, intervals)| (*origin, intervals.clone())).collect() }
    }

    /// Applies a retirement: all dots of the covered origins count as seen from now on.
    pub fn retire(&mut self, Retirement { node, through }: Retirement) {
        self.insert_all(Dots { origin: Origin::for_retirements(node), first: 1, last: through });
    }
}

/// Adds sorted intervals to others in linear time. Inserting them one by one would take quadratic time.
fn unite(intervals: &mut Vec<(u64, u64)>, others: &[(u64, u64)]) {
    intervals.extend_from_slice(others);
    // The stable sort merges the two sorted runs.
    intervals.sort();
    intervals.dedup_by(|next, kept| {
        let touches = next.0 <= kept.1.saturating_add(1);
        if touches {
            kept.1 = kept.1.max(next.1);
        }
        touches
    });
}

/// Counts the numbers from 1 to the highest that lie in no interval.
fn gaps_of(intervals: &[(u64, u64)]) -> u64 {
    let mut end = 0;
    let mut gaps = 0;
    for (first, last) in intervals {
        gaps += first - end - 1;
        end = *last;
    }
    gaps
}

impl Dots {
    /// The number of dots.
    pub fn count(self) -> u64 {
        // Sequences begin at 1, so this can't overflow.
        self.last - self.first + 1
    }

    fn check(self) -> Result<Self, DecodeError> {
        if 0 < self.first && self.first <= self.last { Ok(self) } else { Err(DecodeError::Invalid("dots")) }
    }
}

crate::codec!(Origin { node, incarnation });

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
        if is_number { Ok(retirement) } else { Err(DecodeError::Invalid("an incarnation number")) }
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

/// A sorted list of origins, each with its list of intervals.
impl Encode for Context {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.seen.encode(to);
    }
}

/// Accepts only the canonical form that [`Context::encode`] writes, so equal contexts have equal bytes.
/// Memory use is bounded by a small multiple of the input size.
impl Decode for Context {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut seen = OrdMap::new();
        for _ in 0..from.u32()? {
            let origin = Origin::decode(from)?;
            if seen.last_key_value().is_some_and(|(last, _)| *last >= origin) {
                return Err(DecodeError::Invalid("the order of origins"));
            }
            let mut intervals: Vec<(u64, u64)> = Vec::new();
            for _ in 0..from.u32()? {
                let dots = Dots { origin, first: from.u64()?, last: from.u64()? }.check()?;
                if intervals.last().is_some_and(|(_, last)| last.saturating_add(1) >= dots.first) {
                    return Err(DecodeError::Invalid("the order of dots"));
                }
                intervals.push((dots.first, dots.last));
            }
            if intervals.is_empty() {
                return Err(DecodeError::Invalid("an origin without dots"));
            }
            seen.insert(origin, intervals);
        }
        let context = Self { seen };
        if context.origins().any(|origin| context.is_retired(origin)) {
            return Err(DecodeError::Invalid("a dot of a retired origin"));
        }
        Ok(context)
    }
}
