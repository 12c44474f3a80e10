//! A member's addresses, and its request to join.

use base::NodeId;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};

/// A node's addresses, each as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// For Redis clients.
    pub client: String,
    /// For other nodes.
    pub peer: String,
    /// For browsers, probes and Prometheus.
    pub http: String,
}

/// A member's peer address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The member.
    pub node: NodeId,
    /// `host:port` of its peer port.
    pub address: String,
}

/// A request to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// Random, generated once and kept until the join succeeds. Makes retries idempotent.
    pub nonce: u128,
    /// The joining node's addresses.
    pub addresses: Addresses,
    /// The first engine of the node's process; `None` if the node is that engine.
    pub host: Option<NodeId>,
    /// The node's zone. An additional engine has no zone of its own.
    pub zone: Option<String>,
}

impl JoinRequest {
    /// Decodes a request. The preceding tag determines `has_host` and `has_zone`.
    pub fn read(from: &mut Decoder, has_host: bool, has_zone: bool) -> Result<Self, DecodeError> {
        let (nonce, addresses) = (u128::decode(from)?, Addresses::decode(from)?);
        let host = has_host.then(|| NodeId::decode(from)).transpose()?;
        Ok(Self { nonce, addresses, host, zone: has_zone.then(|| from.string()).transpose()? })
    }
}

impl Encode for JoinRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.nonce.encode(to);
        self.addresses.encode(to);
        match (self.host, &self.zone) {
            (Some(host), _) => host.encode(to),
            (None, Some(zone)) => to.str(zone),
            (None, None) => {}
        }
    }
}

base::codec!(Addresses { client, peer, http });
