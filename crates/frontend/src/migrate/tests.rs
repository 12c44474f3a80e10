//! Tests of how a migration reads the replies of its target.

use super::{MigratingKey, Migration, Stage};
use crate::testing::{Fixture, parse};
use base::{DatabaseId, GroupId, MappingEpoch, Revision};
use bytes::Bytes;
use env::api::MigrateOutcome;

/// Ends the transfer of two keys. Returns whether each key was moved, and the client's error.
fn transfer(outcome: MigrateOutcome) -> (Vec<bool>, String) {
    let ((mut node, connection), (spec, args)) = (Fixture::new(), parse("migrate host 1  0 9 keys a b"));
    let key = |key: &'static str| MigratingKey {
        key: key.into(),
        group: GroupId(1),
        version: Revision::NONE,
        value: Some((0, Bytes::new())),
        restored: false,
    };
    let mut migration = Migration {
        ticket: node.connections.ticket(connection, None),
        spec,
        args: args.into_iter().map(Bytes::copy_from_slice).collect(),
        database: DatabaseId::default(),
        epoch: MappingEpoch::ANY,
        copies: false,
        keys: vec![key("a"), key("b")],
        stage: Stage::Transfer,
        pending: 0,
        failed: None,
    };
    migration.record_transfer(outcome);
    let error = String::from_utf8_lossy(&migration.failed.unwrap_or_default()).into_owned();
    (migration.keys.iter().map(|key| key.restored).collect(), error)
}

#[test]
fn only_the_keys_that_the_target_has_accepted_count_as_moved() {
    let (moved, error) = transfer(MigrateOutcome::Complete("+OK\r\n-BUSYKEY\r\n+OK\r\n".into()));
    assert_eq!(
        (moved, error.as_str()),
        (vec![false, true], "-ERR Target instance replied with error: BUSYKEY\r\n")
    );
    let (moved, error) = transfer(MigrateOutcome::Interrupted("+OK\r\n+OK\r\n".into()));
    assert_eq!((moved, &error[..6]), (vec![true, false], "-IOERR"));
}

#[test]
fn no_key_counts_as_moved_if_the_target_has_refused_the_database() {
    let (moved, _) = transfer(MigrateOutcome::Complete("-ERR\r\n+OK\r\n+OK\r\n".into()));
    assert_eq!(moved, [false, false]);
}
