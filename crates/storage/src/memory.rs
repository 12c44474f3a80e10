//! An in-memory disk with fault injection. Clones are handles on one disk, which outlives the simulated
//! process. It tracks *live* data (visible to readers) separately from *durable* data (synced), so that
//! `MemoryDisk::crash` can lose, keep or tear the difference. It is deterministic, given the calls and the
//! seed.
//!
//! The crash model:
//! - A write tears at 512-byte sectors, any subset of which may persist.
//! - Of the creations, removals and renames since the last directory sync, any prefix may persist.
//! - A synced file whose directory entry isn't durable is lost.

use crate::disk::{DetachedFile, Disk, DiskFile, LockError};
use base::{OrdMap, OrdSet, Rng};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// The unit of atomic writes.
pub const SECTOR_BYTES: usize = 512;

/// The error of an operation that was made to fail.
pub const INJECTED_FAULT: &str = "injected: the disk doesn't answer";

/// A handle on a disk.
#[derive(Clone, Debug)]
pub struct MemoryDisk {
    shared: Arc<Mutex<Shared>>,
    lock: Option<Arc<LockToken>>,
}

/// A handle on a file. It stays valid across renames, and fails once the file is gone.
#[derive(Clone, Debug)]
pub struct MemoryFile {
    shared: Arc<Mutex<Shared>>,
    id: u64,
    /// While this token is held, the file's contents outlive its deletion.
    _detached: Option<Arc<()>>,
}

/// The disk is locked while this is alive.
#[derive(Debug)]
struct LockToken;

#[derive(Debug, Default)]
struct Shared {
    name: String,
    files: OrdMap<u64, Content>,
    next_id: u64,
    live: OrdMap<String, u64>,
    durable: OrdMap<String, u64>,
    /// Directory changes since the last directory sync, in order.
    unsynced: Vec<Change>,
    holder: Weak<LockToken>,
    capacity_bytes: Option<u64>,
    operations: u64,
    syncs: u64,
    /// Writes that reached blocks for the first time.
    first_writes: u64,
    written_bytes: u64,
    /// The number of the operation that fails, and whether all after it fail too.
    fault: Option<(u64, bool)>,
    /// Whether the next file sync fails with `StorageFull`.
    next_sync_is_full: bool,
}

#[derive(Clone, Debug)]
enum Change {
    Create(String, u64),
    Remove(String),
    Rename(String, String),
}

#[derive(Debug, Default)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The highest offset ever written.
    written_through: usize,
    /// Sectors whose live and durable contents may differ.
    dirty: OrdSet<usize>,
    /// The token that the file's detached handles share. It is alive while one of them is.
    detached: Weak<()>,
}

impl Change {
    fn apply(&self, to: &mut OrdMap<String, u64>) {
        match self {
            Change::Create(name, id) => {
                to.insert(name.clone(), *id);
            }
            Change::Remove(name) => {
                to.remove(name);
            }
            Change::Rename(from, name) => {
                if let Some(id) = to.remove(from) {
                    to.insert(name.clone(), id);
                }
            }
        }
    }
}

impl Content {
    fn touch(&mut self, from: usize, to: usize) {
        if from < to {
            self.dirty.extend(from / SECTOR_BYTES..=(to - 1) / SECTOR_BYTES);
        }
    }

    fn resize(&mut self, length: usize) {
        let (low, high) = (self.live.len().min(length), self.live.len().max(length));
        self.live.resize(length, 0);
        self.touch(low, high);
    }

    fn sync(&mut self) {
        self.durable.resize(self.live.len(), 0);
        for sector in std::mem::take(&mut self.dirty) {
            self.persist_sector(sector);
        }
    }

    /// Copies one sector from live to durable, as far as it is in both.
    fn persist_sector(&mut self, sector: usize) {
        let from = sector * SECTOR_BYTES;
        let to = (from + SECTOR_BYTES).min(self.live.len()).min(self.durable.len());
        if from < to {
            self.durable[from..to].copy_from_slice(&self.live[from..to]);
        }
    }

    fn crash(&mut self, rng: &mut Rng) {
        let mode = rng.below(3);
        let keeps_length = match mode {
            0 => false,
            1 => true,
            _ => rng.chance(1, 2),
        };
        if keeps_length {
            self.durable.resize(self.live.len(), 0);
        }
        for sector in std::mem::take(&mut self.dirty) {
            if mode == 1 || (mode == 2 && rng.chance(1, 2)) {
                self.persist_sector(sector);
            }
        }
        self.live.clone_from(&self.durable);
    }
}

impl Shared {
    /// Counts one operation, and fails it if a fault is due.
    fn operate(&mut self) -> io::Result<()> {
        self.operations += 1;
        match self.fault {
            Some((at, permanent)) if self.operations == at || (permanent && self.operations > at) => {
                Err(io::Error::other(INJECTED_FAULT))
            }
            _ => Ok(()),
        }
    }

    fn used_bytes(&self) -> u64 {
        self.live.values().copied().chain(self.unnamed()).map(|id| self.files[&id].live.len() as u64).sum()
    }

