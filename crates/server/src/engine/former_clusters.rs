//! The former clusters of a recovered cluster, whose members the peer port must recognize.

use super::Engine;
use node::Node;

impl Engine<Node> {
    /// The clusters that this node's cluster was recovered from; empty until the node has a catalog.
    pub(crate) fn former_clusters(&self) -> Vec<u128> {
        self.core.borrow().former_clusters()
    }
}
