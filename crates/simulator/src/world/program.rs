//! The interface of the simulated program: `Node`, or a trivial stand-in in the simulator's own tests.

use base::{Core, GroupId, Index, NodeId, Time, UnixMillis};
use node::Node;
use node::api::{ClientId, Config, Effect, Input, PeerAddress};
use node::formation::Answer;
use status::Status;
use status::model::GroupStatus;
use storage::{Op, Recovery};

pub use node::{AvailableDigest, Probe};

/// A sans-IO state machine that can be started like a node, and inspected.
pub trait Program: Core<Input = Input, Effect = Effect> + Sized {
    /// Whether the program has all commands that the clients send. If not, it rejects some even without
    /// faults.
    const HAS_ALL_COMMANDS: bool = true;

    /// The initial storage operations of a node that bootstraps a cluster.
    fn bootstrap(config: &Config, cluster: u128) -> Vec<Op>;
    /// The initial storage operations of a node that has joined a cluster.
    fn join(cluster: u128, node: NodeId, peers: &[PeerAddress]) -> Vec<Op>;
    /// Starts from the recovered disk state. `peers` is known only at the first start after joining.
    fn start(
        config: Config,
        recovery: Recovery,
        peers: Vec<PeerAddress>,
        now: Time,
        wall: UnixMillis,
    ) -> Self;
    /// Calls `visit` with the state of each of the node's replicas.
    fn probe(&self, visit: &mut dyn FnMut(Probe));
    /// For each replica: its group, its applied index, and a digest of its state.
    fn digests(&self) -> Vec<(GroupId, Index, u64)>;
    /// The digest of the node's replica of the available databases, if it has one.
    fn available_digest(&mut self) -> Option<AvailableDigest>;
    /// Whether anti-entropy has staged ranges that can't be applied yet.
    fn has_partial_repair(&self) -> bool;
    /// The reasons why the node isn't ready; empty if it is.
    fn not_ready(&self, now: Time) -> Vec<String>;

    /// Whether the node is the gateway of a SWAPDB in progress which is part of a transaction.
    fn drives_bound_swap(&self) -> bool {
        false
    }

    /// Whether the node considers some host dead, which then gets no replicas.
    fn knows_dead_host(&self) -> bool {
        false
    }

    /// Ends the fault that `Config::starves_entries` injects.
    fn end_starvation(&mut self) {}

    /// The node's status.
    fn status(&self, _now: Time) -> Option<Status> {
        None
    }
    /// The number of clients' commands that the node has processed.
    fn commands(&self) -> u64 {
        0
    }
    /// The clients that wait for admission, or for a script's memory.
    fn waiting_clients(&self) -> Vec<ClientId> {
        Vec::new()
    }
    /// The times of the backup marks that the node is confirming.
    fn pending_marks(&self) -> Vec<UnixMillis> {
        Vec::new()
    }
    /// The newest time that the node's catalog calls restorable.
    fn restorable_at(&self) -> Option<UnixMillis> {
        None
    }
    /// The node's answer to an empty initial member that asks about the cluster.
    fn formation_answer(&self, cluster: u128, _now: Time) -> Answer {
        Answer::Member { cluster, is_cut_off: false }
    }
    /// The node's view of every group, one line each, for diagnostics.
    fn describe(&self, now: Time) -> Vec<String>;
}

impl Program for Node {
    fn waiting_clients(&self) -> Vec<ClientId> {
        Node::waiting_clients(self)
    }

    fn bootstrap(config: &Config, cluster: u128) -> Vec<Op> {
        Node::bootstrap(config, cluster)
    }

    fn join(cluster: u128, node: NodeId, peers: &[PeerAddress]) -> Vec<Op> {
        Node::join(cluster, node, peers)
    }

    fn start(
        config: Config,
        recovery: Recovery,
        peers: Vec<PeerAddress>,
        now: Time,
        wall: UnixMillis,
    ) -> Self {
        Node::new(config, recovery, peers, now, wall)
    }

    fn probe(&self, visit: &mut dyn FnMut(Probe)) {
        Node::probe(self, visit);
    }

    fn digests(&self) -> Vec<(GroupId, Index, u64)> {
        Node::digests(self)
    }

    fn available_digest(&mut self) -> Option<AvailableDigest> {
        Node::available_digest(self)
    }

    fn has_partial_repair(&self) -> bool {
        Node::has_partial_repair(self)
    }

    fn drives_bound_swap(&self) -> bool {
        Node::drives_bound_swap(self)
    }

    fn end_starvation(&mut self) {
        Node::end_starvation(self);
    }

    fn knows_dead_host(&self) -> bool {
        Node::knows_dead_host(self)
    }

    fn not_ready(&self, now: Time) -> Vec<String> {
        let overview = self.status(now);
        [overview.not_ready, overview.changes].concat()
    }

    fn status(&self, now: Time) -> Option<Status> {
        Some(Node::status(self, now))
    }

    fn commands(&self) -> u64 {
        Node::commands(self)
    }

    fn pending_marks(&self) -> Vec<UnixMillis> {
        Node::pending_marks(self)
    }

    fn restorable_at(&self) -> Option<UnixMillis> {
        Node::restorable_at(self)
    }

    fn formation_answer(&self, cluster: u128, now: Time) -> Answer {
        Answer::of_member(cluster, &self.status(now))
    }

    fn describe(&self, now: Time) -> Vec<String> {
        self.status(now).groups.iter().map(describe_group).collect()
    }
}

fn describe_group(group: &GroupStatus) -> String {
    let replicas: Vec<String> = group
        .replicas
        .iter()
        .map(|replica| format!("{}{}", replica.id, if replica.voter { "" } else { " (learner)" }))
        .collect();
    let own = group.local.map_or("no local replica".into(), |own| {
        let leads = if own.leads { ", leads" } else { "" };
        format!("last {}, committed {}, applied {}{leads}", own.last.0, own.committed.0, own.applied.0)
    });
    let leader = group.leader.map_or("nobody".into(), |node| format!("node {node}"));
    let (name, term) = (group.group, group.term.0);
    format!("{name}: term {term}, led by {leader}, replicas [{}], {own}", replicas.join(", "))
}
