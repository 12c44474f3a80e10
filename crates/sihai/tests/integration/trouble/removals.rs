//! Once `sihai node remove` has succeeded, the node may be switched off.

use super::backups::{addr, ask, assert_says, expect, join, single};
use crate::common::network::{HOST, Network};
use crate::common::timing::Timing;
use crate::common::{Dir, Node, cluster_with, eventually, wait_for, wait_voters};

/// Leaves the only replica of the only shard on node 2.
pub fn move_shard(first: &Node, second: &Node) {
    // Without that timeout, a node needn't have been up for long to get a replica.
    ask(&mut first.client(), "CONFIG SET dead-node-timeout 0");
    ask(&mut first.client(), "CONFIG SET auto-balance no auto-split no; CONFIG SET replication-factor 1");
    eventually(first, &["SIHAI", "MOVE", "1", "1", "2"]);
    wait_for("the shard has moved", || {
        (second.status()?["groups"][1]["settled"] == true && first.status()?["groups"][1]["own"].is_null())
            .then_some(())
    });
}

#[test]
fn a_removal_waits_for_the_snapshot_that_the_asked_node_receives() {
    remove_only_holder(1 << 20);
}

#[test]
fn a_removal_waits_for_the_log_that_the_asked_node_receives() {
    remove_only_holder(64 << 20);
}

fn remove_only_holder(log_bytes_max: u64) {
    let compaction = format!("--log-bytes-max={log_bytes_max}");
    let (dir, network) = (Dir::in_memory("remove-holder"), Network::default());
    let flags =
        [&["--shards=1", &compaction, "--advertise-peer", HOST][..], &Timing::SlowElections.flags()].concat();
    let mut nodes = cluster_with(&dir, 2, &flags, |ports| network.serve(ports.peer));
    let [first, second] = &mut nodes[..] else { unreachable!() };
    move_shard(first, second);
    let fill = "for key = 1, 1500 do redis.call('SET', key, string.rep('v', 1000)) end";
    assert_eq!(second.client().call(&["EVAL", fill, "0"]).error(), None);
    wait_for("a long log is compacted", || {
        (second.status()?["groups"][1]["own"]["log_bytes"].as_u64()? < log_bytes_max).then_some(())
    });
    network.throttle(1 << 20);
    expect(0, &format!("node remove 2 --force {}", addr(first)));
    second.kill();
    let shard = &first.status().expect("it runs")["groups"][1];
    assert_eq!(shard["own"]["leads"], true, "{shard}");
    assert_eq!(ask(&mut first.client(), "DBSIZE"), "(integer) 1500");
}

#[test]
fn a_shard_that_is_down_holds_up_only_the_removal_of_its_own_node() {
    let dir = Dir::in_memory("remove-beside-outage");
    let first = &single(&dir, "1", 1);
    let mut second = join(&dir, "2", first, &[]);
    move_shard(first, &second);
    let _others = ["3", "4", "5"].map(|name| join(&dir, name, first, &[]));
    wait_for("the meta group has its voters", || {
        first.status()?["groups"][0]["copies"]
            .as_array()?
            .iter()
            .filter(|it| it["voter"] == true)
            .nth(2)
            .map(drop)
    });
    second.kill();
    wait_for("the shard is down", || first.status()?["groups"][1]["leader"].is_null().then_some(()));
    expect(0, &format!("node remove 5 --timeout 20s {}", addr(first)));
    let stuck = expect(1, &format!("node remove 2 --force --timeout 2s {}", addr(first)));
    assert_says(&stuck, "Node 2 may have the only copy");
}

#[test]
fn a_removal_waits_for_writes_to_available_databases_or_warns_of_them() {
    let dir = Dir::in_memory("remove-available");
    let first = single(&dir, "1", 1);
    ask(&mut first.client(), "DATABASE CREATE carts MODE available");
    let mut second = join(&dir, "2", &first, &[]);
    ask(&mut second.client(), "SELECT carts; SET key value");
    assert!(!expect(0, &format!("node remove 2 --force {}", addr(&first))).contains("nowhere else"));
    second.kill();
    second.wait_log("has handed everything over");
    assert_eq!(ask(&mut first.client(), "SELECT carts; GET key"), "OK\n\"value\"");

    join(&dir, "3", &first, &[]).kill();
    wait_for("the link is down", || (first.status()?["nodes"][1]["linked"] == false).then_some(()));
    for _ in 0..2 {
        assert_says(&expect(0, &format!("node remove 3 --force {}", addr(&first))), "may be nowhere else");
    }
}

/// Nodes whose links can be throttled.
fn cluster_on(network: &Network, dir: &Dir, nodes: usize) -> Vec<Node> {
    let flags = [&["--shards=1", "--advertise-peer", HOST][..], &Timing::SlowElections.flags()].concat();
    cluster_with(dir, nodes, &flags, |ports| network.serve(ports.peer))
}

#[test]
fn a_removal_warns_if_the_node_crashes_while_it_hands_over_its_writes() {
    let (dir, network) = (Dir::in_memory("remove-crash"), Network::default());
    let mut nodes = cluster_on(&network, &dir, 2);
    let [first, second] = &mut nodes[..] else { unreachable!() };
    ask(&mut first.client(), "DATABASE CREATE carts MODE available");
    let mut client = second.client();
    ask(&mut client, "SELECT carts");
    wait_for("it takes writes", || client.call(&["SET", "key", "value"]).error().is_none().then_some(()));
    network.throttle(1 << 20);
    ask(&mut client, &format!("SET key {}", "v".repeat(8 << 20)));
    let words = format!("node remove 2 --force {}", addr(first));
    let output = std::thread::scope(|scope| {
        let removal = scope.spawn(|| expect(0, &words));
        wait_for("it is no member", || (first.status()?["nodes"].as_array()?.len() == 1).then_some(()));
        second.kill();
        removal.join().expect("it succeeds")
    });
    assert_says(&output, "may be nowhere else");
}

#[test]
fn a_node_that_still_has_the_only_replica_refuses_a_safe_shutdown() {
    let (dir, network) = (Dir::in_memory("shutdown-holder"), Network::default());
    let nodes = cluster_on(&network, &dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    ask(
        &mut nodes[0].client(),
        "CONFIG SET dead-node-timeout 0 auto-balance no; CONFIG SET replication-factor 1",
    );
    let holder = wait_for("one node has the shard", || {
        let has_shard = |node: &Node| node.status().is_none_or(|it| !it["groups"][1]["own"].is_null());
        let holders: Vec<_> = (0..3).filter(|at| has_shard(&nodes[*at])).collect();
        (holders.len() == 1).then(|| holders[0])
    });
    let mut client = nodes[holder].client();
    ask(&mut client, &format!("SET key {}", "v".repeat(8 << 20)));
    network.throttle(1 << 20);
    let [from, to] = [holder + 1, (holder + 1) % 3 + 1].map(|id| id.to_string());
    eventually(&nodes[holder], &["SIHAI", "MOVE", "1", &from, &to]);
    assert_says(&client.call(&["SHUTDOWN", "SAFE"]).error().expect("it is refused"), "its replicas move");
}
