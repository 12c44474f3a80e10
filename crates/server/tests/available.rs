//! Available databases on real nodes: four processes whose network is cut in halves, or one off from the others, and all of them killed at
//! once. Everybody goes on, and they agree afterwards.

mod common;

use common::network::{self, Network};
use common::witness::Witness;
use common::{Client, Dir, Node, alone, bulk, cluster_with, ok, wait_for, wait_voters};
use node::resp::Frame;
use std::time::{Duration, Instant};

/// What a write may take while the network is cut, and the machine runs.
const WRITE_MAX: Duration = Duration::from_millis(50);
/// How soon after the heal all copies are equal.
const EQUAL_MAX: Duration = Duration::from_secs(3);
/// How many commands of each kind each node takes while the network is cut.
const EACH: usize = 200;

/// A client that uses the database of this test.
fn inside(node: &Node) -> Client {
    let mut client = node.client();
    wait_for("the database", || (client.call(&["SELECT", "words"]) == ok()).then_some(()));
    client
}

fn declare(nodes: &[Node]) {
    let reply = nodes[0].client().call(&["DATABASE", "CREATE", "words", "MODE", "available"]);
    assert_eq!(reply, Frame::Integer(16), "{reply:?}");
}

/// Everything that is in the database, in words.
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

/// Waits until all nodes say the same; how long that took.
fn wait_equal(clients: &mut [Client], what: &str) -> (Duration, Vec<String>) {
    let begun = Instant::now();
    let same = wait_for(what, || {
        let all: Vec<Vec<String>> = clients.iter_mut().map(content).collect();
        all.iter().all(|one| one == &all[0]).then(|| all[0].clone())
    });
    (begun.elapsed(), same)
}

#[test]
fn both_halves_go_on_and_agree_after_the_heal() {
    let _alone = alone();
    let Some(network) = Network::new() else { return };
    // A disk may stand still for longer than a write may take; that is no matter of who reaches whom.
    let dir = Dir::in_memory("halves");
    let flags = ["--advertise", network::HOST, "--segment-bytes", "4mb"];
    let mut nodes = cluster_with(&dir, 4, &flags, |ports| network.serve(ports.peer));
    for node in &mut nodes {
        node.wait_ready();
        wait_voters(node, 3);
    }
    declare(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(inside).collect();
    for number in 0..4 {
        assert_eq!(clients[0].call(&["SET", &format!("doomed:{number}"), "1"]), ok());
    }
    wait_equal(&mut clients, "everybody has heard of the first keys");

    network.split(&[1, 2]);
    let witness = Witness::begin();
    let mut writes = Vec::new();
    for round in 0..EACH {
        for (node, client) in clients.iter_mut().enumerate() {
            let own = format!("{node}:{round}");
            for command in [
                &["INCR", "count"][..],
                &["SADD", "set", &own],
                &["HSET", "hash", &own, "1"],
                &["ZADD", "sorted", "1", &own],
            ] {
                let begun = Instant::now();
                let reply = client.call(command);
                writes.push((begun, Instant::now()));
                assert!(matches!(reply, Frame::Integer(_)), "{command:?}: {reply:?}");
            }
        }
    }
    for number in 0..4 {
        assert_eq!(clients[3].call(&["DEL", &format!("doomed:{number}")]), Frame::Integer(1));
    }
    let standstills = witness.end();
    let mut took: Vec<Duration> =
        writes.iter().map(|(begun, ended)| standstills.running(*begun, *ended)).collect();
    took.sort_unstable();
    let (median, worst) = (took[took.len() / 2], took[took.len() - 1]);
    let by_the_clock = writes.iter().map(|(begun, ended)| *ended - *begun).max();
    println!(
        "cut in halves: a write took {median:?} (median), {worst:?} (worst); the machine stood still for {:?}, and with that the worst \
         took {by_the_clock:?}",
        standstills.total()
    );
    assert!(worst < WRITE_MAX, "{worst:?}");

    network.heal();
    let (equal, content) = wait_equal(&mut clients, "all are equal after the heal");
    println!("all equal {} ms after the heal", equal.as_millis());
    assert!(equal < EQUAL_MAX, "{equal:?}");
    assert!(content[0].contains(&format!("{:?}", bulk(&(4 * EACH).to_string()))), "{}", content[0]);
    assert!(content[1].ends_with(&format!("{:?}", Frame::Integer(4 * EACH as i64))), "{}", content[1]);
    assert!(content[4].ends_with(&format!("{:?}", Frame::Integer(0))), "deleted on one side: {}", content[4]);
}

#[test]
fn a_node_alone_refuses_what_must_agree_and_goes_on_with_what_needn_t() {
    let _alone = alone();
    let Some(network) = Network::new() else { return };
    let dir = Dir::new("hermit");
    let flags = ["--advertise", network::HOST];
    let mut nodes = cluster_with(&dir, 3, &flags, |ports| network.serve(ports.peer));
    for node in &mut nodes {
        node.wait_ready();
        wait_voters(node, 3);
    }
    declare(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(inside).collect();
    let mut majority = nodes[0].client();
    network.cut_off(3);
    let cut = Instant::now();
    let going_on = std::thread::spawn(move || {
        // So many keys lie in all shards, whoever has led them.
        for key in (0..200).map(|number| format!("k{number}")) {
            wait_for("the majority goes on", || (majority.call(&["SET", &key, "v"]) == ok()).then_some(()));
        }
        cut.elapsed()
    });
    let mut consistent = nodes[2].client();
    let is_refused = |reply: &Frame| reply.error().is_some_and(|error| error.starts_with("NOQUORUM"));
    // A write that was sent to a leader just before is known to have failed only at its timeout; a read needn't wait.
    wait_for("NOQUORUM", || is_refused(&consistent.call(&["GET", "k"])).then_some(()));
    let reply = consistent.call(&["SET", "k", "v"]);
    assert!(is_refused(&reply), "{reply:?}");
    assert!(cut.elapsed() < Duration::from_secs(5), "{:?}", cut.elapsed());
    assert_eq!(clients[2].call(&["INCRBY", "count", "1"]), Frame::Integer(1));
    let took = going_on.join().expect("the majority goes on");
    assert!(took < Duration::from_secs(3), "{took:?}");
    // Another amount than on the other side, or all would look equal before they have met.
    assert_eq!(clients[0].call(&["INCRBY", "count", "10"]), Frame::Integer(10));
    network.heal();
    let (_, content) = wait_equal(&mut clients, "all are equal after the heal");
    assert!(content[0].contains(&format!("{:?}", bulk("11"))), "{}", content[0]);
}

#[test]
fn all_nodes_killed_at_once_lose_nothing() {
    let _alone = alone();
    let dir = Dir::new("kill-available");
    let mut nodes = cluster_with(&dir, 3, &[], |_| {});
    declare(&nodes);
    let mut clients: Vec<Client> = nodes.iter().map(inside).collect();
    for _ in 0..EACH {
        for client in &mut clients {
            assert!(matches!(client.call(&["INCR", "count"]), Frame::Integer(_)));
        }
    }
    for node in &mut nodes {
        node.kill();
    }
    for (number, node) in nodes.iter_mut().enumerate() {
        *node = Node::start(node.ports, &["--dir", &dir.at(&number.to_string())]);
    }
    for node in &mut nodes {
        node.wait_ready();
    }
    let mut clients: Vec<Client> = nodes.iter().map(inside).collect();
    let (_, content) = wait_equal(&mut clients, "all are equal after the restart");
    assert!(content[0].contains(&format!("{:?}", bulk(&(3 * EACH).to_string()))), "{}", content[0]);
}
