//! `Keyspace`: the databases of one shard and their shared state (key placement, the revision, a running
//! snapshot). Also applies logged maintenance operations: removing expired keys and dropping databases.

use crate::absent::AbsentKeys;
use crate::changed::{ChangedKey, ChangedKeys};
use crate::cold::ValueCache;
use crate::encodings::Encodings;
use crate::journal::{self, Journal};
use crate::lazy_free::LazyFree;
use crate::mutators::{Change, Store};
use crate::position::Placement;
use crate::record::REVISION_MAX;
use crate::shared::SharedValue;
use crate::snapshot::Snapshot;
use crate::touched::{Touched, TouchedKeys};
use crate::types::Typed;
use crate::types::hashes::HashValue;
use crate::undo::UndoScope;
use crate::usage::Usage;
use crate::view::View;
use base::database::{EventClass, EventClasses, Kind};
use base::{DatabaseId, Revision, UnixMillis};
use std::borrow::Cow;
use std::collections::BTreeMap;

mod loading;

/// How many entries of flushed and dropped databases are freed with every change.
const FREED_PER_CHANGE: usize = 32;

/// `Keyspace::reclaim` counts a small table or collection as this many entries.
const RECLAIMED_PER_STEP: usize = 256;

/// A lower estimate of an entry's memory. It converts allocated bytes into a number of entries to free.
const ENTRY_BYTES_MIN: u64 = 16;

/// The state of one shard.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) placement: Placement,
    /// The databases, in order of id.
    pub(crate) stores: Vec<Store>,
    revision: Revision,
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether a split has aborted the running snapshot since the last `take_snapshot_aborted`.
    pub(crate) snapshot_aborted: bool,
    /// Set while changes are recorded for undo.
    pub(crate) undo_scope: Option<Box<UndoScope>>,
    pub(crate) lazy_free: LazyFree,
    /// LRU and LFU tracking.
    pub(crate) usage: Usage,
    /// Keys evicted since the last `take_evicted`.
    pub(crate) evicted: u64,
    pub(crate) listening: EventClasses,
    /// Limits for OBJECT ENCODING. Not replicated state.
    pub(crate) encodings: Encodings,
    pub(crate) events: Vec<Event>,
    pub(crate) changed: ChangedKeys,
    pub(crate) touched: TouchedKeys,
    /// Set while writes are recorded for an attached Redis.
    pub(crate) journal: Option<Box<Journal>>,
    /// See [`Keyspace::limit_journal`].
    pub(crate) journal_bytes_max: usize,
    pub(crate) absent: AbsentKeys,
    /// Whether anything has changed since the last `take_dirty`.
    pub(crate) dirty: bool,
    /// See [`Keyspace::disable_expiry_index`].
    indexes_expiry: bool,
    /// Set if values may leave memory.
    pub(crate) cache: Option<Box<ValueCache>>,
    /// Lists of which only some parts are loaded.
    partial_lists: BTreeMap<(DatabaseId, Box<[u8]>), PartLengths>,
}

/// The number of elements in each loaded part of a list, by offset.
type PartLengths = BTreeMap<u64, u64>;

/// A keyspace notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key's database.
    pub database: DatabaseId,
    /// The event's class.
    pub class: EventClass,
    /// The event's name. This release's commands may not know the name, because it can arrive in a write set
    /// that another node has computed.
    pub event: Cow<'static, str>,
    /// The key.
    pub key: Box<[u8]>,
    /// The affected fields of a hash, for events of the class `Fields`.
    pub fields: Box<[Box<[u8]>]>,
}

impl Event {
    pub(crate) fn new(database: DatabaseId, class: EventClass, event: Cow<'static, str>, key: &[u8]) -> Self {
        Self { database, class, event, key: Box::from(key), fields: Box::default() }
    }
}

impl Keyspace {
    /// An empty shard whose entries are ordered under this secret key, the same on every replica.
    pub fn new(hash_key: [u64; 2]) -> Self {
        Self::with_placement(Placement::new(hash_key))
    }

