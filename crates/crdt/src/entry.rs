//! `Entry`: the elements of one key, by part.

use crate::cell;
use crate::collection::{Collection, FieldIndexes};
use crate::compaction::{PartCursor, relocate_elements};
use crate::element::{Deadline, Element, Elements, PartElements};
use crate::encoding::{BITS, Part};
use crate::field_ttl::{self, FieldDue};
use crate::generation::Generation;
use crate::name_map::Hasher;
use alloc::boxed::Box;
use alloc::vec::Vec;
use base::UnixMillis;
use base::database::Kind;

/// The types that have named parts by rank, each with its parts' tag. A string's named parts are its blocks
/// of bits.
const COLLECTIONS: [(Kind, u8); 4] =
    [(Kind::String, BITS), (Kind::Hash, 1), (Kind::Set, 2), (Kind::SortedSet, 3)];

/// The fixed memory of a collection, with the spare capacity of its first leaf.
const COLLECTION_BYTES: i64 = size_of::<Collection>() as i64 + 32;

/// The elements of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    string: Elements,
    /// The key's named parts by type, in the order of their ranks. No collection is empty.
    collections: Box<[Collection]>,
}

/// The rank of a named part's collection.
fn rank_of(part: Part<'_>) -> u8 {
    part.kind() % BITS
}

/// The type of a collection.
#[inline]
pub(crate) fn kind_of(collection: &Collection) -> Kind {
    COLLECTIONS[usize::from(collection.rank)].0
}

impl Entry {
    /// The visible type. After concurrent writes of different types the precedence is string, hash, set,
    /// sorted set.
    pub(crate) fn kind(&self) -> Option<Kind> {
        if !cell::is_empty(&self.string) {
            return Some(Kind::String);
        }
        self.collections.iter().find(|collection| collection.live > 0).map(kind_of)
    }

    /// Moves the parts from `cursor` on to new allocations, and deducts their size from `budget_bytes`.
    /// Returns whether all parts have moved.
    pub(crate) fn relocate(&mut self, cursor: &mut PartCursor, budget_bytes: &mut u64) -> bool {
        let first_rank = cursor.collection;
        for collection in self.collections.iter_mut().filter(|collection| collection.rank >= first_rank) {
            if !collection.parts.relocate(cursor, budget_bytes) {
                cursor.collection = collection.rank;
                return false;
            }
            *cursor = PartCursor::default();
        }
        let mut moved = Vec::with_capacity(self.collections.len());
        moved.append(&mut core::mem::take(&mut self.collections).into_vec());
        self.collections = moved.into();
        relocate_elements(&mut self.string, budget_bytes);
        *cursor = PartCursor::default();
        true
    }

    /// Whether a part is of the visible type.
    pub(crate) fn is_visible(&self, part: Part<'_>) -> bool {
        self.kind() == Some(COLLECTIONS[usize::from(rank_of(part))].0)
    }

    /// Whether the key is sure to be in no index of deadlines or leftovers. Unlike computing its `Due`, this
    /// test decodes no element.
    #[inline]
    pub(crate) fn is_never_due(&self) -> bool {
        self.string.is_empty()
            && self.collections.iter().all(|it| !it.key_deadlines.has_deadline() && it.fields.is_none())
    }

    /// The fields that have expired by `now`, in hash order.
    pub(crate) fn expired_fields(&self, now: UnixMillis) -> impl Iterator<Item = (&[u8], PartElements<'_>)> {
        let due = self.field_indexes().into_iter().flat_map(|it| it.deadlines.range(0..=now.0));
        let mut hashes: Vec<u64> = due.map(|(_, hash)| hash).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let fields = hashes.into_iter().flat_map(|hash| self.fields_at(hash));
        fields.filter(move |(_, elements)| field_ttl::deadline(elements).time().is_some_and(|at| at <= now))
    }

    /// The fields with `FieldDue::has_leftovers`.
    pub(crate) fn fields_with_leftovers(&self) -> impl Iterator<Item = (&[u8], PartElements<'_>)> {
        let hashes = self.field_indexes().into_iter().flat_map(|fields| fields.leftovers.keys());
        hashes.flat_map(|hash| self.fields_at(*hash))
    }

    /// Whether some field has `FieldDue::has_leftovers`.
    pub(crate) fn has_leftovers(&self) -> bool {
        self.field_indexes().is_some_and(|fields| !fields.leftovers.is_empty())
    }

    fn field_indexes(&self) -> Option<&FieldIndexes> {
        self.collection(Kind::Hash)?.fields.as_deref()
    }

    fn fields_at(&self, hash: u64) -> impl Iterator<Item = (&[u8], PartElements<'_>)> {
        let found = self.collection(Kind::Hash).into_iter().flat_map(move |it| it.parts.range(hash, hash));
        found.map(|(_, name, elements)| (name, elements))
    }

