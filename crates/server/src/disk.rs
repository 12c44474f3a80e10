//! The `storage::Disk` implementation over `std::fs`, and the disk thread, which owns the store so that an
//! engine never waits for an fsync.
//!
//! Group commit: all requests that are queued when the thread wakes become one batch with one sync, so a
//! slower disk gets larger batches. The thread must never complete a request before the store has, or
//! continue after the store has panicked.

/// File descriptors that are held back for storage.
mod descriptors;
/// Files of cold values.
mod detached;
/// Writes the log past the page cache.
mod direct;

use descriptors::Descriptors;
use direct::{DirectWriter, Outcome};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard};
use std::thread::JoinHandle;
use storage::{Disk, DiskCompletion, DiskFile, DiskRequest, LockError, Store};

/// After this long without a request, the disk thread confirms the last batch, at the cost of one sync.
const IDLE_TIME: std::time::Duration = std::time::Duration::from_secs(1);
/// The directory's lock file.
pub const LOCK: &str = "lock";

/// A batch takes no further requests once it has this many bytes.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// The write size for zero-filling where the file system lacks `fallocate`.
const FILL_BYTES: usize = 1 << 20;

/// A data directory.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// The lock file. Closing it releases the lock.
    lock: Option<File>,
    descriptors: Descriptors,
}

/// A file in a data directory.
#[derive(Debug)]
pub struct RealFile {
    file: File,
    /// Only the log's current segment has a direct writer, and only if its file system supports one.
    direct: Mutex<Option<DirectWriter>>,
}

impl From<File> for RealFile {
    fn from(file: File) -> Self {
        Self { file, direct: Mutex::new(None) }
    }
}

impl RealDisk {
    /// The directory at `path`. Does no I/O.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), lock: None, descriptors: Descriptors::default() }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// Whether the directory is empty or missing. An unreadable directory counts as used.
pub fn is_new(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// The space that a node can use at `path`: the free space plus the size of its files. The directory needn't
/// exist yet.
pub fn usable_bytes(path: &Path) -> Option<u64> {
    let existing = std::path::absolute(path).ok()?;
    let disk = existing.ancestors().find_map(|path| rustix::fs::statvfs(path).ok())?;
    let files = std::fs::read_dir(path).into_iter().flatten().flatten();
    let used: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    // Some file systems report no size at all.
    (disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(used))
}

/// Whether a node has used this directory: it contains a lock file or a log segment.
pub fn was_used(path: &Path) -> bool {
    let is_ours = |name: &str| name == LOCK || name.starts_with("log-");
    let files = std::fs::read_dir(path).into_iter().flatten().flatten();
    files.into_iter().any(|file| file.file_name().to_str().is_some_and(is_ours))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    base::mark!("server: a directory is synced");
    File::open(path)?.sync_all()
}

/// Renames a file within its directory, and syncs the directory so that the new name survives a power loss.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    // The parent of a bare file name is the empty path.
    let directory = to.parent().filter(|directory| !directory.as_os_str().is_empty());
    sync_directory(directory.unwrap_or(Path::new(".")))
}

/// Creates a directory and whatever of its path is missing, durably.
fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_directory(parent)?;
    match std::fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    sync_directory(parent)
}

