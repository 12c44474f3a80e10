//! `Store`, the CRDT state of one replica, and the local writes on it. A batch of writes uses one dot for
//! itself and one for each new element.

use crate::amount::Unit;
use crate::batch::{Batch, Delta};
use crate::cell::{self, Edit};
use crate::data::{DatabaseState, FULL_RANGE, Location, Position, sort_by_dot};
use crate::deferred::DeferredFlushes;
use crate::element::{Content, Deadline, Element, Elements, PartElements, Payload, Register, Stamp, Ttl};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl;
use crate::generation::{Generation, Label};
use crate::indexes::TimeIndex;
use crate::inline_bytes::InlineBytes;
use crate::name_map::Hasher;
use crate::range_contexts::RangeContexts;
use crate::rules::Rules;
use crate::snapshot::Snapshot;
use crate::staged::StagedRepair;
use crate::{HllMerge, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use base::database::Kind;
use base::database::annotations::{Annotated, Annotations};
use base::{Context, DatabaseId, Dot, Dots, Origin, UnixMillis};

/// A key with more parts is removed in `REMOVAL_STEPS` ranges of their hashes, because the edits for all
/// parts at once would take more memory than the key.
pub(crate) const UNDIVIDED_PARTS_MAX: usize = 4096;
const REMOVAL_STEPS: u64 = 16;

/// Divides all hashes into `count` ranges of about equal width, each given by its first and its last hash.
pub(crate) fn hash_ranges(count: u64) -> impl Iterator<Item = (u64, u64)> {
    let starting_at = move |first: u64| (first, first.saturating_add(u64::MAX / count));
    core::iter::successors(Some(starting_at(0)), move |(_, last)| last.checked_add(1).map(starting_at))
}

/// This node's replica of all available databases, without the materialized view.
///
/// The store changes in three ways: by local writes through a `View`, which `Store::take_delta` returns for
/// the other replicas; by remote deltas, in any order and with duplicates; and by remote ranges, when deltas
/// were lost. The state depends only on the sequence of calls, so a log can replay it.
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) hasher: Hasher,
    pub(crate) hll_merge: HllMerge,
    /// The current incarnation of this node.
    pub(crate) origin: Origin,
    /// The origins whose chains this replica owns: the current one, and those inherited.
    pub(crate) owned_origins: Vec<Origin>,
    /// The hybrid logical clock: at least as late as every stamp seen.
    pub(crate) clock: u64,
    /// The causal context. Each dot in it belongs to a live element or a deleted one.
    pub(crate) context: Context,
    /// Additional contexts that hold only for single ranges.
    pub(crate) range_contexts: RangeContexts,
    /// Ranges that wait for their repair to commit.
    pub(crate) staged: StagedRepair,
    /// Flushes that wait for their causal dependencies.
    pub(crate) deferred: DeferredFlushes,
    /// Flushes that were applied before their dependencies arrived. Only occurs without `Rule::DeferFlushes`.
    pub(crate) pending_flushes: Vec<PendingFlush>,
    pub(crate) databases: BTreeMap<DatabaseId, DatabaseState>,
    /// Dropped databases. Later updates to them are ignored.
    pub(crate) dropped: BTreeSet<DatabaseId>,
    pub(crate) rules: Rules,
    /// The temporary entry of the open key; see `Store::open`.
    pub(crate) open: Option<Entry>,
    /// Reusable buffers for an annotation, a payload header and a formatted sum.
    pub(crate) annotation: Vec<u8>,
    pub(crate) header: Vec<u8>,
    pub(crate) digits: Vec<u8>,
    pub(crate) batch: Option<Batch>,
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether the latest snapshot was dropped because it kept too many old elements.
    pub(crate) has_snapshot_overflowed: bool,
    /// The number of merges that found concurrently written values.
    pub(crate) conflicts: u64,
    /// The keys that have been evicted here or elsewhere, until `Store::take_evicted`.
    pub(crate) evicted: Vec<Box<[u8]>>,
    pub(crate) bugs: crate::bugs::Bugs,
}

/// An applied flush of all dots in `seen`. The flush's own dots stay out of the context until the context
/// covers `seen`. Otherwise other replicas would assume that this replica knows all dots that the flush
/// deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingFlush {
    pub(crate) dots: Dots,
    pub(crate) database: DatabaseId,
    pub(crate) seen: Context,
}

