//! Undo logs, for the writes that a cross-shard transaction makes before its outcome is known. Writes are
//! made in place, between `begin_undoable` and `end_undoable`, and are later committed or rolled back. Saving
//! the old values is cheap: collections and long strings are copy-on-write, and a flushed database is moved
//! aside whole. Events and the journal's records are held back until commit.
//!
//! The caller must keep all other readers and writers away from these keys until commit or rollback.

use crate::changed::ChangedKeys;
use crate::journal::Journal;
use crate::keyspace::{Event, Keyspace};
use crate::mutators::Store;
use crate::rdb::{self, Value};
use crate::record::{Record, RecordMeta};
use crate::touched::Touched;
use crate::types::Collection;
use crate::types::Typed;
use crate::types::strings::{CONTIGUOUS_BYTES_MAX, LongString};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::{EventClass, EventClasses, Kind};
use base::{DatabaseId, Revision, UnixMillis};
use bytes::Bytes;
use std::borrow::Cow;

/// `UndoLog::may_restore` doesn't search an undo log with more keys than this.
const SEARCHED_KEYS_MAX: usize = 1024;

/// The old values that uncommitted writes replaced, and the events to emit on commit.
#[derive(Debug, Default)]
pub struct UndoLog {
    keys: Vec<UndoEntry>,
    /// The old state of flushed databases, in the order of the flushes.
    pub(crate) flushed: Vec<Store>,
    events: Vec<Event>,
    /// The journal's records of the writes, if the journal was on. Snapshots don't store these records.
    journal: Option<Box<Journal>>,
}

/// The old value of one key.
#[derive(Debug)]
struct UndoEntry {
    database: DatabaseId,
    key: Box<[u8]>,
    value: Option<OldValue>,
}

#[derive(Debug)]
enum OldValue {
    InMemory(Record, Option<Collection>),
    /// An old value that was loaded from a snapshot. It stays a dump until a rollback needs it.
    Serialized {
        revision: Revision,
        expires_at: Option<UnixMillis>,
        dump: Bytes,
    },
}

impl OldValue {
    fn revision(&self) -> Revision {
        match self {
            OldValue::InMemory(record, _) => record.revision(),
            OldValue::Serialized { revision, .. } => *revision,
        }
    }
}

/// The state between `begin_undoable` and `end_undoable`.
#[derive(Debug)]
pub(crate) struct UndoScope {
    undo: UndoLog,
    /// The keyspace's own events, changed keys and journal, restored at the end.
    listening: EventClasses,
    events: Vec<Event>,
    changed: ChangedKeys,
    journal: Journal,
}

impl UndoLog {
    /// Whether there is nothing to undo.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.flushed.is_empty()
    }

    /// The keys that may have changed.
    pub fn keys(&self) -> impl Iterator<Item = (DatabaseId, &[u8])> {
        self.keys.iter().map(|entry| (entry.database, &entry.key[..]))
    }

    /// Whether a rollback may give a key another value under the same revision. That happens if one log entry
    /// has written both values. The answer is also true for an undo log that has a flush or is too long to
    /// search.
    pub fn may_restore(&self, database: DatabaseId, key: &[u8], revision: Revision) -> bool {
        let restores = |entry: &UndoEntry| {
            entry.database == database
                && *entry.key == *key
                && entry.value.as_ref().is_some_and(|old| old.revision() == revision)
        };
        !self.flushed.is_empty() || self.keys.len() > SEARCHED_KEYS_MAX || self.keys.iter().any(restores)
    }

    /// The databases that were flushed.
    pub fn flushed(&self) -> impl Iterator<Item = DatabaseId> {
        self.flushed.iter().map(|store| store.id)
    }

    /// The undo log's approximate size in a snapshot. `None` if the log contains a flushed database, which a
    /// snapshot can't hold.
    pub fn snapshot_bytes(&self) -> Option<u64> {
        let bytes = |entry: &UndoEntry| match &entry.value {
            None => 0,
            Some(OldValue::InMemory(record, collection)) => {
                record.cost() + collection.as_ref().map_or(0, Collection::cost)
            }
            Some(OldValue::Serialized { dump, .. }) => dump.len() as u64,
        };
        self.flushed.is_empty().then(|| self.keys.iter().map(bytes).sum())
    }
}