impl Disk for RealDisk {
    type File = RealFile;

    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn lock(&mut self) -> Result<(), LockError> {
        create_directory(&self.path).map_err(LockError::Io)?;
        let options = OpenOptions::new().read(true).write(true).create(true).truncate(false).clone();
        let file = options.open(self.at(LOCK)).map_err(LockError::Io)?;
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                self.lock = Some(file);
                Ok(())
            }
            Err(rustix::io::Errno::WOULDBLOCK) => Err(LockError::Held),
            Err(error) => Err(LockError::Io(error.into())),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for file in std::fs::read_dir(&self.path)? {
            let name = file?.file_name().to_string_lossy().into_owned();
            if name != LOCK {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        let file = self
            .descriptors
            .open(&self.at(name), OpenOptions::new().read(true).write(true).create_new(true))?;
        Ok(file.into())
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let file = self.descriptors.open(&self.at(name), OpenOptions::new().read(true).write(true))?;
        Ok(file.into())
    }

    fn open_for_batches(&self, name: &str) -> io::Result<RealFile> {
        let file = self.open(name)?;
        *file.direct() =
            DirectWriter::open(&file.file, |options| self.descriptors.open(&self.at(name), options));
        Ok(file)
    }

    fn open_detached(&self, name: &str) -> io::Result<Box<dyn storage::DetachedFile>> {
        Ok(Box::new(detached::Detached::new(self.open(name)?)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.at(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.at(from), self.at(to))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.descriptors.open(&self.path, OpenOptions::new().read(true))?.sync_all()
    }

    fn set_aside(&self, directory: &str, fixed: &[String], changing: &[String]) -> io::Result<()> {
        let target = self.at(directory);
        std::fs::create_dir(&target)?;
        let copy = |name: &String| {
            std::fs::copy(self.at(name), target.join(name))?;
            File::open(target.join(name))?.sync_all()
        };
        // Some file systems have no hard links.
        let link =
            |name: &String| std::fs::hard_link(self.at(name), target.join(name)).or_else(|_| copy(name));
        let filled = fixed.iter().try_for_each(link).and_then(|()| changing.iter().try_for_each(copy));
        filled.and_then(|()| sync_directory(&target)).and_then(|()| self.sync_directory()).inspect_err(|_| {
            // The incomplete copy may have filled the disk.
            let _ = std::fs::remove_dir_all(&target);
        })
    }

    fn sync_files(files: &[&RealFile]) -> Vec<io::Result<()>> {
        in_parallel(files, RealFile::sync_data)
    }

    fn write_batch(files: &[&RealFile], offset: u64, bytes: &[u8]) -> Vec<io::Result<()>> {
        in_parallel(files, |file| file.write_batch(offset, bytes))
    }
}

/// Runs `sync` on all files concurrently. A thread is cheap compared with an fsync, and a single file needs
/// no thread.
fn in_parallel<F: Sync>(files: &[&F], sync: impl Fn(&F) -> io::Result<()> + Sync) -> Vec<io::Result<()>> {
    let Some((last, others)) = files.split_last() else { return Vec::new() };
    let sync = &sync;
    std::thread::scope(|scope| {
        let others: Vec<_> = others
            .iter()
            .map(|file| {
                let syncing = std::thread::Builder::new().name("mirror".into());
                // If no thread can be spawned, sync inline.
                syncing.spawn_scoped(scope, move || sync(file)).map_err(|_| sync(file))
            })
            .collect();
        let last = sync(last);
        let results = others.into_iter().map(|syncing| match syncing {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(result) => result,
        });
        results.chain([last]).collect()
    })
}

impl RealFile {
    fn direct(&self) -> MutexGuard<'_, Option<DirectWriter>> {
        self.direct.lock().expect("a panic while the log is written aborts the process")
    }

    /// Writes a batch of the log and makes it durable, directly if possible, or else through the page cache.
    fn write_batch(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let outcome = self.direct().as_mut().map(|direct| direct.write(offset, bytes)).transpose()?;
        match outcome {
            Some(Outcome::Durable) => return Ok(()),
            Some(Outcome::Refused) => self.end_batches(),
            Some(Outcome::Unsuitable) | None => {}
        }
        self.write_at(offset, bytes)?;
        self.sync_data()
    }

    /// The file, for a change that bypasses the direct writer and so outdates the writer's copy.
    fn for_change(&self) -> &File {
        if let Some(direct) = self.direct().as_mut() {
            direct.forget_file();
        }
        &self.file
    }

    /// The number of the file's names.
    fn links(&self) -> io::Result<u64> {
        // This runs for every batch. Once a file's times have been queried, Linux gives the next write a
        // fresh timestamp, which costs an update of the inode. So only the number is requested.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, StatxFlags, statx};
            if let Ok(found) = statx(&self.file, c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK) {
                return Ok(found.stx_nlink.into());
            }
        }
        Ok(self.file.metadata()?.nlink())
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.for_change().write_all_at(bytes, offset)
    }

    fn write_with_header(&self, offset: u64, header: &[u8], body: &[u8]) -> io::Result<()> {
        // A second system call costs less than a copy of a chunk.
        self.write_at(offset, header)?;
        self.write_at(offset + header.len() as u64, body)
    }

    fn end_batches(&self) {
        *self.direct() = None;
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn is_unlinked(&self) -> bool {
        self.links().is_ok_and(|links| links == 0)
    }

    fn is_shared(&self) -> bool {
        self.links().is_ok_and(|links| links > 1)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.for_change().set_len(length)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, length) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::OPNOTSUPP) => fill_with_zeros(&self.file, length),
            Err(error) => Err(error.into()),
        }
    }
}

