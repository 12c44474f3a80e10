//! A `storage::Disk` that opens its files for reading only. So a plan or an export can't change a directory,
//! and works on a file system that is mounted read-only.

use rustix::fs::{FlockOperation, flock};
use server::disk::{LOCK, RealDisk, RealFile};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use storage::{Disk, LockError};

/// A data directory of a stopped node.
#[derive(Debug)]
pub struct ReadOnlyDisk {
    path: PathBuf,
    /// The lock file. Closing it releases the lock.
    lock: Option<File>,
}

impl ReadOnlyDisk {
    pub fn new(path: PathBuf) -> Self {
        Self { path, lock: None }
    }
}

impl Disk for ReadOnlyDisk {
    type File = RealFile;

    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn lock(&mut self) -> Result<(), LockError> {
        let file = match File::open(self.path.join(LOCK)) {
            // Without a lock file, no node is running in this directory.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(LockError::Io)?,
        };
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(LockError::Held),
            locked => locked.map_err(|error| LockError::Io(error.into()))?,
        }
        self.lock = Some(file);
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        RealDisk::new(&self.path).list()
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        File::open(self.path.join(name)).map(RealFile::from)
    }

    fn create(&self, _: &str) -> io::Result<RealFile> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }
}
