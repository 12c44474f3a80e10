//! A trace as a waterfall: the gateway's phases, and under each the work of every shard's leader.

use super::{Event, Trace};
use crate::format;
use crate::language::Language;
use crate::viewer::Viewer;
use maud::{Markup, html};

/// The most rows that are drawn. A command over all shards may have hundreds, and the raw trace has the rest.
const ROWS_MAX: usize = 80;

/// One bar, or a mark if it has no length.
struct Row {
    depth: u8,
    label: String,
    /// A class of `map.css`.
    kind: &'static str,
    start_us: u64,
    end_us: u64,
}

/// Draws a trace.
pub(crate) fn render(viewer: &Viewer, trace: &Trace) -> Markup {
    let (language, rows) = (viewer.language, rows(viewer, trace));
    let percent = |micros: u64| format!("{:.2}%", 100.0 * micros as f64 / trace.total_us.max(1) as f64);
    let hidden = rows.len().saturating_sub(ROWS_MAX);
    html! {
        div.waterfall data-messages=(trace.messages_json()) data-total=(trace.total_us) {
            ol {
                @for row in rows.iter().take(ROWS_MAX) {
                    li class={ (row.kind) " depth-" (row.depth) } {
                        span title=(row.label) { (row.label) }
                        svg aria-hidden="true" {
                            @if row.end_us > row.start_us {
                                rect x=(percent(row.start_us)) width=(percent(row.end_us - row.start_us)) y="5" height="10" rx="3" {}
                            } @else {
                                circle cx=(percent(row.start_us)) cy="10" r="4" {}
                            }
                        }
                        @let (took_us, at) = (row.end_us.saturating_sub(row.start_us), format::micros(row.start_us));
                        @if took_us > 0 { b { (format::micros(took_us)) } } @else { small { "@ " (at) } }
                    }
                }
                li.playhead aria-hidden="true" { i {} }
            }
            @if hidden > 0 { p.muted { (tr!(language, "Further steps in the raw trace: {hidden}.", "另有 {hidden} 步，见原始追踪。")) } }
            details {
                summary { (language.pick("Raw trace", "原始追踪")) }
                p.muted {
                    (language.pick(
                        "Clocks aren't compared: another node's work is drawn midway between the request and its reply.",
                        "各节点的时钟互不比较：其他节点上的工作画在请求与回复的正中间。",
                    ))
                }
                pre.scroll tabindex="0" { (trace.lines.join("\n")) }
            }
        }
    }
}

