//! Databases and their modes: creation, selection, mode changes and drops.

use crate::common::{Connection, World, config, request};
use base::Duration;
use node::Config;

fn number(reply: &str) -> u32 {
    let number = reply.strip_prefix(':').and_then(|rest| rest.trim_end().parse().ok());
    number.unwrap_or_else(|| panic!("a number was expected: {reply}"))
}

/// Connects to a node and selects `database`. This must work even right after another node has created it.
fn connect_to_database(world: &mut World, node: u32, database: &str) -> Connection {
    let client = world.connect(node);
    assert_eq!(world.call(client, &format!("SELECT {database}")), "+OK\r\n", "at node {node}");
    client
}

/// Retries `request` until the reply starts with `expected`. A node learns of another node's change a little
/// later.
fn await_reply(world: &mut World, client: Connection, request: &str, expected: &str) {
    let mut reply = String::new();
    for _ in 0..100 {
        reply = world.call(client, request);
        if reply.starts_with(expected) {
            return;
        }
        world.run_for(Duration::from_millis(10));
    }
    panic!("{request}: {reply}");
}

#[test]
fn declared_databases_are_selected_by_number_and_name() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(number(&world.call(client, "DATABASE CREATE carts MODE available")), 16);
    assert_eq!(number(&world.call(client, "DATABASE CREATE ledger MODE consistent INDEX 100")), 100);
    assert_eq!(number(&world.call(client, "DATABASE CREATE scratch MODE local")), 18);
    for database in ["16", "carts", "100", "ledger", "18", "scratch", "0"] {
        assert_eq!(world.call(client, &format!("SELECT {database}")), "+OK\r\n", "{database}");
    }
    let list = world.call(client, "DATABASE LIST");
    for arg in ["carts", "available", "ledger", "consistent", "scratch", "local"] {
        assert!(list.contains(arg), "{arg}: {list}");
    }
    assert!(world.call(client, "SELECT 99").starts_with("-ERR DB index is out of range"));
    assert!(world.call(client, "SELECT nothing").starts_with("-ERR "));
    for (request, why) in [
        ("DATABASE CREATE carts MODE local", "already"),
        ("DATABASE CREATE 18 MODE local", "no name"),
        ("DATABASE CREATE other MODE local INDEX 100", "'ledger'"),
        ("DATABASE CREATE other MODE local INDEX 5000", "databases-max"),
        ("DATABASE CREATE other MODE whatever", "no mode"),
        ("DATABASE CREATE other", "say which mode"),
        ("DATABASE INFO other", "DATABASE LIST"),
    ] {
        let reply = world.call(client, request);
        assert!(reply.starts_with("-ERR ") && reply.contains(why), "{request}: {reply}");
    }
    // Every node knows them.
    for node in 2..=3 {
        connect_to_database(&mut world, node, "ledger");
    }
}

/// Regression: a new database reused the number of a dropped one that clients still had selected.
#[test]
fn client_of_a_dropped_database_never_writes_into_the_next_one() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE old MODE consistent");
    let inside = connect_to_database(&mut world, 2, "old");
    assert_eq!(world.call(client, "DATABASE DROP old"), "+OK\r\n");
    world.call(client, "DATABASE CREATE new MODE consistent");
    let next = connect_to_database(&mut world, 2, "new");
    assert!(world.call(inside, "SET a 1").starts_with("-ERR "));
    assert_eq!(world.call(next, "DBSIZE"), ":0\r\n");
}

#[test]
fn local_database_is_served_only_by_its_node() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    world.call(client, "DATABASE CREATE here MODE local");
    let mine = connect_to_database(&mut world, 2, "here");
    assert_eq!(world.call(mine, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(mine, "MSET b 2 c 3"), "+OK\r\n");
    assert_eq!(world.call(mine, "RENAME b d"), "+OK\r\n");
    assert_eq!(world.call(mine, "DBSIZE"), ":3\r\n");
    assert_eq!(
        world.call(mine, "EVAL return{redis.call('GET','a'),redis.call('INCR','c')} 0"),
        "*2\r\n$1\r\n1\r\n:4\r\n"
    );
    assert!(world.call(mine, "SCAN 0 COUNT 100").contains("$1\r\nd\r\n"));
    let elsewhere = world.connect(1);
    let reply = world.call(elsewhere, "SELECT here");
    assert!(
        reply.starts_with("-ERR ") && reply.contains("node 2 only") && reply.contains("10.0.0.2:6379"),
        "{reply}"
    );
    // A local database needs no network.
    world.isolate(2);
    assert_eq!(world.call(mine, "INCR a"), ":2\r\n");
    world.crash(2);
    world.restart(2);
    world.run_for(Duration::from_secs(3));
    let mine = connect_to_database(&mut world, 2, "here");
    assert_eq!(world.call(mine, "MGET a c d"), "*3\r\n$1\r\n2\r\n$1\r\n4\r\n$1\r\n2\r\n");
    assert_eq!(world.call(mine, "FLUSHALL"), "+OK\r\n");
    assert_eq!(world.call(mine, "DBSIZE"), ":0\r\n");
}

#[test]
fn flushall_affects_only_databases_of_one_mode() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE here MODE local");
    let mine = connect_to_database(&mut world, 1, "here");
    assert_eq!(world.call(mine, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(client, "FLUSHALL"), "+OK\r\n");
    assert_eq!(world.call(mine, "GET a"), "$1\r\n1\r\n");
    assert_eq!(world.call(client, "SET b 1"), "+OK\r\n");
    assert_eq!(world.call(mine, "FLUSHALL"), "+OK\r\n");
    assert_eq!(world.call(client, "GET b"), "$1\r\n1\r\n");
}

