//! Watches on keys that don't exist (`docs/decisions/0055-watching-missing-keys.md`). `EXEC` compares the
//! revisions of watched keys, but a missing key has no revision. So a watch on a missing key gets a number,
//! which serves as the key's version until the key is created.
//!
//! The table of watches is replicated state. Losing a watch is always safe: it only aborts a transaction.

use crate::keyspace::Keyspace;
use crate::position::Position;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, Revision, UnixMillis};
use std::collections::BTreeMap;

/// A generation of watches ends when it has this many, which is as many as one client can have.
const GENERATION_MAX: usize = 100_000;

/// A generation also ends once it has `GENERATION_MIN` watches and is `GENERATION_MS` old. A shard is never
/// told that a watch has ended, so this rule keeps the table small when watches are rare.
const GENERATION_MIN: usize = 4096;
const GENERATION_MS: u64 = 60_000;

/// Keys that share a position share a watch.
type Watches = BTreeMap<(DatabaseId, Position), Watch>;

/// A shard's watches on missing keys, in two generations. When the young generation ends, it replaces the old
/// generation, whose watches are dropped.
#[derive(Clone, Debug, Default)]
pub struct AbsentKeys {
    young: Watches,
    old: Watches,
    young_since: UnixMillis,
    last_number: u64,
}

#[derive(Clone, Copy, Debug)]
struct Watch {
    number: u64,
    /// Whether a prepared transaction has created the key. The watch ends only if that transaction commits.
    is_created: bool,
}

impl Keyspace {
    /// The version that WATCH compares: the revision of a live key, the number of a missing key's watch, or
    /// else `Revision::NONE`.
    pub fn version(&self, database: DatabaseId, key: &[u8], now: UnixMillis) -> Revision {
        let position = self.placement.of(key);
        let entry = self.store(database).and_then(|index| self.stores[index].table.get(position, key));
        match entry.filter(|entry| entry.record.is_live(now)) {
            Some(entry) => entry.record.revision(),
            None => self
                .absent
                .get(database, position)
                .map_or(Revision::NONE, |it| Revision::of_absent(it.number)),
        }
    }

    /// Whether a key has a watch in the young generation. Such a watch lasts for another generation.
    pub fn has_recent_watch(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.absent.young.contains_key(&(database, self.placement.of(key)))
    }

    /// Begins or renews the watch on a missing key. Does nothing if the key exists.
    pub fn watch_absent(&mut self, database: DatabaseId, key: &[u8], now: UnixMillis) {
        if self.version(database, key, now).without_watch() == Revision::NONE
            && !self.has_recent_watch(database, key)
        {
            self.absent.insert(database, self.placement.of(key), now);
        }
    }

    /// Ends the watch on a key that was created in a workspace or a fork, even if the key was deleted again.
    pub fn record_creation(&mut self, database: DatabaseId, key: &[u8]) {
        self.absent.record_creation(database, self.placement.of(key), self.undo_scope.is_some());
    }

    /// The table of watches, to be stored in a snapshot's header.
    pub fn absent_keys(&self) -> &AbsentKeys {
        &self.absent
    }

    /// Replaces the table of watches with the table from a snapshot's header.
    pub fn set_absent_keys(&mut self, absent: AbsentKeys) {
        self.absent = absent;
    }

    /// Ends the watch on a key if a prepared transaction has created the key and now commits.
    #[inline]
    pub(crate) fn resolve_creation(&mut self, database: DatabaseId, key: &[u8], is_committed: bool) {
        if self.absent.is_empty() {
            return;
        }
        let position = self.placement.of(key);
        let watch = self.absent.get_mut(database, position);
        if watch.is_some_and(|watch| std::mem::take(&mut watch.is_created)) && is_committed {
            self.absent.remove(database, position);
        }
    }

    /// Copies the watch on `key`, if there is one, into a fork.
    pub(crate) fn fork_watch(&self, fork: &mut Self, database: DatabaseId, key: &[u8]) {
        let position = self.placement.of(key);
        fork.absent.young.extend(self.absent.get(database, position).map(|it| ((database, position), it)));
    }

    /// Ends the watch on `key` if the fork that is being joined has ended its copy of the watch.
    pub(crate) fn join_watch(&mut self, fork: &Self, database: DatabaseId, key: &[u8]) {
        if fork.absent.get(database, self.placement.of(key)).is_none() {
            self.record_creation(database, key);
        }
    }
}

impl AbsentKeys {
    /// Whether there has ever been a watch.
    pub fn was_used(&self) -> bool {
        self.last_number > 0
    }

    /// Ends the watch on a key that was just created. If the creation `is_undoable`, the watch is only
    /// marked, and ends when the transaction commits.
    #[inline]
    pub(crate) fn record_creation(&mut self, database: DatabaseId, position: Position, is_undoable: bool) {
        if self.is_empty() {
            return;
        }
        if !is_undoable {
            self.remove(database, position);
        } else if let Some(watch) = self.get_mut(database, position) {
            watch.is_created = true;
        }
    }

