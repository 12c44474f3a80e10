//! The `Database` implementation for available databases. Reads go to the materialized view. Each mutator
//! updates both the elements and the view, and returns the view's result, so replies are the same as for any
//! other database.
//!
//! Lists and streams are unsupported, because their semantics can't be kept under concurrent updates. Their
//! commands are rejected earlier, and their mutators here change nothing.

use crate::data::Location;
use crate::element::{Deadline, Element, PartElements, Ttl};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl;
use crate::generation::Target;
use crate::store::Store;
use alloc::vec::Vec;
use base::database::StringRef;
use base::database::annotations::Annotated;
use base::database::streams::{ConsumerInfo, Fields, GroupInfo, PendingEntry, Stream, StreamInfo};
use base::database::{
    BadDump, Database, EventClass, Expiry, Hash, Hashes, KeyInfo, Kind, List, Lists, ScanPosition, Set, Sets,
    SortedSet, SortedSets, StreamId, Streams, WrongType,
};
use base::meter::{Meter, Overdraft};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use core::fmt;

/// Lists and streams.
mod unsupported;

/// One available database at one point in time.
pub struct View<'a> {
    store: &'a mut Store,
    database: DatabaseId,
    keyspace: &'a mut dyn Annotated,
}

impl fmt::Debug for View<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("database", &self.database).finish_non_exhaustive()
    }
}

/// Converts an optional expiry time to a `Deadline`.
fn to_deadline(at: Option<UnixMillis>) -> Deadline {
    at.map_or(Deadline::UNSET, |at| Deadline(at.0))
}

impl<'a> View<'a> {
    pub(crate) fn new(store: &'a mut Store, database: DatabaseId, keyspace: &'a mut dyn Annotated) -> Self {
        Self { store, database, keyspace }
    }

    fn locate<'k>(&self, key: &'k [u8], part: Part<'k>) -> Location<'k> {
        self.store.locate(self.database, key, part)
    }

