//! What available databases on this node say to those on others, and hear from them. `gossip` decides who tells whom what, `crdt` what it does
//! to the data; between them stands the own group's log: what others have changed is logged before it is taken in, and what was changed here
//! is told once it is on the disk.

use crate::api::{ClientId, Level};
use crate::clients::Ticket;
use crate::filling::Filling;
use crate::hub::{Waiter, may_complain};
use crate::inheritance::Inheritance;
use crate::machine::Machine;
use crate::machine::available::{Available, Said, Word};
use crate::meta::{DEFERRING_VERSION, HOLDING_VERSION, Meta, NOTES_VERSION};
use crate::node::{Copy, Node};
use crate::numbering::Numbering;
use crate::op::Op;
use crate::overview::{AvailableOverview, PeerLag};
use crate::repairing::Repairing;
use crate::wire::PeerMessage;
use base::codec::Encode;
use base::{Context, Digest, Dot, Dots, Duration, NodeId, Outbox, Range, Term, Time};
use bytes::Bytes;
use crdt::{MergeError, Rule, Store};
use gossip::{Config, Delta, Effect, Gossip, Input, Known, Source};
use keyspace::Keyspace;
use std::collections::BTreeSet;
use std::collections::VecDeque;

/// Of how many moments it is remembered what had been changed then.
const MOMENTS_MAX: usize = 4096;
/// They are so far apart at least.
const MOMENT: Duration = Duration::from_millis(20);
/// How far the time of the own group may be ahead of most clocks. Up to that it waits for them.
const REWOUND_MS: u64 = 60_000;
/// So long after something was refused everything is looked at before it is logged.
const WARY: Duration = Duration::from_secs(60);
/// If the own group doesn't keep the data as it was told to so long ago, the word may have been lost.
const RULE_AGAIN: Duration = Duration::from_millis(100);
/// How often others are asked what they have, while a client waits for it.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// How changes of available databases spread.
#[derive(Debug)]
pub(crate) struct Spreading {
    /// Whether this node has what is to be spread.
    pub(crate) filling: Filling,
    /// Whether it looks after what starts have counted that are over.
    pub(crate) inheritance: Inheritance,
    /// While this start may still take a number.
    pub(crate) numbering: Option<Numbering>,
    /// The end of fetching ranges.
    pub(crate) repairing: Repairing,
    gossip: Gossip,
    effects: Outbox<Effect>,
    members: Vec<NodeId>,
    /// In which term of the own group this start got its name.
    begun: Term,
    /// Before this it isn't told again how to keep the data.
    rule_at: Time,
    delivered: Delivered,
    /// When which of this node's changes had been made.
    moments: VecDeque<(Time, u64)>,
    waits: Vec<Wait>,
    next_ask: Time,
    complained_at: Option<Time>,
    /// What others must have before this node, which was removed, may end.
    owed: Option<Context>,
    /// Until when what comes is looked at before it is logged, because something was refused.
    wary_until: Option<Time>,
}

/// How many bytes of other copies were given to the own group.
#[derive(Clone, Copy, Debug, Default)]
struct Delivered {
    bytes: u64,
    /// How many it was with the last range.
    with_ranges: u64,
}

/// A client waits until its changes are elsewhere, too.
#[derive(Debug)]
struct Wait {
    ticket: Ticket,
    copies: usize,
    until: Option<Time>,
    /// The last change that it waits for; sequence 0 if there was none.
    through: Dot,
}

/// The last change of the present start.
fn newest_of(store: &Store) -> Dot {
    Dot { origin: store.origin(), sequence: store.context().newest(store.origin()) }
}

/// The data, as gossip sees them.
struct Data<'a> {
    store: &'a Store,
    notes: &'a Keyspace,
    backlog_bytes: u64,
    /// Whether ranges are among them.
    awaits_ranges: bool,
}

impl<'a> Data<'a> {
    /// Those of a node's own group.
    fn of(machine: &'a Machine, delivered: Delivered) -> Option<Self> {
        let ((store, notes), heard) = (machine.copy()?, machine.available.as_deref()?.heard_bytes);
        let backlog_bytes = delivered.bytes.saturating_sub(heard);
        Some(Self { store, notes, backlog_bytes, awaits_ranges: heard < delivered.with_ranges })
    }
}

