//! A full disk is reported and rejects new data, but stops neither the node nor its cluster.

use crate::common::small_disk::SmallDisk;
use crate::common::{
    Dir, Ports, bulk, cluster, eventually, exclusive, fill, ok, run, spread_leaders, wait_for, wait_voters,
};
use resp::Frame;

#[test]
#[ignore = "mounts a file system, which needs user namespaces"]
fn a_full_disk_rejects_writes_serves_reads_and_recovers() {
    let _exclusive = exclusive();
    let dir = Dir::new("full");
    let disk = SmallDisk::new(&dir, 24);
    std::fs::write(disk.path("ballast"), vec![1; 12 << 20]).expect("there is room for it");
    let flags = ["--segment-bytes", "1mb"];
    let mut node = disk.node(Ports::free(), &flags);
    node.wait_ready();
    let mut client = node.client();
    let value = "v".repeat(50_000);
    let mut acknowledged = Vec::new();
    let mut rejected = Vec::new();
    for number in 0..2000 {
        let key = format!("big:{number}");
        let reply = client.call(&["SET", &key, &value]);
        if reply == ok() {
            acknowledged.push(key);
            continue;
        }
        let message = reply.error().expect("it is refused").to_string();
        if rejected.is_empty() {
            println!("after {} writes: {message}", acknowledged.len());
        }
        // The write that first hit the full disk may still take effect once there is space.
        if !message.starts_with("UNKNOWN") {
            let known = "TRYAGAIN not executed: the disk of the shard's leader is full";
            assert!(message.starts_with(known), "{message}");
            rejected.push(key);
        }
        if rejected.len() == 20 {
            break;
        }
    }
    assert_eq!(rejected.len(), 20, "24 MiB are full at last");
    node.wait_log("Writes are refused until there is room");
    for key in &acknowledged {
        assert_eq!(client.call(&["GET", key]), bulk(&value), "{key}");
    }

    std::fs::remove_file(disk.path("ballast")).expect("it is ours");
    wait_for("writes go on", || (client.call(&["SET", "after", "1"]) == ok()).then_some(()));
    for key in &rejected {
        assert_eq!(client.call(&["GET", key]), Frame::Null, "{key} was refused");
    }
    assert!(!node.has_exited());

    node.kill();
    let mut node = disk.node(node.ports, &flags);
    node.wait_ready();
    let mut client = node.client();
    assert_eq!(client.call(&["GET", "after"]), bulk("1"));
    for key in &acknowledged {
        assert_eq!(client.call(&["GET", key]), bulk(&value), "{key}");
    }
}

#[test]
#[ignore = "mounts a file system, which needs user namespaces"]
fn a_node_with_a_full_disk_leads_nothing_and_is_named() {
    let (_exclusive, dir) = (exclusive(), Dir::new("one-full"));
    let disk = SmallDisk::new(&dir, 8);
    let nodes = cluster(&dir, 2);
    let mut full = disk.node(Ports::free(), &["--join", &format!("127.0.0.1:{}", nodes[0].ports.peer)]);
    full.wait_ready();
    wait_voters(&nodes[0], 3);
    spread_leaders(&nodes[0]);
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
#[ignore = "mounts a file system, which needs user namespaces"]
fn a_single_node_with_a_full_disk_is_exported_and_emptied() {
    let (_exclusive, dir) = (exclusive(), Dir::new("single-full"));
    let disk = SmallDisk::new(&dir, 8);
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
