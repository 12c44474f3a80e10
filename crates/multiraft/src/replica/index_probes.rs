//! A leader that is about to hand over asks its followers for their search indexes, so that searches don't
//! move to a follower that is still building them. The answers decide only who leads, never what a search
//! returns.

use super::Replica;
use super::membership::CAUGHT_UP_ENTRIES;
use base::{Duration, Index, NodeId, ReplicaId, Time};
use env::Env;
use env::wire::PeerMessage;
use env::wire::indexes::{BuiltIndexes, IndexProbe};
use std::collections::{BTreeMap, BTreeSet};

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// An answer is valid for this long. A follower that takes longer to answer counts as lacking the indexes.
const ANSWER_LIFETIME: Duration = Duration::from_secs(1);

/// The recent probes of a leader.
#[derive(Debug, Default)]
pub(super) struct IndexProbes(BTreeMap<NodeId, Probe>);

#[derive(Debug)]
struct Probe {
    sent_at: Time,
    /// When the probe was last answered, or else first sent.
    since: Time,
    built: Option<BTreeSet<u64>>,
}

pub(super) fn probes_indexes(env: &Env) -> bool {
    !base::bug!(env.config().bugs.leadership_ignores_indexes)
}

impl Replica {
    /// Whether a follower has built all indexes that this replica has built; `None` until the follower has
    /// answered.
    pub(super) fn has_own_indexes(&mut self, env: &mut Env, follower: ReplicaId) -> Option<bool> {
        let own = Vec::from_iter(self.machine.indexes().complete());
        let is_moot = own.is_empty() || follower == self.id() || !probes_indexes(env);
        if is_moot { Some(true) } else { self.has_indexes(env, follower, &own) }
    }

    /// Whether a follower has built the indexes with these ids; `None` until the follower has answered. Sends
    /// a probe, at most once in `PROBE_INTERVAL`.
    pub(super) fn has_indexes(&mut self, env: &mut Env, follower: ReplicaId, ids: &[u64]) -> Option<bool> {
        if !self.has_caught_up(env, follower) {
            self.index_probes.0.remove(&follower.node);
            return Some(false);
        }
        let (now, up_since) = (env.now(), env.peers().get(&follower.node)?.up_since());
        let applied_min = Index(self.machine.applied().0.saturating_sub(CAUGHT_UP_ENTRIES).max(1));
        // The follower may have restarted or installed a snapshot since an earlier probe.
        let earlier = self.index_probes.0.remove(&follower.node);
        let earlier = earlier.filter(|it| it.since >= up_since && now.since(it.sent_at) < 3 * PROBE_INTERVAL);
        let is_due = earlier.as_ref().is_none_or(|it| now.since(it.sent_at) >= PROBE_INTERVAL);
        let probe = earlier.unwrap_or(Probe { sent_at: now, since: now, built: None });
        let probe = self.index_probes.0.entry(follower.node).or_insert(probe);
        if is_due {
            probe.sent_at = now;
            env.send(follower.node, &PeerMessage::IndexProbe(IndexProbe { group: self.group, applied_min }));
        }
        match now.since(probe.since) < ANSWER_LIFETIME {
            true => probe.built.as_ref().map(|built| ids.iter().all(|id| built.contains(id))),
            false => Some(false),
        }
    }

    pub(crate) fn handle_index_probe(&self, env: &mut Env, from: NodeId, probe: &IndexProbe) {
        let ids = self.machine.indexes().complete().filter(|_| self.machine.applied() >= probe.applied_min);
        env.send(from, &PeerMessage::BuiltIndexes(BuiltIndexes { group: self.group, ids: ids.collect() }));
    }

    pub(crate) fn handle_built_indexes(&mut self, now: Time, from: NodeId, answer: BuiltIndexes) {
        if let Some(probe) = self.index_probes.0.get_mut(&from) {
            (probe.since, probe.built) = (now, Some(answer.ids.into_iter().collect()));
        }
    }
}
