//! Whether two copies are equal, and what is done if they aren't.
//!
//! Rumours reach nearly everybody; this reaches everybody. About once a second a node compares itself with another, in two numbers: the hash
//! of what it has seen, and the digest of what it has. If they differ, both say what they have seen. Changes that one of them lacks are
//! asked for as such, while anybody keeps them. What nobody keeps, and what differs although both have seen the same, is found by comparing
//! ranges ([`fetching`]).

use crate::config::Config;
use crate::gossip::{Effect, send};
use crate::members::Members;
use crate::message::Repair;
use crate::seen::{hash, lacking};
use crate::source::Source;
use alloc::collections::{BTreeMap, BTreeSet};
use base::{Context, Digest, NodeId, Outbox, Range, Time};
use fetching::{Fetching, Over};

/// Ranges that are compared and fetched.
mod fetching;

pub use fetching::Progress;

/// What another node had when it last said so.
#[derive(Clone, Debug)]
pub struct Known {
    /// Which changes it had seen, on disk.
    pub seen: Context,
    /// The digest of everything.
    pub all: Digest,
    /// When it was heard.
    pub at: Time,
}

/// What is known of other copies, and what is fetched from them.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    compare_at: Time,
    /// Who has come back and wasn't compared with since.
    returned: BTreeSet<NodeId>,
    reunite_at: Time,
    /// What this node last said that it had, with its hash.
    said: Option<(u64, Context, Digest)>,
    known: BTreeMap<NodeId, Known>,
    fetching: Option<Fetching>,
    /// Whether the last ranges didn't fit together: those of one node do, once it is left in peace.
    was_uneven: bool,
    /// Whether everybody is to be compared with at once.
    ask_all: bool,
    /// Whether ranges are compared with the next who has more, because something was refused; and when that may be so again.
    has_refused: bool,
    refused_again_at: Time,
    /// Of the last request about ranges.
    number: u64,
    repairs: u64,
}

impl Copies {
    /// What another node had when it last said so.
    pub fn known(&self, node: NodeId) -> Option<&Known> {
        self.known.get(&node)
    }

    /// How far fetching ranges is, if any are.
    pub fn progress(&self) -> Option<Progress> {
        self.fetching.as_ref().map(Fetching::progress)
    }

    /// How often ranges had to be compared.
    pub fn repairs(&self) -> u64 {
        self.repairs
    }

    /// What the ranges that are being fetched will bring: changes that needn't be asked for.
    pub fn fetched(&self) -> Option<&Context> {
        self.fetching.as_ref().map(Fetching::target)
    }

