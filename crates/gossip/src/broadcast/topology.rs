//! Computes the broadcast trees and announcement neighbours. Nodes that agree on the live members compute the
//! same trees, so no coordination is needed.

use alloc::vec::Vec;
use base::NodeId;

/// The live nodes as a sorted ring, including this node.
#[derive(Debug)]
pub(crate) struct Topology {
    nodes: Vec<NodeId>,
    /// This node's index in `nodes`.
    me: usize,
}

impl Topology {
    pub fn new(me: NodeId, others: impl Iterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<NodeId> = others.chain([me]).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let me = nodes.partition_point(|node| *node < me);
        Self { nodes, me }
    }

    /// This node's children in the tree of `root`. Each root has its own tree, which spreads the load:
    /// counting around the ring from the root, the children of position p start at p × fanout + 1.
    pub fn children(&self, root: NodeId, star_max: usize, fanout: usize) -> impl Iterator<Item = NodeId> {
        let count = self.nodes.len();
        let fanout = if count <= star_max { count } else { fanout.max(1) };
        // If the root is gone, its successor takes its position.
        let top = self.nodes.partition_point(|node| *node < root) % count;
        let position = (self.me + count - top) % count;
        let first = position * fanout + 1;
        (first..first + fanout)
            .take_while(move |position| *position < count)
            .map(move |position| self.nodes[(top + position) % count])
    }

    /// The recipients of this node's announcements: evenly spaced around the ring, and offset by one so that
    /// the graph is connected. Every node has the same in-degree.
    pub fn neighbours(&self, wanted: usize) -> impl Iterator<Item = NodeId> {
        let count = self.nodes.len();
        let wanted = wanted.min(count - 1);
        (0..wanted).map(move |number| self.nodes[(self.me + 1 + number * count / wanted.max(1)) % count])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::OrdSet;

    fn topologies(count: u32) -> Vec<Topology> {
        let all = || (1..=count).map(|node| NodeId(node * 3));
        all().map(|me| Topology::new(me, all().filter(|node| *node != me))).collect()
    }

    #[test]
    fn every_tree_reaches_each_node_once() {
        for count in [1, 2, 3, 8, 9, 32, 100] {
            let all = topologies(count);
            // The second root isn't a member.
            for root in [NodeId(3), NodeId(4), NodeId(count * 3)] {
                let reached: Vec<NodeId> =
                    all.iter().flat_map(|topology| topology.children(root, 8, 6)).collect();
                let once: OrdSet<NodeId> = reached.iter().copied().collect();
                assert_eq!(
                    (reached.len(), once.len()),
                    (count as usize - 1, count as usize - 1),
                    "{count} nodes"
                );
            }
        }
    }

    #[test]
    fn neighbour_in_degree_is_uniform() {
        for count in [1_u32, 2, 3, 4, 5, 8, 31, 32, 100] {
            let mut received = base::OrdMap::<NodeId, u32>::new();
            for topology in topologies(count) {
                let of_one: Vec<NodeId> = topology.neighbours(3).collect();
                assert!(!of_one.contains(&topology.nodes[topology.me]), "{count} nodes: {of_one:?}");
                of_one.into_iter().for_each(|node| *received.entry(node).or_default() += 1);
            }
            assert!(received.values().all(|times| *times == 3.min(count - 1)), "{count} nodes: {received:?}");
        }
    }
}
