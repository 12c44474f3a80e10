//! Encodes a value piece by piece, once its [`Outline`] is known. Collections get the encodings that list
//! their elements one after the other, which every version of Redis reads.

use super::document_pieces::DocumentText;
use super::outline::{Outline, StreamOutline};
use super::stream::{self, Owners};
use super::string::{write_number, write_string};
use super::value::{ConsumerValue, RecordedMessage, StreamValue, Value};
use super::write::{write_expiring_field, write_valkey_field};
use super::{VERSION, VERSION_REDIS_8_8, VERSION_VALKEY, filter, module, types};
use std::collections::BTreeMap;

/// The state of a value between two of its pieces.
#[derive(Debug)]
pub struct PieceEncoder {
    version: u16,
    outline: Outline,
    /// The outline of the part of the value that has been written so far.
    written: Outline,
    stream: StreamEncoder,
    document: DocumentText,
}

/// The state of a stream between its pieces. In a file, a group's consumers follow its pending entries, and
/// list the pending ids once more. So the consumers and these ids are held in memory until their group ends.
/// The producers are held until the stream ends.
#[derive(Debug, Default)]
struct StreamEncoder {
    /// Whether the counters that follow the entries have been written.
    has_counters: bool,
    groups: usize,
    group: Option<OpenGroup>,
    recorded: Vec<RecordedMessage>,
    recorded_bytes: usize,
}

#[derive(Debug, Default)]
struct OpenGroup {
    name: Vec<u8>,
    consumers: BTreeMap<Vec<u8>, ConsumerValue>,
    owners: Owners,
    held_bytes: usize,
}

impl PieceEncoder {
    /// An encoder for a file of this version.
    pub(super) fn new(version: u16, outline: Outline) -> Self {
        let (written, stream, document) = Default::default();
        Self { version, outline, written, stream, document }
    }

    /// The approximate memory of the data that is held back until later pieces of the value.
    pub fn held_bytes(&self) -> usize {
        self.stream.recorded_bytes + self.stream.group.as_ref().map_or(0, |group| group.held_bytes)
    }

    /// Whether the written pieces add up to the value's outline. If they don't after the last piece, the file
    /// is corrupt.
    pub fn is_complete(&self) -> bool {
        self.written == self.outline
    }

    /// Appends everything before the elements of the `first` piece, and returns the value's type.
    pub(super) fn write_head(&self, to: &mut Vec<u8>, first: &Value) -> u8 {
        let Outline { length, first_expiry, ref stream, ref document } = self.outline;
        let (kind, count) = match (first, first_expiry) {
            (Value::String(_), _) => (types::STRING, length),
            (Value::List(_), _) => (types::LIST, length),
            (Value::Set(_), _) => (types::SET, length),
            (Value::SortedSet(_), _) => (types::SORTED_SET, length),
            (Value::Hash(_), None) => (types::HASH, length),
            (Value::Hash(_), Some(_)) if self.version == VERSION_VALKEY => {
                (types::VALKEY_HASH_EXPIRY, length)
            }
            (Value::Hash(_), Some(first)) => {
                to.extend_from_slice(&first.0.to_le_bytes());
                (types::HASH_EXPIRY, length)
            }
            (Value::Stream(_), _) => (self.stream_type(), stream.nodes),
            (Value::Json(_), _) => {
                module::write_document_head(to, length + document.end().len() as u64);
                return types::MODULE;
            }
            (Value::Bloom(_), _) => return types::MODULE,
        };
        write_number(to, count);
        kind
    }

    /// Appends the elements of the value's next piece.
    pub(super) fn write(&mut self, to: &mut Vec<u8>, piece: &Value, is_last: bool) {
        self.written.add(piece);
        match piece {
            Value::String(bytes) => to.extend_from_slice(bytes),
            Value::List(elements) | Value::Set(elements) => {
                elements.iter().for_each(|element| write_string(to, element))
            }
            Value::SortedSet(members) => {
                for (member, score) in members {
                    write_string(to, member);
                    to.extend_from_slice(&score.to_le_bytes());
                }
            }
            Value::Hash(fields) => {
                for field in fields {
                    match self.outline.first_expiry {
                        None => [&field.field, &field.value].iter().for_each(|it| write_string(to, it)),
                        Some(_) if self.version == VERSION_VALKEY => write_valkey_field(to, field),
                        Some(first) => write_expiring_field(to, first, field.parts()),
                    }
                }
            }
            Value::Stream(piece) => {
                let kind = self.stream_type();
                self.stream.write(to, piece, &self.outline, kind);
                if is_last {
                    self.stream.finish(to, piece, &self.outline, kind);
                }
            }
            Value::Json(piece) => {
                to.extend(self.document.next(piece).unwrap_or_default());
                if is_last {
                    to.extend(self.document.end());
                    module::write_end(to);
                }
            }
            Value::Bloom(piece) => filter::write_piece(to, piece),
        }
    }

    fn stream_type(&self) -> u8 {
        match self.version {
            ..VERSION => types::STREAM_2,
            VERSION_REDIS_8_8 if self.outline.stream.needs_redis_8_8 => types::STREAM_5,
            _ => types::STREAM_3,
        }
    }
}

impl StreamEncoder {
    fn write(&mut self, to: &mut Vec<u8>, piece: &StreamValue, outline: &Outline, kind: u8) {
        stream::write_nodes(to, &piece.entries);
        for group in &piece.groups {
            self.write_counters(to, piece, outline);
            if self.group.as_ref().is_none_or(|open| open.name != group.name) {
                self.close_group(to, kind);
                stream::write_group_head(to, group, *outline.stream.pending.get(self.groups).unwrap_or(&0));
                self.groups += 1;
            }
            let open = self
                .group
                .get_or_insert_with(|| OpenGroup { name: group.name.clone(), ..OpenGroup::default() });
            stream::write_pending(to, group, kind, &mut open.owners);
            open.held_bytes += group.pending.len() * stream::ID_BYTES;
            for consumer in &group.consumers {
                if open.consumers.insert(consumer.name.clone(), consumer.clone()).is_none() {
                    open.held_bytes += consumer.name.len() + size_of::<ConsumerValue>();
                }
            }
        }
        for recorded in piece.recorded.iter().filter(|_| kind == types::STREAM_5) {
            self.recorded_bytes += recorded.producer.len() + recorded.message.len() + size_of_val(recorded);
            self.recorded.push(recorded.clone());
        }
    }

    fn finish(&mut self, to: &mut Vec<u8>, last: &StreamValue, outline: &Outline, kind: u8) {
        self.write_counters(to, last, outline);
        self.close_group(to, kind);
        if kind == types::STREAM_5 {
            // A producer's messages must be adjacent, and in the order of their ids.
            self.recorded.sort_unstable();
            stream::write_producers(to, last.deduplication, &self.recorded);
        }
    }

    /// Appends the counters between the entries and the groups, unless they were written already.
    fn write_counters(&mut self, to: &mut Vec<u8>, piece: &StreamValue, outline: &Outline) {
        if !std::mem::replace(&mut self.has_counters, true) {
            let StreamOutline { first_id, pending, .. } = &outline.stream;
            stream::write_counters(to, outline.length, first_id.unwrap_or_default(), piece.info);
            write_number(to, pending.len() as u64);
        }
    }

    fn close_group(&mut self, to: &mut Vec<u8>, kind: u8) {
        if let Some(OpenGroup { consumers, owners, .. }) = self.group.take() {
            stream::write_consumers(to, &Vec::from_iter(consumers.into_values()), kind, owners);
        }
    }
}
