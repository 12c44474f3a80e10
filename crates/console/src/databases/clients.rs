//! The clients of all nodes.

use super::topic::{Content, Topic};
use crate::cluster::model::Cluster;
use crate::viewer::Viewer;
use crate::{format, layout};
use maud::{Markup, html};
use status::gather::{Client, Clients};

/// How many clients are shown. The most recently active clients are chosen.
const ROWS_MAX: usize = 100;

pub(super) fn render(viewer: &Viewer, cluster: &Cluster, topic: &Topic<Clients>) -> Markup {
    let language = viewer.language;
    let title = language.pick("Clients", "客户端");
    topic.card(viewer, cluster, ("clients", title), |reports| {
        let all = reports.iter().flat_map(|it| it.report.clients.iter().map(|client| (it.node, client)));
        let mut shown: Vec<(u32, &Client)> = all.collect();
        if shown.is_empty() {
            let hint = language.pick("No node has reported a client.", "没有节点报告任何客户端。");
            return Content {
                summary: None,
                body: layout::empty(language.pick("No clients", "没有客户端"), hint),
            };
        }
        shown.sort_by_key(|(_, client)| client.idle_s);
        shown.truncate(ROWS_MAX);
        // Activity doesn't change this order, so that rows stay where the reader saw them.
        shown.sort_by_key(|(node, client)| (is_monitor(client), *node, client.id));
        let connected: u64 = reports.iter().map(|it| it.report.count).sum();
        let (count, rows) = (format::count(connected), shown.len());
        let summary = match connected > rows as u64 {
            true => tr!(
                language,
                "The {rows} most recently active of {count}",
                "共 {count} 个，显示最近活跃的 {rows} 个"
            ),
            false => tr!(language, "{count} connected", "共 {count} 个连接"),
        };
        let head = html! {
            th { (language.pick("Name", "名称")) }
            th { (language.pick("Address", "地址")) }
            th { (language.pick("Node", "节点")) }
            th { (language.pick("User", "用户")) }
            th { (language.pick("Library", "客户端库")) }
            th { (language.pick("Last command", "最近的命令")) }
            th.number { (language.pick("Database", "数据库")) }
            th.number { (language.pick("Idle", "空闲")) }
            th.number { (language.pick("Connected", "已连接")) }
        };
        let rows = html! { @for (node, client) in shown { (row(viewer, node, client)) } };
        Content { summary: Some(summary), body: layout::table(title, head, rows) }
    })
}

/// Whether a client only watches the cluster, as an open console does.
fn is_monitor(client: &Client) -> bool {
    client.command == "sihai|gather"
}

fn row(viewer: &Viewer, node: u32, client: &Client) -> Markup {
    let language = viewer.language;
    let text = |text: &str| {
        html! { @if text.is_empty() { td.muted { "–" } } @else { td.clipped title=(format::visible(text)) { (format::visible(text)) } } }
    };
    let seconds = |seconds: u64| match seconds {
        0 => tr!(language, "< 1 s", "< 1 秒"),
        _ => format::duration(language, seconds * 1000),
    };
    html! {
        tr .muted[is_monitor(client)] {
            (text(&client.name))
            td { code { (client.address) } }
            td { (viewer.node_name(node)) }
            (text(&client.user))
            (text(&client.library))
            td { code { (client.command.replace('|', " ").to_ascii_uppercase()) } }
            td.number { (client.database) }
            td.number { (seconds(client.idle_s)) }
            td.number { (seconds(client.age_s)) }
        }
    }
}
