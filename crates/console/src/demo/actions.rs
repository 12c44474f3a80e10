//! The handlers of the demo's buttons. Their effects reach the page through its live views, so a response
//! holds only errors.

use super::player::Pace;
use super::scenes::Scene;
use super::{Action, Demo, LINKS, NODES};
use crate::error::{Error, Handled};
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::routing::post;
use axum::{Form, Router};
use maud::html;
use serde::Deserialize;

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/demo/fault", post(fault))
        .route("/demo/repair", post(repair))
        .route("/demo/play", post(play))
        .route("/demo/stop", post(stop))
        .route("/demo/pace", post(pace))
}

/// Requires a user who may run administrative commands. While no node runs, the user can't be checked, and
/// anyone may start a node.
pub(super) async fn authorize(viewer: &Viewer) -> Result<(), Error> {
    let mut result = Ok(());
    for node in Demo::of(viewer).running() {
        result = async { viewer.connect_to(Some(node)).await?.call(&["ACL", "USERS"]).await.map(drop) }.await;
        match &result {
            Err(error) if *error != Error::LoginRequired && !error.is_denied() => {}
            _ => break,
        }
    }
    result
}

#[derive(Deserialize)]
struct FaultForm {
    verb: String,
    node: u32,
    /// The other end of a link.
    peer: Option<u32>,
}

impl FaultForm {
    fn action(&self) -> Option<Action> {
        let node = NODES.into_iter().find(|node| *node == self.node)?;
        let peer = self.peer.filter(|peer| LINKS.contains(&(node, *peer)));
        match self.verb.as_str() {
            "kill" => Some(Action::Kill(node)),
            "pause" => Some(Action::Pause(node)),
            "start" => Some(Action::Start(node)),
            "away" => Some(Action::MoveAway(node)),
            "back" => Some(Action::MoveBack(node)),
            "cut" => Some(Action::Cut(node, peer?)),
            "heal" => Some(Action::Heal(node, peer?)),
            _ => None,
        }
    }
}

async fn fault(viewer: Viewer, Form(form): Form<FaultForm>) -> Handled {
    let (demo, language) = (Demo::of(&viewer), viewer.language);
    let done = async {
        authorize(&viewer).await?;
        let unknown = || {
            Error::Input(tr!(
                language,
                "There is no such node, link or action.",
                "没有这样的节点、链路或操作。"
            ))
        };
        let action = form.action().ok_or_else(unknown)?;
        // A scene's conclusions hold only if it knows all faults.
        if demo.player.transcript().phase.is_active() {
            return Err(Error::Input(tr!(
                language,
                "A scene is playing. Stop it first, or wait for its end.",
                "场景正在播放。请先停止，或等它结束。"
            )));
        }
        let _turn = demo.player.between_scenes().await;
        demo.faults.apply(vec![action]).await
    };
    respond(&viewer, done.await)
}

async fn repair(viewer: Viewer) -> Handled {
    let demo = Demo::of(&viewer);
    let done = async {
        authorize(&viewer).await?;
        demo.player.stop();
        let _turn = demo.player.between_scenes().await;
        demo.faults.repair(&viewer).await
    };
    respond(&viewer, done.await)
}

#[derive(Deserialize)]
struct PlayForm {
    scene: Scene,
}

async fn play(viewer: Viewer, Form(form): Form<PlayForm>) -> Handled {
    respond(
        &viewer,
        authorize(&viewer).await.map(|()| Demo::of(&viewer).player.play(viewer.clone(), form.scene)),
    )
}

async fn stop(viewer: Viewer) -> Handled {
    respond(&viewer, authorize(&viewer).await.map(|()| Demo::of(&viewer).player.stop()))
}

#[derive(Deserialize)]
struct PaceForm {
    pace: Pace,
}

async fn pace(viewer: Viewer, Form(form): Form<PaceForm>) -> Handled {
    respond(&viewer, authorize(&viewer).await.map(|()| Demo::of(&viewer).player.set_pace(form.pace)))
}

fn respond(viewer: &Viewer, result: Result<(), Error>) -> Handled {
    viewer.fragments(result.map(|()| html! {}))
}
