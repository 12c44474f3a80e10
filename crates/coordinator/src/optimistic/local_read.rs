//! When a key is fetched from its leader, a large value still comes from the local follower. The leader is
//! asked only for the version; if the local replica has exactly that version, it shares the value as a leader
//! would.
//!
//! Invariant: the follower is never trusted to be current. Only the leader says which version is the newest.

use base::{DatabaseId, GroupId, UnixMillis};
use multiraft::MultiRaft;
use shard::StateMachine;
use shard::op::{FetchKey, FetchLevel};
use shard::workspace::read_set::FetchedKey;
use twophase::Mode;

/// After this many attempts in which the local replica had another version, a transaction fetches large
/// values from their leaders too.
pub(super) const MISSES_MAX: u32 = 6;

/// Whether a local follower has a value of at least `bytes_min` bytes under this key.
pub(super) fn has_large(raft: &MultiRaft, group: GroupId, key: (DatabaseId, &[u8]), bytes_min: u64) -> bool {
    let Some(machine) = follower(raft, group) else { return false };
    let keyspace = machine.keyspace().filter(|keyspace| !keyspace.is_cold(key.0, key.1));
    let found = keyspace.and_then(|keyspace| keyspace.candidate(key.0, key.1, machine.time()));
    found.is_some_and(|found| found.memory_bytes >= bytes_min)
}

/// The value for the version that the leader reported at `time`, if the local follower has it.
pub(super) fn value_of(
    raft: &mut MultiRaft,
    group: GroupId,
    reported: &FetchedKey,
    time: UnixMillis,
) -> Option<FetchedKey> {
    let FetchedKey { database, ref key, version, .. } = *reported;
    // A prepared transaction's uncommitted value can have the same version as the value it replaces, if one
    // entry wrote both.
    if !follower(raft, group)?.txns().allows(database, Some(key), Mode::Shared) {
        return None;
    }
    let local = raft.peeker().fetch(group, FetchKey { database, key, level: FetchLevel::Value }, time)?;
    (local.version == version).then_some(local)
}

fn follower(raft: &MultiRaft, group: GroupId) -> Option<&StateMachine> {
    let replica = raft.replica(group)?;
    (!replica.is_serving() && !replica.is_loading() && !replica.is_applying()).then_some(replica.machine())
}
