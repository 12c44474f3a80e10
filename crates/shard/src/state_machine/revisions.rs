//! Key revisions across a restore or a recovery. A key's revision is the log index of its last change, plus
//! its shard's base. Clients use revisions as fencing tokens, so a cluster that replaces another raises its
//! bases above every revision that the other can have issued.

use super::{State, StateMachine};
use base::{Index, Revision, UnixMillis};

/// The time from which floors count: the beginning of 2026.
const EPOCH: UnixMillis = UnixMillis(1_767_225_600_000);

/// The floor at that time. Before 0.4.0, each restore added about a quarter of this. Floors stay below 10^14,
/// from where Lua prints numbers rounded, for twenty years.
const EPOCH_FLOOR: u64 = 1 << 44;

/// More entries than a shard commits in a millisecond.
const ENTRIES_PER_MS: u64 = 128;

/// The least distance from the highest known revision, for a clock that is behind.
const MARGIN: u64 = 1 << 40;

/// The highest floor. Lua and JavaScript hold integers exactly up to twice as much.
pub const REVISION_FLOOR_MAX: u64 = 1 << 52;

/// The highest index of a snapshot. No log reaches it, and the revisions after it still fit a key's 56 bits.
pub const INDEX_MAX: Index = Index(1 << 55);

/// A revision above all that a cluster can have issued until `now`, if `highest` was its highest at
/// `known_at`. With correct clocks it depends on the time alone, so it also exceeds those of all earlier
/// restores, of any backup. Revisions that were ahead of their time keep their lead, however late `now` is.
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

    /// Gives all later changes a revision of at least `floor`. Existing keys keep theirs.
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
