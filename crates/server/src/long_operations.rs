//! The threads for the shards' long operations, long searches and cold values. They are apart from the script
//! workers, because a shard must not wait behind an endless script.

use node::api::{LongOperation, LongWork, ValueTask};
use std::sync::LazyLock;
use std::thread;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;

/// Searches share the processors, so that a few very long ones don't hold up the others.
const SEARCHES_PER_PROCESSOR: usize = 8;
/// By how much their threads' priority is lower than the engine's.
#[cfg(target_os = "linux")]
const SEARCH_NICENESS: i32 = 5;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(1));
static SEARCH_THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(SEARCHES_PER_PROCESSOR));

const COLD_READS_MAX: usize = 16;

/// These mostly wait for the disk. Each kind has its own, so that no shard pauses behind clients' reads or a
/// snapshot.
static COLD_READ_THREADS: Semaphore = Semaphore::const_new(COLD_READS_MAX);
static LOAD_THREADS: Semaphore = Semaphore::const_new(8);
static SPILL_THREADS: Semaphore = Semaphore::const_new(2);
static BACKGROUND_THREADS: Semaphore = Semaphore::const_new(8);

/// Small cold reads queue in a pool of their own, whose threads take the next without waiting for the engine.
static SMALL_READ_POOL: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let mut pool = Builder::new_current_thread();
    #[cfg(target_os = "linux")]
    pool.on_thread_start(crate::affinity::release_thread);
    pool.max_blocking_threads(COLD_READS_MAX).thread_name("values").build().ok()
});

/// The allocator keeps pages for every size that a thread has used, up to megabytes each, until that ends.
const POOLED_BYTES_MAX: u64 = 16 << 10;

/// A large load counts as several, which bounds the memory of those that run.
const BYTES_PER_PERMIT: u64 = 1 << 20;
const PERMITS_MAX: u64 = 8;

fn threads_for(work: &LongWork) -> &'static Semaphore {
    match work {
        LongWork::Read(..) | LongWork::Write(..) | LongWork::Digests(..) => &THREADS,
        LongWork::Search(..) | LongWork::Pin(..) => &SEARCH_THREADS,
        LongWork::Values(_, task) => match **task {
            ValueTask::Read(_) => &COLD_READ_THREADS,
            ValueTask::Load(_) => &LOAD_THREADS,
            ValueTask::Spill(_) => &SPILL_THREADS,
            ValueTask::Chunk(..) | ValueTask::Digests(..) => &BACKGROUND_THREADS,
        },
    }
}

fn per_processor(permits: usize) -> Semaphore {
    Semaphore::new(permits * thread::available_parallelism().map_or(1, usize::from))
}

/// Runs an operation on another thread, and returns the operation.
pub async fn run(mut operation: Box<LongOperation>) -> Box<LongOperation> {
    let is_search = matches!(operation.work, LongWork::Search(..) | LongWork::Pin(..));
    let (is_large, bytes) = match &mut operation.work {
        LongWork::Values(_, task) => {
            task.load_mut().map_or((true, 0), |it| (it.bytes() > POOLED_BYTES_MAX, it.bytes()))
        }
        _ => (false, 0),
    };
    let is_cold_read =
        matches!(&operation.work, LongWork::Values(_, task) if matches!(**task, ValueTask::Read(_)));
    if is_cold_read
        && !is_large
        && let Some(pool) = &*SMALL_READ_POOL
    {
        let run = move || {
            operation.run();
            operation
        };
        return join(pool.spawn_blocking(run)).await;
    }
    let permits = (bytes / BYTES_PER_PERMIT).clamp(1, PERMITS_MAX) as u32;
    let _permit = threads_for(&operation.work).acquire_many(permits).await;
    if let Some(thread) = (is_search || is_large).then(|| OwnThread::start(is_search)).flatten() {
        return thread.run(operation).await;
    }
    let run = move || {
        #[cfg(target_os = "linux")]
        crate::affinity::release_thread();
        operation.run();
        operation
    };
    join(tokio::task::spawn_blocking(run)).await
}

async fn join(task: JoinHandle<Box<LongOperation>>) -> Box<LongOperation> {
    match task.await {
        Ok(operation) => operation,
        // The process is ending: a panic stops it, too.
        Err(_) => std::future::pending().await,
    }
}

/// A thread for one search, whose priority can't be raised again, or for one task with large buffers.
struct OwnThread {
    input: oneshot::Sender<Box<LongOperation>>,
    output: oneshot::Receiver<Box<LongOperation>>,
}

impl OwnThread {
    fn start(is_search: bool) -> Option<Self> {
        let ((input, given), (done, output)) = (oneshot::channel::<Box<LongOperation>>(), oneshot::channel());
        let work = move || {
            #[cfg(target_os = "linux")]
            crate::affinity::release_thread();
            // On Linux, this concerns only the calling thread.
            #[cfg(target_os = "linux")]
            let _ = is_search.then(|| rustix::process::nice(SEARCH_NICENESS));
            if let Ok(mut operation) = given.blocking_recv() {
                operation.run();
                _ = done.send(operation);
            }
        };
        let name = if is_search { "search" } else { "values" };
        thread::Builder::new().name(name.into()).spawn(work).ok().map(|_| Self { input, output })
    }

    async fn run(self, operation: Box<LongOperation>) -> Box<LongOperation> {
        _ = self.input.send(operation);
        match self.output.await {
            Ok(operation) => operation,
            Err(_) => std::future::pending().await,
        }
    }
}
