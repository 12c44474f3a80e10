//! The newest entries of all nodes' slow logs.

use super::topic::{Content, Topic};
use crate::cluster::model::Cluster;
use crate::viewer::Viewer;
use crate::{format, layout};
use maud::{Markup, html};
use status::gather::SlowCommand;
use std::cmp::Reverse;

/// How many of the newest slow commands are shown.
const ROWS_MAX: usize = 50;
/// How many characters of a command's arguments are shown.
const ARGUMENTS_CHARS_MAX: usize = 300;

pub(super) fn render(viewer: &Viewer, cluster: &Cluster, topic: &Topic<Vec<SlowCommand>>) -> Markup {
    let language = viewer.language;
    let title = language.pick("Slow commands", "慢命令");
    topic.card(viewer, cluster, ("slow-log", title), |reports| {
        let all = reports.iter().flat_map(|it| it.report.iter().map(|command| (it.node, command)));
        let mut all: Vec<(u32, &SlowCommand)> = all.collect();
        if all.is_empty() {
            let hint = language.pick(
                "Commands above slowlog-log-slower-than are listed here.",
                "耗时超过 slowlog-log-slower-than 设置的命令会显示在这里。",
            );
            return Content {
                summary: None,
                body: layout::empty(language.pick("Nothing was slow", "没有慢命令"), hint),
            };
        }
        all.sort_by_key(|(_, command)| Reverse(command.at_s));
        let head = html! {
            th { (language.pick("Command", "命令")) }
            th.number { (language.pick("Took", "耗时")) }
            th { (language.pick("Node", "节点")) }
            th { (language.pick("Client", "客户端")) }
            th.number { (language.pick("Time", "时间")) }
        };
        let rows =
            html! { @for (node, command) in all.iter().take(ROWS_MAX) { (row(viewer, *node, command)) } };
        let summary = match all.len() > ROWS_MAX {
            true => tr!(language, "The newest {ROWS_MAX}", "最近 {ROWS_MAX} 条"),
            false => tr!(language, "Newest first", "最新的在前"),
        };
        Content { summary: Some(summary), body: layout::table(title, head, rows) }
    })
}

fn row(viewer: &Viewer, node: u32, command: &SlowCommand) -> Markup {
    let name = command.args.first().map(|name| format::visible(name)).unwrap_or_default();
    let arguments = arguments(command.args.get(1..).unwrap_or_default());
    let client =
        if command.name.is_empty() { command.address.clone() } else { format::visible(&command.name) };
    html! {
        tr {
            td.statement title={ (name) (arguments) } { code { b { (name) } (arguments) } }
            td.number { (format::micros(command.took_us)) }
            td { (viewer.node_name(node)) }
            td.clipped title=(command.address) { (client) }
            td.number.muted { (format::clock(command.at_s * 1000)) }
        }
    }
}

/// Formats arguments, each after a space, and in quotes if it is empty or has a space or a quote.
fn arguments(arguments: &[String]) -> String {
    let show = |argument: &String| match argument.is_empty() || argument.contains([' ', '"']) {
        true => format!(" \"{}\"", format::visible(argument).replace('"', "\\\"")),
        false => format!(" {}", format::visible(argument)),
    };
    let text: String = arguments.iter().map(show).collect();
    match text.char_indices().nth(ARGUMENTS_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
