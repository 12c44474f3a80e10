//! Byte strings that are stored inline when short, which saves an allocation and a cache miss. That covers
//! most keys, and all counters and scores.

use alloc::boxed::Box;
use base::meter::MOVED_BYTES_MAX;
use core::cmp::Ordering;
use core::fmt;
use core::ops::Deref;

/// Immutable bytes, of which up to `N` are stored inline. The default fills three machine words. A `SmallVec`
/// of that size holds only 16 bytes inline, because it can grow.
#[derive(Clone)]
pub(crate) enum InlineBytes<const N: usize = 22> {
    Inline(u8, [u8; N]),
    Heap(Box<[u8]>),
}

impl<const N: usize> InlineBytes<N> {
    /// The concatenation of some slices.
    #[inline]
    pub(crate) fn join<const COUNT: usize>(slices: [&[u8]; COUNT]) -> Self {
        if slices.iter().map(|slice| slice.len()).sum::<usize>() > N {
            return InlineBytes::Heap(slices.concat().into());
        }
        let (mut inline, mut len) = ([0; N], 0);
        for slice in slices {
            inline[len..][..slice.len()].copy_from_slice(slice);
            len += slice.len();
        }
        InlineBytes::Inline(len as u8, inline)
    }

    /// Moves the bytes to a new allocation, for [compaction](crate::compaction).
    pub(crate) fn relocate(&mut self) {
        if self.len() <= MOVED_BYTES_MAX {
            *self = self.clone();
        }
    }

    /// The heap memory that storing `bytes` takes.
    pub(crate) fn heap_bytes(bytes: &[u8]) -> u64 {
        if bytes.len() > N { bytes.len() as u64 } else { 0 }
    }
}

impl<const N: usize> Deref for InlineBytes<N> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            InlineBytes::Inline(len, bytes) => &bytes[..usize::from(*len)],
            InlineBytes::Heap(bytes) => bytes,
        }
    }
}

impl<const N: usize> From<&[u8]> for InlineBytes<N> {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self::join([bytes])
    }
}

impl<const N: usize> PartialEq for InlineBytes<N> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<const N: usize> Eq for InlineBytes<N> {}

impl<const N: usize> PartialOrd for InlineBytes<N> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<const N: usize> Ord for InlineBytes<N> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl<const N: usize> fmt::Debug for InlineBytes<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn inline_and_heap_bytes_compare_alike() {
        let all: Vec<Vec<u8>> = (0..44).map(|len| alloc::vec![(len % 3) as u8; len]).collect();
        for one in &all {
            let bytes = <InlineBytes>::from(&one[..]);
            assert_eq!(*bytes, **one);
            assert_eq!(matches!(bytes, InlineBytes::Heap(_)), <InlineBytes>::heap_bytes(one) > 0);
            for other in &all {
                assert_eq!(bytes.cmp(&InlineBytes::from(&other[..])), one.cmp(other));
            }
        }
        assert_eq!(size_of::<InlineBytes>(), 24);
    }
}
