//! Peer links. As over TCP, frames on one connection arrive in order, and are lost only if it breaks. A
//! partition either breaks the connection or delays its frames until it heals. Lossy links also reorder,
//! duplicate and drop frames, which TCP never does but the protocols must tolerate.

use super::{Event, MILLI, Program, SECOND, Settings, World};
use base::{NodeId, OrdMap, Rng};
use bytes::Bytes;
use node::api::{Input, PeerAddress};
use std::collections::VecDeque;

/// The delay and the bandwidth of a link between zones, in addition to the latency within a rack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distance {
    /// The most delay that a link adds in each direction. Each link has at least half of this.
    delay: u64,
    /// The time that it takes to send a byte.
    byte_time: u64,
}

impl Distance {
    /// One rack.
    pub const NONE: Self = Self { delay: 0, byte_time: 0 };
    /// Availability zones, at 1 Gbit/s.
    pub const ZONES: Self = Self { delay: MILLI, byte_time: 8 };
    /// Regions, at 20 Mbit/s.
    pub const REGIONS: Self = Self { delay: 20 * MILLI, byte_time: 400 };
}

/// All links.
#[derive(Debug)]
pub(super) struct Links {
    hosts: usize,
    lossy: bool,
    pairs: Vec<Link>,
    /// A text that is replaced in all frames to one host.
    tampering: Option<Tampering>,
}

/// A host, a text to find in the frames to that host, and a replacement of the same length.
type Tampering = (usize, (&'static str, &'static str));

/// The network path between two hosts. Side 0 is the host with the lower index.
#[derive(Debug, Default)]
struct Link {
    up: Option<Connection>,
    dialing: bool,
    /// The number of partitions that block traffic from each side.
    partitions: [u32; 2],
    /// Whether the frames from each side vanish, while the connection stays up.
    drops: [bool; 2],
    /// The base latency.
    base_latency: u64,
    distance: Distance,
    /// When each side has sent all its frames.
    sent_until: [u64; 2],
    /// The current maximum of extra latency.
    extra_latency: u64,
    /// The latest scheduled arrival at each side, which keeps deliveries in order.
    last_arrival: [u64; 2],
    /// For a side that hasn't noticed that its connection broke: its incarnation and the peer's node id.
    half_open: [Option<(u64, NodeId)>; 2],
}

#[derive(Debug)]
struct Connection {
    id: u64,
    /// The incarnations of the processes at the connection's ends.
    incarnations: [u64; 2],
    nodes: [NodeId; 2],
    /// For each side: whether it has been told that the connection is up.
    known: [bool; 2],
    /// The frames from each side that a partition holds back.
    delayed: [VecDeque<Bytes>; 2],
    /// The number of frames that each side has received.
    received: [u64; 2],
}

impl Links {
    pub(super) fn new(settings: &Settings, rng: &mut Rng) -> Self {
        let Settings { hosts, lossy, distance, .. } = *settings;
        let link = |pair: usize| {
            let mut link = Link { base_latency: rng.between(50, 1_500) * 1_000, ..Link::default() };
            if distance != Distance::NONE && settings.zone_of(pair / hosts) != settings.zone_of(pair % hosts)
            {
                link.distance =
                    Distance { delay: rng.between(distance.delay / 2, distance.delay), ..distance };
            }
            link
        };
        Self { hosts, lossy, pairs: (0..hosts * hosts).map(link).collect(), tampering: None }
    }

    fn pair(&self, a: usize, b: usize) -> usize {
        a.min(b) * self.hosts + a.max(b)
    }

    fn ends(&self, pair: usize) -> [usize; 2] {
        [pair / self.hosts, pair % self.hosts]
    }
}

impl Link {
    fn latency(&self, rng: &mut Rng) -> u64 {
        let usual = self.distance.delay + self.base_latency + rng.below(self.base_latency);
        let tail = if rng.chance(1, 200) { rng.between(1, 40) * MILLI } else { 0 };
        usual + tail + if self.extra_latency > 0 { rng.below(self.extra_latency) } else { 0 }
    }

    fn is_open(&self) -> bool {
        self.partitions == [0, 0]
    }
}

impl<P: Program> World<P> {
    /// True if no partition separates the two hosts.
    pub(super) fn is_open(&self, a: usize, b: usize) -> bool {
        self.links.pairs[self.links.pair(a, b)].is_open()
    }

    /// The time that one message takes between two hosts.
    pub(super) fn latency(&mut self, a: usize, b: usize) -> u64 {
        self.links.pairs[self.links.pair(a, b)].latency(&mut self.rngs.network)
    }

