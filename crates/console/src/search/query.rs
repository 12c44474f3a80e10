//! The query form, the FT.SEARCH command that it stands for, and a page of results.

use super::{Address, PAGE};
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::session::{Command, Reply, Session, command};
use crate::text;
use maud::{Markup, html};
use resp::Frame;
use serde_json::{Map, Value};

const PAGE_RESULTS: u64 = 10;
/// The most fields shown of a result. The Keys view has the rest.
const FIELDS_MAX: usize = 16;
/// A JSON array of more numbers than this is probably a vector, and is shown as its length.
const NUMBERS_MAX: usize = 16;
const EXAMPLES: [&str; 5] = ["red shoes", "sho*", "@name:shoes", "@price:[10 100]", "@color:{red|blue}"];

/// Runs the address's query, and renders its card.
pub(super) async fn render(session: &mut Session<'_>, address: &Address) -> Markup {
    let language = session.language;
    let Some(index) = &address.index else {
        let hint = language
            .pick("Its documents and a field for queries appear here.", "这里将显示它的文档和查询框。");
        return html! { section.card.unchosen #query { (layout::empty(language.pick("Choose an index", "请选择一个索引"), hint)) } };
    };
    let name = text::unescape(index).unwrap_or_else(|| index.as_bytes().to_vec());
    let query = if address.query.trim().is_empty() { "*" } else { address.query.as_str() };
    let (offset, count) = (address.offset.to_string(), PAGE_RESULTS.to_string());
    let mut search: Command =
        command!["FT.SEARCH", name, query, "WITHSCORES", "LIMIT", offset, count, "DIALECT", "2"];
    let mut reply = session.call(search.clone()).await;
    let has_fields = !matches!(reply, Err(Error::ReplyTooLarge));
    if !has_fields {
        search.push(b"NOCONTENT".to_vec());
        reply = session.call(search.clone()).await;
    }
    html! {
        section.card #query {
            header { h2.mono { (text::preview(language, &name)) } }
            (form(language, address, index))
            (command_box(address, &search.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")))
            @match &reply {
                Ok(reply) => { (results(language, address, reply, has_fields)) }
                Err(error) => { (layout::notice(Tone::Bad, &format::visible(&error.message(language)))) }
            }
        }
    }
}

fn form(language: Language, address: &Address, index: &str) -> Markup {
    html! {
        form role="search" action=(PAGE) {
            @if !address.db.is_empty() { input type="hidden" name="db" value=(address.db); }
            input type="hidden" name="index" value=(index);
            input.mono name="query" type="search" value=(address.query) aria-label=(language.pick("Query", "查询"))
                placeholder=(language.pick("A query, or * for all documents", "输入查询，* 表示全部文档"))
                autocomplete="off" autocapitalize="off" spellcheck="false";
            button.primary { (language.pick("Search", "搜索")) }
        }
        p.examples { (language.pick("For example:", "例如：")) @for example in EXAMPLES { " " code { (example) } } }
    }
}

/// A command to copy into the command line, which starts in database 0.
pub(super) fn command_box(address: &Address, line: &str) -> Markup {
    html! {
        pre.command {
            @if !matches!(address.db.as_str(), "" | "0") { "SELECT " (quoted(address.db.as_bytes())) "\n" }
            (line)
        }
    }
}

/// An argument as the command line and redis-cli read it. Single quotes leave a query's backslashes as typed.
fn quoted(word: &[u8]) -> String {
    let is_bare = |character: char| character.is_alphanumeric() || ":_-.".contains(character);
    let needs_escape = |character: char| character == '\'' || format::is_invisible(character);
    match str::from_utf8(word) {
        Ok(text) if !text.is_empty() && text.chars().all(is_bare) => text.into(),
        Ok(text) if !text.contains(needs_escape) && !text.ends_with('\\') => format!("'{text}'"),
        _ => format!("\"{}\"", format::escaped(word).replace('"', "\\\"")),
    }
}

/// Renders the reply of FT.SEARCH, which has the total, and then each result's key, score and perhaps fields.
fn results(language: Language, address: &Address, reply: &Frame, has_fields: bool) -> Markup {
    let total = reply.items().first().and_then(Reply::count).unwrap_or_default();
    if total == 0 {
        return layout::empty(
            language.pick("No document matches", "没有匹配的文档"),
            language.pick(
                "Words without a field are looked up in the TEXT fields. A TAG needs braces, and a NUMERIC range brackets.",
                "未指定字段的词只在 TEXT 字段中查找。TAG 需用花括号，NUMERIC 范围需用方括号。",
            ),
        );
    }
    let rows = reply.items()[1..].chunks_exact(2 + usize::from(has_fields));
    html! {
        (pager(language, address, rows.len() as u64, total))
        @if !has_fields {
            (layout::notice(Tone::Warn, language.pick(
                "These documents are too large to load together. Open a key to see its fields.",
                "这些文档过大，无法一起加载。打开某个键即可查看其字段。",
            )))
        }
        ol #results { @for row in rows { (result(language, address, row)) } }
    }
}

fn pager(language: Language, address: &Address, shown: u64, total: u64) -> Markup {
    let (offset, end) = (address.offset, address.offset.saturating_add(shown));
    let (results, count) = (format::plural(total, "result"), format::count(total));
    // Results may have been deleted since the link to this page was made.
    let previous = offset.saturating_sub(PAGE_RESULTS).min((total - 1) / PAGE_RESULTS * PAGE_RESULTS);
    let link = |relation: &str, label: &str, target: Option<u64>| match target {
        Some(offset) => {
            let href = Address { offset, ..address.clone() }.url(PAGE);
            html! { a.button.small rel=(relation) href=(href) { (label) } }
        }
        None => html! { button.small disabled { (label) } },
    };
    html! {
        div.pager {
            b #total { (tr!(language, "{results}", "共 {count} 条结果")) }
            @if shown < total {
                @if shown > 0 { span.muted { (format::count(offset.saturating_add(1))) "–" (format::count(end)) } }
                (link("prev", language.pick("Previous", "上一页"), (offset > 0).then_some(previous)))
                (link("next", language.pick("Next", "下一页"), (end < total).then_some(end)))
            }
        }
    }
}

fn result(language: Language, address: &Address, row: &[Frame]) -> Markup {
    let (key, score) = (row[0].bytes(), row[1].text());
    let fields = fields(language, row.get(2).map(Reply::items).unwrap_or_default());
    let more = fields.len().saturating_sub(FIELDS_MAX);
    let href = format::url("/keys", [("db", address.db.clone()), ("key", format::escaped(key))]);
    html! {
        li {
            header {
                a.mono href=[(key.len() <= text::NAME_BYTES_MAX).then_some(href)] { (text::preview(language, key)) }
                span.muted title=(score) { (language.pick("Score ", "得分 ")) (rounded(&score)) }
            }
            dl.mono { @for (name, value) in fields.iter().take(FIELDS_MAX) { dt { (name) } dd { (value) } } }
            @if more > 0 { p.muted { (tr!(language, "{more} more", "另有 {more} 个")) } }
        }
    }
}

/// A score with four significant digits.
fn rounded(score: &str) -> String {
    let number = score.parse::<f64>().and_then(|number| format!("{number:.3e}").parse::<f64>());
    number.map_or_else(|_| score.into(), |number| number.to_string())
}

/// A result's names and values. A JSON document arrives as the one field `$`, and is split into its members.
fn fields(language: Language, pairs: &[Frame]) -> Vec<(Markup, Markup)> {
    if let [name, document] = pairs
        && name.bytes() == b"$"
        && let Ok(members) = serde_json::from_slice::<Map<String, Value>>(document.bytes())
    {
        let pair = |(name, value): (&String, &Value)| {
            (text::preview(language, name.as_bytes()), json_value(language, value))
        };
        return members.iter().map(pair).collect();
    }
    let pair =
        |pair: &[Frame; 2]| (text::preview(language, pair[0].bytes()), hash_value(language, pair[1].bytes()));
    pairs.as_chunks::<2>().0.iter().map(pair).collect()
}

fn hash_value(language: Language, bytes: &[u8]) -> Markup {
    let size = format::bytes(bytes.len() as u64);
    if text::is_binary(bytes) {
        return html! { i.muted { (tr!(language, "binary, {size}", "二进制，{size}")) } };
    }
    text::preview(language, bytes)
}

fn json_value(language: Language, value: &Value) -> Markup {
    match value {
        Value::String(string) => text::preview(language, string.as_bytes()),
        Value::Array(items) if items.len() > NUMBERS_MAX && items.iter().all(Value::is_number) => {
            let count = format::count(items.len() as u64);
            html! { i.muted { (tr!(language, "{count} numbers", "{count} 个数")) } }
        }
        _ => text::preview(language, value.to_string().as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use resp::{Limits, Progress, Reader};

    #[test]
    fn a_shown_command_is_read_back_as_the_same_arguments() {
        let words: [&[u8]; 8] =
            [b"idx:1", b"", b"*", br"@tag:{a\-b}", br#"it's "so""#, br"a\", b"\0\xff\n", "四海".as_bytes()];
        let line = (words.map(quoted).join(" ") + "\n").into_bytes();
        let mut reader = Reader::new(Limits::default());
        assert!(matches!(reader.next(&line), Ok(Progress::Command { .. })));
        assert_eq!(reader.args(&line).collect::<Vec<_>>(), words);
    }
}
