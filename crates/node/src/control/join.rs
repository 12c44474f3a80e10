//! Join requests, as existing members handle them: the new node is added to the catalog, and is told its id
//! and its peers.

use crate::Node;
use base::GroupId;
use base::codec::Encode;
use bytes::Bytes;
use catalog::command::{CatalogCommand, CatalogOutcome, outcome_of};
use catalog::member::{JoinRequest, PeerAddress};
use catalog::state::ENGINES_VERSION;
use env::api::{Effect, JoinReply, Level};
use env::request::Waiter;
use shard::op::Op;

impl Node {
    /// Proposes to add the node to the catalog. `ticket` identifies the request at the driver.
    pub(crate) fn handle_join_request(&mut self, ticket: u64, request: JoinRequest) {
        if request.host.is_some() && self.env.cluster_version() < ENGINES_VERSION {
            // Otherwise this node doesn't know the peers' versions yet, and the joining node retries.
            if self.env.peers().values().any(|peer| (1..ENGINES_VERSION).contains(&peer.version())) {
                let reason = "some nodes run a release that supports only one engine: upgrade all nodes to this release first";
                self.env.emit(Effect::JoinReply { ticket, reply: JoinReply::Rejected(reason.into()) });
            }
            return;
        }
        let command = CatalogCommand::AddNode { request: request.clone() }.to_bytes();
        self.joins.insert(ticket, request);
        self.raft.ensure_group(&self.env, GroupId::META);
        self.write(GroupId::META, Waiter::Join(ticket), &Op::Catalog(&command));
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
            CatalogOutcome::Rejected(reason) => JoinReply::Rejected(reason),
            CatalogOutcome::Done
            | CatalogOutcome::Replaced { .. }
            | CatalogOutcome::Deleted(_)
            | CatalogOutcome::JobStopping(_)
            | CatalogOutcome::Database { .. } => return,
        };
        self.env.emit(Effect::JoinReply { ticket, reply });
    }
}
