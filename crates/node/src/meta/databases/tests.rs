//! Databases are declared, changed and dropped, and nothing slips in between.

use super::*;
use crate::api::{Addresses, Config, JoinRequest};
use crate::meta::{Meta, MetaCommand};
use base::codec::{Decode, Encode};

/// A cluster of so many nodes, with two shards.
fn of(nodes: u32) -> Meta {
    let mut meta = Meta::founding(&Config { shards: 2, ..Config::default() }, 77, [3, 4]);
    for host in 2..=nodes {
        let addresses = Addresses { peer: format!("10.0.0.{host}:16379"), ..Addresses::default() };
        apply(
            &mut meta,
            MetaCommand::AddNode { request: JoinRequest { host: None, nonce: host.into(), addresses } },
        );
    }
    meta
}

/// What comes of a command, after it and the state have been written down and read again.
fn apply(meta: &mut Meta, command: MetaCommand) -> MetaOutcome {
    let command = MetaCommand::from_bytes(command.to_bytes()).expect("what was written is read");
    let before = meta.clone();
    let outcome = meta.apply(command);
    meta.check();
    if matches!(outcome, MetaOutcome::Refused(_)) {
        assert_eq!(*meta, before, "what is refused leaves no trace");
    }
    *meta = Meta::from_bytes(meta.to_bytes()).expect("the state is read");
    outcome
}

fn create(meta: &mut Meta, name: &str, mode: Mode, index: Option<u32>) -> (DatabaseIndex, DatabaseId, bool) {
    let index = index.map(DatabaseIndex);
    match apply(meta, MetaCommand::CreateDatabase { name: name.into(), mode, index }) {
        MetaOutcome::Database { index, id, settled } => (index, id, settled),
        other => panic!("{other:?}"),
    }
}

/// Everybody who keeps a database answers that it had so many keys.
fn answer(meta: &mut Meta, id: DatabaseId, keys: u64) {
    let Some((_, record)) = meta.database_by_id(id) else { panic!("it is there") };
    let number = record.closing().expect("it closes").number;
    for keeper in meta.keepers(record.mode) {
        assert!(meta.database_by_id(id).is_some(), "it ends when all have answered");
        apply(meta, MetaCommand::Gated { id, number, keeper, keys });
    }
}

#[test]
fn an_incarnation_ends_when_everybody_who_keeps_it_has_answered() {
    let mut meta = of(3);
    for (mode, count) in [(Mode::Consistent, 2), (Mode::Available, 3), (Mode::Local(NodeId(2)), 1)] {
        let (index, id, settled) = create(&mut meta, "d", mode, None);
        assert!(settled);
        assert_eq!(meta.keepers(mode).len(), count);
        apply(&mut meta, MetaCommand::DropDatabase { id, force: false });
        assert_eq!(meta.database(index), None, "it serves no more");
        let again = apply(&mut meta, MetaCommand::CreateDatabase { name: "d".into(), mode, index: None });
        let told = |why: &String| why.contains("being closed: retry");
        assert!(matches!(&again, MetaOutcome::Refused(why) if told(why)), "{again:?}");
        answer(&mut meta, id, 0);
        assert_eq!(meta.database_by_id(id), None);
    }
}

/// Clients that still had the old one selected wrote into the new one.
#[test]
fn a_new_database_doesn_t_get_the_number_of_one_that_was_dropped() {
    let mut meta = of(1);
    let mut before = BTreeSet::new();
    for round in 0..400 {
        let (index, id, _) = create(&mut meta, "d", Mode::Consistent, None);
        assert!(index.0 >= DATABASES && before.insert(index), "{round}: {index:?} again");
        apply(&mut meta, MetaCommand::DropDatabase { id, force: false });
        answer(&mut meta, id, 0);
    }
    assert!(
        before.contains(&DatabaseIndex(DATABASES)),
        "the first is the one behind those that are always there"
    );
    for number in 0..DATABASES_MAX - DATABASES {
        create(&mut meta, &format!("d{number}"), Mode::Consistent, None);
    }
    let more = apply(
        &mut meta,
        MetaCommand::CreateDatabase { name: "more".into(), mode: Mode::Consistent, index: None },
    );
    assert!(matches!(more, MetaOutcome::Refused(_)), "{more:?}");
}

