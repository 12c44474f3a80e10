//! Reads the keys of snapshot chunks in pieces, so that a large value need not be in memory at once.
//!
//! Chunks must arrive in the order in which they were written. The pieces of a key then arrive in their
//! order, but other keys may come between them.

use crate::assemble::AssembledKey;
use crate::chunk::{BadChunk, Body, Head, Reader};
use crate::rdb::{DocumentText, Piece, Value};
use base::DatabaseId;
use base::database::Kind;
use std::collections::BTreeMap;

const OTHER_VALUE: BadChunk = BadChunk("inconsistent parts of one key");

/// Turns snapshot chunks into pieces of values, and checks that each piece continues its key's value.
#[derive(Debug, Default)]
pub struct PieceReader {
    /// The type of each incomplete value, and the offset at which its next piece must begin.
    incomplete: BTreeMap<(DatabaseId, Vec<u8>), (Kind, u64)>,
    /// The open containers of each incomplete document.
    documents: BTreeMap<(DatabaseId, Vec<u8>), DocumentText>,
}

/// The place of a piece in a string, a list, a document or a filter. Pieces of the other types have no
/// offsets.
#[derive(Clone, Copy, Default)]
struct Span {
    start: u64,
    end: u64,
}

impl PieceReader {
    /// Verifies the next chunk, and returns the pieces of values in it, for the keys that `is_wanted`
    /// selects. Each piece is decoded when it is taken. All pieces must be taken before another chunk is
    /// read, and none after an error.
    pub fn read_chunk(
        &mut self,
        chunk: &[u8],
        is_wanted: impl Fn(DatabaseId, &[u8]) -> bool,
    ) -> Result<impl Iterator<Item = Result<Piece<AssembledKey>, BadChunk>>, BadChunk> {
        let mut reader = Reader::new(chunk)?;
        Ok(std::iter::from_fn(move || {
            loop {
                match reader.next_item() {
                    Ok(Some((head, body))) if is_wanted(head.database, head.key) => {
                        return Some(self.read_item(&head, body));
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => return None,
                    Err(error) => return Some(Err(error)),
                }
            }
        }))
    }

    /// Whether no value is incomplete. Must be true after the last chunk.
    pub fn is_empty(&self) -> bool {
        self.incomplete.is_empty()
    }

    fn read_item(&mut self, head: &Head<'_>, body: Body<'_>) -> Result<Piece<AssembledKey>, BadChunk> {
        let (database, expires_at) = (head.database, head.expires_at);
        let keyed = |value| AssembledKey { database, key: head.key.to_vec(), value, expires_at };
        let span = |start: u64, length: usize| Span { start, end: start.saturating_add(length as u64) };
        let (span, is_last, value) = match body {
            Body::Whole(value) => return Ok(Piece::whole(keyed(value))),
            Body::Annotated(value, _) => return Ok(Piece::whole(keyed(Value::String(value)))),
            Body::Fragment { offset, bytes, .. } => {
                (span(offset as u64, bytes.len()), body.is_last(), Value::String(bytes.to_vec()))
            }
            Body::Part(_, Value::String(_)) => return Err(OTHER_VALUE),
            Body::Part(part, Value::List(elements)) => {
                let span = span(part.offset, elements.len());
                (span, span.end == part.total, Value::List(elements))
            }
            Body::Part(part, Value::Bloom(filter)) => {
                (span(filter.offset, filter.bits.len()), part.total == 1, Value::Bloom(filter))
            }
            Body::Part(part, Value::Json(value)) => {
                (span(part.offset, 1), part.total == 1, Value::Json(value))
            }
            Body::Part(part, value) => (Span::default(), part.total == 1, value),
        };
        let name = (database, head.key.to_vec());
        let earlier = self.incomplete.remove(&name);
        if earlier.unwrap_or((value.kind(), 0)) != (value.kind(), span.start) {
            return Err(OTHER_VALUE);
        }
        if let Value::Json(piece) = &value
            && (earlier.is_some() || !is_last)
        {
            let mut text = self.documents.remove(&name).unwrap_or_default();
            text.next(piece).ok_or(OTHER_VALUE)?;
            self.documents.extend((!is_last).then(|| (name.clone(), text)));
        }
        if !is_last {
            self.incomplete.insert(name, (value.kind(), span.end));
        }
        Ok(Piece { item: keyed(value), is_first: earlier.is_none(), is_last })
    }
}
