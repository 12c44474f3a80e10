//! Ranges and digests, with which replicas compare and exchange data during anti-entropy. A *position* is a
//! byte string, ordered lexicographically. The data layer defines its meaning.

use crate::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;

/// The non-empty half-open range of positions `from..to`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    /// The first position.
    pub from: Bytes,
    /// The exclusive end. Empty means unbounded.
    pub to: Bytes,
}

/// A summary of the entries in a range: equal digests mean equal entries. The digests of adjacent ranges add
/// up to the digest of their union.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// The number of entries.
    pub entries: u64,
    /// The sum of their hashes, wrapping.
    pub sum: u64,
}

impl Range {
    /// The range of all positions.
    pub const ALL: Self = Self { from: Bytes::new(), to: Bytes::new() };

    /// The range `from..to`, or `None` if it would be empty. An empty `to` means unbounded.
    pub fn new(from: Bytes, to: Bytes) -> Option<Self> {
        (to.is_empty() || from < to).then_some(Self { from, to })
    }

    /// Whether `position` lies in this range.
    pub fn contains(&self, position: &[u8]) -> bool {
        *self.from <= *position && (self.to.is_empty() || *position < *self.to)
    }

    /// Whether all of `other` lies in this range.
    pub fn covers(&self, other: &Range) -> bool {
        self.from <= other.from && (self.to.is_empty() || (!other.to.is_empty() && other.to <= self.to))
    }

    /// The remainder of this range after its prefix `front`, if any.
    pub fn after(&self, front: &Range) -> Option<Range> {
        if front.to.is_empty() { None } else { Range::new(front.to.clone(), self.to.clone()) }
    }
}

impl core::ops::AddAssign for Digest {
    fn add_assign(&mut self, other: Self) {
        self.entries = self.entries.wrapping_add(other.entries);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

impl core::ops::SubAssign for Digest {
    fn sub_assign(&mut self, other: Self) {
        self.entries = self.entries.wrapping_sub(other.entries);
        self.sum = self.sum.wrapping_sub(other.sum);
    }
}

impl Encode for Range {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bytes(&self.from);
        to.bytes(&self.to);
    }
}

impl Decode for Range {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Range::new(from.bytes()?, from.bytes()?).ok_or(DecodeError::Invalid("a range"))
    }
}

crate::codec!(Digest { entries, sum });

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: &'static str, to: &'static str) -> Range {
        Range::new(from.into(), to.into()).expect("it isn't empty")
    }

    #[test]
    fn end_is_exclusive_and_empty_end_is_unbounded() {
        let middle = range("b", "d");
        assert!(middle.contains(b"b") && middle.contains(b"c\xff") && !middle.contains(b"d"));
        assert!(range("b", "").contains(b"\xff\xff") && Range::ALL.contains(b""));
        assert!(Range::ALL.covers(&middle) && range("b", "").covers(&middle) && middle.covers(&middle));
        assert!(!middle.covers(&range("c", "")) && !range("c", "").covers(&middle));
        assert_eq!(Range::new("b".into(), "b".into()), None);
        assert_eq!(middle.after(&range("b", "c")), Some(range("c", "d")));
        assert_eq!(middle.after(&middle), None);
        assert_eq!(range("b", "").after(&range("b", "c")), Some(range("c", "")));
    }

    #[test]
    fn range_and_digest_encodings_are_stable() {
        let bytes = range("b", "d").to_bytes();
        assert_eq!(*bytes, *b"\x01\0\0\0b\x01\0\0\0d");
        assert_eq!(Range::from_bytes(bytes), Ok(range("b", "d")));
        assert!(Range::from_bytes(Bytes::from_static(b"\x01\0\0\0d\x01\0\0\0d")).is_err());
        let digest = Digest { entries: 1, sum: 2 };
        assert_eq!(*digest.to_bytes(), [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Digest::from_bytes(digest.to_bytes()), Ok(digest));
    }
}
