//! Counts the memory of the values that an attempt has copied, and estimates the values that it still needs.

use base::OrdMap;
use env::Env;
use env::api::Effect;
use multiraft::MultiRaft;
use shard::lock_set::DatabaseKey;
use shard::op::FetchLevel;
use shard::scripting::step::StepResult;
use shard::workspace::Workspace;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::FetchedKey;

/// The memory that a transaction needs for each key, besides its name and value.
const KEY_OVERHEAD_BYTES: u64 = 320;

/// After a transaction whose copies and replies reach this fraction of the memory cap, free memory is purged.
const PURGES_PER_CAP: u64 = 16;

/// The most bytes that one transaction may copy under a memory cap. A transaction may also use the room of
/// the process's other engines.
pub(super) fn room_bytes(env: &Env, raft: &MultiRaft) -> Option<u64> {
    raft.memory().copy_room_bytes(env).map(|room| room.saturating_mul(env.config().memory_cap_shares))
}

/// The number of keys at which a transaction exceeds `room_bytes` even without their values.
pub(super) fn keys_max(env: &Env, raft: &MultiRaft) -> usize {
    room_bytes(env, raft).map_or(usize::MAX, |room| (room / KEY_OVERHEAD_BYTES) as usize + 1)
}

/// The memory that an attempt holds. The limits allow for two copies of each value, so data that is held only
/// once counts half.
#[derive(Debug, Default)]
pub(super) struct Copies {
    keys: u64,
    /// The size of the copied keys and their values.
    key_bytes: u64,
    /// The size of the replies to commands that other nodes have evaluated.
    answer_bytes: u64,
    /// The size that the write set may reach.
    write_bytes: u64,
    /// The sizes of the values that their shards have withheld, by key.
    withheld: OrdMap<DatabaseKey, u64>,
}

impl Copies {
    /// The memory of the attempt's write set until it is applied. It counts only under a memory cap.
    pub(super) fn write_bytes(&self, env: &Env) -> u64 {
        env.config().memory_cap_bytes.map_or(0, |_| self.write_bytes.saturating_mul(env::LOGGED_WRITE_COPIES))
    }

    /// Updates the expected size of the write set. Call this after each execution.
    pub(super) fn count_writes(&mut self, workspace: &Workspace) {
        self.write_bytes = workspace.expected_write_bytes();
    }

    pub(super) fn add_key(&mut self, fetched: &FetchedKey) {
        (self.keys, self.key_bytes) = (self.keys + 1, self.key_bytes + fetched.copied_bytes());
        self.record_withheld(fetched);
    }

    /// Records the size of a fetched key's value, if the shard has withheld the value.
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

    /// Recounts the workspace's keys. Call this after an execution that has read the local replicas directly.
    pub(super) fn count_keys(&mut self, workspace: &Workspace) {
        (self.keys, self.key_bytes) = (workspace.key_count() as u64, workspace.bytes());
    }

    pub(super) fn bytes(&self) -> u64 {
        self.keys * KEY_OVERHEAD_BYTES + self.key_bytes + self.answer_bytes / 2
    }

    /// Under a memory cap, tells the driver to release the memory that a large transaction has freed. The
    /// freed memory is several times the transaction's copies and replies, and the next transaction may begin
    /// before the allocator would release it.
    pub(super) fn purge_if_large(&self, env: &mut Env, results: &[StepResult]) {
        let bytes = || self.bytes() + results.iter().map(|it| it.reply.len() as u64).sum::<u64>();
        if env.config().memory_cap_bytes.is_some_and(|cap| bytes() >= cap / PURGES_PER_CAP) {
            env.emit(Effect::PurgeMemory);
        }
    }

    /// The attempt's size once it has fetched `needs`, as far as their sizes are known. Values of unknown
    /// size count only when they arrive, since they may wait for a disk.
    pub(super) fn expected_bytes(&self, raft: &MultiRaft, needs: &Needs) -> u64 {
        let sizes = needs.keys.iter().filter_map(|(name @ (database, key), level)| {
            let Some(value) = raft.memory_view().copied_bytes(*database, key) else {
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
