//! Three processes with the default timeouts, under client load through all of them, subjected to `kill -9`,
//! SIGSTOP, the loss of all nodes at once, and a partition. The clients' checks are in `common::load`.

use crate::common;
use crate::common::load::Load;
use crate::common::network::{self, Network};
use crate::common::{
    Client, Dir, Node, cluster, cluster_with, error_code, exclusive, is_rejection, wait_for, wait_leading,
    wait_voters,
};
use resp::Frame;

/// Clients per node.
const EACH: usize = 2;

/// Logs so short that groups compact constantly, and a briefly absent node is sent snapshots in several
/// chunks.
const TINY_LOGS: [&str; 8] = [
    "--log-bytes-max",
    "8kb",
    "--log-cache-bytes",
    "2kb",
    "--snapshot-chunk-bytes",
    "1kb",
    "--segment-bytes",
    "256kb",
];

/// How often each node is killed: more in a soak (`SIHAI_CHAOS_ROUNDS=100`).
fn rounds_wanted() -> usize {
    std::env::var("SIHAI_CHAOS_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(1)
}

/// Restarts a node with its ports and directory.
fn restart(node: &Node, dir: &Dir, number: usize, flags: &[&str]) -> Node {
    Node::start(node.ports, &[&["--dir", &dir.at(&number.to_string())], flags].concat())
}

#[test]
fn kill_9_of_any_node_loses_nothing() {
    kill_each("kill -9", &[]);
}

#[test]
#[ignore = "second tier"]
fn kill_9_amid_snapshots_loses_nothing() {
    kill_each("kill -9 amid snapshots", &TINY_LOGS);
}

#[test]
#[ignore = "second tier"]
fn kill_9_with_io_threads_loses_nothing() {
    kill_each("kill -9 with I/O threads", &["--io-threads", "4"]);
}

fn kill_each(what: &str, flags: &[&str]) {
    let _exclusive = exclusive();
    let dir = Dir::new("kill-any");
    let mut nodes = cluster_with(&dir, 3, flags, |_| {});
    let load = Load::start(&nodes, EACH);
    for victim in (0..3).cycle().take(3 * rounds_wanted()) {
        load.next_round();
        nodes[victim].kill();
        // Every shard serves without it, also its own clients, which fail over.
        load.wait_progress(|_| true);
        nodes[victim] = restart(&nodes[victim], &dir, victim, flags);
        nodes[victim].wait_ready();
        load.wait_success(|_| true);
    }
    println!("{what}: {}", load.finish(&nodes).summary());
}

#[test]
fn a_paused_and_deposed_leader_serves_no_stale_reads() {
    let _exclusive = exclusive();
    let dir = Dir::new("pause");
    let nodes = cluster(&dir, 3);
    common::spread_leaders(&nodes[0]);
    let load = Load::start(&nodes, EACH);
    for victim in [0, 2].into_iter().cycle().take(2 * rounds_wanted()) {
        load.next_round();
        wait_leading(&nodes[victim]);
        let mut readers: Vec<Client> = (0..load.seen().len()).map(|_| nodes[victim].client()).collect();
        for client in &mut readers {
            assert_eq!(client.call(&["PING"]), Frame::Simple(b"PONG".to_vec()));
        }
        nodes[victim].pause();
        // The others elect new leaders, and every counter advances.
        load.wait_progress(|home| home != victim);
        // The reads wait in its sockets when it resumes and still believes that it leads.
        let seen = load.seen();
        for (client, (counter, _)) in readers.iter_mut().zip(&seen) {
            client.send(&common::request(&["GET", counter])).expect("it is connected");
        }
        nodes[victim].resume();
        for (client, (counter, seen)) in readers.iter_mut().zip(&seen) {
            match client.reply().expect("it is answered").expect("it is answered") {
                Frame::Bulk(text) => {
                    let now: i64 = String::from_utf8_lossy(&text).parse().expect("it is a number");
                    assert!(now >= *seen, "{counter} is {now}, and {seen} had been seen");
                }
                other => assert!(is_rejection(&other), "{other:?}"),
            }
        }
        load.wait_success(|_| true);
    }
    println!("SIGSTOP: {}", load.finish(&nodes).summary());
}

#[test]
fn all_nodes_killed_at_once_lose_nothing_and_serve_again() {
    let _exclusive = exclusive();
    let dir = Dir::new("kill-all");
    let mut nodes = cluster(&dir, 3);
    let load = Load::start(&nodes, EACH);
    for round in 0..2 * rounds_wanted() {
        load.next_round();
        for node in &mut nodes {
            node.kill();
        }
        // Any two are enough: a different one comes last in each round.
        let [first, second, last] = [round % 3, (round + 1) % 3, (round + 2) % 3];
        for number in [first, second] {
            nodes[number] = restart(&nodes[number], &dir, number, &[]);
        }
        load.wait_success(|_| true);
        nodes[last] = restart(&nodes[last], &dir, last, &[]);
        for node in &mut nodes {
            node.wait_ready();
        }
    }
    let history = load.finish(&nodes);
    println!("all killed: {}", history.summary());
}

#[test]
#[ignore = "second tier"]
fn a_partitioned_node_rejects_while_the_majority_serves_and_recovers() {
    let _exclusive = exclusive();
    let network = Network::default();
    let dir = Dir::new("cut");
    let flags = ["--advertise", network::HOST];
    let mut nodes = cluster_with(&dir, 3, &flags, |ports| network.serve(ports.peer));
    for node in &mut nodes {
        node.wait_ready();
        wait_voters(node, 3);
    }
    let load = Load::start(&nodes, EACH);
    for victim in (0..3).cycle().take(3 * rounds_wanted()) {
        load.next_round();
        network.isolate(victim as u32 + 1);
        assert_rejects_everything(&nodes[victim]);
        load.wait_progress(|home| home != victim);
        network.heal();
        load.wait_success(|_| true);
        nodes[victim].wait_ready();
    }
    println!("cut: {}", load.finish(&nodes).summary());
}

/// Waits until the node knows that it is isolated. From then on it must reject writes and reads, both
/// single-shard and cluster-wide.
fn assert_rejects_everything(node: &Node) {
    let mut client = node.client();
    let keys: Vec<String> = (0..40).map(|number| format!("any:{number}")).collect();
    let is_noquorum = |reply: &Frame| error_code(reply).as_deref() == Some("NOQUORUM");
    // Each shard detects it separately. Poll with reads, because a write that was forwarded to a leader fails
    // only at its timeout.
    wait_for("every shard knows", || {
        keys.iter().all(|key| is_noquorum(&client.call(&["GET", key]))).then_some(())
    });
    for key in &keys {
        for command in [&["GET", key][..], &["SET", key, "1"], &["DBSIZE"]] {
            let reply = client.call(command);
            assert!(is_noquorum(&reply), "{command:?}: {reply:?}");
        }
    }
}
