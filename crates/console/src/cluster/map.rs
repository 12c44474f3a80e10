//! The map of nodes and links, as SVG. `packets.js` animates messages on it.

use super::model::{Cluster, Link, LinkState, Member, NodeState};
use crate::format;
use crate::language::Language;
use crate::viewer::Viewer;
use maud::{Markup, html};
use std::f64::consts::{PI, TAU};

const WIDTH: f64 = 560.0;
const HEIGHT: f64 = 380.0;
/// With more nodes than this, only the links of the console's own node have room for a label.
const LABELLED_NODES_MAX: usize = 5;
/// With more nodes than this, the nodes are drawn smaller and without a caption.
const LARGE_NODES_MAX: usize = 12;

#[derive(Clone, Copy)]
struct Point {
    x: f64,
    y: f64,
}

impl Point {
    fn translate(self) -> String {
        format!("translate({:.0} {:.0})", self.x, self.y)
    }

    fn towards(self, other: Self, fraction: f64) -> Self {
        Self { x: self.x + (other.x - self.x) * fraction, y: self.y + (other.y - self.y) * fraction }
    }
}

/// The position of one of `count` nodes, clockwise on an ellipse.
fn position(index: usize, count: usize) -> Point {
    let (start, radius_x, radius_y, centre_y) = match count {
        1 => (0.0, 0.0, 0.0, 175.0),
        2 => (PI, 150.0, 0.0, 175.0),
        3 => (-PI / 2.0, 200.0, 148.0, 226.0),
        4 => (-0.75 * PI, 205.0, 148.0, 190.0),
        _ => (-PI / 2.0, 172.0, 120.0, 192.0),
    };
    let angle = start + TAU * index as f64 / count as f64;
    Point { x: WIDTH / 2.0 + radius_x * angle.cos(), y: centre_y + radius_y * angle.sin() }
}

/// The map, with the id `map`. `with_client` adds the place from which the user's commands start.
pub(crate) fn render(viewer: &Viewer, cluster: &Cluster, with_client: bool) -> Markup {
    let count = cluster.members.len();
    let place =
        |node| position(cluster.members.iter().position(|member| member.id == node).unwrap_or(0), count);
    // The links of the console's own node are drawn last, so that no other link crosses their labels.
    let mut links: Vec<&Link> = cluster.links.iter().collect();
    links.sort_by_key(|link| cluster.viewpoint.is_some_and(|own| own == link.ends.0 || own == link.ends.1));
    let label = viewer.language.pick("Map of the cluster", "集群拓扑图");
    html! {
        svg #map .map viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } role="group" aria-label=(label) {
            g { @for link in links { (draw_link(viewer, cluster, link, place(link.ends.0), place(link.ends.1))) } }
            @if with_client {
                g.client data-node="client" data-x="44" data-y="30" transform="translate(44 30)" {
                    rect x="-34" y="-14" width="68" height="28" rx="7" {}
                    text dy="0.35em" { (viewer.language.pick("Client", "客户端")) }
                }
            }
            g { @for member in &cluster.members { (draw_node(viewer, cluster, member, place(member.id))) } }
            g.packets data-keep {}
        }
    }
}

/// The legend of the map's symbols.
pub(crate) fn legend(language: Language) -> Markup {
    html! {
        ul.legend {
            li { i.swatch.ring {} (language.pick("Share of leaders", "领导的分片占比")) }
            li { i.swatch.line {} (language.pick("Round-trip time", "往返时间")) }
        }
    }
}

