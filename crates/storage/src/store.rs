//! The store's write and read paths.
//!
//! A write proceeds in this order:
//! 1. Snapshot chunks go to their files.
//! 2. Space is reserved for the log records. If there is none, the log is unchanged.
//! 3. The records are encoded and applied to the in-memory index.
//! 4. They are written and made durable with one call for all mirrors.
//!
//! From step 3 on, any failure of the last good disk is fatal, because the index is ahead of the disk.

use crate::batch::{Batch, Destination, append_bound, batch_bound, control_bound, split_entries};
use crate::copies::{self, Intact};
use crate::disk::{Disk, DiskFile};
use crate::error::{ReadError, WriteError};
use crate::index::{Contents, Location};
use crate::mirror::Mirrors;
use crate::op::{Op, Options, Report, SnapshotId};
use crate::record::{Body, HEADER_BYTES, Header, Kind};
use crate::snapshot::ChunkTable;
use crate::unsynced::UnsyncedWrites;
use base::codec::Encode;
use base::{Entry, GroupId, HardState, Index, OrdMap, OrdSet, Term, invariant};
use bytes::Bytes;

/// One node's durable state on one or several mirrors.
#[derive(Debug)]
pub struct Store<D: Disk> {
    pub(crate) mirrors: Mirrors<D>,
    pub(crate) contents: Contents,
    pub(crate) options: Options,
    pub(crate) current: Current,
    /// The length of every segment, the current one included.
    pub(crate) segments: OrdMap<u32, u64>,
    /// The offset up to which the current segment's blocks have ever been written.
    pub(crate) written_through: u64,
    /// The length of the spare file, if there is one.
    pub(crate) spare_bytes: Option<u64>,
    /// Whether the spare is a recycled segment, so that all its blocks have been written.
    pub(crate) spare_is_used: bool,
    /// Whether to try to allocate a spare after the next write.
    pub(crate) spare_wanted: bool,
    /// The length of the reserve file.
    pub(crate) reserve_bytes: u64,
    pub(crate) snapshots: OrdMap<(GroupId, SnapshotId), ChunkTable>,
    /// Snapshots whose files are deleted once the batch that replaces them is durable.
    garbage: Vec<(GroupId, SnapshotId)>,
    /// During a write: the snapshots of a replica that the write drops, except those that it writes for the
    /// group's next replica.
    dropped_snapshots: OrdSet<(GroupId, SnapshotId)>,
    /// Bytes of chunks written since the file was last synced.
    pub(crate) unsynced_bytes: OrdMap<(GroupId, SnapshotId), u64>,
    /// Snapshot files created since the last directory sync.
    pub(crate) unsynced_names: OrdSet<(GroupId, SnapshotId)>,
    pub(crate) batch: Batch,
    /// Acknowledged writes that aren't in the log yet.
    pub(crate) unsynced: UnsyncedWrites,
    pub(crate) failed: Option<WriteError>,
    /// The request that was rejected for lack of space and hasn't succeeded since. It blocks all later
    /// writes.
    pub(crate) rejected: Option<crate::serve::Token>,
    /// The last batch that `confirm_last_batch` has written.
    confirmation: u64,
}

/// How many zeros are written after a small batch that reaches unwritten blocks.
const PREZERO_BYTES: u64 = 256 << 10;

/// The offset up to which to write, for a batch from `start` to `end` that reaches unwritten blocks. Syncing
/// a block for the first time also makes the file system commit its journal. A large batch amortizes that
/// cost by itself; a small one pre-zeroes the blocks for the batches that follow.
fn prezero_end(start: u64, end: u64) -> u64 {
    if end - start < PREZERO_BYTES / 8 { end + PREZERO_BYTES } else { end }
}

/// The write position in the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Current {
    /// The segment.
    pub segment: u32,
    /// The offset in the segment. The end mark is there, and the next batch overwrites it.
    pub offset: u64,
    /// The last batch.
    pub batch: u64,
}