    /// Runs `change` with a possibly annotated key open.
    fn with_open<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Self) -> R) -> R {
        let loc = self.locate(key, Part::String);
        self.store.open(loc, self.keyspace);
        let result = change(self);
        self.store.close(loc, self.keyspace);
        result
    }

    /// The TTL of a write to one part.
    fn ttl_of(&self, target: &Target, loc: Location<'_>) -> Ttl {
        target.ttl(self.store.origin(), || self.store.elements(loc))
    }

    /// The deadline for a write that keeps a field's TTL. Preserves `FOREVER`, which may be overriding a
    /// concurrent HEXPIRE.
    fn kept_field_deadline(&self, key: &[u8], field: &[u8]) -> Deadline {
        let hash = self.keyspace.hash(key).ok().flatten();
        match hash.and_then(|hash| hash.expires_at(field, self.keyspace.now())) {
            Some(_) => field_ttl::deadline(&self.store.elements(self.locate(key, Part::Field(field)))),
            None => Deadline::UNSET,
        }
    }

    /// Returns the deadline and generations that a write inherits from its key. If the key isn't visible, any
    /// leftover data has expired and is removed, and a generation begins.
    fn begin_write(&mut self, loc: Location<'_>) -> Target {
        self.begin_write_to(loc, self.keyspace.expires_at(loc.key).is_some())
    }

    /// Like `begin_write`, for a caller that knows whether the key is visible.
    fn begin_write_to(&mut self, loc: Location<'_>, is_visible: bool) -> Target {
        let (loc, now) = (loc.string(), self.now());
        if is_visible {
            return self.store.target_of(loc, now);
        }
        if self.store.open.is_none() {
            self.store.unpack(loc, self.keyspace);
        }
        self.store.remove_parts(self.database, loc.key, |_| true);
        self.store.begin_generation(loc, Deadline::UNSET, now)
    }

    /// Returns the deadline and generations that a write to a hash field inherits. Unlike `begin_write`, this
    /// keeps the other fields even if all have expired, because another node may have extended them.
    fn begin_field_write(&mut self, loc: Location<'_>, is_visible: bool) -> Target {
        let (loc, now) = (loc.string(), self.now());
        if !self.store.keeps_hidden_fields(loc, now) {
            return self.begin_write_to(loc, is_visible);
        }
        self.store.begin_generation(loc, Deadline::UNSET, now)
    }

    /// Whether TTLs are elements of their own.
    fn has_ttl_elements(&self) -> bool {
        if base::bug!(self.store.bugs.ttl_changes_rewrite_data) {
            return false;
        }
        self.store.rules.has_generations
    }

    /// Call after removing parts of `key`. If the visible type is empty now, a hidden type may become
    /// visible. Otherwise the key must keep its deadline, even if only the removed parts carried it.
    fn after_removal(&mut self, key: &[u8]) {
        let Some(until) = self.store.entry(self.database, key).map(Entry::key_deadline) else { return };
        match self.keyspace.expires_at(key) {
            None => self.store.materialize(self.locate(key, Part::String), self.keyspace),
            Some(at) if until.time() != at && self.has_ttl_elements() => match at {
                Some(at) => self.store.set_deadline(
                    self.locate(key, Part::String),
                    Deadline(at.0),
                    self.keyspace.now(),
                ),
                // The removal has emptied a generation without a TTL, so the key has a deadline again.
                None => self.store.materialize(self.locate(key, Part::String), self.keyspace),
            },
            Some(at) if until.time() != at => {
                self.store.extend_key_deadline(
                    self.database,
                    key,
                    at.map_or(Deadline::FOREVER, |at| Deadline(at.0)),
                );
            }
            Some(_) => {}
        }
    }

    /// Prepares `key` to be replaced directly in the materialized view.
    pub fn release(&mut self, key: &[u8]) {
        self.store.unpack(self.locate(key, Part::String), self.keyspace);
    }

    /// Replaces the elements of `key` with its materialized value. The key must have been passed to
    /// `View::release` before that value changed.
    pub fn adopt(&mut self, key: &[u8]) {
        let (database, now) = (self.database, self.keyspace.now());
        self.store.remove_parts(database, key, |_| true);
        let until = to_deadline(self.keyspace.expires_at(key).flatten());
        let (store, keyspace) = (&mut *self.store, &*self.keyspace);
        let ttl = store
            .begin_generation(store.locate(database, key, Part::String), until, now)
            .ttl(store.origin(), PartElements::default);
        if let Ok(Some(value)) = keyspace.string(key) {
            store.put(store.locate(database, key, Part::String), (&value.bytes(), Ttl::of_key(until)), now);
        } else if let Ok(Some(hash)) = keyspace.hash(key) {
            hash.walk(now, &mut |field, value| {
                let field_deadline = to_deadline(hash.expires_at(field, now).flatten());
                store.put(
                    store.locate(database, key, Part::Field(field)),
                    (value, Ttl { field: field_deadline, ..ttl }),
                    now,
                );
                true
            });
        } else if let Ok(Some(set)) = keyspace.set(key) {
            set.walk(&mut |member| {
                store.insert(store.locate(database, key, Part::Member(member)), ttl);
                true
            });
        } else if let Ok(Some(set)) = keyspace.sorted_set(key) {
            set.walk(0, base::database::Direction::Forward, &mut |member, score| {
                let score = score.to_bits().to_le_bytes();
                store.put(store.locate(database, key, Part::Scored(member)), (&score, ttl), now);
                true
            });
        }
        self.store.close(self.locate(key, Part::String), self.keyspace);
    }

    /// Evicts a key on all replicas.
    pub fn evict(&mut self, key: &[u8]) {
        let is_reported = self.store.rules.has_generations && self.keyspace.kind(key).is_some();
        if is_reported {
            self.store.batch().record(|writer| writer.evict(self.database, key));
        }
        self.remove(key);
        if is_reported {
            self.store.report_eviction(key, self.keyspace);
        }
    }

    /// Takes `key` out of the materialized view if it has expired, or else removes its expired fields and
    /// generations. Returns whether anything had expired.
    pub fn remove_expired(&mut self, key: &[u8]) -> bool {
        let (loc, now) = (self.locate(key, Part::String), self.now());
        let is_due = |view: &Self| {
            view.store.entry_of(loc).and_then(|entry| entry.key_deadline().time()).is_some_and(|at| at <= now)
        };
        if !self.store.rules.has_generations {
            return self.with_open(key, |view| match is_due(view) {
                true => {
                    view.store.remove_parts(view.database, key, |_| true);
                    // This emits the `expired` event.
                    view.keyspace.remove(key);
                    true
                }
                false => view.store.expire_fields(loc, view.keyspace),
            });
        }
        self.release(key);
        let has_fields = self.store.expire_fields(loc, self.keyspace);
        let has_generations = self.store.separate_ended(loc, None, now);
        if has_generations {
            self.store.rematerialize(loc, self.keyspace);
        }
        let (is_due, is_final) = (is_due(self), self.store.rules.is_standalone);
        let is_final = is_final || base::bug!(self.store.bugs.expiry_deletes_at_once);
        if is_due && is_final {
            self.store.remove_expired_key(loc);
        }
        self.store.open(loc, self.keyspace);
        self.store.materialize_deadline(loc, self.keyspace);
        has_fields || has_generations || is_due
    }
}

