//! The leader reconciles its group with the catalog's placement. It adds missing replicas as learners,
//! promotes them in one joint-consensus step once they have caught up, and removes unwanted replicas.
//!
//! Invariant: only learners are removed. A removed replica is destroyed, but voters that have missed or
//! forgotten its demotion may still need its vote for an election. Once a later change is committed, a
//! majority has the demotion on disk.

use super::Replica;
use super::transfer::Handover;
use crate::shared::Context;
use base::log::{ConfigStep, Transition};
use base::{ConfigChange, Duration, GroupId, Index, ReplicaId};
use bytes::Bytes;
use catalog::state::leaders::Leaders;
use catalog::state::placement::Placement;
use env::Env;
use raft::{ProgressState, Raft};

/// A follower at most this many entries behind has caught up: the next append brings the rest.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 256;

/// A replica that has been silent for this long counts as gone, as a removed node is once it has exited.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// A new replica waits at most this long for a cache to make room, because it may have to replace a lost
/// replica.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(10);

/// A read-only view of a group's members, and of their progress if this replica leads.
#[derive(Clone, Copy)]
pub(super) struct Members<'a> {
    pub(super) group: GroupId,
    pub(super) raft: &'a Raft,
}

impl Members<'_> {
    /// Whether this replica is the only voter, and `wanted` has only one voter, on this node. The wanted
    /// voter has another generation if a move was taken back. This replica stays anyway, because no other
    /// replica could hold the data during the replacement.
    fn stays_sole_voter(&self, wanted: &Placement) -> bool {
        let members = self.raft.membership();
        matches!(wanted.replicas[..], [only] if only.node == self.raft.id().node)
            && !members.is_joint()
            && members.voters.iter().eq([&self.raft.id()])
    }

    fn next_change(&self, env: &Env, wanted: &Placement, needs_removed: bool) -> Option<ConfigChange> {
        let membership = self.raft.membership();
        // A node has at most one replica of a group. If a node is to get a new replica, its old replica keeps
        // voting until all other replicas are in place. The old replica is removed before the new replica is
        // added, because the addition would otherwise replace the old replica and lose its vote.
        let old_replica = |new: &ReplicaId| membership.on_node(new.node).filter(|old| old != new);
        let stand_in =
            |new: &ReplicaId| old_replica(new).filter(|old| membership.is_voter(*old)).unwrap_or(*new);
        let voters: Vec<ReplicaId> = wanted.replicas.iter().map(stand_in).collect();
        let all = voters.iter().chain(&wanted.learners);
        let missing = all.filter(|it| !membership.contains(**it) && old_replica(it).is_none());
        let missing = Vec::from_iter(missing.copied().map(ConfigStep::AddLearner));
        if !missing.is_empty() {
            base::mark!("missing_replicas_become_learners");
            return Some(change(missing));
        }
        let new_voters: Vec<ReplicaId> =
            voters.iter().filter(|replica| !membership.voters.contains(replica)).copied().collect();
        let old_voters: Vec<ReplicaId> =
            membership.voters.iter().filter(|replica| !voters.contains(replica)).copied().collect();
        let is_surplus = |it: &ReplicaId| {
            !wanted.all().any(|wanted| wanted == *it)
                && !self.must_learn_removal(env, wanted, *it, needs_removed)
        };
        let surplus =
            Vec::from_iter(membership.learners.iter().copied().filter(is_surplus).map(ConfigStep::Remove));
        if !surplus.is_empty() {
            return Some(change(surplus));
        }
        // A dead old replica loses its vote at once: no quorum is harder to reach without it.
        let is_old = |replica: &ReplicaId| wanted.on_node(replica.node).is_some_and(|new| new != *replica);
        let is_dead =
            |replica: &ReplicaId| *replica != self.raft.id() && !self.has_recent_contact(env, *replica);
        let dead = membership.voters.iter().find(|replica| is_old(replica) && is_dead(replica));
        if let Some(dead) = dead.filter(|_| membership.voters.len() > 1) {
            return Some(change(vec![ConfigStep::AddLearner(*dead)]));
        }
        if !new_voters.is_empty() || !old_voters.is_empty() {
            // All new voters are added in one step, so that the group never has an even size in between.
            if !new_voters.iter().all(|replica| self.has_caught_up(env, *replica)) {
                return None;
            }
            // If voters are only being removed, the remaining voters may be dead or far behind, and unable to
            // elect a leader.
            let is_ready =
                |replica: &&ReplicaId| **replica == self.raft.id() || self.has_caught_up(env, **replica);
            if voters.iter().filter(is_ready).count() <= voters.len() / 2 {
                base::mark!("voters_stay_until_successors_can_lead");
                return None;
            }
            let promotions = new_voters.into_iter().map(ConfigStep::AddVoter);
            let demotions = old_voters.into_iter().map(ConfigStep::AddLearner);
            return Some(change(promotions.chain(demotions).collect()));
        }
        // Now the old replicas can leave, one at a time.
        let old = voters.iter().find(|replica| !wanted.replicas.contains(replica))?;
        let is_ready = |replica: &ReplicaId| *replica == self.raft.id() || self.has_caught_up(env, *replica);
        let others_ready = voters.iter().filter(|replica| *replica != old).all(is_ready);
        if voters.len() > 1 && others_ready {
            base::mark!("old_replica_leaves_before_replacement");
            return Some(change(vec![ConfigStep::AddLearner(*old)]));
        }
        None
    }

    /// Whether an unwanted replica of the meta group stays for now. Through this replica its node learns that
    /// it was removed and where its shards go, and then exits.
    fn must_learn_removal(&self, env: &Env, wanted: &Placement, replica: ReplicaId, is_needed: bool) -> bool {
        let is_removed = self.group.is_meta() && wanted.on_node(replica.node).is_none();
        is_removed && (is_needed || replica == self.raft.id() || self.has_recent_contact(env, replica))
    }

    pub(super) fn has_recent_contact(&self, env: &Env, replica: ReplicaId) -> bool {
        let progress = self.raft.progress_of(replica);
        progress.is_some_and(|progress| env.now().since(progress.last_contact()) < CONTACT_TIMEOUT)
    }

    /// Whether a follower has almost the whole log and has responded recently.
    pub(super) fn has_caught_up(&self, env: &Env, replica: ReplicaId) -> bool {
        let Some(progress) = self.raft.progress_of(replica) else { return false };
        let behind = self.raft.last_index().0.saturating_sub(progress.matched().0);
        progress.matched() > Index::ZERO
            && progress.state() == ProgressState::Replicate
            && behind <= CAUGHT_UP_ENTRIES
            && env.now().since(progress.last_contact()) < env.config().election_timeout
    }

    pub(super) fn is_eligible(&self, env: &Env, voter: ReplicaId) -> bool {
        voter != self.raft.id()
            && env.peers().get(&voter.node).is_some_and(|peer| peer.can_lead())
            && self.has_caught_up(env, voter)
    }
}

