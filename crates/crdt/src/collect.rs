//! Garbage collection of *causally stable* data, which all replicas have seen: expired keys and fields, TTLs
//! without data, and the changes of bitmaps. The caller establishes a [`Stable`] point with the other
//! replicas, picks the work with `Store::find_garbage`, and logs it for `Store::collect`.

use crate::cell::Edit;
use crate::data::{DatabaseState, Location};
use crate::element::{Element, dots};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl;
use crate::generation::{self, Generation};
use crate::materialize::MaterializedView;
use crate::store::Store;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use base::database::annotations::Annotated;
use base::{Context, DatabaseId, Dot, UnixMillis};
use bytes::Bytes;

/// A causally stable point, which all reachable replicas have confirmed. The local replica has every update
/// that those replicas had when they confirmed it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stable {
    /// The dots that all reachable replicas have seen.
    pub seen: Context,
    /// The clocks of all reachable replicas have passed this time, so none can extend an earlier deadline.
    pub time: UnixMillis,
    /// The time since which some replica has been unreachable, if any is. Such a replica may know the
    /// generations that began before this time.
    pub absent_since: Option<UnixMillis>,
}

/// A key that has something to collect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Garbage {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The name of the block to compact; empty for the key's generations and fields.
    pub block: Bytes,
}

impl Stable {
    fn may_forget(&self, generation: Generation) -> bool {
        self.absent_since.is_none_or(|since| generation.born_ms() > since.0)
    }

    fn has_ended(&self, entry: &Entry) -> bool {
        let lifetimes = entry.lifetimes();
        generation::key_deadline(&lifetimes).time().is_some_and(|at| at <= self.time)
            && lifetimes.iter().all(|lifetime| {
                self.may_forget(lifetime.generation)
                    && entry.expiries(lifetime.generation).all(|(dot, ..)| self.seen.contains(dot))
            })
    }

    fn orphans(&self, entry: &Entry) -> impl Iterator<Item = Dot> {
        let stable = entry.orphans().filter(|(dot, it)| self.may_forget(*it) && self.seen.contains(*dot));
        stable.map(|(dot, _)| dot)
    }

    /// The expired fields that no replica can extend any more.
    fn ended_fields<'a>(&self, entry: &'a Entry) -> impl Iterator<Item = &'a [u8]> {
        let has_ended = |elements: &[Element]| {
            self.may_forget(birth_of_field(elements)) && dots(elements).all(|dot| self.seen.contains(dot))
        };
        entry.expired_fields(self.time).filter(move |(_, elements)| has_ended(elements)).map(|(name, _)| name)
    }

    /// The fields whose leftovers (ended elements, and TTLs without data) can be deleted, because neither a
    /// TTL's data nor an extension can still arrive.
    fn settled_fields<'a>(&self, entry: &'a Entry) -> impl Iterator<Item = &'a [u8]> {
        let is_stable = |it: &Element| self.seen.contains(it.dot) && it.time_ms() <= self.time.0;
        let all = entry.fields_with_leftovers().take_while(|_| self.absent_since.is_none());
        all.filter(move |(_, elements)| elements.iter().all(is_stable)).map(|(name, _)| name)
    }

    /// The hashes of the keys that may have something to collect, with deadlines from `from` on.
    fn candidates(&self, data: &DatabaseState, from: UnixMillis) -> impl Iterator<Item = u64> {
        let indexes = data.indexes();
        let orphans = indexes.orphans.range(self.absent_since.map_or(0, |since| since.0 + 2)..=u64::MAX);
        let expired = [&indexes.keys, &indexes.fields].map(|index| index.range(from.0..=self.time.0));
        let mut listed = BTreeSet::new();
        expired
            .into_iter()
            .flatten()
            .chain(orphans)
            .map(|(_, hash)| hash)
            .filter(move |hash| listed.insert(*hash))
    }
}

/// A generation that began no later than the field. A chain records only the time of its latest increment, so
/// a field that has only increments counts as old as its key.
fn birth_of_field(elements: &[Element]) -> Generation {
    let values = elements.iter().filter(|element| element.register().is_some());
    let written = values.map(|value| Generation::born_at(value.label().unwrap_or_default().written_ms)).min();
    written
        .or_else(|| elements.iter().filter(|it| it.is_data()).map(Generation::of).min())
        .unwrap_or_default()
}

impl Store {
    /// Whether `Store::find_garbage` may find anything at a stable point whose time is `time`.
    pub fn may_have_garbage(&self, time: UnixMillis) -> bool {
        self.databases.values().map(DatabaseState::indexes).any(|indexes| {
            indexes.keys.first().is_some_and(|first| first <= time.0)
                || indexes.fields.first().is_some_and(|first| first <= time.0)
                || indexes.orphans.first().is_some()
                || !indexes.blocks.is_empty()
        })
    }

