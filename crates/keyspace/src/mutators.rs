//! One database (`Store`) and the primitive writes on it (`Change`). Every write to an entry goes through
//! here, and keeps the memory accounting, the expiry indexes, the key's revision and a running snapshot
//! consistent.

use crate::absent::AbsentKeys;
use crate::changed::ChangedKeys;
use crate::cold::residency::Residency;
use crate::deadlines::Deadlines;
use crate::journal::Journal;
use crate::keyspace::Event;
use crate::lazy_free::LazyFree;
use crate::page_bytes::PageBytes;
use crate::position::{MemberOrder, Placement, Position};
use crate::record::{Record, RecordMeta};
use crate::slot::Entry;
use crate::snapshot::Snapshot;
use crate::table::{Table, page_of};
use crate::touched::TouchedKeys;
use crate::types::strings::{CONTIGUOUS_BYTES_MAX, LongString};
use crate::types::{Collection, Typed};
use crate::usage::{FREQUENCY_INITIAL, Usage, access_second};
use base::database::annotations::ANNOTATED_BYTES_MAX;
use base::database::{EventClass, EventClasses, Expiry, Kind};
use base::{DatabaseId, Revision, UnixMillis};

/// One database, with its expiry indexes and memory accounting.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) id: DatabaseId,
    pub(crate) table: Table,
    /// The deadline of each volatile key; see `Record::deadline`.
    pub(crate) deadlines: Deadlines,
    /// The earliest field deadline of each hash.
    pub(crate) field_deadlines: Deadlines,
    pub(crate) memory_bytes: PageBytes,
    /// The database's part of the value cache, if the keyspace has one.
    pub(crate) residency: Option<Box<Residency>>,
}

/// The state of a key before a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prior {
    Absent,
    /// Expired but not yet removed: by the key's own TTL, or because all fields of a hash expired.
    Expired {
        by_key_ttl: bool,
    },
    Live,
}

impl Prior {
    #[inline]
    fn of(record: &Record, now: UnixMillis) -> Self {
        if record.is_live(now) {
            return Prior::Live;
        }
        Prior::Expired { by_key_ttl: record.expires_at().is_some_and(|at| at <= now) }
    }
}

/// The borrowed state for a write to one database.
#[derive(Debug)]
pub(crate) struct Change<'a> {
    /// Receives the events for created and expired keys, if their classes are enabled.
    pub(crate) events: &'a mut Vec<Event>,
    pub(crate) listening: EventClasses,
    pub(crate) store: &'a mut Store,
    pub(crate) snapshot: Option<&'a mut Snapshot>,
    pub(crate) lazy_free: &'a mut LazyFree,
    pub(crate) changed: &'a mut ChangedKeys,
    pub(crate) touched: &'a mut TouchedKeys,
    /// Receives the removals of keys. The `View` records all other changes in the journal.
    pub(crate) journal: Option<&'a mut Journal>,
    pub(crate) absent: &'a mut AbsentKeys,
    pub(crate) is_undoable: bool,
    pub(crate) usage: &'a mut Usage,
    pub(crate) order: MemberOrder,
    pub(crate) revision: Revision,
    pub(crate) now: UnixMillis,
}

impl Store {
    /// An empty database.
    pub(crate) fn new(id: DatabaseId, has_value_cache: bool) -> Self {
        Self {
            id,
            table: Table::default(),
            deadlines: Deadlines::default(),
            field_deadlines: Deadlines::default(),
            memory_bytes: PageBytes::default(),
            residency: has_value_cache.then(Box::default),
        }
    }

    /// Adds a record's deadlines to the indexes.
    #[inline]
    fn index(&mut self, record: &Record, position: Position) {
        self.deadlines.add(record.deadline(), position);
        self.field_deadlines.add(record.field_expiry().first, position);
    }

    /// Removes a record's deadlines from the indexes.
    #[inline]
    fn unindex(&mut self, record: &Record, position: Position) {
        self.deadlines.remove(record.deadline(), position);
        self.field_deadlines.remove(record.field_expiry().first, position);
    }

