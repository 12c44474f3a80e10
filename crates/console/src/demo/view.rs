//! The demo's page, and its two live views. The map has its own stream, so that a node that is slow to report
//! never holds up the transcript.

mod controls;
mod overlay;
mod story;

use super::Demo;
use super::actions::authorize;
use super::transcript::Transcript;
use crate::cluster::observer::Observer;
use crate::cluster::{health, map};
use crate::error::Error;
use crate::layout::{self, Tab};
use crate::live::{self, LiveView};
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::{Markup, html};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const MAP_STREAM: &str = "/demo/live/map";
const SCENE_STREAM: &str = "/demo/live/scene";
/// How long a view waits for a change before it renders anyway.
const REFRESH: Duration = Duration::from_millis(650);

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/demo", get(async |viewer: Viewer| layout::page(&viewer, Tab::Demo, content(&viewer).await)))
        .route(MAP_STREAM, get(map_stream))
        .route(SCENE_STREAM, get(scene_stream))
}

async fn content(viewer: &Viewer) -> Result<Markup, Error> {
    authorize(viewer).await?;
    let language = viewer.language;
    let [health, map] = map_regions(viewer, &mut Observer::default()).await?;
    let [scenes, faults, heading, transcript, callers, flights] = scene_regions(viewer);
    Ok(html! {
        div.demo data-script="demo" {
            (scenes)
            div.demo-cluster data-live=(MAP_STREAM) {
                (health)
                section.card.demo-map aria-label=(language.pick("The four brothers", "四兄弟")) {
                    (overlay::legend(language)) (map) (callers) (flights) (faults)
                }
            }
            section.card.demo-story data-live=(SCENE_STREAM) aria-labelledby="scene-title" { (heading) (transcript) }
        }
    })
}

async fn map_regions(viewer: &Viewer, observer: &mut Observer) -> Result<[Markup; 2], Error> {
    let cluster = observer.cluster(viewer).await?;
    Ok([health::banner(viewer, &cluster), map::render(viewer, &cluster, false)])
}

fn scene_regions(viewer: &Viewer) -> [Markup; 6] {
    let (demo, language) = (Demo::of(viewer), viewer.language);
    let (pace, nodes, cuts) = (demo.player.pace(), demo.supervisor.nodes(), demo.supervisor.cuts());
    let transcript = demo.player.transcript();
    [
        controls::scenes(language, &transcript),
        controls::faults(language, &nodes, &cuts, transcript.phase.is_active()),
        controls::heading(language, &transcript, pace),
        story::render(viewer, &transcript, &nodes),
        overlay::callers(language, &transcript),
        overlay::flights(&transcript),
    ]
}

async fn map_stream(viewer: Viewer) -> Response {
    let mut faults = Demo::of(&viewer).faults.subscribe();
    faults.mark_changed();
    live::stream(viewer, MapView { observer: Observer::default(), faults })
}

async fn scene_stream(viewer: Viewer) -> Response {
    let demo = Demo::of(&viewer);
    let (mut faults, transcript) = (demo.faults.subscribe(), demo.player.subscribe());
    faults.mark_changed();
    live::stream(viewer, SceneView { is_authorized: false, faults, transcript })
}

struct MapView {
    observer: Observer,
    faults: watch::Receiver<()>,
}

impl LiveView for MapView {
    const INTERVAL: Duration = Duration::from_millis(250);

    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        _ = timeout(REFRESH, self.faults.changed()).await;
        Ok(map_regions(viewer, &mut self.observer).await?.into())
    }
}

struct SceneView {
    is_authorized: bool,
    faults: watch::Receiver<()>,
    transcript: watch::Receiver<Transcript>,
}

impl LiveView for SceneView {
    const INTERVAL: Duration = Duration::from_millis(80);

    async fn render(&mut self, viewer: &Viewer) -> Result<Vec<Markup>, Error> {
        let changed = async {
            tokio::select! {
                _ = self.faults.changed() => {}
                _ = self.transcript.changed() => {}
            }
        };
        _ = timeout(REFRESH, changed).await;
        if !self.is_authorized {
            authorize(viewer).await?;
            self.is_authorized = true;
        }
        Ok(scene_regions(viewer).into())
    }
}