    /// Moves the watches from slot `at` on into a new table.
    pub(crate) fn split_off(&mut self, at: u16) -> Self {
        let [young, old] = [&mut self.young, &mut self.old]
            .map(|watches| watches.extract_if(.., |(_, position), _| position.slot() >= at).collect());
        Self { young, old, ..*self }
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.young.is_empty() && self.old.is_empty()
    }

    fn get(&self, database: DatabaseId, position: Position) -> Option<Watch> {
        self.young.get(&(database, position)).or_else(|| self.old.get(&(database, position))).copied()
    }

    fn get_mut(&mut self, database: DatabaseId, position: Position) -> Option<&mut Watch> {
        self.young.get_mut(&(database, position)).or_else(|| self.old.get_mut(&(database, position)))
    }

    fn remove(&mut self, database: DatabaseId, position: Position) -> Option<Watch> {
        self.young.remove(&(database, position)).or_else(|| self.old.remove(&(database, position)))
    }

    fn insert(&mut self, database: DatabaseId, position: Position, now: UnixMillis) {
        let watch = self.remove(database, position).unwrap_or_else(|| {
            self.last_number += 1;
            Watch { number: self.last_number, is_created: false }
        });
        let is_aged = self.young_since.until(now) >= GENERATION_MS;
        if self.young.len() >= if is_aged { GENERATION_MIN } else { GENERATION_MAX } {
            (self.old, self.young_since) = (std::mem::take(&mut self.young), now);
        }
        self.young.insert((database, position), watch);
    }
}

impl Encode for AbsentKeys {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.last_number);
        to.u64(self.young_since.0);
        for watches in [&self.young, &self.old] {
            to.u32(watches.len() as u32);
            for ((database, position), watch) in watches {
                [database.0, position.bits(), watch.number].into_iter().for_each(|it| to.u64(it));
                to.bool(watch.is_created);
            }
        }
    }
}

impl Decode for AbsentKeys {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut all =
            Self { last_number: from.u64()?, young_since: UnixMillis(from.u64()?), ..Self::default() };
        if !Revision::of_absent(all.last_number).is_of_absent() {
            return Err(DecodeError::Invalid("the number of a watch"));
        }
        for watches in [&mut all.young, &mut all.old] {
            for _ in 0..from.u32()? {
                let key = (DatabaseId(from.u64()?), Position::of_bits(from.u64()?));
                watches.insert(key, Watch { number: from.u64()?, is_created: from.bool()? });
            }
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::{GENERATION_MAX, GENERATION_MIN, GENERATION_MS};
    use crate::Keyspace;
    use base::database::{Database, Expiry};
    use base::{DatabaseId, Revision, UnixMillis};

    const ONE: DatabaseId = DatabaseId(1);
    const NOW: UnixMillis = UnixMillis(0);

    fn watching() -> (Keyspace, Revision) {
        let mut keyspace = Keyspace::new([1, 2]);
        keyspace.set_revision(Revision(1));
        keyspace.watch_absent(ONE, b"k", NOW);
        let version = keyspace.version(ONE, b"k", NOW);
        assert!(version.is_of_absent());
        (keyspace, version)
    }

    fn create_and_delete(keyspace: &mut Keyspace) {
        let database: &mut dyn Database = &mut keyspace.database(ONE, NOW);
        database.put_string(b"k", b"v", Expiry::Clear);
        database.remove(b"k");
    }

    #[test]
    fn only_a_committed_creation_ends_a_watch() {
        for (is_forked, commits) in [(false, false), (false, true), (true, false), (true, true)] {
            let ((mut keyspace, seen), key) = (watching(), [(ONE, &b"k"[..])]);
            let mut fork = keyspace.fork(key, Revision(1));
            assert_eq!(fork.version(ONE, b"k", NOW), seen);
            keyspace.begin_undoable(key);
            create_and_delete(if is_forked { &mut fork } else { &mut keyspace });
            keyspace.join(fork, key);
            let undo = keyspace.end_undoable();
            _ = if commits { keyspace.commit(undo) } else { keyspace.rollback(undo) };
            keyspace.watch_absent(ONE, b"k", NOW);
            assert_eq!(keyspace.version(ONE, b"k", NOW) != seen, commits);
        }
    }

    #[test]
    fn a_watch_lasts_for_one_generation_and_at_most_two() {
        for (size, step_ms) in [(GENERATION_MAX, 0), (GENERATION_MIN, GENERATION_MS)] {
            let (mut keyspace, seen) = watching();
            for number in 1..=2 * size {
                assert_eq!(keyspace.version(ONE, b"k", NOW), seen);
                keyspace.watch_absent(ONE, &number.to_le_bytes(), UnixMillis(number as u64 * step_ms));
            }
            assert_eq!(keyspace.version(ONE, b"k", NOW), Revision::NONE);
            assert_eq!(keyspace.absent.young.len() + keyspace.absent.old.len(), size + 1);
        }
    }
}
