//! The view through which a command accesses a workspace. It records mutations in the write set, and notices
//! keys and values that aren't loaded.
//!
//! A key that isn't loaded appears absent, so that the command runs to its end and may reveal more keys that
//! it needs. The command's reply is then discarded.

use super::Layout;
use super::keys::KeyTable;
use super::needs::Needs;
use super::write_log::WriteLog;
use crate::op::FetchLevel;
use crate::workspace::write_set::{Action, Mutation, edits};
use base::database::StringRef;
use base::database::documents::Edit;
use base::database::filters::{FilterEdit, FilterError};
use base::database::streams::{
    ConsumerInfo, DeduplicationEdit, Fields, GroupInfo, PendingEntry, Stream, StreamInfo,
};
use base::database::strings::edit_copy;
use base::database::{
    BadDump, Database, Document, Documents, EventClass, Expiry, Filter, Filters, Hash, Hashes, KeyInfo, Kind,
    List, Lists, ScanPosition, Set, Sets, SortedSet, SortedSets, StreamId, Streams, WrongType,
};
use base::meter::request_bytes_max;
use base::meter::{Meter, Overdraft};
use base::{DatabaseId, Revision, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;
use keyspace::View;
use std::cell::{Cell, RefCell};

/// An edited string is compared with its old value in blocks of this size.
const EDITED_BLOCK_BYTES: usize = 256;

/// Turns an expiry that is already due into a removal. So any logged expiry time was in the future when the
/// command ran.
fn expired_as_removal(action: Action<'_>, now: UnixMillis) -> Action<'_> {
    match action {
        Action::Put { expires_at: Some(at), .. }
        | Action::PutString { expiry: Expiry::At(at), .. }
        | Action::SetExpiry { at: Some(at) }
            if at <= now =>
        {
            Action::Remove
        }
        Action::HashSet { fields, expiry: Expiry::At(at) } if at <= now => {
            Action::HashRemove { fields: fields.into_iter().map(|(field, _)| field).collect() }
        }
        Action::HashSetExpiry { field, at: Some(at) } if at <= now => {
            Action::HashRemove { fields: vec![field] }
        }
        action => action,
    }
}

/// A view that records all accesses made through it.
pub(super) struct RecordingView<'a> {
    pub(super) view: View<'a>,
    pub(super) database: DatabaseId,
    pub(super) layout: &'a Layout,
    /// The loaded keys. `None` if all keys that the command can access have their values and are marked as
    /// touched.
    pub(super) keys: Option<&'a KeyTable>,
    /// The keys and values that the command has accessed, but that aren't loaded.
    pub(super) missing: RefCell<Needs>,
    /// The total length of the names of the `missing` keys.
    pub(super) missing_bytes: Cell<usize>,
    /// Whether the command made an access that needs all keys of a shard.
    pub(super) needs_whole_shard: Cell<bool>,
    pub(super) writes: &'a mut WriteLog,
    /// Whether a copy is logged with its value even within one shard.
    pub(super) logs_copied_values: bool,
}

impl RecordingView<'_> {
    /// Tracks a read of a key's existence, type or expiry.
    fn track_metadata_read(&self, database: DatabaseId, key: &[u8]) {
        self.track(database, key, false);
    }

    /// Tracks a read or partial update of a value.
    fn track_value_read(&self, database: DatabaseId, key: &[u8]) {
        self.track(database, key, true);
    }

    #[inline]
    fn track(&self, database: DatabaseId, key: &[u8], needs_value: bool) {
        let Some(keys) = self.keys.filter(|_| !self.writes.has_flushed(database)) else { return };
        let loaded = keys.get(database, key).inspect(|loaded| loaded.is_touched.set(true));
        if loaded.is_none_or(|loaded| needs_value && loaded.is_placeholder.get()) {
            self.record_missing(database, key);
        }
    }

    /// Records a key that must be loaded. A pattern of SORT can name any number of long keys, so recording
    /// stops once the list is too large for the transaction anyway.
    fn record_missing(&self, database: DatabaseId, key: &[u8]) {
        let (mut missing, bytes) = (self.missing.borrow_mut(), self.missing_bytes.get());
        let (count, bytes_max) =
            (missing.keys.len(), self.layout.allowance.map_or(usize::MAX, request_bytes_max));
        if count < self.layout.keys_max && bytes <= bytes_max {
            missing.add_key((database, Bytes::copy_from_slice(key)), FetchLevel::Value);
            self.missing_bytes.set(bytes + (missing.keys.len() - count) * key.len());
        }
    }

    /// Tracks an overwrite or deletion, which doesn't need the old value. Call this only if the overwrite is
    /// certain to happen, because the key stops counting as a placeholder.
    fn track_overwrite(&self, database: DatabaseId, key: &[u8]) {
        self.track_metadata_read(database, key);
        if let Some(loaded) = self.keys.and_then(|keys| keys.get(database, key)) {
            loaded.is_placeholder.set(false);
        }
    }

    fn record(&mut self, key: &[u8], action: Action<'_>) {
        self.record_in(self.database, key, action);
    }

    fn record_in(&mut self, database: DatabaseId, key: &[u8], action: Action<'_>) {
        let action = expired_as_removal(action, self.view.now());
        self.writes.push(self.layout.slots.group_of_key(key), &Mutation { database, key, action });
    }

    /// Serializes a key's value and expiry, for a move or copy to another shard.
    fn serialize(&mut self, key: &[u8]) -> (Vec<u8>, Option<UnixMillis>) {
        let bytes = self.view.key_info(key).map_or(0, |info| info.unpacked_bytes);
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Serializing copies the value, which is work under a memory cap.
        let is_overdraft = self.layout.allowance.is_some_and(|allowance| bytes > allowance.work_bytes);
        if is_overdraft || bytes > 2 * self.layout.write_bytes_max {
            // Report the size as an oversized write set, without serializing the value.
            self.writes.oversized_bytes = bytes;
            return (Vec::new(), None);
        }
        (self.view.value(key).unwrap_or_default(), self.view.expires_at(key).flatten())
    }

    /// Runs a partial update of a value, and records the action unless its result shows that nothing changed.
    fn edit<'m, T>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut View<'_>) -> Result<T, WrongType>,
        action: impl FnOnce(&T) -> Option<Action<'m>>,
    ) -> Result<T, WrongType> {
        self.track_value_read(self.database, key);
        let result = edit(&mut self.view)?;
        if let Some(action) = action(&result) {
            self.record(key, action);
        }
        Ok(result)
    }

    /// The expiry time of a hash field, if the field has a TTL. The field may expire before the write set is
    /// applied, without a new version of the hash. So a mutation of the field must state its value and
    /// expiry.
    fn field_expiry(&self, key: &[u8], field: &[u8]) -> Option<UnixMillis> {
        let hash = self.view.hash(key).ok().flatten().filter(|_| !is_available(self.database))?;
        hash.expires_at(field, self.view.now()).flatten()
    }
}

