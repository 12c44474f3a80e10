//! `Entry`: the elements of one key, by part.

use crate::cell;
use crate::compaction::{PartCursor, relocate_elements};
use crate::element::{Deadline, Element, Elements};
use crate::encoding::{BITS, Part};
use crate::field_ttl::{self, FieldDue};
use crate::generation::Generation;
use crate::indexes::TimeIndex;
use crate::name_map::NameMap;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::UnixMillis;
use base::database::Kind;
use smallvec::SmallVec;

/// The types that have named parts, each with its parts' tag. A string's named parts are its blocks of bits.
const COLLECTIONS: [(Kind, u8); 4] =
    [(Kind::String, BITS), (Kind::Hash, 1), (Kind::Set, 2), (Kind::SortedSet, 3)];

/// The fixed memory overhead of a key with collections.
const COLLECTIONS_BYTES: i64 = size_of::<[Collection; 4]>() as i64 + 16;

/// The elements of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    string: Elements,
    /// The key's named parts by type, in the order of `COLLECTIONS`.
    collections: Option<Box<[Collection; 4]>>,
}

/// A key's parts of one type.
#[derive(Clone, Debug, Default)]
struct Collection {
    parts: NameMap<Elements>,
    /// The number of parts with a visible value.
    live: usize,
    /// The parts' generations with the key deadlines that they carry, as a multiset.
    key_deadlines: BTreeMap<(Generation, Deadline), u32>,
    /// The deadlines of hash fields, with the hashes of their names.
    field_deadlines: TimeIndex,
    /// The hashes of the fields with `FieldDue::has_leftovers`, as a multiset.
    leftovers: BTreeMap<u64, u32>,
}

/// Adds a member to a multiset, or removes one.
pub(crate) fn count<T: Ord>(counts: &mut BTreeMap<T, u32>, member: T, is_added: bool) {
    match counts.get_mut(&member) {
        None => counts.extend(is_added.then_some((member, 1))),
        Some(count) if is_added => *count += 1,
        Some(1) => _ = counts.remove(&member),
        Some(count) => *count -= 1,
    }
}

/// The index of a named part's collection.
fn index_of(part: Part<'_>) -> usize {
    usize::from(part.kind() % BITS)
}

impl Entry {
    /// The visible type. After concurrent writes of different types the precedence is string, hash, set,
    /// sorted set.
    pub(crate) fn kind(&self) -> Option<Kind> {
        if !cell::is_empty(&self.string) {
            return Some(Kind::String);
        }
        let index = self.collections.as_ref()?.iter().position(|collection| collection.live > 0)?;
        Some(COLLECTIONS[index].0)
    }

    /// Moves the parts from `cursor` on to new allocations, and deducts their size from `budget_bytes`.
    /// Returns whether all parts have moved.
    pub(crate) fn relocate(&mut self, cursor: &mut PartCursor, budget_bytes: &mut u64) -> bool {
        for collection in self.collections.iter_mut().flat_map(|all| all.iter_mut()).skip(cursor.collection) {
            let move_part = |elements: &mut Elements, budget_bytes: &mut u64| {
                relocate_elements(elements, budget_bytes);
                true
            };
            if !collection.parts.relocate(&mut cursor.name, budget_bytes, move_part) {
                return false;
            }
            *cursor = PartCursor { collection: cursor.collection + 1, name: 0 };
        }
        self.collections = self.collections.as_deref_mut().map(|all| Box::new(core::mem::take(all)));
        relocate_elements(&mut self.string, budget_bytes);
        *cursor = PartCursor::default();
        true
    }

    /// Whether a part is of the visible type.
    pub(crate) fn is_visible(&self, part: Part<'_>) -> bool {
        self.kind() == Some(COLLECTIONS[index_of(part)].0)
    }