impl Database for View<'_> {
    fn now(&self) -> UnixMillis {
        self.keyspace.now()
    }

    fn kind(&self, key: &[u8]) -> Option<Kind> {
        self.keyspace.kind(key)
    }

    fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, WrongType> {
        self.keyspace.string(key)
    }

    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>> {
        self.keyspace.expires_at(key)
    }

    fn key_info(&self, key: &[u8]) -> Option<KeyInfo> {
        self.keyspace.key_info(key)
    }

    fn encoding(&self, key: &[u8]) -> Option<&'static str> {
        self.keyspace.encoding(key)
    }

    fn len(&self) -> u64 {
        self.keyspace.len()
    }

    fn pick(&self, seed: u64) -> Option<Vec<u8>> {
        self.keyspace.pick(seed)
    }

    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition> {
        self.keyspace.scan(from, limit, visit)
    }

    fn dump(&self, key: &[u8]) -> Option<Bytes> {
        self.keyspace.dump(key)
    }

    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        let now = self.now();
        let loc = self.locate(key, Part::String);
        let until = match expiry {
            Expiry::At(at) if at <= now => {
                self.remove(key);
                return;
            }
            Expiry::At(at) => Some(Deadline(at.0)),
            Expiry::Clear => Some(Deadline::UNSET),
            Expiry::Keep => None,
        };
        if until.is_some_and(|until| self.store.try_overwrite(loc, (value, until), now, self.keyspace)) {
            return;
        }
        self.store.open(loc, self.keyspace);
        let ttl = match until {
            None if self.keyspace.expires_at(key).is_some() => {
                let target = self.store.target_of(loc, now);
                self.ttl_of(&target, loc)
            }
            until => Ttl::of_key(until.unwrap_or_default()),
        };
        if self.store.entry_of(loc).is_some_and(Entry::has_collections) {
            self.store.remove_parts(self.database, key, |part| part != Part::String);
        }
        self.store.put(loc, (value, ttl), now);
        self.store.put_and_close(loc, value, expiry, self.keyspace);
    }

    fn add_to_string(&mut self, key: &[u8], sum: &[u8]) {
        let loc = self.locate(key, Part::String);
        if self.store.try_increment(loc, sum, self.keyspace) {
            return;
        }
        self.store.open(loc, self.keyspace);
        let target = self.begin_write(loc);
        let sum = self.store.add(loc, (sum, self.ttl_of(&target, loc)), target.now);
        self.store.put_and_close(loc, &sum, Expiry::Keep, self.keyspace);
    }

    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType> {
        self.with_open(key, |view| {
            let loc = view.locate(key, Part::String);
            let target = view.begin_write(loc);
            let length = view.keyspace.splice_string(key, offset, part)?;
            if !part.is_empty() {
                if view.store.entry_of(loc).is_some_and(Entry::has_bits) {
                    view.store.remove_parts(view.database, key, |part| matches!(part, Part::Bits(_)));
                }
                let (ttl, value) =
                    (view.ttl_of(&target, loc), view.keyspace.string(key)?.unwrap_or_default());
                view.store.put(loc, (&value.bytes(), ttl), target.now);
            }
            Ok(length)
        })
    }

    fn set_bits(&mut self, key: &[u8], offset: usize, part: &[u8], mask: &[u8]) -> Result<(), WrongType> {
        let is_changed = !self.keyspace.string(key)?.is_some_and(|it| it.has_at(offset, part));
        let has_bits = self.store.rules.has_generations;
        let has_bits = has_bits && !base::bug!(self.store.bugs.bitmaps_are_one_value);
        let loc = self.locate(key, Part::String);
        if has_bits {
            self.release(key);
        }
        // A counter is rewritten as a whole, because concurrent increments would change the digits under the
        // bits.
        let is_counter = |element: &Element| element.is_counter() && element.is_data();
        if !has_bits || self.keyspace.kind(key).is_some() && self.store.elements(loc).iter().any(is_counter) {
            return if is_changed { self.splice_string(key, offset, part).map(drop) } else { Ok(()) };
        }
        let target = self.begin_write(loc);
        self.store.set_bits(loc, offset, part, mask, &target);
        if is_changed { self.keyspace.splice_string(key, offset, part).map(drop) } else { Ok(()) }
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        self.with_open(key, |view| {
            view.store.remove_parts(view.database, key, |_| true);
            view.keyspace.remove(key)
        })
    }

    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool {
        let Some(before) = self.keyspace.expires_at(key) else { return false };
        if at.is_some_and(|at| at <= self.now()) {
            return self.remove(key);
        }
        self.with_open(key, |view| {
            let until = at.map_or(Deadline::FOREVER, |at| Deadline(at.0));
            match before.or(at) {
                None => {}
                Some(_) if view.has_ttl_elements() => {
                    view.store.set_deadline(view.locate(key, Part::String), until, view.keyspace.now())
                }
                Some(_) => view.store.set_key_deadline(view.database, key, until),
            }
            view.keyspace.set_expiry(key, at)
        })
    }

    fn touch(&mut self, key: &[u8]) -> bool {
        self.keyspace.touch(key)
    }

    fn set_usage(&mut self, key: &[u8], idle_ms: Option<u64>, frequency: Option<u8>) {
        self.keyspace.set_usage(key, idle_ms, frequency);
    }

    /// A counter becomes a plain value; see `Store::has_counter`.
    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool {
        if from != to {
            self.release(from);
            self.release(to);
            if self.keyspace.rename(from, to) {
                self.store.remove_parts(self.database, from, |_| true);
                self.adopt(to);
                return true;
            }
        }
        self.keyspace.kind(from).is_some()
    }

    /// Copying to another database isn't supported.
    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool {
        if into != self.database {
            return false;
        }
        let exists = self.keyspace.kind(from).is_some();
        if from != to && exists {
            self.release(to);
            self.keyspace.copy(from, into, to);
            self.adopt(to);
        }
        exists
    }

    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keyspace.exists_in(database, key)
    }

    fn charge_restore(&self, dump: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
        self.keyspace.charge_restore(dump, meter)
    }

    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump> {
        self.release(key);
        self.keyspace.restore(key, dump, expiry)?;
        let is_supported = self.keyspace.kind(key).is_none_or(Kind::is_mergeable);
        if !is_supported {
            self.keyspace.remove(key);
        }
        self.adopt(key);
        if is_supported { Ok(()) } else { Err(BadDump) }
    }

    fn clear(&mut self) {
        self.store.clear(self.database, self.keyspace);
        self.keyspace.clear();
    }

    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.keyspace.notify(class, event, key);
    }

    fn notify_fields(&mut self, event: &'static str, key: &[u8], fields: &[&[u8]]) {
        self.keyspace.notify_fields(event, key, fields);
    }

    fn notify_in(&mut self, database: DatabaseId, class: EventClass, event: &'static str, key: &[u8]) {
        self.keyspace.notify_in(database, class, event, key);
    }
}

