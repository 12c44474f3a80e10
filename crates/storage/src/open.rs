//! Opening a store: inspect the directories, replay the log, bring the mirrors up to date, and start a new
//! segment, so that the remains of an interrupted write can never be mistaken for newer data.

use crate::disk::{Disk, DiskFile};
use crate::error::{OpenError, ReadError, WriteError};
use crate::format::{self, Format};
use crate::index::Contents;
use crate::mirror::{Mirror, Mirrors, as_sync_failure, recreate, segment_name, segment_of_name};
use crate::op::{LogOnDisk, Op, Options, RecoveredGroup, Recovery, Warning};
use crate::record::Seal;
use crate::recovery_scan::{self, Candidate, RecoveryScan};
use crate::replay::Replay;
use crate::segments::SPARE;
use crate::snapshot;
use crate::store::{Current, Store};
use crate::unsynced::UNSYNCED_FILE;
use base::{GroupId, Index, OrdMap};
use std::io;

/// The buffer size for copying.
const COPY_BYTES: usize = 1 << 20;

impl<D: Disk> Store<D> {
    /// Opens a store, or creates one in empty directories; several disks mirror each other. If there is an
    /// identity, its incarnation is durably incremented before this returns.
    pub fn open(disks: Vec<D>, options: Options) -> Result<(Self, Recovery), OpenError> {
        let mut dirs = recovery_scan::scan_directories(disks)?;
        if dirs.missing && !options.forgets_missing_mirrors {
            return Err(missing_mirror(dirs));
        }
        recovery_scan::find_stray_segment(&mut dirs.members).map_or(Ok(()), Err)?;
        let mut warnings = std::mem::take(&mut dirs.warnings);
        let replay = Replay::with_progress(options.progress);
        let mut replay = recovery_scan::replay_into(replay, &mut dirs.members, true, &mut warnings);
        warnings.append(&mut replay.warnings);
        if let Some(failure) = recovery_scan::read_failure(&mut dirs.members) {
            return Err(failure);
        }
        if replay.identity_lost {
            return Err(OpenError::Unreadable {
                disks: names(&dirs.members).join(", "),
                why: "both copies of its identity record are corrupt".into(),
            });
        }
        if dirs.missing {
            warnings.push(Warning(
                "a missing mirror is forgotten; writes that only it had are lost, unless other nodes have them"
                    .into(),
            ));
            for group in replay.contents.groups.values_mut() {
                group.mark_tail_uncertain(None);
            }
        }
        let Replay { mut contents, seal, batch, last_batch, .. } = replay;
        if let Some(identity) = &mut contents.identity {
            identity.incarnation += 1;
        }
        let mirrors = assemble(dirs, &mut contents, warnings)?;
        let mut store = Store::assemble(mirrors, contents, options);
        let started = store.start(seal, batch, last_batch);
        started.map_err(|error| store.open_error("beginning a new segment of the log", error))?;
        let recovery = store.recovery().map_err(|error| store.open_error("reading the log", error))?;
        Ok((store, recovery))
    }

    fn open_error(&self, doing: &'static str, error: WriteError) -> OpenError {
        let disk = self.mirrors.good.iter().map(|mirror| mirror.disk.name()).collect::<Vec<_>>().join(", ");
        match error {
            WriteError::Full(_) => OpenError::Full { disk },
            WriteError::Fatal(what) => OpenError::Io { disk, doing, error: io::Error::other(what) },
        }
    }

    /// Starts this incarnation's first segment, then cleans up.
    fn start(&mut self, seal: Option<Seal>, batch: u64, last_batch: Option<u64>) -> Result<(), WriteError> {
        for (number, file) in self.mirrors.good.iter().flat_map(|mirror| &mirror.segments) {
            if !self.segments.contains_key(number) {
                self.segments
                    .insert(*number, file.len().map_err(|error| WriteError::Fatal(error.to_string()))?);
            }
        }
        let last = self.segments.last_key_value().map_or(0, |(number, _)| *number);
        if let (Some(seal), Some(from)) = (seal, last_batch) {
            self.rewrite_last_batch(seal, from)?;
        }
        self.open_snapshots()?;
        self.open_reserve()?;
        self.current = Current { segment: last, offset: 0, batch };
        let unsynced = seal.map(|seal| self.read_unsynced(seal)).unwrap_or_default();
        let mut entries = self.salvage_tail(seal)?;
        entries.extend(unsynced);
        self.begin_segment(seal, 0, &entries)?;
        // The log is valid from here on, also on newly created mirrors.
        self.mirrors.each("marking the directory", |mirror| {
            let format = Format { mirror: mirror.id, in_use: true };
            if format::read(&mirror.disk)? == format::FormatFile::Valid(format) {
                return Ok(());
            }
            format::write(&mirror.disk, format)
        })?;
        // Truncate the previous segment at its seal. One that is entirely unreadable is left as it is.
        if let Some(seal) = seal.filter(|seal| seal.offset > 0) {
            self.mirrors.each("ending a segment", |mirror| {
                mirror.segments.get(&seal.segment).map_or(Ok(()), |file| file.set_len(seal.offset))
            })?;
            self.segments.insert(seal.segment, seal.offset);
        }
        self.remove_orphans()?;
        self.free_segments()?;
        self.refill_reserve()?;
        self.write_all([].iter()).map(|report| self.mirrors.warnings.splice(0..0, report.warnings)).map(drop)
    }

