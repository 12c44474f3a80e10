//! Key revisions across a restore or a recovery. A key's revision is the log index of its last change, plus
//! its shard's base. Clients use revisions as fencing tokens, so a cluster that replaces another raises its
//! bases above every revision that the other can have issued.

use super::{State, StateMachine};
use base::{Index, Revision, UnixMillis};

/// The time from which floors count: the beginning of 2026.
const EPOCH: UnixMillis = UnixMillis(1_767_225_600_000);

/// More entries than a shard commits in a millisecond.
const ENTRIES_PER_MS: u64 = 128;

/// The least distance from the highest known revision, for a clock that is behind.
const MARGIN: u64 = 1 << 40;

/// The highest floor. Lua and JavaScript hold integers exactly up to twice as much.
pub const REVISION_FLOOR_MAX: u64 = 1 << 52;

/// The highest index of a snapshot. No log reaches it, and the revisions after it still fit a key's 56 bits.
pub const INDEX_MAX: Index = Index(1 << 55);

/// A revision above all that a cluster can have issued until `now`, if `highest` is the highest that is
/// known. It grows with time, so it also exceeds those of an earlier restore of the same backup.
pub fn revision_floor(highest: Revision, now: UnixMillis) -> Revision {
    let by_time = EPOCH.until(now).saturating_mul(ENTRIES_PER_MS);
    Revision(highest.0.saturating_add(MARGIN).saturating_add(by_time).min(REVISION_FLOOR_MAX))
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
