//! Writing a group's state as a chunked snapshot while entries continue to be applied, and loading it. The
//! format is specified in `docs/formats/snapshot.md`.

use super::flush_marks::FlushMarks;
use super::jobs::ShardJobs;
use super::mapping::MappingFences;
use super::receipts::Receipts;
use super::revisions::{INDEX_MAX, REVISION_FLOOR_MAX};
use super::sessions::Session;
use super::time::Jumps;
use super::uploads::{UPLOAD_CHUNK, Uploads};
use super::{State, StateMachine};
use crate::spending::History;
use crate::state_machine::fences::Fences;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Index, NodeId, OrdMap, UnixMillis};
use bytes::Bytes;
use catalog::Catalog;
use catalog::digest::fnv1a;
use keyspace::Keyspace;
use keyspace::cold::{FileId, OpenChunk};
use std::collections::VecDeque;
use twophase::TxnTable;

const SNAPSHOT_VERSION: u8 = 11;

/// The format version without a history of spent memory.
const SNAPSHOT_WITHOUT_HISTORY: u8 = 10;

/// The format version without flush marks.
const SNAPSHOT_WITHOUT_FLUSH_MARKS: u8 = 9;

/// The format version without fences of swaps, and without watches on missing keys.
const SNAPSHOT_WITHOUT_SWAPS: u8 = 8;

/// The format version without a range of slots.
const SNAPSHOT_WITHOUT_SLOTS: u8 = 7;

/// The format version without jumps of the time. A shard writes the oldest version that holds its state.
const SNAPSHOT_WITHOUT_JUMPS: u8 = 6;

/// The format version without a revision base.
const SNAPSHOT_WITHOUT_BASE: u8 = 5;

/// The format version without jobs.
const SNAPSHOT_WITHOUT_JOBS: u8 = 4;

/// The format version without receipts and uploads.
const SNAPSHOT_WITHOUT_RECEIPTS: u8 = 3;

/// The format version without fences.
const SNAPSHOT_WITHOUT_FENCES: u8 = 2;

/// The format version without a transaction table.
pub(super) const SNAPSHOT_WITHOUT_TXNS: u8 = 1;

pub(super) const BAD_CHUNK: DecodeError = DecodeError::Invalid("a keyspace chunk");

impl StateMachine {
    /// Begins a snapshot of the current state. [`StateMachine::next_chunk`] yields its chunks while entries
    /// continue to be applied.
    pub fn begin_snapshot(&mut self) {
        let mut header = Vec::new();
        let mut to = Encoder::new(&mut header);
        let has_uploads = !self.uploads.is_empty();
        let has_uploads = has_uploads && !base::bug!(self.bugs.snapshot_omits_uploads);
        let version = match (has_uploads || !self.receipts.is_empty(), self.fences.is_empty()) {
            _ if !self.spending_history.is_empty() => SNAPSHOT_VERSION,
            _ if !self.flush_marks.is_empty() => SNAPSHOT_WITHOUT_HISTORY,
            _ if self.has_swaps_or_watches() => SNAPSHOT_WITHOUT_FLUSH_MARKS,
            _ if self.ownership.is_some() => SNAPSHOT_WITHOUT_SWAPS,
            _ if !self.jumps.is_empty() => SNAPSHOT_WITHOUT_SLOTS,
            _ if self.revision_base > 0 => SNAPSHOT_WITHOUT_JUMPS,
            _ if self.jobs.revision() > 0 => SNAPSHOT_WITHOUT_BASE,
            (true, _) => SNAPSHOT_WITHOUT_JOBS,
            (false, false) => SNAPSHOT_WITHOUT_RECEIPTS,
            (false, true) => SNAPSHOT_WITHOUT_FENCES,
        };
        to.u8(version);
        to.u64(self.applied.0);
        to.u64(self.time.0);
        to.u64(self.time_bound.0);
        to.u32(self.sessions.len() as u32);
        for (node, session) in &self.sessions {
            to.u32(node.0);
            to.u64(session.incarnation);
            to.u64(session.last);
            to.u32(session.replies.len() as u32);
            for (sequence, reply) in &session.replies {
                to.u64(*sequence);
                to.bytes(reply);
            }
        }
        match &mut self.state {
            State::Catalog(catalog) => {
                to.u8(0);
                catalog.encode(&mut to);
            }
            State::Shard(keyspace) => {
                to.u8(1);
                let [first, second] = keyspace.hash_key();
                to.u64(first);
                to.u64(second);
                self.txns.encode(&mut to);
                if version > SNAPSHOT_WITHOUT_FENCES {
                    self.fences.encode(&mut to);
                }
                if version > SNAPSHOT_WITHOUT_RECEIPTS {
                    self.receipts.encode(&mut to);
                    self.uploads.begin_snapshot(&mut to);
                }
                if version > SNAPSHOT_WITHOUT_JOBS {
                    self.jobs.encode(&mut to);
                }
                if version > SNAPSHOT_WITHOUT_BASE {
                    to.u64(self.revision_base);
                }
                if version > SNAPSHOT_WITHOUT_JUMPS {
                    self.jumps.encode(&mut to);
                }
                if version > SNAPSHOT_WITHOUT_SWAPS {
                    self.mapping.encode(&mut to);
                    keyspace.absent_keys().encode(&mut to);
                    to.bool(self.ownership.is_some());
                }
                self.ownership.iter().for_each(|ownership| ownership.encode(&mut to));
                if version > SNAPSHOT_WITHOUT_FLUSH_MARKS {
                    self.flush_marks.encode(&mut to);
                }
                if version > SNAPSHOT_WITHOUT_HISTORY {
                    self.spending_history.encode(&mut to);
                }
                keyspace.begin_snapshot();
            }
            State::Blank => unreachable!("a blank replica has applied nothing and takes no snapshot"),
        }
        if let Some(available) = &mut self.available {
            available.begin_snapshot();
        }
        self.snapshot_header = Some(header);
    }

