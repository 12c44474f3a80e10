//! The requests of a command line's page: a line to execute, a poll for more replies, or a stop.
//!
//! A response can get lost on its way, and may hold a popped element. So each request says how many responses
//! of its session the page has seen. If the page has missed the last response, the request does nothing, and
//! gets that response again.

use super::prompt::Prompt;
use super::reply;
use super::session::{Output, Session};
use crate::connection::Connection;
use crate::error::{Error, Handled, LoginRequired};
use crate::language::Language;
use crate::viewer::Viewer;
use crate::{layout, text, trace};
use axum::Form;
use axum::http::StatusCode;
use maud::{Markup, html};
use serde::Deserialize;

/// A request of the page, with the state of its prompt.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// The session's id. If it is empty, a session is opened.
    session: String,
    /// How many responses of that session the page has seen.
    responses: u64,
    /// The database that the prompt shows, in the form of `format::escaped`; empty for database 0.
    database: String,
    /// The command line to execute. A request without a line asks for more replies to the last command.
    line: Option<String>,
    /// Whether to stop waiting for the replies to the last command.
    stop: bool,
}

/// A session, with its last response.
pub(super) struct Dialog {
    pub(super) session: Session,
    responses: u64,
    last_response: Markup,
}

impl Dialog {
    pub(super) fn new(session: Session) -> Self {
        Self { session, responses: 0, last_response: html! {} }
    }
}

pub(super) async fn run(viewer: Viewer, Form(request): Form<Request>) -> Handled {
    // A handler is cancelled when its browser disconnects. A spawned task goes on, and stores its response.
    let task = tokio::spawn(async move {
        match answer(&viewer, &request).await {
            Ok(response) => Ok(response),
            Err(Error::LoginRequired) => Err(LoginRequired),
            Err(error) => Ok(final_response(failure(&viewer, &error), &request.prompt(), "")),
        }
    });
    task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())).map(layout::respond)
}

/// Closes the session of a page that the user has left.
pub(super) async fn close(viewer: Viewer, Form(request): Form<Request>) -> StatusCode {
    viewer.console.terminals.close(&viewer, &request.session);
    StatusCode::NO_CONTENT
}

impl Request {
    /// The prompt of a new connection that takes the place of this request's session.
    fn prompt(&self) -> Prompt {
        Prompt::new(text::unescape(&self.database).filter(|name| !name.is_empty()))
    }

    /// The error for this request if its session is gone.
    fn lost_session(&self, language: Language) -> Error {
        if self.line.is_some() {
            return Session::closed(language);
        }
        Error::Input(tr!(
            language,
            "The connection was closed before the reply. If the command was a write, it may have been executed.",
            "连接在回复之前已关闭。如果这是写命令，它可能已经执行。"
        ))
    }
}

async fn answer(viewer: &Viewer, request: &Request) -> Result<Markup, Error> {
    let terminals = &viewer.console.terminals;
    // Connecting also checks that the user's login still holds.
    let mut spare = viewer.connect().await?;
    let id = match request.session.as_str() {
        "" => terminals.add(viewer, Session::open(viewer.connect().await?, request.prompt()).await?)?,
        id => id.into(),
    };
    // A new connection in place of a lost one would run the command outside its MULTI, or without its WATCH.
    let dialog = terminals.find(viewer, &id).ok_or_else(|| request.lost_session(viewer.language))?;
    let mut dialog = dialog.lock().await;
    if !request.session.is_empty() && request.responses != dialog.responses {
        return Ok(dialog.last_response.clone());
    }
    let session = &mut dialog.session;
    let echo = html! {
        @if let Some(line) = &request.line { p.command { span { (session.prompt().text()) } " " (line) } }
    };
    let log = match execute(viewer, request, session, &mut spare).await {
        Ok(log) if !session.has_ended() => html! { (echo) (log) },
        result => {
            terminals.close(viewer, &id);
            let log = result.unwrap_or_else(|error| failure(viewer, &error));
            // The page keeps the id of a session whose WATCH is lost, so that its next command is refused.
            let has_lost_watch = request.line.is_none() && session.prompt().is_watching;
            let lost = if has_lost_watch { id.as_str() } else { "" };
            return Ok(final_response(html! { (echo) (log) }, session.prompt(), lost));
        }
    };
    dialog.responses += 1;
    dialog.last_response = response(log, dialog.session.prompt().render(&id, dialog.responses));
    Ok(dialog.last_response.clone())
}

/// Executes the request's line, poll or stop, and returns the new entries of the page's log.
async fn execute(
    viewer: &Viewer,
    request: &Request,
    session: &mut Session,
    spare: &mut Connection,
) -> Result<Markup, Error> {
    let (language, is_waiting) = (viewer.language, session.prompt().is_waiting);
    let outputs = match &request.line {
        Some(line) => session.run(language, line, spare).await?,
        None if request.session.is_empty() => Vec::new(),
        None if !is_waiting => vec![session.refuse(tr!(
            language,
            "Not executed: the command didn't reach the node.",
            "未执行：命令没有到达节点。"
        ))],
        None if request.stop => session.stop(),
        None => session.wait().await?,
    };
    Ok(html! {
        @for output in &outputs { (render(viewer, output)) }
        @if request.stop && is_waiting {
            p.muted { (language.pick(
                "Stopped. The next command starts a new connection, in the same database.",
                "已停止。下一条命令将使用新的连接，数据库不变。",
            )) }
        }
    })
}

fn response(log: Markup, prompt: Markup) -> Markup {
    html! { div data-append="log" { (log) } (prompt) }
}

/// The response when the session has ended. The new prompt keeps only the database.
fn final_response(log: Markup, prompt: &Prompt, lost_session: &str) -> Markup {
    response(log, Prompt::new(prompt.database.clone()).render(lost_session, 0))
}

fn failure(viewer: &Viewer, error: &Error) -> Markup {
    html! { pre.error { (error.message(viewer.language)) } }
}

fn render(viewer: &Viewer, output: &Output) -> Markup {
    let language = viewer.language;
    html! {
        div.result {
            (reply::render(language, &output.reply))
            @if let Some(trace) = &output.trace {
                @let time = trace.duration(language);
                button.small.quiet data-trace aria-label=(tr!(language, "Show the trace, {time}", "显示追踪，{time}")) { (time) }
                template { (trace::waterfall(viewer, trace)) }
            }
        }
    }
}
