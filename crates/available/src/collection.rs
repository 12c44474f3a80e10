//! Garbage collection of expired keys and fields, of TTLs without data, and of the changes of bitmaps.
//!
//! A *round* determines which writes are causally stable. The round records this replica's causal context and
//! the time, and waits until the members report a context that covers the recorded context. It then waits
//! until this replica has all writes that the members have reported. After that, no member can extend an
//! earlier deadline, or write without knowing the TTLs. See docs/decisions/0048-generations.md.
//!
//! A member that doesn't answer is *absent*. The generations of keys that an absent member may know are kept,
//! so the garbage is at most the data that existed when the member left.

use crate::local::{local_store, try_propose_crdt_op};
use crate::replicator::Replicator;
use base::{Context, Duration, NodeId, OrdMap, OrdSet, Time, UnixMillis};
use crdt::{Garbage, Rule, Stable};
use env::api::Level;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::state_machine::crdt::CrdtOp;
use std::collections::VecDeque;

/// The pause between two rounds, unless the first has left work undone.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which members that haven't confirmed a round are asked.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// A step of a round is given up after this long.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The most keys that one round collects, and the most that one logged operation collects.
const ROUND_KEYS_MAX: usize = 32_768;
const OP_KEYS_MAX: usize = 4096;
/// While members are absent, each round rescans the deadlines up to this long before `scanned_until`.
const OVERLAP_MS: u64 = 10_000;

/// The state of the garbage collection.
#[derive(Debug, Default)]
pub(crate) struct Collection {
    step: Step,
    /// When the current step began, and when the next round or query is due.
    since: Time,
    next_at: Time,
    /// The absent members, each with the time at which it first missed a round.
    absent: OrdMap<NodeId, Time>,
    /// The last time at which an absent member may have received updates.
    reached_at: UnixMillis,
    /// When `watch_absent_members` last ran.
    watched_at: Time,
    /// Keys with deadlines before this time have been collected, or are kept for the absent members.
    scanned_until: UnixMillis,
    has_given_up: bool,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// Waits for the members in contact to report `Stable::seen`.
    Confirming(Stable),
    /// Waits until this replica covers the given context, which is the union of the members' reports.
    CatchingUp(Stable, Context),
    /// Logs the garbage that the round has found, one operation at a time.
    Collecting { stable: Stable, work: VecDeque<Garbage>, is_applying: bool, is_partial: bool },
}

impl Collection {
    /// Records that the last `CrdtOp::Collect` was applied.
    pub(crate) fn handle_collected(&mut self) {
        if let Step::Collecting { is_applying, .. } = &mut self.step {
            *is_applying = false;
        }
    }

    /// The time after which no new generation has reached the absent members. `None` if no member is absent,
    /// or if this node has given up waiting for them.
    fn absent_since(&self) -> Option<UnixMillis> {
        (!self.absent.is_empty() && !self.has_given_up).then_some(self.reached_at)
    }

    /// Advances `reached_at`, unless the absent members are certainly out of reach. That is certain only
    /// during unbroken contact with all other members, because any member could pass updates on.
    fn watch_absent_members(&mut self, env: &Env, members: &[NodeId]) {
        let was_stalled =
            env.now().since(std::mem::replace(&mut self.watched_at, env.now())) > env.silence_timeout();
        let is_relayed =
            |node| env.active_peers().any(|peer| env.peers()[&peer].active_peers().contains(node));
        let is_as_recorded = |node| match self.absent.contains_key(node) {
            true => !env.is_in_contact(*node) && !is_relayed(node),
            false => *node == env.me() || env.is_in_contact(*node),
        };
        if !self.absent.is_empty() && (was_stalled || !members.iter().all(is_as_recorded)) {
            self.record_reached(env);
        }
    }

    fn record_reached(&mut self, env: &Env) {
        self.reached_at = env.agreed_wall().plus(env.config().clock_skew_max.as_millis() as u64);
    }

    fn first_deadline(&self) -> UnixMillis {
        self.absent_since()
            .map_or(UnixMillis(0), |_| UnixMillis(self.scanned_until.0.saturating_sub(OVERLAP_MS)))
    }
}

impl Replicator {
    /// Takes the next step of the garbage collection.
    pub(crate) fn tick_collection(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        self.collection.watch_absent_members(io.env, &raft.view().gossip_members);
        let has_store = local_store(raft).is_some_and(|store| store.is_enabled(Rule::Generations));
        if !has_store || raft.view().gossip_members.is_empty() || self.is_committing_repair(raft) {
            return;
        }
        let (step, is_late) =
            (std::mem::take(&mut self.collection.step), now.since(self.collection.since) > STEP_TIMEOUT);
        self.collection.step = match step {
            Step::Idle if now >= self.collection.next_at => self.begin_round(io, raft),
            Step::Confirming(stable) => self.confirm_round(io, raft, stable, is_late),
            Step::CatchingUp(stable, reported) => match local_store(raft) {
                Some(store) if store.context().covers(&reported) => self.find_work(io.env, raft, stable),
                _ if is_late => Step::Idle,
                _ => Step::CatchingUp(stable, reported),
            },
            Step::Collecting { is_applying: true, .. } if is_late => Step::Idle,
            Step::Collecting { stable, mut work, is_applying: false, is_partial } if !work.is_empty() => {
                let garbage = work.drain(..work.len().min(OP_KEYS_MAX)).collect();
                try_propose_crdt_op(io, raft, &CrdtOp::Collect(stable.clone(), garbage));
                self.collection.since = now;
                Step::Collecting { stable, work, is_applying: true, is_partial }
            }
            Step::Collecting { stable, is_applying: false, is_partial, .. } => {
                if !is_partial {
                    (self.collection.scanned_until, self.collection.next_at) =
                        (stable.time, now + ROUND_INTERVAL);
                }
                Step::Idle
            }
            step @ (Step::Idle | Step::Collecting { .. }) => step,
        };
    }

