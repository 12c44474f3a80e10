//! The backups at a location, and the moments that can be restored. Objects with other names are ignored, and
//! never deleted.
//!
//! The names tell most: a moment needs a full backup with a manifest, and every segment from there on.
//! `inspection` checks the full backups against their manifests, and `retention` chooses what to delete.

use crate::format::{MANIFEST, parse_series};
use base::UnixMillis;
use std::collections::{BTreeMap, BTreeSet};

mod inspection;
mod retention;
#[cfg(test)]
mod tests;

pub use inspection::{Browse, Content, Probe, audit};
pub use retention::Scope;

/// An object in a listing.
#[derive(Clone, Debug)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its stored size.
    pub bytes: u64,
    /// When it was stored.
    pub stored_at: UnixMillis,
}

/// All backups at a location.
#[derive(Debug, Default)]
pub struct Inventory {
    /// Oldest first.
    pub series: Vec<Series>,
}

/// A single full backup, or a log without gaps and the full backups along it.
#[derive(Debug, Default)]
pub struct Series {
    /// Its folder.
    pub name: String,
    /// Whether it belongs to a continuous backup.
    pub is_continuous: bool,
    /// The cluster that it is of. Of release 0.2.0's, only a readable manifest tells that.
    pub cluster: Option<u128>,
    /// Oldest first.
    pub fulls: Vec<StoredFull>,
    /// By number. Two leaders may have stored one with the same number.
    pub segments: Vec<StoredSegment>,
}

/// A full backup, complete or not.
#[derive(Debug, Default)]
pub struct StoredFull {
    /// Its folder.
    pub name: String,
    /// Its moment.
    pub time: UnixMillis,
    /// The segment in which its log continues.
    pub first_segment: u64,
    /// Whether it is whole.
    pub condition: Condition,
    /// Whether it is encrypted, if it has a manifest that tells.
    pub is_encrypted: Option<bool>,
    /// The databases that it lacks, as far as its manifest can be read.
    pub omitted: Vec<String>,
    /// Its objects, the manifest first.
    pub objects: Vec<Listed>,
}

/// The state of a full backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// It has no manifest: it is being written, or was interrupted.
    #[default]
    Incomplete,
    /// It has a manifest, but its blocks can't be checked without another key.
    Unchecked,
    /// All its blocks are there.
    Sound,
    /// It can't be restored, for this reason.
    Faulty(String),
}

/// A segment.
#[derive(Debug)]
pub struct StoredSegment {
    /// The object.
    pub object: Listed,
    /// Its number.
    pub number: u64,
    /// The time of its mark.
    pub mark: Option<UnixMillis>,
}

/// A moment that can be restored.
#[derive(Clone, Copy, Debug)]
pub struct Point<'a> {
    /// Its time.
    pub time: UnixMillis,
    /// The series that has it.
    pub series: &'a Series,
    /// The full backup to begin with.
    pub full: &'a StoredFull,
    /// The segments that lead on from there. The last has the mark.
    pub segments: &'a [StoredSegment],
}

impl Inventory {
    /// Sorts a listing.
    fn new(listing: impl IntoIterator<Item = Listed>) -> Self {
        let mut all: BTreeMap<(u64, String), Series> = BTreeMap::new();
        for object in listing {
            let name = object.name.clone();
            let [folder, within, file] = name.split('/').collect::<Vec<_>>()[..] else { continue };
            let Some((is_continuous, time, cluster)) = parse_series(folder) else { continue };
            let new = || Series { name: folder.into(), is_continuous, cluster, ..Series::default() };
            all.entry((time, folder.into())).or_insert_with(new).add(within, file, object);
        }
        let mut series: Vec<Series> = all.into_values().collect();
        series.retain(|series| !(series.fulls.is_empty() && series.segments.is_empty()));
        for series in &mut series {
            series.fulls.sort_by_key(|full| full.time);
            series.segments.sort_by_key(|segment| (segment.number, segment.mark));
        }
        Self { series }
    }

