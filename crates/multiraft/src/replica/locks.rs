//! Makes single-shard commands respect the locks of cross-shard transactions.
//!
//! A command that meets a lock waits. A local client's command is parked here with its connection suspended,
//! so that later commands can't overtake it. A forwarded request waits at the head of its session, because a
//! lock rarely lasts longer than one entry. A session must not be blocked by an old lock (its coordinator
//! died, or a shard has no quorum), or by a long script's lock. In those cases the request is rejected, and
//! its gateway retries it.

use super::Replica;
use super::participant::TxnState;
use crate::shared::Context;
use base::{DatabaseId, Duration, Time};
use bytes::Bytes;
use env::Env;
use env::request::{Confirmation, Outcome, Request, Waiter};
use env::trace::record::Kind;
use shard::errors::RequestError;
use shard::op::upload::UploadOp;
use shard::op::{Invocation, Op, decode_op};
use shard::{StateMachine, lock_set};
use std::collections::VecDeque;
use twophase::participant::Input;
use twophase::{Lock, Locks, Mode, TxId};

/// A forwarding session waits for a lock only if the lock is younger than this, plus `LOCK_ROUND_TRIPS`. That
/// leaves time to resend a Prepare that has met the transfer of a leadership.
const YOUNG_LOCK_AGE: Duration = Duration::from_millis(300);

/// Without a fault, a transaction is decided within this many round trips to the farthest node.
const LOCK_ROUND_TRIPS: u32 = 6;

/// The maximum number of local commands waiting for locks. Further commands are rejected.
const PARKED_MAX: usize = 10_000;

/// The maximum number of a blocked write's keys that are closed to new cross-shard reads. The number is
/// limited because every such read is compared with these keys.
const STALLED_LOCKS_MAX: usize = 64;

/// A local command that waits for locks.
#[derive(Debug)]
pub(super) struct Parked {
    pub(super) waiter: Waiter,
    pub(super) request: Request,
    since: Time,
}

/// A read-only view of a shard's locks: the applied locks, and those that its leader has promised.
#[derive(Clone, Copy)]
pub(crate) struct LockView<'a> {
    machine: &'a StateMachine,
    txns: &'a TxnState,
}