impl Keyspace {
    /// Makes the following writes to these keys, and flushes, undoable until `Keyspace::end_undoable`.
    pub fn begin_undoable<'a>(&mut self, keys: impl IntoIterator<Item = (DatabaseId, &'a [u8])>) {
        base::invariant!("undo scopes aren't nested", self.undo_scope.is_none());
        let keys = keys.into_iter().map(|(database, key)| self.undo_entry(database, key)).collect();
        let journal = self.take_journal();
        self.undo_scope = Some(Box::new(UndoScope {
            undo: UndoLog { keys, ..UndoLog::default() },
            listening: std::mem::replace(&mut self.listening, EventClasses::EVERY),
            events: std::mem::take(&mut self.events),
            changed: std::mem::take(&mut self.changed),
            journal,
        }));
    }

    /// Ends the undoable writes, and returns their undo log.
    pub fn end_undoable(&mut self) -> UndoLog {
        let scope = self.undo_scope.take().map(|scope| *scope);
        base::invariant!("an undo scope was begun", scope.is_some());
        let Some(UndoScope { mut undo, listening, events, changed, journal }) = scope else {
            return UndoLog::default();
        };
        (self.listening, self.changed) = (listening, changed);
        undo.events = std::mem::replace(&mut self.events, events);
        undo.journal = self.journal.as_deref_mut().map(|own| Box::new(std::mem::replace(own, journal)));
        undo
    }

    /// Commits undoable writes and emits their events. Returns the keys that may have changed.
    pub fn commit(&mut self, undo: UndoLog) -> Vec<(DatabaseId, Box<[u8]>)> {
        let mut changed = Vec::new();
        let written = undo.keys.first().map(|entry| entry.database).or(undo.flushed().next());
        if let Some(database) = written {
            self.adopt_journal(database, undo.journal);
        }
        for entry in undo.keys {
            self.resolve_creation(entry.database, &entry.key, true);
            let exists = |index: usize| {
                self.stores[index].table.get(self.placement.of(&entry.key), &entry.key).is_some()
            };
            // Revisions can't show a change, because two writes of one log entry have the same revision.
            // Reporting an unchanged key is harmless.
            if entry.value.is_some() || self.store(entry.database).is_some_and(exists) {
                self.changed.record(&entry.key);
                changed.push((entry.database, entry.key));
            }
            if let Some(OldValue::InMemory(_, Some(collection))) = entry.value {
                collection.release(&mut self.lazy_free);
            }
        }
        for mut store in undo.flushed {
            self.changed.record_all();
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.tables_aside -= 1;
                store.table = snapshot.preserve_table(store.id, store.table).unwrap_or_default();
            }
            self.free_store(store);
        }
        let listening = self.listening;
        self.events.extend(undo.events.into_iter().filter(|event| listening.has(event.class)));
        changed
    }

    /// Rolls undoable writes back. Returns the keys that were restored.
    pub fn rollback(&mut self, undo: UndoLog) -> Vec<(DatabaseId, Box<[u8]>)> {
        let mut changed = Vec::new();
        for store in undo.flushed.into_iter().rev() {
            self.snapshot.iter_mut().for_each(|snapshot| snapshot.tables_aside -= 1);
            self.touched.record_all(store.id, Touched::Restored);
            let index = self.store_or_new(store.id);
            let filled = std::mem::replace(&mut self.stores[index], store);
            self.stores[index].resume_tracking();
            self.free_store(filled);
        }
        for UndoEntry { database, key, value } in undo.keys.into_iter().rev() {
            let value = value.and_then(|old| self.decode_old_value(&key, old));
            self.put_stored(database, &key, value);
            self.resolve_creation(database, &key, false);
            changed.push((database, key));
        }
        changed
    }

    /// Whether the uncommitted writes created or deleted a key of this database, or changed a key's deadline
    /// or type. If so, commands that read the whole database must wait.
    pub fn has_changed_key_set(&self, undo: &UndoLog, database: DatabaseId) -> bool {
        let store = self.store(database).map(|index| &self.stores[index]);
        undo.flushed.iter().any(|flushed| flushed.id == database)
            || undo.keys.iter().filter(|entry| entry.database == database).any(|entry| {
                let position = self.placement.of(&entry.key);
                let current = store.and_then(|store| store.table.get(position, &entry.key));
                match (&entry.value, current) {
                    (None, None) => false,
                    (Some(OldValue::InMemory(was, _)), Some(current)) => {
                        was.kind() != current.record.kind() || was.deadline() != current.record.deadline()
                    }
                    _ => true,
                }
            })
    }

    /// Whether the running snapshot must wait for the outcome of an undoable flush before its next chunk.
    pub fn is_snapshot_paused(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.tables_aside > 0)
    }

    /// Flushes a database by moving its state to the undo log. A running snapshot is paused, because it may
    /// still need the table.
    pub(crate) fn flush_undoable(&mut self, store: usize) {
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.tables_aside += 1);
        let id = self.stores[store].id;
        let full = std::mem::replace(&mut self.stores[store], Store::new(id, self.cache.is_some()));
        if let Some(scope) = &mut self.undo_scope {
            scope.undo.flushed.push(full);
        }
    }

    fn free_store(&mut self, store: Store) {
        self.lazy_free.push_deadlines(store.deadlines);
        self.lazy_free.push_deadlines(store.field_deadlines);
        self.lazy_free.push_table(store.table);
    }

    fn undo_entry(&self, database: DatabaseId, key: &[u8]) -> UndoEntry {
        base::invariant!("an undo log holds no cold value", !self.is_cold(database, key));
        let value = self.clone_stored(database, key);
        let value = value.map(|(record, collection)| OldValue::InMemory(record, collection));
        UndoEntry { database, key: Box::from(key), value }
    }

    fn decode_old_value(&self, key: &[u8], old: OldValue) -> Option<(Record, Option<Collection>)> {
        let (revision, expires_at, dump) = match old {
            OldValue::InMemory(record, collection) => return Some((record, collection)),
            OldValue::Serialized { revision, expires_at, dump } => (revision, expires_at, dump),
        };
        let value = rdb::read_dump(&dump).ok()?;
        let meta = |kind| RecordMeta {
            kind,
            expires_at,
            revision,
            access: 0,
            frequency: crate::usage::FREQUENCY_INITIAL,
        };
        let collection = match value {
            Value::String(value) if value.len() <= CONTIGUOUS_BYTES_MAX => {
                return Some((Record::new(meta(Kind::String), key, &value, &[]), None));
            }
            Value::String(value) => LongString::of_bytes(&value).into_collection(),
            value => Collection::of_value(value, self.placement.members())?,
        };
        let record = Record::of_reference(meta(collection.kind()), key, 0, collection.field_expiry());
        Some((record, Some(collection)))
    }
}

