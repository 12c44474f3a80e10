//! The disk reserve: an allocated file whose space is released, step by step, when the log finds no other
//! space.
//!
//! A full disk then still accepts the deletions and snapshots that free space. The owner sees
//! `Report::uses_reserve`, stops adding data, and sends `Op::Reclaim` until the reserve is refilled. The file
//! has no contents and is never synced.

use crate::disk::{Disk, DiskFile};
use crate::error::WriteError;
use crate::mirror::is_full;
use crate::op::Options;
use crate::store::Store;
use std::io;

/// The file's name.
const RESERVE: &str = "reserve";
/// The first release frees half of the reserve, for snapshots. Each later one frees this fraction, for one
/// segment of the log.
const STEPS: u64 = 16;

impl<D: Disk> Store<D> {
    /// Whether some of the reserve has been released.
    pub(crate) fn uses_reserve(&self) -> bool {
        self.reserve_bytes < self.options.reserve_bytes
    }

    /// The length of a segment while space is short.
    pub(crate) fn short_segment_bytes(&self) -> u64 {
        (self.options.reserve_bytes / STEPS).min(self.options.segment_bytes).max(Options::SEGMENT_BYTES_MIN)
    }

    /// Adopts the existing reserve file, and refills it if there is space.
    pub(crate) fn open_reserve(&mut self) -> Result<(), WriteError> {
        if self.options.reserve_bytes == 0 {
            return Ok(());
        }
        let length = |disk: &D| disk.open(RESERVE).and_then(|file| file.len()).unwrap_or(0);
        let shortest = self.mirrors.good.iter().map(|mirror| length(&mirror.disk)).min().unwrap_or(0);
        self.shrink_reserve(shortest.min(self.options.reserve_bytes))?;
        self.refill_reserve()
    }

    /// Releases the next part of the reserve; false if none is left.
    pub(crate) fn release_reserve(&mut self) -> Result<bool, WriteError> {
        let held = self.reserve_bytes;
        if held > 0 {
            let step = if self.uses_reserve() { self.short_segment_bytes() } else { held.div_ceil(2) };
            self.shrink_reserve(held.saturating_sub(step))?;
        }
        Ok(held > 0)
    }

    /// Refills the reserve if there is space for it and a quarter more: without that margin it would be
    /// released again at once.
    pub(crate) fn refill_reserve(&mut self) -> Result<(), WriteError> {
        if self.uses_reserve() {
            self.allocate_reserve()?;
        }
        Ok(())
    }

    /// Refills the reserve, or begins to release it if the disk has no room for a quarter more. An owner that
    /// refuses writes before the log is full would otherwise never get the space for its snapshots.
    pub(crate) fn adjust_reserve(&mut self) -> Result<(), WriteError> {
        let was_whole = !self.uses_reserve();
        if self.options.reserve_bytes > 0 && !self.allocate_reserve()? && was_whole {
            self.release_reserve()?;
        }
        Ok(())
    }

    /// Tries to allocate the whole reserve. Returns whether the disk has room for the reserve and a quarter
    /// more.
    fn allocate_reserve(&mut self) -> Result<bool, WriteError> {
        let (wanted, mut fits) = (self.options.reserve_bytes, true);
        self.mirrors.each("allocating the reserve", |mirror| {
            let file = match mirror.disk.open(RESERVE) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => mirror.disk.create(RESERVE),
                opened => opened,
            };
            match file.and_then(|file| file.allocate(wanted + wanted / 4)) {
                Err(error) if is_full(&error) => {
                    fits = false;
                    Ok(())
                }
                done => done,
            }
        })?;
        // A failed allocation may have kept the blocks that it found.
        self.shrink_reserve(if fits { wanted } else { self.reserve_bytes })?;
        Ok(fits)
    }

    fn shrink_reserve(&mut self, bytes: u64) -> Result<(), WriteError> {
        self.reserve_bytes = bytes;
        self.mirrors.each("releasing the reserve", |mirror| match mirror.disk.open(RESERVE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened?.set_len(bytes),
        })
    }

    /// Ends a long current segment while space is short, because the current segment is never freed.
    pub(crate) fn end_long_segment(&mut self) -> Result<(), WriteError> {
        let is_long = self.segments[&self.current.segment] > self.short_segment_bytes();
        if self.uses_reserve() && is_long && self.spare_bytes.is_some() {
            self.roll_segment(0)?;
        }
        Ok(())
    }
}