fn draw_link(viewer: &Viewer, cluster: &Cluster, link: &Link, from: Point, to: Point) -> Markup {
    let (language, (first, second)) = (viewer.language, link.ends);
    let (class, text) = match link.state {
        LinkState::Cut => ("cut", tr!(language, "cut", "已切断")),
        _ if !cluster.is_up(first) || !cluster.is_up(second) => ("idle", String::new()),
        LinkState::Up(rtt_us) => ("up", rtt_us.map(format::micros).unwrap_or_default()),
        LinkState::Down => ("down", tr!(language, "down", "中断")),
        LinkState::Unknown => ("idle", String::new()),
    };
    let count = cluster.members.len();
    let is_own = cluster.viewpoint == Some(first) || cluster.viewpoint == Some(second);
    let is_minor = count > LABELLED_NODES_MAX && class == "up" && (!is_own || count > LARGE_NODES_MAX);
    // The diagonals of a square cross in the middle, where their labels would overlap.
    let is_diagonal = count == 4 && (from.x - to.x).abs() > 1.0 && (from.y - to.y).abs() > 1.0;
    let fraction = match cluster.viewpoint {
        _ if is_diagonal => 0.3,
        Some(own) if count > LABELLED_NODES_MAX && is_own => {
            if own == first {
                0.56
            } else {
                0.44
            }
        }
        _ => 0.5,
    };
    let path = format!("M{:.0} {:.0}L{:.0} {:.0}", from.x, from.y, to.x, to.y);
    html! {
        g class={ "link " (class) @if is_minor { " minor" } } data-link={ (first) "-" (second) } {
            title { (viewer.node_name(first)) " – " (viewer.node_name(second)) " " (text) }
            path.target d=(path) {}
            path.wire d=(path) {}
            @if !text.is_empty() {
                g.label transform=(from.towards(to, fraction).translate()) {
                    rect x="-26" y="-9" width="52" height="18" rx="9" {}
                    text dy="0.35em" { (text) }
                }
            }
        }
    }
}

/// A node's state in a few words.
pub(crate) fn state_text(language: Language, state: NodeState) -> String {
    match state {
        NodeState::Up => tr!(language, "up", "在线"),
        NodeState::Unreachable(..1000) => tr!(language, "unreachable", "不可达"),
        NodeState::Unreachable(silent_ms) => {
            let time = format::duration(language, silent_ms);
            tr!(language, "silent for {time}", "已失联 {time}")
        }
        NodeState::Paused => tr!(language, "paused", "已暂停"),
        NodeState::Killed => tr!(language, "killed", "已终止"),
    }
}

fn draw_node(viewer: &Viewer, cluster: &Cluster, member: &Member, at: Point) -> Markup {
    let (language, count, leads) = (viewer.language, cluster.members.len(), member.leads);
    let (class, caption) = match member.state {
        NodeState::Up => {
            let shards = format::plural(leads as u64, "shard");
            ("up", tr!(language, "leads {shards}", "领导 {leads} 个分片"))
        }
        state @ NodeState::Paused => ("paused", state_text(language, state)),
        state => ("down", state_text(language, state)),
    };
    let radius: f64 = match count {
        ..=LABELLED_NODES_MAX => 27.0,
        _ if count <= LARGE_NODES_MAX => 19.0,
        _ => (380.0 / count as f64).clamp(5.0, 14.0).round(),
    };
    let share = 100 * leads / cluster.shards().count().max(1);
    // Captions point away from the links.
    let offset = at.x - WIDTH / 2.0;
    let (anchor, x, y) = match offset {
        _ if count > 4 && offset.abs() > 100.0 => {
            (if offset < 0.0 { "end" } else { "start" }, (radius + 9.0).copysign(offset), -2.0)
        }
        _ if count > 2 && at.y < HEIGHT / 2.0 => ("middle", 0.0, -radius - 26.0),
        _ => ("middle", 0.0, radius + 21.0),
    };
    let (name, is_own) = (viewer.node_name(member.id), cluster.viewpoint == Some(member.id));
    let initial = match viewer.console.demo {
        Some(_) => crate::demo::brother(member.id, Language::Chinese).and_then(|name| name.chars().next()),
        None => None,
    };
    html! {
        g class={ "node " (class) @if is_own { " own" } @if count > LABELLED_NODES_MAX { " small" } }
            data-node=(member.id) data-x=(at.x.round()) data-y=(at.y.round()) transform=(at.translate()) {
            title { (name) ", " (member.address) ", " (caption) }
            circle.disc r=(radius) {}
            @if share > 0 {
                circle.share r=(radius) pathLength="100" stroke-dasharray={ (share) " 100" } transform="rotate(-90)" {}
            }
            text.number dy="0.35em" { (initial.map_or(member.id.to_string(), String::from)) }
            @if count <= LARGE_NODES_MAX {
                text.name x=(x) y=(y) text-anchor=(anchor) { (name) }
                text.caption x=(x) y=(y + 16.0) text-anchor=(anchor) { (caption) }
            }
        }
    }
}
