//! The programs that made the files in `0.1.0/`. They refuse to replace a file:
//!
//! ```sh
//! OLD_SIHAI=PATH cargo test -p sihai --test compatibility -- --ignored recording
//! ```
//!
//! The data directory is that of one process with two engines. Engines are members with shards of their own,
//! so a transaction over both has two phases, and yet one directory holds the whole cluster. It has:
//!
//! - every type, with TTLs in the year 2100, in a consistent and a local database, and the types that an
//!   available database has, written at both engines;
//! - users, functions, a script, settings and a dropped database;
//! - all of that once in snapshots (names with `snapshot`) and once in the log behind them (names with
//!   `log`);
//! - two transactions without an outcome: one prepared on both its shards, in the log, and one prepared on
//!   one of its shards, in a snapshot with its undo record.

use super::command_line::documented_names;
use super::data_directory::{
    ENGINES, PASSWORD, PREPARED_AT_BOTH, PREPARED_ONCE, SCRIPT, SETTINGS, TRANSACTIONS_DATABASE,
    authenticated, contents, copy_directory, engine_clients,
};
use super::names::{commands_and_settings, reported_names};
use super::{Binary, call, info_field, recorded, succeed};
use crate::common::network::{self, Network};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, ok, request, wait_for};
use resp::Frame;
use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

/// The directory stores its ports, and an engine dials the other's old one when it is opened. No test listens
/// here.
const PORTS: Ports = Ports { client: 9540, peer: 9550, http: 9560 };
/// The groups of the hash tags `{b}`, `{c}`, `{d}` and `{a}` are 1 to 4; their leaders.
const LEADERS: [u32; 4] = [2, 2, 1, 1];
/// The group in which each engine keeps available and local databases.
const LOCAL_GROUP: u32 = 5;

/// Commands for a database of any mode; `@` stands for the prefix of the keys.
const ANY_MODE: [&str; 15] = [
    "SET @:string héllo",
    "SET @:string-with-ttl value PXAT 4102444800001",
    "INCRBY @:counter 41",
    "INCR @:counter",
    "SET @:deleted value",
    "DEL @:deleted",
    "SADD @:set a b c removed",
    "SREM @:set removed",
    "SADD @:set-of-integers 1 -2 3000000000",
    "PEXPIREAT @:set-of-integers 4102444800002",
    "HSET @:hash field value other 1 removed 1",
    "HDEL @:hash removed",
    "HINCRBY @:hash visits 3",
    "ZADD @:zset 1.5 a -inf b 1e100 c",
    "PFADD @:hyperloglog a b c",
];

/// Commands that an available database rejects.
const NOT_AVAILABLE: [&str; 20] = [
    "SETBIT @:bitmap 77 1",
    "INCRBYFLOAT @:float 0.25",
    "RPUSH @:list first a b c",
    "LPOP @:list",
    "HSET @:hash-with-ttls expiring 1 lasting 2",
    "HPEXPIREAT @:hash-with-ttls 4102444800003 FIELDS 1 expiring",
    "GEOADD @:geo 116.39 39.91 beijing 13.40 52.52 berlin",
    "XADD @:stream 1-1 field one",
    "XADD @:stream 2-1 field two other 2",
    "XADD @:stream 3-1 field three",
    "XADD @:stream 4-1 field four",
    "XGROUP CREATE @:stream workers 0",
    "XREADGROUP GROUP workers ann COUNT 3 STREAMS @:stream >",
    "XACK @:stream workers 1-1",
    "XCLAIM @:stream workers bob 0 3-1",
    "XDEL @:stream 4-1",
    "SADD @:popped a b c d",
    "SPOP @:popped",
    "COPY @:hash @:copied",
    "EVAL redis.call('SET',KEYS[1],'by-a-script') 1 @:scripted",
];

#[test]
#[ignore = "made 0.1.0/names.txt"]
fn record_names() {
    let (binary, dir) = (Binary::old(), Dir::new("record-names"));
    let mut names = documented_names(&binary);
    names.extend(commands_and_settings(&mut binary.single(&dir).client()));
    let started = Instant::now();
    names.extend(reported_names(&binary, |_| started.elapsed() > Duration::from_secs(20)));
    write_new("names.txt", &names.into_iter().map(|name| name + "\n").collect::<String>());
}

