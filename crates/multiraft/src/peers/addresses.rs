//! The members to keep links to, and their addresses.
//!
//! The catalog records every member's addresses, but changing them needs a quorum, and a quorum needs links.
//! So a node that can't reach a member tries any other address that it learns: from the member itself, from a
//! third member, or from `--join`.
//!
//! Such a *relocation* is kept in memory until the catalog has a new address. A wrong address does no harm,
//! because the handshake checks the node id.

use crate::groups::MultiRaft;
use base::codec::Encode;
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use catalog::command::CatalogCommand;
use catalog::member::{Addresses, PeerAddress};
use catalog::state::databases::Mode;
use catalog::view::CatalogView;
use env::api::{Effect, Level};
use env::peer::Peer;
use env::request::Waiter;
use env::wire::PeerMessage;
use env::{Env, Io};
use shard::op::Op;
use std::net::SocketAddr;

/// How long a readmitted node may be silent: longer than the driver's pause between two dials.
const READMISSION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a link must be down before another address is tried: longer than the driver's pause between two
/// dials.
const RELOCATE_AFTER: Duration = Duration::from_millis(1_500);

/// How long a new address is tried before the recorded address is used again: longer than a slow name lookup.
const RELOCATION_TIMEOUT: Duration = Duration::from_secs(12);

/// Interval at which addresses are sent to peers that seem to lack them.
const SHARE_INTERVAL: Duration = Duration::from_secs(1);

/// Addresses that are dialed instead of the addresses that the catalog records.
#[derive(Debug, Default)]
pub(crate) struct Relocations {
    by_node: OrdMap<NodeId, Relocation>,
    next_share: Time,
}

#[derive(Debug)]
struct Relocation {
    recorded: String,
    address: String,
}

/// The removal notices and the readmitted nodes, which this node's catalog may not show.
#[derive(Debug, Default)]
pub struct Removals {
    /// When a member first reported that this node was removed from the cluster.
    noticed_at: Option<Time>,
    /// The members that have reported this node's removal.
    rejected_by: OrdSet<NodeId>,
    /// The removed nodes that may hand over their available data, each with the time at which that permission
    /// ends.
    pub(super) readmitted: OrdMap<NodeId, Time>,
}

impl MultiRaft {
    /// The notices of this node's removal, and the readmitted nodes.
    pub fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Keeps links to all members. A removed node keeps its link while one of its replicas is still in a
    /// group, or while it is readmitted.
    pub fn refresh_members(&mut self, env: &mut Env) {
        self.removals.readmitted.retain(|node, until| {
            if env.is_in_contact(*node) {
                *until = env.now() + READMISSION_TIMEOUT;
            }
            env.now() < *until
        });
        let Some(catalog) = self.catalog() else { return };
        let is_needed = |node: NodeId| {
            let mut replicated = self.replicas.iter().filter(|replica| !replica.id().is_local());
            replicated.any(|replica| replica.raft.membership().on_node(node).is_some())
        };
        let (members, departed): (Vec<_>, Vec<_>) = catalog.nodes().iter().partition(|(node, _)| {
            !catalog.is_removed(**node) || is_needed(**node) || self.removals.readmitted.contains_key(node)
        });
        let address = |node, of: &Addresses| PeerAddress { node, address: of.peer.clone() };
        let mut addresses =
            Vec::from_iter(members.into_iter().map(|(node, it)| address(*node, &it.addresses)));
        let departed: Vec<NodeId> = departed.into_iter().map(|(node, _)| *node).collect();
        let has_available = catalog.databases().values().any(|record| record.mode == Mode::Available);
        let gossip_members = addresses.iter().map(|address| address.node).filter(|_| has_available).collect();
        // Keep the addresses that the catalog doesn't know yet. A new node replays the catalog from the
        // beginning, and must get the rest of it from members that joined later.
        addresses.extend(
            self.view.addresses.iter().filter(|peer| !catalog.nodes().contains_key(&peer.node)).cloned(),
        );
        self.view.gossip_members = gossip_members;
        if addresses != self.view.addresses {
            self.view.addresses = addresses;
            self.relocations.publish(&self.view, env);
            self.identity.persist(&self.view, env);
        }
        if departed != self.view.departed {
            env.emit(Effect::SetRemovedPeers(departed.clone()));
            self.view.departed = departed;
        }
    }