impl Source for Data<'_> {
    fn context(&self) -> &Context {
        self.store.context()
    }

    fn awaits(&self, missing: &Context) -> bool {
        self.store.unclaimed().any(|dots| missing.contains(Dot { origin: dots.origin, sequence: dots.first }))
    }

    fn digest(&self, range: &Range) -> Digest {
        self.store.digest(range, self.notes)
    }

    fn split(&self, range: &Range, parts: usize) -> Vec<Range> {
        self.store.split(range, parts, self.notes)
    }

    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes) {
        self.store.extract(range, bytes_max, self.notes)
    }

    fn holds_whole(&self) -> bool {
        !self.awaits_ranges && self.store.holds_whole()
    }

    fn backlog_bytes(&self) -> usize {
        self.backlog_bytes as usize
    }
}

impl Spreading {
    pub(crate) fn new(me: NodeId, seed: u64) -> Self {
        Self {
            filling: Filling::default(),
            inheritance: Inheritance::Unbegun,
            numbering: None,
            repairing: Repairing::default(),
            gossip: Gossip::new(Config::new(me, seed)),
            effects: Outbox::new(),
            members: Vec::new(),
            begun: Term(0),
            rule_at: Time::ZERO,
            delivered: Delivered::default(),
            moments: VecDeque::new(),
            waits: Vec::new(),
            next_ask: Time::ZERO,
            complained_at: None,
            owed: None,
            wary_until: None,
        }
    }

    /// What another member had when it last said so.
    pub(crate) fn known(&self, node: NodeId) -> Option<&Known> {
        self.gossip.known(node)
    }

    /// Whether ranges are being compared or fetched.
    pub(crate) fn is_fetching(&self) -> bool {
        self.gossip.progress().is_some()
    }

    /// How much was fetched of what was missing.
    pub(crate) fn fetched(&self) -> u64 {
        self.gossip.progress().map_or(0, |progress| progress.done)
    }

    /// When something happens by itself.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let waits = self.waits.first().map(|_| self.next_ask);
        [self.gossip.deadline(), waits].into_iter().flatten().min()
    }

    fn note_moment(&mut self, now: Time, sequence: u64) {
        match self.moments.back_mut() {
            Some((at, last)) if now.since(*at) < MOMENT => *last = sequence,
            _ => self.moments.push_back((now, sequence)),
        }
        if self.moments.len() > MOMENTS_MAX {
            self.moments.pop_front();
        }
    }

    /// When the change with this number was made here, about.
    fn made_at(&self, sequence: u64) -> Option<Time> {
        self.moments.iter().find(|(_, last)| *last >= sequence).map(|(at, _)| *at)
    }
}

impl Node {
    /// Gossips, if this node has available databases.
    pub(crate) fn tend_spreading(&mut self) {
        let (now, at) = (self.hub.now, self.view.own.0 as usize);
        let Some(replica) = self.replicas.get_mut(at).and_then(Copy::live) else { return };
        if !self.view.known {
            return;
        }
        if !replica.serves() {
            return self.rouse_own_group();
        }
        // Where nothing is under way any more, it was lost.
        let has_begun = replica.machine.available.as_deref().is_none_or(Available::has_begun);
        if self.spreading.begun != replica.raft.term() || (!has_begun && replica.is_settled()) {
            self.spreading.begun = replica.raft.term();
            return self.begin_start();
        }
        self.tend_numbering();
        self.tend_rules();
        if !matches!(self.spreading.filling, Filling::Done) {
            self.tend_filling();
        }
        let Some(replica) = self.replicas.get_mut(at).and_then(Copy::live) else { return };
        let (agreed, clocks) = (self.hub.agreed_wall(), self.hub.clocks);
        if (clocks.agree || clocks.correction_ms != 0)
            && (!replica.is_rewinding() || replica.is_settled())
            && replica.machine.time > agreed.plus(REWOUND_MS)
        {
            base::mark!("the_time_of_an_own_group_is_set_back");
            let days = agreed.until(replica.machine.time) / 86_400_000;
            replica.rewind(&mut self.hub, agreed);
            let why = format!("their time had run ahead of most clocks ({days} days), and was set back");
            return self.hub.note(Level::Warn, format!("available and local databases: {why}"));
        }
        let is_settled = replica.is_settled();
        let Some(available) = replica.machine.available.as_deref_mut() else { return };
        let said = std::mem::take(&mut available.said);
        if is_settled {
            self.spreading.delivered = Delivered { bytes: available.heard_bytes, with_ranges: 0 };
        }
        let spreading = &mut self.spreading;
        let due = spreading.gossip.deadline().is_some_and(|at| at <= now);
        let moved = spreading.members != self.view.gossipers;
        if said.is_empty() && spreading.effects.is_empty() && !due && !moved {
            return self.answer_waits();
        }
        let Some(data) = Data::of(&replica.machine, spreading.delivered) else { return };
        if moved {
            spreading.members.clone_from(&self.view.gossipers);
            spreading.inheritance = Inheritance::open(now, &self.hub.config);
            let members = Input::Members(spreading.members.clone());
            spreading.gossip.step(now, members, &data, &mut spreading.effects);
        }
        let mut refused = None;
        for said in said {
            let input = match said {
                Said::Made(delta) => {
                    spreading.note_moment(now, delta.dots.last);
                    Input::Made(Delta { dots: delta.dots, bytes: delta.bytes })
                }
                Said::Compared(number, differing) => Input::Compared { number, differing },
                Said::Refused(error) => {
                    refused = Some(error.to_string());
                    continue;
                }
            };
            spreading.gossip.step(now, input, &data, &mut spreading.effects);
        }
        spreading.gossip.flush(now, &data, &mut spreading.effects);
        if let Some(why) = refused {
            self.be_wary(why);
        }
        self.carry_out_gossip();
        self.answer_waits();
    }

