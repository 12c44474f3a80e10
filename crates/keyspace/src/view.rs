//! The `Database` implementation: one database at one point in time. Reads hide expired data, and writes go
//! through `mutators`.

use crate::journal::{self, Command, values};
use crate::keyspace::Keyspace;
use crate::mutators::{Change, Store};
use crate::pick::pick;
use crate::position::Position;
use crate::prefetch::prefetched_entries;
use crate::rdb::{self, Value};
use crate::record::Record;
use crate::shared::SharedEntry;
use crate::shared::{Repr, SharedValue};
use crate::types::Collection;
use crate::usage::access_second;
use base::database::strings::{StringRef, edit_copy};
use base::database::{
    BadDump, Database, EventClass, Expiry, KeyInfo, KeyUsage, Kind, ScanPosition, WrongType,
};
use base::meter::{Meter, Overdraft};
use base::{DatabaseId, Revision, Slot, UnixMillis};
use bytes::Bytes;

/// The longest string that OBJECT ENCODING calls `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// One database at one point in time. Reads don't count as accesses; `Database::touch` and writes do.
#[derive(Debug)]
pub struct View<'a> {
    keyspace: &'a mut Keyspace,
    store: usize,
    now: UnixMillis,
}

impl<'a> View<'a> {
    #[inline]
    pub(crate) fn new(keyspace: &'a mut Keyspace, store: usize, now: UnixMillis) -> Self {
        Self { keyspace, store, now }
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.keyspace
    }

    pub(crate) fn keyspace_mut(&mut self) -> &mut Keyspace {
        self.keyspace
    }

    #[inline]
    pub(crate) fn store(&self) -> &Store {
        &self.keyspace.stores[self.store]
    }

    /// The record of `key`, unless it has expired.
    #[inline]
    pub(crate) fn live(&self, key: &[u8]) -> Option<&Record> {
        self.live_at(self.keyspace.placement.of(key), key)
    }

    #[inline]
    fn live_at(&self, position: Position, key: &[u8]) -> Option<&Record> {
        let record = &self.store().table.get(position, key)?.record;
        record.is_live(self.now).then_some(record)
    }
}

impl View<'_> {
    /// The value of `key` as [`rdb::write_typed`] writes it, without fields of a hash that have expired.
    pub fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        let record = self.live(key)?;
        let mut typed = Vec::new();
        match self.store().table.collection(record) {
            None => rdb::write_string_value(&mut typed, record.value()),
            Some(collection) => collection.clone_at(self.now).write_typed(&mut typed),
        }
        Some(typed)
    }

    /// The revision of the last change of `key`; 0 if it doesn't exist.
    #[inline]
    pub fn revision(&self, key: &[u8]) -> Revision {
        self.live(key).map_or(Revision::NONE, Record::revision)
    }

    /// Reads `key` without recording an access. `wants_value` gets the key's type and unpacked size, and
    /// decides whether the value is included. A short value is copied, and a long value is shared
    /// copy-on-write.
    pub fn share(&mut self, key: &[u8], wants_value: impl FnOnce(Kind, u64) -> bool) -> Option<SharedEntry> {
        let (table, record) = (&self.store().table, self.live(key)?);
        let (kind, unpacked_bytes) = (record.kind(), table.unpacked_bytes(record));
        let value = wants_value(kind, unpacked_bytes).then(|| match table.collection(record) {
            None => Repr::String(Bytes::copy_from_slice(record.value())),
            Some(collection) => Repr::Collection(collection.clone_at(self.now)),
        });
        Some(SharedEntry {
            kind,
            revision: record.revision(),
            expires_at: record.expires_at(),
            next_deadline: self.next_deadline_of(record),
            unpacked_bytes,
            value: value.map(SharedValue),
        })
    }

    /// Like `View::put_value`, for a shared value. Members keep their order, so both keyspaces must have the
    /// same secret key.
    pub fn put_shared(&mut self, key: &[u8], value: &SharedValue, expires_at: Option<UnixMillis>) {
        match &value.0 {
            Repr::String(value) => {
                self.put_string(key, value, expires_at.map_or(Expiry::Clear, Expiry::At));
            }
            Repr::Collection(collection) => {
                let (position, mut change) = self.change(key);
                change.put_collection(position, key, collection.clone(), expires_at);
                self.record_value(key);
            }
        }
    }

    /// Sets `key` to this value, whatever it held. If `expires_at` has passed, the key is deleted.
    pub fn put_value(
        &mut self,
        key: &[u8],
        value: Value,
        expires_at: Option<UnixMillis>,
    ) -> Result<(), BadDump> {
        if let Value::String(value) = value {
            self.put_string(key, &value, expires_at.map_or(Expiry::Clear, Expiry::At));
            return Ok(());
        }
        let collection = Collection::of_value(value, self.keyspace.placement.members()).ok_or(BadDump)?;
        self.put_collection(key, collection, expires_at);
        Ok(())
    }

    /// Stores a value that `rdb::write_typed` has encoded. Fails if other bytes follow the value.
    pub fn put_typed(
        &mut self,
        key: &[u8],
        typed: &[u8],
        expires_at: Option<UnixMillis>,
    ) -> Result<(), BadDump> {
        match Collection::of_listpacks(typed, self.keyspace.placement.members()) {
            Some(collection) => self.put_collection(key, collection, expires_at),
            None => self.put_value(key, rdb::read_all(typed).map_err(|_| BadDump)?, expires_at)?,
        }
        Ok(())
    }

    fn put_collection(&mut self, key: &[u8], collection: Collection, expires_at: Option<UnixMillis>) {
        let (position, mut change) = self.change(key);
        change.put_collection(position, key, collection, expires_at);
        self.record_value(key);
    }

    fn next_deadline_of(&self, record: &Record) -> Option<UnixMillis> {
        let first = match record.field_expiry().first {
            // Expired fields stay stored until their removal is logged.
            Some(first) if first <= self.now => {
                self.store().table.collection(record)?.clone_at(self.now).field_expiry().first
            }
            first => first,
        };
        match (record.deadline(), first) {
            (Some(deadline), Some(first)) => Some(deadline.min(first)),
            (deadline, first) => deadline.or(first),
        }
    }

    /// The slots that have keys, each with its number of keys. Expired keys count until they are removed.
    pub fn slot_lengths(&self) -> impl Iterator<Item = (Slot, u64)> {
        let length = |number| Some(self.store().table.slot(Position::of_slot(number))?.len() as u64);
        (0..Slot::COUNT).filter_map(move |number| {
            Some((Slot::new(number)?, length(number).filter(|length| *length > 0)?))
        })
    }

    /// Counts a read as a hit or a miss.
    #[inline]
    pub fn count_lookup(&mut self, exists: bool) {
        self.keyspace.usage.lookups[usize::from(!exists)] += 1;
    }

    /// The position of `key`, and the state for a write.
    pub(crate) fn change(&mut self, key: &[u8]) -> (Position, Change<'_>) {
        (self.keyspace.placement.of(key), self.any_change())
    }

    /// The state for a write.
    #[inline]
    pub(crate) fn any_change(&mut self) -> Change<'_> {
        self.keyspace.change(self.store, self.now)
    }
}

