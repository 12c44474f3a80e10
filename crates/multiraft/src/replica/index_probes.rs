//! A leader that is about to hand over asks its followers for their search indexes, so that searches don't
//! move to a follower that is still building them. The answers decide only who leads, never what a search
//! returns.

use super::membership::CAUGHT_UP_ENTRIES;
use super::transfer::Succession;
use base::{Duration, GroupId, Index, NodeId, OrdMap, OrdSet, ReplicaId, Time};
use env::Env;
use env::wire::PeerMessage;
use env::wire::indexes::{BuiltIndexes, IndexProbe};
use shard::StateMachine;

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// An answer is valid for this long. A follower that takes longer to answer counts as lacking the indexes.
const ANSWER_LIFETIME: Duration = Duration::from_secs(1);

/// The recent probes of a leader.
#[derive(Debug, Default)]
pub(crate) struct IndexProbes(OrdMap<NodeId, Probe>);

#[derive(Debug)]
struct Probe {
    sent_at: Time,
    /// When the probe was last answered, or else first sent.
    since: Time,
    built: Option<OrdSet<u64>>,
}

pub(super) fn probes_indexes(env: &Env) -> bool {
    !base::bug!(env.config().bugs.leadership_ignores_indexes)
}

impl IndexProbes {
    /// Whether the last answer of `node`, whose link came up at `up_since`, has all `ids`. Sends `question`,
    /// at most once in `PROBE_INTERVAL`.
    fn poll(
        &mut self,
        env: &mut Env,
        (node, up_since): (NodeId, Time),
        question: IndexProbe,
        ids: &[u64],
    ) -> Option<bool> {
        let now = env.now();
        // The follower may have restarted or installed a snapshot since an earlier probe.
        let earlier = self.0.remove(&node);
        let earlier = earlier.filter(|it| it.since >= up_since && now.since(it.sent_at) < 3 * PROBE_INTERVAL);
        let is_due = earlier.as_ref().is_none_or(|it| now.since(it.sent_at) >= PROBE_INTERVAL);
        let probe = earlier.unwrap_or(Probe { sent_at: now, since: now, built: None });
        let probe = self.0.entry(node).or_insert(probe);
        if is_due {
            probe.sent_at = now;
            env.send(node, &PeerMessage::IndexProbe(question));
        }
        match now.since(probe.since) < ANSWER_LIFETIME {
            true => probe.built.as_ref().map(|built| ids.iter().all(|id| built.contains(id))),
            false => Some(false),
        }
    }

    pub(crate) fn handle_answer(&mut self, now: Time, from: NodeId, answer: BuiltIndexes) {
        if let Some(probe) = self.0.get_mut(&from) {
            (probe.since, probe.built) = (now, Some(answer.ids.into_iter().collect()));
        }
    }
}

impl Succession<'_> {
    /// Whether a follower has built all indexes that this replica has built; `None` until the follower has
    /// answered.
    pub(super) fn has_own_indexes(&mut self, env: &mut Env, follower: ReplicaId) -> Option<bool> {
        let own = Vec::from_iter(self.machine.indexes().complete());
        let is_moot = own.is_empty() || follower == self.members.raft.id() || !probes_indexes(env);
        if is_moot { Some(true) } else { self.has_indexes(env, follower, &own) }
    }

    /// Whether a follower has built the indexes with these ids; `None` until the follower has answered.
    pub(super) fn has_indexes(&mut self, env: &mut Env, follower: ReplicaId, ids: &[u64]) -> Option<bool> {
        if !self.members.has_caught_up(env, follower) {
            self.index_probes.0.remove(&follower.node);
            return Some(false);
        }
        let up_since = env.peers().get(&follower.node)?.up_since();
        let applied_min = Index(self.machine.applied().0.saturating_sub(CAUGHT_UP_ENTRIES).max(1));
        let question = IndexProbe { group: self.members.group, applied_min };
        self.index_probes.poll(env, (follower.node, up_since), question, ids)
    }
}

pub(crate) fn handle_index_probe(
    group: GroupId,
    machine: &StateMachine,
    env: &mut Env,
    from: NodeId,
    probe: &IndexProbe,
) {
    let ids = machine.indexes().complete().filter(|_| machine.applied() >= probe.applied_min);
    env.send(from, &PeerMessage::BuiltIndexes(BuiltIndexes { group, ids: ids.collect() }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode};

    #[test]
    fn answer_counts_only_until_the_link_comes_up_again() {
        let (mut probes, mut node, peer) = (IndexProbes::default(), TestNode::new(), NodeId(2));
        let question = || IndexProbe { group: GROUP, applied_min: Index(1) };
        assert_eq!(probes.poll(&mut node.env, (peer, Time::ZERO), question(), &[7]), None);
        probes.handle_answer(node.env.now(), peer, BuiltIndexes { group: GROUP, ids: vec![7] });
        assert_eq!(probes.poll(&mut node.env, (peer, Time::ZERO), question(), &[7]), Some(true));
        assert_eq!(probes.poll(&mut node.env, (peer, Time::ZERO), question(), &[7, 8]), Some(false));
        node.wait_ms(10);
        let up_since = node.env.now();
        assert_eq!(probes.poll(&mut node.env, (peer, up_since), question(), &[7]), None);
    }
}
