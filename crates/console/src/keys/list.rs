//! The filter and the list of keys. Each request takes one step of the scan; the script asks for the next
//! step while a page isn't full.

use super::address::Address;
use super::scan::Scan;
use super::summary::{self, KINDS, Lookup};
use crate::error::Error;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::session::{Reply, Session, command};
use crate::text::{self, NAME_BYTES_MAX};
use base::OrdMap;
use maud::{Markup, html};
use resp::ErrorKind;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

/// The number of keys in one page.
const PAGE_KEYS: usize = 100;
/// How long the list waits for DBSIZE. DBSIZE needs every shard, and the list is useful without it.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of databases that exist without being declared.
const NUMBERED_DATABASES: u32 = 16;

/// How far a scan has come. The browser sends it back.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    cursor: u64,
    examined: u64,
    found: u64,
    /// The number of keys that the current page still lacks; 0 when it is full.
    missing: usize,
    /// The number of keys in the database, if the user may count them.
    total: Option<u64>,
}

/// The form that chooses the database, the pattern and the type.
pub(super) async fn filter(session: &mut Session<'_>, address: &Address) -> Result<Markup, Error> {
    let language = session.language;
    let databases = database_select(session, &address.db).await?;
    let pattern_hint = language.pick("Name, or a pattern such as user:*", "键名，或 user:* 这样的模式");
    Ok(html! {
        form #key-filter role="search" action="/keys" {
            (databases)
            select name="type" aria-label=(language.pick("Type", "类型")) {
                option value="" { (language.pick("All types", "全部类型")) }
                @for kind in KINDS {
                    option value=(kind.name()) selected[kind.name() == address.kind] {
                        (summary::kind_title(language, kind))
                    }
                }
            }
            input.mono name="pattern" type="search" value=(address.pattern) placeholder=(pattern_hint)
                aria-label=(pattern_hint) aria-keyshortcuts="/" autocomplete="off" autocapitalize="off"
                spellcheck="false";
            button { (language.pick("Search", "搜索")) }
            button.primary #new-key type="button" { (language.pick("New key", "新建键")) }
        }
    })
}

/// The form field `db`, with `db` selected.
pub(crate) async fn database_select(session: &mut Session<'_>, db: &str) -> Result<Markup, Error> {
    let language = session.language;
    let databases = databases(session).await?;
    Ok(html! {
        select name="db" aria-label=(language.pick("Database", "数据库")) {
            @for (index, (name, mode)) in &databases {
                option value=(index) data-name=(name) selected[session.uses(*index, name)] {
                    @if name.is_empty() { (tr!(language, "Database {index}", "数据库 {index}")) }
                    @else { (name) " (" (index) ")" }
                    @if !mode.is_empty() { " · " (mode) }
                }
            }
            @if !databases.iter().any(|(index, (name, _))| session.uses(*index, name)) {
                option value=(db) selected { (db) }
            }
        }
    })
}

/// The names and modes of the databases, by number. Both are empty if the user may not list them.
async fn databases(session: &mut Session<'_>) -> Result<OrdMap<u32, (String, &'static str)>, Error> {
    let language = session.language;
    let mode_title = |mode: &str| match mode {
        "available" => language.pick("available", "可用模式"),
        "local" => language.pick("local", "本地模式"),
        _ => language.pick("consistent", "一致模式"),
    };
    let listed = match session.call_node(command!["DATABASE", "LIST"]).await {
        Err(Error::Reply(_)) => None,
        other => Some(other?),
    };
    let default_mode = if listed.is_some() { mode_title("consistent") } else { "" };
    let mut databases: OrdMap<_, _> =
        (0..NUMBERED_DATABASES).map(|index| (index, (String::new(), default_mode))).collect();
    for database in listed.iter().flat_map(Reply::items) {
        let index = database.field("index").count().unwrap_or_default() as u32;
        databases.insert(index, (database.field("name").text(), mode_title(&database.field("mode").text())));
    }
    Ok(databases)
}