impl<D: Disk> Store<D> {
    pub(crate) fn assemble(mirrors: Mirrors<D>, contents: Contents, options: Options) -> Self {
        Self {
            mirrors,
            contents,
            options,
            current: Current::default(),
            segments: OrdMap::new(),
            written_through: 0,
            spare_bytes: None,
            spare_is_used: false,
            spare_wanted: true,
            reserve_bytes: 0,
            snapshots: OrdMap::new(),
            garbage: Vec::new(),
            dropped_snapshots: OrdSet::new(),
            unsynced_bytes: OrdMap::new(),
            unsynced_names: OrdSet::new(),
            batch: Batch::default(),
            unsynced: UnsyncedWrites::default(),
            failed: None,
            rejected: None,
            confirmation: 0,
        }
    }

    /// Makes all of `ops` durable, with one sync per mirror.
    ///
    /// # Panics
    /// If an op contradicts the stored state: entries that leave a gap, an unknown group, or a snapshot with
    /// a chunk that wasn't written or doesn't match its manifest. The owner must validate data from peers
    /// first.
    pub fn write(&mut self, ops: &[Op]) -> Result<Report, WriteError> {
        self.write_all(ops.iter())
    }

    /// Writes a node's initial operations. The identity becomes durable last: without it the node bootstraps
    /// again at its next start, and the replicas of an earlier attempt are dropped here.
    pub fn write_first(&mut self, ops: &[Op]) -> Result<(), WriteError> {
        let left: Vec<Op> =
            self.contents.groups.keys().map(|group| Op::DropReplica { group: *group }).collect();
        let is_identity = |op: &&Op| matches!(op, Op::Identity(_));
        self.write_all(left.iter().chain(ops.iter().filter(|op| !is_identity(op))))?;
        self.write_all(ops.iter().filter(is_identity)).map(drop)
    }

