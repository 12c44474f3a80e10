//! Active expiry: the leader finds expired keys and logs their removal.

use super::{PROPOSAL_BACKOFF, Replica};
use crate::shared::Context;
use crate::submit::encoded;
use base::{DatabaseId, Time};
use catalog::state::databases::is_available;
use env::Env;
use env::request::Waiter;
use shard::op::Op;

/// The maximum number of keys removed by one operation.
const EXPIRE_KEYS_MAX: usize = 1000;

/// Whether this node counts and publishes the expiry or eviction of a key. In an available database every
/// node sees the removal, so only one node reports it.
pub fn reports_removal(env: &Env, database: DatabaseId, key: &[u8]) -> bool {
    !is_available(database) || env.owns_key(key)
}

impl Replica {
    /// Proposes the removal of expired keys, if this replica is serving.
    pub(crate) fn expire(&mut self, cx: &mut Context) {
        if !self.clock.may_expire(&self.machine, cx.env)
            || cx.env.now() < self.backoff_until
            || !self.is_serving()
        {
            return;
        }
        let wall = self.clock.time(cx.env);
        if self.machine.next_expiry().is_none_or(|first| first > wall) || self.proposals.has_maintenance() {
            return;
        }
        let mut keys = self.machine.expired(wall, EXPIRE_KEYS_MAX);
        keys.retain(|(database, key)| self.locks().may_remove_key(*database, key));
        if keys.is_empty() {
            // All expired keys are locked by unresolved transactions.
            self.backoff_until = cx.env.now() + PROPOSAL_BACKOFF;
            return;
        }
        let reported = keys.iter().filter(|(database, key)| reports_removal(cx.env, *database, key)).count();
        cx.env.counters_mut().expired += reported as u64;
        if cx.shared.memory.is_limited() {
            self.admission().mark_expired(cx, &keys, wall);
        }
        let op = Op::Expire(keys.iter().map(|(database, key)| (*database, &key[..])).collect());
        self.proposals.mark_maintenance();
        self.clock.advance(wall);
        self.write_encoded(cx, Waiter::None, None, &encoded(&op));
    }

    /// Proposes the removal of all expired keys of local databases. Keys that are only hidden would reappear
    /// if the time went back.
    pub(super) fn expire_all_local_keys(&mut self, cx: &mut Context) {
        let mut keys = self.machine.expired(self.clock.latest(&self.machine), usize::MAX);
        keys.retain(|(database, _)| !is_available(*database));
        cx.env.counters_mut().expired += keys.len() as u64;
        for keys in keys.chunks(EXPIRE_KEYS_MAX) {
            let op = Op::Expire(keys.iter().map(|(database, key)| (*database, &key[..])).collect());
            self.write(cx, Waiter::None, &op);
        }
        self.propose(cx);
    }

    /// Pauses expiry and eviction until `until`.
    pub(crate) fn pause_removals(&mut self, cx: &mut Context, until: Time) {
        if until < self.backoff_until && self.machine.next_expiry().is_some() {
            base::mark!("expiry_resumes_early");
        }
        self.backoff_until = until;
        // The replica's timer may have to fire sooner.
        cx.shared.dirty.push(self.group);
    }

    /// When the next key must be expired, if this replica is serving.
    pub(crate) fn next_expiry(&self, env: &Env) -> Option<Time> {
        if !self.is_serving() || !self.clock.may_expire(&self.machine, env) {
            return None;
        }
        // Most shards have no key with a TTL, and needn't scan the proposals in flight.
        let first = self.machine.next_expiry().filter(|_| !self.proposals.has_maintenance())?;
        let at = if first <= self.clock.last_time() { Time::ZERO } else { env.clock().instant_of(first) };
        Some(at.max(self.backoff_until))
    }
}
