//! Who is there: hints, not decisions. Who *is* a member comes from outside.
//!
//! It is SWIM (Das, Gupta and Motivala, 2002) with a simpler way to spread the word. Every node asks its next neighbours in the circle of members, and now and then
//! somebody else, whether they are there. Who gets no answer asks others for help, and then tells everybody: *look for yourself*.
//! Nobody is taken for dead by hearsay, so nobody has to refute anything, and no node that is slow or cut off can talk others out of a
//! healthy one. Everybody comes to the same finding at nearly the same time, because everybody looks when the word comes.
//!
//! A node doubts itself first (Lifeguard: Dadgar, Phillips and Currey, 2018): silence counts in full only if others have answered in the meantime,
//! and time in which this node itself didn't run doesn't count at all.

use crate::config::Config;
use crate::gossip::{Effect, send};
use crate::message::Life;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use base::{Duration, NodeId, Outbox, Rng, Time};

/// How many of those that are taken for dead a message names.
const DOWN_TOLD_MAX: usize = 256;
/// How many may wait for word of one that they can't reach.
const ASKERS_MAX: usize = 16;
/// Whose word is followed once is not followed again for so long, if nothing came of it.
const DOUBT_EVERY: Duration = Duration::from_secs(10);
/// Word for everybody is gathered for so long after the last.
const NEWS_EVERY: Duration = Duration::from_millis(250);

/// What is known of who is there.
#[derive(Debug)]
pub(crate) struct Members {
    me: NodeId,
    rng: Rng,
    peers: BTreeMap<NodeId, Peer>,
    questions: BTreeMap<NodeId, Question>,
    /// Of the last question to anybody.
    number: u64,
    /// Counts the looks, to take turns.
    turn: usize,
    look_at: Time,
    knock_at: Time,
    /// Who was last asked whether it is back.
    knocked: NodeId,
    /// At whom everybody should look.
    news: BTreeSet<NodeId>,
    news_at: Time,
    /// Who has come back since this was last taken.
    returned: Vec<NodeId>,
    /// Grows whenever somebody comes or goes.
    generation: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    is_down: bool,
    /// Whether others know already that something has happened to it.
    is_old_news: bool,
    /// When somebody last made this node look at it.
    doubted: Option<Time>,
}

/// Somebody was asked, and hasn't answered yet.
#[derive(Debug)]
struct Question {
    since: Time,
    /// That of the first question.
    number: u64,
    again: Time,
    tries: u32,
    /// Whether this node looks because it was told to: then the others know already.
    by_hearsay: bool,
    /// Whether somebody else has answered something that was asked later.
    others_answer: bool,
    /// Who wants to know.
    askers: BTreeSet<NodeId>,
}

impl Members {
    pub fn new(me: NodeId, rng: Rng) -> Self {
        Self {
            me,
            rng,
            peers: BTreeMap::new(),
            questions: BTreeMap::new(),
            number: 0,
            turn: 0,
            look_at: Time::ZERO,
            knock_at: Time::ZERO,
            knocked: NodeId::NONE,
            news: BTreeSet::new(),
            news_at: Time::ZERO,
            returned: Vec::new(),
            generation: 0,
        }
    }