    /// The last moment at or before `time`.
    pub fn point(&self, time: UnixMillis) -> Option<Point<'_>> {
        self.series.iter().filter_map(|series| series.point(time)).max_by_key(|point| point.time)
    }

    /// Why the moment that was last stored at or before `time` can't be restored, if it can't.
    pub fn fault_at(&self, time: UnixMillis) -> Option<String> {
        let stored = self.series.iter().filter_map(|series| Some((series.last_stored(time)?, series)));
        let (at, series) = stored.max_by_key(|(at, _)| *at)?;
        if self.point(time).is_some_and(|point| point.time >= at) {
            return None;
        }
        let full = series.fulls.iter().rfind(|full| full.is_complete() && full.time <= at)?;
        match &full.condition {
            Condition::Faulty(fault) => Some(fault.clone()),
            _ => series.gap_after(full).map(|number| series.missing_segment(number)),
        }
    }

    /// The clusters that have complete backups; `None` stands for the unknown ones.
    pub fn clusters(&self) -> BTreeSet<Option<u128>> {
        let complete = self.series.iter().filter(|series| series.fulls.iter().any(StoredFull::is_complete));
        complete.map(|series| series.cluster).collect()
    }
}

impl StoredFull {
    /// Whether it has a manifest.
    pub fn is_complete(&self) -> bool {
        self.condition != Condition::Incomplete
    }

    /// Whether it is complete, and no fault is known.
    pub fn is_usable(&self) -> bool {
        matches!(self.condition, Condition::Sound | Condition::Unchecked)
    }
}

impl Series {
    /// Its last moment at or before `time` that has all its objects.
    pub fn point(&self, time: UnixMillis) -> Option<Point<'_>> {
        let full = self.fulls.iter().rfind(|full| full.is_usable() && full.time <= time)?;
        let (log, gap) = (self.log_of(full), self.gap_after(full));
        let is_wanted = |segment: &StoredSegment| {
            segment.mark.is_some_and(|at| full.time < at && at <= time)
                && gap.is_none_or(|gap| segment.number < gap)
        };
        let segments = &log[..log.iter().rposition(is_wanted).map_or(0, |last| last + 1)];
        let time = segments.last().and_then(|last| last.mark).unwrap_or(full.time);
        Some(Point { time, series: self, full, segments })
    }

    /// The number of the first segment after a full backup that is missing, although a later one is there.
    pub fn gap_after(&self, full: &StoredFull) -> Option<u64> {
        let mut next = full.first_segment;
        for segment in self.log_of(full).iter().filter(|segment| segment.object.bytes > 0) {
            if segment.number > next {
                return Some(next);
            }
            next = segment.number.saturating_add(1);
        }
        None
    }

    /// Says that a segment is missing. Only the beginning of its name is known.
    pub fn missing_segment(&self, number: u64) -> String {
        format!("{}/log/{number:010}-* is missing", self.name)
    }

    /// The time of the last moment at or before `time` that was stored, whatever has become of it.
    fn last_stored(&self, time: UnixMillis) -> Option<UnixMillis> {
        let full = self.fulls.iter().rfind(|full| full.is_complete() && full.time <= time)?;
        let marks = self.log_of(full).iter().filter_map(|segment| segment.mark);
        marks.filter(|at| *at <= time).chain([full.time]).max()
    }

    /// Its last moment.
    pub fn newest(&self) -> Option<Point<'_>> {
        self.point(UnixMillis(u64::MAX))
    }

    /// All segments that follow one of its full backups.
    pub fn log_of(&self, full: &StoredFull) -> &[StoredSegment] {
        &self.segments[self.segments.partition_point(|segment| segment.number < full.first_segment)..]
    }

    fn add(&mut self, within: &str, file: &str, object: Listed) -> Option<()> {
        let numbers =
            |text: &str| text.split('-').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>();
        if within == "log" {
            let [number, mark, _] = numbers(file)?[..] else { return None };
            self.segments.push(StoredSegment {
                object,
                number,
                mark: (mark > 0).then_some(UnixMillis(mark)),
            });
            return Some(());
        }
        let [time, first_segment] = numbers(within.strip_prefix("full-")?)?[..] else { return None };
        let name = format!("{}/{within}", self.name);
        let at = self.fulls.iter().rposition(|full| full.name == name).unwrap_or_else(|| {
            self.fulls.push(StoredFull {
                name,
                time: UnixMillis(time),
                first_segment,
                ..StoredFull::default()
            });
            self.fulls.len() - 1
        });
        let full = &mut self.fulls[at];
        if file == MANIFEST {
            full.condition = Condition::Unchecked;
        }
        full.objects.insert(if file == MANIFEST { 0 } else { full.objects.len() }, object);
        Some(())
    }
}
