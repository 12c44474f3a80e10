//! Writes the planned state as a new cluster of one node: a snapshot of every group, and no log.
//!
//! Invariant: the identity is written last, so a store with an identity is complete.

use crate::export::visit_keys;
use crate::{Error, Plan, Progress, Survivors};
use base::codec::Encode;
use base::{
    Entry, GroupId, HardState, Index, Membership, NodeId, OrdSet, Origin, Payload, ReplicaId, Revision, Term,
    UnixMillis,
};
use bytes::Bytes;
use catalog::Feature;
use keyspace::Keyspace;
use shard::StateMachine;
use shard::op::{BatchWriter, Op};
use shard::state_machine::State;
use shard::state_machine::cold::offline::OfflineCache;
use shard::state_machine::crdt::CrdtOp;
use shard::state_machine::revisions::revision_floor;
use storage::{ChunkInfo, Disk, Identity, Op as DiskOp, SnapshotId, SnapshotRecord, Store};

/// The size of a snapshot chunk, as a node writes them by default.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The term in which the new groups start.
const FIRST_TERM: Term = Term(1);

impl<D: Disk> Survivors<D> {
    /// Writes the node of a new cluster with the random id `cluster` into an empty store, and returns its id.
    pub fn rebuild(
        &self,
        plan: &Plan,
        store: &mut Store<impl Disk>,
        (cluster, now): (u128, UnixMillis),
        progress: Progress<'_>,
    ) -> Result<NodeId, Error> {
        let reports = || plan.shards.values().flatten().chain(&plan.local_groups);
        let highest = reports().map(|report| report.revision).max().unwrap_or_default();
        // A group's time can be older than its last revision.
        let floor = revision_floor((highest, now), now);
        let local = plan.local_groups.iter().flat_map(|own| plan.local_databases(own.node)).collect();
        let mut catalog = plan.catalog.clone();
        let node = catalog.recover(cluster, plan.survivor, &local);
        for (group, replica) in catalog.replicas_on(node) {
            let mut machine = match group.is_meta() {
                true => StateMachine::new(State::Catalog(Box::new(catalog.clone()))),
                false => self.load_shard(plan, group, progress)?,
            };
            if let Some(keyspace) = machine.keyspace_mut() {
                // A shard that lags may still have the keys of a dropped database.
                let stored = keyspace.database_ids().into_iter();
                stored
                    .filter(|id| catalog.database_by_id(*id).is_none())
                    .for_each(|id| keyspace.drop_database(id));
            }
            detach(&mut machine, floor);
            write_group(store, (group, replica), machine, catalog.version(), progress)?;
        }
        let origin = Origin::unnumbered(node, cluster as u64);
        let machine = self.merge_local_groups(plan, origin, floor, progress)?;
        let replica = ReplicaId { node, generation: ReplicaId::LOCAL_GENERATIONS };
        write_group(store, (plan.local_group(), replica), machine, catalog.version(), progress)?;
        let identity = Identity { cluster, node, incarnation: 0, settings: Bytes::new() };
        store.write(&[DiskOp::Identity(identity)]).map_err(Error::Write)?;
        Ok(node)
    }

    /// Builds the new local group from one survivor's available databases and all survivors' local databases.
    fn merge_local_groups(
        &self,
        plan: &Plan,
        origin: Origin,
        floor: Revision,
        progress: Progress<'_>,
    ) -> Result<StateMachine, Error> {
        let (first, others): (Vec<_>, Vec<_>) =
            plan.local_groups.iter().partition(|own| Some(own.node) == plan.available_from);
        let mut machine = match first.first() {
            Some(own) => self.reload_local_group(plan, own, progress)?,
            None => StateMachine::new(State::Shard(Keyspace::new(plan.catalog.hash_key()))),
        };
        machine.init_local_group();
        detach(&mut machine, floor);
        begin_incarnation(&mut machine, origin);
        let keyspace = machine.keyspace_mut().expect("a local group has a keyspace");
        for own in &first {
            let copies = keyspace.database_ids().into_iter().filter(|id| plan.is_other_copy(*id, own.node));
            copies.for_each(|id| keyspace.drop_database(id));
        }
        for own in others {
            let wanted: OrdSet<_> = plan.local_databases(own.node).collect();
            if !own.keys.keys().any(|id| wanted.contains(id)) {
                continue;
            }
            visit_keys(self.reload_local_group(plan, own, progress)?, |found| {
                if wanted.contains(&found.database) {
                    let mut database = keyspace.database(found.database, UnixMillis(0));
                    database.put_value(&found.key, found.value, found.expires_at).expect("it was just read");
                }
                Ok(())
            })?;
        }
        Ok(machine)
    }
}

/// Cuts a group's ties to the old cluster.
fn detach(machine: &mut StateMachine, floor: Revision) {
    machine.forget_cluster();
    machine.raise_revisions(floor);
    // A snapshot needs an index above 0. Like a new leader's entry, this also discards staged CRDT ranges.
    machine.apply_empty(machine.applied().next());
}

/// Gives a local group its CRDT origin, without which it can't take a snapshot.
fn begin_incarnation(machine: &mut StateMachine, origin: Origin) {
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Crdt(&CrdtOp::Begin(origin).to_bytes()));
    let payload = Payload::Command(batch.finish(machine.time(), 0).into());
    let entry = Entry { term: FIRST_TERM, index: machine.applied().next(), payload };
    machine.replay(&entry).expect("the entry was just encoded");
}

/// Writes a group whose only voter is `replica`.
pub(crate) fn write_group(
    store: &mut Store<impl Disk>,
    (group, replica): (GroupId, ReplicaId),
    mut machine: StateMachine,
    cluster_version: u32,
    progress: Progress<'_>,
) -> Result<(), Error> {
    let mut write = |ops: &[DiskOp]| store.write(ops).map(drop).map_err(Error::Write);
    let (index, term): (Index, Term) = (machine.applied(), FIRST_TERM);
    let mut chunks = Vec::new();
    machine.begin_snapshot();
    if !Feature::DocumentParts.is_in(cluster_version) {
        machine.keyspace_mut().into_iter().for_each(Keyspace::keep_documents_whole);
    }
    write(&[DiskOp::CreateReplica { group, replica }])?;
    while let Some(chunk) = machine.next_open_chunk(CHUNK_BYTES, None) {
        let chunk = OfflineCache::fill(chunk).map_err(Error::Temporary)?;
        progress(group, chunk.len() as u64);
        let (snapshot, number) = (SnapshotId { index, term }, chunks.len() as u32);
        chunks.push(ChunkInfo::of(&chunk));
        write(&[DiskOp::SnapshotChunk { group, snapshot, number, bytes: chunk.into() }])?;
    }
    let snapshot = SnapshotRecord { index, term, membership: Membership::of_voters([replica]), chunks };
    write(&[
        DiskOp::SnapshotDone { group, snapshot, reset_log: true },
        DiskOp::HardState { group, state: HardState { term, vote: None, commit: index } },
    ])
}
