//! A database as commands see it: they read what is shown, and each mutator changes the elements and what is shown alike. What a mutator
//! answers is what the shown database answers, so that replies are those of any other database.
//!
//! Lists and streams can't be kept honestly by copies that change apart from each other: commands on them are refused before they come here,
//! and what comes all the same changes nothing.

use crate::cell;
use crate::data::{Entry, Spot};
use crate::element::{Element, Life, Until};
use crate::entries::Part;
use crate::store::Store;
use alloc::boxed::Box;
use alloc::vec::Vec;
use base::database::notes::Annotated;
use base::database::streams::{ConsumerInfo, Fields, GroupInfo, PendingEntry, Stream, StreamInfo};
use base::database::{
    BadDump, Database, EventClass, Expiry, Facts, Hash, Hashes, Kind, List, Lists, ScanPosition, Set, Sets,
    SortedSet, SortedSets, StreamId, Streams, WrongType,
};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use core::fmt;

/// Lists and streams.
mod refused;

/// One available database at one moment.
pub struct View<'a> {
    store: &'a mut Store,
    database: DatabaseId,
    shown: &'a mut dyn Annotated,
}

impl fmt::Debug for View<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("database", &self.database).finish_non_exhaustive()
    }
}

/// How elements say when something expires.
fn said(at: Option<UnixMillis>) -> Until {
    at.map_or(Until::UNSAID, |at| Until(at.0))
}

impl<'a> View<'a> {
    pub(crate) fn new(store: &'a mut Store, database: DatabaseId, shown: &'a mut dyn Annotated) -> Self {
        Self { store, database, shown }
    }

    fn spot<'k>(&self, key: &'k [u8], part: Part<'k>) -> Spot<'k> {
        self.store.spot(self.database, key, part)
    }

