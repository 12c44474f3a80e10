//! A memory cap rejects new data, but doesn't stop the node.

use crate::common::{Dir, Node, Ports, eventually, exclusive, fill, ok};
use resp::Frame;

#[test]
fn under_a_memory_cap_writes_get_oom_and_the_node_restarts() {
    let (_exclusive, dir) = (exclusive(), Dir::new("capped"));
    let start = |ports| Node::start_capped(ports, &dir);
    let mut node = start(Ports::free());
    let written = fill(&node, 100_000, "OOM command not allowed: node 1 would exceed its memory limit");
    node.kill();
    let node = start(node.ports);
    assert_eq!(node.client().call(&["DBSIZE"]), Frame::Integer(written as i64));
    assert_eq!(node.client().call(&["FLUSHALL"]), ok());
    assert_eq!(eventually(&node, &["SET", "after", "1"]), ok());
}
