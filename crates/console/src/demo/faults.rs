//! Applies faults and ends them, for the buttons and for the scenes.

use super::{Action, NODES, Process, Supervisor};
use crate::error::Error;
use crate::viewer::Viewer;
use futures_util::future::join_all;
use resp::ErrorKind;
use std::sync::Arc;
use tokio::sync::{RwLock, watch};

/// Applies the supervisor's actions, and announces their completion.
pub(super) struct Faults {
    supervisor: Arc<dyn Supervisor>,
    /// Each running action holds a read lock, so that `repair` can wait for all of them.
    busy: Arc<RwLock<()>>,
    changed: watch::Sender<()>,
}

impl Faults {
    pub(super) fn new(supervisor: Arc<dyn Supervisor>) -> Self {
        Self { supervisor, busy: Arc::default(), changed: watch::Sender::new(()) }
    }

    /// Signals whenever actions have taken effect.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Applies actions all at once. They are completed even if the caller is cancelled.
    pub(super) async fn apply(&self, actions: Vec<Action>) -> Result<(), Error> {
        let busy = self.busy.clone().read_owned().await;
        let (supervisor, changed) = (self.supervisor.clone(), self.changed.clone());
        let task = tokio::spawn(async move {
            let results = join_all(actions.into_iter().map(|action| supervisor.apply(action))).await;
            drop(busy);
            changed.send_replace(());
            results.into_iter().collect::<Result<(), String>>()
        });
        task.await.unwrap_or_else(|error| Err(error.to_string())).map_err(Error::Input)
    }

    /// Heals all links, starts all four nodes, and removes a fifth node. Also ends the faults of DEBUG
    /// commands.
    pub(super) async fn repair(&self, viewer: &Viewer) -> Result<(), Error> {
        // The action of a scene that was just stopped may still be under way.
        drop(self.busy.write().await);
        let heal = self.supervisor.cuts().into_iter().map(|(first, second)| Action::Heal(first, second));
        self.apply(heal.collect()).await?;
        let stopped = self.supervisor.nodes().into_iter().filter(|node| node.process != Process::Running);
        self.apply(stopped.map(|node| Action::Start(node.id)).collect()).await?;
        let far = self.supervisor.nodes().into_iter().filter(|node| node.is_far);
        self.apply(far.map(|node| Action::MoveBack(node.id)).collect()).await?;
        join_all(NODES.map(|node| accept_all_peers(viewer, node)))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        self.apply(vec![Action::Leave]).await
    }
}

async fn accept_all_peers(viewer: &Viewer, node: u32) -> Result<(), Error> {
    let mut connection = viewer.connect_to(Some(node)).await?;
    for peer in NODES.into_iter().filter(|peer| *peer != node) {
        connection.call(&["DEBUG", "DROP", &peer.to_string(), "0"]).await?;
    }
    for fault in ["ISOLATE", "DELAY"] {
        match connection.call(&["DEBUG", fault, "0"]).await {
            // A node that is still loading has just started, so it has neither fault.
            Err(error) if !error.is(ErrorKind::Loading) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
