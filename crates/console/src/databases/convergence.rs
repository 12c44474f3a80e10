//! The convergence of available databases: which node lacks how many of another's changes, now and over the
//! last minute.
//!
//! All available databases share one version vector, so there is one matrix for all of them.

use super::inventory::{Database, Mode};
use super::lag::{Lag, Lags};
use crate::cluster::model::Cluster;
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use maud::{Markup, html};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How far back the chart goes.
const WINDOW: Duration = Duration::from_secs(60);
/// The chart's height, in its own units; its width is the window in milliseconds.
const HEIGHT: u64 = 100;

/// The backlog over time, since the page was opened.
#[derive(Default)]
pub(super) struct Convergence {
    backlogs: VecDeque<(Instant, u64)>,
}

impl Convergence {
    /// Records the present backlog, and renders the card.
    pub(super) fn render(&mut self, viewer: &Viewer, cluster: &Cluster, databases: &[Database]) -> Markup {
        let language = viewer.language;
        let title = language.pick("Convergence of available databases", "可用模式数据库的收敛");
        let has_available = databases.iter().any(|database| database.mode == Mode::Available);
        if !has_available || cluster.members.len() < 2 {
            let reason = match has_available {
                true => language.pick("There is only one node", "只有一个节点"),
                false => language.pick("No available database", "没有可用模式的数据库"),
            };
            let hint = language.pick(
                "With an available database on several nodes, this shows which changes each node still lacks.",
                "多个节点上有可用模式的数据库时，这里会显示每个节点还缺少多少变更。",
            );
            return layout::card("convergence", title, html! {}, layout::empty(reason, hint));
        }
        let lags = Lags::of(cluster);
        let now = Instant::now();
        self.backlogs.retain(|(at, _)| now - *at <= WINDOW);
        self.backlogs.push_back((now, lags.backlog()));
        let body = html! {
            div.convergence {
                div.stack { (verdict(viewer, cluster, &lags)) (self.chart(language, now)) }
                (matrix(viewer, cluster, &lags, self.peak()))
            }
        };
        layout::card("convergence", title, totals(language, cluster), body)
    }

    fn peak(&self) -> u64 {
        self.backlogs.iter().map(|(_, backlog)| *backlog).max().unwrap_or(0)
    }

    fn chart(&self, language: Language, now: Instant) -> Markup {
        let (peak, width) = (self.peak(), WINDOW.as_millis());
        let x = |at: Instant| width - (now - at).as_millis();
        let points = self.backlogs.iter().map(|(at, backlog)| {
            format!("{},{} ", x(*at), HEIGHT - (backlog * HEIGHT).div_ceil(peak.max(1)))
        });
        let points: String = points.collect();
        let start = self.backlogs.front().map_or(width, |(at, _)| x(*at));
        let peak_text = format::count(peak);
        html! {
            figure.backlog {
                figcaption {
                    span { (language.pick("Most changes that a node lacks", "单个节点缺少的最多变更数")) }
                    span { (tr!(language, "peak {peak_text}", "峰值 {peak_text}")) }
                }
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                    polygon points={ (start) "," (HEIGHT) " " (points) (width) "," (HEIGHT) } {}
                    polyline points=(points) {}
                }
                div.axis { span { (language.pick("1 min ago", "1 分钟前")) } span { (language.pick("now", "现在")) } }
            }
        }
    }
}

fn verdict(viewer: &Viewer, cluster: &Cluster, lags: &Lags) -> Markup {
    let language = viewer.language;
    let ids = || cluster.members.iter().map(|member| member.id);
    let base = cluster.base().map_or(0, |base| base.node);
    let is_near = |id: &u32| *id == base || lags.get(base, *id).is_some_and(|lag| lag.is_current);
    let (near, far): (Vec<u32>, Vec<u32>) = ids().partition(is_near);
    // If both sides of a partition report, as in the demo, the smaller side is named.
    let apart = if far.len() > near.len() && far.iter().all(|id| cluster.is_up(*id)) { near } else { far };
    let backlog = lags.backlog();
    let (count, changes) = (format::count(backlog), format::plural(backlog, "change"));
    let (tone, headline, detail) = if !apart.is_empty() {
        let names = format::list(language, apart.iter().map(|id| viewer.node_name(*id)));
        (
            Tone::Warn,
            tr!(language, "Out of contact: {names}", "失去联系：{names}"),
            language.pick(
                "Every node that runs still takes writes. They are merged when the nodes are in contact again.",
                "仍在运行的节点都可以继续写入；恢复联系后，这些写入会自动合并。",
            ),
        )
    } else if backlog > 0 {
        (
            Tone::Warn,
            tr!(language, "Converging: up to {changes} to go", "正在收敛：最多还差 {count} 项变更"),
            language.pick(
                "Changes spread by gossip, and anti-entropy repairs what it misses.",
                "变更通过 gossip 传播，遗漏的部分由反熵修复。",
            ),
        )
    } else if !lags.is_known() {
        (
            Tone::Neutral,
            tr!(language, "Comparing", "正在比对"),
            language.pick(
                "Some nodes haven't told each other yet what they have.",
                "部分节点尚未互相通报各自的进度。",
            ),
        )
    } else {
        (
            Tone::Good,
            tr!(language, "Converged", "已收敛"),
            language.pick(
                "No node is known to lack a change of another.",
                "没有发现任何节点缺少其他节点的变更。",
            ),
        )
    };
    html! { div class={ "verdict " (tone.class()) } { strong { (headline) } p { (detail) } } }
}

