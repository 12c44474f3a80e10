//! What the peer port must know of a recovered cluster.

use super::Engine;
use node::Node;

impl Engine<Node> {
    /// The clusters that this node's was recovered from, once it has a catalog.
    pub(crate) fn former_clusters(&self) -> Vec<u128> {
        self.core.borrow().former_clusters()
    }
}
