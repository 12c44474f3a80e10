//! The threads for the shards' long operations, and for long searches. They are apart from the script
//! workers, because a shard must not wait behind an endless script.

use node::api::{LongOperation, LongWork};
use std::sync::LazyLock;
use std::thread;
use tokio::sync::{Semaphore, oneshot};

/// Searches share the processors, so that a few very long ones don't hold up the others.
const SEARCHES_PER_PROCESSOR: usize = 8;
/// By how much their threads' priority is lower than the engine's.
#[cfg(target_os = "linux")]
const SEARCH_NICENESS: i32 = 5;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(1));
static SEARCH_THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(SEARCHES_PER_PROCESSOR));

fn per_processor(permits: usize) -> Semaphore {
    Semaphore::new(permits * thread::available_parallelism().map_or(1, usize::from))
}

/// Runs an operation on another thread, and returns the operation.
pub async fn run(mut operation: Box<LongOperation>) -> Box<LongOperation> {
    let is_search = matches!(operation.work, LongWork::Search(..) | LongWork::Pin(..));
    let _permit = if is_search { &SEARCH_THREADS } else { &THREADS }.acquire().await;
    if let Some(searcher) = is_search.then(Searcher::start).flatten() {
        return searcher.run(operation).await;
    }
    let run = move || {
        #[cfg(target_os = "linux")]
        crate::affinity::release_thread();
        operation.run();
        operation
    };
    match tokio::task::spawn_blocking(run).await {
        Ok(operation) => operation,
        // The process is ending: a panic stops it, too.
        Err(_) => std::future::pending().await,
    }
}

/// A thread for one search. It isn't from a pool, because its priority can't be raised again.
struct Searcher {
    input: oneshot::Sender<Box<LongOperation>>,
    output: oneshot::Receiver<Box<LongOperation>>,
}

impl Searcher {
    fn start() -> Option<Self> {
        let ((input, given), (done, output)) = (oneshot::channel::<Box<LongOperation>>(), oneshot::channel());
        let search = move || {
            #[cfg(target_os = "linux")]
            crate::affinity::release_thread();
            // On Linux, this concerns only the calling thread.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(SEARCH_NICENESS);
            if let Ok(mut operation) = given.blocking_recv() {
                operation.run();
                _ = done.send(operation);
            }
        };
        thread::Builder::new().name("search".into()).spawn(search).ok().map(|_| Self { input, output })
    }

    async fn run(self, operation: Box<LongOperation>) -> Box<LongOperation> {
        _ = self.input.send(operation);
        match self.output.await {
            Ok(operation) => operation,
            Err(_) => std::future::pending().await,
        }
    }
}