    /// Whether the key is a hash whose fields have all expired by `now`.
    pub(crate) fn has_only_expired_fields(&self, now: UnixMillis) -> bool {
        self.collection(Kind::Hash).zip(self.field_indexes()).is_some_and(|(hash, fields)| {
            fields.deadlines.len() == hash.live && fields.deadlines.last().is_some_and(|last| last <= now.0)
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
        if let Some(fields) = self.collections.iter_mut().find(|it| kind_of(it) == Kind::Hash) {
            fields.index_field(hash, before, after);
        }
    }

    /// The generations of a type's named parts, each with the latest key deadline that they carry.
    pub(crate) fn carried_deadlines(&self, kind: Kind) -> impl Iterator<Item = (Generation, Deadline)> {
        self.collection(kind).into_iter().flat_map(|collection| collection.key_deadlines.latest())
    }

    /// Whether the key has named parts.
    pub(crate) fn has_collections(&self) -> bool {
        !self.collections.is_empty()
    }

    /// The key's collections, in the order of their ranks.
    #[inline]
    pub(crate) fn collections(&self) -> &[Collection] {
        &self.collections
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

    #[inline]
    fn collection(&self, kind: Kind) -> Option<&Collection> {
        self.collections.iter().find(|collection| kind_of(collection) == kind)
    }

    /// The named parts of a type.
    pub(crate) fn parts_of(&self, kind: Kind) -> impl Iterator<Item = (&[u8], PartElements<'_>)> {
        let parts = self.collection(kind).into_iter().flat_map(|it| it.parts.range(0, u64::MAX));
        parts.map(|(_, name, elements)| (name, elements))
    }

    /// The elements of a part.
    #[inline]
    pub(crate) fn part(&self, hash: u64, part: Part<'_>) -> PartElements<'_> {
        if matches!(part, Part::String) {
            return PartElements::Borrowed(&self.string);
        }
        let collection = self.collections.iter().find(|collection| collection.rank == rank_of(part));
        collection.map_or_else(PartElements::default, |it| it.parts.get(hash, part.name()))
    }

    /// The number of parts.
    pub(crate) fn part_count(&self) -> usize {
        usize::from(!self.string.is_empty()) + self.collections.iter().map(|it| it.parts.len()).sum::<usize>()
    }

    /// All parts with name hashes from `first` to `last`, in hash order.
    pub(crate) fn parts(
        &self,
        first: u64,
        last: u64,
    ) -> impl Iterator<Item = (u64, Part<'_>, PartElements<'_>)> {
        let string = (first == 0 && !self.string.is_empty())
            .then(|| (0, Part::String, PartElements::Borrowed(&self.string)));
        let kinds = self.collections.iter().map(|collection| {
            let (tag, parts) =
                (COLLECTIONS[usize::from(collection.rank)].1, collection.parts.range(first, last));
            parts.map(move |(hash, name, elements)| (hash, Part::of(tag, name), elements)).peekable()
        });
        let mut kinds = Vec::from_iter(kinds);
        let others = core::iter::from_fn(move || {
            // There is almost never more than one type.
            let nexts = kinds.iter_mut().filter_map(|parts| Some((parts.peek()?.0, parts)));
            let (_, first) = nexts.min_by_key(|(hash, _)| *hash)?;
            first.next()
        });
        string.into_iter().chain(others)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.string.is_empty() && self.collections.is_empty()
    }

    /// Changes a part. `hasher` has made `hash`, and `buffer` is scratch space. Returns the change of the
    /// fixed memory of the collections.
    pub(crate) fn edit(
        &mut self,
        hash: u64,
        part: Part<'_>,
        (hasher, buffer): (Hasher, &mut Vec<u8>),
        edit: impl FnOnce(&mut Elements),
    ) -> i64 {
        if matches!(part, Part::String) {
            edit(&mut self.string);
            return 0;
        }
        let (rank, before) = (rank_of(part), self.collections.len());
        let index = self.collections.iter().take_while(|collection| collection.rank < rank).count();
        if self.collections.get(index).is_none_or(|collection| collection.rank != rank) {
            self.insert_collection(index, Collection::new(rank, hasher));
        }
        self.collections[index].edit(hash, part.name(), buffer, edit);
        if self.collections[index].parts.len() == 0 {
            self.remove_collection(index);
        }
        (self.collections.len() as i64 - before as i64) * COLLECTION_BYTES
    }

    fn insert_collection(&mut self, index: usize, collection: Collection) {
        let mut all = core::mem::take(&mut self.collections).into_vec();
        all.reserve_exact(1);
        all.insert(index, collection);
        self.collections = all.into();
    }

    fn remove_collection(&mut self, index: usize) {
        let mut all = core::mem::take(&mut self.collections).into_vec();
        all.remove(index);
        self.collections = all.into();
    }
}
