//! The backups at a location, and the moments that can be restored. Objects with other names are ignored, and
//! never deleted.
//!
//! The objects' names suffice for most questions: a moment needs a full backup with a manifest, and every
//! segment from there on. `inspection` checks the full backups against their manifests, and `retention`
//! chooses the objects to delete.

use crate::format::{MANIFEST, parse_series};
use base::{OrdMap, OrdSet, UnixMillis};

mod inspection;
mod retention;
#[cfg(test)]
mod tests;

pub use inspection::{Browse, Content, Probe, audit};
pub use retention::Scope;

/// An object in a listing.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The object's name.
    pub name: String,
    /// The object's size in the store.
    pub bytes: u64,
    /// When the object was stored.
    pub stored_at: UnixMillis,
}

/// All backups at a location.
#[derive(Debug, Default)]
pub struct Inventory {
    /// All series, oldest first.
    pub series: Vec<Series>,
}

/// A single full backup, or a log without gaps and the full backups along it.
#[derive(Debug, Default)]
pub struct Series {
    /// The series' folder.
    pub name: String,
    /// Whether the series belongs to a continuous backup.
    pub is_continuous: bool,
    /// The id of the cluster that was backed up. For a series of release 0.2.0, only a readable manifest has
    /// the id.
    pub cluster: Option<u128>,
    /// The full backups, oldest first.
    pub fulls: Vec<StoredFull>,
    /// The segments, sorted by number. Two leaders may have stored segments with the same number.
    pub segments: Vec<StoredSegment>,
}

/// A full backup, complete or not.
#[derive(Debug, Default)]
pub struct StoredFull {
    /// The backup's folder.
    pub name: String,
    /// The time of the backup's mark.
    pub time: UnixMillis,
    /// The number of the segment in which the log continues after this backup.
    pub first_segment: u64,
    /// Whether the backup has all its objects.
    pub condition: Condition,
    /// Whether the backup is encrypted; `None` if its manifest is missing or faulty.
    pub is_encrypted: Option<bool>,
    /// The databases that the backup lacks; empty if its manifest can't be read.
    pub omitted: Vec<String>,
    /// The backup's objects, the manifest first.
    pub objects: Vec<Listed>,
}

/// The state of a full backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// The backup has no manifest: it is being written, or was interrupted.
    #[default]
    Incomplete,
    /// The backup has a manifest, but its blocks can't be checked without another key.
    Unchecked,
    /// All blocks of the backup exist.
    Sound,
    /// The backup can't be restored, for the given reason.
    Faulty(String),
}

/// A segment of the log, as a listing shows it.
#[derive(Debug)]
pub struct StoredSegment {
    /// The object.
    pub object: Listed,
    /// The segment's number within its series.
    pub number: u64,
    /// The time of the segment's mark, if it has a mark.
    pub mark: Option<UnixMillis>,
}

/// A moment that can be restored.
#[derive(Clone, Copy, Debug)]
pub struct Point<'a> {
    /// The time of the moment.
    pub time: UnixMillis,
    /// The series that contains the moment.
    pub series: &'a Series,
    /// The full backup to begin with.
    pub full: &'a StoredFull,
    /// The segments that follow the full backup. The last segment has the moment's mark.
    pub segments: &'a [StoredSegment],
}

impl Inventory {
    /// Groups the objects of a listing into series, full backups and segments.
    fn new(listing: impl IntoIterator<Item = Listed>) -> Self {
        let mut all: OrdMap<(u64, String), Series> = OrdMap::new();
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

    /// The clusters that have complete backups. `None` stands for backups whose cluster is unknown.
    pub fn clusters(&self) -> OrdSet<Option<u128>> {
        let complete = self.series.iter().filter(|series| series.fulls.iter().any(StoredFull::is_complete));
        complete.map(|series| series.cluster).collect()
    }
}

impl StoredFull {
    /// Whether the backup has a manifest.
    pub fn is_complete(&self) -> bool {
        self.condition != Condition::Incomplete
    }

    /// Whether the backup has a manifest, and no known fault.
    pub fn is_usable(&self) -> bool {
        matches!(self.condition, Condition::Sound | Condition::Unchecked)
    }
}

impl Series {
    /// The series' last moment at or before `time` that has all its objects.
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

    /// The number of the first segment after `full` that is missing although a later segment exists.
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

    /// The message that segment `number` is missing. Only the beginning of the segment's name is known.
    pub fn missing_segment(&self, number: u64) -> String {
        format!("{}/log/{number:010}-* is missing", self.name)
    }

    /// The time of the last moment at or before `time` that was stored, even if it can't be restored any
    /// more.
    fn last_stored(&self, time: UnixMillis) -> Option<UnixMillis> {
        let full = self.fulls.iter().rfind(|full| full.is_complete() && full.time <= time)?;
        let marks = self.log_of(full).iter().filter_map(|segment| segment.mark);
        marks.filter(|at| *at <= time).chain([full.time]).max()
    }

    /// The series' last moment that can be restored.
    pub fn newest(&self) -> Option<Point<'_>> {
        self.point(UnixMillis(u64::MAX))
    }

    /// All segments that follow `full`, which is a full backup of this series.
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
