//! One sentence on the cluster's health, and what to do about it.

use super::model::{Cluster, LinkState, NodeState, Shard};
use crate::format::{self, plural};
use crate::layout::Tone;
use crate::viewer::Viewer;
use maud::{Markup, html};
use status::json::Node;

/// A shorter wait for admission is an ordinary burst.
const OVERLOAD_WAIT_MS: u64 = 100;

/// The most pressing thing to know.
struct Finding {
    tone: Tone,
    headline: String,
    advice: String,
}

/// The banner, with the id `health`.
pub(crate) fn banner(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let checks = [
        starting,
        leaderless,
        meta_group_lost,
        faults,
        divergence,
        capacity,
        missing_nodes,
        broken_links,
        catching_up,
        overload,
        backup_behind,
        backup_problem,
    ];
    let finding =
        checks.iter().find_map(|check| check(viewer, cluster)).unwrap_or_else(|| healthy(viewer, cluster));
    let language = viewer.language;
    let up = cluster.members.iter().filter(|member| member.state == NodeState::Up).count();
    let led = cluster.shards().filter(|shard| shard.leader.is_some()).count();
    let keys: Option<u64> = cluster.shards().map(|shard| shard.keys).sum();
    html! {
        section #health class={ "card health " (finding.tone.class()) } {
            div.verdict role="status" { strong { (finding.headline) } p { (finding.advice) } }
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

fn names(viewer: &Viewer, nodes: &[u32]) -> String {
    format::list(viewer.language, nodes.iter().map(|node| viewer.node_name(*node)))
}

fn absent(cluster: &Cluster) -> Vec<u32> {
    cluster.members.iter().filter(|member| member.state != NodeState::Up).map(|member| member.id).collect()
}

/// How many more of its voters a shard can lose; negative if no voter can reach a majority.
fn spare_voters(cluster: &Cluster, shard: &Shard) -> isize {
    let voters = || shard.replicas.iter().filter(|replica| replica.voter).map(|replica| replica.node);
    let reach = |node| voters().filter(|other| cluster.are_connected(node, *other)).count();
    voters().map(reach).max().unwrap_or(0) as isize - (voters().count() / 2 + 1) as isize
}

fn starting(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    if cluster.base().is_none() {
        return Some(Finding {
            tone: Tone::Bad,
            headline: tr!(language, "No node answers.", "没有节点响应。"),
            advice: tr!(
                language,
                "Start them again: every acknowledged write is on their disks.",
                "请重新启动它们：所有已确认的写入都在磁盘上。"
            ),
        });
    }
    cluster.groups.is_empty().then(|| Finding {
        tone: Tone::Warn,
        headline: tr!(language, "This node is starting.", "本节点正在启动。"),
        advice: tr!(
            language,
            "It is reading its disk, or waiting for its cluster.",
            "它正在读取磁盘，或等待集群的消息。"
        ),
    })
}

fn leaderless(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let lost: Vec<&Shard> = cluster.shards().filter(|shard| shard.leader.is_none()).collect();
    let (count, all) = (lost.len(), cluster.shards().count());
    if count == 0 {
        return None;
    }
    let stopped = lost.iter().filter(|shard| spare_voters(cluster, shard) < 0).count();
    if stopped == 0 {
        return Some(Finding {
            tone: Tone::Warn,
            headline: tr!(
                language,
                "No leader in {count} of {all} shards.",
                "{all} 个分片中有 {count} 个没有领导者。"
            ),
            advice: tr!(
                language,
                "An election takes about a second, and commands wait for it. If this lasts, check the links.",
                "选举约需一秒，命令会等待其完成。如果持续如此，请检查链路。"
            ),
        });
    }
    let remedy = remedy(viewer, cluster);
    Some(Finding {
        tone: Tone::Bad,
        headline: tr!(
            language,
            "No majority for {stopped} of {all} shards: their keys can't be used here.",
            "{all} 个分片中有 {stopped} 个失去多数派：它们的键在此不可用。"
        ),
        advice: tr!(
            language,
            "{remedy} Available databases keep serving.",
            "{remedy}可用模式的数据库仍可读写。"
        ),
    })
}

fn faults(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    // `broken_links` knows both ends.
    let mut all = cluster.fresh().flat_map(|report| &report.nodes).flat_map(|node| {
        node.faults.iter().filter(|fault| fault.kind != "broken_link").map(move |fault| (node, fault))
    });
    let (node, fault) = all.next()?;
    let (name, text) = (viewer.node_name(node.id), &fault.text);
    Some(Finding {
        tone: if node.serving == Some(false) { Tone::Bad } else { Tone::Warn },
        headline: tr!(language, "There is a fault on {name}.", "{name}出现故障。"),
        advice: tr!(language, "It reports: {text}.", "节点报告：{text}。"),
    })
}

fn meta_group_lost(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let (language, meta) = (viewer.language, cluster.groups.first()?);
    let remedy = remedy(viewer, cluster);
    (meta.leader.is_none() && spare_voters(cluster, meta) < 0).then(|| Finding {
        tone: Tone::Bad,
        headline: tr!(language, "The meta group has no majority.", "元数据组失去多数派。"),
        advice: tr!(
            language,
            "{remedy} Until then, no setting, user or database can change, and the databases of an unfinished SWAPDB can't be used.",
            "{remedy}在此之前无法更改设置、用户和数据库，未完成的 SWAPDB 所涉及的数据库也不可用。"
        ),
    })
}

/// How to get a majority back.
fn remedy(viewer: &Viewer, cluster: &Cluster) -> String {
    let language = viewer.language;
    match names(viewer, &absent(cluster)) {
        names if names.is_empty() => tr!(language, "Restore the links.", "请恢复链路。"),
        names => tr!(language, "Restart or reconnect {names}.", "请重启或重新连接{names}。"),
    }
}

fn divergence(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let (language, difference) = (viewer.language, cluster.base()?.comparison.as_ref()?.differences.first()?);
    Some(Finding {
        tone: Tone::Bad,
        headline: tr!(language, "Replicas differ.", "副本之间存在差异。"),
        advice: tr!(
            language,
            "The last comparison reports: {difference}.",
            "最近一次比对报告：{difference}。"
        ),
    })
}

fn overload(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let report = cluster.fresh().find(|report| report.counters.admission_wait_ms >= OVERLOAD_WAIT_MS)?;
    let (name, count) = (viewer.node_name(report.node), format::count(report.counters.admission_waiting));
    let wait = format::duration(language, report.counters.admission_wait_ms);
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(
            language,
            "Every shard serves, but {name} is overloaded.",
            "所有分片均可用，但{name}过载。"
        ),
        advice: tr!(
            language,
            "Clients waiting for admission: {count}, for up to {wait}. Send less, or add nodes.",
            "{count} 个客户端正在等待准入，最长已等待 {wait}。请降低负载或添加节点。"
        ),
    })
}

