//! The pane of the open key.

use super::address::Address;
use super::elements::{self, Element};
use super::placement::{self, fact};
use super::summary::{self, Summary};
use super::value::Value;
use super::{forms, list, table};
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::session::{self, Reply, Session, command};
use crate::text;
use base::database::Kind;
use maud::{Markup, html};

/// Renders the pane of the key that `address` names. Errors are shown within the pane.
pub(super) async fn render(session: &mut Session<'_>, address: &Address) -> Markup {
    let language = session.language;
    let content = match &address.key {
        _ if address.new => forms::new_key(language, address),
        None => layout::empty(
            language.pick("No key is open", "尚未打开任何键"),
            language.pick(
                "Choose one from the list to see and edit its value.",
                "从列表中选择一个键，即可查看和编辑它的值。",
            ),
        ),
        Some(name) => key(session, name, address).await.unwrap_or_else(|error| {
            let title = match error.is_denied() {
                true => language.pick("Your user may not read this key", "当前用户无权读取这个键"),
                false => language.pick("This key can't be shown", "无法显示这个键"),
            };
            html! {
                div.failed {
                    (layout::empty(title, &error.message(language)))
                    a.button.small #reload href=(address.href()) { (language.pick("Try again", "重试")) }
                }
            }
        }),
    };
    let row = address.key.as_deref().and_then(text::unescape).map(|key| list::row_id(&key));
    html! {
        // A new `data-key` resets the forms.
        section.card #key-detail data-key=(text::nonce()) data-href=(address.href()) data-row=[row] tabindex="-1"
            aria-label=(language.pick("Open key", "当前的键")) { (content) }
    }
}

async fn key(session: &mut Session<'_>, name: &str, address: &Address) -> Result<Markup, Error> {
    let language = session.language;
    let key = text::parse(language, name)?;
    let Some(summary) = summary::read(session, &key).await? else {
        return Ok(layout::empty(
            language.pick("This key doesn't exist", "这个键不存在"),
            language
                .pick("It may have expired, or been renamed or deleted.", "它可能已过期、被重命名或被删除。"),
        ));
    };
    let facts = facts(session, &key, &summary).await?;
    let body = match (summary.kind, &address.item) {
        (Kind::String, _) => string(session, &key, &summary, address).await,
        (Kind::Json, _) => document(session, &key, address).await,
        (Kind::Bloom, _) => filter(session, &key, address).await,
        (kind, None) => Ok(table::render(session, kind, &key, address).await),
        (kind, Some(_)) => element(session, kind, &key, address).await,
    };
    let body = body.unwrap_or_else(|error| match error {
        Error::ReplyTooLarge => layout::notice(Tone::Warn, &table::too_large(language)),
        error => layout::notice(Tone::Bad, &session::explain(language, error).message(language)),
    });
    Ok(html! {
        header {
            (summary::kind_badge(language, summary.kind))
            h2.mono { @if key.is_empty() { (text::preview(language, &key)) } (format::escaped(&key)) }
            div.actions {
                a.button.small #reload href=(address.href()) { (language.pick("Reload", "刷新")) }
                (forms::toggle("rename-key", language.pick("Rename", "重命名")))
                (forms::toggle("key-ttl", language.pick("Set TTL", "设置 TTL")))
                (forms::delete_key(language, address, &key))
            }
        }
        (forms::rename(language, address, &key))
        (forms::ttl(language, address, "key-ttl", summary.ttl_ms != Some(None)))
        (facts)
        div.body { (body) }
    })
}

async fn facts(session: &mut Session<'_>, key: &[u8], summary: &Summary) -> Result<Markup, Error> {
    let language = session.language;
    let memory = session::checked(session.call_all(&[command!["MEMORY", "USAGE", key]]).await?.remove(0));
    let or_unknown = |text: Option<String>| match text {
        Some(text) => html! { (text) },
        None => html! { span.muted { (language.pick("Unknown", "未知")) } },
    };
    let memory = match memory {
        Err(error) if error.is_denied() => {
            html! { span.muted { (language.pick("Needs MEMORY USAGE", "需要 MEMORY USAGE 权限")) } }
        }
        reply => or_unknown(reply.ok().and_then(|bytes| bytes.count()).map(format::bytes)),
    };
    Ok(html! {
        dl.facts {
            (fact(language.pick("Size", "大小"), or_unknown(summary.size(language))))
            (fact(language.pick("Memory", "内存"), memory))
            (fact("TTL", or_unknown(summary.ttl_ms.map(|ttl_ms| ttl_text(language, ttl_ms)))))
            (placement::render(session, key).await)
        }
    })
}

fn ttl_text(language: Language, ttl_ms: Option<u64>) -> String {
    ttl_ms.map_or_else(|| tr!(language, "No expiry", "永不过期"), |ttl_ms| format::duration(language, ttl_ms))
}

