//! The life cycle of log segments: a spare file is preallocated, becomes the current segment, fills up, and
//! is recycled as a spare once it has no live entries.

use crate::batch::{Batch, Destination};
use crate::disk::{Disk, DiskFile};
use crate::error::WriteError;
use crate::mirror::{as_sync_failure, is_full, recreate, segment_name};
use crate::op::{Op, Options};
use crate::record::{HEADER_BYTES, Kind, SANE_NUMBER_MAX, Seal, SegmentStart, aligned};
use crate::store::{Current, Store, must_not_be_full};
use base::codec::Encode;
use base::{GroupId, Index, Term};
use std::io;

/// The name of the preallocated next segment.
pub const SPARE: &str = "spare";

/// While there is no spare, entries leave at least this much of the current segment for records that can free
/// space: hard states, snapshots and replica deletions.
const RESERVE_BYTES: u64 = 16 << 10;

impl<D: Disk> Store<D> {
    fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes.max(Options::SEGMENT_BYTES_MIN)
    }

    /// Whether a batch of up to `bytes` fits the current segment, leaving room there or in the spare for
    /// records that can free space.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        let length = self.segments[&self.current.segment];
        let left = length.saturating_sub(self.current.offset);
        bytes <= left && (self.spare_bytes.is_some() || left - bytes >= (length / 8).max(RESERVE_BYTES))
    }

    /// Ensures that a batch of up to `bytes` fits the current segment. After `Full`, nothing has changed.
    /// Entries are rejected early, while records that can free space still fit.
    pub(crate) fn make_room(&mut self, bytes: u64, appends: bool) -> Result<(), WriteError> {
        let length = self.segments[&self.current.segment];
        let left = length.saturating_sub(self.current.offset);
        if appends && !self.has_room(bytes) && self.spare_bytes.is_none() {
            self.make_spare(bytes)?;
            if self.spare_bytes.is_none() {
                return Err(self.full());
            }
        }
        if bytes <= left {
            return Ok(());
        }
        self.roll_segment(bytes)
    }

    /// Ends the current segment, and begins one with room for a batch of `bytes`.
    pub(crate) fn roll_segment(&mut self, bytes: u64) -> Result<(), WriteError> {
        let seal =
            Seal { segment: self.current.segment, offset: self.current.offset, batch: self.current.batch };
        self.begin_segment(Some(seal), bytes, &[])
    }

    fn full(&self) -> WriteError {
        let names: Vec<String> = self.mirrors.good.iter().map(|mirror| mirror.disk.name()).collect();
        WriteError::Full(format!(
            "{} has no room for another segment of the log; free some space",
            names.join(", ")
        ))
    }

    /// Starts the next segment. Its first batch is a checkpoint: all state except the entries, and the seal
    /// of the previous segment. `entries` (appends) follow as a second batch. The file joins the log by being
    /// renamed, once it is durable.
    pub(crate) fn begin_segment(
        &mut self,
        seal: Option<Seal>,
        room_bytes: u64,
        entries: &[Op],
    ) -> Result<(), WriteError> {
        let number = self.current.segment + 1;
        if number >= SANE_NUMBER_MAX {
            // The next start would ignore such a segment.
            let last = segment_name(self.current.segment);
            return Err(WriteError::Fatal(format!("no segment can follow {last}; was that file renamed?")));
        }
        let mut at = Current { segment: number, offset: 0, batch: self.current.batch + 1 };
        self.checkpoint(seal);
        let salt = self.options.salt;
        let mut checkpoint = std::mem::take(&mut self.batch);
        let destination = |batch| Destination { segment: number, salt, batch };
        let (bytes, counted) = checkpoint.finish(destination(at.batch));
        let mut bytes = bytes.to_vec();
        at.offset = counted;
        self.batch = Batch::default();
        if !entries.is_empty() {
            for op in entries {
                self.encode(op, at);
            }
            at.batch += 1;
            bytes.truncate(counted as usize);
            let (more, counted) = self.batch.finish(destination(at.batch));
            bytes.extend_from_slice(more);
            at.offset += counted;
        }
        let needed = aligned(bytes.len()) as u64 + room_bytes + HEADER_BYTES as u64;
        while let Err(error) = self.fill_spare(&bytes, needed) {
            if !matches!(error, WriteError::Full(_)) || !self.release_reserve()? {
                return Err(error);
            }
        }
        let name = segment_name(number);
        let put = self.mirrors.each("renaming a segment", |mirror| {
            mirror.disk.rename(SPARE, &name)?;
            mirror.disk.sync_directory()
        });
        // From here on the segment may be part of the log, and it seals the previous one.
        put.map_err(must_not_be_full)?;
        let ended = self.mirrors.good.iter().filter_map(|mirror| mirror.segments.get(&self.current.segment));
        ended.for_each(DiskFile::end_batches);
        let length = self.spare_bytes.take().unwrap_or(needed);
        self.written_through =
            if std::mem::take(&mut self.spare_is_used) { length } else { bytes.len() as u64 };
        self.segments.insert(number, length);
        self.spare_wanted = true;
        self.current = at;
        Ok(())
    }

    /// Builds a segment's first batch.
    fn checkpoint(&mut self, seal: Option<Seal>) {
        self.batch.clear();
        let none = (Index::ZERO, Term(0));
        let start = SegmentStart { previous: seal, mirrors: self.mirrors.ids() };
        self.batch.control(Kind::Segment, GroupId::META, none, |to| start.encode(to));
        if let Some(identity) = &self.contents.identity {
            self.batch.control(Kind::Identity, GroupId::META, none, |to| identity.encode(to));
        }
        for (id, group) in &self.contents.groups {
            let start = group.checkpoint();
            self.batch.control(Kind::Group, *id, start.last, |to| start.encode(to));
        }
    }

    /// Writes and syncs the beginning of a segment into the spare file, which gets at least `needed` bytes.
    fn fill_spare(&mut self, bytes: &[u8], needed: u64) -> Result<(), WriteError> {
        if self.spare_bytes.is_none() {
            self.make_spare(needed)?;
        }
        let Some(length) = self.spare_bytes else { return Err(self.full()) };
        let number = self.current.segment + 1;
        self.mirrors.each("beginning a segment", |mirror| {
            let file = mirror.disk.open_for_batches(SPARE)?;
            if length < needed {
                file.allocate(needed)?;
            }
            file.write_at(0, bytes)?;
            file.sync_data().map_err(as_sync_failure)?;
            mirror.segments.insert(number, file);
            Ok(())
        })?;
        self.spare_bytes = Some(length.max(needed));
        self.spare_is_used &= length >= needed;
        Ok(())
    }

    /// Allocates a spare of the usual length, or a shorter one of at least `needed` bytes if space is short.
    /// Leaves no spare if even the reserve doesn't provide enough.
    pub(crate) fn make_spare(&mut self, needed: u64) -> Result<(), WriteError> {
        let shortest = needed.max(self.short_segment_bytes());
        // The space that the reserve has released is needed for snapshots, too.
        let mut length = if self.uses_reserve() { shortest } else { self.segment_bytes().max(shortest) };
        loop {
            let mut full = false;
            let made =
                self.mirrors.each("allocating a segment", |mirror| match allocate(&mirror.disk, length) {
                    Err(error) if is_full(&error) => {
                        full = true;
                        Ok(())
                    }
                    done => done,
                });
            made?;
            if !full {
                self.spare_bytes = Some(length);
                self.spare_is_used = false;
                return Ok(());
            }
            self.mirrors.each("removing a spare segment", |mirror| match mirror.disk.remove(SPARE) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                done => done,
            })?;
            if length == shortest && !self.release_reserve()? {
                return Ok(());
            }
            length = (length / 2).max(shortest);
        }
    }

    /// Frees the oldest segments that have no live entries. A newer checkpoint repeats their other records.
    ///
    /// No segment is freed while a replica is damaged. The replica's entries after the corrupt record aren't
    /// indexed, but `sihai recover` reads them, and they may be the last copy.
    pub(crate) fn free_segments(&mut self) -> Result<(), WriteError> {
        if self.contents.has_damaged_group() {
            return Ok(());
        }
        let mut freed = false;
        while let Some((&oldest, &length)) = self.segments.first_key_value() {
            if oldest == self.current.segment || self.contents.live_extents(oldest) > 0 {
                break;
            }
            // Previously written blocks sync faster than new ones, so a recycled segment even replaces a
            // fresh spare.
            let mut files = self.mirrors.good.iter().map(|mirror| mirror.segments.get(&oldest));
            let recycle = length == self.segment_bytes()
                && !self.uses_reserve()
                && files.all(|file| file.is_some_and(|file| !file.is_shared()));
            let name = segment_name(oldest);
            self.mirrors.each("freeing a segment", |mirror| {
                match mirror.segments.remove(&oldest).is_some() {
                    true if recycle => mirror.disk.rename(&name, SPARE),
                    true => mirror.disk.remove(&name),
                    false => Ok(()),
                }
            })?;
            self.segments.remove(&oldest);
            self.contents.forget_segment(oldest);
            if recycle {
                self.spare_bytes = Some(length);
                self.spare_is_used = true;
            }
            freed = true;
        }
        if freed {
            // The rename must be durable before the spare is overwritten, or a crash could bring its old name
            // back.
            self.mirrors.sync_directories("freeing a segment")?;
        }
        Ok(())
    }
}

fn allocate<D: Disk>(disk: &D, length: u64) -> io::Result<()> {
    recreate(disk, SPARE)?.allocate(length)
}
