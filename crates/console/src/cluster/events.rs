//! The list of recent events. Related events share a line, because a node's failure is seen by every peer,
//! and causes an election in many shards.

use crate::format::{self, plural};
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use base::OrdSet;
use maud::{Markup, html};
use status::gather::{Event, EventKind, Reason};
use std::mem::discriminant;

/// Similar events within this time share a line.
const BURST_MS: u64 = 3_000;
const LINES_MAX: usize = 40;

/// Events of one kind about one node.
struct Burst {
    /// The time of the latest event.
    at_ms: u64,
    kind: EventKind,
    subject: u32,
    /// The events' groups, or the nodes that saw the events.
    details: OrdSet<u32>,
}

pub(super) fn title(language: Language) -> &'static str {
    language.pick("Recent events", "最近事件")
}

pub(super) fn render(viewer: &Viewer, events: Vec<(u32, &Event)>) -> Markup {
    let language = viewer.language;
    let bursts = bursts(events);
    let body = html! {
        @if bursts.is_empty() {
            (layout::empty(
                language.pick("Nothing has happened", "暂无事件"),
                language.pick("Elections, joins and repairs are listed here.", "选举、节点加入和修复会列在这里。"),
            ))
        } @else {
            ol.events tabindex="0" aria-label=(title(language)) {
                @for burst in &bursts {
                    @let (tone, text) = describe(viewer, burst);
                    li class=(tone.class()) { span { (text) } (format::clock(burst.at_ms)) }
                }
            }
        }
    };
    layout::card("events", title(language), html! {}, body)
}

/// The latest bursts, newest first.
fn bursts(mut events: Vec<(u32, &Event)>) -> Vec<Burst> {
    events.sort_by_key(|(_, event)| event.at_ms);
    let mut bursts: Vec<Burst> = Vec::new();
    for (reporter, &Event { at_ms, kind }) in events.into_iter().rev() {
        let (subject, detail) = match kind {
            EventKind::Unknown => continue,
            EventKind::Started | EventKind::Repaired => (reporter, 0),
            EventKind::Elected { group, .. }
            | EventKind::SnapshotInstalled { group }
            | EventKind::Split { group }
            | EventKind::SplitDecided { group, .. }
            | EventKind::Moved { group, .. }
            | EventKind::TransactionRecovery { group } => (reporter, group),
            EventKind::Joined { member } | EventKind::Removed { member } => (member, reporter),
            EventKind::LinkDown { peer } | EventKind::LinkUp { peer } => (peer, reporter),
        };
        let is_full = bursts.len() == LINES_MAX;
        let mut recent = bursts.iter_mut().rev().take_while(|burst| burst.at_ms - at_ms <= BURST_MS);
        match recent.find(|burst| burst.subject == subject && are_alike(burst.kind, kind)) {
            Some(burst) => _ = burst.details.insert(detail),
            None if is_full => break,
            None => bursts.push(Burst { at_ms, kind, subject, details: [detail].into() }),
        }
    }
    bursts
}

fn are_alike(first: EventKind, second: EventKind) -> bool {
    let details = |kind| match kind {
        EventKind::SplitDecided { reason, .. } => Some((reason, None)),
        EventKind::Moved { from, to, leadership, reason, .. } => Some((reason, Some((from, to, leadership)))),
        _ => None,
    };
    discriminant(&first) == discriminant(&second) && details(first) == details(second)
}

fn reason_text(language: Language, reason: Reason) -> &'static str {
    match reason {
        Reason::TooLarge => language.pick("larger than shard-bytes-max", "超过 shard-bytes-max"),
        Reason::FewShards => language.pick("too few shards to use all nodes", "分片太少，用不上所有节点"),
        Reason::Memory => language.pick("a node is short of memory", "有节点内存紧张"),
        Reason::Saturated => language.pick("the leader is saturated", "领导者已满载"),
        Reason::UnevenData => language.pick("to even out the data", "为了均衡数据"),
        Reason::UnevenLoad => language.pick("to even out the load", "为了均衡负载"),
        Reason::LeaderZone => language.pick("back into the leader-zone", "回到 leader-zone"),
        Reason::Distance => language.pick("nearer to a majority", "离多数派更近"),
        Reason::LeaderPlacement => language.pick("back to the primary", "回到主节点"),
        Reason::Operator => language.pick("at an operator's request", "应管理员的要求"),
        Reason::Unknown => language.pick("see the log", "原因见日志"),
    }
}

