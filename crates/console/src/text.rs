//! Conversions between bytes and text. Browsers rewrite CR, NUL and invalid UTF-8 in forms, so such bytes
//! travel as the escapes of `format::escaped`.

use crate::error::Error;
use crate::format;
use crate::language::Language;
use maud::{Markup, html};
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The longest name that goes into a URL. Escaped and percent-encoded it may be six times as long, and a URL
/// has at most 64 KiB.
pub(crate) const NAME_BYTES_MAX: usize = 4 << 10;
/// How much of a name or a value a row shows.
const PREVIEW_BYTES: usize = 200;
/// Deeper JSON isn't indented further, which bounds its growth.
const INDENT_DEPTH_MAX: usize = 16;

/// The inverse of `format::escaped`, or `None` if an escape is invalid.
pub(crate) fn unescape(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(&first) = rest.first() {
        let (byte, length) = if first == b'\\' { escape_at(rest)? } else { (first, 1) };
        bytes.push(byte);
        rest = &rest[length..];
    }
    Some(bytes)
}

/// Like [`unescape`], for the user's input.
pub(crate) fn parse(language: Language, text: &str) -> Result<Vec<u8>, Error> {
    unescape(text).ok_or_else(|| {
        Error::Input(tr!(
            language,
            r"A backslash must start one of the escapes \\, \n, \r, \t or \xHH. Write \\ for a backslash.",
            r"反斜杠后只能是 \\、\n、\r、\t 或 \xHH 这几种转义。反斜杠本身请写成 \\。"
        ))
    })
}

/// The byte that the escape at the start of `text` stands for, and the escape's length.
fn escape_at(text: &[u8]) -> Option<(u8, usize)> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    match *text {
        [b'\\', b'\\', ..] => Some((b'\\', 2)),
        [b'\\', b'n', ..] => Some((b'\n', 2)),
        [b'\\', b'r', ..] => Some((b'\r', 2)),
        [b'\\', b't', ..] => Some((b'\t', 2)),
        [b'\\', b'x', high, low, ..] => Some((digit(high)? << 4 | digit(low)?, 4)),
        _ => None,
    }
}

/// Converts the user's pattern into a pattern for MATCH. An escape such as `
/// ` matches its byte literally. The glob's own escapes, such as `\*`, are kept.
pub(crate) fn glob(pattern: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), pattern.as_bytes());
    while let Some(&first) = rest.first() {
        let escape = escape_at(rest);
        bytes.push(first);
        bytes.extend(escape.map(|(byte, _)| byte));
        rest = &rest[escape.map_or(1, |(_, length)| length)..];
    }
    if bytes.is_empty() { b"*".into() } else { bytes }
}

/// The bytes as text, if a textarea shows them faithfully and returns them unchanged.
pub(crate) fn plain(bytes: &[u8]) -> Option<&str> {
    let is_hidden = |character| format::is_invisible(character) && !matches!(character, '\n' | '\t');
    str::from_utf8(bytes).ok().filter(|text| !text.contains(is_hidden))
}

pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    bytes.contains(&0) || str::from_utf8(bytes).is_err()
}

/// Like `format::escaped`, but line feeds stay.
pub(crate) fn escaped_lines(bytes: &[u8]) -> String {
    bytes.split(|byte| *byte == b'\n').map(format::escaped).collect::<Vec<_>>().join("\n")
}

/// The first offset from `offset` on that isn't inside a UTF-8 sequence.
pub(crate) fn boundary(bytes: &[u8], offset: usize) -> usize {
    let offset = offset.min(bytes.len());
    offset + bytes[offset..].iter().take(3).take_while(|byte| *byte & 0xc0 == 0x80).count()
}

/// The start of a name or a value, on one line.
pub(crate) fn preview(language: Language, bytes: &[u8]) -> Markup {
    let end = boundary(bytes, PREVIEW_BYTES);
    html! {
        @if bytes.is_empty() { i.muted { (language.pick("(empty)", "（空）")) } }
        (format::escaped(&bytes[..end]))
        @if end < bytes.len() { "…" }
    }
}

/// Lines of an offset, 16 bytes in hexadecimal, and their ASCII.
pub(crate) fn hex_dump(bytes: &[u8], offset: usize) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(16).enumerate() {
        _ = write!(dump, "{:08x} ", offset + index * 16);
        for column in 0..16 {
            dump.push_str(if column % 8 == 0 { " " } else { "" });
            match line.get(column) {
                Some(byte) => _ = write!(dump, "{byte:02x} "),
                None => dump.push_str("   "),
            }
        }
        dump.push(' ');
        dump.extend(line.iter().map(|&byte| if matches!(byte, b' '..=b'~') { byte.into() } else { '.' }));
        dump.push('\n');
    }
    dump
}

/// Whether the text is a JSON object or array.
pub(crate) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Indents valid JSON. Only white space changes: parsing it would round numbers and reorder keys.
pub(crate) fn indent_json(json: &str) -> String {
    let mut text = String::new();
    let (mut depth, mut is_in_string, mut is_escaped, mut previous) = (0_usize, false, false, ' ');
    for character in json.chars() {
        if is_in_string {
            is_in_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
        } else if character.is_whitespace() {
            continue;
        } else {
            let (has_opened, closes) = (matches!(previous, '{' | '['), matches!(character, '}' | ']'));
            depth = (depth + usize::from(has_opened)).saturating_sub(closes.into());
            if has_opened != closes || previous == ',' {
                _ = write!(text, "\n{:1$}", "", 2 * depth.min(INDENT_DEPTH_MAX));
            } else if previous == ':' {
                text.push(' ');
            }
            (is_in_string, previous) = (character == '"', character);
        }
        text.push(character);
    }
    text
}

/// A short fingerprint, to notice changes and to name long things.
pub(crate) fn digest(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// A random text, which differs in each call.
pub(crate) fn nonce() -> String {
    format!("{:016x}", std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_round_trip_and_invalid_ones_are_refused() {
        let bytes: Vec<u8> = (0..=255).chain(*b"\r\n\\n\\x41").chain("四\u{202e}".bytes()).collect();
        assert_eq!(unescape(&format::escaped(&bytes)).as_ref(), Some(&bytes));
        assert_eq!(unescape(&escaped_lines(&bytes)), Some(bytes));
        for invalid in ["\\", r"\q", r"\x4", r"\x+4", r"\x四"] {
            assert_eq!(unescape(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn escapes_in_a_pattern_are_literal() {
        assert_eq!(glob(r"a\x2a\*\\n\n*"), b"a\\*\\*\\\\n\\\n*");
        assert_eq!(glob(""), b"*");
    }

    #[test]
    fn only_text_that_a_form_preserves_is_plain() {
        assert!(plain("\n四海\t\\".as_bytes()).is_some());
        assert_eq!([plain(b"a\r\n"), plain(b"\0"), plain(b"\xff")], [None; 3]);
    }

    #[test]
    fn indenting_changes_only_white_space() {
        let indented = indent_json(r#"{"z":1.10, "a":[[],{"s":"\\\", {:"}]}"#);
        let expected =
            "{\n  \"z\": 1.10,\n  \"a\": [\n    [],\n    {\n      \"s\": \"\\\\\\\", {:\"\n    }\n  ]\n}";
        assert_eq!(indented, expected);
    }
}
