//! Assembles whole values from snapshot chunks. Chunks must arrive in the order in which they were written.
//! Pieces are buffered until their value is complete, so memory use is one chunk plus the incomplete values.

use crate::chunk::BadChunk;
use crate::pieces::PieceReader;
use crate::rdb::{Piece, Value};
use base::{DatabaseId, UnixMillis};
use std::collections::BTreeMap;

/// A key of a snapshot, with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct AssembledKey<V = Value> {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: Vec<u8>,
    /// The key's value.
    pub value: V,
    /// The key's expiry time, if it has a TTL.
    pub expires_at: Option<UnixMillis>,
}

/// Turns snapshot chunks into keys with whole values.
#[derive(Debug, Default)]
pub struct Assembler {
    reader: PieceReader,
    partial: BTreeMap<(DatabaseId, Vec<u8>), Value>,
}

impl Assembler {
    /// Decodes the next chunk, and calls `emit` for each key that it completes.
    pub fn push_chunk(&mut self, chunk: &[u8], emit: impl FnMut(AssembledKey)) -> Result<(), BadChunk> {
        let pieces: Vec<_> = self.reader.read_chunk(chunk, |_, _| true)?.collect::<Result<_, _>>()?;
        pieces.into_iter().filter_map(|piece| self.push_piece(piece)).for_each(emit);
        Ok(())
    }

    /// Adds the next piece from a [`PieceReader`], and returns the key if that piece completes it.
    pub fn push_piece(&mut self, piece: Piece<AssembledKey>) -> Option<AssembledKey> {
        let AssembledKey { database, key, mut value, expires_at } = piece.item;
        let name = (database, key);
        if !piece.is_first
            && let Some(mut earlier) = self.partial.remove(&name)
        {
            earlier.append(value);
            value = earlier;
        }
        if piece.is_last {
            return Some(AssembledKey { database, key: name.1, value, expires_at });
        }
        self.partial.insert(name, value);
        None
    }

    /// Whether no value is incomplete. Must be true after the last chunk.
    pub fn is_empty(&self) -> bool {
        self.partial.is_empty()
    }
}
