//! Hashes, with an index of field deadlines. A small hash keeps insertion order, which Redis applications
//! rely on. A large hash is ordered by the keyed hash of its field names.

use super::form::{Form, TreeForm};
use super::members::Members;
use super::{Collection, FieldExpiry, Typed, digest_bytes};
use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::collections;
use crate::packed::FieldRow;
use crate::position::MemberOrder;
use crate::rdb::{HashField, Value};
use crate::tree::{BULK_MIN, Element, Tree, slot_bytes};
use crate::view::View;
use base::UnixMillis;
use base::database::hashes::Indexed;
use base::database::{Database, Expiry, Hash, Hashes, WrongType};
use field::{FieldHash, NewField};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// The encoding of a field in a tree.
mod field;

const DUPLICATE: BadChunk = BadChunk("a duplicate field");

/// A field's deadline, and the hash by which the field is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FieldDeadline {
    at: UnixMillis,
    hash: u64,
}

impl Element for FieldDeadline {
    type Key = Self;

    fn key(&self) -> Self {
        *self
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

/// The tree form of a hash.
#[derive(Clone, Debug)]
pub(crate) struct HashTree {
    pub(super) fields: Members<FieldHash>,
    /// The fields' deadlines, earliest first. Fields with the same deadline and hash have one element each.
    deadlines: Tree<FieldDeadline>,
}

/// A hash.
pub(crate) type HashValue = Form<HashTree>;

impl FieldRow<'_> {
    fn is_live(&self, now: UnixMillis) -> bool {
        self.until.is_none_or(|until| until > now)
    }
}

impl HashTree {
    fn count_expired(&self, now: UnixMillis) -> usize {
        let key = FieldDeadline { at: now, hash: u64::MAX };
        self.deadlines.search(key, |deadline| deadline.at <= now)
    }

    fn add_deadline(&mut self, until: Option<UnixMillis>, hash: u64) {
        let Some(at) = until else { return };
        let new = FieldDeadline { at, hash };
        let rank = self.deadlines.search(new, |deadline| *deadline < new);
        self.deadlines.insert(rank, new);
    }

    fn remove_deadline(&mut self, until: Option<UnixMillis>, hash: u64) {
        let Some(at) = until else { return };
        let old = FieldDeadline { at, hash };
        let rank = self.deadlines.search(old, |deadline| *deadline < old);
        let known = self.deadlines.get(rank) == Some(&old);
        base::invariant!("every volatile field has its deadline", known);
        self.deadlines.remove(rank);
    }

    /// Sets a field. Returns its old deadline, if it existed.
    fn put(&mut self, row: FieldRow<'_>) -> Option<Option<UnixMillis>> {
        let (hash, until) = (self.fields.hash(row.name), row.until);
        let before = field::encode(hash, row, |field| self.fields.put(field, |old| old.row().until));
        if before.flatten() != until {
            self.remove_deadline(before.flatten(), hash);
            self.add_deadline(until, hash);
        }
        before
    }

    /// Removes a field. Returns whether it was live at `now`.
    fn remove(&mut self, name: &[u8], now: UnixMillis) -> bool {
        let removed = self.fields.remove(name, |old| (old.key(), old.row().until, old.row().is_live(now)));
        let Some((hash, until, was_live)) = removed else { return false };
        self.remove_deadline(until, hash);
        was_live
    }

    fn remove_expired(&mut self, now: UnixMillis) -> usize {
        let count = self.count_expired(now);
        for deadline in self.deadlines.remove_range(0, count).iter() {
            let removed =
                self.fields.remove_hashed(deadline.hash, |field| field.row().until == Some(deadline.at));
            base::invariant!("a deadline belongs to a field", removed);
        }
        count
    }
}

impl HashValue {
    /// See `Collection::load_part`.
    pub(super) fn load_part(&mut self, fields: &[HashField], order: MemberOrder) -> Result<(), BadChunk> {
        if self.field_expiry().first.is_none() && fields.iter().all(|field| field.expires_at.is_none()) {
            let new = self.put_all(fields.iter().map(|field| (&field.field[..], &field.value[..])), order);
            return if new < fields.len() { Err(DUPLICATE) } else { Ok(()) };
        }
        for HashField { field, value, expires_at } in fields {
            if self.find(field).is_some() {
                return Err(DUPLICATE);
            }
            self.put(FieldRow { name: field, value, until: *expires_at }, order);
        }
        Ok(())
    }