impl Database for RecordingView<'_> {
    fn now(&self) -> UnixMillis {
        self.view.now()
    }

    fn kind(&self, key: &[u8]) -> Option<Kind> {
        self.track_metadata_read(self.database, key);
        self.view.kind(key)
    }

    fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.string(key)
    }

    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>> {
        self.track_metadata_read(self.database, key);
        self.view.expires_at(key)
    }

    fn key_info(&self, key: &[u8]) -> Option<KeyInfo> {
        self.track_value_read(self.database, key);
        self.view.key_info(key).map(|info| KeyInfo { revision: Revision::NONE, ..info })
    }

    fn encoding(&self, key: &[u8]) -> Option<&'static str> {
        self.track_value_read(self.database, key);
        self.view.encoding(key)
    }

    fn len(&self) -> u64 {
        self.needs_whole_shard.set(true);
        self.view.len()
    }

    fn pick(&self, seed: u64) -> Option<Vec<u8>> {
        self.needs_whole_shard.set(true);
        self.view.pick(seed)
    }

    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition> {
        self.needs_whole_shard.set(true);
        self.view.scan(from, limit, visit)
    }

    fn dump(&self, key: &[u8]) -> Option<Bytes> {
        self.track_value_read(self.database, key);
        self.view.dump(key)
    }

    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        self.track_overwrite(self.database, key);
        self.view.put_string(key, value, expiry);
        self.record(key, Action::PutString { value, expiry });
    }

    fn add_to_string(&mut self, key: &[u8], sum: &[u8]) {
        self.track_value_read(self.database, key);
        self.view.add_to_string(key, sum);
        self.record(key, Action::AddToString { sum });
    }

    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType> {
        let action = Action::Splice { offset: offset as u64, part };
        self.edit(key, |view| view.splice_string(key, offset, part), |_| (!part.is_empty()).then_some(action))
    }

    fn edit_string(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut [u8])) {
        // An available database merges whole values.
        if is_available(self.database) {
            return edit_copy(self, key, edit);
        }
        let Ok(Some(old)) = self.string(key).map(|string| string.map(StringRef::bytes)) else { return };
        let mut new = old.to_vec();
        edit(&mut new);
        // Only the changed blocks go into the write set.
        let blocks = old.chunks(EDITED_BLOCK_BYTES).zip(new.chunks(EDITED_BLOCK_BYTES)).enumerate();
        let changed = blocks.filter(|(_, (old, new))| old != new).map(|(nth, _)| nth * EDITED_BLOCK_BYTES);
        for offset in Vec::from_iter(changed) {
            _ = self.splice_string(key, offset, &new[offset..new.len().min(offset + EDITED_BLOCK_BYTES)]);
        }
    }

    fn set_bits(&mut self, key: &[u8], offset: usize, part: &[u8], mask: &[u8]) -> Result<(), WrongType> {
        if self.layout.records_bits {
            let action = Action::SetBits { offset: offset as u64, part, mask };
            return self.edit(key, |view| view.set_bits(key, offset, part, mask), |()| Some(action));
        }
        let is_unchanged = self.string(key)?.is_some_and(|value| value.has_at(offset, part));
        if is_unchanged { Ok(()) } else { self.splice_string(key, offset, part).map(drop) }
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        self.track_overwrite(self.database, key);
        let existed = self.view.remove(key);
        // An available database only hides an expired key, and a concurrent TTL extension would revive it.
        if existed || is_available(self.database) {
            self.record(key, Action::Remove);
        }
        existed
    }

    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool {
        self.track_metadata_read(self.database, key);
        let exists = self.view.set_expiry(key, at);
        if exists {
            self.record(key, Action::SetExpiry { at });
        }
        exists
    }

    fn touch(&mut self, key: &[u8]) -> bool {
        self.track_metadata_read(self.database, key);
        self.view.touch(key)
    }

    fn set_usage(&mut self, key: &[u8], idle_ms: Option<u64>, frequency: Option<u8>) {
        self.track_metadata_read(self.database, key);
        self.view.set_usage(key, idle_ms, frequency);
        self.record(key, Action::SetUsage { idle_ms, frequency });
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool {
        let same_shard = self.layout.slots.group_of_key(from) == self.layout.slots.group_of_key(to);
        self.track_value_read(self.database, from);
        if from == to {
            return self.view.rename(from, to);
        }
        self.track_metadata_read(self.database, to);
        let cross_shard = (!same_shard).then(|| self.serialize(from));
        let existed = self.view.rename(from, to);
        if !existed {
            return false;
        }
        self.track_overwrite(self.database, to);
        match cross_shard {
            Some((value, expires_at)) => {
                self.record(to, Action::Put { value: &value, expires_at });
                self.record(from, Action::Remove);
            }
            None => self.record(from, Action::Rename { to }),
        }
        true
    }

    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool {
        self.track_value_read(self.database, from);
        if from == to && into == self.database {
            return self.view.copy(from, into, to);
        }
        self.track_metadata_read(into, to);
        let cross_shard = self.layout.slots.group_of_key(from) != self.layout.slots.group_of_key(to);
        let serialized = (cross_shard || self.logs_copied_values).then(|| self.serialize(from));
        if !self.view.copy(from, into, to) {
            return false;
        }
        self.track_overwrite(into, to);
        match serialized {
            Some((value, expires_at)) => {
                self.record_in(into, to, Action::Put { value: &value, expires_at });
            }
            None => self.record(from, Action::Copy { into, to }),
        }
        true
    }

    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.track_metadata_read(database, key);
        self.view.exists_in(database, key)
    }

    fn charge_restore(&self, dump: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
        self.view.charge_restore(dump, meter)
    }

    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump> {
        // The effect is logged, so it must be in a form that every release reads.
        let portable = keyspace::rdb::portable_dump(dump);
        let dump = portable.as_deref().unwrap_or(dump);
        self.track_metadata_read(self.database, key);
        self.view.restore(key, dump, expiry)?;
        self.track_overwrite(self.database, key);
        if is_available(self.database) && !self.view.kind(key).is_none_or(Kind::is_mergeable) {
            self.view.remove(key);
            return Err(BadDump);
        }
        let expires_at = if let Expiry::At(at) = expiry { Some(at) } else { None };
        // The dump without its version and checksum, which have been verified.
        let value = &dump[..dump.len() - keyspace::rdb::DUMP_FOOTER_BYTES];
        self.record(key, Action::Put { value, expires_at });
        Ok(())
    }

    fn clear(&mut self) {
        self.needs_whole_shard.set(true);
        self.view.clear();
    }

    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.notify_in(self.database, class, event, key);
    }

    fn notify_in(&mut self, database: DatabaseId, class: EventClass, event: &'static str, key: &[u8]) {
        if self.layout.event_classes.has(class) {
            self.record_in(database, key, Action::Notify { class, event, fields: Vec::new() });
        }
    }

    fn notify_fields(&mut self, event: &'static str, key: &[u8], fields: &[&[u8]]) {
        if self.layout.event_classes.has(EventClass::Fields) {
            self.record(key, Action::Notify { class: EventClass::Fields, event, fields: fields.to_vec() });
        }
    }
}

