//! Peers: dispatches the messages that concern Raft groups, forwarding and links.
//!
//! `addresses` says where to dial, and `links` follows the connections. `heartbeat` exchanges each node's
//! state. From the heartbeats, `leaders` learns who leads, `distance` learns how far the other nodes are, and
//! `clock_skew` learns whether the local clock is right.

use crate::groups::{MultiRaft, ReplicaState};
use crate::replica::index_probes::handle_index_probe;
use crate::snapshot::create::serve_chunk;
use base::{GroupId, NodeId};
use env::Io;
use env::peer::Peer;
use env::wire::PeerMessage;
use raft::Input as RaftInput;
use shard::wait::WaitToken;

pub(crate) mod addresses;
mod clock_skew;
pub(crate) mod distance;
pub(crate) mod heartbeat;
pub(crate) mod leaders;
mod links;

/// The limit on group numbers. A message with a higher group number can't come from a Sihai node.
const GROUPS_MAX: u32 = 1 << 16;

impl MultiRaft {
    /// Handles a peer message that concerns Raft groups, forwarding or links. Ignores all other messages.
    pub fn handle_group_message(&mut self, io: &mut Io, from: NodeId, message: PeerMessage) {
        match message {
            PeerMessage::Raft { group, message } => self.handle_raft_message(io, from, group, message),
            PeerMessage::RaftHeartbeats(batch) => {
                batch.0.into_iter().for_each(|(group, it)| self.handle_raft_message(io, from, group, it))
            }
            PeerMessage::Heartbeat(heartbeat) => self.handle_heartbeat(io.env, from, heartbeat),
            PeerMessage::Majority(majority) => self.shared.leaders.record_majority(from, majority),
            PeerMessage::AddressChanged(addresses) => self.handle_address_change(io, from, addresses),
            PeerMessage::Located(peer) => self.handle_address_hint(io.env, peer),
            PeerMessage::Health(health) => update_peer(io, from, |peer| peer.record_health(health)),
            PeerMessage::Allowance(allowance) => {
                update_peer(io, from, |peer| peer.record_allowance(allowance))
            }
            PeerMessage::Memory(report) => self.shared.memory.handle_usage(io.env, from, *report),
            PeerMessage::IndexProbe(probe) if let Some(replica) = self.replica(probe.group) => {
                handle_index_probe(replica.group, &replica.machine, io.env, from, &probe)
            }
            PeerMessage::BuiltIndexes(built) if let Some(replica) = self.replica_mut(built.group) => {
                replica.index_probes.handle_answer(io.env.now(), from, built);
            }
            PeerMessage::PinQuestion(question) => self.indexer().handle_pin_question(io, from, question),
            PeerMessage::PinAnswer(answer) => self.indexer().handle_pin_answer(io, from, answer),
            PeerMessage::MemberRemoved => self.handle_removal_notice(io.env, from),
            PeerMessage::NotServing => update_peer(io, from, |peer| peer.record_not_serving()),
            PeerMessage::SentinelPort(port) => update_peer(io, from, |peer| peer.record_sentinel_port(port)),
            PeerMessage::Faults(faults) => update_peer(io, from, |peer| peer.record_faults(faults)),
            PeerMessage::ReadStarted { group, session, id } if session == io.env.session() => {
                self.handle_read_started(io, from, group, id)
            }
            PeerMessage::Ping(sent_at) => io.env.send(from, &PeerMessage::Pong(sent_at)),
            PeerMessage::Pong(sent_at) => self.distance.handle_pong(io.env, from, sent_at),
            PeerMessage::Distances(report) => _ = self.distance.handle_report(from, &report),
            PeerMessage::Request(request) => self.handle_forwarded_request(io, from, request),
            PeerMessage::Reply(reply) if reply.session == io.env.session() => {
                self.handle_forward_reply(io, from, reply)
            }
            PeerMessage::ChunkRequest(chunk) => {
                if let Some(replica) = self.replica_mut(chunk.group) {
                    replica.snapshots.keep(io.env.now());
                }
                // Chunks are served from disk, so a replica that is still loading can serve them too.
                serve_chunk(io.env, from, chunk);
            }
            PeerMessage::Chunk { id, bytes } => self.handle_chunk(io, from, id, bytes),
            PeerMessage::Removed { group, replica } => self.handle_replica_removed(io, group, replica),
            PeerMessage::CheckMembership { group, replica }
                if replica.node == from && self.replicas.excludes(group, replica) =>
            {
                io.env.send(from, &PeerMessage::Removed { group, replica });
            }
            PeerMessage::Waits { group, session, message } if session.node == from => {
                self.waits().handle(io, group, session, message)
            }
            PeerMessage::CancelWait { group, session, id } if session.node == from => {
                self.waits().cancel(io, io.env.me(), group, WaitToken { session, id })
            }
            PeerMessage::WaitRetried { group, session, id } if session.node == from => {
                self.waits().report_retried(io, io.env.me(), group, WaitToken { session, id })
            }
            PeerMessage::Value(message) => self.cold_values().handle_message(io, from, message),
            PeerMessage::WantCommitNotify => self.handle_commit_subscription(io.env, from),
            _ => {}
        }
    }

    fn handle_raft_message(&mut self, io: &mut Io, from: NodeId, group: GroupId, message: raft::Message) {
        if message.from.node != from || message.to.node != io.env.me() || group.0 >= GROUPS_MAX {
            return;
        }
        // A leader advances its shard's time, which never goes back. So votes count only from peers whose
        // clock this node has compared with its own.
        if matches!(message.body, raft::Body::PreVoteReply { .. } | raft::Body::VoteReply { .. })
            && io.env.peers().get(&from).is_some_and(|peer| !peer.has_clock_sample())
        {
            base::mark!("vote_precedes_heartbeat");
            return;
        }
        if group.is_meta() && matches!(message.body, raft::Body::Heartbeat { .. }) {
            self.heartbeats.align(io.env);
        }
        self.ensure_group(io.env, group);
        match &mut self.replicas[group] {
            _ if self.identity.is_quarantined(group) => {}
            state if state.is_starting() => {}
            ReplicaState::Active(replica) if replica.id() == message.to => {
                let sender = message.from;
                replica.handle_message(&mut self.shared.context(io), message);
                if self.replicas.excludes(group, sender) {
                    io.env.send(from, &PeerMessage::Removed { group, replica: sender });
                }
            }
            _ if self.shared.children.depend_on(group) => {}
            _ => {
                if self.identity.is_unused(group, message.to) {
                    self.create_replica(io, group, message.to);
                    // The first election of a new shard may precede this node's own split.
                    if self.view.known && group > self.view.local_group {
                        self.shorten_embargo(io.env, group);
                    }
                    if let Some(replica) = self.replicas.get_mut(group) {
                        replica.step(&mut self.shared.context(io), RaftInput::Message(message));
                    }
                }
            }
        }
    }
}

/// Records something about a peer, unless the peer is unknown.
fn update_peer(io: &mut Io, node: NodeId, update: impl FnOnce(&mut Peer)) {
    io.env.peers_mut().entry(node).and_modify(update);
}
