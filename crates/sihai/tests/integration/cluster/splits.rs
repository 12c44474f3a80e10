//! Splits beside work that takes real time.

use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, ok, request, run, serve_with_defaults, wait_for, wait_voters};
use crate::trouble::backups::{addr, ask, expect};
use crate::trouble::wait_backed_up;
use std::io::{BufRead, BufReader, Read};

/// Calls `meanwhile` while a split of the only shard waits for an export from this node, and finishes both.
fn split_during_export(node: &Node, meanwhile: impl FnOnce()) {
    let (mut client, mut exporter, value) = (node.client(), node.client(), "v".repeat(100_000));
    (0..300).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), ok()));
    assert_eq!(exporter.call(&["REPLCONF", "rdb-only", "1"]), ok());
    // A file with its length in front is made at once.
    assert_eq!(exporter.call(&["REPLCONF", "capa", "eof"]), ok());
    exporter.send(&request(&["SYNC"])).unwrap();
    let mut file = BufReader::new(exporter.stream());
    let header = file.by_ref().lines().map(Result::unwrap).find(|line| !line.is_empty()).unwrap();
    let end = header.strip_prefix("$EOF:").expect("it is the mark at the file's end").as_bytes();

    assert_eq!(client.call(&["SIHAI", "SPLIT", "1"]), resp::Frame::Integer(3));
    meanwhile();
    assert_eq!(node.status().unwrap()["shards"], 1, "the split still waits");

    let mut content = Vec::new();
    while !content.ends_with(end) {
        assert_ne!(file.read_until(end[end.len() - 1], &mut content).unwrap(), 0, "the export was cut off");
    }
    assert!(content.len() > 300 * value.len());
    wait_for("the split is finished", || (node.status()?["shards"] == 2).then_some(()));
}

/// Writes to both halves of the slots, calls `back_up`, and restores those writes into another database.
fn assert_restored(node: &Node, url: &str, into: u32, back_up: impl FnOnce(&Node)) {
    let mut client = node.client();
    ask(&mut client, &format!("SELECT 9; MSET a {into} b {into}"));
    back_up(node);
    expect(0, &format!("restore {url} --db 9 --into {into} {}", addr(node)));
    assert_eq!(ask(&mut client, &format!("SELECT {into}; MGET a b")), ask(&mut client, "SELECT 9; MGET a b"));
}

#[test]
fn a_split_waits_for_an_export_that_is_read_slowly_while_marks_go_on() {
    let dir = Dir::new("split-export");
    let mut node = Node::start(Ports::free(), &["--dir", &dir.at("data"), "--shards", "1"]);
    node.wait_ready();
    let (url, address) = (dir.at("backup"), addr(&node));
    expect(0, &format!("backup start {url} {address}"));
    wait_backed_up(&node);
    split_during_export(&node, || {
        assert!(run(&["status", &address]).out.contains("shard 1 is being split"));
        let grown = run(&["shard", "grow", "2", "--timeout=1s", &address]);
        assert!(grown.code == Some(1) && grown.err.contains("after any running export"), "{}", grown.err);
        assert_restored(&node, &url, 1, wait_backed_up);
    });
    assert_restored(&node, &url, 2, wait_backed_up);
}

#[test]
fn full_backups_are_taken_while_a_split_waits_and_their_log_leads_across_it() {
    let (dir, mut nodes) = (Dir::new("split-full"), Vec::<Node>::new());
    for number in 0..3 {
        let data = dir.at(&number.to_string());
        let join = nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.ports.peer));
        let flags = ["--dir", &data, join.as_deref().unwrap_or("--shards=1")];
        nodes.push(Timing::SlowElections.start(Ports::free(), &flags));
        nodes[number].wait_ready();
    }
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let (once, continuous, address) = (dir.at("once"), dir.at("continuous"), addr(&nodes[0]));
    // A follower's export leaves the leader's snapshot to the backups.
    split_during_export(&nodes[2], || {
        assert_restored(&nodes[0], &once, 1, |_| _ = expect(0, &format!("backup create {once} {address}")));
        expect(0, &format!("backup start {continuous} {address}"));
        wait_backed_up(&nodes[0]);
    });
    assert_restored(&nodes[0], &continuous, 2, wait_backed_up);
}

#[test]
fn a_new_cluster_has_one_shard_and_names_the_node_that_holds_nothing() {
    let (dir, mut nodes) = (Dir::in_memory("one-shard"), Vec::<Node>::new());
    for number in 0..4 {
        let mut command = serve_with_defaults();
        command.args(nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.ports.peer)));
        nodes.push(Node::start_by(command, Ports::free(), &["--dir", &dir.at(&number.to_string())]));
        nodes[number].wait_ready();
    }
    let address = format!("--addr=127.0.0.1:{}", nodes[0].ports.client);
    let status = || {
        wait_for("all is well", || {
            Some(run(&["status", "--check", &address])).filter(|it| it.code == Some(0))
        })
    };
    let before = status().out;
    assert!(
        before.contains("1 shard serves with 3 copies") && before.contains("'sihai shard grow 3'"),
        "{before}"
    );
    assert_eq!(run(&["shard", "grow", "3", &address]).code, Some(0));
    let after = status().out;
    assert!(after.contains("3 shards serve") && !after.contains("no shard"), "{after}");
}