impl Hashes for View<'_> {
    fn hash(&self, key: &[u8]) -> Result<Option<&dyn Hash>, WrongType> {
        self.keyspace.hash(key)
    }

    fn hash_set(
        &mut self,
        key: &[u8],
        fields: &[(&[u8], &[u8])],
        expiry: Expiry,
    ) -> Result<usize, WrongType> {
        let now = self.now();
        let (is_visible, key_loc) = (self.keyspace.hash(key)?.is_some(), self.locate(key, Part::String));
        let kept: Vec<_> = match expiry {
            Expiry::Keep => fields.iter().map(|(field, _)| self.kept_field_deadline(key, field)).collect(),
            _ => Vec::new(),
        };
        let target = self.begin_field_write(key_loc, is_visible);
        for (index, (field, value)) in fields.iter().enumerate() {
            let field_deadline = match expiry {
                Expiry::At(at) if at <= now => {
                    self.store.remove(self.database, key, Part::Field(field));
                    continue;
                }
                Expiry::At(at) => Deadline(at.0),
                _ => kept.get(index).copied().unwrap_or_default(),
            };
            let loc = key_loc.with_part(Part::Field(field), self.store.hasher);
            self.store.put(loc, (value, Ttl { field: field_deadline, ..self.ttl_of(&target, loc) }), now);
        }
        let new = self.keyspace.hash_set(key, fields, expiry)?;
        if matches!(expiry, Expiry::At(_)) {
            self.after_removal(key);
        }
        Ok(new)
    }

    fn hash_add(&mut self, key: &[u8], field: &[u8], sum: &[u8]) -> Result<(), WrongType> {
        let now = self.now();
        let hash = self.keyspace.hash(key)?;
        let (is_visible, exists) =
            (hash.is_some(), hash.is_some_and(|it| it.expires_at(field, now).is_some()));
        let loc = self.locate(key, Part::Field(field));
        if exists {
            self.store.remove_ended_of_field(loc);
        } else {
            // Any leftover elements of the field have expired.
            self.store.remove(self.database, key, Part::Field(field));
        }
        let (field_deadline, target) =
            (self.kept_field_deadline(key, field), self.begin_field_write(loc, is_visible));
        let sum = self.store.add(loc, (sum, Ttl { field: field_deadline, ..self.ttl_of(&target, loc) }), now);
        self.keyspace.hash_add(key, field, &sum)
    }

    fn hash_remove(&mut self, key: &[u8], fields: &[&[u8]]) -> Result<usize, WrongType> {
        let removed = self.keyspace.hash_remove(key, fields)?;
        // A hidden field is deleted too, or an extension would bring it back.
        if removed > 0 || self.store.rules.has_field_ttls {
            fields.iter().for_each(|field| self.store.remove(self.database, key, Part::Field(field)));
            self.after_removal(key);
        }
        Ok(removed)
    }

    fn hash_set_expiry(
        &mut self,
        key: &[u8],
        field: &[u8],
        at: Option<UnixMillis>,
    ) -> Result<bool, WrongType> {
        let now = self.now();
        let existed = self.keyspace.hash_set_expiry(key, field, at)?;
        match at {
            _ if !existed => {}
            Some(at) if at <= now => {
                self.store.remove(self.database, key, Part::Field(field));
                self.after_removal(key);
            }
            at => {
                let field_deadline = at.map_or(Deadline::FOREVER, |at| Deadline(at.0));
                self.store.set_field_deadline(self.locate(key, Part::Field(field)), field_deadline, now);
            }
        }
        Ok(existed)
    }
}

