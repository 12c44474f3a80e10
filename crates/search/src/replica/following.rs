//! Keeps a replica's indexes up to date with the writes to its keyspace, within the node's memory.
//!
//! A write is already in the log when the indexes see it, so they can't refuse it. Yet a write's index
//! entries may take far more memory than the write, and any number of indexes may cover its key. So the
//! indexes measure their memory after each key, and give way in two steps:
//!
//! 1. Without room, an index only lists the changed key, and leaves the key's entries to its backlog.
//! 2. If the listed keys use up a further margin, the newest indexes are emptied. They are built again, like
//!    new indexes, when the node has room.

use super::Indexes;
use crate::index::backlog::Allowance;
use base::DatabaseId;
use keyspace::{Keyspace, Touched};

/// The memory that a node has left for its indexes, as limits on growth. A limit is negative if the node is
/// already beyond it.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// The growth after which changes wait in the backlogs.
    pub entries_bytes: i64,
    /// The growth after which the newest indexes are emptied.
    pub documents_bytes: i64,
    /// The largest backlog that one search has the memory to index in its fork.
    pub forked_backlog_bytes: usize,
}

/// The sizes of a replica's keyspace and indexes together, at which the indexes give way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceiling {
    /// Beyond this size, changes wait in the backlogs.
    entries_bytes: u64,
    /// Beyond this size, a change that needs memory empties the newest indexes.
    documents_bytes: u64,
}

impl Indexes {
    /// Limits the growth of the keyspace and the indexes together, from their present size on.
    pub fn limit_growth(&mut self, keyspace: &Keyspace, room: Room) {
        self.locals.iter_mut().for_each(|local| local.limit_forked_backlog(room.forked_backlog_bytes));
        let bytes = self.bytes_with(keyspace);
        self.ceiling = Some(Ceiling {
            entries_bytes: bytes.saturating_add_signed(room.entries_bytes),
            documents_bytes: bytes.saturating_add_signed(room.documents_bytes),
        });
    }

    /// Indexes the keys that have changed since the last call.
    #[inline]
    pub fn follow(&mut self, keyspace: &mut Keyspace) {
        let changes = keyspace.take_touched();
        if !changes.is_empty() {
            self.follow_changes(keyspace, changes);
        }
    }

    /// Whether the node has memory for further entries.
    pub(super) fn has_room(&self, keyspace: &Keyspace) -> bool {
        !self.is_paused && self.ceiling.is_none_or(|it| self.bytes_with(keyspace) <= it.entries_bytes)
    }

    fn bytes_with(&self, keyspace: &Keyspace) -> u64 {
        keyspace.memory_bytes() + self.memory_bytes(None)
    }

    fn follow_changes(&mut self, keyspace: &Keyspace, mut changes: Vec<(DatabaseId, Touched)>) {
        changes.dedup();
        let allowance = &mut Allowance::for_entry(self.inline_bytes_max);
        // An index that a flush discards stays in this sum, because another thread frees it later.
        let mut bytes = self.ceiling.map_or(0, |_| self.bytes_with(keyspace));
        for (database, change) in changes {
            for at in 0..self.locals.len() {
                let (local, definition) = (&mut self.locals[at], &self.definitions[at]);
                match &change {
                    _ if local.database != database => {}
                    Touched::Key(key) if !local.is_held && definition.schema.covers(key) => {
                        self.follow_key(at, keyspace, key, allowance, &mut bytes)
                    }
                    Touched::Key(_) => {}
                    Touched::Flushed | Touched::Restored => {
                        self.discarded.push(local.reset(keyspace));
                        if change == Touched::Flushed {
                            local.skip_build();
                        }
                    }
                }
            }
        }
    }

    /// Updates a key in the index at position `at`. Under a ceiling, `bytes` is the replica's present size.
    fn follow_key(
        &mut self,
        at: usize,
        keyspace: &Keyspace,
        key: &[u8],
        allowance: &mut Allowance,
        bytes: &mut u64,
    ) {
        let local = &mut self.locals[at];
        let Some(ceiling) = self.ceiling else { return local.follow_key(keyspace, key, allowance) };
        let before = local.memory_bytes();
        // A deletion never waits for memory, since removing a key's entries frees memory.
        let lacks_room = self.is_paused || *bytes > ceiling.entries_bytes;
        if lacks_room && keyspace.share_stored(local.database, key).is_some() {
            local.follow_key(keyspace, key, &mut Allowance::for_slice(0));
        } else {
            local.follow_key(keyspace, key, allowance);
        }
        let after = local.memory_bytes();
        *bytes = (*bytes + after).saturating_sub(before);
        if after > before && *bytes > ceiling.documents_bytes {
            *bytes = bytes.saturating_sub(self.empty_newest(keyspace, *bytes - ceiling.documents_bytes));
        }
    }

    /// Empties the newest indexes until `needed_bytes` are freed, and returns the bytes freed. The indexes
    /// are freed on this thread, because the next write may need their memory.
    fn empty_newest(&mut self, keyspace: &Keyspace, needed_bytes: u64) -> u64 {
        let mut freed_bytes = 0;
        for local in self.locals.iter_mut().rev() {
            if freed_bytes < needed_bytes && !local.is_held && keyspace.len(local.database) > 0 {
                base::mark!("index_emptied_for_memory");
                freed_bytes += local.memory_bytes();
                local.reset(keyspace);
                local.is_held = true;
            }
        }
        freed_bytes
    }
}
