//! The mutations that the commands of a workspace have made, and the sub-transactions that carry them to the
//! shards.

use crate::op::{ListingCheck, Receipt, RequestId, Transaction, Watched, WriteSet};
use crate::workspace::OwnedInvocation;
use crate::workspace::write_set::Mutation;
use base::{DatabaseId, GroupId, UnixMillis};
use bytes::Bytes;

/// The encoded mutations of all shards, in order.
#[derive(Debug, Default)]
pub(super) struct WriteLog {
    bytes: Vec<u8>,
    /// The shard of each mutation, and where it ends in `bytes`.
    ends: Vec<(GroupId, usize)>,
    /// The size of a value that was too large even to be serialized.
    pub(super) oversized_bytes: usize,
}

impl WriteLog {
    pub(super) fn push(&mut self, group: GroupId, mutation: &Mutation<'_>) {
        mutation.encode(&mut self.bytes);
        self.ends.push((group, self.bytes.len()));
    }

    /// The number of mutations.
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Their total size.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len().max(self.oversized_bytes)
    }

    /// Keeps only the first `count` mutations.
    pub(super) fn truncate(&mut self, count: usize) {
        self.ends.truncate(count);
        self.bytes.truncate(self.ends.last().map_or(0, |(_, end)| *end));
        self.oversized_bytes = 0;
    }

    /// Each encoded mutation, with its shard.
    pub(super) fn iter(&self) -> impl Iterator<Item = (GroupId, &[u8])> {
        let starts = std::iter::once(0).chain(self.ends.iter().map(|(_, end)| *end));
        starts.zip(&self.ends).map(|(start, (group, end))| (*group, &self.bytes[start..*end]))
    }
}

/// One shard's part of an optimistic transaction.
#[derive(Clone, Debug, Default)]
pub struct SubTransaction {
    /// The read set to validate: database, key and version.
    pub watched: Vec<(DatabaseId, Bytes, u64)>,
    /// The KEYS, SCAN and DBSIZE commands to validate, each with its time and the digest of its result.
    pub listings: Vec<(OwnedInvocation, UnixMillis, u64)>,
    /// The forwarded requests that the transaction executes, each with its results.
    pub receipts: Vec<(RequestId, Bytes)>,
    /// The encoded checkpoint, if it is a job's page on this shard.
    pub checkpoint: Option<Bytes>,
    /// The commands that such a page has deferred. Their keys aren't in the read set or the write set.
    pub(super) commands: Vec<OwnedInvocation>,
    /// Whether one of the commands is rejected when memory is full (`DENYOOM`).
    pub(super) grows: bool,
    count: u64,
    mutations: Vec<u8>,
}

impl SubTransaction {
    /// One that only logs an encoded checkpoint.
    pub fn of_checkpoint(checkpoint: Bytes) -> Self {
        Self { checkpoint: Some(checkpoint), ..Self::default() }
    }

    /// Appends an encoded mutation.
    pub(super) fn push(&mut self, mutation: &[u8]) {
        self.count += 1;
        self.mutations.extend_from_slice(mutation);
    }

    /// The size of its write set.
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
            watched: watched.collect(),
            listings: listings.collect(),
            receipts: self.receipts.iter().map(|(id, results)| Receipt { id: *id, results }).collect(),
            commands: self.commands.iter().map(OwnedInvocation::invocation).collect(),
            last_slot: None,
            checkpoint: self.checkpoint.as_deref(),
            write_set: self.write_set(),
        }
    }

    pub(super) fn write_set(&self) -> Option<WriteSet<'_>> {
        (self.count > 0).then(|| WriteSet::new(self.grows, self.count, &self.mutations))
    }

    /// Whether it sets an expiry time.
    pub fn sets_expiry(&self) -> bool {
        self.write_set().is_some_and(|write_set| write_set.mutations().any(|mutation| mutation.sets_expiry()))
    }
}
