//! Reads one moment of a backup: first the catalog, then the keys of each part in turn.
//!
//! The log is read once, checked for gaps, and sorted by group into a [`Spool`]. A shard's log is then
//! replayed on the keys that the log touches. Only these keys are in memory, and only for one shard at a
//! time, together with the shards that were split off it since the full backup. Values that exceed the cache
//! go to a temporary file. The log of the available databases is replayed on all data of the source's local
//! group.
//!
//! Every error names the object that is missing or damaged.

use crate::footprint::Footprint;
use crate::format::{AvailableRange, MANIFEST, Manifest, Mark, Owner, Part, Segment, chunks_of, entries_of};
use crate::inventory::{Point, StoredFull, StoredSegment};
use base::codec::{Decode, Encode, Encoder};
use base::{DatabaseId, Entry, GroupId, Index, NodeId, OrdSet, Term, UnixMillis};
use bytes::Bytes;
use catalog::Catalog;
use catalog::state::databases::Mode;
use keyspace::rdb::Piece;
use keyspace::{AssembledKey, Assembler, PieceReader, UndoLog};
use shard::StateMachine;
use shard::op::Split;
use shard::state_machine::cold::offline::OfflineCache;
use shard::state_machine::crdt::CRDT_CHUNK;
use shard::state_machine::uploads::UPLOAD_CHUNK;
use std::cell::Cell;
use std::fmt::Display;
use twophase::Decision;

#[cfg(test)]
mod tests;

/// The size of the chunks in which replayed keys are read out.
const CHUNK_BYTES: usize = 256 << 10;

/// The id under which the log of the available databases is spooled.
const AVAILABLE: GroupId = GroupId(u32::MAX);

/// A callback that can stop its caller with an error.
pub type Visit<'a, T> = &'a mut dyn FnMut(T) -> Result<(), String>;

/// A key with one piece of its value.
pub type KeyPiece = Piece<AssembledKey>;

/// A store of objects.
pub trait Archive {
    /// Calls `visit` with the name and content of each object, in order. Fails at the first object that is
    /// missing or damaged, and names that object.
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String>;
}

/// Temporary space for the log.
pub trait Spool {
    /// Appends a range of a group's log entries.
    fn push(&mut self, group: GroupId, range: &[u8]) -> Result<(), String>;
    /// Calls `visit` with each range of log entries that was appended for `group`, in order.
    fn read(&self, group: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String>;
}

/// Checks that segments continue a full backup without a gap.
#[derive(Debug)]
pub struct LogReader {
    first_segment: u64,
    last: Vec<Index>,
    names: OrdSet<String>,
    /// The node whose available databases are in the full backup, and the backup's time.
    source: Option<NodeId>,
    since: UnixMillis,
    available: Vec<AvailableMark>,
}

/// The last entry of the available databases' source at a mark.
#[derive(Clone, Copy, Debug)]
struct AvailableMark {
    time: UnixMillis,
    term: Term,
    index: Index,
}

impl LogReader {
    /// A reader of the log that follows `full`.
    pub fn new(full: &StoredFull, manifest: &Manifest) -> Self {
        Self {
            first_segment: full.first_segment,
            last: manifest.mark.indexes.clone(),
            names: OrdSet::new(),
            source: manifest.available_from,
            since: manifest.mark.time,
            available: Vec::new(),
        }
    }

