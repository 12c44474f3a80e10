//! The card of one job.

use super::status::Fields;
use super::{CONTROL, Verb};
use crate::format;
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use maud::{Markup, html};

/// A job's card. `may_show_error` is false if the job's error names a key that the user may not read.
pub(super) fn render(viewer: &Viewer, job: Fields<'_>, may_show_error: bool) -> Markup {
    let (language, name, state) = (viewer.language, job.text("name"), job.text("state"));
    let error = match may_show_error {
        true => job.text("error"),
        false => tr!(
            language,
            "It has failed at a key that your user may not read.",
            "任务在一个当前用户无权读取的键上失败。"
        ),
    };
    let (tone, label, verbs): (_, _, &[Verb]) = match state.as_str() {
        "running" => (Tone::Good, language.pick("running", "运行中"), &[Verb::Pause, Verb::Cancel]),
        "paused" => (Tone::Warn, language.pick("paused", "已暂停"), &[Verb::Resume, Verb::Cancel]),
        "cancelling" => (Tone::Warn, language.pick("cancelling", "取消中"), &[]),
        "cancelled" => (Tone::Neutral, language.pick("cancelled", "已取消"), &[Verb::Delete]),
        "done" => (Tone::Good, language.pick("done", "已完成"), &[Verb::Delete]),
        _ => (Tone::Bad, language.pick("failed", "已失败"), &[Verb::Delete]),
    };
    let (function, percent) = (job.text("function"), job.count("percent"));
    html! {
        section.card.job data-key=(name) data-state=(state) {
            header {
                h2 { (format::visible(&name)) }
                (layout::badge(tone, label))
                @if job.count("dry_run") > 0 { (layout::badge(Tone::Neutral, language.pick("dry run", "试运行"))) }
                span.muted {
                    code { (function) }
                    @if let Some(database) = job.number("database") { " · " (tr!(language, "database {database}", "数据库 {database}")) }
                }
                form method="post" action=(CONTROL) data-fragments {
                    input type="hidden" name="name" value=(name);
                    @for verb in verbs { (button(language, *verb, &format::visible(&name))) }
                }
            }
            div.total { progress max="100" value=(percent) aria-label=(language.pick("Progress", "进度")) {} b { (percent) " %" } }
            (figures(language, job))
            @if !error.is_empty() { (layout::notice(tone, &format::visible(&error))) }
            @if matches!(state.as_str(), "running" | "paused" | "cancelling") { (shards(viewer, job)) }
        }
    }
}

fn button(language: Language, verb: Verb, name: &str) -> Markup {
    let (label, question) = match verb {
        Verb::Pause => (language.pick("Pause", "暂停"), None),
        Verb::Resume => (language.pick("Resume", "继续"), None),
        Verb::Cancel => (
            language.pick("Cancel", "取消"),
            Some(tr!(
                language,
                "Cancel the job “{name}”? It can't be resumed, and its writes stay.",
                "取消任务“{name}”？取消后无法继续，已写入的数据会保留。",
            )),
        ),
        Verb::Delete => (
            language.pick("Delete", "删除"),
            Some(tr!(language, "Delete the job “{name}” and its result?", "删除任务“{name}”及其结果？")),
        ),
    };
    // `data-key` keeps a live update from turning a focused button into another button.
    let verb = format!("{verb:?}");
    html! { button.small.danger[question.is_some()] name="verb" value=(verb) data-key=(verb) data-confirm=[question] { (label) } }
}

fn figures(language: Language, job: Fields<'_>) -> Markup {
    let counts = [
        ("seen", language.pick("Keys seen", "已处理")),
        ("changed", language.pick("Changed", "已修改")),
        ("emitted", language.pick("Emitted", "已发出")),
        ("skipped", language.pick("Skipped", "已跳过")),
        ("conflicts", language.pick("Conflicts", "冲突")),
    ];
    html! {
        dl.figures {
            @for (name, label) in counts { div { dt { (label) } dd data-count=(name) { (format::count(job.count(name))) } } }
            @if job.text("state") == "running" {
                div { dt { (language.pick("Keys a second", "每秒键数")) } dd { (format::count(job.count("rate"))) } }
                div {
                    dt { (language.pick("Time left", "剩余时间")) }
                    dd { (job.number("seconds_left").map_or("–".into(), |seconds| format::duration(language, seconds.saturating_mul(1000)))) }
                }
            }
        }
    }
}

/// A row for each node, with a bar for each shard that it leads.
fn shards(viewer: &Viewer, job: Fields<'_>) -> Markup {
    let language = viewer.language;
    html! {
        dl.workers {
            @for (node, shards) in job.shards_by_node() {
                dt { (node.map_or_else(|| tr!(language, "No leader", "没有领导者"), |node| viewer.node_name(node))) }
                dd {
                    @for shard in shards {
                        label {
                            span { (shard.number("shard").map_or_else(|| tr!(language, "Local data", "本地数据"), |id| format::group(language, id as u32))) }
                            span.muted { (format::count(shard.count("seen"))) }
                            progress max="100" value=(shard.count("percent")) {}
                        }
                    }
                }
            }
        }
    }
}
