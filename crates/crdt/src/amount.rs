//! Fixed-point numbers for counters, so that sums don't depend on the order of additions. Strings and fields
//! count in units of 10^-17, the precision with which Redis prints a float. Scores count in units of 2^-128,
//! in which common doubles are integers.
//!
//! A result that doesn't fit is stored as a plain write, with last-writer-wins semantics.

use crate::i256::I256;
use alloc::vec::Vec;

/// How a part represents a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Decimal digits.
    Text,
    /// The bits of a double, little-endian.
    Score,
}

/// Decimal places that are kept.
const DECIMALS: usize = 17;
/// 10^17.
const ONE: u64 = 100_000_000_000_000_000;
/// A number with more digits never fits.
const DIGITS_MAX: i64 = 76;
/// An integer with at most this many digits fits into an `i64`.
const INTEGER_DIGITS_MAX: usize = 18;
/// Larger exponents could only mean zero or overflow, and are rejected.
const POWER_MAX: u64 = 10_000;
/// Mask of a double's fraction bits.
const FRACTION: u64 = (1 << 52) - 1;
/// The exponent of a score's unit.
const SCORE_EXPONENT: i32 = -128;

impl Unit {
    /// Parses a number; `None` if it is invalid or doesn't fit. Excess decimal places are truncated.
    pub(crate) fn read(self, bytes: &[u8]) -> Option<I256> {
        match self {
            Unit::Text => read_text(bytes),
            Unit::Score => read_score(f64::from_bits(u64::from_le_bytes(bytes.try_into().ok()?))),
        }
    }

    /// Formats a number.
    pub(crate) fn write(self, number: I256) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.append(number, &mut bytes);
        bytes
    }

    /// Formats a number and appends it to `to`.
    #[inline]
    pub(crate) fn append(self, number: I256, to: &mut Vec<u8>) {
        match self {
            Unit::Text => write_text(number, to),
            Unit::Score => to.extend_from_slice(&write_score(number).to_bits().to_le_bytes()),
        }
    }
}

fn signed(is_negative: bool, magnitude: I256) -> I256 {
    if is_negative { magnitude.negated() } else { magnitude }
}

fn read_text(text: &[u8]) -> Option<I256> {
    let (is_negative, text) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    // INCR gets here with short integers, which need no wide arithmetic.
    if (1..=INTEGER_DIGITS_MAX).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        let integer = text.iter().fold(0, |sum: i64, digit| sum * 10 + i64::from(digit - b'0'));
        return I256::from(integer).mul_add(ONE, 0).map(|number| signed(is_negative, number));
    }
    let end = text.iter().position(|char| matches!(char, b'e' | b'E')).unwrap_or(text.len());
    let (mantissa, power) = text.split_at(end);
    let power: i64 = match power {
        [] => 0,
        [_, power @ ..] => core::str::from_utf8(power).ok()?.parse().ok()?,
    };
    let point = mantissa.iter().position(|char| *char == b'.').unwrap_or(mantissa.len());
    let digits = mantissa[..point].iter().chain(mantissa.get(point + 1..).unwrap_or_default());
    if mantissa.len() <= usize::from(point < mantissa.len()) || power.unsigned_abs() > POWER_MAX {
        return None;
    }
    // The number of digits up to and including the last decimal place that is kept.
    let significant = point as i64 + power + DECIMALS as i64;
    let mut number = I256::ZERO;
    let mut place = 0;
    for digit in digits {
        let value = digit.wrapping_sub(b'0');
        if value > 9 {
            return None;
        }
        if place < significant {
            number = number.mul_add(10, u64::from(value))?;
        }
        place += 1;
    }
    if !number.is_zero() {
        if significant - place > DIGITS_MAX {
            return None;
        }
        for from in (place..significant).step_by(DECIMALS) {
            number = number.mul_add(10u64.pow((significant - from).min(DECIMALS as i64) as u32), 0)?;
        }
    }
    Some(signed(is_negative, number))
}

fn write_text(number: I256, text: &mut Vec<u8>) {
    let magnitude = if number.is_negative() { number.negated() } else { number };
    let (mut integer, mut decimals) = magnitude.div_rem(ONE);
    // Digits are produced from last to first.
    let start = text.len();
    if decimals > 0 {
        for _ in 0..DECIMALS {
            let digit = (decimals % 10) as u8;
            decimals /= 10;
            if digit > 0 || text.len() > start {
                text.push(b'0' + digit);
            }
        }
        text.push(b'.');
    }
    loop {
        let digit;
        (integer, digit) = integer.div_rem(10);
        text.push(b'0' + digit as u8);
        if integer.is_zero() {
            break;
        }
    }
    if number.is_negative() {
        text.push(b'-');
    }
    text[start..].reverse();
}

