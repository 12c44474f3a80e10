//! Bytes that lie within their owner if they are few: no allocation, and no second wait for memory. Most keys are so, and all counters and scores.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::ops::Deref;

/// So many fit beside their length into the three words that the others take.
const WITHIN_MAX: usize = 22;

/// Bytes that never change. A `SmallVec` of the same size holds 16, because it can grow.
#[derive(Clone)]
pub(crate) enum Short {
    Within(u8, [u8; WITHIN_MAX]),
    Apart(Box<[u8]>),
}

impl Short {
    /// These bytes, one behind the other.
    #[inline]
    pub(crate) fn of_two(front: &[u8], back: &[u8]) -> Self {
        let mut within = [0; WITHIN_MAX];
        let Some(both) = within.get_mut(..front.len() + back.len()) else {
            return Short::Apart([front, back].concat().into());
        };
        both[..front.len()].copy_from_slice(front);
        both[front.len()..].copy_from_slice(back);
        Short::Within((front.len() + back.len()) as u8, within)
    }

    /// What they take outside of their owner.
    pub(crate) fn heap_bytes(bytes: &[u8]) -> u64 {
        if bytes.len() > WITHIN_MAX { bytes.len() as u64 } else { 0 }
    }
}

impl Deref for Short {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Short::Within(len, bytes) => &bytes[..usize::from(*len)],
            Short::Apart(bytes) => bytes,
        }
    }
}

impl From<&[u8]> for Short {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        let mut within = [0; WITHIN_MAX];
        let Some(front) = within.get_mut(..bytes.len()) else { return Short::Apart(bytes.into()) };
        front.copy_from_slice(bytes);
        Short::Within(bytes.len() as u8, within)
    }
}

impl From<Vec<u8>> for Short {
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.len() > WITHIN_MAX { Short::Apart(bytes.into()) } else { Short::from(&bytes[..]) }
    }
}

impl PartialEq for Short {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Short {}

impl PartialOrd for Short {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Short {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl fmt::Debug for Short {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_the_same_and_in_the_same_order_wherever_they_lie() {
        let all: Vec<Vec<u8>> = (0..2 * WITHIN_MAX).map(|len| alloc::vec![(len % 3) as u8; len]).collect();
        for one in &all {
            let short = Short::from(&one[..]);
            assert_eq!(*short, **one);
            assert_eq!(matches!(short, Short::Apart(_)), Short::heap_bytes(one) > 0);
            for other in &all {
                assert_eq!(short.cmp(&Short::from(other.clone())), one.cmp(other));
            }
        }
        assert_eq!(size_of::<Short>(), 24);
    }
}
