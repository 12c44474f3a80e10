//! Each group's leader and quorum, known from the local replica or else from heartbeats.

use crate::groups::{MultiRaft, Replicas};
use crate::replica::membership::majority;
use base::{DatabaseId, GroupId, NodeId, OrdMap, OrdSet, Term, Time};
use catalog::state::databases::is_consistent;
use catalog::view::CatalogView;
use env::Env;
use env::wire::Leadership;

/// A group's leader, as reported by other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderHint {
    /// The leader's term.
    pub term: Term,
    /// The last term whose leader has said that it serves.
    pub serving_term: Term,
    /// The leader.
    pub node: Option<NodeId>,
    /// When the hint was last confirmed.
    pub updated_at: Time,
    /// Since when this gateway has known no leader.
    pub missing_since: Option<Time>,
    /// The minimum number of disks that hold an acknowledged write, as last reported by a leader.
    pub majority: Option<u32>,
}

/// The last known leader of each group, and the quorum sizes that the leaders have reported.
#[derive(Debug, Default)]
pub(crate) struct LeaderHints {
    by_group: Vec<LeaderHint>,
    /// The groups whose hint has `missing_since`.
    leaderless: OrdSet<GroupId>,
    /// The quorum size that each peer has last reported for the groups that it leads.
    majorities: OrdMap<NodeId, u32>,
}

/// A handle that tells which groups have a leader, and how large their quorums are.
#[derive(Clone, Copy)]
pub struct Leaders<'a> {
    pub(crate) hints: &'a LeaderHints,
    pub(crate) replicas: &'a Replicas,
    pub(crate) view: &'a CatalogView,
}

impl MultiRaft {
    /// The groups' leaders and quorums.
    pub fn leaders(&self) -> Leaders<'_> {
        Leaders { hints: &self.shared.leaders, replicas: &self.replicas, view: &self.view }
    }

    /// A group's leader, if this node knows one and can reach it.
    pub fn leader_of(&self, env: &Env, group: GroupId) -> Option<NodeId> {
        self.shared.leaders.leader_of(&self.replicas, env, group)
    }

    /// True if fewer other nodes are guaranteed to have a write than `min-replicas-to-write` demands.
    #[inline]
    pub fn lacks_replicas(&self) -> bool {
        self.replicas_min > 0 && self.leaders().guaranteed_disks() <= self.replicas_min
    }
}

impl Leaders<'_> {
    /// A group's leader hint.
    pub fn hint(&self, group: GroupId) -> Option<LeaderHint> {
        self.hints.by_group.get(group.0 as usize).copied()
    }

    /// The shards that have no leader, as far as this node knows.
    pub fn leaderless_shards(self) -> impl Iterator<Item = GroupId> {
        self.hints.leaderless.iter().copied().filter(|group| self.view.shards.binary_search(group).is_ok())
    }

    /// Whether a group has had no leader for a while, and this node has no recent contact with a majority of
    /// its voters. With such contact a leader may still be elected, and commands wait for the election.
    pub fn lacks_majority(&self, env: &Env, group: GroupId) -> bool {
        let (now, timeout) = (env.now(), env.silence_timeout());
        let missing = self.hint(group).and_then(|hint| hint.missing_since);
        if missing.is_none_or(|since| now.since(since) <= timeout)
            || self.hints.leader_of(self.replicas, env, group).is_some()
        {
            return false;
        }
        // The local group's only replica is on this node: it is slow to start, not short of a quorum.
        group != self.view.local_group && !self.replicas.reaches_majority(env, group)
    }

    /// The number of nodes on whose disks every acknowledged write is guaranteed to be: the smallest quorum
    /// of any shard. For a shard without a local replica, the quorum size comes from its leader's report.
    pub fn guaranteed_disks(&self) -> usize {
        let quorum = |group: &GroupId| {
            let replica = self.replicas.get(*group);
            let reported = self.hints.by_group[group.0 as usize].majority;
            replica.map(|replica| majority(&replica.raft)).or(reported).unwrap_or(1) as usize
        };
        self.view.shards.iter().map(quorum).min().unwrap_or(0)
    }

    /// The number of other nodes that are guaranteed to have every acknowledged write of this database.
    pub fn guaranteed_replicas(&self, database: DatabaseId) -> usize {
        if is_consistent(database) { self.guaranteed_disks().saturating_sub(1) } else { 0 }
    }

    /// The number of disks that are guaranteed to have every acknowledged write of this database.
    pub fn acked_disks(&self, env: &Env, database: DatabaseId) -> u64 {
        match is_consistent(database) {
            true => self.guaranteed_disks() as u64,
            false => u64::from(!env.fsync().is_every_second()),
        }
    }
}

impl Replicas {
    /// Whether this node has recent contact with a majority of a group's voters.
    pub(crate) fn reaches_majority(&self, env: &Env, group: GroupId) -> bool {
        let (now, timeout) = (env.now(), env.silence_timeout());
        let Some(placed) = self.catalog().and_then(|catalog| catalog.placement_of(group)) else {
            return false;
        };
        let reachable = placed.replicas.iter().filter(|replica| {
            let peer = env.peers().get(&replica.node);
            replica.node == env.me()
                || env.is_connected(replica.node)
                    && peer.is_some_and(|peer| now.since(peer.last_activity()) <= timeout)
        });
        reachable.count() > placed.replicas.len() / 2
    }
}

