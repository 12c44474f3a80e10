//! Parsers for numbers and options among a command's arguments.

use crate::error::Error;
use base::DatabaseIndex;
use base::database::StringRef;
use resp::number::parse_integer;
use std::borrow::Cow;

/// Parses an integer in canonical form.
#[inline]
pub fn integer(arg: &[u8]) -> Result<i64, Error> {
    parse_integer(arg).ok_or(Error::NotAnInteger)
}

/// Parses a count of at least `low`. Anything else fails with the message `error`.
pub fn at_least(arg: &[u8], low: i64, error: &'static str) -> Result<usize, Error> {
    let count = parse_integer(arg).filter(|count| *count >= low);
    count.and_then(|count| usize::try_from(count).ok()).ok_or(Error::Other(error))
}

/// Parses a decimal double, or `inf`, `+inf`, `-inf` or `infinity` in any case. Rejects NaN, and decimals
/// that overflow or underflow to zero.
pub fn float(arg: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(arg).ok()?.parse().ok()?;
    let digits = || arg.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let fits = if number.is_infinite() {
        !digits().any(u8::is_ascii_digit)
    } else {
        number != 0.0 || !digits().any(|byte| (b'1'..=b'9').contains(byte))
    };
    (fits && !number.is_nan()).then_some(number)
}

/// Parses a blocking timeout in fractional seconds and returns milliseconds. `None` means no timeout.
pub fn block_seconds(arg: &[u8]) -> Result<Option<u64>, Error> {
    let seconds = float(arg).filter(|seconds| seconds.is_finite());
    let seconds = seconds.ok_or(Error::Other("ERR timeout is not a float or out of range"))?;
    let millis = (seconds * 1000.0).ceil();
    if millis < 0.0 {
        return Err(Error::Other("ERR timeout is negative"));
    }
    if millis > BLOCK_MILLIS_MAX {
        return Err(Error::Other("ERR timeout is out of range"));
    }
    Ok((millis > 0.0).then_some(millis as u64))
}

/// A larger deadline would be indistinguishable from no deadline. As in Redis, the timeout plus the current
/// time must fit an `i64` of milliseconds.
const BLOCK_MILLIS_MAX: f64 = (i64::MAX / 2) as f64;

/// Parses a cursor. A large cursor may be written as Lua and JSON write a double, like `1.2345678901234e+15`.
pub fn cursor(arg: &[u8]) -> Result<u64, Error> {
    let exact = str::from_utf8(arg).ok().and_then(|text| text.parse().ok());
    let large =
        || float(arg).filter(|number| (1e14..=2f64.powi(53)).contains(number) && number.fract() == 0.0);
    exact.or_else(|| large().map(|number| number as u64)).ok_or(Error::InvalidCursor)
}

/// Parses a database number. The caller checks that the database exists.
pub fn database_index(arg: &[u8]) -> Result<DatabaseIndex, Error> {
    let number = i32::try_from(integer(arg)?).map_err(|_| Error::OutOfRange)?;
    u32::try_from(number).map(DatabaseIndex).map_err(|_| Error::DatabaseIndex)
}

/// True if `arg` equals `option`, ignoring case.
#[inline]
pub fn is(arg: &[u8], option: &str) -> bool {
    arg.eq_ignore_ascii_case(option.as_bytes())
}

/// The start of a stored string, as far as a number can reach. The rest of a long string isn't copied.
pub(crate) fn number_text(value: StringRef<'_>) -> Cow<'_, [u8]> {
    value.slice(0..crate::long_double::CHARS_MAX)
}
