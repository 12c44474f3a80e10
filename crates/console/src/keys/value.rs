//! Shows and edits one byte string. A large string is shown a part at a time, and a part is never editable.

use super::address::Address;
use super::table::page_link;
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::session::{Reply, Session, command};
use crate::text;
use maud::{Markup, html};

/// The size of one part of a large value.
const PART_BYTES: usize = 32 << 10;
/// The largest value that can be edited. Escaped and percent-encoded, it still fits a request.
pub(super) const EDIT_BYTES_MAX: usize = 1 << 20;
/// How far a UTF-8 sequence may reach into the next part.
const OVERLAP_BYTES: usize = 3;

/// A value, or a part of it.
pub(super) struct Value {
    /// The bytes from `offset` on. A part includes `OVERLAP_BYTES` of the next part.
    bytes: Vec<u8>,
    offset: usize,
    total: usize,
    is_whole: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Text,
    Json,
    Escaped,
    Hex,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::Escaped => "escaped",
            Self::Hex => "hex",
        }
    }

    fn title(self, language: Language) -> &'static str {
        match self {
            Self::Text => language.pick("Text", "文本"),
            Self::Json => "JSON",
            Self::Escaped => language.pick("Escaped", "转义"),
            Self::Hex => language.pick("Hex", "十六进制"),
        }
    }
}

impl Value {
    /// Reads the part of a string key that `address` names.
    pub(super) async fn read(
        session: &mut Session<'_>,
        key: &[u8],
        length: Option<u64>,
        address: &Address,
    ) -> Result<Self, Error> {
        let Some(total) = length.map(|length| length as usize).filter(|total| !loads_whole(*total, address))
        else {
            return Ok(Self::of(session.call(command!["GET", key]).await?.bytes(), address));
        };
        let offset = address.offset.min(total - 1);
        let last = offset + PART_BYTES + OVERLAP_BYTES - 1;
        let part = session.call(command!["GETRANGE", key, offset.to_string(), last.to_string()]).await?;
        Ok(Self { bytes: part.bytes().into(), offset, total, is_whole: false })
    }

    /// The part of `bytes` that `address` names.
    pub(super) fn of(bytes: &[u8], address: &Address) -> Self {
        let total = bytes.len();
        if loads_whole(total, address) {
            return Self { bytes: bytes.into(), offset: 0, total, is_whole: true };
        }
        let offset = address.offset.min(total - 1);
        let end = total.min(offset + PART_BYTES + OVERLAP_BYTES);
        Self { bytes: bytes[offset..end].into(), offset, total, is_whole: false }
    }

    /// The digest of the bytes that were read. It can equal the stored value's digest only if the value is
    /// whole.
    pub(super) fn digest(&self) -> String {
        text::digest(&self.bytes)
    }

    /// Whether [`Self::render`] makes the form fields `value` and `escapes`.
    pub(super) fn has_editor(&self, address: &Address) -> bool {
        self.is_whole && matches!(self.formats(address).1, Format::Text | Format::Escaped)
    }

    /// The value under its `title`, with the choice of formats and the pager.
    pub(super) fn render(
        &self,
        language: Language,
        title: Markup,
        address: &Address,
        is_writable: bool,
    ) -> Markup {
        let (formats, current) = self.formats(address);
        let bytes = self.characters();
        let content = match current {
            Format::Text => String::from_utf8_lossy(bytes).into_owned(),
            Format::Json => text::indent_json(&String::from_utf8_lossy(bytes)),
            Format::Escaped => text::escaped_lines(bytes),
            Format::Hex => text::hex_dump(&self.bytes[..self.bytes.len().min(PART_BYTES)], self.offset),
        };
        let link = |format: Format| {
            let whole = address.whole && format != Format::Hex;
            Address { format: format.name().into(), whole, ..address.clone() }.href()
        };
        let editable = if formats[0] == Format::Text { Format::Text } else { Format::Escaped };
        html! {
            div.toolbar {
                h3 #value-title { (title) }
                @if text::is_binary(bytes) { span.badge.neutral { (language.pick("Binary", "二进制")) } }
                nav.segments aria-label=(language.pick("Format", "格式")) {
                    @for format in formats {
                        a id={ "format-" (format.name()) } href=(link(format)) aria-current=[(format == current).then_some("true")] {
                            (format.title(language))
                        }
                    }
                }
            }
            // The HTML parser drops one line feed at the start of a `textarea` or a `pre`, so each gets an
            // extra one.
            @if is_writable && self.has_editor(address) {
                textarea.mono.value name="value" aria-labelledby="value-title" spellcheck="false" autocomplete="off" {
                    "\n" (content)
                }
                @if current == Format::Escaped {
                    input type="hidden" name="escapes" value="on";
                    p.hint { (language.pick(r"\xHH is any byte, \r a carriage return, and \\ a backslash.", r"\xHH 表示任意字节，\r 表示回车，\\ 表示反斜杠。")) }
                }
            } @else {
                pre.value.hex[current == Format::Hex] tabindex="0" role="region" aria-labelledby="value-title" { "\n" (content) }
                @if !self.is_whole {
                    (self.pager(language, address, is_writable))
                } @else if is_writable {
                    div { a.button href=(link(editable)) { (language.pick("Edit", "编辑")) } }
                }
            }
        }
    }

