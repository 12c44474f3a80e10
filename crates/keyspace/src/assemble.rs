//! Assembles whole values from snapshot chunks, for export. Chunks must arrive in the order in which they
//! were written. Fragments and parts are buffered until their value is complete, so memory use is one chunk
//! plus the incomplete values.

use crate::chunk::{BadChunk, Body, Head, Reader};
use crate::rdb::{FilterPart, GroupValue, StreamValue, Value};
use base::database::documents::{Json, Node};
use base::meter::STORED_ELEMENT_BYTES;
use base::{DatabaseId, UnixMillis};
use std::collections::BTreeMap;

const OTHER_VALUE: BadChunk = BadChunk("inconsistent parts of one key");

/// A key of a snapshot, with its whole value.
#[derive(Clone, Debug, PartialEq)]
pub struct AssembledKey {
    /// Its database.
    pub database: DatabaseId,
    /// The key.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Value,
    /// When it expires, if it does.
    pub expires_at: Option<UnixMillis>,
}

/// Turns snapshot chunks into keys with whole values.
#[derive(Debug, Default)]
pub struct Assembler {
    partial: BTreeMap<(DatabaseId, Vec<u8>), Value>,
    /// The logical size of each incomplete value.
    sizes: BTreeMap<(DatabaseId, Vec<u8>), usize>,
}

impl Assembler {
    /// Decodes the next chunk, and calls `emit` for each key that it completes.
    pub fn push_chunk(&mut self, chunk: &[u8], mut emit: impl FnMut(AssembledKey)) -> Result<(), BadChunk> {
        let mut reader = Reader::new(chunk)?;
        while let Some((head, body)) = reader.next_item()? {
            let whole = match body {
                Body::Whole(value) => Some(value),
                Body::Annotated(value, _) => Some(Value::String(value)),
                Body::Fragment { length, offset, bytes } => {
                    self.add_size(&head, bytes.len());
                    self.push_fragment(&head, length, offset, bytes)?
                }
                Body::Part(part, value) => {
                    self.add_size(&head, logical_bytes(&value));
                    let is_list = matches!(value, Value::List(_));
                    let partial = self.partial.entry((head.database, head.key.to_vec()));
                    let count = join(partial.or_insert_with(|| empty_like(&value)), value)?;
                    let is_last = if is_list { count == part.total } else { part.total == 1 };
                    is_last.then(|| self.close(&head)).flatten()
                }
            };
            if let Some(value) = whole {
                let (database, key, expires_at) = (head.database, head.key.to_vec(), head.expires_at);
                emit(AssembledKey { database, key, value, expires_at });
            }
        }
        Ok(())
    }

    /// Whether no value is incomplete. Must be true after the last chunk.
    pub fn is_empty(&self) -> bool {
        self.partial.is_empty()
    }

    /// The logical size of all incomplete values, and the key of the largest one, if there is any.
    pub fn incomplete(&self) -> Option<(usize, &[u8])> {
        let ((_, key), _) = self.sizes.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some((self.sizes.values().sum(), key))
    }

    fn add_size(&mut self, head: &Head<'_>, bytes: usize) {
        *self.sizes.entry((head.database, head.key.to_vec())).or_default() += bytes;
    }

    fn close(&mut self, head: &Head<'_>) -> Option<Value> {
        self.sizes.remove(&(head.database, head.key.to_vec()));
        self.partial.remove(&(head.database, head.key.to_vec()))
    }

    fn push_fragment(
        &mut self,
        head: &Head<'_>,
        length: usize,
        offset: usize,
        bytes: &[u8],
    ) -> Result<Option<Value>, BadChunk> {
        let partial = self.partial.entry((head.database, head.key.to_vec()));
        let Value::String(value) = partial.or_insert_with(|| Value::String(Vec::new())) else {
            return Err(OTHER_VALUE);
        };
        if value.len() != offset {
            return Err(OTHER_VALUE);
        }
        value.extend_from_slice(bytes);
        let is_complete = value.len() == length;
        Ok(is_complete.then(|| self.close(head)).flatten())
    }
}

/// The bytes of a part's elements, plus a constant for each element.
fn logical_bytes(part: &Value) -> usize {
    let sum = |lengths: &mut dyn Iterator<Item = usize>| {
        lengths.map(|length| length + STORED_ELEMENT_BYTES / 2).sum()
    };
    match part {
        Value::String(bytes) | Value::Bloom(FilterPart { bits: bytes, .. }) => bytes.len(),
        Value::List(elements) | Value::Set(elements) => sum(&mut elements.iter().map(Vec::len)),
        Value::Hash(fields) => sum(&mut fields.iter().map(|it| it.field.len() + it.value.len())),
        Value::SortedSet(members) => sum(&mut members.iter().map(|(member, _)| member.len())),
        Value::Stream(stream) => {
            let pending = stream.groups.iter().map(|group| group.pending.len() * STORED_ELEMENT_BYTES);
            sum(&mut stream.entries.iter().map(|(_, fields)| fields.len()).chain(pending))
        }
        Value::Json(document) => document.size() as usize,
    }
}

fn empty_like(value: &Value) -> Value {
    match value {
        Value::String(_) => Value::String(Vec::new()),
        Value::List(_) => Value::List(Vec::new()),
        Value::Set(_) => Value::Set(Vec::new()),
        Value::Hash(_) => Value::Hash(Vec::new()),
        Value::SortedSet(_) => Value::SortedSet(Vec::new()),
        Value::Stream(_) => Value::Stream(StreamValue::default()),
        Value::Json(_) => Value::Json(Json::Null),
        Value::Bloom(_) => Value::Bloom(FilterPart::default()),
    }
}

/// Appends a part, and returns the new number of elements.
fn join(whole: &mut Value, part: Value) -> Result<u64, BadChunk> {
    let count = match (whole, part) {
        (Value::List(whole), Value::List(mut part)) | (Value::Set(whole), Value::Set(mut part)) => {
            whole.append(&mut part);
            whole.len()
        }
        (Value::Hash(whole), Value::Hash(mut part)) => {
            whole.append(&mut part);
            whole.len()
        }
        (Value::SortedSet(whole), Value::SortedSet(mut part)) => {
            whole.append(&mut part);
            whole.len()
        }
        (Value::Stream(whole), Value::Stream(mut part)) => {
            (whole.info, whole.deduplication) = (part.info, part.deduplication);
            whole.recorded.append(&mut part.recorded);
            whole.entries.append(&mut part.entries);
            part.groups.into_iter().for_each(|group| join_group(&mut whole.groups, group));
            whole.entries.len()
        }
        (Value::Json(whole), Value::Json(part)) => {
            *whole = part;
            1
        }
        (Value::Bloom(whole), Value::Bloom(mut part)) if part.offset == whole.bits.len() as u64 => {
            whole.info = part.info;
            whole.bits.append(&mut part.bits);
            whole.bits.len()
        }
        _ => return Err(OTHER_VALUE),
    };
    Ok(count as u64)
}

/// A part of a group repeats the consumers of its pending entries, so consumers must be deduplicated.
fn join_group(groups: &mut Vec<GroupValue>, mut part: GroupValue) {
    match groups.last_mut().filter(|last| last.name == part.name) {
        Some(group) => {
            for consumer in part.consumers {
                if !group.consumers.iter().any(|known| known.name == consumer.name) {
                    group.consumers.push(consumer);
                }
            }
            group.pending.append(&mut part.pending);
        }
        None => groups.push(part),
    }
}