async fn string(
    session: &mut Session<'_>,
    key: &[u8],
    summary: &Summary,
    address: &Address,
) -> Result<Markup, Error> {
    let value = Value::read(session, key, summary.length, address).await?;
    Ok(editor(session.language, Kind::String, &value, address))
}

async fn document(session: &mut Session<'_>, key: &[u8], address: &Address) -> Result<Markup, Error> {
    let value = Value::of(session.call(elements::document_command(key)).await?.bytes(), address);
    Ok(editor(session.language, Kind::Json, &value, address))
}

/// Shows a Bloom filter's parameters, since a filter can't list its items.
async fn filter(session: &mut Session<'_>, key: &[u8], address: &Address) -> Result<Markup, Error> {
    let language = session.language;
    let mut facts = Vec::new();
    for (field, title) in [
        ("CAPACITY", language.pick("Capacity", "容量")),
        ("FILTERS", language.pick("Layers", "层数")),
        ("EXPANSION", language.pick("Expansion", "扩容倍数")),
    ] {
        let count =
            session.call(command!["BF.INFO", key, field]).await?.items().first().and_then(Reply::count);
        facts.push(fact(title, html! { (count.map_or(language.pick("None", "无").into(), format::count)) }));
    }
    Ok(html! {
        div.toolbar { (forms::toggle("add-element", forms::add_title(language, Kind::Bloom))) }
        (forms::add_element(language, Kind::Bloom, address))
        dl.facts { @for fact in facts { (fact) } }
    })
}

fn editor(language: Language, kind: Kind, value: &Value, address: &Address) -> Markup {
    let fields = html! {
        (value.render(language, html! { (language.pick("Value", "值")) }, address, true))
        @if value.has_editor(address) { div.row { (forms::save(language)) } }
    };
    forms::editor(address, kind, &value.digest(), fields)
}

async fn element(
    session: &mut Session<'_>,
    kind: Kind,
    key: &[u8],
    address: &Address,
) -> Result<Markup, Error> {
    let language = session.language;
    let back =
        html! { a #back href=(address.page(&address.at).href()) { "← " (language.pick("Back", "返回")) } };
    let Some(element) = elements::read(session, kind, key, address).await? else {
        let title = language.pick("This element doesn't exist any more", "这个元素已不存在");
        return Ok(html! { div.toolbar { (back) } (layout::empty(title, "")) });
    };
    let named = |noun: &str, name: Markup| html! { span.muted { (noun) } " " span.mono { (name) } };
    let field = |name| named(language.pick("Field", "字段"), text::preview(language, name));
    let (title, bytes) = match &element {
        Element::Field { name, value, .. } => (field(name), value.as_slice()),
        Element::Item { index, value, .. } => {
            (named(language.pick("Index", "索引"), html! { (index) }), &value[..])
        }
        Element::Member { name, .. } => (html! { (language.pick("Member", "成员")) }, &name[..]),
        Element::Entry { fields, .. } => {
            fields.get(address.field).map(|(name, value)| (field(name), &value[..])).unwrap_or_default()
        }
    };
    let value = Value::of(bytes, address);
    let is_writable = kind != Kind::Stream;
    let fields = html! {
        (value.render(language, title, address, is_writable))
        @if let Element::Member { score: Some(score), .. } = &element { (forms::score(language, score)) }
        div.row {
            @if kind == Kind::SortedSet || (is_writable && value.has_editor(address)) { (forms::save(language)) }
            (forms::remove(language, kind))
        }
    };
    Ok(html! {
        div.toolbar {
            (back)
            @match &element {
                Element::Field { ttl_ms, .. } => {
                    span.muted { (language.pick("Field TTL: ", "字段 TTL：")) (ttl_text(language, *ttl_ms)) }
                    (forms::toggle("field-ttl", language.pick("Set field TTL", "设置字段 TTL")))
                }
                Element::Entry { id, fields } => (field_pager(language, address, id, fields.len())),
                _ => {}
            }
        }
        @if let Element::Field { ttl_ms, .. } = &element { (forms::ttl(language, address, "field-ttl", ttl_ms.is_some())) }
        (forms::editor(address, kind, &element.digest(), fields))
    })
}

/// The pager for the fields of a stream entry.
fn field_pager(language: Language, address: &Address, id: &str, count: usize) -> Markup {
    let link = |field| Address { field, item: address.item.clone(), ..address.page(&address.at) };
    let number = address.field.saturating_add(1);
    html! {
        nav.pager aria-label=(language.pick("Fields", "字段")) {
            span { code { (id) } (tr!(language, " · field {number} of {count}", " · 第 {number} 个字段，共 {count} 个")) }
            (table::page_link("previous-field", language.pick("Previous", "上一个"), address.field.checked_sub(1).map(link)))
            (table::page_link("next-field", language.pick("Next", "下一个"), (number < count).then(|| link(number))))
        }
    }
}