#[test]
fn keys_that_are_found_open_it_again() {
    let mut meta = of(3);
    let (index, id, _) = create(&mut meta, "d", Mode::Available, None);
    apply(&mut meta, MetaCommand::ChangeMode { id, mode: Mode::Consistent });
    let first = meta.databases()[&index].closing().expect("it closes").number;
    let said =
        |node, number, keys| MetaCommand::Gated { id, number, keeper: Keeper::Node(NodeId(node)), keys };
    apply(&mut meta, said(1, first, 0));
    apply(&mut meta, said(2, first, 5));
    let closing = meta.databases()[&index].closing().expect("it isn't open before all gates are").clone();
    assert!(closing.reopens && closing.answered.is_empty() && closing.number > first);
    // What was said of the closing says nothing of the opening.
    apply(&mut meta, said(3, first, 0));
    assert!(meta.databases()[&index].closing().is_some_and(|closing| closing.answered.is_empty()));
    answer(&mut meta, id, 5);
    assert_eq!(meta.database(index), Some((id, Mode::Available)));
}

#[test]
fn the_first_numbers_begin_anew_as_consistent() {
    let mut meta = of(1);
    let (index, old, settled) = create(&mut meta, "d", Mode::Available, Some(3));
    assert!(!settled, "there was a consistent one that could have keys");
    answer(&mut meta, old, 0);
    let (id, mode) = meta.database(index).expect("it is open");
    assert!(id != old && mode == Mode::Available);
    apply(&mut meta, MetaCommand::DropDatabase { id, force: true });
    answer(&mut meta, id, 7);
    let (last, mode) = meta.database(index).expect("it is open");
    assert!(last != id && mode == Mode::Consistent);
    let refused = apply(&mut meta, MetaCommand::DropDatabase { id: last, force: true });
    assert!(matches!(refused, MetaOutcome::Refused(_)));
}

#[test]
fn who_is_removed_needn_t_answer() {
    let mut meta = of(4);
    let (_, id, _) = create(&mut meta, "d", Mode::Available, None);
    apply(&mut meta, MetaCommand::DropDatabase { id, force: false });
    let number = meta.database_by_id(id).and_then(|(_, record)| record.closing()).expect("it closes").number;
    for node in 1..=3 {
        apply(&mut meta, MetaCommand::Gated { id, number, keeper: Keeper::Node(NodeId(node)), keys: 0 });
    }
    assert!(meta.database_by_id(id).is_some(), "node 4 may have something");
    apply(&mut meta, MetaCommand::RemoveNode { node: NodeId(4), force: false });
    assert!(meta.database_by_id(id).is_none());
}

#[test]
fn the_bytes_of_databases_are_pinned() {
    let hex = |bytes: bytes::Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let (id, mode) = (DatabaseId(9), Mode::Local(NodeId(3)));
    let keeper = Keeper::Shard(GroupId(2));
    for (command, expected) in [
        (
            MetaCommand::CreateDatabase { name: "d".into(), mode, index: Some(DatabaseIndex(5)) },
            "0110 01000000 64 04 03000000 01 05000000",
        ),
        (MetaCommand::DropDatabase { id, force: true }, "0111 0900000000000000 01"),
        (MetaCommand::ChangeMode { id, mode: Mode::Available }, "0112 0900000000000000 02"),
        (
            MetaCommand::Gated { id, number: 7, keeper, keys: 1 },
            "0113 0900000000000000 0700000000000000 01 02000000 0100000000000000",
        ),
    ] {
        assert_eq!(hex(command.to_bytes()), expected.replace(' ', ""), "{command:?}");
    }
    let outcome = MetaOutcome::Database { index: DatabaseIndex(5), id, settled: true };
    assert_eq!(hex(outcome.to_bytes()), "0106 05000000 0900000000000000 01".replace(' ', ""));
    let next = Successor { mode: Mode::Consistent, name: Some("e".into()) };
    let answered = BTreeSet::from([keeper, Keeper::Node(NodeId(1))]);
    let closing = Closing { number: 7, next: Some(next), force: false, reopens: true, answered };
    let record = DatabaseRecord { id, mode, name: Some("d".into()), state: DatabaseState::Closing(closing) };
    let expected = "0900000000000000 04 03000000 01 01000000 64 03 0700000000000000 01 01 01 01000000 65 00 01 02000000 \
        01 02000000 02 01000000";
    assert_eq!(hex(record.to_bytes()), expected.replace(' ', ""));
}
