//! Epidemic broadcast of deltas. This is Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees",
//! 2007), except that each node computes the trees from the live members ([`topology`]) instead of deriving
//! them from a flood.
//!
//! A node *pushes* a delta to its children and *announces* it to a few neighbours. A node that gets an
//! announcement but no timely push pulls the delta and grafts the announcer as its parent. A node that
//! receives a delta twice prunes the later sender. A tree therefore heals around a dead, slow or partitioned
//! node long before the failure detector reports it.

use crate::config::Config;
use crate::contexts::{RecentDots, missing_from};
use crate::gossip::{Effect, send};
use crate::message::{Broadcast, Delta};
use crate::source::Source;
use alloc::vec::Vec;
use base::{Context, Dot, Dots, NodeId, OrdMap, OrdSet, Outbox, Time};
use buffer::DeltaBuffer;
use topology::Topology;

/// The buffer of recent deltas.
mod buffer;
/// The broadcast trees and announcement neighbours.
mod topology;

/// The broadcast state of one node.
#[derive(Debug)]
pub(crate) struct Broadcaster {
    me: NodeId,
    topology: Topology,
    /// Deviations from the computed trees, by root.
    links: OrdMap<NodeId, Links>,
    buffer: DeltaBuffer,
    /// Dots that were delivered and will soon be in the source.
    delivered: RecentDots,
    /// Dots that were recently pulled.
    requested: RecentDots,
    /// Announcements received, keyed by the time at which to pull their deltas.
    announced: OrdMap<(Time, u64), Announced>,
    announcements: u64,
    /// Announcements to send, by recipient.
    announcing: OrdMap<NodeId, Context>,
    announce_at: Time,
    /// Deltas to push, by recipient.
    push_queue: OrdMap<NodeId, Vec<Delta>>,
    /// The earliest time of the next push.
    push_at: Time,
    /// Prunes to send: the origins, by recipient.
    pruning: OrdMap<NodeId, OrdSet<NodeId>>,
}

#[derive(Debug, Default)]
struct Links {
    /// Peers that grafted themselves as children.
    grafted: OrdSet<NodeId>,
    /// Peers that pruned this link.
    pruned: OrdSet<NodeId>,
    /// The last peer that pushed a new delta.
    parent: Option<NodeId>,
}

#[derive(Debug)]
struct Announced {
    by: NodeId,
    dots: Context,
    /// True for an announcement, where a missing delta means that the tree has a gap. False for a comparison.
    should_graft: bool,
}