/// The list with its first rows.
pub(super) async fn render(session: &mut Session<'_>, address: &Address) -> Markup {
    let language = session.language;
    let total = count_keys(session).await;
    let exact = exact_match(session, address).await;
    let progress = Progress { total, found: matches!(exact, Ok(Some(_))).into(), ..Progress::default() };
    let (rows, footer) = match &exact {
        Err(error) => (html! {}, failure(language, address, None, error)),
        Ok(_) if is_name(&address.pattern) => (html! {}, name_footer(language, address, progress)),
        Ok(_) => step(session, address, progress).await,
    };
    html! {
        section.card #key-list data-key=(text::nonce()) aria-label=(language.pick("Keys", "键")) {
            header { h2 { (language.pick("Keys", "键")) } (total_label(language, total)) }
            div.scroll tabindex="-1" {
                table.data {
                    thead { tr {
                        th { (language.pick("Name", "键名")) }
                        th { (language.pick("Type", "类型")) }
                        th.number { "TTL" }
                        th.number { (language.pick("Size", "大小")) }
                    } }
                    tbody #new-rows {}
                    tbody #key-rows { @if let Ok(Some(row)) = exact { (row) } (rows) }
                }
            }
            (footer)
        }
    }
}

/// The next rows, and the footer that follows them.
pub(super) async fn more(session: &mut Session<'_>, address: &Address, progress: Progress) -> Markup {
    let (rows, footer) = step(session, address, progress).await;
    html! { (appended("key-rows", rows)) (footer) }
}

/// Updates the list after an edit that led from `before` to `after`. The script drops duplicate rows.
pub(super) async fn changes(
    session: &mut Session<'_>,
    before: &Address,
    after: &Address,
) -> Result<Markup, Error> {
    let language = session.language;
    let mut rows = html! {};
    let mut names = vec![&before.key, &after.key];
    names.dedup();
    for key in names.into_iter().flatten().filter_map(|name| text::unescape(name)) {
        rows = match summary::read(session, &key).await? {
            None => html! { (rows) tr id=(row_id(&key)) hidden {} },
            lookup => html! { (rows) (row(language, after, &key, &Ok(lookup))) },
        };
    }
    Ok(html! { (appended("new-rows", rows)) (total_label(language, count_keys(session).await)) })
}

/// Rows as a fragment. The HTML parser accepts them only within a table.
fn appended(target: &str, rows: Markup) -> Markup {
    html! { div data-append=(target) { template { (rows) } } }
}

async fn count_keys(session: &mut Session<'_>) -> Option<u64> {
    let hello = session.call(command!["HELLO"]).await.ok()?;
    if hello.elements()?.iter().all(|field| field.as_bytes() != Some(b"cluster")) {
        return timeout(COUNT_TIMEOUT, session.call(command!["DBSIZE"])).await.ok()?.ok()?.count();
    }
    // Under `cluster-emulation yes`, only a transaction counts all shards.
    let commands = [command!["MULTI"], command!["DBSIZE"], command!["EXEC"]];
    let replies = timeout(COUNT_TIMEOUT, session.call_all(&commands)).await.ok()?.ok()?;
    replies[2].elements()?.first()?.count()
}

