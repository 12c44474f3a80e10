//! Fetches the chunks of a snapshot from peers. Each chunk is requested from one replica at a time: first
//! from the most likely source, and then from the next if a source is silent or lacks the chunk.
//!
//! `ChunkFetcher` only requests and verifies. The caller stores the chunks, and limits how many are in
//! flight.

use base::{Duration, GroupId, Membership, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::Env;
use env::api::Level;
use env::wire::{ChunkId, PeerMessage};
use storage::{ChunkInfo, SnapshotId};

/// The maximum number of chunks that are requested, or received and not yet written.
pub(super) const CHUNKS_IN_FLIGHT_MAX: usize = 4;

/// A chunk that hasn't arrived after this long is requested again, from another source if there is one. The
/// timeout doubles each time, so that a slow transfer isn't repeated endlessly.
const CHUNK_TIMEOUT: Duration = Duration::from_millis(500);

const CHUNK_TIMEOUT_MAX: Duration = Duration::from_secs(8);

/// The fetch fails if no chunk arrives for this long.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeouts are suspended for at most this long while the source is sending a long frame. A chunk holds
/// an element of a collection whole, however large.
const LONG_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// The shorter timeout of a fetch when all reachable nodes say that they don't have the snapshot. The
/// offering node has replaced the snapshot or is gone, and the group may need this replica to continue from
/// another snapshot.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(1);

/// The outstanding chunks of one snapshot.
#[derive(Debug)]
pub(super) struct ChunkFetcher {
    group: GroupId,
    id: SnapshotId,
    /// The node that offered the snapshot, if any.
    sender: Option<NodeId>,
    /// The nodes that may have chunks.
    sources: Vec<NodeId>,
    /// The index in `sources` to try first: the node that supplied the last chunk.
    preferred: usize,
    /// Chunks not yet requested.
    wanted: OrdSet<u32>,
    in_flight: OrdMap<u32, PendingChunk>,
    /// When the last chunk arrived.
    progress_at: Time,
}

/// A requested chunk.
#[derive(Debug)]
struct PendingChunk {
    /// When the chunk was first requested.
    since: Time,
    /// The node currently asked, or `None` if no possible source is reachable.
    source: Option<NodeId>,
    /// When the current request was sent.
    sent_at: Time,
    /// The timeout of the current request.
    timeout: Duration,
    /// The nodes that have said they don't have the chunk, in this pass over the sources.
    denied: OrdSet<NodeId>,
}

impl ChunkFetcher {
    /// A fetcher that wants no chunks yet. `sender` is the node that offered the snapshot, and so has it.
    pub(super) fn new(env: &Env, group: GroupId, id: SnapshotId, sender: Option<NodeId>) -> Self {
        Self {
            group,
            id,
            sender,
            sources: sender.into_iter().filter(|node| *node != env.me()).collect(),
            preferred: 0,
            wanted: OrdSet::new(),
            in_flight: OrdMap::new(),
            progress_at: env.now(),
        }
    }

    /// Adds nodes that may have chunks.
    pub(super) fn add_sources(&mut self, env: &Env, nodes: impl Iterator<Item = NodeId>) {
        for node in nodes {
            if node != env.me() && !self.sources.contains(&node) {
                self.sources.push(node);
            }
        }
    }

    /// Adds the group's members as sources.
    pub(super) fn add_members(&mut self, env: &Env, membership: &Membership) {
        self.add_sources(env, membership.members().into_iter().map(|replica| replica.node));
    }

    /// Queues a chunk, unless it is in flight.
    pub(super) fn want(&mut self, number: u32) {
        if !self.in_flight.contains_key(&number) {
            self.wanted.insert(number);
        }
    }

    /// Whether all wanted chunks have arrived.
    pub(super) fn is_done(&self) -> bool {
        self.wanted.is_empty() && self.in_flight.is_empty()
    }

    /// Requests wanted chunks until `limit` are in flight.
    pub(super) fn send_requests(&mut self, env: &mut Env, limit: usize) {
        while self.in_flight.len() < limit {
            let Some(number) = self.wanted.pop_first() else { return };
            let (now, denied) = (env.now(), OrdSet::new());
            let pending =
                PendingChunk { since: now, source: None, sent_at: now, timeout: CHUNK_TIMEOUT, denied };
            self.in_flight.insert(number, pending);
            self.try_next_source(env, number);
        }
    }

    /// Requests a chunk from the next reachable source that may have it.
    fn try_next_source(&mut self, env: &mut Env, number: u32) {
        let Some(pending) = self.in_flight.get_mut(&number) else { return };
        let position = |node: NodeId| self.sources.iter().position(|source| *source == node);
        let from = pending.source.and_then(position).map_or(self.preferred, |last| last + 1);
        let count = self.sources.len();
        let next = (0..count).map(|step| (from + step) % count).find(|at| {
            let node = self.sources[*at];
            !pending.denied.contains(&node) && env.is_connected(node)
        });
        if pending.source.is_some() && pending.source == self.sources.get(self.preferred).copied() {
            self.preferred = next.unwrap_or(self.preferred);
        }
        pending.source = next.map(|at| self.sources[at]);
        pending.sent_at = env.now();
        if let Some(node) = pending.source {
            let SnapshotId { index, term } = self.id;
            env.send(node, &PeerMessage::ChunkRequest(ChunkId { group: self.group, index, term, number }));
        }
    }

    /// Handles a chunk, or a peer's reply that it has none. Returns true if the chunk is wanted and matches
    /// `expected`.
    pub(super) fn handle_chunk(
        &mut self,
        env: &mut Env,
        from: NodeId,
        chunk: ChunkId,
        bytes: Option<&Bytes>,
        expected: Option<&ChunkInfo>,
    ) -> bool {
        if (SnapshotId { index: chunk.index, term: chunk.term }) != self.id {
            return false;
        }
        let Some(pending) = self.in_flight.get_mut(&chunk.number) else { return false };
        if let Some(bytes) = bytes {
            if expected == Some(&ChunkInfo::of(bytes)) {
                self.in_flight.remove(&chunk.number);
                self.progress_at = env.now();
                self.preferred =
                    self.sources.iter().position(|source| *source == from).unwrap_or(self.preferred);
                return true;
            }
            let text = "a snapshot chunk arrived corrupt, or belongs to another snapshot at the same index";
            env.log(Level::Warn, format!("{}: {text}; trying another node", self.group));
        }
        pending.denied.insert(from);
        if pending.source == Some(from) {
            self.try_next_source(env, chunk.number);
        }
        false
    }

    /// Retries late chunks from other sources. Returns false if the fetch has failed: all sources have denied
    /// a chunk, or no chunk has arrived for too long. That timeout is shorter if no reachable node has the
    /// chunk.
    pub(super) fn tick(&mut self, env: &mut Env) -> bool {
        if self.in_flight.values().any(|pending| self.should_give_up(env, pending)) {
            return false;
        }
        let now = env.now();
        // A request is lost if its link has broken since.
        let is_lost =
            |node, since| env.peers().get(&node).is_none_or(|peer| !peer.is_up() || peer.up_since() > since);
        let late = |pending: &PendingChunk| {
            (now.since(pending.sent_at) > pending.timeout && !pending.may_be_arriving(env))
                || pending.source.is_some_and(|node| is_lost(node, pending.sent_at))
        };
        let numbers: Vec<u32> =
            self.in_flight.iter().filter(|(_, pending)| late(pending)).map(|(number, _)| *number).collect();
        for number in numbers {
            self.try_next_source(env, number);
            let Some(pending) = self.in_flight.get_mut(&number) else { continue };
            if pending.source.is_some() {
                pending.timeout = (pending.timeout * 2).min(CHUNK_TIMEOUT_MAX);
                continue;
            }
            // A node that didn't have the chunk may have it now, because others are fetching it too.
            pending.denied.clear();
            pending.timeout = CHUNK_TIMEOUT;
            self.try_next_source(env, number);
        }
        true
    }

    fn should_give_up(&self, env: &Env, pending: &PendingChunk) -> bool {
        let waited = env.now().since(pending.since.max(self.progress_at));
        let denies = |source: &NodeId| pending.denied.contains(source);
        let is_orphan = self.sender.is_some_and(|sender| !env.is_connected(sender) || denies(&sender));
        let mut others = self.sources.iter().filter(|source| env.is_connected(**source)).peekable();
        (waited > FETCH_TIMEOUT && !pending.may_be_arriving(env))
            || self.sources.iter().all(denies)
            || (is_orphan && waited > ORPHAN_TIMEOUT && others.peek().is_some() && others.all(denies))
    }
}

impl PendingChunk {
    /// Whether the chunk's source is in the middle of a long frame, which may be the chunk.
    fn may_be_arriving(&self, env: &Env) -> bool {
        let long_frame_at = self.source.and_then(|node| env.peers().get(&node)?.long_frame_at());
        long_frame_at.is_some_and(|at| env.now().since(at) <= CHUNK_TIMEOUT)
            && env.now().since(self.since) < LONG_CHUNK_TIMEOUT
    }
}
