//! How far this node's writes have spread, judging by the peers' version vectors: for WAIT, for the exit of a
//! removed node, and for the status.

use super::Replicator;
use crate::local::{local_machine, local_store};
use base::{Dot, Dots, Duration, NodeId, OrdSet, Time};
use catalog::Catalog;
use crdt::Store;
use env::Env;
use gossip::PeerState;
use multiraft::MultiRaft;
use status::model::{AvailableStatus, PeerLag};
use std::borrow::Cow;

/// The maximum number of samples in `Replicator::write_times`.
const SAMPLES_MAX: usize = 4096;

/// The minimum interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

impl Replicator {
    /// The newest write that this node has made to an available database; sequence 0 if there is none.
    pub fn newest_local_write(&self, raft: &MultiRaft) -> Option<Dot> {
        local_store(raft).map(newest_of)
    }

    /// The number of other hosts known to have this node's writes up to `through`. The engines of one process
    /// fail together, so they count once.
    pub fn replicas_having(&self, env: &Env, raft: &MultiRaft, through: Dot) -> usize {
        let has_it = |state: &PeerState| state.context.contiguous_end(through.origin) >= through.sequence;
        let nodes =
            self.active_peer_states(env, raft).filter(|(_, state)| has_it(state)).map(|(node, _)| node);
        nodes.chain([env.me()]).map(|node| raft.replicas().host_of(node)).collect::<OrdSet<_>>().len() - 1
    }

    /// Whether some remaining peer has everything that this node had when it was ready to exit, and all its
    /// own writes since.
    pub fn is_handoff_complete(&mut self, env: &Env, raft: &MultiRaft) -> bool {
        if raft.view().gossip_members.is_empty() {
            return true;
        }
        let Some(store) = local_store(raft) else { return false };
        let (own, context) = (store.origin(), store.context());
        // The peers' later writes aren't added to the target: they keep arriving, and their authors have
        // them.
        let mut target = self.handoff_target.clone().unwrap_or_else(|| context.clone());
        if let last @ 1.. = context.newest(own) {
            target.insert_all(Dots { origin: own, first: 1, last });
        }
        let is_done = self.active_peer_states(env, raft).any(|(_, known)| known.context.covers(&target));
        (self.handoff_target, self.is_handed_over) = (Some(target), is_done);
        is_done
    }

    /// The status of available databases, including each peer's lag as far as this node knows it.
    pub fn available_status(&self, env: &Env, raft: &MultiRaft, now: Time) -> Option<AvailableStatus> {
        let (store, keyspace) = local_machine(raft)?.crdt_parts()?;

        let others = self.members.iter().filter(|node| **node != env.me());
        let lag_of = |node: &NodeId| {
            let known = self.gossip.peer_state(*node);
            let missing = known.map(|known| known.context.missing(store.context()));
            let first = missing.iter().flatten().find(|dots| dots.origin == store.origin());
            let since = first.and_then(|dots| self.written_at(dots.first));
            PeerLag {
                node: *node,
                alive: self.gossip.is_alive(*node),
                missing: missing.map(|missing| missing.into_iter().map(Dots::count).sum()),
                age_ms: since.map(|since| now.since(since).as_millis() as u64),
                report_age_ms: known.map(|known| now.since(known.at).as_millis() as u64),
                clock_ahead_ms: env.peers().get(node).and_then(|peer| peer.clock_ahead_ms()),
            }
        };
        let stats = store.stats();
        let progress = self.gossip.progress();
        Some(AvailableStatus {
            every_second: env.fsync().is_every_second(),
            peers: others.map(lag_of).collect(),
            keys: stats.keys,
            elements: stats.elements,
            gaps: stats.gaps,
            origins: stats.origins,
            materialized_bytes: keyspace.memory_bytes(),
            memory_bytes: stats.memory_bytes,
            conflicts: stats.conflicts,
            clock: env.clock_agreement().label(),
            repairs: self.gossip.repairs(),
            is_handed_over: self.is_handed_over,
            fetching: progress.map(|progress| (progress.done, progress.entries, progress.sources as u64)),
        })
    }

    /// The last reported states of the peers that haven't been removed.
    fn active_peer_states(&self, env: &Env, raft: &MultiRaft) -> impl Iterator<Item = (NodeId, &PeerState)> {
        let is_other = |node: &NodeId| *node != env.me();
        let members =
            raft.catalog().into_iter().flat_map(Catalog::active).map(|(node, _)| node).filter(is_other);
        members.filter_map(|node| Some((node, self.peer_state(node)?)))
    }

    pub(super) fn record_write_time(&mut self, now: Time, sequence: u64) {
        match self.write_times.back_mut() {
            Some((at, last)) if now.since(*at) < SAMPLE_INTERVAL => *last = sequence,
            _ => self.write_times.push_back((now, sequence)),
        }
        if self.write_times.len() > SAMPLES_MAX {
            self.write_times.pop_front();
        }
    }

    /// The approximate time of the local write with this sequence number.
    fn written_at(&self, sequence: u64) -> Option<Time> {
        self.write_times.iter().find(|(_, last)| *last >= sequence).map(|(at, _)| *at)
    }

    /// The error with which a removed node rejects writes. Such a node exits once a peer has its data.
    pub fn removed_node_error(&self, env: &Env, raft: &MultiRaft) -> Cow<'static, str> {
        let members =
            || raft.catalog().into_iter().flat_map(Catalog::active).filter(|(node, _)| *node != env.me());
        let stays = |node| env.peers().get(&node).is_some_and(|peer| peer.is_up() && !peer.is_removed());
        let near = members().find(|(node, _)| stays(*node)).or_else(|| members().next());
        let address = near.map_or("another node", |(_, member)| &member.addresses.client);
        let reason =
            "this node was removed from its cluster, and no longer accepts writes to available databases";
        Cow::Owned(format!("READONLY {reason}: connect to {address}"))
    }
}

/// The dot of this incarnation's last write.
fn newest_of(store: &Store) -> Dot {
    Dot { origin: store.origin(), sequence: store.context().newest(store.origin()) }
}
