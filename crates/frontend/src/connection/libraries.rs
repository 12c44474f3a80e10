//! The client libraries that need other replies than the rest, by their CLIENT SETINFO LIB-NAME.

use super::Client;

const NODE_REDIS: &[u8] = b"node-redis";
/// Followed by the language.
const GLIDE: &[u8] = b"Glide";

impl Client {
    /// Whether its cluster client reloads the slot map only when it can't reconnect to a node.
    pub(super) fn keeps_its_map(&self) -> bool {
        self.is_one_of([NODE_REDIS, GLIDE])
    }

    /// Whether it can't use a slot map in which one range's master is another's replica: node-redis fails to
    /// connect to replicas, and glide merges all such ranges.
    pub(crate) fn needs_one_role_per_node(&self) -> bool {
        self.is_one_of([NODE_REDIS, GLIDE])
    }

    fn is_one_of<const N: usize>(&self, libraries: [&[u8]; N]) -> bool {
        libraries.iter().any(|name| self.library.0.starts_with(name))
    }
}
