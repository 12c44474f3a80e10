//! The links to the other members: their state, the health that each member reports, and the queueing of
//! messages.

use crate::api::{Effect, PEER_FRAME_BYTES_MAX};
use crate::clock::{CLOCK_SAMPLES, GROSS_SKEW_MS};
use crate::environment::{Env, should_warn};
use crate::faults::Fault;
use crate::wire::heartbeats::{BATCH_MAX, RaftHeartbeats};
use crate::wire::{PeerMessage, REPLY_BYTES_MAX, TxnMessage};
use base::codec::{Encode, Encoder};
use base::meter::Allowance;
use base::{Duration, GroupId, NodeId, OrdSet, Time};
use bytes::Bytes;
use catalog::memory::KEY_OVERHEAD_BYTES;
use std::collections::VecDeque;

pub(crate) mod delay;
pub mod flow;
mod reply_budget;

/// A peer frame is sent once it reaches this size, so a frame holds at most one message that is longer.
const FRAME_BYTES: usize = 4 << 20;
/// The largest frame buffer that a peer keeps between flushes.
const KEPT_FRAME_BYTES: usize = 128 << 10;
const _: () = assert!(REPLY_BYTES_MAX + 2 * FRAME_BYTES < PEER_FRAME_BYTES_MAX);

/// A silent link is broken only after this many consecutive checks, so that a node that has stalled reads
/// its input first.
const SILENT_CHECKS_MAX: u32 = 2;

/// A new round-trip time has a weight of one part in this many in the smoothed time.
const RTT_SMOOTHING: u32 = 4;

/// The state of another member and of the link to it.
#[derive(Debug, Default)]
pub struct Peer {
    up: bool,
    last_activity: Time,
    /// How long this node has itself been stalled since `last_activity`.
    stalled_for: Duration,
    last_received: Time,
    up_since: Time,
    down_since: Time,
    health: Health,
    allowance: Option<Allowance>,
    heartbeat_at: Time,
    long_frame_at: Option<Time>,
    large_reply_at: Option<Time>,
    clock_ahead_ms: Option<i64>,
    /// The clock offsets seen in the peer's last heartbeats. A delayed heartbeat makes the peer's clock look
    /// behind, so the highest sample is the best estimate.
    clock_samples: VecDeque<i64>,
    rtt: Option<Duration>,
    /// The last two round trips, however long they were.
    last_round_trips: [Duration; 2],
    /// The number of clock samples since this link's last round trip; `None` before the first round trip.
    samples_since_pong: Option<usize>,
    version: u32,
    can_lead: bool,
    serving: bool,
    removed: bool,
    active_peers: Vec<NodeId>,
    /// Since when the peer's heartbeats have said that the peer doesn't hear this node.
    deaf_since: Option<Time>,
    /// Since when other members have heard the peer without a break.
    witnessed_since: Option<Time>,
    faults: Vec<Fault>,
    sentinel_port: Option<u16>,
    /// The number of consecutive checks in which the peer had been silent for too long.
    silent_checks: u32,
    /// Whether a second link was requested since the peer fell silent.
    second_link_requested: bool,
    /// When the peer's undecodable frames were last logged.
    warned_at: Option<Time>,
    /// The encoded messages of the next frame.
    pub(crate) frame: Vec<u8>,
    /// The Raft heartbeats that will be encoded after the messages in `frame`.
    heartbeats: RaftHeartbeats,
    replies: reply_budget::QueuedReplies,
}

impl Peer {
    /// Adds the waiting Raft heartbeats to the frame.
    #[inline]
    pub(crate) fn encode_heartbeats(&mut self) {
        if !self.heartbeats.0.is_empty() {
            let batch = PeerMessage::RaftHeartbeats(std::mem::take(&mut self.heartbeats));
            batch.encode(&mut Encoder::new(&mut self.frame));
        }
    }

    /// Takes the queued messages. One copy is cheaper than growing a new buffer in every flush.
    pub(crate) fn take_frame(&mut self) -> Bytes {
        if self.frame.capacity() > KEPT_FRAME_BYTES {
            return std::mem::take(&mut self.frame).into();
        }
        let bytes = Bytes::copy_from_slice(&self.frame);
        self.frame.clear();
        bytes
    }

    /// A member that isn't connected yet.
    pub fn new(now: Time) -> Self {
        Self {
            last_activity: now,
            last_received: now,
            up_since: now,
            down_since: now,
            heartbeat_at: now,
            ..Self::default()
        }
    }