    /// Inserts a record whose collection, if any, is already stored. Returns false if the key exists.
    pub(crate) fn insert_new(&mut self, position: Position, record: Record) -> bool {
        let Err(entry_index) = self.table.find(position, record.key()) else { return false };
        self.memory_bytes.change(page_of(position), 0, record.cost());
        self.index(&record, position);
        self.table.insert(entry_index, Entry { position, record });
        true
    }

    /// Stores a collection, and returns the reference for its record.
    pub(crate) fn insert_collection(&mut self, position: Position, collection: Collection) -> u32 {
        self.memory_bytes.change(page_of(position), 0, collection.cost());
        self.table.collections.insert(page_of(position), collection)
    }

    /// Removes the collection of a record that was removed.
    pub(crate) fn take_collection(&mut self, record: &Record) -> Option<Collection> {
        if !record.has_reference() {
            return None;
        }
        let collection = self.table.collections.remove(record.reference());
        self.memory_bytes.change(self.table.collections.page_of(record.reference()), collection.cost(), 0);
        Some(collection)
    }

    /// Replaces the record of an existing key, and returns the old one. The old record's collection stays
    /// stored.
    pub(crate) fn replace(&mut self, position: Position, record: Record) -> Record {
        let entry = self.table.get_mut(position, record.key()).expect("the caller has seen the key");
        let indexes = [&mut self.deadlines, &mut self.field_deadlines];
        let kind = record.kind();
        let old = swap(entry, record, &mut self.memory_bytes, indexes);
        self.table.change_kind(position, old.kind(), kind);
        old
    }

    /// Changes a stored collection and updates the memory accounting. The caller must call
    /// `Store::sync_field_expiry`.
    pub(crate) fn change_collection<R>(
        &mut self,
        reference: u32,
        change: impl FnOnce(&mut Collection) -> R,
    ) -> R {
        let page = self.table.collections.page_of(reference);
        let collection = self.table.collections.get_mut(reference);
        let before = collection.cost();
        let result = change(collection);
        collection.contents_mut().normalize();
        self.memory_bytes.change(page, before, collection.cost());
        result
    }

    /// Copies the field deadlines of an existing hash into its record.
    pub(crate) fn sync_field_expiry(&mut self, position: Position, key: &[u8]) {
        let record = &self.table.get(position, key).expect("the caller has seen the key").record;
        let Some(collection) = self.table.collection(record) else { return };
        let field_expiry = collection.field_expiry();
        if record.field_expiry() != field_expiry {
            let changed = Record::of_reference(record.meta(), key, record.reference(), field_expiry);
            self.replace(position, changed);
        }
    }

    /// Panics if the accounting or an index doesn't match the entries.
    pub(crate) fn check(&self, placement: &Placement) {
        self.table.check();
        let (mut memory_bytes, mut collections, mut volatile, mut with_volatile_fields) =
            (PageBytes::default(), 0, 0, 0);
        for Entry { position, record } in self.table.iter() {
            base::invariant!("an entry's position matches its key", *position == placement.of(record.key()));
            let is_short = self.table.count(record) <= ANNOTATED_BYTES_MAX;
            base::invariant!("a long string has no annotation", is_short || record.annotation().is_empty());
            memory_bytes.change(page_of(*position), 0, self.table.cost(record));
            volatile += u64::from(record.deadline().is_some());
            with_volatile_fields += u64::from(record.field_expiry().first.is_some());
            if let Some(collection) = self.table.collection(record) {
                collections += 1;
                let page = self.table.collections.page_of(record.reference());
                base::invariant!("a collection is in the page of its key", page == page_of(*position));
                collection.contents().check(placement.members());
                base::invariant!("a record has its type of collection", collection.kind() == record.kind());
                base::invariant!(
                    "a record knows when fields expire",
                    collection.field_expiry() == record.field_expiry()
                );
                let is_kept = collection.contents().count() > 0 || record.kind() == Kind::Stream;
                base::invariant!("only streams can be empty", is_kept);
            }
        }
        base::invariant!("the memory total matches the entries", memory_bytes == self.memory_bytes);
        base::invariant!("every collection has its key", collections == self.table.collections.len());
        self.check_deadlines(&self.deadlines, volatile, Record::deadline);
        self.check_deadlines(&self.field_deadlines, with_volatile_fields, |record| {
            record.field_expiry().first
        });
    }

