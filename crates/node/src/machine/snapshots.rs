//! A group's state written down in pieces, while entries go on being applied, and read again. Drawn in `docs/formats/snapshot.md`.

use super::gates::Gates;
use super::{Machine, Session, State};
use crate::meta::Meta;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Index, NodeId, UnixMillis};
use bytes::Bytes;
use keyspace::Keyspace;
use std::collections::{BTreeMap, VecDeque};
use twophase::Ledger;

const SNAPSHOT_VERSION: u8 = 3;

/// The version of snapshots before databases could be closed. A shard that has closed none still writes it.
const SNAPSHOT_WITHOUT_GATES: u8 = 2;

/// The version of snapshots before there were transactions over several shards: they have no ledger.
pub(super) const SNAPSHOT_WITHOUT_LEDGER: u8 = 1;

pub(super) const BAD_CHUNK: DecodeError = DecodeError::Invalid("a piece of a keyspace");

impl Machine {
    /// Fixes the state as a snapshot. Its pieces are taken by [`Machine::next_chunk`] while entries go on being applied.
    pub fn begin_snapshot(&mut self) {
        let mut header = Vec::new();
        let mut to = Encoder::new(&mut header);
        to.u8(if self.gates.is_empty() { SNAPSHOT_WITHOUT_GATES } else { SNAPSHOT_VERSION });
        to.u64(self.applied.0);
        to.u64(self.time.0);
        to.u64(self.ceiling.0);
        to.u32(self.sessions.len() as u32);
        for (node, session) in &self.sessions {
            to.u32(node.0);
            to.u64(session.start);
            to.u64(session.last);
            to.u32(session.replies.len() as u32);
            for (sequence, reply) in &session.replies {
                to.u64(*sequence);
                to.bytes(reply);
            }
        }
        match &mut self.state {
            State::Meta(meta) => {
                to.u8(0);
                meta.encode(&mut to);
            }
            State::Shard(keyspace) => {
                to.u8(1);
                let [first, second] = keyspace.hash_key();
                to.u64(first);
                to.u64(second);
                self.ledger.encode(&mut to);
                if !self.gates.is_empty() {
                    self.gates.encode(&mut to);
                }
                keyspace.begin_snapshot();
            }
            State::Blank => unreachable!("a blank copy has applied nothing and takes no snapshot"),
        }
        if let Some(available) = &mut self.available {
            available.begin_snapshot();
        }
        self.snapshot_header = Some(header);
    }

    /// The next piece of the snapshot, about this large; `None` when it is complete. The first piece is the header.
    pub fn next_chunk(&mut self, bytes: usize) -> Option<Vec<u8>> {
        if let Some(header) = self.snapshot_header.take() {
            return Some(header);
        }
        match &mut self.state {
            State::Meta(_) | State::Blank => None,
            State::Shard(keyspace) => {
                keyspace.next_chunk(bytes).or_else(|| self.available.as_mut()?.next_piece(bytes))
            }
        }
    }

    /// Gives up a snapshot that isn't needed.
    pub fn abandon_snapshot(&mut self) {
        self.snapshot_header = None;
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.abandon_snapshot();
        }
        if let Some(available) = &mut self.available {
            available.store.abandon_snapshot();
        }
    }

    /// The state that begins with this first piece of a snapshot.
    pub fn from_header(header: Bytes) -> Result<Self, DecodeError> {
        let mut from = Decoder::new(header);
        let version = from.u8()?;
        if !(SNAPSHOT_WITHOUT_LEDGER..=SNAPSHOT_VERSION).contains(&version) {
            return Err(DecodeError::Invalid("a snapshot of another version"));
        }
        let (applied, time, ceiling) = (Index(from.u64()?), UnixMillis(from.u64()?), UnixMillis(from.u64()?));
        let mut sessions = BTreeMap::new();
        for _ in 0..from.u32()? {
            let node = NodeId(from.u32()?);
            let mut session = Session { start: from.u64()?, last: from.u64()?, replies: VecDeque::new() };
            for _ in 0..from.u32()? {
                // Out of the snapshot's memory, which is large and would be pinned.
                session.replies.push_back((from.u64()?, Bytes::copy_from_slice(&from.bytes()?)));
            }
            sessions.insert(node, session);
        }
        let state = match from.u8()? {
            0 => State::Meta(Box::new(Meta::decode(&mut from)?)),
            1 => State::Shard(Keyspace::new([from.u64()?, from.u64()?])),
            _ => return Err(DecodeError::Invalid("a kind of group")),
        };
        let mut ledger = Ledger::default();
        if matches!(state, State::Shard(_)) && version != SNAPSHOT_WITHOUT_LEDGER {
            ledger = Ledger::decode(&mut from)?;
        }
        let has_gates = matches!(state, State::Shard(_)) && version > SNAPSHOT_WITHOUT_GATES;
        let gates = if has_gates { Gates::decode(&mut from)? } else { Gates::default() };
        Ok(Self { applied, time, ceiling, sessions, ledger, gates, ..Self::new(state) })
    }

    /// Adds a further piece of the snapshot.
    pub fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), DecodeError> {
        match &mut self.state {
            State::Meta(_) | State::Blank => Err(DecodeError::Invalid("a second piece of meta")),
            State::Shard(keyspace) => {
                match &mut self.available {
                    Some(available) => available.load(keyspace, chunk)?,
                    None => keyspace.load_chunk(chunk).map_err(|_| BAD_CHUNK)?,
                }
                // The entries that follow would find keys changed by entries behind them.
                if keyspace.revision() > self.applied.0 {
                    return Err(DecodeError::Invalid("a piece of a later state"));
                }
                Ok(())
            }
        }
    }

    /// Equal on replicas that have applied the same entries.
    pub fn digest(&self) -> u64 {
        let mut header = Vec::new();
        let mut to = Encoder::new(&mut header);
        to.u64(self.time.0);
        to.u64(self.ceiling.0);
        for (node, session) in &self.sessions {
            to.u32(node.0);
            to.u64(session.start);
            to.u64(session.last);
            for (sequence, reply) in &session.replies {
                to.u64(*sequence);
                to.bytes(reply);
            }
        }
        self.ledger.encode(&mut to);
        self.gates.encode(&mut to);
        let state = match &self.state {
            State::Meta(meta) => meta.digest(),
            State::Shard(keyspace) => keyspace.digest(),
            State::Blank => 0,
        };
        // FNV-1a, folded with the state's own digest: only equality matters.
        header.iter().fold(state ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }
}
