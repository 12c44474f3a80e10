//! Replies as text, laid out as redis-cli does.

use crate::format;
use crate::language::Language;
use maud::{Markup, html};
use resp::Frame;

/// How much of a reply is shown.
const SHOWN_BYTES_MAX: usize = 128 << 10;

/// A reply as a block of text.
pub(crate) fn render(language: Language, reply: &Frame) -> Markup {
    let mut text = text(reply);
    let is_cut = text.len() > SHOWN_BYTES_MAX;
    text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
    let limit = format::bytes(SHOWN_BYTES_MAX as u64);
    html! {
        pre .error[reply.error().is_some()] {
            (text)
            @if is_cut { "\n" em { (tr!(language, "… only the first {limit} are shown", "……仅显示前 {limit}")) } }
        }
    }
}

/// Formats a reply as lines. The text ends early once it is too long to be shown.
pub(crate) fn text(reply: &Frame) -> String {
    let mut text = String::new();
    // Reports such as INFO are meant to be read as lines.
    match reply.as_bytes().and_then(|bytes| str::from_utf8(bytes).ok()).filter(|text| text.ends_with('\n')) {
        Some(report) if report.lines().count() > 1 => {
            text = report.lines().map(|line| format::escaped(line.as_bytes())).collect::<Vec<_>>().join("\n");
        }
        _ => write(reply, 0, &mut text),
    }
    text
}

fn write(frame: &Frame, indent: usize, text: &mut String) {
    let shown = |bytes: &[u8]| format::escaped(&bytes[..bytes.len().min(SHOWN_BYTES_MAX + 1)]);
    let line = match frame {
        Frame::Simple(bytes) => shown(bytes),
        Frame::Error(bytes) => format!("(error) {}", shown(bytes)),
        Frame::Integer(number) => format!("(integer) {number}"),
        Frame::Double(number) => format!("(double) {number}"),
        Frame::BigNumber(digits) => format!("(big number) {}", shown(digits)),
        Frame::Bool(truth) => format!("({truth})"),
        Frame::Bulk(bytes) | Frame::Verbatim { text: bytes, .. } => {
            format!("\"{}\"", shown(bytes).replace('"', "\\\""))
        }
        Frame::Null | Frame::NullArray => "(nil)".into(),
        Frame::Array(items) | Frame::Set(items) | Frame::Push(items) => {
            return write_items(items.iter().map(|item| (None, item)), indent, text);
        }
        Frame::Map(pairs) => {
            return write_items(pairs.iter().map(|(key, value)| (Some(key), value)), indent, text);
        }
    };
    text.push_str(&line);
}

fn write_items<'a>(
    items: impl ExactSizeIterator<Item = (Option<&'a Frame>, &'a Frame)>,
    indent: usize,
    text: &mut String,
) {
    if items.len() == 0 {
        text.push_str("(empty)");
    }
    let width = items.len().to_string().len();
    for (number, (key, value)) in (1..).zip(items) {
        if text.len() > SHOWN_BYTES_MAX {
            return;
        }
        if number > 1 {
            text.push_str(&format!("\n{:indent$}", ""));
        }
        text.push_str(&format!("{number:>width$}{} ", if key.is_some() { '#' } else { ')' }));
        if let Some(key) = key {
            write(key, indent + width + 2, text);
            text.push_str(" => ");
        }
        write(value, indent + width + 2, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_replies_are_numbered_and_indented() {
        let inner = Frame::Array(vec![Frame::Bulk(b"a\"\xff".into()), Frame::Null]);
        let reply = Frame::Array(vec![Frame::Integer(1), inner, Frame::Array(Vec::new())]);
        assert_eq!(text(&reply), "1) (integer) 1\n2) 1) \"a\\\"\\xff\"\n   2) (nil)\n3) (empty)");
    }

    #[test]
    fn a_long_reply_is_cut() {
        let page = render(Language::English, &Frame::Array(vec![Frame::Bulk(vec![b'x'; 1000]); 10_000])).0;
        assert!(page.len() < 2 * SHOWN_BYTES_MAX && page.contains("only the first 128 KiB"));
    }
}