/// The form in which snapshots store an undo log: `docs/formats/transactions.md`.
impl Encode for UndoLog {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.keys.len() as u32);
        for entry in &self.keys {
            to.u64(entry.database.0);
            to.bytes(&entry.key);
            to.bool(entry.value.is_some());
            let (revision, expires_at, dump) = match &entry.value {
                None => continue,
                Some(OldValue::InMemory(record, collection)) => {
                    let dump = match collection {
                        None => rdb::dump_string(record.value()),
                        Some(collection) => collection.dump(),
                    };
                    (record.revision(), record.expires_at(), Bytes::from(dump))
                }
                Some(OldValue::Serialized { revision, expires_at, dump }) => {
                    (*revision, *expires_at, dump.clone())
                }
            };
            to.u64(revision.0);
            to.bool(expires_at.is_some());
            to.u64(expires_at.unwrap_or_default().0);
            to.bytes(&dump);
        }
        // Flushed databases never occur in a snapshot, but are encoded when replicas are compared.
        to.u32(self.flushed.len() as u32);
        for store in &self.flushed {
            to.u64(store.id.0);
            to.u64(store.table.len());
        }
        to.u32(self.events.len() as u32);
        for event in &self.events {
            to.u64(event.database.0);
            to.u32(event.class as u32);
            to.str(&event.event);
            to.bytes(&event.key);
            if event.class == EventClass::Fields {
                to.u32(event.fields.len() as u32);
                event.fields.iter().for_each(|field| to.bytes(field));
            }
        }
    }
}

impl Decode for UndoLog {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut undo = UndoLog::default();
        for _ in 0..from.u32()? {
            let database = DatabaseId(from.u64()?);
            let key = Box::from(&from.bytes()?[..]);
            let value = if from.bool()? {
                let revision = Revision(from.u64()?);
                let expires = from.bool()?;
                let at = UnixMillis(from.u64()?);
                // Copy, so that the snapshot's large buffer isn't kept alive.
                let dump = Bytes::copy_from_slice(&from.bytes()?);
                rdb::read_dump(&dump).map_err(|_| DecodeError::Invalid("a key's old value"))?;
                Some(OldValue::Serialized { revision, expires_at: expires.then_some(at), dump })
            } else {
                None
            };
            undo.keys.push(UndoEntry { database, key, value });
        }
        if from.u32()? != 0 {
            return Err(DecodeError::Invalid("a flushed database in an undo log"));
        }
        for _ in 0..from.u32()? {
            let database = DatabaseId(from.u64()?);
            let class = EventClass::of_bit(from.u32()?).ok_or(DecodeError::Invalid("a class of events"))?;
            let event = String::from_utf8(from.bytes()?.to_vec());
            let event = Cow::Owned(event.map_err(|_| DecodeError::Invalid("an event"))?);
            let mut event = Event::new(database, class, event, &from.bytes()?);
            if class == EventClass::Fields {
                event.fields = from.list::<Bytes>()?.iter().map(|field| Box::from(&field[..])).collect();
            }
            undo.events.push(event);
        }
        Ok(undo)
    }
}
