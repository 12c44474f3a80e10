//! `sihai recover` and `sihai export --dir`, on the directories that real nodes leave behind.

use super::wait_replicated;
use crate::common::eventually;
use crate::common::timing::Timing;
use crate::common::{
    Client, Dir, Node, Ports, RunOutput, bulk, cluster_with, exclusive, ok, run, run_command, sihai,
    wait_for, wait_voters,
};
use base::{OrdMap, OrdSet};
use keyspace::rdb::file::{Item, Reader};
use resp::Frame;
use std::fs;
use std::path::{Path, PathBuf};

const LIBRARY: &str = "#!lua name=kept\nredis.register_function('seven', function() return 7 end)";

/// Every file below a directory, with its checksum.
fn checksums(dir: &Path) -> OrdMap<PathBuf, u32> {
    let of_entry = |path: PathBuf| match path.is_dir() {
        true => checksums(&path),
        false => [(path.clone(), storage::crc32c(&fs::read(path).expect("it can be read")))].into(),
    };
    fs::read_dir(dir)
        .expect("it exists")
        .flat_map(|entry| of_entry(entry.expect("it exists").path()))
        .collect()
}

/// The keys of an RDB file, each as `DATABASE KEY`.
pub(super) fn exported_keys(path: &str) -> OrdSet<String> {
    let (mut reader, mut keys) = (Reader::new(), OrdSet::new());
    reader.feed(&fs::read(path).expect("it was written"));
    reader.finish();
    while let Some(item) = reader.next_item().expect("the file is valid") {
        if let Item::Key(key) = item {
            keys.insert(format!("{} {}", key.database, key.key.escape_ascii()));
        }
    }
    keys
}

/// Asserts a command's exit status and a part of its output.
#[track_caller]
pub(super) fn expect(output: RunOutput, code: i32, part: &str) {
    let text = output.out + &output.err;
    assert!(
        output.code == Some(code) && text.contains(part),
        "{:?}, and no {part:?} in\n{text}",
        output.code
    );
}

/// Sends commands that must succeed, and returns the last reply.
#[track_caller]
pub(super) fn succeed(client: &mut Client, commands: &[&str]) -> Frame {
    let replies = commands.iter().map(|command| {
        let reply = client.call(&command.split(' ').collect::<Vec<_>>());
        assert!(reply.error().is_none(), "{command}: {:?}", reply.error());
        reply
    });
    replies.collect::<Vec<_>>().pop().expect("there is a command")
}

pub(super) fn start(ports: Ports, flags: &[&str]) -> Node {
    let mut node = Timing::SlowElections.start(ports, &[flags, &["--segment-bytes", "1mb"]].concat());
    node.wait_ready();
    node
}

pub(super) fn small_cluster(dir: &Dir, count: usize) -> Vec<Node> {
    let flags = [&Timing::SlowElections.flags()[..], &["--shards", "4", "--segment-bytes", "1mb"]].concat();
    cluster_with(dir, count, &flags, |_| {})
}

