//! The programs that made the recordings. They refuse to replace a file:
//!
//! ```sh
//! OLD_SIHAI_0_4_0=PATH cargo test -p sihai recording:: -- --ignored --test-threads 1 --skip record_log
//! ```
//!
//! They record the release in `RELEASE`, and are run in a checkout of it, because the digests of the log and
//! the Python exports come from the source. Only 0.2.0 has added writes of keys, and has a `log/`.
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
//!   one of its shards, in a snapshot with its undo record;
//! - from 0.2.0, documents, filters, stream producers, and finished and paused jobs, likewise twice; a zone;
//!   raised revisions; a running continuous backup, whose objects are in `running-backup/`; and two
//!   unfinished uploads, one in the log and one in a snapshot;
//! - from 0.3.0, two split shards; indexes, options of databases, and generations and bits in the available
//!   database, likewise twice; and a local database on both engines;
//! - from 0.4.0, cold values, swaps, watches on missing keys, further options of indexes, and a job that has
//!   loaded its library, likewise twice; and a changed election timeout.
//!
//! The backups have the same data, without transactions and uploads. In the continuous one, the names with
//! `log` are only in its log. From 0.3.0, so is the second split.

/// The data in the directories and backups.
mod dataset;
/// The log of new commands.
mod log;

use super::command_line::documented_names;
use super::contents::contents;
use super::data_directory::{
    CHANGED_ELECTION_TIMEOUT, ENGINES, PASSWORD, PREPARED_AT_BOTH, PREPARED_ONCE, TRANSACTIONS_DATABASE,
    TWICE_LOCAL, UPLOAD_BYTES, UPLOADING, VALUE_CACHE, ZONE, authenticated, engine_clients, uploading_shards,
};
use super::log::StoredGroup;
use super::names::{commands_and_settings, python_exports, reported_names};
use super::{Release, addr_with_password, info_field, succeed};
use crate::common::network::{self, Network};
use crate::common::{Client, Dir, Node, Ports, ok, request, wait_for};
use crate::trouble::backups::files;
use crate::trouble::wait_backed_up;
use base::OrdMap;
use dataset::{LOG, SNAPSHOT};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// The newest release.
const RELEASE: Release = Release::V0_4_0;

/// The catalog stores the absolute path of a continuous backup. This one names no directory of the recording
/// machine, and leads a node that opens the recording to its own working directory.
const CONTINUOUS_BACKUP: &str = "/proc/self/cwd/continuous";
/// Larger files are compressed: they are mostly preallocated space and padding.
const UNCOMPRESSED_BYTES_MAX: usize = 4096;
/// The directory stores its ports, and an engine dials the other's old one when it is opened. No test listens
/// here.
const PORTS: Ports = Ports { client: 9540, peer: 9550, http: 9560 };
/// The groups of the hash tags `{b}`, `{c}`, `{d}` and `{a}` are 1 to 4; their leaders.
const LEADERS: [u32; 4] = [2, 2, 1, 1];
/// The group in which each engine keeps available and local databases.
const LOCAL_GROUP: u32 = 5;
/// Stands for the second engine's local group.
const SECOND_LOCAL_GROUP: u32 = u32::MAX;
/// One shard of each engine is split, just above its hash tag: the parent, the slot and the child.
const SPLITS: [(u32, u16, u32); 2] = [(1, 3301, 6), (3, 11299, 7)];

#[test]
#[ignore = "made names.txt, from the release's binary"]
fn record_names() {
    let (binary, dir) = (RELEASE.binary(), Dir::new("record-names"));
    let mut names = documented_names(&binary);
    names.extend(commands_and_settings(&mut binary.single(&dir).client()));
    names.extend(python_exports());
    let started = Instant::now();
    names.extend(reported_names(&binary, |_| started.elapsed() > Duration::from_secs(20)));
    write_new("names.txt", names.into_iter().map(|name| name + "\n").collect::<String>());
}

