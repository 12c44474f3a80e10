//! Bootstrap: the first WAL records of a node that creates or joins a cluster, and of a new group.

use crate::startup::identity;
use base::{GroupId, HardState, Index, Membership, NodeId, ReplicaId, Rng, Term};
use bytes::Bytes;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::member::PeerAddress;
use catalog::state::setting;
use env::api::Config;
use keyspace::Keyspace;
use shard::StateMachine;
use shard::state_machine::State;
use storage::{ChunkInfo, Identity, Op as DiskOp, RecoveredGroup, SnapshotId, SnapshotRecord};

/// The first replica of a new group, with a snapshot of its initial state.
pub(crate) struct NewGroup {
    /// The disk operations that create the replica.
    pub(crate) ops: Vec<DiskOp>,
    /// The state that recovery would find after `ops`.
    pub(crate) recovered: RecoveredGroup,
    /// The initial state machine.
    pub(crate) machine: StateMachine,
}

/// The initial disk operations of a node that creates a one-node cluster. The caller writes them with
/// `Store::write_first` and then reopens the store. Every group starts from a snapshot of its initial
/// state.
pub fn bootstrap(config: &Config, cluster: u128) -> Vec<DiskOp> {
    let mut rng = Rng::new(config.seed ^ cluster as u64 ^ (cluster >> 64) as u64);
    let hash_key = [rng.next_u64(), rng.next_u64()];
    let mut catalog = Catalog::bootstrap(&config.initial_cluster(), cluster, hash_key);
    config.seeds.apply_to(&mut catalog);
    if config.lease_reads {
        catalog.apply(CatalogCommand::Set { key: setting::CHANGED_LEASE_READS.into(), value: "yes".into() });
    }
    if let Some(zone) = config.zone.clone() {
        catalog.apply(CatalogCommand::SetZone { node: NodeId(1), zone });
    }
    let mut ops =
        vec![DiskOp::Identity(Identity { cluster, node: NodeId(1), incarnation: 0, settings: Bytes::new() })];
    for (group, placement) in catalog.placement() {
        for replica in placement.all() {
            let state = match group.is_meta() {
                true => State::Catalog(Box::new(catalog.clone())),
                false => State::Shard(Keyspace::new(hash_key)),
            };
            let [index, term] = [(); 2].map(|()| 1 + rng.below(config.log_start_max));
            let start = SnapshotId { index: Index(index), term: Term(term) };
            ops.extend(NewGroup::bootstrap_at(*group, replica, state, start).ops);
        }
    }
    ops
}

/// The initial disk operation of a node that has joined a cluster.
pub fn join(cluster: u128, node: NodeId, peers: &[PeerAddress]) -> Vec<DiskOp> {
    let settings = identity::initial_metadata(peers);
    vec![DiskOp::Identity(Identity { cluster, node, incarnation: 0, settings })]
}

impl NewGroup {
    /// Creates a group whose only voter is `replica`.
    pub(crate) fn bootstrap(group: GroupId, replica: ReplicaId, state: State) -> Self {
        Self::bootstrap_at(group, replica, state, SnapshotId { index: Index(1), term: Term(1) })
    }

    fn bootstrap_at(group: GroupId, replica: ReplicaId, state: State, snapshot: SnapshotId) -> Self {
        let mut machine = StateMachine::new(state);
        machine.set_applied(snapshot.index);
        machine.begin_snapshot();
        let mut ops = vec![DiskOp::CreateReplica { group, replica }];
        let mut chunks = Vec::new();
        while let Some(chunk) = machine.next_chunk(usize::MAX) {
            chunks.push(ChunkInfo::of(&chunk));
            let number = chunks.len() as u32 - 1;
            ops.push(DiskOp::SnapshotChunk { group, snapshot, number, bytes: Bytes::from(chunk) });
        }
        let membership = Membership::of_voters([replica]);
        let record = SnapshotRecord { index: snapshot.index, term: snapshot.term, membership, chunks };
        ops.push(DiskOp::SnapshotDone { group, snapshot: record.clone(), reset_log: true });
        let hard_state = HardState { term: snapshot.term, vote: None, commit: snapshot.index };
        ops.push(DiskOp::HardState { group, state: hard_state });
        let recovered = RecoveredGroup {
            on_disk: Default::default(),
            replica,
            hard_state,
            snapshot: Some(record),
            partial: None,
            entries: Vec::new(),
            uncertain_tail: None,
            damaged: None,
        };
        Self { ops, recovered, machine }
    }
}
