//! Writes the batches of the log's current segment past the page cache, with `O_DIRECT` (decision 69).
//!
//! Direct I/O transfers whole blocks from aligned memory. A batch usually begins inside a block, after
//! acknowledged records, so the writer keeps a copy of its last blocks and writes those records again. The
//! page cache does the same with a page. The writer must never change a byte before the batch, or extend the
//! file.

use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use storage::disk::{ALIGNED_BATCH_BYTES_MIN, BLOCK_BYTES};

/// A batch is copied into the writer's buffer if it fits this size.
const BUFFER_BYTES_MAX: usize = 2 * ALIGNED_BATCH_BYTES_MIN;
/// Of a longer batch, the buffer holds only the first block and the last two blocks.
const BUFFER_BYTES_MIN: usize = 3 * BLOCK_BYTES;

/// The result of a write that has met no I/O error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The batch is durable.
    Durable,
    /// Nothing was written. The batch extends beyond the file's last whole block, or is long and misaligned.
    Unsuitable,
    /// The file system rejects direct I/O after all. The whole batch must be written in another way.
    Refused,
}

/// A second descriptor of a segment, with an aligned buffer.
pub(super) struct DirectWriter {
    file: File,
    /// A lower bound on the file's length.
    file_bytes: u64,
    /// The buffer, and one block more for aligning it. The first write allocates the memory.
    memory: Vec<u8>,
    /// The range of the file that the start of the buffer is a copy of.
    copied: Range<u64>,
}

impl std::fmt::Debug for DirectWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirectWriter").field("copied", &self.copied).finish_non_exhaustive()
    }
}

impl DirectWriter {
    /// A writer for `file`, if its file system supports direct I/O. `reopen` opens the same file again.
    pub(super) fn open(file: &File, reopen: impl FnOnce(&OpenOptions) -> io::Result<File>) -> Option<Self> {
        reopen(&system::direct_options(file)?).ok().map(Self::new)
    }

    fn new(file: File) -> Self {
        Self { file, file_bytes: 0, memory: Vec::new(), copied: 0..0 }
    }

    /// Discards all knowledge of the file. Must be called whenever the file changes in another way.
    pub(super) fn forget_file(&mut self) {
        (self.file_bytes, self.copied) = (0, 0..0);
    }

    /// Durably writes a batch, and zeros up to the end of its last block. After an error it is unknown how
    /// much of the batch is durable.
    pub(super) fn write(&mut self, offset: u64, batch: &[u8]) -> io::Result<Outcome> {
        let end = (offset + batch.len() as u64).next_multiple_of(BLOCK_BYTES as u64);
        if end > self.file_bytes {
            self.file_bytes = self.file.metadata()?.len();
        }
        if end > self.file_bytes {
            return Ok(Outcome::Unsuitable);
        }
        match self.write_blocks(offset, batch) {
            // This error rejects a request before any I/O. No other error permits a second attempt.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Ok(Outcome::Refused),
            result => result,
        }
    }

    /// Writes all blocks of a batch with one system call, so that killing the process can't tear the batch.
    fn write_blocks(&mut self, offset: u64, batch: &[u8]) -> io::Result<Outcome> {
        if self.memory.is_empty() {
            let bytes = self.file_bytes.clamp(BUFFER_BYTES_MIN as u64, BUFFER_BYTES_MAX as u64) as usize;
            self.memory = vec![0; bytes.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES];
        }
        let (address, length) = (self.memory.as_ptr().addr(), self.memory.len() - BLOCK_BYTES);
        let buffer = &mut self.memory[address.next_multiple_of(BLOCK_BYTES) - address..][..length];

        // The buffer begins with the bytes that precede the batch in its first block.
        let kept = (offset % BLOCK_BYTES as u64) as usize;
        let start = offset - kept as u64;
        let copied = std::mem::take(&mut self.copied);
        if copied.contains(&start) {
            let from = (start - copied.start) as usize;
            buffer.copy_within(from..from + kept, 0);
        } else if kept > 0 {
            self.file.read_exact_at(&mut buffer[..BLOCK_BYTES], start)?;
        }

        // The middle of a long batch is written from where it is.
        let (front, rest) = batch.split_at(batch.len().min(BLOCK_BYTES - kept));
        let is_long = kept + batch.len() > buffer.len();
        if is_long && !rest.as_ptr().addr().is_multiple_of(BLOCK_BYTES) {
            return Ok(Outcome::Unsuitable);
        }
        let (middle, back) =
            rest.split_at(if is_long { (rest.len() / BLOCK_BYTES - 1) * BLOCK_BYTES } else { 0 });
        let (joint, filled) = (kept + front.len(), kept + front.len() + back.len());
        let blocks = &mut buffer[..filled.next_multiple_of(BLOCK_BYTES)];
        blocks[kept..joint].copy_from_slice(front);
        blocks[joint..filled].copy_from_slice(back);
        blocks[filled..].fill(0);

        let end = start + (blocks.len() + middle.len()) as u64;
        if is_long {
            let (first, last) = blocks.split_at(BLOCK_BYTES);
            system::write_synced(&self.file, &mut [first, middle, last].map(IoSlice::new), start)?;
            self.copied = end - last.len() as u64..end;
            blocks.copy_within(BLOCK_BYTES.., 0);
        } else {
            system::write_synced(&self.file, &mut [IoSlice::new(blocks)], start)?;
            self.copied = start..end;
        }
        Ok(Outcome::Durable)
    }
}

#[cfg(target_os = "linux")]
mod system {
    use super::{BLOCK_BYTES, Errno, File, IoSlice, OpenOptions, io};
    use rustix::fs::{AtFlags, OFlags, StatxFlags, statx};
    use rustix::io::{ReadWriteFlags, pwritev2};
    use std::os::unix::fs::OpenOptionsExt;

    /// The options for opening `file` for direct I/O, if the kernel states that whole blocks are aligned well
    /// enough. Some file systems accept `O_DIRECT` only to emulate it, and those state no alignment.
    pub(super) fn direct_options(file: &File) -> Option<OpenOptions> {
        let found = statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok()?;
        let is_stated = found.stx_mask & StatxFlags::DIOALIGN.bits() != 0;
        let alignments = [found.stx_dio_mem_align, found.stx_dio_offset_align];
        // An alignment of zero means that the file has no direct I/O, and no block is a multiple of zero.
        let fits = alignments.iter().all(|bytes| BLOCK_BYTES.is_multiple_of(*bytes as usize));
        let flags = OFlags::DIRECT.bits().cast_signed();
        (is_stated && fits).then(|| OpenOptions::new().read(true).write(true).custom_flags(flags).clone())
    }

    /// Writes all `parts` as with `O_DSYNC`. A device that can bypass its cache then needs no flush.
    pub(super) fn write_synced(
        file: &File,
        mut parts: &mut [IoSlice<'_>],
        mut offset: u64,
    ) -> io::Result<()> {
        while !parts.is_empty() {
            match pwritev2(file, parts, offset, ReadWriteFlags::DSYNC) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut parts, count);
                    offset += count as u64;
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// Other systems write the log through the page cache.
#[cfg(not(target_os = "linux"))]
mod system {
    use super::{File, IoSlice, OpenOptions, io};

    pub(super) fn direct_options(_: &File) -> Option<OpenOptions> {
        None
    }

    pub(super) fn write_synced(_: &File, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