    pub(super) fn set_peers(&mut self, host: usize, peers: &[PeerAddress]) {
        let home = |peer: &PeerAddress| {
            let host = self.hosts.iter().position(|host| host.addresses.peer == peer.address)?;
            Some((peer.node, host))
        };
        let wanted: OrdMap<NodeId, usize> =
            peers.iter().filter_map(home).filter(|(_, other)| *other != host).collect();
        let others: Vec<usize> = wanted.values().copied().collect();
        if let Some(process) = &mut self.hosts[host].process {
            process.peers = wanted;
        }
        others.into_iter().for_each(|other| self.schedule_dial(host, other, 5));
    }

    /// True if either host wants a link to the node that now runs on the other.
    fn wants(&self, a: usize, b: usize) -> bool {
        let wants = |from: usize, to: usize| {
            let there = &self.hosts[to];
            let wanted = self.hosts[from].process.as_ref().map(|process| &process.peers);
            there.process.is_some() && wanted.is_some_and(|wanted| wanted.get(&there.node) == Some(&to))
        };
        wants(a, b) || wants(b, a)
    }

    fn schedule_dial(&mut self, a: usize, b: usize, within_ms: u64) {
        let pair = self.links.pair(a, b);
        let link = &mut self.links.pairs[pair];
        if link.up.is_none() && !link.dialing {
            link.dialing = true;
            let at = self.now + self.rngs.network.between(1, within_ms * 1_000) * 1_000;
            self.queue.schedule(at, Event::Dial { pair });
        }
    }

    pub(super) fn handle_dial(&mut self, pair: usize) {
        let [a, b] = self.links.ends(pair);
        self.links.pairs[pair].dialing = false;
        let wanted = self.hosts[a]
            .process
            .as_ref()
            .is_some_and(|process| process.peers.values().any(|&h| h == b))
            || self.hosts[b].process.as_ref().is_some_and(|process| process.peers.values().any(|&h| h == a));
        if !wanted || self.links.pairs[pair].up.is_some() {
            return;
        }
        let responds = |host: usize| self.hosts[host].process.is_some() && !self.hosts[host].is_paused();
        if !responds(a) || !responds(b) || !self.wants(a, b) || !self.is_open(a, b) {
            return self.schedule_dial(a, b, 100);
        }
        for (one, other) in [(a, b), (b, a)] {
            let caller = self.hosts[other].node;
            if self.hosts[one].process.as_ref().is_some_and(|process| process.removed.contains(&caller)) {
                self.inject(one, Input::RemovedPeerCalled(caller));
                self.inject(other, Input::Removed { by: self.hosts[one].node });
                return self.schedule_dial(a, b, 1_000);
            }
        }
        let id = self.next_id();
        let incarnation =
            |host: usize| self.hosts[host].process.as_ref().map_or(0, |process| process.incarnation);
        let connection = Connection {
            id,
            incarnations: [incarnation(a), incarnation(b)],
            nodes: [self.hosts[a].node, self.hosts[b].node],
            known: [false; 2],
            delayed: Default::default(),
            received: [0; 2],
        };
        self.links.pairs[pair].up = Some(connection);
        for side in 0..2 {
            // A side with a half-open earlier connection now learns that it is down.
            self.reset_half_open(pair, side);
            let link = &mut self.links.pairs[pair];
            let at = (self.now + link.latency(&mut self.rngs.network)).max(link.last_arrival[side] + 1);
            link.last_arrival[side] = at;
            self.queue.schedule(at, Event::LinkUp { pair, connection: id, side });
        }
    }

    fn reset_half_open(&mut self, pair: usize, side: usize) {
        let host = self.links.ends(pair)[side];
        let link = &mut self.links.pairs[pair];
        if let Some((incarnation, node)) = link.half_open[side].take() {
            let at = self.now.max(link.last_arrival[side] + 1);
            link.last_arrival[side] = at;
            self.queue.schedule(at, Event::LinkDown { host, incarnation, node });
        }
    }

    pub(super) fn handle_link_up(&mut self, pair: usize, connection: u64, side: usize) {
        let host = self.links.ends(pair)[side];
        let Some(up) = self.links.pairs[pair].up.as_mut().filter(|up| up.id == connection) else { return };
        let (incarnation, node) = (up.incarnations[side], up.nodes[1 - side]);
        up.known[side] = true;
        if self.process(host, incarnation).is_some() {
            self.inject(host, Input::PeerUp { node });
        }
    }

    pub(super) fn handle_link_down(&mut self, host: usize, incarnation: u64, node: NodeId) {
        if self.process(host, incarnation).is_some() {
            self.inject(host, Input::PeerDown { node });
        }
    }

