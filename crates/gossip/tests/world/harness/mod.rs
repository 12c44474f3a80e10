//! A deterministic simulation: nodes with replicas, a network that delays, loses and partitions, and nodes
//! that are slow, paused, killed and restarted.

pub mod baseline;
pub mod replica;

use base::codec::{Decode, Encode};
use base::{Dot, Dots, Duration, NodeId, Origin, Outbox, Rng, Time};
use bytes::Bytes;
use gossip::{Config, Delta, Effect, Gossip, Input, Message, Source};
use replica::{Change, Replica};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The framing overhead: length, checksum and kind.
pub const FRAME_BYTES: u64 = 9;

/// The first two words of a message's `Debug` text, such as "Broadcast Push".
fn kind_of(message: &Message) -> String {
    /// Stops the formatter at the third word, because the contents are slow to print.
    struct TwoWords(String);
    impl fmt::Write for TwoWords {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            for letter in text.chars().map(|letter| if letter == '(' { ' ' } else { letter }) {
                if letter == ' ' && self.0.contains(' ') {
                    return Err(fmt::Error);
                }
                self.0.push(letter);
            }
            Ok(())
        }
    }
    let mut words = TwoWords(String::with_capacity(32));
    _ = fmt::write(&mut words, format_args!("{message:?}"));
    words.0
}

/// Network conditions.
#[derive(Clone, Debug)]
pub struct Network {
    /// The minimum and maximum delay, in microseconds.
    pub delay_us: (u64, u64),
    /// Lost messages per thousand.
    pub lost: u64,
    /// The bandwidth of each link, if it is limited.
    pub bytes_per_second: Option<u64>,
    /// When each link has sent its backlog.
    busy_until: BTreeMap<(NodeId, NodeId), Time>,
}

pub struct Node {
    pub gossip: Gossip,
    pub replica: Replica,
    origin: Origin,
    made: u64,
    pub is_up: bool,
    /// The node is paused until this time.
    stopped_until: Time,
    /// An extra delay for all its events.
    pub slowness: Duration,
    /// Its next wake-up; others that were scheduled don't count.
    wake_at: Option<Time>,
}

enum Event {
    Message { from: NodeId, to: NodeId, bytes: Bytes },
    Wake(NodeId),
    Apply { node: NodeId, start: u64, what: Apply },
}

enum Apply {
    Delta(Delta),
    Range(base::Range, Bytes),
    Compare(u64, Vec<(base::Range, base::Digest)>, base::Context),
}

/// An `Alive` or `Dead` effect, with its observer and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessEvent {
    pub at: Time,
    pub observer: NodeId,
    pub about: NodeId,
    pub is_alive: bool,
}

pub struct World {
    pub now: Time,
    pub rng: Rng,
    pub network: Network,
    pub nodes: BTreeMap<NodeId, Node>,
    events: BTreeMap<(Time, u64), Event>,
    next_event: u64,
    /// The partition that each node is in.
    pub side: BTreeMap<NodeId, u32>,
    /// Single links that don't work, in one direction.
    pub broken: BTreeSet<(NodeId, NodeId)>,
    pub liveness: Vec<LivenessEvent>,
    /// Bytes and messages sent by kind since this was last cleared.
    pub sent: BTreeMap<String, (u64, u64)>,
    /// The time at which each delta reached each node.
    pub arrivals: BTreeMap<(Dot, NodeId), Time>,
    /// All messages sent, if capturing is enabled.
    pub captured: Option<Vec<Bytes>>,
    pub configure: fn(&mut Config),
}

impl World {
    pub fn new(seed: u64, nodes: u32) -> Self {
        Self::with(seed, nodes, 64, |_| {})
    }

    pub fn with(seed: u64, nodes: u32, slots: usize, configure: fn(&mut Config)) -> Self {
        let mut world = Self {
            now: Time::from_millis(1),
            rng: Rng::new(seed),
            network: Network {
                delay_us: (200, 5_000),
                lost: 0,
                bytes_per_second: None,
                busy_until: BTreeMap::new(),
            },
            nodes: BTreeMap::new(),
            events: BTreeMap::new(),
            next_event: 0,
            side: BTreeMap::new(),
            broken: BTreeSet::new(),
            liveness: Vec::new(),
            sent: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            captured: None,
            configure,
        };
        for node in (1..=nodes).map(NodeId) {
            world.start(node, Replica::new(slots));
        }
        world.announce_members();
        world
    }

