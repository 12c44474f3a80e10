//! The stream interface: entries with increasing ids, and consumer groups. An empty stream keeps its key.

use super::{Direction, WrongType};
use crate::compact;
use crate::time::UnixMillis;
use alloc::borrow::Cow;
use alloc::vec::Vec;

/// The id of an entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Unix time in milliseconds, as given by the writer.
    pub ms: u64,
    /// Distinguishes entries within one millisecond.
    pub sequence: u64,
}

impl StreamId {
    /// Sorts before all entries. No entry has this id.
    pub const MIN: Self = Self { ms: 0, sequence: 0 };
    /// The highest possible id.
    pub const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    /// The next id, if this isn't the last.
    pub fn next(self) -> Option<Self> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => self.ms.checked_add(1).map(|ms| Self { ms, sequence: 0 }),
        }
    }

    /// The id before this one, if this isn't the first.
    pub fn previous(self) -> Option<Self> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => self.ms.checked_sub(1).map(|ms| Self { ms, sequence: u64::MAX }),
        }
    }
}

/// Metadata of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamInfo {
    /// The highest id ever assigned.
    pub last_id: StreamId,
    /// The highest id that was deleted explicitly (XDEL).
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
}

/// Metadata of a consumer group, without its consumers and pending entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupInfo {
    /// The last entry delivered to a consumer.
    pub last_delivered: StreamId,
    /// How many entries the group has read, where that is known.
    pub entries_read: Option<u64>,
}

/// Metadata of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerInfo {
    /// The time of the consumer's last attempted interaction.
    pub seen_at: UnixMillis,
    /// The time of the consumer's last successful interaction.
    pub active_at: Option<UnixMillis>,
    /// The number of the consumer's pending entries. The stream maintains this and ignores it on writes.
    pub pending: usize,
}

/// An item of the pending entries list: delivered but not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    /// The consumer that owns the entry; `None` after XNACK has released it. The name is shared, because it
    /// may be long and a consumer may have many entries.
    pub consumer: Option<alloc::sync::Arc<[u8]>>,
    /// The time of the last delivery.
    pub delivered_at: UnixMillis,
    /// The number of deliveries.
    pub deliveries: u64,
}

/// The longest id of a producer (`producer-id-bytes-max`). It is stored with each of its messages.
pub const PRODUCER_BYTES_MAX: usize = 1024;

/// The settings and counters of idempotent XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deduplication {
    /// For how long a message is remembered, from the time in its entry's id.
    pub duration_s: u64,
    /// How many messages of one producer are remembered.
    pub messages_max: u64,
    /// How many messages were ever recorded.
    pub added: u64,
    /// How many duplicates were ever detected.
    pub duplicates: u64,
}

/// Redis's defaults.
impl Default for Deduplication {
    fn default() -> Self {
        Self { duration_s: 100, messages_max: 100, added: 0, duplicates: 0 }
    }
}

/// Identifies a message of idempotent XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageKey<'a> {
    /// The producer's id.
    pub producer: &'a [u8],
    /// The id that the producer has given to the message.
    pub message: &'a [u8],
}

/// A change of the state of idempotent XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeduplicationEdit<'a> {
    /// Sets the duration in seconds and the number of messages, and forgets all messages.
    Configure(u64, u64),
    /// Records and counts a message, with the id of its entry.
    Record(MessageKey<'a>, StreamId),
    /// Forgets a message.
    Forget(MessageKey<'a>),
    /// Counts a duplicate of the entry with this id.
    CountDuplicate(StreamId),
}

/// The fields and values of an entry. Logs and digests hold them packed: each field and then its value, as a
/// 4-byte little-endian length and its bytes. A stream holds them as two columns, to share the field names.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    /// The packed fields and values, or the column of the field names.
    items: &'a [u8],
    /// The column of the values, unless the entry is packed.
    values: Option<&'a [u8]>,
}

impl<'a> Fields<'a> {
    /// Wraps bytes produced by [`Fields::pack`].
    #[inline]
    pub fn packed(bytes: &'a [u8]) -> Self {
        Self { items: bytes, values: None }
    }

    /// Wraps a column of field names and a column of values, whose items [`compact::put_slice`] has written.
    /// The names are preceded by the number of items in both columns, as a varint.
    #[inline]
    pub fn columns(names: &'a [u8], values: &'a [u8]) -> Self {
        Self { items: names, values: Some(values) }
    }

