//! Fails the readiness probes of a returning node while a peer is known to have writes that the node lacks.
//! Otherwise the node would serve data that was deleted meanwhile, such as a session after its logout.
//!
//! Only the probes wait, and only for a limited time: available databases must stay available.

use crate::local::local_store;
use crate::replicator::Replicator;
use base::{Context, Duration, NodeId, OrdSet, Time};
use env::api::Level;
use env::{Env, Io};
use multiraft::MultiRaft;

/// The longest time for which a node that is catching up fails its probes.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The interval at which peers that haven't reported are asked.
const QUERY_INTERVAL: Duration = Duration::from_millis(50);

/// How far this node is from its peers' state.
#[derive(Debug, Default)]
pub(crate) enum CatchUp {
    /// The node has just started.
    #[default]
    Away,
    /// The node reaches only these peers, which are no majority, and has all writes that they have reported.
    Cut(OrdSet<NodeId>),
    /// The node lacks some writes of its peers' first reports, or some peers haven't reported yet.
    Behind { since: Time, query_at: Time, reported: OrdSet<NodeId>, target: Context },
    /// The node has been in contact with a majority of the members ever since it caught up.
    Done,
}

impl Replicator {
    /// Whether a reachable peer has, or may have, updates from the time in which this node was away.
    pub fn is_catching_up(&self, env: &Env) -> bool {
        match &self.catch_up {
            CatchUp::Away => env.active_peers().next().is_some(),
            CatchUp::Cut(known) => env.active_peers().any(|node| !known.contains(&node)),
            CatchUp::Behind { .. } => true,
            CatchUp::Done => false,
        }
    }

    pub(crate) fn tick_catch_up(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let (now, members) = (io.env.now(), &raft.view().gossip_members);
        let Some(store) = local_store(raft).filter(|_| raft.view().known) else { return };
        let active: OrdSet<NodeId> = io.env.active_peers().collect();
        let caught_up = |active: OrdSet<NodeId>| match 2 * (active.len() + 1) > members.len() {
            true => CatchUp::Done,
            false => CatchUp::Cut(active),
        };
        let is_behind = !members.is_empty() && self.is_catching_up(io.env);
        self.catch_up = match std::mem::take(&mut self.catch_up) {
            CatchUp::Behind { since, mut query_at, mut reported, mut target } if is_behind => {
                for node in &active {
                    if let Some(state) =
                        self.peer_state(*node).filter(|it| it.at >= since && reported.insert(*node))
                    {
                        target.merge(&state.context);
                    }
                }
                let has_reports =
                    active.iter().all(|node| reported.contains(node) || !members.contains(node));
                if active.is_empty() || has_reports && store.context().covers(&target) {
                    caught_up(active)
                } else if now.since(since) > CATCH_UP_MAX {
                    let text = "available databases: this node still lacks writes that others have, and now passes its probes";
                    io.env.log(Level::Warn, text);
                    caught_up(active)
                } else {
                    if !has_reports && now >= query_at {
                        query_at = now + QUERY_INTERVAL;
                        self.query_version_vectors(io, raft);
                    }
                    CatchUp::Behind { since, query_at, reported, target }
                }
            }
            _ if is_behind => {
                base::mark!("returning_node_catches_up");
                CatchUp::Behind {
                    since: now,
                    query_at: now,
                    reported: OrdSet::new(),
                    target: Context::default(),
                }
            }
            _ => caught_up(active),
        };
    }
}
