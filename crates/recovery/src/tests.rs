//! Snapshots with every chunk corrupt in turn, catalogs that lag, and full disks. The simulator covers logs
//! and transactions.

use crate::export::visit_keys;
use crate::rebuild::write_group;
use crate::{Error, Options, Plan, Survivors};
use base::{
    DatabaseId, DatabaseIndex, Entry, GroupId, Index, MappingEpoch, NodeId, OrdMap, Payload, ReplicaId, Term,
    UnixMillis,
};
use catalog::CLUSTER_VERSION;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::state::swaps::{Pair, SwapStep};
use catalog::state::{InitialCluster, Timing};
use keyspace::Keyspace;
use keyspace::rdb::Value;
use shard::StateMachine;
use shard::op::{BatchWriter, Op as ShardOp, Transaction};
use shard::state_machine::State;
use shard::state_machine::mapping::swap_receipt;
use storage::memory::MemoryDisk;
use storage::{Identity, Op, Store, WriteError};

const SHARD: GroupId = GroupId(1);
const FIRST_DATABASE: DatabaseId = DatabaseId(1);
const HASH_KEY: [u64; 2] = [3, 4];

fn open(disk: &MemoryDisk) -> Store<MemoryDisk> {
    let options = storage::Options { segment_bytes: 16 << 10, ..Default::default() };
    Store::open(vec![disk.handle()], options).unwrap().0
}

/// Small strings, and values of three kinds that span several chunks.
fn values() -> OrdMap<Vec<u8>, Value> {
    let elements = || (0..700).map(|number| format!("{number:x<1000}").into_bytes()).collect();
    let mut values: OrdMap<_, _> =
        (0..50).map(|number| (format!("small-{number}").into_bytes(), Value::String(vec![b'v']))).collect();
    values.insert(b"string".into(), Value::String(vec![b's'; 700 << 10]));
    values.insert(b"list".into(), Value::List(elements()));
    values.insert(b"set".into(), Value::Set(elements()));
    values
}

/// A node with one shard, which has `values` in `database`.
fn node(database: DatabaseId) -> MemoryDisk {
    node_with(database, |_, _| ())
}

/// Like `node`, after a change of the catalog and the shard.
fn node_with(database: DatabaseId, change: impl FnOnce(&mut Catalog, &mut StateMachine)) -> MemoryDisk {
    let disk = MemoryDisk::new("old");
    let (addresses, timing) = (Default::default(), Timing::default());
    let initial = InitialCluster { addresses, shards: 1, timing, version: CLUSTER_VERSION };
    let mut keyspace = Keyspace::new(HASH_KEY);
    for (key, value) in values() {
        keyspace.database(database, UnixMillis(0)).put_value(&key, value, None).unwrap();
    }
    let mut catalog = Catalog::bootstrap(&initial, 7, HASH_KEY);
    let mut shard = StateMachine::new(State::Shard(keyspace));
    change(&mut catalog, &mut shard);
    let meta = StateMachine::new(State::Catalog(Box::new(catalog)));
    let mut store = open(&disk);
    for (group, mut machine) in [(GroupId::META, meta), (SHARD, shard)] {
        machine.set_applied(Index(1));
        write_group(
            &mut store,
            (group, ReplicaId::new(1, group.0 + 1)),
            machine,
            catalog::CLUSTER_VERSION,
            &mut |_, _| {},
        )
        .unwrap();
    }
    let identity = Identity { cluster: 7, node: NodeId(1), incarnation: 0, settings: Default::default() };
    store.write(&[Op::Identity(identity)]).unwrap();
    disk
}

fn plan(disk: &MemoryDisk) -> (Survivors<MemoryDisk>, Plan) {
    let survivors = Survivors::open(vec![vec![disk.handle()]], Default::default()).unwrap();
    let plan = survivors.plan(Options::default(), &mut |_, _| {}).unwrap();
    (survivors, plan)
}

/// Recovers a node. Returns the plan, the new catalog, and the new shard's values.
fn recover(disk: &MemoryDisk) -> (Plan, Catalog, OrdMap<Vec<u8>, Value>) {
    let ((survivors, old), new) = (plan(disk), MemoryDisk::new("new"));
    survivors.rebuild(&old, &mut open(&new), (8, UnixMillis(0)), &mut |_, _| {}).unwrap();
    let ((survivors, new), mut values) = (plan(&new), OrdMap::new());
    visit_keys(survivors.load_shard(&new, SHARD, &mut |_, _| {}).unwrap(), |mut found| {
        if let Value::Set(members) = &mut found.value {
            members.sort_by_key(|member| {
                String::from_utf8_lossy(member).trim_end_matches('x').parse::<u32>().ok()
            });
        }
        values.insert(found.key, found.value);
        Ok(())
    })
    .unwrap();
    (old, new.catalog, values)
}