    /// The packed bytes.
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self.values {
            None => Cow::Borrowed(self.items),
            Some(_) => Cow::Owned(pack(self.items())),
        }
    }

    /// Appends the packed bytes to a buffer.
    pub fn pack_into(self, to: &mut Vec<u8>) {
        pack_into(self.items(), to);
    }

    /// The number of packed bytes.
    pub fn packed_len(self) -> usize {
        packed_len(self.items())
    }

    /// The number of fields plus the number of values.
    #[inline]
    pub fn count(self) -> usize {
        match self.values {
            None => self.items().count(),
            Some(_) => compact::split_varint(self.items).map_or(0, |(count, _)| count as usize),
        }
    }

    /// Packs alternating fields and values.
    pub fn pack(items: &[&[u8]]) -> Vec<u8> {
        pack(items.iter().copied())
    }

    /// Iterates over alternating fields and values.
    #[inline]
    pub fn items(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        let Some(values) = self.values else { return Items::Packed(self.items) };
        Items::Columns(compact::split_varint(self.items).map_or(&[], |(_, names)| names), values)
    }
}

/// See [`Fields::items`].
#[derive(Clone)]
enum Items<'a> {
    Packed(&'a [u8]),
    /// The rest of the column that has the next item, and the rest of the other column.
    Columns(&'a [u8], &'a [u8]),
}

impl<'a> Iterator for Items<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        match *self {
            Self::Packed(rest) => {
                let (length, rest) = rest.split_first_chunk::<4>()?;
                let (item, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
                *self = Self::Packed(rest);
                Some(item)
            }
            Self::Columns(rest, other) => {
                let (item, rest) = compact::split_slice(rest)?;
                *self = Self::Columns(other, rest);
                Some(item)
            }
        }
    }

    /// Replies are written through this method, which looks at the variant only once.
    #[inline]
    fn fold<T, F: FnMut(T, &'a [u8]) -> T>(self, mut folded: T, mut add: F) -> T {
        let Self::Columns(mut rest, mut other) = self else {
            for item in self {
                folded = add(folded, item);
            }
            return folded;
        };
        while let Some((item, tail)) = compact::split_slice(rest) {
            folded = add(folded, item);
            (rest, other) = (other, tail);
        }
        folded
    }
}

impl PartialEq for Fields<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Fields<'_> {}

fn packed_len<'a>(items: impl Iterator<Item = &'a [u8]>) -> usize {
    items.map(|item| item.len() + 4).sum()
}

fn pack<'a>(items: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(packed_len(items.clone()));
    pack_into(items, &mut bytes);
    bytes
}

fn pack_into<'a>(items: impl Iterator<Item = &'a [u8]>, bytes: &mut Vec<u8>) {
    for item in items {
        // Items come from requests, which are bounded far below 4 GiB.
        bytes.extend_from_slice(&(item.len() as u32).to_le_bytes());
        bytes.extend_from_slice(item);
    }
}

