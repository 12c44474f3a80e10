//! A `storage::memory::MemoryDisk` that can acknowledge an fsync without performing it, like a disk with a
//! volatile write cache. It defers at most one fsync, and performs it before any other change, so only the
//! last acknowledged write is at risk. Only the injected `acknowledge_before_fsync` bug enables this.

use base::Rng;
use shard::state_machine::cold::offline::OfflineCache;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use storage::memory::{MemoryDisk, MemoryFile};
use storage::{Disk, DiskFile, LockError};

/// A disk of one host.
#[derive(Clone, Debug)]
pub struct SimDisk {
    /// The underlying disk.
    pub inner: MemoryDisk,
    cache: Rc<Cache>,
}

/// A file on a `SimDisk`.
#[derive(Debug)]
pub struct SimFile {
    file: MemoryFile,
    cache: Rc<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    fake_sync: Cell<bool>,
    /// The file whose fsync was acknowledged and not performed.
    unsynced: RefCell<Option<MemoryFile>>,
}

impl Cache {
    /// Performs the deferred fsync.
    fn flush(&self) -> io::Result<()> {
        self.unsynced.take().map_or(Ok(()), |file| file.sync_data())
    }
}

/// The value cache of a restore or a recovery. It is so small that most values are spilled to a file.
pub(crate) const OFFLINE_CACHE: OfflineCache = OfflineCache {
    bytes: 256,
    value_bytes_min: 4,
    create_file: || {
        let disk = MemoryDisk::new("temporary");
        let file = disk.create("spill").and_then(|_| disk.open_detached("spill"));
        Ok(storage::value_files::spill_file(vec![file.map_err(|error| error.to_string())?]))
    },
};

impl SimDisk {
    /// An empty disk.
    pub fn new(name: String) -> Self {
        Self { inner: MemoryDisk::new(name), cache: Rc::default() }
    }

    /// Another handle to the same disk, for the next start.
    pub fn handle(&self) -> Self {
        Self { inner: self.inner.handle(), cache: Rc::clone(&self.cache) }
    }

    /// Sets whether an fsync is acknowledged before it is performed.
    pub fn set_fake_sync(&self, fake_sync: bool) {
        self.cache.fake_sync.set(fake_sync);
    }

    /// Cuts the power. Unsynced writes may be lost.
    pub fn crash(&self, rng: &mut Rng) {
        self.cache.unsynced.take();
        self.inner.crash(rng);
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        self.cache.unsynced.take();
        self.inner.wipe();
    }

    fn file(&self, file: MemoryFile) -> SimFile {
        SimFile { file, cache: Rc::clone(&self.cache) }
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    fn name(&self) -> String {
        self.inner.name()
    }

    fn lock(&mut self) -> Result<(), LockError> {
        self.inner.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        self.cache.flush()?;
        Ok(self.file(self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        Ok(self.file(self.inner.open(name)?))
    }

    fn open_detached(&self, name: &str) -> io::Result<Box<dyn storage::DetachedFile>> {
        self.inner.open_detached(name)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.cache.flush()?;
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.cache.flush()?;
        self.inner.rename(from, to)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.cache.flush()?;
        self.inner.sync_directory()
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.cache.flush()?;
        self.file.write_at(offset, bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.cache.flush()?;
        if self.cache.fake_sync.get() {
            self.cache.unsynced.replace(Some(self.file.clone()));
            return Ok(());
        }
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.cache.flush()?;
        self.file.set_len(length)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.cache.flush()?;
        self.file.allocate(length)
    }
}

#[cfg(test)]
mod tests {
    use super::SimDisk;
    use base::Rng;
    use storage::{Disk, DiskFile};

    /// Whether the first and the second of two synced writes survive a power loss.
    fn surviving_writes(fake_sync: bool, seed: u64) -> (bool, bool) {
        let device = SimDisk::new("a disk".into());
        let file = device.create("f").unwrap();
        file.allocate(2_048).unwrap();
        file.sync_data().unwrap();
        device.sync_directory().unwrap();
        device.set_fake_sync(fake_sync);
        for place in [0, 1_024] {
            file.write_at(place, b"x").unwrap();
            file.sync_data().unwrap();
        }
        device.crash(&mut Rng::new(seed));
        let content = device.inner.content("f").unwrap();
        (content[0] == b'x', content[1_024] == b'x')
    }

    #[test]
    fn fake_sync_loses_only_the_last_acknowledged_write() {
        assert!((0..20).all(|seed| surviving_writes(false, seed) == (true, true)));
        let left: Vec<(bool, bool)> = (0..20).map(|seed| surviving_writes(true, seed)).collect();
        assert!(left.iter().all(|(first, _)| *first), "{left:?}");
        assert!(left.iter().any(|(_, second)| !second), "{left:?}");
    }
}