/// Extends a file by writing zeros, so that its blocks are really allocated.
fn fill_with_zeros(file: &File, length: u64) -> io::Result<()> {
    let zeros = vec![0; FILL_BYTES];
    let mut end = file.metadata()?.len();
    while end < length {
        let count = (length - end).min(FILL_BYTES as u64);
        file.write_all_at(&zeros[..count as usize], end)?;
        end += count;
    }
    Ok(())
}

/// Called with every completion, on the disk thread.
pub type CompletionCallback = Box<dyn Fn(DiskCompletion) + Send>;

/// The handle for submitting requests to the disk thread.
#[derive(Debug)]
pub struct DiskHandle {
    requests: Option<Sender<DiskRequest>>,
    thread: Option<JoinHandle<()>>,
    /// The kernel's id of the thread.
    #[cfg(target_os = "linux")]
    pub thread_id: rustix::thread::Pid,
}

impl DiskHandle {
    /// Queues a request. Its completion arrives through the callback.
    pub fn submit(&self, request: DiskRequest) {
        let sent = self.requests.as_ref().map(|requests| requests.send(request));
        // The thread ends before its handle only by a panic, which takes the process with it.
        debug_assert!(matches!(sent, Some(Ok(()))), "the disk's thread has ended");
    }

    /// Waits for all queued requests, and releases the directories.
    pub fn close(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // A panic in the disk thread has aborted the process already.
            let _ = thread.join();
        }
    }
}

impl Drop for DiskHandle {
    fn drop(&mut self) {
        self.end();
    }
}

/// A panic in the store is a broken invariant, so this guard aborts the process once the panic message is
/// printed.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

/// Starts the thread that owns `store`.
pub fn spawn<D>(store: Store<D>, complete: CompletionCallback) -> io::Result<DiskHandle>
where
    D: Disk + Send + 'static,
    D::File: Send,
{
    let (requests, waiting) = channel();
    #[cfg(target_os = "linux")]
    let (id_sender, id_receiver) = channel();
    let thread = std::thread::Builder::new().name("disk".into()).spawn(move || {
        let _abort_guard = AbortOnPanic;
        #[cfg(target_os = "linux")]
        let _ = id_sender.send(rustix::thread::gettid());
        run(store, &waiting, &complete);
    })?;
    Ok(DiskHandle {
        requests: Some(requests),
        thread: Some(thread),
        #[cfg(target_os = "linux")]
        thread_id: id_receiver.recv().map_err(io::Error::other)?,
    })
}

fn run<D: Disk>(mut store: Store<D>, waiting: &Receiver<DiskRequest>, complete: &CompletionCallback) {
    let mut out = Vec::new();
    while let Ok(first) = waiting.recv_timeout(IDLE_TIME).or_else(|_| {
        store.confirm_last_batch();
        waiting.recv()
    }) {
        let mut bytes = first.weight();
        let mut batch = vec![first];
        while bytes < BATCH_BYTES_MAX
            && let Ok(request) = waiting.try_recv()
        {
            bytes += request.weight();
            batch.push(request);
        }
        store.serve(batch, &mut out);
        for completion in out.drain(..) {
            complete(completion);
        }
    }
    // On failure the unsynced writes are still in the page cache, as after a kill.
    let _ = store.finish();
}

#[cfg(test)]
mod tests;
