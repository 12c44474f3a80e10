//! Incarnation numbers. Each incarnation of a node takes a number greater than all earlier numbers, so that
//! the incarnation can be retired after it ends. Replicas then keep a single entry for all of a node's
//! retired incarnations (decision 25 in `docs/decisions`).
//!
//! A node may have been restored from a backup, so it can't know by itself which numbers it has used, and
//! asks every member. If the node must write before all have answered, the incarnation stays unnumbered, and
//! replicas remember the incarnation permanently.

use crate::local::{local_store, propose_crdt_op};
use crate::replicator::Replicator;
use crate::retirement::RetirementPhase;
use base::{Duration, NodeId, Origin, Time};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::state_machine::crdt::CrdtOp;

/// How long available databases wait for the members' answers after a start.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// The interval at which the members are queried while the incarnation waits for its number.
const QUERY_INTERVAL: Duration = Duration::from_millis(40);

/// An incarnation that has no number, but may still get one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingIncarnation {
    origin: Origin,
    /// No write happens before this time.
    until: Time,
    query_at: Time,
}

impl PendingIncarnation {
    /// Whether available databases still wait for the number.
    fn is_blocking(&self, now: Time) -> bool {
        now < self.until
    }
}

impl Replicator {
    /// Gives this incarnation a fresh, unnumbered origin.
    pub(crate) fn begin_incarnation(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let origin = Origin::unnumbered(io.env.me(), io.env.rng().next_u64());
        let now = io.env.now();
        let until = if can_number_incarnation(io.env, raft) { now + WAIT_MAX } else { now };
        self.incarnation = Some(PendingIncarnation { origin, until, query_at: now });
        self.switch_origin(io, raft, origin, until);
    }

    /// Whether available databases wait for this incarnation's number.
    pub(crate) fn awaits_incarnation_number(&self, env: &Env) -> bool {
        self.incarnation.is_some_and(|it| it.is_blocking(env.now()))
    }

    /// Numbers this incarnation once every member has reported the last number that it knows for this node.
    pub(crate) fn tick_incarnation(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let Some(pending) = self.incarnation.filter(|_| can_number_incarnation(io.env, raft)) else {
            return;
        };
        let (me, now) = (io.env.me(), io.env.now());
        let Some(context) = local_store(raft).map(crdt::Store::context) else { return };
        if context.newest(pending.origin) > 0 {
            base::mark!("incarnation_stays_unnumbered");
            self.incarnation = None;
            return;
        }
        let mut others = raft.view().gossip_members.iter().filter(|node| **node != me);
        let last = others.try_fold(context.last_number(me), |last, node| {
            Some(last.max(self.peer_state(*node)?.context.last_number(me)))
        });
        // No write under the old origin may be in flight: WAIT only tracks the current origin, and replicas
        // would keep both.
        let local = raft.replica(raft.view().local_group);
        let is_unused =
            local.is_some_and(|local| local.is_idle() || (pending.is_blocking(now) && !local.is_rewinding()));
        if let Some(last) = last.filter(|_| is_unused) {
            self.incarnation = None;
            if let Some(origin) = Origin::numbered(me, last + 1, io.env.rng().next_u64() as u32) {
                base::mark!("incarnation_numbered");
                self.switch_origin(io, raft, origin, now);
            }
        } else if pending.is_blocking(now) && pending.query_at <= now {
            self.incarnation = Some(PendingIncarnation { query_at: now + QUERY_INTERVAL, ..pending });
            self.query_version_vectors(io, raft);
        }
    }

    /// Attributes writes to `origin` from the next entry on. Expiry and eviction are writes too, and are
    /// paused until `paused_until`.
    fn switch_origin(&mut self, io: &mut Io, raft: &mut MultiRaft, origin: Origin, paused_until: Time) {
        raft.local_group().pause_removals(io, paused_until);
        self.retirement = RetirementPhase::waiting(io.env.now(), io.env.config());
        propose_crdt_op(io, raft, &CrdtOp::Begin(origin));
    }
}

/// Whether some member is on another host, so that it wouldn't be restored together with this node.
fn can_number_incarnation(env: &Env, raft: &MultiRaft) -> bool {
    let is_elsewhere = |node: &NodeId| raft.replicas().host_of(*node) != raft.replicas().host_of(env.me());
    raft.view().gossip_members.iter().any(is_elsewhere)
}
