//! Members that lose their directory or their address find their cluster again, and never start a second one
//! that serves.

use crate::common::eventually;
use crate::common::{Dir, Node, Ports, bulk, cluster, cluster_with, exclusive, ok, wait_for, wait_voters};

/// Three voters that hold a key, of which the first is then killed and wiped.
fn wiped_first(dir: &Dir, flags: &[&str]) -> Vec<Node> {
    let mut nodes = cluster_with(dir, 3, flags, |_| {});
    nodes.iter().for_each(|node| wait_voters(node, 3));
    assert_eq!(eventually(&nodes[0], &["SET", "kept", "yes"]), ok());
    nodes[0].kill();
    std::fs::remove_dir_all(dir.at("0")).expect("it is ours");
    nodes
}

fn wait_replaced(node: &Node) {
    wait_for("it is node 4 of the old cluster", || {
        node.status().filter(|status| status["node"] == 4 && status["ready"] == true)
    });
    assert_eq!(eventually(node, &["GET", "kept"]), bulk("yes"));
    assert_eq!(node.status().expect("it answers")["nodes"].as_array().map(Vec::len), Some(3));
}

#[test]
fn a_wiped_first_node_takes_its_old_place() {
    let (_exclusive, dir) = (exclusive(), Dir::new("wiped"));
    let mut nodes = wiped_first(&dir, &[]);
    nodes[0] = Node::start(nodes[0].ports, &["--dir", &dir.at("0")]);
    wait_replaced(&nodes[0]);
    nodes[0].kill();
    nodes[0] = Node::start(nodes[0].ports, &["--dir", &dir.at("0")]);
    wait_replaced(&nodes[0]);
}

#[test]
fn with_a_secret_a_wiped_first_node_never_creates_a_cluster() {
    let (_exclusive, dir) = (exclusive(), Dir::new("wiped-secret"));
    let secret = dir.at("secret");
    std::fs::write(&secret, "the secret of the members").expect("it can be written");
    let mut nodes = wiped_first(&dir, &["--cluster-secret-file", &secret]);
    nodes[0] = Node::start(nodes[0].ports, &["--dir", &dir.at("0"), "--cluster-secret-file", &secret]);
    // The first reply that isn't an error comes from the old cluster.
    assert_eq!(eventually(&nodes[0], &["GET", "kept"]), bulk("yes"));
    wait_replaced(&nodes[0]);
    assert!(!nodes[0].log().contains("restarts"), "{}", nodes[0].log());
}

#[test]
fn a_wiped_first_node_with_new_writes_exits_and_keeps_them() {
    let (_exclusive, dir) = (exclusive(), Dir::new("wiped-written"));
    let mut nodes = wiped_first(&dir, &[]);
    let (ports, flags) = (nodes[0].ports, ["--dir", &dir.at("0")]);
    nodes[1..].iter().for_each(Node::pause);
    nodes[0] = Node::start(ports, &flags);
    assert_eq!(eventually(&nodes[0], &["SET", "stray", "1"]), ok());
    nodes[1..].iter().for_each(Node::resume);
    wait_for("it ends", || nodes[0].has_exited().then_some(()));
    nodes[0].wait_log("expects its node 1 at this address. This node has created a cluster of its own");

    // A supervisor's restart doesn't make it serve again, even if no peer dials it.
    nodes[1..].iter_mut().for_each(Node::kill);
    nodes[0] = Node::start(ports, &flags);
    wait_for("it ends again", || nodes[0].has_exited().then_some(()));
    nodes[0].wait_log("start it on other ports");
    assert_eq!(eventually(&Node::start(Ports::free(), &flags), &["GET", "stray"]), bulk("1"));
}

/// Restarts the nodes with these indexes on new ports; `hints` names the node that each is given with
/// `--join`.
fn moved(name: &str, hints: &[(usize, Option<usize>)]) {
    let (_exclusive, dir) = (exclusive(), Dir::new(name));
    let mut nodes = cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    assert_eq!(eventually(&nodes[0], &["SET", "kept", "yes"]), ok());
    for (index, _) in hints {
        nodes[*index].kill();
        nodes[*index].ports = Ports::free();
    }
    for (index, hint) in hints {
        let data = dir.at(&index.to_string());
        let hint = hint.map(|hint| format!("--join=localhost:{}", nodes[hint].ports.peer));
        let flags: Vec<&str> = ["--dir", &data].into_iter().chain(hint.as_deref()).collect();
        nodes[*index] = Node::start(nodes[*index].ports, &flags);
    }
    let wanted: Vec<String> = nodes.iter().map(|node| format!("127.0.0.1:{}", node.ports.peer)).collect();
    for node in &nodes {
        assert_eq!(eventually(node, &["GET", "kept"]), bulk("yes"));
        wait_for("meta has the new addresses, and all are linked", || {
            let status = node.status()?;
            let mut members = status["nodes"].as_array()?.iter().zip(&wanted);
            members
                .all(|(member, wanted)| member["peer"] == *wanted && member["linked"] == true)
                .then_some(())
        });
    }
}

#[test]
fn two_nodes_at_new_addresses_are_found_through_their_inbound_links() {
    moved("moved-two", &[(1, None), (2, None)]);
}

#[test]
fn three_nodes_at_new_addresses_find_each_other_through_a_chain_of_hints() {
    moved("moved-three", &[(0, None), (1, Some(0)), (2, Some(1))]);
}