    /// Reads the next segment, calls `visit` with each group's new entries, and returns its mark.
    pub fn read(
        &mut self,
        stored: &StoredSegment,
        content: Bytes,
        mut visit: impl FnMut(GroupId, &[Entry]) -> Result<(), String>,
    ) -> Result<Option<Mark>, String> {
        let name = &stored.object.name;
        let segment = Segment::from_bytes(content).map_err(|error| unreadable(name, error))?;
        if stored.number > self.first_segment && !self.names.contains(&segment.previous) {
            return Err(format!("{} is missing", segment.previous));
        }
        self.names.insert(name.clone());
        for (group, range) in segment.ranges {
            let mut entries = entries_of(range).map_err(|error| unreadable(name, error))?;
            // A split has created the shard. The replay checks that its log follows the split.
            if (self.last.len()..=usize::from(u16::MAX)).contains(&(group.0 as usize)) {
                self.last.resize(group.0 as usize + 1, Index::ZERO);
            }
            let last =
                self.last.get_mut(group.0 as usize).ok_or_else(|| unreadable(name, "an unknown group"))?;
            if let Some(first) =
                entries.first().filter(|first| *last == Index::ZERO && first.index > Index::ZERO)
            {
                *last = first.index.prev();
            }
            entries.retain(|entry| entry.index > *last);
            if !entries.iter().zip(last.0 + 1..).all(|(entry, index)| entry.index.0 == index) {
                return Err(format!("the entries of {group} after {} are missing before {name}", last.0));
            }
            *last = entries.last().map_or(*last, |entry| entry.index);
            visit(group, &entries)?;
        }
        if let Some(AvailableRange { marked, entries, term, .. }) =
            segment.available.filter(|it| Some(it.node) == self.source)
        {
            visit(AVAILABLE, &entries_of(entries).map_err(|error| unreadable(name, error))?)?;
            let time = segment.mark.as_ref().map(|mark| mark.time).filter(|time| *time >= self.since);
            self.available.extend(time.zip(marked).map(|(time, index)| AvailableMark { time, term, index }));
        }
        let is_covered = |mark: &Mark| {
            mark.indexes.len() <= self.last.len()
                && mark.indexes.iter().zip(&self.last).all(|(at, last)| at <= last)
        };
        match segment.mark {
            Some(mark) if !is_covered(&mark) => Err(format!("entries are missing before the mark in {name}")),
            mark => Ok(mark),
        }
    }
}

/// Reads the manifest of a full backup.
pub fn read_manifest(archive: &dyn Archive, full: &str) -> Result<Manifest, String> {
    let mut manifest = Manifest::default();
    archive.read(&[format!("{full}/{MANIFEST}")], &mut |name, content| {
        manifest = Manifest::from_bytes(content).map_err(|error| unreadable(name, error))?;
        Ok(())
    })?;
    Ok(manifest)
}

/// Why a moment can't be opened.
#[derive(Debug)]
pub struct OpenError {
    /// The cause.
    pub cause: String,
    /// The last moment whose log was read before the error.
    pub readable_until: Option<UnixMillis>,
}

/// One moment of a backup, ready to be read.
pub struct Restore<'a> {
    archive: &'a dyn Archive,
    spool: &'a dyn Spool,
    full: String,
    manifest: Manifest,
    mark: Mark,
    available: Vec<AvailableMark>,
    /// The time of the available databases, once they are read.
    available_at: Cell<UnixMillis>,
    /// Whether whole shards are loaded, for checkers to compare.
    pub loads_everything: bool,
    /// Bounds the values in memory.
    pub cache: OfflineCache,
}

