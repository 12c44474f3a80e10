//! Gets every published message to this node, or closes the subscribers that may have missed a message
//! (`docs/decisions/0049-subscribers.md`).
//!
//! Each node, as an *origin*, numbers the messages that it publishes, and tells the other nodes its
//! *position* in that stream. A node that sees a missing number, or doesn't hear from an origin, fetches the
//! messages from the origin or from a node that hears the origin.
//!
//! If a node can't confirm for `MESSAGE_TIMEOUT` that it has all messages of an origin, a *gap* begins, and
//! the node closes its subscribers. When the gap ends, it also closes newer subscribers that have missed a
//! message.

use super::PubSub;
use super::stream::{Missed, Stream, latest_time};
use base::codec::Decode;
use base::{Duration, NodeId, OrdMap, OrdSet, Time};
use env::api::ClientId;
use env::wire::PeerMessage;
use env::wire::broadcast::{BroadcastRequest, BroadcastSerial};
use env::wire::relay::{Batch, Fetch, MESSAGE_TIMEOUT, Position, RelayMessage};

/// The interval at which a node sends the position of its own stream to its peers.
const POSITION_INTERVAL: Duration = Duration::from_millis(200);

/// After an origin has been silent for this long, other nodes are asked for its messages.
const RELAY_AFTER: Duration = Duration::from_millis(500);

/// If a fetch gets no reply for this long, the next node is asked.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);

/// The memory for kept messages, divided equally among all streams. A memory cap may lower it to half a
/// share.
const KEPT_BYTES_MAX: usize = 64 << 20;

/// This node's own stream of messages, and its copies of the other nodes' streams.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    own: Option<Stream>,
    origins: OrdMap<NodeId, Origin>,
    position_sent_at: Time,
    /// The clients that wait to publish. Their commands are checked again at the next tick.
    pub(super) held: OrdSet<ClientId>,
}

/// The receive state for one other node's stream.
#[derive(Debug)]
struct Origin {
    stream: Option<Stream>,
    /// This node has all messages that the origin had published by this time.
    confirmed_at: Time,
    /// When the origin itself last confirmed that this node is up to date. `None` once a message is missing.
    in_step_at: Option<Time>,
    /// Whether subscribers were closed, and nothing has been confirmed since.
    is_in_gap: bool,
    /// When the fetch in flight was sent.
    asked_at: Option<Time>,
    /// The number of failed fetches, which selects the next node to ask.
    failures: usize,
}

impl Streams {
    fn origin(&mut self, node: NodeId, now: Time) -> &mut Origin {
        self.origins.entry(node).or_insert(Origin {
            stream: None,
            confirmed_at: now,
            in_step_at: None,
            is_in_gap: false,
            asked_at: None,
            failures: 0,
        })
    }
}

impl Origin {
    fn has_ended(&self) -> bool {
        self.stream.as_ref().is_some_and(Stream::has_ended)
    }

    /// Replaces the stream with the stream of another incarnation. Returns which subscribers may have missed
    /// a message from before the new stream. This node has been running since `started`.
    fn begin_stream(&mut self, now: Time, started: Time, position: &Position) -> Missed {
        let began = latest_time(now, position.age);
        let mut stream = Stream::new(position.id, position.incarnation, began);
        stream.silent_since = position.silent_since;
        let silent = position.silent_since.unwrap_or(position.incarnation)..=position.incarnation;
        let missed = match self.stream.take().filter(|old| old.incarnation > 0) {
            // This node has the whole old stream, and any incarnations in between have published nothing.
            Some(old)
                if old.incarnation < position.incarnation
                    && silent.contains(&(old.incarnation + u64::from(old.has_ended()))) =>
            {
                [None; 2]
            }
            None if position.age > now.since(started) => stream.skip_to(now, position),
            None if silent.contains(&1) => [None; 2],
            // The last messages of an earlier incarnation may be unknown to every node.
            _ => [Some(began); 2],
        };
        (self.stream, self.confirmed_at) = (Some(stream), self.confirmed_at.max(began));
        missed
    }
}

