//! One card for each mode, with its guarantee and its databases.

use super::inventory::{Database, KeyCount, Mode};
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use maud::{Markup, html};

pub(super) fn render(viewer: &Viewer, databases: &[Database]) -> Markup {
    html! {
        div #modes {
            @for mode in [Mode::Consistent, Mode::Available, Mode::Local] { (card(viewer, mode, databases)) }
        }
    }
}

fn card(viewer: &Viewer, mode: Mode, databases: &[Database]) -> Markup {
    let language = viewer.language;
    let (keyword, example, title, guarantee) = match mode {
        Mode::Consistent => ("consistent", "accounts", language.pick("Consistent", "一致模式"), language.pick(
            "An acknowledged write is never lost and a read is never stale; in a partition, only the majority serves.",
            "已确认的写入不会丢失，读到的总是最新值；网络分区时，只有多数派一侧提供服务。",
        )),
        Mode::Available => ("available", "carts", language.pick("Available", "可用模式"), language.pick(
            "Every node takes reads and writes, even in a partition; reads may be stale until the nodes converge.",
            "即使网络分区，每个节点也都能读写；各节点收敛之前，可能读到旧值。",
        )),
        Mode::Local => ("local", "cache", language.pick("Local", "本地模式"), language.pick(
            "Each node named has its own keys, without replicas; they are served as long as that node runs.",
            "所列的每个节点各有自己的键，没有副本；只要该节点在运行，就能读写。",
        )),
    };
    let databases: Vec<&Database> = databases.iter().filter(|database| database.mode == mode).collect();
    html! {
        section.card.mode-card data-mode=(keyword) {
            h2 { (title) }
            p.muted { (guarantee) }
            @if databases.is_empty() {
                div.none-yet {
                    (language.pick("None yet. To create one:", "还没有此模式的数据库。创建方法："))
                    code { "DATABASE CREATE " (example) " MODE " (keyword) }
                }
            } @else {
                ul { @for database in databases { (entry(viewer, database)) } }
            }
        }
    }
}

fn entry(viewer: &Viewer, database: &Database) -> Markup {
    let (language, index) = (viewer.language, database.index);
    html! {
        li data-database=(index) {
            a href={ "/keys?db=" (index) } {
                span.index { (index) }
                span.name {
                    @if database.name.is_empty() { (tr!(language, "Database {index}", "数据库 {index}")) }
                    @else { (format::visible(&database.name)) }
                }
                @for home in &database.homes { (layout::badge(Tone::Neutral, &viewer.node_name(*home))) }
                @if let Some(limit) = &database.limit {
                    @let (used, most) = (format::bytes(limit.used_bytes), format::bytes(limit.bytes));
                    (layout::badge(Tone::Neutral, &format!("{used} / {most} · {}", limit.policy)))
                }
                @if database.is_closing { (layout::badge(Tone::Warn, language.pick("closing", "关闭中"))) }
                (key_count(language, database.keys))
            }
        }
    }
}

fn key_count(language: Language, keys: KeyCount) -> Markup {
    let (number, explanation) = match keys {
        KeyCount::Exact(count) => (format::count(count), None),
        KeyCount::About(count) => (
            format!("≈ {}", format::count(count)),
            Some(language.pick("Estimated from the replicas that have reported", "根据已报告的副本估算")),
        ),
        KeyCount::Between(least, most) => (
            format!("{}–{}", format::count(least), format::count(most)),
            Some(language.pick("The nodes haven't converged yet", "各节点尚未收敛")),
        ),
        KeyCount::Unknown => return html! { span.key-count { (language.pick("no report", "无报告")) } },
    };
    let unit = language.pick(if keys == KeyCount::Exact(1) { "key" } else { "keys" }, "个键");
    html! { span.key-count title=[explanation] { b { (number) } " " (unit) } }
}