fn capacity(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let those = |is_full: fn(&Node) -> bool| {
        let nodes: Vec<u32> =
            cluster.base()?.nodes.iter().filter(|node| is_full(node)).map(|node| node.id).collect();
        (!nodes.is_empty()).then(|| names(viewer, &nodes))
    };
    let (headline, advice) = if let Some(names) = those(|node| node.disk_full) {
        (
            tr!(language, "The disk is full on {names}.", "{names}的磁盘已满。"),
            tr!(
                language,
                "New data may be refused. Free space there, or delete keys.",
                "新数据可能被拒绝。请释放磁盘空间或删除键。"
            ),
        )
    } else if let Some(names) = those(|node| node.memory_full || node.refusing_writes) {
        (
            tr!(language, "The memory limit is reached on {names}.", "{names}已达到内存上限。"),
            tr!(
                language,
                "New data is refused. Raise the limit, delete keys, or add a node.",
                "新数据会被拒绝。请提高上限、删除键或添加节点。"
            ),
        )
    } else {
        let report = cluster.fresh().find(|report| !report.disk.degraded.is_empty())?;
        let (name, mirrors) = (viewer.node_name(report.node), report.disk.degraded.join(", "));
        (
            tr!(language, "A mirror of {name} has failed: {mirrors}.", "{name}的镜像目录故障：{mirrors}。"),
            tr!(language, "Replace that disk, and restart the node.", "请更换该磁盘并重启节点。"),
        )
    };
    Some(Finding { tone: Tone::Bad, headline, advice })
}

fn missing_nodes(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let (language, absent) = (viewer.language, absent(cluster));
    let names = (!absent.is_empty()).then(|| names(viewer, &absent))?;
    let verb = if absent.len() == 1 { "is" } else { "are" };
    let risk = if cluster.shards().any(|shard| spare_voters(cluster, shard) <= 0) {
        language.pick("One more failure may stop shards. ", "再有一个故障就可能使分片停止服务。")
    } else {
        ""
    };
    let replacement = match viewer.console.demo {
        Some(_) => "",
        None => language.pick(
            " To replace a node that is gone for good, join an empty one at its address.",
            "若节点已永久丢失，可在原地址加入一个空节点来替换。",
        ),
    };
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(
            language,
            "Every shard serves, but {names} {verb} unreachable.",
            "所有分片均可用，但{names}不可达。"
        ),
        advice: tr!(language, "{risk}Restart {names}.{replacement}", "{risk}请重启{names}。{replacement}"),
    })
}

