//! Executes the requests of a node's continuous backup. Each request gets its own thread, so that a store
//! that hangs blocks neither the engine, nor the next request, nor the process's exit.

use super::store::Store;
use crate::clock;
use backup::inventory::{Scope, audit};
use catalog::backup::Location;
use node::api::{ArchiveAction, ArchiveError, ArchiveRequest};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The most requests that run at a time. A request to a network share that hangs never ends.
const THREADS_MAX: usize = 64;

type Request = (Box<ArchiveRequest>, oneshot::Sender<Result<(), ArchiveError>>);

/// A store in which `object` was found or created. That proves that the location and the key are right.
struct Checked {
    location: Location,
    store: Arc<Store>,
    object: String,
}

/// The thread that starts the requests' threads. If an engine started them, they would inherit its CPU
/// affinity.
static DISPATCHER: LazyLock<Sender<Request>> = LazyLock::new(|| {
    let (sender, requests) = channel::<Request>();
    // If a thread can't be started, its requests are dropped, and so fail.
    let _ = std::thread::Builder::new().name("backup".into()).spawn(|| {
        let mut threads: Vec<std::thread::JoinHandle<_>> = Vec::new();
        for (request, done) in requests {
            threads.retain(|thread| !thread.is_finished());
            if threads.len() >= THREADS_MAX {
                let _ =
                    done.send(Err(
                        format!("{} hangs: earlier requests haven't ended", request.location.url).into()
                    ));
                continue;
            }
            let thread = std::thread::Builder::new().name("backup".into());
            threads.extend(thread.spawn(move || _ = done.send(execute(&request))));
        }
    });
    sender
});

/// The store that has last passed a check.
static CHECKED: Mutex<Option<Arc<Checked>>> = Mutex::new(None);

/// Starts the dispatcher thread. Call this before any thread is pinned to a core.
pub(crate) fn start() {
    LazyLock::force(&DISPATCHER);
}

/// Executes a request on another thread.
pub(crate) async fn run(request: Box<ArchiveRequest>) -> Result<(), ArchiveError> {
    let (done, result) = oneshot::channel();
    let _ = DISPATCHER.send((request, done));
    result
        .await
        .unwrap_or_else(|_| Err(ArchiveError::Failed("no thread can be started for the backup".into())))
}

fn execute(ArchiveRequest { location, action, .. }: &ArchiveRequest) -> Result<(), ArchiveError> {
    let last = checked().clone().filter(|last| last.location == *location);
    let last = last.as_deref().ok_or_else(|| format!("{} has failed its last check", location.url));
    match action {
        ArchiveAction::Create(name) => check(location, name, || {
            let store = Store::open_with(location, true, false)?;
            store.put(name, &[])?;
            Ok(store.into())
        }),
        ArchiveAction::Expect(name) => check(location, name, || {
            let reused = last.ok().map(|last| last.store.clone()).filter(|store| store.is_reusable(location));
            let store = reused.map_or_else(|| Store::open_with(location, false, false).map(Arc::new), Ok)?;
            store.expect(name).map(|()| store).map_err(|error| match error {
                ArchiveError::Missing(what) => ArchiveError::Missing(format!(
                    "{} isn't the place where the backup was started: {what}",
                    location.url
                )),
                error => error,
            })
        }),
        ArchiveAction::Append { after, object } => {
            let store = &last?.store;
            store.find(after)?;
            Ok(object.iter().try_for_each(|object| store.put(&object.name, &object.pieces).map(drop))?)
        }
        ArchiveAction::Audit(extent) => {
            let Checked { store, object, .. } = last?;
            // If the share was just unmounted, all objects seem lost. Check for that before reporting a loss.
            audit(&**store, extent).or_else(|error| {
                store.find(object).map_err(|gone| gone.to_string())?;
                Err(error)
            })
        }
        ArchiveAction::Prune { cluster, cutoff } => {
            let store = &last?.store;
            let inventory = store.inventory()?;
            let expired = inventory.expired(Scope::Continuous(*cluster), *cutoff, clock::wall());
            Ok(store.delete(expired.iter().map(|object| object.name.as_str()))?)
        }
    }
}

/// Calls `open`, and keeps the resulting store for the following requests. If `open` fails, the previous
/// store is forgotten too.
fn check(
    location: &Location,
    object: &str,
    open: impl FnOnce() -> Result<Arc<Store>, ArchiveError>,
) -> Result<(), ArchiveError> {
    let opened =
        open().map(|store| Arc::new(Checked { location: location.clone(), store, object: object.into() }));
    // Closing a store may wait for its requests, so it happens outside the lock.
    let replaced = std::mem::replace(&mut *checked(), opened.as_ref().ok().cloned());
    drop(replaced);
    opened.map(drop)
}

fn checked() -> MutexGuard<'static, Option<Arc<Checked>>> {
    CHECKED.lock().unwrap_or_else(PoisonError::into_inner)
}
