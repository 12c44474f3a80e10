//! The threads for the shards' long operations, long searches and cold values. They are separate from the
//! script workers, because a shard must not wait behind an endless script.

use node::api::SearchTask;
use node::api::{LongOperation, LongWork, ValueTask};
use std::sync::{LazyLock, OnceLock};
use std::thread;
use tokio::sync::{Semaphore, oneshot};

/// How many searches run at once per processor. Sharing keeps a few very long searches from blocking the
/// rest.
const SEARCHES_PER_PROCESSOR: usize = 8;
/// How much lower a search thread's priority is than the engine's.
#[cfg(target_os = "linux")]
const SEARCH_NICENESS: i32 = 5;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(1));
/// The permits for long reads and for long writes under a memory cap. One operation may use all the working
/// memory that a cap leaves, so only one read and one write run per `BYTES_PER_CAPPED_THREAD` of the cap.
/// Writes have their own permits, so that they don't wait for reads.
static CAPPED_THREADS: OnceLock<[Semaphore; 2]> = OnceLock::new();
static SEARCH_THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(SEARCHES_PER_PROCESSOR));

/// Tasks on cold values mostly wait for the disk. Each kind of task has its own permits, so that a shard's
/// log never waits behind clients' reads or a snapshot.
static COLD_READ_THREADS: Semaphore = Semaphore::const_new(16);
static LARGE_SEARCH: Semaphore = Semaphore::const_new(1);
static LOAD_THREADS: Semaphore = Semaphore::const_new(8);
static SPILL_THREADS: Semaphore = Semaphore::const_new(2);
static BACKGROUND_THREADS: Semaphore = Semaphore::const_new(8);

/// Waking a thread costs more than a short read, so this many reads share one thread. Sharing needs a kernel
/// that can prefetch their values in parallel.
const BATCH_READS_MAX: usize = if cfg!(target_os = "linux") { 16 } else { 1 };

/// A task with more bytes of values than this gets its own thread instead of a pooled thread. Until a thread
/// ends, the allocator keeps up to megabytes of pages for every allocation size that the thread has used.
const POOLED_BYTES_MAX: u64 = 16 << 10;

/// A load takes one permit for each this many bytes, which bounds the memory of the loads that run at once.
const BYTES_PER_PERMIT: u64 = 1 << 20;
const PERMITS_MAX: u64 = 8;

const BYTES_PER_CAPPED_THREAD: u64 = 2 << 30;

/// The engines' configuration, if the process has a memory cap.
static CAPPED_CONFIG: OnceLock<node::Config> = OnceLock::new();

/// The working memory that is free for a search, under a memory cap. It is measured when the search starts,
/// because the results of earlier searches may have taken memory while the search was queued.
fn spare_work_bytes() -> Option<usize> {
    let config = CAPPED_CONFIG.get()?;
    let engines = config.memory_cap_shares;
    config.spare_work_bytes(crate::machine::counted_bytes(engines as usize) / engines)
}

/// Limits the long operations that run at once to what this memory cap has room for.
pub(crate) fn fit_to_memory_cap(cap_bytes: u64, config: &node::Config) {
    CAPPED_CONFIG.get_or_init(|| config.clone());
    let permits =
        ((cap_bytes / BYTES_PER_CAPPED_THREAD) as usize).clamp(1, THREADS.available_permits().max(1));
    CAPPED_THREADS.get_or_init(|| [permits; 2].map(Semaphore::new));
}

fn threads_for(work: &LongWork) -> &'static Semaphore {
    match work {
        LongWork::Read(..) | LongWork::Digests(..) => {
            CAPPED_THREADS.get().map_or(&THREADS, |[reads, _]| reads)
        }
        LongWork::Write(..) => CAPPED_THREADS.get().map_or(&THREADS, |[_, writes]| writes),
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
    Semaphore::new(permits * processors())
}

fn processors() -> usize {
    static PROCESSORS: LazyLock<usize> =
        LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));
    *PROCESSORS
}

/// The work of one thread: one operation, or several short cold reads.
pub type Batch = Vec<Box<LongOperation>>;

