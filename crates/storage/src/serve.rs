//! Disk requests and completions, and group commit: all queued writes become one batch with one sync. The
//! entry point is `Store::serve`.

use crate::disk::{Disk, DiskFile};
use crate::error::{ReadError, WriteError};
use crate::mirror::{Mirror, segment_name};
use crate::op::{ChunkInfo, Op, Report, SnapshotId};
use crate::store::Store;
use base::{Entry, GroupId, Index};
use bytes::Bytes;
use std::io::{Error, ErrorKind};

/// A request id, chosen by the caller and echoed in the completion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The guarantee that a write's completion gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The write is synced on all mirrors.
    #[default]
    Synced,
    /// The write is in the page cache. It survives a process crash, but a power loss before the next synced
    /// write may drop it and all later ones. Only entries and commit indexes can be written this way;
    /// anything else is synced.
    Written,
}

/// A request to the store.
#[derive(Clone, Debug)]
pub enum DiskRequest {
    /// Writes operations.
    Write {
        /// The request id.
        token: Token,
        /// The operations, in order.
        ops: Vec<Op>,
        /// The guarantee required for completion.
        durability: Durability,
    },
    /// Reads durable entries.
    ReadEntries {
        /// The request id.
        token: Token,
        /// The group.
        group: GroupId,
        /// The first index.
        first: Index,
        /// The last index, inclusive.
        through: Index,
        /// An approximate size limit. At least one entry is returned.
        bytes_max: u64,
    },
    /// Reads a chunk of a complete or partial snapshot.
    ReadChunk {
        /// The request id.
        token: Token,
        /// The group.
        group: GroupId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The chunk number.
        number: u32,
    },
    /// Checks which of these chunks of a partial snapshot are present and intact.
    FindChunks {
        /// The request id.
        token: Token,
        /// The group.
        group: GroupId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The chunk numbers, with their expected lengths and checksums. Each chunk is read, so a long list
        /// keeps the disk busy.
        chunks: Vec<(u32, ChunkInfo)>,
    },
    /// Opens a file for cold values.
    OpenValues {
        /// The request id.
        token: Token,
        /// A complete snapshot, or `None` for a new spill file.
        snapshot: Option<(GroupId, SnapshotId)>,
    },
    /// Keeps a copy of all files in a new subdirectory.
    SetAside {
        /// The request id.
        token: Token,
        /// The name of the subdirectory.
        directory: String,
    },
}

/// The result of a request. Each request gets exactly one.
#[derive(Clone, Debug)]
pub enum DiskCompletion {
    /// The write has the requested durability.
    Written {
        /// The request id.
        token: Token,
        /// The store's state after the write.
        report: Report,
    },
    /// The requested entries, from the first one up to the size limit.
    Entries {
        /// The request id.
        token: Token,
        /// The group.
        group: GroupId,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// A chunk.
    Chunk {
        /// The request id.
        token: Token,
        /// The group.
        group: GroupId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The chunk number.
        number: u32,
        /// The chunk's data.
        bytes: Bytes,
    },
    /// The chunks that were found.
    Found {
        /// The request id.
        token: Token,
        /// The numbers of the chunks, in request order.
        numbers: Vec<u32>,
    },
    /// The result of opening a file for cold values.
    Opened {
        /// The request id.
        token: Token,
        /// The file, or the error.
        file: Result<std::sync::Arc<dyn base::value_file::ValueFile>, ReadError>,
    },
    /// The result of copying the files into a subdirectory.
    SetAside {
        /// The request id.
        token: Token,
        /// The paths of the copies, separated by commas, or the error.
        path: Result<String, String>,
    },
    /// The request failed.
    Failed {
        /// The request id.
        token: Token,
        /// The cause.
        failure: Failure,
    },
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A write failed.
    Write(WriteError),
    /// The files of every mirror were deleted. No write succeeds any more, but reads continue.
    DirectoryGone,
    /// A read failed.
    Read(ReadError),
}

impl DiskRequest {
    /// The approximate number of bytes that the request writes, for limiting the batch size.
    pub fn weight(&self) -> usize {
        let DiskRequest::Write { ops, .. } = self else { return 0 };
        let mut bytes = 0;
        for op in ops {
            bytes += match op {
                Op::Append { entries, .. } => entries.iter().map(Entry::weight).sum(),
                Op::SnapshotChunk { bytes, .. } => bytes.len(),
                _ => 64,
            };
        }
        bytes
    }
}

impl<D: Disk> Store<D> {
    /// Serves all of `batch` and appends the completions to `out`: first the writes, as one batch with one
    /// sync, then the reads, which see those writes. If the writes don't fit together, each is tried alone,
    /// in order.
    ///
    /// The durable writes are always a prefix of the requested ones: once a write is rejected, all later ones
    /// are too, in this batch and in later ones, until that write is resubmitted and succeeds.
    pub fn serve(&mut self, batch: Vec<DiskRequest>, out: &mut Vec<DiskCompletion>) {
        let mut writes: Vec<(Token, Vec<Op>)> = Vec::new();
        let mut durability = Durability::Written;
        let mut reads = Vec::new();
        for request in batch {
            match request {
                DiskRequest::Write { token, ops, durability: wanted } => {
                    writes.push((token, ops));
                    if wanted == Durability::Synced {
                        durability = Durability::Synced;
                    }
                }
                read => reads.push(read),
            }
        }
        let first = out.len();
        if !writes.is_empty() && !self.is_directory_gone() {
            self.serve_writes(&writes, durability, out);
        }
        // Writes and syncs of a deleted file still succeed, so check for deletion again after them.
        if !writes.is_empty() && self.is_directory_gone() {
            out.truncate(first);
            let failed = |(token, _): &(Token, _)| DiskCompletion::Failed {
                token: *token,
                failure: Failure::DirectoryGone,
            };
            out.extend(writes.iter().map(failed));
        }
        for read in reads {
            out.push(self.serve_read(read));
        }
    }

