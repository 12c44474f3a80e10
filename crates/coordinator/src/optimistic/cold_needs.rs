//! Speeds up a script's loads of cold values. The values of the script's declared keys are loaded together,
//! and values that the script needs later are loaded at local followers.

use super::txn::OccTxn;
use base::{GroupId, OrdMap, OrdSet};
use env::Env;
use multiraft::MultiRaft;
use shard::lock_set::DatabaseKey;
use shard::op::FetchLevel;
use shard::workspace::needs::Needs;

pub(super) fn has_cold_value(raft: &MultiRaft, needs: &Needs) -> bool {
    needs.values().any(|(database, key)| raft.memory_view().cold_bytes(*database, key).is_some())
}

/// The part of `loaded-bytes-max` for values that a transaction could do without: the values of further
/// requests in its batch, and the values of keys that a script only declares.
pub(super) fn optional_bytes_max(raft: &MultiRaft) -> u64 {
    raft.loaded_bytes_max() / 4
}

impl OccTxn {
    /// When an attempt first lacks a cold value, adds the transaction's other declared cold values to
    /// `needs`. Otherwise a script that fails on a guessed value would discover them one by one.
    pub(super) fn add_cold_keys(&self, env: &Env, raft: &MultiRaft, needs: &mut Needs) {
        if self.attempt.queries > 0 || !has_cold_value(raft, needs) {
            return;
        }
        let mut cold = self.declared_keys(env.config().round_trip_bytes, |database, key| {
            raft.memory_view().cold_bytes(database, key).is_some()
        });
        let (mut bytes, bytes_max) = (0, optional_bytes_max(raft));
        cold.keys.retain(|(database, key), _| {
            bytes += raft.memory_view().cold_bytes(*database, key).unwrap_or(0);
            bytes <= bytes_max
        });
        needs.merge(cold);
    }

    /// Takes the keys out of `needs` that local followers should load. The first round always goes to the
    /// leaders, which may need neither their disks nor a validation. Watched keys also go to the leaders,
    /// where they are compared. The keys of earlier attempts go to the leaders too, even in a later round.
    pub(super) fn take_cold_peeks(
        &mut self,
        env: &Env,
        raft: &mut MultiRaft,
        needs: &mut Needs,
    ) -> OrdMap<GroupId, Vec<DatabaseKey>> {
        let mut peeks = OrdMap::<_, Vec<_>>::new();
        if !raft.has_value_caches()
            || self.attempt.queries == 0
            || !self.loads_at_followers
            || !self.has_script()
        {
            return peeks;
        }
        let watched = OrdSet::from_iter(self.conditions.watched.iter().map(|(id, key, _)| (*id, key)));
        for (key, _) in Vec::from_iter(needs.keys.extract_if(.., |key, level| {
            *level > FetchLevel::Metadata
                && !watched.contains(&(key.0, &key.1))
                && !self.read_plan.keys.contains_key(key)
                && raft.peeker().can_peek_cold(env, key, self.attempt.time)
        })) {
            base::mark!("script_loads_at_a_follower");
            self.attempt.has_cold_values = true;
            peeks.entry(raft.view().group_of(key.0, &key.1)).or_default().push(key);
        }
        peeks
    }
}
