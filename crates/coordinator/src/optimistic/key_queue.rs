//! FIFO queues, one per key, of the transactions that run alone: local writers of the same key would only
//! abort each other. All queues are ordered by transaction id, so they can't deadlock.

use base::{OrdMap, OrdSet};
use bytes::Bytes;
use shard::lock_set::DatabaseKey;
use shard::scripting::step::Step;

/// The transaction ids in each queue. The lowest may run.
#[derive(Debug, Default)]
pub(super) struct KeyQueues(OrdMap<DatabaseKey, OrdSet<u64>>);

impl KeyQueues {
    /// Adds a transaction to these queues.
    pub(super) fn join(&mut self, id: u64, keys: &[DatabaseKey]) {
        for key in keys {
            self.0.entry(key.clone()).or_default().insert(id);
        }
    }

    /// Removes a transaction from the queues of `keys`, and returns the later transactions that now head
    /// them.
    pub(super) fn leave(&mut self, id: u64, keys: &[DatabaseKey]) -> OrdSet<u64> {
        for key in keys {
            if self.0.get_mut(key).is_some_and(|queue| queue.remove(&id) && queue.is_empty()) {
                self.0.remove(key);
            }
        }
        keys.iter().filter_map(|key| self.0.get(key)?.first().copied().filter(|first| *first > id)).collect()
    }

    /// Whether a transaction before `id` is in one of these queues.
    pub(super) fn has_predecessor(&self, id: u64, keys: &[DatabaseKey]) -> bool {
        keys.iter().any(|key| self.0.get(key).and_then(OrdSet::first).is_some_and(|first| *first < id))
    }

    /// The transactions that head the queues of the keys which `steps` may write, up to the id `newest`.
    pub(super) fn heads(&self, steps: &[Step], newest: u64) -> impl Iterator<Item = u64> {
        let keys = if self.0.is_empty() { Vec::new() } else { written_keys(steps) };
        keys.into_iter().filter_map(|key| self.0.get(&key)?.first().copied()).filter(move |id| *id <= newest)
    }
}

/// The keys that `steps` name, or no keys if no step can write.
pub(super) fn written_keys(steps: &[Step]) -> Vec<DatabaseKey> {
    let steps = if steps.iter().any(Step::may_write) { steps } else { &[] };
    let keys = steps.iter().flat_map(|step| {
        step.keys().into_iter().map(|key| (step.request.database, Bytes::copy_from_slice(key)))
    });
    keys.collect()
}
