//! The `Gossip` state machine: its inputs and effects, and their dispatch to the failure detector, broadcast
//! and anti-entropy.

use crate::anti_entropy::{AntiEntropy, PeerState, Progress};
use crate::broadcast::Broadcaster;
use crate::config::Config;
use crate::detector::FailureDetector;
use crate::message::{Delta, Message};
use crate::source::Source;
use alloc::vec::Vec;
use base::{Context, Digest, NodeId, Outbox, Range, Rng, Time};
use bytes::Bytes;

/// An input to `Gossip`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The new cluster membership. It may include this node.
    Members(Vec<NodeId>),
    /// A message from another member.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A delta written by this node. It is durable and already in the source.
    LocalDelta(Delta),
    /// The response to [`Effect::Compare`].
    Compared {
        /// The id from the effect.
        request_id: u64,
        /// The parts whose local digest differs.
        differing: Vec<Range>,
    },
    /// Compares with all live peers now, because a client is waiting for replication. [`Gossip::peer_state`]
    /// has the results.
    CompareAll,
    /// A delivery couldn't be merged. A rejected delta never changes, but its keys may have been overwritten
    /// since, in which case a range repair brings them.
    Rejected,
}

/// An action that the node must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a message, or drop it if it can't be sent soon.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Apply a delta. It may be delivered more than once.
    Deliver(Delta),
    /// Merge a range fetched from a peer.
    DeliverRange {
        /// The range.
        range: Range,
        /// The peer's result of [`Source::extract`].
        bytes: Bytes,
    },
    /// Compare these digests with the local data, after all earlier deliveries. Wherever a digest is equal,
    /// this replica adopts the peer's context for that range, atomically with the comparison. Respond with
    /// [`Input::Compared`].
    Compare {
        /// Echoed in the response.
        request_id: u64,
        /// The ranges and the peer's digests.
        parts: Vec<(Range, Digest)>,
        /// The peer's causal context.
        context: Context,
    },
    /// A hint that a node considered dead is alive.
    Alive(NodeId),
    /// A hint that a node is dead or unreachable.
    Dead(NodeId),
    /// Log that a member sent an invalid message, which was dropped.
    Warning {
        /// The sender.
        from: NodeId,
        /// The problem, phrased to follow the node's name.
        what: &'static str,
    },
}

/// The gossip state machine of one node.
#[derive(Debug)]
pub struct Gossip {
    config: Config,
    detector: FailureDetector,
    broadcast: Broadcaster,
    anti_entropy: AntiEntropy,
    /// The detector's generation when the broadcast trees were built.
    generation: u64,
}

/// Emits a `Send` effect.
pub(crate) fn send(out: &mut Outbox<Effect>, to: NodeId, message: impl Into<Message>) {
    out.push(Effect::Send { to, message: message.into() });
}

impl Gossip {
    /// Creates a node without peers.
    pub fn new(config: Config) -> Self {
        Self {
            detector: FailureDetector::new(config.me, Rng::new(config.seed)),
            broadcast: Broadcaster::new(config.me),
            anti_entropy: AntiEntropy::default(),
            generation: 0,
            config,
        }
    }

    /// Handles one input to completion.
    pub fn step(&mut self, now: Time, input: Input, source: &dyn Source, out: &mut Outbox<Effect>) {
        match input {
            Input::Members(nodes) => {
                self.detector.set(&self.config, now, &nodes);
                self.anti_entropy.retain(|node| self.detector.is_member(node));
            }
            Input::Message { from, message } => self.handle_message(now, from, message, source, out),
            // There is no peer to send the delta to. Nodes that join later use range repair.
            Input::LocalDelta(_) if self.detector.is_alone() => {}
            Input::LocalDelta(delta) => self.broadcast.handle_local_delta(&self.config, now, &delta),
            Input::Compared { request_id, differing } => {
                self.anti_entropy.handle_compared(&self.config, request_id, &differing, source);
            }
            Input::Rejected => self.anti_entropy.handle_rejected(&self.config, now),
            Input::CompareAll => {
                self.anti_entropy.compare(self.detector.alive(), source, out);
            }
        }
        self.sync_members();
    }

    fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        if !self.detector.is_member(from) {
            // The sender was just added or removed, and one side doesn't know yet. Anything important is
            // resent.
            return;
        }
        self.detector.record_contact(from, out);
        let config = &self.config;
        match message {
            Message::Probe(message) => self.detector.step(config, now, from, message, out),
            Message::Broadcast(message) => {
                if self.broadcast.step(config, now, from, message, source, out).is_some() {
                    self.anti_entropy.start_repair(from, source);
                }
            }
            Message::Repair(message) => {
                let missing = self.anti_entropy.step(config, now, from, message, source, out);
                let missing = self.broadcast.unknown(source, &missing);
                self.broadcast.handle_missing(config, now, from, missing);
            }
        }
    }

    /// Rebuilds the broadcast trees if the set of live members has changed.
    fn sync_members(&mut self) {
        if self.generation != self.detector.generation() {
            self.generation = self.detector.generation();
            self.broadcast.set_alive(self.detector.alive());
            self.anti_entropy.add_rejoined(self.detector.take_rejoined());
        }
    }

    /// Call once after all ready inputs were stepped, and at the deadline.
    pub fn flush(&mut self, now: Time, source: &dyn Source, out: &mut Outbox<Effect>) {
        self.detector.flush(&self.config, now, out);
        self.sync_members();
        self.anti_entropy.flush(&self.config, now, &mut self.detector, source, out);
        self.broadcast.flush(&self.config, now, source, self.anti_entropy.repair_target(), out);
    }

    /// When to call [`Gossip::flush`] if no input arrives. In the past if inputs have left work to do.
    pub fn deadline(&self) -> Option<Time> {
        // A node without peers needs no timer.
        let members = self.detector.deadline()?;
        Some(self.broadcast.deadline().into_iter().fold(members.min(self.anti_entropy.deadline()), Time::min))
    }

    /// Checks the invariants, and panics with the name of a broken one.
    pub fn check(&self) {
        self.detector.check();
        self.broadcast.check();
    }

    /// True if the failure detector considers this member alive.
    pub fn is_alive(&self, node: NodeId) -> bool {
        node == self.config.me || self.detector.is_alive(node)
    }

    /// The last reported state of a peer's replica.
    pub fn peer_state(&self, node: NodeId) -> Option<&PeerState> {
        self.anti_entropy.peer_state(node)
    }

    /// The progress of the running range repair, if any.
    pub fn progress(&self) -> Option<Progress> {
        self.anti_entropy.progress()
    }

    /// Suspends or resumes the start of new range repairs. A node suspends them while it has no room for
    /// ranges.
    pub fn hold_repairs(&mut self, is_held: bool) {
        self.anti_entropy.is_held = is_held;
    }

    /// The number of range repairs started, because deltas were unavailable or data differed despite equal
    /// contexts.
    pub fn repairs(&self) -> u64 {
        self.anti_entropy.repairs()
    }

    /// The size of the buffer of recent deltas, in bytes.
    pub fn recent_bytes(&self) -> usize {
        self.broadcast.recent_bytes()
    }
}