    /// How many fields have expired at `now` and aren't removed.
    fn count_expired(&self, now: UnixMillis) -> usize {
        match self {
            Form::Packed(packed) if packed.is_flagged() => {
                self.rows().filter(|row| !row.is_live(now)).count()
            }
            Form::Packed(_) => 0,
            Form::Tree(hash) => hash.count_expired(now),
        }
    }

    /// The names of the fields that have expired at `now` and aren't removed yet.
    pub(crate) fn expired_names(&self, now: UnixMillis) -> Vec<Box<[u8]>> {
        let Form::Tree(hash) = self else {
            return self.rows().filter(|row| !row.is_live(now)).map(|row| Box::from(row.name)).collect();
        };
        let due = hash.deadlines.iter().take(hash.count_expired(now));
        let field = |deadline: &FieldDeadline| {
            hash.fields.find_hashed(deadline.hash, |field| field.row().until == Some(deadline.at))
        };
        due.filter_map(field).map(|(_, field)| Box::from(field.row().name)).collect()
    }

    pub(super) fn is_empty_at(&self, now: UnixMillis) -> bool {
        self.count() == self.count_expired(now)
    }

    pub(super) fn field_expiry(&self) -> FieldExpiry {
        match self {
            Form::Packed(packed) if packed.is_flagged() => {
                let deadlines = || self.rows().map(|row| row.until);
                let all_are_volatile = deadlines().all(|until| until.is_some());
                FieldExpiry {
                    first: deadlines().flatten().min(),
                    all: if all_are_volatile { deadlines().flatten().max() } else { None },
                }
            }
            Form::Packed(_) => FieldExpiry::default(),
            Form::Tree(hash) => {
                let all_are_volatile = hash.deadlines.len() == hash.len();
                FieldExpiry {
                    first: hash.deadlines.first().map(|deadline| deadline.at),
                    all: if all_are_volatile {
                        hash.deadlines.last().map(|deadline| deadline.at)
                    } else {
                        None
                    },
                }
            }
        }
    }

    /// Sets a field's value and deadline. Returns its old deadline if it existed, even if expired.
    fn put(&mut self, row: FieldRow<'_>, order: MemberOrder) -> Option<Option<UnixMillis>> {
        if let Form::Packed(packed) = self {
            let found = packed.find_name::<FieldRow<'_>>(row.name);
            let (place, before) = found.map_or((packed.end(), None), |(span, old)| (span, Some(old.until)));
            if packed.replace(place, &[row]) {
                return before;
            }
        }
        self.promote(order).put(row)
    }

    /// Sets fields without deadlines. The hash must have no field with a deadline. Returns the number of new
    /// fields.
    fn put_all<'a>(
        &mut self,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        order: MemberOrder,
    ) -> usize {
        let before = self.count();
        let mut rows = fields.map(|(name, value)| FieldRow { name, value, until: None });
        // The packed form keeps the order of insertion.
        while matches!(self, Form::Packed(_))
            && let Some(row) = rows.next()
        {
            self.put(row, order);
        }
        if let Form::Tree(hash) = self {
            let rest = rows.map(|FieldRow { name, value, .. }| NewField {
                hash: hash.fields.hash(name),
                name,
                value,
            });
            hash.fields.put_all(rest.collect());
        }
        self.count() - before
    }

    /// Removes a field. Returns whether it was live at `now`.
    fn remove(&mut self, name: &[u8], now: UnixMillis) -> bool {
        match self {
            Form::Packed(packed) => {
                let Some((span, row)) = packed.find_name::<FieldRow<'_>>(name) else { return false };
                let was_live = row.is_live(now);
                packed.replace::<FieldRow<'_>>(span, &[]);
                was_live
            }
            Form::Tree(hash) => hash.remove(name, now),
        }
    }

