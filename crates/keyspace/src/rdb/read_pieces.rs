//! Decodes a large value piece by piece, as its bytes arrive.
//!
//! Each piece is checked as a whole value would be. An element that is repeated in another piece isn't
//! noticed, since that would take memory for all elements. Some things can't be divided: values of modules,
//! compressed strings, collections that are one packed string, and a single consumer group of a stream.

use super::foreign::{has_common_encoding, is_of_valkey, valkey_field};
use super::read::{self, expiring, field, text_score};
use super::stream::{self, Extent};
use super::string::{is_raw, read_length, read_number, read_owned, take, take_array};
use super::value::{StreamValue, Value};
use super::{BadValue, types};
use base::database::streams::StreamInfo;

/// A piece of a large value ends with the element at which it reaches this many encoded bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The state of a value between two of its pieces.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceDecoder {
    encoding: Encoding,
    /// The bytes of a string, or the elements, nodes or groups that are still to come.
    left: u64,
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    String,
    List,
    ListNodes { has_containers: bool },
    Set,
    SortedSet { has_text_scores: bool },
    Hash,
    ExpiringHash { first: u64 },
    ValkeyHash,
    StreamNodes { kind: u8, extent: Extent },
    StreamGroups { kind: u8, extent: Extent, info: StreamInfo },
}

impl PieceDecoder {
    /// Takes everything before the elements of a value of type `kind`. Returns `None` if the value can't be
    /// divided.
    pub(super) fn begin(version: u16, kind: u8, from: &mut &[u8]) -> Result<Option<Self>, BadValue> {
        let stream = Encoding::StreamNodes { kind, extent: Extent::default() };
        let encoding = match kind {
            types::VALKEY_HASH_EXPIRY if is_of_valkey(version) => Encoding::ValkeyHash,
            types::STREAM_4 | types::STREAM_5 if !is_of_valkey(version) => stream,
            _ if !has_common_encoding(version, kind) => return Ok(None),
            types::STRING if is_raw(from) => {
                return Ok(Some(Self { encoding: Encoding::String, left: read_length(from)? as u64 }));
            }
            types::LIST => Encoding::List,
            types::LIST_ZIPLISTS => Encoding::ListNodes { has_containers: false },
            types::LIST_LISTPACKS => Encoding::ListNodes { has_containers: true },
            types::SET => Encoding::Set,
            types::SORTED_SET => Encoding::SortedSet { has_text_scores: false },
            types::SORTED_SET_TEXT => Encoding::SortedSet { has_text_scores: true },
            types::HASH => Encoding::Hash,
            types::HASH_EXPIRY_ABSOLUTE => Encoding::ExpiringHash { first: 1 },
            types::HASH_EXPIRY => Encoding::ExpiringHash { first: u64::from_le_bytes(take_array(from)?) },
            types::STREAM_1 | types::STREAM_2 | types::STREAM_3 => stream,
            _ => return Ok(None),
        };
        Ok(Some(Self { encoding, left: read_number(from)? }))
    }

    /// Takes the value's next piece. Also returns the decoder for the rest of the value, unless the value is
    /// complete.
    pub(super) fn read(mut self, from: &mut &[u8]) -> Result<(Value, Option<Self>), BadValue> {
        let piece = match self.encoding {
            Encoding::String => {
                let bytes = take(from, PIECE_BYTES.min(self.left as usize))?;
                self.left -= bytes.len() as u64;
                Value::String(bytes.to_vec())
            }
            Encoding::List => read::list(self.some(from, read_owned)?)?,
            Encoding::ListNodes { has_containers } => {
                let mut elements = Vec::new();
                self.some(from, |from| read::list_node(from, has_containers, &mut elements))?;
                read::list(elements)?
            }
            Encoding::Set => read::set(self.some(from, read_owned)?)?,
            Encoding::SortedSet { has_text_scores } => {
                let score = |from: &mut &[u8]| match has_text_scores {
                    true => text_score(from),
                    false => take_array(from).map(f64::from_le_bytes),
                };
                read::sorted_set(self.some(from, |from| Ok((read_owned(from)?, score(from)?)))?)?
            }
            Encoding::Hash => {
                read::hash(self.some(from, |from| Ok(field(read_owned(from)?, read_owned(from)?, None)))?)?
            }
            Encoding::ExpiringHash { first } => read::hash(self.some(from, |from| expiring(from, first))?)?,
            Encoding::ValkeyHash => read::hash(self.some(from, valkey_field)?)?,
            Encoding::StreamNodes { kind, extent } => return self.read_entries(kind, extent, from),
            Encoding::StreamGroups { kind, extent, info } => {
                let groups = self.some(from, |from| stream::read_group(kind, extent, info, from))?;
                let mut piece = StreamValue { info, groups, ..StreamValue::default() };
                stream::check_groups(&piece.groups)?;
                if self.left == 0 && kind >= types::STREAM_4 {
                    stream::read_producers(&mut piece, from)?;
                }
                Value::Stream(piece)
            }
        };
        Ok((piece, (self.left > 0).then_some(self)))
    }

    /// Takes the next nodes of a stream. After the last node, also takes the stream's counters.
    fn read_entries(
        mut self,
        kind: u8,
        mut extent: Extent,
        from: &mut &[u8],
    ) -> Result<(Value, Option<Self>), BadValue> {
        let mut piece = StreamValue::default();
        self.some(from, |from| stream::read_node(from, &mut piece.entries))?;
        extent.add(&piece.entries)?;
        // No entry of a piece may be above the piece's last id.
        piece.info.last_id = extent.last_id.unwrap_or_default();
        self.encoding = Encoding::StreamNodes { kind, extent };
        if self.left == 0 {
            piece.info = stream::read_counters(kind, extent, from)?;
            let encoding = Encoding::StreamGroups { kind, extent, info: piece.info };
            self = Self { encoding, left: read_number(from)? };
        }
        Ok((Value::Stream(piece), Some(self)))
    }

    /// Takes the elements of one piece of the value with `read`.
    fn some<'a, T>(
        &mut self,
        from: &mut &'a [u8],
        mut read: impl FnMut(&mut &'a [u8]) -> Result<T, BadValue>,
    ) -> Result<Vec<T>, BadValue> {
        let (length, mut elements) = (from.len(), Vec::new());
        while self.left > 0 && length - from.len() < PIECE_BYTES {
            elements.push(read(from)?);
            self.left -= 1;
        }
        Ok(elements)
    }
}
