//! The size of what an attempt has copied, and of what it is about to.

use env::Env;
use env::api::Effect;
use multiraft::MultiRaft;
use shard::lock_set::DatabaseKey;
use shard::op::FetchLevel;
use shard::scripting::step::StepResult;
use shard::workspace::Workspace;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::FetchedKey;
use std::collections::BTreeMap;

/// The memory that a transaction needs for each key, besides its name and value.
const KEY_OVERHEAD_BYTES: u64 = 320;

/// A transaction with this part of the cap in copies and replies is followed by a purge.
const PURGES_PER_CAP: u64 = 16;

/// The most that one transaction may copy under a memory cap. It may use the room of the other engines too.
pub(super) fn room_bytes(env: &Env, raft: &MultiRaft) -> Option<u64> {
    raft.copy_room_bytes(env).map(|room| room.saturating_mul(env.config().memory_cap_shares))
}

/// A number of keys that exceeds that room even without values.
pub(super) fn keys_max(env: &Env, raft: &MultiRaft) -> usize {
    room_bytes(env, raft).map_or(usize::MAX, |room| (room / KEY_OVERHEAD_BYTES) as usize + 1)
}

/// The bounds allow for two copies of a value. What is held only once counts half.
#[derive(Debug, Default)]
pub(super) struct Copies {
    keys: u64,
    /// The size of those keys and their values.
    key_bytes: u64,
    /// The replies of the commands that other nodes have evaluated.
    answer_bytes: u64,
    /// The size that the write set may reach.
    write_bytes: u64,
    /// The memory of the values that their shards have withheld.
    withheld: BTreeMap<DatabaseKey, u64>,
}

impl Copies {
    /// The memory of the attempt's write set until it is applied. It counts only under a memory cap.
    pub(super) fn write_bytes(&self, env: &Env) -> u64 {
        env.config().memory_cap_bytes.map_or(0, |_| self.write_bytes.saturating_mul(env::WRITE_COPIES / 2))
    }

    /// Call after each execution.
    pub(super) fn count_writes(&mut self, workspace: &Workspace) {
        self.write_bytes = workspace.expected_write_bytes();
    }

    pub(super) fn add_key(&mut self, fetched: &FetchedKey) {
        (self.keys, self.key_bytes) = (self.keys + 1, self.key_bytes + fetched.copied_bytes());
        self.record_withheld(fetched);
    }

    /// Notes the size of a value that hasn't come.
    pub(super) fn record_withheld(&mut self, fetched: &FetchedKey) {
        if let Some(bytes) = fetched.content.as_ref().and_then(|content| content.withheld_bytes) {
            self.withheld.insert((fetched.database, fetched.key.clone()), bytes);
        }
    }

    pub(super) fn withheld_bytes(&self, key: &DatabaseKey) -> Option<u64> {
        self.withheld.get(key).copied()
    }

    pub(super) fn add_answer(&mut self, answer: &[u8]) {
        self.answer_bytes += KEY_OVERHEAD_BYTES + answer.len() as u64;
    }

    /// Call after an execution that has taken keys from the local replicas itself.
    pub(super) fn count_keys(&mut self, workspace: &Workspace) {
        (self.keys, self.key_bytes) = (workspace.key_count() as u64, workspace.bytes());
    }

    pub(super) fn bytes(&self) -> u64 {
        self.keys * KEY_OVERHEAD_BYTES + self.key_bytes + self.answer_bytes / 2
    }

    /// Under a cap, has the driver release the memory that a large transaction leaves free. That is several
    /// times its copies and replies, and the next may begin before the allocator would release it.
    pub(super) fn purge_if_large(&self, env: &mut Env, results: &[StepResult]) {
        let bytes = || self.bytes() + results.iter().map(|it| it.reply.len() as u64).sum::<u64>();
        if env.config().memory_cap_bytes.is_some_and(|cap| bytes() >= cap / PURGES_PER_CAP) {
            env.emit(Effect::PurgeMemory);
        }
    }

    /// Its size with `needs`, as far as that is known. The others count when they arrive, since they may wait
    /// for a disk.
    pub(super) fn expected_bytes(&self, raft: &MultiRaft, needs: &Needs) -> u64 {
        let sizes = needs.keys.iter().filter_map(|(name @ (database, key), level)| {
            let Some(value) = raft.copied_bytes(*database, key) else {
                return self
                    .withheld_bytes(name)
                    .filter(|bytes| level.includes(*bytes))
                    .map(|bytes| bytes / 2);
            };
            Some(
                KEY_OVERHEAD_BYTES + key.len() as u64 + if *level > FetchLevel::Metadata { value } else { 0 },
            )
        });
        self.bytes() + sizes.sum::<u64>()
    }
}