    /// Removes the fields that have expired at `now`, and returns their number.
    pub(crate) fn remove_expired(&mut self, now: UnixMillis) -> usize {
        match self {
            Form::Packed(packed) => {
                let before = packed.len();
                while let Some((span, _)) = packed.find(|row: FieldRow<'_>| !row.is_live(now)) {
                    packed.replace::<FieldRow<'_>>(span, &[]);
                }
                before - packed.len()
            }
            Form::Tree(hash) => hash.remove_expired(now),
        }
    }

    fn find(&self, name: &[u8]) -> Option<FieldRow<'_>> {
        match self {
            Form::Packed(packed) => packed.find_name::<FieldRow<'_>>(name).map(|(_, row)| row),
            Form::Tree(hash) => hash.fields.get(name).map(|field| field.row()),
        }
    }

    fn live(&self, name: &[u8], now: UnixMillis) -> Option<FieldRow<'_>> {
        self.find(name).filter(|row| row.is_live(now))
    }
}

impl Typed for HashValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::Hash(hash) = collection { Some(hash) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::Hash(hash) = collection { Some(hash) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::Hash(self)
    }
}

impl TreeForm for HashTree {
    type Row<'a> = FieldRow<'a>;

    const IS_ORDERED_WHEN_PACKED: bool = false;

    fn empty(order: MemberOrder) -> Self {
        Self { fields: Members::new(order), deadlines: Tree::default() }
    }

    fn len(&self) -> usize {
        self.fields.tree().len()
    }

    fn bytes(&self) -> u64 {
        self.fields.tree().bytes() + self.deadlines.bytes()
    }

    fn rows_from(&self, rank: usize) -> impl Iterator<Item = FieldRow<'_>> {
        self.fields.tree().iter_from(rank).map(|field| field.row())
    }

    fn push(&mut self, row: FieldRow<'_>) {
        self.put(row);
    }

    fn relocate(&mut self, range: MovedRange) {
        self.fields.relocate(range);
        self.deadlines.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.fields.free_some(limit) || self.deadlines.free_some(limit)
    }

    fn check(&self) {
        self.fields.check();
        self.deadlines.check(|a, b| a <= b);
        let mut deadlines: Vec<FieldDeadline> = self
            .fields
            .tree()
            .iter()
            .filter_map(|field| field.row().until.map(|at| FieldDeadline { at, hash: field.key() }))
            .collect();
        deadlines.sort_unstable();
        base::invariant!(
            "the volatile fields, and no others, have deadlines",
            self.deadlines.iter().eq(&deadlines)
        );
    }

    fn are_ordered(order: MemberOrder, left: FieldRow<'_>, right: FieldRow<'_>) -> bool {
        (order.of(left.name), left.name) < (order.of(right.name), right.name)
    }

    fn row_bytes(row: FieldRow<'_>) -> usize {
        row.name.len() + row.value.len()
    }

    fn digest(row: FieldRow<'_>, hasher: &mut SipHasher13) {
        digest_bytes(hasher, row.name);
        digest_bytes(hasher, row.value);
        hasher.write(&[u8::from(row.until.is_some())]);
        hasher.write(&row.until.map_or(0, |until| until.0).to_le_bytes());
    }

    fn value(rows: Vec<FieldRow<'_>>) -> Value {
        let fields = rows.into_iter().map(|row| HashField {
            field: row.name.to_vec(),
            value: row.value.to_vec(),
            expires_at: row.until,
        });
        Value::Hash(fields.collect())
    }

    fn encoding(of: &HashValue, limits: &Encodings) -> &'static str {
        let items = of.rows().flat_map(|row| [row.name, row.value]);
        if limits.hash.fits(of.count(), items) { "listpack" } else { "hashtable" }
    }
}

impl Hash for HashValue {
    fn len(&self, now: UnixMillis) -> usize {
        self.count() - self.count_expired(now)
    }

    fn get(&self, field: &[u8], now: UnixMillis) -> Option<&[u8]> {
        self.live(field, now).map(|row| row.value)
    }

    fn expires_at(&self, field: &[u8], now: UnixMillis) -> Option<Option<UnixMillis>> {
        self.live(field, now).map(|row| row.until)
    }