impl Database for View<'_> {
    fn now(&self) -> UnixMillis {
        self.now
    }

    #[inline]
    fn kind(&self, key: &[u8]) -> Option<Kind> {
        self.live(key).map(Record::kind)
    }

    #[inline]
    fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, WrongType> {
        self.live(key).map(|record| self.store().table.string(record).ok_or(WrongType)).transpose()
    }

    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>> {
        self.live(key).map(Record::expires_at)
    }

    fn key_info(&self, key: &[u8]) -> Option<KeyInfo> {
        let record = self.live(key)?;
        let idle_s = match record.access() {
            0 => 0,
            access => access_second(self.keyspace.usage.at(self.now)).saturating_sub(access),
        };
        let usage = &self.keyspace.usage;
        Some(KeyInfo {
            kind: record.kind(),
            memory_bytes: self.store().table.cost(record),
            unpacked_bytes: self.store().table.unpacked_bytes(record),
            usage: (!usage.hidden).then(|| KeyUsage {
                idle_ms: u64::from(idle_s) * 1000,
                frequency: usage.is_lfu().then(|| usage.lfu.frequency(record, usage.at(self.now))),
            }),
            revision: record.revision(),
        })
    }

    fn encoding(&self, key: &[u8]) -> Option<&'static str> {
        let record = self.live(key)?;
        Some(match self.store().table.collection(record) {
            Some(collection) => collection.contents().encoding(&self.keyspace.encodings),
            // A command that shows the encoding loads the value first, so no client sees this placeholder.
            None if record.is_cold() => "",
            None if rdb::integer(record.value()).is_some() => "int",
            None if record.value().len() <= EMBEDDED_BYTES_MAX => "embstr",
            _ => "raw",
        })
    }

    fn len(&self) -> u64 {
        let store = self.store();
        store.table.len() - store.deadlines.count_due(self.now)
    }

    fn pick(&self, seed: u64) -> Option<Vec<u8>> {
        pick(self.store(), self.now, seed).map(|record| record.key().to_vec())
    }

    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition> {
        // Expired keys count towards the limit, so that a million of them can't stall a scan.
        let (mut left, mut last) = (limit.max(1), None);
        for entry in prefetched_entries(&self.store().table, Position::of_scan(from), left) {
            if left == 0 && last != Some(entry.position) {
                return Some(entry.position.to_scan());
            }
            if entry.record.is_live(self.now) {
                visit(entry.record.key(), entry.record.kind());
            }
            left = left.saturating_sub(1);
            last = Some(entry.position);
        }
        None
    }

    fn dump(&self, key: &[u8]) -> Option<Bytes> {
        let record = self.live(key)?;
        Some(Bytes::from(match self.store().table.collection(record) {
            Some(collection) => collection.dump(),
            None => rdb::dump_string(record.value()),
        }))
    }

    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        let position = self.keyspace.placement.of(key);
        let translation = self.translate(|view| values::put_string(view, key, value, expiry));
        self.any_change().put_string(position, key, (value, &[]), expiry);
        self.record(key, translation);
    }

    /// An empty `part` changes nothing and creates no key.
    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType> {
        let position = self.keyspace.placement.of(key);
        let length = match self.live_at(position, key) {
            None => None,
            Some(record) => Some(self.store().table.string(record).ok_or(WrongType)?.len()),
        };
        if part.is_empty() {
            return Ok(length.unwrap_or(0));
        }
        let mut change = self.any_change();
        match length {
            Some(_) => _ = change.splice(position, key, offset, part),
            None if offset == 0 => change.put_string(position, key, (part, &[]), Expiry::Clear),
            None => change.put_padded(position, key, offset, part),
        }
        self.record(key, self.translate(|_| values::splice(key, offset, part).into()));
        Ok(length.unwrap_or(0).max(offset + part.len()))
    }

    fn edit_string(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut [u8])) {
        // The journal finds the changed bytes by comparing the old string with the new string.
        if self.keyspace.is_journaled() || !matches!(self.string(key), Ok(Some(StringRef::Contiguous(_)))) {
            return edit_copy(self, key, edit);
        }
        let (position, mut change) = self.change(key);
        change.edit_short_string(position, key, 0, edit);
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let position = self.keyspace.placement.of(key);
        self.any_change().remove(position, key)
    }

    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool {
        let position = self.keyspace.placement.of(key);
        let translation = self.translate(|view| values::set_expiry(view, key, at));
        let exists = self.any_change().set_expiry(position, key, at);
        self.record(key, translation);
        exists
    }

    fn touch(&mut self, key: &[u8]) -> bool {
        let position = self.keyspace.placement.of(key);
        let (now, database) = (self.now, self.store().id);
        let entry = self.keyspace.stores[self.store].table.get_mut(position, key);
        let Some(entry) = entry.filter(|entry| entry.record.is_live(now)) else { return false };
        self.keyspace.cache.iter_mut().for_each(|cache| cache.count_read(&mut entry.record));
        self.keyspace.usage.read(database, &mut entry.record, now);
        true
    }

    fn set_usage(&mut self, key: &[u8], idle_ms: Option<u64>, frequency: Option<u8>) {
        let position = self.keyspace.placement.of(key);
        let now = self.keyspace.usage.at(self.now);
        let Some(entry) = self.keyspace.stores[self.store].table.get_mut(position, key) else { return };
        if let Some(idle) = idle_ms {
            let at = UnixMillis(now.0.saturating_sub(idle));
            entry.record.set_access(access_second(at));
        }
        if let Some(frequency) = frequency {
            entry.record.set_frequency(frequency);
        }
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool {
        let (old, new) = (self.keyspace.placement.of(from), self.keyspace.placement.of(to));
        let exists = self.live_at(old, from).is_some();
        if from == to {
            return exists;
        }
        let mut change = self.any_change();
        if exists {
            change.rename(old, from, new, to);
            let rename = || journal::Record::Command(Command::new(&[b"RENAME", from, to]));
            self.keyspace.record_in_journal(self.store().id, rename);
        } else {
            change.remove(old, from);
        }
        exists
    }

    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool {
        let (old, new) = (self.keyspace.placement.of(from), self.keyspace.placement.of(to));
        let Some(record) = self.live_at(old, from) else { return false };
        if from == to && into == self.store().id {
            return true;
        }
        let (kind, expires_at) = (record.kind(), record.expires_at());
        let collection = self.store().table.collection(record).cloned();
        let value = if collection.is_none() { record.value().to_vec() } else { Vec::new() };
        let own = self.store().id;
        let target = self.keyspace.store_or_new(into);
        self.store = self.keyspace.store(own).expect("a view's database is there");
        let mut change = self.keyspace.change(target, self.now);
        match collection {
            Some(collection) => change.put_collection(new, to, collection, expires_at),
            None => change.put_copy(new, to, &value, expires_at),
        }
        self.record_copy(kind, from, into, to);
        true
    }

    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool {
        let position = self.keyspace.placement.of(key);
        self.keyspace
            .store(database)
            .and_then(|store| self.keyspace.stores[store].table.get(position, key))
            .is_some_and(|entry| entry.record.is_live(self.now))
    }

    fn charge_restore(&self, dump: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
        rdb::charge_dump(dump, meter)
    }

    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump> {
        let typed = rdb::open_dump(dump).map_err(|_| BadDump)?;
        let expires_at = if let Expiry::At(at) = expiry { Some(at) } else { None };
        self.put_typed(key, typed, expires_at)
    }

    fn clear(&mut self) {
        self.keyspace.clear(self.store);
    }

    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        let database = self.store().id;
        self.keyspace.emit_event(database, class, event, key);
    }

    fn notify_in(&mut self, database: DatabaseId, class: EventClass, event: &'static str, key: &[u8]) {
        self.keyspace.emit_event(database, class, event, key);
    }

    fn notify_fields(&mut self, event: &'static str, key: &[u8], fields: &[&[u8]]) {
        let database = self.store().id;
        self.keyspace.emit_full_event(database, EventClass::Fields, event, key, fields);
    }
}
