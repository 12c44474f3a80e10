//! A data directory that 0.1.0 wrote opens without loss. `recording` describes its contents.

use super::{Binary, call, elements, info_field, recorded, render, succeed, text, texts};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, bulk, error_code, ok, wait_for};
use resp::Frame;
use std::path::Path;

pub const PASSWORD: &str = "password-of-0.1.0";
pub const ENGINES: u16 = 2;
/// Holds the keys of the undecided transactions, which `contents` leaves out.
pub const TRANSACTIONS_DATABASE: &str = "7";
/// Prepared on both shards, so it is committed.
pub const PREPARED_AT_BOTH: [&str; 2] = ["{b}committed", "{d}committed"];
/// Prepared on the second key's shard only, so it is undone.
pub const PREPARED_ONCE: [&str; 2] = ["{c}aborted", "{a}aborted"];
/// Settings of the whole cluster that were changed, with their values.
pub const SETTINGS: [(&str, &str); 6] = [
    ("maxmemory", "1073741824"),
    ("maxmemory-policy", "volatile-ttl"),
    ("notify-keyspace-events", "xE"),
    ("hash-max-listpack-entries", "64"),
    ("appendfsync", "everysec"),
    ("maxmemory-samples", "7"),
];
/// Loaded with SCRIPT LOAD.
pub const SCRIPT: &str = "return 'a script of 0.1.0'";
const SCRIPT_SHA1: &str = "4ad389dc3307b1215d0fede626d6c9ebcbefd13b";

#[test]
fn a_data_directory_of_0_1_0_opens_without_loss() {
    let (binary, dir) = (Binary::current(), Dir::new("old-data"));
    let data = dir.at("data");
    copy_directory(&recorded("data"), Path::new(&data));
    let expected = std::fs::read_to_string(recorded("contents.txt")).expect("it is checked in");
    let check = || {
        let output = binary.run(&["check", "--dir", &data]);
        assert_eq!(output.code, Some(0), "{}{}", output.out, output.err);
    };
    check();

    let mut node = open(&binary, &data);
    assert_contents(&node, &expected);
    // Had an outcome been in the directory, there would have been nothing to recover.
    let recoveries = engine_clients(&node).into_iter().map(|mut client| {
        let count = info_field(&mut client, "transactions_recoveries").expect("INFO has it");
        count.parse::<u32>().expect("it is a number")
    });
    assert!(recoveries.sum::<u32>() >= 2, "both transactions were undecided");
    let mut client = authenticated(node.ports.client);
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    succeed(&mut client, "MSET {a}new 1 {b}new 2");
    node.kill();

    // Now with what this release has written to it.
    let mut node = open(&binary, &data);
    assert_contents(&node, &expected);
    let mut client = authenticated(node.ports.client);
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    assert_eq!(texts(&call(&mut client, "MGET {a}new {b}new")), ["1", "2"]);
    assert!(node.terminate().success());
    check();
}

#[test]
fn a_data_directory_of_0_1_0_is_recovered_without_loss() {
    let (binary, dir) = (Binary::current(), Dir::new("old-recovered"));
    let data = dir.at("data");
    copy_directory(&recorded("data"), Path::new(&data));
    let output = binary.run(&["recover", "--dir", &data, "--accept-data-loss"]);
    assert_eq!(output.code, Some(0), "{}{}", output.out, output.err);
    assert!(output.out.contains("1 are committed and 1 rolled back"), "{}", output.out);

    let flags = [&["--dir", &data, "--engines", "2"][..], &Timing::SlowElections.flags()].concat();
    let mut node = binary.start(Ports::for_engines(ENGINES), &flags);
    node.wait_ready();
    assert_contents(&node, &std::fs::read_to_string(recorded("contents.txt")).expect("it is checked in"));
}

fn open(binary: &Binary, data: &str) -> Node {
    let flags = [&["--dir", data, "--segment-bytes", "1mb"][..], &Timing::SlowElections.flags()].concat();
    let mut node = binary.start(Ports::for_engines(ENGINES), &flags);
    node.wait_ready();
    node
}

fn assert_contents(node: &Node, expected: &str) {
    let found = contents(node);
    for (number, (found, expected)) in (1..).zip(found.lines().zip(expected.lines())) {
        assert_eq!(found, expected, "line {number} of contents.txt");
    }
    assert_eq!(found.lines().count(), expected.lines().count());

    let mut client = authenticated(node.ports.client);
    for (name, value) in SETTINGS {
        assert_eq!(texts(&client.call(&["CONFIG", "GET", name])), [name, value]);
    }
    assert_eq!(client.call(&["EVALSHA", SCRIPT_SHA1, "0"]), bulk("a script of 0.1.0"));
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    for (keys, value) in [(PREPARED_AT_BOTH, "new"), (PREPARED_ONCE, "old")] {
        assert_eq!(texts(&client.call(&["MGET", keys[0], keys[1]])), [value, value], "{keys:?}");
    }

    let mut client = node.client();
    assert_eq!(error_code(&call(&mut client, "GET key")).as_deref(), Some("NOAUTH"));
    for phase in ["snapshot", "log"] {
        succeed(&mut client, &format!("AUTH reader-{phase} secret-{phase}"));
        assert_eq!(call(&mut client, &format!("GET {phase}:spread:0")), bulk("0"));
        assert_eq!(error_code(&call(&mut client, "GET other")).as_deref(), Some("NOPERM"));
    }
}

