//! Join requests, as existing members handle them: the new node is added to the catalog, and is told its id
//! and its peers. Also the end of a new cluster's formation, and a member's change of zone.

use crate::Node;
use base::GroupId;
use base::codec::Encode;
use bytes::Bytes;
use catalog::acl::password::PasswordDigest;
use catalog::command::{CatalogCommand, CatalogOutcome, outcome_of};
use catalog::member::{JoinRequest, PeerAddress};
use catalog::state::setting;
use env::api::{Effect, JoinReply, Level};
use env::request::Waiter;
use shard::op::Op;

impl Node {
    /// Lets a new cluster serve, once its initial members have joined and vote.
    pub(crate) fn tick_formation(&mut self) {
        let Some(catalog) = self.led_catalog() else { return };
        let Some(awaited) = catalog.awaited_members() else { return };
        let is_complete = catalog.hosts().engines.len() >= awaited
            && catalog.active().all(|(node, _)| node == self.env.me() || self.env.is_in_contact(node));
        let meta_voters =
            self.raft.replica(GroupId::META).map_or(0, |meta| meta.raft().membership().voters.len());
        // Two hosts have one voter.
        if is_complete && (awaited <= 2 || (meta_voters > 1 && self.raft.leaders().guaranteed_disks() > 1)) {
            self.change_catalog(&CatalogCommand::Unset { key: setting::INITIAL_MEMBERS.into() });
        }
    }

    /// Records this node's zone in the catalog, if the node was started with a different zone.
    pub(crate) fn tick_zone(&mut self) {
        let (node, config) = (self.env.me(), self.env.config());
        let (Some(zone), Some(catalog)) = (&config.zone, self.raft.catalog()) else { return };
        let is_new = catalog.active_member(node).is_some_and(|member| member.host.is_none())
            && catalog.zone_of(node) != Some(zone);
        if is_new && !self.frontend.is_loading() && !self.raft.is_forwarding(GroupId::META) {
            let command = catalog.at_this_epoch(CatalogCommand::SetZone { node, zone: zone.clone() });
            if self.raft.memory_view().zone_shortage(&self.env).is_none() {
                self.change_catalog(&command);
            }
        }
    }

    /// Whether a node without a cluster secret may join with `password`, or without a password. `None` until
    /// the users are known.
    pub fn admits_joiner(&self, password: Option<PasswordDigest>) -> Option<bool> {
        self.frontend.is_administrator(password)
    }

    /// Proposes to add the node to the catalog. `ticket` identifies the request at the driver.
    pub(crate) fn handle_join_request(&mut self, ticket: u64, request: JoinRequest) {
        if self.env.awaits_upgrade() {
            // The joining node retries until this node has a catalog, and the version lets it serve.
            return;
        }
        let command = CatalogCommand::AddNode { request: request.clone() };
        if let Some(figures) = self.raft.memory_view().join_shortage(&self.env, &command) {
            let reply = JoinReply::Rejected(format!(
                "the replicas don't fit: {figures}, since zones take precedence over balance. Give it the --zone \
                 of another node, or raise maxmemory until its own zone has more nodes"
            ));
            return self.env.emit(Effect::JoinReply { ticket, reply });
        }
        self.joins.insert(ticket, request);
        self.raft.ensure_group(&self.env, GroupId::META);
        self.write(GroupId::META, Waiter::Join(ticket), &Op::Catalog(&command.to_bytes()));
    }

    /// Answers a join request. Without an outcome there is no reply, and the joining node retries.
    pub(crate) fn handle_join_result(&mut self, ticket: u64, outcome: Option<Bytes>) {
        let Some(join) = self.joins.remove(&ticket) else { return };
        let Some((outcome, _)) = outcome.and_then(|bytes| outcome_of(bytes).ok()) else { return };
        let reply = match outcome {
            CatalogOutcome::Joined { node } => {
                let Some(catalog) = self.raft.catalog() else { return };
                let cluster = catalog.cluster();
                let mut peers: Vec<PeerAddress> = catalog
                    .active()
                    .filter(|(id, _)| *id != node)
                    .map(|(id, member)| PeerAddress { node: id, address: member.addresses.peer.clone() })
                    .collect();
                // This node may not have applied its own join yet, but is a member all the same.
                if peers.iter().all(|peer| peer.node != self.env.me()) {
                    let address = self.env.config().addresses.peer.clone();
                    peers.push(PeerAddress { node: self.env.me(), address });
                }
                let address = &join.addresses.peer;
                let mut others = catalog.nodes().iter().filter(|(id, _)| **id != node);
                let before = others.rfind(|(_, member)| member.addresses.peer == *address);
                let replaced = before.map_or(String::new(), |(before, _)| {
                    format!(", in the place of node {before}, which was there before and is removed")
                });
                self.env.log(Level::Info, format!("node {node} at {address} has joined{replaced}"));
                JoinReply::Accepted { cluster, node, peers }
            }
            CatalogOutcome::Rejected(reason) => JoinReply::Rejected(reason.text().into()),
            CatalogOutcome::Done
            | CatalogOutcome::Replaced { .. }
            | CatalogOutcome::Deleted(_)
            | CatalogOutcome::JobStopping(_)
            | CatalogOutcome::Splitting(_)
            | CatalogOutcome::Moving(_)
            | CatalogOutcome::SwapOpened(_)
            | CatalogOutcome::SwapConflict
            | CatalogOutcome::Database { .. } => return,
        };
        self.env.emit(Effect::JoinReply { ticket, reply });
    }
}
