//! The Search view: a database's [`indexes`] beside a [`query`] on one of them.
//!
//! The URL holds the whole state, so each query and each page of results is a page load. Only the list of
//! indexes is live. Commands go through a [`Session`], as in the Keys view.

mod indexes;
mod query;

use crate::format;
use crate::keys;
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::session::Session;
use crate::viewer::Viewer;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use indexes::IndexesView;
use maud::html;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

const PAGE: &str = "/search";
const STREAM: &str = "/search/live";
/// How long the page waits for the list of indexes. After that, the stream delivers it.
const LIST_TIMEOUT: Duration = Duration::from_millis(400);

pub(crate) fn routes() -> Router<Console> {
    Router::new().route(PAGE, get(page)).route(STREAM, get(stream))
}

/// The page's state, which is the query of its URL.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Address {
    /// The database's number or name; empty for database 0.
    db: String,
    /// The chosen index, in the form of `format::escaped`.
    index: Option<String>,
    /// The query as typed; empty for all documents.
    query: String,
    /// The number of results before this page.
    offset: u64,
}

impl Address {
    /// The state with the same database, this index chosen, and no query.
    fn with_index(&self, index: Option<String>) -> Self {
        Self { db: self.db.clone(), index, ..Self::default() }
    }

    /// `path` with this state as its query.
    fn url(&self, path: &str) -> String {
        let text = |text: &String| (!text.is_empty()).then(|| text.clone());
        let parameters = [
            ("db", text(&self.db)),
            ("index", self.index.clone()),
            ("query", text(&self.query)),
            ("offset", (self.offset > 0).then(|| self.offset.to_string())),
        ];
        format::url(path, parameters.into_iter().filter_map(|(name, value)| Some((name, value?))))
    }
}

async fn page(viewer: Viewer, Query(address): Query<Address>) -> Response {
    let language = viewer.language;
    let content = async {
        let mut session = Session::open(&viewer, &address.db).await?;
        let databases = keys::database_select(&mut session, &address.db).await?;
        let query = query::render(&mut session, &address).await;
        let list = match timeout(LIST_TIMEOUT, IndexesView(address.clone()).render(&viewer)).await {
            Ok(Ok(regions)) => regions,
            _ => vec![indexes::loading(language)],
        };
        Ok(html! {
            div.search data-script="search" data-live=(address.with_index(address.index.clone()).url(STREAM)) {
                form #search-database action=(PAGE) autocomplete="off" { (databases) }
                @for region in list { (region) }
                (query)
            }
        })
    };
    layout::page(&viewer, Tab::Search, content.await)
}

async fn stream(viewer: Viewer, Query(address): Query<Address>) -> Response {
    live::stream(viewer, IndexesView(address))
}