    /// The deleted files that detached handles keep.
    fn unnamed(&self) -> impl Iterator<Item = u64> {
        let held = self.files.iter().filter(|(_, content)| content.detached.strong_count() > 0);
        held.map(|(id, _)| *id).filter(|id| !self.live.values().any(|named| named == id))
    }

    fn make_room(&self, more: u64) -> io::Result<()> {
        match self.capacity_bytes {
            Some(capacity) if self.used_bytes() + more > capacity => Err(storage_full()),
            _ => Ok(()),
        }
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.unsynced.push(change);
    }

    fn grow(&mut self, id: u64, length: usize) -> io::Result<&mut Content> {
        let more = length.saturating_sub(self.files[&id].live.len());
        if more > 0 {
            self.make_room(more as u64)?;
        }
        let content = self.files.get_mut(&id).expect("a handle keeps its file");
        if more > 0 {
            content.resize(length);
        }
        Ok(content)
    }
}

fn storage_full() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "injected: no space left")
}

fn absent(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("there is no file {name}"))
}

impl MemoryDisk {
    /// An empty disk, called `name` in messages.
    pub fn new(name: impl Into<String>) -> Self {
        Self { shared: Arc::new(Mutex::new(Shared { name: name.into(), ..Shared::default() })), lock: None }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no holder of the lock panics")
    }

