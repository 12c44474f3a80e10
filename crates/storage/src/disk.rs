//! The store's view of a disk: one flat directory of files with positional reads and writes and explicit
//! syncs. The server implements it over the file system, and `crate::memory` over a model with injected
//! faults.

use std::io;

/// The block size of direct I/O. It suits sectors of 512 and of 4096 bytes.
pub const BLOCK_BYTES: usize = 4096;
/// A batch of at least this size has the same position within a block in memory as in its segment, so that a
/// disk can write the batch without a copy.
pub const ALIGNED_BATCH_BYTES_MIN: usize = 256 << 10;

/// Why a directory couldn't be locked.
#[derive(Debug)]
pub enum LockError {
    /// Another process holds the lock.
    Held,
    /// An I/O error.
    Io(io::Error),
}

/// One directory.
pub trait Disk {
    /// A file in this directory.
    type File: DiskFile + std::fmt::Debug;

    /// The directory's name in messages: its path.
    fn name(&self) -> String;
    /// Takes an exclusive lock until the value is dropped or the process ends. Creates the directory if it is
    /// missing.
    fn lock(&mut self) -> Result<(), LockError>;
    /// The names of the directory's files, in any order, without the lock file.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates an empty file. Fails if the name exists.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Like [`Disk::open`], for the segment that [`Disk::write_batch`] will write from now on. The handle may
    /// hold extra resources for those writes until [`DiskFile::end_batches`].
    fn open_for_batches(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }
    /// Opens a file for other threads. The handle keeps working when the file is deleted.
    fn open_detached(&self, _name: &str) -> io::Result<Box<dyn DetachedFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Deletes a file. Open handles on it may stop working.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file, replacing `to`. Open handles stay valid.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Makes creations, removals and renames durable.
    fn sync_directory(&self) -> io::Result<()>;
    /// Durably copies these files into a new subdirectory, in the given order. The `fixed` files never
    /// change, so they may be hard-linked instead.
    fn set_aside(&self, directory: &str, fixed: &[String], changing: &[String]) -> io::Result<()> {
        for name in fixed.iter().chain(changing) {
            let copy = self.create(&format!("{directory}/{name}"))?;
            copy.write_at(0, &crate::mirror::read_all(&self.open(name)?)?)?;
            copy.sync_data()?;
        }
        self.sync_directory()
    }

    /// Syncs one file of each mirror and returns the results in the same order. A real disk syncs them
    /// concurrently, so this takes as long as the slowest.
    fn sync_files(files: &[&Self::File]) -> Vec<io::Result<()>> {
        files.iter().map(|file| file.sync_data()).collect()
    }

    /// Writes a batch of the log into one segment of each mirror, makes the batch durable, and returns the
    /// results in the same order. A real disk writes the files concurrently. The bytes before `offset` keep
    /// their values, but the rest of the batch's last block may be overwritten with zeros.
    fn write_batch(files: &[&Self::File], offset: u64, bytes: &[u8]) -> Vec<io::Result<()>> {
        let written = Vec::from_iter(files.iter().map(|file| file.write_at(offset, bytes)));
        written
            .into_iter()
            .zip(files)
            .map(|(written, file)| written.and_then(|()| file.sync_data()))
            .collect()
    }
}

/// A file that any thread can use.
pub trait DetachedFile: std::fmt::Debug + Send + Sync {
    /// As [`DiskFile::read_at`].
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Hints that this range is about to be read.
    fn prefetch(&self, _offset: u64, _length: u64) {}
    /// As [`DiskFile::write_at`].
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
}

impl<F: DiskFile + std::fmt::Debug + Send + Sync> DetachedFile for F {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_at(offset, buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)
    }
}

/// One file.
pub trait DiskFile {
    /// Reads up to `buffer.len()` bytes from `offset` on; fewer only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes` at `offset`, growing the file if need be.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes `header` at `offset` and `body` directly after it.
    fn write_with_header(&self, offset: u64, header: &[u8], body: &[u8]) -> io::Result<()> {
        self.write_at(offset, &[header, body].concat())
    }
    /// Releases the resources of [`Disk::open_for_batches`], because no further batch will be written.
    fn end_batches(&self) {}
    /// Makes the written data and the length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// The file's length.
    fn len(&self) -> io::Result<u64>;
    /// Whether the length is 0.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Whether the file seems to have been deleted while it is open.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Whether the file has a second name (a hard link), so that it must not be overwritten.
    fn is_shared(&self) -> bool {
        false
    }

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;
    /// Extends the file to `length` bytes and allocates its blocks, so that later writes into it can't find
    /// the disk full.
    fn allocate(&self, length: u64) -> io::Result<()>;
}
