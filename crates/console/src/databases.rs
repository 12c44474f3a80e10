//! The Databases view: each database's mode and size, the convergence of available databases, and the
//! clients' activity.
//!
//! All data comes from the nodes' reports, so the view takes no locks and needs no quorum. `inventory` and
//! `lag` merge the status reports, and `topic` fetches the other reports. The remaining modules render one
//! region each.

mod clients;
mod convergence;
mod inventory;
mod lag;
mod modes;
mod slow_log;
mod topic;
mod transactions;

use crate::cluster::observer::Observer;
use crate::error::Error;
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use convergence::Convergence;
use maud::Markup;
use status::gather::{Clients, SlowCommand, Transaction};
use std::time::Duration;
use topic::Topic;

const STREAM: &str = "/databases/live";
/// How often the slow logs and the clients are fetched. A node visits all its clients to list them.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/databases", get(page))
        .route(STREAM, get(async |viewer: Viewer| live::stream(viewer, DatabasesView::new())))
}

async fn page(viewer: Viewer) -> Response {
    let content = live::embed(&viewer, DatabasesView::new(), STREAM, "databases").await;
    layout::page(&viewer, Tab::Databases, content)
}

struct DatabasesView {
    observer: Observer,
    convergence: Convergence,
    transactions: Topic<Vec<Transaction>>,
    slow_log: Topic<Vec<SlowCommand>>,
    clients: Topic<Clients>,
}

impl DatabasesView {
    fn new() -> Self {
        Self {
            observer: Observer::default(),
            convergence: Convergence::default(),
            transactions: Topic::new("TRANSACTIONS", None, Duration::ZERO),
            slow_log: Topic::new(
                "SLOWLOG",
                Some(["SLOWLOG GET, and the right to read all keys", "执行 SLOWLOG GET 和读取所有键"]),
                LIST_INTERVAL,
            ),
            clients: Topic::new("CLIENTS", Some(["CLIENT LIST", "执行 CLIENT LIST "]), LIST_INTERVAL),
        }
    }
}

impl LiveView for DatabasesView {
    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        let cluster = self.observer.cluster(viewer).await?;
        // No node answers only in the demo, whose console outlives its nodes.
        if cluster.base().is_none() {
            let language = viewer.language;
            return Err(Error::Unreachable(tr!(language, "no node answers", "没有节点响应")));
        }
        self.transactions.refresh(&mut self.observer, viewer).await?;
        self.slow_log.refresh(&mut self.observer, viewer).await?;
        self.clients.refresh(&mut self.observer, viewer).await?;
        let databases = inventory::list(&cluster);
        Ok(vec![
            modes::render(viewer, &databases),
            self.convergence.render(viewer, &cluster, &databases),
            transactions::render(viewer, &cluster, &self.transactions),
            slow_log::render(viewer, &cluster, &self.slow_log),
            clients::render(viewer, &cluster, &self.clients),
        ])
    }
}
