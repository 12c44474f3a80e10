//! The core: what can happen, what is asked for, and who takes care of it.

use crate::config::Config;
use crate::copies::{Copies, Known, Progress};
use crate::members::Members;
use crate::message::{Delta, Message};
use crate::rumours::Rumours;
use crate::source::Source;
use alloc::vec::Vec;
use base::{Context, Digest, NodeId, Outbox, Range, Rng, Time};
use bytes::Bytes;

/// What can happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// These are the members of the cluster from now on; this node may be among them.
    Members(Vec<NodeId>),
    /// Another member says something.
    Message {
        /// Who.
        from: NodeId,
        /// What.
        message: Message,
    },
    /// This node has made a change. It is on its disk, and in the source.
    Made(Delta),
    /// The answer to [`Effect::Compare`].
    Compared {
        /// That of the question.
        number: u64,
        /// The parts whose digest was another one.
        differing: Vec<Range>,
    },
    /// Somebody waits until others have seen something: ask all of them what they have. [`Gossip::known`] tells.
    Ask,
    /// Something that was delivered can't be taken in. A change that is refused stays as it is, but what it wrote may have been written anew
    /// since: then ranges bring it.
    Refused,
}

/// What the node is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this; if it can't be sent soon, drop it.
    Send {
        /// To whom.
        to: NodeId,
        /// What.
        message: Message,
    },
    /// Apply this change. It may come twice.
    Deliver(Delta),
    /// Merge what lies in this range elsewhere.
    DeliverRange {
        /// Where.
        range: Range,
        /// What [`Source::extract`] gave there.
        bytes: Bytes,
    },
    /// Compare these parts with what is here, behind everything that was delivered before, and in one step with whatever follows from it: where
    /// the digest is the same, this copy has from then on seen what the other had. Answered by [`Input::Compared`].
    Compare {
        /// Comes back with the answer.
        number: u64,
        /// Ranges, and what lies there elsewhere.
        parts: Vec<(Range, Digest)>,
        /// What had been seen there.
        seen: Context,
    },
    /// This node is there after all. A hint.
    Alive(NodeId),
    /// This node seems to be dead, or nobody reaches it. A hint.
    Dead(NodeId),
    /// A member says what makes no sense. It was dropped.
    Note {
        /// Who.
        from: NodeId,
        /// What it did.
        what: &'static str,
    },
}

/// What one node does so that all hear everything.
#[derive(Debug)]
pub struct Gossip {
    config: Config,
    members: Members,
    rumours: Rumours,
    copies: Copies,
    /// Of the members, when the trees were made.
    generation: u64,
}

/// Asks the node to send something.
pub(crate) fn send(out: &mut Outbox<Effect>, to: NodeId, message: impl Into<Message>) {
    out.push(Effect::Send { to, message: message.into() });
}

impl Gossip {
    /// A node that knows nobody yet.
    pub fn new(config: Config) -> Self {
        Self {
            members: Members::new(config.me, Rng::new(config.seed)),
            rumours: Rumours::new(config.me),
            copies: Copies::default(),
            generation: 0,
            config,
        }
    }

    /// Takes one input to completion.
    pub fn step(&mut self, now: Time, input: Input, source: &dyn Source, out: &mut Outbox<Effect>) {
        match input {
            Input::Members(nodes) => {
                self.members.set(&self.config, now, &nodes);
                self.copies.retain(|node| self.members.is_member(node));
            }
            Input::Message { from, message } => self.hear(now, from, message, source, out),
            // Nobody can miss it: who joins later fetches ranges.
            Input::Made(_) if self.members.is_alone() => {}
            Input::Made(delta) => self.rumours.made(&self.config, now, &delta),
            Input::Compared { number, differing } => {
                self.copies.compared_here(&self.config, number, &differing, source);
            }
            Input::Refused => self.copies.refused(&self.config, now),
            Input::Ask => {
                self.rumours.hurry();
                self.copies.compare(self.members.alive(), source, out);
            }
        }
        self.follow_members();
    }

    fn hear(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        if !self.members.is_member(from) {
            // It was admitted or removed a moment ago, and one of the two hasn't heard of it. What matters is said again.
            return;
        }
        self.members.heard(from, out);
        let config = &self.config;
        match message {
            Message::Life(message) => self.members.step(config, now, from, message, out),
            Message::Rumour(message) => {
                if self.rumours.step(config, now, from, message, source, out).is_some() {
                    self.copies.fetch(from, source);
                }
            }
            Message::Repair(message) => {
                let lacks = self.copies.step(config, now, from, message, source, out);
                let lacks = self.rumours.unknown(source, &lacks);
                self.rumours.lacks(config, now, from, lacks);
            }
        }
    }

    /// Whoever comes or goes changes who tells whom.
    fn follow_members(&mut self) {
        if self.generation != self.members.generation() {
            self.generation = self.members.generation();
            self.rumours.set_alive(self.members.alive());
            self.copies.returned(self.members.take_returned());
        }
    }

    /// Called once after all ready inputs were stepped, and when it is time to.
    pub fn flush(&mut self, now: Time, source: &dyn Source, out: &mut Outbox<Effect>) {
        self.members.flush(&self.config, now, out);
        self.follow_members();
        self.copies.flush(&self.config, now, &mut self.members, source, out);
        self.rumours.flush(&self.config, now, source, self.copies.fetched(), out);
    }

    /// When to call [`Gossip::flush`] though no input came; in the past if inputs have left something to do.
    pub fn deadline(&self) -> Option<Time> {
        // Who is alone has nobody to tell.
        let members = self.members.deadline()?;
        Some(self.rumours.deadline().into_iter().fold(members.min(self.copies.deadline()), Time::min))
    }

    /// Panics naming the broken invariant.
    pub fn check(&self) {
        self.members.check();
        self.rumours.check();
    }

    /// Whether this member seems to be there.
    pub fn is_alive(&self, node: NodeId) -> bool {
        node == self.config.me || self.members.is_alive(node)
    }

    /// What another member had when it last said so.
    pub fn known(&self, node: NodeId) -> Option<&Known> {
        self.copies.known(node)
    }

    /// How far fetching what this node lacks is, while it lacks more than the newest changes.
    pub fn progress(&self) -> Option<Progress> {
        self.copies.progress()
    }

    /// How often more than the newest changes had to be fetched, or copies were unequal that should have been equal.
    pub fn repairs(&self) -> u64 {
        self.copies.repairs()
    }

    /// How many bytes of changes are kept for those who have missed some.
    pub fn recent_bytes(&self) -> usize {
        self.rumours.recent_bytes()
    }
}
