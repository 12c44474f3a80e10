//! A key, its value and its metadata in one exactly sized allocation:
//!
//! | bytes | content |
//! |---|---|
//! | 1 | type (bits 0–2), has a TTL (3), long key (4), annotated (5), paged string (6), has a location (7) |
//! | 7 | shard revision of the last write |
//! | 1 | logarithmic LFU counter; see `usage` |
//! | 4 | last access in Unix seconds; 0 if unknown |
//! | 1 or 4 | key length |
//! | 0 or 8 | expiry time in milliseconds |
//! | 0 or 1 + … | length and bytes of a string's annotation |
//! | … | key |
//! | … | value: a short string's bytes, or a four-byte reference to the collection or paged string |
//!
//! A hash with field TTLs has 16 more bytes after the reference: the times, in milliseconds, at which all
//! fields have expired and at which the first field expires.
//!
//! With a value cache (see `cold`), the record of a clean value stores its `Location` in place of an
//! annotation. The record of a cold value stores its `Location` in place of the value.

use crate::capacity::size_class;
use crate::cold::location::{self, Location};
use crate::types::FieldExpiry;
use base::database::Kind;
use base::{Revision, UnixMillis};

const KIND: u8 = 0b0000_0111;
const VOLATILE: u8 = 0b0000_1000;
const LONG_KEY: u8 = 0b0001_0000;
const ANNOTATED: u8 = 0b0010_0000;
const PAGED: u8 = 0b0100_0000;
const LOCATED: u8 = 0b1000_0000;

const REVISION: usize = 1;
const REVISION_BYTES: usize = 7;
const FREQUENCY: usize = REVISION + REVISION_BYTES;
const ACCESS: usize = 9;
const KEY_LENGTH: usize = 13;

const HASH_CODE: u8 = 4;
const REFERENCE_BYTES: usize = 4;
/// The greatest revision that fits into a record. No log reaches it.
pub(crate) const REVISION_MAX: u64 = (1 << (8 * REVISION_BYTES)) - 1;
/// Encodes the absence of a deadline.
const NEVER: u64 = u64::MAX;

/// A shorter record is accounted with this size.
const RECORD_BYTES_MIN: u64 = 32;
/// The memory of a record's entry in its slot: the position, the pointer, the array's spare capacity, and the
/// gaps that growing arrays leave in the allocator's pages.
const ENTRY_BYTES: u64 = 36;
/// The memory of a key's row in an expiry index, with its part of the block's overhead.
const DEADLINE_BYTES: u64 = 20;

/// One key with its value.
#[derive(Clone, Debug)]
pub(crate) struct Record(Box<[u8]>);

/// The metadata of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordMeta {
    pub(crate) kind: Kind,
    pub(crate) expires_at: Option<UnixMillis>,
    pub(crate) revision: Revision,
    /// The last access in Unix seconds; 0 if unknown.
    pub(crate) access: u32,
    /// The logarithmic LFU counter.
    pub(crate) frequency: u8,
}

impl Record {
    /// A record whose value is the concatenation of `value` and `more`.
    pub(crate) fn new(meta: RecordMeta, key: &[u8], value: &[u8], more: &[u8]) -> Self {
        let mut bytes =
            Vec::with_capacity(head_len(meta.expires_at, key) + key.len() + value.len() + more.len());
        push_head(&mut bytes, meta, key, &[]);
        bytes.extend_from_slice(value);
        bytes.extend_from_slice(more);
        Self(bytes.into_boxed_slice())
    }

    /// The record of a string. An empty annotation means none.
    #[inline]
    pub(crate) fn of_string(meta: RecordMeta, key: &[u8], (value, annotation): (&[u8], &[u8])) -> Self {
        let annotation_len = annotation.len() + usize::from(!annotation.is_empty());
        let mut bytes =
            Vec::with_capacity(head_len(meta.expires_at, key) + annotation_len + key.len() + value.len());
        push_head(&mut bytes, meta, key, annotation);
        bytes.extend_from_slice(value);
        Self(bytes.into_boxed_slice())
    }

    /// A record of `key` with a value of `length` zero bytes.
    pub(crate) fn zeroed(meta: RecordMeta, key: &[u8], length: usize) -> Self {
        let mut bytes = Vec::with_capacity(head_len(meta.expires_at, key) + key.len() + length);
        push_head(&mut bytes, meta, key, &[]);
        bytes.resize(bytes.len() + length, 0);
        Self(bytes.into_boxed_slice())
    }

    /// A record that refers to a collection or a paged string.
    pub(crate) fn of_reference(meta: RecordMeta, key: &[u8], reference: u32, fields: FieldExpiry) -> Self {
        let times = [fields.all, fields.first].map(|time| time.map_or(NEVER, |at| at.0).to_le_bytes());
        let times = if fields.first.is_some() { times.as_flattened() } else { &[] };
        let mut record = Self::new(meta, key, &reference.to_le_bytes(), times);
        record.0[0] |= if meta.kind == Kind::String { PAGED } else { 0 };
        record
    }

