//! Times as operators read and write them: RFC 3339, or a distance from now.

use base::UnixMillis;
use chrono::DateTime;
use client::human::{self, DateStyle};
use server::config::Time;
use std::str::FromStr;
use std::time::Duration;

/// The value of `--at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// This time.
    At(UnixMillis),
    /// This long ago.
    Ago(Duration),
}

impl Moment {
    /// Its time.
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
        if let Some(ago) = text.strip_prefix('-') {
            return ago.parse().map(|Time(ago)| Self::Ago(ago));
        }
        let time = DateTime::parse_from_rfc3339(text).map_err(|_| {
            "give a time with seconds and a zone, as in 2027-01-31T09:30:00Z or 2027-01-31T17:30:00+08:00, or one \
             before now, as in -10m"
        })?;
        Ok(Self::At(UnixMillis(time.timestamp_millis().max(0) as u64)))
    }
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
        for text in ["2027-01-31T09:30:00.250Z", "2027-01-31 17:30:00.25+08:00"] {
            assert_eq!(text.parse(), Ok(Moment::At(at)));
        }
        assert_eq!("-10m".parse::<Moment>().unwrap().resolve(at), UnixMillis(at.0 - 600_000));
        for bad in ["2027-01-31T09:30:00", "10m", "-10", "yesterday"] {
            assert!(bad.parse::<Moment>().is_err(), "{bad}");
        }
    }
}