impl LockView<'_> {
    /// Whether a single-shard write must wait for a lock.
    #[inline]
    pub(crate) fn blocks_write(&self, op: &Op<'_>) -> bool {
        !self.txns.lock_free && !self.allows_write(op)
    }

    fn allows_write(&self, op: &Op<'_>) -> bool {
        if base::bug!(self.machine.bugs().plain_commands_ignore_locks) {
            return true;
        }
        let (participant, table) = (&self.txns.participant, self.machine.txns());
        visit_write_locks(self.machine, op, &mut |database, key, mode| match mode {
            Mode::Exclusive => participant.allows_write(table, database, key),
            Mode::Shared => participant.allows_queued_read(table, database, key),
        })
    }

    /// Whether the locks allow the leader to expire or evict a key. The leader judges the key by the applied
    /// state, so a lock counts until its release is applied: the transaction may yet be rolled back.
    pub(crate) fn may_remove_key(&self, database: DatabaseId, key: &[u8]) -> bool {
        let (participant, table) = (&self.txns.participant, self.machine.txns());
        self.txns.lock_free
            || table.allows(database, Some(key), Mode::Exclusive)
                && participant.allows_write(table, database, Some(key))
    }

    /// Whether a read of the applied state must wait for a lock.
    #[inline]
    pub(crate) fn blocks_read(&self, invocation: &Invocation<'_>) -> bool {
        !self.txns.lock_free && self.is_read_locked(&Op::Command(invocation.clone()))
    }

    fn is_read_locked(&self, op: &Op<'_>) -> bool {
        if base::bug!(self.machine.bugs().plain_commands_ignore_locks) {
            return false;
        }
        self.machine.is_locked(op) || self.txns.participant.is_handing_over() && !self.allows_ordered_read(op)
    }

    /// Whether an encoded query must wait for a lock. If `ordered`, the query is checked as if it executed
    /// after all current proposals; otherwise it is checked against the applied state.
    pub(crate) fn blocks_query(&self, query: &[u8], ordered: bool) -> bool {
        if self.txns.lock_free {
            return false;
        }
        let Ok(op) = decode_op(&mut &query[..]) else { return false };
        if ordered { !self.allows_ordered_read(&op) } else { self.is_read_locked(&op) }
    }

    fn allows_ordered_read(&self, op: &Op<'_>) -> bool {
        let (participant, table) = (&self.txns.participant, self.machine.txns());
        lock_set::visit_locks(op, &mut |database, key, _| {
            participant.allows_queued_read(table, database, key)
        })
    }

    /// Whether a parked command is the commit of a batch of scripts, and has met a lock that is too old or
    /// too long for a session to wait for.
    fn holds_up_batch(&self, env: &Env, parked: &Parked) -> bool {
        matches!(parked, Parked { waiter: Waiter::Commit { client: None, .. }, request: Request::Write(op), .. }
            if self.lock_wait(env, op, true, true) == Some(false))
    }

    /// Checks a forwarded request: `None` if no lock blocks it, otherwise whether the lock is young enough
    /// for its session to wait.
    pub(crate) fn lock_wait(&self, env: &Env, payload: &[u8], is_write: bool, ordered: bool) -> Option<bool> {
        if self.txns.lock_free {
            return None;
        }
        let op = decode_op(&mut &payload[..]).ok()?;
        let is_blocked = match (is_write, ordered) {
            (true, _) => !self.allows_write(&op),
            (false, true) => !self.allows_ordered_read(&op),
            (false, false) => self.is_read_locked(&op),
        };
        if !is_blocked {
            return None;
        }
        let (participant, table) = (&self.txns.participant, self.machine.txns());
        let mut oldest: Option<Time> = None;
        let is_short = visit_write_locks(self.machine, &op, &mut |database, key, mode| {
            let since = participant.held_since(table, database, key, mode);
            oldest = [oldest, since].into_iter().flatten().min();
            !participant.is_held_long(table, database, key, mode)
        });
        Some(is_short && oldest.is_none_or(|since| env.now().since(since) < young_lock_age(env)))
    }

    /// Whether no lock, fence or split can make this replica reject an operation.
    pub(super) fn accepts_any_key(&self) -> bool {
        self.txns.lock_free && !self.machine.checks_routing()
    }

    /// Whether resolving transaction `id` frees its locks: the transaction is prepared, and isn't a freeze.
    /// The locks of a freeze must pass to its successor.
    pub(super) fn frees_locks(&self, id: TxId) -> bool {
        self.machine.txns().prepared_part(id).is_some_and(|(locks, result)| {
            // A one-byte result doesn't prove a freeze, because a write set's result is one byte too.
            result.len() > 1 || !locks.iter().any(twophase::Lock::is_update)
        })
    }
}

impl TxnState {
    /// Parks a local command until locks are released.
    pub(crate) fn park(
        &mut self,
        machine: &StateMachine,
        cx: &mut Context,
        waiter: Waiter,
        request: Request,
    ) {
        if self.parked.len() >= PARKED_MAX {
            cx.complete(self.group, waiter, Outcome::Rejected(RequestError::Locked));
            return;
        }
        base::mark!("a_command_waits_for_a_lock");
        cx.env.trace_for(&waiter, self.group, Kind::Waits, 0);
        cx.env.counters_mut().transactions.parked_total += 1;
        if let Waiter::Client(ticket) = waiter {
            cx.replies.suspend(ticket);
        }
        if let (true, Request::Write(op)) = (self.parked.is_empty(), &request) {
            self.report_stalled(machine, cx.env, op);
        }
        self.parked.push_back(Parked { waiter, request, since: cx.env.now() });
    }

    /// Reports a blocked write, so that no new cross-shard read or transaction is admitted ahead of it.
    pub(crate) fn report_stalled(&mut self, machine: &StateMachine, env: &Env, op: &[u8]) {
        let Ok(op) = decode_op(&mut &op[..]) else { return };
        let mut locks = Vec::new();
        visit_write_locks(machine, &op, &mut |database, key, mode| {
            locks.push(Lock { database, key: key.map(Bytes::copy_from_slice), mode });
            locks.len() < STALLED_LOCKS_MAX
        });
        // This input has no effects.
        self.step(machine, env.now(), Input::WriteBlocked(Locks::new(locks)));
    }
}