    /// Checks one expiry index. `volatile` is the number of records for which `of` gives a deadline.
    fn check_deadlines(
        &self,
        deadlines: &Deadlines,
        volatile: u64,
        of: impl Fn(&Record) -> Option<UnixMillis>,
    ) {
        deadlines.check();
        base::invariant!("the index has one deadline for each volatile key", volatile == deadlines.len());
        let indexed: u64 = deadlines
            .due(UnixMillis(u64::MAX))
            .map(|(at, position)| {
                let keys = self.table.group(position).iter();
                let count = keys.filter(|entry| of(&entry.record) == Some(at)).count() as u64;
                base::invariant!("a deadline belongs to a key", count > 0);
                count
            })
            .sum();
        base::invariant!("everything that expires has its deadline", indexed == volatile);
        let first = deadlines.nth(0).map(|(at, _)| at);
        base::invariant!("the cached first deadline is correct", deadlines.first() == first);
        base::invariant!("all deadlines are counted", deadlines.count_due(UnixMillis(u64::MAX)) == volatile);
    }
}

/// Replaces an entry's record, updates the memory total and the indexes, and returns the old record.
#[inline]
fn swap(
    entry: &mut Entry,
    record: Record,
    memory_bytes: &mut PageBytes,
    indexes: [&mut Deadlines; 2],
) -> Record {
    let old = std::mem::replace(&mut entry.record, record);
    let (position, new) = (entry.position, &entry.record);
    memory_bytes.change(page_of(position), old.cost(), new.cost());
    let before = [old.deadline(), old.field_expiry().first];
    for ((index, before), after) in
        indexes.into_iter().zip(before).zip([new.deadline(), new.field_expiry().first])
    {
        index.replace(before, after, position);
    }
    old
}

