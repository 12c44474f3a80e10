//! `sihai check`: reads everything in a stopped node's directories and reports the findings, without changing
//! anything.

use crate::disk::Disk;
use crate::error::OpenError;
use crate::mirror::segment_name;
use crate::op::{Identity, UncertainTail, Warning};
use crate::recovery_scan;
use crate::snapshot::{self, ChunkTable};
use base::{GroupId, Index, OrdMap, ReplicaId, Term};
use std::fmt;

/// The result of a check.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// The directories that have the newest state.
    pub mirrors: Vec<String>,
    /// The directories that are stale, empty or unreadable.
    pub degraded: Vec<String>,
    /// The node that owns the directories.
    pub identity: Option<Identity>,
    /// The number of log segments.
    pub segments: u32,
    /// The total length of the log segments.
    pub log_bytes: u64,
    /// The number of batches.
    pub batches: u64,
    /// The number of records, not counting second copies.
    pub records: u64,
    /// The replicas.
    pub groups: OrdMap<GroupId, GroupReport>,
    /// The problems found; empty if the data is sound.
    pub faults: Vec<Warning>,
}

/// One replica.
#[derive(Clone, Debug, Default)]
pub struct GroupReport {
    /// The replica id.
    pub replica: ReplicaId,
    /// The newest term that the replica has seen.
    pub term: Term,
    /// The first entry after the snapshot.
    pub first: Index,
    /// The last entry of the log, or else of the snapshot.
    pub last: Index,
    /// The snapshot's index, number of chunks and size in bytes.
    pub snapshot: Option<(Index, u32, u64)>,
    /// Set if the end of the replica's log may be lost.
    pub uncertain_tail: Option<UncertainTail>,
    /// Why the replica can't be trusted, if it is damaged.
    pub damaged: Option<String>,
}

impl CheckReport {
    /// Whether recovery would find everything intact.
    pub fn is_sound(&self) -> bool {
        self.faults.is_empty()
    }
}

/// Reads everything on `disks`, which must not be in use.
pub fn check<D: Disk>(disks: Vec<D>) -> Result<CheckReport, OpenError> {
    let mut dirs = recovery_scan::scan_directories(disks)?;
    let mut faults = std::mem::take(&mut dirs.warnings);
    faults.extend(recovery_scan::find_stray_segment(&mut dirs.members).map(|it| Warning(it.to_string())));
    let mut replay = recovery_scan::replay(&mut dirs.members, false, &mut faults);
    faults.append(&mut replay.warnings);
    if dirs.missing {
        faults.push(Warning("an active mirror is missing; it may have newer writes than the others".into()));
    }
    if replay.identity_lost {
        faults.push(Warning("both copies of the log's identity record are corrupt".into()));
    }
    let mut report = CheckReport {
        mirrors: dirs.members.iter().map(|member| member.disk.name()).collect(),
        degraded: dirs.unusable.clone(),
        identity: replay.contents.identity.clone(),
        batches: replay.batches,
        records: replay.records,
        ..CheckReport::default()
    };
    report.degraded.extend(dirs.others.iter().map(|other| other.disk.name()));
    if let Some(member) = dirs.members.first() {
        report.segments = member.segments.len() as u32;
        for number in &member.segments {
            let length =
                member.disk.open(&segment_name(*number)).and_then(|file| crate::disk::DiskFile::len(&file));
            report.log_bytes += length.unwrap_or(0);
        }
    }
    for (id, group) in &replay.contents.groups {
        if let Some(why) = &group.damaged {
            let name =
                if group.replica.is_local() { "the local and available databases" } else { &id.to_string() };
            faults.push(Warning(format!("{name} can't be trusted: {why}")));
        }
        let mut found = GroupReport {
            replica: group.replica,
            term: group.hard_state.term,
            first: group.base().0.next(),
            last: group.last().0,
            snapshot: None,
            uncertain_tail: group.uncertain_tail,
            damaged: group.damaged.clone(),
        };
        if let Some(record) = &group.snapshot {
            let bytes = record.chunks.iter().map(|chunk| chunk.bytes).sum();
            found.snapshot = Some((record.index, record.chunks.len() as u32, bytes));
            let lost = snapshot::count_lost_chunks(dirs.members.iter().map(|it| &it.disk), *id, record);
            let remedy = if lost == 0 && dirs.members.len() > 1 { "; another mirror has them" } else { "" };
            for member in &dirs.members {
                let unreadable = unreadable_chunks(&member.disk, *id, record);
                if unreadable > 0 {
                    faults.push(Warning(format!(
                        "{}: {unreadable} chunks of the {} of {id} are missing or corrupt{remedy}",
                        member.disk.name(),
                        record.id()
                    )));
                }
            }
            if lost > 0 {
                found.damaged.get_or_insert_with(|| format!("{lost} chunks of its snapshot are unreadable"));
            }
        }
        report.groups.insert(*id, found);
    }
    report.faults = faults;
    Ok(report)
}

/// The number of a snapshot's chunks that are missing or don't match its manifest.
fn unreadable_chunks<D: Disk>(disk: &D, group: GroupId, record: &crate::op::SnapshotRecord) -> usize {
    let Ok(file) = disk.open(&snapshot::file_name(group, record.id())) else {
        return record.chunks.len().max(1);
    };
    let Ok(table) = ChunkTable::read(&file, group, record.id()) else { return record.chunks.len().max(1) };
    let good = |number: usize| {
        let located = table.find(number as u32, &record.chunks[number]);
        located.is_some_and(|located| snapshot::has_chunk(&file, located))
    };
    (0..record.chunks.len()).filter(|number| !good(*number)).count()
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "directories  {}", self.mirrors.join(", "))?;
        if !self.degraded.is_empty() {
            writeln!(f, "degraded     {}", self.degraded.join(", "))?;
        }
        match &self.identity {
            Some(identity) => writeln!(
                f,
                "identity     node {} of cluster {:032x}, started {} times",
                identity.node, identity.cluster, identity.incarnation
            )?,
            None => writeln!(f, "identity     none yet")?,
        }
        writeln!(
            f,
            "log          {} segments, {} bytes, {} batches, {} records",
            self.segments, self.log_bytes, self.batches, self.records
        )?;
        for (id, group) in &self.groups {
            write!(
                f,
                "{:<12} replica {}, term {}, entries {} to {}",
                id.to_string(),
                group.replica,
                group.term.0,
                group.first.0,
                group.last.0
            )?;
            if let Some((index, chunks, bytes)) = group.snapshot {
                write!(f, ", snapshot at {} ({chunks} chunks, {bytes} bytes)", index.0)?;
            }
            match &group.uncertain_tail {
                Some(UncertainTail { last: Some((term, index)) }) => {
                    write!(f, ", uncertain tail up to {} of term {}", index.0, term.0)?;
                }
                Some(UncertainTail { last: None }) => write!(f, ", uncertain tail")?,
                None => {}
            }
            writeln!(f)?;
        }
        if self.faults.is_empty() {
            return writeln!(f, "all is well");
        }
        for fault in &self.faults {
            writeln!(f, "fault: {fault}")?;
        }
        Ok(())
    }
}