fn rows(viewer: &Viewer, trace: &Trace) -> Vec<Row> {
    let (language, gateway) = (viewer.language, viewer.node_name(trace.gateway));
    let label = tr!(language, "Front end on {gateway}", "{gateway}的前端");
    let mut rows = vec![Row { depth: 0, label, kind: "request", start_us: 0, end_us: trace.total_us }];
    // Each of the gateway's own events begins a phase, which has the shards' events up to the next phase.
    let starts: Vec<usize> =
        (0..trace.events.len()).filter(|index| trace.events[*index].group.is_none()).collect();
    for (nth, start) in starts.iter().enumerate() {
        let end = starts.get(nth + 1).copied().unwrap_or(trace.events.len());
        let end_us = trace.events.get(end).map_or(trace.total_us, |event| event.at_us);
        rows.extend(phase(language, trace, *start, end_us));
        let mut groups = Vec::new();
        for group in trace.events[start + 1..end].iter().filter_map(|event| event.group) {
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
        for group in groups {
            let events: Vec<usize> =
                (start + 1..end).filter(|index| trace.events[*index].group == Some(group)).collect();
            rows.push(shard(viewer, trace, group, &events));
            rows.extend(events.iter().filter_map(|index| step(viewer, trace, *index)));
        }
    }
    rows
}

fn phase(language: Language, trace: &Trace, index: usize, end_us: u64) -> Option<Row> {
    let Event { at_us, number, kind, .. } = &trace.events[index];
    let (shards, keys) = (format::plural((*number).into(), "shard"), format::plural((*number).into(), "key"));
    let (label, kind, end_us) = match kind.as_str() {
        "prepares" => (tr!(language, "Prepare on {shards}", "在 {number} 个分片上准备"), "request", end_us),
        "looks" => (tr!(language, "Atomic read", "原子读"), "request", end_us),
        "fetches" => (tr!(language, "Fetch {keys}", "读取 {number} 个键"), "request", end_us),
        "runs" => (tr!(language, "Execute", "执行"), "request", end_us),
        "blocks" => (tr!(language, "Blocked", "阻塞中"), "wait", end_us),
        "again" => {
            (tr!(language, "Conflict: attempt {number}", "冲突：第 {number} 次尝试"), "refusal", *at_us)
        }
        "agreed" if trace.previous(index, "prepares").is_some() => {
            (tr!(language, "Commit: all are prepared", "提交：全部准备就绪"), "reply", *at_us)
        }
        _ => return None,
    };
    Some(Row { depth: 0, label, kind, start_us: *at_us, end_us })
}

/// The row that spans all events of one group in a phase.
fn shard(viewer: &Viewer, trace: &Trace, group: u32, events: &[usize]) -> Row {
    let events = || events.iter().map(|index| &trace.events[*index]);
    let node = events().next_back().map_or(trace.gateway, |last| match last.kind.as_str() {
        "asked" | "replied" => last.number,
        _ => last.node,
    });
    let (name, node) = (format::group(viewer.language, group), viewer.node_name(node));
    Row {
        depth: 1,
        label: match events().rfind(|event| event.kind != "loaded").is_some_and(Event::is_follower_read) {
            true => tr!(viewer.language, "{name}, read at follower {node}", "{name}，由跟随者{node}读取"),
            false => tr!(viewer.language, "{name}, led by {node}", "{name}，领导者：{node}"),
        },
        kind: "request",
        start_us: events().map(|event| event.at_us).min().unwrap_or(0),
        end_us: events().map(|event| event.at_us).max().unwrap_or(0),
    }
}

fn step(viewer: &Viewer, trace: &Trace, index: usize) -> Option<Row> {
    let (language, event) = (viewer.language, &trace.events[index]);
    let (at_us, other) = (event.at_us, viewer.node_name(event.number));
    let since = |kind| trace.previous(index, kind).map_or(at_us, |event| event.at_us);
    let until = |kinds| trace.next(index, kinds).map_or(at_us, |event| event.at_us);
    let (label, kind, start_us, end_us) = match event.kind.as_str() {
        "stored" if event.number == event.node => {
            (tr!(language, "Leader's disk", "领导者的磁盘"), "replicate", since("proposed"), at_us)
        }
        "stored" => {
            (tr!(language, "Follower {other}", "跟随者：{other}"), "replicate", since("proposed"), at_us)
        }
        "committed" if trace.next(index, &["prepared"]).is_none() => {
            (tr!(language, "Committed", "已提交"), "reply", at_us, at_us)
        }
        "prepared" => (tr!(language, "Prepared", "准备就绪"), "reply", at_us, at_us),
        // A part of a cross-shard read begins with "holds", and ends with "read".
        "read" if trace.next(index, &["loaded"]).or(trace.previous(index, "loaded")).is_some() => {
            return None;
        }
        "loaded" => {
            let label = match event.number {
                0 => tr!(language, "Read from disk", "从磁盘读取"),
                _ => tr!(language, "Read from disk failed", "从磁盘读取失败"),
            };
            (label, "wait", since("read").min(since("holds")), at_us)
        }
        "read" => (tr!(language, "Read from memory", "从内存读取"), "reply", at_us, at_us),
        "stale" => (tr!(language, "Stale read from memory", "从内存读取（可能稍旧）"), "reply", at_us, at_us),
        "waits" => (
            tr!(language, "Waiting for a lock", "等待锁"),
            "wait",
            at_us,
            until(&["locks", "holds", "proposed", "read", "refused"]),
        ),
        "confirms" => {
            (tr!(language, "Confirming leadership", "确认领导权"), "replicate", at_us, until(&["read"]))
        }
        "refused" => (tr!(language, "Refused", "已拒绝"), "refusal", at_us, at_us),
        "blocks" => (tr!(language, "Blocked", "阻塞中"), "wait", at_us, until(&["offered"])),
        _ => return None,
    };
    Some(Row { depth: 2, label, kind, start_us, end_us })
}
