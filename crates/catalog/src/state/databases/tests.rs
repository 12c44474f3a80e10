//! Creating, changing and dropping databases.

use super::{Closing, DATABASES, DATABASES_MAX, DatabaseRecord, DatabaseState, Holder, Mode, Successor};
use crate::command::{CatalogCommand, CatalogOutcome};
use crate::member::{Addresses, JoinRequest};
use crate::state::{Catalog, InitialCluster};
use base::codec::{Decode, Encode};
use base::text::hex;
use base::{DatabaseId, DatabaseIndex, GroupId, NodeId, OrdSet};

/// A cluster of `nodes` nodes and two shards.
fn cluster_of(nodes: u32) -> Catalog {
    let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(2), 77, [3, 4]);
    for host in 2..=nodes {
        let addresses = Addresses { peer: format!("10.0.0.{host}:16379"), ..Addresses::default() };
        apply(
            &mut catalog,
            CatalogCommand::AddNode {
                request: JoinRequest { zone: None, host: None, nonce: host.into(), addresses },
            },
        );
    }
    catalog
}

/// Applies a command, round-tripping both the command and the state through their encodings.
fn apply(catalog: &mut Catalog, command: CatalogCommand) -> CatalogOutcome {
    let command = CatalogCommand::from_bytes(command.to_bytes()).expect("what was written is read");
    let before = catalog.clone();
    let outcome = catalog.apply(command);
    catalog.check();
    if matches!(outcome, CatalogOutcome::Rejected(_)) {
        assert_eq!(*catalog, before, "what is refused leaves no trace");
    }
    *catalog = Catalog::from_bytes(catalog.to_bytes()).expect("the state is read");
    outcome
}

fn create(
    catalog: &mut Catalog,
    name: &str,
    mode: Mode,
    index: Option<u32>,
) -> (DatabaseIndex, DatabaseId, bool) {
    let index = index.map(DatabaseIndex);
    match apply(catalog, CatalogCommand::CreateDatabase { name: name.into(), mode, index }) {
        CatalogOutcome::Database { index, id, complete } => (index, id, complete),
        other => panic!("{other:?}"),
    }
}

/// Every holder acknowledges the closing and reports `keys` keys.
fn ack_all(catalog: &mut Catalog, id: DatabaseId, keys: u64) {
    let Some((_, record)) = catalog.database_by_id(id) else { panic!("it is there") };
    let number = record.closing().expect("it closes").number;
    for holder in catalog.holders(record) {
        assert!(catalog.database_by_id(id).is_some(), "it ends when all have answered");
        apply(catalog, CatalogCommand::Fenced { id, number, holder, keys });
    }
}

#[test]
fn drop_completes_when_all_holders_have_acked() {
    let mut catalog = cluster_of(3);
    for (mode, count) in [(Mode::Consistent, 2), (Mode::Available, 3), (Mode::Local(NodeId(2)), 1)] {
        let (index, id, complete) = create(&mut catalog, "d", mode, None);
        assert!(complete);
        assert_eq!(
            catalog.holders(&DatabaseRecord { mode, ..DatabaseRecord::undeclared(DatabaseId(1)) }).len(),
            count
        );
        apply(&mut catalog, CatalogCommand::DropDatabase { id, force: false });
        assert_eq!(catalog.database(index), None, "it serves no more");
        let again =
            apply(&mut catalog, CatalogCommand::CreateDatabase { name: "d".into(), mode, index: None });
        let asks_for_retry = |why: &str| why.contains("being closed: retry");
        assert!(matches!(&again, CatalogOutcome::Rejected(why) if asks_for_retry(why.text())), "{again:?}");
        ack_all(&mut catalog, id, 0);
        assert_eq!(catalog.database_by_id(id), None);
    }
}

/// Otherwise clients that still have the old database selected would write into the new one.
#[test]
fn dropped_index_is_not_reused_at_once() {
    let mut catalog = cluster_of(1);
    let mut before = OrdSet::new();
    for round in 0..400 {
        let (index, id, _) = create(&mut catalog, "d", Mode::Consistent, None);
        assert!(index.0 >= DATABASES && before.insert(index), "{round}: {index:?} again");
        apply(&mut catalog, CatalogCommand::DropDatabase { id, force: false });
        ack_all(&mut catalog, id, 0);
    }
    assert!(
        before.contains(&DatabaseIndex(DATABASES)),
        "the first is the one behind those that are always there"
    );
    for number in 0..DATABASES_MAX - DATABASES {
        create(&mut catalog, &format!("d{number}"), Mode::Consistent, None);
    }
    let more = apply(
        &mut catalog,
        CatalogCommand::CreateDatabase { name: "more".into(), mode: Mode::Consistent, index: None },
    );
    assert!(matches!(more, CatalogOutcome::Rejected(_)), "{more:?}");
}

