//! Converts the chunks of one snapshot to keys of an RDB file.
//!
//! An RDB file gives the number of a value's elements before the elements, and a snapshot doesn't. So a large
//! value takes two passes. The first pass only counts the value's pieces. Once that pass has reached the
//! value's end, the chunks of the value are read again, and each piece is written as it arrives. The first
//! pass then continues.

use base::{DatabaseId, OrdMap};
use keyspace::rdb::file::{Key, Writer};
use keyspace::rdb::{Outline, Piece, PieceEncoder, Value};
use keyspace::{AssembledKey, PieceReader};
use std::collections::VecDeque;

/// An incomplete value is held in memory up to this size, which spares it the second pass.
const HELD_BYTES_MAX: usize = 512 << 10;

/// The first chunk with keys. Chunk 0 is the snapshot's header.
const FIRST_CHUNK: u32 = 1;

/// Returns the number of a key's database in the file, or `None` to leave the key out.
pub(super) type Select<'a> = &'a mut dyn FnMut(&AssembledKey) -> Option<u64>;

type Name = (DatabaseId, Vec<u8>);

/// The conversion of one snapshot.
pub(super) struct Converter {
    held_bytes_max: usize,
    /// The next chunk of the first pass.
    next_chunk: u32,
    reader: PieceReader,
    incomplete: OrdMap<Name, Incomplete>,
    /// The values that await their second pass. The first pass pauses until this queue is empty.
    counted: VecDeque<Counted>,
}

/// A value whose end the first pass hasn't reached.
struct Incomplete {
    first_chunk: u32,
    outline: Outline,
    /// The part of the value that has been read so far, unless it has become too large.
    held: Option<Value>,
    held_bytes: usize,
}

/// A large value that the first pass has counted, and that awaits its second pass.
struct Counted {
    name: Name,
    /// The number of the value's database in the file.
    database: u64,
    outline: Outline,
    next_chunk: u32,
    reader: PieceReader,
    /// Created when the second pass reads the value's first piece.
    encoder: Option<PieceEncoder>,
}

impl Converter {
    /// A converter for a snapshot whose chunks can be read again.
    pub(super) fn new() -> Self {
        Self {
            held_bytes_max: HELD_BYTES_MAX,
            next_chunk: FIRST_CHUNK,
            reader: PieceReader::default(),
            incomplete: OrdMap::new(),
            counted: VecDeque::new(),
        }
    }

    /// A converter for chunks that can be read only once. It holds each value until the value is complete.
    pub(super) fn in_one_pass() -> Self {
        Self { held_bytes_max: usize::MAX, ..Self::new() }
    }

    /// The number of the chunk that must be converted or skipped next.
    pub(super) fn next_chunk(&self) -> u32 {
        self.counted.front().map_or(self.next_chunk, |counted| counted.next_chunk)
    }

    /// Whether all values so far are written. Must be true after the last chunk.
    pub(super) fn is_between_values(&self) -> bool {
        self.incomplete.is_empty() && self.counted.is_empty()
    }

    /// The bytes held for incomplete values, and the key that holds the most bytes.
    pub(super) fn held(&self) -> Option<(usize, &[u8])> {
        let writing = self.counted.front().and_then(|it| Some((it.encoder.as_ref()?.held_bytes(), &it.name)));
        let held = self.incomplete.iter().map(|(name, value)| (value.held_bytes, name)).chain(writing);
        let (_, (_, key)) = held.clone().max()?;
        Some((held.map(|(bytes, _)| bytes).sum(), key))
    }

    /// Passes over the next chunk, which has no keys.
    pub(super) fn skip_chunk(&mut self) {
        *self.counted.front_mut().map_or(&mut self.next_chunk, |counted| &mut counted.next_chunk) += 1;
    }

    /// Converts the next chunk, and leaves the result in `writer`.
    pub(super) fn convert(
        &mut self,
        chunk: &[u8],
        writer: &mut Writer,
        select: Select<'_>,
    ) -> Result<(), String> {
        if let Some(counted) = self.counted.front_mut() {
            let is_written = counted.write_chunk(chunk, writer)?;
            self.counted.pop_front_if(|_| is_written);
            return Ok(());
        }
        let mut reader = std::mem::take(&mut self.reader);
        for piece in reader.read_chunk(chunk, |_, _| true).map_err(|why| why.to_string())? {
            let piece = piece.map_err(|why| why.to_string())?;
            let whole = match piece.is_first && piece.is_last {
                true => Some(piece.item),
                false => self.count(piece, select),
            };
            if let Some(key) = whole
                && let Some(database) = select(&key)
            {
                writer.key(&file_key(database, key)).map_err(|why| why.to_string())?;
            }
        }
        (self.reader, self.next_chunk) = (reader, self.next_chunk + 1);
        Ok(())
    }

    /// Counts a piece of a value in the first pass. Returns the whole key if that piece completes a value
    /// that is held in memory.
    fn count(&mut self, piece: Piece<AssembledKey>, select: Select<'_>) -> Option<AssembledKey> {
        let Piece { item: mut key, is_first, is_last } = piece;
        let name = (key.database, key.key.clone());
        let Incomplete { first_chunk, mut outline, held, held_bytes } =
            self.incomplete.remove(&name).unwrap_or(Incomplete {
                first_chunk: self.next_chunk,
                outline: Outline::default(),
                held: None,
                held_bytes: 0,
            });
        outline.add(&key.value);
        let (is_whole, bytes) = (is_first || held.is_some(), held_bytes + key.value.logical_bytes());
        if let Some(mut earlier) = held {
            earlier.append(key.value);
            key.value = earlier;
        }
        if !is_last {
            let held = (is_whole && bytes <= self.held_bytes_max).then_some(key.value);
            let held_bytes = if held.is_some() { bytes } else { 0 };
            self.incomplete.insert(name, Incomplete { first_chunk, outline, held, held_bytes });
        } else if is_whole {
            return Some(key);
        } else if let Some(database) = select(&key) {
            base::mark!("export_reads_a_large_value_again");
            let (next_chunk, reader) = (first_chunk, PieceReader::default());
            self.counted.push_back(Counted { name, database, outline, next_chunk, reader, encoder: None });
        }
        None
    }
}

impl Counted {
    /// Writes the pieces of this value that `chunk` contains. Returns whether the value is complete.
    fn write_chunk(&mut self, chunk: &[u8], writer: &mut Writer) -> Result<bool, String> {
        self.next_chunk += 1;
        let is_wanted = |database, key: &[u8]| (database, key) == (self.name.0, &self.name.1);
        for piece in self.reader.read_chunk(chunk, is_wanted).map_err(|why| why.to_string())? {
            let Piece { item, is_last, .. } = piece.map_err(|why| why.to_string())?;
            let key = file_key(self.database, item);
            let encoder = match &mut self.encoder {
                Some(encoder) => encoder,
                vacant => {
                    let begun = writer.begin_key(&key, std::mem::take(&mut self.outline));
                    vacant.insert(begun.map_err(|why| why.to_string())?)
                }
            };
            writer.piece(encoder, &key.value, is_last);
            if is_last {
                let changed = || "a value of a snapshot has changed between two reads".into();
                return encoder.is_complete().then_some(true).ok_or_else(changed);
            }
        }
        Ok(false)
    }
}

fn file_key(database: u64, AssembledKey { key, value, expires_at, .. }: AssembledKey) -> Key {
    Key { database, key, value, expires_at, idle_s: None, frequency: None }
}

#[cfg(test)]
mod tests;
