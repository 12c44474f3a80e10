//! Garbage collection of counter state in available databases. Each incarnation of a node is a CRDT actor,
//! and only that actor may compact its contributions after others have deleted them. When an incarnation
//! ends, a successor takes over: the node's next incarnation, or the first member if the node was removed.
//! Otherwise every restart would leave state in every counter, permanently and on all nodes.
//!
//! A successor must have every delta that the incarnation ever sent (see `crdt`). The successor therefore
//! waits until no such delta can be in flight, and then until no member reports a delta that is missing here.
//! Once all members have the same dots of the incarnation, the successor retires the incarnation.

use crate::local::{local_machine, local_store, try_propose_crdt_op};
use crate::replicator::Replicator;
use base::{Duration, NodeId, Origin, Range, Time};
use env::api::Config;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::state_machine::crdt::CrdtOp;

/// The interval at which the members' version vectors are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The approximate number of elements folded per step, unless that would take more than `PARTS_MAX` steps.
const ELEMENTS_PER_STEP: u64 = 4_096;

const PARTS_MAX: u64 = 512;

/// The progress of retirement in this incarnation.
#[derive(Debug)]
pub(crate) enum RetirementPhase {
    /// This incarnation has no origin yet.
    NotStarted,
    /// Peers may still have more deltas of ended incarnations.
    Waiting { drained_at: Time, check_at: Time },
    /// The takeover is logged. Earlier deletions are being folded range by range; these ranges remain.
    Folding(Vec<Range>),
    /// The incarnations are retired once every member has reported all their dots.
    Retiring { check_at: Time },
}

impl RetirementPhase {
    /// The phase in which retirement starts over, after an incarnation has ended or the members have changed.
    pub(crate) fn waiting(now: Time, config: &Config) -> Self {
        let drained_at = now + config.delta_lifetime_max;
        Self::Waiting { drained_at, check_at: drained_at }
    }
}

impl Replicator {
    /// Takes the next step towards retiring the ended incarnations that this node succeeds.
    pub(crate) fn tick_retirement(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        if raft.view().any_removed
            && self.track_handovers(io.env, raft)
            && !matches!(self.retirement, RetirementPhase::NotStarted)
        {
            self.retirement = RetirementPhase::waiting(now, io.env.config());
        }
        let op = match &mut self.retirement {
            RetirementPhase::Waiting { drained_at, check_at } if *check_at <= now => {
                *check_at = now + CHECK_INTERVAL;
                let drained_at = *drained_at;
                self.ended_incarnations(io.env, raft, drained_at)
                    .and_then(|origins| self.take_over_incarnations(raft, origins))
            }
            RetirementPhase::Folding(ranges) => {
                let range = ranges.pop();
                if ranges.is_empty() {
                    self.retirement = RetirementPhase::Retiring { check_at: now };
                }
                range
                    .filter(|range| local_store(raft).is_some_and(|store| store.has_baselines(range)))
                    .map(CrdtOp::Compact)
            }
            RetirementPhase::Retiring { check_at } if *check_at <= now => {
                *check_at = now + CHECK_INTERVAL;

                self.retirement_op(io.env, raft)
            }
            RetirementPhase::NotStarted
            | RetirementPhase::Waiting { .. }
            | RetirementPhase::Retiring { .. } => None,
        };
        if let Some(op) = op {
            try_propose_crdt_op(io, raft, &op);
        }
    }

    /// Gives each removed node time to hand over its writes, which would count as deleted after a retirement.
    /// Returns whether the time of some node has just run out.
    fn track_handovers(&mut self, env: &Env, raft: &MultiRaft) -> bool {
        // A node that knows of its removal accepts no more writes.
        let informed =
            env.peers().iter().filter(|(node, peer)| peer.is_removed() && env.is_in_contact(**node));
        for (node, _) in informed {
            let Some((state, store)) = self.peer_state(*node).zip(local_store(raft)) else { continue };
            let is_complete = store.context().covers(&state.context);
            self.handovers.insert(
                *node,
                if is_complete { Time::ZERO } else { env.now() + env.config().handover_time_max },
            );
        }
        let mut has_ended = false;
        for node in &raft.view().departed {
            let until = self.handovers.entry(*node).or_insert(env.now() + env.config().handover_time_max);
            if *until != Time::ZERO && env.now() >= *until {
                (*until, has_ended) = (Time::ZERO, true);
            }
        }
        has_ended
    }

    /// The ended incarnations that this node succeeds, in order. `None` until every member has sent a report
    /// after `drained_at`, and no report has dots of these incarnations that are missing here.
    fn ended_incarnations(&self, env: &Env, raft: &MultiRaft, drained_at: Time) -> Option<Vec<Origin>> {
        let (store, catalog, members) = (local_store(raft)?, raft.catalog()?, &raft.view().gossip_members);
        let me = env.me();
        let is_first = catalog.active().next().is_some_and(|(node, _)| node == me);
        let is_gone = |node| self.handovers.get(&node) == Some(&Time::ZERO) && !members.contains(&node);
        let is_successor_of = |node| node == me || (is_first && is_gone(node));
        let is_finished = |origin: &Origin| *origin != store.origin() && is_successor_of(origin.node);
        let has_no_more = |node: &NodeId| {
            self.peer_state(*node).filter(|known| known.at >= drained_at).is_some_and(|known| {
                let mut context = known.context.iter().filter(|dots| is_finished(&dots.origin));
                context.all(|dots| store.context().contains_all(dots))
            })
        };
        // Without available databases there are no gossip members, and no reports.
        let is_known = !members.is_empty() && members.iter().filter(|node| **node != me).all(has_no_more);
        is_known.then(|| store.context().origins().filter(is_finished).collect())
    }

    /// The operation that retires one node's incarnations, if every member has exactly the same dots of these
    /// incarnations as this node. Every member then also knows their numbers, and can report the last number
    /// to the node's next incarnation.
    fn retirement_op(&self, env: &Env, raft: &MultiRaft) -> Option<CrdtOp> {
        let store = local_store(raft).filter(|_| !base::bug!(env.config().bugs.skips_retirement))?;
        let retirement = store.retirable()?;
        let context = store.context().restricted_to(retirement);
        let is_in_sync = |node: &NodeId| {
            self.peer_state(*node).is_some_and(|known| {
                known.context.covers(&context)
                    && store.context().covers(&known.context.restricted_to(retirement))
            })
        };
        let all_in_sync = raft.view().gossip_members.iter().filter(|node| **node != env.me()).all(is_in_sync);
        all_in_sync.then(|| {
            base::mark!("incarnations_retired");
            CrdtOp::Retire(retirement)
        })
    }

    /// Returns the operation that logs the takeover of `origins`. If the takeover is already logged, starts
    /// folding instead.
    fn take_over_incarnations(&mut self, raft: &MultiRaft, origins: Vec<Origin>) -> Option<CrdtOp> {
        let (store, keyspace) = local_machine(raft)?.crdt_parts()?;
        if !store.inherits(&origins) {
            return Some(CrdtOp::TakeOver(origins));
        }
        let parts = (store.stats().elements / ELEMENTS_PER_STEP).clamp(1, PARTS_MAX);
        let ranges = store.split(&Range::ALL, parts as usize, keyspace);
        self.retirement = RetirementPhase::Folding(ranges);
        None
    }
}
