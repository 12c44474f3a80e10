//! The matrix of shards by nodes: each replica's role and lag.

use super::model::{Cluster, Shard};
use crate::format;
use crate::language::Language;
use crate::layout;
use crate::viewer::Viewer;
use maud::{Markup, html};

/// With more shards than this, the cells are too narrow for text.
const WIDE_SHARDS_MAX: usize = 32;
/// A replica that is this many entries behind its leader is marked. Under load, a few are always in flight.
const LAG_MARKED_MIN: u64 = 100;
/// How many splits and moves are listed.
const CHANGES_MAX: usize = 6;

pub(super) fn render(viewer: &Viewer, cluster: &Cluster) -> Markup {
    let language = viewer.language;
    let shards: Vec<&Shard> = cluster.shards().collect();
    let is_wide = shards.len() <= WIDE_SHARDS_MAX;
    let per_heading = if is_wide { 1 } else { shards.len().div_ceil(16) };
    let title = language.pick("Shards", "分片");
    let roles = ["leader", "follower", "learner", "lagging", "lost"];
    let legend = html! { ul.legend { @for role in roles { li { i class={ "swatch " (role) } {} (role_name(language, role)) } } } };
    let table = html! {
        div.scroll tabindex="0" role="region" aria-label=(title) {
            table.matrix .dense[!is_wide] {
                thead { tr {
                    td {}
                    @for chunk in shards.chunks(per_heading) {
                        th scope="col" colspan=(chunk.len()) .leaderless[chunk.iter().any(|shard| shard.leader.is_none())] { (chunk[0].id) }
                    }
                } }
                tbody {
                    @for member in &cluster.members {
                        tr data-node=(member.id) {
                            th scope="row" { (viewer.node_name(member.id)) }
                            @for shard in &shards { (cell(language, cluster, shard, member.id, is_wide)) }
                        }
                    }
                }
                @if is_wide {
                    tfoot {
                        tr { th scope="row" { (language.pick("Term", "任期")) } @for shard in &shards { td { (shard.term) } } }
                        tr {
                            th scope="row" { (language.pick("Keys", "键数")) }
                            @for shard in &shards { td { (shard.keys.map_or("–".into(), |keys| format::compact(keys as f64))) } }
                        }
                    }
                }
            }
        }
        ul.changes { @for text in shards.iter().filter_map(|shard| change(viewer, shard)).take(CHANGES_MAX) { li { span.spinner {} (text) } } }
    };
    layout::card("shards", title, legend, table)
}

/// Describes the shard's split or move in progress, if there is one.
fn change(viewer: &Viewer, shard: &Shard) -> Option<String> {
    let (language, id) = (viewer.language, shard.id);
    let names = |nodes: &[u32]| format::list(language, nodes.iter().map(|node| viewer.node_name(*node)));
    let (from, to) = (names(&shard.leaving), names(&shard.arriving));
    Some(match shard.splits_into {
        Some(child) => tr!(
            language,
            "Shard {id} is being split: its upper slots become shard {child}",
            "分片 {id} 正在拆分：后一段槽位将成为分片 {child}"
        ),
        None if shard.arriving.is_empty() => return None,
        None if shard.leaving.is_empty() => {
            tr!(language, "Shard {id} is being copied to {to}", "分片 {id} 正在复制到{to}")
        }
        None => tr!(language, "Shard {id} is moving from {from} to {to}", "分片 {id} 正从{from}移到{to}"),
    })
}

fn role_name(language: Language, role: &str) -> &'static str {
    match role {
        "leader" => language.pick("Leader", "领导者"),
        "follower" => language.pick("Follower", "跟随者"),
        "learner" => language.pick("Learner", "学习者"),
        "lagging" => language.pick("Lagging", "落后"),
        _ => language.pick("Unreachable", "不可达"),
    }
}

fn cell(language: Language, cluster: &Cluster, shard: &Shard, node: u32, is_wide: bool) -> Markup {
    let Some(replica) = shard.replicas.iter().find(|replica| replica.node == node) else {
        return html! { td {} };
    };
    // A new leader doesn't know the lag of a replica that hasn't answered it yet.
    let lag = replica.lag.filter(|_| replica.durable > Some(0)).unwrap_or(0);
    let role = match () {
        _ if !cluster.is_up(node) => "lost",
        _ if shard.leader == Some(node) => "leader",
        _ if !replica.voter => "learner",
        _ if lag >= LAG_MARKED_MIN => "lagging",
        _ => "follower",
    };
    let mut title = format!("{}: {}", format::group(language, shard.id), role_name(language, role));
    if lag > 0 && role != "leader" {
        title += &tr!(language, ", lag {lag}", "，落后 {lag} 条");
    }
    html! {
        td class={ (role) @if shard.leaving.contains(&node) { " leaving" } } title=(title) {
            @if is_wide && role == "leader" { "★" } @else if is_wide && lag > 0 { "−" (format::compact(lag as f64)) }
        }
    }
}