    /// Rewrites and syncs the last batch, which starts at `from`. The previous process may have died before
    /// the sync, or because the sync failed. The batch would then be only in the page cache, possibly marked
    /// clean, while all later writes depend on it.
    fn rewrite_last_batch(&mut self, seal: Seal, from: u64) -> Result<(), WriteError> {
        self.mirrors.each("rewriting the last batch", |mirror| {
            let Some(file) = mirror.segments.get(&seal.segment) else { return Ok(()) };
            let (mut at, mut buffer) = (from, vec![0; COPY_BYTES.min((seal.offset - from) as usize)]);
            while at < seal.offset {
                let wanted = buffer.len().min((seal.offset - at) as usize);
                let count = file.read_at(at, &mut buffer[..wanted])?;
                if count == 0 {
                    break;
                }
                file.write_at(at, &buffer[..count])?;
                at += count as u64;
            }
            file.sync_data().map_err(as_sync_failure)
        })
    }

    /// Takes the valid entries out of a partly unreadable last batch. They must be written again, because the
    /// segment is sealed before that batch.
    fn salvage_tail(&mut self, seal: Option<Seal>) -> Result<Vec<Op>, WriteError> {
        let Some(seal) = seal else { return Ok(Vec::new()) };
        let mut found: Vec<(GroupId, Index, Index)> = Vec::new();
        for (id, group) in &self.contents.groups {
            let mut behind = group.extents().iter().filter(|extent| {
                extent.location.segment == seal.segment && extent.location.offset >= seal.offset
            });
            if let Some(first) = behind.next() {
                found.push((*id, first.first, group.last().0));
            }
        }
        let mut ops = Vec::new();
        for (group, first, last) in found {
            let entries = self.entries(group, first, last, u64::MAX);
            let entries = entries.map_err(|error| WriteError::Fatal(error.to_string()))?;
            self.contents.truncate(group, first);
            ops.push(Op::Append { group, entries });
        }
        Ok(ops)
    }

    fn recovery(&mut self) -> Result<Recovery, WriteError> {
        let ids: Vec<GroupId> = self.contents.groups.keys().copied().collect();
        let (mut groups, mut budget_bytes) = (OrdMap::new(), self.options.recovered_bytes_max);
        for id in ids {
            let log = self.recover_log(id, &mut budget_bytes);
            if let Err(ReadError::Failed(why)) = log {
                return Err(WriteError::Fatal(why));
            }
            let partial = self.partial(id);
            let group = self.contents.groups.get_mut(&id).expect("it was there");
            if let Err(error) = &log {
                group.mark_damaged(|| error.to_string());
            }
            let (on_disk, entries) = log.unwrap_or_default();
            groups.insert(
                id,
                RecoveredGroup {
                    replica: group.replica,
                    hard_state: group.hard_state,
                    snapshot: group.snapshot.clone(),
                    partial,
                    on_disk,
                    entries,
                    uncertain_tail: group.uncertain_tail,
                    damaged: group.damaged.clone(),
                },
            );
        }
        let warnings = std::mem::take(&mut self.mirrors.warnings);
        Ok(Recovery { identity: self.contents.identity.clone(), groups, warnings })
    }

    /// Reads a group's log. Its committed entries stay on disk if they exceed `budget_bytes`.
    fn recover_log(
        &mut self,
        id: GroupId,
        budget_bytes: &mut u64,
    ) -> Result<(LogOnDisk, Vec<base::Entry>), ReadError> {
        let group = &self.contents.groups[&id];
        let (mut first, last) = (group.base().0.next(), group.last().0);
        let commit = group.hard_state.commit.min(last);
        let mut on_disk = LogOnDisk::default();
        match group.bytes_through(commit) {
            _ if id.is_meta() => {}
            bytes if bytes <= *budget_bytes => *budget_bytes -= bytes,
            bytes => {
                (on_disk.terms, on_disk.bytes) = (group.term_ends(commit), bytes);
                let snapshots = self.contents.groups.values().filter_map(|it| it.snapshot.as_ref());
                let origins = snapshots.filter(|it| {
                    it.is_inherited()
                        && (first..=commit).contains(&it.index)
                        && group.term(it.index) == Some(it.term)
                });
                for index in Vec::from_iter(origins.map(|it| it.index)) {
                    on_disk.origins.extend(self.entries(id, index, index, 0)?);
                }
                first = commit.next();
            }
        }
        Ok((on_disk, if first > last { Vec::new() } else { self.entries(id, first, last, u64::MAX)? }))
    }
}

/// The error for a start that lacks an active mirror. The dropping of a failed mirror can't always be
/// recorded on that mirror, so only the missing mirror could tell whether the others are up to date.
fn missing_mirror<D: Disk>(mut dirs: RecoveryScan<D>) -> OpenError {
    dirs.others.extend(dirs.members.extract_if(.., |member| member.faulty));
    OpenError::MirrorMissing {
        present: names(&dirs.members),
        absent: [names(&dirs.others), dirs.unusable].concat(),
    }
}

