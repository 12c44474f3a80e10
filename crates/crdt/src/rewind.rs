//! Recovery after a node's time ran ahead, which happens if its clock is wrong while it has no contact with
//! other nodes, or if most clocks are wrong.

use crate::cell::{Edit, Source};
use crate::copies;
use crate::data::{FULL_RANGE, Location};
use crate::element::{
    Content, Counter, Deadline, Element, Elements, ExpiryContent, Payload, Register, Stamp, Ttl,
};
use crate::encoding::Part;
use crate::field_ttl::{self, FieldTtl};
use crate::generation::{Generation, Label};
use crate::materialize::MaterializedView;
use crate::rules::Rule;
use crate::store::{NamedPart, PartName, Store};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::database::Kind;
use base::{DatabaseId, UnixMillis};

/// How the elements from the future are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// By new writes whose TTLs begin again. This is correct only if no other replica has the elements. Log
    /// entries from before cluster version 26 use it.
    Restamp,
    /// By copies that name their originals.
    Copy,
}

impl Rewrite {
    /// The element's latest time, as a hybrid logical clock. If it is too far ahead, the element is
    /// rewritten.
    fn time_of(self, element: &Element, part: Part<'_>) -> u64 {
        match self {
            Self::Restamp => time_of(element),
            Self::Copy => copies::latest_clock_of(element, part),
        }
    }
}

/// The stamp of a register, or of a counter's base.
fn stamp_of(element: &Element) -> Option<Stamp> {
    match element.decode().content {
        Content::Register(register) => Some(register.stamp),
        Content::Counter(counter) => counter.base,
        Content::Member | Content::Expiry(_) => None,
    }
}

/// The latest time in an element, as a hybrid logical clock.
fn time_of(element: &Element) -> u64 {
    stamp_of(element).map_or(0, |stamp| stamp.time).max(element.time_ms() << 16)
}

/// Moves a deadline so that the TTL that began at `written_ms` begins at `now`.
fn shifted(until: Deadline, written_ms: u64, now: UnixMillis) -> Deadline {
    match until.time() {
        Some(at) if at.0 >= written_ms => Deadline(now.0 + (at.0 - written_ms)),
        _ => until,
    }
}

impl Store {
    /// Sets the time back from `before` to `now`, and rewrites the elements that are so far ahead that other
    /// replicas reject them. Earlier keys that only seemed expired become visible again, unless they were
    /// removed. The changes are returned by the next `Store::take_delta`.
    pub fn rewind(
        &mut self,
        (before, now): (UnixMillis, UnixMillis),
        rewrite: Rewrite,
        keyspace: &mut dyn MaterializedView,
    ) {
        base::invariant!("no batch is open when the time is set back", self.batch.is_none());
        // Staged data may lie in the future now.
        self.abort_repair();
        if rewrite == Rewrite::Copy {
            // Without this rule, changing a TTL would rewrite a copy as an ordinary element with its future
            // stamp.
            self.enable(Rule::FieldTtls);
        }
        let latest = now.plus(Self::AHEAD_MS_MAX).0 << 16 | 0xffff;
        let mut checked = Vec::new();
        if rewrite == Rewrite::Copy {
            // Delete expired data first, because the deletion may write more elements at the wrong time.
            checked = self.find_future(latest, rewrite, keyspace).0;
            self.each_part(&checked, keyspace, |store, loc| store.remove_expired_by(before, loc));
        }
        let (future, clock) = self.find_future(latest, rewrite, keyspace);
        self.clock = clock.max(now.0 << 16);
        self.each_part(&future, keyspace, |store, loc| match rewrite {
            Rewrite::Restamp => store.restamp(now, latest, loc),
            Rewrite::Copy => {
                let elements = store.elements(loc);
                let ahead = elements.iter().filter(|it| rewrite.time_of(it, loc.part) > latest);
                let ahead = ahead.cloned().collect();
                store.write_copies(now, loc, ahead);
            }
        });
        let mut stale: Vec<(DatabaseId, Box<[u8]>)> =
            checked.into_iter().chain(future).map(|(database, key, _)| (database, key)).collect();
        for (database, data) in &self.databases {
            let due = [&data.indexes().keys, &data.indexes().parts]
                .into_iter()
                .flat_map(|it| it.range(0..=u64::MAX));
            stale.extend(
                due.flat_map(|(_, hash)| data.keys(hash, hash)).map(|(_, key, _)| (*database, key.into())),
            );
            let hashes =
                data.indexes().fields.range(0..=u64::MAX).flat_map(|(_, hash)| data.keys(hash, hash));
            let visible = hashes.filter(|(.., entry)| entry.kind() == Some(Kind::Hash));
            stale.extend(visible.map(|(_, key, _)| (*database, key.into())));
        }
        stale.sort_unstable();
        stale.dedup();
        for (database, key) in stale {
            keyspace.with(database, &mut |keyspace| {
                keyspace.remove(&key);
                self.materialize(self.locate(database, &key, Part::String), keyspace);
            });
        }
    }