    /// From now on these are the members. A new one is taken for alive until it shows otherwise.
    pub fn set(&mut self, config: &Config, now: Time, members: &[NodeId]) {
        let before = core::mem::take(&mut self.peers);
        for node in members.iter().filter(|node| **node != self.me) {
            self.peers.insert(*node, before.get(node).copied().unwrap_or_default());
        }
        self.questions.retain(|node, _| self.peers.contains_key(node));
        self.news.retain(|node| self.peers.contains_key(node));
        self.generation += 1;
        if before.is_empty() {
            // Nodes that start together don't all ask at the same moment.
            let nanos = config.look_every.as_nanos() as u64;
            self.look_at = now + Duration::from_nanos(self.rng.below(nanos.max(1)));
            self.knock_at = now + config.knock_every;
        }
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// Whether there is no other, alive or not.
    pub fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| !peer.is_down)
    }

    /// Everybody else who isn't taken for dead, in order.
    pub fn alive(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| !peer.is_down).map(|(node, _)| *node)
    }

    /// Changes when the answer to [`Members::alive`] may have.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Who has come back since the last call.
    pub fn take_returned(&mut self) -> Vec<NodeId> {
        core::mem::take(&mut self.returned)
    }

    /// One of the others that are alive.
    pub fn anybody(&mut self) -> Option<NodeId> {
        let alive: Vec<NodeId> = self.alive().collect();
        self.rng.pick(&alive).copied()
    }

    /// Whatever somebody says, it is alive.
    pub fn heard(&mut self, from: NodeId, out: &mut Outbox<Effect>) {
        if let Some(question) = self.questions.remove(&from) {
            for asker in question.askers {
                send(out, asker, Life::Reached { node: from });
            }
        }
        self.revive(from, out);
    }

    fn revive(&mut self, node: NodeId, out: &mut Outbox<Effect>) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.is_down) else { return };
        if !peer.is_old_news {
            self.news.insert(node);
        }
        *peer = Peer::default();
        self.generation += 1;
        self.returned.push(node);
        out.push(Effect::Alive(node));
    }

    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Life,
        out: &mut Outbox<Effect>,
    ) {
        match message {
            Life::Ping { number, down } => {
                send(out, from, Life::Here { number, down: self.down() });
                self.compare(config, now, &down, out);
            }
            Life::Here { number, down } => {
                for question in self.questions.values_mut().filter(|question| question.number <= number) {
                    question.others_answer = true;
                }
                self.compare(config, now, &down, out);
            }
            Life::Reach { number, node } => {
                send(out, from, Life::Here { number, down: self.down() });
                if self.is_member(node) && node != from {
                    self.look_at_once(config, now, node, out);
                    if let Some(question) = self.questions.get_mut(&node)
                        && question.askers.len() < ASKERS_MAX
                    {
                        question.askers.insert(from);
                    }
                }
            }
            // It is alive, though it may not be for us.
            Life::Reached { node } => {
                self.questions.remove(&node);
                self.revive(node, out);
            }
            Life::Look { nodes } => {
                for node in nodes {
                    self.news.remove(&node);
                    self.look_at_once(config, now, node, out);
                }
            }
        }
    }

    /// Looks at whomever others see otherwise.
    fn compare(&mut self, config: &Config, now: Time, theirs: &[NodeId], out: &mut Outbox<Effect>) {
        let differs = |node: &NodeId, peer: &Peer| {
            let is_named = theirs.contains(node);
            if peer.is_down { !is_named && theirs.len() < DOWN_TOLD_MAX } else { is_named }
        };
        let may = |peer: &Peer| peer.doubted.is_none_or(|at| now.since(at) >= DOUBT_EVERY);
        let doubtful: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(node, peer)| differs(node, peer) && may(peer))
            .map(|(node, _)| *node)
            .collect();
        for node in doubtful {
            self.look_at_once(config, now, node, out);
        }
    }

    /// Somebody says that something has happened to this one.
    fn look_at_once(&mut self, config: &Config, now: Time, node: NodeId, out: &mut Outbox<Effect>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.doubted = Some(now);
        if peer.is_down {
            peer.is_old_news = true;
            self.ping(node, out);
        } else {
            self.ask(config, now, node, true, out);
        }
    }

    fn ping(&mut self, node: NodeId, out: &mut Outbox<Effect>) -> u64 {
        self.number += 1;
        send(out, node, Life::Ping { number: self.number, down: self.down() });
        self.number
    }

    fn ask(&mut self, config: &Config, now: Time, node: NodeId, by_hearsay: bool, out: &mut Outbox<Effect>) {
        if self.questions.contains_key(&node) || self.questions.len() >= config.questions_max {
            return;
        }
        let question = Question {
            since: now,
            number: self.ping(node, out),
            again: now + config.answer_max,
            tries: 1,
            by_hearsay,
            others_answer: false,
            askers: BTreeSet::new(),
        };
        self.questions.insert(node, question);
    }

    fn down(&self) -> Vec<NodeId> {
        let down = self.peers.iter().filter(|(_, peer)| peer.is_down).map(|(node, _)| *node);
        down.take(DOWN_TOLD_MAX).collect()
    }

    pub fn deadline(&self) -> Option<Time> {
        if self.peers.is_empty() {
            return None;
        }
        let mut next = self.look_at;
        if self.peers.values().any(|peer| peer.is_down) {
            next = next.min(self.knock_at);
        }
        if !self.news.is_empty() {
            next = next.min(self.news_at);
        }
        Some(self.questions.values().map(|question| question.again).fold(next, Time::min))
    }

    pub fn flush(&mut self, config: &Config, now: Time, out: &mut Outbox<Effect>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        self.forgive(config, now);
        let due: Vec<NodeId> = self
            .questions
            .iter()
            .filter(|(_, question)| question.again <= now)
            .map(|(node, _)| *node)
            .collect();
        for node in due {
            self.ask_again(config, now, node, out);
        }
        if self.look_at <= now {
            self.look_at = now + config.look_every;
            self.look(config, now, out);
        }
        if self.knock_at <= now {
            self.knock_at = now + config.knock_every;
            self.knock(config, out);
        }
        if !self.news.is_empty() && self.news_at <= now {
            self.news_at = now + NEWS_EVERY;
            let nodes: Vec<NodeId> = core::mem::take(&mut self.news).into_iter().collect();
            for node in self.alive() {
                send(out, node, Life::Look { nodes: nodes.clone() });
            }
        }
    }

    /// If this node hasn't run for a while, nobody else is to blame for the silence.
    fn forgive(&mut self, config: &Config, now: Time) {
        let late = now.since(self.look_at);
        if late < config.look_every {
            return;
        }
        for question in self.questions.values_mut() {
            question.since = question.since + late;
            question.others_answer = false;
        }
    }

    /// Takes turns among the next neighbours in the circle, so that somebody looks at everybody every now and then; and looks at anybody
    /// else, so that no part of the circle only looks at itself.
    fn look(&mut self, config: &Config, now: Time, out: &mut Outbox<Effect>) {
        const NEIGHBOURS: usize = 3;
        self.turn += 1;
        let place = self.turn % (NEIGHBOURS + 1);
        let node = if place == NEIGHBOURS {
            self.anybody()
        } else {
            let circle = self.peers.range(self.me..).chain(self.peers.range(..self.me));
            let alive: Vec<NodeId> =
                circle.filter(|(_, peer)| !peer.is_down).map(|(node, _)| *node).take(NEIGHBOURS).collect();
            alive.get(place % alive.len().max(1)).copied()
        };
        if let Some(node) = node {
            self.ask(config, now, node, false, out);
        }
    }

    /// Asks some of those who are taken for dead whether they are back, one after the other.
    fn knock(&mut self, config: &Config, out: &mut Outbox<Effect>) {
        let down: Vec<NodeId> =
            self.peers.iter().filter(|(_, peer)| peer.is_down).map(|(node, _)| *node).collect();
        let next = down.partition_point(|node| *node <= self.knocked);
        for node in down.iter().cycle().skip(next).take(config.knocks.min(down.len())) {
            self.knocked = *node;
            self.ping(*node, out);
        }
    }

    /// There was no answer in time: ask again, with help, and tell the others; or give up.
    fn ask_again(&mut self, config: &Config, now: Time, node: NodeId, out: &mut Outbox<Effect>) {
        let others = self.peers.iter().any(|(other, peer)| *other != node && !peer.is_down);
        let Some(question) = self.questions.get_mut(&node) else { return };
        let unsure = others && !question.others_answer;
        let patience = config.silence_max * if unsure { config.unsure_factor } else { 1 };
        if now.since(question.since) >= patience {
            self.bury(node, out);
            return;
        }
        question.tries += 1;
        question.again = now + config.answer_max;
        let (tries, by_hearsay) = (question.tries, question.by_hearsay);
        self.ping(node, out);
        if tries == 2 {
            let mut others: Vec<NodeId> = self.alive().filter(|other| *other != node).collect();
            for _ in 0..config.helpers.min(others.len()) {
                let helper = others.swap_remove(self.rng.below(others.len() as u64) as usize);
                self.number += 1;
                send(out, helper, Life::Reach { number: self.number, node });
            }
        }
        if tries == 3 && !by_hearsay {
            self.news.insert(node);
        }
    }

    fn bury(&mut self, node: NodeId, out: &mut Outbox<Effect>) {
        self.questions.remove(&node);
        if let Some(peer) = self.peers.get_mut(&node) {
            *peer = Peer { is_down: true, ..Peer::default() };
            self.generation += 1;
            out.push(Effect::Dead(node));
        }
    }

    pub fn check(&self) {
        base::invariant!("nobody gossips with itself", !self.peers.contains_key(&self.me));
        base::invariant!(
            "only who is taken for alive is in doubt",
            self.questions.keys().all(|node| self.is_alive(*node))
        );
    }
}
