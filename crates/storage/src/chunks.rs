//! The store's snapshot operations: chunks are written in any order, recovered after a restart, read and
//! repaired.
//!
//! A snapshot is complete once the log records it. Chunks of a partial snapshot can be read and may survive a
//! restart, but without a guarantee; at most one partial snapshot per group is kept at startup. A complete
//! snapshot with corrupt chunks stays valid: the owner can fetch them from another replica, and they are
//! appended to the file.

use crate::copies::Intact;
use crate::disk::{Disk, DiskFile};
use crate::error::{ReadError, WriteError};
use crate::op::{ChunkInfo, SnapshotId, SnapshotRecord, Warning};
use crate::snapshot::{self, ChunkTable, Located};
use crate::store::Store;
use base::{GroupId, Index, OrdMap, OrdSet, Term};
use bytes::Bytes;
use std::io;

type Key = (GroupId, SnapshotId);

impl<D: Disk> Store<D> {
    // Writing.

    /// Whether the log records this snapshot as complete.
    pub(crate) fn is_complete(&self, (group, id): Key) -> bool {
        self.complete(group).is_some_and(|record| record.id() == id)
    }

    pub(crate) fn complete(&self, group: GroupId) -> Option<&SnapshotRecord> {
        self.contents.groups.get(&group)?.snapshot.as_ref()
    }

