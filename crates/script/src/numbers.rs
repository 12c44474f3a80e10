//! Number conversions as in Lua and C: formatting like `%.14g`, and parsing like `strtod`.

use resp::number::push_integer;
use std::io::Write;

/// The precision with which Lua converts a number to a string.
pub(crate) const LUA_DIGITS: usize = 14;

/// Every decimal of this many digits survives the round trip through a double.
const EXACT_DIGITS: usize = 15;

/// The number as an integer, if it is exactly one. Negative zero isn't.
#[inline]
pub(crate) fn as_integer(number: f64) -> Option<i64> {
    let integer = number as i64;
    ((integer as f64).to_bits() == number.to_bits() && integer != i64::MAX).then_some(integer)
}

/// The value of a short run of decimal digits, which needs no rounding. `None` for any other text.
#[inline]
pub(crate) fn parse_digits(text: &[u8]) -> Option<f64> {
    let is_short = (1..=EXACT_DIGITS).contains(&text.len()) && text.iter().all(u8::is_ascii_digit);
    is_short.then(|| text.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')) as f64)
}

/// The number as Lua converts it to a string.
pub(crate) fn to_text(number: f64) -> Vec<u8> {
    let mut text = Vec::new();
    push_general(&mut text, number, LUA_DIGITS);
    text
}

/// Like [`to_text`], but writes every integer in full.
pub(crate) fn to_full_text(number: f64) -> Vec<u8> {
    as_integer(number).map_or_else(|| to_text(number), |integer| integer.to_string().into_bytes())
}

/// Appends a number like C's `%.<digits>g`.
pub(crate) fn push_general(to: &mut Vec<u8>, value: f64, digits: usize) {
    let exact_digits = digits.min(EXACT_DIGITS);
    let bound = 10i64.pow(exact_digits as u32) as f64;
    if value.abs() < bound {
        if let Some(integer) = as_integer(value) {
            return push_integer(to, integer);
        }
        // If the shortest decimal that identifies the number fits the precision, rounding gives that decimal.
        let start = to.len();
        if digits == exact_digits && value.abs() >= 1e-4 && write!(to, "{value}").is_ok() {
            let significant = to[start..].iter().skip_while(|byte| !matches!(byte, b'1'..=b'9'));
            if significant.filter(|byte| byte.is_ascii_digit()).count() <= exact_digits {
                return;
            }
        }
        to.truncate(start);
    }
    to.extend_from_slice(format_general(value, digits).as_bytes());
}

/// Formats any number like C's `%.<digits>g`, slowly.
fn format_general(value: f64, digits: usize) -> String {
    if value.is_nan() {
        return if value.is_sign_negative() { "-nan" } else { "nan" }.to_string();
    }
    if value.is_infinite() {
        return if value < 0.0 { "-inf" } else { "inf" }.to_string();
    }
    let digits = digits.max(1);
    let written = format!("{value:.*e}", digits - 1);
    let (mantissa, exponent) = written.split_once('e').unwrap_or((&written, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if exponent < -4 || exponent >= digits as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", trimmed(mantissa), exponent.abs());
    }
    let decimals = (digits as i32 - 1 - exponent).max(0) as usize;
    trimmed(&format!("{value:.decimals$}")).to_string()
}

/// Strips a fraction's trailing zeros.
fn trimmed(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Parses the longest numeric prefix like `strtod` (leading white space, decimal, hexadecimal, `inf`, `nan`).
/// Returns the value and the bytes consumed, or `None` if there is no number.
pub(crate) fn parse_prefix(text: &[u8]) -> Option<(f64, usize)> {
    let blank = text.iter().take_while(|byte| byte.is_ascii_whitespace() || **byte == 0x0b).count();
    let mut at = blank;
    let negative = match text.get(at) {
        Some(b'-') => {
            at += 1;
            true
        }
        Some(b'+') => {
            at += 1;
            false
        }
        _ => false,
    };
    let rest = &text[at..];
    let (value, taken) = unsigned(rest)?;
    Some((if negative { -value } else { value }, at + taken))
}

fn unsigned(text: &[u8]) -> Option<(f64, usize)> {
    let is = |prefix: &[u8]| text.len() >= prefix.len() && text[..prefix.len()].eq_ignore_ascii_case(prefix);
    if is(b"infinity") {
        return Some((f64::INFINITY, 8));
    }
    if is(b"inf") {
        return Some((f64::INFINITY, 3));
    }
    if is(b"nan") {
        return Some((f64::NAN, 3));
    }
    if is(b"0x")
        && let Some(read) = hexadecimal(&text[2..])
    {
        return Some((read.0, read.1 + 2));
    }
    let digits = |from: usize| text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let whole = digits(0);
    let mut end = whole;
    let mut fraction = 0;
    if text.get(end) == Some(&b'.') {
        fraction = digits(end + 1);
        if whole + fraction > 0 {
            end += 1 + fraction;
        }
    }
    if whole + fraction == 0 {
        return None;
    }
    if matches!(text.get(end), Some(b'e' | b'E')) {
        let signed = usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        let exponent = text
            .get(end + 1 + signed..)
            .map_or(0, |rest| rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        if exponent > 0 {
            end += 1 + signed + exponent;
        }
    }
    let read = parse_digits(&text[..end]).or_else(|| str::from_utf8(&text[..end]).ok()?.parse().ok())?;
    Some((read, end))
}

/// Parses hexadecimal digits, with an optional point and binary exponent.
fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    let digit = |at: usize| text.get(at).and_then(|byte| char::from(*byte).to_digit(16));
    let (mut value, mut at, mut scale) = (0.0f64, 0, 0i32);
    while let Some(next) = digit(at) {
        value = value * 16.0 + f64::from(next);
        at += 1;
    }
    let whole = at;
    if text.get(at) == Some(&b'.') && (whole > 0 || digit(at + 1).is_some()) {
        at += 1;
        while let Some(next) = digit(at) {
            value = value * 16.0 + f64::from(next);
            scale -= 4;
            at += 1;
        }
    }
    if at == 0 {
        return None;
    }
    if matches!(text.get(at), Some(b'p' | b'P')) {
        let signed = usize::from(matches!(text.get(at + 1), Some(b'+' | b'-')));
        let from = at + 1 + signed;
        let length =
            text.get(from..).map_or(0, |rest| rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        if length > 0 {
            let exponent: i32 =
                str::from_utf8(&text[from..from + length]).ok()?.parse().unwrap_or(i32::MAX / 2);
            let exponent = if text[at + 1] == b'-' { -exponent } else { exponent };
            scale = scale.saturating_add(exponent);
            at = from + length;
        }
    }
    Some((value * 2f64.powi(scale), at))
}

/// Parses the whole text, like Lua's string-to-number coercion.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    let (value, taken) = parse_prefix(text)?;
    text[taken..].iter().all(|byte| byte.is_ascii_whitespace() || *byte == 0x0b).then_some(value)
}

/// Converts a double to `i64` like C on x86-64: NaN and out-of-range values give `i64::MIN`.
pub(crate) fn truncated(number: f64) -> i64 {
    if number >= -(2f64.powi(63)) && number < 2f64.powi(63) { number as i64 } else { i64::MIN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_c_writes_them() {
        for (value, digits, expected) in [
            (0.0, 14, "0"),
            (-0.0, 14, "-0"),
            (1.0, 14, "1"),
            (0.1, 14, "0.1"),
            (100.0, 14, "100"),
            (1e15, 14, "1e+15"),
            (123456789012345.0, 14, "1.2345678901234e+14"),
            (1e-5, 14, "1e-05"),
            (0.0001, 14, "0.0001"),
            (2.5, 1, "2"),
            (1.0 / 3.0, 14, "0.33333333333333"),
            (1.0 / 3.0, 17, "0.33333333333333331"),
            (1e300, 17, "1.0000000000000001e+300"),
            (9007199254740993.0, 17, "9007199254740992"),
            (f64::INFINITY, 14, "inf"),
            (f64::NEG_INFINITY, 14, "-inf"),
        ] {
            let mut text = Vec::new();
            push_general(&mut text, value, digits);
            assert_eq!(text, expected.as_bytes());
        }
    }

    proptest::proptest! {
        #[test]
        fn the_shortcuts_agree_with_full_formatting(
            mantissa: i64,
            shift in 0..64,
            exponent in -20..4,
            digits in 1..=17usize,
        ) {
            let value: f64 = format!("{}e{exponent}", mantissa >> shift).parse().expect("a number");
            let mut text = b"1".to_vec();
            push_general(&mut text, value, digits);
            proptest::prop_assert_eq!(text, format!("1{}", format_general(value, digits)).into_bytes());
        }
    }

    #[test]
    fn numbers_are_read_as_c_reads_them() {
        for (text, expected) in [
            ("12", Some((12.0, 2))),
            ("-1.5e2x", Some((-150.0, 6))),
            ("+.5", Some((0.5, 3))),
            ("5.", Some((5.0, 2))),
            ("1e", Some((1.0, 1))),
            ("1e+", Some((1.0, 1))),
            ("0x10", Some((16.0, 4))),
            ("0x.8p1", Some((1.0, 6))),
            ("0x", Some((0.0, 1))),
            (" 7", Some((7.0, 2))),
            ("inf", Some((f64::INFINITY, 3))),
            (".", None),
            ("-", None),
            ("e5", None),
            ("", None),
        ] {
            assert_eq!(parse_prefix(text.as_bytes()), expected, "{text}");
        }
        assert_eq!(parse(b" 10 "), Some(10.0));
        assert_eq!(parse(b"10x"), None);
    }
}
