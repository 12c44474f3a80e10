//! The elements of one database, by key and part, and the state derived from them: digests, indexes of
//! deadlines and memory accounting. Every change goes through `DatabaseState::edit`, which maintains the
//! derived state. Annotated strings (see `annotations`) contribute only to the digests and the key count.

use crate::annotations::dots_in;
use crate::bitmap::COMPACTED_FROM;
use crate::compaction::CompactionCursor;
use crate::element::{Elements, PartElements, dots, heap_bytes};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl::FieldDue;
use crate::indexes::{Due, Indexes};
use crate::name_map::{Hasher, Lookup, NameMap, prefetch_ref};
use crate::part_map::PartMap;
use alloc::vec::Vec;
use base::database::annotations::Annotations;
use base::{DatabaseId, Digest, Dot};

/// The position of a part in the global order: the hash of its key, then the hash of its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(pub(crate) u128);

impl Position {
    pub(crate) const LAST: Self = Self(u128::MAX);

    pub(crate) fn new(key: u64, part: u64) -> Self {
        Self(u128::from(key) << 64 | u128::from(part))
    }

    pub(crate) fn key(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn part(self) -> u64 {
        self.0 as u64
    }
}

/// The first and the last position.
pub(crate) const FULL_RANGE: (Position, Position) = (Position(0), Position::LAST);

/// Identifies one part of a key. Carries the position, so that the names are hashed once per operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location<'a> {
    pub(crate) database: DatabaseId,
    pub(crate) key: &'a [u8],
    pub(crate) part: Part<'a>,
    pub(crate) at: Position,
}

impl<'a> Location<'a> {
    /// Another part of the same key.
    #[inline]
    pub(crate) fn with_part(self, part: Part<'a>, hasher: Hasher) -> Self {
        let part_hash = if matches!(part, Part::String) { 0 } else { hasher.of(part.name()) };
        Self { part, at: Position::new(self.at.key(), part_hash), ..self }
    }

    /// The string part of the same key.
    #[inline]
    pub(crate) fn string(self) -> Self {
        Self { part: Part::String, at: Position::new(self.at.key(), 0), ..self }
    }
}

/// Keys are divided by this many upper hash bits into buckets, each with a cached digest.
const BUCKET_BITS: u32 = 12;

/// `DatabaseState::counts` never looks into a bucket with at most this many elements.
const WHOLE_BUCKET_ELEMENTS: u64 = 64;

/// The memory of a database's digests, which exist from its first key on.
pub const DIGESTS_BYTES: u64 = (size_of::<Digest>() << BUCKET_BITS) as u64;

/// The bucket of the key with this hash.
fn bucket_of(hash: u64) -> usize {
    (hash >> (64 - BUCKET_BITS)) as usize
}

/// The CRDT state of one database.
#[derive(Clone, Debug)]
pub(crate) struct DatabaseState {
    id: DatabaseId,
    hasher: Hasher,
    /// A reusable buffer for the row of a part.
    row: Vec<u8>,
    keys: NameMap<Entry>,
    /// The number of annotated strings, which aren't in `keys`.
    annotated_len: usize,
    totals: Totals,
    indexes: Indexes,
}

/// A hash of an element's location and dot. Digests are sums of these.
#[inline]
fn fingerprint(database: DatabaseId, position: Position, part: Part<'_>, dot: Dot) -> u64 {
    let words = [
        database.0 ^ u64::from(part.kind()) << 56,
        position.key(),
        position.part(),
        u64::from(dot.origin.node.0),
        dot.origin.incarnation,
        dot.sequence,
    ];
    words.into_iter().fold(0x9e37_79b9_7f4a_7c15, |sum, word| {
        let product = u128::from(sum ^ word) * 0xda94_2042_e4dd_58b5;
        (product >> 64) as u64 ^ product as u64
    })
}

/// Digests and memory use, derived from the elements of a database.
#[derive(Clone, Debug, Default)]
struct Totals {
    /// One digest for each bucket. Empty until the first element is added.
    digests: Vec<Digest>,
    digest: Digest,
    memory_bytes: u64,
}

impl Totals {
    /// Adds the elements of one part to the totals, or subtracts them.
    fn update(
        &mut self,
        database: DatabaseId,
        at: Position,
        part: Part<'_>,
        elements: &Elements,
        is_added: bool,
    ) {
        let bytes = match part {
            Part::String => heap_bytes(elements),
            _ => PartMap::bytes_of(part.name(), elements),
        };
        self.memory_bytes = if is_added { self.memory_bytes + bytes } else { self.memory_bytes - bytes };
        self.update_digest(at, digest_of(database, at, part, dots(elements)), is_added);
    }

    #[inline]
    fn update_digest(&mut self, at: Position, digest: Digest, is_added: bool) {
        if self.digests.is_empty() {
            self.digests.resize(1 << BUCKET_BITS, Digest::default());
        }
        let bucket = &mut self.digests[bucket_of(at.key())];
        if is_added {
            *bucket += digest;
            self.digest += digest;
        } else {
            *bucket -= digest;
            self.digest -= digest;
        }
    }
}

