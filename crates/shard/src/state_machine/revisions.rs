//! Keeps key revisions increasing across a restore or a recovery. A key's revision is the log index of its
//! last change, plus its shard's base. Clients use revisions as fencing tokens. So a new cluster raises its
//! bases to a *floor*, which lies above every revision that the replaced cluster can have issued.

use super::{State, StateMachine};
use base::{Index, Revision, UnixMillis};

/// The time from which floors count: the beginning of 2026.
const EPOCH: UnixMillis = UnixMillis(1_767_225_600_000);

/// The floor at `EPOCH`. In data from before 0.4.0, each restore has added about a quarter of this number.
/// For twenty years, floors stay below 10^14, from where Lua rounds the numbers that it prints.
const EPOCH_FLOOR: u64 = 1 << 44;

/// More entries than a shard commits in a millisecond.
const ENTRIES_PER_MS: u64 = 128;

/// The least distance between a floor and the highest known revision, in case the clock is behind.
const MARGIN: u64 = 1 << 40;

/// The highest floor. Lua and JavaScript hold integers exactly up to twice as much.
pub const REVISION_FLOOR_MAX: u64 = 1 << 52;

/// The highest log index that a snapshot may have. No log reaches this index, and the revisions after it
/// still fit into a key's 56 bits.
pub const INDEX_MAX: Index = Index(1 << 55);

/// Returns a revision above all revisions that a cluster can have issued until `now`. `highest` was the
/// cluster's highest revision at `known_at`. With correct clocks the result depends only on the time, so it
/// also exceeds the revisions of all earlier restores, from any backup. If `highest` was ahead of the floor
/// for its time, the result keeps that lead, however late `now` is.
pub fn revision_floor((highest, known_at): (Revision, UnixMillis), now: UnixMillis) -> Revision {
    let by_time = |time| EPOCH.until(time).saturating_mul(ENTRIES_PER_MS);
    let is_ahead = highest.0.saturating_sub(by_time(known_at.min(now))) >= EPOCH_FLOOR;
    let start = if is_ahead { highest.0.saturating_add(MARGIN) } else { EPOCH_FLOOR };
    Revision(start.saturating_add(by_time(now)).min(REVISION_FLOOR_MAX))
}

impl StateMachine {
    /// The revision of the keys that the last applied entry has changed.
    #[inline]
    pub fn revision(&self) -> Revision {
        self.revision_at(self.applied)
    }

    /// The revision of the keys that the entry at `index` changes.
    #[inline]
    pub(super) fn revision_at(&self, index: Index) -> Revision {
        Revision(index.0 + self.revision_base)
    }

    /// Gives all later changes a revision of at least `floor`. Existing keys keep their revisions.
    pub fn raise_revisions(&mut self, floor: Revision) {
        if matches!(self.state, State::Shard(_)) {
            let base = floor.0.min(REVISION_FLOOR_MAX).saturating_sub(self.applied.0);
            self.revision_base = self.revision_base.max(base);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn floor_on(day: u64, highest: Revision) -> Revision {
        let now = EPOCH.plus(day * DAY_MS);
        revision_floor((highest, now), now)
    }

    #[test]
    fn each_restore_of_one_backup_is_above_the_last() {
        for highest in [Revision(9), floor_on(399, Revision(9)), floor_on(450, Revision(9))] {
            let backup = (highest, EPOCH.plus(400 * DAY_MS));
            let floors = (400..600).map(|day| revision_floor(backup, EPOCH.plus(day * DAY_MS)).0);
            assert!(floors.is_sorted_by(|earlier, later| earlier + DAY_MS < *later), "{highest:?}");
        }
    }

    #[test]
    fn an_old_backup_is_restored_above_all_restores_since() {
        let latest = (400..500).fold(Revision(9), |highest, day| floor_on(day, Revision(highest.0 + 1000)));
        assert!(floor_on(500, Revision(9)).0 > latest.0 + DAY_MS);
    }

    #[test]
    fn a_clock_that_is_behind_leaves_a_margin() {
        let highest = floor_on(400, Revision(9));
        assert!(floor_on(0, highest).0 >= highest.0 + MARGIN);
        assert!(floor_on(2, highest) > floor_on(1, highest));
    }
}