    pub(super) fn send_frame(&mut self, host: usize, to: NodeId, bytes: Bytes) {
        let Some(&other) = self.host_of.get(&to) else { return };
        if other == host {
            return;
        }
        if let Some(traffic) = &mut self.traffic {
            let mut frame = base::codec::Decoder::new(bytes.clone());
            let messages = std::iter::from_fn(|| {
                <node::wire::PeerMessage as base::codec::Decode>::decode(&mut frame).ok()
            });
            traffic[host] = (traffic[host].0 + messages.count() as u64, traffic[host].1 + bytes.len() as u64);
        }
        let pair = self.links.pair(host, other);
        let side = usize::from(host > other);
        let lossy = self.links.lossy;
        let link = &mut self.links.pairs[pair];
        let cut = link.partitions[side] > 0;
        if link.drops[side] {
            return;
        }
        let Some(up) = link.up.as_mut().filter(|up| up.known[side] && up.nodes[1 - side] == to) else {
            return;
        };
        let connection = up.id;
        if cut {
            return up.delayed[side].push_back(bytes);
        }
        let rng = &mut self.rngs.network;
        let latency = link.latency(rng);
        link.sent_until[side] =
            link.sent_until[side].max(self.now) + bytes.len() as u64 * link.distance.byte_time;
        let arrives = (link.sent_until[side] + latency).max(link.last_arrival[1 - side] + 1);
        if lossy && rng.chance(1, 150) {
            return;
        }
        if lossy && rng.chance(1, 60) {
            let late = arrives + rng.below(80) * MILLI;
            let event = Event::Frame { pair, connection, side: 1 - side, bytes: bytes.clone() };
            self.queue.schedule(late, event);
        }
        let reordered = lossy && rng.chance(1, 40);
        let at = if reordered { arrives + rng.below(60) * MILLI } else { arrives };
        if !reordered {
            self.links.pairs[pair].last_arrival[1 - side] = arrives;
        }
        self.queue.schedule(at, Event::Frame { pair, connection, side: 1 - side, bytes });
    }

    /// Schedules `Input::LinkDrained` for when a link has sent its frames. A few of these inputs are late, as
    /// behind a stalled reader.
    pub(super) fn drain_link(&mut self, host: usize, node: NodeId) {
        let Some(incarnation) = self.hosts[host].process.as_ref().map(|it| it.incarnation) else { return };
        let sent_until = self.host_of.get(&node).map_or(0, |&other| {
            self.links.pairs[self.links.pair(host, other)].sent_until[usize::from(host > other)]
        });
        let is_late = self.links.lossy && self.rngs.network.chance(1, 30);
        let at =
            sent_until.max(self.now) + self.rngs.network.below(if is_late { 100 * MILLI } else { MILLI });
        let result = Box::new(Input::LinkDrained { node });
        self.queue.schedule(at, Event::WorkDone { host, incarnation, result });
    }

    pub(super) fn handle_frame(&mut self, pair: usize, connection: u64, side: usize, bytes: Bytes) {
        let host = self.links.ends(pair)[side];
        let Some(up) = self.links.pairs[pair].up.as_mut().filter(|up| up.id == connection) else { return };
        let (incarnation, from) = (up.incarnations[side], up.nodes[1 - side]);
        up.received[side] += 1;
        if up.known[side] && self.process(host, incarnation).is_some() {
            let tampering = self.links.tampering.filter(|(victim, _)| *victim == host);
            let bytes = tampering.map_or(bytes.clone(), |(_, texts)| replace(&bytes, texts));
            self.inject(host, Input::Peer { from, bytes });
        }
    }

    /// The number of frames that `host` has received on its connection from `other`, if it has one.
    pub(super) fn frames_received(&self, host: usize, other: usize) -> Option<u64> {
        let up = self.links.pairs[self.links.pair(host, other)].up.as_ref()?;
        Some(up.received[usize::from(host > other)])
    }

    /// Sets whether the frames from `from` to `to` vanish.
    pub(crate) fn set_dropping(&mut self, from: usize, to: usize, drops: bool) {
        let pair = self.links.pair(from, to);
        self.links.pairs[pair].drops[usize::from(from > to)] = drops;
    }

    /// Starts or stops changing a text on its way to a host. From then on, replicas may differ.
    pub(crate) fn set_tampering(&mut self, tampering: Option<Tampering>) {
        (self.links.tampering, self.is_tampered) = (tampering, true);
    }