#[inline]
fn digest_of(
    database: DatabaseId,
    at: Position,
    part: Part<'_>,
    dots: impl IntoIterator<Item = Dot>,
) -> Digest {
    let mut digest = Digest::default();
    dots.into_iter()
        .for_each(|dot| digest += Digest { entries: 1, sum: fingerprint(database, at, part, dot) });
    digest
}

/// Sorts elements by dot and removes duplicates.
#[inline]
pub(crate) fn sort_by_dot(elements: &mut Elements) {
    if elements.len() > 1 {
        elements.sort_unstable_by_key(|element| element.dot);
        elements.dedup_by_key(|element| element.dot);
    }
}

impl DatabaseState {
    /// Moves the keys from `cursor` on to new allocations, and deducts their size from `budget_bytes`.
    /// Returns whether all keys have moved.
    pub(crate) fn relocate(&mut self, cursor: &mut CompactionCursor, budget_bytes: &mut u64) -> bool {
        let CompactionCursor { key, part, .. } = cursor;
        self.keys.relocate(key, budget_bytes, |entry, budget_bytes| entry.relocate(part, budget_bytes))
    }

    pub(crate) fn new(id: DatabaseId, hasher: Hasher) -> Self {
        Self {
            id,
            hasher,
            row: Vec::new(),
            keys: NameMap::default(),
            annotated_len: 0,
            totals: Totals::default(),
            indexes: Indexes::default(),
        }
    }

    pub(crate) fn id(&self) -> DatabaseId {
        self.id
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of keys, including those that hold only baselines.
    pub(crate) fn len(&self) -> usize {
        self.keys.len() + self.annotated_len
    }

    /// The digest of all elements.
    pub(crate) fn total_digest(&self) -> Digest {
        self.totals.digest
    }

    /// Adds an annotated string with these dots to the digests and the key count, or subtracts it.
    #[inline]
    pub(crate) fn count_annotated(&mut self, hash: u64, dots: impl IntoIterator<Item = Dot>, is_added: bool) {
        let at = Position::new(hash, 0);
        self.annotated_len = if is_added { self.annotated_len + 1 } else { self.annotated_len - 1 };
        self.totals.update_digest(at, digest_of(self.id, at, Part::String, dots), is_added);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let digests = self.totals.digests.len() * size_of::<Digest>();
        self.totals.memory_bytes + digests as u64
    }

    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<&Entry> {
        self.keys.get(hash, key)
    }

    /// Starts prefetching the entry and the bucket digest for this key hash.
    pub(crate) fn prefetch(&self, hash: u64) -> Lookup<'_, Entry> {
        self.totals.digests.get(bucket_of(hash)).into_iter().for_each(prefetch_ref);
        self.keys.prefetch(hash)
    }

    /// All entries with key hashes from `first` to `last`, in order.
    pub(crate) fn keys(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, &[u8], &Entry)> {
        self.keys.range(first..=last)
    }

    /// Changes the elements of one part.
    pub(crate) fn edit(
        &mut self,
        Location { key, part, at, .. }: Location<'_>,
        edit: impl FnOnce(&mut Elements),
    ) {
        let Self { id, hasher, row, keys, totals, indexes, .. } = self;
        let hash = at.key();
        let entry = keys.get_or_default(hash, key);
        let key_bytes = NameMap::<Entry>::bytes_of(key);
        if entry.is_empty() {
            totals.memory_bytes += key_bytes;
        }
        let before = Due::of(entry);
        let mut field = None;
        let growth = entry.edit(at.part(), part, (*hasher, row), |elements| {
            totals.update(*id, at, part, elements, false);
            let before = matches!(part, Part::Field(_)).then(|| FieldDue::of(elements));
            edit(elements);
            sort_by_dot(elements);
            field = before.map(|before| (before, FieldDue::of(elements)));
            let fits_inline = elements.len() <= Elements::inline_size();
            if elements.spilled() && (fits_inline || elements.capacity() > 2 * elements.len()) {
                elements.shrink_to_fit();
            }
            if matches!(part, Part::Bits(_)) {
                indexes.set_compactable(at, elements.len() >= COMPACTED_FROM);
            }
            totals.update(*id, at, part, elements, true);
        });
        totals.memory_bytes = totals.memory_bytes.saturating_add_signed(growth);
        if let Some((before, after)) = field.filter(|(before, after)| before != after) {
            entry.index_field(at.part(), before, after);
            indexes.fields.replace(hash, before.at, after.at);
        }
        indexes.update(hash, before, Due::of(entry));
        if entry.is_empty() {
            keys.remove(hash, key);
            totals.memory_bytes -= key_bytes;
        }
    }

    /// The indexes of the keys that await expiry, collection or compaction.
    pub(crate) fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    /// The digest of the elements from `first` to `last`.
    pub(crate) fn digest(&self, first: Position, last: Position, annotations: &dyn Annotations) -> Digest {
        if (first, last) == (Position::default(), Position::LAST) {
            return self.totals.digest;
        }
        let mut sum = Digest::default();
        for (start, end, digest) in self.buckets(first, last) {
            if let Some(digest) = digest {
                sum += digest;
                continue;
            }
            self.part_digests((start, end), annotations).for_each(|(_, digest)| sum += digest);
        }
        sum
    }

