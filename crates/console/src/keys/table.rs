//! A page of a collection as a table, and a stream's consumer groups.

use super::address::Address;
use super::elements::{self, Element, Page};
use super::forms;
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::session::{self, Reply, Session, command};
use crate::text;
use base::database::Kind;
use maud::{Markup, html};

/// The most fields that a stream entry's row shows.
const ENTRY_FIELDS_MAX: usize = 8;
/// The most consumer groups that are shown.
const GROUPS_MAX: usize = 100;

/// The collection's toolbar, table and pager.
pub(super) async fn render(session: &mut Session<'_>, kind: Kind, key: &[u8], address: &Address) -> Markup {
    let language = session.language;
    let body = match elements::page(session, kind, key, address).await {
        Ok(page) => table(language, kind, address, &page),
        Err(Error::ReplyTooLarge) => layout::notice(Tone::Warn, &too_large(language)),
        Err(error) => layout::notice(Tone::Bad, &session::explain(language, error).message(language)),
    };
    html! {
        div.toolbar {
            (locator(language, kind, address))
            (forms::toggle("add-element", forms::add_title(language, kind)))
        }
        (forms::add_element(language, kind, address))
        (body)
        @if kind == Kind::Stream { (groups(session, key).await) }
    }
}

/// The message for an element that is too large to be shown.
pub(super) fn too_large(language: Language) -> String {
    let limit = format::bytes(crate::connection::REPLY_BYTES_MAX as u64);
    tr!(
        language,
        "The element here is larger than the console's limit of {limit}. Read it with a Redis client.",
        "此处的元素超过了控制台 {limit} 的上限，请用 Redis 客户端读取。"
    )
}

/// The form that filters the elements, or jumps to one.
fn locator(language: Language, kind: Kind, address: &Address) -> Markup {
    let at = address.at.as_str();
    let (name, value, hint) = match kind {
        Kind::List => ("at", at, language.pick("Go to index", "跳到索引")),
        Kind::Stream => {
            ("at", if at.starts_with('(') { "" } else { at }, language.pick("Go to ID", "跳到 ID"))
        }
        Kind::Hash => ("find", &*address.find, language.pick("Filter fields, as in a*", "筛选字段，如 a*")),
        _ => ("find", &*address.find, language.pick("Filter members, as in a*", "筛选成员，如 a*")),
    };
    html! {
        form data-navigate=(Address { find: String::new(), ..address.page("") }.href()) {
            input.mono #locator name=(name) type=(if kind == Kind::List { "number" } else { "search" })
                min=[(kind == Kind::List).then_some(0)] value=(value) placeholder=(hint) aria-label=(hint)
                autocomplete="off" spellcheck="false";
        }
    }
}

fn table(language: Language, kind: Kind, address: &Address, page: &Page) -> Markup {
    let value = ("", language.pick("Value", "值"));
    let member = ("", language.pick("Member", "成员"));
    let mut columns = match kind {
        Kind::Hash => vec![("name", language.pick("Field", "字段")), value],
        Kind::List => vec![("index", language.pick("Index", "索引")), value],
        Kind::SortedSet => vec![member, ("score number", language.pick("Score", "分值"))],
        Kind::Stream => vec![
            ("id", language.pick("ID, newest first", "ID（从新到旧）")),
            ("", language.pick("Fields", "字段")),
        ],
        _ => vec![member],
    };
    let has_ttls =
        page.elements.iter().any(|element| matches!(element, Element::Field { ttl_ms: Some(_), .. }));
    columns.extend(has_ttls.then_some(("index number", "TTL")));
    let is_first =
        if elements::is_indexed(kind, address) { page.previous.is_none() } else { address.at.is_empty() };
    let link = |at: Option<&str>| at.map(|at| address.page(at));
    html! {
        @if !page.elements.is_empty() {
            table.data.elements {
                thead { tr { @for (class, title) in columns { th class=(class) { (title) } } } }
                tbody { @for element in &page.elements { (row(language, address, element, has_ttls)) } }
            }
        } @else if page.next.is_some() {
            (layout::empty(
                language.pick("No match in this part", "这一段没有匹配项"),
                language.pick("Next searches the following part.", "点“下一页”继续查找。"),
            ))
        } @else if !is_first {
            (layout::empty(language.pick("Nothing more", "没有更多了"), ""))
        } @else if kind == Kind::Stream {
            (layout::empty(language.pick("This stream has no entries", "这个流没有消息"), ""))
        } @else {
            (layout::empty(language.pick("Nothing matches", "没有匹配项"), ""))
        }
        @if !is_first || page.next.is_some() {
            nav.pager aria-label=(language.pick("Pages", "分页")) {
                (page_link("first", language.pick("First", "首页"), link((!is_first).then_some(""))))
                @if elements::is_indexed(kind, address) {
                    (page_link("previous", language.pick("Previous", "上一页"), link(page.previous.as_deref())))
                }
                (page_link("next", language.pick("Next", "下一页"), link(page.next.as_deref())))
            }
        }
    }
}

