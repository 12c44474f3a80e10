//! Available databases on real processes: under a split into halves, an isolated node, and a kill of all
//! nodes, every node keeps accepting writes and all converge afterwards.

use crate::common::network::{self, Network};
use crate::common::timing::Timing;
use crate::common::{
    Client, Dir, Node, bulk, cluster_with, error_code, exclusive, ok, wait_for, wait_voters,
};
use resp::Frame;

/// The number of commands of each kind that each node gets during the partition.
const EACH: usize = 200;

/// A client that uses the database of this test, once its node has finished the initial sync.
fn available_client(node: &Node) -> Client {
    let mut client = node.client();
    wait_for("the database", || (client.call(&["SELECT", "words"]) == ok()).then_some(()));
    wait_for("the initial sync", || matches!(client.call(&["DBSIZE"]), Frame::Integer(_)).then_some(()));
    client
}

fn create_database(nodes: &[Node]) {
    let reply = nodes[0].client().call(&["DATABASE", "CREATE", "words", "MODE", "available"]);
    assert_eq!(reply, Frame::Integer(16), "{reply:?}");
}

/// The database's contents, as comparable text.
fn content(client: &mut Client) -> Vec<String> {
    let mut all = Vec::new();
    for command in [
        &["GET", "count"][..],
        &["SCARD", "set"],
        &["HLEN", "hash"],
        &["ZCARD", "sorted"],
        &["EXISTS", "doomed:0", "doomed:1", "doomed:2", "doomed:3"],
        &["DBSIZE"],
    ] {
        all.push(format!("{command:?}: {:?}", client.call(command)));
    }
    for command in
        [&["SMEMBERS", "set"][..], &["HGETALL", "hash"], &["ZRANGE", "sorted", "0", "-1", "WITHSCORES"]]
    {
        let reply = client.call(command);
        let mut texts: Vec<String> =
            reply.elements().unwrap_or_default().iter().map(|text| format!("{text:?}")).collect();
        texts.sort();
        all.push(texts.concat());
    }
    all
}

/// Waits until the nodes of all these clients give this reply.
fn wait_reply(clients: &mut [Client], command: &[&str], reply: &Frame) {
    wait_for(&format!("{command:?} is {reply:?} everywhere"), || {
        clients.iter_mut().all(|client| client.call(command) == *reply).then_some(())
    });
}

/// Waits until all nodes have the same contents, with this value of the counter. The value is part of the
/// condition because replicas that each lack something can look equal for a moment.
fn wait_converged(clients: &mut [Client], count: usize) {
    let count = bulk(&count.to_string());
    wait_reply(clients, &["GET", "count"], &count);
    wait_for("all copies are equal", || {
        let all: Vec<Vec<String>> = clients.iter_mut().map(content).collect();
        all.iter().all(|one| one == &all[0]).then_some(())
    });
    assert_eq!(clients[0].call(&["GET", "count"]), count);
}

/// A ready cluster, with all its voters, whose nodes connect through `network`.
fn cluster_on(network: &Network, dir: &Dir, count: usize, flags: &[&str]) -> Vec<Node> {
    let flags = [&["--advertise", network::HOST], &Timing::SlowElections.flags()[..], flags].concat();
    let mut nodes = cluster_with(dir, count, &flags, |ports| network.serve(ports.peer));
    for node in &mut nodes {
        node.wait_ready();
        wait_voters(node, 3);
    }
    nodes
}

#[test]
fn both_sides_of_a_partition_accept_writes_and_converge() {
    let _exclusive = exclusive();
    let network = Network::default();
    // Thousands of writes follow, each with a sync of its own.
    let dir = Dir::in_memory("halves");
    let nodes = cluster_on(&network, &dir, 4, &["--segment-bytes", "4mb"]);
    create_database(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(available_client).collect();
    for number in 0..4 {
        assert_eq!(clients[0].call(&["SET", &format!("doomed:{number}"), "1"]), ok());
    }
    let doomed = ["EXISTS", "doomed:0", "doomed:1", "doomed:2", "doomed:3"];
    wait_reply(&mut clients, &doomed, &Frame::Integer(4));

    network.split(&[1, 2]);
    for round in 0..EACH {
        for (node, client) in clients.iter_mut().enumerate() {
            let own = format!("{node}:{round}");
            for command in [
                &["INCR", "count"][..],
                &["SADD", "set", &own],
                &["HSET", "hash", &own, "1"],
                &["ZADD", "sorted", "1", &own],
            ] {
                let reply = client.call(command);
                assert!(matches!(reply, Frame::Integer(_)), "{command:?}: {reply:?}");
            }
        }
    }
    for number in 0..4 {
        assert_eq!(clients[3].call(&["DEL", &format!("doomed:{number}")]), Frame::Integer(1));
    }
    // The partition held throughout: each half has its own writes and none of the other's.
    wait_converged(&mut clients[..2], 2 * EACH);
    wait_converged(&mut clients[2..], 2 * EACH);
    assert_eq!(clients[0].call(&doomed), Frame::Integer(4));

    network.heal();
    for command in [["SCARD", "set"], ["HLEN", "hash"], ["ZCARD", "sorted"]] {
        wait_reply(&mut clients, &command, &Frame::Integer(4 * EACH as i64));
    }
    wait_reply(&mut clients, &doomed, &Frame::Integer(0));
    wait_converged(&mut clients, 4 * EACH);
}

#[test]
fn an_isolated_node_rejects_consistent_and_serves_available_commands() {
    let _exclusive = exclusive();
    let network = Network::default();
    let dir = Dir::new("hermit");
    let nodes = cluster_on(&network, &dir, 3, &[]);
    create_database(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(available_client).collect();
    let mut majority = nodes[0].client();
    network.isolate(3);
    let majority_writer = std::thread::spawn(move || {
        // This many keys cover all shards, whichever node led them.
        for key in (0..200).map(|number| format!("k{number}")) {
            wait_for("the majority goes on", || (majority.call(&["SET", &key, "v"]) == ok()).then_some(()));
        }
    });
    let mut consistent = nodes[2].client();
    let is_rejected = |reply: &Frame| error_code(reply).as_deref() == Some("NOQUORUM");
    // A write that was just forwarded to a leader fails only at its timeout, so poll with a read.
    wait_for("NOQUORUM", || is_rejected(&consistent.call(&["GET", "k"])).then_some(()));
    let reply = consistent.call(&["SET", "k", "v"]);
    assert!(is_rejected(&reply), "{reply:?}");
    assert_eq!(clients[2].call(&["INCRBY", "count", "1"]), Frame::Integer(1));
    majority_writer.join().expect("the majority goes on");
    assert_eq!(clients[0].call(&["INCRBY", "count", "10"]), Frame::Integer(10));
    network.heal();
    wait_converged(&mut clients, 11);
}

#[test]
fn all_nodes_killed_at_once_lose_nothing() {
    let _exclusive = exclusive();
    let dir = Dir::new("kill-available");
    let mut nodes = Timing::SlowElections.cluster(&dir, 3);
    create_database(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(available_client).collect();
    for _ in 0..EACH {
        for client in &mut clients {
            assert!(matches!(client.call(&["INCR", "count"]), Frame::Integer(_)));
        }
    }
    for node in &mut nodes {
        node.kill();
    }
    for (number, node) in nodes.iter_mut().enumerate() {
        *node = Timing::SlowElections.start(node.ports, &["--dir", &dir.at(&number.to_string())]);
    }
    for node in &mut nodes {
        node.wait_ready();
    }
    let mut clients: Vec<Client> = nodes.iter().map(available_client).collect();
    wait_converged(&mut clients, 3 * EACH);
}