    /// Breaks the connection between two hosts. Each side is notified within `notify_within_ms`, or never.
    pub(crate) fn break_link(&mut self, a: usize, b: usize, notify_within_ms: Option<u64>) {
        let pair = self.links.pair(a, b);
        let Some(up) = self.links.pairs[pair].up.take() else { return };
        for (side, host) in self.links.ends(pair).into_iter().enumerate() {
            let link = &mut self.links.pairs[pair];
            let (incarnation, node) = (up.incarnations[side], up.nodes[1 - side]);
            match notify_within_ms {
                Some(within) => {
                    let delay = self.rngs.network.between(1, within * 1_000 + 2) * 1_000;
                    let at = (self.now + delay).max(link.last_arrival[side] + 1);
                    link.last_arrival[side] = at;
                    self.queue.schedule(at, Event::LinkDown { host, incarnation, node });
                }
                None => link.half_open[side] = Some((incarnation, node)),
            }
        }
        self.schedule_dial(a, b, 60);
    }

    /// Dials a second connection, which reveals whether the caller's first one is half-open.
    pub(super) fn second_link(&mut self, host: usize, node: NodeId) {
        if let Some(&other) = self.host_of.get(&node).filter(|&&other| other != host) {
            self.schedule_dial(host, other, 60);
        }
    }

    pub(super) fn relink(&mut self, host: usize, node: NodeId) {
        let Some(&other) = self.host_of.get(&node) else { return };
        if other == host {
            return;
        }
        let (pair, side) = (self.links.pair(host, other), usize::from(host > other));
        let cut = !self.is_open(host, other);
        // Across a partition, the other side isn't notified.
        self.break_link(host, other, (!cut).then_some(1));
        self.reset_half_open(pair, side);
        self.schedule_dial(host, other, 60);
    }

    /// Breaks the links of a process that has ended. Without `notify`, the peers' ends stay half-open.
    pub(super) fn close_links_of(&mut self, host: usize, notify: bool) {
        for other in (0..self.hosts.len()).filter(|&other| other != host) {
            let pair = self.links.pair(host, other);
            let notifies = notify && self.is_open(host, other);
            self.break_link(host, other, notifies.then_some(1));
            self.links.pairs[pair].half_open[usize::from(host > other)] = None;
        }
    }

    /// Blocks traffic from `from` to `to`. With `breaks` the connection breaks at once; otherwise frames are
    /// held back.
    pub(crate) fn partition(&mut self, from: usize, to: usize, breaks: bool) {
        let pair = self.links.pair(from, to);
        self.links.pairs[pair].partitions[usize::from(from > to)] += 1;
        if breaks {
            self.break_link(from, to, Some(200));
        }
    }

    /// Removes one partition from the direction `from` to `to`.
    pub(crate) fn unpartition(&mut self, from: usize, to: usize) {
        let pair = self.links.pair(from, to);
        let side = usize::from(from > to);
        let link = &mut self.links.pairs[pair];
        link.partitions[side] = link.partitions[side].saturating_sub(1);
        if link.partitions[side] > 0 {
            return;
        }
        let Some(up) = &mut link.up else { return };
        let connection = up.id;
        let stuck = std::mem::take(&mut up.delayed[side]);
        // The held frames arrive with the next TCP retransmission.
        let again = self.now + self.rngs.network.between(1, 400) * MILLI;
        for bytes in stuck {
            let at = again.max(link.last_arrival[1 - side] + 1);
            link.last_arrival[1 - side] = at;
            self.queue.schedule(at, Event::Frame { pair, connection, side: 1 - side, bytes });
        }
    }

    /// Adds up to `extra` of latency between two hosts.
    pub(crate) fn slow_link(&mut self, a: usize, b: usize, extra: u64) {
        let pair = self.links.pair(a, b);
        self.links.pairs[pair].extra_latency = extra;
    }

    pub(super) fn heal_links(&mut self) {
        self.links.lossy = false;
        for pair in 0..self.links.pairs.len() {
            let [a, b] = self.links.ends(pair);
            if a >= b {
                continue;
            }
            self.links.pairs[pair].extra_latency = 0;
            for (from, to) in [(a, b), (b, a)] {
                while self.links.pairs[pair].partitions[usize::from(from > to)] > 0 {
                    self.unpartition(from, to);
                }
            }
        }
        debug_assert!(self.now < 3_600 * SECOND, "a world lasts minutes");
    }
}

fn replace(bytes: &[u8], (text, other): (&str, &str)) -> Bytes {
    let mut bytes = bytes.to_vec();
    while let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
        bytes[at..at + text.len()].copy_from_slice(other.as_bytes());
    }
    bytes.into()
}
