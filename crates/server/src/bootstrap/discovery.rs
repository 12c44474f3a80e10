//! Address discovery for a node that is a member already: `--join` names places where other members may be
//! now.

use crate::clock;
use crate::engine::Engine;
use crate::handshake::{self, DialRequest, Identity};
use crate::peers::{self, Links};
use crate::random;
use base::Duration;
use node::Node;
use node::api::{Input, PeerAddress};
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use tokio::time::sleep;

/// The interval between probes.
const INTERVAL: Duration = Duration::from_secs(1);

/// Identifies the nodes at `hint`: at startup, and then whenever a member has no link.
pub(super) async fn probe(engine: Rc<Engine<Node>>, hint: String) {
    let me = engine.links().me();
    let mut has_warned = false;
    loop {
        // One name may stand for several members.
        for address in peers::resolve(&hint).await.unwrap_or_default() {
            let address = address.to_string();
            let Some(Identity { cluster, node }) = identify(&address, engine.links()).await else { continue };
            if cluster == me.cluster {
                engine.step(clock::now(), Input::Located(PeerAddress { node, address }));
            } else if engine.former_clusters().contains(&cluster) {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::error!(
                        "{hint} still runs a member of the cluster that this one was recovered from: stop it, and start it \
                         with an empty --dir"
                    );
                }
            } else if !std::mem::replace(&mut has_warned, true) {
                tracing::error!(
                    "this node has NOT joined {hint}: that belongs to cluster {cluster:032x}, and this directory to cluster {:032x}. To \
                     join, start it with an empty --dir",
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

/// The node at `address`, if it knows the secret and has a cluster.
async fn identify(address: &str, links: &Links) -> Option<Identity> {
    let mut stream = peers::connect(address, links.secret(), links.tls()).await.ok()?;
    let secret = &links.secret().bound_to(&stream);
    let found = handshake::dial(&mut stream, &DialRequest::Joiner, secret, random::bytes()).await.ok()?;
    (found.node != base::NodeId::NONE).then_some(found)
}

/// For a node that listens on all addresses: notices that the machine doesn't have the recorded one, as after
/// a container's restart.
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