    /// The formats that can show these bytes, and the format to use.
    fn formats(&self, address: &Address) -> (Vec<Format>, Format) {
        let plain = text::plain(self.characters());
        let formats = [
            plain.map(|_| Format::Text),
            plain.filter(|text| self.is_whole && text::is_json(text)).map(|_| Format::Json),
            Some(Format::Escaped),
            Some(Format::Hex),
        ];
        let formats: Vec<_> = formats.into_iter().flatten().collect();
        let suits =
            if !address.whole && text::is_binary(self.characters()) { Format::Hex } else { formats[0] };
        let chosen = formats.iter().copied().find(|format| format.name() == address.format);
        (formats, chosen.unwrap_or(suits))
    }

    /// The bytes to show as text. A character that spans two parts belongs to the first.
    fn characters(&self) -> &[u8] {
        if self.is_whole {
            return &self.bytes;
        }
        let start = if self.offset == 0 { 0 } else { text::boundary(&self.bytes, 0) };
        &self.bytes[start..text::boundary(&self.bytes, PART_BYTES)]
    }

    fn pager(&self, language: Language, address: &Address, is_writable: bool) -> Markup {
        let end = self.total.min(self.offset + PART_BYTES);
        let [first, last, total] =
            [self.offset, end - 1, self.total].map(|number| format::count(number as u64));
        let part = |exists: bool, offset| exists.then(|| Address { offset, ..address.clone() });
        let (has_previous, has_next) = (self.offset > 0, end < self.total);
        let limit = format::bytes(EDIT_BYTES_MAX as u64);
        html! {
            nav.pager aria-label=(language.pick("Parts", "分段")) {
                span { (tr!(language, "Bytes {first}–{last} of {total}", "字节 {first}–{last}，共 {total}")) }
                (page_link("first", language.pick("First", "开头"), part(has_previous, 0)))
                (page_link("previous", language.pick("Previous", "上一段"), part(has_previous, self.offset.saturating_sub(PART_BYTES))))
                (page_link("next", language.pick("Next", "下一段"), part(has_next, end)))
                (page_link("last", language.pick("Last", "末尾"), part(has_next, (self.total - 1) / PART_BYTES * PART_BYTES)))
            }
            @if is_writable && self.total <= EDIT_BYTES_MAX {
                @let whole = Address { whole: true, offset: 0, format: String::new(), ..address.clone() };
                div { a.button href=(whole.href()) { (language.pick("Edit the whole value", "编辑完整的值")) } }
            } @else if is_writable {
                p.hint { (tr!(language, "A value above {limit} can't be edited here.", "超过 {limit} 的值不能在这里编辑。")) }
            }
        }
    }
}

fn loads_whole(total: usize, address: &Address) -> bool {
    total <= PART_BYTES || (address.whole && total <= EDIT_BYTES_MAX && address.format != Format::Hex.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_split_no_character_and_have_no_editor() {
        let text = "四海".repeat(PART_BYTES / 2);
        let mut joined = String::new();
        for offset in (0..text.len()).step_by(PART_BYTES) {
            let address = Address { offset, ..Address::default() };
            let part = Value::of(text.as_bytes(), &address);
            assert!(!part.has_editor(&address));
            joined.push_str(str::from_utf8(part.characters()).unwrap());
        }
        assert_eq!(joined, text);
    }
}