    /// Marks the link as up.
    pub fn connect(&mut self, now: Time) {
        (self.up, self.up_since, self.last_activity) = (true, now, now);
        (self.stalled_for, self.replies) = Default::default();
    }

    /// Marks the link as down and drops its unsent messages.
    pub fn disconnect(&mut self, now: Time) {
        self.up = false;
        self.down_since = now;
        // The peer may come back running another release.
        self.version = 0;
        (self.rtt, self.samples_since_pong) = (None, None);
        (self.frame, self.heartbeats, self.replies) = Default::default();
    }

    /// Counts the link's downtime from `now`, because another address is being tried.
    pub fn restart_downtime(&mut self, now: Time) {
        self.down_since = now;
    }

    /// Records that bytes have arrived; with `is_partial`, only a keepalive or a part of a long frame.
    pub fn record_activity(&mut self, now: Time, is_partial: bool) {
        (self.last_activity, self.last_received, self.stalled_for) = (now, now, Duration::ZERO);
        if is_partial {
            self.long_frame_at = Some(now);
        }
    }

    /// Discounts from the peer's silence a period in which this node read no input.
    pub fn discount_stall(&mut self, stall: Duration) {
        self.stalled_for += stall;
    }

    /// Records the contents of a heartbeat. A constrained peer sends its health right after the heartbeat.
    pub fn record_heartbeat(
        &mut self,
        now: Time,
        version: u32,
        can_lead: bool,
        removed: bool,
        active_peers: Vec<NodeId>,
    ) {
        self.heartbeat_at = now;
        self.serving = !removed;
        (self.version, self.can_lead, self.removed) = (version, can_lead, removed);
        (self.active_peers, self.health, self.allowance) = (active_peers, Health::default(), None);
        self.faults.clear();
        self.sentinel_port = None;
    }

    /// Records whether the peer's last heartbeat has named `me` among the members that the peer hears.
    pub fn record_reception(&mut self, now: Time, me: NodeId) {
        // A peer that hears nobody is cut off, and no other leader would serve it better.
        let is_deaf = !self.active_peers.is_empty() && !self.active_peers.contains(&me);
        self.deaf_since = is_deaf.then(|| self.deaf_since.unwrap_or(now));
    }

    /// Records the faults that the peer reports, until its next heartbeat.
    pub fn record_faults(&mut self, faults: Vec<Fault>) {
        self.faults = faults;
    }

    /// The peer's faults, as of its last heartbeat.
    pub(crate) fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// Whether the peer reports that its clock is skewed.
    pub fn has_skewed_clock(&self) -> bool {
        self.faults.contains(&Fault::ClockSkewed)
    }

    /// Records the port on which the peer acts as a Sentinel, until its next heartbeat.
    pub fn record_sentinel_port(&mut self, port: u16) {
        self.sentinel_port = Some(port);
    }

    /// The port on which the peer acts as a Sentinel, as of its last heartbeat.
    pub fn sentinel_port(&self) -> Option<u16> {
        self.sentinel_port
    }

    /// Records that clients should avoid the peer, until its next heartbeat.
    pub fn record_not_serving(&mut self) {
        self.serving = false;
    }

    /// Records the capacity that the peer reports.
    pub fn record_health(&mut self, health: Health) {
        self.health = health;
    }

    /// Records the memory that one request may use on the peer.
    pub fn record_allowance(&mut self, allowance: Allowance) {
        self.allowance = Some(allowance);
    }

    /// The memory that one request may use on the peer, if the peer has a memory cap.
    pub fn allowance(&self) -> Option<Allowance> {
        self.allowance
    }

    /// Records the round-trip time of a ping. A sample above `usual_max` may have measured an outage, so the
    /// smoothed time ignores that sample.
    pub fn record_rtt(&mut self, sample: Duration, usual_max: Duration) {
        self.last_round_trips = [self.last_round_trips[1], sample];
        self.samples_since_pong = Some(0);
        if sample <= usual_max {
            let smoothed = |rtt| (rtt * (RTT_SMOOTHING - 1) + sample) / RTT_SMOOTHING;
            self.rtt = Some(self.rtt.map_or(sample, smoothed));
        }
    }

    /// Records how far the peer's clock seemed ahead in a heartbeat. Returns whether this sample was the
    /// first, or has established that the peer's clock was set far back.
    pub fn record_clock_sample(&mut self, ahead_ms: i64) -> bool {
        self.samples_since_pong = self.samples_since_pong.map(|it| it + 1);
        if self.clock_samples.len() == CLOCK_SAMPLES {
            self.clock_samples.pop_front();
        }
        self.clock_samples.push_back(ahead_ms);
        let was_outdated = self.is_clock_offset_outdated();
        self.estimate_clock_offset();
        self.clock_samples.len() == 1 || was_outdated && !self.is_clock_offset_outdated()
    }