#[test]
#[ignore = "made 0.1.0/data and 0.1.0/contents.txt"]
fn record_data_directory() {
    let (binary, dir) = (Binary::old(), Dir::new("record-data"));
    let network = Network::default();
    (PORTS.peer..).take(ENGINES.into()).for_each(|port| network.serve(port));
    let data = dir.at("data");
    let small = "--shards 4 --engines 2 --segment-bytes 48kb --log-bytes-max 12kb --log-segments-max 99";
    let mut flags = vec!["--dir", &data, "--advertise", network::HOST];
    flags.extend(small.split(' ').chain(Timing::SlowElections.flags()));
    let mut node = binary.start(PORTS, &flags);
    wait_for("each engine keeps two shards", || {
        let status = node.status()?;
        let shards = status["groups"].as_array()?.get(1..)?;
        let is_placed = |(shard, leader): (&serde_json::Value, u32)| {
            shard["leader"] == leader && shard["copies"].as_array().is_some_and(|copies| copies.len() == 1)
        };
        (shards.len() == LEADERS.len() && shards.iter().zip(LEADERS).all(is_placed)).then_some(())
    });
    succeed(&mut node.client(), &format!("CONFIG SET requirepass {PASSWORD}"));
    let mut clients = engine_clients(&node);
    for command in [
        "DATABASE CREATE dropped MODE consistent",
        "DATABASE CREATE carts MODE available",
        "DATABASE CREATE cache MODE local",
        "DATABASE CREATE orders MODE consistent INDEX 40",
        "SELECT dropped",
        "SET key value",
        "SELECT 0",
        "DATABASE DROP dropped FORCE",
    ] {
        succeed(&mut clients[0], command);
    }
    assert!(clients[0].call(&["SCRIPT", "LOAD", SCRIPT]).error().is_none());

    write_everything(&mut clients, "snapshot", "{b}", &SETTINGS[..3]);
    write_large_collections(&mut clients[0]);
    for group in 0..=LOCAL_GROUP {
        force_snapshot(&mut clients[0], &data, group);
    }
    let before = snapshots(&data);
    write_everything(&mut clients, "log", "{d}", &SETTINGS[3..]);
    write_new("contents.txt", &contents(&node));
    assert_eq!(snapshots(&data), before, "the second half is in the log only");

    leave_transactions_undecided(&node, &network, &data);
    node.kill();
    println!("{}", binary.run(&["check", "--dir", &data]).out);
    copy_directory(data.as_ref(), &recorded("data"));
}

fn write_new(name: &str, text: &str) {
    let mut file = std::fs::File::create_new(recorded(name)).expect("it wasn't recorded yet");
    file.write_all(text.as_bytes()).expect("it can be written");
}

fn write_everything(clients: &mut [Client], phase: &str, tag: &str, settings: &[(&str, &str)]) {
    let run = |client: &mut Client, prefix: &str, commands: &[&str]| {
        commands.iter().for_each(|command| _ = succeed(client, &command.replace('@', prefix)));
    };
    let prefix = format!("{tag}{phase}");
    for client in clients.iter_mut() {
        succeed(client, "SELECT carts");
        wait_for("the initial sync", || matches!(call(client, "DBSIZE"), Frame::Integer(_)).then_some(()));
        run(client, &prefix, &ANY_MODE);
    }
    wait_for("both engines have both counts", || {
        let counter = format!("GET {prefix}:counter");
        let hash = format!("HGET {prefix}:hash visits");
        let has_all = |client: &mut Client| {
            call(client, &counter).as_bytes() == Some(b"84") && call(client, &hash).as_bytes() == Some(b"6")
        };
        clients.iter_mut().all(has_all).then_some(())
    });
    let client = &mut clients[0];
    for database in ["cache", "0"] {
        succeed(client, &format!("SELECT {database}"));
        run(client, &prefix, &ANY_MODE);
        run(client, &prefix, &NOT_AVAILABLE);
    }
    // Transactions over several shards, and other databases.
    run(client, phase, &["MSET @:spread:0 0 @:spread:1 1 @:spread:2 2 @:spread:3 3", "SET {a}@ moves"]);
    run(client, phase, &["RENAME {a}@ {c}@", "SELECT orders", "SET @ 40", "SELECT 3", "SET @ 3"]);
    run(client, phase, &["ACL SETUSER reader-@ on >secret-@ ~@:* &news +get"]);
    let library = format!(
        "#!lua name=library_{phase}\n\
         redis.register_function('greet_{phase}', function(keys, args) return '{phase} greets ' .. args[1] end)"
    );
    assert!(client.call(&["FUNCTION", "LOAD", &library]).error().is_none());
    for (name, value) in settings {
        assert_eq!(client.call(&["CONFIG", "SET", name, value]), ok());
    }
}