/// The pending removal of one part. An `Edit` is several times as large as a packed member, so a plain
/// removal keeps only its dots.
enum Removal<'a> {
    /// The part loses this many elements, and gets no new ones.
    Plain(usize),
    /// The part is a counter that leaves baselines.
    WithBaselines(Box<Edit<'a>>),
}

impl<'a> Removal<'a> {
    /// The removal that makes `edit`. A plain removal appends its dots to `dots`.
    fn of(edit: Edit<'a>, dots: &mut Vec<Dot>) -> Self {
        if !edit.new.is_empty() {
            return Self::WithBaselines(Box::new(edit));
        }
        dots.extend_from_slice(&edit.removed);
        Self::Plain(edit.removed.len())
    }
}

/// Size statistics, for monitoring that the state stays bounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrdtStats {
    /// Keys, including those that have expired, or hold only baselines and TTLs.
    pub keys: u64,
    /// Live elements.
    pub elements: u64,
    /// Updates that are known to be missing.
    pub gaps: u64,
    /// Origins in the causal context.
    pub origins: u64,
    /// Approximate memory, without the materialized view and its annotations.
    pub memory_bytes: u64,
    /// Merges that found concurrently written values.
    pub conflicts: u64,
}

impl Store {
    /// An empty replica. `hash_key` is the cluster's secret that orders keys; it must be the same on every
    /// node.
    pub fn new(hash_key: [u64; 2], hll_merge: HllMerge) -> Self {
        Self {
            hasher: Hasher::new(hash_key),
            hll_merge,
            origin: Origin::default(),
            owned_origins: Vec::new(),
            clock: 0,
            context: Context::default(),
            range_contexts: RangeContexts::default(),
            staged: StagedRepair::default(),
            deferred: DeferredFlushes::default(),
            pending_flushes: Vec::new(),
            databases: BTreeMap::new(),
            dropped: BTreeSet::new(),
            rules: Rules::default(),
            open: None,
            annotation: Vec::new(),
            header: Vec::new(),
            digits: Vec::new(),
            batch: None,
            snapshot: None,
            has_snapshot_overflowed: false,
            conflicts: 0,
            evicted: Vec::new(),
            bugs: crate::bugs::Bugs::default(),
        }
    }

    /// Begins a new incarnation. Later writes use `origin`, which must never have been used before.
    pub fn start(&mut self, origin: Origin) {
        base::invariant!("no batch is open when the origin changes", self.batch.is_none());
        self.origin = origin;
        self.owned_origins = Vec::from([origin]);
    }

    /// The current origin.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// The causal context. Includes local writes up to the last `Store::take_delta`.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// The dots of flush batches that have arrived but aren't in the context, because their dependencies are
    /// missing.
    pub fn pending_flush_dots(&self) -> impl Iterator<Item = Dots> {
        self.pending_flushes.iter().map(|flush| flush.dots).chain(self.deferred.dots())
    }

    /// A database for commands to read and write. `keyspace` is its materialized view, which only this store
    /// may have written.
    pub fn view<'a>(&'a mut self, database: DatabaseId, keyspace: &'a mut dyn Annotated) -> View<'a> {
        View::new(self, database, keyspace)
    }