impl<'a> Restore<'a> {
    /// Reads the manifest and the log of a moment.
    pub fn open(
        archive: &'a dyn Archive,
        spool: &'a mut dyn Spool,
        point: Point<'_>,
    ) -> Result<Self, OpenError> {
        let failed = |cause| OpenError { cause, readable_until: None };
        let manifest = read_manifest(archive, &point.full.name).map_err(failed)?;
        let (mut log, mut mark) = (LogReader::new(point.full, &manifest), manifest.mark.clone());
        let names: Vec<String> = point.segments.iter().map(|segment| segment.object.name.clone()).collect();
        let (mut segments, mut range) = (point.segments.iter(), Vec::new());
        let read = archive.read(&names, &mut |name, content| {
            let stored = segments.next().ok_or_else(|| unreadable(name, "it wasn't asked for"))?;
            let read = log.read(stored, content, |group, entries| {
                range.clear();
                entries.iter().for_each(|entry| entry.encode(&mut Encoder::new(&mut range)));
                spool.push(group, &range)
            })?;
            mark = read.unwrap_or(std::mem::take(&mut mark));
            Ok(())
        });
        read.map_err(|cause| OpenError { cause, readable_until: Some(mark.time.max(point.full.time)) })?;
        if mark.time != point.time
            || mark.indexes.len() < manifest.mark.indexes.len()
            || mark.indexes.iter().zip(&manifest.mark.indexes).any(|(at, base)| at < base)
        {
            return Err(failed(format!("the log after {} has no mark of that time", point.full.name)));
        }
        let (full, available, available_at) =
            (point.full.name.clone(), log.available, Cell::new(manifest.mark.time));
        Ok(Self {
            archive,
            spool,
            full,
            manifest,
            mark,
            available,
            available_at,
            loads_everything: false,
            cache: OfflineCache::default(),
        })
    }

    /// The folder of the full backup that the restore begins with.
    pub fn full_name(&self) -> &str {
        &self.full
    }

    /// The manifest of the full backup that the restore begins with.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The mark of the moment that is restored.
    pub fn mark(&self) -> &Mark {
        &self.mark
    }

    /// The time to which the available databases are restored, once their part has been read. This time
    /// precedes the mark if their log ends early.
    pub fn available_at(&self) -> UnixMillis {
        self.available_at.get()
    }

    /// The catalog at the moment that is restored.
    pub fn catalog(&self) -> Result<Catalog, String> {
        let mut machine = self.load_catalog()?;
        self.visit_log(GroupId::META, &mut |entry| self.replay(&mut machine, entry))?;
        machine.catalog().cloned().ok_or_else(|| self.bad("it has no catalog"))
    }

    /// The catalog at the moment of the full backup.
    pub fn catalog_of_full(&self) -> Result<Catalog, String> {
        self.load_catalog()?.catalog().cloned().ok_or_else(|| self.bad("it has no catalog"))
    }

    /// Whether a part is the source of a database in this mode.
    pub fn holds(&self, part: &Part, mode: Mode) -> bool {
        match (part.owner, mode) {
            (Owner::Group(group), Mode::Consistent) => !group.is_meta(),
            (Owner::Node(node), Mode::Available) => self.manifest.available_from == Some(node),
            (Owner::Node(node), Mode::Local(home)) => node == home,
            _ => false,
        }
    }

    /// Calls `emit` with every key of a part, as [`Restore::read_pieces`] does, but assembles each value in
    /// memory.
    pub fn read_keys(&self, part: &Part, emit: Visit<'_, AssembledKey>) -> Result<(), String> {
        let mut assembler = Assembler::default();
        self.read_pieces(part, &mut |piece| assembler.push_piece(piece).map_or(Ok(()), &mut *emit))
    }

    /// Calls `emit` with every key of a part, including the keys of dropped databases. A large value comes in
    /// several pieces, between which other keys may come.
    pub fn read_pieces(&self, part: &Part, emit: Visit<'_, KeyPiece>) -> Result<(), String> {
        let mut footprint = Footprint::default();
        let group = match part.owner {
            Owner::Group(group) => group,
            Owner::Node(node) if self.manifest.available_from == Some(node) && !self.available.is_empty() => {
                return self.read_available(part, emit);
            }
            Owner::Node(_) => return self.load(part, &mut footprint, emit).map(drop),
        };
        let (mut unread, mut read) = (vec![group], OrdSet::new());
        while let Some(group) = unread.pop() {
            if read.insert(group) {
                self.visit_log(group, &mut |entry| {
                    // The child of a void split may not exist yet. The replay checks the other splits.
                    let child = Split::of_entry(entry).map(|split| split.child);
                    unread.extend(child.filter(|child| (child.0 as usize) < self.mark.indexes.len()));
                    footprint.add_entry(entry).map_err(|bad| self.too_new(bad.0))
                })?;
            }
        }
        if self.loads_everything {
            footprint.add_everything();
        }
        let mut shards = vec![(group, self.load(part, &mut footprint, emit)?)];
        while let Some((group, mut machine)) = shards.pop() {
            self.visit_log(group, &mut |entry| {
                self.replay(&mut machine, entry)?;
                if let Some(mut half) = machine.take_half() {
                    OfflineCache { bytes: self.cache.bytes / read.len() as u64, ..self.cache }
                        .trim(&mut half.machine);
                    shards.push((half.split.child, half.machine));
                }
                Ok(())
            })?;
            self.emit_replayed(machine, emit)?;
        }
        Ok(())
    }

