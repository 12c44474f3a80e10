//! The Cluster view: health, the map, events, charts, shards and the heat map.
//!
//! [`observer`] gathers the nodes' reports, [`model`] merges them into one picture, and `history` into time
//! series. The other modules render one region each.

mod charts;
mod events;
pub(crate) mod health;
mod heat;
mod history;
pub(crate) mod map;
mod memory_shares;
pub(crate) mod model;
mod nodes;
pub(crate) mod observer;
mod shards;
mod value_caches;

use crate::error::Error;
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use history::Histories;
use maud::{Markup, html};
use observer::Observer;

const STREAM: &str = "/cluster/live";

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/", get(page))
        .route(STREAM, get(async |viewer: Viewer| live::stream(viewer, ClusterView::default())))
}

async fn page(viewer: Viewer) -> Response {
    let content = live::embed(&viewer, ClusterView::default(), STREAM, "cluster").await;
    layout::page(
        &viewer,
        Tab::Cluster,
        content.map(|content| html! { div data-script="charts" { (content) } }),
    )
}

#[derive(Default)]
struct ClusterView {
    observer: Observer,
    histories: Histories,
}

impl LiveView for ClusterView {
    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        let language = viewer.language;
        let cluster = self.observer.cluster(viewer).await?;
        let title = language.pick("Nodes and links", "节点与链路");
        let mut regions = vec![
            health::banner(viewer, &cluster),
            layout::card("topology", title, map::legend(language), map::render(viewer, &cluster, false)),
        ];
        let tables = [shards::render(viewer, &cluster), nodes::render(viewer, &cluster)];
        if self.observer.is_restricted() {
            let hint = layout::empty(
                language.pick("Only this node's own view", "仅显示本节点的视图"),
                language.pick(
                    "Events, charts and the other nodes' reports need a user who may run SIHAI GATHER.",
                    "事件、图表和其他节点的报告需要有权执行 SIHAI GATHER 的用户。",
                ),
            );
            regions.push(layout::card("events", events::title(language), html! {}, hint));
            regions.extend(tables);
            return Ok(regions);
        }
        self.histories.update(&mut self.observer, viewer, &cluster).await?;
        let series = self.histories.series();
        regions.push(events::render(viewer, self.histories.events()));
        regions.push(charts::render(language, &series));
        regions.extend(tables);
        regions.push(heat::render(language, &series));
        Ok(regions)
    }
}
