//! Predicts keys that a script numbers at equal intervals, such as buckets of time.
//!
//! Invariant: no more keys are predicted at once than their sequence has had so far.

use super::KEYS_AHEAD;
use base::OrdMap;
use bytes::Bytes;
use std::ops::Range;

/// The most sequences that are followed together.
const SEQUENCES_MAX: usize = 256;

/// A sequence is continued once it has this many keys.
const KEYS_MIN: usize = 3;

/// The sequences, by the text before and after their number.
#[derive(Debug, Default)]
pub(super) struct Sequences(OrdMap<(Bytes, Bytes), Sequence>);

#[derive(Debug)]
struct Sequence {
    last: i128,
    stride: i128,
    keys: usize,
}

impl Sequences {
    /// Records a missing key, and returns the keys that will probably follow it.
    pub(super) fn predict(&mut self, key: &Bytes) -> Vec<Bytes> {
        if self.0.len() > SEQUENCES_MAX {
            self.0.clear();
        }
        for (digits, number) in numbers_in(key).take(SEQUENCES_MAX) {
            let (prefix, suffix) = (key.slice(..digits.start), key.slice(digits.end..));
            let first = Sequence { last: number, stride: 0, keys: 1 };
            let next = self.0.entry((prefix.clone(), suffix.clone())).or_insert(first).advance(number);
            if !next.is_empty() {
                let width = if key[digits.start] == b'0' { digits.len() } else { 0 };
                let name =
                    |number| [&prefix, format!("{number:0width$}").as_bytes(), &suffix].concat().into();
                return next.into_iter().map(name).collect();
            }
        }
        Vec::new()
    }
}

impl Sequence {
    /// Takes the sequence's next number, and returns the predicted numbers.
    fn advance(&mut self, number: i128) -> Vec<i128> {
        let stride = number - self.last;
        if stride == 0 {
            return Vec::new();
        }
        let keys = if stride == self.stride { self.keys + 1 } else { 2 };
        let ahead = if keys < KEYS_MIN { 0 } else { keys.min(KEYS_AHEAD) };
        *self = Self { last: number + stride * ahead as i128, stride, keys: keys + ahead };
        (1..=ahead as i128).map(|nth| number + stride * nth).filter(|next| *next >= 0).collect()
    }
}

/// The decimal numbers in a key, with their positions.
fn numbers_in(key: &[u8]) -> impl Iterator<Item = (Range<usize>, i128)> {
    let mut start = 0;
    key.split(|byte| !byte.is_ascii_digit()).filter_map(move |digits| {
        let range = start..start + digits.len();
        start = range.end + 1;
        Some((range, str::from_utf8(digits).ok()?.parse::<u64>().ok()?.into()))
    })
}

#[cfg(test)]
mod tests {
    use super::Sequences;

    #[test]
    fn equal_intervals_are_continued() {
        for (missing, predicted) in [
            ("a1 a2", ""),
            ("a1 a2 a4", ""),
            ("a1 a1 a1", ""),
            ("a6 a7 a8", "a9 a10 a11"),
            ("a1 a2 a3 a7", "a8 a9 a10 a11 a12 a13 a14"),
            ("a0 b0 a60 b5 a120", "a180 a240 a300"),
            ("v2:006:x9 v2:007:x9 v2:008:x9", "v2:009:x9 v2:010:x9 v2:011:x9"),
            ("4 3 2", "1 0"),
            ("99999999999999999991 99999999999999999992 99999999999999999993", ""),
        ] {
            let mut sequences = Sequences::default();
            let last = missing.split(' ').fold(Vec::new(), |_, key| sequences.predict(&key.into()));
            assert_eq!(last, Vec::from_iter(predicted.split_whitespace()), "{missing}");
        }
    }
}
