//! The waiters of each key, in the order in which they are woken.

use base::{DatabaseId, OrdMap, OrdSet, SessionId};
use bytes::Bytes;
use command::blocking::WaitCondition;
use shard::lock_set::DatabaseKey;
use shard::wait::{Position, WaitToken};

/// The keys that matter to blocked commands. The maps are nested so that a write looks up its key without a
/// copy.
#[derive(Debug, Default)]
pub(super) struct KeyTable(OrdMap<DatabaseId, OrdMap<Bytes, KeyWaiters>>);

/// The waiters of one key.
#[derive(Debug, Default)]
pub(super) struct KeyWaiters {
    readers: OrdMap<Position, WaitCondition>,
    consumers: Vec<Consumers>,
    /// The number of woken consumers whose attempt may change the key.
    pub(super) woken: usize,
    /// The value of `WaitQueue::changes` at the key's last change.
    changed_at: u64,
}

/// The consumers of a key that compete for the same elements.
#[derive(Debug)]
pub(super) struct Consumers {
    condition: WaitCondition,
    /// The consumers that may be woken.
    ready: OrdSet<Position>,
    /// The consumers that have found nothing since the key's last change, perhaps because the key has another
    /// type. Waking them again would never end.
    tried: OrdSet<Position>,
    /// The number of elements that the woken consumers may take.
    pub(super) claimed: u64,
    /// The number of woken consumers whose attempts are on their way to the log, by gateway.
    in_transit: OrdMap<SessionId, usize>,
}

impl KeyTable {
    pub(super) fn get(&self, database: DatabaseId, key: &[u8]) -> Option<&KeyWaiters> {
        self.0.get(&database)?.get(key)
    }

    pub(super) fn get_mut(&mut self, (database, key): &DatabaseKey) -> Option<&mut KeyWaiters> {
        self.0.get_mut(database)?.get_mut(key)
    }

    /// A key's waiters, which are created if there are none.
    pub(super) fn entry(&mut self, (database, key): &DatabaseKey) -> &mut KeyWaiters {
        self.0.entry(*database).or_default().entry(key.clone()).or_default()
    }

    /// Changes a key's waiters, and drops the queues and entries that are then empty.
    pub(super) fn update(&mut self, (database, key): &DatabaseKey, change: impl FnOnce(&mut KeyWaiters)) {
        let Some(keys) = self.0.get_mut(database) else { return };
        let Some(waiters) = keys.get_mut(key) else { return };
        change(waiters);
        waiters.consumers.retain(|queue| queue.has_queued() || queue.claimed > 0);
        if waiters.readers.is_empty() && waiters.consumers.is_empty() && waiters.woken == 0 {
            keys.remove(key);
        }
        if keys.is_empty() {
            self.0.remove(database);
        }
    }

    pub(super) fn names_in(&self, database: DatabaseId) -> impl Iterator<Item = DatabaseKey> {
        self.0.get(&database).into_iter().flat_map(OrdMap::keys).map(move |key| (database, key.clone()))
    }
}

impl KeyWaiters {
    pub(super) fn insert_reader(&mut self, position: Position, condition: &WaitCondition) {
        match (self.readers.get_mut(&position), condition) {
            // The stream is named twice: the lower id covers both conditions.
            (Some(WaitCondition::EntryAfter(id)), WaitCondition::EntryAfter(other)) => {
                *id = (*id).min(*other)
            }
            (Some(_), _) => {}
            (None, condition) => _ = self.readers.insert(position, condition.clone()),
        }
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = (WaitToken, &WaitCondition)> {
        self.readers.iter().map(|((_, token), condition)| (*token, condition))
    }

    pub(super) fn consumers(&self, condition: &WaitCondition) -> Option<&Consumers> {
        self.consumers.iter().find(|queue| queue.condition == *condition)
    }

    /// The queue of the consumers with this condition, which is created if necessary.
    pub(super) fn consumers_mut(&mut self, condition: &WaitCondition) -> &mut Consumers {
        let at = self.consumers.iter().position(|queue| queue.condition == *condition).unwrap_or_else(|| {
            let (ready, tried, claimed, in_transit) = Default::default();
            self.consumers.push(Consumers {
                condition: condition.clone(),
                ready,
                tried,
                claimed,
                in_transit,
            });
            self.consumers.len() - 1
        });
        &mut self.consumers[at]
    }

    /// The conditions of the consumers that may be woken.
    pub(super) fn awaited_conditions(&self) -> Vec<WaitCondition> {
        let queues = self.consumers.iter().filter(|queue| !queue.ready.is_empty());
        queues.map(|queue| queue.condition.clone()).collect()
    }

    pub(super) fn remove(&mut self, position: Position) {
        self.readers.remove(&position);
        for queue in &mut self.consumers {
            queue.ready.remove(&position);
            queue.tried.remove(&position);
        }
    }

    pub(super) fn record_change(&mut self, number: u64) {
        self.changed_at = number;
        for queue in &mut self.consumers {
            queue.ready.extend(std::mem::take(&mut queue.tried));
        }
    }

    pub(super) fn changed_at(&self) -> u64 {
        self.changed_at
    }
}

impl Consumers {
    pub(super) fn insert(&mut self, position: Position, has_tried: bool) {
        if has_tried { &mut self.tried } else { &mut self.ready }.insert(position);
    }

    /// The next consumer to wake.
    pub(super) fn first(&self) -> Option<Position> {
        self.ready.first().copied()
    }

    /// Whether an attempt from this gateway might reach the log before an earlier consumer's attempt.
    pub(super) fn may_overtake(&self, session: SessionId) -> bool {
        self.in_transit.keys().any(|other| *other != session)
    }

    pub(super) fn begin_transit(&mut self, session: SessionId) {
        *self.in_transit.entry(session).or_default() += 1;
    }

    pub(super) fn end_transit(&mut self, session: SessionId) {
        match self.in_transit.get_mut(&session) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.in_transit.remove(&session),
        }
    }

    /// Whether any of these consumers is not woken.
    pub(super) fn has_queued(&self) -> bool {
        !self.ready.is_empty() || !self.tried.is_empty()
    }
}
