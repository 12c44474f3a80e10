//! MIGRATE: a key is deleted locally only if the target has accepted its current value.

use crate::common::{Connection, Migration, World, request};
use node::Input;
use node::api::MigrateOutcome;

/// Starts a MIGRATE on node 2 and returns its request to the target.
fn begin_migrate(world: &mut World, client: Connection, command: &str) -> Migration {
    let args: Vec<&str> = command.split(' ').map(|arg| if arg == "''" { "" } else { arg }).collect();
    world.send(client, &request(&args));
    world.run_for(base::Duration::from_millis(100));
    assert_eq!(world.take(client), "");
    world.member(2).migrations.pop().expect("the other server is asked")
}

fn finish_migrate(world: &mut World, client: Connection, id: u64, outcome: MigrateOutcome) -> String {
    world.inject(2, Input::Migrated { id, outcome });
    world.run_for(base::Duration::from_millis(100));
    world.take(client)
}

fn target_replies(text: &str) -> MigrateOutcome {
    MigrateOutcome::Complete(text.as_bytes().to_vec())
}

#[test]
fn keys_accepted_by_the_target_are_deleted_locally() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    for command in ["MSET a 1", "SET b 2 PX 500000", "RPUSH c x y"] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    let migration =
        begin_migrate(&mut world, client, "MIGRATE there 7000 '' 3 50 AUTH2 ann secret KEYS a b missing c");
    assert_eq!(migration.address, "there:7000");
    assert_eq!(migration.replies, 5, "credentials, the database, three keys");
    let sent = String::from_utf8_lossy(&migration.bytes).into_owned();
    assert!(
        sent.starts_with(
            "*3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$6\r\nsecret\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n"
        ),
        "{sent}"
    );
    assert!(sent.contains("RESTORE\r\n$1\r\na\r\n$1\r\n0\r\n") && !sent.contains("REPLACE"), "{sent}");
    assert!(sent.contains("RESTORE\r\n$1\r\nb\r\n$6\r\n"), "it lives on there: {sent}");
    let received = finish_migrate(
        &mut world,
        client,
        migration.id,
        target_replies("+OK\r\n+OK\r\n+OK\r\n-BUSYKEY Target key name already exists.\r\n+OK\r\n"),
    );
    assert_eq!(
        received,
        "-ERR Target instance replied with error: BUSYKEY Target key name already exists.\r\n"
    );
    assert_eq!(world.call(client, "EXISTS a"), ":0\r\n");
    assert_eq!(world.call(client, "EXISTS b"), ":1\r\n", "it was refused there");
    assert_eq!(world.call(client, "EXISTS c"), ":0\r\n");
}

/// Regression: the key was deleted for its first occurrence, and reported as still present for the second.
#[test]
fn a_key_that_is_named_twice_moves_once() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    let migration = begin_migrate(&mut world, client, "MIGRATE there 7000 '' 0 50 REPLACE KEYS a a");
    assert_eq!(migration.replies, 2, "the database, one key");
    assert_eq!(finish_migrate(&mut world, client, migration.id, target_replies("+OK\r\n+OK\r\n")), "+OK\r\n");
    assert_eq!(world.call(client, "EXISTS a"), ":0\r\n");
}

#[test]
fn key_modified_during_migration_is_kept() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(2), world.connect(3));
    assert_eq!(world.call(client, "SET k old"), "+OK\r\n");
    let migration = begin_migrate(&mut world, client, "MIGRATE there 7000 k 0 50 REPLACE");
    assert!(String::from_utf8_lossy(&migration.bytes).ends_with("$7\r\nREPLACE\r\n"));
    assert_eq!(world.call(other, "SET k new"), "+OK\r\n");
    let received = finish_migrate(&mut world, client, migration.id, target_replies("+OK\r\n+OK\r\n"));
    assert!(received.starts_with("-ERR 'k' has changed while it was moved: it stays here"), "{received}");
    assert_eq!(world.call(client, "GET k"), "$3\r\nnew\r\n");
}

#[test]
fn copy_option_and_failures_keep_the_key() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
    assert_eq!(world.call(client, "MIGRATE there 7000 missing 0 50"), "+NOKEY\r\n");
    assert_eq!(world.call(client, "MIGRATE there 7000 k 0 50 nonsense"), "-ERR syntax error\r\n");
    for (options, outcome, reply) in [
        (" COPY", target_replies("+OK\r\n+OK\r\n"), "+OK\r\n"),
        ("", MigrateOutcome::Unreachable, "-IOERR error or timeout connecting to the client\r\n"),
        (
            "",
            MigrateOutcome::Interrupted(b"+OK\r\n".to_vec()),
            "-IOERR error or timeout reading to target instance\r\n",
        ),
        (
            " AUTH wrong",
            target_replies("-WRONGPASS no\r\n-NOAUTH no\r\n-NOAUTH no\r\n"),
            "-ERR Target instance replied with error: WRONGPASS no\r\n",
        ),
        (
            "",
            target_replies("-ERR no such database\r\n+OK\r\n"),
            "-ERR Target instance replied with error: ERR no such database\r\n",
        ),
    ] {
        let migration = begin_migrate(&mut world, client, &format!("MIGRATE there 7000 k 99 50{options}"));
        assert_eq!(finish_migrate(&mut world, client, migration.id, outcome), reply);
        assert_eq!(world.call(client, "GET k"), "$1\r\nv\r\n", "{reply}");
    }
}