    fn begin_round(&mut self, io: &mut Io, raft: &mut MultiRaft) -> Step {
        let (now, skew_ms) = (io.env.now(), io.env.config().clock_skew_max.as_millis() as u64);
        let may_collect =
            io.env.clock_agreement().agree && self.has_final_origin(io.env, raft) && !raft.view().removed;
        let Some(store) = local_store(raft).filter(|_| may_collect) else { return Step::Idle };
        let time = UnixMillis(io.env.agreed_wall().0.saturating_sub(skew_ms));
        if !store.may_have_garbage(time) {
            self.collection.next_at = now + ROUND_INTERVAL;
            return Step::Idle;
        }
        self.collection.since = now;
        let stable = Stable { seen: store.context().clone(), time, absent_since: None };
        self.query_version_vectors(io, raft);
        self.collection.next_at = now + QUERY_INTERVAL;
        Step::Confirming(stable)
    }

    fn confirm_round(&mut self, io: &mut Io, raft: &mut MultiRaft, stable: Stable, is_late: bool) -> Step {
        let (now, began) = (io.env.now(), self.collection.since);
        let (mut reported, mut missing) = (Context::default(), OrdSet::new());
        for node in raft.view().gossip_members.iter().filter(|node| **node != io.env.me()) {
            match self.peer_state(*node).filter(|it| it.at >= began && it.context.covers(&stable.seen)) {
                Some(state) => reported.merge(&state.context),
                None => _ = missing.insert(*node),
            }
        }
        if !is_late && missing.iter().any(|node| io.env.is_in_contact(*node)) {
            if now >= self.collection.next_at {
                self.collection.next_at = now + QUERY_INTERVAL;
                self.query_version_vectors(io, raft);
            }
            return Step::Confirming(stable);
        }
        self.record_absences(io.env, raft, &missing);
        self.collection.since = now;
        Step::CatchingUp(Stable { absent_since: self.collection.absent_since(), ..stable }, reported)
    }

    fn record_absences(&mut self, env: &mut Env, raft: &MultiRaft, missing: &OrdSet<NodeId>) {
        let (now, mut absent) = (env.now(), std::mem::take(&mut self.collection.absent));
        if !absent.keys().eq(missing) {
            self.collection.scanned_until = UnixMillis(0);
            self.collection.record_reached(env);
        }
        absent.retain(|node, _| missing.contains(node));
        missing.iter().for_each(|node| _ = absent.entry(*node).or_insert(now));
        // A minority must not give up on absent members: its deletions would undo the majority's TTL
        // extensions.
        let is_majority = 2 * absent.len() < raft.view().gossip_members.len();
        let is_long = |since: &Time| now.since(*since) > env.config().absence_max;
        let is_needed =
            self.collection.has_given_up || absent.values().all(is_long) || raft.memory().is_short();
        let gives_up = is_majority && is_needed && !absent.is_empty();
        if gives_up && !self.collection.has_given_up {
            let nodes: Vec<String> = absent.keys().map(NodeId::to_string).collect();
            let text = format!(
                "available databases: expired keys are no longer kept for node {}, which can't be reached. Any TTLs \
                 that it has extended meanwhile are lost",
                nodes.join(" and ")
            );
            env.log(Level::Warn, text);
        }
        (self.collection.absent, self.collection.has_given_up) = (absent, gives_up);
    }

    fn find_work(&mut self, env: &Env, raft: &MultiRaft, stable: Stable) -> Step {
        let Some(store) = local_store(raft) else { return Step::Idle };
        // The nodes divide the keys among them only if all reach the same number of members, and all can
        // lead. A node that can't lead, because of its clock or its disk, might not collect its share.
        let reach = env.active_peers().count();
        let mut peers = env.active_peers().map(|node| &env.peers()[&node]);
        let is_shared = stable.absent_since.is_none()
            && peers.all(|peer| peer.can_lead() && peer.active_peers().len() == reach);
        let is_own = |key: &[u8]| !is_shared || env.owns_key(key);
        let work = store.find_garbage(&stable, self.collection.first_deadline(), &is_own, ROUND_KEYS_MAX);
        let is_partial = work.len() >= ROUND_KEYS_MAX;
        Step::Collecting { stable, work: work.into(), is_applying: false, is_partial }
    }
}
