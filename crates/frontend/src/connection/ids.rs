//! The ids by which clients know connections, as in CLIENT ID. Under `cluster-emulation no`, such an id is
//! unique in the whole cluster.

use catalog::settings::failover::ClusterEmulation;
use env::Env;
use env::api::ClientId;
use multiraft::MultiRaft;

/// A cluster-wide client id is `node id * IDS_PER_NODE + the node's own id for the connection`.
const IDS_PER_NODE: u64 = 1_000_000_000_000;

/// Whether the cluster presents itself as one server, with one list of clients.
pub(crate) fn is_one_server(raft: &MultiRaft) -> bool {
    raft.view().failover.emulation == ClusterEmulation::No
}

/// The id by which clients know a connection, as in CLIENT ID.
pub(crate) fn public_id(env: &Env, raft: &MultiRaft, id: ClientId) -> u64 {
    if is_one_server(raft) { id.0.saturating_add(first_id(env)) } else { id.0 }
}

/// Converts an id that a client has given to this node's own id for a connection. `None` if the id can't
/// belong to this node. A cluster-wide id stays valid when the cluster emulation setting changes.
pub(crate) fn local_id(env: &Env, raft: &MultiRaft, id: u64) -> Option<ClientId> {
    let first = if id < IDS_PER_NODE && !is_one_server(raft) { 0 } else { first_id(env) };
    id.checked_sub(first).filter(|id| *id < IDS_PER_NODE).map(ClientId)
}

fn first_id(env: &Env) -> u64 {
    u64::from(env.me().0).saturating_mul(IDS_PER_NODE)
}
