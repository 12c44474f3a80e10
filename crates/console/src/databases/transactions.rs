//! The cross-shard transactions in flight.

use super::topic::{Content, Topic};
use crate::cluster::model::Cluster;
use crate::format;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use base::{OrdMap, OrdSet};
use maud::{Markup, html};
use status::gather::{NodeReport, Transaction};
use std::cmp::Reverse;

/// How many of the oldest transactions are shown.
const ROWS_MAX: usize = 50;

/// One transaction, merged from the reports of its coordinator and its shards' leaders.
struct InFlight<'a> {
    transaction: &'a Transaction,
    prepared: OrdSet<u32>,
    age_ms: Option<u64>,
}

pub(super) fn render(viewer: &Viewer, cluster: &Cluster, topic: &Topic<Vec<Transaction>>) -> Markup {
    let language = viewer.language;
    let title = language.pick("Transactions in flight", "进行中的事务");
    topic.card(viewer, cluster, ("transactions", title), |reports| {
        let all = merge(reports);
        if all.is_empty() {
            let hint = language.pick(
                "A transaction across shards is listed until each of them knows its outcome. Most take milliseconds.",
                "跨分片的事务会显示在这里，直到各分片都得知其结果。多数事务只需几毫秒。",
            );
            return Content { summary: None, body: layout::empty(language.pick("None right now", "当前没有"), hint) };
        }
        let head = html! {
            th { (language.pick("Coordinator", "协调者")) }
            th { (language.pick("Prepared shards", "已准备的分片")) }
            th.number { (language.pick("Age", "已持续")) }
        };
        let rows = html! { @for one in all.iter().take(ROWS_MAX) { (row(viewer, cluster, one)) } };
        let summary = tr!(language, "Oldest first", "最早的在前");
        Content { summary: Some(summary), body: layout::table(title, head, rows) }
    })
}

/// Merges the nodes' reports into one entry for each transaction, oldest first.
fn merge(reports: &[NodeReport<Vec<Transaction>>]) -> Vec<InFlight<'_>> {
    let mut by_id = OrdMap::new();
    for transaction in reports.iter().flat_map(|report| &report.report) {
        let new = InFlight { transaction, prepared: OrdSet::new(), age_ms: None };
        let merged = by_id.entry(&transaction.id).or_insert(new);
        merged.prepared.extend(transaction.prepared_in);
        merged.age_ms = merged.age_ms.max(transaction.age_ms);
    }
    let mut all: Vec<InFlight<'_>> = by_id.into_values().collect();
    all.sort_by_key(|one| Reverse(one.age_ms));
    all
}

fn row(viewer: &Viewer, cluster: &Cluster, one: &InFlight<'_>) -> Markup {
    let (language, Transaction { id, coordinator, shards, .. }) = (viewer.language, one.transaction);
    let (prepared, count) = (one.prepared.len(), shards.len());
    html! {
        tr {
            th scope="row" {
                (viewer.node_name(*coordinator))
                @if !cluster.is_up(*coordinator) { " " (layout::badge(Tone::Bad, language.pick("unreachable", "不可达"))) }
                small { code { (id) } }
            }
            td.wrap {
                div.participants {
                    @for shard in shards {
                        span .prepared[one.prepared.contains(shard)] title=(format::group(language, *shard)) { (shard) }
                    }
                }
                small { (tr!(language, "{prepared} of {count} hold its locks", "{count} 个中有 {prepared} 个持有其锁")) }
            }
            td.number { (one.age_ms.map_or("–".into(), |age_ms| format::duration(language, age_ms))) }
        }
    }
}