    /// Tells the own group how to keep the data: each way as soon as no node can go back to a release that doesn't know it.
    fn tend_rules(&mut self) {
        let (version, now) = (self.hub.cluster_version, self.hub.now);
        let Some(store) = self.own_store().filter(|_| !self.view.gossipers.is_empty()) else { return };
        let rules = [
            (NOTES_VERSION, Rule::Noting),
            (HOLDING_VERSION, Rule::Holding),
            (HOLDING_VERSION, Rule::Alone(self.view.gossipers == [self.hub.me])),
            (DEFERRING_VERSION, Rule::Deferring),
        ];
        let due = rules.map(|(since, rule)| (version >= since && !store.follows(rule)).then_some(rule));
        if self.spreading.rule_at <= now && due.iter().any(Option::is_some) {
            self.spreading.rule_at = now + RULE_AGAIN;
            due.into_iter().flatten().for_each(|rule| self.log_word(&Word::Follow(rule)));
        }
    }

    /// A node's own group waits for a moment until it has heard what others' clocks say: its own may be wrong, and so would be the time of all that
    /// is written first.
    fn rouse_own_group(&mut self) {
        let now = self.hub.now;
        let heard = self.other_hosts().filter(|peer| !peer.clock_samples.is_empty()).count();
        let wanted = self.other_hosts().count().div_ceil(2);
        let Some(replica) = self.replicas[self.view.own.0 as usize].live() else { return };
        if replica.raft.is_quiet(now) && heard >= wanted {
            replica.raft.keep_quiet(now);
            self.hub.dirty.push(self.view.own);
            self.judge_clock();
        }
    }

    /// Another node gossips.
    pub(crate) fn gossip_heard(&mut self, from: NodeId, message: gossip::Message) {
        if self.is_concluding() && matches!(message, gossip::Message::Repair(_)) {
            return self.spreading.repairing.put_off(from, message);
        }
        self.step_gossip(Input::Message { from, message });
    }

    /// What follows from an input is carried out later.
    fn step_gossip(&mut self, input: Input) {
        let (now, at) = (self.hub.now, self.view.own.0 as usize);
        let Some(replica) = self.replicas.get(at).and_then(Copy::as_live) else { return };
        let spreading = &mut self.spreading;
        let Some(data) = Data::of(&replica.machine, spreading.delivered) else { return };
        spreading.gossip.step(now, input, &data, &mut spreading.effects);
    }