impl Broadcaster {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            topology: Topology::new(me, core::iter::empty()),
            links: OrdMap::new(),
            buffer: DeltaBuffer::default(),
            delivered: RecentDots::default(),
            requested: RecentDots::default(),
            announced: OrdMap::new(),
            announcements: 0,
            announcing: OrdMap::new(),
            announce_at: Time::ZERO,
            push_queue: OrdMap::new(),
            push_at: Time::ZERO,
            pruning: OrdMap::new(),
        }
    }

    /// Rebuilds all trees for a new set of live members.
    pub fn set_alive(&mut self, others: impl Iterator<Item = NodeId>) {
        self.topology = Topology::new(self.me, others);
        self.links.clear();
    }

    /// Broadcasts a delta written by this node.
    pub fn handle_local_delta(&mut self, config: &Config, now: Time, delta: &Delta) {
        self.buffer.insert(delta, config.recent_bytes_max);
        self.forward(config, delta, self.me);
        self.announce(config, now, delta, self.me, false);
    }

    /// Schedules a pull of dots that a comparison showed to be missing.
    pub fn handle_missing(&mut self, config: &Config, now: Time, by: NodeId, dots: Context) {
        self.schedule_pull(config, now, Announced { by, dots, should_graft: false });
    }

    /// The part of `dots` that is neither in the source nor being applied.
    pub fn unknown(&self, source: &dyn Source, dots: &Context) -> Context {
        self.delivered.without(&missing_from(source.context(), dots))
    }

    /// Handles a message. Returns the missing dots that the sender can't supply as deltas, if any.
    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Broadcast,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Option<Context> {
        match message {
            Broadcast::Push { deltas } => {
                for delta in deltas {
                    self.handle_push(config, now, from, delta, source, out);
                }
            }
            Broadcast::Announce { dots } => {
                let dots = self.unknown(source, &dots);
                self.schedule_pull(config, now, Announced { by: from, dots, should_graft: true });
            }
            Broadcast::Pull { dots, graft } => {
                if graft {
                    for origin in dots.origins() {
                        let links = self.links.entry(origin.node).or_default();
                        links.pruned.remove(&from);
                        links.grafted.insert(from);
                    }
                }
                send(out, from, self.pull_reply(config, source, &dots));
            }
            Broadcast::PullReply { deltas, rest, mut evicted } => {
                for delta in deltas {
                    if self.is_known(source, &delta) {
                        // Redelivering this delta wouldn't cover its remaining dots either, so they need a
                        // range repair.
                        evicted.insert_all(delta.dots);
                        continue;
                    }
                    // This node's children may already have the delta, so announce it rather than push it.
                    self.announce(config, now, &delta, from, true);
                    self.deliver(config, delta, out);
                }
                self.send_pull(from, self.unknown(source, &rest), false, out);
                return Some(self.unknown(source, &evicted)).filter(|evicted| !evicted.is_empty());
            }
            Broadcast::Prune { origins } => {
                for origin in origins {
                    let links = self.links.entry(origin).or_default();
                    links.grafted.remove(&from);
                    links.pruned.insert(from);
                }
            }
        }
        None
    }

    /// True if the delta was already received. Only its first dot is checked, since others may be in the
    /// context because their entries were removed.
    fn is_known(&self, source: &dyn Source, delta: &Delta) -> bool {
        let first = Dot { origin: delta.dots.origin, sequence: delta.dots.first };
        source.context().contains(first) || self.delivered.contains(first)
    }

    fn handle_push(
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
            // Keep the parent that pushed the delta first. If this node had to pull it, the tree is
            // unchanged.
            if links.parent.is_some_and(|parent| parent != from) {
                self.pruning.entry(from).or_default().insert(origin);
            }
            return;
        }
        links.parent = Some(from);
        self.forward(config, &delta, from);
        self.announce(config, now, &delta, from, false);
        self.deliver(config, delta, out);
    }

    fn deliver(&mut self, config: &Config, delta: Delta, out: &mut Outbox<Effect>) {
        self.delivered.insert(delta.dots);
        self.buffer.insert(&delta, config.recent_bytes_max);
        out.push(Effect::Deliver(delta));
    }

    /// Queues a delta for this node's children in its origin's tree.
    fn forward(&mut self, config: &Config, delta: &Delta, sender: NodeId) {
        let root = delta.dots.origin.node;
        for node in self.children(config, root) {
            if node != sender {
                self.push_queue.entry(node).or_default().push(delta.clone());
            }
        }
    }

    fn children(&self, config: &Config, root: NodeId) -> Vec<NodeId> {
        let children = self.topology.children(root, config.star_nodes_max, config.fanout);
        let Some(links) = self.links.get(&root) else { return children.collect() };
        let mut all: Vec<NodeId> = children.filter(|node| !links.grafted.contains(node)).collect();
        all.retain(|node| !links.pruned.contains(node));
        all.extend(links.grafted.iter().filter(|node| **node != root));
        all
    }

    fn announce(&mut self, config: &Config, now: Time, delta: &Delta, sender: NodeId, is_late: bool) {
        let root = delta.dots.origin.node;
        let mut to: OrdSet<NodeId> = self.topology.neighbours(config.neighbours).collect();
        if is_late {
            to.extend(self.children(config, root));
        }
        to.remove(&sender);
        to.remove(&root);
        if self.announcing.is_empty() {
            self.announce_at = now + config.announce_delay;
        }
        for node in to {
            self.announcing.entry(node).or_default().insert_all(delta.dots);
        }
    }

    fn schedule_pull(&mut self, config: &Config, now: Time, announced: Announced) {
        if !announced.dots.is_empty() && self.announced.len() < config.announcements_max {
            self.announcements += 1;
            self.announced.insert((now + config.graft_timeout, self.announcements), announced);
        }
    }

    fn send_pull(&mut self, from: NodeId, dots: Context, graft: bool, out: &mut Outbox<Effect>) {
        if !dots.is_empty() {
            dots.iter().for_each(|dots| self.requested.insert(dots));
            send(out, from, Broadcast::Pull { dots, graft });
        }
    }

    fn pull_reply(&self, config: &Config, source: &dyn Source, wanted: &Context) -> Broadcast {
        let (mut deltas, mut found, mut bytes) = (Vec::new(), Context::default(), 0);
        for dots in wanted.iter() {
            let mut next = dots.first;
            for delta in self.buffer.find(dots) {
                if next < delta.dots.first
                    && let Some(evicted) =
                        evicted_reply(source, Dots { first: next, last: delta.dots.first - 1, ..dots })
                {
                    return evicted;
                }
                next = delta.dots.last.saturating_add(1);
                if found.contains_all(delta.dots) {
                    continue;
                }
                bytes += delta.size();
                if bytes > config.message_bytes_max && !deltas.is_empty() {
                    return Broadcast::PullReply {
                        deltas,
                        rest: missing_from(&found, wanted),
                        evicted: Context::default(),
                    };
                }
                found.insert_all(delta.dots);
                deltas.push(delta.clone());
            }
            if next <= dots.last
                && let Some(evicted) = evicted_reply(source, Dots { first: next, ..dots })
            {
                return evicted;
            }
        }
        Broadcast::PullReply { deltas, rest: Context::default(), evicted: Context::default() }
    }

    pub fn deadline(&self) -> Option<Time> {
        if !self.pruning.is_empty() {
            return Some(Time::ZERO);
        }
        let announced = self.announced.keys().next().map(|(at, _)| *at);
        let announcing = (!self.announcing.is_empty()).then_some(self.announce_at);
        let pushing = (!self.push_queue.is_empty()).then_some(self.push_at);
        announced.into_iter().chain(announcing).chain(pushing).min()
    }

    /// Sends the queued prunes, pushes and announcements. Pulls overdue deltas, unless the running repair
    /// covers them.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        source: &dyn Source,
        repair_target: Option<&Context>,
        out: &mut Outbox<Effect>,
    ) {
        for (node, origins) in core::mem::take(&mut self.pruning) {
            send(out, node, Broadcast::Prune { origins: origins.into_iter().collect() });
        }
        if self.push_at <= now && !self.push_queue.is_empty() {
            self.push_at = now + config.push_every;
            for (node, deltas) in core::mem::take(&mut self.push_queue) {
                send_pushes(config, node, deltas, out);
            }
        }
        if self.announce_at <= now {
            for (node, dots) in core::mem::take(&mut self.announcing) {
                send(out, node, Broadcast::Announce { dots });
            }
        }
        self.delivered.rotate(now, config.apply_timeout);
        self.requested.rotate(now, config.request_timeout);
        while self.announced.first_key_value().is_some_and(|((due, _), _)| *due <= now)
            && let Some((_, Announced { by, dots, should_graft })) = self.announced.pop_first()
        {
            let mut missing = self.unknown(source, &dots);
            if let Some(repair_target) = repair_target {
                missing = missing_from(repair_target, &missing);
            }
            // Dots already pulled from another peer are requeued, in case that pull fails.
            let wanted = self.requested.without(&missing);
            let later = missing_from(&wanted, &missing);
            if !later.is_empty() {
                self.announcements += 1;
                let later = Announced { by, dots: later, should_graft };
                self.announced.insert((now + config.request_timeout, self.announcements), later);
            }
            self.send_pull(by, wanted, should_graft, out);
        }
    }

    /// The size of the delta buffer, in bytes.
    pub fn recent_bytes(&self) -> usize {
        self.buffer.bytes()
    }

    pub fn check(&self) {
        self.buffer.check();
    }
}

/// Sends deltas in as few messages as the size limit allows.
fn send_pushes(config: &Config, to: NodeId, deltas: Vec<Delta>, out: &mut Outbox<Effect>) {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for delta in deltas {
        if bytes + delta.size() > config.message_bytes_max && !batch.is_empty() {
            send(out, to, Broadcast::Push { deltas: core::mem::take(&mut batch) });
            bytes = 0;
        }
        bytes += delta.size();
        batch.push(delta);
    }
    send(out, to, Broadcast::Push { deltas: batch });
}

/// A reply that reports `dots` as evicted, if this node has seen any of them.
fn evicted_reply(source: &dyn Source, dots: Dots) -> Option<Broadcast> {
    let mut evicted = Context::default();
    evicted.insert_all(dots);
    let evicted = source.context().intersection(&evicted);
    (!evicted.is_empty()).then(|| Broadcast::PullReply {
        deltas: Vec::new(),
        rest: Context::default(),
        evicted,
    })
}
