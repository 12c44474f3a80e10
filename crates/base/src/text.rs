//! Counts and bytes as text.

use alloc::format;
use alloc::string::{String, ToString};

/// The maximum length of an `i64` in decimal, including the sign.
pub const INTEGER_CHARS_MAX: usize = 20;

/// The numbers from 00 to 99 in decimal.
const DIGIT_PAIRS: [[u8; 2]; 100] = {
    let (mut pairs, mut number) = ([[0; 2]; 100], 0);
    while number < 100 {
        pairs[number as usize] = [b'0' + number / 10, b'0' + number % 10];
        number += 1;
    }
    pairs
};

/// An integer's decimal digits on the stack.
#[derive(Clone, Copy, Debug)]
pub struct IntegerText {
    bytes: [u8; INTEGER_CHARS_MAX],
    start: u8,
}

impl IntegerText {
    /// Formats a signed integer.
    #[inline]
    pub fn new(value: i64) -> Self {
        let mut text = Self::unsigned(value.unsigned_abs());
        if value < 0 {
            text.start -= 1;
            text.bytes[usize::from(text.start)] = b'-';
        }
        text
    }

    /// Formats an unsigned integer.
    #[inline]
    pub fn unsigned(mut value: u64) -> Self {
        let mut bytes = [0; INTEGER_CHARS_MAX];
        let mut start = bytes.len();
        // Each division waits for the previous one, so one division yields two digits.
        loop {
            start -= 2;
            bytes[start..start + 2].copy_from_slice(&DIGIT_PAIRS[(value % 100) as usize]);
            if value < 100 {
                break;
            }
            value /= 100;
        }
        start += usize::from(value < 10);
        Self { bytes, start: start as u8 }
    }

    /// The digits.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[usize::from(self.start)..]
    }

    /// The digits.
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(self.as_bytes()).expect("digits are ASCII")
    }
}

/// A number with thousands separators: `1,234,567`.
pub fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A count with an English noun, whose plural must be regular: `1 shard`, `2 batches`, `1,000 entries`.
pub fn plural(count: u64, noun: &str) -> String {
    let (stem, ending) = match noun.strip_suffix('y') {
        _ if count == 1 => (noun, ""),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => (stem, "ies"),
        _ if ["s", "x", "ch", "sh"].iter().any(|end| noun.ends_with(end)) => (noun, "es"),
        _ => (noun, "s"),
    };
    format!("{} {stem}{ending}", grouped(count))
}

/// Chooses the words that agree with a count, such as `is` or `are`.
pub fn agreeing<'a>(count: u64, singular: &'a str, plural: &'a str) -> &'a str {
    if count == 1 { singular } else { plural }
}

/// Bytes as pairs of lowercase hexadecimal digits, without separators.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        assert_eq!([0, 999, 1000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn every_byte_has_two_hexadecimal_digits() {
        assert_eq!(hex(&[0, 10, 255]), "000aff");
    }

    #[test]
    fn nouns_and_verbs_agree_with_their_count() {
        assert_eq!([0, 1, 1000].map(|count| plural(count, "shard")), ["0 shards", "1 shard", "1,000 shards"]);
        assert_eq!(
            ["key", "entry", "batch"].map(|noun| plural(2, noun)),
            ["2 keys", "2 entries", "2 batches"]
        );
        assert_eq!([0, 1, 2].map(|count| agreeing(count, "is", "are")), ["are", "is", "are"]);
    }
}