fn totals(language: Language, cluster: &Cluster) -> Markup {
    let states = || cluster.fresh().flat_map(|report| &report.available);
    // Every node counts the same conflicts, but only its own repairs.
    let conflicts = states().map(|state| state.conflicts).max().unwrap_or(0);
    let repairs: u64 = states().map(|state| state.repairs).sum();
    let (conflict_text, repair_text) =
        (format::plural(conflicts, "concurrent write"), format::plural(repairs, "repair"));
    html! { (tr!(language, "{conflict_text} merged · {repair_text}", "已合并 {conflicts} 次并发写入 · 修复 {repairs} 次")) }
}

/// The matrix of lags: a row for each node that has changes, and a column for each node that may lack them.
/// The bars are drawn to the scale of `peak`, so they shrink as the nodes converge.
fn matrix(viewer: &Viewer, cluster: &Cluster, lags: &Lags, peak: u64) -> Markup {
    let language = viewer.language;
    let caption = language.pick(
        "The most changes of the row's node that the column's node may lack. A write can be several changes.",
        "每格是该行节点已有、而该列节点可能还缺少的变更数上限。一次写入可能包含多项变更。",
    );
    html! {
        figure.lacking {
            figcaption { (caption) }
            div.scroll tabindex="0" role="region" aria-label=(caption) {
                table {
                    thead { tr { td {} @for peer in &cluster.members { th scope="col" { (viewer.node_name(peer.id)) } } } }
                    tbody {
                        @for holder in &cluster.members {
                            tr data-node=(holder.id) {
                                th scope="row" { (viewer.node_name(holder.id)) (row_note(language, cluster, holder.id)) }
                                @for peer in &cluster.members {
                                    @if peer.id == holder.id { td {} }
                                    @else { (cell(language, peer.id, lags.get(holder.id, peer.id), peak)) }
                                }
                            }
                        }
                    }
                }
            }
            ul.legend {
                li { span.swatch.good {} (language.pick("Lacks nothing", "已同步")) }
                li { span.swatch.warn {} (language.pick("Lacks changes", "缺少变更")) }
                li { span.swatch.neutral.outdated {} (language.pick("Out of contact: as last known", "失去联系：最后已知的状态")) }
            }
        }
    }
}

/// The age of a node's report, or the progress of its repair.
fn row_note(language: Language, cluster: &Cluster, node: u32) -> Markup {
    let note = match cluster.report(node) {
        None => Some(tr!(language, "no report", "无报告")),
        Some(latest) if latest.age_ms > 0 => {
            let age = format::duration(language, latest.age_ms);
            Some(tr!(language, "{age} ago", "{age}前"))
        }
        Some(latest) => latest.report.available.as_ref().and_then(|state| {
            let percent = state.fetched? * 100 / state.to_fetch?.max(1);
            Some(tr!(language, "repairing, {percent}%", "修复中 {percent}%"))
        }),
    };
    html! { @if let Some(note) = note { small { (note) } } }
}

fn cell(language: Language, peer: u32, lag: Option<Lag>, peak: u64) -> Markup {
    let Some(Lag { missing: Some(missing), is_current }) = lag else {
        return html! { td.neutral data-peer=(peer) title=(language.pick("Unknown", "未知")) { "?" } };
    };
    let tone = match missing {
        1.. => Tone::Warn,
        0 if is_current => Tone::Good,
        0 => Tone::Neutral,
    };
    html! {
        td class={ (tone.class()) @if !is_current { " outdated" } } data-peer=(peer) {
            (format::count(missing))
            @if !is_current { span.visually-hidden { (language.pick(", as last known", "（最后已知）")) } }
            @if missing > 0 { svg aria-hidden="true" { rect width={ ((missing * 100).div_ceil(peak.max(missing))) "%" } height="3" rx="1.5" {} } }
        }
    }
}
