//! What a group's leader does so that the group becomes what meta wants: brings up missing copies as learners, makes
//! them voters in one joint step once they have caught up, lets go of those that are wanted no longer, and hands
//! leadership to whom it is meant for.

use crate::hub::Hub;
use crate::meta::Placement;
use crate::replica::Replica;
use base::log::{ConfigStep, Transition};
use base::{ConfigChange, Duration, Index, ReplicaId, Time};
use bytes::Bytes;
use raft::ProgressState;

/// A follower that is this many entries behind, or fewer, has caught up: the rest comes with the next append.
const CAUGHT_UP_ENTRIES: u64 = 256;

/// A node that was removed is heard of for so long after it has ended, at most.
const HEARD_OUT: Duration = Duration::from_secs(2);

/// A leader whose successor didn't take over leads on for so long before it tries again: nothing is written while
/// leadership is being handed over.
const HANDED_REST: Duration = Duration::from_secs(3);

impl Replica {
    /// How many voters must have what is acknowledged.
    pub(crate) fn majority(&self) -> u32 {
        self.raft.membership().voters.len() as u32 / 2 + 1
    }

    /// One step towards the wanted membership, if this copy leads and nothing else is under way.
    pub(crate) fn tend_members(&mut self, hub: &mut Hub, wanted: &Placement) {
        if !self.serves() || self.raft.membership().is_joint() || self.raft.transferring_to().is_some() {
            return;
        }
        let Some(change) = self.next_change(hub, wanted) else { return };
        if self.raft.propose_config(change).is_ok() {
            hub.dirty.push(self.group);
        }
    }

    fn next_change(&self, hub: &Hub, wanted: &Placement) -> Option<ConfigChange> {
        let membership = self.raft.membership();
        // A node has one copy of a group. Where it is to have another one than it has, the old one votes on until all others are there, and is
        // gone before the new one is called: that would take its place, vote and all.
        let old_copy = |new: &ReplicaId| membership.on_node(new.node).filter(|old| old != new);
        let stand_in =
            |new: &ReplicaId| old_copy(new).filter(|old| membership.is_voter(*old)).unwrap_or(*new);
        let voters: Vec<ReplicaId> = wanted.replicas.iter().map(stand_in).collect();
        let everybody = voters.iter().chain(&wanted.learners);
        let missing: Vec<ConfigStep> = everybody
            .filter(|replica| !membership.contains(**replica) && old_copy(replica).is_none())
            .map(|replica| ConfigStep::AddLearner(*replica))
            .collect();
        if !missing.is_empty() {
            base::mark!("missing_copies_become_learners");
            return Some(change(missing));
        }
        let new_voters: Vec<ReplicaId> =
            voters.iter().filter(|replica| !membership.voters.contains(replica)).copied().collect();
        let old_voters: Vec<ReplicaId> =
            membership.voters.iter().filter(|replica| !voters.contains(replica)).copied().collect();
        let surplus: Vec<ConfigStep> = membership
            .learners
            .iter()
            .filter(|replica| {
                !wanted.all().any(|wanted| wanted == **replica) && !self.must_hear(hub, wanted, **replica)
            })
            .map(|replica| ConfigStep::Remove(*replica))
            .collect();
        if !surplus.is_empty() {
            return Some(change(surplus));
        }
        // An old copy that is dead holds nothing up, and no majority is further away without it.
        let is_old = |replica: &ReplicaId| wanted.on_node(replica.node).is_some_and(|new| new != *replica);
        let is_dead = |replica: &ReplicaId| *replica != self.raft.id() && !self.is_heard(hub, *replica);
        let dead = membership.voters.iter().find(|replica| is_old(replica) && is_dead(replica));
        if let Some(dead) = dead.filter(|_| membership.voters.len() > 1) {
            return Some(change(vec![ConfigStep::Remove(*dead)]));
        }
        if !new_voters.is_empty() || !old_voters.is_empty() {
            // All new voters come in one step, so that the group is never of an even size in between.
            if !new_voters.iter().all(|replica| self.has_caught_up(hub, *replica)) {
                return None;
            }
            // Where some only leave, the others may be dead or far behind: without those who leave nobody could lead.
            let is_there =
                |replica: &&ReplicaId| **replica == self.raft.id() || self.has_caught_up(hub, **replica);
            if voters.iter().filter(is_there).count() <= voters.len() / 2 {
                base::mark!("voters_stay_until_those_who_remain_can_lead");
                return None;
            }
            let mut steps: Vec<ConfigStep> = new_voters.into_iter().map(ConfigStep::AddVoter).collect();
            // A new voter that hasn't heard, or forgets, that the joint step is over needs the old majority's votes: those copies go later.
            let are_needed = old_voters.len() * 2 >= membership.voters.len();
            steps.extend(old_voters.into_iter().map(|replica| {
                let stays =
                    are_needed || wanted.learners.contains(&replica) || self.must_hear(hub, wanted, replica);
                if stays { ConfigStep::AddLearner(replica) } else { ConfigStep::Remove(replica) }
            }));
            return Some(change(steps));
        }
        // Now the old copies can be done without, one at a time.
        let old = voters.iter().find(|replica| !wanted.replicas.contains(replica))?;
        let is_there = |replica: &ReplicaId| *replica == self.raft.id() || self.has_caught_up(hub, *replica);
        let others_are_there = voters.iter().filter(|replica| *replica != old).all(is_there);
        if voters.len() > 1 && others_are_there {
            base::mark!("an_old_copy_leaves_before_another_comes_to_its_node");
            return Some(change(vec![ConfigStep::Remove(*old)]));
        }
        None
    }