    /// Whether the peer's last heartbeat was far behind the estimate of its clock. The estimate follows a
    /// clock that was set back only after several heartbeats.
    pub fn is_clock_offset_outdated(&self) -> bool {
        let both = self.clock_ahead_ms.zip(self.clock_samples.back());
        both.is_some_and(|(estimate, last)| estimate.saturating_sub(*last) > GROSS_SKEW_MS as i64)
    }

    /// Corrects the peer's clock offsets for a jump of this node's own clock.
    pub fn shift_clock_offset(&mut self, jump_ms: i64) {
        for ahead in self.clock_samples.iter_mut().chain(&mut self.clock_ahead_ms) {
            *ahead -= jump_ms;
        }
        self.estimate_clock_offset();
    }

    /// Updates `clock_ahead_ms` if there are enough samples. Delay makes a clock seem behind, so the estimate
    /// falls below zero only as far as a recent round trip can't explain.
    fn estimate_clock_offset(&mut self) {
        let Some(seen) = self.clock_samples.iter().max().copied() else { return };
        // No heartbeat delay can explain an offset this large.
        if seen.unsigned_abs() > GROSS_SKEW_MS {
            self.clock_ahead_ms = Some(seen);
        } else if self.clock_samples.len() == CLOCK_SAMPLES {
            // A round trip includes queueing, so it never makes a clock count as ahead.
            let without = |delay: Duration| (seen + delay.as_millis() as i64).min(0).max(seen);
            let [one, other] = self.last_round_trips;
            let knows_delay = seen >= 0 || self.samples_since_pong.is_some_and(|it| it < CLOCK_SAMPLES);
            let highest = if knows_delay { without(one.max(other)) } else { 0 };
            let former = self.clock_ahead_ms.or(knows_delay.then_some(highest));
            self.clock_ahead_ms = former.map(|ms| ms.clamp(without(one.min(other) / 2), highest));
        }
    }

    fn is_silent_for(&self, now: Time, time: Duration) -> bool {
        self.up && now.since(self.last_activity) > time + self.stalled_for
    }

    /// Whether to request a second link now: true once for each silence longer than `after`.
    pub fn poll_second_link(&mut self, now: Time, after: Duration) -> bool {
        let was_requested = self.second_link_requested;
        self.second_link_requested = self.is_silent_for(now, after);
        self.second_link_requested && !was_requested
    }

    /// Whether to break the link now, because repeated checks have found the link silent for longer than
    /// `timeout`.
    pub fn poll_link_timeout(&mut self, now: Time, timeout: Duration) -> bool {
        self.silent_checks = if self.is_silent_for(now, timeout) { self.silent_checks + 1 } else { 0 };
        let has_timed_out = self.silent_checks > SILENT_CHECKS_MAX;
        if has_timed_out {
            self.silent_checks = 0;
        }
        has_timed_out
    }

    /// Whether to log an undecodable frame now. Rate-limited.
    pub fn should_warn(&mut self, now: Time) -> bool {
        should_warn(&mut self.warned_at, now)
    }

    /// Whether the link is up.
    #[inline]
    pub fn is_up(&self) -> bool {
        self.up
    }

    /// When the link came up.
    #[inline]
    pub fn up_since(&self) -> Time {
        self.up_since
    }

    /// When the link broke, or the first connection attempt began.
    #[inline]
    pub fn down_since(&self) -> Time {
        self.down_since
    }

    /// When the last frame was received from the peer.
    #[inline]
    pub fn last_received(&self) -> Time {
        self.last_received
    }

    /// The later of `last_received` and `up_since`.
    #[inline]
    pub fn last_activity(&self) -> Time {
        self.last_activity
    }

    /// When the peer's last node heartbeat was received.
    #[inline]
    pub fn heartbeat_at(&self) -> Time {
        self.heartbeat_at
    }

    /// When a keepalive or a part of a long frame was last received.
    #[inline]
    pub fn long_frame_at(&self) -> Option<Time> {
        self.long_frame_at
    }

    /// Records that the peer has answered a large read.
    pub fn record_large_reply(&mut self, now: Time) {
        self.large_reply_at = Some(now);
    }

    /// When the peer last answered a large read.
    #[inline]
    pub fn large_reply_at(&self) -> Option<Time> {
        self.large_reply_at
    }

