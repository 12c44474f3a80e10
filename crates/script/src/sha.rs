//! Script identifiers: the SHA-1 of the source, as clients compute it.

use sha1::{Digest, Sha1};
use std::fmt;

/// The SHA-1 of a script's text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sha(pub [u8; 20]);

impl Sha {
    /// Hashes `text`.
    pub fn of(text: &[u8]) -> Self {
        Self(Sha1::digest(text).into())
    }

    /// Parses 40 hexadecimal digits, in either case.
    pub fn parse(digits: &[u8]) -> Option<Self> {
        if digits.len() != 40 {
            return None;
        }
        // Every EVALSHA pays for these loops, which have no early exit so that they are vectorized.
        let is_valid = digits.iter().fold(true, |is_valid, digit| is_valid & digit.is_ascii_hexdigit());
        let value = |digit: u8| (digit & 0xf) + 9 * (digit >> 6);
        let pairs = digits.as_chunks::<2>().0;
        is_valid.then(|| Self(std::array::from_fn(|at| value(pairs[at][0]) << 4 | value(pairs[at][1]))))
    }
}

impl fmt::Display for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
