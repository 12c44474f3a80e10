//! Materialization: writes visible values to the keyspace that commands read. The result depends only on the
//! elements and the time, so replicas with equal elements return equal values.

use crate::bitmap::{self, BLOCK_BYTES};
use crate::cell::{self, Value};
use crate::data::Location;
use crate::element::{Deadline, Element, PartElements};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl;
use crate::store::{Store, UNDIVIDED_PARTS_MAX, unit_of};
use alloc::vec::Vec;
use base::database::annotations::{Annotated, Annotations};
use base::database::{Database, Expiry, Kind, WrongType};
use base::{DatabaseId, UnixMillis};

/// The keyspace from which commands read this node's available databases.
pub trait MaterializedView: Annotations {
    /// Calls `act` with one database at the current time. An unknown database is empty.
    fn with(&mut self, database: DatabaseId, act: &mut dyn FnMut(&mut dyn Annotated));

    /// A hint that the keys with these hashes will be written next.
    fn prefetch(&self, _hashes: &mut dyn Iterator<Item = (DatabaseId, u64)>) {}
}

/// Converts a deadline to the keyspace's `Expiry`.
pub(crate) fn to_expiry(until: Option<UnixMillis>) -> Expiry {
    until.map_or(Expiry::Clear, Expiry::At)
}

fn score(value: &Value<'_>) -> f64 {
    let bits = <[u8; 8]>::try_from(&value[..]).map(u64::from_le_bytes);
    f64::from_bits(bits.expect("scores are validated on input"))
}

/// Passes members to `add` in batches, because a list of all members of a large key would take much memory.
fn in_batches<T>(
    mut members: impl Iterator<Item = T>,
    mut add: impl FnMut(&[T]) -> Result<(), WrongType>,
) -> Result<(), WrongType> {
    loop {
        let batch = Vec::from_iter(members.by_ref().take(UNDIVIDED_PARTS_MAX));
        if batch.is_empty() {
            return Ok(());
        }
        add(&batch)?;
    }
}

impl Store {
    /// Materializes one part and closes its key. The key must be open or have no annotation.
    pub(crate) fn materialize(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        self.close_with(loc, |store, annotation| store.materialize_with(loc, annotation, keyspace));
    }

    /// Materializes a whole key again, and closes it.
    pub(crate) fn rematerialize(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        if keyspace.kind(loc.key) != Some(Kind::String) {
            keyspace.remove(loc.key);
        }
        self.materialize(loc.string(), keyspace);
    }

    /// Materializes a key of which only TTLs have changed, and closes it. Unlike `materialize`, this doesn't
    /// write a long string again.
    pub(crate) fn materialize_deadline(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        let visible = self
            .entry_of(loc)
            .filter(|entry| entry.kind().is_some() && entry.kind() == keyspace.kind(loc.key));
        match visible.map(|entry| entry.key_deadline().time()) {
            Some(until) if until.is_none_or(|until| until > keyspace.now()) => {
                if keyspace.expires_at(loc.key) != Some(until) {
                    keyspace.set_expiry(loc.key, until);
                }
                self.close(loc, keyspace);
            }
            _ => self.materialize(loc, keyspace),
        }
    }

    /// Writes one part's visible value to the keyspace, and leaves the key's new annotation in `annotation`.
    fn materialize_with(&self, loc: Location<'_>, annotation: &mut Vec<u8>, keyspace: &mut dyn Annotated) {
        let Location { key, part, at, .. } = loc;
        let entry = self.entry_of(loc).filter(|entry| !self.is_hidden_hash(entry, keyspace.now()));
        let visible = entry.and_then(|entry| Some((entry, entry.kind()?)));
        let until = visible.map_or(Deadline::UNSET, |(entry, _)| entry.key_deadline()).time();
        let Some((entry, kind)) = visible.filter(|_| until.is_none_or(|until| until > keyspace.now())) else {
            keyspace.remove(key);
            return;
        };
        if kind == Kind::String && !entry.has_bits() {
            let value =
                self.value(entry.string(), Part::String).expect("a string that is visible has a value");
            self.write_annotation(loc, &value, annotation);
            return keyspace.put_annotated(at.key(), key, &value, to_expiry(until), annotation);
        }
        let is_done = if kind == Kind::String {
            self.materialize_bits(entry, loc, keyspace)
        } else if keyspace.kind(key) == Some(kind) {
            self.materialize_part(&entry.part(at.part(), part), key, part, kind, keyspace)
        } else {
            keyspace.remove(key);
            self.materialize_all(entry, kind, key, keyspace)
        };
        base::invariant!("a materialized key has its visible type", is_done.is_ok());
        if keyspace.expires_at(key).is_some_and(|at| at != until) {
            keyspace.set_expiry(key, until);
        }
    }