    /// The digest of each part between two positions, unordered. Reads only dots and builds no elements,
    /// because one comparison may cover all keys.
    fn part_digests<'a>(
        &'a self,
        (first, last): (Position, Position),
        annotations: &'a dyn Annotations,
    ) -> impl Iterator<Item = (Position, Digest)> {
        let annotated = self.annotated((first, last), annotations);
        let annotated = annotated
            .map(|(at, annotated)| (at, digest_of(self.id, at, Part::String, dots_in(annotated.annotation))));
        let others = self.parts_of_entries(first, last);
        annotated
            .chain(others.map(|(at, _, part, elements)| (at, digest_of(self.id, at, part, dots(&elements)))))
    }

    /// Element counts by position from `first` to `last`, unordered. Neighbours with at most `group_max`
    /// elements together are one count at their first position, so that a large key yields few counts.
    pub(crate) fn counts(
        &self,
        first: Position,
        last: Position,
        group_max: u64,
        annotations: &dyn Annotations,
    ) -> Vec<(Position, u64)> {
        let mut counts: Vec<(Position, u64)> = Vec::new();
        for (start, end, digest) in self.buckets(first, last) {
            match digest {
                Some(Digest { entries: 0, .. }) => {}
                Some(Digest { entries, .. }) if entries <= group_max.max(WHOLE_BUCKET_ELEMENTS) => {
                    counts.push((start, entries))
                }
                _ => {
                    for (at, Digest { entries, .. }) in self.part_digests((start, end), annotations) {
                        match counts.last_mut() {
                            Some((first, sum)) if *first <= at && *sum + entries <= group_max => {
                                *sum += entries
                            }
                            _ => counts.push((at, entries)),
                        }
                    }
                }
            }
        }
        counts
    }

    /// The buckets that overlap `first..=last`, clipped to it. A bucket that is fully covered comes with its
    /// digest.
    fn buckets(
        &self,
        first: Position,
        last: Position,
    ) -> impl Iterator<Item = (Position, Position, Option<Digest>)> {
        let digests = &self.totals.digests;
        let buckets = (bucket_of(first.key())..=bucket_of(last.key())).take_while(|_| !digests.is_empty());
        buckets.map(move |bucket| {
            let start = (bucket as u128) << (128 - BUCKET_BITS);
            let end = start | u128::MAX >> BUCKET_BITS;
            let is_covered = first.0 <= start && end <= last.0;
            let digest = is_covered.then(|| digests[bucket]);
            (Position(start).max(first), Position(end).min(last), digest)
        })
    }

    /// The parts from `first` to `last` in order, without annotated strings, as (position, key, part,
    /// elements).
    pub(crate) fn parts_of_entries(
        &self,
        first: Position,
        last: Position,
    ) -> impl Iterator<Item = (Position, &[u8], Part<'_>, PartElements<'_>)> {
        self.keys(first.key(), last.key()).flat_map(move |(hash, key, entry)| {
            let from = if hash == first.key() { first.part() } else { 0 };
            let to = if hash == last.key() { last.part() } else { u64::MAX };
            entry
                .parts(from, to)
                .map(move |(part, name, elements)| (Position::new(hash, part), key, name, elements))
        })
    }

    /// Panics if the derived state doesn't match the elements.
    pub(crate) fn check(&self, annotations: &dyn Annotations) {
        let mut rebuilt = DatabaseState::new(self.id, self.hasher);
        for (at, key, _, elements) in self.parts(FULL_RANGE, annotations) {
            base::invariant!("a key's position matches its hash", at.key() == self.hasher.of(key));
            base::invariant!("elements are in order", elements.is_sorted_by(|a, b| a.dot < b.dot));
        }
        for (at, key, part, elements) in self.parts_of_entries(FULL_RANGE.0, FULL_RANGE.1) {
            rebuilt.edit(Location { database: self.id, key, part, at }, |new| {
                new.extend(elements.iter().cloned())
            });
        }
        for (at, annotated) in self.annotated(FULL_RANGE, annotations) {
            base::invariant!(
                "no key has both an entry and an annotation",
                self.get(at.key(), annotated.key).is_none()
            );
            rebuilt.count_annotated(at.key(), dots_in(annotated.annotation), true);
        }
        base::invariant!(
            "the count of annotated strings is correct",
            rebuilt.annotated_len == self.annotated_len
        );
        base::invariant!("digests add up", rebuilt.totals.digest == self.totals.digest);
        let digests = &self.totals.digests;
        base::invariant!(
            "bucket digests match the elements",
            rebuilt.is_empty() || rebuilt.totals.digests == *digests
        );
        base::invariant!("the memory adds up", rebuilt.totals.memory_bytes == self.totals.memory_bytes);
        base::invariant!("the indexes match the elements", rebuilt.indexes == self.indexes);
    }
}