/// Whether the mirrors together hold every replica without damage.
fn is_whole<D: Disk>(members: &[Candidate<D>], contents: &Contents) -> bool {
    let mut snapshots =
        contents.groups.iter().filter_map(|(id, group)| Some((*id, group.snapshot.as_ref()?)));
    !contents.has_damaged_group()
        && snapshots.all(|(id, record)| {
            snapshot::count_lost_chunks(members.iter().map(|it| &it.disk), id, record) == 0
        })
}

fn names<D: Disk>(candidates: &[Candidate<D>]) -> Vec<String> {
    candidates.iter().map(|candidate| candidate.disk.name()).collect()
}

/// Builds the mirror set: members as they are, the other directories as copies of the first member.
fn assemble<D: Disk>(
    dirs: RecoveryScan<D>,
    contents: &mut Contents,
    mut warnings: Vec<Warning>,
) -> Result<Mirrors<D>, OpenError> {
    let RecoveryScan { mut members, others, mut unusable, mut mirror_max, .. } = dirs;
    let healthy = members.iter().filter(|member| !member.faulty).count();
    if healthy > 0 && healthy < members.len() {
        for faulty in members.extract_if(.., |member| member.faulty) {
            warnings
                .push(Warning(format!("{} can't be read or repaired and isn't used", faulty.disk.name())));
            unusable.push(faulty.disk.name());
        }
    }
    let source = members.first();
    let mut made = Vec::new();
    for mut other in others {
        mirror_max += 1;
        let name = other.disk.name();
        let was_in_use = other.in_use;
        if was_in_use && !is_whole(&members, contents) {
            warnings.push(Warning(format!(
                "{name} is out of date, but isn't rebuilt: the other mirrors are damaged, and it may have the last copy \
                 of what they have lost"
            )));
            unusable.push(name);
            continue;
        }
        match make_mirror(source, &mut other, mirror_max, contents) {
            Ok(()) => {
                if was_in_use {
                    warnings
                        .push(Warning(format!("{name} was out of date and was rebuilt from another mirror")));
                } else if source.is_some() {
                    warnings.push(Warning(format!("{name} is a new mirror, copied from another one")));
                }
                made.push(other);
            }
            Err(error) if source.is_none() && made.is_empty() => {
                return Err(OpenError::Io { disk: name, doing: "creating the data directory", error });
            }
            Err(error) => {
                warnings.push(Warning(format!("{name} can't be made a mirror ({error}) and isn't used")));
                unusable.push(name);
            }
        }
    }
    members.append(&mut made);
    let mut good = Vec::new();
    for member in members {
        let mut segments = OrdMap::new();
        for number in &member.segments {
            let file = member.disk.open(&segment_name(*number)).map_err(|error| OpenError::Io {
                disk: member.disk.name(),
                doing: "opening a segment of the log",
                error,
            })?;
            segments.insert(*number, file);
        }
        good.push(Mirror {
            disk: member.disk,
            id: member.mirror,
            segments,
            snapshots: OrdMap::new(),
            unsynced: None,
        });
    }
    Ok(Mirrors { good, degraded: unusable, warnings, changed: false })
}

/// Empties a directory and fills it from `source`, if any. It becomes an active mirror only once the log
/// lists it.
fn make_mirror<D: Disk>(
    source: Option<&Candidate<D>>,
    target: &mut Candidate<D>,
    id: u32,
    contents: &Contents,
) -> io::Result<()> {
    format::write(&target.disk, Format { mirror: id, in_use: false })?;
    for name in &target.files {
        if segment_of_name(name).is_some()
            || snapshot::of_file_name(name).is_some()
            || [SPARE, UNSYNCED_FILE].contains(&&name[..])
        {
            target.disk.remove(name)?;
        }
    }
    target.mirror = id;
    target.segments.clear();
    if let Some(source) = source {
        for number in &source.segments {
            copy_file(&source.disk, &target.disk, &segment_name(*number))?;
            target.segments.insert(*number);
        }
        for (group, here) in &contents.groups {
            if let Some(record) = &here.snapshot {
                copy_file(&source.disk, &target.disk, &snapshot::file_name(*group, record.id()))?;
            }
        }
        // The new mirror stays inactive until a new segment lists it.
        format::write(&target.disk, Format { mirror: id, in_use: true })?;
    }
    target.disk.sync_directory()
}

fn copy_file<D: Disk>(from: &D, to: &D, name: &str) -> io::Result<()> {
    let (source, target) = (from.open(name)?, recreate(to, name)?);
    let mut buffer = vec![0; COPY_BYTES];
    let mut offset = 0;
    loop {
        let count = source.read_at(offset, &mut buffer)?;
        if count == 0 {
            break;
        }
        target.write_at(offset, &buffer[..count])?;
        offset += count as u64;
    }
    target.sync_data()?;
    to.sync_directory()
}