#[test]
fn nothing_moves_between_modes() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE here MODE local INDEX 20");
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    for request in ["MOVE a 20", "COPY a b DB 20", "SWAPDB 0 20"] {
        let reply = world.call(client, request);
        assert!(reply.contains("nothing moves between modes"), "{request}: {reply}");
    }
    let script = "EVAL redis.call('SELECT',20) 0";
    assert!(world.call(client, script).contains("nothing moves between modes"));
    for request in ["MULTI", "SET a 2", "SELECT 20", "SET a 3"] {
        world.call(client, request);
    }
    assert!(world.call(client, "EXEC").contains("a transaction stays in one mode"));
    assert_eq!(world.call(client, "GET a"), "$1\r\n1\r\n");
    for request in ["WATCH a", "SELECT 20", "MULTI", "SET a 4"] {
        world.call(client, request);
    }
    assert!(world.call(client, "EXEC").contains("nothing moves between modes"));
    assert_eq!(world.call(client, "GET a"), "$-1\r\n");
}

#[test]
fn a_mode_changes_only_while_the_database_is_empty() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE d MODE consistent");
    let inside = connect_to_database(&mut world, 2, "d");
    assert_eq!(world.call(inside, "SET a 1"), "+OK\r\n");
    for request in ["DATABASE MODE d available", "DATABASE DROP d"] {
        let reply = world.call(client, request);
        assert!(reply.contains("isn't empty"), "{request}: {reply}");
        await_reply(&mut world, inside, "GET a", "$1\r\n1\r\n");
        assert_eq!(world.call(inside, "SET b 1"), "+OK\r\n");
    }
    assert_eq!(world.call(inside, "FLUSHDB"), "+OK\r\n");
    assert_eq!(world.call(inside, "SET soon 1 PX 1"), "+OK\r\n");
    world.run_for(Duration::from_millis(20));
    assert_eq!(world.call(client, "DATABASE MODE d available"), "+OK\r\n");
    assert!(world.call(client, "DATABASE INFO d").contains("available"));
    await_reply(&mut world, inside, "SET a 2", "+OK\r\n");
    assert_eq!(world.call(client, "DATABASE DROP d FORCE"), "+OK\r\n");
    await_reply(&mut world, inside, "GET a", "-ERR ");
    assert!(world.call(client, "SELECT d").starts_with("-ERR "));
}

/// Regression: the database was fenced on all shards just to count its keys, which unblocked its blocked
/// clients with an error.
#[test]
fn non_empty_database_keeps_serving_when_its_drop_is_rejected() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE d MODE consistent");
    let writer = connect_to_database(&mut world, 2, "d");
    assert_eq!(world.call(writer, "SET a 1"), "+OK\r\n");
    let waiters: Vec<Connection> = (1..=3).map(|node| connect_to_database(&mut world, node, "d")).collect();
    for waiter in &waiters {
        world.send(*waiter, &request(&["BLPOP", "list", "0"]));
    }
    world.run_for(Duration::from_millis(100));
    for request in ["DATABASE MODE d available", "DATABASE DROP d"] {
        assert!(world.call(client, request).contains("isn't empty"), "{request}");
    }
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.call(writer, "RPUSH list x y z"), ":3\r\n");
    for waiter in waiters {
        world.run_for(Duration::from_millis(100));
        assert!(world.take(waiter).starts_with("*2\r\n$4\r\nlist\r\n"));
    }
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    assert!(world.call(client, "DATABASE CREATE cache MODE local INDEX 0").contains("isn't empty"));
}

/// Regression: the database was fenced on all nodes just to count its keys, and stayed fenced on a node that
/// was partitioned meanwhile.
#[test]
fn rejected_drop_never_fences_an_available_database() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE d MODE available");
    let inside = connect_to_database(&mut world, 3, "d");
    let first = connect_to_database(&mut world, 1, "d");
    assert_eq!(world.call(first, "SET a 1"), "+OK\r\n");
    for request in ["DATABASE MODE d consistent", "DATABASE DROP d"] {
        assert!(world.call(client, request).contains("isn't empty"), "{request}");
    }
    world.isolate(3);
    assert_eq!(world.call(inside, "SET b 1"), "+OK\r\n");
}

#[test]
fn default_database_numbers_always_exist() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(number(&world.call(client, "DATABASE CREATE cache MODE local INDEX 3")), 3);
    let inside = connect_to_database(&mut world, 1, "3");
    assert_eq!(world.call(inside, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(client, "DATABASE DROP cache FORCE"), "+OK\r\n");
    assert_eq!(world.call(inside, "GET a"), "$-1\r\n", "a new one stands behind the number");
    assert!(world.call(client, "DATABASE INFO 3").contains("consistent"));
    assert!(world.call(client, "DATABASE DROP 3").contains("always there"));
}

#[test]
fn partitioned_node_blocks_the_drop_of_an_available_database() {
    let mut world = World::cluster_with(3, Config { shards: 2, ..config() });
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE d MODE available");
    connect_to_database(&mut world, 3, "d");
    world.isolate(3);
    let reply = world.call(client, "DATABASE DROP d");
    assert!(reply.starts_with("-UNKNOWN ") && reply.contains("node 3"), "{reply}");
    assert!(world.call(client, "DATABASE INFO d").contains("node 3"));
    // The isolated node keeps accepting writes, because it hasn't learned of the drop.
    let alone = connect_to_database(&mut world, 3, "d");
    assert_eq!(world.call(alone, "SET a 1"), "+OK\r\n");
    world.heal();
    world.until_ready();
    world.run_for(Duration::from_secs(2));
    // A drop without FORCE must not lose the write that was made there meanwhile.
    assert!(world.call(client, "DATABASE INFO d").contains("open"));
    assert_eq!(world.call(alone, "GET a"), "$1\r\n1\r\n");
}
