//! Opens the files from which other threads read cold values: snapshots, and spill files.
//!
//! A spill file is deleted as soon as it is created, so its space is freed when its last handle is closed or
//! the process ends.

use crate::disk::{DetachedFile, Disk};
use crate::error::ReadError;
use crate::op::SnapshotId;
use crate::snapshot;
use crate::store::Store;
use base::GroupId;
use base::value_file::{ValueFile, chunk_and_offset};
use std::io;
use std::sync::Arc;

/// The name that a spill file has between its creation and its immediate deletion.
pub(crate) const SPILL_FILE: &str = "spill";

#[derive(Debug)]
struct Mirrored {
    copies: Vec<Box<dyn DetachedFile>>,
    /// For a snapshot, the offset of each chunk that its file has.
    chunks: Option<Vec<Option<u64>>>,
}

/// Builds a spill file from these empty files, one for each mirror.
pub fn spill_file(copies: Vec<Box<dyn DetachedFile>>) -> Arc<dyn ValueFile> {
    Arc::new(Mirrored { copies, chunks: None })
}

impl Mirrored {
    fn offset_of(&self, address: u64) -> Option<u64> {
        let Some(chunks) = &self.chunks else { return Some(address) };
        let (chunk, offset) = chunk_and_offset(address);
        Some((*chunks.get(chunk)?)? + offset)
    }
}

impl ValueFile for Mirrored {
    fn copies(&self) -> usize {
        self.copies.len()
    }

    fn read(&self, copy: usize, address: u64, buffer: &mut [u8]) -> Result<(), String> {
        let at = self.offset_of(address).ok_or("its chunk is missing")?;
        match self.copies[copy].read(at, buffer).map_err(|error| error.to_string())? {
            count if count == buffer.len() => Ok(()),
            _ => Err("its file ends too early".into()),
        }
    }

    fn prefetch(&self, address: u64, length: u64) {
        if let Some(offset) = self.offset_of(address) {
            self.copies[0].prefetch(offset, length);
        }
    }

    fn write(&self, address: u64, bytes: &[u8]) -> Result<(), String> {
        base::invariant!("only the store writes snapshots", self.chunks.is_none());
        successes(self.copies.iter().map(|copy| copy.write(address, bytes))).map(drop)
    }
}

impl<D: Disk> Store<D> {
    /// Opens a group's complete snapshot.
    pub fn open_snapshot_values(
        &self,
        group: GroupId,
        id: SnapshotId,
    ) -> Result<Arc<dyn ValueFile>, ReadError> {
        let record = self.complete(group).filter(|record| record.id() == id);
        let (record, table) = record.zip(self.snapshots.get(&(group, id))).ok_or(ReadError::Absent)?;
        let chunks = (0..).zip(&record.chunks).map(|(number, info)| Some(table.find(number, info)?.offset));
        let name = snapshot::file_name(group, id);
        let copies = successes(self.mirrors.good.iter().map(|mirror| mirror.disk.open_detached(&name)));
        Ok(Arc::new(Mirrored { copies: copies.map_err(ReadError::Failed)?, chunks: Some(chunks.collect()) }))
    }

    /// Creates a spill file.
    pub fn create_spill_file(&self) -> Result<Arc<dyn ValueFile>, ReadError> {
        let create = |disk: &D| {
            // After a failure, the next attempt must find the name free.
            let opened = disk.create(SPILL_FILE).and_then(|_| disk.open_detached(SPILL_FILE));
            let removed = disk.remove(SPILL_FILE);
            opened.and_then(|file| removed.map(|()| file))
        };
        successes(self.mirrors.good.iter().map(|mirror| create(&mirror.disk)))
            .map(spill_file)
            .map_err(ReadError::Failed)
    }
}

/// The results of the mirrors that have succeeded, or an error if none has.
fn successes<T>(results: impl Iterator<Item = io::Result<T>>) -> Result<Vec<T>, String> {
    let mut failure = String::new();
    let good = Vec::from_iter(results.filter_map(|it| it.map_err(|error| failure = error.to_string()).ok()));
    if good.is_empty() { Err(failure) } else { Ok(good) }
}
