//! Writes that are acknowledged before they are synced ([`Durability::Written`]).
//!
//! The log's invariant is unaffected: a batch is written only when the previous one is durable. Until the
//! next batch, unsynced entries are buffered in memory and in a side file that is never synced, so they
//! survive a process crash but not necessarily a power loss. Each record in that file carries the number of
//! the log's next batch, so it becomes stale as soon as that batch is in the log.
//!
//! [`Durability::Written`]: crate::Durability::Written

use crate::batch::{Batch, Destination, batch_bound, split_entries};
use crate::disk::{Disk, DiskFile};
use crate::error::WriteError;
use crate::index::Contents;
use crate::mirror::{Mirror, read_all, recreate};
use crate::op::Op;
use crate::record::{Body, HEADER_BYTES, Header, Seal};
use crate::store::{Store, op_bound};
use base::{Entry, GroupId, HardState, Index, OrdMap, Term};
use bytes::Bytes;
use std::io;

/// The name of the side file.
pub const UNSYNCED_FILE: &str = "ahead";

/// The limit on buffered bytes. A write that exceeds it is synced, together with the buffer.
const BYTES_MAX: u64 = 4 << 20;

/// The operations that are buffered for the log's next batch.
#[derive(Debug, Default)]
pub struct UnsyncedWrites {
    groups: OrdMap<GroupId, PendingGroup>,
    /// An upper bound on the buffered operations' size in the log.
    bound: u64,
    /// The length of the valid part of the side file.
    end: u64,
    /// The encoding buffer for the side file.
    batch: Batch,
}

#[derive(Debug, Default)]
struct PendingGroup {
    entries: Vec<Entry>,
    state: Option<HardState>,
}

impl UnsyncedWrites {
    /// Whether nothing is buffered.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// An upper bound on the buffered operations' size in the log.
    pub fn bound(&self) -> u64 {
        self.bound
    }

    /// Removes and returns the buffered operations, for the log's next batch.
    pub fn take(&mut self) -> Vec<Op> {
        let mut ops = Vec::new();
        for (group, pending) in std::mem::take(&mut self.groups) {
            ops.push(Op::Append { group, entries: pending.entries });
            ops.extend(pending.state.map(|state| Op::HardState { group, state }));
        }
        (self.bound, self.end) = (0, 0);
        ops
    }

    fn add(&mut self, op: &Op) {
        match op {
            Op::Append { group, entries } => {
                self.groups.entry(*group).or_default().entries.extend_from_slice(entries);
            }
            Op::HardState { group, state } => {
                self.groups.entry(*group).or_default().state = Some(*state);
            }
            _ => {}
        }
    }
}

impl<D: Disk> Mirror<D> {
    /// The side file, recreated on first use after each start.
    fn unsynced_file(&mut self) -> io::Result<&D::File> {
        let file = match self.unsynced.take() {
            Some(file) => file,
            None => recreate(&self.disk, UNSYNCED_FILE)?,
        };
        Ok(self.unsynced.insert(file))
    }
}

