//! The demo's buttons: scenes, pace, nodes and links. A disabled button keeps its place and the focus.

use crate::demo::player::Pace;
use crate::demo::scenes::Scene;
use crate::demo::text::name;
use crate::demo::transcript::Transcript;
use crate::demo::{DemoNode, LINKS, Process};
use crate::language::Language;
use maud::{Markup, html};

/// One button for each scene.
pub(super) fn scenes(language: Language, transcript: &Transcript) -> Markup {
    html! {
        form #scenes method="post" action="/demo/play" data-fragments aria-label=(language.pick("Scenes", "场景")) {
            @for (scene, number) in Scene::ALL.into_iter().zip(1..) {
                @let is_current = transcript.scene == Some(scene);
                button name="scene" value=(scene.id()) aria-current=[is_current.then_some("true")] {
                    span.scene-number { (number) }
                    span.scene-name { strong { (scene.title(language)) } small { (scene.subject(language)) } }
                    @if is_current && transcript.phase.is_active() {
                        span.spinner {}
                    } @else {
                        svg.scene-play viewBox="0 0 12 12" aria-hidden="true" { path d="M3 1.5v9l7.5-4.5z" {} }
                    }
                }
            }
        }
    }
}

/// The transcript's title, the pace and the stop button.
pub(super) fn heading(language: Language, transcript: &Transcript, pace: Pace) -> Markup {
    let paces = [
        (Pace::Reading, "reading", language.pick("Reading pace", "阅读速度")),
        (Pace::Fast, "fast", language.pick("Fast", "快速")),
    ];
    html! {
        header #scene-heading {
            h2 #scene-title { (transcript.scene.map_or(language.pick("The story", "故事"), |scene| scene.title(language))) }
            form.pace method="post" action="/demo/pace" data-fragments aria-label=(language.pick("Pace", "速度")) {
                @for (choice, value, label) in paces {
                    button.small name="pace" value=(value) aria-pressed=(choice == pace) { (label) }
                }
            }
            form method="post" action="/demo/stop" data-fragments {
                button.small #stop-scene aria-disabled=(!transcript.phase.is_active()) { (language.pick("Stop", "停止")) }
            }
        }
    }
}

/// The buttons for nodes and links. While a scene plays, only the repair can be used.
pub(super) fn faults(language: Language, nodes: &[DemoNode], cuts: &[(u32, u32)], is_locked: bool) -> Markup {
    html! {
        div #faults {
            div.brothers { @for node in nodes { (brother(language, node, is_locked)) } }
            div.links role="group" aria-label=(language.pick("Links", "链路")) {
                @for ends in LINKS { (link(language, ends, cuts.contains(&ends), is_locked)) }
            }
            div.repair {
                span.muted {
                    @if is_locked {
                        (language.pick("The scene has the controls until it ends.", "场景播放期间，由它来操作节点和链路。"))
                    } @else {
                        (language.pick("Click a link, here or on the map, to cut or heal it.", "在这里或图上点击链路，即可切断或恢复。"))
                    }
                }
                form method="post" action="/demo/repair" data-fragments {
                    button.small #repair { (language.pick("Repair everything", "全部修复")) }
                }
            }
        }
    }
}

fn brother(language: Language, node: &DemoNode, is_locked: bool) -> Markup {
    let (kill, pause) = (("kill", language.pick("Kill", "终止")), ("pause", language.pick("Pause", "暂停")));
    let (class, buttons) = match node.process {
        Process::Running => ("good", [kill, pause]),
        Process::Paused => ("warn", [kill, ("start", language.pick("Resume", "继续"))]),
        Process::Killed => ("bad", [("start", language.pick("Restart", "重启")), pause]),
    };
    let name = name(node.id, language);
    let (movement, label) = match node.is_far {
        true => ("back", language.pick("Bring back", "搬回来")),
        false => ("away", language.pick("Move far away", "搬到远方")),
    };
    html! {
        form class={ "brother " (class) } method="post" action="/demo/fault" data-fragments {
            input type="hidden" name="node" value=(node.id);
            p { strong { (name) } span title=(language.pick("Port", "端口")) { ":" (node.port) } }
            @for (verb, label) in buttons {
                button.small.danger[verb == "kill"].primary[verb == "start"] name="verb" value=(verb)
                    aria-label={ (label) (language.pick(" ", "")) (name) }
                    aria-disabled=(is_locked || (verb == "pause" && node.process == Process::Killed)) { (label) }
            }
            button.small.movement.primary[node.is_far] name="verb" value=(movement) aria-label={ (name) ": " (label) }
                aria-disabled=(is_locked || node.process != Process::Running) { (label) }
        }
    }
}

fn link(language: Language, (node, peer): (u32, u32), is_cut: bool, is_locked: bool) -> Markup {
    let (first, second) = (name(node, language), name(peer, language));
    let (verb, label) = if is_cut {
        (
            "heal",
            tr!(language, "Heal the link between {first} and {second}", "恢复{first}与{second}之间的链路"),
        )
    } else {
        ("cut", tr!(language, "Cut the link between {first} and {second}", "切断{first}与{second}之间的链路"))
    };
    let short = |name: &str| name.split(' ').next().unwrap_or_default().to_string();
    html! {
        form method="post" action="/demo/fault" data-fragments {
            input type="hidden" name="node" value=(node);
            input type="hidden" name="peer" value=(peer);
            button.small name="verb" value=(verb) data-toggles={ (node) "-" (peer) } aria-label=(label) title=(label)
                aria-disabled=(is_locked) { (short(&first)) i {} (short(&second)) }
        }
    }
}
