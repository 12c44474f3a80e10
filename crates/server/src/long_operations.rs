//! The threads for the shards' long operations. They are apart from the script workers, because a shard must
//! not wait behind an endless script.

use node::api::{LongOperation, LongWork};
use std::sync::LazyLock;
use tokio::sync::Semaphore;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> = LazyLock::new(one_per_processor);
/// The same for searches, which a shard must not wait behind either.
static SEARCH_THREADS: LazyLock<Semaphore> = LazyLock::new(one_per_processor);

fn one_per_processor() -> Semaphore {
    Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from))
}

/// Runs an operation on another thread, and returns the operation.
pub async fn run(mut operation: Box<LongOperation>) -> Box<LongOperation> {
    let threads = if matches!(operation.work, LongWork::Search(_)) { &SEARCH_THREADS } else { &THREADS };
    let _permit = threads.acquire().await;
    let run = move || {
        operation.run();
        operation
    };
    match tokio::task::spawn_blocking(run).await {
        Ok(operation) => operation,
        // The process is ending: a panic stops it, too.
        Err(_) => std::future::pending().await,
    }
}
