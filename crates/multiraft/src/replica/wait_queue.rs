//! The leader's queue of blocked commands, from all gateways. It is held in memory only: gateways repeat
//! their registrations to every new leader, so no client loses its position when a leader fails.
//!
//! When a key changes, as many of its first consumers are woken as the key has elements for. Each woken
//! consumer *claims* the elements that it may take, until its attempt ends. A claim only limits the wake-ups:
//! the attempt is an ordinary operation of the group, executed once whatever fails. Readers take nothing from
//! others, and are all woken at once. A waiter is woken only if the key satisfies the waiter's condition.
//! Otherwise a hundred idle consumers of a stream, which always exists, would keep the log busy.
//!
//! Waiters are ordered by the time at which they blocked, by their gateways' clocks. Attempts from different
//! gateways race to the log. So with few elements, a consumer is woken only once the attempts of the earlier
//! consumers have arrived.
//!
//! No operation here costs time for a waiter that stays asleep, except for the readers of a changed key.

use base::{DatabaseId, Duration, NodeId, OrdMap, SessionId, Time};
use command::blocking::WaitCondition;
use key_waiters::{Consumers, KeyTable};
use leases::Leases;
use shard::lock_set::DatabaseKey;
use shard::wait::{Demand, WaitDigest, WaitRequest, WaitToken};
use swaps::SwapPause;

mod key_waiters;
mod leases;
mod swaps;
#[cfg(test)]
mod tests;

/// A consumer that is still registered this long after its wake-up is woken again, in case the message was
/// lost.
const WAKEUP_TIMEOUT: Duration = Duration::from_millis(300);

/// Up to this many unclaimed elements go to their consumers in exact order, which takes a message round trip
/// for each change of gateway. With more elements, all their consumers are woken at once.
const ORDERED_ELEMENTS_MAX: u64 = 16;

/// The blocked commands of one group.
#[derive(Debug, Default)]
pub(crate) struct WaitQueue {
    waiters: OrdMap<WaitToken, Registration>,
    keys: KeyTable,
    /// The consumers that are woken or served, with the time of their last wake-up.
    awake: OrdMap<WaitToken, Time>,
    leases: Leases,
    swap_pause: SwapPause,
    /// Counts the changes of awaited keys, to order them with the wake-ups.
    changes: u64,
}

#[derive(Debug)]
struct Registration {
    request: WaitRequest,
    demand: Demand,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The waiter is in the queues of its keys.
    Queued,
    /// The waiter was woken, and its attempt is pending.
    Woken {
        /// The index of the key whose elements the waiter claims.
        claim: usize,
        /// `WaitQueue::changes` at the wake-up.
        changes: u64,
        /// Whether the attempt is expected in this shard's log, and hasn't arrived.
        in_transit: bool,
    },
    /// The waiter's attempt has ended its command. The waiter stays registered until its gateway cancels it,
    /// so that the leader and the gateway agree on the session's digest at all times.
    Served,
}

impl Registration {
    fn database(&self) -> Option<DatabaseId> {
        self.request.key_names().next().map(|(database, _)| *database)
    }

    /// The keys that the waiter's attempt may change.
    fn written_keys(&self) -> impl Iterator<Item = &DatabaseKey> {
        self.request.key_names().chain(&self.demand.destination)
    }

    /// Adds the waiter to the queues of its keys. A consumer isn't woken for a key that it has `tried`, until
    /// that key changes.
    fn enqueue(&mut self, token: WaitToken, keys: &mut KeyTable, tried: &[DatabaseKey]) {
        let position = (self.request.since, token);
        for (key, condition) in &self.request.keys {
            if self.request.exclusive {
                keys.entry(key).consumers_mut(condition).insert(position, tried.contains(key));
            } else {
                keys.entry(key).insert_reader(position, condition);
            }
        }
        self.state = State::Queued;
    }

    /// Removes the waiter from the queues of its keys, or gives up its claim.
    fn withdraw(&mut self, token: WaitToken, keys: &mut KeyTable) {
        self.end_transit(token, keys);
        match std::mem::replace(&mut self.state, State::Served) {
            State::Queued => {
                for key in self.request.key_names() {
                    keys.update(key, |waiters| waiters.remove((self.request.since, token)));
                }
            }
            State::Woken { claim, .. } => {
                let (key, condition) = &self.request.keys[claim];
                keys.entry(key).consumers_mut(condition).claimed -= u64::from(self.demand.count);
                self.written_keys().for_each(|key| keys.update(key, |waiters| waiters.woken -= 1));
            }
            State::Served => {}
        }
    }

    /// Removes the waiter from the queues of its keys, and claims elements of the key at index `claim`.
    fn wake(&mut self, token: WaitToken, keys: &mut KeyTable, claim: usize, changes: u64) {
        let ((key, condition), in_transit) = (&self.request.keys[claim], !self.demand.cross_shard);
        let queue = keys.entry(key).consumers_mut(condition);
        queue.claimed += u64::from(self.demand.count);
        if in_transit {
            queue.begin_transit(token.session);
        }
        self.written_keys().for_each(|key| keys.entry(key).woken += 1);
        self.withdraw(token, keys);
        self.state = State::Woken { claim, changes, in_transit };
    }

