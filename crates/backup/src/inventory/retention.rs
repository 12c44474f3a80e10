//! Chooses the objects that retention deletes.
//!
//! Invariant: a complete full backup is deleted only if its cluster has a later full backup that is sound.
//! The newest sound backup that lacks no database is always kept.

use super::{Condition, Inventory, Listed, Series, StoredFull, StoredSegment};
use base::UnixMillis;

/// A full backup counts as interrupted, and a continuous backup as stopped, after this long without a new
/// object.
const ABANDONED_AFTER_MS: u64 = 3_600_000;

/// The clocks of a cluster and of the program that reads its backups may differ by this much.
const AHEAD_MS_MAX: u64 = 600_000;

/// The backups that retention applies to.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// All backups at the location.
    All,
    /// The continuous backups of the given cluster.
    Continuous(u128),
}

impl Scope {
    fn contains(self, series: &Series) -> bool {
        match self {
            Self::All => true,
            Self::Continuous(cluster) => series.is_continuous && series.cluster == Some(cluster),
        }
    }
}

impl Inventory {
    /// The objects that no restore to `cutoff` or later needs.
    pub fn expired(&self, scope: Scope, cutoff: UnixMillis, now: UnixMillis) -> Vec<&Listed> {
        let is_recent = |object: &Listed| object.stored_at.until(now) < ABANDONED_AFTER_MS;
        let mut expired = Vec::new();
        for series in self.series.iter().filter(|series| scope.contains(series)) {
            let reaches_cutoff = series.newest().is_some_and(|point| point.time >= cutoff);
            let base = series.point(cutoff).filter(|_| reaches_cutoff).map(|point| point.full.time);
            // A single backup doesn't replace the base of a continuous backup that may be running.
            let is_running = series.segments.last().is_some_and(|last| is_recent(&last.object));
            let peers = self.series.iter().filter(|other| {
                scope.contains(other)
                    && !other.is_ahead_of(now)
                    && (other.is_continuous || !is_running)
                    && (other.name == series.name
                        || other.cluster.is_some() && other.cluster == series.cluster)
            });
            let newest = peers.clone().filter_map(Series::newest_sound).max();
            let is_whole = |full: &&StoredFull| full.condition == Condition::Sound && full.omitted.is_empty();
            let newest_whole = peers.flat_map(|other| &other.fulls).filter(is_whole).map(|it| it.time).max();
            let is_kept = |full: &&StoredFull| match full.is_complete() {
                true => {
                    full.time >= cutoff
                        || [base, newest_whole].contains(&Some(full.time))
                        || newest.is_none_or(|(_, at)| at <= full.time)
                }
                false => full.objects.iter().any(is_recent),
            };
            let (kept, dropped): (Vec<_>, Vec<_>) = series.fulls.iter().partition(is_kept);
            expired.extend(dropped.iter().flat_map(|full| &full.objects));
            let first = kept.iter().map(|full| full.first_segment).min();
            // Keep one segment more: the shipper looks for its last segment, which may precede the newest
            // full backup. If a series has no full backup, its first full backup may have just begun.
            let is_expired = |segment: &&StoredSegment| {
                first.map_or(!is_recent(&segment.object), |first| segment.number < first.saturating_sub(1))
            };
            expired.extend(series.segments.iter().filter(is_expired).map(|segment| &segment.object));
        }
        expired
    }

    /// The newest moment among the series that are dated in the future, and the newest moment among the other
    /// series, if both kinds exist.
    pub fn ambiguous_newest(&self, now: UnixMillis) -> Option<[UnixMillis; 2]> {
        let newest = |is_ahead| {
            let series = self.series.iter().filter(|series| series.is_ahead_of(now) == is_ahead);
            series.filter_map(|series| Some(series.newest()?.time)).max()
        };
        Some([newest(true)?, newest(false)?])
    }
}

impl Series {
    /// Whether the series' last moment is dated in the future. A clock was wrong then, so the series may
    /// really be older than all others.
    pub fn is_ahead_of(&self, now: UnixMillis) -> bool {
        self.newest().is_some_and(|point| now.until(point.time) > AHEAD_MS_MAX)
    }

    /// The time of the series' last moment whose full backup is known to be sound, and the time of that
    /// backup.
    fn newest_sound(&self) -> Option<(UnixMillis, UnixMillis)> {
        let full = self.fulls.iter().rfind(|full| full.condition == Condition::Sound)?;
        let moment =
            self.newest().filter(|point| point.full.time == full.time).map_or(full.time, |point| point.time);
        Some((moment, full.time))
    }
}