impl LeaderHints {
    /// Adds the next group, which has no leader yet.
    pub(crate) fn add_group(&mut self, now: Time) {
        self.leaderless.insert(GroupId(self.by_group.len() as u32));
        self.by_group.push(LeaderHint { missing_since: Some(now), ..Default::default() });
    }

    /// The groups that had no leader at their last tick.
    pub(crate) fn leaderless(&self) -> &OrdSet<GroupId> {
        &self.leaderless
    }

    /// Records whether a tick has found a leader for a group.
    pub(crate) fn record_presence(&mut self, group: GroupId, has_leader: bool, now: Time) {
        let hint = &mut self.by_group[group.0 as usize];
        match (has_leader, hint.missing_since) {
            (true, Some(_)) => (hint.missing_since, _) = (None, self.leaderless.remove(&group)),
            (false, None) => (hint.missing_since, _) = (Some(now), self.leaderless.insert(group)),
            _ => {}
        }
    }

    /// Records the quorum size of the groups that a peer leads.
    pub(super) fn record_majority(&mut self, from: NodeId, majority: u32) {
        if self.majorities.insert(from, majority) != Some(majority) {
            let led = self.by_group.iter_mut().filter(|hint| hint.node == Some(from));
            led.for_each(|hint| hint.majority = Some(majority));
        }
    }

    /// Records a leadership from a peer's heartbeat. Returns whether the group's leader has changed.
    pub(super) fn record_leadership(&mut self, env: &Env, from: NodeId, lead: &Leadership) -> bool {
        let before = self.by_group[lead.group.0 as usize].node;
        self.update(env, lead.group, lead.term, Some(from));
        let hint = &mut self.by_group[lead.group.0 as usize];
        hint.serving_term = hint.serving_term.max(lead.term);
        if hint.node == Some(from) {
            hint.majority = self.majorities.get(&from).copied().or(hint.majority);
        }
        before != hint.node
    }

    /// A group's leader, if this node knows one and can reach it.
    pub(crate) fn leader_of(&self, replicas: &Replicas, env: &Env, group: GroupId) -> Option<NodeId> {
        let local = replicas.states().get(group.0 as usize)?.active();
        if let Some(replica) = local
            && let Some(leader) = replica.raft.leader()
        {
            if leader.node == env.me() {
                return replica.is_serving().then_some(leader.node);
            }
            // A replica that was removed from its group never learns of later leaders, but the leader hint
            // may know one.
            let hint = self.by_group.get(group.0 as usize);
            let is_old = hint.is_some_and(|hint| hint.term > replica.raft.term());
            // A learner has no election timeout, so only heartbeats tell it that its leader has stepped down.
            let has_stepped_down = hint.is_some_and(|hint| {
                env.now().since(hint.updated_at) > env.silence_timeout()
                    && hint.serving_term == replica.raft.term()
                    && !replica.raft.membership().is_voter(replica.id())
                    && self.fresh_leader(env, group).is_none()
            });
            if !is_old && !has_stepped_down && env.is_connected(leader.node) {
                return Some(leader.node);
            }
        }
        let hinted = self.fresh_leader(env, group)?;
        let reachable = env.is_connected(hinted);
        (hinted != env.me() && reachable).then_some(hinted)
    }

    /// Records the leader of a group in `term`; `None` if it has none.
    pub(crate) fn update(&mut self, env: &Env, group: GroupId, term: Term, node: Option<NodeId>) {
        let now = env.now();
        let Some(hint) = self.by_group.get_mut(group.0 as usize) else { return };
        if term < hint.term || (term == hint.term && node.is_none() && hint.node != Some(env.me())) {
            return;
        }
        hint.term = term;
        hint.node = node;
        hint.updated_at = now;
    }

    /// The group's leader according to the hint, unless the hint is stale.
    pub(crate) fn fresh_leader(&self, env: &Env, group: GroupId) -> Option<NodeId> {
        let hint = self.by_group.get(group.0 as usize)?;
        // While the leader's heartbeats are held up, its keepalives confirm its last heartbeat.
        let leader = env.peers().get(&hint.node?).filter(|peer| peer.heartbeat_at() <= hint.updated_at);
        let confirmed_at =
            leader.and_then(|peer| peer.long_frame_at()).unwrap_or_default().max(hint.updated_at);
        let fresh = env.now().since(confirmed_at) <= env.silence_timeout();
        hint.node.filter(|node| *node == env.me() || fresh)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode};

    #[test]
    fn hint_follows_the_newest_term_until_its_leader_falls_silent() {
        let TestNode { mut env, shared, .. } = TestNode::new();
        let (mut hints, lead) = (shared.leaders, |term| Leadership { group: GROUP, term: Term(term) });
        assert!(hints.record_leadership(&env, NodeId(2), &lead(5)));
        assert!(!hints.record_leadership(&env, NodeId(3), &lead(4)));
        assert_eq!(hints.fresh_leader(&env, GROUP), Some(NodeId(2)));
        env.set_now(env.now() + env.silence_timeout() * 2);
        assert_eq!(hints.fresh_leader(&env, GROUP), None);
    }
}
