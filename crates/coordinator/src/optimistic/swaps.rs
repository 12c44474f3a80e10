//! Keeps SWAPDB from starving optimistic requests. A swap of a request's database aborts the request, and the
//! gateway starts it anew. After such aborts, the request locks its keys from the start, because a swap's
//! fence waits for locks.

use super::lock_fallback::CONFLICTS_MAX;
use super::txn::{OccTxn, TxnKind};
use crate::coordinator::Coordinator;
use base::{Duration, OrdMap, Time};
use env::Env;
use env::api::ClientId;

/// A short request takes locks after swaps have aborted it this often. A long request takes them after one
/// abort.
const SHORT_ABORTS_MAX: u32 = 3;

/// A long request gets a new timeout up to this many times: for an attempt with locks on its keys, and for an
/// attempt with a lock on its database.
const LONG_ABORTS_MAX: u32 = 2;

/// The requests that swaps have aborted, by client.
#[derive(Debug, Default)]
pub(super) struct SwapAborts(OrdMap<ClientId, Aborted>);

#[derive(Clone, Copy, Debug, Default)]
struct Aborted {
    /// When the request was last aborted. A request of the same client that begins later is a different
    /// request.
    at: Time,
    count: u32,
    /// The number of aborted attempts that had run on a worker. `longest_attempt` is the longest of their
    /// times.
    long_count: u32,
    longest_attempt: Duration,
    timeout_start: Time,
}

impl SwapAborts {
    /// Records that a swap has aborted a transaction.
    pub(super) fn record(&mut self, now: Time, txn: &OccTxn) {
        let (TxnKind::Alone(owner), [member]) = (txn.kind, &txn.members[..]) else { return };
        let mut aborted = self.find(owner.client(), member.since).unwrap_or_default();
        (aborted.at, aborted.count) = (now, aborted.count + 1);
        if txn.is_request_on_worker() && aborted.long_count < LONG_ABORTS_MAX {
            (aborted.long_count, aborted.timeout_start) = (aborted.long_count + 1, now);
            aborted.longest_attempt = aborted.longest_attempt.max(txn.worker_time);
        }
        self.0.insert(owner.client(), aborted);
    }

    /// Whether a client's request that began at `since` must run alone, with locks.
    pub(super) fn needs_locks(&self, client: ClientId, since: Time) -> bool {
        self.find(client, since).is_some_and(|it| it.long_count > 0 || it.count >= SHORT_ABORTS_MAX)
    }

    /// Makes a client's new transaction lock its keys from the start, if `needs_locks` says so.
    pub(super) fn plan_locks(&self, env: &Env, client: ClientId, txn: &mut OccTxn) {
        let Some(aborted) = self.0.get(&client).filter(|_| self.needs_locks(client, txn.since)) else {
            return;
        };
        base::mark!("request_locks_against_swaps");
        txn.conflicts = CONFLICTS_MAX;
        (txn.longest_attempt, txn.worker_time) = (aborted.longest_attempt, aborted.longest_attempt);
        txn.retries = 1;
        txn.read_plan = txn.declared_keys(env.config().round_trip_bytes, |_, _| true);
        if txn.read_plan.is_empty() || aborted.long_count == LONG_ABORTS_MAX {
            txn.whole_databases.insert(txn.database());
        }
    }

    /// Forgets the requests that have certainly ended.
    pub(super) fn expire(&mut self, env: &Env) {
        let age_max = env.config().request_timeout.saturating_add(env.config().script_timeout);
        self.0.retain(|_, aborted| env.now().since(aborted.at) < age_max);
    }

    fn find(&self, client: ClientId, since: Time) -> Option<Aborted> {
        self.0.get(&client).copied().filter(|aborted| since <= aborted.at)
    }
}

impl Coordinator {
    /// When the timeout begins for a request that arrived at `since`, and that a swap has aborted. The time
    /// for which a long script has run doesn't count.
    pub fn timeout_start_after_swap(&self, client: ClientId, since: Time) -> Time {
        self.occ.swap_aborts.find(client, since).map_or(since, |aborted| aborted.timeout_start.max(since))
    }
}