    /// The size of the open batch's delta.
    pub fn batch_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::bytes)
    }

    /// Ends the open batch, which holds all local writes since the last call, and returns its delta. `None`
    /// if nothing changed, or under `Rule::Standalone(true)`.
    pub fn take_delta(&mut self) -> Option<Delta> {
        let batch = self.batch.take()?;
        let dots = batch.dots(self.origin)?;
        self.context.insert_all(dots);
        batch.finish(dots)
    }

    /// Whether `key` has live increments. Such a key can't be renamed or copied without counting concurrent
    /// increments twice.
    pub fn has_counter(&self, database: DatabaseId, key: &[u8], annotations: &dyn Annotations) -> bool {
        let hash = self.hasher.of(key);
        let of_hash = (Position::new(hash, 0), Position::new(hash, u64::MAX));
        let is_sum = |element: &Element| element.is_counter() && !element.is_baseline();
        let mut parts =
            self.databases.get(&database).into_iter().flat_map(|data| data.parts(of_hash, annotations));
        parts.any(|(_, of, _, elements)| of == key && elements.iter().any(is_sum))
    }

    /// The number of counters in a database that other nodes have incremented. A flush leaves a baseline for
    /// each, until that node has learned of the flush.
    pub fn count_foreign_counters(&self, database: DatabaseId, annotations: &dyn Annotations) -> usize {
        let parts =
            self.databases.get(&database).into_iter().flat_map(|data| data.parts(FULL_RANGE, annotations));
        let counters = parts.filter(|(.., elements)| elements.iter().any(Element::is_counter));
        counters.map(|(.., elements)| cell::surviving_baselines(&elements, self.owns_origin()).len()).sum()
    }

    /// Up to `limit` keys to pass to `View::remove_expired`, earliest deadline first. These are the expiries
    /// that the keyspace can't find by itself:
    ///
    /// - a key of which one of several generations has expired;
    /// - without `Rule::FieldTtls`, a key with an expired field;
    /// - without `Rule::Generations`, an expired key that isn't annotated.
    ///
    /// A node removes these keys only while its clock agrees with most other clocks.
    pub fn expired(&self, now: UnixMillis, limit: usize) -> Vec<(DatabaseId, Box<[u8]>)> {
        let mut due: Vec<_> = Vec::new();
        for (database, data) in &self.databases {
            for index in self.expiry_indexes(data) {
                let keys = index
                    .range(0..=now.0)
                    .flat_map(|(at, hash)| data.keys(hash, hash).map(move |it| (at, it.1)));
                due.extend(keys.take(limit).map(|(at, key)| (at, *database, key)));
            }
        }
        due.sort_unstable();
        let mut listed = BTreeSet::new();
        due.retain(|(_, database, key)| listed.insert((*database, *key)));
        due.into_iter().take(limit).map(|(_, database, key)| (database, Box::from(key))).collect()
    }

    /// The earliest time at which `Store::expired` finds a key.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let indexes = self.databases.values().flat_map(|data| self.expiry_indexes(data));
        indexes.filter_map(TimeIndex::first).min().map(UnixMillis)
    }

    fn expiry_indexes<'a>(&self, data: &'a DatabaseState) -> impl Iterator<Item = &'a TimeIndex> + use<'a> {
        let indexes = data.indexes();
        let fields = (!self.rules.has_field_ttls).then_some(&indexes.fields);
        (!self.rules.has_generations)
            .then_some(&indexes.keys)
            .into_iter()
            .chain([&indexes.parts])
            .chain(fields)
    }

    /// The keys that were evicted since the last call, by this replica or by a merged one.
    pub fn take_evicted(&mut self) -> Vec<Box<[u8]>> {
        core::mem::take(&mut self.evicted)
    }

    /// The memory that one database takes, without the materialized view.
    pub fn memory_bytes_of(&self, database: DatabaseId) -> u64 {
        self.databases.get(&database).map_or(0, DatabaseState::memory_bytes)
    }

    /// Drops a database for good. Later remote updates to it are ignored.
    pub fn drop_database(&mut self, database: DatabaseId) {
        self.discard_database(database);
        self.dropped.insert(database);
    }

    /// Size statistics.
    pub fn stats(&self) -> CrdtStats {
        let all = self.databases.values();
        CrdtStats {
            keys: all.clone().map(|data| data.len() as u64).sum(),
            elements: all.clone().map(|data| data.total_digest().entries).sum(),
            gaps: self.context.gaps(),
            origins: self.context.origins().count() as u64,
            memory_bytes: all.map(DatabaseState::memory_bytes).sum(),
            conflicts: self.conflicts,
        }
    }

    /// Panics if the derived state doesn't match the elements.
    pub fn check(&self, annotations: &dyn Annotations) {
        base::invariant!("no key is left open", self.open.is_none());
        self.databases.values().for_each(|data| data.check(annotations));
    }
}

/// Local writes. New elements are added by `Store::write`, except on the fast paths `try_overwrite` and
/// `try_increment`.
impl Store {
    #[inline]
    pub(crate) fn data(&mut self, database: DatabaseId) -> &mut DatabaseState {
        self.databases.entry(database).or_insert_with(|| DatabaseState::new(database, self.hasher))
    }

    /// The entry of a key; `None` if it is absent, or annotated and not open.
    #[inline]
    pub(crate) fn entry(&self, database: DatabaseId, key: &[u8]) -> Option<&Entry> {
        self.open.as_ref().or_else(|| self.entry_of(self.locate(database, key, Part::String)))
    }