fn describe(viewer: &Viewer, burst: &Burst) -> (Tone, String) {
    let (language, node, count) = (viewer.language, viewer.node_name(burst.subject), burst.details.len());
    let groups = match (burst.details.first(), burst.details.iter().filter(|group| **group > 0).count()) {
        (Some(0), 0) => tr!(language, "the meta group", "元数据组"),
        (Some(group), _) if count == 1 => tr!(language, "shard {group}", "分片 {group}"),
        (_, shards) => {
            let english = plural(shards as u64, "shard");
            tr!(language, "{english}", " {shards} 个分片")
        }
    };
    let peers = match count {
        ..=3 => format::list(language, burst.details.iter().map(|node| viewer.node_name(*node))),
        _ => tr!(language, "{count} nodes", "{count} 个节点"),
    };
    match burst.kind {
        EventKind::Started => (Tone::Good, tr!(language, "{node} started", "{node}已启动")),
        EventKind::Elected { .. } => (
            Tone::Neutral,
            tr!(language, "{node} was elected to lead {groups}", "{node}当选{groups}的领导者"),
        ),
        EventKind::Joined { .. } => {
            (Tone::Good, tr!(language, "{node} joined the cluster", "{node}加入集群"))
        }
        EventKind::Removed { .. } => (Tone::Warn, tr!(language, "{node} was removed", "{node}已被移除")),
        EventKind::LinkDown { .. } => {
            (Tone::Bad, tr!(language, "{peers} lost contact with {node}", "{peers}与{node}失去联系"))
        }
        EventKind::LinkUp { .. } => {
            (Tone::Good, tr!(language, "{peers} regained contact with {node}", "{peers}与{node}恢复联系"))
        }
        EventKind::Split { .. } => {
            (Tone::Neutral, tr!(language, "{node} split {groups}", "{node}拆分了{groups}"))
        }
        EventKind::SplitDecided { reason, .. } => {
            let why = reason_text(language, reason);
            (
                Tone::Neutral,
                tr!(language, "The balancer splits {groups}: {why}", "均衡器决定拆分{groups}：{why}"),
            )
        }
        EventKind::Moved { from, to, leadership, reason, .. } => {
            let (from, to, why) =
                (viewer.node_name(from), viewer.node_name(to), reason_text(language, reason));
            let what = if leadership {
                language.pick("The leadership", "领导权")
            } else {
                language.pick("A replica", "副本")
            };
            (
                Tone::Neutral,
                tr!(
                    language,
                    "{what} of {groups} moves from {from} to {to}: {why}",
                    "{groups}的{what}从{from}移到{to}：{why}"
                ),
            )
        }
        EventKind::SnapshotInstalled { .. } => (
            Tone::Neutral,
            tr!(language, "{node} received a snapshot of {groups}", "{node}收到{groups}的快照"),
        ),
        EventKind::Repaired => (
            Tone::Neutral,
            tr!(
                language,
                "Anti-entropy repaired the available databases of {node}",
                "反熵修复了{node}的可用模式数据库"
            ),
        ),
        EventKind::TransactionRecovery { .. } => (
            Tone::Warn,
            tr!(
                language,
                "{node} began to recover a transaction in {groups}",
                "{node}开始恢复{groups}中的事务"
            ),
        ),
        EventKind::Unknown => (Tone::Neutral, node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_and_its_elections_take_two_lines() {
        let event = |at_ms, kind| Event { at_ms, kind };
        let lost = event(10_000, EventKind::LinkDown { peer: 3 });
        let elected = [1, 2, 3].map(|group| event(10_400, EventKind::Elected { group, term: 2 }));
        let earlier = event(1_000, EventKind::Elected { group: 4, term: 1 });
        let events =
            [(1, &earlier), (1, &lost), (2, &lost)].into_iter().chain(elected.iter().map(|event| (1, event)));
        let lines: Vec<_> =
            bursts(events.collect()).iter().map(|it| (it.at_ms, it.subject, it.details.len())).collect();
        assert_eq!(lines, [(10_400, 1, 3), (10_000, 3, 2), (1_000, 1, 1)]);
    }
}