    /// Materializes one block of a bitmap, or all if the string's value or its length may have changed.
    fn materialize_bits(
        &self,
        entry: &Entry,
        loc: Location<'_>,
        keyspace: &mut dyn Annotated,
    ) -> Result<(), WrongType> {
        let value = self.value(entry.string(), Part::String).unwrap_or_default();
        if let (Part::Bits(name), Ok(Some(string))) = (loc.part, keyspace.string(loc.key)) {
            let mut block = bitmap::block(entry, &value, name, self.elements(loc).iter());
            let (start, length) = (bitmap::start_of(name), string.len());
            if length > start + BLOCK_BYTES {
                block.resize(BLOCK_BYTES, 0);
            }
            if length <= start + block.len() || length > start + BLOCK_BYTES {
                return keyspace.splice_string(loc.key, start, &block).map(drop);
            }
        }
        keyspace.put_annotated(loc.at.key(), loc.key, &bitmap::whole(entry, &value), Expiry::Clear, &[]);
        Ok(())
    }

    pub(crate) fn value<'a>(&self, elements: &'a [Element], part: Part<'_>) -> Option<Value<'a>> {
        cell::value(elements, unit_of(part), self.hll_merge)
    }

    /// Materializes one part of a collection, unless another type hides it.
    pub(crate) fn materialize_part(
        &self,
        elements: &[Element],
        key: &[u8],
        part: Part<'_>,
        kind: Kind,
        keyspace: &mut dyn Database,
    ) -> Result<(), WrongType> {
        match (part, kind) {
            (Part::Field(field), Kind::Hash) => match self.value(&field_ttl::current(elements), part) {
                Some(value) => keyspace
                    .hash_set(key, &[(field, &value)], to_expiry(field_ttl::deadline(elements).time()))
                    .map(drop),
                None => keyspace.hash_remove(key, &[field]).map(drop),
            },
            (Part::Member(member), Kind::Set) => {
                if elements.is_empty() {
                    keyspace.set_remove(key, &[member]).map(drop)
                } else {
                    keyspace.set_add(key, &[member]).map(drop)
                }
            }
            (Part::Scored(member), Kind::SortedSet) => match self.value(elements, part) {
                Some(value) => keyspace.sorted_set_put(key, &[(member, score(&value))]).map(drop),
                None => keyspace.sorted_set_remove(key, &[member]).map(drop),
            },
            _ => Ok(()),
        }
    }

    /// Materializes a whole collection into an absent key.
    fn materialize_all(
        &self,
        entry: &Entry,
        kind: Kind,
        key: &[u8],
        keyspace: &mut dyn Database,
    ) -> Result<(), WrongType> {
        match kind {
            Kind::Hash => {
                for (field, elements) in entry.parts_of(kind) {
                    self.materialize_part(&elements, key, Part::Field(field), kind, keyspace)?;
                }
            }
            Kind::Set => {
                let members = entry.parts_of(kind).map(|(member, _)| member);
                in_batches(members, |batch| keyspace.set_add(key, batch).map(drop))?;
            }
            _ => {
                let value = |(member, elements): (_, PartElements<'_>)| {
                    Some((member, score(&self.value(&elements, Part::Scored(member))?)))
                };
                let members = entry.parts_of(kind).filter_map(value);
                in_batches(members, |batch| keyspace.sorted_set_put(key, batch).map(drop))?;
            }
        }
        Ok(())
    }
}