    /// Does something to a key that may have a note.
    fn opened<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Self) -> R) -> R {
        let spot = self.spot(key, Part::Text);
        self.store.open(spot, self.shown);
        let result = change(self);
        self.store.close(spot, self.shown);
        result
    }

    /// How long `key` is to live if it goes on as it is: that it doesn't expire may have been said against others, who gave it a time.
    fn kept_life(&self, key: &[u8]) -> Until {
        let entry = self.shown.expires_at(key).and_then(|_| self.store.entry(self.database, key));
        entry.map_or(Until::UNSAID, Entry::until)
    }

    /// The same of a field of a hash.
    fn kept_due(&self, key: &[u8], field: &[u8]) -> Until {
        let hash = self.shown.hash(key).ok().flatten();
        match hash.and_then(|hash| hash.expires_at(field, self.shown.now())) {
            Some(_) => cell::life(self.store.elements(self.spot(key, Part::Field(field)))).own,
            None => Until::UNSAID,
        }
    }

    /// How long a new part of `key` is to live: as long as the rest. Where nothing is shown, whatever is left there has expired, and goes.
    fn life_of(&mut self, key: &[u8]) -> Until {
        if self.shown.expires_at(key).is_some() {
            return self.store.entry(self.database, key).map_or(Until::UNSAID, Entry::until);
        }
        if self.store.open.is_none() {
            self.release(key);
        }
        self.store.remove_parts(self.database, key, |_| true);
        Until::UNSAID
    }

    /// Something was taken out of `key`: if nothing of its type is left, another type may be hidden there. What is left goes on living as long
    /// as the key did, though nobody may have said that of it: removals change no life.
    fn uncover(&mut self, key: &[u8]) {
        let Some(until) = self.store.entry(self.database, key).map(Entry::until) else { return };
        match self.shown.expires_at(key) {
            None => self.store.show(self.spot(key, Part::Text), self.shown),
            Some(at) if until.time() != at => {
                self.store.lengthen(self.database, key, at.map_or(Until::FOREVER, |at| Until(at.0)));
            }
            Some(_) => {}
        }
    }

    /// What is shown under `key` is about to be changed as a whole, and not through this view.
    pub fn release(&mut self, key: &[u8]) {
        self.store.unpack(self.spot(key, Part::Text), self.shown);
    }

    /// What is shown under `key`, which was [released](View::release), has changed: it is written anew, whatever was there.
    pub fn adopt(&mut self, key: &[u8]) {
        let (database, now) = (self.database, self.shown.now());
        self.store.remove_parts(database, key, |_| true);
        let until = said(self.shown.expires_at(key).flatten());
        let (store, shown) = (&mut *self.store, &*self.shown);
        if let Ok(Some(value)) = shown.string(key) {
            store.put(store.spot(database, key, Part::Text), (value, Life::of_key(until)), now);
        } else if let Ok(Some(hash)) = shown.hash(key) {
            hash.walk(now, &mut |field, value| {
                let own = said(hash.expires_at(field, now).flatten());
                store.put(
                    store.spot(database, key, Part::Field(field)),
                    (value, Life { key: until, own }),
                    now,
                );
                true
            });
        } else if let Ok(Some(set)) = shown.set(key) {
            set.walk(&mut |member| {
                store.insert(database, key, member, until);
                true
            });
        } else if let Ok(Some(set)) = shown.sorted_set(key) {
            set.walk(0, base::database::Direction::Forward, &mut |member, score| {
                let score = score.to_bits().to_le_bytes();
                store.put(
                    store.spot(database, key, Part::Scored(member)),
                    (&score, Life::of_key(until)),
                    now,
                );
                true
            });
        }
        self.store.close(self.spot(key, Part::Text), self.shown);
    }

    /// Removes `key` if it has expired, or those of its fields that have. Whether anything was removed.
    pub fn remove_expired(&mut self, key: &[u8]) -> bool {
        self.opened(key, |view| view.remove_due(key))
    }

    fn remove_due(&mut self, key: &[u8]) -> bool {
        let now = self.shown.now();
        let Some(entry) = self.store.entry(self.database, key) else { return false };
        if entry.until().time().is_some_and(|at| at <= now) {
            self.store.remove_parts(self.database, key, |_| true);
            // Which tells that it had expired.
            self.shown.remove(key);
            return true;
        }
        // What stands unread beside a newer value doesn't take it along.
        let is_due = |elements: &[Element]| cell::life(elements).own.time().is_some_and(|at| at <= now);
        let due = entry.parts_of(Kind::Hash).filter(|(_, elements)| is_due(elements));
        let due: Vec<Box<[u8]>> = due.map(|(field, _)| field.into()).collect();
        for field in &due {
            self.store.remove(self.database, key, Part::Field(field));
            self.store.show(self.spot(key, Part::Field(field)), self.shown);
        }
        if !due.is_empty() && self.shown.kind(key).is_some() {
            self.shown.notify(EventClass::Hash, "hexpired", key);
        }
        !due.is_empty()
    }
}