#[test]
fn last_of_three_becomes_a_cluster_that_new_nodes_join_and_old_ones_cannot() {
    let (_exclusive, dir) = (exclusive(), Dir::new("recover-majority"));
    let mut nodes = small_cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let mut client = nodes[1].client();
    succeed(&mut nodes[2].client(), &["DATABASE CREATE theirs MODE local INDEX 22"]);
    assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]), bulk("kept"));
    succeed(&mut client, &["ACL SETUSER ann on >secret +@all ~*", "CONFIG SET maxmemory-samples 7"]);
    succeed(
        &mut client,
        &["DATABASE CREATE carts MODE available INDEX 20", "DATABASE CREATE own MODE local INDEX 21"],
    );
    succeed(&mut client, &["SELECT own", "SET here 1", "SELECT 0", "MSET a 1 b 2 c 3"]);
    wait_for("the initial sync", || {
        succeed(&mut client, &["SELECT carts"]);
        client.call(&["INCRBY", "items", "5"]).error().is_none().then_some(())
    });
    wait_replicated(&nodes.iter().collect::<Vec<_>>());
    let data = dir.at("1");
    expect(run(&["recover", "--dir", &data, "--accept-data-loss"]), 1, "is in use by another process");
    nodes.iter_mut().for_each(Node::kill);

    let (before, file) = (checksums(Path::new(&data)), dir.at("dump.rdb"));
    expect(run(&["recover", "--dir", &data]), 0, "('theirs') are lost: it was local to node 3");
    expect(run(&["export", "--dir", &data, &file]), 3, "it was local to node 3");
    assert_eq!(Vec::from_iter(exported_keys(&file)), ["0 a", "0 b", "0 c", "20 items", "21 here"]);
    assert_eq!(checksums(Path::new(&data)), before);
    expect(run(&["recover", "--dir", &data, "--accept-data-loss"]), 0, "This is node 4 of the new cluster");
    expect(run(&["check", "--dir", &dir.at("1/before-recovery")]), 0, "node 2 of cluster");

    let recovered = start(nodes[1].ports, &["--dir", &data]);
    let mut client = recovered.client();
    assert_eq!(succeed(&mut client, &["AUTH ann secret", "FCALL seven 0"]), Frame::Integer(7));
    assert_eq!(succeed(&mut client, &["CONFIG GET maxmemory-samples"]).elements().unwrap()[1], bulk("7"));
    assert!(matches!(
        succeed(&mut client, &["SET a 4", "OBJECT REVISION a"]),
        Frame::Integer(0x100_0000_0000..)
    ));
    assert_eq!(succeed(&mut client, &["SELECT own", "GET here"]), bulk("1"));

    let target = format!("127.0.0.1:{}", recovered.ports.peer);
    let joined = [(nodes[0].ports, "new-1"), (Ports::free(), "new-2")]
        .map(|(ports, name)| start(ports, &["--dir", &dir.at(name), "--join", &target]));
    wait_voters(&joined[1], 3);
    assert_eq!(eventually(&joined[1], &["MGET", "a", "b"]), Frame::Array(vec![bulk("4"), bulk("2")]));
    wait_for("the available database is on a new node", || {
        let mut client = joined[1].client();
        assert_eq!(client.call(&["SELECT", "carts"]), ok());
        (client.call(&["GET", "items"]) == bulk("5")).then_some(())
    });

    // Both the recovered node and one that has joined it at an old address explain their refusal.
    let old = Node::start(nodes[2].ports, &["--dir", &dir.at("2")]);
    for node in [&recovered, &joined[0]] {
        let refusal = format!("{}: it refuses: cluster", node.ports.peer);
        old.wait_log(&refusal);
        node.wait_log("was replaced by `sihai recover`");
    }
    old.wait_log("start it with an empty directory and --join");
}

#[test]
#[ignore = "second tier"]
fn recovered_node_keeps_its_address_even_if_it_is_empty() {
    let (_exclusive, dir) = (exclusive(), Dir::new("recover-empty"));
    let mut nodes = small_cluster(&dir, 2);
    wait_replicated(&nodes.iter().collect::<Vec<_>>());
    nodes[1].kill();
    expect(run(&["recover", "--dir", &dir.at("1"), "--accept-data-loss"]), 0, "This is node 3");
    let recovered = start(nodes[1].ports, &["--dir", &dir.at("1")]);
    nodes[0].wait_log("was replaced by `sihai recover`");
    assert_eq!(eventually(&recovered, &["SET", "new", "1"]), ok());
    assert_eq!(recovered.status().expect("it answers")["node"], 3);

    drop((nodes, recovered));
    let [old, new] = [dir.at("0"), dir.at("1")];
    expect(run(&["recover", "--dir", &old, "--survivor", &new]), 1, "give only directories of one cluster");
    expect(
        run(&["recover", "--dir", &old, "--dir", &dir.at("1/before-recovery")]),
        1,
        "--survivor each other",
    );
}