    fn indexed(&self, now: UnixMillis) -> Indexed<'_> {
        // For each expired field, the number of live fields before it.
        let mut expired = Vec::new();
        if self.count_expired(now) > 0 {
            let mut live = 0;
            for row in self.rows() {
                if row.is_live(now) {
                    live += 1;
                } else {
                    expired.push(live);
                }
            }
        }
        Box::new(move |index| {
            let skipped = expired.partition_point(|live| *live <= index);
            self.rows_from(index + skipped).next().map(|row| (row.name, row.value))
        })
    }

    fn walk(&self, now: UnixMillis, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        let mut live = self.rows().filter(|row| row.is_live(now));
        let _ = live.all(|row| visit(row.name, row.value));
    }

    fn scan(
        &self,
        cursor: u64,
        limit: usize,
        now: UnixMillis,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Option<u64> {
        // Expired fields count towards the limit, so that a million of them can't stall a scan.
        let mut visit_live = |row: FieldRow<'_>| {
            if row.is_live(now) {
                visit(row.name, row.value);
            }
        };
        match self {
            // Return everything in one step and ignore the cursor, which may date from the tree form.
            Form::Packed(_) => {
                self.rows().for_each(visit_live);
                None
            }
            Form::Tree(hash) => hash.fields.scan(cursor, limit, |field| visit_live(field.row())),
        }
    }
}

impl Hashes for View<'_> {
    fn hash(&self, key: &[u8]) -> Result<Option<&dyn Hash>, WrongType> {
        Ok(self.typed::<HashValue>(key)?.map(|hash| hash as &dyn Hash))
    }

    fn hash_set(
        &mut self,
        key: &[u8],
        fields: &[(&[u8], &[u8])],
        expiry: Expiry,
    ) -> Result<usize, WrongType> {
        let now = self.now();
        let translate = |view: &Self| collections::hash_set(view, key, fields, expiry);
        let set = self.edit(key, true, translate, |hash: &mut HashValue, order, _| {
            if fields.len() >= BULK_MIN
                && !matches!(expiry, Expiry::At(_))
                && hash.field_expiry().first.is_none()
            {
                return (hash.put_all(fields.iter().copied(), order), true);
            }
            let mut new = 0;
            for (field, value) in fields {
                let until = match expiry {
                    Expiry::Keep => hash.expires_at(field, now).flatten(),
                    Expiry::Clear => None,
                    Expiry::At(until) => Some(until),
                };
                let was_live = if until.is_some_and(|until| until <= now) {
                    hash.remove(field, now)
                } else {
                    let before = hash.put(FieldRow { name: field, value, until }, order);
                    before.is_some_and(|until| until.is_none_or(|until| until > now))
                };
                new += usize::from(!was_live);
            }
            (new, !fields.is_empty())
        })?;
        Ok(set.unwrap_or(0))
    }

    fn hash_remove(&mut self, key: &[u8], fields: &[&[u8]]) -> Result<usize, WrongType> {
        let now = self.now();
        let translate = |_: &Self| collections::hash_remove(key, fields);
        let removed = self.edit(key, false, translate, |hash: &mut HashValue, _, _| {
            let before = hash.count();
            let gone = fields.iter().filter(|field| hash.remove(field, now)).count();
            // Removing an expired field is a change too.
            (gone, hash.count() < before)
        })?;
        Ok(removed.unwrap_or(0))
    }

    fn hash_set_expiry(
        &mut self,
        key: &[u8],
        field: &[u8],
        at: Option<UnixMillis>,
    ) -> Result<bool, WrongType> {
        let now = self.now();
        let translate = |view: &Self| collections::hash_set_expiry(view, key, field, at);
        let set = self.edit(key, false, translate, |hash: &mut HashValue, order, _| {
            let Some(found) = hash.live(field, now) else { return (false, false) };
            if at.is_some_and(|at| at <= now) {
                hash.remove(field, now);
            } else {
                let value = found.value.to_vec();
                hash.put(FieldRow { name: field, value: &value, until: at }, order);
            }
            (true, true)
        })?;
        Ok(set.unwrap_or(false))
    }
}