impl PubSub<'_> {
    fn kept_bytes_max(&self) -> usize {
        let bytes = self
            .env
            .config()
            .share_bytes()
            .map_or(KEPT_BYTES_MAX, |share| KEPT_BYTES_MAX.min(share as usize / 2));
        if self.env.peers().is_empty() { 0 } else { bytes / (self.env.peers().len() + 1) }
    }

    /// Whether this node has yet to announce the end of its stream. Without that, peers would see a gap.
    pub(crate) fn must_announce_end(&mut self) -> bool {
        !self.own_stream().has_ended()
    }

    fn own_stream(&mut self) -> &mut Stream {
        let (incarnation, started) = (self.env.session().incarnation, self.started);
        let own = self
            .streams
            .own
            .get_or_insert_with(|| Stream::new(self.env.rng().next_u64(), incarnation, started));
        own.silent_since = self.silent_since;
        own
    }

    /// Appends a message to this node's stream, and returns its serial number.
    pub(super) fn append_to_own_stream(&mut self, message: &BroadcastRequest) -> BroadcastSerial {
        let (now, bytes_max) = (self.env.now(), self.kept_bytes_max());
        let stream = self.own_stream();
        stream.push(now, stream.last() + 1, message, bytes_max);
        BroadcastSerial { incarnation: stream.id, number: stream.last() }
    }

    /// Records a message that came directly from its origin. Returns whether it is the next to deliver.
    pub(super) fn accept_message(
        &mut self,
        from: NodeId,
        serial: BroadcastSerial,
        message: &BroadcastRequest,
    ) -> bool {
        let (now, bytes_max) = (self.env.now(), self.kept_bytes_max());
        let origin = self.streams.origin(from, now);
        let may_skip = base::bug!(self.env.config().bugs.skips_missing_messages);
        match origin.stream.as_mut().filter(|stream| stream.id == serial.incarnation) {
            Some(stream) if serial.number <= stream.last() => false,
            Some(stream) if may_skip || serial.number == stream.last() + 1 => {
                stream.push(now, serial.number, message, bytes_max);
                (origin.confirmed_at, origin.in_step_at, origin.is_in_gap) = (now, Some(now), false);
                true
            }
            _ => {
                origin.in_step_at = None;
                false
            }
        }
    }

    /// Handles a peer's position, fetch or batch.
    pub fn handle_relay_message(&mut self, from: NodeId, message: RelayMessage) {
        match message {
            RelayMessage::Fetch(fetch) => self.answer_fetch(from, fetch),
            RelayMessage::Position(position) => {
                self.adopt_stream(from, &position);
                self.confirm_position(from, &position, self.env.now(), true);
            }
            RelayMessage::Batch(batch) => self.handle_batch(from, batch),
        }
    }

    fn answer_fetch(&mut self, to: NodeId, fetch: Fetch) {
        let now = self.env.now();
        let (stream, confirmed_at) = match self.streams.origins.get(&fetch.origin) {
            Some(Origin { stream: Some(stream), confirmed_at, .. }) if stream.incarnation > 0 => {
                (stream, *confirmed_at)
            }
            _ if fetch.origin == self.env.me() => (&*self.own_stream(), now),
            _ => return,
        };
        let messages =
            if fetch.id == Some(stream.id) { stream.messages_after(fetch.after) } else { Vec::new() };
        let batch =
            Batch { fetch, position: stream.position(now), confirmed_ago: now.since(confirmed_at), messages };
        self.env.send(to, &PeerMessage::Relay(Box::new(RelayMessage::Batch(batch))));
    }

    fn handle_batch(&mut self, from: NodeId, Batch { fetch, position, confirmed_ago, messages }: Batch) {
        let (now, bytes_max, node) = (self.env.now(), self.kept_bytes_max(), fetch.origin);
        let Some(origin) = self.streams.origins.get_mut(&node) else { return };
        let is_outdated = |own: &Stream| own.id != position.id && own.incarnation >= position.incarnation;
        if fetch.asked_at > now || (from != node && origin.stream.as_ref().is_some_and(is_outdated)) {
            return;
        }
        origin.asked_at = None;
        self.adopt_stream(node, &position);
        let mut has_progressed = false;
        for (number, message) in (fetch.after.saturating_add(1)..).zip(&messages) {
            let origin = self.streams.origin(node, now);
            // During a gap, fetched messages are older than the current subscribers, and aren't delivered.
            let Some(stream) = origin.stream.as_mut().filter(|_| !origin.is_in_gap) else { break };
            let Ok(message) = BroadcastRequest::from_bytes(message.clone()) else { break };
            if number == stream.last() + 1 {
                stream.push(now, number, &message, bytes_max);
                self.env.counters_mut().messages_fetched += 1;
                self.deliver(&message);
                has_progressed = true;
            }
        }
        let origin = self.streams.origin(node, now);
        let is_lost = from == node && fetch.id == Some(position.id) && messages.is_empty();
        if let Some(stream) = origin.stream.as_mut().filter(|stream| is_lost && stream.last() == fetch.after)
        {
            let missed = stream.skip_to(now, &position);
            self.close_subscribers(
                missed,
                format_args!("node {node} no longer keeps the messages that this node lacks"),
            );
        }
        let confirmed_at = fetch.asked_at - confirmed_ago;
        let is_complete = self.confirm_position(node, &position, confirmed_at, from == node);
        let is_useful = has_progressed || (is_complete && confirmed_ago < RELAY_AFTER);
        self.streams.origin(node, now).failures += usize::from(!is_useful);
        if has_progressed && !is_complete {
            self.fetch_messages(node);
        }
    }

    /// Switches this node's copy of `node`'s stream to the stream that `position` names.
    fn adopt_stream(&mut self, node: NodeId, position: &Position) {
        let (now, started) = (self.env.now(), self.started);
        let origin = self.streams.origin(node, now);
        match &mut origin.stream {
            Some(stream) if stream.id == position.id => stream.incarnation = position.incarnation,
            _ => {
                let missed = origin.begin_stream(now, started, position);
                self.close_for_gap(
                    missed,
                    format_args!("node {node} has started, and its earlier messages are unknown"),
                );
            }
        }
    }

    /// Records that the origin was at `position` at time `at`. Returns whether this node has reached it.
    fn confirm_position(
        &mut self,
        node: NodeId,
        position: &Position,
        at: Time,
        is_from_origin: bool,
    ) -> bool {
        let now = self.env.now();
        let origin = self.streams.origin(node, now);
        let Some(stream) = &mut origin.stream else { return false };
        let ends_gap = origin.is_in_gap && (position.has_ended || now.since(at) < MESSAGE_TIMEOUT / 2);
        let missed = if ends_gap { stream.skip_to(now, position) } else { [None; 2] };
        let is_complete = stream.last() >= position.last;
        origin.is_in_gap &= !ends_gap;
        if is_complete {
            origin.confirmed_at = origin.confirmed_at.max(at);
        }
        if is_from_origin {
            origin.in_step_at = is_complete.then_some(now);
        }
        self.close_subscribers(missed, format_args!("node {node} has published while it couldn't be heard"));
        is_complete
    }

    /// Asks for the next messages of `node`: first `node` itself, and then in turn the peers that hear it.
    fn fetch_messages(&mut self, node: NodeId) {
        let now = self.env.now();
        let origin = self.streams.origin(node, now);
        let mut sources: Vec<NodeId> =
            self.env.active_peers().filter(|peer| *peer == node || reaches(self.env, *peer, node)).collect();
        if sources.is_empty() && !origin.is_in_gap {
            // Any peer may have the last messages of a stopped node, or hear it through a third node.
            sources = self.env.active_peers().collect();
        }
        sources.sort_by_key(|source| *source != node);
        let Some(source) = sources.get(origin.failures % sources.len().max(1)) else { return };
        origin.asked_at = Some(now);
        let stream = origin.stream.as_ref();
        let fetch = Fetch {
            origin: node,
            id: stream.map(|it| it.id),
            after: stream.map_or(0, Stream::last),
            asked_at: now,
        };
        self.env.send(*source, &PeerMessage::Relay(Box::new(RelayMessage::Fetch(fetch))));
    }

    /// Sends this node's position to its peers, fetches messages that may be missing, and detects gaps.
    pub(crate) fn tick_streams(&mut self) {
        let (now, bytes_max) = (self.env.now(), self.kept_bytes_max());
        let streams = &mut *self.streams;
        let copies = streams.origins.values_mut().filter_map(|origin| origin.stream.as_mut());
        copies.chain(&mut streams.own).for_each(|stream| stream.trim(now, bytes_max));
        let removed = streams.origins.extract_if(.., |node, _| !self.env.peers().contains_key(node));
        for (node, origin) in removed.collect::<Vec<_>>() {
            if !origin.has_ended() && now.since(origin.confirmed_at) > RELAY_AFTER * 2 {
                self.close_for_gap(
                    [Some(now); 2],
                    format_args!("node {node} was removed while it couldn't be heard"),
                );
            }
        }
        if self.env.peers().is_empty() {
            return self.streams.origins.values_mut().for_each(|origin| origin.confirmed_at = now);
        }
        let sent_at = self.streams.position_sent_at;
        if now.since(sent_at) >= POSITION_INTERVAL
            || self.env.peers().values().any(|peer| peer.up_since() >= sent_at)
        {
            self.streams.position_sent_at = now;
            let position = self.own_stream().position(now);
            self.env.send_to_all(&PeerMessage::Relay(Box::new(RelayMessage::Position(position))));
        }
        // After a stall, the origins seem silent until their input is read.
        if !self.env.just_resumed() {
            for node in Vec::from_iter(self.env.peers().keys().copied()) {
                self.tick_origin(node);
            }
        }
    }

    fn tick_origin(&mut self, node: NodeId) {
        let (now, is_connected) = (self.env.now(), self.env.is_connected(node));
        let origin = self.streams.origin(node, now);
        if is_connected && origin.in_step_at.is_some_and(|at| now.since(at) < RELAY_AFTER) {
            origin.failures = 0;
            return;
        }
        // Once a stream has ended, there is nothing to fetch until a new incarnation appears.
        if origin.has_ended()
            && !is_connected
            && !self.env.active_peers().any(|peer| reaches(self.env, peer, node))
        {
            return;
        }
        let begins_gap =
            !origin.is_in_gap && !origin.has_ended() && now.since(origin.confirmed_at) > MESSAGE_TIMEOUT;
        origin.is_in_gap |= begins_gap;
        if origin.asked_at.is_none_or(|at| now.since(at) > FETCH_TIMEOUT) {
            origin.failures += usize::from(origin.asked_at.take().is_some());
            self.fetch_messages(node);
        }
        if begins_gap {
            let seconds = MESSAGE_TIMEOUT.as_secs();
            self.close_for_gap(
                [Some(now); 2],
                format_args!("node {node}'s messages haven't arrived for {seconds} s"),
            );
        }
    }

    /// Closes the subscribers that `missed` selects, although it is unknown whether anything was published.
    fn close_for_gap(&mut self, missed: Missed, why: std::fmt::Arguments<'_>) {
        if base::bug!(self.env.config().bugs.subscribers_outlive_gaps) {
            return;
        }
        self.close_subscribers(missed, why);
    }
}

fn reaches(env: &env::Env, peer: NodeId, origin: NodeId) -> bool {
    env.peers()[&peer].active_peers().contains(&origin)
}
