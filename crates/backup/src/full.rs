//! Reads the snapshots that a barrier has begun, and packs their chunks into blocks. Chunks are read only as
//! fast as the caller takes the blocks, so the memory is bounded. The snapshots stay pinned meanwhile.

use crate::barrier::Cut;
use crate::context::Context;
use crate::format::{MANIFEST, Manifest, Owner, Part, length_of};
use base::codec::Encode;
use base::{DatabaseId, Duration, GroupId, NodeId, OrdMap, Time};
use bytes::Bytes;
use catalog::state::databases::Mode;
use env::api::Object;
use env::wire::ChunkId;
use env::wire::backup::{BackupMessage, PinnedSnapshot, SnapshotState};
use shard::state_machine::crdt::CRDT_CHUNK;
use std::collections::VecDeque;
use storage::SnapshotId;

/// The most chunks that are requested at a time.
const WINDOW: u32 = 8;
/// The most blocks that wait to be taken.
const READY_MAX: usize = 2;
/// The interval at which pins are renewed, and the shorter interval while the next snapshot is being written.
const PIN_INTERVAL: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Chunks that haven't arrived after this long are requested again.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);

/// A full backup in progress.
#[derive(Debug)]
pub(crate) struct Full {
    name: String,
    /// The manifest, which gains a part whenever a snapshot has been read.
    manifest: Manifest,
    /// The snapshots that remain, the current one first.
    sources: VecDeque<Source>,
    /// The numbers of the current snapshot's next chunk to pack, and of its next chunk to request.
    next: u32,
    requested: u32,
    arrived: OrdMap<u32, Bytes>,
    progress_at: Time,
    pinned_at: Time,
    block: Vec<Bytes>,
    ready: VecDeque<Object>,
    failure: Option<String>,
    /// The part whose CRDT state is kept, because a log is replayed on it.
    replayed: Option<Owner>,
    local: Vec<(DatabaseId, NodeId)>,
}

#[derive(Debug)]
struct Source {
    part: Part,
    node: NodeId,
    group: GroupId,
    id: SnapshotId,
    /// The number of chunks, which is known once the snapshot is complete.
    chunks: Option<u32>,
    /// The snapshot's size, which is an estimate until the snapshot is complete.
    bytes: u64,
    seen_at: Time,
}

impl Full {
    /// Begins to read the snapshots of `cut`, for the folder `name`. `has_log` says whether the backup will
    /// continue with the log of the available databases.
    pub(crate) fn new(cx: &Context, name: String, cut: Cut, has_log: bool) -> Self {
        let Cut { mark, held, source: available_from } = cut;
        let (now, me) = (cx.io.env.now(), cx.io.env.me());
        let databases = cx.raft.catalog().into_iter().flat_map(|catalog| catalog.databases());
        let omitted = databases.flat_map(|(index, database)| {
            let is_missing = database.mode == Mode::Available && available_from.is_none();
            let available = is_missing.then(|| format!("node {me} has no complete replica of it"));
            // A removed node's copy doesn't count as omitted if a member still has a copy of the database.
            let is_member =
                |home: &NodeId| cx.raft.catalog().is_some_and(|it| it.active_member(*home).is_some());
            let has_member = database.homes().any(|home| is_member(&home));
            let homes = database.homes().filter(move |home| is_member(home) || !has_member);
            let local = homes.filter(|home| !held.contains_key(&Owner::Node(*home)));
            let local = local.map(|home| format!("it is local to node {home}, which didn't deliver it"));
            let name = database.name.as_deref().unwrap_or_default();
            available
                .into_iter()
                .chain(local)
                .map(move |why| format!("database {} ('{name}'): {why}", index.0))
        });
        let (omitted, cluster) = (omitted.collect(), cx.cluster());
        let databases = cx.raft.catalog().into_iter().flat_map(|catalog| catalog.databases().values());
        let copies = databases.flat_map(|database| database.homes().map(|home| (database.id, home)));
        let local = copies.filter(|(_, home)| held.contains_key(&Owner::Node(*home))).collect();
        let sources = held.into_iter().map(|(owner, (node, held))| Source {
            part: Part { owner, blocks: 0, bytes: 0 },
            node,
            group: held.group,
            id: held.applied,
            chunks: None,
            bytes: held.bytes,
            seen_at: now,
        });
        Self {
            name,
            manifest: Manifest { cluster, mark, parts: Vec::new(), available_from, omitted },
            sources: sources.collect(),
            next: 0,
            requested: 0,
            arrived: OrdMap::new(),
            progress_at: now,
            pinned_at: Time::ZERO,
            block: Vec::new(),
            ready: VecDeque::new(),
            failure: None,
            local,
            replayed: available_from.filter(|_| has_log).map(Owner::Node),
        }
    }

    /// The manifest so far.
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Whether the backup keeps the CRDT state of `node`, so that the node's log can be replayed on the
    /// backup.
    pub(crate) fn is_replayed(&self, node: NodeId) -> bool {
        self.replayed == Some(Owner::Node(node))
    }

    /// The local databases in the backup, each with its node.
    pub(crate) fn local_databases(&self) -> &[(DatabaseId, NodeId)] {
        &self.local
    }

    /// The number of bytes that have been read, and the estimated total.
    pub(crate) fn progress(&self) -> (u64, u64) {
        let finished: u64 = self.manifest.parts.iter().map(|part| part.bytes).sum();
        let current = self.sources.front().map_or(0, |source| source.part.bytes);
        let remaining: u64 = self.sources.iter().map(|source| source.bytes.max(source.part.bytes)).sum();
        (finished + current, finished + remaining)
    }