#[test]
#[ignore = "made data/, running-backup/ and contents.txt, from the release's binary"]
fn record_data_directory() {
    let dir = Dir::new("record-data");
    let data = dir.at("data");
    let network = Network::default();
    (PORTS.peer..).take(ENGINES.into()).for_each(|port| network.serve(port));
    let mut node = start_with_snapshot_phase(&dir, PORTS, network::HOST);
    let mut clients = engine_clients(&node);
    for (number, client) in (1..).zip(&mut clients) {
        succeed(client, &format!("DATABASE CREATE {TWICE_LOCAL} MODE local"));
        succeed(client, &format!("SELECT {TWICE_LOCAL}"));
        succeed(client, &format!("SET engine {number}"));
    }
    // The meta group is last, because the reports of the backup keep filling its log.
    for group in (0..=LOCAL_GROUP).rev() {
        force_snapshot(&mut clients[0], &data, group, 2000);
    }
    // With short logs, the first pieces of an upload could cause a snapshot before they are applied.
    node.kill();
    let mut node = start(&dir, PORTS, network::HOST, "2mb");
    node.wait_ready();
    wait_for("the full backup that follows a restart", || {
        let objects = files(&dir.path().join("continuous"));
        (objects.iter().filter(|path| path.ends_with("manifest")).count() == 2).then_some(())
    });
    let mut clients = engine_clients(&node);
    let mut before = snapshots(&data);
    dataset::write_local_groups(&mut clients, RELEASE, LOG);
    dataset::write_replicated_groups(&mut clients[0], RELEASE, LOG);
    let contents = contents(&node, RELEASE);

    wait_backed_up(&node);
    leave_writes_unfinished(&node, &network, &data);
    node.kill();
    let after = snapshots(&data);
    before.insert(4, after[&4]);
    assert_eq!(after, before, "the second half is in the log only, except in the shard with the upload");
    println!("{}", RELEASE.binary().run(&["check", "--dir", &data]).out);
    assert_newest_formats_and_uploads(Path::new(&data));
    write_new("contents.txt", contents);
    write_directory("data", Path::new(&data));
    write_directory("running-backup", &dir.path().join("continuous"));
}

#[test]
#[ignore = "made backups/, from the release's binary"]
fn record_backups() {
    let (binary, dir) = (RELEASE.binary(), Dir::new("record-backups"));
    let node = start_with_snapshot_phase(&dir, Ports::for_engines(ENGINES), "127.0.0.1");
    // The log of a backup has no local databases.
    dataset::write_available(&mut engine_clients(&node), RELEASE, LOG);
    dataset::write_replicated_groups(&mut authenticated(node.ports.client), RELEASE, LOG);
    wait_backed_up(&node);
    binary.succeed(&["backup", "stop", &addr_with_password(&node)]);
    binary.succeed(&["backup", "create", &dir.at("full"), &addr_with_password(&node)]);
    write_new("backups/contents.txt", contents(&node, RELEASE));
    for name in ["full", "continuous"] {
        write_directory(&format!("backups/{name}"), &dir.path().join(name));
    }
}

fn start(dir: &Dir, ports: Ports, host: &str, log_bytes_max: &str) -> Node {
    let small = "--shards 4 --engines 2 --segment-bytes 48kb --log-segments-max 99";
    let mut flags =
        vec!["--dir", "data", "--advertise", host, "--zone", ZONE, "--log-bytes-max", log_bytes_max];
    flags.extend(small.split(' ').chain(VALUE_CACHE));
    RELEASE.binary().start_in(dir, ports, &flags)
}