impl Lists for RecordingView<'_> {
    fn list(&self, key: &[u8]) -> Result<Option<&dyn List>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.list(key)
    }

    fn list_insert(&mut self, key: &[u8], at: usize, elements: &[&[u8]]) -> Result<usize, WrongType> {
        let action = Action::ListInsert { at: at as u64, elements: elements.to_vec() };
        self.edit(key, |view| view.list_insert(key, at, elements), |_| Some(action))
    }

    fn list_remove(&mut self, key: &[u8], from: usize, count: usize) -> Result<(), WrongType> {
        let action = Action::ListRemove { from: from as u64, count: count as u64 };
        self.edit(key, |view| view.list_remove(key, from, count), |()| (count > 0).then_some(action))
    }

    fn list_replace(&mut self, key: &[u8], at: usize, element: &[u8]) -> Result<bool, WrongType> {
        let action = Action::ListReplace { at: at as u64, element };
        self.edit(key, |view| view.list_replace(key, at, element), |existed| existed.then_some(action))
    }
}

impl Sets for RecordingView<'_> {
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.set(key)
    }

    fn set_add(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let action = Action::SetAdd { members: members.to_vec() };
        let is_merged = is_available(self.database);
        self.edit(key, |view| view.set_add(key, members), |new| (*new > 0 || is_merged).then_some(action))
    }

    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let action = Action::SetRemove { members: members.to_vec() };
        self.edit(key, |view| view.set_remove(key, members), |removed| (*removed > 0).then_some(action))
    }
}

