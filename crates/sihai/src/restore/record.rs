//! The record of a restore in progress. Each database holds its own record in the key
//! [`catalog::backup::RESTORE_KEY`], from before its first key is written until the restore has ended.

use super::arguments::Arguments;
use backup::inventory::{Inventory, Point};
use base::UnixMillis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A `Tally` rounds each TTL down to this many significant bits, which bounds the size of a record.
const PRECISION_BITS: u32 = 4;

/// The progress of a restore in one database.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) source: Source,
    /// The full backup that the parts belong to.
    pub(super) full: String,
    /// The number of the backup's parts whose keys are all written.
    pub(super) parts: usize,
    /// The count of the keys in the written parts.
    pub(super) keys: Tally,
}

/// The moment and the databases that are being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) series: String,
    pub(super) time_ms: u64,
    /// `--db` and `--into`.
    selection: (Option<String>, Option<String>),
}

/// A count of keys by TTL, from which the number of surviving keys at a later time can be estimated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Tally {
    began_ms: u64,
    /// The keys without a TTL.
    lasting: u64,
    /// The number of keys with a TTL, by their rounded-down TTL at `began_ms`.
    expiring: BTreeMap<u64, u64>,
}

impl Source {
    pub(super) fn of(arguments: &Arguments, point: Point<'_>) -> Self {
        let selection = (arguments.db.clone(), arguments.into.clone());
        Self { series: point.series.name.clone(), time_ms: point.time.0, selection }
    }

    /// The restore point of this source, if it is still stored and `arguments` select the same databases.
    pub(super) fn find<'a>(&self, arguments: &Arguments, inventory: &'a Inventory) -> Option<Point<'a>> {
        let series = inventory.series.iter().find(|series| series.name == self.series)?;
        series.point(UnixMillis(self.time_ms)).filter(|point| Self::of(arguments, *point) == *self)
    }
}

impl Tally {
    pub(super) fn new(now: UnixMillis) -> Self {
        Self { began_ms: now.0, lasting: 0, expiring: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, deadline: Option<UnixMillis>) {
        match deadline.map(|deadline| UnixMillis(self.began_ms).until(deadline)) {
            Some(ttl) => *self.expiring.entry(ttl - ttl % step_of(ttl)).or_default() += 1,
            None => self.lasting += 1,
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.lasting + self.expiring.values().sum::<u64>()
    }

    /// The lower and the upper bound on the number of keys that haven't expired by `time`.
    pub(super) fn alive_at(&self, time: UnixMillis) -> RangeInclusive<u64> {
        let elapsed = UnixMillis(self.began_ms).until(time);
        let count = |longest: fn(u64) -> u64| -> u64 {
            self.expiring.iter().filter(|(ttl, _)| longest(**ttl) > elapsed).map(|(_, keys)| keys).sum()
        };
        self.lasting + count(|ttl| ttl)..=self.lasting + count(|ttl| ttl.saturating_add(step_of(ttl)))
    }
}

/// The width of the range of times to live that `ttl` is counted in.
fn step_of(ttl: u64) -> u64 {
    1 << (u64::BITS - ttl.leading_zeros()).saturating_sub(PRECISION_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_that_are_left_lie_within_the_bounds() {
        let mut tally = Tally::new(UnixMillis(1000));
        let deadlines = (1001..100_000).step_by(7).chain([u64::MAX]);
        deadlines.clone().map(|at| Some(UnixMillis(at))).chain([None]).for_each(|at| tally.add(at));
        for now in [1000, 1001, 1500, 50_000, 200_000] {
            let (alive, left) =
                (tally.alive_at(UnixMillis(now)), deadlines.clone().filter(|at| *at > now).count());
            assert!(
                alive.contains(&(left as u64 + 1)) && alive.end() - alive.start() <= tally.total() / 20,
                "{now}"
            );
        }
        assert!(tally.expiring.len() < 200);
    }
}
