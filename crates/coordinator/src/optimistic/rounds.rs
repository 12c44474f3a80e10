//! Under a memory cap, a transaction fetches values from other nodes in rounds of bounded size, because a
//! leader holds several copies of each reply. Values of unknown size get equal shares of a round. For a value
//! that exceeds its share, the leader returns only the size, and the value follows in a later round.
//!
//! The rounds, and the loads of cold values, may together take longer than `request-timeout`.

use super::copies::Copies;
use base::{Duration, OrdMap, Time};
use env::Env;
use multiraft::MultiRaft;
use shard::lock_set::DatabaseKey;
use shard::op::FetchLevel;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::FetchedKey;

const ROUNDS_PER_BUDGET: u64 = 2;

/// Up to this many rounds of small values count against the timeout. If so few rounds are slow, they must be
/// waiting for a leader or a lock.
const FEW_ROUNDS: u32 = 4;

/// The time that a transaction's rounds have taken. If the rounds are many or large, their time doesn't count
/// against `request-timeout`.
#[derive(Debug, Default)]
pub(super) struct RoundTime {
    began: Time,
    count: u32,
    unclaimed: Duration,
}

impl RoundTime {
    pub(super) fn begin(&mut self, now: Time) {
        self.began = now;
    }

    /// Ends a round, and returns by how much the timeout is extended.
    pub(super) fn end(&mut self, now: Time, is_large: bool) -> Duration {
        (self.count, self.unclaimed) = (self.count + 1, self.unclaimed + now.since(self.began));
        if is_large || self.count > FEW_ROUNDS { std::mem::take(&mut self.unclaimed) } else { Duration::ZERO }
    }
}

/// The keys that the current round leaves to later rounds.
#[derive(Debug, Default)]
pub(super) struct LaterRounds {
    pub(super) needs: Needs,
    /// The keys for which the current round asks at a lower level than needed, with the needed levels.
    lowered: OrdMap<DatabaseKey, FetchLevel>,
}

impl LaterRounds {
    /// Reduces `needs` to the keys of one round, and returns the rest.
    pub(super) fn split_off(env: &Env, raft: &MultiRaft, copies: &Copies, needs: &mut Needs) -> Self {
        let mut later = Self::default();
        let Some(budget) = env.reply_budget_bytes() else { return later };
        let (round_bytes, mut known_bytes, mut unknown) = (budget / ROUNDS_PER_BUDGET, 0, Vec::new());
        later.needs.keys = OrdMap::from_iter(needs.keys.extract_if(.., |name @ (database, key), level| {
            let group = raft.view().group_of(*database, key);
            if *level <= FetchLevel::Metadata || raft.is_serving(group) {
                return false;
            }
            let bytes = match raft.replica(group) {
                // Large resident values needn't travel.
                Some(_) => raft.memory_view().cold_bytes(*database, key).or(Some(0)),
                None => copies.withheld_bytes(name),
            };
            unknown.extend(bytes.is_none().then(|| name.clone()));
            let bytes = bytes.filter(|bytes| level.includes(*bytes)).unwrap_or(0);
            let is_later = bytes > 0 && known_bytes >= round_bytes;
            known_bytes += bytes;
            is_later
        }));
        // A single value can't be divided.
        if unknown.len() > 1 {
            let share = FetchLevel::SmallValue((round_bytes / unknown.len() as u64) as u32);
            for name in unknown {
                if let Some(level) = needs.keys.get_mut(&name).filter(|level| **level > share) {
                    later.lowered.insert(name, std::mem::replace(level, share));
                }
            }
        }
        later
    }

    /// If a key's value was withheld only because of the round's size, adds the key to the later rounds, and
    /// returns true.
    pub(super) fn defer(&mut self, fetched: &FetchedKey) -> bool {
        let Some(bytes) = fetched.content.as_ref().and_then(|it| it.withheld_bytes) else { return false };
        let lowered = self.lowered.remove_entry(&(fetched.database, fetched.key.clone()));
        let Some((name, level)) = lowered.filter(|(_, level)| level.includes(bytes)) else { return false };
        self.needs.add_key(name, level);
        true
    }
}