    /// Keeps a link to a removed node that has called, until that node exits. The node may have acknowledged
    /// writes to available databases that no member has.
    pub fn readmit_removed(&mut self, env: &mut Env, node: NodeId) {
        if !self.view.gossip_members.is_empty() && !self.view.removed && self.view.departed.contains(&node) {
            base::mark!("removed_node_readmitted");
            self.removals.readmitted.insert(node, env.now() + READMISSION_TIMEOUT);
            self.refresh_members(env);
        }
    }

    /// Handles the report of member `by` that this node was removed while it was offline. This node continues
    /// as if the catalog had said so, because other nodes may still need its data.
    pub fn handle_removal_notice(&mut self, env: &mut Env, by: NodeId) {
        self.removals.rejected_by.insert(by);
        if self.removals.noticed_at.is_none() {
            self.removals.noticed_at = Some(env.now());
            (self.view.removed, self.view.any_removed) = (true, true);
            let text = format!(
                "node {by} says that this node was removed from the cluster while it was away: it accepts no more writes to available databases, and exits once no other node needs its data"
            );
            env.log(Level::Warn, text);
        }
    }

    /// Handles a reported address of a member. The address is tried if the member doesn't answer at its
    /// recorded one.
    pub fn handle_address_hint(&mut self, env: &mut Env, PeerAddress { node, address }: PeerAddress) {
        let Some(recorded) = self.view.addresses.iter().find(|peer| peer.node == node) else { return };
        let now = env.now();
        let Some(peer) = env.peers_mut().get_mut(&node) else { return };
        let is_lost = !peer.is_up() && now.since(peer.down_since()) >= RELOCATE_AFTER;
        if !is_lost || recorded.address == address || self.relocations.of(recorded).is_some() {
            return;
        }
        peer.restart_downtime(now);
        let recorded = recorded.address.clone();
        env.log(Level::Info, format!("node {node} doesn't answer at {recorded}; trying {address}"));
        self.relocations.by_node.insert(node, Relocation { recorded, address });
        self.relocations.publish(&self.view, env);
    }

    /// Expires relocations, shares addresses with peers, and reports a change of this node's own addresses.
    /// Runs at every heartbeat.
    pub(super) fn tick_addresses(&mut self, io: &mut Io) {
        self.relocations.expire(&self.view, io.env);
        let Some(member) = self.catalog().and_then(|catalog| catalog.active_member(io.env.me())) else {
            return;
        };
        let (known, own) = (&member.addresses, &io.env.config().addresses);
        // A machine may have several addresses, and the address that the other nodes have used is better than
        // a guess.
        let keeps_ip = io.env.config().guesses_address && !is_loopback(known);
        let own = if keeps_ip && known != own { with_ports(known, own) } else { own.clone() };
        let has_moved = *known != own;
        if io.env.now() >= self.relocations.next_share {
            self.relocations.next_share = io.env.now() + SHARE_INTERVAL;
            self.relocations.share(&self.view, io.env, &own);
        }
        if has_moved {
            if self.view.known {
                io.env.send_to_all(&PeerMessage::AddressChanged(own.clone()));
            }
            self.handle_address_change(io, io.env.me(), own);
        }
    }

    /// Handles a node's report of its own addresses. The report is ignored while the node still answers at
    /// its old addresses, because the sender then runs on a copy of the node's data directory.
    pub(super) fn handle_address_change(&mut self, io: &mut Io, node: NodeId, addresses: Addresses) {
        self.handle_address_hint(io.env, PeerAddress { node, address: addresses.peer.clone() });
        let Some(member) = self.catalog().and_then(|catalog| catalog.active_member(node)) else { return };
        let known = &member.addresses;
        // A node that now listens on all interfaces still answers on loopback.
        let became_public = is_loopback(known) && port_of(&known.peer) == port_of(&addresses.peer);
        let answers_at_old = io.env.is_connected(node) && !self.relocations.by_node.contains_key(&node);
        let is_clone = answers_at_old && known.peer != addresses.peer && !became_public;
        if *known == addresses || is_clone || self.leader_of(io.env, GroupId::META) != Some(io.env.me()) {
            return;
        }
        let text =
            format!("node {node} is at {} from now on, for clients at {}", addresses.peer, addresses.client);
        io.env.log(Level::Info, text);
        let command = CatalogCommand::SetAddresses { node, addresses }.to_bytes();
        self.write(io, GroupId::META, Waiter::None, &Op::Catalog(&command));
    }
}

