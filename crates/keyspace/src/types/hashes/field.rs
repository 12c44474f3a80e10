//! The encoding of a hash's field as an element of a packed tree. This format exists only in memory.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the name's length or `LONG_NAME` (bits 0–6), and whether the field has a TTL (bit 7) |
//! | 0 or 8 | the length of a long name |
//! | 0 or 8 | the expiry time, in milliseconds |
//! | … | the name, and then the value |

use crate::packed::FieldRow;
use crate::tree::{Entry, Head, INLINE_BYTES_MAX};
use crate::types::members::{Named, NewElement};
use base::UnixMillis;
use std::sync::Arc;

/// The length in the first byte of a field whose name has at least this many bytes.
const LONG_NAME: u8 = 0x7f;
/// The flag in the first byte of a field that has a TTL.
const VOLATILE: u8 = 0x80;

/// The head of a field: the hash of the field's name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldHash(u64);

impl Head for FieldHash {
    type Key = u64;

    fn key(self) -> u64 {
        self.0
    }
}

impl Named for FieldHash {
    #[inline]
    fn name(bytes: &[u8]) -> &[u8] {
        decode(bytes).name
    }
}

impl<'a> Entry<'a, FieldHash> {
    #[inline]
    pub(super) fn row(self) -> FieldRow<'a> {
        decode(self.bytes)
    }
}

/// A field without a TTL that is about to be stored.
pub(super) struct NewField<'a> {
    pub(super) hash: u64,
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
}

impl NewElement<FieldHash> for NewField<'_> {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn own_name(&self) -> &[u8] {
        self.name
    }

    fn encode(&self, store: impl FnOnce(Entry<'_, FieldHash>)) {
        encode(self.hash, FieldRow { name: self.name, value: self.value, until: None }, store);
    }
}

/// Encodes a field whose name has this hash, and lends the element to `store`.
pub(super) fn encode<R>(hash: u64, row: FieldRow<'_>, store: impl FnOnce(Entry<'_, FieldHash>) -> R) -> R {
    let short_length = row.name.len().min(LONG_NAME.into()) as u8;
    let numbers =
        [(short_length == LONG_NAME).then_some(row.name.len() as u64), row.until.map(|until| until.0)];
    let length = 1 + 8 * numbers.iter().flatten().count() + row.name.len() + row.value.len();
    let write = |out: &mut [u8]| {
        out[0] = short_length | if row.until.is_some() { VOLATILE } else { 0 };
        let mut at = 1;
        for number in numbers.iter().flatten() {
            out[at..at + 8].copy_from_slice(&number.to_le_bytes());
            at += 8;
        }
        let (name, value) = out[at..].split_at_mut(row.name.len());
        name.copy_from_slice(row.name);
        value.copy_from_slice(row.value);
    };
    let (mut short, mut long);
    store(if length <= INLINE_BYTES_MAX {
        short = [0; INLINE_BYTES_MAX];
        write(&mut short[..length]);
        Entry::new(FieldHash(hash), &short[..length])
    } else {
        long = std::iter::repeat_n(0, length).collect::<Arc<[u8]>>();
        write(Arc::get_mut(&mut long).expect("a new allocation has one owner"));
        Entry::shared(FieldHash(hash), &long)
    })
}

#[inline]
fn decode(bytes: &[u8]) -> FieldRow<'_> {
    let (first, mut rest) = (bytes[0], &bytes[1..]);
    let mut number = || {
        let (number, after) = rest.split_first_chunk().expect("a field is whole");
        rest = after;
        u64::from_le_bytes(*number)
    };
    let length =
        if first & !VOLATILE == LONG_NAME { number() as usize } else { usize::from(first & !VOLATILE) };
    let until = (first & VOLATILE != 0).then(|| UnixMillis(number()));
    let (name, value) = rest.split_at(length);
    FieldRow { name, value, until }
}

#[cfg(test)]
mod tests {
    use super::{FieldRow, UnixMillis, encode};

    #[test]
    fn fields_of_every_length_are_decoded_as_they_were_encoded() {
        let bytes = Vec::from_iter(0..=u8::MAX);
        for name in (0..bytes.len()).map(|length| &bytes[..length]) {
            for (value, until) in
                [(&bytes[..0], None), (&bytes[9..30], Some(UnixMillis(7))), (&bytes[1..], None)]
            {
                encode(1, FieldRow { name, value, until }, |field| {
                    let row = field.row();
                    assert_eq!((field.name(), row.name, row.value, row.until), (name, name, value, until));
                });
            }
        }
    }
}
