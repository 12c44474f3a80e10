//! The leader sees that keys' time has come, and logs that they go.

use super::Replica;
use crate::hub::{Hub, Waiter};
use crate::op::{Op, encode_op};
use base::Time;

/// Keys that one logged decision removes at most.
const EXPIRE_KEYS_MAX: usize = 1000;

impl Replica {
    /// Logs that keys have expired, if some have and this copy leads.
    pub fn expire(&mut self, hub: &mut Hub) {
        if !self.may_expire(hub) || hub.now < self.rests_until || !self.serves() {
            return;
        }
        let wall = self.time(hub);
        if self.machine.next_expiry().is_none_or(|first| first > wall) || self.keeps_house() {
            return;
        }
        let mut keys = self.machine.expired(wall, EXPIRE_KEYS_MAX);
        keys.retain(|(database, key)| self.may_let_go(*database, key));
        if keys.is_empty() {
            // They are held by transactions whose outcome isn't known yet.
            self.rests_until = hub.now + super::REST;
            return;
        }
        hub.counters.expired += keys.len() as u64;
        if hub.memory.is_limited() {
            self.condemn_expired(hub, &keys, wall);
        }
        let op = Op::Expire(keys.iter().map(|(database, key)| (*database, &key[..])).collect());
        let mut bytes = Vec::new();
        encode_op(&mut bytes, &op);
        self.batch_keeps_house = true;
        self.last_time = wall;
        self.write_encoded(hub, Waiter::Nobody, None, &bytes);
    }

    /// Nothing is let go before this.
    pub(crate) fn rest(&mut self, hub: &mut Hub, until: Time) {
        self.rests_until = until;
        // Its alarm may have to ring sooner.
        hub.dirty.push(self.group);
    }

    /// Whether this node's clock is good enough to remove what has expired. Until then it is only hidden. What a node removes in an available
    /// database is removed everywhere, so there most clocks must be known, too.
    fn may_expire(&self, hub: &Hub) -> bool {
        if self.id().is_own() { hub.clocks.agree && !self.is_rewinding() } else { !hub.clock_off }
    }

    /// When the next key of this copy is to be let go, if it leads.
    pub fn next_expiry(&self, hub: &Hub) -> Option<Time> {
        if !self.serves() || !self.may_expire(hub) {
            return None;
        }
        // Most shards have nothing that expires soon, and needn't look through what is in flight.
        let first = self.machine.next_expiry().filter(|_| !self.keeps_house())?;
        let at = if first <= self.last_time { Time::ZERO } else { hub.clock.when(first) };
        Some(at.max(self.rests_until))
    }
}
