//! A process with several engines, and nodes that restart on other ports.

use crate::common::timing::Timing::SlowElections;
use crate::common::{Client, Dir, Node, Ports, bulk, ok, run, wait_for, wait_voters};
use resp::Frame;

/// How many shards each member leads, as this node knows.
fn leads(node: &Node) -> Option<Vec<usize>> {
    let report = node.status()?;
    let shards = report["groups"].as_array()?.get(1..)?;
    let of =
        |member: &serde_json::Value| shards.iter().filter(|shard| shard["leader"] == member["id"]).count();
    Some(report["nodes"].as_array()?.iter().map(of).collect())
}

#[test]
fn added_engines_share_existing_shards_and_start_and_stop_together() {
    let dir = Dir::new("engines");
    let data = dir.at("data");
    let mut node = SlowElections.start(Ports::free(), &["--dir", &data, "--shards", "6"]);
    node.wait_ready();
    let mut client = node.client();
    (0..100).for_each(|number| assert_eq!(client.call(&["SET", &number.to_string(), "v"]), ok()));

    // Each restart uses new ports; the second omits `--engines`.
    for flags in [&["--dir", &data, "--engines", "3"][..], &["--dir", &data]] {
        node.kill();
        node = SlowElections.start(Ports::for_engines(3), flags);
        wait_for("each engine leads a third", || leads(&node).filter(|leads| *leads == [2, 2, 2]));
        for port in (node.ports.client..).take(3) {
            let mut client = Client::connect(port);
            let is_loading = |reply: &Frame| reply.error().is_some_and(|error| error.starts_with("LOADING"));
            let size =
                wait_for("it has started", || Some(client.call(&["DBSIZE"])).filter(|it| !is_loading(it)));
            assert_eq!(size, Frame::Integer(100));
        }
    }
    let status = run(&["status", "--addr", &format!("127.0.0.1:{}", node.ports.client)]);
    assert!(status.out.contains("3 (engine of 1)"), "{}", status.out);

    Client::connect(node.ports.client + 2).send(b"SHUTDOWN\r\n").expect("it listens");
    wait_for("all have ended with one", || node.has_exited().then_some(()));
    let checked = run(&["check", "--dir", &data]);
    assert_eq!(checked.out.matches("Everything is as it was written").count(), 3, "{}", checked.out);
    let fewer = run(&["serve", "--dir", &data, "--port", "0", "--engines", "2"]);
    assert!(fewer.code == Some(1) && fewer.err.contains("engine-3 unserved"), "{}", fewer.err);

    // An empty engine doesn't replace one whose shards have no other replica.
    let third = dir.path().join("data/engine-3");
    std::fs::rename(&third, dir.at("away")).expect("it is there");
    node = SlowElections.start(node.ports, &["--dir", &data, "--engines", "3"]);
    node.wait_log("keeps the only full copy");
    assert!(!third.exists());
}

#[test]
fn a_node_restarts_on_new_ports_adds_an_engine_and_removes_it() {
    let dir = Dir::new("moved");
    let mut nodes = SlowElections.cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    nodes[2].kill();
    assert_eq!(nodes[0].client().call(&["SET", "k", "meanwhile"]), ok());
    nodes[2] = SlowElections.start(Ports::for_engines(2), &["--dir", &dir.at("2"), "--engines", "2"]);
    wait_for("all four lead", || leads(&nodes[2]).filter(|leads| leads.len() == 4 && !leads.contains(&0)));
    assert_eq!(nodes[0].client().call(&["SIHAI", "REMOVE", "NODE", "4"]), ok());
    nodes[2].wait_log("this engine was removed");
    nodes[2].wait_ready();
    assert_eq!(nodes[2].client().call(&["GET", "k"]), bulk("meanwhile"));
    assert!(nodes[2].terminate().success());
}