    /// Returns the parts that have a time after `latest`, and the latest of the times that won't be
    /// rewritten.
    fn find_future(
        &self,
        latest: u64,
        rewrite: Rewrite,
        keyspace: &dyn MaterializedView,
    ) -> (Vec<NamedPart>, u64) {
        let (mut future, mut clock) = (Vec::new(), 0);
        for (database, data) in &self.databases {
            for (_, key, part, elements) in data.parts(FULL_RANGE, keyspace) {
                let times = elements.iter().map(|element| rewrite.time_of(element, part));
                let is_future = times.clone().any(|time| time > latest);
                if is_future {
                    future.push((*database, key.into(), PartName::of(part)));
                }
                if !is_future || rewrite == Rewrite::Copy {
                    clock = times.filter(|time| *time <= latest).fold(clock, u64::max);
                }
            }
        }
        (future, clock)
    }

    /// Calls `change` for each part, after converting its key from an annotation to an entry.
    fn each_part(
        &mut self,
        parts: &[NamedPart],
        keyspace: &mut dyn MaterializedView,
        change: impl Fn(&mut Self, Location<'_>),
    ) {
        for (database, key, part) in parts {
            let loc = self.locate(*database, key, part.part());
            keyspace.with(*database, &mut |keyspace| self.unpack(loc, keyspace));
            change(self, loc);
        }
    }

    /// The generation of an element that is rewritten at `now`.
    pub(crate) fn generation_at(
        &self,
        element: &Element,
        part: Part<'_>,
        now: UnixMillis,
    ) -> Option<Generation> {
        match (element.label(), element.register()) {
            (Some(label), _) if element.is_field_ttl() => {
                Some(label.generation.min(Generation::born_at(now.0)))
            }
            (Some(label), _) => Some(label.generation),
            // The value's TTLs refer to it by its old stamp, so that stamp stays its generation.
            (None, Some(value)) if self.rules.has_generations && part == Part::String => {
                Some(Generation(value.stamp.time))
            }
            (None, _) => None,
        }
    }

    /// Rewrites the elements of a part that are stamped later than `latest`.
    fn restamp(&mut self, now: UnixMillis, latest: u64, loc: Location<'_>) {
        let elements = Elements::from(&self.elements(loc)[..]);
        let future = |element: &Element| stamp_of(element).filter(|stamp| stamp.time > latest);
        let mut stamps: BTreeMap<Stamp, Stamp> =
            elements.iter().filter_map(future).map(|stamp| (stamp, stamp)).collect();
        stamps.values_mut().for_each(|stamp| *stamp = self.stamp(now));
        let restamped = |source| match source {
            Source::Value(stamp) => Source::Value(*stamps.get(&stamp).unwrap_or(&stamp)),
            Source::Chain(_) => source,
        };
        let encode = |ttl: FieldTtl| field_ttl::encode_sources(ttl.sources.into_iter().map(restamped));
        let sources: Vec<_> = elements.iter().map(|element| FieldTtl::of(element).map(encode)).collect();
        let mut edit = Edit::default();
        for (element, sources) in
            elements.iter().zip(&sources).filter(|(element, _)| time_of(element) > latest)
        {
            let Payload { ttl, content } = element.decode();
            let (stamp, written_ms) = (future(element).map(|before| stamps[&before]), time_of(element) >> 16);
            let label = self.generation_at(element, loc.part, now);
            let ttl = Ttl {
                key: shifted(ttl.key, written_ms, now),
                field: shifted(ttl.field, written_ms, now),
                label: label.map(|generation| Label { written_ms: now.0, generation }),
            };
            let content = match (content, stamp) {
                (Content::Register(register), Some(stamp)) => {
                    Content::Register(Register { stamp, ..register })
                }
                (Content::Counter(counter), Some(_)) => Content::Counter(Counter { base: stamp, ..counter }),
                (Content::Expiry(expiry), _) => Content::Expiry(ExpiryContent {
                    seen: sources.as_deref().unwrap_or(expiry.seen),
                    ..expiry
                }),
                (content, _) => content,
            };
            edit.removed.push(element.dot);
            edit.new.push(Payload { ttl, content });
        }
        self.write(loc, &edit);
    }
}
