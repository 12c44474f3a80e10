//! How a change travels. It is Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007), but for where its trees come from: there they
//! grow out of a flood, here everybody computes them from who is alive ([`circle`]).
//!
//! A node *tells* a change to a few others, and *announces* to a few more that it has it. Who has heard an announcement and hasn't been told
//! in time asks for the change, and is told by that node from then on; who is told something twice wants to hear it from the first only. So a tree
//! heals around whoever is dead, slow or cut off, long before anybody is sure of it.

use crate::config::Config;
use crate::gossip::{Effect, send};
use crate::message::{Delta, Rumour};
use crate::seen::{Memory, lacking};
use crate::source::Source;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use base::{Context, Dot, Dots, NodeId, Outbox, Time};
use circle::Circle;
use ring::Ring;

/// Who tells whom.
mod circle;
/// What others may have missed.
mod ring;

/// Changes on their way through this node.
#[derive(Debug)]
pub(crate) struct Rumours {
    me: NodeId,
    circle: Circle,
    /// Where the trees differ from what the circle says, by the node whose news they carry.
    links: BTreeMap<NodeId, Links>,
    ring: Ring,
    /// Delivered; the source has them soon.
    delivered: Memory,
    /// Somebody was asked for them.
    asked: Memory,
    /// What others have, by when it should have come.
    announced: BTreeMap<(Time, u64), Announced>,
    announcements: u64,
    /// What is announced next, and to whom.
    announcing: BTreeMap<NodeId, Context>,
    announce_at: Time,
    /// What is told next, and to whom.
    telling: BTreeMap<NodeId, Vec<Delta>>,
    tell_at: Time,
    /// Sooner than this nothing is told, however urgent.
    tell_earliest: Time,
    /// Of this node's own changes among them.
    telling_bytes: usize,
    /// Whose news are wanted from whom no longer.
    pruning: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
struct Links {
    /// Who has asked to be told.
    more: BTreeSet<NodeId>,
    /// Who is told by somebody else.
    fewer: BTreeSet<NodeId>,
    /// Who was the last to tell this node something new.
    parent: Option<NodeId>,
}

#[derive(Debug)]
struct Announced {
    by: NodeId,
    dots: Context,
    /// Whether it was news: then its tree has a gap.
    is_news: bool,
}

impl Rumours {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            circle: Circle::new(me, core::iter::empty()),
            links: BTreeMap::new(),
            ring: Ring::default(),
            delivered: Memory::default(),
            asked: Memory::default(),
            announced: BTreeMap::new(),
            announcements: 0,
            announcing: BTreeMap::new(),
            announce_at: Time::ZERO,
            telling: BTreeMap::new(),
            tell_at: Time::ZERO,
            tell_earliest: Time::ZERO,
            telling_bytes: 0,
            pruning: BTreeMap::new(),
        }
    }

    /// These are alive from now on: all trees are new.
    pub fn set_alive(&mut self, others: impl Iterator<Item = NodeId>) {
        self.circle = Circle::new(self.me, others);
        self.links.clear();
    }

    /// This node has made a change.
    pub fn made(&mut self, config: &Config, now: Time, delta: &Delta) {
        self.ring.insert(delta, config.recent_bytes_max);
        self.pass_on(config, delta, self.me);
        self.telling_bytes = self.telling_bytes.saturating_add(delta.size());
        if self.telling_bytes >= config.pause_bytes_max {
            self.hurry();
        }
        self.announce(config, now, delta, self.me, false);
    }

    /// Somebody waits for what is to be told.
    pub fn hurry(&mut self) {
        self.tell_at = self.tell_earliest;
    }

    /// Somebody has changes that this node lacks, as a comparison has shown.
    pub fn lacks(&mut self, config: &Config, now: Time, by: NodeId, dots: Context) {
        self.await_news(config, now, Announced { by, dots, is_news: false });
    }

    /// What of `dots` neither has arrived nor is about to.
    pub fn unknown(&self, source: &dyn Source, dots: &Context) -> Context {
        self.delivered.without(&lacking(source.context(), dots))
    }

    /// Takes a message. If it says that changes are gone which this node lacks, they are the answer.
    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Rumour,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Option<Context> {
        match message {
            Rumour::Tell { deltas } => {
                for delta in deltas {
                    self.told(config, now, from, delta, source, out);
                }
            }
            Rumour::Announce { dots } => {
                let dots = self.unknown(source, &dots);
                self.await_news(config, now, Announced { by: from, dots, is_news: true });
            }
            Rumour::Want { dots, graft } => {
                if graft {
                    for origin in dots.origins() {
                        let links = self.links.entry(origin.node).or_default();
                        links.fewer.remove(&from);
                        links.more.insert(from);
                    }
                }
                send(out, from, self.answer(config, source, &dots));
            }
            Rumour::Answer { deltas, rest, mut gone } => {
                for delta in deltas {
                    if self.is_known(source, &delta) {
                        // What it left unseen, it won't make seen the next time either: the ranges tell.
                        gone.insert_all(delta.dots);
                        continue;
                    }
                    // Those below in the tree may lack it too; or they don't, so they aren't told but asked.
                    self.announce(config, now, &delta, from, true);
                    self.deliver(config, delta, out);
                }
                self.want(from, self.unknown(source, &rest), false, out);
                return Some(self.unknown(source, &gone)).filter(|gone| !gone.is_empty());
            }
            Rumour::Prune { of } => {
                for origin in of {
                    let links = self.links.entry(origin).or_default();
                    links.more.remove(&from);
                    links.fewer.insert(from);
                }
            }
        }
        None
    }

    /// Whether it has arrived. Its first dot tells: others may count as seen because somebody has removed what they stand for.
    fn is_known(&self, source: &dyn Source, delta: &Delta) -> bool {
        let first = Dot { origin: delta.dots.origin, sequence: delta.dots.first };
        source.context().contains(first) || self.delivered.contains(first)
    }

    fn told(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        delta: Delta,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        let origin = delta.dots.origin.node;
        let is_known = self.is_known(source, &delta);
        let links = self.links.entry(origin).or_default();
        if is_known {
            // Whoever told it first goes on. If this node had to ask for it, its tree is as good as before.
            if links.parent.is_some_and(|parent| parent != from) {
                self.pruning.entry(from).or_default().insert(origin);
            }
            return;
        }
        links.parent = Some(from);
        self.pass_on(config, &delta, from);
        self.announce(config, now, &delta, from, false);
        self.deliver(config, delta, out);
    }

    fn deliver(&mut self, config: &Config, delta: Delta, out: &mut Outbox<Effect>) {
        self.delivered.insert(delta.dots);
        self.ring.insert(&delta, config.recent_bytes_max);
        out.push(Effect::Deliver(delta));
    }

    /// Tells it to those whom this node tells the news of its origin.
    fn pass_on(&mut self, config: &Config, delta: &Delta, heard_from: NodeId) {
        let root = delta.dots.origin.node;
        for node in self.children(config, root) {
            if node != heard_from {
                self.telling.entry(node).or_default().push(delta.clone());
                // Pauses must not add up along a tree.
                if root != self.me {
                    self.hurry();
                }
            }
        }
    }

    fn children(&self, config: &Config, root: NodeId) -> Vec<NodeId> {
        let children = self.circle.children(root, config.star_nodes_max, config.branches);
        let Some(links) = self.links.get(&root) else { return children.collect() };
        let mut all: Vec<NodeId> = children.filter(|node| !links.more.contains(node)).collect();
        all.retain(|node| !links.fewer.contains(node));
        all.extend(links.more.iter().filter(|node| **node != root));
        all
    }

    fn announce(&mut self, config: &Config, now: Time, delta: &Delta, heard_from: NodeId, is_late: bool) {
        let root = delta.dots.origin.node;
        let mut to: BTreeSet<NodeId> = self.circle.neighbours(config.neighbours).collect();
        if is_late {
            to.extend(self.children(config, root));
        }
        to.remove(&heard_from);
        to.remove(&root);
        if self.announcing.is_empty() {
            self.announce_at = now + config.gather;
        }
        for node in to {
            self.announcing.entry(node).or_default().insert_all(delta.dots);
        }
    }

    fn await_news(&mut self, config: &Config, now: Time, announced: Announced) {
        if !announced.dots.is_empty() && self.announced.len() < config.announcements_max {
            self.announcements += 1;
            self.announced.insert((now + config.patience, self.announcements), announced);
        }
    }

    fn want(&mut self, from: NodeId, dots: Context, graft: bool, out: &mut Outbox<Effect>) {
        if !dots.is_empty() {
            dots.iter().for_each(|dots| self.asked.insert(dots));
            send(out, from, Rumour::Want { dots, graft });
        }
    }

    fn answer(&self, config: &Config, source: &dyn Source, wanted: &Context) -> Rumour {
        let (mut deltas, mut found, mut bytes) = (Vec::new(), Context::default(), 0);
        for dots in wanted.iter() {
            let mut next = dots.first;
            for delta in self.ring.find(dots) {
                if next < delta.dots.first
                    && let Some(gone) =
                        forgotten(source, Dots { first: next, last: delta.dots.first - 1, ..dots })
                {
                    return gone;
                }
                next = delta.dots.last.saturating_add(1);
                if found.contains_all(delta.dots) {
                    continue;
                }
                bytes += delta.size();
                if bytes > config.message_bytes_max && !deltas.is_empty() {
                    return Rumour::Answer {
                        deltas,
                        rest: lacking(&found, wanted),
                        gone: Context::default(),
                    };
                }
                found.insert_all(delta.dots);
                deltas.push(delta.clone());
            }
            if next <= dots.last
                && let Some(gone) = forgotten(source, Dots { first: next, ..dots })
            {
                return gone;
            }
        }
        Rumour::Answer { deltas, rest: Context::default(), gone: Context::default() }
    }

    pub fn deadline(&self) -> Option<Time> {
        if !self.pruning.is_empty() {
            return Some(Time::ZERO);
        }
        let announced = self.announced.keys().next().map(|(at, _)| *at);
        let announcing = (!self.announcing.is_empty()).then_some(self.announce_at);
        let telling = (!self.telling.is_empty()).then_some(self.tell_at);
        announced.into_iter().chain(announcing).chain(telling).min()
    }

    /// Sends what has gathered, and asks for what is late, unless it comes with the ranges that are being fetched.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        source: &dyn Source,
        fetched: Option<&Context>,
        out: &mut Outbox<Effect>,
    ) {
        for (node, of) in core::mem::take(&mut self.pruning) {
            send(out, node, Rumour::Prune { of: of.into_iter().collect() });
        }
        if self.tell_at <= now
            && let Some(most) = self.telling.values().map(Vec::len).max()
        {
            let pause = config.pause_per_change.saturating_mul(most as u32).min(config.pause_max);
            self.telling_bytes = 0;
            self.tell_earliest = now + config.tell_every;
            self.tell_at = self.tell_earliest.max(now + pause);
            for (node, deltas) in core::mem::take(&mut self.telling) {
                tell(config, node, deltas, out);
            }
        }
        if self.announce_at <= now {
            for (node, dots) in core::mem::take(&mut self.announcing) {
                send(out, node, Rumour::Announce { dots });
            }
        }
        self.delivered.turn(now, config.apply_max);
        self.asked.turn(now, config.request_max);
        while let Some(entry) = self.announced.first_entry().filter(|entry| entry.key().0 <= now) {
            let Announced { by, dots, is_news } = entry.remove();
            let mut missing = self.unknown(source, &dots);
            if let Some(fetched) = fetched {
                missing = lacking(fetched, &missing);
            }
            // If somebody else was asked already, this one is asked should that fail.
            let wanted = self.asked.without(&missing);
            let later = lacking(&wanted, &missing);
            if !later.is_empty() {
                self.announcements += 1;
                let later = Announced { by, dots: later, is_news };
                self.announced.insert((now + config.request_max, self.announcements), later);
            }
            self.want(by, wanted, is_news, out);
        }
    }

    /// How many bytes of changes are kept for others.
    pub fn recent_bytes(&self) -> usize {
        self.ring.bytes()
    }

    pub fn check(&self) {
        self.ring.check();
    }
}

/// In messages that aren't larger than they must be.
fn tell(config: &Config, to: NodeId, deltas: Vec<Delta>, out: &mut Outbox<Effect>) {
    let (mut some, mut bytes) = (Vec::new(), 0);
    for delta in deltas {
        if bytes + delta.size() > config.message_bytes_max && !some.is_empty() {
            send(out, to, Rumour::Tell { deltas: core::mem::take(&mut some) });
            bytes = 0;
        }
        bytes += delta.size();
        some.push(delta);
    }
    send(out, to, Rumour::Tell { deltas: some });
}

/// Says that these aren't kept any more, if they were seen at all.
fn forgotten(source: &dyn Source, dots: Dots) -> Option<Rumour> {
    let mut gone = Context::default();
    gone.insert_all(dots);
    let gone = source.context().minimum(&gone);
    (!gone.is_empty()).then(|| Rumour::Answer { deltas: Vec::new(), rest: Context::default(), gone })
}