/// A pager's button, disabled if it leads nowhere. Its id lets it keep the focus.
pub(super) fn page_link(id: &str, title: &str, target: Option<Address>) -> Markup {
    html! {
        @if let Some(target) = target { a.button.small id={ "page-" (id) } href=(target.href()) { (title) } }
        @else { button.small type="button" disabled { (title) } }
    }
}

fn row(language: Language, address: &Address, element: &Element, has_ttls: bool) -> Markup {
    let target = Address { item: Some(element.reference()), ..address.page(&address.at) };
    let head = |name: Markup| html! { th.mono scope="row" { a href=(target.href()) { (name) } } };
    let preview = |bytes| text::preview(language, bytes);
    html! {
        tr {
            @match element {
                Element::Field { name, value, length, ttl_ms } => {
                    (head(preview(name)))
                    @if value.is_empty() && *length > 0 {
                        @let size = format::bytes(*length);
                        td.muted { (tr!(language, "Large value, {size}", "较大的值，{size}")) }
                    } @else {
                        td.mono { (preview(value)) }
                    }
                    @if has_ttls { td.number { @if let Some(ttl_ms) = ttl_ms { (format::duration(language, *ttl_ms)) } } }
                }
                Element::Item { index, value, .. } => { (head(html! { (index) })) td.mono { (preview(value)) } }
                Element::Member { name, score } => {
                    (head(preview(name)))
                    @if let Some(score) = score { td.mono.number { (score) } }
                }
                Element::Entry { id, fields } => {
                    (head(html! { (id) }))
                    td.mono {
                        @for (field, (name, value)) in fields.iter().enumerate().take(ENTRY_FIELDS_MAX) {
                            a.pair href=(Address { field, ..target.clone() }.href()) tabindex="-1" {
                                span.muted { (preview(name)) } " " (preview(value))
                            }
                        }
                        @if let more @ 1.. = fields.len().saturating_sub(ENTRY_FIELDS_MAX) {
                            span.muted { (tr!(language, "and {more} more", "另有 {more} 个")) }
                        }
                    }
                }
            }
        }
    }
}

async fn groups(session: &mut Session<'_>, key: &[u8]) -> Markup {
    let language = session.language;
    let reply = session.call(command!["XINFO", "GROUPS", key]).await;
    let number = |count: Option<u64>| html! { td.number { (count.map_or("–".into(), format::count)) } };
    html! {
        section.groups {
            h3 { (language.pick("Consumer groups", "消费者组")) }
            @match reply.as_ref().map(Reply::items) {
                Err(error) => p.muted { (session::explain(language, error.clone()).message(language)) },
                Ok([]) => p.muted { (language.pick("This stream has none.", "这个流没有消费者组。")) },
                Ok(groups) => div.scroll {
                    table.data {
                        thead { tr {
                            th { (language.pick("Group", "组名")) }
                            th { (language.pick("Last delivered", "最后投递")) }
                            th.number { (language.pick("Consumers", "消费者")) }
                            th.number { (language.pick("Pending", "待确认")) }
                            th.number { (language.pick("Lag", "未读取")) }
                        } }
                        tbody { @for group in groups.iter().take(GROUPS_MAX) { tr {
                            th.mono scope="row" { (text::preview(language, group.field("name").bytes())) }
                            td.mono { (group.field("last-delivered-id").text()) }
                            @for name in ["consumers", "pending", "lag"] { (number(group.field(name).count())) }
                        } } }
                    }
                    @if let more @ 1.. = groups.len().saturating_sub(GROUPS_MAX) {
                        p.muted { (tr!(language, "and {more} more", "另有 {more} 个")) }
                    }
                },
            }
        }
    }
}