impl Replica {
    pub(super) fn members(&self) -> Members<'_> {
        Members { group: self.group, raft: &self.raft }
    }

    /// Whether this replica leads, and the group's replicas match `wanted`.
    pub fn is_settled(&self, wanted: &Placement) -> bool {
        let members = self.raft.membership();
        self.is_serving()
            && !members.is_joint()
            && (members.voters.len(), members.learners.len())
                == (wanted.replicas.len(), wanted.learners.len())
            && self.missing_voters(wanted).next().is_none()
    }

    /// The voters of `wanted` that the group has yet to get.
    pub fn missing_voters<'a>(&'a self, wanted: &'a Placement) -> impl Iterator<Item = &'a ReplicaId> {
        let (voters, members) = (&self.raft.membership().voters, self.members());
        wanted
            .replicas
            .iter()
            .filter(move |voter| !voters.contains(voter) && !members.stays_sole_voter(wanted))
    }

    /// Whether `wanted` asks nothing of this replica.
    pub(crate) fn is_placed(&self, wanted: &Placement, leaders: &Leaders) -> bool {
        match self.raft.is_leader() {
            true => {
                self.is_settled(wanted)
                    && leaders.of(self.group, wanted).is_some_and(|it| it.node == self.id().node)
            }
            false => wanted.all().any(|replica| replica == self.id()),
        }
    }

    /// Proposes the next change towards `wanted`, if this replica is serving and no change or transfer is in
    /// progress. With `needs_removed`, the meta group also waits for removed nodes that are silent.
    pub(crate) fn tick_membership(&mut self, cx: &mut Context, wanted: &Placement, needs_removed: bool) {
        if !self.is_serving() || self.raft.membership().is_joint() || self.raft.transferring_to().is_some() {
            return;
        }
        let Some(change) = self.members().next_change(cx.env, wanted, needs_removed) else { return };
        if self.waits_for_room(cx, &change) || self.succession().waits_for_indexes(cx.env, &change) {
            return;
        }
        match self.succession().hand_over_before(cx.env, change) {
            Handover::Propose(change) => {
                if self.raft.propose_config(change).is_ok() {
                    self.awaits_room_since = None;
                    cx.shared.dirty.push(self.group);
                }
            }
            Handover::TransferTo(successor) => self.transfer_to(cx, successor),
            Handover::Wait => {}
        }
    }

    /// Whether a change that adds a replica must wait for room on the replica's node. It waits while keys
    /// have yet to be evicted for that node. It also waits for a new snapshot, if replaying the log would
    /// bring many removed keys back for a while.
    fn waits_for_room(&mut self, cx: &Context, change: &ConfigChange) -> bool {
        let (now, memory) = (cx.env.now(), &cx.shared.memory);
        let mut targets = change.steps.iter().filter_map(|step| match *step {
            ConfigStep::AddLearner(new) if self.is_shard() && !self.raft.membership().contains(new) => {
                Some(new.node)
            }
            _ => None,
        });
        let must_evict =
            targets.clone().any(|it| memory.must_evict_for(it, self.group, self.machine.data_bytes()));
        let must_compact = !must_evict
            && targets.any(|it| memory.is_tight_for(it, self.snapshots.replay_excess_bytes(&self.machine)));
        if must_compact {
            self.snapshots.request();
        }
        let waits = must_evict || must_compact || self.awaits_room_since.is_some() && self.is_snapshotting();
        self.awaits_room_since = waits.then(|| self.awaits_room_since.unwrap_or(now));
        self.awaits_room_since.is_some_and(|since| now.since(since) < ROOM_WAIT_MAX)
    }
}

