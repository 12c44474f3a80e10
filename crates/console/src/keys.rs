//! The Keys view: a list of keys beside the key that is open.
//!
//! The URL holds the whole state, as an [`address`]. A [`Session`] executes the commands.
//!
//! - [`list`] shows a [`summary`] of each key that [`scan`] finds.
//! - [`detail`] shows a key with its [`placement`]. A collection's [`elements`] are a [`table`], and a string
//!   or a single element is a [`value`].
//! - [`forms`] are executed by [`edit`].
//!
//! Every request does bounded work, whatever the size of the database or the key.

mod address;
mod detail;
mod edit;
mod elements;
mod forms;
mod list;
mod placement;
mod scan;
mod summary;
mod table;
mod value;

pub(crate) use list::database_select;

use crate::error::{Error, Handled};
use crate::layout::{self, Tab, Tone};
use crate::routes::Console;
use crate::session::Session;
use crate::viewer::Viewer;
use address::Address;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::{get, post};
use edit::{Input, Outcome};
use list::Progress;
use maud::{Markup, html};
use std::time::Duration;
use tokio::time::timeout;

/// How long the page waits for each pane. During a failure a reply may take seconds, and the script loads
/// such a pane afterwards.
const PANE_TIMEOUT: Duration = Duration::from_millis(400);

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/keys", get(page))
        .route("/keys/list", get(first_rows))
        .route("/keys/more", get(more_rows))
        .route("/keys/detail", get(open_key))
        .route("/keys/edit", post(edit_key))
}

async fn page(viewer: Viewer, Query(address): Query<Address>) -> Response {
    let language = viewer.language;
    let content = async {
        let mut session = Session::open(&viewer, &address.db).await?;
        let question = language.pick("Discard your unsaved changes?", "放弃尚未保存的修改？");
        let filter = list::filter(&mut session, &address).await?;
        let list = timeout(PANE_TIMEOUT, list::render(&mut session, &address)).await;
        let detail = timeout(PANE_TIMEOUT, detail::render(&mut session, &address)).await;
        let loading = |id: &str| {
            html! {
                section.card.loading id=(id) { p.muted { span.spinner {} (language.pick("Loading…", "正在加载……")) } }
            }
        };
        Ok(html! {
            div.keys data-script="keys" data-discard=(question) {
                (filter)
                (list.unwrap_or_else(|_| loading("key-list")))
                (detail.unwrap_or_else(|_| loading("key-detail")))
            }
        })
    };
    layout::page(&viewer, Tab::Keys, content.await)
}

async fn first_rows(viewer: Viewer, Query(address): Query<Address>) -> Handled {
    let content = async { Ok(list::render(&mut Session::open(&viewer, &address.db).await?, &address).await) };
    viewer.fragments(content.await)
}

async fn more_rows(
    viewer: Viewer,
    Query(address): Query<Address>,
    Query(progress): Query<Progress>,
) -> Handled {
    let content =
        async { Ok(list::more(&mut Session::open(&viewer, &address.db).await?, &address, progress).await) };
    viewer.fragments(content.await)
}

async fn open_key(viewer: Viewer, Query(address): Query<Address>) -> Handled {
    let content =
        async { Ok(detail::render(&mut Session::open(&viewer, &address.db).await?, &address).await) };
    viewer.fragments(content.await)
}

async fn edit_key(viewer: Viewer, Query(address): Query<Address>, Form(input): Form<Input>) -> Handled {
    let result = edit_and_render(&viewer, &address, &input).await;
    viewer.fragments(result.map_err(|error| crate::session::explain(viewer.language, error)))
}

async fn edit_and_render(viewer: &Viewer, address: &Address, input: &Input) -> Result<Markup, Error> {
    let mut session = Session::open(viewer, &address.db).await?;
    let Outcome { next, message } = edit::execute(&mut session, address, input).await?;
    // The edit has taken effect, so nothing below may report it as failed.
    Ok(html! {
        (list::changes(&mut session, address, &next).await.unwrap_or_default())
        (detail::render(&mut session, &next).await)
        (layout::toast(Tone::Good, message))
    })
}
