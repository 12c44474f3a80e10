//! The recovery scan. `scan_directories` finds which directories hold a log, which have the newest one, and
//! which are stale. `replay` then reads the log, taking each record from any mirror that has it intact, and
//! can repair the others.

use crate::disk::{Disk, DiskFile, LockError};
use crate::error::OpenError;
use crate::format::{self, Format, FormatFile};
use crate::image::Image;
use crate::mirror::{recreate, segment_name, segment_of_name};
use crate::op::{Identity, Warning};
use crate::record::{Body, HEADER_BYTES, Header, Kind};
use crate::replay::{Replay, Segment};
use crate::scan::{self, Scanner};
use crate::segments::SPARE;
use base::{OrdMap, OrdSet};
use std::io;
use std::ops::Range;

/// A directory and the result of inspecting it.
#[derive(Debug)]
pub struct Candidate<D> {
    /// The directory.
    pub disk: D,
    /// The directory's mirror id, or `UNNUMBERED`.
    pub mirror: u32,
    /// The numbers of the directory's segments.
    pub segments: OrdSet<u32>,
    /// The names of all files in the directory.
    pub files: Vec<String>,
    /// Whether the directory holds a log.
    pub in_use: bool,
    /// The end of the log, judged by this directory alone.
    probe: Option<Probe>,
    /// Whether an I/O error occurred while reading or repairing the directory.
    pub faulty: bool,
    /// The segments that couldn't be read, with their errors.
    failed: OrdMap<u32, io::Error>,
}

/// The mirror id of a directory whose format file is missing or corrupt.
const UNNUMBERED: u32 = 0;

#[derive(Clone, Debug)]
struct Probe {
    newest: (u32, u64),
    mirrors: Vec<u32>,
    identity: Option<Identity>,
}

/// The directories, classified.
#[derive(Debug)]
pub struct RecoveryScan<D> {
    /// The active mirrors of the newest log.
    pub members: Vec<Candidate<D>>,
    /// The empty or stale directories.
    pub others: Vec<Candidate<D>>,
    /// The names of the directories that can't be used at all.
    pub unusable: Vec<String>,
    /// The log lists active mirrors that aren't present or readable.
    pub missing: bool,
    /// Messages for the operator.
    pub warnings: Vec<Warning>,
    /// The highest mirror id ever used here.
    pub mirror_max: u32,
}

fn io_error<D: Disk>(disk: &D, doing: &'static str, error: io::Error) -> OpenError {
    OpenError::Io { disk: disk.name(), doing, error }
}

/// Locks and inspects a directory.
fn inspect<D: Disk>(mut disk: D) -> Result<Candidate<D>, (D, OpenError)> {
    match disk.lock() {
        Ok(()) => {}
        Err(LockError::Held) => {
            let name = disk.name();
            return Err((disk, OpenError::Locked { disk: name }));
        }
        Err(LockError::Io(error)) => {
            let error = io_error(&disk, "locking the directory", error);
            return Err((disk, error));
        }
    }
    let (found, names) = match format::read(&disk).and_then(|found| Ok((found, disk.list()?))) {
        Ok(both) => both,
        Err(error) => {
            let error = io_error(&disk, "reading the directory", error);
            return Err((disk, error));
        }
    };
    let foreign = names.iter().find(|name| !format::may_be_in_empty(name));
    let format = match (found, foreign) {
        (FormatFile::Absent, Some(file)) => {
            let error = OpenError::Foreign { disk: disk.name(), file: file.clone() };
            return Err((disk, error));
        }
        (FormatFile::Newer(found), _) => {
            let error = OpenError::Version { disk: disk.name(), found, known: crate::record::VERSION };
            return Err((disk, error));
        }
        (FormatFile::Absent, None) => Format { mirror: UNNUMBERED, in_use: false },
        // The log decides. With an unused id, the directory is rebuilt from another mirror if one is good.
        (FormatFile::Corrupt, _) => Format { mirror: UNNUMBERED, in_use: true },
        (FormatFile::Valid(format), _) => format,
    };
    let segments = names.iter().filter_map(|name| segment_of_name(name)).collect();
    let mut candidate = Candidate {
        disk,
        mirror: format.mirror,
        segments,
        files: names,
        in_use: format.in_use,
        probe: None,
        faulty: false,
        failed: OrdMap::new(),
    };
    candidate.probe = candidate.probe();
    Ok(candidate)
}

