//! The command line: any command, with its trace on the map and as a waterfall.
//!
//! Each open page has a [`session`]: one connection, so SELECT, MULTI and WATCH work as in redis-cli. No HTTP
//! request waits long. While a command blocks or the session is subscribed, the page keeps polling for more
//! replies. [`requests`] handles the page's requests.

mod attempts;
mod help;
mod prompt;
pub(crate) mod reply;
mod requests;
mod session;
mod sessions;

pub(crate) use sessions::Terminals;

use crate::cluster::map;
use crate::cluster::observer::Observer;
use crate::error::Error;
use crate::language::Language;
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Form, Router};
use maud::{Markup, html};
use prompt::Prompt;
use serde::Deserialize;

const STREAM: &str = "/terminal/live";

const EXAMPLES: [&str; 3] = [
    "SET example:greeting hello",
    "GET example:greeting",
    "MULTI\nDECRBY example:alice 10\nINCRBY example:bob 10\nEXEC",
];

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/terminal", get(page))
        .route(STREAM, get(async |viewer: Viewer| live::stream(viewer, MapView::default())))
        .route("/terminal/run", post(requests::run))
        .route("/terminal/close", post(requests::close))
        .route(
            "/terminal/help",
            post(async |viewer: Viewer, Form(input): Form<Input>| {
                layout::respond(help::render(viewer.language, &input.line))
            }),
        )
}

#[derive(Default)]
struct MapView(Observer);

impl LiveView for MapView {
    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        Ok(vec![map::render(viewer, &self.0.cluster(viewer).await?, true)])
    }
}

async fn page(viewer: Viewer) -> Response {
    let language = viewer.language;
    let content = match live::embed(&viewer, MapView::default(), STREAM, "").await {
        Err(error) if error.is_denied() => Ok(layout::empty(
            language.pick("Your user may not see the map", "当前用户无权查看拓扑图"),
            &error.message(language),
        )),
        map => map,
    };
    layout::page(&viewer, Tab::Terminal, content.map(|map| view(language, map)))
}

fn view(language: Language, map: Markup) -> Markup {
    let legend = html! {
        ul.legend {
            li.request { i.swatch.message {} (language.pick("Request", "请求")) }
            li.replicate { i.swatch.message {} (language.pick("Replication", "复制")) }
            li.reply { i.swatch.message {} (language.pick("Reply", "回复")) }
        }
    };
    let no_trace = layout::empty(
        language.pick("No trace yet", "暂无追踪"),
        language.pick("Run a command to see where its time went.", "执行一条命令，看看它的时间花在了哪里。"),
    );
    let replay = html! { button.small #replay hidden { (language.pick("Replay", "重播")) } };
    html! {
        div.terminal data-script="terminal" {
            section.card.shell {
                div #log role="log" tabindex="0" aria-label=(language.pick("Commands and replies", "命令与回复")) { (welcome(language)) }
                template #skipped {
                    p.muted { (language.pick("The remaining lines were not executed. ↑ recalls them.", "其余各行没有执行，按 ↑ 可以找回。")) }
                }
                div #help {}
                form #entry {
                    (Prompt::default().render("", 0))
                    textarea #line rows="1" spellcheck="false" autocapitalize="none" autocomplete="off" autofocus
                        aria-label=(language.pick("Command", "命令")) aria-controls="help" aria-autocomplete="list"
                        placeholder=(language.pick("Type a command", "输入命令")) {}
                    button.primary #run { (language.pick("Run", "执行")) }
                    button #stop type="button" hidden { i.spinner {} (language.pick("Stop", "停止")) }
                }
            }
            div.stack {
                (layout::card("route", language.pick("The command's path", "命令的路径"), legend, map))
                (layout::card("trace", language.pick("Trace", "追踪"), replay, html! { div #shown { (no_trace) } }))
            }
        }
    }
}

fn welcome(language: Language) -> Markup {
    html! {
        div.welcome {
            p { (language.pick("Commands run on the real cluster, as your user. For a start:", "命令以当前用户的身份在真实集群上执行。可以先试试：")) }
            div.row { @for example in EXAMPLES { button.small data-example=(example) { (example.replace('\n', " · ")) } } }
            p.muted {
                kbd { "Tab" } (language.pick(" completes, ", " 补全，"))
                kbd { "↑" } (language.pick(" recalls, ", " 历史记录，"))
                kbd { "Shift" } "+" kbd { "Enter" } (language.pick(" adds a line.", " 换行。"))
            }
        }
    }
}

/// The line that the user is typing.
#[derive(Deserialize)]
struct Input {
    #[serde(default)]
    line: String,
}
