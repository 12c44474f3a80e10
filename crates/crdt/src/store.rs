//! The state of one copy, and how commands change it. Every change takes dots: one for the batch, one for each element that is written.

use crate::amount::Unit;
use crate::batch::{Batch, Delta};
use crate::cell::{self, Edit};
use crate::data::{Data, EVERYWHERE, Entry, Position, Spot, put_in_order};
use crate::early::Early;
use crate::element::{Element, Elements, Life, Said, Stamp, Until, What, Written};
use crate::entries::Part;
use crate::held::Held;
use crate::names::Hasher;
use crate::rules::Rules;
use crate::short::Short;
use crate::snapshot::Snapshot;
use crate::taken::Taken;
use crate::{Sketches, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use base::database::notes::{Annotated, Notes};
use base::{Context, DatabaseId, Dot, Dots, Origin, UnixMillis};

/// This node's copy of all available databases, but for what commands read of it.
///
/// It changes in three ways: through a [`View`], whose changes [`Store::take_delta`] hands out for the others; by their deltas, in
/// any order and as often as they come; and by ranges of another copy, where deltas are missing. It is a function of the calls in their order
/// and of nothing else, so that a log replays it.
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) hasher: Hasher,
    pub(crate) sketches: Sketches,
    /// This start of this node.
    pub(crate) own: Origin,
    /// The starts whose sums this one looks after: its own, and those that are finished.
    pub(crate) sums_of: Vec<Origin>,
    /// The hybrid clock: later than every stamp that was seen.
    pub(crate) clock: u64,
    /// What was seen. Every dot in it is in an element, or its element is deleted.
    pub(crate) context: Context,
    /// The same of single ranges, beyond that.
    pub(crate) taken: Taken,
    /// Ranges that wait until they are whole.
    pub(crate) held: Held,
    /// Batches that wait for what they delete.
    pub(crate) early: Early,
    /// Databases that were emptied by somebody who had seen more than this copy has, before such batches were deferred.
    pub(crate) emptied: Vec<Emptied>,
    pub(crate) databases: BTreeMap<DatabaseId, Data>,
    /// Databases that are gone for good, and what is still told of them with them.
    pub(crate) dropped: BTreeSet<DatabaseId>,
    pub(crate) rules: Rules,
    /// The key that is being changed, if it has no entry in its database.
    pub(crate) open: Option<Entry>,
    /// Room for a note, for what an element says before its value, and for a sum, so that they aren't allocated each time.
    pub(crate) note: Vec<u8>,
    pub(crate) front: Vec<u8>,
    pub(crate) digits: Vec<u8>,
    pub(crate) batch: Option<Batch>,
    pub(crate) snapshot: Option<Snapshot>,
    /// How often something was found that was written on two sides at once.
    pub(crate) conflicts: u64,
    #[cfg(feature = "bugs")]
    pub(crate) bugs: crate::bugs::Bugs,
}

/// A batch that has emptied a database for those who had seen `seen`. Until this copy has, it doesn't claim the batch: others would
/// believe that it knows of everything which that has deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Emptied {
    pub(crate) dots: Dots,
    pub(crate) database: DatabaseId,
    pub(crate) seen: Context,
}

/// What a copy takes, for those who watch that it stays bounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Keys, those included of which only remains are left that other nodes haven't heard of.
    pub keys: u64,
    /// Elements, each with its dot.
    pub elements: u64,
    /// Changes that are known to be missing.
    pub gaps: u64,
    /// Starts of nodes that the context speaks of.
    pub origins: u64,
    /// Memory, about, without what commands read and the notes on that.
    pub memory_bytes: u64,
    /// How often something was merged that was written on two sides at once.
    pub conflicts: u64,
}

