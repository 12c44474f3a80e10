//! Byte strings inside collections. Short ones are stored inline, and longer ones in a reference-counted
//! allocation. So cloning is cheap, which the nodes of the persistent tree rely on, and most elements need no
//! allocation.

use crate::compaction::MovedRange;
use std::sync::Arc;

/// The longest string that is stored inline. A longer buffer would make `Blob` larger than its `Shared`
/// variant needs.
const INLINE_BYTES_MAX: usize = 22;

/// The overhead of an allocation (allocator header and reference counts), and the size to which it is rounded
/// up.
const ALLOCATION_OVERHEAD: u64 = 24;
const ALLOCATION_STEP: u64 = 16;

/// Immutable bytes that are cheap to clone.
#[derive(Clone)]
pub(crate) enum Blob {
    /// The length, and the buffer.
    Inline(u8, [u8; INLINE_BYTES_MAX]),
    /// More than `INLINE_BYTES_MAX` bytes.
    Shared(Arc<[u8]>),
}

impl Blob {
    /// Copies `bytes`.
    pub(crate) fn new(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_BYTES_MAX {
            return Blob::Shared(Arc::from(bytes));
        }
        let mut inline = [0; INLINE_BYTES_MAX];
        inline[..bytes.len()].copy_from_slice(bytes);
        Blob::Inline(bytes.len() as u8, inline)
    }

    /// The bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Blob::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Blob::Shared(bytes) => bytes,
        }
    }

    /// The bytes in a shared allocation. Only an inline blob is copied.
    pub(crate) fn to_shared(&self) -> Arc<[u8]> {
        if let Blob::Shared(bytes) = self { Arc::clone(bytes) } else { self.bytes().into() }
    }

    /// Moves the blob's allocation if it is within the range, for [compaction](crate::compaction).
    pub(crate) fn relocate(&mut self, range: MovedRange) {
        if let Blob::Shared(bytes) = self {
            range.move_bytes(bytes);
        }
    }

    /// The blob's heap memory. The result depends only on the bytes, so that replicas agree.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> u64 {
        match self {
            Blob::Inline(..) => 0,
            Blob::Shared(bytes) => {
                (bytes.len() as u64 + ALLOCATION_OVERHEAD).next_multiple_of(ALLOCATION_STEP)
            }
        }
    }
}

impl std::fmt::Debug for Blob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\"", self.bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::{Blob, INLINE_BYTES_MAX};

    #[test]
    fn bytes_of_every_length_are_kept_and_short_ones_need_no_allocation() {
        assert_eq!(size_of::<Blob>(), INLINE_BYTES_MAX + 2);
        for length in [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, 300] {
            let bytes: Vec<u8> = (0..length).map(|index| index as u8).collect();
            let blob = Blob::new(&bytes);
            assert_eq!(blob.clone().bytes(), bytes);
            assert_eq!(blob.heap_bytes() == 0, length <= INLINE_BYTES_MAX);
        }
    }
}