    /// Finds up to `limit` blocks to compact and up to `limit` keys to collect, among the keys that `is_own`
    /// accepts. Deadlines before `from` are skipped.
    pub fn find_garbage(
        &self,
        stable: &Stable,
        from: UnixMillis,
        is_own: &dyn Fn(&[u8]) -> bool,
        limit: usize,
    ) -> Vec<Garbage> {
        let garbage = |database, key, block| Garbage {
            database,
            key: Bytes::copy_from_slice(key),
            block: Bytes::copy_from_slice(block),
        };
        let (mut blocks, mut keys) = (Vec::new(), Vec::new());
        for (&database, data) in &self.databases {
            let positions = data.indexes().blocks.iter().take_while(|_| stable.absent_since.is_none());
            let parts = positions.flat_map(|at| data.parts_of_entries(*at, *at)).filter(|it| is_own(it.1));
            let found = parts.map(|(_, key, part, _)| garbage(database, key, part.name()));
            blocks.extend(found.take(limit - blocks.len()));
            let entries = stable.candidates(data, from).flat_map(|hash| data.keys(hash, hash));
            let fields = |entry| stable.ended_fields(entry).chain(stable.settled_fields(entry));
            let is_due = |entry| {
                stable.has_ended(entry)
                    || stable.orphans(entry).next().is_some()
                    || self.rules.has_field_ttls && fields(entry).next().is_some()
            };
            let due = entries.filter(|(_, key, entry)| is_own(key) && is_due(entry));
            keys.extend(due.map(|(_, key, _)| garbage(database, key, &[])).take(limit - keys.len()));
        }
        // Blocks come first. Collecting a key may remove its marker of deleted bits, and a block must not be
        // compacted at the same stable point after that.
        blocks.append(&mut keys);
        blocks
    }

    /// Collects the items of `all` that are still garbage. The next `Store::take_delta` returns the changes.
    pub fn collect(&mut self, stable: &Stable, all: &[Garbage], keyspace: &mut dyn MaterializedView) {
        for Garbage { database, key, block } in all {
            if !block.is_empty() {
                self.compact_block(self.locate(*database, key, Part::Bits(block)), &stable.seen);
            } else if let loc = self.locate(*database, key, Part::String)
                && self.entry_of(loc).is_some()
            {
                keyspace.with(*database, &mut |keyspace| self.collect_key(loc, stable, keyspace));
            }
        }
    }

    fn collect_key(&mut self, loc: Location<'_>, stable: &Stable, keyspace: &mut dyn Annotated) {
        self.collect_fields(loc, stable, keyspace);
        let has_changed = self.separate_ended(loc, None, keyspace.now());
        let Some(entry) = self.entry_of(loc) else { return };
        let has_ended = stable.has_ended(entry);
        let removed: Vec<Dot> = stable.orphans(entry).collect();
        if has_ended {
            base::mark!("expired_key_collected");
            self.remove_expired_key(loc);
        }
        self.write(loc, &Edit { removed: removed.into(), ..Edit::default() });
        match has_changed || has_ended {
            true => self.rematerialize(loc, keyspace),
            false => self.materialize_deadline(loc, keyspace),
        }
    }

    fn collect_fields(&mut self, key: Location<'_>, stable: &Stable, keyspace: &mut dyn Annotated) {
        let Some(entry) = self.entry_of(key).filter(|_| self.rules.has_field_ttls) else { return };
        let ended: BTreeSet<Box<[u8]>> = stable.ended_fields(entry).map(Box::from).collect();
        let settled: BTreeSet<Box<[u8]>> = stable.settled_fields(entry).map(Box::from).collect();
        for field in ended.union(&settled) {
            let loc = self.locate(key.database, key.key, Part::Field(field));
            if ended.contains(field) {
                self.remove(loc.database, loc.key, loc.part);
            }
            if settled.contains(field) {
                self.remove_ended_of_field(loc);
                self.write(
                    loc,
                    &Edit { removed: field_ttl::orphans(&self.elements(loc)), ..Edit::default() },
                );
            }
            self.materialize(loc, keyspace);
        }
    }

    /// Deletes a key's data, with the TTLs of its visible generations.
    pub(crate) fn remove_expired_key(&mut self, loc: Location<'_>) {
        let Some(entry) = self.entry_of(loc) else { return };
        let expiries = entry.lifetimes().into_iter().flat_map(|lifetime| entry.expiries(lifetime.generation));
        let removed = expiries.map(|(dot, ..)| dot).collect();
        self.remove_parts(loc.database, loc.key, |_| true);
        self.write(loc, &Edit { removed, ..Edit::default() });
    }
}

base::codec!(Stable { seen, time, absent_since });

base::codec!(Garbage { database, key, block });
