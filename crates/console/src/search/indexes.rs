//! The live list of a database's indexes, from FT._LIST and FT.INFO.

use super::query::command_box;
use super::{Address, PAGE};
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::live::LiveView;
use crate::session::{Reply, Session, command};
use crate::text;
use crate::viewer::Viewer;
use maud::{Markup, html};
use resp::Frame;
use std::time::{Duration, Instant};

/// The most indexes with details, besides the chosen one. Each FT.INFO asks every shard.
const DETAILED_MAX: usize = 20;
/// After this long, a rendering lists the remaining indexes by name. Without a quorum, each FT.INFO takes
/// seconds.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);
/// The most prefixes and fields shown of an index that isn't chosen.
const ITEMS_MAX: usize = 12;
const EXAMPLE: &str = "FT.CREATE products ON HASH PREFIX 1 product: SCHEMA name TEXT price NUMERIC color TAG";

pub(super) struct IndexesView(pub(super) Address);

impl LiveView for IndexesView {
    const INTERVAL: Duration = Duration::from_millis(1500);

    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        let (language, address) = (viewer.language, &self.0);
        let mut session = Session::open(viewer, &address.db).await?;
        let body = match session.call(command!["FT._LIST"]).await {
            Ok(names) if names.items().is_empty() => no_indexes(language, address),
            Ok(names) => list(&mut session, address, &names).await?,
            Err(Error::Reply(reply)) => layout::notice(Tone::Bad, &format::visible(&reply)),
            Err(error) => return Err(error),
        };
        Ok(vec![card(language, body)])
    }
}

/// The placeholder for the list of indexes, before its first rendering.
pub(super) fn loading(language: Language) -> Markup {
    card(language, html! { p.loading.muted { span.spinner {} (language.pick("Loading…", "正在加载……")) } })
}

fn card(language: Language, body: Markup) -> Markup {
    layout::card("indexes", language.pick("Indexes", "索引"), html! {}, body)
}

fn no_indexes(language: Language, address: &Address) -> Markup {
    html! {
        (layout::empty(language.pick("No indexes in this database", "这个数据库没有索引"), language.pick(
            "An index makes the hashes or JSON documents with a key prefix searchable. It is listed if your user may read all its keys. Create one in the command line, for example:",
            "索引让具有某个键前缀的哈希或 JSON 文档可被搜索。当前用户有权读取索引的全部键时，它才会列出。可在命令行中创建，例如：",
        )))
        (command_box(address, EXAMPLE))
    }
}

async fn list(session: &mut Session<'_>, address: &Address, names: &Frame) -> Result<Markup, Error> {
    let (language, start) = (session.language, Instant::now());
    let mut names: Vec<&[u8]> = names.items().iter().map(Reply::bytes).collect();
    names.sort_unstable();
    let mut items = Vec::new();
    for (position, name) in names.into_iter().enumerate() {
        let link = address.with_index(Some(format::escaped(name)));
        let is_chosen = link.index == address.index;
        let is_detailed = is_chosen || (position < DETAILED_MAX && start.elapsed() < DETAILS_TIMEOUT);
        let info =
            if is_detailed { session.call_all(&[command!["FT.INFO", name]]).await?.pop() } else { None };
        items.push(html! {
            li {
                a.mono href=(link.url(PAGE)) aria-current=[is_chosen.then_some("true")] { (text::preview(language, name)) }
                @if let Some(info) = &info { (details(language, info, if is_chosen { usize::MAX } else { ITEMS_MAX })) }
            }
        });
    }
    Ok(html! { ul.indexes { @for item in items { (item) } } })
}

/// Renders a reply of FT.INFO, with at most `items_max` prefixes and as many fields.
fn details(language: Language, info: &Frame, items_max: usize) -> Markup {
    if let Some(error) = info.error() {
        return layout::notice(Tone::Warn, &format::visible(&error));
    }
    let count = |name: &str| info.field(name).count().unwrap_or_default();
    let decimal = |name: &str| info.field(name).text().parse::<f64>().unwrap_or_default();
    let (definition, errors) = (info.field("index_definition"), info.field("Index Errors"));
    let (prefixes, fields) = (definition.field("prefixes").items(), info.field("attributes").items());
    let memory_bytes = (decimal("total_index_memory_sz_mb") * 1024.0 * 1024.0) as u64;
    let (failures, percent) = (count("hash_indexing_failures"), (decimal("percent_indexed") * 100.0) as u64);
    let rest = |items: &[Frame]| {
        let more = items.len().saturating_sub(items_max);
        html! { @if more > 0 { li.muted { (tr!(language, "{more} more", "另有 {more} 个")) } } }
    };
    html! {
        (layout::badge(Tone::Neutral, &definition.field("key_type").text()))
        @if count("indexing") > 0 {
            label.building {
                (language.pick("Building", "正在构建"))
                progress max="100" value=(percent) {}
                b { (percent) " %" }
            }
        }
        dl.figures {
            div { dt { (language.pick("Documents", "文档数")) } dd data-count="documents" { (format::count(count("num_docs"))) } }
            div { dt { (language.pick("Memory", "内存")) } dd { (format::bytes(memory_bytes)) } }
            div { dt { (language.pick("Indexing failures", "索引失败")) } dd data-count="failures" { (format::count(failures)) } }
        }
        dl.schema {
            dt { (language.pick("Prefixes", "前缀")) }
            dd { ul {
                @for prefix in prefixes.iter().take(items_max).map(Reply::bytes) {
                    @if prefix.is_empty() { li { (language.pick("All keys", "所有键")) } }
                    @else { li { code { (text::preview(language, prefix)) } } }
                }
                (rest(prefixes))
            } }
            dt { (language.pick("Fields", "字段")) }
            dd { ul { @for attribute in fields.iter().take(items_max) { (field(language, attribute)) } (rest(fields)) } }
        }
        @if failures > 0 {
            p.notice.warn {
                (language.pick("Last failure, in ", "最近一次失败的键是 "))
                code { (text::preview(language, errors.field("last indexing error key").bytes())) }
                (language.pick(": ", "："))
                (format::visible(&errors.field("last indexing error").text()))
            }
        }
    }
}

/// A field's name in queries, and its type. The tooltip has its hash field or JSON path.
fn field(language: Language, attribute: &Frame) -> Markup {
    html! {
        li title=(format::escaped(attribute.field("identifier").bytes())) {
            code { (text::preview(language, attribute.field("attribute").bytes())) }
            " "
            small {
                (attribute.field("type").text())
                @if let Some(dimensions) = attribute.field("dim").count() { " × " (dimensions) }
            }
        }
    }
}
