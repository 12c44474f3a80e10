//! Several processes on one machine: they join, forward commands to each other, and survive a kill.

#[cfg(target_os = "linux")]
mod demo;
mod jobs;
mod members;
mod passwords;
#[cfg(target_os = "linux")]
mod reads;
mod splits;
mod tls;

use crate::common;
use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, bulk, cluster, ok, run, wait_for, wait_voters};
use resp::Frame;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[test]
fn three_nodes_join_and_read_each_others_writes_at_once() {
    let dir = Dir::new("three");
    let nodes = Timing::SlowElections.cluster(&dir, 3);
    for node in &nodes {
        wait_voters(node, 3);
    }
    let mut clients: Vec<_> = nodes.iter().map(Node::client).collect();
    for number in 0..200 {
        let (key, value) = (format!("key:{number}"), number.to_string());
        assert_eq!(clients[number % 3].call(&["SET", &key, &value]), ok());
        for client in &mut clients {
            assert_eq!(client.call(&["GET", &key]), bulk(&value));
        }
    }
}

#[test]
fn no_acknowledged_write_is_lost_when_nodes_are_killed_under_load() {
    let dir = Dir::new("killed");
    let mut nodes = Timing::SlowElections.cluster(&dir, 3);
    for node in &mut nodes {
        node.wait_ready();
        wait_voters(node, 3);
    }
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicUsize::new(0));
    // One writer through the surviving node. Its acknowledged writes must be there at the end.
    let writer = {
        let (stop, written, port) = (stop.clone(), written.clone(), nodes[0].ports.client);
        std::thread::spawn(move || {
            let mut client = common::Client::connect(port);
            let mut acknowledged = Vec::new();
            for number in 0u32.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                if client.call(&["SET", &format!("w:{number}"), &number.to_string()]) == ok() {
                    acknowledged.push(number);
                    written.fetch_add(1, Ordering::Relaxed);
                }
            }
            acknowledged
        })
    };
    let unreachable = format!("127.0.0.1:{}", Ports::free().peer);
    for _ in 0..2 {
        for number in [1, 2] {
            let before = written.load(Ordering::Relaxed);
            wait_for("more writes", || (written.load(Ordering::Relaxed) > before + 20).then_some(()));
            nodes[number].kill();
            let flags = ["--dir", &dir.at(&number.to_string()), "--join", &unreachable];
            nodes[number] = Timing::SlowElections.start(nodes[number].ports, &flags);
            nodes[number].wait_ready();
        }
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().expect("the writer ends");
    let mut client = nodes[1].client();
    for number in acknowledged {
        assert_eq!(client.call(&["GET", &format!("w:{number}")]), bulk(&number.to_string()));
    }
}

#[test]
fn a_joiner_replies_loading_until_the_cluster_appears() {
    let dir = Dir::new("waits");
    let first_node = Ports::free();
    let target = format!("127.0.0.1:{}", first_node.peer);
    let mut joiner = Node::start(Ports::free(), &["--dir", &dir.at("guest"), "--join", &target]);
    joiner.wait_log("hasn't let this node join yet");
    let mut client = joiner.client();
    let reply = client.call(&["PING"]);
    assert!(reply.error().is_some_and(|error| error.starts_with("LOADING")), "{reply:?}");
    assert_eq!(joiner.http("/readyz").map(|(status, _)| status), Some(503));
    assert_eq!(joiner.http("/healthz").map(|(status, _)| status), Some(200));
    let mut first = Node::start(first_node, &["--dir", &dir.at("first")]);
    first.wait_ready();
    joiner.wait_ready();
    // The same connection is handed to the node.
    wait_for("PONG", || (client.call(&["PING"]) == Frame::Simple(b"PONG".to_vec())).then_some(()));
    joiner.wait_log("this is node 2 of cluster");
}

