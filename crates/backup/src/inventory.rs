//! The backups at a location, as the names of its objects tell them: the moments that can be restored, and
//! the objects that retention may delete. Objects with other names are ignored, and never deleted.

use crate::format::{CONTINUOUS, MANIFEST, ONCE};
use base::UnixMillis;
use std::collections::BTreeMap;

#[cfg(test)]
mod tests;

/// A backup without a manifest counts as interrupted once nothing has been added for this long.
const ABANDONED_AFTER_MS: u64 = 3_600_000;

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
    /// Whether it has a manifest.
    pub is_complete: bool,
    /// Its objects, the manifest first.
    pub objects: Vec<Listed>,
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
    pub fn new(listing: impl IntoIterator<Item = Listed>) -> Self {
        let mut all: BTreeMap<(u64, String), Series> = BTreeMap::new();
        for object in listing {
            let name = object.name.clone();
            let [folder, within, file] = name.split('/').collect::<Vec<_>>()[..] else { continue };
            let [kind @ (CONTINUOUS | ONCE), time, _] = folder.split('-').collect::<Vec<_>>()[..] else {
                continue;
            };
            let Ok(time) = time.parse() else { continue };
            let new =
                || Series { name: folder.into(), is_continuous: kind == CONTINUOUS, ..Series::default() };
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

    /// The objects that no restore to `cutoff` or later needs, in an order in which their deletion may be
    /// interrupted. The newest backup always stays. Single backups count only `with_single`.
    pub fn expired(&self, cutoff: UnixMillis, now: UnixMillis, with_single: bool) -> Vec<&Listed> {
        let all = || self.series.iter().filter(|series| series.is_continuous || with_single);
        let newest = all().filter_map(Series::newest).max_by_key(|point| point.time);
        let is_recent = |object: &Listed| object.stored_at.until(now) < ABANDONED_AFTER_MS;
        let mut expired = Vec::new();
        for series in all() {
            let reaches_cutoff = series.newest().is_some_and(|point| point.time >= cutoff);
            let bases = [newest, series.point(cutoff).filter(|_| reaches_cutoff)];
            let is_kept = |full: &&StoredFull| match full.is_complete {
                true => full.time >= cutoff || bases.iter().flatten().any(|base| base.full.name == full.name),
                false => full.objects.iter().any(is_recent),
            };
            let (kept, dropped): (Vec<_>, Vec<_>) = series.fulls.iter().partition(is_kept);
            expired.extend(dropped.iter().flat_map(|full| &full.objects));
            let first = kept.iter().map(|full| full.first_segment).min();
            // Without a full backup, the first may have just begun.
            let is_expired = |segment: &&StoredSegment| {
                first.map_or(!is_recent(&segment.object), |first| segment.number < first)
            };
            expired.extend(series.segments.iter().filter(is_expired).map(|segment| &segment.object));
        }
        expired
    }
}

impl Series {
    /// Its last moment at or before `time`.
    pub fn point(&self, time: UnixMillis) -> Option<Point<'_>> {
        let full = self.fulls.iter().rfind(|full| full.is_complete && full.time <= time)?;
        let log = self.log_of(full);
        let is_wanted = |segment: &StoredSegment| segment.mark.is_some_and(|at| full.time < at && at <= time);
        let segments = &log[..log.iter().rposition(is_wanted).map_or(0, |last| last + 1)];
        let time = segments.last().and_then(|last| last.mark).unwrap_or(full.time);
        Some(Point { time, series: self, full, segments })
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
        full.is_complete |= file == MANIFEST;
        full.objects.insert(if file == MANIFEST { 0 } else { full.objects.len() }, object);
        Some(())
    }
}
