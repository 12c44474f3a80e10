//! The client libraries that need other replies than the rest, by their CLIENT SETINFO LIB-NAME.

use super::Client;

const NODE_REDIS: &[u8] = b"node-redis";
/// Followed by the language.
const GLIDE: &[u8] = b"Glide";
const LETTUCE: &[u8] = b"Lettuce";
const STACKEXCHANGE: &[u8] = b"SE.Redis";

impl Client {
    /// Whether it stays with a node, or with the first of its Sentinels, for as long as the handshake
    /// succeeds.
    pub(super) fn trusts_a_handshake(&self) -> bool {
        self.is_one_of([LETTUCE])
    }

    /// Whether it spreads one client's commands over the nodes that CLUSTER NODES names, also in standalone
    /// mode, so that they lose their order.
    pub(crate) fn spreads_over_nodes(&self) -> bool {
        self.is_one_of([STACKEXCHANGE])
    }

    /// Whether its cluster client reloads the slot map only when it can't reconnect to a node.
    pub(super) fn keeps_its_map(&self) -> bool {
        self.is_one_of([NODE_REDIS, GLIDE])
    }

    /// Whether its slot map should leave the replicas out. node-redis fails to connect to them. glide adds up
    /// the replies of all nodes to PUBSUB NUMSUB, although each covers the whole cluster. glide gets replicas
    /// only if it routes by zone, which shows in the INFO of its handshake.
    pub(crate) fn needs_masters_only(&self) -> bool {
        self.is_one_of([NODE_REDIS]) || self.is_one_of([GLIDE]) && !self.has_sent_info
    }

    /// Records that it has sent INFO.
    pub(crate) fn record_info(&mut self) {
        self.has_sent_info = true;
    }

    fn is_one_of<const N: usize>(&self, libraries: [&[u8]; N]) -> bool {
        libraries.iter().any(|name| self.library.0.starts_with(name))
    }
}