impl Hashes for RecordingView<'_> {
    fn hash(&self, key: &[u8]) -> Result<Option<&dyn Hash>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.hash(key)
    }

    fn hash_set(
        &mut self,
        key: &[u8],
        fields: &[(&[u8], &[u8])],
        expiry: Expiry,
    ) -> Result<usize, WrongType> {
        if expiry == Expiry::Keep && fields.iter().any(|(field, _)| self.field_expiry(key, field).is_some()) {
            let each = fields.iter().map(|(field, value)| {
                let expiry = self.field_expiry(key, field).map_or(Expiry::Clear, Expiry::At);
                self.hash_set(key, &[(field, value)], expiry)
            });
            return each.sum();
        }
        let action = Action::HashSet { fields: fields.to_vec(), expiry };
        self.edit(key, |view| view.hash_set(key, fields, expiry), |_| Some(action))
    }

    fn hash_add(&mut self, key: &[u8], field: &[u8], sum: &[u8]) -> Result<(), WrongType> {
        if let Some(at) = self.field_expiry(key, field) {
            return self.hash_set(key, &[(field, sum)], Expiry::At(at)).map(drop);
        }
        let action = Action::HashAdd { field, sum };
        self.edit(key, |view| view.hash_add(key, field, sum), |()| Some(action))
    }

    fn hash_remove(&mut self, key: &[u8], fields: &[&[u8]]) -> Result<usize, WrongType> {
        let action = Action::HashRemove { fields: fields.to_vec() };
        let may_hide = is_available(self.database);
        self.edit(
            key,
            |view| view.hash_remove(key, fields),
            |removed| (*removed > 0 || may_hide).then_some(action),
        )
    }

    fn hash_set_expiry(
        &mut self,
        key: &[u8],
        field: &[u8],
        at: Option<UnixMillis>,
    ) -> Result<bool, WrongType> {
        if self.field_expiry(key, field).is_some() {
            let value =
                self.view.hash(key)?.and_then(|hash| hash.get(field, self.view.now())).map(<[u8]>::to_vec);
            let expiry = at.map_or(Expiry::Clear, Expiry::At);
            return self.hash_set(key, &[(field, &value.unwrap_or_default())], expiry).map(|_| true);
        }
        let action = Action::HashSetExpiry { field, at };
        self.edit(key, |view| view.hash_set_expiry(key, field, at), |existed| existed.then_some(action))
    }
}