/// A node with the first half of the data, and a continuous backup whose full backup has that half.
fn start_with_snapshot_phase(dir: &Dir, ports: Ports, host: &str) -> Node {
    let (binary, node) = (RELEASE.binary(), start(dir, ports, host, "24kb"));
    wait_for("each engine keeps two shards", || {
        let status = node.status()?;
        let shards = status["groups"].as_array()?.get(1..)?;
        let is_placed = |(shard, leader): (&serde_json::Value, u32)| {
            shard["leader"] == leader && shard["copies"].as_array().is_some_and(|copies| copies.len() == 1)
        };
        (shards.len() == LEADERS.len() && shards.iter().zip(LEADERS).all(is_placed)).then_some(())
    });
    succeed(&mut node.client(), &format!("CONFIG SET requirepass {PASSWORD}"));
    // A restore raises the revisions.
    binary.succeed(&["backup", "create", &dir.at("empty"), &addr_with_password(&node)]);
    binary.succeed(&["restore", &dir.at("empty"), &addr_with_password(&node)]);

    let mut clients = engine_clients(&node);
    dataset::prepare(&mut clients[0], RELEASE);
    dataset::write_local_groups(&mut clients, RELEASE, SNAPSHOT);
    dataset::write_replicated_groups(&mut clients[0], RELEASE, SNAPSHOT);
    dataset::write_large_collections(&mut clients[0]);
    succeed(&mut clients[0], &format!("CONFIG SET election-timeout {CHANGED_ELECTION_TIMEOUT}"));
    wait_for("cold values", || (info_field(&mut clients[1], "value_cache_cold_bytes")? != "0").then_some(()));
    split(&node, SPLITS[0]);
    // No test that opens the recording may find it too old to keep.
    let addr = addr_with_password(&node);
    binary.succeed(&["backup", "start", CONTINUOUS_BACKUP, "--nodes-only", "--keep", "forever", &addr]);
    wait_backed_up(&node);
    split(&node, SPLITS[1]);
    node
}

fn split(node: &Node, (parent, slot, child): (u32, u16, u32)) {
    succeed(&mut authenticated(node.ports.client), &format!("SIHAI SPLIT {parent} AT {slot}"));
    // The local group's id is no shard's.
    wait_for("the split", || (node.status()?["shards"] == child - 1).then_some(()));
}

fn write_new(name: &str, bytes: impl AsRef<[u8]>) {
    let path = RELEASE.recorded(name);
    std::fs::create_dir_all(path.parent().expect("it is in a directory")).expect("it can be made");
    let mut file = std::fs::File::create_new(path).expect("it wasn't recorded yet");
    file.write_all(bytes.as_ref()).expect("it can be written");
}

/// Records a directory, as `copy_directory` reads it.
fn write_directory(name: &str, from: &Path) {
    for entry in std::fs::read_dir(from).expect("it is there") {
        let entry = entry.expect("it can be read");
        let name = format!("{name}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            write_directory(&name, &entry.path());
            continue;
        }
        // Only its size matters, and a node makes a new one.
        if entry.file_name() == "reserve" {
            continue;
        }
        let bytes = std::fs::read(entry.path()).expect("it can be read");
        if bytes.len() <= UNCOMPRESSED_BYTES_MAX {
            write_new(&name, bytes);
        } else {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
            encoder.write_all(&bytes).expect("it is in memory");
            write_new(&format!("{name}.gz"), encoder.finish().expect("it is in memory"));
        }
    }
}

/// Checks the parts of the directory that no client sees.
fn assert_newest_formats_and_uploads(data: &Path) {
    let meta = StoredGroup::read(data, 0);
    let catalog = meta.machine.catalog().expect("it is the meta group");
    assert_eq!(base::codec::Encode::to_bytes(catalog)[0], 11, "the version of the catalog's state");
    for (shard, leader) in (1..).zip(LEADERS) {
        let engine = if leader == 1 { data.to_path_buf() } else { data.join("engine-2") };
        let StoredGroup { header, mut machine, entries } = StoredGroup::read(&engine, shard);
        let child = SPLITS.iter().find(|(parent, ..)| *parent == shard).map(|(.., child)| *child);
        if let Some(mut child) = child.map(|child| StoredGroup::read(&engine, child)) {
            let before = child.machine.memory_bytes();
            assert!(child.machine.keyspace().is_some_and(|keyspace| !keyspace.database_ids().is_empty()));
            child.entries.iter().for_each(|entry| child.machine.replay(entry).expect("it can be decoded"));
            assert!(child.machine.memory_bytes() > before, "the log of shard {shard}'s child adds keys");
        }
        assert_eq!(header[0], 9, "the version of shard {shard}'s snapshot");
        let has_watches = machine.keyspace().is_some_and(|keyspace| keyspace.absent_keys().was_used());
        assert!(has_watches, "shard {shard}'s snapshot has a watch");
        assert!(machine.jobs().all().count() > 0, "shard {shard}'s snapshot has a job");
        assert_eq!(!machine.uploads().is_empty(), shard == 4, "an upload in shard {shard}'s snapshot");
        entries.iter().for_each(|entry| machine.replay(entry).expect("it can be decoded"));
        assert_eq!(!machine.uploads().is_empty(), shard >= 3, "an upload at the end of shard {shard}'s log");
    }
}

