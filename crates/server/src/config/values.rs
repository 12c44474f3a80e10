//! Parsers for the values of settings, the same for flags, environment and file. White space around a value
//! is ignored.

use std::str::FromStr;
use std::time::Duration;

/// The most decimal places of a number. More could overflow, and add no useful precision.
const FRACTION_DIGITS_MAX: usize = 9;
/// The longest time, one year. A longer timeout could overflow when it is added to the clock.
const TIME_MS_MAX: u64 = 365 * 86_400_000;

/// A port number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port(pub u16);

/// A boolean: `yes`, `no` or a synonym.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct YesNo(pub bool);

/// A length of time, in whole milliseconds: `300ms`, `1.5s`, `2m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time(pub Duration);

/// A number of bytes: `1024`, `64mb`, `2Gi`. All units are powers of 1024.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(pub u64);

/// Like [`Size`], but `k`, `m`, `g` and `t` alone are powers of 1000, so that `--maxmemory 1g` is
/// `CONFIG SET maxmemory 1g`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory(pub u64);

impl FromStr for Port {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains("://") {
            return Err(
                "this looks like a variable that Kubernetes makes for a service of the same name: set \
                 enableServiceLinks: false in the pod, or call the service something else"
                    .into(),
            );
        }
        text.trim().parse().map(Port).map_err(|_| "a port is a number from 0 (any free one) to 65535".into())
    }
}

impl FromStr for YesNo {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "yes" | "true" | "on" | "1" => Ok(YesNo(true)),
            "no" | "false" | "off" | "0" => Ok(YesNo(false)),
            _ => Err("say yes or no".into()),
        }
    }
}

impl FromStr for Time {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim() == "0" {
            return Ok(Time(Duration::ZERO));
        }
        let unit_ms = |unit: &str| match unit {
            "ms" | "msec" => Some(1),
            "s" | "sec" | "second" | "seconds" => Some(1_000),
            "m" | "min" | "minute" | "minutes" => Some(60_000),
            "h" | "hour" | "hours" => Some(3_600_000),
            "d" | "day" | "days" => Some(86_400_000),
            _ => None,
        };
        match quantity(text, unit_ms) {
            Some(Quantity { whole: ms @ ..=TIME_MS_MAX, is_exact: true }) => {
                Ok(Time(Duration::from_millis(ms)))
            }
            Some(_) => Err("a time is a whole number of milliseconds, and at most a year".into()),
            None => Err("say how long with a unit: 300ms, 5s, 1.5s, 2m".into()),
        }
    }
}

impl FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        bytes(text, 1024).map(Size)
    }
}

impl FromStr for Memory {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        bytes(text, 1000).map(Memory)
    }
}

/// Parses a number of bytes. `letter_base` is the base of one-letter units: 1000 or 1024.
fn bytes(text: &str, letter_base: u64) -> Result<u64, String> {
    let unit_bytes = |unit: &str| {
        if matches!(unit, "" | "b") {
            return Some(1);
        }
        let (prefix, rest) = unit.split_at_checked(1)?;
        let power = "kmgt".find(prefix)? as u32 + 1;
        match rest {
            "" => Some(letter_base.pow(power)),
            "b" | "i" | "ib" => Some(1024u64.pow(power)),
            _ => None,
        }
    };
    // `1.5` and `1.000` have lost their unit, or mean a thousand.
    let lacks_unit = text.contains('.') && !text.contains(|letter| "kmgtKMGT".contains(letter));
    let found = quantity(text, unit_bytes).filter(|found| !lacks_unit && (found.is_exact || found.whole > 0));
    found.map(|found| found.whole).ok_or_else(|| "say how many bytes: 1048576, 64mb, 1.5gb, 2Gi".into())
}

/// A number times its unit, rounded down.
struct Quantity {
    whole: u64,
    is_exact: bool,
}

/// Reads a decimal number and a unit, which `unit` gets in lower case.
fn quantity(text: &str, unit: impl Fn(&str) -> Option<u64>) -> Option<Quantity> {
    let text = text.trim();
    let end = text.find(|character: char| !character.is_ascii_digit() && character != '.');
    let (number, name) = text.split_at(end.unwrap_or(text.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.len() > FRACTION_DIGITS_MAX {
        return None;
    }
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scaled = digits.checked_mul(unit(&name.trim().to_ascii_lowercase())?.into())?;
    let divisor = 10u128.pow(fraction.len() as u32);
    Some(Quantity { whole: (scaled / divisor).try_into().ok()?, is_exact: scaled.is_multiple_of(divisor) })
}

/// Parses a non-negative integer.
pub(super) fn number<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let number: u64 = text.trim().parse().map_err(|_| "say a whole number, in digits only")?;
    number.try_into().map_err(|_| "this number is too large")
}

/// The items of a list, which may be repeated, and separated by commas or white space.
pub(super) fn items(lists: &[String]) -> impl Iterator<Item = &str> {
    let is_separator = |character: char| character == ',' || character.is_whitespace();
    lists.iter().flat_map(move |list| list.split(is_separator)).filter(|item| !item.is_empty())
}
