//! The Jobs view: each job's state, its progress by shard and node, and buttons that steer it.

mod card;
pub(crate) mod status;

use crate::connection::Connection;
use crate::error::{Error, Handled};
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::session::{Reply, command, is_key_denied, read_probe};
use crate::viewer::Viewer;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Form, Router};
use maud::{Markup, html};
use serde::Deserialize;
use status::Fields;

const STREAM: &str = "/jobs/live";
const CONTROL: &str = "/jobs/control";
/// The most jobs that get a card. Each costs a command for every rendering.
const CARDS_MAX: usize = 12;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/jobs", get(page))
        .route(STREAM, get(async |viewer: Viewer| live::stream(viewer, JobsView::default())))
        .route(CONTROL, post(control))
}

async fn page(viewer: Viewer) -> Response {
    let content = live::embed(&viewer, JobsView::default(), STREAM, "jobs").await;
    layout::page(&viewer, Tab::Jobs, content)
}

/// A button's request.
#[derive(Deserialize)]
struct Control {
    name: String,
    verb: Verb,
}

#[derive(Clone, Copy, Debug, Deserialize)]
enum Verb {
    Pause,
    Resume,
    Cancel,
    Delete,
}

/// Sends a button's JOB command. The response has only errors, because the live view shows the outcome.
async fn control(viewer: Viewer, Form(Control { name, verb }): Form<Control>) -> Handled {
    let done = async { viewer.connect().await?.call(&["JOB", &format!("{verb:?}"), &name]).await };
    viewer.fragments(done.await.map(|_| html! {}))
}

#[derive(Default)]
struct JobsView {
    connection: Option<Connection>,
}

impl LiveView for JobsView {
    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => viewer.connect().await?,
        };
        let listed = connection.call(&["JOB", "LIST"]).await?;
        let mut jobs: Vec<Fields<'_>> = Fields::each(&listed).rev().collect();
        jobs.sort_by_key(|job| !matches!(job.text("state").as_str(), "running" | "paused" | "cancelling"));
        let commands =
            jobs.iter().take(CARDS_MAX).map(|job| vec!["JOB".into(), "STATUS".into(), job.text("name")]);
        let statuses = connection.call_all::<String>(&commands.collect::<Vec<_>>()).await?;
        let mut cards = Vec::new();
        // A job may have been deleted since it was listed.
        for job in statuses.iter().filter(|status| status.error().is_none()).map(Fields::of) {
            cards.push(card::render(viewer, job, may_show_error(&mut connection, job).await?));
        }
        self.connection = Some(connection);
        let (language, more) = (viewer.language, jobs.len().saturating_sub(CARDS_MAX));
        Ok(vec![html! {
            div #jobs {
                @for card in cards { (card) }
                @if jobs.is_empty() {
                    section.card {
                        (layout::empty(language.pick("No jobs yet", "还没有任务"), language.pick(
                            "A job runs a Lua function on every key, exactly once, on the nodes that hold the data. Start one with JOB START or sihai job run.",
                            "任务在保存数据的节点上，对每个键恰好执行一次 Lua 函数。可用 JOB START 或 sihai job run 启动。",
                        )))
                    }
                }
                @if more > 0 { p.muted { (tr!(language, "JOB LIST shows {more} more.", "另有 {more} 个，见 JOB LIST。")) } }
            }
        }])
    }
}

/// Whether the user may see a job's error. That error names the key at which the job has paused, and a job
/// also visits the keys that its user may not read.
async fn may_show_error(connection: &mut Connection, job: Fields<'_>) -> Result<bool, Error> {
    if job.text("error").is_empty() {
        return Ok(true);
    }
    let failures = connection.call_all(&[command!["JOB", "ERRORS", job.text("name")]]).await?.remove(0);
    let paused_at = failures.items().iter().filter(|failure| failure.field("skipped").count() == Some(0));
    let probes = Vec::from_iter(paused_at.map(|failure| read_probe(failure.field("key").bytes())));
    Ok(!connection.call_all(&probes).await?.iter().any(is_key_denied))
}
