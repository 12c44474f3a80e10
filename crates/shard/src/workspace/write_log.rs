//! The mutations that the commands of a workspace have made, and the sub-transactions that carry them to the
//! shards.

use base::{OrdMap, OrdSet};
use std::ops::Range;

use super::write_set::Action;
use crate::op::{ListingCheck, Receipt, RequestId, Transaction, Watched, WriteSet};
use crate::workspace::OwnedInvocation;
use crate::workspace::write_set::Mutation;
use base::{DatabaseId, GroupId, MappingEpoch, Revision, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;

/// The log is compacted whenever it has doubled, plus this many bytes, since the last compaction.
const COMPACTION_BYTES_MIN: usize = 32 << 10;

/// The encoded mutations for all shards, in order. Compaction drops a mutation whose key is later overwritten
/// or deleted, so that the shards log the final values and not every intermediate value.
#[derive(Debug)]
pub(super) struct WriteLog {
    bytes: Vec<u8>,
    /// The shard of each mutation, and the mutation's end in `bytes`. A dropped mutation has length zero.
    ends: Vec<(GroupId, usize)>,
    /// The last flush of each database, with its position in `ends`. A flush has length zero there.
    flushes: OrdMap<DatabaseId, (usize, OwnedInvocation)>,
    /// The commands that their shards replay. They are the first elements of `ends`, with length zero.
    replayed: Vec<(GroupId, OwnedInvocation)>,
    /// The number of leading mutations that compaction never drops.
    kept: usize,
    /// The size of `bytes` at which to compact next.
    compaction_bytes: usize,
    /// The size of the dropped mutations.
    dropped_bytes: usize,
    /// The size of a value that was too large even to be serialized.
    pub(super) oversized_bytes: usize,
    /// The size beyond which the transaction fails anyway, so that further mutations aren't stored.
    bytes_max: usize,
}

impl WriteLog {
    pub(super) fn new(compacts: bool, bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            ends: Vec::new(),
            flushes: OrdMap::new(),
            replayed: Vec::new(),
            kept: 0,
            compaction_bytes: if compacts { COMPACTION_BYTES_MIN } else { usize::MAX },
            dropped_bytes: 0,
            oversized_bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn push(&mut self, group: GroupId, mutation: &Mutation<'_>) {
        // One command can repeat a long name in any number of mutations.
        if self.bytes.len() > self.bytes_max {
            self.oversized_bytes = self.oversized_bytes.max(self.bytes.len());
            return;
        }
        mutation.encode(&mut self.bytes);
        self.ends.push((group, self.bytes.len()));
        if self.bytes.len() >= self.compaction_bytes && mutation.overwrites() {
            self.compact();
            self.compaction_bytes = 2 * self.bytes.len() + COMPACTION_BYTES_MIN;
        }
    }

    /// Records a flush. It counts as one mutation, and replaces the earlier mutations of its database.
    pub(super) fn push_flush(&mut self, command: OwnedInvocation) {
        self.flushes.insert(command.database, (self.ends.len(), command));
        self.ends.push((GroupId::META, self.bytes.len()));
    }

    /// Replaces all mutations by a command that `group` replays. The command counts as one mutation.
    pub(super) fn replace_by_command(&mut self, group: GroupId, command: OwnedInvocation) {
        self.truncate(self.replayed.len());
        self.replayed.push((group, command));
        self.ends.push((group, 0));
    }

    /// The commands that their shards replay before they apply the mutations.
    pub(super) fn replayed(&self) -> &[(GroupId, OwnedInvocation)] {
        &self.replayed
    }

    /// Whether a database has been flushed.
    #[inline]
    pub(super) fn has_flushed(&self, database: DatabaseId) -> bool {
        self.flushes.contains_key(&database)
    }

    /// The flush command of each flushed database.
    pub(super) fn flushes(&self) -> impl Iterator<Item = &OwnedInvocation> {
        self.flushes.values().map(|(_, command)| command)
    }

    /// Whether a later flush deletes what the `nth` mutation writes.
    fn is_undone_by_flush(&self, nth: usize, mut encoded: &[u8]) -> bool {
        let is_flushed_later = |database| self.flushes.get(&database).is_some_and(|(at, _)| *at > nth);
        !self.flushes.is_empty()
            && Mutation::decode(&mut encoded)
                .is_ok_and(|mutation| mutation.written_keys().any(|(database, _)| is_flushed_later(database)))
    }

    /// Makes sure that [`WriteLog::truncate`] can go back to this point.
    pub(super) fn keep(&mut self) {
        self.kept = self.ends.len();
    }

    fn compact(&mut self) {
        let mut is_dropped = vec![false; self.ends.len() - self.kept];
        let mut overwritten = OrdSet::new();
        for (nth, is_dropped) in is_dropped.iter_mut().enumerate().rev() {
            let Ok(mutation) = Mutation::decode(&mut &self.bytes[self.range_of(self.kept + nth)]) else {
                continue;
            };
            let key = (mutation.database, mutation.key);
            match mutation.action {
                // Each write to an available database takes part in merges.
                _ if is_available(mutation.database) => {}
                Action::Notify { .. } => {}
                // A rename or a copy reads its source key, so the earlier mutations of that key must stay.
                Action::Rename { .. } | Action::Copy { .. } => _ = overwritten.remove(&key),
                _ if mutation.overwrites() => *is_dropped = !overwritten.insert(key),
                _ => *is_dropped = overwritten.contains(&key),
            }
        }
        let mut from = self.range_of(self.kept).start;
        let mut to = from;
        for ((_, end), is_dropped) in self.ends[self.kept..].iter_mut().zip(is_dropped) {
            if !is_dropped {
                self.bytes.copy_within(from..*end, to);
                to += *end - from;
            }
            from = std::mem::replace(end, to);
        }
        self.dropped_bytes += from - to;
        self.bytes.truncate(to);
    }

    fn range_of(&self, nth: usize) -> Range<usize> {
        nth.checked_sub(1).map_or(0, |before| self.ends[before].1)..self.ends[nth].1
    }

    /// The size of all mutations, including the dropped mutations.
    pub(super) fn produced_bytes(&self) -> usize {
        self.bytes.len() + self.dropped_bytes
    }

    /// The number of mutations, including the dropped mutations.
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// The size of the mutations that haven't been dropped, or `oversized_bytes` if that is larger.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len().max(self.oversized_bytes)
    }

    /// The size of the mutations that haven't been dropped.
    pub(super) fn stored_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Keeps only the first `count` mutations.
    pub(super) fn truncate(&mut self, count: usize) {
        self.ends.truncate(count);
        self.replayed.truncate(count);
        self.flushes.retain(|_, (at, _)| *at < count);
        self.kept = self.kept.min(count);
        self.bytes.truncate(self.ends.last().map_or(0, |(_, end)| *end));
        self.oversized_bytes = 0;
    }

    /// Each encoded mutation that the shards must apply, with its shard.
    pub(super) fn iter(&self) -> impl Iterator<Item = (GroupId, &[u8])> {
        let starts = std::iter::once(0).chain(self.ends.iter().map(|(_, end)| *end));
        let all = starts.zip(&self.ends).map(|(start, (group, end))| (*group, &self.bytes[start..*end]));
        all.enumerate()
            .filter(|(nth, (_, mutation))| !mutation.is_empty() && !self.is_undone_by_flush(*nth, mutation))
            .map(|(_, needed)| needed)
    }
}

/// One shard's part of an optimistic transaction.
#[derive(Clone, Debug, Default)]
pub struct SubTransaction {
    /// The read set to validate: database, key and version.
    pub watched: Vec<(DatabaseId, Bytes, Revision)>,
    /// The KEYS, SCAN and DBSIZE commands to validate, each with its time and the digest of its result.
    pub listings: Vec<(OwnedInvocation, UnixMillis, u64)>,
    /// The earliest expiry time of the hash fields that the transaction has read on this shard.
    pub deadline: Option<UnixMillis>,
    /// The forwarded requests that the transaction executes, each with its results.
    pub receipts: Vec<(RequestId, Bytes)>,
    /// The encoded checkpoint, if the transaction is a page of a job on this shard.
    pub checkpoint: Option<Bytes>,
    /// The commands that run before the write set is applied: flushes, replayed commands, or the commands
    /// that a job's page has deferred. The keys of a deferred command aren't in the read set or the write
    /// set.
    pub(super) commands: Vec<OwnedInvocation>,
    /// Whether one of the commands is rejected when memory is full (`DENYOOM`).
    pub(super) grows: bool,
    count: u64,
    mutations: Vec<u8>,
}

impl SubTransaction {
    /// A sub-transaction that only logs an encoded checkpoint.
    pub fn of_checkpoint(checkpoint: Bytes) -> Self {
        Self { checkpoint: Some(checkpoint), ..Self::default() }
    }

    /// Makes room for mutations of this size in all.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.mutations.reserve_exact(bytes.saturating_sub(self.mutations.len()));
    }

    /// Appends an encoded mutation.
    pub(super) fn push(&mut self, mutation: &[u8]) {
        self.count += 1;
        self.mutations.extend_from_slice(mutation);
    }

    /// The encoded size of the write set.
    pub fn write_bytes(&self) -> usize {
        self.mutations.len()
    }

    /// The transaction to log.
    pub fn transaction(&self) -> Transaction<'_> {
        let watched = self.watched.iter();
        let watched =
            watched.map(|(database, key, version)| Watched { database: *database, key, version: *version });
        let listings = self.listings.iter().map(|(command, time, digest)| ListingCheck {
            command: command.invocation(),
            time: *time,
            digest: *digest,
        });
        Transaction {
            is_pipeline: false,
            watched: watched.collect(),
            listings: listings.collect(),
            receipts: self.receipts.iter().map(|(id, results)| Receipt { id: *id, results }).collect(),
            commands: self.commands.iter().map(OwnedInvocation::invocation).collect(),
            deadline: self.deadline,
            last_slot: None,
            epoch: MappingEpoch::FIRST,
            checkpoint: self.checkpoint.as_deref(),
            write_set: self.write_set(),
            flush_marks: Vec::new(),
        }
    }

    pub(super) fn write_set(&self) -> Option<WriteSet<'_>> {
        (self.count > 0).then(|| WriteSet::new(self.grows, self.count, &self.mutations))
    }

    /// Whether any mutation sets an expiry time.
    pub fn sets_expiry(&self) -> bool {
        self.write_set().is_some_and(|write_set| write_set.mutations().any(|mutation| mutation.sets_expiry()))
    }
}
