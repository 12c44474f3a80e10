//! Decoded RDB values. They own their data and are independent of the encoding.

use base::UnixMillis;
use base::database::Kind;
use base::database::documents::Json;
use base::database::filters::FilterInfo;
use base::database::streams::{Deduplication, GroupInfo, MessageKey, PendingEntry, StreamId, StreamInfo};

/// A value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Bytes.
    String(Vec<u8>),
    /// Elements in their order; at least one.
    List(Vec<Vec<u8>>),
    /// Distinct members, in any order; at least one.
    Set(Vec<Vec<u8>>),
    /// Distinct fields, in any order; at least one.
    Hash(Vec<HashField>),
    /// Distinct members with their scores, none of which is NaN, ordered by score and then by their bytes; at
    /// least one.
    SortedSet(Vec<(Vec<u8>, f64)>),
    /// Entries and groups.
    Stream(StreamValue),
    /// A document.
    Json(Json),
    /// A filter.
    Bloom(FilterPart),
}

impl Value {
    /// The value's Redis type.
    pub fn kind(&self) -> Kind {
        match self {
            Value::String(_) => Kind::String,
            Value::List(_) => Kind::List,
            Value::Set(_) => Kind::Set,
            Value::Hash(_) => Kind::Hash,
            Value::SortedSet(_) => Kind::SortedSet,
            Value::Stream(_) => Kind::Stream,
            Value::Json(_) => Kind::Json,
            Value::Bloom(_) => Kind::Bloom,
        }
    }
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashField {
    /// The field's name.
    pub field: Vec<u8>,
    /// The field's value.
    pub value: Vec<u8>,
    /// The field's own expiry time, if any.
    pub expires_at: Option<UnixMillis>,
}

impl HashField {
    /// The name, value and expiry time, as [`write_hash`](super::write_hash) takes them.
    pub fn parts(&self) -> (&[u8], &[u8], Option<UnixMillis>) {
        (&self.field, &self.value, self.expires_at)
    }
}

/// A stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamValue {
    /// The entries, by ascending id. No id is above `info.last_id`. Each entry has at least one field, packed
    /// by [`Fields::pack`](base::database::streams::Fields::pack).
    pub entries: Vec<(StreamId, Vec<u8>)>,
    /// The stream's metadata.
    pub info: StreamInfo,
    /// Groups, with distinct names.
    pub groups: Vec<GroupValue>,
    /// The settings and counters of idempotent XADD.
    pub deduplication: Deduplication,
    /// The messages that idempotent XADD remembers, sorted by producer and entry id.
    pub recorded: Vec<RecordedMessage>,
}

/// A message that idempotent XADD remembers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordedMessage {
    /// The producer's id.
    pub producer: Vec<u8>,
    /// The id of the stream entry that the message has created.
    pub id: StreamId,
    /// The id that the producer has given to the message.
    pub message: Vec<u8>,
}

impl RecordedMessage {
    /// The message's producer and message id.
    pub fn key(&self) -> MessageKey<'_> {
        MessageKey { producer: &self.producer, message: &self.message }
    }
}

impl StreamValue {
    /// The id of the first entry; zero if there is none.
    pub fn first_id(&self) -> StreamId {
        self.entries.first().map_or(StreamId::MIN, |(id, _)| *id)
    }

    /// Whether the stream has state that only the format of Redis 8.8 can hold.
    pub(super) fn needs_redis_8_8(&self) -> bool {
        let mut pending = self.groups.iter().flat_map(|group| &group.pending);
        self.deduplication != Deduplication::default()
            || !self.recorded.is_empty()
            || pending.any(|(_, entry)| entry.consumer.is_none())
    }
}

/// A group of consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupValue {
    /// The group's name.
    pub name: Vec<u8>,
    /// The group's delivery position.
    pub info: GroupInfo,
    /// The group's consumers, with distinct names.
    pub consumers: Vec<ConsumerValue>,
    /// The pending entries list, by ascending id. Each pending entry belongs to one of the consumers, or to
    /// none. The stream entries that the list refers to may have been deleted.
    pub pending: Vec<(StreamId, PendingEntry)>,
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerValue {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// The time of the consumer's last attempted read.
    pub seen_at: UnixMillis,
    /// The time of the consumer's last successful read.
    pub active_at: Option<UnixMillis>,
}

/// A Bloom filter with all its bits, or with a range of them. Only snapshots and imports split a large
/// filter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FilterPart {
    /// The filter's options and layers.
    pub info: FilterInfo,
    /// Where `bits` begin, in bytes from the start of the first layer.
    pub offset: u64,
    /// The bits.
    pub bits: Vec<u8>,
}