    /// The next chunk, of about `bytes` bytes; `None` when the snapshot is complete. The first chunk is the
    /// header.
    pub fn next_chunk(&mut self, bytes: usize) -> Option<Vec<u8>> {
        self.next_open_chunk(bytes, None).map(|mut chunk| chunk.finish())
    }

    /// Like `next_chunk`, but the chunk may still have to load cold values. See `Keyspace::next_open_chunk`.
    pub fn next_open_chunk(&mut self, bytes: usize, target: Option<(FileId, u32)>) -> Option<OpenChunk> {
        if let Some(chunk) = self.snapshot_header.take().or_else(|| self.uploads.next_chunk(bytes)) {
            return Some(chunk.into());
        }
        match &mut self.state {
            State::Catalog(_) | State::Blank => None,
            State::Shard(keyspace) => keyspace
                .next_open_chunk(bytes, target)
                .or_else(|| Some(self.available.as_mut()?.next_chunk(bytes)?.into())),
        }
    }

    /// Abandons the snapshot in progress.
    pub fn abandon_snapshot(&mut self) {
        self.snapshot_header = None;
        self.uploads.abandon_snapshot();
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.abandon_snapshot();
        }
        if let Some(available) = &mut self.available {
            available.store.abandon_snapshot();
        }
    }

    /// Creates a state machine from a snapshot's first chunk.
    pub fn from_header(header: Bytes) -> Result<Self, DecodeError> {
        let mut from = Decoder::new(header);
        let version = from.u8()?;
        if !(SNAPSHOT_WITHOUT_TXNS..=SNAPSHOT_VERSION).contains(&version) {
            return Err(DecodeError::Invalid("a snapshot of another version"));
        }
        let (applied, time, time_bound) =
            (Index(from.u64()?), UnixMillis(from.u64()?), UnixMillis(from.u64()?));
        if applied > INDEX_MAX {
            return Err(DecodeError::Invalid("a snapshot's index"));
        }
        let mut sessions = OrdMap::new();
        for _ in 0..from.u32()? {
            let node = NodeId(from.u32()?);
            let mut session =
                Session { incarnation: from.u64()?, last: from.u64()?, replies: VecDeque::new() };
            for _ in 0..from.u32()? {
                // Copied so that the reply doesn't keep the large chunk alive.
                session.replies.push_back((from.u64()?, Bytes::copy_from_slice(&from.bytes()?)));
            }
            sessions.insert(node, session);
        }
        let mut state = match from.u8()? {
            0 => State::Catalog(Box::new(Catalog::decode(&mut from)?)),
            1 => State::Shard(Keyspace::new([from.u64()?, from.u64()?])),
            _ => return Err(DecodeError::Invalid("a kind of group")),
        };
        let mut txns = TxnTable::default();
        if matches!(state, State::Shard(_)) && version != SNAPSHOT_WITHOUT_TXNS {
            txns = TxnTable::decode(&mut from)?;
        }
        let has_fences = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_FENCES;
        let fences = if has_fences { Fences::decode(&mut from)? } else { Fences::default() };
        let (receipts, uploads) = if matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_RECEIPTS {
            (Receipts::decode(&mut from)?, Uploads::decode(&mut from)?)
        } else {
            (Receipts::default(), Uploads::default())
        };
        let has_jobs = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_JOBS;
        let jobs = if has_jobs { ShardJobs::decode(&mut from)? } else { ShardJobs::default() };
        let has_base = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_BASE;
        let revision_base = if has_base { from.u64()? } else { 0 };
        if revision_base > REVISION_FLOOR_MAX {
            return Err(DecodeError::Invalid("a revision base"));
        }
        let has_jumps = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_JUMPS;
        let jumps = if has_jumps { Jumps::decode(&mut from)? } else { Jumps::default() };
        let mut has_slots = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_SLOTS;
        let mut mapping = MappingFences::default();
        if let State::Shard(keyspace) = &mut state
            && version > SNAPSHOT_WITHOUT_SWAPS
        {
            mapping = MappingFences::decode(&mut from)?;
            keyspace.set_absent_keys(Decode::decode(&mut from)?);
            has_slots = from.bool()?;
        }
        let ownership = has_slots.then(|| super::split::Ownership::decode(&mut from)).transpose()?;
        let has_marks = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_FLUSH_MARKS;
        let flush_marks = if has_marks { FlushMarks::decode(&mut from)? } else { FlushMarks::default() };
        let has_history = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_HISTORY;
        let spending_history = if has_history { History::decode(&mut from)? } else { History::default() };
        Ok(Self {
            spending_history,
            flush_marks,
            applied,
            jumps,
            ownership,
            revision_base,
            time,
            time_bound,
            sessions,
            txns,
            fences,
            mapping,
            receipts,
            uploads,
            jobs,
            ..Self::new(state)
        })
    }

    /// Loads a further chunk.
    pub fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), DecodeError> {
        self.load_chunk_from(chunk, None)
    }

    /// Like `load_chunk`, but values may stay on disk in the file `source`. See `Keyspace::load_chunk_from`.
    pub fn load_chunk_from(
        &mut self,
        chunk: &[u8],
        source: Option<(FileId, u32)>,
    ) -> Result<(), DecodeError> {
        let revision = self.revision();
        match &mut self.state {
            State::Catalog(_) | State::Blank => Err(DecodeError::Invalid("a second chunk of the catalog")),
            State::Shard(_) if chunk.first() == Some(&UPLOAD_CHUNK) => self.uploads.load_chunk(&chunk[1..]),
            State::Shard(keyspace) => {
                match &mut self.available {
                    Some(available) => available.load(keyspace, chunk)?,
                    None => keyspace.load_chunk_from(chunk, source).map_err(|_| BAD_CHUNK)?,
                }
                // No key may have a revision above the snapshot's, because later entries will assign those
                // revisions.
                if keyspace.revision() > revision {
                    return Err(DecodeError::Invalid("a chunk newer than its snapshot's header"));
                }
                Ok(())
            }
        }
    }

    /// A hash of the replicated state. It is equal on replicas that have applied the same entries.
    pub fn digest(&self) -> u64 {
        self.try_digest().expect("all cold values can be read")
    }

    /// Like `digest`, but fails if a cold value is unreadable.
    pub fn try_digest(&self) -> Result<u64, String> {
        let mut header = Vec::new();
        let mut to = Encoder::new(&mut header);
        to.u64(self.time.0);
        to.u64(self.time_bound.0);
        for (node, session) in &self.sessions {
            to.u32(node.0);
            to.u64(session.incarnation);
            to.u64(session.last);
            for (sequence, reply) in &session.replies {
                to.u64(*sequence);
                to.bytes(reply);
            }
        }
        self.txns.encode(&mut to);
        self.fences.encode(&mut to);
        if !self.receipts.is_empty() {
            self.receipts.encode(&mut to);
        }
        if self.jobs.revision() > 0 {
            self.jobs.encode(&mut to);
        }
        if self.revision_base > 0 {
            to.u64(self.revision_base);
        }
        if !self.jumps.is_empty() {
            self.jumps.encode(&mut to);
        }
        self.ownership.iter().for_each(|ownership| ownership.encode(&mut to));
        if let Some(keyspace) = self.keyspace().filter(|_| self.has_swaps_or_watches()) {
            self.mapping.encode(&mut to);
            keyspace.absent_keys().encode(&mut to);
        }
        if !self.flush_marks.is_empty() {
            self.flush_marks.encode(&mut to);
        }
        if !self.spending_history.is_empty() {
            self.spending_history.encode(&mut to);
        }
        let state = match &self.state {
            State::Catalog(catalog) => catalog.digest(),
            State::Shard(keyspace) => keyspace.try_digest()?,
            State::Blank => 0,
        };
        Ok(self.uploads.digest(fnv1a(state, &header)))
    }

    fn has_swaps_or_watches(&self) -> bool {
        !self.mapping.is_empty() || self.keyspace().is_some_and(|keyspace| keyspace.absent_keys().was_used())
    }
}