impl<D: Disk> Candidate<D> {
    /// Opens one segment. The image must be passed to `close_image` afterwards.
    fn open_image(&self, segment: u32) -> Image<D::File> {
        match self.segments.contains(&segment) {
            true => Image::new(self.disk.open(&segment_name(segment))),
            false => Image::missing(),
        }
    }

    /// Records the error that has ended the reading of a segment, if there was one.
    fn close_image(&mut self, segment: u32, image: Image<D::File>) {
        if let Some(error) = image.into_error() {
            self.faulty = true;
            self.failed.insert(segment, error);
        }
    }

    /// The salt in a segment's first header, if that is intact.
    fn salt(&self, segment: u32) -> Option<u32> {
        let mut bytes = [0; HEADER_BYTES];
        self.disk.open(&segment_name(segment)).and_then(|file| file.read_at(0, &mut bytes)).ok()?;
        Header::get(&bytes).filter(|header| header.segment == segment).map(|header| header.salt)
    }

    /// Whether this directory has the segment and no read of the segment has failed.
    fn can_read(&self, segment: u32) -> bool {
        self.segments.contains(&segment) && !self.failed.contains_key(&segment)
    }

    fn fail_repair(&mut self, segment: u32, error: &io::Error) -> Warning {
        self.faulty = true;
        Warning(format!("{}: segment {segment} can't be repaired ({error})", self.disk.name()))
    }

    fn take_read_error(&mut self, segment: u32) -> Option<OpenError> {
        let error = self.failed.remove(&segment)?;
        Some(io_error(&self.disk, "reading a segment of the log", error))
    }

    fn probe(&mut self) -> Option<Probe> {
        if !self.in_use {
            return None;
        }
        self.probe_segment(*self.segments.last()?)
    }

    /// The names of this directory and of its last segment, for a message.
    fn describe_newest(&self) -> String {
        format!("{} in {}", segment_name(self.segments.last().copied().unwrap_or(0)), self.disk.name())
    }

    /// The end of this directory's log, if `newest` were its last segment.
    fn probe_segment(&mut self, newest: u32) -> Option<Probe> {
        let images = [self.open_image(newest)];
        let probe = scan::find_head(&images, newest).map(|head| {
            let scanner = Scanner::new(&images, newest, &head, None);
            let mut probe =
                Probe { newest: (newest, head.batch), mirrors: head.start.mirrors, identity: None };
            for item in scanner {
                probe.newest.1 = probe.newest.1.max(item.header.batch);
                match item.body {
                    Some(Body::Mirrors(mirrors)) => probe.mirrors = mirrors,
                    Some(Body::Identity(identity)) => probe.identity = Some(identity),
                    _ => {}
                }
            }
            probe
        });
        images.into_iter().for_each(|image| self.close_image(newest, image));
        probe.filter(|_| !self.failed.contains_key(&newest))
    }
}

/// Calls `read` with the members' copies of a segment.
fn with_images<D: Disk, R>(
    members: &mut [Candidate<D>],
    segment: u32,
    read: impl FnOnce(&mut [Candidate<D>], &[Image<D::File>]) -> R,
) -> R {
    let images = Vec::from_iter(members.iter().map(|member| member.open_image(segment)));
    let result = read(members, &images);
    members.iter_mut().zip(images).for_each(|(member, image)| member.close_image(segment, image));
    result
}

fn describe_identity(identity: &Identity) -> String {
    format!("node {} of cluster {:032x}", identity.node, identity.cluster)
}

