//! Voluntary transfers of leadership, and the choice of a successor.

use super::Replica;
use super::index_probes::{IndexProbes, probes_indexes};
use super::membership::Members;
use crate::shared::Context;
use base::log::ConfigStep;
use base::{ConfigChange, Duration, NodeId, ReplicaId, Time};
use env::Env;
use shard::StateMachine;

/// The delay before another leadership transfer after a failed transfer. Writes are blocked during a
/// transfer.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(3);

/// A link must have been up for this long before leadership is transferred over it, so that a node that has
/// just returned isn't loaded at once.
const LINK_UPTIME_MIN: Duration = Duration::from_millis(500);

/// A handle that decides whether a leader hands over, and to whom. It changes only the probes of indexes.
pub(super) struct Succession<'a> {
    pub(super) members: Members<'a>,
    pub(super) machine: &'a StateMachine,
    pub(super) index_probes: &'a mut IndexProbes,
    is_serving: bool,
    transfer_at: Time,
}

/// A leader's next step towards a change of the membership.
pub(super) enum Handover {
    /// The leader proposes these steps itself.
    Propose(ConfigChange),
    /// The leader leaves the change to this successor.
    TransferTo(ReplicaId),
    /// The possible successors have yet to say which indexes they have.
    Wait,
}

impl Succession<'_> {
    /// Decides which steps of `change` this leader should propose now, if any. If the leader removed its
    /// own vote, the group would be without a leader for an election timeout. So the leader hands over and
    /// leaves that step to its successor, unless a transfer fails.
    pub(super) fn hand_over_before(&mut self, env: &mut Env, mut change: ConfigChange) -> Handover {
        let stays = |voter: &ReplicaId| !change.steps.iter().any(|step| demotes(step, *voter));
        if stays(&self.members.raft.id()) || !self.may_transfer(env) {
            return Handover::Propose(change);
        }
        let mut staying = Vec::from_iter(self.members.raft.membership().voters.iter().copied().filter(stays));
        if staying.is_empty() {
            // The successor must become a voter first.
            change.steps.retain(|step| !demotes(step, self.members.raft.id()));
            return Handover::Propose(change);
        }
        staying.retain(|voter| self.members.is_eligible(env, *voter));
        if staying.is_empty() {
            return Handover::Propose(change);
        }
        let successor =
            self.with_most_indexes(env, staying).into_iter().min_by_key(|it| env.is_slow(it.node));
        successor.map_or(Handover::Wait, Handover::TransferTo)
    }

    /// The preferred replica, if that is ready to lead. During a partial partition, a better connected
    /// replica instead. A slow node chooses any replica that isn't slow.
    fn better_leader(&mut self, env: &mut Env, preferred: Option<ReplicaId>) -> Option<ReplicaId> {
        if !self.may_transfer(env) {
            return None;
        }
        if env.is_slow(env.me()) || !env.partitioned().is_empty() {
            let voters = self.members.raft.membership().voters.iter().copied();
            let eligible = voters
                .filter(|voter| env.is_better_connected(voter.node))
                .filter(|voter| !env.is_slow(voter.node) || !env.partitioned().is_empty())
                .filter(|voter| self.members.is_eligible(env, *voter))
                .collect();
            // Without a partition, transfer only to a node with the indexes: slow searches are better than
            // none.
            if let Some(&successor) = self.with_most_indexes(env, eligible).first()
                && (!env.partitioned().is_empty() || self.has_own_indexes(env, successor) == Some(true))
            {
                base::mark!("leader_yields_to_better_connected_peer");
                return Some(successor);
            }
            return None;
        }
        let preferred = preferred?;
        let link = env.peers().get(&preferred.node);
        let steady = link.is_some_and(|peer| {
            peer.is_up()
                && peer.can_lead()
                && !env.is_slow(preferred.node)
                && env.now().since(peer.up_since()) > LINK_UPTIME_MIN
                && env.now().since(peer.last_activity()) < env.config().heartbeat_interval * 3
        });
        let steady = steady || base::bug!(env.config().bugs.primary_ignores_health);
        let raft = self.members.raft;
        if preferred == raft.id() || !steady || !raft.membership().voters.contains(&preferred) {
            return None;
        }
        let is_ready = self.members.has_caught_up(env, preferred)
            && env.is_better_connected(preferred.node)
            && self.has_own_indexes(env, preferred) == Some(true);
        is_ready.then_some(preferred)
    }

    /// A voter that has the indexes which this replica is rebuilding. An election doesn't consider indexes.
    fn leader_with_indexes(&mut self, env: &mut Env, rebuilding: &[u64]) -> Option<ReplicaId> {
        if rebuilding.is_empty() || !self.may_transfer(env) || !probes_indexes(env) {
            return None;
        }
        let ids = Vec::from_iter(self.machine.indexes().complete().chain(rebuilding.iter().copied()));
        let mut voters = Vec::from_iter(self.members.raft.membership().voters.iter().copied());
        voters.sort_by_key(|voter| env.is_slow(voter.node));
        voters.into_iter().find(|voter| {
            self.members.is_eligible(env, *voter)
                && env.is_better_connected(voter.node)
                && self.has_indexes(env, *voter, &ids) == Some(true)
        })
    }

    fn may_transfer(&self, env: &Env) -> bool {
        let backs_off = env.now().since(self.transfer_at) < TRANSFER_BACKOFF && self.transfer_at > Time::ZERO;
        self.is_serving && !backs_off && self.members.raft.transferring_to().is_none()
    }

    /// The `voters` that have this replica's indexes, or all `voters` if none has them. The result is empty
    /// until all have answered.
    fn with_most_indexes(&mut self, env: &mut Env, voters: Vec<ReplicaId>) -> Vec<ReplicaId> {
        let answers = Vec::from_iter(voters.iter().map(|voter| self.has_own_indexes(env, *voter)));
        let best = Some(answers.contains(&Some(true)));
        let answered = voters.into_iter().zip(&answers).filter(|_| !answers.contains(&None));
        answered.filter(|(_, it)| **it == best).map(|(voter, _)| voter).collect()
    }

    /// Whether a change must wait because it would replace working voters by voters that are still building
    /// search indexes. A change that adds redundancy never waits.
    pub(super) fn waits_for_indexes(&mut self, env: &mut Env, change: &ConfigChange) -> bool {
        let before = self.members.raft.membership().voters.clone();
        let mut after = Vec::from_iter(before.iter().copied());
        for step in &change.steps {
            match *step {
                ConfigStep::Update(_) => {}
                ConfigStep::AddVoter(new) => after.push(new),
                ConfigStep::AddLearner(old) | ConfigStep::Remove(old) => after.retain(|it| *it != old),
            }
        }
        let is_up =
            |it: &ReplicaId| *it == self.members.raft.id() || self.members.has_recent_contact(env, *it);
        if after.len() > before.len()
            || before.iter().all(|it| after.contains(it))
            || !before.iter().all(is_up)
        {
            return false;
        }
        // If this replica leaves, any of the others may be elected.
        let leaves = !after.contains(&self.members.raft.id());
        after.retain(|it| (leaves || !before.contains(it)) && self.members.has_caught_up(env, *it));
        after.into_iter().filter(|it| self.has_own_indexes(env, *it) != Some(true)).count() > 0
    }
}