/// The log index of each group's newest snapshot.
fn snapshots(data: &str) -> OrdMap<u32, u64> {
    let mut newest = OrdMap::new();
    for (directory, is_second) in [(data.to_string(), false), (format!("{data}/engine-2"), true)] {
        for entry in std::fs::read_dir(directory).expect("it is there") {
            let name = entry.expect("it can be read").file_name().into_string().expect("it is text");
            let ["snapshot", group, index, _] = name.split('-').collect::<Vec<_>>()[..] else { continue };
            let group: u32 = group.parse().expect("it is a number");
            let group = if is_second && group == LOCAL_GROUP { SECOND_LOCAL_GROUP } else { group };
            let known: &mut u64 = newest.entry(group).or_default();
            *known = index.parse::<u64>().expect("it is a number").max(*known);
        }
    }
    newest
}

/// Writes and deletes padding until the group has begun and finished a snapshot.
fn force_snapshot(client: &mut Client, data: &str, group: u32, padding_bytes: usize) {
    let padding = "x".repeat(padding_bytes);
    let tag = ["", "{b}", "{c}", "{d}", "{a}", ""][group as usize];
    succeed(client, if group == LOCAL_GROUP { "SELECT carts" } else { "SELECT 9" });
    let groups: &[u32] = if group == LOCAL_GROUP { &[LOCAL_GROUP, SECOND_LOCAL_GROUP] } else { &[group] };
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
/// one's prepare never reaches the second. The second one's uploads stop after their first pieces.
fn leave_writes_unfinished(node: &Node, network: &Network, data: &str) {
    let mut gateways = engine_clients(node);
    let mut observers = engine_clients(node);
    for client in &mut gateways {
        succeed(client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    }
    for key in PREPARED_AT_BOTH.iter().chain(&PREPARED_ONCE) {
        assert_eq!(gateways[0].call(&["SET", key, "old"]), ok());
    }
    let mut padder = authenticated(node.ports.client);
    let mut uploaders = UPLOADING.map(|key| (key, authenticated(node.ports.client + 1)));
    for (_, uploader) in &mut uploaders {
        succeed(uploader, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    }
    network.mute(1);
    for (gateway, [first, second]) in gateways.iter_mut().zip([PREPARED_ONCE, PREPARED_AT_BOTH]) {
        gateway.send(&request(&["MSET", first, "new", second, "new"])).expect("it is open");
    }
    let mut prepared = || -> Vec<String> {
        observers.iter_mut().filter_map(|client| info_field(client, "transactions_prepared")).collect()
    };
    wait_for("three prepares", || (prepared() == ["2", "1"]).then_some(()));
    for (key, uploader) in &mut uploaders {
        uploader.send(&request(&["SET", key, &"u".repeat(UPLOAD_BYTES)])).expect("it is open");
    }
    wait_for("two uploads", || (uploading_shards(node)? == 2).then_some(()));
    // Or it would discard them when it gives up.
    network.mute(2);
    // A shard with an upload takes no snapshot until its log is twice as long.
    force_snapshot(&mut padder, data, 4, UPLOAD_BYTES / 2);
    // Wait for the periodic sync of `appendfsync everysec`, too.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(prepared(), ["2", "1"], "no outcome was logged");
}