    /// Handles a message, if it reports the state of this backup's snapshots.
    pub(crate) fn handle_message(&mut self, cx: &Context, from: NodeId, message: &BackupMessage) {
        let BackupMessage::Pinned(snapshots) = message else { return };
        for PinnedSnapshot { group, id, state } in snapshots {
            let is_meant =
                |source: &&mut Source| (source.node, source.group, source.id) == (from, *group, *id);
            let Some(source) = self.sources.iter_mut().find(is_meant) else { continue };
            source.seen_at = cx.io.env.now();
            match *state {
                SnapshotState::Writing => {}
                SnapshotState::Complete { chunks, bytes } => {
                    (source.chunks, source.bytes) = (Some(chunks), bytes)
                }
                SnapshotState::Gone => self.failure = Some(source.lost()),
            }
        }
    }

    /// Handles a chunk, if it was requested. `None` means that it couldn't be read.
    pub(crate) fn handle_chunk(&mut self, from: NodeId, id: ChunkId, bytes: Option<&Bytes>) {
        let Some(source) = self.sources.front() else { return };
        if (from, id) == (source.node, source.chunk(id.number))
            && (self.next..self.requested).contains(&id.number)
        {
            match bytes {
                Some(bytes) => _ = self.arrived.insert(id.number, bytes.clone()),
                None => self.failure = Some(source.lost()),
            }
        }
    }

    /// Packs the chunks that have arrived, requests more, and renews the pins.
    pub(crate) fn advance(&mut self, cx: &mut Context) -> Result<(), String> {
        self.failure.take().map_or(Ok(()), Err)?;
        let now = cx.io.env.now();
        self.pack(cx);
        self.renew_pins(cx);
        let timeout = cx.io.env.config().request_timeout;
        if let Some(silent) = self.sources.iter().find(|source| now.since(source.seen_at) > timeout) {
            return Err(format!("node {} has stopped serving its snapshots", silent.node));
        }
        let Some(source) = self.sources.front().filter(|_| self.ready.len() < READY_MAX) else {
            return Ok(());
        };
        if self.requested == self.next || now.since(self.progress_at) >= CHUNK_TIMEOUT {
            (self.requested, self.progress_at) = (self.next, now);
        }
        while self.requested < source.chunks.unwrap_or(0).min(self.next + WINDOW) {
            multiraft::request_chunk(cx.io.env, source.node, source.chunk(self.requested));
            self.requested += 1;
        }
        Ok(())
    }

    /// Takes the next block.
    pub(crate) fn poll_block(&mut self) -> Option<Object> {
        self.ready.pop_front()
    }

    /// The manifest, once all blocks have been taken. The manifest must be stored after the blocks.
    pub(crate) fn manifest_object(&self) -> Option<Object> {
        let object =
            || Object { name: format!("{}/{MANIFEST}", self.name), pieces: vec![self.manifest.to_bytes()] };
        (self.sources.is_empty() && self.ready.is_empty()).then(object)
    }

    fn pack(&mut self, cx: &Context) {
        while let Some(source) = self.sources.front_mut()
            && let Some(chunk) = self.arrived.remove(&self.next)
        {
            // Keys are restored as plain values, so only a replay needs the CRDT state.
            if self.next == 0
                || self.replayed == Some(source.part.owner)
                || chunk.first() != Some(&CRDT_CHUNK)
            {
                self.block.extend([length_of(&chunk), chunk]);
            }
            (self.next, self.progress_at) = (self.next + 1, cx.io.env.now());
            self.requested = self.requested.max(self.next);
            let is_last = source.chunks == Some(self.next);
            let bytes: usize = self.block.iter().map(Bytes::len).sum();
            if bytes >= cx.object_bytes() || is_last && bytes > 0 {
                let name = source.part.block_name(&self.name, source.part.blocks);
                self.ready.push_back(Object { name, pieces: std::mem::take(&mut self.block) });
                source.part.blocks += 1;
                source.part.bytes += bytes as u64;
            }
            if is_last {
                self.manifest.parts.push(source.part);
                self.sources.pop_front();
                (self.next, self.requested) = (0, 0);
            }
        }
    }

    fn renew_pins(&mut self, cx: &mut Context) {
        let is_waiting = self.sources.front().is_some_and(|source| source.chunks.is_none());
        if cx.io.env.now().since(self.pinned_at) < if is_waiting { POLL_INTERVAL } else { PIN_INTERVAL } {
            return;
        }
        self.pinned_at = cx.io.env.now();
        let mut by_node: OrdMap<NodeId, Vec<PinnedSnapshot>> = OrdMap::new();
        for &Source { node, group, id, .. } in &self.sources {
            by_node.entry(node).or_default().push(PinnedSnapshot {
                group,
                id,
                state: SnapshotState::Writing,
            });
        }
        by_node.into_iter().for_each(|(node, snapshots)| cx.send(node, BackupMessage::Pin(snapshots)));
    }
}

impl Source {
    fn chunk(&self, number: u32) -> ChunkId {
        ChunkId { group: self.group, index: self.id.index, term: self.id.term, number }
    }

    fn lost(&self) -> String {
        format!(
            "node {} has lost its snapshot for {}: it has restarted, its disk is short of space, or the backup \
             is too slow for the writes",
            self.node, self.part.owner
        )
    }
}
