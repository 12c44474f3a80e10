//! The memory that a node's search indexes may take under its memory cap. All its replicas share that room.

use crate::memory::Memory;
use base::{Duration, GroupId, Time};
use env::{Env, ResidentGrowth};
use search::replica::Room;
use shard::StateMachine;

/// Indexes may exceed the memory limit by this fraction, so that a full node rebuilds them after a restart.
const INDEX_MARGIN: u64 = 4;

/// Indexes that have no room may still list changed keys, in this fraction of `share_bytes`.
const LISTED_PER_SHARE: u64 = 2;

/// A search indexes only this fraction of `share_bytes` in its fork, because the fork may copy 500 times as
/// much for that.
const SHARE_PER_FORKED_BYTE: u64 = 2048;

/// Indexes are emptied only after memory has been short for this long. A shorter shortage may be due to one
/// large request.
const SHORTAGE_GRACE: Duration = Duration::from_secs(1);

/// Decides which of a node's indexes get memory when there isn't enough for all. The oldest indexes get it.
///
/// Without memory, all indexes pause. If the shortage lasts, the oldest index that lacks entries gets the
/// *turn*, and all newer indexes are emptied. The turn then passes on in the order of creation, until all
/// indexes are built or one has no room. So the same indexes fit after a restart, when all builds begin at
/// once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rationing {
    paused_since: Option<Time>,
    turn: Option<u64>,
}

impl Rationing {
    /// Whether the indexes must not grow.
    pub(super) fn is_paused(self) -> bool {
        self.paused_since.is_some()
    }

    /// The id of the newest index that may have content, or `None` if all indexes may.
    pub(super) fn turn(self) -> Option<u64> {
        self.turn
    }

    /// Records whether the node lacks memory for its indexes, and returns whether the decision has changed.
    /// `oldest` finds the id of the oldest index that lacks entries on any replica.
    #[inline]
    pub(super) fn update(&mut self, now: Time, is_full: bool, oldest: impl FnOnce() -> Option<u64>) -> bool {
        let paused_since = is_full.then(|| self.paused_since.unwrap_or(now));
        let turn = match paused_since.is_some_and(|since| now.since(since) >= SHORTAGE_GRACE) {
            true => oldest(),
            false => self.turn.and_then(|turn| Some(oldest()?.max(turn))),
        };
        std::mem::replace(self, Self { paused_since, turn }) != *self
    }
}

impl Memory {
    /// Whether memory is so short that indexes must not grow, and no more values may be loaded for them.
    pub(crate) fn lacks_index_memory(&self, env: &Env) -> bool {
        self.index_room(env).is_some_and(|room| room.entries_bytes < 0)
    }

    /// Counts a replica's present size, and tells its indexes how much room the node has left. A node applies
    /// many entries between two counts of all its replicas, so this function also runs between entries.
    #[inline]
    pub(crate) fn limit_indexes(&mut self, env: &Env, group: GroupId, machine: &mut StateMachine) {
        if machine.indexes().is_empty() || env.config().memory_cap_bytes.is_none() {
            return;
        }
        self.recount(group, machine.data_bytes());
        if let Some(((indexes, keyspace), room)) = machine.indexes_mut().zip(self.index_room(env)) {
            indexes.limit_growth(keyspace, room);
        }
    }

    /// The room of this node's indexes, if the node has a memory cap. High resident memory only stops the
    /// indexes' growth, because that memory may belong to a large request, and soon be free again.
    fn index_room(&self, env: &Env) -> Option<Room> {
        let config = env.config();
        let limit = self.memory_limit(env).map_or(u64::MAX, |limit| limit + limit / INDEX_MARGIN);
        let room = limit.min(config.data_and_work_bytes()?) as i64 - self.capped_bytes(env) as i64;
        let resident_room =
            config.resident_bytes_max(ResidentGrowth::Exempt)? as i64 - self.resident_bytes() as i64;
        Some(Room {
            entries_bytes: room.min(resident_room),
            documents_bytes: room + (config.share_bytes()? / LISTED_PER_SHARE) as i64,
            forked_backlog_bytes: (config.share_bytes()? / SHARE_PER_FORKED_BYTE) as usize,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The turn after each step: a time in milliseconds, whether the node is full, and the oldest index that
    /// is behind.
    fn turns<const COUNT: usize>(steps: [(u64, bool, Option<u64>); COUNT]) -> [Option<u64>; COUNT] {
        let mut rationing = Rationing::default();
        steps.map(|(ms, is_full, oldest)| {
            rationing.update(Time::ZERO + Duration::from_millis(ms), is_full, || oldest);
            assert_eq!(rationing.is_paused(), is_full);
            rationing.turn()
        })
    }

    #[test]
    fn a_brief_shortage_empties_no_index() {
        assert_eq!(turns([(0, true, Some(1)), (900, false, Some(1)), (1100, true, Some(1))]), [None; 3]);
    }

    #[test]
    fn after_a_lasting_shortage_the_turn_passes_from_older_to_newer_indexes() {
        let steps = [
            (0, true, Some(2)),
            (1000, true, Some(2)),
            (1100, false, Some(3)),
            // A large write makes an older index fall behind for a moment.
            (1200, false, Some(1)),
            (1300, false, None),
        ];
        assert_eq!(turns(steps), [None, Some(2), Some(3), Some(3), None]);
    }
}
