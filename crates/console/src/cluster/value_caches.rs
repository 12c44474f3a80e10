//! The table of the nodes that keep values on disk.

use super::model::Cluster;
use crate::format;
use crate::viewer::Viewer;
use maud::{Markup, html};

/// Renders the table of value caches, or nothing if no node has a value cache.
pub(super) fn render(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let language = viewer.language;
    let caches = Vec::from_iter(cluster.members.iter().filter_map(|member| {
        let latest = cluster.report(member.id)?;
        Some((member.id, latest.age_ms, latest.report.value_cache?))
    }));
    let figures = [
        language.pick("Value cache", "值缓存"),
        language.pick("Only on disk", "仅在磁盘"),
        language.pick("Fixed in memory", "常驻内存"),
        language.pick("Hit rate", "命中率"),
        language.pick("Mean load time", "平均加载时间"),
    ];
    html! {
        @if !caches.is_empty() {
            div.scroll tabindex="0" role="region" aria-label=(figures[0]) {
                table.data {
                    thead { tr {
                        th { (language.pick("Node", "节点")) }
                        @for figure in figures { th.number { (figure) } }
                    } }
                    tbody { @for (node, age_ms, cache) in caches { tr.old[age_ms > 0] {
                        th scope="row" { (viewer.node_name(node)) }
                        td.number { (format::bytes(cache.resident_bytes)) " / " (format::bytes(cache.bytes)) }
                        td.number { (format::bytes(cache.cold_bytes)) }
                        td.number { (format::bytes(cache.fixed_bytes)) }
                        td.number { (cache.hit_percent().map_or("–".into(), |percent| format!("{percent:.1}%"))) }
                        td.number { (cache.mean_load_us().map_or("–".into(), format::micros)) }
                    } } }
                }
            }
        }
    }
}