    /// The peer's capacity, as of its last heartbeat.
    #[inline]
    pub fn health(&self) -> Health {
        self.health
    }

    /// The estimated offset of the peer's wall clock from this node's.
    #[inline]
    pub fn clock_ahead_ms(&self) -> Option<i64> {
        self.clock_ahead_ms
    }

    /// The smoothed round-trip time, once it has been measured on this link.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    /// Whether a reading of the peer's wall clock has arrived.
    #[inline]
    pub fn has_clock_sample(&self) -> bool {
        !self.clock_samples.is_empty()
    }

    /// The highest cluster version that the peer supports; 0 until the peer has reported a version.
    #[inline]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether the peer would accept a leadership transfer.
    #[inline]
    pub fn can_lead(&self) -> bool {
        self.can_lead
    }

    /// Whether the peer knows that it was removed from the cluster.
    #[inline]
    pub fn is_removed(&self) -> bool {
        self.removed
    }

    /// The members that the peer is in contact with, as of its last heartbeat.
    #[inline]
    pub fn active_peers(&self) -> &[NodeId] {
        &self.active_peers
    }
}

impl Env {
    /// Queues a message to a member for the next flush. Dropped if the link is down.
    pub fn send(&mut self, to: NodeId, message: &PeerMessage) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if !peer.up || self.isolated {
            return;
        }
        peer.encode_heartbeats();
        let start = peer.frame.len();
        message.encode(&mut Encoder::new(&mut peer.frame));
        let bytes = (peer.frame.len() - start) as u64;
        if peer.frame.len() >= FRAME_BYTES {
            self.effects.push(Effect::Peer { to, bytes: peer.take_frame() });
        }
        if matches!(message, PeerMessage::Reply(_) | PeerMessage::Txn(TxnMessage::Reply { .. })) {
            self.count_reply(to, bytes);
        }
    }

    /// Queues a Raft message for the next flush, unless the link is down. Consecutive heartbeats are batched.
    pub fn send_raft(&mut self, group: GroupId, message: raft::Message) {
        // Until the upgrade, heartbeats aren't batched: a member whose release is too old learns of that from
        // the meta group's log, so it must be able to read the heartbeats.
        if !message.body.is_heartbeat() || self.awaits_upgrade() {
            return self.send(message.to.node, &PeerMessage::Raft { group, message });
        }
        let Some(peer) = self.peers.get_mut(&message.to.node).filter(|peer| peer.up && !self.isolated) else {
            return;
        };
        peer.heartbeats.0.push((group, message));
        if peer.heartbeats.0.len() == BATCH_MAX {
            peer.encode_heartbeats();
        }
    }

    /// Queues a message to every other member.
    pub fn send_to_all(&mut self, message: &PeerMessage) {
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.send(node, message);
        }
    }

    /// Whether the link to `node` is up. A link that DEBUG DROP has silenced stays open for sending, but
    /// counts as down from the time at which it would have been broken.
    pub fn is_connected(&self, node: NodeId) -> bool {
        if self.dropped_peers.contains(&node) {
            return self.is_in_contact(node);
        }
        !self.isolated && self.peers.get(&node).is_some_and(|peer| peer.up)
    }

    /// Whether the link to `node` is up, and `node` was heard from recently.
    pub fn is_in_contact(&self, node: NodeId) -> bool {
        !self.isolated && self.peers.get(&node).is_some_and(|peer| self.is_active(peer))
    }

    /// Whether clients may be sent to `node`. The link's state doesn't count: a reconnect must move no
    /// clients.
    pub fn is_peer_serving(&self, node: NodeId) -> bool {
        let is_recent =
            |peer: &Peer| self.now.since(peer.last_received) <= self.silence_timeout() + peer.stalled_for;
        self.peers.get(&node).is_some_and(|peer| peer.serving && is_recent(peer))
    }

    fn is_active(&self, peer: &Peer) -> bool {
        peer.up && self.now.since(peer.last_received) <= self.silence_timeout()
    }

    /// The members that are connected and were heard from recently.
    pub fn active_peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| self.is_active(peer)).map(|(node, _)| *node)
    }

    /// The round-trip times to the connected members.
    pub fn round_trips(&self) -> impl Iterator<Item = Duration> {
        self.peers.values().filter(|peer| peer.is_up()).filter_map(Peer::rtt)
    }

    /// Whether this node counts and reports the events of a key that all nodes have. While the nodes are in
    /// contact, exactly one node owns each key. A node with a wrong clock expires no keys, and so owns none.
    pub fn owns_key(&self, key: &[u8]) -> bool {
        let owners = self.peers.iter().filter(|(_, peer)| self.is_active(peer) && !peer.has_skewed_clock());
        let rank = owners.clone().filter(|(node, _)| **node < self.me()).count();
        !self.clock_skewed() && usize::from(base::slot_of(key).number()) % (owners.count() + 1) == rank
    }

    /// Whether `node` is in contact with all of this node's active peers in both directions, and also hears
    /// the members that are partitioned from this node.
    pub fn is_better_connected(&self, node: NodeId) -> bool {
        let mut others =
            self.active_peers().chain(self.partitioned.iter().copied()).filter(|other| *other != node);
        let receives_from_it = |other: NodeId| {
            let senders = &self.peers[&other].active_peers;
            other == node || senders.is_empty() || senders.contains(&node)
        };
        self.peers.get(&node).is_some_and(|peer| others.all(|other| peer.active_peers.contains(&other)))
            && self.active_peers().all(receives_from_it)
    }

    /// Updates `partitioned`: members that an active peer reaches, but that have been silent here, or haven't
    /// heard this node, for longer than a reconnect takes. Such a member's clients can't use the groups that
    /// this node leads.
    pub fn detect_partitions(&mut self) {
        // After a stall, a peer seems silent until its input is read.
        if self.just_resumed() {
            return;
        }
        if base::bug!(self.config().bugs.overlooks_one_way_links) {
            return;
        }
        let witnessed =
            OrdSet::from_iter(self.active_peers().flat_map(|it| &self.peers[&it].active_peers).copied());
        for (node, peer) in &mut self.peers {
            peer.witnessed_since = witnessed.contains(node).then(|| peer.witnessed_since.unwrap_or(self.now));
        }
        let is_long = |since: Time| self.now.since(since) > self.silence_timeout() * 3 / 2;
        let is_deaf = |peer: &Peer| self.is_active(peer) && peer.deaf_since.is_some_and(is_long);
        let lost = self.peers.iter().filter(|(_, peer)| is_long(peer.last_received) || is_deaf(peer));
        // A node that keeps stalling reaches now one member and now another. No leader would serve it better.
        let steady = lost.filter(|(_, peer)| peer.witnessed_since.is_some_and(is_long));
        self.partitioned = steady.map(|(node, _)| *node).collect();
    }

    /// How long a peer may be silent before it is suspected.
    pub fn silence_timeout(&self) -> Duration {
        self.config.election_timeout * 2
    }
}