    /// Whether the record refers to a value in its table's slab of collections.
    #[inline]
    pub(crate) fn has_reference(&self) -> bool {
        self.0[0] & (KIND | PAGED) != 0 && !self.is_cold()
    }

    /// The record of a value that is only in a file.
    pub(crate) fn cold(meta: RecordMeta, key: &[u8], location: &Location) -> Self {
        let mut record = Self::new(meta, key, &location.to_bytes(), &[]);
        record.0[0] |= LOCATED;
        record
    }

    /// The record of a value in memory, which is clean if it has a location.
    pub(crate) fn located(meta: RecordMeta, key: &[u8], value: &[u8], location: Option<&Location>) -> Self {
        let Some(location) = location else { return Self::new(meta, key, value, &[]) };
        let mut record = Self::of_string(meta, key, (value, &location.to_bytes()));
        record.0[0] |= LOCATED;
        record
    }

    /// Whether the record's value is only in a file.
    #[inline]
    pub(crate) fn is_cold(&self) -> bool {
        self.0[0] & (LOCATED | ANNOTATED) == LOCATED
    }

    /// Whether the record holds a short string, and has no location.
    #[inline]
    pub(crate) fn is_plain_string(&self) -> bool {
        self.0[0] & (KIND | PAGED | LOCATED) == 0
    }

    /// The location of a clean or cold value.
    #[inline]
    pub(crate) fn location(&self) -> Option<Location> {
        self.location_start().map(|at| Location::from_bytes(&self.array(at)))
    }

    /// The location of a cold value.
    #[inline]
    pub(crate) fn cold_location(&self) -> Option<Location> {
        self.is_cold().then(|| self.location())?
    }

    /// Replaces the location, or makes a dirty value clean.
    pub(crate) fn set_location(&mut self, location: &Location) {
        match self.location_start() {
            Some(at) => self.0[at..at + location::BYTES].copy_from_slice(&location.to_bytes()),
            None => *self = self.rebuilt(self.meta(), Some(location)),
        }
    }

    /// Makes a clean value dirty. Call it before the value changes.
    #[inline]
    pub(crate) fn forget_location(&mut self) {
        if self.0[0] & LOCATED != 0 {
            *self = self.rebuilt(self.meta(), None);
        }
    }

    /// Counts a read, for the value cache.
    #[inline]
    pub(crate) fn count_use(&mut self) {
        if let Some(at) = self.location_start() {
            let uses = &mut self.0[at + location::USES_AT];
            *uses = location::USES_MAX.min(*uses + 1);
        }
    }

    #[inline]
    fn location_start(&self) -> Option<usize> {
        let start = || if self.is_cold() { self.key_range().1 } else { self.annotation_range().start };
        (self.0[0] & LOCATED != 0).then(start)
    }

    /// A copy of this record of a resident value, with other metadata and another location.
    fn rebuilt(&self, meta: RecordMeta, location: Option<&Location>) -> Self {
        let mut record = Self::located(meta, self.key(), self.value(), location);
        record.0[0] |= self.0[0] & PAGED;
        record
    }

    /// The record's metadata.
    pub(crate) fn meta(&self) -> RecordMeta {
        RecordMeta {
            kind: self.kind(),
            expires_at: self.expires_at(),
            revision: self.revision(),
            access: self.access(),
            frequency: self.frequency(),
        }
    }

    /// Up to `bytes_max` leading bytes of the record, for prefetching. The bytes aren't read.
    #[inline]
    pub(crate) fn prefix(&self, bytes_max: usize) -> &[u8] {
        &self.0[..self.0.len().min(bytes_max)]
    }

    /// The type of the value.
    #[inline]
    pub(crate) fn kind(&self) -> Kind {
        kind_of(self.0[0] & KIND).expect("a record is made with a kind")
    }

    /// The shard revision of the last change.
    #[inline]
    pub(crate) fn revision(&self) -> Revision {
        // The eighth byte belongs to the next field.
        Revision(u64::from_le_bytes(self.array(REVISION)) & REVISION_MAX)
    }

    /// The logarithmic LFU counter.
    #[inline]
    pub(crate) fn frequency(&self) -> u8 {
        self.0[FREQUENCY]
    }

    /// The second of the last access; 0 if unknown.
    pub(crate) fn access(&self) -> u32 {
        u32::from_le_bytes(self.array(ACCESS))
    }

    /// The key's own expiry time.
    #[inline]
    pub(crate) fn expires_at(&self) -> Option<UnixMillis> {
        (self.0[0] & VOLATILE != 0)
            .then(|| UnixMillis(u64::from_le_bytes(self.array(KEY_LENGTH + self.key_length_width()))))
    }

