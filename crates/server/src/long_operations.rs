//! The threads for the shards' long operations, long searches and cold values. They are apart from the script
//! workers, because a shard must not wait behind an endless script.

use node::api::SearchTask;
use node::api::{LongOperation, LongWork, ValueTask};
use std::sync::{LazyLock, OnceLock};
use std::thread;
use tokio::sync::{Semaphore, oneshot};

/// Searches share the processors, so that a few very long ones don't hold up the others.
const SEARCHES_PER_PROCESSOR: usize = 8;
/// By how much their threads' priority is lower than the engine's.
#[cfg(target_os = "linux")]
const SEARCH_NICENESS: i32 = 5;

/// One operation per processor runs at a time, and the others wait in order.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(1));
/// An operation may use all the memory that a cap leaves for work. So under a cap, one read and one write run
/// for each `BYTES_PER_CAPPED_THREAD` of it, and writes don't wait for reads.
static CAPPED_THREADS: OnceLock<[Semaphore; 2]> = OnceLock::new();
static SEARCH_THREADS: LazyLock<Semaphore> = LazyLock::new(|| per_processor(SEARCHES_PER_PROCESSOR));

/// These mostly wait for the disk. Each kind has its own, so that no shard pauses behind clients' reads or a
/// snapshot.
static COLD_READ_THREADS: Semaphore = Semaphore::const_new(16);
static LARGE_SEARCH: Semaphore = Semaphore::const_new(1);
static LOAD_THREADS: Semaphore = Semaphore::const_new(8);
static SPILL_THREADS: Semaphore = Semaphore::const_new(2);
static BACKGROUND_THREADS: Semaphore = Semaphore::const_new(8);

/// Waking a thread costs more than a short read, so this many share one. That needs a kernel that fetches
/// their values in parallel.
const BATCH_READS_MAX: usize = if cfg!(target_os = "linux") { 16 } else { 1 };

/// The allocator keeps pages for every size that a thread has used, up to megabytes each, until that ends.
const POOLED_BYTES_MAX: u64 = 16 << 10;

/// A large load counts as several, which bounds the memory of those that run.
const BYTES_PER_PERMIT: u64 = 1 << 20;
const PERMITS_MAX: u64 = 8;

const BYTES_PER_CAPPED_THREAD: u64 = 2 << 30;

/// The engines' configuration, if the process has a memory cap.
static CAPPED_CONFIG: OnceLock<node::Config> = OnceLock::new();

/// The work that a search may still do. The results of those before it in the queue may be in memory by now.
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

/// Runs a batch on another thread, and returns it.
///
/// Under a memory cap, the searches that run at once divide the spare memory. One that needs more than its
/// part begins again, and only one such search runs at a time.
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

/// Like `run`. Under a memory cap, `limit` gets a search and the spare memory just before that search starts.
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
        // The process is ending: a panic stops it, too.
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

/// A thread for one search, whose priority can't be raised again, or for one task with large buffers.
struct OwnThread {
    input: oneshot::Sender<Batch>,
    output: oneshot::Receiver<Batch>,
}

impl OwnThread {
    fn start(is_search: bool) -> Option<Self> {
        let ((input, given), (done, output)) = (oneshot::channel(), oneshot::channel());
        let work = move || {
            // On Linux, this concerns only the calling thread.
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