    /// Replays the log of the available databases for as long as it continues their snapshot.
    fn read_available(&self, part: &Part, emit: Visit<'_, KeyPiece>) -> Result<(), String> {
        let (mut loaded, mut has_state) = (None::<StateMachine>, false);
        self.archive.read(&part.block_names(&self.full), &mut |name, block| {
            for chunk in chunks_of(block).map_err(|error| unreadable(name, error))? {
                match &mut loaded {
                    Some(machine) => {
                        has_state |= chunk.first() == Some(&CRDT_CHUNK);
                        machine.load_chunk(&chunk).map_err(|error| unreadable(name, error))?;
                    }
                    None => {
                        let machine =
                            StateMachine::from_header(chunk).map_err(|error| unreadable(name, error))?;
                        loaded.insert(machine).init_local_group();
                    }
                }
            }
            Ok(())
        })?;
        let mut machine = loaded.ok_or_else(|| self.bad(format!("{} ends too early", part.owner)))?;
        // A restart of the node begins another term, whose log belongs to a later full backup.
        let first = self.available.first().filter(|first| has_state && first.index >= machine.applied());
        let marks: Vec<_> =
            self.available.iter().take_while(|it| Some(it.term) == first.map(|it| it.term)).collect();
        self.spool.read(AVAILABLE, &mut |range| {
            let entries = entries_of(range)
                .map_err(|error| format!("the temporary copy of the log is damaged: {error}"))?;
            for entry in entries
                .iter()
                .filter(|it| marks.last().is_some_and(|last| it.term == last.term && it.index <= last.index))
            {
                if entry.index == machine.applied().next() {
                    self.replay(&mut machine, entry)?;
                }
            }
            Ok(())
        })?;
        let reached = marks.iter().rfind(|mark| mark.index <= machine.applied());
        self.available_at.set(reached.map_or(self.manifest.mark.time, |mark| mark.time));
        self.emit_replayed(machine, emit)
    }

    /// Decides the prepared transactions of a shard whose log has been replayed, and emits its keys.
    fn emit_replayed(&self, mut machine: StateMachine, emit: Visit<'_, KeyPiece>) -> Result<(), String> {
        for id in machine.txns().all_prepared().collect::<Vec<_>>() {
            let is_committed = self.mark.committed.contains(&id);
            machine.resolve_prepared(id, if is_committed { Decision::Commit } else { Decision::Abort });
        }
        let keyspace = machine.keyspace_mut().ok_or_else(|| self.bad("a shard holds a catalog"))?;
        keyspace.begin_snapshot();
        let mut reader = PieceReader::default();
        while let Some(chunk) = keyspace.next_open_chunk(CHUNK_BYTES, None) {
            self.emit_chunk(&mut reader, &OfflineCache::fill(chunk)?, &|_, _| true, emit)?;
        }
        Ok(())
    }

    fn load_catalog(&self) -> Result<StateMachine, String> {
        let is_meta = |part: &&Part| part.owner == Owner::Group(GroupId::META);
        let part = self.manifest.parts.iter().find(is_meta).ok_or_else(|| self.bad("it has no catalog"))?;
        self.load(part, &mut Footprint::default(), &mut |_| Ok(()))
    }