    /// A handle without the lock, as another or a restarted process would have.
    pub fn handle(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), lock: None }
    }

    /// Another disk with the same files, all of them durable.
    pub fn duplicate(&self, name: impl Into<String>) -> Self {
        let shared = self.shared();
        let copy = Self::new(name);
        {
            let mut target = copy.shared();
            target.next_id = shared.next_id;
            target.live.clone_from(&shared.live);
            target.durable.clone_from(&shared.live);
            for (id, content) in &shared.files {
                let bytes = content.live.clone();
                let written_through = bytes.len();
                let content =
                    Content { durable: bytes.clone(), live: bytes, written_through, ..Content::default() };
                target.files.insert(*id, content);
            }
        }
        copy
    }

    /// Simulates a power loss. Each file keeps none, all or a random subset of its unsynced sectors, and the
    /// directory keeps a prefix of its unsynced changes. Injected faults end, and the lock is released.
    pub fn crash(&self, rng: &mut Rng) {
        let mut shared = self.shared();
        for content in shared.files.values_mut() {
            content.crash(rng);
        }
        let kept = rng.below(shared.unsynced.len() as u64 + 1) as usize;
        let changes = std::mem::take(&mut shared.unsynced);
        let mut durable = std::mem::take(&mut shared.durable);
        for change in &changes[..kept] {
            change.apply(&mut durable);
        }
        shared.live.clone_from(&durable);
        let names: OrdSet<u64> = durable.values().copied().collect();
        shared.durable = durable;
        shared.files.retain(|id, _| names.contains(id));
        shared.fault = None;
        shared.holder = Weak::new();
    }

    /// Simulates a process kill: all written data stays, the lock is released, and injected faults end.
    pub fn kill(&self) {
        let mut shared = self.shared();
        shared.fault = None;
        shared.holder = Weak::new();
    }

    /// The disk is replaced by an empty one.
    pub fn wipe(&self) {
        let mut shared = self.shared();
        let name = std::mem::take(&mut shared.name);
        let next_id = shared.next_id;
        *shared = Shared { name, next_id, ..Shared::default() };
    }

    /// Fails the `nth` operation from now, counting from 1; with `permanent`, all later ones too.
    pub fn fail_nth(&self, nth: u64, permanent: bool) {
        let mut shared = self.shared();
        shared.fault = Some((shared.operations + nth, permanent));
    }

    /// Makes the next file sync fail with `StorageFull` and mark its pages clean, as kernels do: readers
    /// still see the data, but no later sync writes it.
    pub fn fail_next_sync_as_full(&self) {
        self.shared().next_sync_is_full = true;
    }

    /// Ends injected faults.
    pub fn end_faults(&self) {
        self.shared().fault = None;
    }

    /// The number of operations so far, including failed ones.
    pub fn operations(&self) -> u64 {
        self.shared().operations
    }

    /// The number of file syncs.
    pub fn syncs(&self) -> u64 {
        self.shared().syncs
    }

    /// The number of writes that reached blocks never written before.
    pub fn first_writes(&self) -> u64 {
        self.shared().first_writes
    }

    /// The bytes of all writes.
    pub fn written_bytes(&self) -> u64 {
        self.shared().written_bytes
    }

    /// Limits the total size of the files; `None` is unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.shared().capacity_bytes = bytes;
    }

    /// The total size of the files.
    pub fn used_bytes(&self) -> u64 {
        self.shared().used_bytes()
    }

    /// The names of the disk's files, in order.
    pub fn names(&self) -> Vec<String> {
        self.shared().live.keys().cloned().collect()
    }

    /// A file's live contents.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let shared = self.shared();
        shared.live.get(name).map(|id| shared.files[id].live.clone())
    }

    /// Corrupts every occurrence of `text` in the files that have a detached handle, and returns how many.
    pub fn corrupt_detached(&self, text: &[u8]) -> usize {
        let mut count = 0;
        for content in self.shared().files.values_mut().filter(|content| content.detached.strong_count() > 0)
        {
            while let Some(at) = content.live.windows(text.len()).position(|window| window == text) {
                content.live[at] ^= 1;
                content.durable.get_mut(at).into_iter().for_each(|byte| *byte ^= 1);
                count += 1;
            }
        }
        count
    }

    /// Flips the bits of `mask` in one byte, in both the durable and the live data. Returns whether that byte
    /// exists.
    pub fn corrupt(&self, name: &str, offset: u64, mask: u8) -> bool {
        let mut shared = self.shared();
        let Some(id) = shared.live.get(name).copied() else { return false };
        let content = shared.files.get_mut(&id).expect("every name has its file");
        let offset = offset as usize;
        if let Some(byte) = content.durable.get_mut(offset) {
            *byte ^= mask;
        }
        match content.live.get_mut(offset) {
            Some(byte) => {
                *byte ^= mask;
                true
            }
            None => false,
        }
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    fn name(&self) -> String {
        self.shared().name.clone()
    }

    fn lock(&mut self) -> Result<(), LockError> {
        let mut shared = self.shared.lock().expect("no holder of the lock panics");
        shared.operate().map_err(LockError::Io)?;
        if shared.holder.strong_count() > 0 {
            return Err(LockError::Held);
        }
        let token = Arc::new(LockToken);
        shared.holder = Arc::downgrade(&token);
        self.lock = Some(token);
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut shared = self.shared();
        shared.operate()?;
        Ok(shared.live.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<MemoryFile> {
        let mut shared = self.shared();
        shared.operate()?;
        if shared.live.contains_key(name) {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("there is a file {name}")));
        }
        let id = shared.next_id;
        shared.next_id += 1;
        shared.files.insert(id, Content::default());
        shared.change(Change::Create(name.into(), id));
        Ok(MemoryFile { shared: Arc::clone(&self.shared), id, _detached: None })
    }

    fn open(&self, name: &str) -> io::Result<MemoryFile> {
        let mut shared = self.shared();
        shared.operate()?;
        let id = *shared.live.get(name).ok_or_else(|| absent(name))?;
        Ok(MemoryFile { shared: Arc::clone(&self.shared), id, _detached: None })
    }

    fn open_detached(&self, name: &str) -> io::Result<Box<dyn DetachedFile>> {
        let file = self.open(name)?;
        let mut shared = self.shared();
        let content = shared.files.get_mut(&file.id).expect("every name has its file");
        let token = content.detached.upgrade().unwrap_or_default();
        content.detached = Arc::downgrade(&token);
        Ok(Box::new(MemoryFile { _detached: Some(token), ..file }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut shared = self.shared();
        shared.operate()?;
        if !shared.live.contains_key(name) {
            return Err(absent(name));
        }
        shared.change(Change::Remove(name.into()));
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut shared = self.shared();
        shared.operate()?;
        if !shared.live.contains_key(from) {
            return Err(absent(from));
        }
        shared.change(Change::Rename(from.into(), to.into()));
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut shared = self.shared();
        shared.operate()?;
        shared.durable = shared.live.clone();
        shared.unsynced.clear();
        let named: OrdSet<u64> = shared.live.values().copied().collect();
        shared.files.retain(|id, content| named.contains(id) || content.detached.strong_count() > 0);
        Ok(())
    }
}

impl MemoryFile {
    fn operate(&self) -> io::Result<MutexGuard<'_, Shared>> {
        let mut shared = self.shared.lock().expect("no holder of the lock panics");
        shared.operate()?;
        if shared.files.contains_key(&self.id) {
            Ok(shared)
        } else {
            Err(io::Error::other("the file is gone, or the disk lost power since it was opened"))
        }
    }
}

impl DiskFile for MemoryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let shared = self.operate()?;
        let live = &shared.files[&self.id].live;
        let from = (offset as usize).min(live.len());
        let count = buffer.len().min(live.len() - from);
        buffer[..count].copy_from_slice(&live[from..from + count]);
        Ok(count)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut shared = self.operate()?;
        let (from, to) = (offset as usize, offset as usize + bytes.len());
        let content = shared.grow(self.id, to)?;
        content.live[from..to].copy_from_slice(bytes);
        content.touch(from, to);
        if to > content.written_through {
            content.written_through = to;
            shared.first_writes += 1;
        }
        shared.written_bytes += (to - from) as u64;
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut shared = self.operate()?;
        shared.syncs += 1;
        let is_full = std::mem::take(&mut shared.next_sync_is_full);
        let content = shared.files.get_mut(&self.id).expect("a handle keeps its file");
        if is_full {
            content.dirty.clear();
            return Err(storage_full());
        }
        content.sync();
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.operate()?.files[&self.id].live.len() as u64)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut shared = self.operate()?;
        shared.grow(self.id, length as usize)?.resize(length as usize);
        Ok(())
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.operate()?.grow(self.id, length as usize)?;
        Ok(())
    }
}
