//! Times as operators read and write them: a date with a zone, a Unix time, or a distance from now.

use super::span::Span;
use base::UnixMillis;
use chrono::DateTime;
use client::human::{self, DateStyle};
use std::str::FromStr;
use std::time::Duration;

/// The value of `--at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// An absolute time.
    At(UnixMillis),
    /// A time that lies this long before now.
    Ago(Duration),
}

impl Moment {
    /// Converts the moment to an absolute time.
    pub fn resolve(self, now: UnixMillis) -> UnixMillis {
        match self {
            Self::At(time) => time,
            Self::Ago(ago) => UnixMillis(now.0.saturating_sub(ago.as_millis() as u64)),
        }
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Some(ago) = text.strip_prefix('-').or_else(|| text.strip_suffix("ago")) {
            // `Span` refuses a capital M, which might mean months. Here M means minutes: the restore prints
            // the moment, so a mistake is visible.
            return ago.to_lowercase().parse().map(|Span(ms)| Self::Ago(Duration::from_millis(ms)));
        }
        let time = parse_unix(text).or_else(|| parse_date(text)).ok_or(
            "give a time with a zone, as in 2027-01-31T09:30Z, '2027-01-31 17:30:00 +0800' or '2027-01-31 09:30:00 UTC'; \
             a Unix time in seconds or milliseconds; or one before now, as in -1h30m",
        )?;
        Ok(Self::At(UnixMillis(time.max(0) as u64)))
    }
}

/// Parses a Unix time in seconds (10 digits) or milliseconds (13 digits), and returns milliseconds. Other
/// lengths are refused, because they may be dates without separators.
fn parse_unix(text: &str) -> Option<i64> {
    let text = text.trim_start_matches('@');
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = [whole, fraction].iter().all(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    match whole.len() {
        10 if is_digits => format!("{whole}{fraction:0<3.3}").parse().ok(),
        13 if is_digits => whole.parse().ok(),
        _ => None,
    }
}

/// Parses a date, a time of day with or without seconds, and a zone. Returns Unix milliseconds.
fn parse_date(text: &str) -> Option<i64> {
    let text = text.to_uppercase();
    let (date, rest) = text.split_once(['T', ' '])?;
    let rest = rest.trim_start();
    let (time, zone) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit() && !":.,".contains(it))?);
    let offset = ["UTC", "GMT", "Z"]
        .iter()
        .fold(zone.trim(), |zone, name| zone.trim_start_matches(name).trim_end_matches(name));
    let offset = match offset.trim() {
        "" => "+00:00".to_string(),
        hours if hours.len() == 3 => format!("{hours}:00"),
        offset => offset.to_string(),
    };
    let seconds = if time.matches(':').count() == 1 { ":00" } else { "" };
    let text = format!("{date} {}{seconds} {offset}", time.replace(',', "."));
    DateTime::parse_from_str(&text, "%F %T%.f %z").ok().map(|time| time.timestamp_millis())
}

/// A time in RFC 3339, in UTC.
pub fn format(time: UnixMillis) -> String {
    human::date(time, DateStyle::Rfc3339)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_need_a_zone_or_a_minus() {
        let at = UnixMillis(1_801_387_800_250);
        assert_eq!(format(at), "2027-01-31T09:30:00.250Z");
        for text in
            ["2027-01-31T09:30:00.250Z", "2027-01-31 17:30:00.25+08:00", "1801387800250", "@1801387800.25"]
        {
            assert_eq!(text.parse(), Ok(Moment::At(at)), "{text}");
        }
        let whole = UnixMillis(at.0 - 250);
        let printed = [DateStyle::Minutes, DateStyle::Seconds].map(|style| human::date(at, style));
        let typed = ["2027-01-31t09:30z", "2027-01-31T09:30:00+0000", "2027-01-31 04:30 -05", "1801387800"];
        for text in typed.into_iter().chain(printed.iter().map(String::as_str)) {
            assert_eq!(text.parse(), Ok(Moment::At(whole)), "{text}");
        }
        for (text, ms) in [("-10m", 600_000), ("-1h30m", 5_400_000), ("2 hours ago", 7_200_000)] {
            assert_eq!(text.parse::<Moment>().unwrap().resolve(at), UnixMillis(at.0 - ms));
        }
        for bad in [
            "2027-01-31T09:30:00",
            "2027-01-31 09:30 CST",
            "20270131",
            "202701310930",
            "10m",
            "-10",
            "yesterday",
        ] {
            assert!(bad.parse::<Moment>().is_err(), "{bad}");
        }
    }
}