fn total_label(language: Language, total: Option<u64>) -> Markup {
    let label = |total| tr!(language, "{total} in this database", "本库共 {total} 个");
    html! { div.aside #key-total { @if let Some(total) = total { (label(format::count(total))) } } }
}

/// Whether a pattern can match only the name that it spells.
fn is_name(pattern: &str) -> bool {
    !pattern.is_empty() && !pattern.contains(['*', '?', '[']) && text::unescape(pattern).is_some()
}

/// The row of the key whose name is the pattern itself, if it exists. A key's name may contain wildcard
/// characters.
async fn exact_match(session: &mut Session<'_>, address: &Address) -> Result<Option<Markup>, Error> {
    let Some(key) = text::unescape(&address.pattern).filter(|key| !key.is_empty()) else { return Ok(None) };
    let summary = match summary::read(session, &key).await {
        Err(_) if !is_name(&address.pattern) => None,
        lookup => lookup?,
    };
    let summary = summary.filter(|summary| address.kind.is_empty() || summary.kind.name() == address.kind);
    Ok(summary.map(|summary| row(session.language, address, &key, &Ok(Some(summary)))))
}

/// Takes a step of the scan. Returns the rows and the footer.
async fn step(session: &mut Session<'_>, address: &Address, before: Progress) -> (Markup, Markup) {
    let language = session.language;
    match scan_rows(session, address, before).await {
        Ok((rows, progress)) => (rows, scan_footer(language, address, progress)),
        Err(error) => (html! {}, failure(language, address, Some(before), &error)),
    }
}

async fn scan_rows(
    session: &mut Session<'_>,
    address: &Address,
    before: Progress,
) -> Result<(Markup, Progress), Error> {
    let language = session.language;
    // With SLOTS, a scan covers all shards under any `cluster-emulation`.
    let mut options = command!["MATCH", text::glob(&address.pattern), "SLOTS", "0", "16383"];
    if !address.kind.is_empty() {
        options.extend(command!["TYPE", address.kind]);
    }
    let wanted = if before.missing == 0 { PAGE_KEYS } else { before.missing.min(PAGE_KEYS) };
    let scan = Scan { head: command!["SCAN"], options, count: PAGE_KEYS };
    let step = scan.step(session, before.cursor, wanted).await?;
    let exact = text::unescape(&address.pattern).filter(|key| !key.is_empty() && before.found > 0);
    let mut keys: Vec<_> = step.matches.iter().map(Reply::bytes).collect();
    keys.sort_unstable();
    keys.dedup();
    let lookups = summary::read_all(session, &keys).await?;
    // If the user may not run TYPE, nothing shows which keys the user may read, so no key is listed.
    if let Some(Err(error)) =
        lookups.first().filter(|it| it.as_ref().is_err_and(|it| it.is(ErrorKind::CommandDenied)))
    {
        return Err(error.clone());
    }
    // SCAN ignores the user's key patterns, so it also returns the names of keys that the user may not read.
    let listed =
        Vec::from_iter(keys.into_iter().zip(lookups).filter(|(_, lookup)| summary::is_readable(lookup)));
    let repeated = listed.iter().filter(|(key, _)| exact.as_deref() == Some(key)).count();
    let progress = Progress {
        cursor: step.cursor,
        examined: before.examined.saturating_add(step.examined),
        found: before.found.saturating_add((listed.len() - repeated) as u64),
        missing: wanted.saturating_sub(listed.len()),
        total: before.total,
    };
    let too_long = Err(Error::Input(summary::name_too_long(language)));
    let rows = html! {
        @for (key, lookup) in &listed {
            (row(language, address, key, if key.len() > NAME_BYTES_MAX { &too_long } else { lookup }))
        }
    };
    Ok((rows, progress))
}

pub(super) fn row_id(key: &[u8]) -> String {
    format!("key-{}", text::digest(key))
}

fn row(language: Language, address: &Address, key: &[u8], lookup: &Lookup) -> Markup {
    let name = html! {
        th.mono scope="row" {
            @if key.len() > NAME_BYTES_MAX { (text::preview(language, key)) }
            @else { a href=(address.with_key(key).href()) { (text::preview(language, key)) } }
        }
    };
    html! {
        @match lookup {
            Ok(None) => {}
            Ok(Some(summary)) => tr id=(row_id(key)) {
                (name)
                td { (summary::kind_badge(language, summary.kind)) }
                td.number { @if let Some(Some(ttl_ms)) = summary.ttl_ms { (format::duration(language, ttl_ms)) } }
                td.number { (summary.size(language).unwrap_or_default()) }
            },
            Err(error) => tr.unreadable id=(row_id(key)) {
                (name)
                td colspan="3" title=(error.message(language)) {
                    @if key.len() > NAME_BYTES_MAX { (language.pick("Name too long to open", "键名过长，无法打开")) }
                    @else { (language.pick("Can't be read now", "暂时无法读取")) }
                }
            },
        }
    }
}

/// The footer after a search for one name.
fn name_footer(language: Language, address: &Address, progress: Progress) -> Markup {
    let wider = format!("*{}*", address.pattern);
    html! {
        footer #scan {
            @if progress.found == 0 {
                (layout::empty(
                    language.pick("No key has this name", "没有同名的键"),
                    language.pick("Without wildcards, the whole name must match.", "不带通配符时，键名必须完全一致。"),
                ))
            } @else {
                span { (language.pick("Exact match", "完全匹配")) }
            }
            button.small data-pattern=(wider) { (language.pick("Find names that contain it", "查找包含它的键名")) }
        }
    }
}

