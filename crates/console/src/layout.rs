//! The frame of every page, and the elements that views share.

use crate::access::login;
use crate::error::Error;
use crate::language::Language;
use crate::viewer::Viewer;
use crate::{assets, demo};
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};
use resp::ErrorKind;

/// The views, in the order of their tabs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tab {
    Demo,
    Cluster,
    Terminal,
    Keys,
    Search,
    Databases,
    Jobs,
}

impl Tab {
    const ALL: [Self; 7] =
        [Self::Demo, Self::Cluster, Self::Terminal, Self::Keys, Self::Search, Self::Databases, Self::Jobs];

    fn path(self) -> &'static str {
        match self {
            Self::Demo => "/demo",
            Self::Cluster => "/",
            Self::Terminal => "/terminal",
            Self::Keys => "/keys",
            Self::Search => "/search",
            Self::Databases => "/databases",
            Self::Jobs => "/jobs",
        }
    }

    fn title(self, language: Language) -> &'static str {
        match self {
            Self::Demo => language.pick("Demo", "演示"),
            Self::Cluster => language.pick("Cluster", "集群"),
            Self::Terminal => language.pick("Command line", "命令行"),
            Self::Keys => language.pick("Keys", "键"),
            Self::Search => language.pick("Search", "搜索"),
            Self::Databases => language.pick("Databases", "数据库"),
            Self::Jobs => language.pick("Jobs", "任务"),
        }
    }
}

/// The severity of a message or a state, which decides its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Neutral,
    Good,
    Warn,
    Bad,
}

impl Tone {
    /// The class that gives an element this tone's colours.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

/// Renders a view's page. If `content` is an error, the page shows the login form or the error instead.
pub(crate) fn page(viewer: &Viewer, tab: Tab, content: Result<Markup, Error>) -> Response {
    let language = viewer.language;
    let content = match content {
        Ok(content) => content,
        Err(Error::LoginRequired) => return login::page(viewer, "", &viewer.path, None),
        Err(error) => failure(language, &error),
    };
    let title = tab.title(language);
    respond(document(viewer, title, Some(tab), html! { h1.visually-hidden { (title) } (content) }))
}

/// A page without tabs.
pub(crate) fn plain_page(viewer: &Viewer, title: &str, content: Markup) -> Response {
    respond(document(viewer, title, None, content))
}

pub(crate) fn respond(markup: Markup) -> Response {
    Html(markup.into_string()).into_response()
}

fn document(viewer: &Viewer, title: &str, tab: Option<Tab>, content: Markup) -> Markup {
    let language = viewer.language;
    html! {
        (DOCTYPE)
        html lang=(language.tag()) data-theme=[viewer.theme] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · " (language.pick("Sihai", "四海")) }
                link rel="icon" href=(assets::url("logo.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
                script type="module" src=(assets::url("main.js")) {}
            }
            body {
                a.skip href="#content" { (language.pick("Skip to content", "跳到正文")) }
                (top_bar(viewer, tab))
                main #content tabindex="-1" {
                    div #offline hidden {
                        (notice(Tone::Warn, language.pick(
                            "This node doesn't answer, so the page is out of date. Reconnecting…",
                            "本节点没有响应，页面内容已过期。正在重连……",
                        )))
                    }
                    div #stale {}
                    (content)
                }
                div #toast role="status" {}
                template #request-failed {
                    (toast(Tone::Bad, language.pick("The request failed. ", "请求失败。")))
                }
            }
        }
    }
}

fn top_bar(viewer: &Viewer, current: Option<Tab>) -> Markup {
    let language = viewer.language;
    let tabs = Tab::ALL.into_iter().filter(|tab| *tab != Tab::Demo || viewer.console.demo.is_some());
    let other = if language == Language::English { Language::Chinese } else { Language::English };
    html! {
        header.top {
            a.brand href="/" {
                img src=(assets::url("logo.svg")) alt="" width="26" height="26";
                "Sihai" span lang="zh-CN" { "四海" }
            }
            @if current.is_some() {
                nav aria-label=(language.pick("Views", "视图")) {
                    @for tab in tabs {
                        a href=(tab.path()) aria-current=[(current == Some(tab)).then_some("page")] { (tab.title(language)) }
                    }
                }
            }
            div.tools {
                @if matches!(current, Some(Tab::Terminal | Tab::Keys | Tab::Search)) { (demo::gateway_picker(viewer)) }
                @if let Some(user) = viewer.user().filter(|_| current.is_some()) {
                    form.account method="post" action="/logout" {
                        span.muted { (user) }
                        button.quiet { (language.pick("Log out", "退出")) }
                    }
                }
                button.quiet #language data-cookie="sihai_language" value=(other.tag()) lang=(other.tag()) {
                    (other.pick("English", "中文"))
                }
                button.quiet #theme aria-label=(language.pick("Switch between light and dark", "切换浅色或深色")) {
                    svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true" {
                        circle cx="8" cy="8" r="6.25" fill="none" stroke="currentColor" stroke-width="1.5" {}
                        path d="M8 2a6 6 0 0 1 0 12z" fill="currentColor" {}
                    }
                }
            }
        }
    }
}

/// The content of a page whose view can't be shown.
fn failure(language: Language, error: &Error) -> Markup {
    let (title, passes) = if error.is_denied() {
        (language.pick("Your user may not see this", "当前用户无权查看此页"), false)
    } else if error.is(ErrorKind::Protected) {
        (language.pick("This node is in protected mode", "本节点处于保护模式"), false)
    } else if error.is(ErrorKind::Loading) {
        (language.pick("This node is starting", "本节点正在启动"), true)
    } else {
        (language.pick("This view can't be shown", "无法显示此页"), !matches!(error, Error::Input(_)))
    };
    html! { section.card.failure data-retry[passes] { (empty(title, &error.message(language))) } }
}

/// A card with a title. `aside` stands at the right of the title.
pub(crate) fn card(id: &str, title: &str, aside: Markup, body: Markup) -> Markup {
    html! { section.card id=(id) { header { h2 { (title) } div.aside { (aside) } } (body) } }
}

/// A table that scrolls within its card.
pub(crate) fn table(title: &str, head: Markup, rows: Markup) -> Markup {
    html! {
        div.scroll tabindex="0" role="region" aria-label=(title) {
            table.data { thead { tr { (head) } } tbody { (rows) } }
        }
    }
}

/// The empty state of a list or a card.
pub(crate) fn empty(title: &str, hint: &str) -> Markup {
    html! { div.empty { strong { (title) } p { (hint) } } }
}

/// A message within the page.
pub(crate) fn notice(tone: Tone, text: &str) -> Markup {
    html! { p class={ "notice " (tone.class()) } role=[(tone == Tone::Bad).then_some("alert")] { (text) } }
}

/// A message over the page, as a fragment. It goes away with the next request.
pub(crate) fn toast(tone: Tone, text: &str) -> Markup {
    html! { div #toast role="status" { (notice(tone, text)) } }
}

/// A short label.
pub(crate) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}