impl Database for View<'_> {
    fn now(&self) -> UnixMillis {
        self.shown.now()
    }

    fn kind(&self, key: &[u8]) -> Option<Kind> {
        self.shown.kind(key)
    }

    fn string(&self, key: &[u8]) -> Result<Option<&[u8]>, WrongType> {
        self.shown.string(key)
    }

    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>> {
        self.shown.expires_at(key)
    }

    fn facts(&self, key: &[u8]) -> Option<Facts> {
        self.shown.facts(key)
    }

    fn len(&self) -> u64 {
        self.shown.len()
    }

    fn is_merged(&self) -> bool {
        true
    }

    fn pick(&self, seed: u64) -> Option<Vec<u8>> {
        self.shown.pick(seed)
    }

    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition> {
        self.shown.scan(from, limit, visit)
    }

    fn dump(&self, key: &[u8]) -> Option<Bytes> {
        self.shown.dump(key)
    }

    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        let now = self.now();
        let spot = self.spot(key, Part::Text);
        let until = match expiry {
            Expiry::At(at) if at <= now => {
                self.remove(key);
                return;
            }
            Expiry::At(at) => Some(Until(at.0)),
            Expiry::Clear => Some(Until::UNSAID),
            Expiry::Keep => None,
        };
        if until.is_some_and(|until| self.store.overwrite(spot, (value, until), now, self.shown)) {
            return;
        }
        self.store.open(spot, self.shown);
        let until = until.unwrap_or_else(|| self.kept_life(key));
        if self.store.entry_of(spot).is_some_and(Entry::has_collections) {
            self.store.remove_parts(self.database, key, |part| part != Part::Text);
        }
        self.store.put(spot, (value, Life::of_key(until)), now);
        self.store.put_away(spot, value, expiry, self.shown);
    }

    fn add_to_string(&mut self, key: &[u8], sum: &[u8]) {
        let spot = self.spot(key, Part::Text);
        if self.store.count(spot, sum, self.shown) {
            return;
        }
        self.store.open(spot, self.shown);
        let (now, until) = (self.now(), self.life_of(key));
        let sum = self.store.add(spot, (sum, Life::of_key(until)), now);
        self.store.put_away(spot, &sum, Expiry::Keep, self.shown);
    }

    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType> {
        self.opened(key, |view| {
            let (now, until) = (view.now(), view.life_of(key));
            let length = view.shown.splice_string(key, offset, part)?;
            if !part.is_empty() {
                let value = view.shown.string(key)?.unwrap_or_default();
                view.store.put(view.spot(key, Part::Text), (value, Life::of_key(until)), now);
            }
            Ok(length)
        })
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        self.opened(key, |view| {
            view.store.remove_parts(view.database, key, |_| true);
            view.shown.remove(key)
        })
    }

    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool {
        let Some(before) = self.shown.expires_at(key) else { return false };
        if at.is_some_and(|at| at <= self.now()) {
            return self.remove(key);
        }
        self.opened(key, |view| {
            if before.is_some() || at.is_some() {
                view.store.set_until(view.database, key, at.map_or(Until::FOREVER, |at| Until(at.0)));
            }
            view.shown.set_expiry(key, at)
        })
    }

    fn touch(&mut self, key: &[u8]) -> bool {
        self.shown.touch(key)
    }

    fn set_usage(&mut self, key: &[u8], idle_ms: Option<u64>, frequency: Option<u8>) {
        self.shown.set_usage(key, idle_ms, frequency);
    }

    /// What was added to a counter becomes a value like any other: see [`Store::is_counted`].
    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool {
        if from != to {
            self.release(from);
            self.release(to);
            if self.shown.rename(from, to) {
                self.store.remove_parts(self.database, from, |_| true);
                self.adopt(to);
                return true;
            }
        }
        self.shown.kind(from).is_some()
    }

    /// Only within the database: nothing is copied into another one.
    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool {
        if into != self.database {
            return false;
        }
        let is_there = self.shown.kind(from).is_some();
        if from != to && is_there {
            self.release(to);
            self.shown.copy(from, into, to);
            self.adopt(to);
        }
        is_there
    }

    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.shown.exists_in(database, key)
    }

    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump> {
        self.release(key);
        self.shown.restore(key, dump, expiry)?;
        let is_kept = !matches!(self.shown.kind(key), Some(Kind::List | Kind::Stream));
        if !is_kept {
            self.shown.remove(key);
        }
        self.adopt(key);
        if is_kept { Ok(()) } else { Err(BadDump) }
    }

    fn clear(&mut self) {
        self.store.clear(self.database, self.shown);
        self.shown.clear();
    }

    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.shown.notify(class, event, key);
    }

    fn notify_in(&mut self, database: DatabaseId, class: EventClass, event: &'static str, key: &[u8]) {
        self.shown.notify_in(database, class, event, key);
    }
}