    /// Starts a node with this replica on its disk.
    pub fn start(&mut self, id: NodeId, replica: Replica) {
        let mut config = Config::new(id, self.rng.next_u64());
        (self.configure)(&mut config);
        let node = Node {
            gossip: Gossip::new(config),
            replica,
            origin: Origin { node: id, incarnation: self.rng.next_u64() },
            made: 0,
            is_up: true,
            stopped_until: Time::ZERO,
            slowness: Duration::ZERO,
            wake_at: None,
        };
        self.nodes.insert(id, node);
    }

    /// Sends the membership to all nodes.
    pub fn announce_members(&mut self) {
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in &all {
            self.step(*node, Input::Members(all.clone()));
        }
    }

    pub fn kill(&mut self, node: NodeId) {
        self.node(node).is_up = false;
    }

    /// Restarts a killed node with its replica intact.
    pub fn restart(&mut self, id: NodeId) {
        let replica = self.nodes.remove(&id).expect("it was there").replica;
        self.start(id, replica);
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        self.step(id, Input::Members(all));
    }

    /// Pauses a node without its knowledge.
    pub fn stop(&mut self, node: NodeId, how_long: Duration) {
        let until = self.now + how_long;
        self.node(node).stopped_until = until;
    }

    pub fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("it is a node")
    }

    /// Adds an entry, and removes some.
    pub fn change(&mut self, id: NodeId, removed: Vec<Dot>, padding: usize) -> Dot {
        self.change_many(id, 1, removed, padding)
    }

    /// Adds `count` entries in one delta, and returns the last.
    pub fn change_many(&mut self, id: NodeId, count: u64, removed: Vec<Dot>, padding: usize) -> Dot {
        let node = self.node(id);
        let origin = node.origin;
        let dots = Dots { origin, first: node.made + 1, last: node.made + count };
        node.made = dots.last;
        let added = (dots.first..=dots.last).map(|sequence| Dot { origin, sequence }).collect();
        let change = Change { added, removed, padding };
        node.replica.apply(dots, &change);
        let last = Dot { origin, sequence: dots.last };
        self.arrivals.insert((last, id), self.now);
        self.step(id, Input::LocalDelta(Delta { dots, bytes: change.to_bytes() }));
        last
    }

    pub fn step(&mut self, id: NodeId, input: Input) {
        let node = self.nodes.get_mut(&id).expect("it is a node");
        let mut out = Outbox::new();
        node.gossip.step(self.now, input, &node.replica, &mut out);
        self.flush(id, out);
    }

    fn flush(&mut self, id: NodeId, mut out: Outbox<Effect>) {
        let node = self.nodes.get_mut(&id).expect("it is a node");
        node.gossip.flush(self.now, &node.replica, &mut out);
        node.gossip.check();
        let deadline = node.gossip.deadline();
        assert!(deadline.is_none_or(|at| self.now < at), "{id} has something left to do at once");
        if deadline != node.wake_at {
            node.wake_at = deadline;
            let slowness = node.slowness;
            if let Some(at) = deadline {
                self.schedule(at.max(self.now) + slowness, Event::Wake(id));
            }
        }
        for effect in out.drain() {
            self.handle_effect(id, effect);
        }
    }

    fn handle_effect(&mut self, node: NodeId, effect: Effect) {
        let start = self.node(node).origin.incarnation;
        let what = match effect {
            Effect::Send { to, message } => return self.send(node, to, &message),
            Effect::Alive(about) | Effect::Dead(about) => {
                let is_alive = matches!(effect, Effect::Alive(_));
                return self.liveness.push(LivenessEvent { at: self.now, observer: node, about, is_alive });
            }
            Effect::Warning { from, what } => panic!("{node} says that {from} {what}"),
            Effect::Deliver(delta) => Apply::Delta(delta),
            Effect::DeliverRange { range, bytes } => Apply::Range(range, bytes),
            Effect::Compare { request_id: number, parts, context: seen } => {
                Apply::Compare(number, parts, seen)
            }
        };
        // Simulated disk latency.
        self.schedule(self.now + ms(2), Event::Apply { node, start, what });
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: &Message) {
        let bytes = message.to_bytes();
        let sent = self.sent.entry(kind_of(message)).or_default();
        sent.0 += bytes.len() as u64 + FRAME_BYTES;
        sent.1 += 1;
        if let Some(captured) = &mut self.captured {
            captured.push(bytes.clone());
        }
        let lost = self.rng.chance(self.network.lost, 1_000);
        let side = |node| self.side.get(&node);
        if lost || side(from) != side(to) || self.broken.contains(&(from, to)) {
            return;
        }
        let (low, high) = self.network.delay_us;
        let delay = Duration::from_micros(self.rng.between(low, high + 1)) + self.nodes[&to].slowness;
        let mut sent_at = self.now;
        if let Some(rate) = self.network.bytes_per_second {
            let busy_until = self.network.busy_until.entry((from, to)).or_default();
            sent_at = sent_at.max(*busy_until) + Duration::from_micros(bytes.len() as u64 * 1_000_000 / rate);
            *busy_until = sent_at;
        }
        self.schedule(sent_at + delay, Event::Message { from, to, bytes });
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.next_event += 1;
        self.events.insert((at, self.next_event), event);
    }

    pub fn run(&mut self, how_long: Duration) {
        let end = self.now + how_long;
        while self.next(end) {}
        self.now = end;
    }

    /// Runs until `done` and returns the elapsed time. Panics after `at_most`.
    pub fn run_until(&mut self, what: &str, at_most: Duration, done: impl Fn(&World) -> bool) -> Duration {
        let (began, end) = (self.now, self.now + at_most);
        while !done(self) {
            assert!(self.next(end), "within {at_most:?} it should be so that {what}");
        }
        self.now.since(began)
    }

    fn next(&mut self, end: Time) -> bool {
        let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) else {
            return false;
        };
        self.now = entry.key().0;
        let event = entry.remove();
        let (Event::Message { to: id, .. } | Event::Wake(id) | Event::Apply { node: id, .. }) = &event;
        let id = *id;
        let node = &self.nodes[&id];
        if !node.is_up {
            return true;
        }
        if self.now < node.stopped_until {
            let until = node.stopped_until;
            self.schedule(until, event);
            return true;
        }
        self.handle_event(id, event);
        true
    }

    fn handle_event(&mut self, id: NodeId, event: Event) {
        let now = self.now;
        match event {
            Event::Message { from, bytes, .. } => {
                let message = Message::from_bytes(bytes).expect("a node wrote it");
                self.step(id, Input::Message { from, message });
            }
            Event::Wake(_) => {
                let node = self.node(id);
                if node.wake_at.is_some_and(|at| at <= now) {
                    node.wake_at = None;
                    self.flush(id, Outbox::new());
                }
            }
            Event::Apply { start, what, .. } if start == self.node(id).origin.incarnation => {
                self.apply(id, what)
            }
            Event::Apply { .. } => {}
        }
    }

    fn apply(&mut self, id: NodeId, what: Apply) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("it is a node");
        match what {
            Apply::Delta(delta) => {
                node.replica.apply(delta.dots, &Change::from_bytes(delta.bytes).expect("a node wrote it"));
                let dot = Dot { origin: delta.dots.origin, sequence: delta.dots.last };
                self.arrivals.entry((dot, id)).or_insert(now);
            }
            Apply::Range(range, bytes) => node.replica.merge_range(&range, bytes),
            Apply::Compare(number, parts, seen) => {
                let differing = parts
                    .into_iter()
                    .filter(|(range, digest)| !node.replica.agree(range, *digest, &seen))
                    .map(|(range, _)| range)
                    .collect();
                self.step(id, Input::Compared { request_id: number, differing });
            }
        }
    }

    /// True if all running nodes have equal contexts and digests.
    pub fn all_equal(&self) -> bool {
        let mut up = self.nodes.values().filter(|node| node.is_up).map(|node| &node.replica);
        let Some(first) = up.next() else { return true };
        let all = first.digest(&base::Range::ALL);
        up.all(|replica| replica.context() == first.context() && replica.digest(&base::Range::ALL) == all)
    }
}