fn scan_footer(language: Language, address: &Address, progress: Progress) -> Markup {
    let is_filtered = !address.pattern.is_empty() || !address.kind.is_empty();
    let found = format::count(progress.found);
    let examined = progress.examined.min(progress.total.unwrap_or(u64::MAX));
    let scanned = format::count(examined);
    let status = match (progress.cursor, is_filtered) {
        (0, _) => tr!(language, "{found} found · scan complete", "找到 {found} 个 · 扫描完毕"),
        (_, true) => tr!(
            language,
            "{found} found · about {scanned} scanned",
            "找到 {found} 个 · 已扫描约 {scanned} 个"
        ),
        (_, false) => tr!(language, "{found} loaded", "已加载 {found} 个"),
    };
    let goes_on = progress.cursor != 0 && progress.missing > 0;
    html! {
        footer #scan data-next=[(progress.cursor != 0).then(|| next_url(address, progress))] data-unfinished[goes_on] {
            @if progress.cursor != 0 || progress.found > 0 {
                span role="status" { (status) }
            } @else if is_filtered {
                (layout::empty(
                    language.pick("No key matches", "没有匹配的键"),
                    language.pick("In a pattern, * is any text and ? is one byte.", "模式中的 * 匹配任意内容，? 匹配一个字节。"),
                ))
            } @else if progress.total.is_some_and(|total| total > 0) {
                (layout::empty(
                    language.pick("No keys to show", "没有可显示的键"),
                    language.pick("Only the keys that your user may read are listed.", "这里只列出当前用户有权读取的键。"),
                ))
            } @else {
                (layout::empty(
                    language.pick("This database is empty", "这个数据库是空的"),
                    language.pick("Create a key, or choose another database.", "可以新建一个键，或选择其他数据库。"),
                ))
            }
            @if progress.cursor != 0 {
                button.small #scan-toggle {
                    span.when-scanning.spinner {}
                    span.when-scanning { (language.pick("Stop", "停止")) }
                    span.when-idle {
                        (if goes_on { language.pick("Continue", "继续") } else { language.pick("Load more", "加载更多") })
                    }
                }
            }
            @if let Some(total) = progress.total.filter(|_| goes_on) {
                progress max=(total) value=(examined) aria-label=(language.pick("Keys scanned", "已扫描的键")) {}
            }
        }
    }
}

fn next_url(address: &Address, progress: Progress) -> String {
    let Progress { cursor, examined, found, missing, total } = progress;
    let url = address.list().url("/keys/more");
    let separator = if url.contains('?') { '&' } else { '?' };
    let total = total.map(|total| format!("&total={total}")).unwrap_or_default();
    format!("{url}{separator}cursor={cursor}&examined={examined}&found={found}&missing={missing}{total}")
}

/// The footer after an error. A scan can be retried from `progress`.
fn failure(language: Language, address: &Address, progress: Option<Progress>, error: &Error) -> Markup {
    let message = error.message(language);
    let retry = progress.filter(|_| !error.is_denied()).map(|progress| next_url(address, progress));
    html! {
        footer #scan data-next=[&retry] {
            @if progress.is_some() && error.is(ErrorKind::CommandDenied) {
                (layout::empty(
                    language.pick("Your user may not list keys", "当前用户无权列出键"),
                    &tr!(language, "{message}. The list needs SCAN and TYPE. With TYPE alone, search for a key's exact name to open it.", "{message}。列出键需要 SCAN 和 TYPE 权限。只有 TYPE 权限时，搜索完整的键名即可打开它。"),
                ))
            } @else if error.is_denied() {
                (layout::empty(language.pick("Your user may not see this", "当前用户无权查看"), &message))
            } @else {
                (layout::notice(Tone::Bad, &message))
            }
            @if retry.is_some() { button.small #scan-toggle { (language.pick("Try again", "重试")) } }
        }
    }
}