fn check_identities<D: Disk>(candidates: &[Candidate<D>]) -> Result<(), OpenError> {
    let mut known: Option<(&Candidate<D>, &Identity)> = None;
    for candidate in candidates {
        let Some(identity) = candidate.probe.as_ref().and_then(|probe| probe.identity.as_ref()) else {
            continue;
        };
        match known {
            None => known = Some((candidate, identity)),
            Some((other, theirs)) if (theirs.cluster, theirs.node) != (identity.cluster, identity.node) => {
                return Err(OpenError::Identities {
                    one: (other.describe_newest(), describe_identity(theirs)),
                    other: (candidate.describe_newest(), describe_identity(identity)),
                });
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Locks and classifies the directories.
pub fn scan_directories<D: Disk>(disks: Vec<D>) -> Result<RecoveryScan<D>, OpenError> {
    let alone = disks.len() == 1;
    let (mut candidates, mut unusable, mut warnings, mut last_error) =
        (Vec::new(), Vec::new(), Vec::new(), None);
    for disk in disks {
        match inspect(disk) {
            Ok(candidate) => candidates.push(candidate),
            Err((disk, error @ OpenError::Io { .. })) if !alone => {
                warnings.push(Warning(format!("{error}; this mirror isn't used")));
                unusable.push(disk.name());
                last_error = Some(error);
            }
            Err((_, error)) => return Err(error),
        }
    }
    if candidates.is_empty() {
        return Err(last_error.unwrap_or(OpenError::NoDisk));
    }
    check_identities(&candidates)?;
    let mirror_max = highest_number(&candidates);
    let best = candidates.iter().filter_map(|one| Some((one.probe.clone()?, one.mirror, one.disk.name())));
    // A copy that the log doesn't list yet has the same log as its source, so prefer the source.
    let rank = |probe: &Probe, id: u32| (probe.mirrors.contains(&id), probe.newest);
    let Some((best, best_id, best_name)) = best.max_by_key(|(probe, id, _)| rank(probe, *id)) else {
        return without_log(candidates, unusable, warnings, mirror_max);
    };
    let (mut members, mut others) = (Vec::new(), Vec::new());
    let mut seen = OrdSet::new();
    for candidate in candidates {
        let takes_part = candidate.in_use && best.mirrors.contains(&candidate.mirror);
        let is_best = candidate.probe.is_some() && candidate.disk.name() == best_name;
        let knows_best = candidate.probe.as_ref().is_none_or(|probe| probe.mirrors.contains(&best_id));
        if !is_best && !knows_best && candidate.in_use {
            return Err(OpenError::Diverged { one: best_name, other: candidate.disk.name() });
        }
        if is_best || (takes_part && seen.insert(candidate.mirror)) {
            seen.insert(candidate.mirror);
            members.push(candidate);
        } else {
            others.push(candidate);
        }
    }
    find_foreign_segment(&mut members, best.identity.as_ref()).map_or(Ok(()), Err)?;
    // A directory whose creation was interrupted has never taken a write.
    seen.extend(others.iter().filter(|other| !other.in_use).map(|other| other.mirror));
    let absent: Vec<u32> = best.mirrors.iter().copied().filter(|id| !seen.contains(id)).collect();
    let is_up_to_date = |other: &Candidate<D>| {
        other.mirror == UNNUMBERED && other.probe.as_ref().is_some_and(|probe| probe.newest == best.newest)
    };
    let missing = match (&absent[..], &mut members[..]) {
        // The only mirror's format file is corrupt, but the log implies its id.
        ([id], [only]) if only.mirror == UNNUMBERED => {
            only.mirror = *id;
            false
        }
        // A mirror whose format file is corrupt is present, if its log ends where the others' does.
        (absent, _) => absent.len() > others.iter().filter(|other| is_up_to_date(other)).count(),
    };
    // A mirror whose newest segment can't be read may have taken writes that the others lack.
    let missing = missing || members.iter().any(|member| member.faulty);
    Ok(RecoveryScan { members, others, unusable, missing, warnings, mirror_max })
}

fn highest_number<D>(candidates: &[Candidate<D>]) -> u32 {
    let mut highest = 0;
    for candidate in candidates {
        highest = highest.max(candidate.mirror);
        for id in candidate.probe.iter().flat_map(|probe| &probe.mirrors) {
            highest = highest.max(*id);
        }
    }
    highest
}

/// Finds a segment whose copies on the mirrors belong to different logs. A replay would mix their records.
fn find_foreign_segment<D: Disk>(
    members: &mut [Candidate<D>],
    owner: Option<&Identity>,
) -> Option<OpenError> {
    let numbers: OrdSet<u32> = members.iter().flat_map(|member| member.segments.iter().copied()).collect();
    let has_two_salts = |number| OrdSet::from_iter(members.iter().filter_map(|it| it.salt(number))).len() > 1;
    let number = numbers.into_iter().find(|number| members.len() > 1 && has_two_salts(*number))?;
    let foreign = members.iter_mut().find_map(|member| {
        let (theirs, ours) =
            (describe_identity(&member.probe_segment(number)?.identity?), describe_identity(owner?));
        (theirs != ours)
            .then(|| format!("in {} belongs to {theirs}, not to {ours}; move it away", member.disk.name()))
    });
    let why = foreign.unwrap_or_else(|| {
        let disks = Vec::from_iter(members.iter().map(|member| member.disk.name())).join(" and ");
        format!(
            "is of different logs in {disks}; run 'sihai check' on each directory by itself, and move the file out of the \
             damaged one"
        )
    });
    Some(OpenError::Mismatch { file: segment_name(number), why })
}

/// Finds a newest segment that may not belong to this log. A repair would spread its damage to all mirrors.
pub fn find_stray_segment<D: Disk>(members: &mut [Candidate<D>]) -> Option<OpenError> {
    let newest = *members.iter().filter_map(|member| member.segments.last()).max()?;
    let lacking = members.iter().find(|member| !member.segments.contains(&newest))?.disk.name();
    let has_head = read_head(members, newest).is_some();
    let holder = members.iter().find(|member| !has_head && member.can_read(newest))?.disk.name();
    let why = format!(
        "is unreadable in {holder}, and absent from {lacking}; if it was put there by mistake, move it away; otherwise \
         start with {holder} emptied"
    );
    Some(OpenError::Mismatch { file: segment_name(newest), why })
}

/// The I/O error for a segment that no mirror could read, if any. The error may be transient, so the segment
/// counts as neither lost nor corrupt.
pub fn read_failure<D: Disk>(members: &mut [Candidate<D>]) -> Option<OpenError> {
    let failed: Vec<u32> = members.iter().flat_map(|member| member.failed.keys().copied()).collect();
    let only = failed.into_iter().find(|&segment| !members.iter().any(|member| member.can_read(segment)))?;
    members.iter_mut().find_map(|member| member.take_read_error(only))
}

/// Handles the case that no directory has a readable log: all are new, or the log is lost.
fn without_log<D: Disk>(
    mut candidates: Vec<Candidate<D>>,
    unusable: Vec<String>,
    warnings: Vec<Warning>,
    mirror_max: u32,
) -> Result<RecoveryScan<D>, OpenError> {
    if let Some(error) = read_failure(&mut candidates) {
        return Err(error);
    }
    if let Some(used) = candidates.iter().find(|candidate| candidate.in_use) {
        let why = if used.segments.is_empty() {
            "the directory had a log, but none of its segments is left"
        } else {
            "both copies of its last segment's first record are corrupt"
        };
        let disks: Vec<String> = candidates.iter().map(|candidate| candidate.disk.name()).collect();
        return Err(OpenError::Unreadable { disks: disks.join(", "), why: why.into() });
    }
    Ok(RecoveryScan {
        members: Vec::new(),
        others: candidates,
        unusable,
        missing: false,
        warnings,
        mirror_max,
    })
}

/// A record or an end mark that one mirror must have rewritten.
#[derive(Debug)]
struct Repair {
    member: usize,
    header: Header,
    range: Range<usize>,
}

/// The correct bytes of a record, from any mirror that has its payload intact.
fn record_bytes<F: DiskFile>(images: &[Image<F>], header: &Header, range: &Range<usize>) -> Option<Vec<u8>> {
    let mut bytes = vec![0; HEADER_BYTES];
    header.put(&mut bytes);
    if header.kind != Kind::End {
        bytes.extend_from_slice(&scan::payload(images, range.start, header)?);
    }
    bytes.resize(range.len(), 0);
    Some(bytes)
}

fn repairs<F: DiskFile>(images: &[Image<F>], mut scanner: Scanner<'_, F>) -> Vec<Repair> {
    let mut found = Vec::new();
    let mut check = |header: Header, range: Range<usize>| {
        let Some(right) = record_bytes(images, &header, &range) else { return };
        for (member, image) in images.iter().enumerate() {
            if image.with(range.clone(), |bytes| bytes == right) != Some(true) {
                found.push(Repair { member, header, range: range.clone() });
            }
        }
    };
    for item in scanner.by_ref().filter(|item| item.body.is_some()) {
        check(item.header, item.offset as usize..item.end as usize);
    }
    let end = scanner.scan.end as usize;
    scanner.scan.mark.into_iter().for_each(|mark| check(mark, end..end + HEADER_BYTES));
    found
}

/// Replays the members' log, taking each record from any mirror that has it intact. With `repair`, rewrites
/// the records that a mirror lacks.
pub fn replay<D: Disk>(members: &mut [Candidate<D>], repair: bool, warnings: &mut Vec<Warning>) -> Replay {
    replay_into(Replay::default(), members, repair, warnings)
}

/// Replays the members' log as [`replay`] does, starting from the given `Replay` state.
pub fn replay_into<D: Disk>(
    mut replay: Replay,
    members: &mut [Candidate<D>],
    repair: bool,
    warnings: &mut Vec<Warning>,
) -> Replay {
    let numbers: OrdSet<u32> = members.iter().flat_map(|member| member.segments.iter().copied()).collect();
    let mut heads = OrdMap::new();
    for number in &numbers {
        let head = read_head(members, *number);
        heads.insert(*number, head);
    }
    let last = numbers.last().copied();
    for (done, number) in numbers.into_iter().enumerate() {
        replay.progress.into_iter().for_each(|report| report(done, heads.len()));
        let is_last = Some(number) == last;
        let next = heads.range(number + 1..).find_map(|(_, head)| head.as_ref());
        let seal = next.and_then(|head| head.seal()).filter(|seal| seal.segment == number);
        with_images(members, number, |members, images| {
            let (head, limit) = (heads[&number].as_ref(), seal.map(|seal| seal.offset));
            let scanner = |head| Scanner::new(images, number, head, limit);
            if let Some(head) = head.filter(|_| members.len() > 1) {
                repair_segment(members, number, images, &repairs(images, scanner(head)), repair, warnings);
            }
            replay.segment(Segment {
                number,
                content: head.map(|head| (head, scanner(head))),
                seal,
                is_last,
            });
        });
    }
    replay.finish();
    replay
}

/// Reads a segment's first record.
fn read_head<D: Disk>(members: &mut [Candidate<D>], number: u32) -> Option<scan::SegmentHead> {
    // The first mirror whose first record is intact decides. A read error doesn't yet mark a mirror as
    // faulty.
    let alone = |member: &Candidate<D>| scan::find_head(&[member.open_image(number).first_page()], number);
    let found = members.iter().find_map(alone);
    found.or_else(|| with_images(members, number, |_, images| scan::find_head(images, number)))
}

fn repair_segment<D: Disk>(
    members: &mut [Candidate<D>],
    number: u32,
    images: &[Image<D::File>],
    found: &[Repair],
    repair: bool,
    warnings: &mut Vec<Warning>,
) {
    for (nth, member) in members.iter_mut().enumerate() {
        let mine: Vec<&Repair> = found.iter().filter(|one| one.member == nth).collect();
        if mine.is_empty() {
            continue;
        }
        let name = member.disk.name();
        let records = mine.len();
        if !repair {
            warnings.push(Warning(format!(
                "{name}: {records} records of segment {number} are missing or corrupt; another mirror has them"
            )));
            continue;
        }
        match write_repairs(member, number, &mine, images) {
            Ok(()) => warnings.push(Warning(format!(
                "{name}: {records} records of segment {number} were missing or corrupt; they were repaired from another \
                 mirror"
            ))),
            Err(error) => warnings.push(member.fail_repair(number, &error)),
        }
    }
}

fn write_repairs<D: Disk>(
    member: &mut Candidate<D>,
    number: u32,
    repairs: &[&Repair],
    images: &[Image<D::File>],
) -> io::Result<()> {
    let name = segment_name(number);
    let is_new = !member.segments.contains(&number);
    let file = if is_new {
        let file = recreate(&member.disk, SPARE)?;
        file.allocate(images.iter().map(Image::len).max().unwrap_or(0) as u64)?;
        file
    } else {
        member.disk.open(&name)?
    };
    for Repair { header, range, .. } in repairs {
        let bytes = record_bytes(images, header, range);
        let bytes = bytes.ok_or_else(|| io::Error::other("no mirror's copy can be read any more"))?;
        file.write_at(range.start as u64, &bytes)?;
    }
    file.sync_data()?;
    if is_new {
        // Rename last, because an incomplete segment would be mistaken for a corrupt one.
        member.disk.rename(SPARE, &name)?;
        member.segments.insert(number);
        member.disk.sync_directory()?;
    }
    Ok(())
}
