//! A cluster of a release before the previous one is upgraded by restarting all its nodes. An operator who
//! tries a rolling upgrade instead is told what to do, and loses nothing.

use super::{Binary, Release, addr, call, succeed};
use crate::common::{Dir, Node, Ports, bulk, error_code, exclusive, is_rejection, ok, wait_for, wait_voters};
use resp::Frame;

const FLAGS: [&str; 2] = ["--shards", "4"];

#[test]
#[ignore = "needs 0.1.0: run .ci/long upgrade"]
fn a_cluster_of_0_1_0_serves_once_all_members_are_upgraded() {
    check_upgrade(Release::V0_1_0);
}

#[test]
#[ignore = "needs 0.2.0: run .ci/long upgrade"]
fn a_cluster_of_0_2_0_serves_once_all_members_are_upgraded() {
    check_upgrade(Release::V0_2_0);
}

#[test]
#[ignore = "needs 0.3.0: run .ci/long upgrade"]
fn a_cluster_of_0_3_0_serves_once_all_members_are_upgraded() {
    check_upgrade(Release::V0_3_0);
}

#[test]
#[ignore = "needs 0.3.0: run .ci/long upgrade"]
fn an_empty_node_of_0_3_0_is_refused_before_it_becomes_a_member() {
    let dir = Dir::new("old-joiner");
    let member = Binary::current().single(&dir);
    let flags = ["--dir", &dir.at("old"), "--join", &format!("127.0.0.1:{}", member.ports.peer)];
    let mut old = Release::V0_3_0.binary().start(Ports::free(), &flags);
    assert_eq!(old.wait_exit().code(), Some(1));
    old.wait_log("its release is too old");
    assert_eq!(member.status().expect("it is served")["nodes"].as_array().map(Vec::len), Some(1));
}

fn check_upgrade(release: Release) {
    let _exclusive = exclusive();
    let (dir, old, new) = (Dir::new("restart"), release.binary(), Binary::current());
    let mut nodes = old.cluster(&dir, 3, &FLAGS);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let restart = |nodes: &mut [Node], number: usize, binary: &Binary| {
        nodes[number].kill();
        let data = dir.at(&number.to_string());
        nodes[number] = binary.start(nodes[number].ports, &[&["--dir", &data][..], &FLAGS].concat());
    };
    write(&nodes[0], "before");

    // The old nodes serve their clients beside an upgraded one, which can still be rolled back.
    restart(&mut nodes, 0, &new);
    wait_for_obstacle(&nodes[0], "node 2 offers only cluster version");
    assert_eq!(error_code(&call(&mut nodes[0].client(), "GET {a}key")).as_deref(), Some("LOADING"));
    assert!(!new.run(&["node", "list", &addr(&nodes[0])]).out.contains("Sentinel clients are sent"));
    write(&nodes[1], "mixed");
    restart(&mut nodes, 0, &old);
    nodes.iter_mut().for_each(Node::wait_ready);
    assert_written(&nodes[0], "mixed");

    // The third node is lost during the upgrade.
    nodes.iter_mut().for_each(Node::kill);
    (0..2).for_each(|number| restart(&mut nodes, number, &new));
    wait_for_obstacle(&nodes[0], "node 3 is down");
    wait_for("a leader of the meta group", || {
        (call(&mut nodes[0].client(), "CONFIG SET cluster-version-hold no") == ok()).then_some(())
    });
    new.succeed(&["node", "remove", "3", "--force", &addr(&nodes[0])]);
    nodes[..2].iter_mut().for_each(Node::wait_ready);
    assert_written(&nodes[1], "mixed");
    succeed(&mut nodes[0].client(), "MSET {a}key after {b}key after");
}

fn wait_for_obstacle(node: &Node, obstacle: &str) {
    wait_for(obstacle, || {
        Binary::current().run(&["status", &addr(node)]).out.contains(obstacle).then_some(())
    });
}

/// Writes one value on two shards. The write is repeated until it is acknowledged.
fn write(node: &Node, value: &str) {
    let command = format!("MSET {{a}}key {value} {{b}}key {value}");
    wait_for(&command, || (call(&mut node.client(), &command) == ok()).then_some(()));
}

fn assert_written(node: &Node, value: &str) {
    let read = || Some(call(&mut node.client(), "MGET {a}key {b}key")).filter(|reply| !is_rejection(reply));
    assert_eq!(wait_for("a read", read), Frame::Array(vec![bulk(value); 2]));
}