    /// Creates the snapshot's file unless it is open already.
    pub(crate) fn open_snapshot(&mut self, key: Key) -> Result<(), WriteError> {
        if self.snapshots.contains_key(&key) {
            return Ok(());
        }
        let name = snapshot::file_name(key.0, key.1);
        self.mirrors.each("creating a snapshot", |mirror| {
            if mirror.snapshots.contains_key(&key) {
                return Ok(());
            }
            // A damaged replica's files stay until it is replaced, and its successor may fetch the same
            // snapshot.
            let created = match mirror.disk.create(&name) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    mirror.disk.remove(&name).and_then(|()| mirror.disk.create(&name))
                }
                created => created,
            };
            mirror.snapshots.insert(key, created?);
            Ok(())
        })?;
        self.snapshots.insert(key, ChunkTable::default());
        self.unsynced_names.insert(key);
        Ok(())
    }

    pub(crate) fn write_chunk(&mut self, key: Key, number: u32, bytes: &Bytes) -> Result<(), WriteError> {
        self.open_snapshot(key)?;
        let repaired = self.is_complete(key);
        let table = self.snapshots.get_mut(&key).expect("it was just opened");
        let info = ChunkInfo::of(bytes);
        let header = snapshot::header(key.0, key.1, number, &info);
        let end = table.end;
        if std::mem::replace(&mut table.has_trailing_bytes, true) {
            self.mirrors.each("truncating a snapshot", |mirror| mirror.snapshot(key)?.set_len(end))?;
        }
        let unsynced = self.unsynced_bytes.entry(key).or_default();
        *unsynced += header.len() as u64 + info.bytes;
        let sync = repaired || *unsynced >= self.options.snapshot_sync_bytes;
        if sync {
            *unsynced = 0;
        }
        self.mirrors.each("writing a snapshot", |mirror| {
            mirror.snapshot(key)?.write_with_header(end, &header, bytes)
        })?;
        table.has_trailing_bytes = false;
        table.add(number, info);
        if sync {
            self.sync_snapshot(key)?;
            // Fetched chunks should survive a power loss, so the directory entry must too.
            if self.unsynced_names.remove(&key) {
                self.mirrors.sync_directories("syncing a snapshot's directory entry")?;
            }
        }
        Ok(())
    }

    /// Syncs a snapshot's file. If that fails, a partial snapshot is deleted: the next process would read
    /// pages that are only in the page cache, and no later sync would write them.
    pub(crate) fn sync_snapshot(&mut self, key: Key) -> Result<(), WriteError> {
        let synced = self.mirrors.sync_each("syncing a snapshot", |mirror| &mirror.snapshots[&key]);
        if synced.is_err() && !self.is_complete(key) {
            // Ignore an error: the store stops after the failed sync in any case.
            let _ = self.remove_snapshot(key);
        }
        synced
    }

    pub(crate) fn remove_snapshot(&mut self, key: Key) -> Result<(), WriteError> {
        self.unsynced_bytes.remove(&key);
        self.unsynced_names.remove(&key);
        if self.snapshots.remove(&key).is_none() {
            return Ok(());
        }
        let name = snapshot::file_name(key.0, key.1);
        self.mirrors.each("removing a snapshot", |mirror| {
            mirror.snapshots.remove(&key);
            mirror.disk.remove(&name)
        })
    }

    // Reading.

    /// Reads one chunk. For a complete snapshot it matches the manifest, or the result is
    /// [`ReadError::Corrupt`].
    pub fn chunk(&mut self, group: GroupId, snapshot: SnapshotId, number: u32) -> Result<Bytes, ReadError> {
        let key = (group, snapshot);
        let table = self.snapshots.get(&key).ok_or(ReadError::Absent)?;
        let complete = self.complete(group).filter(|record| record.id() == snapshot);
        let corrupt = match complete {
            None => ReadError::Absent,
            Some(record) if record.chunks.len() <= number as usize => return Err(ReadError::Absent),
            Some(_) => ReadError::Corrupt(format!(
                "chunk {number} of the {snapshot} of {group} is corrupt on every disk; it must be fetched from another replica, or the snapshot replaced"
            )),
        };
        let located = match complete {
            None => table.get(number),
            Some(record) => table.find(number, &record.chunks[number as usize]),
        };
        let Some(located) = located else { return Err(corrupt) };
        let Intact { bytes, bad_copies, .. } =
            self.read_located(key, located).map_err(|failure| match failure {
                Some(error) => ReadError::Failed(format!(
                    "chunk {number} of the {snapshot} of {group} can't be read ({error})"
                )),
                None => corrupt,
            })?;
        for nth in 0..bad_copies {
            self.repair_mirror(nth, "chunks of a snapshot", |mirror| {
                let file = mirror.snapshot(key)?;
                file.write_at(located.offset, &bytes)?;
                file.sync_data()
            });
        }
        Ok(bytes.into())
    }

    fn read_located(&self, key: Key, located: Located) -> Result<Intact<()>, Option<io::Error>> {
        let places = self.mirrors.good.iter().map(|mirror| Ok((mirror.snapshot(key)?, located.offset)));
        snapshot::read_chunk(places, located.info)
    }

    /// Returns the numbers of those `chunks` that are intact on every mirror.
    pub fn find_chunks(
        &mut self,
        group: GroupId,
        snapshot: SnapshotId,
        chunks: &[(u32, ChunkInfo)],
    ) -> Vec<u32> {
        let key = (group, snapshot);
        let Some(table) = self.snapshots.get(&key) else { return Vec::new() };
        let mut found = Vec::new();
        for (number, info) in chunks {
            let Some(located) = table.find(*number, info) else { continue };
            let mut files = self.mirrors.good.iter().map(|mirror| mirror.snapshot(key));
            if files.all(|file| file.is_ok_and(|file| snapshot::has_chunk(file, located))) {
                found.push(*number);
            }
        }
        found
    }

    // Opening.

    /// Opens the snapshot files and repairs mirrors that lack parts of them: all complete snapshots, and each
    /// group's newest partial one, whose transfer the owner may resume.
    pub(crate) fn open_snapshots(&mut self) -> Result<(), WriteError> {
        let mut complete = Vec::new();
        for (id, group) in &self.contents.groups {
            complete.extend(group.snapshot.as_ref().map(|record| (*id, record.clone())));
        }
        for (group, record) in complete {
            self.open_complete(group, &record)?;
        }
        for key in self.partials_on_disk() {
            self.open_partial(key);
        }
        Ok(())
    }

    /// Removes the snapshot files that weren't opened. The records that make them obsolete must be durable.
    pub(crate) fn remove_orphans(&mut self) -> Result<(), WriteError> {
        let named: OrdSet<String> =
            self.snapshots.keys().map(|key| snapshot::file_name(key.0, key.1)).collect();
        let groups = self.contents.groups.iter();
        let damaged: OrdSet<GroupId> =
            groups.filter(|(_, group)| group.damaged.is_some()).map(|(id, _)| *id).collect();
        self.mirrors.each("removing orphaned snapshots", |mirror| {
            for name in mirror.disk.list()? {
                let is_orphan = snapshot::of_file_name(&name)
                    .is_some_and(|(group, _)| !named.contains(&name) && !damaged.contains(&group));
                if is_orphan || name == crate::value_files::SPILL_FILE {
                    mirror.disk.remove(&name)?;
                }
            }
            Ok(())
        })
    }

    fn open_complete(&mut self, group: GroupId, record: &SnapshotRecord) -> Result<(), WriteError> {
        let key = (group, record.id());
        let found = self.open_files(key).map_err(|error| {
            WriteError::Fatal(format!("reading {}: {error}", snapshot::file_name(key.0, key.1)))
        })?;
        let Some((table, faulty)) = found else {
            let here = self.contents.groups.get_mut(&group).expect("its snapshot was found");
            here.mark_damaged(|| format!("its {} is missing or has rotted", key.1));
            return Ok(());
        };
        let lacking = record.chunks.len() - table.count(record);
        if lacking > 0 {
            self.mirrors.warnings.push(Warning(format!(
                "{lacking} chunks of the {} of {group} are corrupt on every disk; they are requested from other replicas",
                key.1
            )));
        }
        for nth in faulty {
            let text = match self.repair(key, nth, &table) {
                Ok(()) => "it was copied from another mirror".to_owned(),
                Err(error) => format!("it can't be copied from another mirror: {error}"),
            };
            let disk = self.mirrors.good[nth].disk.name();
            let note = format!("{disk}: the {} of {group} was missing or corrupt; {text}", key.1);
            self.mirrors.warnings.push(Warning(note));
        }
        self.snapshots.insert(key, table);
        Ok(())
    }

    /// Opens a partial snapshot. If that fails, the snapshot is treated as never fetched.
    fn open_partial(&mut self, key: Key) {
        let Ok(Some((table, faulty))) = self.open_files(key) else { return };
        let equal = faulty.into_iter().all(|nth| self.repair(key, nth, &table).is_ok());
        if equal && table.end > 0 {
            self.snapshots.insert(key, table);
            return;
        }
        for mirror in &mut self.mirrors.good {
            mirror.snapshots.remove(&key);
        }
    }

    /// Opens a snapshot's file on all mirrors. Returns the chunk table, merged from the valid headers of all
    /// mirrors, and the mirrors that lack some. Fails if no mirror has the file and one returned an I/O
    /// error, which doesn't prove that the data is lost.
    fn open_files(&mut self, key: Key) -> io::Result<Option<(ChunkTable, Vec<usize>)>> {
        let name = snapshot::file_name(key.0, key.1);
        let (mut tables, mut failed) = (OrdMap::new(), None);
        for (nth, mirror) in self.mirrors.good.iter_mut().enumerate() {
            let opened = mirror.disk.open(&name);
            match opened.and_then(|file| Ok((ChunkTable::read(&file, key.0, key.1)?, file))) {
                Ok((table, file)) => {
                    mirror.snapshots.insert(key, file);
                    tables.insert(nth, table);
                }
                Err(error) => {
                    failed = failed.or(Some(error).filter(|error| error.kind() != io::ErrorKind::NotFound));
                }
            }
        }
        let Some(mut merged) = tables.values().max_by_key(|table| table.end).cloned() else {
            return failed.map_or(Ok(None), Err);
        };
        // After a header that is corrupt on one mirror, continue with another mirror.
        loop {
            let end = merged.end;
            for file in self.mirrors.good.iter().filter_map(|mirror| mirror.snapshots.get(&key)) {
                // A mirror that fails only now contributes nothing.
                let _ = merged.read_more(file, key.0, key.1);
            }
            if merged.end == end {
                break;
            }
        }
        let lacks = |nth: &usize| tables.get(nth).is_none_or(|table| !table.all().eq(merged.all()));
        let faulty = (0..self.mirrors.good.len()).filter(lacks).collect();
        Ok(Some((merged, faulty)))
    }

    /// Copies the missing parts of a snapshot's file to a mirror. Its intact chunks are left alone, because
    /// the other mirrors' copies may be corrupt.
    fn repair(&mut self, key: Key, nth: usize, table: &ChunkTable) -> io::Result<()> {
        let name = snapshot::file_name(key.0, key.1);
        let disk = &self.mirrors.good[nth].disk;
        let file = match disk.open(&name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(&name),
            opened => opened,
        }?;
        if file.len()? < table.end {
            file.set_len(table.end)?;
        }
        for (_, located) in table.all() {
            if !snapshot::has_chunk(&file, located)
                && let Ok(chunk) = self.read_located(key, located)
            {
                file.write_at(located.offset, &chunk.bytes)?;
            }
        }
        // Sync the data first: at the next start a header implies that its chunk is present.
        file.sync_data()?;
        for (number, located) in table.all() {
            let header = snapshot::header(key.0, key.1, number, &located.info);
            file.write_at(located.offset - header.len() as u64, &header)?;
        }
        file.sync_data()?;
        disk.sync_directory()?;
        self.mirrors.good[nth].snapshots.insert(key, file);
        Ok(())
    }

    /// Each group's newest partial snapshot, if it is newer than the complete one.
    fn partials_on_disk(&self) -> Vec<Key> {
        let mut found: OrdMap<GroupId, SnapshotId> = OrdMap::new();
        for mirror in &self.mirrors.good {
            let names = mirror.disk.list().unwrap_or_default();
            for (group, id) in names.iter().filter_map(|name| snapshot::of_file_name(name)) {
                let Some(here) = self.contents.groups.get(&group).filter(|here| here.damaged.is_none())
                else {
                    continue;
                };
                let oldest = here.snapshot.as_ref().map_or(Index::ZERO, |record| record.index);
                if id.index > oldest {
                    let newest = found.entry(group).or_insert(id);
                    *newest = id.max(*newest);
                }
            }
        }
        found.into_iter().collect()
    }

    /// A group's partial snapshot, if it has one.
    pub(crate) fn partial(&self, group: GroupId) -> Option<SnapshotId> {
        let last = SnapshotId { index: Index(u64::MAX), term: Term(u64::MAX) };
        let all = self.snapshots.range((group, SnapshotId::default())..=(group, last));
        all.map(|(key, _)| *key).rfind(|key| !self.is_complete(*key)).map(|(_, id)| id)
    }
}
