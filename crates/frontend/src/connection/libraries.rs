//! Workarounds for particular client libraries, which are recognized by their CLIENT SETINFO LIB-NAME.

use super::Client;

const NODE_REDIS: &[u8] = b"node-redis";
/// The prefix of glide's library names, which end in the language.
const GLIDE: &[u8] = b"Glide";
const LETTUCE: &[u8] = b"Lettuce";
const STACKEXCHANGE: &[u8] = b"SE.Redis";

impl Client {
    /// Whether the client's library stays with a node, or with its first Sentinel, while the handshake
    /// succeeds.
    pub(super) fn trusts_a_handshake(&self) -> bool {
        self.is_one_of([LETTUCE])
    }

    /// Whether the client's library spreads commands over all nodes of CLUSTER NODES, even in standalone
    /// mode. The commands then lose their order.
    pub(crate) fn spreads_over_nodes(&self) -> bool {
        self.is_one_of([STACKEXCHANGE])
    }

    /// Whether the client's library reloads the cluster's slot map only when it can't reconnect to a node.
    pub(super) fn keeps_its_map(&self) -> bool {
        self.is_one_of([NODE_REDIS, GLIDE])
    }

    /// Whether the slot map for this client should leave the replicas out. node-redis fails to connect to
    /// replicas. glide adds up all nodes' replies to PUBSUB NUMSUB, although each reply covers the whole
    /// cluster. glide does get the replicas if it routes by zone, in which case its handshake includes INFO.
    pub(crate) fn needs_masters_only(&self) -> bool {
        self.is_one_of([NODE_REDIS]) || self.is_one_of([GLIDE]) && !self.has_sent_info
    }

    /// Records that the client has sent INFO.
    pub(crate) fn record_info(&mut self) {
        self.has_sent_info = true;
    }

    fn is_one_of<const N: usize>(&self, libraries: [&[u8]; N]) -> bool {
        libraries.iter().any(|name| self.library.0.starts_with(name))
    }
}