impl SortedSets for RecordingView<'_> {
    fn sorted_set(&self, key: &[u8]) -> Result<Option<&dyn SortedSet>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.sorted_set(key)
    }

    fn sorted_set_put(&mut self, key: &[u8], members: &[(&[u8], f64)]) -> Result<usize, WrongType> {
        let action = Action::SortedSetPut { members: members.to_vec() };
        self.edit(key, |view| view.sorted_set_put(key, members), |_| Some(action))
    }

    fn sorted_set_add(&mut self, key: &[u8], member: &[u8], sum: f64) -> Result<(), WrongType> {
        let action = Action::SortedSetAdd { member, sum };
        self.edit(key, |view| view.sorted_set_add(key, member, sum), |()| Some(action))
    }

    fn sorted_set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let action = Action::SortedSetRemove { members: members.to_vec() };
        self.edit(
            key,
            |view| view.sorted_set_remove(key, members),
            |removed| (*removed > 0).then_some(action),
        )
    }
}

impl Streams for RecordingView<'_> {
    fn stream(&self, key: &[u8]) -> Result<Option<&dyn Stream>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.stream(key)
    }

    fn stream_create(&mut self, key: &[u8]) -> Result<bool, WrongType> {
        self.edit(key, |view| view.stream_create(key), |is_new| is_new.then_some(Action::StreamCreate))
    }

    fn stream_append(&mut self, key: &[u8], id: StreamId, fields: Fields<'_>) -> Result<(), WrongType> {
        self.edit(
            key,
            |view| view.stream_append(key, id, fields),
            |()| Some(Action::StreamAppend { id, fields }),
        )
    }

    fn stream_remove(&mut self, key: &[u8], ids: &[StreamId]) -> Result<usize, WrongType> {
        let action = Action::StreamRemove { ids: ids.to_vec() };
        self.edit(key, |view| view.stream_remove(key, ids), |removed| (*removed > 0).then_some(action))
    }

    fn stream_trim(&mut self, key: &[u8], count: usize) -> Result<(), WrongType> {
        let action = Action::StreamTrim { count: count as u64 };
        self.edit(key, |view| view.stream_trim(key, count), |()| (count > 0).then_some(action))
    }

    fn stream_set_info(&mut self, key: &[u8], info: StreamInfo) -> Result<bool, WrongType> {
        let action = Action::StreamSetInfo { info };
        self.edit(key, |view| view.stream_set_info(key, info), |existed| existed.then_some(action))
    }

    fn stream_deduplicate(&mut self, key: &[u8], edit: DeduplicationEdit<'_>) -> Result<bool, WrongType> {
        let action = Action::StreamDeduplicate { edit };
        self.edit(key, |view| view.stream_deduplicate(key, edit), |existed| existed.then_some(action))
    }

    fn group_put(&mut self, key: &[u8], group: &[u8], info: GroupInfo) -> Result<bool, WrongType> {
        let action = Action::GroupPut { group, info };
        self.edit(key, |view| view.group_put(key, group, info), |existed| existed.then_some(action))
    }

    fn group_remove(&mut self, key: &[u8], group: &[u8]) -> Result<bool, WrongType> {
        let action = Action::GroupRemove { group };
        self.edit(key, |view| view.group_remove(key, group), |existed| existed.then_some(action))
    }

    fn consumer_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
        info: ConsumerInfo,
    ) -> Result<bool, WrongType> {
        let action = Action::ConsumerPut { group, consumer, info };
        let put = |view: &mut View<'_>| view.consumer_put(key, group, consumer, info);
        self.edit(key, put, |existed| existed.then_some(action))
    }

    fn consumer_remove(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
    ) -> Result<Option<usize>, WrongType> {
        let action = Action::ConsumerRemove { group, consumer };
        let remove = |view: &mut View<'_>| view.consumer_remove(key, group, consumer);
        self.edit(key, remove, |pending| pending.is_some().then_some(action))
    }

    fn pending_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        id: StreamId,
        pending: PendingEntry,
    ) -> Result<bool, WrongType> {
        let action = Action::PendingPut { group, id, pending: pending.clone() };
        self.edit(key, |view| view.pending_put(key, group, id, pending), |stored| stored.then_some(action))
    }

    fn pending_remove(&mut self, key: &[u8], group: &[u8], id: StreamId) -> Result<bool, WrongType> {
        let action = Action::PendingRemove { group, id };
        self.edit(key, |view| view.pending_remove(key, group, id), |removed| removed.then_some(action))
    }
}

impl Documents for RecordingView<'_> {
    fn document(&self, key: &[u8]) -> Result<Option<&dyn Document>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.document(key)
    }

    fn document_edit(&mut self, key: &[u8], edit: &Edit) -> Result<bool, WrongType> {
        let action = Action::DocumentEdit { edit: &edits::encode_of_document(edit) };
        self.edit(key, |view| view.document_edit(key, edit), |fits| fits.then_some(action))
    }
}

impl Filters for RecordingView<'_> {
    fn filter(&self, key: &[u8]) -> Result<Option<&dyn Filter>, WrongType> {
        self.track_value_read(self.database, key);
        self.view.filter(key)
    }

    fn bytes_of_header(&self, header: &[u8]) -> Option<u64> {
        self.view.bytes_of_header(header)
    }

    fn filter_edit(
        &mut self,
        key: &[u8],
        edit: FilterEdit<'_>,
    ) -> Result<Result<(), FilterError>, WrongType> {
        let action = Action::FilterEdit { edit };
        self.edit(key, |view| view.filter_edit(key, edit), |result| result.is_ok().then_some(action))
    }
}