#[test]
fn corrupt_chunk_costs_only_its_keys_and_leaves_no_unnamed_partial_value() {
    let (sound, all, file) = (node(FIRST_DATABASE), values(), "snapshot-1-1-1");
    let content = sound.content(file).unwrap();
    let headers: Vec<usize> =
        (0..content.len()).filter(|at| content[*at..].starts_with(b"SIHAISNP")).collect();
    let (mut dropped, mut doubtful) = (0, 0);
    for (number, at) in headers.iter().enumerate() {
        let disk = sound.duplicate("damaged");
        // The chunk's header too, which hides where the next one begins.
        assert!(disk.corrupt(file, *at as u64, 1) && disk.corrupt(file, *at as u64 + 60, 1));
        let (plan, _, found) = recover(&disk);
        let damage = &plan.shards[&SHARD].as_ref().unwrap().snapshot;
        assert_eq!(damage.lost, [number]);
        for (key, value) in &found {
            let is_named = damage.doubtful_keys.iter().any(|(_, named)| named == key);
            assert!(*value == all[key] || is_named, "chunk {number}: {}", key.escape_ascii());
        }
        for key in [&b"string"[..], b"list", b"set"] {
            assert_ne!(found.contains_key(key), damage.dropped_keys.iter().any(|(_, named)| named == key));
        }
        assert!(number > 0 || found == all, "the header has no keys");
        (dropped, doubtful) = (dropped + damage.dropped_keys.len(), doubtful + damage.doubtful_keys.len());
    }
    assert!(dropped > 0 && doubtful > 0);
}

#[test]
fn keys_survive_the_loss_of_the_catalog() {
    let disk = node(FIRST_DATABASE);
    assert!(disk.corrupt("snapshot-0-1-1", 100, 1));
    let (plan, catalog, found) = recover(&disk);
    assert!(plan.meta.is_none() && found == values());
    assert_eq!((catalog.hash_key(), catalog.former_clusters()), (HASH_KEY, vec![7]));
}

#[test]
fn database_that_is_newer_than_the_catalog_is_declared_and_its_id_is_never_reused() {
    let id = DatabaseId(20);
    let (_, catalog, found) = recover(&node(id));
    assert!(found == values() && catalog.has_allocated_database(id));
    assert_eq!(catalog.database_by_name(b"recovered-20").map(|(_, record)| record.id), Some(id));
}

#[test]
fn open_swap_ends_as_its_transaction_did() {
    for (has_committed, index) in [(true, 3), (false, 0)] {
        let disk = node_with(FIRST_DATABASE, |catalog, shard| {
            let (pair, fence) = (Pair(DatabaseIndex(0), DatabaseIndex(3)), MappingEpoch(1));
            for step in [SwapStep::Open(NodeId(1), vec![pair]), SwapStep::Bind(fence)] {
                catalog.apply(CatalogCommand::Swap(step));
            }
            let (receipt, mut batch) = (swap_receipt(fence), BatchWriter::default());
            let op = match has_committed {
                true => ShardOp::Transaction(Transaction { receipts: vec![receipt], ..Default::default() }),
                false => ShardOp::Settle(receipt.id),
            };
            batch.push(None, &op);
            let payload = Payload::Command(batch.finish(UnixMillis(1), 0).into());
            shard.replay(&Entry { term: Term(1), index: Index(1), payload }).unwrap();
        });
        let (_, catalog, _) = recover(&disk);
        assert_eq!(catalog.database_by_id(FIRST_DATABASE).unwrap().0, DatabaseIndex(index));
    }
}

#[test]
fn full_disk_leaves_no_identity_behind() {
    let ((survivors, plan), new) = (plan(&node(FIRST_DATABASE)), MemoryDisk::new("new"));
    new.set_capacity(Some(1 << 20));
    let result = survivors.rebuild(&plan, &mut open(&new), (8, UnixMillis(0)), &mut |_, _| {});
    assert!(matches!(result, Err(Error::Write(WriteError::Full(_)))), "{result:?}");
    assert_eq!(storage::check(vec![new.handle()]).unwrap().identity, None);
}