    /// Forgets who is no member.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.known.retain(|node, _| is_member(*node));
        self.returned.retain(|node| is_member(*node));
        // A node that is alone now would never look at it again.
        self.fetching.take_if(|fetching| !fetching.sources().iter().any(|node| is_member(*node)));
    }

    /// These are to be compared with soon.
    pub fn returned(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.returned.extend(nodes);
    }

    /// Something can't be taken in as it came.
    pub fn refused(&mut self, config: &Config, now: Time) {
        if self.refused_again_at <= now {
            (self.has_refused, self.refused_again_at) = (true, now + config.refused_every);
        }
    }

    /// Says in two numbers what this node has.
    pub fn compare(
        &mut self,
        with: impl IntoIterator<Item = NodeId>,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        let (seen, all) = (hash(source.context()), source.digest(&Range::WHOLE));
        if self.said.as_ref().is_none_or(|(said, _, digest)| (*said, *digest) != (seen, all)) {
            self.said = Some((seen, source.context().clone(), all));
        }
        with.into_iter().for_each(|node| send(out, node, Repair::Summary { seen, all }));
    }

    /// Takes a message. The answer: what the sender has seen and this node hasn't.
    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Repair,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Context {
        match message {
            Repair::Summary { seen, all } => {
                let is_same = seen == hash(source.context()) && all == source.digest(&Range::WHOLE);
                send(out, from, if is_same { Repair::Same { seen } } else { vector(source, true) });
            }
            Repair::Same { seen } => {
                if let Some((_, context, all)) = self.said.as_ref().filter(|(said, ..)| *said == seen) {
                    self.known.insert(from, Known { seen: context.clone(), all: *all, at: now });
                }
            }
            Repair::Vector { seen, all, and_you } => {
                if and_you {
                    send(out, from, vector(source, false));
                }
                return self.compared(config, from, Known { seen, all, at: now }, source);
            }
            Repair::Divide { ranges, .. } if ranges.len() > config.ranges_max => {
                out.push(Effect::Note { from, what: "asks for more ranges at once than one message may" });
            }
            Repair::Divide { number, ranges } => {
                let divisions = ranges.iter().map(|range| fetching::divide(config, range, source)).collect();
                send(out, from, Repair::Parts { number, seen: source.context().clone(), divisions });
            }
            Repair::Fetch { number, range } => {
                let (range, bytes) = source.extract(&range, config.message_bytes_max);
                send(out, from, Repair::Entries { number, range, bytes });
            }
            Repair::Parts { number, seen, divisions } => {
                if let Some(fetching) = &mut self.fetching {
                    fetching.parts(config, (from, number), seen, divisions, source, out);
                }
            }
            Repair::Entries { number, range, bytes } => {
                if let Some(fetching) = &mut self.fetching {
                    fetching.entries((from, number), range, bytes, out);
                }
            }
        }
        Context::default()
    }

    /// Another node has said what it has.
    fn compared(&mut self, config: &Config, from: NodeId, theirs: Known, source: &dyn Source) -> Context {
        if let Some(fetching) = &mut self.fetching {
            fetching.offer(config, from, &theirs.seen);
        }
        let lacks = lacking(source.context(), &theirs.seen);
        let is_unequal = theirs.seen == *source.context() && theirs.all != source.digest(&Range::WHOLE);
        self.known.insert(from, theirs);
        let was_refused = !lacks.is_empty() && core::mem::take(&mut self.has_refused);
        if is_unequal || was_refused || source.awaits(&lacks) {
            self.fetch(from, source);
        }
        lacks
    }

    /// Compares ranges with `node`, which has what can't be had as changes.
    pub fn fetch(&mut self, node: NodeId, source: &dyn Source) {
        let Some(theirs) = self.known.get(&node).filter(|_| self.fetching.is_none()) else { return };
        let lacks_much = !self.was_uneven && source.digest(&Range::WHOLE).entries < theirs.all.entries / 2;
        self.fetching = Some(Fetching::new(node, theirs, lacks_much, source.context()));
        self.repairs += 1;
        // Others may have as much, and share the work.
        self.ask_all = lacks_much;
    }

    /// The node has compared, behind all that was delivered before; these differ.
    pub fn compared_here(&mut self, config: &Config, number: u64, differing: &[Range], source: &dyn Source) {
        if let Some(fetching) = &mut self.fetching {
            fetching.compared(config, number, differing, source);
        }
    }

    pub fn deadline(&self) -> Time {
        if self.ask_all {
            return Time::ZERO;
        }
        let next =
            if self.returned.is_empty() { self.compare_at } else { self.compare_at.min(self.reunite_at) };
        self.fetching.as_ref().and_then(Fetching::deadline).map_or(next, |at| next.min(at))
    }

    /// Compares if it is time to, and goes on fetching.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        members: &mut Members,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        if self.compare_at <= now {
            self.compare_at = now + config.compare_every;
            self.compare(members.anybody(), source, out);
        }
        if core::mem::take(&mut self.ask_all) {
            self.compare(members.alive(), source, out);
        }
        if self.reunite_at <= now
            && let Some(node) = self.returned.pop_first()
        {
            self.reunite_at = now + config.reunite_every;
            self.compare([node], source, out);
        }
        let fetching = self.fetching.as_mut();
        if let Some(over) = fetching.and_then(|it| it.flush(config, now, &mut self.number, source, out)) {
            (self.fetching, self.was_uneven) = (None, over == Over::Uneven);
            // Whatever is still missing is seen soon.
            self.compare_at = self.compare_at.min(now + config.reunite_every);
        }
    }
}

fn vector(source: &dyn Source, and_you: bool) -> Repair {
    Repair::Vector { seen: source.context().clone(), all: source.digest(&Range::WHOLE), and_you }
}
