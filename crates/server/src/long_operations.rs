//! The threads for the shards' long operations. They are apart from the script workers, because a shard must
//! not wait behind an endless script.

use node::api::LongOperation;
use std::sync::LazyLock;
use tokio::sync::Semaphore;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// Runs an operation's fork on another thread, and returns the operation.
pub async fn run(mut operation: Box<LongOperation>) -> Box<LongOperation> {
    let _permit = THREADS.acquire().await;
    let run = move || {
        operation.fork.run();
        operation
    };
    match tokio::task::spawn_blocking(run).await {
        Ok(operation) => operation,
        // The process is ending: a panic stops it, too.
        Err(_) => std::future::pending().await,
    }
}
