//! The leader reconciles its group with the catalog's placement. It adds missing replicas as learners,
//! promotes them in one joint-consensus step once they have caught up, removes unwanted replicas, and
//! transfers leadership to the preferred replica.

use super::Replica;
use crate::shared::Context;
use base::NodeId;
use base::log::{ConfigStep, Transition};
use base::{ConfigChange, Duration, Index, ReplicaId, Time};
use bytes::Bytes;
use catalog::Feature;
use catalog::state::leaders::Leaders;
use catalog::state::placement::Placement;
use env::Env;
use raft::ProgressState;

/// A follower at most this many entries behind has caught up: the next append brings the rest.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 256;

/// A replica that has been silent for this long counts as gone, as a removed node is once it has exited.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before another leadership transfer after a failed one: writes are blocked during a transfer.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(3);

/// A new replica waits this long for a cache to make room. It may be needed to replace a lost one.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(10);

impl Replica {
    /// The size of a quorum.
    pub(crate) fn majority(&self) -> u32 {
        self.raft.membership().voters.len() as u32 / 2 + 1
    }

    /// Whether it leads, and the group's replicas are those of `wanted`.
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
        let voters = &self.raft.membership().voters;
        wanted.replicas.iter().filter(|voter| !voters.contains(voter) && !self.stays_sole_voter(wanted))
    }

    /// Whether it is the only voter, and `wanted` has only one, on this node. That has another generation if
    /// a move was taken back, but nobody else could hold the data while it replaced this one.
    fn stays_sole_voter(&self, wanted: &Placement) -> bool {
        let members = self.raft.membership();
        matches!(wanted.replicas[..], [only] if only.node == self.id().node)
            && !members.is_joint()
            && members.voters.iter().eq([&self.id()])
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
        let Some(change) = self.next_change(cx.env, wanted, needs_removed) else { return };
        if !self.waits_for_room(cx, &change)
            && !self.waits_for_indexes(cx.env, &change)
            && self.raft.propose_config(change).is_ok()
        {
            self.awaits_room_since = None;
            cx.shared.dirty.push(self.group);
        }
    }

    /// Whether a change would send the shard to a node for which keys have yet to be evicted, or with a log
    /// that would bring many removed keys back for a while. A new snapshot replaces that log.
    fn waits_for_room(&mut self, cx: &Context, change: &ConfigChange) -> bool {
        let (now, memory) = (cx.env.now(), &cx.shared.memory);
        let mut targets = change.steps.iter().filter_map(|step| match *step {
            ConfigStep::AddLearner(new) if self.is_shard() && !self.raft.membership().contains(new) => {
                Some(new.node)
            }
            _ => None,
        });
        let must_evict =
            targets.clone().any(|it| memory.must_evict_for(it, self.group, self.machine.resident_bytes()));
        let must_compact =
            !must_evict && targets.any(|it| memory.is_tight_for(it, self.replay_excess_bytes()));
        if must_compact {
            self.request_snapshot();
        }
        let waits = must_evict || must_compact || self.awaits_room_since.is_some() && self.is_snapshotting();
        self.awaits_room_since = waits.then(|| self.awaits_room_since.unwrap_or(now));
        self.awaits_room_since.is_some_and(|since| now.since(since) < ROOM_WAIT_MAX)
    }

    /// Whether a change would replace working voters by ones that are still building search indexes. One that
    /// adds redundancy never waits.
    fn waits_for_indexes(&mut self, env: &mut Env, change: &ConfigChange) -> bool {
        let before = self.raft.membership().voters.clone();
        let mut after = Vec::from_iter(before.iter().copied());
        for step in &change.steps {
            match *step {
                ConfigStep::Update(_) => {}
                ConfigStep::AddVoter(new) => after.push(new),
                ConfigStep::AddLearner(old) | ConfigStep::Remove(old) => after.retain(|it| *it != old),
            }
        }
        let is_up = |it: &ReplicaId| *it == self.id() || self.has_recent_contact(env, *it);
        if after.len() > before.len()
            || before.iter().all(|it| after.contains(it))
            || !before.iter().all(is_up)
        {
            return false;
        }
        // If this replica leaves, any of the others may be elected.
        let leaves = !after.contains(&self.id());
        after.retain(|it| (leaves || !before.contains(it)) && self.has_caught_up(env, *it));
        after.into_iter().filter(|it| self.has_own_indexes(env, *it) != Some(true)).count() > 0
    }

    fn next_change(&self, env: &Env, wanted: &Placement, needs_removed: bool) -> Option<ConfigChange> {
        let membership = self.raft.membership();
        // A node has at most one replica of a group. If it is to get a new one, the old one keeps voting
        // until all other replicas are in place, and is removed before the new one is added, which would
        // otherwise replace it and lose its vote.
        let old_replica = |new: &ReplicaId| membership.on_node(new.node).filter(|old| old != new);
        let stand_in =
            |new: &ReplicaId| old_replica(new).filter(|old| membership.is_voter(*old)).unwrap_or(*new);
        let voters: Vec<ReplicaId> = wanted.replicas.iter().map(stand_in).collect();
        let all = voters.iter().chain(&wanted.learners);
        let missing: Vec<ConfigStep> = all
            .filter(|replica| !membership.contains(**replica) && old_replica(replica).is_none())
            .map(|replica| ConfigStep::AddLearner(*replica))
            .collect();
        if !missing.is_empty() {
            base::mark!("missing_replicas_become_learners");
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
                !wanted.all().any(|wanted| wanted == **replica)
                    && !self.must_learn_removal(env, wanted, **replica, needs_removed)
            })
            .map(|replica| ConfigStep::Remove(*replica))
            .collect();
        if !surplus.is_empty() {
            return Some(change(surplus));
        }
        // Remove a dead old replica at once: no quorum is harder to reach without it.
        let is_old = |replica: &ReplicaId| wanted.on_node(replica.node).is_some_and(|new| new != *replica);
        let is_dead =
            |replica: &ReplicaId| *replica != self.raft.id() && !self.has_recent_contact(env, *replica);
        let dead = membership.voters.iter().find(|replica| is_old(replica) && is_dead(replica));
        if let Some(dead) = dead.filter(|_| membership.voters.len() > 1) {
            return Some(change(vec![ConfigStep::Remove(*dead)]));
        }
        if !new_voters.is_empty() || !old_voters.is_empty() {
            // All new voters are added in one step, so that the group never has an even size in between.
            if !new_voters.iter().all(|replica| self.has_caught_up(env, *replica)) {
                return None;
            }
            // If voters are only being removed, the remaining ones may be dead or far behind, and unable to
            // elect a leader.
            let is_ready =
                |replica: &&ReplicaId| **replica == self.raft.id() || self.has_caught_up(env, **replica);
            if voters.iter().filter(is_ready).count() <= voters.len() / 2 {
                base::mark!("voters_stay_until_successors_can_lead");
                return None;
            }
            let mut steps: Vec<ConfigStep> = new_voters.into_iter().map(ConfigStep::AddVoter).collect();
            // A new voter that misses or forgets the end of the joint configuration needs votes from the old
            // majority, so those replicas stay as learners for now.
            let are_needed = old_voters.len() * 2 >= membership.voters.len();
            steps.extend(old_voters.into_iter().map(|replica| {
                let stays = are_needed
                    || wanted.learners.contains(&replica)
                    || self.must_learn_removal(env, wanted, replica, needs_removed);
                if stays { ConfigStep::AddLearner(replica) } else { ConfigStep::Remove(replica) }
            }));
            return Some(change(steps));
        }
        // Now the old replicas can be removed, one at a time.
        let old = voters.iter().find(|replica| !wanted.replicas.contains(replica))?;
        let is_ready = |replica: &ReplicaId| *replica == self.raft.id() || self.has_caught_up(env, *replica);
        let others_ready = voters.iter().filter(|replica| *replica != old).all(is_ready);
        if voters.len() > 1 && others_ready {
            base::mark!("old_replica_leaves_before_replacement");
            return Some(change(vec![ConfigStep::Remove(*old)]));
        }
        None
    }

    /// Whether an unwanted replica of the meta group stays for now, so that its node learns from it that it
    /// was removed and where its shards go, and exits.
    fn must_learn_removal(&self, env: &Env, wanted: &Placement, replica: ReplicaId, is_needed: bool) -> bool {
        let is_removed = self.group.is_meta() && wanted.on_node(replica.node).is_none();
        is_removed && (is_needed || replica == self.raft.id() || self.has_recent_contact(env, replica))
    }

    fn has_recent_contact(&self, env: &Env, replica: ReplicaId) -> bool {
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

    /// Transfers leadership to the preferred replica if it is ready or, during a partial partition, to a
    /// better connected one. A slow node gives it to any that isn't.
    pub(crate) fn tick_leadership(
        &mut self,
        cx: &mut Context,
        preferred: Option<ReplicaId>,
        uptime_min: Duration,
    ) {
        if !self.may_transfer(cx.env) {
            return;
        }
        // An earlier release would hand it back.
        let is_slow = cx.env.is_slow(cx.env.me()) && cx.env.supports(Feature::Faults);
        if is_slow || !cx.env.partitioned().is_empty() {
            let voters = self.raft.membership().voters.iter().copied();
            let eligible = voters
                .filter(|voter| cx.env.is_better_connected(voter.node))
                .filter(|voter| !cx.env.is_slow(voter.node) || !cx.env.partitioned().is_empty())
                .filter(|voter| self.is_eligible(cx.env, *voter))
                .collect();
            if let Some(&successor) = self.with_most_indexes(cx.env, eligible).first() {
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
    /// doesn't consider them.
    pub(crate) fn yield_while_rebuilding(&mut self, cx: &mut Context, rebuilding: &[u64]) {
        if rebuilding.is_empty() || !self.may_transfer(cx.env) || !cx.env.supports(Feature::IndexProbes) {
            return;
        }
        let ids = Vec::from_iter(self.machine.indexes().complete().chain(rebuilding.iter().copied()));
        let successor = self.raft.membership().voters.clone().into_iter().find(|voter| {
            self.is_eligible(cx.env, *voter)
                && !cx.env.is_slow(voter.node)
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

    /// Those voters that have this replica's indexes, or all if none has. It is empty until all have
    /// answered.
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
        if self.close_read_windows(cx.env.now()) && self.raft.transfer(cx.env.now(), successor) {
            self.transfer_at = cx.env.now();
            cx.shared.dirty.push(self.group);
        }
    }

    /// Transfers leadership to any eligible, caught-up voter, for example before shutdown, and if possible to
    /// `favored`. Returns whether there is one.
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
            Some(successor) => {
                let begun = self.raft.transfer(cx.env.now(), successor);
                cx.shared.dirty.push(self.group);
                begun
            }
            None => has_any,
        }
    }
}

fn change(steps: Vec<ConfigStep>) -> ConfigChange {
    ConfigChange { transition: Transition::Auto, steps, context: Bytes::new() }
}