    /// Computes the location of a part.
    pub(crate) fn locate<'a>(&self, database: DatabaseId, key: &'a [u8], part: Part<'a>) -> Location<'a> {
        let at = Position::new(self.hasher.of(key), 0);
        Location { database, key, part: Part::String, at }.with_part(part, self.hasher)
    }

    /// The entry of the key at `loc`; `None` if the key is absent, or annotated and not open.
    #[inline]
    pub(crate) fn entry_of(&self, loc: Location<'_>) -> Option<&Entry> {
        self.open.as_ref().or_else(|| self.databases.get(&loc.database)?.get(loc.at.key(), loc.key))
    }

    /// A stamp that is later than all stamps seen.
    pub(crate) fn stamp(&mut self, now: UnixMillis) -> Stamp {
        self.clock = (self.clock + 1).max(now.0 << 16);
        Stamp { time: self.clock, origin: self.origin }
    }

    pub(crate) fn batch(&mut self) -> &mut Batch {
        let (own, context) = (self.origin, &self.context);
        self.batch.get_or_insert_with(|| Batch::new(context.newest(own) + 1, !self.rules.is_standalone))
    }

    /// Applies an edit to one part, and records it in the open batch.
    pub(crate) fn write(&mut self, loc: Location<'_>, edit: &Edit<'_>) {
        if edit.removed.is_empty() && edit.new.is_empty() {
            return;
        }
        let (own, has_generations) = (self.origin, self.rules.has_generations);
        let mut new = Elements::new();
        for payload in &edit.new {
            let dot = self.batch().next_dot(own);
            let mut element = Element { dot, payload: payload.encode_with(own, &mut self.header) };
            // Label a rewritten element from before `Rule::Generations`. Without a label, its new dot would
            // make it look like a late write by a node that has no generations.
            let is_value = loc.part == Part::String && !element.is_counter();
            if has_generations && payload.ttl.label.is_none() && !is_value && element.is_data() {
                let ttl = Ttl { label: Some(Label::default()), ..payload.ttl };
                element = Element::new(element.dot, &Payload { ttl, ..payload.clone() });
            }
            new.push(element);
        }
        self.write_elements(loc, &edit.removed, new);
    }

    /// Removes and adds elements of one part, and records that in the open batch. Unlike with `Store::write`,
    /// the new elements already have their dots from that batch.
    #[inline]
    pub(crate) fn write_elements(&mut self, loc: Location<'_>, removed: &[Dot], mut new: Elements) {
        self.batch().record(|writer| writer.part((loc.database, loc.key), loc.part, removed, &new));
        self.mark_removed_locally(removed);
        self.edit(loc, |elements| replace(elements, removed, &mut new));
    }

    /// Adds removed dots to the context, except those of the open batch.
    pub(crate) fn mark_removed_locally(&mut self, removed: &[Dot]) {
        if base::bug!(self.bugs.removals_leave_context) {
            return crate::bugs::remove_from_context(&mut self.context, removed);
        }
        for dot in removed {
            if self.batch.as_ref().is_none_or(|batch| !batch.contains(self.origin, *dot)) {
                self.context.insert(*dot);
            }
        }
    }

    /// Changes the elements of a part. All changes to entries go through here or `Store::discard_database`.
    pub(crate) fn edit(&mut self, loc: Location<'_>, edit: impl FnOnce(&mut Elements)) {
        if let Some(entry) = &mut self.open {
            base::invariant!("an open key holds only a string", matches!(loc.part, Part::String));
            edit(entry.string_mut());
            return sort_by_dot(entry.string_mut());
        }
        self.preserve(loc);
        self.data(loc.database).edit(loc, edit);
    }