impl Store {
    /// An empty copy. `hash_key` is the cluster's secret under which keys are ordered, the same on every node.
    pub fn new(hash_key: [u64; 2], sketches: Sketches) -> Self {
        Self {
            hasher: Hasher::new(hash_key),
            sketches,
            own: Origin::default(),
            sums_of: Vec::new(),
            clock: 0,
            context: Context::default(),
            taken: Taken::default(),
            held: Held::default(),
            early: Early::default(),
            emptied: Vec::new(),
            databases: BTreeMap::new(),
            dropped: BTreeSet::new(),
            rules: Rules::default(),
            open: None,
            note: Vec::new(),
            front: Vec::new(),
            digits: Vec::new(),
            batch: None,
            snapshot: None,
            conflicts: 0,
            #[cfg(feature = "bugs")]
            bugs: crate::bugs::Bugs::default(),
        }
    }

    /// The node has started: from now on its changes are those of `origin`, which nobody has ever used.
    pub fn start(&mut self, origin: Origin) {
        base::invariant!("a batch is taken before the node starts anew", self.batch.is_none());
        self.own = origin;
        self.sums_of = Vec::from([origin]);
    }

    /// The present origin.
    pub fn origin(&self) -> Origin {
        self.own
    }

    /// What this copy has seen, itself included, up to the last [`Store::take_delta`].
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Batches that empty a database of something that hasn't come here. That they have come doesn't make them seen.
    pub fn unclaimed(&self) -> impl Iterator<Item = Dots> {
        self.emptied.iter().map(|emptied| emptied.dots).chain(self.early.dots())
    }

    /// A database as commands see and change it. `shown` is what they read: what this store has shown there, and nothing else.
    pub fn view<'a>(&'a mut self, database: DatabaseId, shown: &'a mut dyn Annotated) -> View<'a> {
        View::new(self, database, shown)
    }

    /// How many bytes the present batch is to tell.
    pub fn batch_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::bytes)
    }

    /// Ends a batch: everything since the last call, or since something was merged. Nothing if nothing has changed, or this copy is [alone](crate::Rule::Alone).
    pub fn take_delta(&mut self) -> Option<Delta> {
        let batch = self.batch.take()?;
        let dots = batch.dots(self.own)?;
        self.context.insert_all(dots);
        batch.finish(dots)
    }

    /// Whether what `key` holds was added to, so that it can't be moved or copied without counting twice what others add.
    pub fn is_counted(&self, database: DatabaseId, key: &[u8], notes: &dyn Notes) -> bool {
        let hash = self.hasher.of(key);
        let of_hash = (Position::new(hash, 0), Position::new(hash, u64::MAX));
        let is_sum = |element: &Element| element.is_counted() && !element.is_floor();
        let mut parts = self.databases.get(&database).into_iter().flat_map(|data| data.parts(of_hash, notes));
        parts.any(|(_, of, _, elements)| of == key && elements.iter().any(is_sum))
    }

    /// Up to `limit` keys of which something has expired at `now`, those of the earliest deadlines first. They are hidden already; to
    /// remove them is [`View::remove_expired`], which a node does only while its clock agrees with those of most others. Strings with notes aren't
    /// among them: where those are shown it is known when they expire.
    pub fn expired(&self, now: UnixMillis, limit: usize) -> Vec<(DatabaseId, Box<[u8]>)> {
        let mut due: Vec<_> = Vec::new();
        for (database, data) in &self.databases {
            due.extend(data.expired(now).take(limit).map(|(at, key)| (at, *database, key)));
        }
        due.sort_unstable();
        due.into_iter().take(limit).map(|(_, database, key)| (database, Box::from(key))).collect()
    }

    /// When something expires first, strings with notes aside.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        self.databases.values().filter_map(Data::first_deadline).min()
    }

    /// A database is gone for good. What others still tell of it is dropped.
    pub fn drop_database(&mut self, database: DatabaseId) {
        self.forget(database);
        self.dropped.insert(database);
    }

    /// What it takes.
    pub fn census(&self) -> Census {
        let all = self.databases.values();
        Census {
            keys: all.clone().map(|data| data.len() as u64).sum(),
            elements: all.clone().map(|data| data.whole().entries).sum(),
            gaps: self.context.gaps(),
            origins: self.context.origins().count() as u64,
            memory_bytes: all.map(Data::memory_bytes).sum(),
            conflicts: self.conflicts,
        }
    }

    /// Panics if something doesn't follow from the elements.
    pub fn check(&self, notes: &dyn Notes) {
        base::invariant!("no key is left open", self.open.is_none());
        self.databases.values().for_each(|data| data.check(&self.hasher, notes));
    }
}

