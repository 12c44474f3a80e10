//! A large value travels in *pieces*. Each piece is a [`Value`] of the same type with some of the elements.
//!
//! The pieces of a stream hold first its entries, then its groups, and then its producers. A group may
//! continue in the next piece, which repeats the consumers that its pending entries need. The last piece has
//! the stream's final counters. `document_pieces` describes the pieces of a JSON document.

use super::document_pieces::Addition;
use super::value::{FilterPart, GroupValue, Value};
use base::database::documents::Node;
use base::meter::STORED_ELEMENT_BYTES;
use std::collections::BTreeSet;

/// An item with one piece of its value. Every piece repeats the item's key and expiry time.
#[derive(Clone, Debug, PartialEq)]
pub struct Piece<T> {
    /// The item.
    pub item: T,
    /// Whether the value begins with this piece.
    pub is_first: bool,
    /// Whether the value ends with this piece.
    pub is_last: bool,
}

impl<T> Piece<T> {
    /// A whole item, as a piece that is both its first and its last.
    pub fn whole(item: T) -> Self {
        Self { item, is_first: true, is_last: true }
    }
}

impl Value {
    /// Appends the next piece of this value.
    ///
    /// # Panics
    /// If the piece has another type, or doesn't continue a document.
    pub fn append(&mut self, piece: Value) {
        match (self, piece) {
            (Value::String(whole), Value::String(mut piece)) => whole.append(&mut piece),
            (Value::List(whole), Value::List(mut piece)) | (Value::Set(whole), Value::Set(mut piece)) => {
                whole.append(&mut piece)
            }
            (Value::Hash(whole), Value::Hash(mut piece)) => whole.append(&mut piece),
            (Value::SortedSet(whole), Value::SortedSet(mut piece)) => whole.append(&mut piece),
            (Value::Stream(whole), Value::Stream(mut piece)) => {
                (whole.info, whole.deduplication) = (piece.info, piece.deduplication);
                whole.recorded.append(&mut piece.recorded);
                whole.entries.append(&mut piece.entries);
                piece.groups.into_iter().for_each(|group| append_group(&mut whole.groups, group));
            }
            (Value::Json(whole), Value::Json(piece)) => Addition::of_piece(&piece)
                .and_then(|it| it.apply(whole))
                .expect("a piece continues its document"),
            (Value::Bloom(whole), Value::Bloom(mut piece)) => {
                whole.info = piece.info;
                whole.bits.append(&mut piece.bits);
            }
            _ => panic!("the pieces of a value have one type"),
        }
    }

    /// The bytes of the value's elements, plus a constant for each element.
    pub fn logical_bytes(&self) -> usize {
        let sum = |lengths: &mut dyn Iterator<Item = usize>| {
            lengths.map(|length| length + STORED_ELEMENT_BYTES / 2).sum::<usize>()
        };
        match self {
            Value::String(bytes) | Value::Bloom(FilterPart { bits: bytes, .. }) => bytes.len(),
            Value::List(elements) | Value::Set(elements) => sum(&mut elements.iter().map(Vec::len)),
            Value::Hash(fields) => sum(&mut fields.iter().map(|it| it.field.len() + it.value.len())),
            Value::SortedSet(members) => sum(&mut members.iter().map(|(member, _)| member.len())),
            Value::Stream(stream) => {
                let groups = stream.groups.iter();
                let consumers = groups.clone().flat_map(|group| &group.consumers);
                sum(&mut stream.entries.iter().map(|(_, fields)| fields.len()))
                    + sum(&mut groups.map(|it| it.name.len() + it.pending.len() * STORED_ELEMENT_BYTES))
                    + sum(&mut consumers.map(|consumer| consumer.name.len()))
                    + sum(&mut stream.recorded.iter().map(|it| it.producer.len() + it.message.len()))
            }
            Value::Json(document) => document.size() as usize,
        }
    }
}

/// Appends a group. If `piece` continues the last group, the two are merged, without the repeated consumers.
fn append_group(groups: &mut Vec<GroupValue>, mut piece: GroupValue) {
    let Some(group) = groups.last_mut().filter(|last| last.name == piece.name) else {
        return groups.push(piece);
    };
    let known = BTreeSet::from_iter(group.consumers.iter().map(|consumer| &consumer.name));
    piece.consumers.retain(|consumer| !known.contains(&consumer.name));
    group.consumers.append(&mut piece.consumers);
    group.pending.append(&mut piece.pending);
}
