//! The outline of a value: the counts that an RDB file gives before the elements. A value that is written in
//! pieces is therefore read twice, first for its outline and then for its elements.

use super::document_pieces::DocumentText;
use super::stream::nodes_of;
use super::value::{StreamValue, Value};
use base::UnixMillis;
use base::database::streams::StreamId;

/// The counts that precede a value's elements in a file, summed over the value's pieces so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// The number of elements or stream entries, or the bytes of a string, a filter or a document's text.
    pub(super) length: u64,
    /// The earliest expiry time of a hash's fields.
    pub(super) first_expiry: Option<UnixMillis>,
    pub(super) stream: StreamOutline,
    /// The open containers of a document. `length` doesn't count their closing brackets.
    pub(super) document: DocumentText,
}

/// The further counts of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamOutline {
    pub(super) nodes: u64,
    pub(super) first_id: Option<StreamId>,
    /// The number of pending entries in each group.
    pub(super) pending: Vec<u64>,
    last_group: Option<Vec<u8>>,
    pub(super) needs_redis_8_8: bool,
    pub(super) has_producers: bool,
}

impl Outline {
    /// Adds the next piece of the value to the counts.
    pub fn add(&mut self, piece: &Value) {
        let length = match piece {
            Value::String(bytes) => bytes.len(),
            Value::List(elements) | Value::Set(elements) => elements.len(),
            Value::Hash(fields) => {
                let times = fields.iter().filter_map(|field| field.expires_at);
                self.first_expiry = times.chain(self.first_expiry).min();
                fields.len()
            }
            Value::SortedSet(members) => members.len(),
            Value::Stream(stream) => {
                self.stream.add(stream);
                stream.entries.len()
            }
            Value::Json(piece) => self.document.next(piece).map_or(0, |text| text.len()),
            Value::Bloom(filter) => filter.bits.len(),
        };
        self.length += length as u64;
    }

    /// The number of elements or stream entries, or the bytes of a string or a filter.
    pub fn length(&self) -> u64 {
        self.length
    }
}

impl StreamOutline {
    fn add(&mut self, piece: &StreamValue) {
        self.nodes += nodes_of(&piece.entries).count() as u64;
        self.first_id = self.first_id.or(piece.entries.first().map(|(id, _)| *id));
        for group in &piece.groups {
            let is_continued = self.last_group.as_ref() == Some(&group.name);
            let earlier = self.pending.pop_if(|_| is_continued).unwrap_or(0);
            self.pending.push(earlier + group.pending.len() as u64);
            self.last_group = Some(group.name.clone());
        }
        self.needs_redis_8_8 |= piece.needs_redis_8_8();
        self.has_producers |= !piece.recorded.is_empty();
    }
}
