//! Voluntary transfers of leadership, and the choice of a successor.

use super::Replica;
use super::index_probes::probes_indexes;
use crate::shared::Context;
use base::log::ConfigStep;
use base::{ConfigChange, Duration, NodeId, ReplicaId, Time};
use env::Env;

/// The delay before another leadership transfer after a failed transfer. Writes are blocked during a
/// transfer.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(3);

impl Replica {
    /// Returns the steps of `change` that this leader should propose now, if any. If the leader removed its
    /// own vote, the group would be without a leader for an election timeout. So the leader hands over and
    /// leaves that step to its successor, unless a transfer fails.
    pub(super) fn hand_over_before(
        &mut self,
        cx: &mut Context,
        mut change: ConfigChange,
    ) -> Option<ConfigChange> {
        let stays = |voter: &ReplicaId| !change.steps.iter().any(|step| demotes(step, *voter));
        if stays(&self.id()) || !self.may_transfer(cx.env) {
            return Some(change);
        }
        let mut staying = Vec::from_iter(self.raft.membership().voters.iter().copied().filter(stays));
        if staying.is_empty() {
            // The successor must become a voter first.
            change.steps.retain(|step| !demotes(step, self.id()));
            return Some(change);
        }
        staying.retain(|voter| self.is_eligible(cx.env, *voter));
        if staying.is_empty() {
            return Some(change);
        }
        let successors = self.with_most_indexes(cx.env, staying);
        self.transfer_to(cx, successors.into_iter().min_by_key(|it| cx.env.is_slow(it.node))?);
        None
    }

    /// Transfers leadership to the preferred replica if that is ready. During a partial partition, transfers
    /// to a better connected replica instead. A slow node transfers to any replica that isn't slow.
    pub(crate) fn tick_leadership(
        &mut self,
        cx: &mut Context,
        preferred: Option<ReplicaId>,
        uptime_min: Duration,
    ) {
        if !self.may_transfer(cx.env) {
            return;
        }
        if cx.env.is_slow(cx.env.me()) || !cx.env.partitioned().is_empty() {
            let voters = self.raft.membership().voters.iter().copied();
            let eligible = voters
                .filter(|voter| cx.env.is_better_connected(voter.node))
                .filter(|voter| !cx.env.is_slow(voter.node) || !cx.env.partitioned().is_empty())
                .filter(|voter| self.is_eligible(cx.env, *voter))
                .collect();
            // Without a partition, transfer only to a node with the indexes: slow searches are better than
            // none.
            if let Some(&successor) = self.with_most_indexes(cx.env, eligible).first()
                && (!cx.env.partitioned().is_empty() || self.has_own_indexes(cx.env, successor) == Some(true))
            {
                base::mark!("leader_yields_to_better_connected_peer");
                self.transfer_to(cx, successor);
            }
            return;
        }
        let Some(preferred) = preferred else { return };
        let link = cx.env.peers().get(&preferred.node);
        let steady = link.is_some_and(|peer| {
            peer.is_up()
                && peer.can_lead()
                && !cx.env.is_slow(preferred.node)
                && cx.env.now().since(peer.up_since()) > uptime_min
                && cx.env.now().since(peer.last_activity()) < cx.env.config().heartbeat_interval * 3
        });
        let steady = steady || base::bug!(cx.env.config().bugs.primary_ignores_health);
        if preferred == self.raft.id() || !steady || !self.raft.membership().voters.contains(&preferred) {
            return;
        }
        if self.has_caught_up(cx.env, preferred)
            && cx.env.is_better_connected(preferred.node)
            && self.has_own_indexes(cx.env, preferred) == Some(true)
        {
            self.transfer_to(cx, preferred);
        }
    }

    /// Transfers leadership to a voter that has the indexes which this replica is rebuilding. An election
    /// doesn't consider indexes.
    pub(crate) fn yield_while_rebuilding(&mut self, cx: &mut Context, rebuilding: &[u64]) {
        if rebuilding.is_empty() || !self.may_transfer(cx.env) || !probes_indexes(cx.env) {
            return;
        }
        let ids = Vec::from_iter(self.machine.indexes().complete().chain(rebuilding.iter().copied()));
        let mut voters = Vec::from_iter(self.raft.membership().voters.iter().copied());
        voters.sort_by_key(|voter| cx.env.is_slow(voter.node));
        let successor = voters.into_iter().find(|voter| {
            self.is_eligible(cx.env, *voter)
                && cx.env.is_better_connected(voter.node)
                && self.has_indexes(cx.env, *voter, &ids) == Some(true)
        });
        successor.into_iter().for_each(|successor| self.transfer_to(cx, successor));
    }

    fn may_transfer(&self, env: &Env) -> bool {
        let backs_off = env.now().since(self.transfer_at) < TRANSFER_BACKOFF && self.transfer_at > Time::ZERO;
        self.is_serving() && !backs_off && self.raft.transferring_to().is_none()
    }

    fn is_eligible(&self, env: &Env, voter: ReplicaId) -> bool {
        voter != self.id()
            && env.peers().get(&voter.node).is_some_and(|peer| peer.can_lead())
            && self.has_caught_up(env, voter)
    }

    /// The `voters` that have this replica's indexes, or all `voters` if none has them. The result is empty
    /// until all have answered.
    fn with_most_indexes(&mut self, env: &mut Env, voters: Vec<ReplicaId>) -> Vec<ReplicaId> {
        let answers = Vec::from_iter(voters.iter().map(|voter| self.has_own_indexes(env, *voter)));
        let best = Some(answers.contains(&Some(true)));
        voters
            .into_iter()
            .zip(&answers)
            .filter(|(_, it)| **it == best && !answers.contains(&None))
            .map(|(voter, _)| voter)
            .collect()
    }

    fn transfer_to(&mut self, cx: &mut Context, successor: ReplicaId) {
        if self.close_read_windows(cx.env.now()) && self.begin_transfer(cx, successor) {
            self.transfer_at = cx.env.now();
        }
    }

    fn begin_transfer(&mut self, cx: &mut Context, successor: ReplicaId) -> bool {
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
        let eligible = Vec::from_iter(voters.filter(|voter| self.is_eligible(cx.env, *voter)));
        let has_any = !eligible.is_empty();
        let successor = self.with_most_indexes(cx.env, eligible).into_iter().max_by_key(|replica| {
            (
                !cx.env.is_slow(replica.node),
                Some(replica.node) == favored,
                self.raft.progress_of(*replica).map(|progress| progress.matched()),
            )
        });
        match successor {
            Some(_) if !self.close_read_windows(cx.env.now()) => true,
            Some(successor) => self.begin_transfer(cx, successor),
            None => has_any,
        }
    }
}

fn demotes(step: &ConfigStep, voter: ReplicaId) -> bool {
    matches!(*step, ConfigStep::Remove(it) | ConfigStep::AddLearner(it) if it == voter)
}