impl Removals {
    /// Whether a removed node is readmitted.
    pub fn has_readmitted(&self) -> bool {
        !self.readmitted.is_empty()
    }

    /// Whether `node` has a link only to hand over its available data.
    pub fn is_readmitted(&self, node: NodeId) -> bool {
        self.readmitted.contains_key(&node)
    }

    /// Whether member `node` has reported this node's removal, and so needs none of its replicas.
    pub fn is_rejected_by(&self, node: NodeId) -> bool {
        self.rejected_by.contains(&node)
    }

    /// When this node learned from a member that it was removed, if it did.
    pub fn noticed_at(&self) -> Option<Time> {
        self.noticed_at
    }
}

impl Relocations {
    /// The addresses to dial, for all other members.
    fn peer_addresses(&self, view: &CatalogView, env: &Env) -> Vec<PeerAddress> {
        let dialed = |peer: &PeerAddress| {
            let host = env.config().host.as_ref().filter(|host| host.node == peer.node);
            let address = host.map(|host| &host.address).or(self.of(peer)).unwrap_or(&peer.address);
            PeerAddress { node: peer.node, address: address.clone() }
        };
        view.addresses.iter().filter(|peer| peer.node != env.me()).map(dialed).collect()
    }

    fn expire(&mut self, view: &CatalogView, env: &mut Env) {
        let count = self.by_node.len();
        self.by_node.retain(|node, relocation| {
            let mut recorded = view.addresses.iter();
            let is_current = recorded.any(|peer| peer.node == *node && peer.address == relocation.recorded);
            let peer = env.peers().get(node).filter(|_| is_current);
            peer.is_some_and(|peer| peer.is_up() || env.now().since(peer.down_since()) < RELOCATION_TIMEOUT)
        });
        if self.by_node.len() < count {
            self.publish(view, env);
        }
    }

    /// Sends each peer the addresses of the members that the peer doesn't reach, this node included. The
    /// peer's catalog may be outdated.
    fn share(&mut self, view: &CatalogView, env: &mut Env, own: &Addresses) {
        let reached: Vec<NodeId> = env.active_peers().collect();
        let mut addresses = self.peer_addresses(view, env);
        addresses.retain(|peer| reached.contains(&peer.node));
        for to in Vec::from_iter(env.peers().keys().copied()) {
            let is_reached = reached.contains(&to);
            if !is_reached {
                env.send(to, &PeerMessage::AddressChanged(own.clone()));
            }
            for peer in addresses.iter().filter(|peer| peer.node != to) {
                if !is_reached || !env.peers()[&to].active_peers().contains(&peer.node) {
                    env.send(to, &PeerMessage::Located(peer.clone()));
                }
            }
        }
    }

    /// Tells the driver which peers to dial, and where.
    pub(crate) fn publish(&mut self, view: &CatalogView, env: &mut Env) {
        let others = self.peer_addresses(view, env);
        let now = env.now();
        for peer in &others {
            env.peers_mut().entry(peer.node).or_insert_with(|| Peer::new(now));
        }
        // Keep connected peers: a joining node may connect before the catalog lists it, and the link is
        // reported only once.
        env.peers_mut().retain(|node, peer| peer.is_up() || others.iter().any(|listed| listed.node == *node));
        env.emit(Effect::SetPeers(others));
    }

    /// The address that replaces the recorded address of `peer`, if there is one.
    fn of(&self, peer: &PeerAddress) -> Option<&String> {
        let relocation = self.by_node.get(&peer.node)?;
        (relocation.recorded == peer.address).then_some(&relocation.address)
    }
}

/// Whether the peer address is a loopback address, which no other machine can reach.
fn is_loopback(addresses: &Addresses) -> bool {
    addresses.peer.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

/// The host of `known`, with the ports of `own`.
fn with_ports(known: &Addresses, own: &Addresses) -> Addresses {
    let machine = known.peer.strip_suffix(port_of(&known.peer)).unwrap_or_default();
    let at = |address: &str| format!("{machine}{}", port_of(address));
    Addresses { client: at(&own.client), peer: at(&own.peer), http: at(&own.http) }
}