    pub(crate) fn write_all<'o>(
        &mut self,
        ops: impl Iterator<Item = &'o Op> + Clone,
    ) -> Result<Report, WriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = self.try_write(ops);
        if let Err(error @ WriteError::Fatal(_)) = &result {
            self.failed = Some(error.clone());
        }
        result
    }

    /// Writes the buffered unsynced operations, followed by `ops`.
    pub(crate) fn write_with_unsynced<'o>(
        &mut self,
        ops: impl Iterator<Item = &'o Op> + Clone,
    ) -> Result<Report, WriteError> {
        if self.unsynced.is_empty() {
            return self.write_all(ops);
        }
        let joins =
            ops.clone().all(|op| matches!(op, Op::AtomicMarker | Op::Append { .. } | Op::HardState { .. }));
        let bound = self.unsynced.bound() + ops.clone().map(op_bound).sum::<u64>() + batch_bound(true);
        if !joins || !self.has_room(bound) {
            // Use a separate batch, so that a rejection of `ops` can't affect the acknowledged writes.
            self.flush_unsynced()?;
        }
        let pending = self.unsynced.take();
        let mut together: Vec<&Op> = pending.iter().collect();
        ops.for_each(|op| together.push(op));
        self.write_all(together.iter().copied())
    }

    /// Writes a batch whose space is already reserved, even while other writes are rejected.
    pub(crate) fn write_reserved(&mut self, ops: &[Op]) -> Result<(), WriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let done = self.write_batch(ops.iter());
        self.failed = done.clone().err();
        done
    }

    /// Writes `ops` as one batch into the current segment, which must have room.
    fn write_batch<'o>(&mut self, ops: impl Iterator<Item = &'o Op> + Clone) -> Result<(), WriteError> {
        self.batch.clear_for(self.current.offset, ops.clone().map(op_bound).sum::<u64>() + batch_bound(true));
        for op in ops {
            self.encode(op, self.current);
        }
        self.commit()
    }

    fn try_write<'o>(&mut self, ops: impl Iterator<Item = &'o Op> + Clone) -> Result<Report, WriteError> {
        self.dropped_snapshots.clear();
        if ops.clone().any(|op| matches!(op, Op::Reclaim)) {
            self.adjust_reserve()?;
            self.end_long_segment()?;
        }
        let mut done = false;
        for op in ops.clone() {
            self.write_chunks(op)?;
            done |= matches!(op, Op::SnapshotDone { .. });
        }
        if done {
            // One directory sync for all: a new node starts with a snapshot of every group.
            self.mirrors.sync_directories("syncing a snapshot's directory entry")?;
        }
        let (mut bound, mut appends, mut copies) = (0, false, false);
        for op in ops.clone() {
            let bytes = op_bound(op);
            bound += bytes;
            let is_append = matches!(op, Op::AtomicMarker | Op::Append { .. });
            appends |= is_append;
            copies |= bytes > 0 && !is_append;
        }
        if bound > 0 {
            self.make_room(bound + batch_bound(copies), appends)?;
            self.write_batch(ops.clone())?;
        }
        for op in ops {
            if let Op::Relocate { group } = op {
                self.relocate(*group)?;
            }
        }
        while std::mem::take(&mut self.mirrors.changed) {
            self.write_mirrors()?;
        }
        self.clean_up().map_err(must_not_be_full)?;
        Ok(self.report())
    }

    /// Writes a group's entries again at the end of the log, atomically. If they can't be read or don't fit,
    /// they stay where they are.
    fn relocate(&mut self, group: GroupId) -> Result<(), WriteError> {
        let Some(here) = self.contents.groups.get(&group).filter(|it| it.damaged.is_none()) else {
            return Ok(());
        };
        let (first, last) = (here.base().0.next(), here.last().0);
        let bytes = here.bytes_through(last);
        if first > last || bytes * 3 > self.segments.values().sum() || self.uses_reserve() {
            return Ok(());
        }
        let read = self.entries(group, first, last, u64::MAX).ok();
        let Some(entries) = read.filter(|it| it.last().is_some_and(|entry| entry.index == last)) else {
            return Ok(());
        };
        let ops = [Op::AtomicMarker, Op::Append { group, entries }];
        match self.make_room(ops.iter().map(op_bound).sum::<u64>() + batch_bound(false), true) {
            Ok(()) => self.write_batch(ops.iter()),
            Err(error @ WriteError::Fatal(_)) => Err(error),
            Err(_) => Ok(()),
        }
    }

    /// Does an op's work outside the log: writes chunks, and syncs a snapshot before the log records it as
    /// complete.
    fn write_chunks(&mut self, op: &Op) -> Result<(), WriteError> {
        match op {
            Op::SnapshotChunk { group, snapshot, number, bytes } => {
                self.dropped_snapshots.remove(&(*group, *snapshot));
                self.write_chunk((*group, *snapshot), *number, bytes)
            }
            Op::DropReplica { group } => {
                let range = (*group, SnapshotId::default())
                    ..=(*group, SnapshotId { index: Index(u64::MAX), term: Term(u64::MAX) });
                self.dropped_snapshots.extend(self.snapshots.range(range).map(|(key, _)| *key));
                Ok(())
            }
            Op::SnapshotAbandon { group, snapshot } if self.is_complete((*group, *snapshot)) => Ok(()),
            Op::SnapshotAbandon { group, snapshot } => self.remove_snapshot((*group, *snapshot)),
            Op::SnapshotDone { group, snapshot, .. } => {
                let key = (*group, snapshot.id());
                let is_complete = self
                    .snapshots
                    .get(&key)
                    .map_or(snapshot.chunks.is_empty(), |table| table.has_all(snapshot));
                invariant!(
                    "a snapshot that is done has all its chunks",
                    is_complete,
                    "{group}, {}",
                    snapshot.id()
                );
                self.unsynced_bytes.remove(&key);
                self.unsynced_names.remove(&key);
                self.open_snapshot(key)?;
                self.sync_snapshot(key)
            }
            _ => Ok(()),
        }
    }

    /// Adds an op to the batch and applies it to the index. `at` is where the batch will be written.
    pub(crate) fn encode(&mut self, op: &Op, at: Current) {
        let none = (Index::ZERO, Term(0));
        match op {
            Op::Identity(identity) => {
                self.batch.control(Kind::Identity, GroupId::META, none, |to| identity.encode(to));
                self.contents.identity = Some(identity.clone());
            }
            Op::CreateReplica { group, replica } => {
                let free = !self.contents.groups.contains_key(group);
                invariant!("a replica is created where none is", free, "{group}");
                self.batch.control(Kind::Create, *group, none, |to| replica.encode(to));
                self.contents.create(*group, *replica);
            }
            Op::DropReplica { group } => {
                self.batch.control(Kind::Drop, *group, none, |_| {});
                self.contents.remove(*group);
                self.garbage.extend(self.dropped_snapshots.iter().filter(|(of, _)| of == group));
            }
            Op::HardState { group, state } => self.encode_hard_state(*group, *state),
            Op::AtomicMarker => self.batch.atomic_marker(),
            Op::Append { group, entries } => self.encode_append(*group, entries, at),
            Op::SnapshotDone { group, snapshot, reset_log } => {
                let here = self.group(*group);
                let reset = *reset_log || here.term(snapshot.index) != Some(snapshot.term);
                let position = (snapshot.index, snapshot.term);
                self.batch.control(Kind::Snapshot, *group, position, |to| {
                    to.bool(reset);
                    snapshot.encode(to);
                });
                // The previous snapshot, and partial ones that are now obsolete.
                let through = (*group, SnapshotId { index: snapshot.index, term: Term(u64::MAX) });
                let older = self.snapshots.range((*group, SnapshotId::default())..=through);
                let done = snapshot.id();
                self.garbage.extend(older.map(|(key, _)| *key).filter(|(_, id)| *id != done));
                let taken = self.contents.snapshot(*group, snapshot.clone(), reset);
                invariant!("a snapshot covers what the log has", taken.is_ok(), "{group}");
            }
            Op::TailResolved { group } => {
                self.batch.control(Kind::Settled, *group, none, |_| {});
                self.group(*group).uncertain_tail = None;
            }
            Op::SnapshotChunk { .. } | Op::SnapshotAbandon { .. } | Op::Reclaim | Op::Relocate { .. } => {}
        }
    }

    fn group(&mut self, group: GroupId) -> &mut crate::index::Group {
        match self.contents.groups.get_mut(&group) {
            Some(here) => here,
            None => panic!("broken invariant: a write refers to an existing replica: {group}"),
        }
    }

    fn encode_hard_state(&mut self, group: GroupId, state: HardState) {
        let here = self.group(group);
        let replica = here.replica;
        let vote_changed = (here.hard_state.term, here.hard_state.vote) != (state.term, state.vote);
        here.hard_state = state;
        let payload = |to: &mut base::codec::Encoder<'_>| {
            replica.encode(to);
            state.encode(to);
        };
        // The commit index alone is a hint.
        if vote_changed {
            self.batch.control(Kind::HardState, group, (state.commit, state.term), payload);
        } else {
            self.batch.hint(Kind::HardState, group, (state.commit, state.term), payload);
        }
    }

    fn encode_append(&mut self, group: GroupId, entries: &[Entry], at: Current) {
        for extent in split_entries(entries) {
            let first = extent[0].index;
            let here = self.group(group);
            let previous = here.term(first.prev());
            let Some(previous_term) = previous.filter(|_| first > here.base().0) else {
                panic!(
                    "broken invariant: entries are appended without a gap: {group} has {:?}, then {first:?}",
                    here.last()
                );
            };
            let contiguous = extent.iter().zip(first.0..).all(|(entry, index)| entry.index.0 == index);
            invariant!("appended entries are contiguous", contiguous, "{group} from {first:?}");
            let span = self.batch.append(group, previous_term, extent);
            let location = Location {
                segment: at.segment,
                offset: at.offset + span.offset,
                payload_bytes: span.payload_bytes,
            };
            self.contents.append(group, first, extent.iter().map(|entry| entry.term), location);
        }
    }

    /// Writes and syncs the batch that was encoded.
    fn commit(&mut self) -> Result<(), WriteError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let at = self.current;
        let destination = Destination { segment: at.segment, salt: self.options.salt, batch: at.batch + 1 };
        let (bytes, counted) = self.batch.finish(destination);
        let end = at.offset + bytes.len() as u64;
        let bytes = if end > self.written_through {
            let length = self.segments[&at.segment];
            self.written_through = prezero_end(at.offset, end).min(length).max(end);
            self.batch.pad_with_zeros(self.written_through - end)
        } else {
            bytes
        };
        self.mirrors.write_batch(at.segment, at.offset, bytes)?;
        self.current = Current { offset: at.offset + counted, batch: at.batch + 1, ..at };
        Ok(())
    }

    /// Writes a batch without data after the last batch. The owner calls this when it has nothing more to
    /// write. Recovery must treat an unreadable last batch as a torn write, and discard it. Once another
    /// batch follows, recovery knows that the earlier batch was durable, and reports the damage. If this
    /// write fails, the next write reports the error.
    pub fn confirm_last_batch(&mut self) {
        let has_room = self.has_room(self.mirrors_bound()) || self.spare_bytes.is_some();
        // Unsynced writes in the side file are tied to the current last batch, so no batch may intervene.
        if self.confirmation == self.current.batch || !has_room || !self.unsynced.is_empty() {
            return;
        }
        // The list of mirrors is a record that may be repeated at any time.
        self.mirrors.changed = true;
        if let Ok(report) = self.write_all([].iter()) {
            (self.mirrors.warnings, self.confirmation) = (report.warnings, self.current.batch);
        }
    }

    /// An upper bound on the size of a batch that lists the mirrors.
    fn mirrors_bound(&self) -> u64 {
        control_bound(4 + 4 * self.mirrors.good.len()) + batch_bound(true)
    }

    /// Logs the set of active mirrors. This must precede any acknowledgement after a mirror was dropped.
    fn write_mirrors(&mut self) -> Result<(), WriteError> {
        let ids = self.mirrors.ids();
        self.make_room(self.mirrors_bound(), false).map_err(must_not_be_full)?;
        self.batch.clear();
        self.batch.control(Kind::Mirrors, GroupId::META, (Index::ZERO, Term(0)), |to| {
            to.list(ids.iter());
        });
        self.commit()
    }

    fn clean_up(&mut self) -> Result<(), WriteError> {
        for key in std::mem::take(&mut self.garbage) {
            self.remove_snapshot(key)?;
        }
        self.free_segments()?;
        if self.spare_wanted && self.spare_bytes.is_none() {
            self.spare_wanted = false;
            self.make_spare(0)?;
        }
        Ok(())
    }

    pub(crate) fn report(&mut self) -> Report {
        Report {
            degraded: self.mirrors.degraded.clone(),
            warnings: std::mem::take(&mut self.mirrors.warnings),
            log_bytes: self.segments.values().sum::<u64>() + self.spare_bytes.unwrap_or(0),
            uses_reserve: self.uses_reserve(),
            segments: self.segments.len() as u32,
            oldest_segment_groups: match self.segments.first_key_value() {
                Some((oldest, _)) if *oldest != self.current.segment => self.contents.groups_in(*oldest),
                _ => Vec::new(),
            },
        }
    }

    /// Reads the durable entries `first..=through`, up to about `bytes_max` bytes, but at least one.
    pub fn entries(
        &mut self,
        group: GroupId,
        first: Index,
        through: Index,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, ReadError> {
        let here = self.contents.groups.get(&group).ok_or(ReadError::Absent)?;
        let through = through.min(here.last().0);
        if first <= here.base().0 || first > through {
            return Err(ReadError::Absent);
        }
        let mut entries: Vec<Entry> = Vec::new();
        let (mut next, mut bytes) = (first, 0);
        while next <= through {
            let extent = self.contents.groups.get(&group).and_then(|here| here.extent_at(next).copied());
            let extent = extent.ok_or(ReadError::Absent)?;
            let append = self.read_append(group, extent.location)?;
            let last = extent.last.min(through);
            for entry in append.entries {
                if entry.index < next || entry.index > last {
                    continue;
                }
                bytes += entry.weight() as u64;
                if bytes > bytes_max && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(entry);
            }
            next = extent.last.next();
        }
        Ok(entries)
    }

    fn read_append(
        &mut self,
        group: GroupId,
        location: Location,
    ) -> Result<crate::record::Append, ReadError> {
        let Location { segment, offset, .. } = location;
        let files = self.mirrors.good.iter().map(|mirror| mirror.segment(segment));
        let place = || format!("entries of {group} at byte {offset} of segment {segment} of the log");
        let Intact { bytes, decoded, bad_copies } =
            read_append(files, group, location).map_err(|failure| match failure {
                Some(error) => ReadError::Failed(format!("{} can't be read ({error})", place())),
                None => ReadError::Corrupt(format!("{} have rotted on every disk", place())),
            })?;
        for nth in 0..bad_copies {
            self.repair_mirror(nth, "entries", |mirror| {
                let file = mirror.segment(segment)?;
                file.write_at(offset, &bytes)?;
                file.sync_data()
            });
        }
        Ok(decoded)
    }

    /// Runs `act` to overwrite a mirror's corrupt data with a good copy, and records a warning.
    pub(crate) fn repair_mirror(
        &mut self,
        nth: usize,
        what: &str,
        act: impl FnOnce(&crate::mirror::Mirror<D>) -> std::io::Result<()>,
    ) {
        let mirror = &self.mirrors.good[nth];
        let name = mirror.disk.name();
        let warning = match act(mirror) {
            Ok(()) => format!("{name} had corrupt {what}; they were repaired from another mirror"),
            Err(error) => {
                format!("{name} has corrupt {what} that can't be repaired ({error}); another mirror has them")
            }
        };
        self.mirrors.warnings.push(crate::op::Warning(warning));
    }
}