#[test]
fn a_wrong_secret_is_logged_on_both_sides() {
    let dir = Dir::new("secret");
    for (name, secret) in
        [("right", "correct horse battery staple"), ("wrong", "incorrect horse battery staple")]
    {
        std::fs::write(dir.at(name), secret).expect("it can be written");
    }
    let mut first =
        Node::start(Ports::free(), &["--dir", &dir.at("0"), "--cluster-secret-file", &dir.at("right")]);
    first.wait_ready();
    let target = format!("127.0.0.1:{}", first.ports.peer);
    let join = ["--join", target.as_str(), "--cluster-secret-file"];
    let (data, wrong) = (dir.at("1"), dir.at("wrong"));
    let rejected = Node::start(Ports::free(), &[&["--dir", &data][..], &join, &[&wrong]].concat());
    rejected.wait_log("the cluster secret differs");
    first.wait_log("doesn't know this cluster's secret");
    drop(rejected);
    let right = dir.at("right");
    let mut member = Node::start(Ports::free(), &[&["--dir", &data][..], &join, &[&right]].concat());
    member.wait_ready();
}

#[test]
fn a_node_removed_while_down_exits_on_restart() {
    let dir = Dir::new("dismissed");
    let mut nodes = Timing::SlowElections.cluster(&dir, 4);
    nodes.iter_mut().for_each(Node::wait_ready);
    nodes[2].kill();
    let mut client = nodes[0].client();
    assert_eq!(client.call(&["SIHAI", "REMOVE", "NODE", "3"]), ok());
    for node in [0, 1, 3] {
        wait_for("nothing of it is needed", || {
            let report = nodes[node].status()?;
            let copies = report["groups"].as_array()?.iter().flat_map(|group| group["copies"].as_array());
            copies.flatten().all(|copy| copy["node"] != 3).then_some(())
        });
    }
    nodes[2] = Node::start(nodes[2].ports, &["--dir", &dir.at("2")]);
    nodes[2].wait_log("was removed from the cluster while it was away");
    nodes[2].wait_exit();
    nodes[2].wait_log("start it with an empty directory to join anew");
    // An empty node at a member's address joins as a new node, and the members log that.
    let (empty, target) = (dir.at("empty"), format!("127.0.0.1:{}", nodes[0].ports.peer));
    nodes[3].kill();
    nodes[3] = Node::start(nodes[3].ports, &["--dir", &empty, "--join", &target]);
    nodes[3].wait_ready();
    nodes[0].wait_log("in the place of node 4, which was there before and is removed");
}

#[test]
fn status_shows_every_node() {
    let dir = Dir::new("shown");
    let nodes = cluster(&dir, 3);
    wait_voters(&nodes[2], 3);
    let text = wait_for("all is well", || {
        let output = run(&["status", "--addr", &format!("127.0.0.1:{}", nodes[2].ports.client)]);
        output.out.starts_with("All is well").then_some(output.out)
    });
    for node in &nodes {
        assert!(text.contains(&format!("127.0.0.1:{}", node.ports.client)), "{text}");
    }
    assert!(text.contains("on the disks of 2 nodes"), "{text}");
}

#[test]
fn shutdown_transfers_leadership_first() {
    let dir = Dir::new("handover");
    // Without elections, only leadership transfer gives the first node's shards new leaders.
    let mut nodes = Timing::NoElections.cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    assert!(nodes[0].terminate().success(), "{}", nodes[0].log());
    let mut client = nodes[1].client();
    // This many keys cover all shards.
    for number in 0..200 {
        assert_eq!(client.call(&["SET", &format!("after:{number}"), "1"]), ok());
    }
}

/// The reply is larger than any other peer message, and must still arrive once through any node.
#[test]
fn a_value_of_a_hundred_megabytes_comes_through_every_node() {
    let dir = Dir::new("large");
    let nodes = Timing::NoElections.cluster(&dir, 3);
    let length = (100 << 20) + 3;
    let check = |reply: Frame| {
        let Frame::Bulk(value) = reply else { panic!("a value was expected, not {reply:?}") };
        assert_eq!(value.len(), length);
        assert!(value.starts_with(&[0; 64]) && value.ends_with(b"\0end"));
    };
    for node in &nodes {
        let mut client = node.client();
        let written = client.call(&["SETRANGE", "large", &(100 << 20).to_string(), "end"]);
        assert_eq!(written, Frame::Integer(length as i64));
        for other in &nodes {
            check(other.client().call(&["GET", "large"]));
        }
        check(client.call(&["GETDEL", "large"]));
        assert_eq!(client.call(&["EXISTS", "large"]), Frame::Integer(0));
    }
}
