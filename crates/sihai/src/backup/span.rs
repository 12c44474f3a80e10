//! Lengths of time for backups, which reach from seconds to years: `90m`, `1h30m`, `2w`, `1.5y`.

use client::human::agreeing;
use status::backup::BackupSettings;
use std::fmt;
use std::str::FromStr;

const DAY_MS: u64 = 86_400_000;
/// The units from the longest: their length, the short name, the word, and other names.
const UNITS: [(u64, &str, &str, &str); 7] = [
    (365 * DAY_MS, "y", "year", "yr"),
    (7 * DAY_MS, "w", "week", "wk"),
    (DAY_MS, "d", "day", "d"),
    (3_600_000, "h", "hour", "hr"),
    (60_000, "m", "minute", "min"),
    (1000, "s", "second", "sec"),
    (1, "ms", "millisecond", "msec"),
];
const SPAN_MS_MAX: u64 = 1000 * 365 * DAY_MS;

/// A length of time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub u64);

/// How long backups are kept; `None` is forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep(pub Option<Span>);

impl Span {
    /// Formats the span as the value of a flag, such as `6h`.
    pub(super) fn short(self) -> String {
        let (count, (_, short, ..)) = self.in_unit();
        format!("{count}{short}")
    }

    /// The span as a count of the longest unit that divides it, and that unit. Weeks are shown as days.
    fn in_unit(self) -> (u64, (u64, &'static str, &'static str, &'static str)) {
        let fits = |(ms, short, ..): &(u64, &str, &str, &str)| {
            *short != "w" && *ms <= self.0 && self.0.is_multiple_of(*ms)
        };
        let unit = UNITS.into_iter().find(fits).unwrap_or(UNITS[5]);
        (self.0 / unit.0, unit)
    }
}

impl Keep {
    /// The retention in milliseconds, as `BackupPlan` stores it.
    pub(super) fn millis(self) -> u64 {
        self.0.map_or(BackupSettings::FOREVER_MS, |span| span.0)
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || "say how long with a unit: 90s, 45m, 1h30m, 30d, 2w or 1y".to_string();
        let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
        let (mut rest, mut total) = (text.trim(), 0.0);
        if rest == "0" {
            return Ok(Self(0));
        }
        loop {
            let (number, after) = rest.split_at(rest.find(|it| !is_numeric(it)).ok_or_else(invalid)?);
            let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
            if unit.trim() == "M" || unit.trim().to_lowercase().starts_with("mo") {
                return Err(
                    "months have no unit, and m is minutes: say days, weeks or years, as in 180d, 26w or 1y"
                        .into(),
                );
            }
            let unit = unit.trim().to_lowercase();
            let singular = unit.strip_suffix('s').filter(|_| unit.len() > 2).unwrap_or(&unit);
            let is_named =
                |(_, short, word, other): &(u64, &str, &str, &str)| [*short, word, other].contains(&singular);
            let (unit_ms, ..) = UNITS.into_iter().find(is_named).ok_or_else(invalid)?;
            total += number.parse::<f64>().map_err(|_| invalid())? * unit_ms as f64;
            rest = after;
            if rest.is_empty() {
                let total = Some(total.round() as u64).filter(|total| *total <= SPAN_MS_MAX);
                return total.map(Self).ok_or_else(|| "that is more than 1,000 years".into());
            }
        }
    }
}

impl FromStr for Keep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self(if text.trim().eq_ignore_ascii_case("forever") { None } else { Some(text.parse()?) }))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, (_, _, word, _)) = self.in_unit();
        write!(f, "{count} {word}{}", agreeing(count, "", "s"))
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(span) => write!(f, "for {span}"),
            None => f.write_str("forever"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_reach_years_and_a_month_is_never_a_minute() {
        for (text, shown) in [
            ("1ms", "1 millisecond"),
            ("6m", "6 minutes"),
            ("1h30m", "90 minutes"),
            (" 1.5 Hours ", "90 minutes"),
            ("2W", "14 days"),
            ("400d", "400 days"),
            ("7 years", "7 years"),
            ("0", "0 seconds"),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!((span.to_string().as_str(), span.short().parse()), (shown, Ok(span)));
        }
        for bad in ["6M", "1y6M", "6mo", "6 months", "6", "1h30", "h", "", "-1h", "1e9d", "9999y", "1..5h"] {
            assert!(bad.parse::<Span>().is_err(), "{bad}");
        }
    }
}
