//! Human-readable sizes, times, names and tables.

use base::UnixMillis;
use chrono::DateTime;
use std::borrow::Cow;
use std::time::Duration;

pub use base::text::{agreeing, grouped, plural};

/// A number of keys: `1 key`, `1,000 keys`.
pub fn keys(count: u64) -> String {
    plural(count, "key")
}

/// A size in binary units: `1.5 KiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut scaled = count as f64;
    let mut unit = 0;
    while scaled >= 1024.0 && unit + 1 < UNITS.len() {
        scaled /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{scaled:.1} {}", UNITS[unit]) }
}

/// A duration, rounded down: `12 ms`, `1.5 s`, `7 s`, `5 min`, `3 days`.
pub fn duration(time: Duration) -> String {
    let tenths = time.subsec_millis() / 100;
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        s @ 1..10 if tenths > 0 => format!("{s}.{tenths} s"),
        s @ 1..120 => format!("{s} s"),
        s @ 120..7200 => format!("{} min", s / 60),
        s @ 7200..172_800 => format!("{} h", s / 3600),
        s => format!("{} days", s / 86_400),
    }
}

/// How [`date`] writes a time.
#[derive(Clone, Copy, Debug)]
pub enum DateStyle {
    /// `2030-01-31 12:00 UTC`.
    Minutes,
    /// `2030-01-31 12:00:00 UTC`.
    Seconds,
    /// `2030-01-31T12:00:00.000Z`, which command-line flags accept too.
    Rfc3339,
}

/// A time in UTC. A time beyond the calendar's range is shown as its number of milliseconds.
pub fn date(time: UnixMillis, style: DateStyle) -> String {
    let pattern = match style {
        DateStyle::Minutes => "%F %R UTC",
        DateStyle::Seconds => "%F %T UTC",
        DateStyle::Rfc3339 => "%FT%T%.3fZ",
    };
    let utc = i64::try_from(time.0).ok().and_then(DateTime::from_timestamp_millis);
    utc.map_or_else(|| time.0.to_string(), |utc| utc.format(pattern).to_string())
}

/// Rows in aligned columns, under their headings. Cells are made [`printable`].
pub fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut lines = vec![head.map(str::to_string)];
    lines.extend(rows.map(|row| row.map(|cell| printable(&cell).into_owned())));
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let mut text = String::new();
    for line in &lines {
        let cells = line.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

/// A progress bar with `width` cells: `[###.......]`.
pub fn bar(done: u64, total: u64, width: usize) -> String {
    let filled = u128::from(done.min(total)) * width as u128 / u128::from(total.max(1));
    format!("[{:.<width$}]", "#".repeat(filled as usize))
}

/// Bytes as escaped text in quotes, truncated if long.
pub fn quoted(key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 200;
    let shown = &key[..key.len().min(SHOWN_BYTES_MAX)];
    let more = if key.len() > shown.len() { "…" } else { "" };
    format!("\"{}{more}\"", shown.escape_ascii())
}

/// Escapes the characters that could end a line, control a terminal or reverse the reading order.
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_unsafe = |character: char| {
        character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unsafe(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_letters_are_not() {
        assert_eq!(printable("四海 é \"a\""), "四海 é \"a\"");
        assert_eq!(printable("a\r\n\x1b[2J\u{9b}\u{202e}"), r"a\r\n\u{1b}[2J\u{9b}\u{202e}");
    }

    #[test]
    fn dates_are_in_utc() {
        let styles = [DateStyle::Minutes, DateStyle::Seconds, DateStyle::Rfc3339];
        assert_eq!(
            styles.map(|style| date(UnixMillis(1_801_387_805_250), style)),
            ["2027-01-31 09:30 UTC", "2027-01-31 09:30:05 UTC", "2027-01-31T09:30:05.250Z"]
        );
    }

    #[test]
    fn numbers_are_formatted_readably() {
        assert_eq!([1, 2].map(keys), ["1 key", "2 keys"]);
        assert_eq!(bytes(1536), "1.5 KiB");
        let durations =
            [12, 1_500, 7_000, 10_500, 300_000, 7_200_000, 260_000_000].map(Duration::from_millis);
        assert_eq!(durations.map(duration), ["12 ms", "1.5 s", "7 s", "10 s", "5 min", "2 h", "3 days"]);
        assert_eq!(quoted(b"a\"\n\xff"), r#""a\"\n\xff""#);
        assert_eq!(quoted(&[b'x'; 300]).chars().count(), 203);
    }
}