impl Sets for View<'_> {
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType> {
        self.keyspace.set(key)
    }

    fn set_add(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let (is_visible, key_loc) = (self.keyspace.set(key)?.is_some(), self.locate(key, Part::String));
        let target = self.begin_write_to(key_loc, is_visible);
        for member in members {
            let loc = key_loc.with_part(Part::Member(member), self.store.hasher);
            self.store.insert(loc, self.ttl_of(&target, loc));
        }
        self.keyspace.set_add(key, members)
    }

    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let removed = self.keyspace.set_remove(key, members)?;
        if removed > 0 {
            members.iter().for_each(|member| self.store.remove(self.database, key, Part::Member(member)));
            self.after_removal(key);
        }
        Ok(removed)
    }
}

impl SortedSets for View<'_> {
    fn sorted_set(&self, key: &[u8]) -> Result<Option<&dyn SortedSet>, WrongType> {
        self.keyspace.sorted_set(key)
    }

    fn sorted_set_put(&mut self, key: &[u8], members: &[(&[u8], f64)]) -> Result<usize, WrongType> {
        let (is_visible, key_loc) =
            (self.keyspace.sorted_set(key)?.is_some(), self.locate(key, Part::String));
        let target = self.begin_write_to(key_loc, is_visible);
        for (member, score) in members {
            let loc = key_loc.with_part(Part::Scored(member), self.store.hasher);
            let score = score.to_bits().to_le_bytes();
            self.store.put(loc, (&score, self.ttl_of(&target, loc)), target.now);
        }
        self.keyspace.sorted_set_put(key, members)
    }

    fn sorted_set_add(&mut self, key: &[u8], member: &[u8], sum: f64) -> Result<(), WrongType> {
        let (is_visible, loc) =
            (self.keyspace.sorted_set(key)?.is_some(), self.locate(key, Part::Scored(member)));
        let target = self.begin_write_to(loc, is_visible);
        let sum = self.store.add(loc, (&sum.to_bits().to_le_bytes(), self.ttl_of(&target, loc)), target.now);
        let bits = <[u8; 8]>::try_from(&sum[..]).map(u64::from_le_bytes).expect("a score has eight bytes");
        self.keyspace.sorted_set_add(key, member, f64::from_bits(bits))
    }

    fn sorted_set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let removed = self.keyspace.sorted_set_remove(key, members)?;
        if removed > 0 {
            members.iter().for_each(|member| self.store.remove(self.database, key, Part::Scored(member)));
            self.after_removal(key);
        }
        Ok(removed)
    }
}