    /// Whether the current segment was deleted on every mirror. If only some mirrors lost it, drops those.
    fn is_directory_gone(&mut self) -> bool {
        let segment = self.current.segment;
        let check = |mirror: &mut Mirror<D>| {
            // Some file systems count no links, so the directory must confirm it.
            let is_unlisted = || match mirror.disk.list() {
                Ok(names) => !names.contains(&segment_name(segment)),
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            match mirror.segments.get(&segment).is_some_and(DiskFile::is_unlinked) && is_unlisted() {
                true => Err(Error::other("its files were deleted")),
                false => Ok(()),
            }
        };
        self.mirrors.each("finding the log", check).is_err()
    }

    fn serve_writes(
        &mut self,
        writes: &[(Token, Vec<Op>)],
        durability: Durability,
        out: &mut Vec<DiskCompletion>,
    ) {
        let ops = writes.iter().flat_map(|(_, ops)| ops);
        let together = if self.rejected.is_some() {
            Err(earlier_write_rejected())
        } else if durability == Durability::Written && self.write_unsynced(ops.clone()) {
            Ok(self.report())
        } else {
            self.write_with_unsynced(ops)
        };
        let alone =
            self.rejected.is_some() || (writes.len() > 1 && matches!(together, Err(WriteError::Full(_))));
        for (token, ops) in writes {
            let result = if alone { self.write_in_order(*token, ops) } else { together.clone() };
            if matches!(result, Err(WriteError::Full(_))) {
                self.rejected.get_or_insert(*token);
            }
            out.push(match result {
                Ok(report) => DiskCompletion::Written { token: *token, report },
                Err(error) => DiskCompletion::Failed { token: *token, failure: Failure::Write(error) },
            });
        }
    }

    /// Writes unless an earlier rejected write is still outstanding.
    fn write_in_order(&mut self, token: Token, ops: &[Op]) -> Result<Report, WriteError> {
        if self.rejected.is_some_and(|rejected| rejected != token) {
            return Err(earlier_write_rejected());
        }
        let result = self.write(ops);
        if result.is_ok() {
            self.rejected = None;
        }
        result
    }

    fn serve_read(&mut self, request: DiskRequest) -> DiskCompletion {
        let (token, result) = match request {
            DiskRequest::ReadEntries { token, group, first, through, bytes_max } => {
                let flushed = self.flush_unsynced().map_err(|error| ReadError::Failed(error.to_string()));
                let entries = flushed.and_then(|()| self.entries(group, first, through, bytes_max));
                (token, entries.map(|entries| DiskCompletion::Entries { token, group, entries }))
            }
            DiskRequest::ReadChunk { token, group, snapshot, number } => (
                token,
                self.chunk(group, snapshot, number).map(|bytes| DiskCompletion::Chunk {
                    token,
                    group,
                    snapshot,
                    number,
                    bytes,
                }),
            ),
            DiskRequest::FindChunks { token, group, snapshot, chunks } => {
                let numbers = self.find_chunks(group, snapshot, &chunks);
                (token, Ok(DiskCompletion::Found { token, numbers }))
            }
            DiskRequest::OpenValues { token, snapshot } => {
                let file = match snapshot {
                    Some((group, id)) => self.open_snapshot_values(group, id),
                    None => self.create_spill_file(),
                };
                (token, Ok(DiskCompletion::Opened { token, file }))
            }
            DiskRequest::SetAside { token, directory } => {
                let path = self.set_aside(&directory);
                (token, Ok(DiskCompletion::SetAside { token, path }))
            }
            DiskRequest::Write { .. } => unreachable!("writes were sorted out above"),
        };
        result.unwrap_or_else(|error| DiskCompletion::Failed { token, failure: Failure::Read(error) })
    }
}

fn earlier_write_rejected() -> WriteError {
    WriteError::Full(
        "an earlier write found the disk full, and writes keep their order; this one had no effect, and reads continue; free some space"
            .to_string(),
    )
}
