use super::{DEFINITION_BYTES_MAX, IndexChange};
use crate::Catalog;
use crate::command::{CatalogCommand, CatalogOutcome};
use crate::state::InitialCluster;
use base::DatabaseId;
use base::codec::{Decode, Encode};
use base::text::hex;
use bytes::Bytes;

const FIRST: DatabaseId = DatabaseId(1);

fn create(database: DatabaseId, name: &'static str) -> IndexChange {
    IndexChange::Create(database, name.into(), vec!["a".into()])
}

/// Applies a change as it comes from the log, and returns its error.
fn apply(catalog: &mut Catalog, change: IndexChange) -> Option<String> {
    let command = CatalogCommand::from_bytes(CatalogCommand::Index(change).to_bytes()).expect("it is valid");
    let outcome = catalog.apply(command);
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()).as_ref(), Ok(&*catalog));
    if let CatalogOutcome::Rejected(error) = outcome { Some(error.text().into()) } else { None }
}

fn with_index() -> Catalog {
    let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(1), 77, [3, 4]);
    assert_eq!(apply(&mut catalog, create(FIRST, "i")), None);
    assert_eq!(apply(&mut catalog, IndexChange::SetAlias(1, "x".into(), false)), None);
    catalog
}

#[test]
fn indexes_and_aliases_share_the_names_of_their_database() {
    let mut catalog = with_index();
    for (change, error) in [
        (create(FIRST, "i"), "Index already exists"),
        (create(FIRST, "x"), "Index already exists"),
        (create(FIRST, ""), "1 to 1024 bytes"),
        (create(DatabaseId(99), "i"), "database is gone"),
        (IndexChange::SetAlias(1, "x".into(), false), "Alias already exists"),
        (IndexChange::SetAlias(1, "i".into(), true), "conflicts with an existing index"),
        (
            IndexChange::Alter(1, vec![Bytes::from(vec![0; DEFINITION_BYTES_MAX])]),
            "search-definition-bytes-max",
        ),
    ] {
        assert!(apply(&mut catalog, change).is_some_and(|it| it.contains(error)), "{error}");
    }
    assert_eq!(apply(&mut catalog, create(DatabaseId(2), "i")), None);
}

#[test]
fn an_alias_follows_an_alteration_and_ends_with_its_index() {
    let mut catalog = with_index();
    assert_eq!(apply(&mut catalog, IndexChange::Alter(1, vec!["b".into()])), None);
    assert_eq!(catalog.indexes().find(FIRST, b"x").map(|(_, record)| record.id), Some(2));
    assert!(apply(&mut catalog, IndexChange::Drop(1)).is_some(), "it names the old definition");
    assert_eq!(apply(&mut catalog, IndexChange::Clear(vec![FIRST.0])), None);
    assert_eq!((catalog.indexes().all().count(), catalog.indexes().aliases().count()), (0, 0));
}

#[test]
fn a_recovery_keeps_the_definitions() {
    let mut catalog = with_index();
    catalog.recover(78, base::NodeId(1), &Default::default());
    assert_eq!(catalog.indexes(), with_index().indexes());
}

#[test]
fn commands_and_state_keep_their_bytes() {
    let one = "0100000000000000";
    for (change, golden) in [
        (create(FIRST, "i"), format!("01 {one} 0100000069 01000000 0100000061")),
        (IndexChange::Alter(1, Vec::new()), format!("02 {one} 00000000")),
        (IndexChange::Drop(1), format!("03 {one}")),
        (IndexChange::Clear(vec![1]), format!("04 01000000 {one}")),
        (IndexChange::SetAlias(1, "x".into(), true), format!("05 {one} 0100000078 01")),
        (IndexChange::DeleteAlias(FIRST, "x".into()), format!("06 {one} 0100000078")),
    ] {
        assert_eq!(
            hex(&CatalogCommand::Index(change).to_bytes()),
            format!("01 25 {golden}").replace(' ', "")
        );
    }
    let state = with_index().to_bytes();
    let end = format!(
        "01000000 {one} 0100000069 {one} 01000000 0100000061 01000000 {one} 0100000078 0100000069 {one}"
    );
    assert!(state[0] == 10 && hex(&state).ends_with(&end.replace(' ', "")), "{}", hex(&state));
}