/// A client of a node that has finished loading.
pub fn authenticated(port: u16) -> Client {
    let mut client = Client::connect(port);
    wait_for("it has loaded", || (client.call(&["AUTH", PASSWORD]) == ok()).then_some(()));
    wait_for("it serves", || matches!(call(&mut client, "DBSIZE"), Frame::Integer(_)).then_some(()));
    client
}

pub fn engine_clients(node: &Node) -> Vec<Client> {
    (node.ports.client..).take(ENGINES.into()).map(authenticated).collect()
}

/// All databases, keys, users and functions: a command and its reply on each line.
pub fn contents(node: &Node) -> String {
    let mut clients = engine_clients(node);
    let mut transcript = Transcript { client: &mut clients[0], text: String::new() };
    transcript.add("ACL LIST");
    for phase in ["snapshot", "log"] {
        transcript.add(&format!("FCALL greet_{phase} 0 reader"));
    }
    let status = node.status().expect("it is served");
    for database in status["databases"].as_array().expect("it has databases") {
        let (index, name, mode) = (database["index"].to_string(), &database["name"], &database["mode"]);
        if index != TRANSACTIONS_DATABASE {
            transcript.text += &format!("database {index}: {name}, {mode}\n");
            transcript.add_database(&index);
        }
    }
    // Each engine has its own replica of an available database.
    let text = transcript.text + "the second engine\n";
    let mut transcript = Transcript { client: &mut clients[1], text };
    transcript.add_database("carts");
    transcript.text
}

struct Transcript<'a> {
    client: &'a mut Client,
    text: String,
}

impl Transcript<'_> {
    fn add(&mut self, command: &str) {
        self.text += &format!("{command} -> {}\n", render(&succeed(self.client, command)));
    }

    /// For replies in no defined order, whose entries are `width` elements each.
    fn add_sorted(&mut self, command: &str, width: usize) {
        let reply = succeed(self.client, command);
        let entry = |entry: &[Frame]| entry.iter().map(render).collect::<Vec<_>>().join(": ");
        let mut entries: Vec<String> = elements(&reply).chunks(width).map(entry).collect();
        entries.sort();
        self.text += &format!("{command} -> {{{}}}\n", entries.join(", "));
    }

    fn add_database(&mut self, database: &str) {
        succeed(self.client, &format!("SELECT {database}"));
        let keys = wait_for("the initial sync", || {
            Some(call(self.client, "KEYS *")).filter(|reply| error_code(reply).as_deref() != Some("LOADING"))
        });
        let mut keys = texts(&keys);
        keys.sort();
        keys.iter().for_each(|key| self.add_key(key));
    }

    fn add_key(&mut self, key: &str) {
        match text(&self.client.call(&["TYPE", key])).as_str() {
            "string" => self.add(&format!("GET {key}")),
            "list" => self.add(&format!("LRANGE {key} 0 -1")),
            "set" => self.add_sorted(&format!("SMEMBERS {key}"), 1),
            "zset" => self.add(&format!("ZRANGE {key} 0 -1 WITHSCORES")),
            "hash" => self.add_sorted(&format!("HGETALL {key}"), 2),
            "stream" => self.add_stream(key),
            other => panic!("{key} is of the type {other}"),
        }
        if self.client.call(&["PEXPIRETIME", key]) != Frame::Integer(-1) {
            self.add(&format!("PEXPIRETIME {key}"));
        }
        if key.ends_with(":hash-with-ttls") {
            self.add(&format!("HPEXPIRETIME {key} FIELDS 2 expiring lasting"));
        }
    }

    fn add_stream(&mut self, key: &str) {
        self.add(&format!("XRANGE {key} - +"));
        let groups = succeed(self.client, &format!("XINFO GROUPS {key}"));
        let stream = succeed(self.client, &format!("XINFO STREAM {key}"));
        self.add_fields(&stream, &["last-generated-id", "max-deleted-entry-id", "entries-added"]);
        for group in elements(&groups) {
            self.add_fields(group, &["name", "consumers", "last-delivered-id", "entries-read"]);
            self.add(&format!("XPENDING {key} {}", text(&elements(group)[1])));
        }
    }

    /// Only these fields of a reply, to which a later release may add others.
    fn add_fields(&mut self, reply: &Frame, names: &[&str]) {
        for pair in elements(reply).chunks(2).filter(|pair| names.contains(&text(&pair[0]).as_str())) {
            self.text += &format!("  {}: {}\n", text(&pair[0]), render(&pair[1]));
        }
    }
}

pub fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("it can be made");
    for entry in std::fs::read_dir(from).expect("it is there") {
        let from = entry.expect("it can be read").path();
        let to = to.join(from.file_name().expect("it has a name"));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            // Not `fs::copy`, which would keep the permissions of a read-only checkout.
            std::fs::write(to, std::fs::read(from).expect("it can be read")).expect("it can be written");
        }
    }
}