#[test]
fn single_node_loses_only_its_corrupt_record() {
    let dir = Dir::new("recover-corrupt");
    let (data, file) = (dir.at("0"), dir.at("dump.rdb"));
    let mut node = small_cluster(&dir, 1).remove(0);
    let mut client = node.client();
    for number in 0..40 {
        succeed(&mut client, &[&format!("SET key-{number} value-{number}.")]);
    }
    assert!(node.terminate().success());
    let with_variable = run_command(
        sihai(&["export", &file, "--addr", &format!("127.0.0.1:{}", node.ports.client)])
            .env("SIHAI_DIR", &data),
    );
    expect(with_variable, 1, &node.ports.client.to_string());
    expect(run(&["export", "--dir", &data, &file]), 0, "40 keys are in");

    let mut flipped = 0;
    for path in checksums(Path::new(&data)).into_keys() {
        let mut bytes = fs::read(&path).expect("it can be read");
        if let Some(at) = bytes.windows(8).position(|window| window == b"value-5.") {
            (bytes[at], flipped) = (b'V', flipped + 1);
            fs::write(path, bytes).expect("it can be written");
        }
    }
    assert_eq!(flipped, 1);
    // An operator learns of the damage from a start, which begins a new segment.
    let mut damaged = Node::start(node.ports, &["--dir", &data, "--segment-bytes", "1mb"]);
    damaged.wait_log("run `sihai recover --dir DIR`");
    damaged.kill();

    expect(
        run(&["export", "--dir", &data, "--overwrite", &file]),
        3,
        "is unreadable, and those writes are lost",
    );
    let all_but_one: OrdSet<String> = (0..40).filter(|at| *at != 5).map(|at| format!("0 key-{at}")).collect();
    assert_eq!(exported_keys(&file), all_but_one);
    expect(run(&["recover", "--dir", &data, "--stop-at-corruption"]), 0, "all writes after entry");
    expect(run(&["recover", "--dir", &data, "--accept-data-loss"]), 0, "DAMAGED");
    let node = start(node.ports, &["--dir", &data]);
    assert_eq!(node.client().call(&["DBSIZE"]), Frame::Integer(39));
    assert_eq!(node.client().call(&["SET", "key-5", "again"]), ok());
}

#[test]
#[ignore = "second tier"]
fn engines_and_mirrors_are_recovered_together() {
    let (_exclusive, dir) = (exclusive(), Dir::new("recover-engines"));
    let (mirrors, ports) = (format!("{},{}", dir.at("one"), dir.at("other")), Ports::for_engines(2));
    let mut node = start(ports, &["--dir", &mirrors, "--engines", "2", "--shards", "4"]);
    wait_for("the second engine has a local database", || {
        let mut second = Client::try_connect(ports.client + 1).ok()?;
        second.call(&["DATABASE", "CREATE", "own", "MODE", "local"]).error().is_none().then_some(())
    });
    succeed(
        &mut Client::connect(ports.client + 1),
        &["MSET a 1 b 2 c 3 d 4", "SELECT own", "RPUSH list x y"],
    );
    node.kill();

    expect(
        run(&["recover", "--dir", &mirrors, "--accept-data-loss"]),
        0,
        "which was local to node 2 (1 key)",
    );
    fs::create_dir(dir.at("one/recovery-installing")).expect("it can be written");
    expect(
        run_command(sihai(&["serve", "--dir", &mirrors]).args(ports.flags())),
        1,
        "a recovery was interrupted",
    );
    expect(run(&["recover", "--dir", &mirrors, "--accept-data-loss"]), 0, "finishing it");
    expect(run(&["check", "--dir", &mirrors]), 0, "node 3 of cluster");
    let node = start(ports, &["--dir", &mirrors]);
    assert_eq!(node.client().call(&["DBSIZE"]), Frame::Integer(4));
    assert_eq!(succeed(&mut node.client(), &["SELECT own", "LLEN list"]), Frame::Integer(2));
}