    /// Loads a snapshot's keys within the footprint, and emits the others.
    fn load(
        &self,
        part: &Part,
        footprint: &mut Footprint,
        emit: Visit<'_, KeyPiece>,
    ) -> Result<StateMachine, String> {
        let (mut loaded, mut reader) = (None::<StateMachine>, PieceReader::default());
        self.archive.read(&part.block_names(&self.full), &mut |name, block| {
            for chunk in chunks_of(block).map_err(|error| unreadable(name, error))? {
                let Some(machine) = &mut loaded else {
                    let mut machine =
                        StateMachine::from_header(chunk).map_err(|error| unreadable(name, error))?;
                    self.cache.attach(&mut machine);
                    let undone = machine.txns().undos().flat_map(UndoLog::keys);
                    undone.for_each(|(database, key)| footprint.add(database, Some(key)));
                    loaded = Some(machine);
                    continue;
                };
                if chunk.first() == Some(&CRDT_CHUNK) {
                    continue;
                }
                if chunk.first() == Some(&UPLOAD_CHUNK) {
                    machine.load_chunk(&chunk).map_err(|error| unreadable(name, error))?;
                    continue;
                }
                if let Some(keyspace) = machine.keyspace_mut().filter(|_| !footprint.is_empty()) {
                    let is_touched = |database, key: &[u8]| footprint.contains(database, key);
                    keyspace.load_selected(&chunk, is_touched).map_err(|error| unreadable(name, error))?;
                    self.cache.trim(machine);
                }
                if !footprint.is_everything() {
                    self.emit_chunk(
                        &mut reader,
                        &chunk,
                        &|database, key| !footprint.contains(database, key),
                        emit,
                    )?;
                }
            }
            Ok(())
        })?;
        loaded.filter(|_| reader.is_empty()).ok_or_else(|| self.bad(format!("{} ends too early", part.owner)))
    }

    fn emit_chunk(
        &self,
        reader: &mut PieceReader,
        chunk: &[u8],
        is_wanted: &dyn Fn(DatabaseId, &[u8]) -> bool,
        emit: Visit<'_, KeyPiece>,
    ) -> Result<(), String> {
        let mut pieces = reader.read_chunk(chunk, is_wanted).map_err(|error| self.bad(error))?;
        pieces.try_for_each(|piece| emit(piece.map_err(|error| self.bad(error))?))
    }

    /// Visits a group's entries between the full backup and the mark.
    fn visit_log(
        &self,
        group: GroupId,
        visit: &mut dyn FnMut(&Entry) -> Result<(), String>,
    ) -> Result<(), String> {
        let last =
            self.mark.indexes.get(group.0 as usize).ok_or_else(|| self.bad("it has an unknown group"))?;
        self.spool.read(group, &mut |range| {
            let entries = entries_of(range)
                .map_err(|error| format!("the temporary copy of the log is damaged: {error}"))?;
            entries.iter().filter(|entry| entry.index <= *last).try_for_each(&mut *visit)
        })
    }

    fn replay(&self, machine: &mut StateMachine, entry: &Entry) -> Result<(), String> {
        if entry.index != machine.applied().next() {
            return Err(self.bad("a snapshot isn't of the manifest's moment"));
        }
        self.cache.prepare(machine, entry)?;
        machine.replay(entry).map_err(|bad| self.too_new(bad.0))
    }

    fn bad(&self, why: impl Display) -> String {
        unreadable(&self.full, why)
    }

    fn too_new(&self, what: &str) -> String {
        format!(
            "the log after {} has an entry that this release can't read ({what}): use a later one",
            self.full
        )
    }
}

fn unreadable(name: &str, why: impl Display) -> String {
    format!("{name} can't be decoded: {why}")
}