/// Changes of this node. All of them end in [`Store::write`], but for [`Store::overwrite`] and [`Store::count`].
impl Store {
    #[inline]
    pub(crate) fn data(&mut self, database: DatabaseId) -> &mut Data {
        self.databases.entry(database).or_insert_with(|| Data::new(database))
    }

    /// All that a key holds, unless it has a note and isn't open.
    #[inline]
    pub(crate) fn entry(&self, database: DatabaseId, key: &[u8]) -> Option<&Entry> {
        self.open.as_ref().or_else(|| self.entry_of(self.spot(database, key, Part::Text)))
    }

    /// Where a part of a key stands.
    pub(crate) fn spot<'a>(&self, database: DatabaseId, key: &'a [u8], part: Part<'a>) -> Spot<'a> {
        let among_parts = if part == Part::Text { 0 } else { self.hasher.of(part.name()) };
        Spot { database, key, part, at: Position::new(self.hasher.of(key), among_parts) }
    }

    /// The same of the key of a part.
    #[inline]
    pub(crate) fn entry_of(&self, spot: Spot<'_>) -> Option<&Entry> {
        self.open.as_ref().or_else(|| self.databases.get(&spot.database)?.get(spot.at.key(), spot.key))
    }

    /// A stamp that is later than all that were seen.
    pub(crate) fn stamp(&mut self, now: UnixMillis) -> Stamp {
        self.clock = (self.clock + 1).max(now.0 << 16);
        Stamp { time: self.clock, origin: self.own }
    }

    pub(crate) fn batch(&mut self) -> &mut Batch {
        let (own, context) = (self.own, &self.context);
        self.batch.get_or_insert_with(|| Batch::new(context.newest(own) + 1, !self.rules.is_alone))
    }

    /// Elements come and go in one part.
    pub(crate) fn write(&mut self, spot: Spot<'_>, edit: &Edit<'_>) {
        if edit.gone.is_empty() && edit.new.is_empty() {
            return;
        }
        let own = self.own;
        let batch = self.batch();
        let mut new = Elements::new();
        edit.new.iter().for_each(|said| new.push(Element::new(batch.dot(own), said)));
        batch.tell(|entries| entries.part((spot.database, spot.key), spot.part, &edit.gone, &new));
        self.forgo(&edit.gone);
        self.edit(spot, |elements| replace(elements, &edit.gone, &mut new));
    }

    /// What is deleted was seen, by definition.
    pub(crate) fn forgo(&mut self, gone: &[Dot]) {
        #[cfg(feature = "bugs")]
        if self.bugs.deletions_are_unseen {
            return crate::bugs::unsee(&mut self.context, gone);
        }
        for dot in gone {
            if self.batch.as_ref().is_none_or(|batch| !batch.has(self.own, *dot)) {
                self.context.insert(*dot);
            }
        }
    }