impl Change<'_> {
    /// Whether a running snapshot has yet to write this version of the record.
    #[inline]
    fn is_unwritten(&self, position: Position, record: &Record) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_unwritten(self.store.id, position, record))
    }

    /// Disposes of a replaced or removed record and its collection. A running snapshot takes them over if it
    /// hasn't written them yet.
    fn release(&mut self, position: Position, old: Record) {
        let collection = self.store.take_collection(&old);
        self.store.record_removed_value(position, &old);
        if self.is_unwritten(position, &old) {
            self.preserve(position, old, collection);
        } else if let Some(collection) = collection {
            collection.release(self.lazy_free);
        }
    }

    /// Disposes of a record whose collection lives on under another record. A running snapshot that still
    /// needs the record gets a copy-on-write clone of the collection.
    fn release_record(&mut self, position: Position, old: Record) {
        if self.is_unwritten(position, &old) {
            let collection = self.store.table.collection(&old).cloned();
            self.preserve(position, old, collection);
        }
    }

    fn preserve(&mut self, position: Position, old: Record, collection: Option<Collection>) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.preserve(self.store.id, position, old, collection);
        }
    }

    #[inline]
    fn emit_event(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        if self.listening.has(class) {
            self.events.push(Event::new(self.store.id, class, event.into(), key));
        }
    }

    /// Records that a key has changed. If its old value had expired, also records that value's removal.
    #[inline]
    fn record_change(&mut self, position: Position, key: &[u8], before: Prior) {
        self.store.record_changed_value(position);
        self.touched.record(self.store.id, key);
        self.changed.record(key);
        match before {
            Prior::Live | Prior::Absent => return,
            Prior::Expired { by_key_ttl: true } => self.emit_event(EventClass::Expired, "expired", key),
            Prior::Expired { by_key_ttl: false } => {
                self.emit_event(EventClass::Hash, "hexpired", key);
                self.emit_event(EventClass::Generic, "del", key);
            }
        }
        self.record_removal(key);
    }

    #[inline]
    fn record_removal(&mut self, key: &[u8]) {
        if let Some(journal) = &mut self.journal {
            journal.push_removal(self.store.id, key);
        }
    }

    /// Like `record_change`, for a write that leaves a value. Emits `new` if the key didn't exist.
    #[inline]
    fn record_put(&mut self, position: Position, key: &[u8], before: Prior) {
        self.record_change(position, key, before);
        if before != Prior::Live {
            self.absent.record_creation(self.store.id, position, self.is_undoable);
            self.emit_event(EventClass::New, "new", key);
        }
    }

    /// The metadata of a new key.
    fn new_meta(&self, kind: Kind, expires_at: Option<UnixMillis>) -> RecordMeta {
        let access = access_second(self.now);
        RecordMeta { kind, expires_at, revision: self.revision, access, frequency: FREQUENCY_INITIAL }
    }

    /// The metadata of a record that replaces the value of `key`. Carries the LFU counter over.
    fn next_meta(
        &mut self,
        position: Position,
        key: &[u8],
        kind: Kind,
        expires_at: Option<UnixMillis>,
    ) -> RecordMeta {
        let mut meta = self.new_meta(kind, expires_at);
        if self.usage.is_lfu()
            && let Some(entry) = self.store.table.get(position, key)
        {
            meta.frequency = self.usage.next_frequency(&entry.record, self.now);
        }
        meta
    }

    /// Sets `key` to a string, whatever it held. An empty annotation means none.
    pub(crate) fn put_string(
        &mut self,
        position: Position,
        key: &[u8],
        (value, annotation): (&[u8], &[u8]),
        expiry: Expiry,
    ) {
        if matches!(expiry, Expiry::At(at) if at <= self.now) {
            self.remove(position, key);
            return;
        }
        let now = self.now;
        let mut meta = self.new_meta(Kind::String, None);
        let expires_at = |old: Option<UnixMillis>| match expiry {
            Expiry::Keep => old.filter(|&at| at > now),
            Expiry::Clear => None,
            Expiry::At(at) => Some(at),
        };
        if value.len() > CONTIGUOUS_BYTES_MAX {
            let old = self.store.table.get(position, key).filter(|entry| entry.record.is_live(now));
            let expires_at = expires_at(old.and_then(|entry| entry.record.expires_at()));
            return self.put_collection(
                position,
                key,
                LongString::of_bytes(value).into_collection(),
                expires_at,
            );
        }
        let store = &mut *self.store;
        let prior = match store.table.find(position, key) {
            Ok(entry) => {
                let prior = Prior::of(&entry.record, now);
                let before = entry.record.expires_at();
                meta.frequency = self.usage.next_frequency(&entry.record, now);
                meta.expires_at = expires_at(before.filter(|_| prior == Prior::Live));
                let fits = entry.record.is_plain_string()
                    && entry.record.value().len() == value.len()
                    && entry.record.annotation().len() == annotation.len()
                    && before.is_some() == meta.expires_at.is_some();
                let is_unwritten =
                    self.snapshot.as_ref().is_some_and(|s| s.is_unwritten(store.id, position, &entry.record));
                if fits && !is_unwritten {
                    if let Some(at) = meta.expires_at {
                        entry.record.replace_expiry(at);
                    }
                    entry.record.value_mut().copy_from_slice(value);
                    if !annotation.is_empty() {
                        entry.record.annotation_mut().copy_from_slice(annotation);
                    }
                    entry.record.set_revision(meta.revision);
                    entry.record.set_access(meta.access);
                    entry.record.set_frequency(meta.frequency);
                    store.deadlines.replace(before, meta.expires_at, position);
                } else {
                    let indexes = [&mut store.deadlines, &mut store.field_deadlines];
                    let record = Record::of_string(meta, key, (value, annotation));
                    let old = swap(entry, record, &mut store.memory_bytes, indexes);
                    store.table.change_kind(position, old.kind(), Kind::String);
                    self.release(position, old);
                }
                prior
            }
            Err(entry_index) => {
                meta.expires_at = expires_at(None);
                let record = Record::of_string(meta, key, (value, annotation));
                store.memory_bytes.change(page_of(position), 0, record.cost());
                store.deadlines.add(meta.expires_at, position);
                store.table.insert(entry_index, Entry { position, record });
                Prior::Absent
            }
        };
        self.record_put(position, key, prior);
    }

    /// Replaces the annotation of an existing string.
    pub(crate) fn set_annotation(&mut self, position: Position, key: &[u8], annotation: &[u8]) {
        let record = &self.store.table.get(position, key).expect("the caller has seen the key").record;
        base::invariant!("only short strings have annotations", !record.has_reference());
        // A running snapshot distinguishes the old record from the new one by the revision.
        let meta = RecordMeta { revision: self.revision, ..record.meta() };
        let record = Record::of_string(meta, key, (record.value(), annotation));
        let old = self.store.replace(position, record);
        self.release(position, old);
    }

    /// Inserts a record, or replaces the existing record of its key.
    fn put(&mut self, position: Position, record: Record) {
        let found = self.store.table.get(position, record.key());
        let before = found.map_or(Prior::Absent, |entry| Prior::of(&entry.record, self.now));
        self.record_put(position, record.key(), before);
        if before != Prior::Absent {
            let old = self.store.replace(position, record);
            self.release(position, old);
        } else {
            self.store.insert_new(position, record);
        }
    }

    /// Sets `key` to a collection, whatever it held. An empty or expired collection deletes the key.
    pub(crate) fn put_collection(
        &mut self,
        position: Position,
        key: &[u8],
        mut collection: Collection,
        expires_at: Option<UnixMillis>,
    ) {
        collection.contents_mut().normalize();
        if collection.is_empty_at(self.now) || expires_at.is_some_and(|at| at <= self.now) {
            self.remove(position, key);
            collection.release(self.lazy_free);
            return;
        }
        let (kind, field_expiry) = (collection.kind(), collection.field_expiry());
        let reference = self.store.insert_collection(position, collection);
        let meta = self.next_meta(position, key, kind, expires_at);
        self.put(position, Record::of_reference(meta, key, reference, field_expiry));
    }

    /// Changes the collection of `key`, whose type the caller has checked. A missing key starts as an empty
    /// collection if `creates`; otherwise nothing happens. `change` returns its result and whether it changed
    /// anything.
    pub(crate) fn edit<T: Typed, R>(
        &mut self,
        position: Position,
        key: &[u8],
        creates: bool,
        change: impl FnOnce(&mut T, MemberOrder, &mut LazyFree) -> (R, bool),
    ) -> Option<R> {
        let found = self.store.table.get(position, key).map(|entry| &entry.record);
        let Some(record) = found.filter(|record| record.is_live(self.now)) else {
            let mut created = creates.then(T::default)?;
            let (result, _) = change(&mut created, self.order, self.lazy_free);
            self.put_collection(position, key, created.into_collection(), None);
            return Some(result);
        };
        let (reference, is_unwritten) = (record.reference(), self.is_unwritten(position, record));
        let before = is_unwritten.then(|| self.store.table.collections.get(reference).clone());
        let (order, lazy_free) = (self.order, &mut *self.lazy_free);
        let (result, changed) = self.store.change_collection(reference, |collection| {
            change(T::of_mut(collection).expect("the caller has seen the type"), order, lazy_free)
        });
        if !changed {
            return Some(result);
        }
        self.record_change(position, key, Prior::Live);
        let record = &mut self.store.table.get_mut(position, key).expect("it is still there").record;
        let unwritten = before.map(|before| (record.clone(), before));
        record.forget_location();
        record.set_revision(self.revision);
        self.usage.touch(record, self.now);
        if let Some((record, before)) = unwritten {
            self.preserve(position, record, Some(before));
        }
        let collection = self.store.table.collections.get(reference);
        if collection.is_empty_at(self.now) {
            self.remove(position, key);
        } else if collection.kind() == Kind::Hash {
            self.store.sync_field_expiry(position, key);
        }
        Some(result)
    }

    /// Sets `key` to `offset` zero bytes followed by `part`.
    pub(crate) fn put_padded(&mut self, position: Position, key: &[u8], offset: usize, part: &[u8]) {
        if offset + part.len() > CONTIGUOUS_BYTES_MAX {
            return self.put_spliced(position, key, LongString::default(), (offset, part), None);
        }
        let meta = self.next_meta(position, key, Kind::String, None);
        let mut record = Record::zeroed(meta, key, offset + part.len());
        record.value_mut()[offset..].copy_from_slice(part);
        self.put(position, record);
    }

    /// Sets `key` to a long string, after writing `part` at `offset` into it.
    fn put_spliced(
        &mut self,
        position: Position,
        key: &[u8],
        mut string: LongString,
        (offset, part): (usize, &[u8]),
        expires_at: Option<UnixMillis>,
    ) {
        string.splice(offset, part);
        self.put_collection(position, key, string.into_collection(), expires_at);
    }

    /// Sets `key` to a copy of a short string, with this expiry time.
    pub(crate) fn put_copy(
        &mut self,
        position: Position,
        key: &[u8],
        value: &[u8],
        expires_at: Option<UnixMillis>,
    ) {
        let meta = self.next_meta(position, key, Kind::String, expires_at);
        self.put(position, Record::new(meta, key, value, &[]));
    }

    /// Moves the value and TTL of the existing key `from` to a different key `to`.
    pub(crate) fn rename(&mut self, old: Position, from: &[u8], new: Position, to: &[u8]) {
        let Entry { record, .. } = self.store.table.remove(old, from).expect("the caller has seen the key");
        self.record_change(old, from, Prior::Live);
        self.store.memory_bytes.change(page_of(old), record.cost(), 0);
        self.store.unindex(&record, old);
        let meta = self.new_meta(record.kind(), record.expires_at());
        let meta = RecordMeta { frequency: record.frequency(), ..meta };
        // The collection moves to the page of its new key. A snapshot that still needs the old key gets a
        // copy-on-write clone.
        let (collection, is_unwritten) =
            (self.store.take_collection(&record), self.is_unwritten(old, &record));
        let preserved = collection.as_ref().filter(|_| is_unwritten).cloned();
        let moved = match collection.map(|it| self.store.insert_collection(new, it)) {
            Some(reference) => Record::of_reference(meta, to, reference, record.field_expiry()),
            None => Record::new(meta, to, record.value(), &[]),
        };
        self.put(new, moved);
        if is_unwritten {
            self.preserve(old, record, preserved);
        }
    }

    /// Removes `key`, expired or not. Returns whether it was live.
    pub(crate) fn remove(&mut self, position: Position, key: &[u8]) -> bool {
        let Some(Entry { record, .. }) = self.store.table.remove(position, key) else { return false };
        let before = Prior::of(&record, self.now);
        self.record_change(position, key, before);
        if before == Prior::Live {
            self.record_removal(key);
        }
        self.store.memory_bytes.change(page_of(position), record.cost(), 0);
        self.store.unindex(&record, position);
        self.release(position, record);
        before == Prior::Live
    }

    /// Restores a key's earlier record, or a fork's record, with that record's revision. Emits no events.
    pub(crate) fn restore(
        &mut self,
        position: Position,
        key: &[u8],
        before: Option<(Record, Option<Collection>)>,
    ) {
        self.touched.record(self.store.id, key);
        self.store.record_changed_value(position);
        if let Some(Entry { record, .. }) = self.store.table.remove(position, key) {
            self.store.memory_bytes.change(page_of(position), record.cost(), 0);
            self.store.unindex(&record, position);
            self.release(position, record);
        }
        let Some((mut record, collection)) = before else { return };
        if self.store.residency.is_some() {
            // Snapshots haven't updated the location in this copy of the record, so it may be stale.
            record.forget_location();
        }
        let record = match collection {
            None => record,
            Some(collection) => {
                let field_expiry = collection.field_expiry();
                let reference = self.store.insert_collection(position, collection);
                Record::of_reference(record.meta(), key, reference, field_expiry)
            }
        };
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.mark_restored(self.store.id, position, &record);
        }
        self.store.insert_new(position, record);
    }

    /// Writes `part` at `offset` into the live string of `key`. Returns the new length.
    pub(crate) fn splice(&mut self, position: Position, key: &[u8], offset: usize, part: &[u8]) -> usize {
        let entry = self.store.table.get(position, key).expect("the caller has seen the key");
        if entry.record.has_reference() {
            let splice = |string: &mut LongString, _, _: &mut LazyFree| (string.splice(offset, part), true);
            return self.edit(position, key, false, splice).unwrap_or(0);
        }
        let end = offset + part.len();
        let length = entry.record.value().len().max(end);
        if length > CONTIGUOUS_BYTES_MAX {
            let (string, expires_at) =
                (LongString::of_bytes(entry.record.value()), entry.record.expires_at());
            self.put_spliced(position, key, string, (offset, part), expires_at);
            return length;
        }
        self.edit_short_string(position, key, length, |value| value[offset..end].copy_from_slice(part));
        length
    }

    /// Pads the live short string of `key` to at least `length` bytes, and edits it in place.
    pub(crate) fn edit_short_string(
        &mut self,
        position: Position,
        key: &[u8],
        length: usize,
        edit: impl FnOnce(&mut [u8]),
    ) {
        self.changed.record(key);
        let store = &mut *self.store;
        store.record_changed_value(position);
        let record = &mut store.table.get_mut(position, key).expect("the caller has seen the key").record;
        let snapshot = self.snapshot.as_mut().filter(|it| it.is_unwritten(store.id, position, record));
        snapshot.into_iter().for_each(|it| it.preserve(store.id, position, record.clone(), None));
        record.forget_location();
        let cost = record.cost();
        if record.value().len() < length {
            record.resize_value(length);
        }
        edit(record.value_mut());
        record.set_revision(self.revision);
        self.usage.touch(record, self.now);
        store.memory_bytes.change(page_of(position), cost, record.cost());
    }

    /// Sets or clears the expiry time of `key`. Returns whether the key was live.
    pub(crate) fn set_expiry(&mut self, position: Position, key: &[u8], at: Option<UnixMillis>) -> bool {
        if at.is_some_and(|at| at <= self.now) {
            return self.remove(position, key);
        }
        let store = &mut *self.store;
        let Some(Entry { record, .. }) = store.table.get_mut(position, key) else { return false };
        let deadline = record.deadline();
        if deadline.is_some_and(|deadline| deadline <= self.now) {
            self.remove(position, key);
            return false;
        }
        if record.expires_at().is_none() && at.is_none() {
            return true;
        }
        self.changed.record(key);
        self.touched.record(store.id, key);
        let is_unwritten =
            self.snapshot.as_ref().is_some_and(|it| it.is_unwritten(store.id, position, record));
        if !is_unwritten && at.is_some_and(|at| record.replace_expiry(at)) {
            record.set_revision(self.revision);
            store.deadlines.replace(deadline, record.deadline(), position);
        } else {
            let mut record = record.with_expiry(at);
            record.set_revision(self.revision);
            let old = store.replace(position, record);
            self.release_record(position, old);
        }
        true
    }
}
