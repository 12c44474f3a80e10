//! The collection types: lists, sets, hashes, sorted sets, streams, JSON documents, Bloom filters and long
//! strings. Large collections are persistent trees (`tree`) and small ones are `packed`, so cloning takes
//! bounded time at any size.

use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::Translation;
use crate::lazy_free::LazyFree;
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::Value;
use crate::types::strings::LongString;
use crate::view::View;
use base::UnixMillis;
use base::database::{Kind, WrongType};
use documents::Stored;
use filters::FilterValue;
use form::Form;
use hashes::HashValue;
use lists::ListValue;
use sets::SetValue;
use siphasher::sip::SipHasher13;
use sorted_sets::SortedSetValue;
use std::hash::Hasher;
use streams::StreamValue;

pub(crate) mod documents;
pub(crate) mod filters;
/// The choice between the packed and the tree form.
pub(crate) mod form;
pub(crate) mod hashes;
pub(crate) mod lists;
/// Elements looked up by name, ordered by a keyed hash.
mod members;
pub(crate) mod sets;
pub(crate) mod sorted_sets;
pub(crate) mod streams;
pub(crate) mod strings;
/// Direct conversions to and from the RDB encoding.
mod transcoding;

/// The fixed memory overhead of a collection in tree form: its slot, its trees' allocations and spare
/// capacity.
const COLLECTION_BYTES: u64 = 160;
/// About the memory that a short string takes outside a collection, in a reply or in an RDB value.
const UNPACKED_STRING_BYTES: u64 = 32;
/// The unpacked size of a collection with up to this many elements is its memory.
const UNPACKED_UNCOUNTED_MAX: usize = 128;
/// About this many elements are freed at once, and the rest lazily.
const FREED_AT_ONCE_MAX: usize = 128;

/// The value of a key, unless the value is a short string. Cloning takes bounded time.
#[derive(Clone, Debug)]
pub(crate) enum Collection {
    List(ListValue),
    Set(SetValue),
    Hash(HashValue),
    SortedSet(SortedSetValue),
    Stream(Box<StreamValue>),
    Json(Box<Stored>),
    Bloom(Box<FilterValue>),
    String(Box<LongString>),
}

/// Conversion between `Collection` and one concrete type.
pub(crate) trait Typed: Default {
    fn of(collection: &Collection) -> Option<&Self>;
    fn of_mut(collection: &mut Collection) -> Option<&mut Self>;
    fn into_collection(self) -> Collection;
}

/// The operations that all collection types share.
pub(crate) trait Contents {
    /// The number of elements, including expired ones.
    fn count(&self) -> usize;
    /// The collection's memory, without its key. The result depends only on the state, so replicas agree.
    fn cost(&self) -> u64;
    /// Switches to the packed or the tree form, whichever fits the collection's size. Call after a write.
    fn normalize(&mut self);
    /// The reply of OBJECT ENCODING.
    fn encoding(&self, limits: &Encodings) -> &'static str;
    /// Hashes all replicated state, in order.
    fn digest(&self, hasher: &mut SipHasher13);
    /// A value with about `budget_bytes` of the elements from `cursor` on, at least one if any remain, and
    /// the next cursor if there are more.
    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>);
    /// Moves the trees' nodes and elements within the range to new allocations.
    fn relocate(&mut self, range: MovedRange);
    /// Frees about `limit` elements. Returns whether any are left.
    fn free_some(&mut self, limit: usize) -> bool;
    /// Panics if an invariant is broken.
    fn check(&self, order: MemberOrder);
}

/// Hashes bytes with a length prefix, so that the input is unambiguous.
pub(crate) fn digest_bytes(hasher: &mut SipHasher13, bytes: &[u8]) {
    hasher.write(&(bytes.len() as u64).to_le_bytes());
    hasher.write(bytes);
}