impl Replica {
    #[inline]
    pub(crate) fn locks(&self) -> LockView<'_> {
        LockView { machine: &self.machine, txns: &self.txns }
    }

    /// Whether this replica leads, and a long script keeps others from writing a key.
    pub fn is_locked_long(&self, database: DatabaseId, key: &[u8]) -> bool {
        !self.txns.lock_free
            && self.txns.participant.is_held_long(self.machine.txns(), database, Some(key), Mode::Exclusive)
    }

    /// Retries the parked commands in order, after locks were released.
    pub(super) fn unpark(&mut self, cx: &mut Context) {
        for Parked { waiter, request, since } in std::mem::take(&mut self.txns.parked) {
            let before = self.txns.parked.len();
            match request {
                Request::Write(op)
                    if decode_op(&mut &op[..]).is_ok_and(|op| self.locks().blocks_write(&op)) =>
                {
                    self.txns.park(&self.machine, cx, waiter, Request::Write(op))
                }
                Request::Write(op) => self.write_encoded(cx, waiter, None, &op),
                Request::Read(query) => self.read(cx, waiter, query, true, Confirmation::for_waiter(&waiter)),
            }
            if self.txns.parked.len() > before
                && let Some(last) = self.txns.parked.back_mut()
            {
                last.since = since;
            }
        }
    }

    /// Times out parked commands, and rechecks the sessions that a lock blocks.
    pub(crate) fn tick_lock_waits(&mut self, cx: &mut Context, is_late: impl Fn(Waiter, Time) -> bool) {
        if !self.txns.parked.is_empty() {
            let all = std::mem::take(&mut self.txns.parked);
            let is_expired = |parked: &Parked| {
                is_late(parked.waiter, parked.since) || self.locks().holds_up_batch(cx.env, parked)
            };
            let (expired, rest) = all.into_iter().partition(is_expired);
            self.txns.parked = rest;
            let expired: VecDeque<Parked> = expired;
            for parked in expired {
                base::mark!("a_lock_outlasts_a_command");
                let rejection = Outcome::Rejected(RequestError::KeyHeld);
                cx.complete(self.group, parked.waiter, rejection);
            }
        }
        if !self.txns.lock_free {
            self.resume_sessions(cx);
            // Report the first blocked write of the parked queue and of each session.
            let parked = self.txns.parked.iter().find_map(|parked| match &parked.request {
                Request::Write(op) => Some(op),
                Request::Read(_) => None,
            });
            let first: Vec<Bytes> =
                parked.into_iter().chain(self.sessions.queued_writes()).cloned().collect();
            first.iter().for_each(|op| self.txns.report_stalled(&self.machine, cx.env, op));
        }
    }
}

fn young_lock_age(env: &Env) -> Duration {
    let farthest = env.round_trips().max();
    // The session's other requests must not time out meanwhile.
    YOUNG_LOCK_AGE + (farthest.unwrap_or_default() * LOCK_ROUND_TRIPS).min(env.config().request_timeout / 5)
}

/// Like `lock_set::visit_locks`, but looks into the operation that an upload holds. An upload that is
/// missing can't be checked, and counts as needing every lock.
fn visit_write_locks(
    machine: &StateMachine,
    op: &Op<'_>,
    visit: &mut impl FnMut(DatabaseId, Option<&[u8]>, Mode) -> bool,
) -> bool {
    match op {
        Op::Upload(UploadOp::Execute(id)) => {
            machine.uploads().operation(*id).is_some_and(|op| lock_set::visit_locks(&op, visit))
        }
        op => lock_set::visit_locks(op, visit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, empty_shard};

    #[test]
    fn commands_beyond_the_limit_are_rejected_instead_of_parked() {
        let (mut txns, mut node, machine) =
            (TxnState::new(GROUP, Default::default()), TestNode::new(), empty_shard());
        for _ in 0..=PARKED_MAX {
            txns.park(&machine, &mut node.context(), Waiter::StartupBarrier, Request::Read(Bytes::new()));
        }
        assert_eq!(txns.parked(), PARKED_MAX);
        assert!(matches!(node.outcomes()[..], [(_, Outcome::Rejected(RequestError::Locked))]));
    }
}
