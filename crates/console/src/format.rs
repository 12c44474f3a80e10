//! Numbers, times and byte strings as people read them.

use crate::language::Language;
use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::Write;

pub(crate) use base::text::{grouped as count, plural};

/// Formats a number briefly: `0.4`, `12`, `3.4k`, `1.2M`.
pub(crate) fn compact(number: f64) -> String {
    scaled(number, 1000.0, &["", "k", "M", "G"])
}

/// Formats a size: `512 B`, `1.5 MiB`.
pub(crate) fn bytes(bytes: u64) -> String {
    scaled(bytes as f64, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB"])
}

/// Formats a time in microseconds: `120 µs`, `1.5 ms`.
pub(crate) fn micros(micros: u64) -> String {
    scaled(micros as f64, 1000.0, &[" µs", " ms", " s"])
}

fn scaled(mut number: f64, step: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while number.round() >= step && unit + 1 < units.len() {
        number /= step;
        unit += 1;
    }
    let digits = format!("{number:.*}", usize::from(number < 10.0));
    format!("{}{}", digits.trim_end_matches(".0"), units[unit])
}

/// Formats a time in milliseconds: `5 s`, `3 min`, `2 h`, `4 d`.
pub(crate) fn duration(language: Language, millis: u64) -> String {
    match millis / 1000 {
        0 => tr!(language, "{millis} ms", "{millis} 毫秒"),
        seconds @ ..120 => tr!(language, "{seconds} s", "{seconds} 秒"),
        seconds @ ..7200 => format!("{} {}", seconds / 60, language.pick("min", "分钟")),
        seconds @ ..172_800 => format!("{} {}", seconds / 3600, language.pick("h", "小时")),
        seconds => format!("{} {}", seconds / 86_400, language.pick("d", "天")),
    }
}

/// A time of day. The browser rewrites it in its own time zone.
pub(crate) fn clock(unix_ms: u64) -> Markup {
    let seconds = unix_ms / 1000;
    let text = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    html! { time data-ms=(unix_ms) { (text) } }
}

/// A group's name; 0 is the meta group.
pub(crate) fn group(language: Language, group: u32) -> String {
    match group {
        0 => tr!(language, "Meta group", "元数据组"),
        _ => tr!(language, "Shard {group}", "分片 {group}"),
    }
}

/// Joins the items of a list.
pub(crate) fn list(language: Language, items: impl IntoIterator<Item = String>) -> String {
    let mut items: Vec<String> = items.into_iter().collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() {
        return last;
    }
    items.join(language.pick(", ", "、")) + language.pick(" and ", "、") + &last
}

/// Bytes as one line of text. Backslashes, control characters and invalid UTF-8 are escaped as redis-cli
/// does, so different bytes never look the same.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    let hex =
        |text: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(text, "\\x{byte:02x}"));
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\r' => text.push_str("\\r"),
                '\t' => text.push_str("\\t"),
                _ if is_invisible(character) => hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => text.push(character),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text
}

/// Whether a character is a control character or a byte order mark, or reorders the text around it.
pub(crate) fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// A user's text with its invisible characters escaped.
pub(crate) fn visible(text: &str) -> String {
    let show = |character: char| match is_invisible(character) {
        true => escaped(character.to_string().as_bytes()),
        false => character.to_string(),
    };
    text.chars().map(show).collect()
}

/// `path` with a query of percent-encoded parameters.
pub(crate) fn url(path: &str, parameters: impl IntoIterator<Item = (&'static str, String)>) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b'*');
    let mut url = path.to_string();
    for (index, (name, value)) in parameters.into_iter().enumerate() {
        _ = write!(
            url,
            "{}{name}={}",
            if index == 0 { '?' } else { '&' },
            utf8_percent_encode(&value, ESCAPED)
        );
    }
    url
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_what_a_reader_needs() {
        assert_eq!([count(0), count(999), count(1_234_567)], ["0", "999", "1,234,567"]);
        assert_eq!(
            [compact(0.0), compact(0.44), compact(999.7), compact(12_345.0)],
            ["0", "0.4", "1k", "12k"]
        );
        assert_eq!([bytes(1023), bytes(3 << 19), micros(1500)], ["1023 B", "1.5 MiB", "1.5 ms"]);
    }

    #[test]
    fn text_stays_and_other_bytes_are_escaped() {
        assert_eq!(escaped("四海 <b>".as_bytes()), "四海 <b>");
        assert_eq!(escaped(b"a\\x\n\0\xff\xe2\x80\xae"), r"a\\x\n\x00\xff\xe2\x80\xae");
    }
}