/// The least size by which reading or copying a value of `count` elements is estimated. A short element takes
/// a few bytes in a collection, but its time and its temporary memory are those of any other element.
pub(crate) fn unpacked_bytes_min(kind: Kind, count: impl FnOnce() -> usize) -> u64 {
    let strings = match kind {
        Kind::List | Kind::Set => 1,
        Kind::Hash | Kind::SortedSet => 2,
        _ => return 0,
    };
    let count = count();
    if count > UNPACKED_UNCOUNTED_MAX { count as u64 * strings * UNPACKED_STRING_BYTES } else { 0 }
}

impl Collection {
    /// An empty collection; `None` for `Kind::String`.
    pub(crate) fn empty(kind: Kind) -> Option<Self> {
        Some(match kind {
            Kind::String => return None,
            Kind::List => ListValue::default().into_collection(),
            Kind::Set => SetValue::default().into_collection(),
            Kind::Hash => HashValue::default().into_collection(),
            Kind::SortedSet => SortedSetValue::default().into_collection(),
            Kind::Stream => StreamValue::default().into_collection(),
            Kind::Json => Stored::default().into_collection(),
            Kind::Bloom => FilterValue::default().into_collection(),
        })
    }

    /// Builds a collection from an RDB value; `None` for a string or duplicate elements.
    pub(crate) fn of_value(value: Value, order: MemberOrder) -> Option<Self> {
        let mut collection = Self::empty(value.kind())?;
        collection.load_part(value, order).ok()?;
        Some(collection)
    }

    /// Adds the elements of a value of the same type. A string has no parts: a snapshot holds a long string
    /// as fragments with offsets.
    pub(crate) fn load_part(&mut self, part: Value, order: MemberOrder) -> Result<(), BadChunk> {
        match (self, part) {
            (Collection::List(list), Value::List(elements)) => {
                let rank = list.count();
                list.insert_all(rank, &Vec::from_iter(elements.iter().map(Vec::as_slice)), order);
            }
            (Collection::Set(set), Value::Set(members)) => set.load_part(&members, order)?,
            (Collection::Hash(hash), Value::Hash(fields)) => hash.load_part(&fields, order)?,
            (Collection::SortedSet(set), Value::SortedSet(members)) => set.load_part(&members, order)?,
            (Collection::Stream(stream), Value::Stream(part)) => stream.load_stream_part(part)?,
            (Collection::Json(document), Value::Json(value)) => **document = Stored::new(&value),
            (Collection::Bloom(filter), Value::Bloom(part)) => filter.load_part(part)?,
            _ => return Err(BadChunk("parts of different types of one key")),
        }
        Ok(())
    }

    /// The whole collection as an RDB value.
    pub(crate) fn value(&self) -> Value {
        let (value, rest) = self.contents().part(Cursor::default(), usize::MAX);
        base::invariant!("all of a collection is one part", rest.is_none());
        value
    }

    pub(crate) fn contents(&self) -> &dyn Contents {
        match self {
            Collection::List(list) => list,
            Collection::Set(set) => set,
            Collection::Hash(hash) => hash,
            Collection::SortedSet(set) => set,
            Collection::Stream(stream) => &**stream,
            Collection::Json(document) => &**document,
            Collection::Bloom(filter) => &**filter,
            Collection::String(string) => &**string,
        }
    }

    pub(crate) fn contents_mut(&mut self) -> &mut dyn Contents {
        match self {
            Collection::List(list) => list,
            Collection::Set(set) => set,
            Collection::Hash(hash) => hash,
            Collection::SortedSet(set) => set,
            Collection::Stream(stream) => &mut **stream,
            Collection::Json(document) => &mut **document,
            Collection::Bloom(filter) => &mut **filter,
            Collection::String(string) => &mut **string,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Collection::List(_) => Kind::List,
            Collection::Set(_) => Kind::Set,
            Collection::Hash(_) => Kind::Hash,
            Collection::SortedSet(_) => Kind::SortedSet,
            Collection::Stream(_) => Kind::Stream,
            Collection::Json(_) => Kind::Json,
            Collection::Bloom(_) => Kind::Bloom,
            Collection::String(_) => Kind::String,
        }
    }