/// A read-only view of a stream.
pub trait Stream {
    /// The number of entries.
    fn len(&self) -> usize;
    /// Whether the stream has no entries.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The stream's metadata.
    fn info(&self) -> StreamInfo;
    /// Visits entries from `from` (inclusive) in `direction` until `visit` returns false. Finding the first
    /// takes logarithmic time.
    fn walk(&self, from: StreamId, direction: Direction, visit: &mut dyn FnMut(StreamId, Fields<'_>) -> bool);
    /// How many entries have an id below `id`; in logarithmic time.
    fn count_below(&self, id: StreamId) -> usize;
    /// The id of the newest entry.
    fn newest_id(&self) -> Option<StreamId> {
        let mut newest = None;
        self.walk(StreamId::MAX, Direction::Backward, &mut |id, _| {
            newest = Some(id);
            false
        });
        newest
    }

    /// The metadata of a group.
    fn group(&self, group: &[u8]) -> Option<GroupInfo>;
    /// Visits all groups by name, in the order of their names.
    fn walk_groups(&self, visit: &mut dyn FnMut(&[u8], GroupInfo));
    /// A consumer of a group.
    fn consumer(&self, group: &[u8], consumer: &[u8]) -> Option<ConsumerInfo>;
    /// Visits the consumers of a group, in the order of their names.
    fn walk_consumers(&self, group: &[u8], visit: &mut dyn FnMut(&[u8], ConsumerInfo));
    /// The number of pending entries of a group.
    fn pending_len(&self, group: &[u8]) -> usize;
    /// The ids of a group's first and last pending entries.
    fn pending_ends(&self, group: &[u8]) -> Option<(StreamId, StreamId)> {
        let mut ends: Option<(StreamId, StreamId)> = None;
        self.walk_pending(group, None, StreamId::MIN, &mut |id, _| {
            ends = Some((ends.map_or(id, |(first, _)| first), id));
            true
        });
        ends
    }
    /// One pending entry of a group.
    fn pending(&self, group: &[u8], id: StreamId) -> Option<PendingEntry>;
    /// Visits a group's pending entries (only `consumer`'s, if given) in id order from `from`, until `visit`
    /// returns false.
    fn walk_pending(
        &self,
        group: &[u8],
        consumer: Option<&[u8]>,
        from: StreamId,
        visit: &mut dyn FnMut(StreamId, &PendingEntry) -> bool,
    );

    /// The settings and counters of idempotent XADD.
    fn deduplication(&self) -> Deduplication;
    /// The id with which a message is recorded, however old it is.
    fn recorded(&self, message: MessageKey<'_>) -> Option<StreamId>;
    /// The number of a producer's recorded messages.
    fn recorded_len(&self, producer: &[u8]) -> usize;
    /// Visits the recorded messages (only `producer`'s, if given), oldest first, until `visit` returns false.
    fn walk_recorded(&self, producer: Option<&[u8]>, visit: &mut dyn FnMut(MessageKey<'_>, StreamId) -> bool);
}

/// Stream operations of a database. A mutator given a missing stream, group or consumer changes nothing and
/// returns false or `None`. Only [`Streams::stream_append`] and [`Streams::stream_create`] create a stream.
pub trait Streams {
    /// The stream under `key`.
    fn stream(&self, key: &[u8]) -> Result<Option<&dyn Stream>, WrongType>;

    /// Creates an empty stream if the key is missing. Returns true if it did.
    fn stream_create(&mut self, key: &[u8]) -> Result<bool, WrongType>;
    /// Adds an entry and counts it; a missing key is an empty stream.
    ///
    /// # Panics
    /// If `id` isn't above the stream's last one.
    fn stream_append(&mut self, key: &[u8], id: StreamId, fields: Fields<'_>) -> Result<(), WrongType>;
    /// Deletes entries by id and updates `max_deleted_id`. Returns the number deleted.
    fn stream_remove(&mut self, key: &[u8], ids: &[StreamId]) -> Result<usize, WrongType>;
    /// Deletes the `count` oldest entries, or as many as there are.
    fn stream_trim(&mut self, key: &[u8], count: usize) -> Result<(), WrongType>;
    /// Sets the stream's metadata. Returns true if the stream exists.
    fn stream_set_info(&mut self, key: &[u8], info: StreamInfo) -> Result<bool, WrongType>;

    /// Changes the state of idempotent XADD. Returns true if the stream exists.
    fn stream_deduplicate(&mut self, key: &[u8], edit: DeduplicationEdit<'_>) -> Result<bool, WrongType>;

    /// Creates a group or updates its metadata. Returns true if the stream exists.
    fn group_put(&mut self, key: &[u8], group: &[u8], info: GroupInfo) -> Result<bool, WrongType>;
    /// Deletes a group with its consumers and pending entries. Returns true if it existed.
    fn group_remove(&mut self, key: &[u8], group: &[u8]) -> Result<bool, WrongType>;
    /// Creates a consumer or updates its metadata, except for the pending count, which the stream maintains.
    /// Returns true if the group exists.
    fn consumer_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
        info: ConsumerInfo,
    ) -> Result<bool, WrongType>;
    /// Deletes a consumer and its pending entries. Returns the number of those entries, if the consumer
    /// existed.
    fn consumer_remove(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
    ) -> Result<Option<usize>, WrongType>;
    /// Records that an entry was delivered to a consumer or released, replacing any previous owner. The
    /// consumer must exist. Returns true on success.
    fn pending_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        id: StreamId,
        pending: PendingEntry,
    ) -> Result<bool, WrongType>;
    /// Acknowledges an entry. Returns true if it was pending.
    fn pending_remove(&mut self, key: &[u8], group: &[u8], id: StreamId) -> Result<bool, WrongType>;
}
