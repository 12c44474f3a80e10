//! Repeats the forwarded requests that a leader has rejected for a long-held lock, or because too many large
//! reads are in memory.
//!
//! Invariant: a request is repeated only if no later request of its client may have been executed. So a
//! client's rejected requests wait for the replies to its other requests, and are then queued again in their
//! order.

use super::{Forwarder, PendingRequest};
use crate::shared::Context;
use base::{Duration, OrdMap, Time};
use env::Env;
use env::api::{ClientId, PipelineOrder};
use env::request::{Outcome, Request, Waiter};
use env::wire::ForwardOp;
use shard::errors::RequestError;

/// The delay before a retry.
pub(super) const LOCK_BACKOFF: Duration = Duration::from_millis(40);

/// The rejected commands of one client, or a single rejected request of another kind.
#[derive(Debug)]
pub(super) struct LockRetry {
    /// When the requests are retried.
    pub(super) at: Time,
    requests: Vec<PendingRequest>,
    /// How long the last rejection took to arrive.
    round_trip: Duration,
    /// The highest id among the client's requests that have had another outcome.
    overtaken_by: u64,
}

impl LockRetry {
    pub(super) fn waiter(&self) -> Waiter {
        self.requests[0].waiter
    }
}

impl Forwarder {
    /// Sets a request aside for a retry, after the leader has rejected it with `Locked`.
    pub(super) fn handle_locked(&mut self, cx: &mut Context, id: u64) {
        let Some(locked) = self.take(id) else { return };
        // A batch isn't retried here. The lock may concern only one script, which the coordinator then takes
        // out.
        if locked.overtaken || matches!(locked.waiter, Waiter::Commit { client: None, .. }) {
            return cx.complete(self.group, locked.waiter, give_up(cx.env, &locked.body));
        }
        if let Waiter::Client(ticket) = locked.waiter {
            cx.replies.suspend(ticket);
        }
        let now = cx.env.now();
        let round_trip = now.since(locked.sent_at.unwrap_or(now));
        match self.retry_beside(&locked) {
            Some(retry) => {
                retry.round_trip = round_trip;
                retry.requests.push(locked);
            }
            None => {
                let (at, requests) = (now + LOCK_BACKOFF, vec![locked]);
                self.lock_retries.push_back(LockRetry { at, requests, round_trip, overtaken_by: 0 });
            }
        }
    }

    /// Rules out the retries of the client's requests before `ended`, because `ended` may have been executed.
    #[inline]
    pub(super) fn overtake_retries(&mut self, ended: &PendingRequest) {
        if let Some(retry) = self.retry_beside(ended) {
            retry.overtaken_by = retry.overtaken_by.max(ended.id);
        }
    }

    /// Appends the retries that are due to the pending requests.
    pub(super) fn requeue_retries(&mut self, cx: &mut Context) {
        let now = cx.env.now();
        while let Some(mut retry) = self.lock_retries.pop_front_if(|retry| retry.at <= now) {
            let client = client_of(retry.waiter());
            if client.is_some() && self.pending.iter().any(|it| client_of(it.waiter) == client) {
                self.lock_retries.push_back(LockRetry { at: now + LOCK_BACKOFF, ..retry });
                continue;
            }
            retry.requests.sort_unstable_by_key(|request| request.id);
            for PendingRequest { id, waiter, since, body, persistent, .. } in retry.requests {
                // Don't resend a request that is near its timeout: a write that times out on its way gets
                // UNKNOWN.
                let is_late = now.since(since) + retry.round_trip * 2 >= cx.env.config().request_timeout;
                if is_late || id < retry.overtaken_by {
                    cx.complete(self.group, waiter, give_up(cx.env, &body));
                    continue;
                }
                base::mark!("gateway_retries_locked_request");
                let request = match body {
                    ForwardOp::Write { op, .. } => Request::Write(op),
                    ForwardOp::Read { query, .. } => Request::Read(query),
                };
                self.push(waiter, request, since);
                if persistent {
                    self.persist_last();
                }
            }
        }
    }

    /// For each unsent request, the id of its client's previous request. Only `PipelineOrder::Shard` needs
    /// these ids, because only then does a client forward anything behind a write.
    pub(super) fn predecessors(&self, env: &Env) -> Vec<Option<u64>> {
        let is_needed = env.config().pipeline_order == PipelineOrder::Shard && self.sent < self.pending.len();
        if !is_needed {
            return Vec::new();
        }
        let last_of =
            |it: &LockRetry| Some((client_of(it.waiter())?, it.requests.iter().map(|it| it.id).max()?));
        let mut last = OrdMap::from_iter(self.lock_retries.iter().filter_map(last_of));
        let all =
            self.pending.iter().map(|it| last.insert(client_of(it.waiter)?, it.id).filter(|id| *id < it.id));
        Vec::from_iter(all).split_off(self.sent)
    }

    /// The pending retry of the client that has issued `request`.
    fn retry_beside(&mut self, request: &PendingRequest) -> Option<&mut LockRetry> {
        let client = client_of(request.waiter)?;
        self.lock_retries.iter_mut().rfind(|retry| client_of(retry.waiter()) == Some(client))
    }
}

/// The outcome of a request that isn't repeated. Under a memory cap, a read may have been rejected for lack
/// of memory instead of a lock.
fn give_up(env: &Env, body: &ForwardOp) -> Outcome {
    let may_lack_memory = matches!(body, ForwardOp::Read { .. }) && env.reply_budget_bytes().is_some();
    Outcome::Rejected(if may_lack_memory { RequestError::QueueTimedOut } else { RequestError::KeyHeld })
}

/// The client of a plain command. `None` for other requests, which are each alone on their connection.
fn client_of(waiter: Waiter) -> Option<ClientId> {
    if let Waiter::Client(ticket) = waiter { Some(ticket.client()) } else { None }
}
