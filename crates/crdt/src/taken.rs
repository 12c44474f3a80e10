//! What was taken of other copies range by range: in each range everything that they had seen is known, though not elsewhere. Only when
//! such ranges cover everything may the copy claim what all of them have in common.

use crate::data::Position;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::{Context, Dot};

/// Contexts by ranges that don't overlap: first position, last position, what is known there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Taken(BTreeMap<Position, (Position, Context)>);

impl Taken {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Position, Position, &Context)> {
        self.0.iter().map(|(first, (last, seen))| (*first, *last, seen))
    }

    fn at(&self, position: Position) -> Option<&(Position, Context)> {
        self.0.range(..=position).next_back().map(|(_, range)| range).filter(|(last, _)| *last >= position)
    }

    /// Whether `dot` is known at `position`.
    pub(crate) fn contains(&self, position: Position, dot: Dot) -> bool {
        !self.is_empty() && self.at(position).is_some_and(|(_, seen)| seen.contains(dot))
    }

    /// What is known beside `seen` everywhere from `first` to `last`.
    pub(crate) fn common(&self, first: Position, last: Position) -> Option<Context> {
        let mut next = first;
        let mut common: Option<Context> = None;
        loop {
            let (end, seen) = self.at(next)?;
            common = Some(common.map_or_else(|| seen.clone(), |common| common.minimum(seen)));
            if *end >= last {
                return common;
            }
            next = Position(end.0 + 1);
        }
    }

    /// From `first` to `last` everything is known that `seen` has.
    pub(crate) fn insert(&mut self, first: Position, last: Position, seen: &Context) {
        self.cut(first);
        if let Some(behind) = last.0.checked_add(1) {
            self.cut(Position(behind));
        }
        let mut next = Some(first);
        while let Some(from) = next.filter(|from| *from <= last) {
            let known = self.0.range(from..=last).next().map(|(first, (last, _))| (*first, *last));
            let gap_end = known.map_or(last, |(first, _)| Position(first.0.saturating_sub(1)));
            if known.is_none_or(|(first, _)| first > from) {
                self.0.insert(from, (gap_end, seen.clone()));
            }
            let Some((first, end)) = known else { break };
            if let Some((_, known)) = self.0.get_mut(&first) {
                known.merge(seen);
            }
            next = end.0.checked_add(1).map(Position);
        }
        self.join(first, last);
    }

    /// Divides the range that goes over the place before `position`.
    fn cut(&mut self, position: Position) {
        let Some((first, (last, seen))) = self.0.range_mut(..position).next_back() else { return };
        if *last >= position && *first < position {
            let behind = (*last, seen.clone());
            *last = Position(position.0 - 1);
            self.0.insert(position, behind);
        }
    }

    /// Neighbours that know the same become one, from `first` to `last` and at their ends: there may be tens of thousands elsewhere.
    fn join(&mut self, first: Position, last: Position) {
        let from = self.0.range(..first).next_back().map_or(first, |(before, _)| *before);
        let starts: Vec<Position> = self.0.range(from..=last).map(|(start, _)| *start).collect();
        for start in starts.into_iter().rev() {
            let (end, seen) = &self.0[&start];
            let next = end.0.checked_add(1).map(Position);
            let same = next.filter(|next| self.0.get(next).is_some_and(|(_, theirs)| theirs == seen));
            if let Some(joined) = same.and_then(|next| self.0.remove(&next)) {
                self.0.insert(start, joined);
            }
        }
    }

    /// Forgets what is known everywhere.
    pub(crate) fn forget(&mut self, everywhere: &Context) {
        self.0.retain(|_, (_, seen)| !everywhere.covers(seen));
    }

    /// Forgets it all.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{NodeId, Origin, Rng};

    fn seen(sequences: &[u64]) -> Context {
        let mut seen = Context::default();
        for sequence in sequences {
            seen.insert(Dot { origin: Origin { node: NodeId(1), start: 1 }, sequence: *sequence });
        }
        seen
    }

    #[test]
    fn each_position_knows_what_was_taken_there() {
        let mut rng = Rng::new(1);
        for _ in 0..2_000 {
            let mut taken = Taken::default();
            let mut model: Vec<Option<Context>> = (0..16).map(|_| None).collect();
            // The last of the 16 places stands for all that follow.
            let end = |place: u64| if place == 15 { Position::LAST } else { Position(u128::from(place)) };
            for _ in 0..rng.below(8) {
                let first = rng.below(16);
                let last = rng.between(first, 16);
                let new = seen(&[1 + rng.below(4), 1 + rng.below(4)]);
                taken.insert(Position(u128::from(first)), end(last), &new);
                for known in &mut model[first as usize..=last as usize] {
                    known.get_or_insert_default().merge(&new);
                }
            }
            for (place, known) in model.iter().enumerate() {
                let position = Position(place as u128);
                assert_eq!(taken.at(position).map(|(_, seen)| seen), known.as_ref());
            }
            let all: Vec<_> = taken.iter().collect();
            assert!(
                all.windows(2).all(|pair| pair[0].1.0 + 1 < pair[1].0.0 || pair[0].2 != pair[1].2),
                "{all:?}"
            );
            let (first, last) = (rng.below(16), 15);
            let all = model[first as usize..=last].iter().cloned().reduce(|a, b| Some(a?.minimum(&b?)));
            assert_eq!(taken.common(Position(u128::from(first)), Position::LAST), all.flatten());
        }
    }
}
