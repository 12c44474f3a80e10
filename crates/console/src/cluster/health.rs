//! The banner that shows the cluster's health, and what to do about it.
//!
//! [`status::health`] judges the cluster, as it does for `sihai status`. This module only words the findings
//! in the page's language.

use super::model::{Cluster, NodeState};
use crate::format::{self, plural};
use crate::layout::Tone;
use crate::viewer::Viewer;
use maud::{Markup, html};
use status::health::{Assessment, Finding, Health, Problem};
use status::json::Report;

/// The content of the banner.
struct Verdict {
    tone: Tone,
    headline: String,
    advice: String,
    /// The less urgent problems, each with its advice.
    others: Vec<(String, String)>,
}

/// The banner, with the id `health`.
pub(crate) fn banner(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let (language, assessed) = (viewer.language, cluster.assess());
    let verdict = match &assessed {
        Some((report, assessment)) => Wording { viewer, report, assessment }.verdict(),
        None => no_answer(viewer),
    };
    let up = cluster.members.iter().filter(|member| member.state == NodeState::Up).count();
    let groups = assessed.iter().flat_map(|(report, _)| &report.groups);
    let led = groups.filter(|group| group.group > 0 && group.leader.is_some()).count();
    let keys: Option<u64> = cluster.shards().map(|shard| shard.keys).sum();
    html! {
        section #health class={ "card health " (verdict.tone.class()) } {
            div.verdict role="status" {
                strong { (verdict.headline) }
                p { (verdict.advice) }
                @if !verdict.others.is_empty() {
                    ul { @for (problem, advice) in &verdict.others { li { b { (problem) } " " (advice) } } }
                }
            }
            dl.figures {
                div { dt { (language.pick("Nodes up", "在线节点")) } dd { (up) small { " / " (cluster.members.len()) } } }
                div { dt { (language.pick("Shards serving", "可用分片")) } dd { (led) small { " / " (cluster.shards().count()) } } }
                div { dt { (language.pick("Keys in shards", "分片中的键")) } dd { (keys.map_or("–".into(), format::count)) } }
                @if let Some(backup) = cluster.base().and_then(|report| report.backup.as_ref()) {
                    div { dt { (language.pick("Backup age", "备份延迟")) } dd { (format::duration(language, backup.lag_ms)) } }
                }
            }
        }
    }
}

fn no_answer(viewer: &Viewer) -> Verdict {
    Verdict {
        tone: Tone::Bad,
        headline: tr!(viewer.language, "No node answers.", "没有节点响应。"),
        advice: tr!(
            viewer.language,
            "Start them again: every acknowledged write is on their disks.",
            "请重新启动它们：所有已确认的写入都在磁盘上。"
        ),
        others: Vec::new(),
    }
}

/// Words an assessment for one viewer.
struct Wording<'a> {
    viewer: &'a Viewer,
    /// The report of the node that the cluster is seen from.
    report: &'a Report,
    assessment: &'a Assessment,
}

