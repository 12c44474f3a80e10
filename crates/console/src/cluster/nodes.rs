//! The table of nodes, with each one's resources and the age of its report.

use super::map::state_text;
use super::model::{Cluster, Member, NodeState};
use crate::format;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use maud::{Markup, html};
use status::json::Report;

pub(super) fn render(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let language = viewer.language;
    let title = language.pick("Nodes", "节点");
    let figures = [
        language.pick("Clients", "客户端"),
        language.pick("Data", "数据"),
        language.pick("Memory", "内存"),
        language.pick("Disk free", "磁盘剩余"),
        language.pick("Uptime", "运行时间"),
    ];
    let head = html! {
        th { (language.pick("Node", "节点")) }
        th { (language.pick("State", "状态")) }
        th { (language.pick("Address", "地址")) }
        @for figure in figures { th.number { (figure) } }
        th { (language.pick("Release", "版本")) }
        th { (language.pick("Reported", "报告时间")) }
    };
    let rows = html! { @for member in &cluster.members { (row(viewer, cluster, member)) } };
    let table = html! {
        (layout::table(title, head, rows))
        (super::memory_shares::render(viewer, cluster))
        (super::value_caches::render(viewer, cluster))
    };
    layout::card("nodes", title, html! {}, table)
}

fn row(viewer: &Viewer, cluster: &Cluster, member: &Member) -> Markup {
    let (language, latest) = (viewer.language, cluster.report(member.id));
    let tone = match member.state {
        NodeState::Up => Tone::Good,
        NodeState::Paused => Tone::Warn,
        NodeState::Unreachable(_) | NodeState::Killed => Tone::Bad,
    };
    html! {
        tr data-node=(member.id) .old[latest.is_none_or(|latest| latest.age_ms > 0)] {
            th scope="row" {
                (viewer.node_name(member.id))
                @if cluster.viewpoint == Some(member.id) { " " (layout::badge(Tone::Neutral, language.pick("this node", "本节点"))) }
            }
            td { (layout::badge(tone, &state_text(language, member.state))) }
            td { code { (member.address) } }
            @if let Some(latest) = latest {
                @let (report, age) = (&latest.report, format::duration(language, latest.age_ms));
                td.number { (format::count(report.counters.clients)) }
                td.number { (data_of(viewer, report)) }
                td.number { (format::bytes(report.machine.memory_bytes)) }
                td.number { (format::bytes(report.disk.free_bytes)) }
                td.number { (format::duration(language, report.uptime_ms)) }
                td { (report.version) }
                td.age { @if latest.age_ms == 0 { (language.pick("now", "刚刚")) } @else { (tr!(language, "{age} ago", "{age}前")) } }
            } @else {
                @for _ in 0..5 { td.number { "–" } }
                td { "–" }
                td.age { (language.pick("no report", "无报告")) }
            }
        }
    }
}

/// Shows the size of a node's data against its memory limit.
fn data_of(viewer: &Viewer, report: &Report) -> Markup {
    let own = report.nodes.iter().find(|node| node.me);
    let Some((used, limit)) = own.and_then(|node| node.data_bytes.zip(node.capacity_bytes)) else {
        return html! { (format::bytes(report.machine.keyspace_bytes)) };
    };
    // A cache that evicts is meant to be full, so the meter warns only while writes are refused.
    let high = if own.is_some_and(|node| node.refusing_writes) { 0 } else { limit };
    html! {
        (format::bytes(used)) " / " (format::bytes(limit)) " "
        meter value=(used) max=(limit) high=(high) optimum="0" aria-label=(viewer.language.pick("Share of the limit", "上限占用比例")) {}
    }
}