/// Collections beyond the compact encodings.
fn write_large_collections(client: &mut Client) {
    succeed(client, "SELECT 0");
    let singles: String = (0..600).map(|number| format!(" m{number}")).collect();
    let pairs: String = (0..600).map(|number| format!(" {number} m{number}")).collect();
    for (command, arguments) in [("RPUSH", &singles), ("SADD", &singles), ("HSET", &pairs), ("ZADD", &pairs)]
    {
        succeed(client, &format!("{command} {{c}}snapshot:large-{}{arguments}", command.to_lowercase()));
    }
}

/// The log index of each group's newest snapshot. The second engine's local group is numbered one higher.
fn snapshots(data: &str) -> BTreeMap<u32, u64> {
    let mut newest = BTreeMap::new();
    for (directory, is_second) in [(data.to_string(), false), (format!("{data}/engine-2"), true)] {
        for entry in std::fs::read_dir(directory).expect("it is there") {
            let name = entry.expect("it can be read").file_name().into_string().expect("it is text");
            let ["snapshot", group, index, _] = name.split('-').collect::<Vec<_>>()[..] else { continue };
            let group: u32 = group.parse().expect("it is a number");
            let group = group + u32::from(is_second && group == LOCAL_GROUP);
            let known: &mut u64 = newest.entry(group).or_default();
            *known = index.parse::<u64>().expect("it is a number").max(*known);
        }
    }
    newest
}

/// Writes and deletes padding until the group has begun and finished a snapshot.
fn force_snapshot(client: &mut Client, data: &str, group: u32) {
    let padding = "x".repeat(2000);
    let tag = ["", "{b}", "{c}", "{d}", "{a}", ""][group as usize];
    succeed(client, if group == LOCAL_GROUP { "SELECT carts" } else { "SELECT 9" });
    let groups: &[u32] = if group == LOCAL_GROUP { &[LOCAL_GROUP, LOCAL_GROUP + 1] } else { &[group] };
    // A snapshot caused by earlier writes may be in progress, and lack the last of them.
    std::thread::sleep(Duration::from_secs(1));
    let before = snapshots(data);
    wait_for("a snapshot", || {
        if group == 0 {
            succeed(client, &format!("ACL SETUSER padding ~{padding}"));
            succeed(client, "ACL DELUSER padding");
        } else {
            succeed(client, &format!("SET {tag}padding {padding}"));
            std::thread::sleep(Duration::from_millis(100));
            succeed(client, &format!("DEL {tag}padding"));
        }
        std::thread::sleep(Duration::from_millis(200));
        let now = snapshots(data);
        groups.iter().all(|group| now[group] > before[group]).then_some(())
    });
}

/// With the first engine muted, the second one's prepare is logged by both and never confirmed, and the first
/// one's prepare never reaches the second.
fn leave_transactions_undecided(node: &Node, network: &Network, data: &str) {
    let mut gateways = engine_clients(node);
    let mut observers = engine_clients(node);
    for client in &mut gateways {
        succeed(client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    }
    for key in PREPARED_AT_BOTH.iter().chain(&PREPARED_ONCE) {
        assert_eq!(gateways[0].call(&["SET", key, "old"]), ok());
    }
    let mut padder = authenticated(node.ports.client);
    network.mute(1);
    for (gateway, [first, second]) in gateways.iter_mut().zip([PREPARED_ONCE, PREPARED_AT_BOTH]) {
        gateway.send(&request(&["MSET", first, "new", second, "new"])).expect("it is open");
    }
    let mut prepared = || -> Vec<String> {
        observers.iter_mut().filter_map(|client| info_field(client, "transactions_prepared")).collect()
    };
    wait_for("three prepares", || (prepared() == ["2", "1"]).then_some(()));
    force_snapshot(&mut padder, data, 4);
    // Wait for the periodic sync of `appendfsync everysec`, too.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(prepared(), ["2", "1"], "no outcome was logged");
}