impl Wording<'_> {
    fn verdict(&self) -> Verdict {
        let language = self.viewer.language;
        let Some((first, rest)) = self.assessment.findings.split_first() else { return self.healthy() };
        let clause = self.clause(&first.problem);
        let headline = match self.assessment.health {
            Health::Down => self.sentence(&clause),
            _ => tr!(language, "Every shard serves, but {clause}.", "所有分片均可用，但{clause}。"),
        };
        // A node often reports the same problem for each shard. The first finding stands for them all.
        let mut shown = vec![first];
        for finding in rest {
            if finding.problem == Problem::Warning || shown.iter().all(|it| it.problem != finding.problem) {
                shown.push(finding);
            }
        }
        let others = shown[1..].iter().map(|it| (self.sentence(&self.clause(&it.problem)), self.advice(it)));
        let is_grave = shown.iter().any(|finding| self.is_grave(&finding.problem));
        let tone = if is_grave { Tone::Bad } else { Tone::Warn };
        Verdict { tone, headline, advice: self.advice(first), others: others.collect() }
    }

    /// Whether the problem makes commands fail until somebody acts, or puts data at risk.
    fn is_grave(&self, problem: &Problem) -> bool {
        match problem {
            Problem::Partition(sides) => sides[1].len() > 1,
            Problem::NoLeader { without_majority, .. } => *without_majority > 0,
            Problem::Fault(id) => self.report.nodes.iter().any(|node| node.id == *id && !node.is_serving()),
            Problem::ShardStopped { .. }
            | Problem::NoStorage
            | Problem::NoMetaMajority
            | Problem::ReplicasDiffer
            | Problem::DiskFull(_)
            | Problem::MirrorFailed(_)
            | Problem::MemoryFull(_) => true,
            _ => false,
        }
    }

    fn names(&self, nodes: &[u32]) -> String {
        format::list(self.viewer.language, nodes.iter().map(|node| self.viewer.node_name(*node)))
    }

    fn sentence(&self, clause: &str) -> String {
        let mut letters = clause.chars();
        let (initial, rest) = (String::from_iter(letters.next()).to_uppercase(), letters.as_str());
        tr!(self.viewer.language, "{initial}{rest}.", "{initial}{rest}。")
    }

    /// The problem as a part of a sentence.
    fn clause(&self, problem: &Problem) -> String {
        let (language, all) = (self.viewer.language, self.report.shards);
        let all_shards = plural(all.into(), "shard");
        let on = |node: &u32, english: &'static str, chinese: &'static str| {
            language.pick(english, chinese).replace("{node}", &self.viewer.node_name(*node))
        };
        match problem {
            Problem::Starting => tr!(language, "this node is starting", "本节点正在启动"),
            Problem::Partition(sides) => match &sides[1..].concat()[..] {
                [node] => on(node, "{node} is cut off from the others", "{node}与其他节点隔绝"),
                others => {
                    let (most, others) = (self.names(&sides[0]), self.names(others));
                    tr!(
                        language,
                        "the network is split: {most} can't reach {others}",
                        "网络已分区：{most}无法连通{others}"
                    )
                }
            },
            Problem::NoLeader { shards, without_majority: 0 } => {
                tr!(
                    language,
                    "no leader in {shards} of {all_shards}",
                    "{all} 个分片中有 {shards} 个没有领导者"
                )
            }
            Problem::NoLeader { without_majority, .. } => tr!(
                language,
                "no majority for {without_majority} of {all_shards}, whose keys can't be used here",
                "{all} 个分片中有 {without_majority} 个失去多数派：它们的键在此不可用"
            ),
            Problem::ShardStopped { shard } => {
                tr!(language, "shard {shard} has stopped", "分片 {shard} 已停止")
            }
            Problem::NoStorage => tr!(language, "no node can store a write", "没有节点能够保存写入"),
            Problem::NoMetaMajority => tr!(language, "the meta group has no majority", "元数据组失去多数派"),
            Problem::ReplicasDiffer => tr!(language, "replicas differ", "副本之间存在差异"),
            Problem::Missing(nodes) => {
                let (names, verb) = (self.names(nodes), if nodes.len() == 1 { "is" } else { "are" });
                tr!(language, "{names} {verb} unreachable", "{names}不可达")
            }
            Problem::BrokenLink(first, second) => {
                let names = self.names(&[*first, *second]);
                tr!(language, "{names} can't reach each other", "{names}之间不通")
            }
            Problem::Fault(node) => on(node, "there is a fault on {node}", "{node}出现故障"),
            Problem::DiskFull(node) => on(node, "the disk is full on {node}", "{node}的磁盘已满"),
            Problem::MirrorFailed(node) => on(node, "a mirror of {node} has failed", "{node}的镜像目录故障"),
            Problem::NotReady(node) => on(node, "{node} isn't ready yet", "{node}尚未就绪"),
            Problem::Backup => tr!(language, "the continuous backup needs attention", "持续备份需要处理"),
            Problem::Warning => tr!(language, "there is a warning", "有一条警告"),
            Problem::Change => tr!(language, "some replicas haven't settled yet", "部分副本尚未稳定"),
            Problem::MemoryFull(nodes) => {
                let names = self.names(nodes);
                tr!(language, "the memory limit is reached on {names}", "{names}已达到内存上限")
            }
            Problem::Overload(node) => on(node, "{node} is overloaded", "{node}过载"),
        }
    }

    /// The text that explains a problem, and says what to do about it.
    fn advice(&self, Finding { problem, text }: &Finding) -> String {
        let language = self.viewer.language;
        let reported = tr!(language, "Reported: {text}.", "报告：{text}。");
        let (english, chinese, addition) = match problem {
            Problem::Missing(nodes) => return self.restart_advice(nodes),
            Problem::Starting => (
                "It is reading its disk, or waiting for its cluster.",
                "它正在读取磁盘，或等待集群的消息。",
                None,
            ),
            Problem::Partition(_) => (
                "A shard serves only on the side that has its majority. Available and local databases serve on every side.",
                "分片只在拥有其多数派的一侧可用。可用模式和本地模式的数据库在每一侧都可读写。",
                None,
            ),
            Problem::NoLeader { without_majority: 0, .. } => (
                "An election takes about a second, and commands wait for it. If this lasts, check the links.",
                "选举约需一秒，命令会等待其完成。如果持续如此，请检查链路。",
                None,
            ),
            Problem::NoLeader { .. } => {
                ("Available databases keep serving.", "可用模式的数据库仍可读写。", Some(self.remedy()))
            }
            Problem::ShardStopped { .. } => ("Its keys can't be used.", "它的键不可用。", None),
            Problem::NoStorage => ("Every node has a fault of its disk.", "每个节点的磁盘都有故障。", None),
            Problem::NoMetaMajority => (
                "No setting, user or database can change, and the databases of an unfinished SWAPDB can't be used.",
                "无法更改设置、用户和数据库，未完成的 SWAPDB 所涉及的数据库也不可用。",
                None,
            ),
            Problem::BrokenLink(..) => (
                "Commands that need this link fail until it is restored.",
                "链路恢复之前，需要经过它的命令会失败。",
                None,
            ),
            Problem::DiskFull(_) => (
                "New data may be refused. Free space there, or delete keys.",
                "新数据可能被拒绝。请释放磁盘空间或删除键。",
                None,
            ),
            Problem::NotReady(_) | Problem::Change if self.assessment.health == Health::Down => {
                return reported;
            }
            Problem::NotReady(_) | Problem::Change => {
                ("This usually passes by itself.", "通常会自行恢复。", Some(reported))
            }
            Problem::Backup => ("Writes go on.", "写入不受影响。", Some(reported)),
            Problem::MemoryFull(_) => (
                "New data is refused. Raise the limit, delete keys, or add a node.",
                "新数据会被拒绝。请提高上限、删除键或添加节点。",
                None,
            ),
            Problem::Overload(_) => ("Send less, or add nodes.", "请降低负载或添加节点。", Some(reported)),
            Problem::ReplicasDiffer | Problem::Fault(_) | Problem::MirrorFailed(_) | Problem::Warning => {
                return reported;
            }
        };
        let sentences = [language.pick(english, chinese).to_string()].into_iter().chain(addition);
        Vec::from_iter(sentences).join(language.pick(" ", ""))
    }

    /// The advice for getting a majority back.
    fn remedy(&self) -> String {
        let absent = self.report.nodes.iter().filter(|node| !node.linked).map(|node| node.id);
        match self.names(&Vec::from_iter(absent)) {
            names if names.is_empty() => tr!(self.viewer.language, "Restore the links.", "请恢复链路。"),
            names => tr!(self.viewer.language, "Restart or reconnect {names}.", "请重启或重新连接{names}。"),
        }
    }

    fn restart_advice(&self, nodes: &[u32]) -> String {
        let (language, names) = (self.viewer.language, self.names(nodes));
        let risk = match self.assessment {
            Assessment { spare_nodes: 1.., .. } | Assessment { health: Health::Down, .. } => "",
            _ => language.pick("One more failure may stop shards. ", "再有一个故障就可能使分片停止服务。"),
        };
        // An empty node can't join a cluster that has lost its majority.
        let replacement = match self.viewer.console.demo.is_some() || self.assessment.health == Health::Down {
            true => "",
            false => language.pick(
                " To replace a node that is gone for good, join an empty one at its address.",
                "若节点已永久丢失，可在原地址加入一个空节点来替换。",
            ),
        };
        tr!(language, "{risk}Restart {names}.{replacement}", "{risk}请重启{names}。{replacement}")
    }

    fn healthy(&self) -> Verdict {
        let (language, report) = (self.viewer.language, self.report);
        let (disks, count) = (report.acknowledged_on_disks, report.shards);
        let shards = plural(count.into(), "shard");
        let has_several_hosts = report.nodes.iter().any(|node| node.host != report.nodes[0].host);
        let advice = match self.assessment.spare_nodes {
            0 if report.copies_wanted == 1 && has_several_hosts => tr!(
                language,
                "No node may fail, because replication-factor is 1.",
                "replication-factor 为 1，任何节点都不能故障。"
            ),
            0 => tr!(
                language,
                "It takes three nodes to survive the loss of one. Add nodes with sihai serve --join.",
                "需要三个节点才能承受一个节点的故障。可用 sihai serve --join 添加节点。"
            ),
            1 => tr!(
                language,
                "An acknowledged write is on {disks} disks, and any one node may fail.",
                "每次已确认的写入都在 {disks} 块磁盘上，任何一个节点都可以故障。"
            ),
            spare => tr!(
                language,
                "An acknowledged write is on {disks} disks, and any {spare} nodes may fail.",
                "每次已确认的写入都在 {disks} 块磁盘上，任何 {spare} 个节点都可以故障。"
            ),
        };
        let headline = tr!(language, "All is well: {shards} serving.", "一切正常：{count} 个分片均可用。");
        Verdict { tone: Tone::Good, headline, advice, others: Vec::new() }
    }
}
