//! The expiry index. Each key with a TTL takes 16 bytes plus tree overhead: the key's deadline, and the
//! position by which the table finds the key.

use crate::position::Position;
use crate::tree::{Element, Tree, slot_bytes};
use base::UnixMillis;

/// The deadlines of a database, earliest first.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// A multiset: keys with the same deadline and position have one element each.
    due: Tree<Deadline>,
    /// The earliest deadline, cached because every read needs it.
    first: Option<UnixMillis>,
}

/// A key's expiry time and position.
type Deadline = (UnixMillis, Position);

impl Element for Deadline {
    type Key = Self;

    fn key(&self) -> Self {
        *self
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl Deadlines {
    /// The number of deadlines.
    pub(crate) fn len(&self) -> u64 {
        self.due.len() as u64
    }

    /// Adds the deadline, if any, of a key at `position`.
    #[inline]
    pub(crate) fn add(&mut self, at: Option<UnixMillis>, position: Position) {
        let Some(at) = at else { return };
        let rank = self.rank((at, position));
        self.due.insert(rank, (at, position));
        if rank == 0 {
            self.first = Some(at);
        }
    }

    /// Removes the deadline, if any, of a key at `position`.
    #[inline]
    pub(crate) fn remove(&mut self, at: Option<UnixMillis>, position: Position) {
        let Some(at) = at else { return };
        let rank = self.rank((at, position));
        let known = rank < self.due.len() && self.due.remove(rank) == (at, position);
        base::invariant!("every volatile key is in the index of deadlines", known);
        if rank == 0 {
            self.first = self.due.first().map(|&(at, _)| at);
        }
    }

    /// The number of deadlines that sort before `deadline`.
    fn rank(&self, deadline: Deadline) -> usize {
        self.due.search(deadline, |other| *other < deadline)
    }

    /// The earliest deadline.
    #[inline]
    pub(crate) fn first(&self) -> Option<UnixMillis> {
        self.first
    }

    /// The latest deadline, with the position of its key.
    pub(crate) fn last(&self) -> Option<(UnixMillis, Position)> {
        self.due.last().copied()
    }

    /// The deadline of this rank, with the position of its key.
    pub(crate) fn nth(&self, rank: u64) -> Option<(UnixMillis, Position)> {
        self.due.get(usize::try_from(rank).ok()?).copied()
    }

    /// The deadlines up to `now`, earliest first and without duplicates.
    pub(crate) fn due(&self, now: UnixMillis) -> impl Iterator<Item = (UnixMillis, Position)> {
        let mut last = None;
        let due = self.due.iter().copied().take_while(move |&(at, _)| at <= now);
        due.filter(move |&deadline| last.replace(deadline) != Some(deadline))
    }

    /// The number of keys that have expired at `now`.
    pub(crate) fn count_due(&self, now: UnixMillis) -> u64 {
        self.due.search((now, Position::LAST), |&(at, _)| at <= now) as u64
    }

    /// Moves the deadlines of the keys from slot `at` on into a new index.
    pub(crate) fn split_off(&mut self, at: u16) -> Self {
        let of = |due: Vec<Deadline>| Self {
            first: due.first().map(|(at, _)| *at),
            due: Tree::from_ordered(due.into_iter()),
        };
        let (lower, upper) = self.due.iter().partition(|(_, position)| position.slot() < at);
        *self = of(lower);
        of(upper)
    }

    /// Frees about `limit` deadlines of a discarded index. Returns whether any are left.
    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        self.due.free_some(limit)
    }
}