/// A node's capacity, as it reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The disk is full, or only its reserve is left.
    pub disk_full: bool,
    /// Bytes left below the node's memory limit, if it has one.
    pub memory_free: Option<u64>,
}

impl Health {
    /// Whether the node has reached its memory limit.
    pub fn memory_full(&self) -> bool {
        self.memory_free.is_some_and(|free| free < KEY_OVERHEAD_BYTES)
    }

    /// Whether the node has a full disk or a memory limit, and so must report its health to leaders.
    pub fn is_constrained(&self) -> bool {
        *self != Self::default()
    }

    /// Operator warnings about `node`.
    pub fn warnings(&self, node: NodeId) -> impl Iterator<Item = String> {
        let memory = self.memory_full().then(|| cap_warning(node));
        self.disk_full.then(|| disk_warning(node)).into_iter().chain(memory)
    }
}

/// The operator warning for writes that are refused at `maxmemory`. `subject` is a phrase such as "node 1
/// is".
pub fn refusal_warning(subject: &str) -> String {
    format!(
        "{subject} at maxmemory with nothing to evict, so writes that add data there get OOM. Delete keys, raise maxmemory, or \
         add a node"
    )
}

/// The operator warning for a node at its memory cap.
pub fn cap_warning(node: NodeId) -> String {
    format!(
        "node {node} has reached its memory limit: writes that add data to its shards get OOM. Delete keys, or raise the \
         memory cap of its process. If INFO memory shows its data below the limit, clients and their requests use the rest"
    )
}

/// The operator warning for a database that refuses writes.
pub fn database_warning(title: &str) -> String {
    format!(
        "database {title} is at its own MAXMEMORY with nothing to evict. Delete keys, or change it with DATABASE SET"
    )
}

/// The operator warning for a full disk.
pub fn disk_warning(node: NodeId) -> String {
    format!(
        "the disk of node {node} is full: it transfers its leaderships to other nodes, and rejects writes that add data where it can't. Free \
         some space, or delete keys"
    )
}

base::codec!(Health { disk_full, memory_free });
