//! Executes the requests of a node's continuous backup. Each gets a thread, so that a store that hangs holds
//! up neither the engine, nor the next request, nor the process's exit.

use super::store::Store;
use crate::clock;
use backup::format::PLANS;
use catalog::backup::Location;
use node::api::{ArchiveAction, ArchiveRequest};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// The node retries by itself, and reports the failure meanwhile.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

type Request = (Box<ArchiveRequest>, oneshot::Sender<Result<(), String>>);

/// The thread that starts the others. They would inherit an engine's CPU affinity if that started them.
static DISPATCHER: LazyLock<Sender<Request>> = LazyLock::new(|| {
    let (sender, requests) = channel::<Request>();
    // If a thread can't be started, its requests are dropped, and so fail.
    let _ = std::thread::Builder::new().name("backup".into()).spawn(|| {
        for (request, done) in requests {
            let _ =
                std::thread::Builder::new().name("backup".into()).spawn(move || done.send(execute(&request)));
        }
    });
    sender
});

/// The store of the last request, for its open connections.
static LAST: Mutex<Option<(Location, Arc<Store>)>> = Mutex::new(None);

/// Prepares for requests. Call it before any thread is pinned to a core.
pub(crate) fn start() {
    LazyLock::force(&DISPATCHER);
}

/// Executes a request on another thread.
pub(crate) async fn run(request: Box<ArchiveRequest>) -> Result<(), String> {
    let (done, result) = oneshot::channel();
    let _ = DISPATCHER.send((request, done));
    result.await.unwrap_or_else(|_| Err("no thread can be started for the backup".into()))
}

fn execute(ArchiveRequest { location, action, .. }: &ArchiveRequest) -> Result<(), String> {
    let store = store_for(location, action)?;
    match action {
        ArchiveAction::Put(object) => store.put(&object.name, &object.pieces).map(drop),
        ArchiveAction::Expect(name) => store.get(name).map(drop).map_err(|error| {
            let url = &location.url;
            format!("{url} isn't the place where the backup was started, or it is unreachable: {error}")
        }),
        ArchiveAction::Prune(cutoff) => {
            let pruned =
                store.inventory().and_then(|all| store.delete(&all.expired(*cutoff, clock::wall(), false)));
            pruned.inspect_err(|error| tracing::warn!("old backups weren't deleted: {error}"))
        }
    }
}

/// Every failure is followed by a check, for which the store is opened again. That picks up new credentials.
fn store_for(location: &Location, action: &ArchiveAction) -> Result<Arc<Store>, String> {
    let last = || LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let creates = matches!(action, ArchiveAction::Put(object) if object.name.starts_with(PLANS));
    let reopens = creates || matches!(action, ArchiveAction::Expect(_));
    if let Some((_, store)) = last().as_ref().filter(|(opened, _)| opened == location && !reopens) {
        return Ok(store.clone());
    }
    let store = Arc::new(Store::open_with(location, creates, RETRY_TIMEOUT)?);
    // Closing a store may wait for its requests, so it happens outside the lock.
    let replaced = last().replace((location.clone(), store.clone()));
    drop(replaced);
    Ok(store)
}
