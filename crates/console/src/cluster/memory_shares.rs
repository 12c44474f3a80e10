//! The table of the nodes that have a memory cap, with the use and the limit of each share of that cap.

use super::model::Cluster;
use crate::format;
use crate::viewer::Viewer;
use maud::{Markup, html};
use status::json::MemoryShare;

/// Renders the table of memory shares, or nothing if no node has a memory cap.
pub(super) fn render(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let language = viewer.language;
    let capped = Vec::from_iter(cluster.members.iter().filter_map(|member| {
        let latest = cluster.report(member.id).filter(|latest| !latest.report.memory_shares.is_empty())?;
        Some((member.id, latest.age_ms, &latest.report.memory_shares))
    }));
    let title = language.pick("Memory cap", "进程内存上限");
    let columns = [
        ("data", language.pick("Data", "数据")),
        ("requests", language.pick("Requests", "请求")),
        ("output", language.pick("Output", "输出")),
        ("other", language.pick("Other", "其他")),
    ];
    html! {
        @if !capped.is_empty() {
            div #memory-shares .scroll tabindex="0" role="region" aria-label=(title) {
                table.data {
                    thead { tr {
                        th { (language.pick("Node", "节点")) }
                        th.number { (title) }
                        @for (_, label) in columns { th.number { (label) } }
                    } }
                    tbody { @for (node, age_ms, shares) in capped { tr.old[age_ms > 0] {
                        th scope="row" { (viewer.node_name(node)) }
                        td.number { (format::bytes(shares.iter().map(|share| share.limit_bytes).sum())) }
                        @for (name, label) in columns {
                            td.number data-share=(name) { (use_of(shares.iter().find(|it| it.name == name), label)) }
                        }
                    } } }
                }
            }
        }
    }
}

/// A share's use against its limit. A node of another release may lack the share.
fn use_of(share: Option<&MemoryShare>, label: &str) -> Markup {
    let Some(&MemoryShare { used_bytes, limit_bytes, .. }) = share else { return html! { "–" } };
    html! {
        (format::bytes(used_bytes)) " / " (format::bytes(limit_bytes)) " "
        meter value=(used_bytes) max=(limit_bytes) aria-label=(label) {}
    }
}
