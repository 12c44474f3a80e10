//! Row encodings of packed collections.
//!
//! | row | bytes |
//! |---|---|
//! | string (lists, sets) | length (1), bytes |
//! | hash field | name length (bits 0–6), has a TTL (bit 7); name; value string; expiry ms (0 or 8) |
//! | sorted-set member | member string; a small integer score (1), or a tag (1) and 2, 4 or 8 bytes |

use super::{BYTES_MAX, FIELD_BYTES_MAX, FIELDS_MAX, ROWS_MAX};
use base::UnixMillis;

/// The longest string that can be packed.
const STRING_BYTES_MAX: usize = 0x7f;
/// Flag in the length byte of a field's name: the field has a TTL.
const VOLATILE: u8 = 0x80;

/// Integer scores from 0 up to this are stored in one byte.
const SCORE_BYTE_MAX: i32 = 0xfc;
const SCORE_I16: u8 = 0xfd;
const SCORE_I32: u8 = 0xfe;
const SCORE_F64: u8 = 0xff;

/// A borrowed element of a collection.
pub(crate) trait Row<'a>: Copy {
    /// A collection with more rows becomes a tree.
    const COUNT_MAX: usize;
    /// A collection that needs more bytes becomes a tree.
    const BYTES_MAX: usize = BYTES_MAX;
    /// This row type with another lifetime.
    type Borrowed<'b>: Row<'b>;

    /// Decodes a row from the front of `rest`, and advances it.
    fn read(rest: &mut &'a [u8]) -> Self;
    /// Encodes the row at the front of `out`, and advances it.
    fn write(self, out: &mut &mut [u8]);
    /// The encoded size; `None` if the row is too long to be packed.
    fn packed_len(self) -> Option<usize>;
    /// The lookup key, for types that have one.
    fn name(self) -> &'a [u8];
    /// Whether the row has a rare property (a field TTL). The header records whether any row has it, to save
    /// scans.
    fn is_flagged(self) -> bool {
        false
    }
}

/// A hash field. It is flagged if it has a TTL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldRow<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) until: Option<UnixMillis>,
}

/// A member of a sorted set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScoredRow<'a> {
    pub(crate) member: &'a [u8],
    pub(crate) score: f64,
}

impl<'a> Row<'a> for &'a [u8] {
    const COUNT_MAX: usize = ROWS_MAX;
    type Borrowed<'b> = &'b [u8];

    #[inline]
    fn read(rest: &mut &'a [u8]) -> Self {
        let [length] = read(rest);
        read_bytes(rest, usize::from(length))
    }

    fn write(self, out: &mut &mut [u8]) {
        write(out, &[self.len() as u8]);
        write(out, self);
    }

    fn packed_len(self) -> Option<usize> {
        (self.len() <= STRING_BYTES_MAX).then_some(1 + self.len())
    }

    #[inline]
    fn name(self) -> &'a [u8] {
        self
    }
}

impl<'a> Row<'a> for FieldRow<'a> {
    const COUNT_MAX: usize = FIELDS_MAX;
    const BYTES_MAX: usize = FIELD_BYTES_MAX;
    type Borrowed<'b> = FieldRow<'b>;

    #[inline]
    fn read(rest: &mut &'a [u8]) -> Self {
        let [head] = read(rest);
        let name = read_bytes(rest, usize::from(head & !VOLATILE));
        let value = Row::read(rest);
        let until = (head & VOLATILE != 0).then(|| UnixMillis(u64::from_le_bytes(read(rest))));
        Self { name, value, until }
    }

    fn write(self, out: &mut &mut [u8]) {
        let volatile = if self.until.is_some() { VOLATILE } else { 0 };
        write(out, &[self.name.len() as u8 | volatile]);
        write(out, self.name);
        self.value.write(out);
        if let Some(until) = self.until {
            write(out, &until.0.to_le_bytes());
        }
    }

    fn packed_len(self) -> Option<usize> {
        let deadline = if self.until.is_some() { 8 } else { 0 };
        Some(self.name.packed_len()? + self.value.packed_len()? + deadline)
    }

    #[inline]
    fn name(self) -> &'a [u8] {
        self.name
    }

    fn is_flagged(self) -> bool {
        self.until.is_some()
    }
}

impl<'a> Row<'a> for ScoredRow<'a> {
    const COUNT_MAX: usize = ROWS_MAX;
    type Borrowed<'b> = ScoredRow<'b>;

    #[inline]
    fn read(rest: &mut &'a [u8]) -> Self {
        let member = Row::read(rest);
        let [first] = read(rest);
        let score = match first {
            SCORE_I16 => f64::from(i16::from_le_bytes(read(rest))),
            SCORE_I32 => f64::from(i32::from_le_bytes(read(rest))),
            SCORE_F64 => f64::from_le_bytes(read(rest)),
            integer => f64::from(integer),
        };
        Self { member, score }
    }

    fn write(self, out: &mut &mut [u8]) {
        self.member.write(out);
        match as_integer(self.score) {
            Some(score @ 0..=SCORE_BYTE_MAX) => write(out, &[score as u8]),
            Some(score) => match i16::try_from(score) {
                Ok(score) => {
                    write(out, &[SCORE_I16]);
                    write(out, &score.to_le_bytes());
                }
                Err(_) => {
                    write(out, &[SCORE_I32]);
                    write(out, &score.to_le_bytes());
                }
            },
            None => {
                write(out, &[SCORE_F64]);
                write(out, &self.score.to_le_bytes());
            }
        }
    }

    fn packed_len(self) -> Option<usize> {
        let score = match as_integer(self.score) {
            Some(0..=SCORE_BYTE_MAX) => 1,
            Some(score) if i16::try_from(score).is_ok() => 3,
            Some(_) => 5,
            None => 9,
        };
        Some(self.member.packed_len()? + score)
    }

    #[inline]
    fn name(self) -> &'a [u8] {
        self.member
    }
}

/// The score as an integer, if the conversion is lossless. Negative zero would lose its sign.
fn as_integer(score: f64) -> Option<i32> {
    let integer = score as i32;
    (f64::from(integer).to_bits() == score.to_bits()).then_some(integer)
}

#[inline]
fn read<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (taken, left) = rest.split_first_chunk::<N>().expect("a row is whole");
    *rest = left;
    *taken
}

#[inline]
fn read_bytes<'a>(rest: &mut &'a [u8], length: usize) -> &'a [u8] {
    let (taken, left) = rest.split_at(length);
    *rest = left;
    taken
}

fn write(out: &mut &mut [u8], bytes: &[u8]) {
    let (here, tail) = std::mem::take(out).split_at_mut(bytes.len());
    here.copy_from_slice(bytes);
    *out = tail;
}
