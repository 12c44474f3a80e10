//! A node that is started at other addresses than before tells its cluster. Nobody's call reaches it until meta knows, so it hears of no
//! leader: it tells all, and meta's leader takes it up.

use crate::api::{Addresses, Level};
use crate::hub::Waiter;
use crate::meta::{ENGINES_VERSION, MetaCommand};
use crate::node::Node;
use crate::op::Op;
use crate::wire::PeerMessage;
use base::codec::Encode;
use base::{GroupId, NodeId};
use std::net::SocketAddr;

impl Node {
    /// Says where this node is, as long as meta has it elsewhere.
    pub(crate) fn tend_addresses(&mut self) {
        let Some(member) = self.meta().and_then(|meta| meta.active_member(self.hub.me)) else { return };
        let (known, own) = (&member.addresses, &self.hub.config.addresses);
        if known == own {
            return;
        }
        // A machine may have several addresses, and the one that the others have used is better than a guess.
        let own = if self.hub.config.guesses_address && !is_hidden(known) {
            with_ports(known, own)
        } else {
            own.clone()
        };
        if *known == own {
            return;
        }
        if self.hub.cluster_version >= ENGINES_VERSION {
            self.hub.send_to_all(&PeerMessage::Moved(own.clone()));
        }
        self.moved(self.hub.me, own);
    }

    /// A node says that it is at these addresses. It isn't believed while it answers at the old ones: that is a copy of its directory speaking.
    pub(crate) fn moved(&mut self, node: NodeId, addresses: Addresses) {
        let Some(member) = self.meta().and_then(|meta| meta.active_member(node)) else { return };
        let known = &member.addresses;
        // Who listens on all addresses now answers on loopback as well.
        let has_come_out = is_hidden(known) && port_of(&known.peer) == port_of(&addresses.peer);
        let is_double = self.hub.reaches(node) && known.peer != addresses.peer && !has_come_out;
        if *known == addresses || is_double || self.leader_of(GroupId::META) != Some(self.hub.me) {
            return;
        }
        let text =
            format!("node {node} is at {} from now on, for clients at {}", addresses.peer, addresses.client);
        self.hub.note(Level::Info, text);
        let command = MetaCommand::SetAddresses { node, addresses }.to_bytes();
        self.write(GroupId::META, Waiter::Nobody, &Op::Meta(&command));
    }
}

/// Whether no other machine can reach them.
fn is_hidden(addresses: &Addresses) -> bool {
    addresses.peer.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

/// The machine of `known`, with the ports of `own`.
fn with_ports(known: &Addresses, own: &Addresses) -> Addresses {
    let machine = known.peer.strip_suffix(port_of(&known.peer)).unwrap_or_default();
    let at = |address: &str| format!("{machine}{}", port_of(address));
    Addresses { client: at(&own.client), peer: at(&own.peer), http: at(&own.http) }
}