/// Adds an operation to the last batch, or begins a new one.
pub fn add_to_batches(batches: &mut Vec<Batch>, operation: Box<LongOperation>) {
    match batches.last_mut() {
        Some(last)
            if last.len() < BATCH_READS_MAX && is_short_read(&last[0]) && is_short_read(&operation) =>
        {
            last.push(operation);
        }
        _ => batches.push(vec![operation]),
    }
}

fn is_short_read(operation: &LongOperation) -> bool {
    let LongWork::Values(_, task) = &operation.work else { return false };
    matches!(&**task, ValueTask::Read(read) if read.is_simple() && read.size().1 <= POOLED_BYTES_MAX)
}

/// Runs a batch on another thread, and returns the finished batch.
///
/// Under a memory cap, the searches that run at once divide the spare memory. A search that needs more than
/// its share starts again with all the spare memory, and only one such search runs at a time.
pub async fn run(batch: Batch) -> Batch {
    let mut batch = run_once(batch, |task, spare_bytes| {
        task.begin_trial(spare_bytes / (SEARCHES_PER_PROCESSOR * processors()))
    })
    .await;
    if search_of(&mut batch[0].work).is_some_and(|task| !task.is_done()) {
        let _turn = LARGE_SEARCH.acquire().await;
        batch = run_once(batch, SearchTask::limit_to).await;
    }
    batch
}

fn search_of(work: &mut LongWork) -> Option<&mut SearchTask> {
    let (LongWork::Search(_, task) | LongWork::Pin(.., task)) = work else { return None };
    Some(task)
}

/// Runs a batch once on another thread. If the batch is a search under a memory cap, `limit` is called with
/// the search and the spare memory just before the search starts.
async fn run_once(mut batch: Batch, limit: impl FnOnce(&mut SearchTask, usize)) -> Batch {
    let work = &mut batch[0].work;
    let is_search = matches!(work, LongWork::Search(..) | LongWork::Pin(..));
    let (is_large, bytes) = match work {
        LongWork::Values(_, task) => {
            task.load_mut().map_or((true, 0), |it| (it.bytes() > POOLED_BYTES_MAX, it.bytes()))
        }
        _ => (false, 0),
    };
    let permits = (bytes / BYTES_PER_PERMIT).clamp(1, PERMITS_MAX) as u32;
    let _permit = threads_for(work).acquire_many(permits).await;
    if let Some(task) = search_of(work)
        && let Some(work_bytes) = spare_work_bytes()
    {
        limit(task, work_bytes);
    }
    let done = match (is_search || is_large).then(|| OwnThread::start(is_search)).flatten() {
        Some(thread) => thread.run(batch).await,
        None => tokio::task::spawn_blocking(|| run_here(batch)).await.ok(),
    };
    match done {
        Some(batch) => batch,
        // The thread was cancelled or has panicked. In both cases the process is ending.
        None => std::future::pending().await,
    }
}

fn run_here(mut batch: Batch) -> Batch {
    #[cfg(target_os = "linux")]
    crate::affinity::release_thread();
    for operation in &mut batch[1..] {
        if let LongWork::Values(_, task) = &mut operation.work
            && let Some(load) = task.load_mut()
        {
            load.prefetch();
        }
    }
    batch.iter_mut().for_each(|operation| operation.run());
    batch
}

/// A thread that runs one task and then ends. A search needs such a thread because its lowered priority can't
/// be raised again, and a task with large buffers because the allocator would keep their memory.
struct OwnThread {
    input: oneshot::Sender<Batch>,
    output: oneshot::Receiver<Batch>,
}

impl OwnThread {
    fn start(is_search: bool) -> Option<Self> {
        let ((input, given), (done, output)) = (oneshot::channel(), oneshot::channel());
        let work = move || {
            // On Linux, `nice` affects only the calling thread.
            #[cfg(target_os = "linux")]
            let _ = is_search.then(|| rustix::process::nice(SEARCH_NICENESS));
            if let Ok(batch) = given.blocking_recv() {
                _ = done.send(run_here(batch));
            }
        };
        let name = if is_search { "search" } else { "values" };
        thread::Builder::new().name(name.into()).spawn(work).ok().map(|_| Self { input, output })
    }

    async fn run(self, batch: Batch) -> Option<Batch> {
        _ = self.input.send(batch);
        self.output.await.ok()
    }
}
