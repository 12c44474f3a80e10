//! A full disk or a memory cap is reported and rejects new data, but stops neither the node nor its cluster.

use crate::common::small_disk::SmallDisk;
use crate::common::{Dir, Node, Ports, bulk, cluster, exclusive, ok, run, wait_for, wait_voters};
use crate::eventually;
use node::resp::Frame;
use std::process::Command;

/// Writes values of `bytes` until the reply is an error that starts with `expected`; returns how many were
/// acknowledged.
fn fill(node: &Node, bytes: usize, expected: &str) -> usize {
    let (mut client, value) = (node.client(), "v".repeat(bytes));
    for number in 0..10_000 {
        let reply = client.call(&["SET", &format!("key{number}"), &value]);
        if let Some(error) = reply.error() {
            assert!(error.starts_with(expected), "{error}");
            return number;
        }
    }
    panic!("no write is refused");
}

#[test]
fn a_node_with_a_full_disk_leads_nothing_and_is_named() {
    let (_exclusive, dir) = (exclusive(), Dir::new("one-full"));
    let Some(disk) = SmallDisk::new(&dir, 8) else { return };
    let nodes = cluster(&dir, 2);
    let mut full = disk.node(Ports::free(), &["--join", &format!("127.0.0.1:{}", nodes[0].ports.peer)]);
    full.wait_ready();
    wait_voters(&nodes[0], 3);
    wait_for("it leads", || nodes[0].status().filter(|status| status["nodes"][2]["leads"] != 0));
    let value = "v".repeat(50_000);
    for number in 0..200 {
        assert_eq!(eventually(&nodes[0], &["SET", &format!("key{number}"), &value]), ok());
    }
    wait_for("it leads nothing", || {
        nodes[0]
            .status()
            .filter(|status| status["nodes"][2]["leads"] == 0 && status["nodes"][2]["disk_full"] == true)
    });
    let message = "the disk of node 3 is full";
    assert!(full.http("/readyz").is_some_and(|(code, text)| code == 503 && text.contains(message)));
    wait_for("the others are ready, and name it", || {
        nodes[0].http("/readyz").filter(|(code, text)| *code == 200 && text.contains(message))
    });
    assert!(nodes[0].http("/metrics").expect("it answers").1.contains("sihai_node_disk_full{node=\"3\"} 1"));
    let output = run(&["status", "--check", "--addr", &format!("127.0.0.1:{}", nodes[0].ports.client)]);
    assert!(output.out.contains(message) && output.code != Some(0), "{}", output.out);
    assert_eq!(eventually(&full, &["GET", "key199"]), bulk(&value));
}

#[test]
fn a_single_node_with_a_full_disk_is_exported_and_emptied() {
    let (_exclusive, dir) = (exclusive(), Dir::new("single-full"));
    let Some(disk) = SmallDisk::new(&dir, 8) else { return };
    let mut node = disk.node(Ports::free(), &[]);
    node.wait_ready();
    let written = fill(&node, 20_000, "TRYAGAIN not executed: the disk of the shard's leader is full");
    let (address, file) = (format!("127.0.0.1:{}", node.ports.client), dir.at("dump.rdb"));
    let output = run(&["export", "--addr", &address, &file]);
    assert_eq!(output.code, Some(0), "{}", output.err);
    let output = run(&["import", "--dry-run", "--addr", &address, &file]);
    assert!(
        (output.out.clone() + &output.err).contains(&format!("{written} keys")),
        "{}{}",
        output.out,
        output.err
    );

    let mut client = node.client();
    assert_eq!(client.call(&["DEL", "key0"]), Frame::Integer(1));
    assert_eq!(client.call(&["FLUSHALL"]), ok());
    node.wait_ready();
    assert_eq!(client.call(&["SET", "after", "1"]), ok());
}

#[test]
fn under_a_memory_cap_writes_get_oom_and_the_node_restarts() {
    let (_exclusive, dir) = (exclusive(), Dir::new("capped"));
    let start = |ports| {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -d 262144 && exec \"$0\" serve \"$@\"", env!("CARGO_BIN_EXE_sihai")]);
        let mut node = Node::start_by(command, ports, &["--dir", &dir.at("data")]);
        node.wait_ready();
        node
    };
    let mut node = start(Ports::free());
    let written = fill(&node, 100_000, "OOM command not allowed: node 1 would exceed its memory limit");
    node.kill();
    let node = start(node.ports);
    assert_eq!(node.client().call(&["DBSIZE"]), Frame::Integer(written as i64));
    assert_eq!(node.client().call(&["FLUSHALL"]), ok());
    assert_eq!(eventually(&node, &["SET", "after", "1"]), ok());
}