    /// When the key disappears: its own expiry time or, if earlier, the time at which all fields of its hash
    /// have expired.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<UnixMillis> {
        match (self.expires_at(), self.field_expiry().all) {
            (Some(own), Some(all)) => Some(own.min(all)),
            (own, all) => own.or(all),
        }
    }

    /// Whether the key hasn't expired at `now`.
    #[inline]
    pub(crate) fn is_live(&self, now: UnixMillis) -> bool {
        self.deadline().is_none_or(|at| at > now)
    }

    /// When the fields of a hash expire.
    #[inline]
    pub(crate) fn field_expiry(&self) -> FieldExpiry {
        if self.0[0] & (KIND | LOCATED) != HASH_CODE {
            return FieldExpiry::default();
        }
        let Some((_, field_expiry)) = self.value().split_first_chunk::<REFERENCE_BYTES>() else {
            return FieldExpiry::default();
        };
        let Some((all, first)) = field_expiry.split_first_chunk::<8>() else { return FieldExpiry::default() };
        let time = |bytes: [u8; 8]| match u64::from_le_bytes(bytes) {
            NEVER => None,
            at => Some(UnixMillis(at)),
        };
        FieldExpiry { all: time(*all), first: first.first_chunk().copied().and_then(time) }
    }

    /// The reference to the key's collection, if `has_reference`.
    #[inline]
    pub(crate) fn reference(&self) -> u32 {
        u32::from_le_bytes(*self.value().first_chunk().expect("a collection's record holds a reference"))
    }

    /// Makes a collection's record refer to another place in the slab.
    pub(crate) fn set_reference(&mut self, reference: u32) {
        self.value_mut()[..4].copy_from_slice(&reference.to_le_bytes());
    }

    /// The key.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        let (start, end) = self.key_range();
        &self.0[start..end]
    }

    /// The value.
    #[inline]
    pub(crate) fn value(&self) -> &[u8] {
        base::invariant!("a cold value is loaded before it is used", !self.is_cold());
        &self.0[self.key_range().1..]
    }

    /// The value, to change without changing its length.
    #[inline]
    pub(crate) fn value_mut(&mut self) -> &mut [u8] {
        let start = self.key_range().1;
        &mut self.0[start..]
    }

    /// The annotation; empty if there is none.
    #[inline]
    pub(crate) fn annotation(&self) -> &[u8] {
        if self.0[0] & LOCATED == 0 { &self.0[self.annotation_range()] } else { &[] }
    }

    /// The annotation, to change without changing its length.
    #[inline]
    pub(crate) fn annotation_mut(&mut self) -> &mut [u8] {
        let range = self.annotation_range();
        &mut self.0[range]
    }

    /// Truncates or zero-extends the value to `length` bytes, in place if the allocator can.
    pub(crate) fn resize_value(&mut self, length: usize) {
        let start = self.key_range().1;
        let mut bytes = Vec::from(std::mem::take(&mut self.0));
        bytes.reserve_exact((start + length).saturating_sub(bytes.len()));
        bytes.resize(start + length, 0);
        self.0 = bytes.into_boxed_slice();
    }

    /// Sets the revision of the last write.
    #[inline]
    pub(crate) fn set_revision(&mut self, revision: Revision) {
        self.0[REVISION..REVISION + REVISION_BYTES]
            .copy_from_slice(&revision.0.to_le_bytes()[..REVISION_BYTES]);
    }

    /// Sets the LFU counter.
    #[inline]
    pub(crate) fn set_frequency(&mut self, frequency: u8) {
        self.0[FREQUENCY] = frequency;
    }

    /// Sets the time of the last access.
    #[inline]
    pub(crate) fn set_access(&mut self, access: u32) {
        self.0[ACCESS..ACCESS + 4].copy_from_slice(&access.to_le_bytes());
    }

    /// A copy of the record with another expiry time.
    pub(crate) fn with_expiry(&self, expires_at: Option<UnixMillis>) -> Self {
        let meta = RecordMeta { expires_at, ..self.meta() };
        match self.location() {
            Some(location) if self.is_cold() => Self::cold(meta, self.key(), &location),
            location => self.rebuilt(meta, location.as_ref()),
        }
    }

    /// Replaces the expiry time in place. Returns false if the record has none.
    pub(crate) fn replace_expiry(&mut self, at: UnixMillis) -> bool {
        if self.0[0] & VOLATILE == 0 {
            return false;
        }
        let start = KEY_LENGTH + self.key_length_width();
        self.0[start..start + 8].copy_from_slice(&at.0.to_le_bytes());
        true
    }

    /// The key's total memory, not counting a resident collection. A cold value counts as if it were in
    /// memory, and a location doesn't count, so that replicas agree.
    #[inline]
    pub(crate) fn cost(&self) -> u64 {
        let (length, collection_bytes) =
            if self.0[0] & LOCATED == 0 { (self.0.len(), 0) } else { self.size_if_dirty() };
        let bytes = size_class(length) as u64;
        let deadlines = u64::from(self.deadline().is_some()) + u64::from(self.field_expiry().first.is_some());
        bytes.max(RECORD_BYTES_MIN) + ENTRY_BYTES + deadlines * DEADLINE_BYTES + collection_bytes
    }

    /// The length that this record would have if its value were dirty, and the memory of its cold collection,
    /// if any. The record must have a location.
    fn size_if_dirty(&self) -> (usize, u64) {
        let length = self.0.len() - location::BYTES;
        match self.cold_location() {
            None => (length - 1, 0),
            Some(Location { collection_bytes: 0, count, .. }) => (length + count as usize, 0),
            Some(location) => (length + REFERENCE_BYTES, location.value_bytes()),
        }
    }

    #[inline]
    fn key_length_width(&self) -> usize {
        if self.0[0] & LONG_KEY == 0 { 1 } else { 4 }
    }

    #[inline]
    fn key_range(&self) -> (usize, usize) {
        let flags = self.0[0];
        let (length, after) = if flags & LONG_KEY == 0 {
            (usize::from(self.0[KEY_LENGTH]), KEY_LENGTH + 1)
        } else {
            (u32::from_le_bytes(self.array(KEY_LENGTH)) as usize, KEY_LENGTH + 4)
        };
        let mut start = if flags & VOLATILE == 0 { after } else { after + 8 };
        if flags & ANNOTATED != 0 {
            start += 1 + usize::from(self.0[start]);
        }
        (start, start + length)
    }

    #[inline]
    fn annotation_range(&self) -> std::ops::Range<usize> {
        if self.0[0] & ANNOTATED == 0 {
            return 0..0;
        }
        let at = KEY_LENGTH + self.key_length_width() + if self.0[0] & VOLATILE == 0 { 0 } else { 8 };
        at + 1..at + 1 + usize::from(self.0[at])
    }

    #[inline]
    fn array<const N: usize>(&self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("a record has its whole head")
    }
}