    /// Discards all state of a database, or moves it to a running snapshot.
    pub(crate) fn discard_database(&mut self, database: DatabaseId) {
        let Some(data) = self.databases.remove(&database) else { return };
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.preserve_database(database, data);
        }
    }

    /// Replaces the contents of a part with a value. A string's value without a label begins a generation.
    pub(crate) fn put(&mut self, loc: Location<'_>, (value, ttl): (&[u8], Ttl), now: UnixMillis) {
        let stamp = self.stamp(now);
        let mut edit = self.removal(&self.elements(loc));
        if ttl.label.is_none() {
            // Remove the old TTLs. Concurrent increments of the old value lose against the new value, so they
            // need no TTL.
            let is_ttl = |it: &&Element| it.is_expiry() && Generation::of(it) != Generation::DELETED_BITS;
            edit.removed.extend(self.elements(loc).iter().filter(is_ttl).map(|element| element.dot));
        }
        edit.new.push(Payload { ttl, content: Content::Register(Register { stamp, value }) });
        self.write(loc, &edit);
    }

    /// Increments a string, field or score so that its value becomes `sum`. Returns the value as it is
    /// stored.
    pub(crate) fn add(&mut self, loc: Location<'_>, (sum, ttl): (&[u8], Ttl), now: UnixMillis) -> Vec<u8> {
        let unit = unit_of(loc.part);
        let dot = Dot { origin: self.origin, sequence: self.batch().next_sequence() };
        let elements = self.elements(loc);
        if loc.part == Part::String && self.entry_of(loc).is_some_and(Entry::has_bits) {
            self.remove_parts(loc.database, loc.key, |part| matches!(part, Part::Bits(_)));
        } else if let Some((edit, encoded)) = cell::increment(&elements, unit, dot, sum, ttl) {
            self.write(loc, &edit);
            return encoded;
        }
        self.put(loc, (sum, ttl), now);
        sum.to_vec()
    }

    /// Adds a set member. An existing member gets a new dot, so that the add wins over a concurrent remove.
    pub(crate) fn insert(&mut self, loc: Location<'_>, ttl: Ttl) {
        let mut edit = self.removal(&self.elements(loc));
        edit.new.push(Payload { ttl, content: Content::Member });
        self.write(loc, &edit);
    }

    /// Deletes a part.
    pub(crate) fn remove(&mut self, database: DatabaseId, key: &[u8], part: Part<'_>) {
        let loc = self.locate(database, key, part);
        let elements = self.elements(loc);
        if cell::has_data(&elements) {
            let edit = self.removal(&elements);
            self.write(loc, &edit);
        }
    }

    /// Deletes the parts of a key that match `wanted`, whether visible or not.
    pub(crate) fn remove_parts(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        wanted: impl Fn(Part<'_>) -> bool,
    ) {
        let Some(entry) = self.entry(database, key) else { return };
        // A bitmap's deletion is marked once, before any of its parts is removed.
        let is_divided =
            entry.part_count() > UNDIVIDED_PARTS_MAX && entry.parts_of(Kind::String).next().is_none();
        for (first, last) in hash_ranges(if is_divided { REMOVAL_STEPS } else { 1 }) {
            let Some(entry) = self.entry(database, key) else { return };
            let parts =
                entry.parts(first, last).filter(|(_, part, all)| wanted(*part) && cell::has_data(all));
            let mut dots = Vec::new();
            let removals = Vec::from_iter(parts.map(|(_, part, elements)| {
                (PartName::of(part), Removal::of(self.removal(&elements), &mut dots))
            }));
            self.apply_removals(database, key, removals, &dots);
        }
    }

    /// Removes parts of a key. `dots` has the dots of the plain removals, in their order.
    fn apply_removals(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        removals: Vec<(PartName, Removal<'_>)>,
        mut dots: &[Dot],
    ) {
        if !dots.is_empty() {
            self.batch().record(|writer| writer.remove((database, key), dots));
            self.mark_removed_locally(dots);
        }
        if removals.iter().any(|(part, _)| matches!(part.part(), Part::Bits(_))) {
            self.mark_bits_deleted(self.locate(database, key, Part::String));
        }
        for (part, removal) in removals {
            let loc = self.locate(database, key, part.part());
            match removal {
                Removal::Plain(count) => {
                    let removed = dots.split_off(..count).expect("each plain removal has added its dots");
                    self.edit(loc, |elements| elements.retain(|element| !removed.contains(&element.dot)));
                }
                Removal::WithBaselines(edit) => self.write(loc, &edit),
            }
        }
    }

    /// Flushes a database.
    pub(crate) fn clear(&mut self, database: DatabaseId, annotations: &dyn Annotations) {
        let Some(data) = self.databases.get(&database).filter(|data| !data.is_empty()) else { return };
        let (mut baselines, mut bitmaps) = (Vec::new(), BTreeSet::new());
        for (_, key, part, elements) in data.parts(FULL_RANGE, annotations) {
            elements.iter().for_each(|element| _ = self.context.insert(element.dot));
            if matches!(part, Part::Bits(_)) && !bitmaps.contains(key) {
                bitmaps.insert(Box::<[u8]>::from(key));
            }
            if elements.iter().any(Element::is_counter) {
                // A list of decoded baselines would take several times the memory of the counters.
                let new = cell::surviving_baselines(&elements, self.owns_origin());
                let new: Elements = new.iter().map(|payload| Element::new(Dot::default(), payload)).collect();
                baselines
                    .extend((!new.is_empty()).then(|| (<InlineBytes>::from(key), PartName::of(part), new)));
            }
        }
        let seen = self.context.clone();
        self.batch().record(|writer| writer.clear(database, &seen));
        self.discard_database(database);
        for (key, part, encoded) in baselines {
            let new = encoded.iter().map(Element::decode).collect();
            self.write(self.locate(database, &key, part.part()), &Edit { new, ..Edit::default() });
        }
        bitmaps.iter().for_each(|key| self.mark_bits_deleted(self.locate(database, key, Part::String)));
    }

    /// Sets a key's deadline without `Rule::Generations`. Every element gets a new dot, so that a replica
    /// that concurrently expires the key under the old deadline doesn't delete it.
    pub(crate) fn set_key_deadline(&mut self, database: DatabaseId, key: &[u8], until: Deadline) {
        let Some(entry) = self.entry(database, key) else { return };
        let parts = entry.parts(0, u64::MAX).filter(|(_, _, elements)| !cell::is_empty(elements));
        let parts: Vec<_> =
            parts.map(|(_, part, elements)| (PartName::of(part), Elements::from(&elements[..]))).collect();
        for (part, elements) in parts {
            if base::bug!(self.bugs.ttl_changes_keep_dots) {
                self.edit(self.locate(database, key, part.part()), |elements| {
                    crate::bugs::set_ttl_in_place(elements, until)
                });
                continue;
            }
            let edit = cell::ttl_change(&elements, |ttl| Ttl { key: until, ..ttl });
            self.write(self.locate(database, key, part.part()), &edit);
        }
    }

    /// Sets the key deadline of one visible part, without `Rule::Generations`. That extends the key's life,
    /// because the latest deadline of its parts wins.
    pub(crate) fn extend_key_deadline(&mut self, database: DatabaseId, key: &[u8], until: Deadline) {
        let Some(entry) = self.entry(database, key) else { return };
        let parts = entry.parts(0, u64::MAX);
        let visible =
            parts.filter(|(_, part, elements)| entry.is_visible(*part) && !cell::is_empty(elements));
        let Some((part, elements)) =
            visible.map(|(_, part, elements)| (PartName::of(part), Elements::from(&elements[..]))).next()
        else {
            return;
        };
        let edit = cell::ttl_change(&elements, |ttl| Ttl { key: until, ..ttl });
        self.write(self.locate(database, key, part.part()), &edit);
    }

    pub(crate) fn elements(&self, loc: Location<'_>) -> PartElements<'_> {
        self.entry_of(loc).map_or_else(PartElements::default, |entry| entry.part(loc.at.part(), loc.part))
    }

    fn removal<'a>(&self, elements: &[Element]) -> Edit<'a> {
        if base::bug!(self.bugs.no_baselines) {
            let removed = elements.iter().map(|element| element.dot).collect();
            return Edit { removed, ..Edit::default() };
        }
        let mut edit = cell::removal(elements, self.owns_origin());
        edit.removed.extend(field_ttl::attached(elements));
        edit
    }
}

/// Removes the elements with dots in `removed`, and moves those of `new` in.
#[inline]
pub(crate) fn replace(elements: &mut Elements, removed: &[Dot], new: &mut Elements) {
    if elements.iter().all(|element| removed.contains(&element.dot)) {
        return core::mem::swap(elements, new);
    }
    elements.retain(|element| !removed.contains(&element.dot));
    elements.extend(new.drain(..));
}

/// The numeric unit of a part.
pub(crate) fn unit_of(part: Part<'_>) -> Unit {
    if matches!(part, Part::Scored(_)) { Unit::Score } else { Unit::Text }
}

/// A part with its database and key.
pub(crate) type NamedPart = (DatabaseId, Box<[u8]>, PartName);

/// An owned `Part`, for use while the store is modified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartName {
    kind: u8,
    name: InlineBytes,
}

impl PartName {
    pub(crate) fn of(part: Part<'_>) -> Self {
        Self { kind: part.kind(), name: part.name().into() }
    }

    pub(crate) fn part(&self) -> Part<'_> {
        Part::of(self.kind, &self.name)
    }
}