    /// Changes the elements of a part. Every entry changes here, or through [`Store::forget`].
    pub(crate) fn edit(&mut self, spot: Spot<'_>, edit: impl FnOnce(&mut Elements)) {
        if let Some(entry) = &mut self.open {
            base::invariant!("an open key holds a string alone", matches!(spot.part, Part::Text));
            edit(entry.text_mut());
            return put_in_order(entry.text_mut());
        }
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.keep(spot.database, self.databases.get(&spot.database), spot.at);
        }
        self.data(spot.database).edit(spot, edit);
    }

    /// Everything in a database is gone.
    pub(crate) fn forget(&mut self, database: DatabaseId) {
        let Some(data) = self.databases.remove(&database) else { return };
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.take_over(database, data);
        }
    }

    /// A value takes the place of all that the part held.
    pub(crate) fn put(&mut self, spot: Spot<'_>, (value, life): (&[u8], Life), now: UnixMillis) {
        let stamp = self.stamp(now);
        let mut edit = self.removal(self.elements(spot));
        edit.new.push(Said { life, what: What::Written(Written { stamp, value }) });
        self.write(spot, &edit);
    }

    /// Something is added to a string, a field or a score, after which it reads `sum`. Answers how the sum is written.
    pub(crate) fn add(&mut self, spot: Spot<'_>, (sum, life): (&[u8], Life), now: UnixMillis) -> Vec<u8> {
        let unit = unit_of(spot.part);
        let dot = Dot { origin: self.own, sequence: self.batch().next() };
        let elements = self.elements(spot);
        if let Some((edit, shown)) = cell::addition(elements, unit, dot, sum, life) {
            self.write(spot, &edit);
            return shown;
        }
        self.put(spot, (sum, life), now);
        sum.to_vec()
    }

    /// A member comes into a set, or is said to be in it once more: so that it stays, even if somebody takes out at the same time what he
    /// has seen of it.
    pub(crate) fn insert(&mut self, database: DatabaseId, key: &[u8], member: &[u8], until: Until) {
        let spot = self.spot(database, key, Part::Member(member));
        let mut edit = self.removal(self.elements(spot));
        edit.new.push(Said { life: Life::of_key(until), what: What::Member });
        self.write(spot, &edit);
    }

    /// A part is deleted.
    pub(crate) fn remove(&mut self, database: DatabaseId, key: &[u8], part: Part<'_>) {
        let spot = self.spot(database, key, part);
        if !cell::is_remains(self.elements(spot)) {
            let edit = self.removal(self.elements(spot));
            self.write(spot, &edit);
        }
    }

    /// Everything that a key holds is deleted, visible or not, where `wanted` says so.
    pub(crate) fn remove_parts(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        wanted: impl Fn(Part<'_>) -> bool,
    ) {
        let Some(entry) = self.entry(database, key) else { return };
        let mut edits = Vec::new();
        for (_, part, elements) in entry.parts(0, u64::MAX) {
            if wanted(part) && !cell::is_remains(elements) {
                edits.push((PartName::of(part), self.removal(elements)));
            }
        }
        let plain = edits.iter().filter(|(_, edit)| edit.new.is_empty());
        let gone: Vec<Dot> = plain.flat_map(|(_, edit)| edit.gone.iter().copied()).collect();
        if !gone.is_empty() {
            self.batch().tell(|entries| entries.gone((database, key), &gone));
            self.forgo(&gone);
        }
        for (part, edit) in edits {
            if edit.new.is_empty() {
                self.edit(self.spot(database, key, part.part()), |elements| {
                    elements.retain(|element| !edit.gone.contains(&element.dot));
                });
            } else {
                self.write(self.spot(database, key, part.part()), &edit);
            }
        }
    }

    /// Everything that the database holds is deleted.
    pub(crate) fn clear(&mut self, database: DatabaseId, notes: &dyn Notes) {
        let Some(data) = self.databases.get(&database).filter(|data| !data.is_empty()) else { return };
        let (mut gone, mut remains) = (Vec::new(), Vec::new());
        for (_, key, part, elements) in data.parts(EVERYWHERE, notes) {
            gone.extend(elements.iter().map(|element| element.dot));
            if elements.iter().any(Element::is_counted) {
                let new = cell::remains(&elements, self.looks_after());
                remains.push((Box::<[u8]>::from(key), PartName::of(part), new));
            }
        }
        gone.iter().for_each(|dot| _ = self.context.insert(*dot));
        let seen = self.context.clone();
        self.batch().tell(|entries| entries.clear(database, &seen));
        self.forget(database);
        for (key, part, new) in remains {
            self.write(self.spot(database, &key, part.part()), &Edit { new, ..Edit::default() });
        }
    }

    /// What a key holds gets another life. Every element gets a new dot with it: who deletes at the same time, because he believes that the
    /// old life is over, doesn't delete it.
    pub(crate) fn set_until(&mut self, database: DatabaseId, key: &[u8], until: Until) {
        let Some(entry) = self.entry(database, key) else { return };
        let parts = entry.parts(0, u64::MAX).filter(|(_, _, elements)| !cell::is_empty(elements));
        let parts: Vec<_> =
            parts.map(|(_, part, elements)| (PartName::of(part), Elements::from(elements))).collect();
        for (part, elements) in parts {
            #[cfg(feature = "bugs")]
            if self.bugs.lives_keep_their_dots {
                self.edit(self.spot(database, key, part.part()), |elements| {
                    crate::bugs::renew(elements, until)
                });
                continue;
            }
            let renewal = cell::renewal(&elements, |life| Life { key: until, ..life });
            self.write(self.spot(database, key, part.part()), &renewal);
        }
    }

    /// One part of what a key shows gets this life, and by it the key: it lives as long as the longest of its parts.
    pub(crate) fn lengthen(&mut self, database: DatabaseId, key: &[u8], until: Until) {
        let Some(entry) = self.entry(database, key) else { return };
        let parts = entry.parts(0, u64::MAX);
        let visible = parts.filter(|(_, part, elements)| entry.shows(*part) && !cell::is_empty(elements));
        let Some((part, elements)) =
            visible.map(|(_, part, elements)| (PartName::of(part), Elements::from(elements))).next()
        else {
            return;
        };
        let renewal = cell::renewal(&elements, |life| Life { key: until, ..life });
        self.write(self.spot(database, key, part.part()), &renewal);
    }

    /// The field of a hash gets a life of its own.
    pub(crate) fn set_due(&mut self, database: DatabaseId, key: &[u8], field: &[u8], own: Until) {
        let spot = self.spot(database, key, Part::Field(field));
        let elements = Elements::from(self.elements(spot));
        self.write(spot, &cell::renewal(&elements, |life| Life { own, ..life }));
    }

    pub(crate) fn elements(&self, spot: Spot<'_>) -> &[Element] {
        self.entry_of(spot).map_or(&[], |entry| entry.part(spot.at.part(), spot.part))
    }

    fn removal<'a>(&self, elements: &[Element]) -> Edit<'a> {
        #[cfg(feature = "bugs")]
        if self.bugs.no_floors {
            let gone = elements.iter().map(|element| element.dot).collect();
            return Edit { gone, ..Edit::default() };
        }
        cell::removal(elements, self.looks_after())
    }
}

/// Elements go, and `new` ones are moved in.
#[inline]
pub(crate) fn replace(elements: &mut Elements, gone: &[Dot], new: &mut Elements) {
    if elements.iter().all(|element| gone.contains(&element.dot)) {
        return core::mem::swap(elements, new);
    }
    elements.retain(|element| !gone.contains(&element.dot));
    elements.extend(new.drain(..));
}

/// In which unit a part counts.
pub(crate) fn unit_of(part: Part<'_>) -> Unit {
    if matches!(part, Part::Scored(_)) { Unit::Score } else { Unit::Text }
}

/// The name of a part, kept while the part changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartName {
    kind: u8,
    name: Short,
}

impl PartName {
    pub(crate) fn of(part: Part<'_>) -> Self {
        Self { kind: part.kind(), name: part.name().into() }
    }

    pub(crate) fn part(&self) -> Part<'_> {
        Part::of(self.kind, &self.name)
    }
}