fn read_score(score: f64) -> Option<I256> {
    let bits = score.to_bits();
    let exponent = (bits >> 52 & 0x7ff) as i32;
    let mantissa = match exponent {
        0x7ff => return None,
        0 => bits & FRACTION,
        _ => (bits & FRACTION) | (FRACTION + 1),
    };
    if mantissa == 0 {
        return Some(I256::ZERO);
    }
    // The value is mantissa * 2^power. Trailing zeros of the mantissa may lie below the unit.
    let power = exponent.max(1) - 1075 + mantissa.trailing_zeros() as i32;
    let shift = u32::try_from(power - SCORE_EXPONENT).ok()?;
    I256::shifted(mantissa >> mantissa.trailing_zeros(), shift).map(|number| signed(score < 0.0, number))
}

fn write_score(number: I256) -> f64 {
    if number.is_zero() {
        return 0.0;
    }
    let magnitude = if number.is_negative() { number.negated() } else { number };
    let (leading, shift) = magnitude.leading();
    // The sticky bit in `leading` makes the conversion round to nearest. The sum lies between 2^-128 and
    // 2^127, where powers of two are normal doubles.
    let score = leading as f64 * power_of_two(shift as i32 + SCORE_EXPONENT);
    if number.is_negative() { -score } else { score }
}

fn power_of_two(exponent: i32) -> f64 {
    f64::from_bits(((exponent + 1023) as u64) << 52)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use base::Rng;

    fn text(number: I256) -> String {
        String::from_utf8(Unit::Text.write(number)).expect("digits are text")
    }

    #[test]
    fn decimals_parse_and_format_as_in_redis() {
        for (given, expected) in [
            ("0", "0"),
            ("-0", "0"),
            ("42", "42"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("9223372036854775807", "9223372036854775807"),
            ("10.50", "10.5"),
            ("-.5", "-0.5"),
            ("5.", "5"),
            ("3.0e3", "3000"),
            ("12E-4", "0.0012"),
            ("1e-18", "0"),
            ("0.1234567890123456789", "0.12345678901234567"),
            ("1e50", "100000000000000000000000000000000000000000000000000"),
        ] {
            assert_eq!(Unit::Text.read(given.as_bytes()).map(text).as_deref(), Some(expected), "{given}");
        }
        for given in
            ["", "-", ".", "e5", "inf", "nan", "1x", "1e", "1e70", "1e99999999999999999999", "0x10", "1.2.3"]
        {
            assert_eq!(Unit::Text.read(given.as_bytes()), None, "{given}");
        }
        assert_eq!(Unit::Text.read(b"0e9999").map(text).as_deref(), Some("0"));
    }

    #[test]
    fn scores_round_trip() {
        let mut rng = Rng::new(1);
        let mut known = alloc::vec![0.0, 1.0, -1.5, 0.1, 1e-9, 1e30, 1_700_000_000.123, 2f64.powi(-128)];
        known.extend((0..10_000).map(|_| {
            let bits = rng.next_u64();
            f64::from_bits(bits & !(0x7ff << 52) | (1023 - 60 + rng.below(180)) << 52)
        }));
        for score in known {
            let number = read_score(score).unwrap_or_else(|| panic!("{score} fits"));
            assert_eq!(write_score(number), score);
        }
        for score in [f64::INFINITY, f64::NEG_INFINITY, f64::NAN, 1e300, 1e-300, f64::MIN_POSITIVE / 4.0] {
            assert_eq!(read_score(score), None, "{score}");
        }
    }

    #[test]
    fn sums_of_scores_are_rounded_to_the_nearest() {
        let sum = |a: f64, b: f64| {
            write_score(read_score(a).unwrap_or_default().plus(read_score(b).unwrap_or_default()))
        };
        let mut rng = Rng::new(2);
        for _ in 0..10_000 {
            let mut score =
                || (rng.next_u64() as i64 >> rng.below(60)) as f64 / (1u64 << rng.below(50)) as f64;
            let (a, b) = (score(), score());
            assert_eq!(sum(a, b), a + b, "{a} {b}");
        }
    }
}