impl<D: Disk> Store<D> {
    /// Buffers `ops` and appends them to the side file without a sync. Returns false if they must be synced
    /// instead: they aren't just entries and commit indexes, there is no space, or a disk has failed.
    pub(crate) fn write_unsynced<'o>(&mut self, ops: impl Iterator<Item = &'o Op> + Clone) -> bool {
        let bound = self.unsynced.bound + ops.clone().map(op_bound).sum::<u64>();
        // The buffered operations must fit the current segment, because a new segment starts with its own
        // batch.
        let fits = bound <= BYTES_MAX && self.has_room(bound + batch_bound(false));
        if self.failed.is_some() || !fits || !self.encode_unsynced(ops.clone()) {
            return false;
        }
        if !self.unsynced.batch.is_empty() {
            let (at, salt) = (self.current, self.options.salt);
            let next = Destination { segment: at.segment, salt, batch: at.batch + 1 };
            let (bytes, counted) = self.unsynced.batch.finish(next);
            let end = self.unsynced.end;
            let written = self
                .mirrors
                .each("writing unsynced entries", |mirror| mirror.unsynced_file()?.write_at(end, bytes));
            // The loss of a mirror must be durable before anything is acknowledged.
            if written.is_err() || self.mirrors.changed {
                return false;
            }
            self.unsynced.end += counted;
        }
        self.unsynced.bound = bound;
        ops.for_each(|op| self.unsynced.add(op));
        true
    }

    /// Encodes `ops` for the side file. Returns false unless each one appends at the end of its log or
    /// changes only a commit index.
    fn encode_unsynced<'o>(&mut self, ops: impl Iterator<Item = &'o Op>) -> bool {
        let mut ends: OrdMap<GroupId, (Index, Term)> = OrdMap::new();
        self.unsynced.batch.clear();
        for op in ops {
            match op {
                Op::Append { group, entries } => {
                    let Some(first) = entries.first() else { continue };
                    let end = ends.get(group).copied().or_else(|| self.last_with_unsynced(*group));
                    let Some((_, mut term)) = end.filter(|(last, _)| last.next() == first.index) else {
                        return false;
                    };
                    for extent in split_entries(entries) {
                        self.unsynced.batch.append(*group, term, extent);
                        let last = &extent[extent.len() - 1];
                        term = last.term;
                        ends.insert(*group, (last.index, term));
                    }
                }
                Op::HardState { group, state } => {
                    let known = self.contents.groups.get(group).map(|here| here.hard_state);
                    if known.is_none_or(|known| (known.term, known.vote) != (state.term, state.vote)) {
                        return false;
                    }
                }
                _ => return false,
            }
        }
        true
    }

    /// The last entry of a group's log, including buffered entries.
    fn last_with_unsynced(&self, group: GroupId) -> Option<(Index, Term)> {
        let pending = self.unsynced.groups.get(&group).and_then(|pending| pending.entries.last());
        let known = self.contents.groups.get(&group)?.last();
        Some(pending.map_or(known, |last| (last.index, last.term)))
    }

    /// Makes the buffered operations durable. Their space in the segment is already reserved.
    pub(crate) fn flush_unsynced(&mut self) -> Result<(), WriteError> {
        if self.unsynced.is_empty() {
            return Ok(());
        }
        let pending = self.unsynced.take();
        self.write_reserved(&pending)
    }

    /// Closes the store cleanly, making unsynced writes durable.
    pub fn finish(mut self) -> Result<(), WriteError> {
        self.flush_unsynced()?;
        self.confirm_last_batch();
        Ok(())
    }

    /// Reads the entries that the previous process left in the side file for the batch after `seal`.
    pub(crate) fn read_unsynced(&self, seal: Seal) -> Vec<Op> {
        let found = self.mirrors.good.iter().filter_map(|mirror| {
            let bytes = read_all(&mirror.disk.open(UNSYNCED_FILE).ok()?).ok()?;
            Some(entries_of(&self.contents, seal, &bytes.into()))
        });
        let longest = found.max_by_key(|groups| groups.values().map(Vec::len).sum::<usize>());
        let groups = longest.unwrap_or_default().into_iter().filter(|(_, entries)| !entries.is_empty());
        groups.map(|(group, entries)| Op::Append { group, entries }).collect()
    }
}

/// The entries of a side file that continue the log, up to the first record that is corrupt or belongs to
/// another batch.
pub(crate) fn entries_of(contents: &Contents, seal: Seal, bytes: &Bytes) -> OrdMap<GroupId, Vec<Entry>> {
    let mut found: OrdMap<GroupId, Vec<Entry>> = OrdMap::new();
    let mut offset = 0;
    while let Some(header) = bytes.get(offset..).and_then(Header::get) {
        let payload = offset + HEADER_BYTES..offset + HEADER_BYTES + header.payload_bytes as usize;
        let is_next = (header.segment, header.batch) == (seal.segment, seal.batch + 1);
        if !is_next || bytes.get(payload.clone()).is_none_or(|read| crate::crc32c(read) != header.payload_crc)
        {
            break;
        }
        let Ok(Body::Append(append)) = Body::decode(&header, bytes.slice(payload)) else { break };
        let group = contents.groups.get(&header.group).filter(|group| group.damaged.is_none());
        if let Some(group) = group {
            let entries = found.entry(header.group).or_default();
            let mut previous = append.previous_term;
            for entry in append.entries {
                let (last, term) = entries.last().map_or(group.last(), |last| (last.index, last.term));
                let follows = entry.index == last.next() && previous == term;
                previous = entry.term;
                if follows {
                    entries.push(entry);
                }
            }
        }
        offset += header.span() as usize;
    }
    found
}
