//! Runs one scene at a time in a background task. The cluster is repaired before and after each scene,
//! however the scene ends.

use super::Demo;
use super::scenes::Scene;
use super::stage::{Failure, Stage};
use super::transcript::{Entry, Phase, Reply, Transcript};
use crate::viewer::Viewer;
use serde::Deserialize;
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::{Instant, sleep_until};

/// How many times shorter the pauses are at the fast pace.
const FAST_FACTOR: u32 = 16;

/// How long a scene pauses between its steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Pace {
    #[default]
    Reading,
    Fast,
}

impl Pace {
    fn scale(self, reading: Duration) -> Duration {
        if self == Self::Fast { reading / FAST_FACTOR } else { reading }
    }
}

/// The state of the scenes, which all viewers share.
#[derive(Default)]
pub(super) struct Player {
    transcript: watch::Sender<Transcript>,
    pace: watch::Sender<Pace>,
    /// Tells the playing scene, and any scene that waits for its turn, to end.
    stop: watch::Sender<()>,
    /// A scene holds this lock exclusively. The fault buttons share it, since one node's restart may have to
    /// wait for another's.
    turn: RwLock<()>,
}

impl Player {
    /// Stops the scene that is playing, and plays `scene` with the rights of `viewer`.
    pub(super) fn play(&self, viewer: Viewer, scene: Scene) {
        self.stop();
        tokio::spawn(perform(viewer, scene, self.stop.subscribe()));
    }

    pub(super) fn stop(&self) {
        self.stop.send_replace(());
    }

    /// Waits until no scene plays. The guard keeps the next scene from beginning.
    pub(super) async fn between_scenes(&self) -> RwLockReadGuard<'_, ()> {
        self.turn.read().await
    }

    pub(super) fn transcript(&self) -> watch::Ref<'_, Transcript> {
        self.transcript.borrow()
    }

    /// Signals whenever the transcript or the pace has changed.
    pub(super) fn subscribe(&self) -> watch::Receiver<Transcript> {
        self.transcript.subscribe()
    }

    pub(super) fn record(&self, change: impl FnOnce(&mut Transcript)) {
        self.transcript.send_modify(change);
    }

    pub(super) fn pace(&self) -> Pace {
        *self.pace.borrow()
    }

    pub(super) fn set_pace(&self, pace: Pace) {
        self.pace.send_replace(pace);
        self.record(|_| ());
    }

    /// Pauses for `reading` at the reading pace. A change of pace applies at once.
    pub(super) async fn pause(&self, reading: Duration) {
        let (since, mut pace) = (Instant::now(), self.pace.subscribe());
        loop {
            let until = since + pace.borrow_and_update().scale(reading);
            tokio::select! {
                () = sleep_until(until) => return,
                _ = pace.changed() => {}
            }
        }
    }
}

async fn perform(viewer: Viewer, scene: Scene, mut stop: watch::Receiver<()>) {
    let player = &Demo::of(&viewer).player;
    let _turn = player.turn.write().await;
    if stop.has_changed().unwrap_or(true) {
        return;
    }
    player.record(|transcript| {
        transcript.run += 1;
        transcript.entries.clear();
        (transcript.scene, transcript.phase) = (Some(scene), Phase::Preparing);
    });
    let played = async {
        let stage = Stage::new(&viewer);
        stage.repair().await?;
        stage.await_balance().await?;
        player.record(|transcript| transcript.phase = Phase::Playing);
        scene.play(&stage).await
    };
    let outcome = tokio::select! {
        result = played => result.map_or_else(|Failure(why)| Phase::Failed(why), Phase::Succeeded),
        _ = stop.changed() => Phase::Stopped,
    };
    player.record(|transcript| {
        transcript.phase = Phase::Repairing;
        abandon_pending(&mut transcript.entries);
    });
    let outcome = match (Stage::new(&viewer).repair().await, outcome) {
        (Err(Failure(why)), Phase::Succeeded(_) | Phase::Stopped) => Phase::Failed(why),
        (_, outcome) => outcome,
    };
    player.record(|transcript| transcript.phase = outcome);
}

/// Marks all pending replies as lost, because the scene's connections are closed.
fn abandon_pending(entries: &mut [Entry]) {
    for entry in entries {
        let Entry::Exchanges(exchanges) = entry else { continue };
        let lines = exchanges.iter_mut().flat_map(|exchange| &mut exchange.lines);
        lines.filter(|line| matches!(line.reply, Reply::Pending)).for_each(|line| line.reply = Reply::Lost);
    }
}