#[test]
fn non_empty_database_is_reopened() {
    let mut catalog = cluster_of(3);
    let (index, id, _) = create(&mut catalog, "d", Mode::Available, None);
    apply(&mut catalog, CatalogCommand::ChangeMode { id, mode: Mode::Consistent });
    let first = catalog.databases()[&index].closing().expect("it closes").number;
    let ack =
        |node, number, keys| CatalogCommand::Fenced { id, number, holder: Holder::Node(NodeId(node)), keys };
    apply(&mut catalog, ack(1, first, 0));
    apply(&mut catalog, ack(2, first, 5));
    let closing = catalog.databases()[&index].closing().expect("it isn't open before all gates are").clone();
    assert!(closing.reopens && closing.acked.is_empty() && closing.number > first);
    // An acknowledgement of the fence doesn't count for the reopening.
    apply(&mut catalog, ack(3, first, 0));
    assert!(catalog.databases()[&index].closing().is_some_and(|closing| closing.acked.is_empty()));
    ack_all(&mut catalog, id, 5);
    assert_eq!(catalog.database(index), Some((id, Mode::Available)));
}

#[test]
fn default_indexes_revert_to_consistent_when_dropped() {
    let mut catalog = cluster_of(1);
    let (index, old, complete) = create(&mut catalog, "d", Mode::Available, Some(3));
    assert!(!complete, "there was a consistent one that could have keys");
    ack_all(&mut catalog, old, 0);
    let (id, mode) = catalog.database(index).expect("it is open");
    assert!(id != old && mode == Mode::Available);
    apply(&mut catalog, CatalogCommand::DropDatabase { id, force: true });
    ack_all(&mut catalog, id, 7);
    let (last, mode) = catalog.database(index).expect("it is open");
    assert!(last != id && mode == Mode::Consistent);
    let rejected = apply(&mut catalog, CatalogCommand::DropDatabase { id: last, force: true });
    assert!(matches!(rejected, CatalogOutcome::Rejected(_)));
}

#[test]
fn removed_nodes_need_not_ack() {
    let mut catalog = cluster_of(4);
    let (_, id, _) = create(&mut catalog, "d", Mode::Available, None);
    apply(&mut catalog, CatalogCommand::DropDatabase { id, force: false });
    let number =
        catalog.database_by_id(id).and_then(|(_, record)| record.closing()).expect("it closes").number;
    for node in 1..=3 {
        apply(
            &mut catalog,
            CatalogCommand::Fenced { id, number, holder: Holder::Node(NodeId(node)), keys: 0 },
        );
    }
    assert!(catalog.database_by_id(id).is_some(), "node 4 may have something");
    apply(&mut catalog, CatalogCommand::RemoveNode { node: NodeId(4), force: false });
    assert!(catalog.database_by_id(id).is_none());
}

#[test]
fn a_removal_that_loses_a_local_database_needs_force_and_older_logs_replay_without_it() {
    let remove = |nodes, version, force| {
        let mut catalog = cluster_of(nodes);
        create(&mut catalog, "cache", Mode::Local(NodeId(3)), None);
        catalog.version = version;
        apply(&mut catalog, CatalogCommand::RemoveNode { node: NodeId(3), force })
    };
    let guarded = crate::Feature::GuardedRemovals.version();
    assert_eq!(remove(4, guarded - 1, false), CatalogOutcome::Done);
    assert_eq!(remove(4, guarded, true), CatalogOutcome::Done);
    assert!(format!("{:?}", remove(4, guarded, false)).contains("node 3 has in the local database"));
    let both = format!("{:?}", remove(3, guarded, false));
    assert!(both.contains("local database") && both.contains("on one disk only"), "{both}");
}

#[test]
fn database_encodings_are_stable() {
    let (id, mode) = (DatabaseId(9), Mode::Local(NodeId(3)));
    let holder = Holder::Shard(GroupId(2));
    for (command, expected) in [
        (
            CatalogCommand::CreateDatabase { name: "d".into(), mode, index: Some(DatabaseIndex(5)) },
            "0110 01000000 64 04 03000000 01 05000000",
        ),
        (CatalogCommand::DropDatabase { id, force: true }, "0111 0900000000000000 01"),
        (CatalogCommand::ChangeMode { id, mode: Mode::Available }, "0112 0900000000000000 02"),
        (
            CatalogCommand::Fenced { id, number: 7, holder, keys: 1 },
            "0113 0900000000000000 0700000000000000 01 02000000 0100000000000000",
        ),
    ] {
        assert_eq!(hex(&command.to_bytes()), expected.replace(' ', ""), "{command:?}");
    }
    let outcome = CatalogOutcome::Database { index: DatabaseIndex(5), id, complete: true };
    assert_eq!(hex(&outcome.to_bytes()), "0106 05000000 0900000000000000 01".replace(' ', ""));
    let next = Successor { mode: Mode::Consistent, name: Some("e".into()) };
    let acked = OrdSet::from([holder, Holder::Node(NodeId(1))]);
    let closing = Closing { number: 7, next: Some(next), force: false, reopens: true, acked };
    let record = DatabaseRecord {
        mode,
        name: Some("d".into()),
        state: DatabaseState::Closing(closing),
        ..DatabaseRecord::undeclared(id)
    };
    let expected = "0900000000000000 04 03000000 01 01000000 64 03 0700000000000000 01 01 01 01000000 65 00 01 02000000 \
        01 02000000 02 01000000";
    assert_eq!(hex(&record.to_bytes()), expected.replace(' ', ""));
}