    /// The fields that have expired by `now`, in hash order.
    pub(crate) fn expired_fields(&self, now: UnixMillis) -> impl Iterator<Item = (&[u8], &[Element])> {
        let due = self.collection(Kind::Hash).into_iter().flat_map(|it| it.field_deadlines.range(0..=now.0));
        let mut hashes: Vec<u64> = due.map(|(_, hash)| hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let fields = hashes.into_iter().flat_map(|hash| self.fields_at(hash));
        fields.filter(move |(_, elements)| field_ttl::deadline(elements).time().is_some_and(|at| at <= now))
    }

    /// The fields with `FieldDue::has_leftovers`.
    pub(crate) fn fields_with_leftovers(&self) -> impl Iterator<Item = (&[u8], &[Element])> {
        let hashes = self.collection(Kind::Hash).into_iter().flat_map(|fields| fields.leftovers.keys());
        hashes.flat_map(|hash| self.fields_at(*hash))
    }

    fn fields_at(&self, hash: u64) -> impl Iterator<Item = (&[u8], &[Element])> {
        let found = self.collection(Kind::Hash).into_iter().flat_map(move |it| it.parts.range(hash..=hash));
        found.map(|(_, name, elements)| (name, &elements[..]))
    }

    /// Whether the key is a hash whose fields have all expired by `now`.
    pub(crate) fn has_only_expired_fields(&self, now: UnixMillis) -> bool {
        self.collection(Kind::Hash).is_some_and(|Collection { live, field_deadlines, .. }| {
            field_deadlines.len() == *live && field_deadlines.last().is_some_and(|last| last <= now.0)
        }) && self.kind() == Some(Kind::Hash)
    }

    /// Whether the key has members of a set or sorted set, visible or not.
    pub(crate) fn has_members(&self) -> bool {
        [Kind::Set, Kind::SortedSet]
            .into_iter()
            .filter_map(|kind| self.collection(kind))
            .any(|it| it.live > 0)
    }

    /// Updates the indexes of the fields after `Entry::edit` has changed one.
    pub(crate) fn index_field(&mut self, hash: u64, before: FieldDue, after: FieldDue) {
        let Some(all) = &mut self.collections else { return };
        let fields = &mut all[index_of(Part::Field(&[]))];
        fields.field_deadlines.replace(hash, before.at, after.at);
        if before.has_leftovers != after.has_leftovers {
            count(&mut fields.leftovers, hash, after.has_leftovers);
        }
    }

    /// The generations of a type's named parts, each with the latest key deadline that they carry.
    pub(crate) fn carried_deadlines(&self, kind: Kind) -> impl Iterator<Item = (Generation, Deadline)> {
        let all = self.collection(kind).map(|collection| &collection.key_deadlines);
        let earlier = move |(generation, _): &(Generation, Deadline)| {
            all?.range(..(*generation, Deadline::UNSET)).next_back().map(|(found, _)| *found)
        };
        core::iter::successors(all.and_then(|all| all.keys().next_back().copied()), earlier)
    }

    /// Whether the key has named parts.
    pub(crate) fn has_collections(&self) -> bool {
        self.collections.is_some()
    }

    /// Whether the key has changes of single bits.
    pub(crate) fn has_bits(&self) -> bool {
        self.collection(Kind::String).is_some_and(|bits| bits.live > 0)
    }

    pub(crate) fn string(&self) -> &[Element] {
        &self.string
    }

    /// The string's elements, to be changed. Use this only for the open key (`Store::open`), which the
    /// digests and memory totals don't include.
    pub(crate) fn string_mut(&mut self) -> &mut Elements {
        &mut self.string
    }

    fn collection(&self, kind: Kind) -> Option<&Collection> {
        Some(&self.collections.as_ref()?[COLLECTIONS.iter().position(|(of, _)| *of == kind)?])
    }

    /// The named parts of a type.
    pub(crate) fn parts_of(&self, kind: Kind) -> impl Iterator<Item = (&[u8], &[Element])> {
        let collection = self.collection(kind).into_iter();
        collection.flat_map(|it| it.parts.iter().map(|(_, name, elements)| (name, &elements[..])))
    }

    /// The elements of a part.
    pub(crate) fn part(&self, hash: u64, part: Part<'_>) -> &[Element] {
        match (part, &self.collections) {
            (Part::String, _) => &self.string,
            (_, None) => &[],
            (_, Some(all)) => {
                all[index_of(part)].parts.get(hash, part.name()).map_or(&[], |elements| elements)
            }
        }
    }

    /// All parts with name hashes from `first` to `last`, in hash order.
    pub(crate) fn parts(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, Part<'_>, &[Element])> {
        let string = (first == 0 && !self.string.is_empty()).then_some((0, Part::String, &self.string[..]));
        let mut kinds: SmallVec<_, 4> = SmallVec::new();
        for (collection, (_, tag)) in self.collections.iter().flat_map(|all| all.iter()).zip(COLLECTIONS) {
            let parts = collection.parts.range(first..=last);
            let parts = parts.map(move |(hash, name, elements)| (hash, Part::of(tag, name), &elements[..]));
            kinds.push(parts.peekable());
        }
        let others = core::iter::from_fn(move || {
            // There is almost never more than one type.
            let nexts = kinds.iter_mut().filter_map(|parts| Some((parts.peek()?.0, parts)));
            let (_, first) = nexts.min_by_key(|(hash, _)| *hash)?;
            first.next()
        });
        string.into_iter().chain(others)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.string.is_empty() && self.collections.is_none()
    }

    /// Changes a part. Returns the change of the memory that names and collections take.
    pub(crate) fn edit(&mut self, hash: u64, part: Part<'_>, edit: impl FnOnce(&mut Elements)) -> i64 {
        if part == Part::String {
            edit(&mut self.string);
            return 0;
        }
        let was_empty = self.collections.is_none();
        let collections = self.collections.get_or_insert_default();
        let added = collections[index_of(part)].edit(hash, part, edit);
        self.collections.take_if(|all| all.iter().all(|collection| collection.parts.is_empty()));
        added * NameMap::<Elements>::bytes_of(part.name()) as i64
            + (i64::from(was_empty) - i64::from(self.collections.is_none())) * COLLECTIONS_BYTES
    }
}

impl Collection {
    /// Changes a part. Returns the change of the number of parts.
    fn edit(&mut self, hash: u64, part: Part<'_>, edit: impl FnOnce(&mut Elements)) -> i64 {
        let Self { parts, live, key_deadlines, .. } = self;
        let before = parts.len();
        let elements = parts.get_or_default(hash, part.name());
        let mut count_all = |elements: &Elements, is_added| {
            for carried in cell::carried_deadlines(elements) {
                count(key_deadlines, carried, is_added);
            }
        };
        count_all(elements, false);
        *live -= usize::from(!cell::is_empty(elements));
        edit(elements);
        count_all(elements, true);
        *live += usize::from(!cell::is_empty(elements));
        if elements.is_empty() {
            parts.remove(hash, part.name());
        }
        parts.len() as i64 - before as i64
    }
}