    /// Stops holding back the next consumers. Returns their key, if this waiter was holding them back.
    fn end_transit(&mut self, token: WaitToken, keys: &mut KeyTable) -> Option<&DatabaseKey> {
        let State::Woken { claim, in_transit: in_transit @ true, .. } = &mut self.state else { return None };
        *in_transit = false;
        let (key, condition) = &self.request.keys[*claim];
        keys.entry(key).consumers_mut(condition).end_transit(token.session);
        Some(key)
    }
}

impl WaitQueue {
    /// Whether no command is blocked.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Whether any consumer has been woken and is still registered.
    #[inline]
    pub(crate) fn has_woken(&self) -> bool {
        !self.awake.is_empty()
    }

    /// Whether the attempt of a woken consumer may change a key.
    pub(crate) fn has_woken_on(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keys.get(database, key).is_some_and(|waiters| waiters.woken > 0)
    }

    /// Whether a key matters to any blocked command.
    pub(crate) fn has_waiters_on(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keys.get(database, key).is_some()
    }

    /// The keys of a database that matter to blocked commands.
    pub(crate) fn keys_in(&self, database: DatabaseId) -> impl Iterator<Item = DatabaseKey> {
        self.keys.names_in(database)
    }

    /// Whether a new consumer must queue behind other consumers with the same condition. It needn't queue if
    /// all of them are woken, and the key has `spare` elements more than they claim.
    pub(crate) fn is_contended(
        &self,
        (database, key): (DatabaseId, &[u8]),
        condition: &WaitCondition,
        spare: u64,
        available: impl FnOnce() -> u64,
    ) -> bool {
        let consumers = self.keys.get(database, key).and_then(|waiters| waiters.consumers(condition));
        consumers.is_some_and(|queue| queue.has_queued() || available() < queue.claimed + spare)
    }

    /// Adds a registration, and returns the keys for which consumers may now be woken. Returns `None` if the
    /// same registration exists already.
    pub(crate) fn register(
        &mut self,
        token: WaitToken,
        request: WaitRequest,
        demand: Demand,
        now: Time,
    ) -> Option<Vec<DatabaseKey>> {
        if self.waiters.contains_key(&token) {
            self.leases.remove(token);
        }
        self.leases.insert(token, now);
        if self.waiters.get(&token).is_some_and(|known| known.request == request && known.demand == demand) {
            return None;
        }
        let mut waiter = Registration { request, demand, state: State::Queued };
        let databases = self.waiters.get(&token).and_then(Registration::database).zip(waiter.database());
        if let Some((old, new)) = databases.filter(|(old, new)| old != new) {
            [old, new].into_iter().for_each(|database| self.swap_pause.add(database, &self.waiters, now));
        }
        let mut keys = self.remove(token);
        keys.extend(waiter.request.key_names().cloned());
        waiter.enqueue(token, &mut self.keys, &[]);
        self.waiters.insert(token, waiter);
        Some(keys)
    }

    /// Removes a registration, and returns the key whose elements it had claimed, if any.
    pub(crate) fn release(&mut self, token: WaitToken) -> Vec<DatabaseKey> {
        if self.waiters.contains_key(&token) {
            self.leases.remove(token);
        }
        self.remove(token)
    }

    fn remove(&mut self, token: WaitToken) -> Vec<DatabaseKey> {
        let Some(mut waiter) = self.waiters.remove(&token) else { return Vec::new() };
        self.awake.remove(&token);
        self.swap_pause.forget(token);
        let claimed = match waiter.state {
            State::Woken { claim, .. } => vec![waiter.request.keys[claim].0.clone()],
            State::Queued | State::Served => Vec::new(),
        };
        waiter.withdraw(token, &mut self.keys);
        claimed
    }

    /// Ends the pause after a swap if that is due, and returns the keys for which consumers may now be woken.
    pub(crate) fn poll_swap_pause(&mut self, now: Time) -> Vec<DatabaseKey> {
        self.swap_pause.poll(now).into_iter().flat_map(|database| self.keys.names_in(database)).collect()
    }

    /// A planted bug for the simulator: doubles the claim of a woken consumer, so that the claim outlasts the
    /// consumer.
    pub(crate) fn leak_claim(&mut self, token: WaitToken) {
        if let Some(Registration { request, demand, state: State::Woken { claim, .. } }) =
            self.waiters.get(&token)
        {
            let (key, condition) = &request.keys[*claim];
            self.keys.entry(key).consumers_mut(condition).claimed += u64::from(demand.count);
        }
    }

    /// Records that a key has changed, and returns its readers whose condition `is_met`.
    pub(crate) fn record_change(
        &mut self,
        key: &DatabaseKey,
        is_met: impl Fn(&WaitCondition) -> bool,
    ) -> Vec<WaitToken> {
        let Some(waiters) = self.keys.get_mut(key) else { return Vec::new() };
        self.changes += 1;
        waiters.record_change(self.changes);
        waiters.readers().filter(|(_, condition)| is_met(condition)).map(|(token, _)| token).collect()
    }