/// Reads an Append record from each mirror's segment file in turn, until a copy is intact.
pub(crate) fn read_append<'f, F: DiskFile + 'f>(
    files: impl Iterator<Item = std::io::Result<&'f F>>,
    group: GroupId,
    location: Location,
) -> Result<Intact<crate::record::Append>, Option<std::io::Error>> {
    let length = HEADER_BYTES + location.payload_bytes as usize;
    let merge = |corrupt: &[&[u8]]| {
        let (headers, payloads): (Vec<_>, Vec<_>) =
            corrupt.iter().filter_map(|record| record.split_at_checked(HEADER_BYTES)).unzip();
        let (header, crc) = headers.into_iter().find_map(|it| Some((it, Header::get(it)?.payload_crc)))?;
        Some([header, &copies::merge(&payloads, crc)?].concat())
    };
    let records = files.map(|file| copies::read(file?, location.offset, length));
    copies::find_intact(records, |bytes| decode_append(group, location, bytes), merge)
}

fn decode_append(group: GroupId, location: Location, bytes: &[u8]) -> Option<crate::record::Append> {
    let header = Header::get(bytes)?;
    let payload = &bytes[HEADER_BYTES..];
    let expected = header.kind == Kind::Append
        && header.group == group
        && header.segment == location.segment
        && header.payload_bytes == location.payload_bytes
        && header.payload_crc == crate::crc32c(payload);
    match Body::decode(&header, Bytes::copy_from_slice(payload)) {
        Ok(Body::Append(append)) if expected => Some(append),
        _ => None,
    }
}