impl Hashes for View<'_> {
    fn hash(&self, key: &[u8]) -> Result<Option<&dyn Hash>, WrongType> {
        self.shown.hash(key)
    }

    fn hash_set(
        &mut self,
        key: &[u8],
        fields: &[(&[u8], &[u8])],
        expiry: Expiry,
    ) -> Result<usize, WrongType> {
        let now = self.now();
        self.shown.hash(key)?;
        let kept: Vec<_> = match expiry {
            Expiry::Keep => fields.iter().map(|(field, _)| self.kept_due(key, field)).collect(),
            _ => Vec::new(),
        };
        let key_life = self.life_of(key);
        for (index, (field, value)) in fields.iter().enumerate() {
            let own = match expiry {
                Expiry::At(at) if at <= now => {
                    self.store.remove(self.database, key, Part::Field(field));
                    continue;
                }
                Expiry::At(at) => Until(at.0),
                _ => kept.get(index).copied().unwrap_or_default(),
            };
            let life = Life { key: key_life, own };
            self.store.put(self.spot(key, Part::Field(field)), (value, life), now);
        }
        let new = self.shown.hash_set(key, fields, expiry)?;
        if matches!(expiry, Expiry::At(_)) {
            self.uncover(key);
        }
        Ok(new)
    }

    fn hash_add(&mut self, key: &[u8], field: &[u8], sum: &[u8]) -> Result<(), WrongType> {
        let now = self.now();
        let is_there = self.shown.hash(key)?.is_some_and(|hash| hash.expires_at(field, now).is_some());
        if !is_there {
            // What is left of it has expired.
            self.store.remove(self.database, key, Part::Field(field));
        }
        let own = self.kept_due(key, field);
        let life = Life { key: self.life_of(key), own };
        let sum = self.store.add(self.spot(key, Part::Field(field)), (sum, life), now);
        self.shown.hash_add(key, field, &sum)
    }

    fn hash_remove(&mut self, key: &[u8], fields: &[&[u8]]) -> Result<usize, WrongType> {
        let gone = self.shown.hash_remove(key, fields)?;
        if gone > 0 {
            fields.iter().for_each(|field| self.store.remove(self.database, key, Part::Field(field)));
            self.uncover(key);
        }
        Ok(gone)
    }

    fn hash_set_expiry(
        &mut self,
        key: &[u8],
        field: &[u8],
        at: Option<UnixMillis>,
    ) -> Result<bool, WrongType> {
        let now = self.now();
        let was_there = self.shown.hash_set_expiry(key, field, at)?;
        match at {
            _ if !was_there => {}
            Some(at) if at <= now => {
                self.store.remove(self.database, key, Part::Field(field));
                self.uncover(key);
            }
            at => {
                let own = at.map_or(Until::FOREVER, |at| Until(at.0));
                self.store.set_due(self.database, key, field, own);
            }
        }
        Ok(was_there)
    }
}

impl Sets for View<'_> {
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType> {
        self.shown.set(key)
    }

    fn set_add(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        self.shown.set(key)?;
        let until = self.life_of(key);
        members.iter().for_each(|member| self.store.insert(self.database, key, member, until));
        self.shown.set_add(key, members)
    }

    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let gone = self.shown.set_remove(key, members)?;
        if gone > 0 {
            members.iter().for_each(|member| self.store.remove(self.database, key, Part::Member(member)));
            self.uncover(key);
        }
        Ok(gone)
    }
}

impl SortedSets for View<'_> {
    fn sorted_set(&self, key: &[u8]) -> Result<Option<&dyn SortedSet>, WrongType> {
        self.shown.sorted_set(key)
    }

    fn sorted_set_put(&mut self, key: &[u8], members: &[(&[u8], f64)]) -> Result<usize, WrongType> {
        self.shown.sorted_set(key)?;
        let until = self.life_of(key);
        let now = self.now();
        for (member, score) in members {
            let score = score.to_bits().to_le_bytes();
            self.store.put(self.spot(key, Part::Scored(member)), (&score, Life::of_key(until)), now);
        }
        self.shown.sorted_set_put(key, members)
    }

    fn sorted_set_add(&mut self, key: &[u8], member: &[u8], sum: f64) -> Result<(), WrongType> {
        self.shown.sorted_set(key)?;
        let until = self.life_of(key);
        let now = self.now();
        let sum = sum.to_bits().to_le_bytes();
        let sum = self.store.add(self.spot(key, Part::Scored(member)), (&sum, Life::of_key(until)), now);
        let bits = <[u8; 8]>::try_from(&sum[..]).map(u64::from_le_bytes).expect("a score has eight bytes");
        self.shown.sorted_set_add(key, member, f64::from_bits(bits))
    }

    fn sorted_set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let gone = self.shown.sorted_set_remove(key, members)?;
        if gone > 0 {
            members.iter().for_each(|member| self.store.remove(self.database, key, Part::Scored(member)));
            self.uncover(key);
        }
        Ok(gone)
    }
}