fn head_len(expires_at: Option<UnixMillis>, key: &[u8]) -> usize {
    KEY_LENGTH + if key.len() <= 0xff { 1 } else { 4 } + if expires_at.is_some() { 8 } else { 0 }
}

fn push_head(bytes: &mut Vec<u8>, meta: RecordMeta, key: &[u8], annotation: &[u8]) {
    let long = key.len() > 0xff;
    let flags = code_of(meta.kind)
        | if meta.expires_at.is_some() { VOLATILE } else { 0 }
        | if long { LONG_KEY } else { 0 }
        | if annotation.is_empty() { 0 } else { ANNOTATED };
    bytes.push(flags);
    bytes.extend_from_slice(&meta.revision.0.to_le_bytes()[..REVISION_BYTES]);
    bytes.push(meta.frequency);
    bytes.extend_from_slice(&meta.access.to_le_bytes());
    if long {
        let length = u32::try_from(key.len()).expect("keys are bounded far below 4 GiB");
        bytes.extend_from_slice(&length.to_le_bytes());
    } else {
        bytes.push(key.len() as u8);
    }
    if let Some(at) = meta.expires_at {
        bytes.extend_from_slice(&at.0.to_le_bytes());
    }
    if !annotation.is_empty() {
        bytes.push(u8::try_from(annotation.len()).expect("notes are short"));
        bytes.extend_from_slice(annotation);
    }
    bytes.extend_from_slice(key);
}

/// The number of types of values.
pub(crate) const KINDS: usize = KIND as usize + 1;

/// The code of a type in a record. Every code is below `KINDS`.
pub(crate) fn code_of(kind: Kind) -> u8 {
    match kind {
        Kind::String => 0,
        Kind::List => 1,
        Kind::Set => 2,
        Kind::SortedSet => 3,
        Kind::Hash => HASH_CODE,
        Kind::Stream => 5,
        Kind::Json => 6,
        Kind::Bloom => 7,
    }
}

fn kind_of(code: u8) -> Option<Kind> {
    use Kind::*;
    [String, List, Set, SortedSet, Hash, Stream, Json, Bloom].get(usize::from(code)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_accounted_with_its_whole_size_class() {
        let meta = RecordMeta {
            kind: Kind::String,
            expires_at: None,
            revision: Revision(1),
            access: 0,
            frequency: 0,
        };
        let cost = |length| Record::zeroed(meta, b"k", length).cost() - ENTRY_BYTES;
        assert_eq!([0, 30, 120, 1_010].map(cost), [32, 48, 160, 1_280]);
    }
}
