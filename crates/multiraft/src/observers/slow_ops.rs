//! Finds the operations of local clients that belong in the slow log, and records their timelines.

use super::Observers;
use crate::shared::Context;
use base::{GroupId, Index, Time};
use bytes::Bytes;
use env::Env;
use env::request::{ReplyTicket, Waiter};
use env::trace::record::{Kind, TraceEvent};
use shard::op::BatchReader;

impl Observers {
    /// Queues a completed operation for the slow log if it was slow. `timeline` holds the operation's trace
    /// events.
    #[inline]
    pub(crate) fn record_slow(
        &mut self,
        env: &Env,
        group: GroupId,
        waiter: Waiter,
        op: &[u8],
        timeline: &[(Time, Kind, u64)],
    ) {
        if let Some(ticket) = slow_client(env, waiter) {
            self.push_slow(env, group, ticket, Bytes::copy_from_slice(op), timeline);
        }
    }

    fn push_slow(
        &mut self,
        env: &Env,
        group: GroupId,
        ticket: ReplyTicket,
        op: Bytes,
        timeline: &[(Time, Kind, u64)],
    ) {
        let event = |(at, kind, number): &(Time, Kind, u64)| TraceEvent {
            after: at.since(ticket.since()),
            node: env.me(),
            group: Some(group),
            kind: *kind,
            number: *number,
        };
        self.slow_ops.push((ticket, op, timeline.iter().map(event).collect()));
    }

    /// Queues a slow large write for the slow log. The write's bytes are shared, not copied.
    pub(crate) fn record_slow_upload(&mut self, env: &Env, waiter: Waiter, op: &Bytes) {
        self.slow_ops.extend(slow_client(env, waiter).map(|ticket| (ticket, op.clone(), Vec::new())));
    }
}

/// The waiter's ticket, if it is a local client that has waited long enough for the slow log.
#[inline]
fn slow_client(env: &Env, waiter: Waiter) -> Option<ReplyTicket> {
    let (Waiter::Client(ticket) | Waiter::Exec(ticket)) = waiter else { return None };
    (env.now().since(ticket.since()) >= env.config().slow_log_threshold?).then_some(ticket)
}

/// Queues the slow client operations of a committed batch for the slow log. `proposed` is the batch's group,
/// proposal time and log index.
pub(crate) fn record_slow_batch(
    cx: &mut Context,
    batch: &Bytes,
    waiters: &[Waiter],
    proposed: (GroupId, Time, Index),
) {
    let (env, observers) = (&*cx.env, &mut cx.shared.observers);
    let is_slow = |waiter: &Waiter| slow_client(env, *waiter).is_some();
    // Decode the batch only if it has a slow operation.
    if env.config().slow_log_threshold.is_none() || !waiters.iter().any(is_slow) {
        return;
    }
    let Ok(mut reader) = BatchReader::new(batch) else { return };
    for waiter in waiters {
        let Ok(op) = reader.next_encoded() else { return };
        if let Some(ticket) = slow_client(env, *waiter) {
            let (group, since, index) = proposed;
            let events = [(since, Kind::Proposed, index.0), (env.now(), Kind::Committed, index.0)];
            observers.push_slow(env, group, ticket, batch.slice_ref(op), &events);
        }
    }
}
