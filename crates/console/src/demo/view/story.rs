//! The transcript, and the introduction that stands in its place before the first scene.

use crate::demo::DemoNode;
use crate::demo::scenes::Scene;
use crate::demo::text::name;
use crate::demo::transcript::{Entry, Exchange, Mode, Phase, Reply, Transcript};
use crate::language::Language;
use crate::layout::{self, Tone};
use crate::terminal::reply;
use crate::trace::waterfall;
use crate::viewer::Viewer;
use maud::{Markup, html};

pub(super) fn render(viewer: &Viewer, transcript: &Transcript, nodes: &[DemoNode]) -> Markup {
    let language = viewer.language;
    let state = match transcript.phase {
        Phase::Idle => "idle",
        Phase::Preparing | Phase::Playing | Phase::Repairing => "playing",
        Phase::Succeeded(_) => "succeeded",
        Phase::Failed(_) => "failed",
        Phase::Stopped => "stopped",
    };
    html! {
        div #transcript role="log" tabindex="0" aria-labelledby="scene-title" data-state=(state)
            data-scene=[transcript.scene.map(Scene::id)] data-run=(transcript.run) {
            @if let Some(scene) = transcript.scene {
                ol data-key=(transcript.run) { @for step in &transcript.entries { (entry(viewer, step)) } }
                (ending(language, scene, &transcript.phase))
            } @else {
                (introduction(language, nodes))
            }
        }
    }
}

fn introduction(language: Language, nodes: &[DemoNode]) -> Markup {
    html! {
        div.introduction {
            h3 { (language.pick("Four brothers, one set of books", "四兄弟，一本账")) }
            p {
                (language.pick(
                    "Zhang San, Li Si, Wang Wu and Zhao Liu run a company from four towns, with nothing between them but the network. Each is a real Sihai node on this computer.",
                    "张三、李四、王五、赵六分住四座城，合伙做生意，只能靠网络联系。每位兄弟都是这台电脑上一个真实的四海节点。",
                ))
            }
            p {
                (language.pick(
                    "Play a scene to see how they keep their books straight: every command and reply in it is real. Or kill a brother and cut a link yourself.",
                    "播放一个场景，看他们怎样把账记对：其中的每条命令和回复都是真的。你也可以亲手终止一位兄弟，或切断一条链路。",
                ))
            }
            (play_button(Scene::ALL[0], language.pick("Play the first scene", "播放第一个场景"), true))
            @if let Some(node) = nodes.first() {
                p.own-client { (language.pick("Any Redis client can join in:", "任何 Redis 客户端都能连上：")) " " code { "redis-cli -p " (node.port) } }
            }
        }
    }
}

fn play_button(scene: Scene, label: &str, is_primary: bool) -> Markup {
    html! {
        form method="post" action="/demo/play" data-fragments {
            button.primary[is_primary] name="scene" value=(scene.id()) { (label) }
        }
    }
}

fn ending(language: Language, scene: Scene, phase: &Phase) -> Markup {
    let busy = |text| html! { p.busy { span.spinner {} (text) } };
    let (tone, title, text) = match phase {
        Phase::Idle | Phase::Playing => return html! {},
        Phase::Preparing => return busy(language.pick("Getting the cluster ready…", "正在准备集群……")),
        Phase::Repairing => {
            return busy(language.pick("Making the cluster whole again…", "正在让集群恢复原样……"));
        }
        Phase::Succeeded(text) => {
            (Tone::Good, language.pick("What we saw", "我们看到了什么"), text.get(language))
        }
        Phase::Failed(text) => {
            (Tone::Bad, language.pick("The scene has failed", "场景未能完成"), text.get(language))
        }
        Phase::Stopped => (
            Tone::Neutral,
            language.pick("Stopped", "已停止"),
            language.pick(
                "The scene was stopped, and its faults were repaired.",
                "场景已中止，它造成的故障均已修复。",
            ),
        ),
    };
    html! {
        div class={ "ending notice " (tone.class()) } {
            strong { (title) }
            p { (text) }
            div.row {
                @if let Some(next) = scene.next().filter(|_| tone == Tone::Good) {
                    @let title = next.title(language);
                    (play_button(next, &tr!(language, "Next: {title}", "下一个：{title}"), true))
                }
                (play_button(scene, language.pick("Play again", "再看一遍"), false))
            }
        }
    }
}

fn entry(viewer: &Viewer, entry: &Entry) -> Markup {
    let language = viewer.language;
    match entry {
        Entry::Heading(text) => html! { li.part { h3 { (text.get(language)) } } },
        Entry::Narration(text) => html! { li.narration { (text.get(language)) } },
        Entry::Note(text) => html! { li.note { (text.get(language)) } },
        Entry::Fault(tone, text) => html! { li class={ "fault " (tone.class()) } { (text.get(language)) } },
        Entry::Finding(text) => html! { li.finding { (text.get(language)) } },
        Entry::Exchanges(all) => html! { li.exchanges { @for one in all { (exchange(language, one)) } } },
        Entry::Trace(trace) => html! { li.trace { (waterfall(viewer, trace)) } },
        Entry::Report(title, facts) => html! {
            li.report {
                p { (title.get(language)) }
                dl {
                    @for fact in facts {
                        div { dt { (name(fact.node, language)) } dd { (layout::badge(fact.tone, fact.text.get(language))) } }
                    }
                }
            }
        },
    }
}

pub(super) fn mode_name(language: Language, mode: Mode) -> &'static str {
    match mode {
        Mode::Consistent => language.pick("consistent", "一致模式"),
        Mode::Available => language.pick("available", "可用模式"),
    }
}

fn exchange(language: Language, exchange: &Exchange) -> Markup {
    html! {
        div.exchange {
            p.parties {
                span { (exchange.caller.get(language)) " → " b { (name(exchange.node, language)) } }
                @if let Some(mode) = exchange.mode {
                    span.badge.mode.available[mode == Mode::Available] { (mode_name(language, mode)) }
                }
            }
            @for line in &exchange.lines {
                div.command { code { (line.command) } (reply(language, &line.reply)) }
            }
        }
    }
}

fn reply(language: Language, reply: &Reply) -> Markup {
    html! {
        @match reply {
            Reply::Pending => span.spinner role="img" aria-label=(language.pick("Waiting for the reply", "等待回复")) {},
            Reply::Lost => samp.bad { (language.pick("(connection closed, no reply)", "（连接已断开，没有回复）")) },
            Reply::Frame(frame) => @if let Some(error) = frame.error() {
                @let (code, explanation) = error.split_once(' ').unwrap_or((&error, ""));
                samp.bad { (code) } " " small { (explanation) }
            } @else {
                samp.good { (reply::text(frame)) }
            },
        }
    }
}
