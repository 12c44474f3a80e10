//! The log of a restore, sorted by group, in one temporary file.

use crate::temporary;
use backup::restore::{Spool, Visit};
use base::{GroupId, OrdMap};
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A spool in the directory for temporary files.
pub(super) struct FileSpool {
    file: File,
    length: u64,
    /// The offset and length of each range of log entries in the file, by group.
    pieces: OrdMap<GroupId, Vec<(u64, usize)>>,
}

impl FileSpool {
    pub(super) fn create() -> Result<Self, String> {
        Ok(Self { file: temporary::file().map_err(failed)?, length: 0, pieces: OrdMap::new() })
    }
}

impl Spool for FileSpool {
    fn push(&mut self, group: GroupId, run: &[u8]) -> Result<(), String> {
        self.file.write_all_at(run, self.length).map_err(failed)?;
        self.pieces.entry(group).or_default().push((self.length, run.len()));
        self.length += run.len() as u64;
        Ok(())
    }

    fn read(&self, group: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String> {
        self.pieces.get(&group).into_iter().flatten().try_for_each(|&(offset, length)| {
            let mut run = vec![0; length];
            self.file.read_exact_at(&mut run, offset).map_err(failed)?;
            visit(run.into())
        })
    }
}

fn failed(error: io::Error) -> String {
    temporary::failed("the log", &error)
}
