//! Address discovery for a node that is a member already: `--join` names places where other members may be
//! now. The only node of a cluster that `sihai recover` has created also invites the empty nodes at those
//! places.

use crate::clock;
use crate::engine::Engine;
use crate::handshake::{self, DialRequest, HandshakeError, Identity};
use crate::peers::{self, Links};
use crate::random;
use base::{Duration, NodeId};
use node::Node;
use node::api::{Input, PeerAddress};
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use tokio::time::sleep;

/// The interval between probes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between invitations. Empty initial members take longer than this to create a cluster.
const INVITATION_INTERVAL: Duration = Duration::from_millis(100);

/// Identifies the nodes at `hint`: at startup, and then whenever a member has no link.
pub(super) async fn probe(engine: Rc<Engine<Node>>, hint: String) {
    let me = engine.links().me();
    let mut has_warned = false;
    loop {
        // One name may stand for several members.
        for address in peers::resolve(&hint).await.unwrap_or_default() {
            let address = address.to_string();
            let found = identify(&address, engine.links()).await.filter(|found| found.node != NodeId::NONE);
            let Some(Identity { cluster, node }) = found else { continue };
            if cluster == me.cluster {
                // Copies of a running cluster must be refused there before they find each other.
                while engine.links().awaits_verdict() {
                    sleep(INVITATION_INTERVAL).await;
                }
                engine.step(clock::now(), Input::Located(PeerAddress { node, address }));
            } else if engine.former_clusters().contains(&cluster) {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::error!(
                        "{hint} still runs a member of the cluster that this one was recovered from. If this is a copy, \
                         leave that alone, and correct --join or --initial-members here. Otherwise stop it, and start it with \
                         an empty --dir"
                    );
                }
            } else if !std::mem::replace(&mut has_warned, true) {
                let advice = match engine.former_clusters().is_empty() {
                    true => "To join, start it with an empty --dir",
                    false => {
                        "This one holds recovered data, perhaps the only copy: do NOT empty it. If the other cluster was \
                         created by accident, stop its nodes, empty their directories, and give them --join with this node"
                    }
                };
                tracing::error!(
                    "this node has NOT joined {hint}: that belongs to cluster {cluster:032x}, and this directory to cluster \
                     {:032x}. {advice}",
                    me.cluster
                );
            }
        }
        sleep(INTERVAL).await;
        while engine.links().are_all_up() {
            sleep(INTERVAL).await;
        }
    }
}

/// While this node is the only member of a recovered cluster, tells an empty node at `hint` this node's
/// address. If this node isn't among the empty node's initial members, those members would otherwise create a
/// second cluster.
pub(super) async fn invite(engine: Rc<Engine<Node>>, hint: String) {
    while engine.status().loading {
        sleep(INVITATION_INTERVAL).await;
    }
    let links = engine.links();
    while !engine.former_clusters().is_empty() && super::claims::is_alone(&engine.status()) {
        let mut pause = INVITATION_INTERVAL;
        for address in peers::resolve(&hint).await.unwrap_or_default() {
            let Some(found) = identify(&address.to_string(), links).await else { continue };
            pause = INTERVAL;
            if found.node == NodeId::NONE {
                claim(&address.to_string(), links).await;
            }
        }
        sleep(pause).await;
    }
}

/// Dials an empty node as if the empty node had been a member, which makes it ask for this node's address.
async fn claim(address: &str, links: &Links) -> Option<()> {
    let mut stream = peers::connect(address, links.secret(), links.tls()).await.ok()?;
    let (secret, me) = (&links.secret().bound_to(&stream), links.me().clone());
    let request = DialRequest::Member { to: NodeId(me.node.0 - 1), me, link_silent: false };
    let Err(HandshakeError::Displaced(_)) =
        handshake::dial(&mut stream, &request, secret, random::bytes()).await
    else {
        return None;
    };
    let own = links.address.borrow().clone();
    handshake::send_address(&mut stream, &own).await.ok()
}

/// The identity of the node at `address`, if that node knows the secret. A node without a cluster has the id
/// `NONE`.
async fn identify(address: &str, links: &Links) -> Option<Identity> {
    let mut stream = peers::connect(address, links.secret(), links.tls()).await.ok()?;
    let secret = &links.secret().bound_to(&stream);
    handshake::dial(&mut stream, &DialRequest::Joiner, secret, random::bytes()).await.ok()
}

/// For a node that listens on all addresses: notices that the machine no longer has the address that the
/// catalog records, as after a container's restart.
pub(super) async fn watch_own_address(engine: Rc<Engine<Node>>) {
    let is_foreign = |address: SocketAddr| {
        UdpSocket::bind((address.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    loop {
        sleep(INTERVAL).await;
        let status = engine.status();
        let me = status.nodes.iter().find(|node| node.id == status.me);
        if me.is_some_and(|me| me.addresses.peer.parse().is_ok_and(is_foreign)) {
            return engine.step(clock::now(), Input::AddressLost);
        }
        if status.ready {
            return;
        }
    }
}