    /// An empty keyspace for a few keys of any slots, which stores all keys in one slot. Its collections
    /// order their members in the same way as a shard with the same secret key.
    pub fn without_slots(hash_key: [u64; 2]) -> Self {
        Self::with_placement(Placement::in_one_slot(hash_key))
    }

    /// Spares an empty keyspace the index of its keys' deadlines. Such a keyspace must be used at one time
    /// only, so that none of its keys expires.
    pub fn disable_expiry_index(&mut self) {
        self.indexes_expiry = false;
    }

    /// The secret key under which entries are ordered.
    pub fn hash_key(&self) -> [u64; 2] {
        self.placement.hash_key()
    }

    pub(crate) fn with_placement(placement: Placement) -> Self {
        Self {
            usage: Usage::new(placement.hash_key()[0]),
            evicted: 0,
            indexes_expiry: true,
            placement,
            stores: Vec::new(),
            revision: Revision::NONE,
            snapshot: None,
            snapshot_aborted: false,
            undo_scope: None,
            lazy_free: LazyFree::default(),
            listening: EventClasses::default(),
            encodings: Encodings::default(),
            events: Vec::new(),
            changed: ChangedKeys::default(),
            touched: TouchedKeys::default(),
            journal: None,
            journal_bytes_max: usize::MAX,
            absent: AbsentKeys::default(),
            dirty: false,
            cache: None,
            partial_lists: BTreeMap::new(),
        }
    }