    fn carry_out_gossip(&mut self) {
        let mut effects = std::mem::take(&mut self.spreading.effects);
        for effect in effects.drain() {
            let word = match effect {
                Effect::Send { to, message } => {
                    self.hub.send(to, &PeerMessage::Gossip(message));
                    continue;
                }
                Effect::Deliver(Delta { bytes, .. }) => Word::Delta(bytes),
                Effect::DeliverRange { range, bytes } => Word::Range(range, bytes),
                Effect::Compare { number, parts, seen } => Word::Compare { number, parts, seen },
                Effect::Note { from, what } => {
                    self.complain(format!("node {from} {what}"));
                    continue;
                }
                Effect::Dead(node) => {
                    self.hint_lost(node);
                    continue;
                }
                Effect::Alive(_) => continue,
            };
            // What finds no room is asked for again.
            if self.hub.disk.is_full() {
                continue;
            }
            if let Some(error) = self.refusal_of(&word) {
                self.be_wary(error.to_string());
                continue;
            }
            let delivered = &mut self.spreading.delivered;
            if let Word::Delta(bytes) | Word::Range(_, bytes) = &word {
                delivered.bytes += bytes.len() as u64;
            }
            if let Word::Range(..) = word {
                delivered.with_ranges = delivered.bytes;
            }
            self.log_word(&word);
        }
    }

    /// Gives the own group something to take in, if the disk has room. Never by the lane: a word has no place in a session, and all that came
    /// behind it there would find a gap (seed 101517).
    pub(crate) fn log_word(&mut self, word: &Word) {
        if !self.hub.disk.is_full() {
            self.write_word(word);
        }
    }

    /// The same of one that must not be left out.
    pub(crate) fn write_word(&mut self, word: &Word) {
        if let Some(replica) = self.replicas[self.view.own.0 as usize].live() {
            replica.write(&mut self.hub, Waiter::Nobody, &Op::Word(&word.to_bytes()));
        }
    }

    /// Why something that came can't be taken in, if anything was refused lately: what isn't taken in is asked for again, and mustn't fill the
    /// log each time.
    fn refusal_of(&self, word: &Word) -> Option<MergeError> {
        let is_wary = self.spreading.wary_until.is_some_and(|until| self.hub.now < until);
        let store = self.own_store().filter(|_| is_wary)?;
        let now = self.hub.agreed_wall();
        match word {
            Word::Delta(bytes) => store.check_delta(bytes, now).err(),
            Word::Range(range, bytes) => store.check_range(range, bytes, now).err(),
            _ => None,
        }
    }

    fn be_wary(&mut self, why: String) {
        self.spreading.wary_until = Some(self.hub.now + WARY);
        self.complain(why);
        self.step_gossip(Input::Refused);
    }

    fn complain(&mut self, why: String) {
        if may_complain(&mut self.spreading.complained_at, self.hub.now) {
            self.hub.note(Level::Warn, format!("available databases: {why}"));
        }
    }

    // Who has what.

    /// Answers a client once what was changed through this node is on so many others, or nothing may wait any longer.
    pub(crate) fn wait_for_copies(&mut self, slot: u32, copies: usize, mut until: Option<Time>) {
        let ticket = self.hub.clients.ticket(slot, None);
        if let Some(client) = self.hub.clients.get(slot) {
            client.held = true;
            if client.is_assembling() || client.has_finished() {
                // In a transaction it says how it is, as in Redis; and who has gone doesn't wait.
                until = Some(self.hub.now);
            }
        }
        let through = self.own_store().map_or_else(Dot::default, newest_of);
        self.spreading.waits.push(Wait { ticket, copies, until, through });
        self.spreading.next_ask = self.hub.now;
        self.answer_waits();
    }

    /// Has a client hear this at once, or how many others have what it waits for, if it does.
    pub(crate) fn end_wait_for_copies(&mut self, client: ClientId, reply: Option<Bytes>) -> bool {
        let now = self.hub.now;
        let waits = &mut self.spreading.waits;
        let Some(at) = waits.iter().position(|wait| wait.ticket.client() == client) else { return false };
        match reply {
            Some(reply) => {
                let ticket = waits.remove(at).ticket;
                self.hub.clients.answer(ticket, &reply);
            }
            None => {
                waits[at].until = Some(now);
                self.answer_waits();
            }
        }
        true
    }

    pub(crate) fn own_machine(&self) -> Option<&Machine> {
        Some(&self.replicas.get(self.view.own.0 as usize)?.as_live()?.machine)
    }

    pub(crate) fn own_store(&self) -> Option<&Store> {
        Some(self.own_machine()?.copy()?.0)
    }