/// Turns `Full` into `Fatal`, for steps whose space was reserved: the index is already ahead of the disk.
pub(crate) fn must_not_be_full(error: WriteError) -> WriteError {
    match error {
        WriteError::Full(what) => WriteError::Fatal(format!(
            "{what}; the room had been reserved, so this node can't go on and stops"
        )),
        fatal @ WriteError::Fatal(_) => fatal,
    }
}

/// An upper bound on an op's size in a batch.
pub(crate) fn op_bound(op: &Op) -> u64 {
    match op {
        Op::AtomicMarker => HEADER_BYTES as u64,
        Op::Append { entries, .. } if entries.is_empty() => 0,
        Op::Append { entries, .. } => append_bound(entries),
        Op::Identity(identity) => control_bound(32 + identity.settings.len()),
        Op::CreateReplica { .. } | Op::DropReplica { .. } | Op::TailResolved { .. } => control_bound(8),
        Op::HardState { .. } => control_bound(40),
        Op::SnapshotDone { snapshot, .. } => {
            let members = snapshot.membership.members().len() + snapshot.membership.learners_next.len();
            // A member may be in two of the four sets.
            control_bound(64 + 2 * 8 * members + 12 * snapshot.chunks.len())
        }
        Op::SnapshotChunk { .. } | Op::SnapshotAbandon { .. } | Op::Reclaim | Op::Relocate { .. } => 0,
    }
}