    /// A view of one database at shard time `now`. A database that is unknown is empty.
    #[inline]
    pub fn database(&mut self, id: DatabaseId, now: UnixMillis) -> View<'_> {
        let store = self.store_or_new(id);
        View::new(self, store, now)
    }

    /// Drops a database. Its keys are freed lazily.
    pub fn drop_database(&mut self, id: DatabaseId) {
        if let Some(index) = self.store(id) {
            self.clear(index);
            self.stores.remove(index);
        }
    }

    /// The position of a key in the scan order, whether or not it exists.
    pub fn position_of(&self, key: &[u8]) -> base::database::ScanPosition {
        self.placement.of(key).to_scan()
    }

    /// The number of keys in a database, including expired keys that aren't removed yet.
    pub fn len(&self, id: DatabaseId) -> u64 {
        self.store(id).map_or(0, |index| self.stores[index].table.len())
    }

    /// The number of keys with a deadline, including hashes whose fields all have a TTL.
    pub fn volatile_len(&self, id: DatabaseId) -> u64 {
        self.store(id).map_or(0, |index| self.stores[index].deadlines.len())
    }

    /// Whether no database has a key.
    pub fn is_empty(&self) -> bool {
        self.stores.iter().all(|store| store.table.len() == 0)
    }

    /// The databases that have keys, in order.
    pub fn database_ids(&self) -> Vec<DatabaseId> {
        self.stores.iter().filter(|store| store.table.len() > 0).map(|store| store.id).collect()
    }

    /// The earliest deadline of any key or field: until then nothing expires.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let earlier = |one: Option<UnixMillis>, other: Option<UnixMillis>| {
            one.zip(other).map(|(a, b)| a.min(b)).or(one).or(other)
        };
        let first = |store: &Store| earlier(store.deadlines.first(), store.field_deadlines.first());
        self.stores.iter().map(first).fold(None, earlier)
    }

    /// Whether some field of a hash expires.
    pub fn has_expiring_fields(&self) -> bool {
        self.stores.iter().any(|store| store.field_deadlines.len() > 0)
    }

    /// Whether a database stores a key of this type, even if that key has expired.
    pub fn has_kind(&self, id: DatabaseId, kind: Kind) -> bool {
        self.store(id).is_some_and(|index| self.stores[index].table.has_kind(kind))
    }

    /// Up to `limit` keys that have expired at `now` or have expired fields, earliest deadline first. The
    /// leader proposes their removal.
    pub fn expired(&self, now: UnixMillis, limit: usize) -> Vec<(DatabaseId, Box<[u8]>)> {
        let mut due: Vec<_> = self
            .stores
            .iter()
            .flat_map(|store| {
                let keys = store.deadlines.due(now).take(limit).map(move |due| (due, store, true));
                keys.chain(store.field_deadlines.due(now).take(limit).map(move |due| (due, store, false)))
            })
            .collect();
        due.sort_by_key(|&((at, _), ..)| at);
        due.iter()
            .flat_map(|&((at, position), store, is_key)| {
                let records = store.table.group(position).iter().map(|entry| &entry.record);
                records
                    .filter(move |record| {
                        // A fully expired hash is reported once, through its key deadline.
                        if is_key {
                            record.deadline() == Some(at)
                        } else {
                            record.field_expiry().first == Some(at) && record.is_live(now)
                        }
                    })
                    .map(|record| (store.id, Box::from(record.key())))
            })
            .take(limit)
            .collect()
    }

    /// Applies a logged expiry: removes the key, or its fields, if they are still expired at `now`. Returns
    /// whether anything was removed.
    pub fn remove_expired(&mut self, id: DatabaseId, key: &[u8], now: UnixMillis) -> bool {
        let position = self.placement.of(key);
        let Some(index) = self.store(id) else { return false };
        let Some(entry) = self.stores[index].table.get(position, key) else { return false };
        let has_due_fields = entry.record.field_expiry().first.is_some_and(|at| at <= now);
        let needs_names = has_due_fields && (self.listening.has(EventClass::Fields) || self.is_journaled());
        let hash = needs_names.then(|| self.stores[index].table.collection(&entry.record)).flatten();
        let names = hash.and_then(HashValue::of).map(|hash| hash.expired_names(now)).unwrap_or_default();
        let names: Vec<&[u8]> = names.iter().map(|name| &name[..]).collect();
        let has_key_expired = entry.record.expires_at().is_some_and(|at| at <= now);
        if entry.record.is_live(now) {
            if has_due_fields {
                let mut change = self.change(index, now);
                change.edit(position, key, false, |hash: &mut HashValue, _, _| {
                    (hash.remove_expired(now), true)
                });
                self.record_in_journal(id, || {
                    journal::Record::Command(journal::collections::hash_remove(key, &names))
                });
                self.emit_event(id, EventClass::Hash, "hexpired", key);
                self.emit_full_event(id, EventClass::Fields, "hexpired", key, &names);
            }
            return has_due_fields;
        }
        if !has_key_expired {
            self.emit_full_event(id, EventClass::Fields, "hexpired", key, &names);
        }
        self.change(index, now).remove(position, key);
        true
    }

    /// Whether `key` has expired but isn't removed yet.
    pub fn is_expired(&self, id: DatabaseId, key: &[u8], now: UnixMillis) -> bool {
        let store = self.store(id).map(|index| &self.stores[index]);
        let entry = store.and_then(|store| store.table.get(self.placement.of(key), key));
        entry.is_some_and(|entry| !entry.record.is_live(now))
    }

    /// The earliest deadline of a key that is live at `now`, or of one of its stored fields.
    pub fn first_deadline(&self, id: DatabaseId, key: &[u8], now: UnixMillis) -> Option<UnixMillis> {
        let record = &self.stores[self.store(id)?].table.get(self.placement.of(key), key)?.record;
        let deadlines = record.expires_at().into_iter().chain(record.field_expiry().first);
        deadlines.min().filter(|_| record.is_live(now))
    }

    /// Whether a key is stored, even if it has expired.
    pub fn contains(&self, id: DatabaseId, key: &[u8]) -> bool {
        self.store(id)
            .is_some_and(|index| self.stores[index].table.get(self.placement.of(key), key).is_some())
    }

    /// Records events of these classes, and no others, for `take_events`.
    pub fn listen(&mut self, classes: EventClasses) {
        self.listening = classes;
    }

    /// The event classes that are recorded.
    pub fn listening(&self) -> EventClasses {
        self.listening
    }

    /// Sets the limits for OBJECT ENCODING.
    pub fn set_encodings(&mut self, encodings: Encodings) {
        self.encodings = encodings;
    }

    /// The events since the last call, in order.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Records an event, if its class is enabled.
    #[inline]
    pub(crate) fn emit_event(
        &mut self,
        database: DatabaseId,
        class: EventClass,
        event: &'static str,
        key: &[u8],
    ) {
        if self.listening.has(class) {
            self.events.push(Event::new(database, class, Cow::Borrowed(event), key));
        }
    }

    /// Like `emit_event`, for an event that has fields, or whose command was executed elsewhere.
    pub fn emit_full_event(
        &mut self,
        database: DatabaseId,
        class: EventClass,
        event: &str,
        key: &[u8],
        fields: &[&[u8]],
    ) {
        if self.listening.has(class) {
            let fields = fields.iter().copied().map(Box::from).collect();
            self.events
                .push(Event { fields, ..Event::new(database, class, Cow::Owned(event.to_owned()), key) });
        }
    }

    /// Turns the recording of changed keys for `take_changed` on or off.
    pub fn watch_changes(&mut self, is_enabled: bool) {
        self.changed.set_enabled(is_enabled);
    }

    /// The keys that have changed since the last call, in order.
    #[inline]
    pub fn take_changed(&mut self) -> Vec<ChangedKey> {
        self.changed.take()
    }

    /// The memory of all keys and values, including overhead. Depends only on the state, so replicas agree.
    pub fn memory_bytes(&self) -> u64 {
        self.stores.iter().map(|store| store.memory_bytes.total()).sum()
    }

    /// The memory of one database's keys and values, including overhead.
    pub fn memory_bytes_of(&self, database: DatabaseId) -> u64 {
        self.store(database).map_or(0, |index| self.stores[index].memory_bytes.total())
    }

    /// The additional memory of old values that a running snapshot has yet to write.
    pub fn retained_bytes(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, Snapshot::retained_bytes)
    }

    /// The shard's revision, with which every write stamps its key.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Sets the revision of the following writes. The revision must never decrease, and must increase between
    /// `Keyspace::begin_snapshot` and the next write.
    pub fn set_revision(&mut self, revision: Revision) {
        base::invariant!("a shard's revision never goes back", revision >= self.revision);
        base::invariant!("the revision fits into a record", revision.0 <= REVISION_MAX);
        self.revision = revision;
    }

    /// Lazily frees about `limit` entries, in addition to those that every write frees. Returns whether any
    /// are left. Call it when idle.
    pub fn reclaim(&mut self, limit: usize) -> bool {
        // One call of `free_some` works on a single table or collection, so several calls are needed.
        (0..limit.div_ceil(RECLAIMED_PER_STEP))
            .all(|_| self.lazy_free.free_some(limit.min(RECLAIMED_PER_STEP)))
    }

    /// Lazily frees about as much memory as the writes since the last call have allocated. Deleted values
    /// then can't pile up in a keyspace that is never idle, as during the replay of a log.
    #[inline]
    fn reclaim_for_growth(&mut self) {
        let data_bytes = || self.stores.iter().map(|store| store.memory_bytes.total()).sum();
        let bytes = self.lazy_free.growth_since_last_call(data_bytes);
        if bytes > 0 {
            self.reclaim((bytes / ENTRY_BYTES_MIN) as usize);
        }
    }

    /// Releases a value from `View::share`. If its key has changed since, the unshared data is freed lazily.
    pub fn release_shared(&mut self, value: SharedValue) {
        value.release(&mut self.lazy_free);
    }

    /// Whether anything has changed since the last call.
    #[inline]
    pub fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }

    /// The number of keys and large collections that wait for lazy freeing, and the total freed so far.
    pub fn lazy_free_stats(&self) -> (u64, u64) {
        (self.lazy_free.len(), self.lazy_free.freed())
    }

    /// Begins a snapshot of the current state, to be written by `Keyspace::next_chunk`.
    ///
    /// # Panics
    /// If a snapshot is running. No undo log may hold a flushed database.
    pub fn begin_snapshot(&mut self) {
        base::invariant!("one snapshot of a shard at a time", self.snapshot.is_none());
        self.snapshot = Some(Snapshot::new(self.revision));
    }

    /// Makes the snapshot that was just begun write each JSON document as one part, so that releases before
    /// 0.5.0 can load it.
    pub fn keep_documents_whole(&mut self) {
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.keeps_documents_whole = true);
    }

    /// Whether a snapshot was begun and is neither complete nor abandoned.
    pub fn snapshot_running(&self) -> bool {
        self.snapshot.is_some()
    }

    /// The next chunk, of about `budget_bytes`. `None` ends the snapshot, or means that none is running.
    /// With a value cache, use [`Keyspace::next_open_chunk`].
    pub fn next_chunk(&mut self, budget_bytes: usize) -> Option<Vec<u8>> {
        self.next_open_chunk(budget_bytes, None).map(|mut chunk| chunk.finish())
    }

    /// Whether a split has aborted the running snapshot since the last call.
    pub fn take_snapshot_aborted(&mut self) -> bool {
        std::mem::take(&mut self.snapshot_aborted)
    }

    /// Abandons the running snapshot.
    pub fn abandon_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.discard(&mut self.lazy_free);
        }
    }

    /// Panics, naming the invariant, if order, structure, accounting or indexes don't match the entries.
    /// Reads all data.
    pub fn check(&self) {
        base::invariant!("databases are ordered", self.stores.is_sorted_by(|a, b| a.id < b.id));
        for store in &self.stores {
            store.check(&self.placement);
        }
        self.check_value_cache();
    }

    /// The index of a database in `stores`.
    #[inline]
    pub(crate) fn store(&self, id: DatabaseId) -> Option<usize> {
        self.stores.binary_search_by_key(&id, |store| store.id).ok()
    }

    /// The index of a database in `stores`. An unknown database is created, which shifts the later indexes.
    #[inline]
    pub(crate) fn store_or_new(&mut self, id: DatabaseId) -> usize {
        match self.stores.binary_search_by_key(&id, |store| store.id) {
            Ok(index) => index,
            Err(index) => {
                self.stores.insert(index, Store::new(id, self.cache.is_some()));
                self.stores[index].deadlines.is_disabled = !self.indexes_expiry;
                index
            }
        }
    }

    /// Borrows the state that a write to one database at `now` needs.
    #[inline]
    pub(crate) fn change(&mut self, store: usize, now: UnixMillis) -> Change<'_> {
        self.lazy_free.free_some(FREED_PER_CHANGE);
        self.reclaim_for_growth();
        self.dirty = true;
        if let Some(snapshot) = &self.snapshot {
            base::invariant!(
                "a write during a snapshot has a later revision than the snapshot",
                self.revision > snapshot.revision(),
                "{:?}",
                self.revision
            );
        }
        Change {
            events: &mut self.events,
            listening: self.listening,
            store: &mut self.stores[store],
            snapshot: self.snapshot.as_mut(),
            lazy_free: &mut self.lazy_free,
            changed: &mut self.changed,
            touched: &mut self.touched,
            journal: self.journal.as_deref_mut(),
            absent: &mut self.absent,
            is_undoable: self.undo_scope.is_some(),
            usage: &mut self.usage,
            order: self.placement.members(),
            revision: self.revision,
            now,
        }
    }

    /// Deletes all keys of a database. A running snapshot that still needs the table takes it over.
    pub(crate) fn clear(&mut self, store: usize) {
        self.touched.record_all(self.stores[store].id, Touched::Flushed);
        self.record_in_journal(self.stores[store].id, || journal::Record::Flush);
        if self.undo_scope.is_some() {
            return self.flush_undoable(store);
        }
        self.changed.record_all();
        self.dirty = true;
        let store = &mut self.stores[store];
        let table = std::mem::take(&mut store.table);
        self.lazy_free.push_deadlines(std::mem::take(&mut store.deadlines));
        self.lazy_free.push_deadlines(std::mem::take(&mut store.field_deadlines));
        store.memory_bytes = Default::default();
        store.residency.iter_mut().for_each(|residency| **residency = Default::default());
        let unneeded = match &mut self.snapshot {
            Some(snapshot) => snapshot.preserve_table(store.id, table),
            None => Some(table),
        };
        if let Some(table) = unneeded {
            self.lazy_free.push_table(table);
        }
    }
}