    /// Chooses the consumers of `key` to wake. They are taken from the front of each queue, until they claim
    /// all the elements that are `available` for the queue's condition.
    pub(crate) fn wake_consumers(
        &mut self,
        key: &DatabaseKey,
        available: impl Fn(&WaitCondition) -> u64,
        now: Time,
    ) -> Vec<WaitToken> {
        self.wake_consumers_of(None, key, available, now)
    }

    /// Like `wake_consumers`. If a `session` is given, each queue is served only up to its first consumer
    /// that belongs to another session or spans several shards.
    pub(crate) fn wake_consumers_of(
        &mut self,
        session: Option<SessionId>,
        key: &DatabaseKey,
        available: impl Fn(&WaitCondition) -> u64,
        now: Time,
    ) -> Vec<WaitToken> {
        let waiters = self.keys.get(key.0, &key.1).filter(|_| !self.swap_pause.contains(key.0));
        let conditions = waiters.map(|waiters| waiters.awaited_conditions());
        let mut woken = Vec::new();
        for condition in conditions.unwrap_or_default() {
            let available = available(&condition);
            let unclaimed =
                self.consumers(key, &condition).map_or(0, |queue| available.saturating_sub(queue.claimed));
            while let Some(queue) = self.consumers(key, &condition).filter(|queue| queue.claimed < available)
                && let Some((_, token)) = queue.first()
                && (unclaimed > ORDERED_ELEMENTS_MAX || !queue.may_overtake(token.session))
            {
                let waiter = self.waiters.get_mut(&token).expect("a queued consumer is registered");
                if session.is_some_and(|session| session != token.session || waiter.demand.cross_shard) {
                    break;
                }
                let mut awaited = waiter.request.keys.iter();
                let claim = awaited.position(|(name, theirs)| name == key && *theirs == condition);
                let claim = claim.expect("a consumer is queued only for its keys");
                waiter.wake(token, &mut self.keys, claim, self.changes);
                self.awake.insert(token, now);
                woken.push(token);
            }
        }
        woken
    }

    fn consumers(&self, (database, key): &DatabaseKey, condition: &WaitCondition) -> Option<&Consumers> {
        self.keys.get(*database, key)?.consumers(condition)
    }

    /// Records that a woken consumer's attempt has arrived, or is overdue. Returns the key whose next
    /// consumers were held back for that attempt.
    pub(crate) fn end_transit(&mut self, token: WaitToken) -> Option<DatabaseKey> {
        self.waiters.get_mut(&token)?.end_transit(token, &mut self.keys).cloned()
    }

    /// Ends a consumer's attempt, and returns the consumer's keys. A consumer that has found nothing returns
    /// to its position in the queues.
    pub(crate) fn finish_attempt(&mut self, token: WaitToken, served: bool, now: Time) -> Vec<DatabaseKey> {
        let waiter = self.waiters.get_mut(&token).filter(|waiter| waiter.request.exclusive);
        let Some(waiter) = waiter.filter(|waiter| served || waiter.state != State::Queued) else {
            return Vec::new();
        };
        // The attempt may have missed a change that came after its wake-up.
        let is_tried = |(database, key): &&DatabaseKey| {
            let changed_at = self.keys.get(*database, key).map_or(0, |waiters| waiters.changed_at());
            !served && matches!(waiter.state, State::Woken { changes, .. } if changed_at <= changes)
        };
        let tried: Vec<DatabaseKey> = waiter.request.key_names().filter(is_tried).cloned().collect();
        waiter.withdraw(token, &mut self.keys);
        if served {
            self.awake.insert(token, now);
        } else {
            self.awake.remove(&token);
            waiter.enqueue(token, &mut self.keys, &tried);
        }
        waiter.request.key_names().cloned().collect()
    }

    /// The wake-ups that may have been lost and must be resent.
    pub(crate) fn stale_wakeups(&mut self, now: Time) -> Vec<WaitToken> {
        let mut stale = Vec::new();
        for (token, at) in self.awake.iter_mut().filter(|(_, at)| now.since(**at) > WAKEUP_TIMEOUT) {
            *at = now;
            stale.push(*token);
        }
        stale
    }

    /// Renews a session's registrations. Returns whether they match `digest`.
    pub(crate) fn renew(&mut self, session: SessionId, digest: WaitDigest, now: Time) -> bool {
        self.leases.renew(session, digest, now)
    }

    /// The waiters whose registration has expired, because their gateway is silent or has restarted.
    pub(crate) fn expired(&self, now: Time) -> Vec<WaitToken> {
        self.leases.expired_sessions(now).flat_map(|session| self.of_session(session)).collect()
    }

    /// The waiters registered by a session.
    pub(crate) fn of_session(&self, session: SessionId) -> Vec<WaitToken> {
        let all = WaitToken { session, id: 0 }..=WaitToken { session, id: u64::MAX };
        self.waiters.range(all).map(|(token, _)| *token).collect()
    }

    /// The waiters registered by `node`.
    pub(crate) fn of_node(&self, node: NodeId) -> Vec<WaitToken> {
        self.waiters.keys().filter(|token| token.session.node == node).copied().collect()
    }
}