fn broken_links(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let link = cluster.links.iter().find(|link| matches!(link.state, LinkState::Down | LinkState::Cut))?;
    let nodes = || cluster.members.iter().map(|member| member.id);
    let isolated =
        nodes().find(|node| nodes().filter(|other| cluster.are_connected(*node, *other)).count() == 1);
    if let Some(name) = isolated.map(|node| viewer.node_name(node)) {
        return Some(Finding {
            tone: Tone::Warn,
            headline: tr!(
                language,
                "Every shard serves, but {name} is cut off from the others.",
                "所有分片均可用，但{name}与其他节点隔绝。"
            ),
            advice: tr!(
                language,
                "Until the links are restored, {name} serves only available and local databases.",
                "链路恢复之前，{name}只能提供可用模式和本地模式的数据库。"
            ),
        });
    }
    let (first, second) = (viewer.node_name(link.ends.0), viewer.node_name(link.ends.1));
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(
            language,
            "Every shard has a leader, but {first} and {second} can't reach each other.",
            "所有分片都有领导者，但{first}与{second}之间不通。"
        ),
        advice: tr!(
            language,
            "Commands that need this link fail until it is restored.",
            "链路恢复之前，需要经过它的命令会失败。"
        ),
    })
}

fn catching_up(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let report = cluster.fresh().find(|report| report.unsettled().next().is_some())?;
    let (name, reason) = (viewer.node_name(report.node), report.unsettled().next()?);
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(
            language,
            "Every shard serves, but {name} isn't ready yet.",
            "所有分片均可用，但{name}尚未就绪。"
        ),
        advice: tr!(
            language,
            "This usually passes by itself. It reports: {reason}.",
            "通常会自行恢复。节点报告：{reason}。"
        ),
    })
}

fn backup_problem(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let (language, report) = (viewer.language, cluster.base()?);
    let stopped = report.stopped_backup.as_ref().and_then(|stopped| stopped.warning());
    let problem = report.backup.as_ref().and_then(|backup| backup.problems.first().cloned()).or(stopped)?;
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(language, "The continuous backup needs attention.", "持续备份需要处理。"),
        advice: tr!(language, "Writes go on. It reports: {problem}", "写入不受影响。备份报告：{problem}"),
    })
}

fn backup_behind(viewer: &Viewer, cluster: &Cluster) -> Option<Finding> {
    let language = viewer.language;
    let backup = cluster.base()?.backup.as_ref().filter(|backup| backup.behind)?;
    let lag = format::duration(language, backup.lag_ms);
    Some(Finding {
        tone: Tone::Warn,
        headline: tr!(language, "The continuous backup is {lag} behind.", "持续备份已落后 {lag}。"),
        advice: match &backup.error {
            Some(error) => {
                tr!(language, "Writes go on. It reports: {error}", "写入不受影响。备份报告：{error}")
            }
            None => tr!(
                language,
                "Writes go on. It is taking a full backup, or its store is slow.",
                "写入不受影响。它正在进行全量备份，或其存储较慢。"
            ),
        },
    })
}

fn healthy(viewer: &Viewer, cluster: &Cluster) -> Finding {
    let language = viewer.language;
    let disks = cluster.base().map_or(0, |report| report.acknowledged_on_disks);
    let count = cluster.shards().count();
    let shards = plural(count as u64, "shard");
    let spare = cluster.shards().map(|shard| spare_voters(cluster, shard)).min().unwrap_or(1);
    let advice = if spare > 1 {
        tr!(
            language,
            "An acknowledged write is on {disks} disks, and any {spare} nodes may fail.",
            "每次已确认的写入都在 {disks} 块磁盘上，任何 {spare} 个节点都可以故障。"
        )
    } else if spare == 0
        && cluster.base().is_some_and(|report| {
            report.copies_wanted == 1 && report.nodes.iter().any(|node| node.host != report.nodes[0].host)
        })
    {
        tr!(
            language,
            "No node may fail, because replication-factor is 1.",
            "replication-factor 为 1，任何节点都不能故障。"
        )
    } else if spare == 1 {
        tr!(
            language,
            "An acknowledged write is on {disks} disks, and any one node may fail.",
            "每次已确认的写入都在 {disks} 块磁盘上，任何一个节点都可以故障。"
        )
    } else {
        tr!(
            language,
            "It takes three nodes to survive the loss of one. Add nodes with sihai serve --join.",
            "需要三个节点才能承受一个节点的故障。可用 sihai serve --join 添加节点。"
        )
    };
    Finding {
        tone: Tone::Good,
        headline: tr!(language, "All is well: {shards} serving.", "一切正常：{count} 个分片均可用。"),
        advice,
    }
}