impl Replica {
    pub(super) fn succession(&mut self) -> Succession<'_> {
        Succession {
            is_serving: self.is_serving(),
            members: Members { group: self.group, raft: &self.raft },
            machine: &self.machine,
            index_probes: &mut self.index_probes,
            transfer_at: self.transfer_at,
        }
    }

    /// Transfers leadership if another voter would lead better, or has the indexes that this replica is
    /// `rebuilding`.
    pub(crate) fn tick_leadership(
        &mut self,
        cx: &mut Context,
        preferred: Option<ReplicaId>,
        rebuilding: &[u64],
    ) {
        if let Some(successor) = self.succession().better_leader(cx.env, preferred) {
            self.transfer_to(cx, successor);
        }
        if let Some(successor) = self.succession().leader_with_indexes(cx.env, rebuilding) {
            self.transfer_to(cx, successor);
        }
    }

    pub(super) fn transfer_to(&mut self, cx: &mut Context, successor: ReplicaId) {
        if self.txns.close_read_windows(cx.env.now()) && self.start_transfer(cx, successor) {
            self.transfer_at = cx.env.now();
        }
    }

    fn start_transfer(&mut self, cx: &mut Context, successor: ReplicaId) -> bool {
        if self.is_serving() && self.is_shard() {
            self.release_time_bound(cx);
            self.propose(cx);
        }
        cx.shared.dirty.push(self.group);
        self.raft.transfer(cx.env.now(), successor)
    }

    /// Transfers leadership to any eligible, caught-up voter, for example before shutdown, and if possible to
    /// `favored`. Returns whether there is such a voter.
    pub(crate) fn transfer_to_any(&mut self, cx: &mut Context, favored: Option<NodeId>) -> bool {
        if !self.raft.is_leader() {
            return false;
        }
        if self.raft.transferring_to().is_some() {
            return true;
        }
        let voters = self.raft.membership().voters.iter().copied();
        let eligible = Vec::from_iter(voters.filter(|voter| self.members().is_eligible(cx.env, *voter)));
        let has_any = !eligible.is_empty();
        let successor = self.succession().with_most_indexes(cx.env, eligible).into_iter().max_by_key(|it| {
            let matched = self.raft.progress_of(*it).map(|progress| progress.matched());
            (!cx.env.is_slow(it.node), Some(it.node) == favored, matched)
        });
        match successor {
            Some(_) if !self.txns.close_read_windows(cx.env.now()) => true,
            Some(successor) => self.start_transfer(cx, successor),
            None => has_any,
        }
    }
}

fn demotes(step: &ConfigStep, voter: ReplicaId) -> bool {
    matches!(*step, ConfigStep::Remove(it) | ConfigStep::AddLearner(it) if it == voter)
}