    /// The collection's memory, without its key.
    pub(crate) fn cost(&self) -> u64 {
        self.contents().cost()
    }

    /// The size by which reading or copying the whole collection is estimated.
    pub(crate) fn unpacked_bytes(&self) -> u64 {
        self.cost().max(unpacked_bytes_min(self.kind(), || self.contents().count()))
    }

    /// Prefetches for lookups of these members or fields. Returns false, and does nothing, if the collection
    /// is too small to benefit.
    pub(crate) fn prefetch<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> bool {
        match self {
            Collection::Set(SetValue::Strings(Form::Tree(set))) => set.0.prefetch(names),
            Collection::Hash(Form::Tree(hash)) => hash.fields.prefetch(names),
            Collection::SortedSet(Form::Tree(set)) => set.scored.prefetch(names),
            _ => false,
        }
    }

    /// Whether the collection has no live elements at `now`, so that its key must be deleted. An empty stream
    /// keeps its key.
    pub(crate) fn is_empty_at(&self, now: UnixMillis) -> bool {
        match self {
            Collection::Stream(_) => false,
            Collection::Hash(hash) => hash.is_empty_at(now),
            _ => self.contents().count() == 0,
        }
    }

    /// When the fields of a hash expire.
    pub(crate) fn field_expiry(&self) -> FieldExpiry {
        match self {
            Collection::Hash(hash) => hash.field_expiry(),
            _ => FieldExpiry::default(),
        }
    }

    /// A clone without the hash fields that have expired at `now`.
    pub(crate) fn clone_at(&self, now: UnixMillis) -> Self {
        let mut copy = self.clone();
        if let Collection::Hash(hash) = &mut copy
            && hash.field_expiry().first.is_some_and(|first| first <= now)
        {
            hash.remove_expired(now);
        }
        copy
    }

    /// Frees the collection: at once if it is small, and lazily otherwise. Shared nodes are only released.
    pub(crate) fn release(mut self, lazy_free: &mut LazyFree) {
        if self.contents_mut().free_some(FREED_AT_ONCE_MAX) {
            lazy_free.push_collection(self);
        }
    }
}

/// A summary of a hash's field TTLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldExpiry {
    /// When the first field expires.
    pub(crate) first: Option<UnixMillis>,
    /// When all fields have expired, and the hash disappears. `None` if some field has no TTL.
    pub(crate) all: Option<UnixMillis>,
}

impl View<'_> {
    /// The collection of `key`, if the key exists. Fails if it has another type.
    pub(crate) fn typed<T: Typed>(&self, key: &[u8]) -> Result<Option<&T>, WrongType> {
        let Some(record) = self.live(key) else { return Ok(None) };
        let Some(collection) = self.store().table.collection(record) else {
            let has_type = || Collection::empty(record.kind()).is_some_and(|empty| T::of(&empty).is_some());
            base::invariant!("a cold value is loaded before it is used", !has_type());
            return Err(WrongType);
        };
        T::of(collection).map(Some).ok_or(WrongType)
    }

    /// Changes the collection of `key`. A missing key starts as an empty collection if `creates`; otherwise
    /// nothing happens. `translate` describes the change for the journal, from the state before it. `change`
    /// returns its result and whether it changed anything.
    pub(crate) fn edit<T: Typed, R, D: Into<Translation>>(
        &mut self,
        key: &[u8],
        creates: bool,
        translate: impl FnOnce(&Self) -> D,
        change: impl FnOnce(&mut T, MemberOrder, &mut LazyFree) -> (R, bool),
    ) -> Result<Option<R>, WrongType> {
        self.typed::<T>(key)?;
        let (translation, mut has_changed) = (self.translate(|view| translate(view).into()), false);
        let (position, mut mutation) = self.change(key);
        let result = mutation.edit(position, key, creates, |value, order, lazy_free| {
            let result;
            (result, has_changed) = change(value, order, lazy_free);
            (result, has_changed)
        });
        self.record(key, translation.filter(|_| has_changed));
        Ok(result)
    }
}