fn change(steps: Vec<ConfigStep>) -> ConfigChange {
    ConfigChange { transition: Transition::Auto, steps, context: Bytes::new() }
}

/// The size of a quorum.
pub(crate) fn majority(raft: &Raft) -> u32 {
    raft.membership().voters.len() as u32 / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, follower, id};

    fn next_steps(raft: &Raft, voters: &[u32]) -> Option<Vec<ConfigStep>> {
        let wanted = Placement { replicas: voters.iter().copied().map(id).collect(), learners: Vec::new() };
        Some(Members { group: GROUP, raft }.next_change(&TestNode::new().env, &wanted, false)?.steps)
    }

    #[test]
    fn new_voter_joins_as_a_learner_and_stays_one_until_it_has_caught_up() {
        assert_eq!(next_steps(&follower(&[1], &[]), &[1, 2]), Some(vec![ConfigStep::AddLearner(id(2))]));
        assert_eq!(next_steps(&follower(&[1], &[2]), &[1, 2]), None);
    }

    #[test]
    fn unwanted_voter_is_demoted_before_it_is_removed() {
        assert_eq!(next_steps(&follower(&[1, 2], &[]), &[1]), Some(vec![ConfigStep::AddLearner(id(2))]));
        assert_eq!(next_steps(&follower(&[1], &[2]), &[1]), Some(vec![ConfigStep::Remove(id(2))]));
    }
}
