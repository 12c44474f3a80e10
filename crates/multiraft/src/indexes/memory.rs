//! The memory that a node's search indexes may take under its memory cap. All its replicas share that room.

use crate::shared::Shared;
use base::GroupId;
use env::{Env, ResidentGrowth};
use search::replica::Room;
use shard::StateMachine;

/// Indexes may exceed the memory limit by this fraction, so that a full node rebuilds them after a restart.
const INDEX_MARGIN: u64 = 4;

/// Indexes that have no room may still list changed keys, in this fraction of a share.
const LISTED_PER_SHARE: u64 = 2;

impl Shared {
    /// Whether indexes must not grow, and no more values may be loaded for them.
    pub(crate) fn lacks_index_memory(&self, env: &Env) -> bool {
        self.index_room(env).is_some_and(|room| room.entries_bytes < 0)
    }

    /// Counts a replica's present size, and tells its indexes how much room the node has left. A node applies
    /// many entries between two counts of all its replicas, so this runs between the entries too.
    #[inline]
    pub(crate) fn limit_indexes(&mut self, env: &Env, group: GroupId, machine: &mut StateMachine) {
        if machine.indexes().is_empty() || env.config().memory_cap_bytes.is_none() {
            return;
        }
        self.memory.recount(group, machine.data_bytes());
        if let Some(((indexes, keyspace), room)) = machine.indexes_mut().zip(self.index_room(env)) {
            indexes.limit_growth(keyspace, room);
        }
    }

    /// The room of this node's indexes, if it has a memory cap. Resident memory only stops their growth,
    /// because that memory may be a large request's, and soon be free again.
    fn index_room(&self, env: &Env) -> Option<Room> {
        let config = env.config();
        let limit = self.memory_limit(env).map_or(u64::MAX, |limit| limit + limit / INDEX_MARGIN);
        let room = limit.min(config.data_and_work_bytes()?) as i64 - self.capped_bytes(env) as i64;
        let resident_room =
            config.resident_bytes_max(ResidentGrowth::Exempt)? as i64 - self.memory.resident_bytes() as i64;
        Some(Room {
            entries_bytes: room.min(resident_room),
            documents_bytes: room + (config.share_bytes()? / LISTED_PER_SHARE) as i64,
        })
    }
}
