//! Byte strings that are stored inline when short, which saves an allocation and a cache miss. That covers
//! most keys, and all counters and scores.

use alloc::boxed::Box;
use alloc::vec::Vec;
use base::meter::MOVED_BYTES_MAX;
use core::cmp::Ordering;
use core::fmt;
use core::ops::Deref;

/// The bytes that fit beside the length into the three machine words of the enum.
const INLINE_MAX: usize = 22;

/// Immutable bytes. A `SmallVec` of the same size holds only 16 inline, because it can grow.
#[derive(Clone)]
pub(crate) enum InlineBytes {
    Inline(u8, [u8; INLINE_MAX]),
    Heap(Box<[u8]>),
}

impl InlineBytes {
    /// The concatenation of two slices.
    #[inline]
    pub(crate) fn concat(front: &[u8], back: &[u8]) -> Self {
        let mut inline = [0; INLINE_MAX];
        let Some(both) = inline.get_mut(..front.len() + back.len()) else {
            return InlineBytes::Heap([front, back].concat().into());
        };
        both[..front.len()].copy_from_slice(front);
        both[front.len()..].copy_from_slice(back);
        InlineBytes::Inline((front.len() + back.len()) as u8, inline)
    }

    /// Moves the bytes to a new allocation, for [compaction](crate::compaction).
    pub(crate) fn relocate(&mut self) {
        if self.len() <= MOVED_BYTES_MAX {
            *self = self.clone();
        }
    }

    /// The heap memory that storing `bytes` takes.
    pub(crate) fn heap_bytes(bytes: &[u8]) -> u64 {
        if bytes.len() > INLINE_MAX { bytes.len() as u64 } else { 0 }
    }
}

impl Deref for InlineBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            InlineBytes::Inline(len, bytes) => &bytes[..usize::from(*len)],
            InlineBytes::Heap(bytes) => bytes,
        }
    }
}

impl From<&[u8]> for InlineBytes {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        let mut inline = [0; INLINE_MAX];
        let Some(front) = inline.get_mut(..bytes.len()) else { return InlineBytes::Heap(bytes.into()) };
        front.copy_from_slice(bytes);
        InlineBytes::Inline(bytes.len() as u8, inline)
    }
}

impl From<Vec<u8>> for InlineBytes {
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.len() > INLINE_MAX { InlineBytes::Heap(bytes.into()) } else { InlineBytes::from(&bytes[..]) }
    }
}

impl PartialEq for InlineBytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for InlineBytes {}

impl PartialOrd for InlineBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for InlineBytes {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl fmt::Debug for InlineBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_and_heap_bytes_compare_alike() {
        let all: Vec<Vec<u8>> = (0..2 * INLINE_MAX).map(|len| alloc::vec![(len % 3) as u8; len]).collect();
        for one in &all {
            let bytes = InlineBytes::from(&one[..]);
            assert_eq!(*bytes, **one);
            assert_eq!(matches!(bytes, InlineBytes::Heap(_)), InlineBytes::heap_bytes(one) > 0);
            for other in &all {
                assert_eq!(bytes.cmp(&InlineBytes::from(other.clone())), one.cmp(other));
            }
        }
        assert_eq!(size_of::<InlineBytes>(), 24);
    }
}