    /// Whether a copy of meta stays for a moment though it is wanted no longer: its node is to hear from it that it was removed, and ends then.
    fn must_hear(&self, hub: &Hub, wanted: &Placement, replica: ReplicaId) -> bool {
        let is_removed = self.group.is_meta() && wanted.on_node(replica.node).is_none();
        is_removed && (replica == self.raft.id() || self.is_heard(hub, replica))
    }

    fn is_heard(&self, hub: &Hub, replica: ReplicaId) -> bool {
        let progress = self.raft.progress_of(replica);
        progress.is_some_and(|progress| hub.now.since(progress.heard_at()) < HEARD_OUT)
    }

    /// Whether a follower has (nearly) everything and is heard of.
    fn has_caught_up(&self, hub: &Hub, replica: ReplicaId) -> bool {
        let Some(progress) = self.raft.progress_of(replica) else { return false };
        let behind = self.raft.last_index().0.saturating_sub(progress.matched().0);
        progress.matched() > Index::ZERO
            && progress.state() == ProgressState::Replicate
            && behind <= CAUGHT_UP_ENTRIES
            && hub.now.since(progress.heard_at()) < hub.config.election_timeout
    }

    /// Hands leadership to the copy that shall have it, if that one is up to it.
    pub(crate) fn tend_leadership(&mut self, hub: &mut Hub, wanted: &Placement, settle: Duration) {
        let rests = hub.now.since(self.handed_at) < HANDED_REST && self.handed_at > Time::ZERO;
        if !self.serves() || rests || self.raft.transferring_to().is_some() {
            return;
        }
        if !hub.cut_off.is_empty() {
            let voters = self.raft.membership().voters.iter().copied();
            let heir = voters
                .filter(|voter| hub.is_better_placed(voter.node))
                .find(|voter| hub.peers[&voter.node].willing && self.has_caught_up(hub, *voter));
            if let Some(heir) = heir {
                base::mark!("a_leader_that_is_cut_off_from_some_makes_way_for_who_reaches_all");
                self.hand_to(hub, heir);
            }
            return;
        }
        let Some(preferred) = wanted.replicas.first().copied() else { return };
        let link = hub.peers.get(&preferred.node);
        let steady = link.is_some_and(|peer| {
            peer.up
                && peer.willing
                && hub.now.since(peer.up_since) > settle
                && hub.now.since(peer.heard) < hub.config.heartbeat_interval * 3
        });
        if preferred == self.raft.id() || !steady || !self.raft.membership().voters.contains(&preferred) {
            return;
        }
        if self.has_caught_up(hub, preferred) && hub.is_better_placed(preferred.node) {
            self.hand_to(hub, preferred);
        }
    }

    fn hand_to(&mut self, hub: &mut Hub, heir: ReplicaId) {
        if self.closes_windows(hub.now) && self.raft.transfer(hub.now, heir) {
            self.handed_at = hub.now;
            hub.dirty.push(self.group);
        }
    }

    /// Hands leadership to anybody who is up to it, before this node stops. Whether there is somebody.
    pub(crate) fn hand_over(&mut self, hub: &mut Hub) -> bool {
        if !self.raft.is_leader() {
            return false;
        }
        if self.raft.transferring_to().is_some() {
            return true;
        }
        let me = self.raft.id();
        let voters = self.raft.membership().voters.clone();
        let heir = voters
            .into_iter()
            .filter(|replica| *replica != me && self.has_caught_up(hub, *replica))
            .filter(|replica| hub.peers.get(&replica.node).is_some_and(|peer| peer.willing))
            .max_by_key(|replica| self.raft.progress_of(*replica).map(|progress| progress.matched()));
        match heir {
            Some(_) if !self.closes_windows(hub.now) => true,
            Some(heir) => {
                let begun = self.raft.transfer(hub.now, heir);
                hub.dirty.push(self.group);
                begun
            }
            None => false,
        }
    }
}

fn change(steps: Vec<ConfigStep>) -> ConfigChange {
    ConfigChange { transition: Transition::Auto, steps, context: Bytes::new() }
}