    fn answer_waits(&mut self) {
        if self.spreading.waits.is_empty() {
            return;
        }
        let now = self.hub.now;
        let Some(newest) = self.own_store().map(newest_of) else { return };
        let origin = newest.origin;
        // A start that has had to change its name has written everything once more.
        for wait in self.spreading.waits.iter_mut().filter(|wait| wait.through.origin != origin) {
            wait.through = newest;
        }
        let have = |through: u64| {
            let nodes = self
                .staying()
                .filter(|(_, known)| known.seen.through(origin) >= through)
                .map(|(node, _)| node);
            // Engines of one process are lost together.
            nodes.chain([self.hub.me]).map(|node| self.host_of(node)).collect::<BTreeSet<_>>().len() - 1
        };
        let mut answers = Vec::new();
        let mut waits = Vec::new();
        for wait in &self.spreading.waits {
            let count = have(wait.through.sequence);
            if count >= wait.copies || wait.until.is_some_and(|until| until <= now) {
                answers.push((wait.ticket, count));
            }
        }
        std::mem::swap(&mut waits, &mut self.spreading.waits);
        waits.retain(|wait| answers.iter().all(|(ticket, _)| *ticket != wait.ticket));
        waits.retain(|wait| self.hub.clients.of(wait.ticket).is_some());
        self.spreading.waits = waits;
        for (ticket, count) in answers {
            self.hub.clients.answer(ticket, format!(":{count}\r\n").as_bytes());
        }
        if !self.spreading.waits.is_empty() && now >= self.spreading.next_ask {
            self.spreading.next_ask = now + ASK_AGAIN;
            self.ask_what_others_have();
        }
    }

    /// What other nodes have, as far as they have said it, without those that were removed.
    fn staying(&self) -> impl Iterator<Item = (NodeId, &Known)> {
        let is_other = |node: &NodeId| *node != self.hub.me;
        let members = self.meta().into_iter().flat_map(Meta::active).map(|(node, _)| node).filter(is_other);
        members.filter_map(|node| Some((node, self.spreading.known(node)?)))
    }

    /// Whether another node has all that this one had when it was to end, and what it has written since.
    pub(crate) fn has_handed_over(&mut self) -> bool {
        if self.view.gossipers.is_empty() {
            return true;
        }
        let Some(store) = self.own_store() else { return false };
        let (own, seen) = (store.origin(), store.context());
        // Others' changes go on coming, and their authors have them.
        let mut owed = self.spreading.owed.clone().unwrap_or_else(|| seen.clone());
        if let last @ 1.. = seen.newest(own) {
            owed.insert_all(Dots { origin: own, first: 1, last });
        }
        let is_done = self.staying().any(|(_, known)| known.seen.covers(&owed));
        self.spreading.owed = Some(owed);
        is_done
    }

    pub(crate) fn ask_what_others_have(&mut self) {
        self.step_gossip(Input::Ask);
        self.carry_out_gossip();
    }

    /// How the copies of available databases are, as far as this node knows.
    pub(crate) fn available_overview(&self, now: Time) -> Option<AvailableOverview> {
        let (store, notes) = self.own_machine()?.copy()?;
        let spreading = &self.spreading;
        let others = spreading.members.iter().filter(|node| **node != self.hub.me);
        let lag_of = |node: &NodeId| {
            let known = spreading.gossip.known(*node);
            let missing = known.map(|known| known.seen.missing(store.context()));
            let first = missing.iter().flatten().find(|dots| dots.origin == store.origin());
            let since = first.and_then(|dots| spreading.made_at(dots.first));
            PeerLag {
                node: *node,
                alive: spreading.gossip.is_alive(*node),
                missing: missing.map(|missing| missing.into_iter().map(Dots::count).sum()),
                age_ms: since.map(|since| now.since(since).as_millis() as u64),
                heard_ms: known.map(|known| now.since(known.at).as_millis() as u64),
                clock_ahead_ms: self.hub.peers.get(node).and_then(|peer| peer.clock_ahead_ms),
            }
        };
        let census = store.census();
        let progress = spreading.gossip.progress();
        Some(AvailableOverview {
            every_second: self.hub.fsync.every_second,
            peers: others.map(lag_of).collect(),
            keys: census.keys,
            elements: census.elements,
            gaps: census.gaps,
            origins: census.origins,
            shown_bytes: notes.memory_bytes(),
            memory_bytes: census.memory_bytes,
            conflicts: census.conflicts,
            clock: self.hub.clocks.word(),
            repairs: spreading.gossip.repairs(),
            fetching: progress.map(|progress| (progress.done, progress.entries, progress.sources as u64)),
        })
    }
}
