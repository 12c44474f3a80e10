//! Takes a shard's time back after the clocks were wrongly ahead, and lowers its upper bound before a planned
//! change of leader (`docs/decisions/0004-shard-time.md`).
//!
//! Invariant: no key or field that has expired comes back, and the time goes back no further than it has
//! jumped.

use super::{StateMachine, TIME_BOUND_AHEAD_MS};
use crate::op::TimeChange;
use base::UnixMillis;

/// After this long, a jump of the time counts as correct, and can't be taken back.
const JUMP_MEMORY_MS: u64 = 7 * 24 * 3_600_000;

/// The recent jumps of a shard's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Jumps {
    /// The sum of the jumps, less the part that has been taken back.
    skipped_ms: u64,
    /// The shard's time after the last jump or step back.
    last_at: UnixMillis,
}

impl StateMachine {
    /// The earliest time that the shard may step back to.
    pub fn time_floor(&self) -> UnixMillis {
        if base::bug!(self.bugs.steps_back_without_jump) {
            return UnixMillis(0);
        }
        UnixMillis(self.time.0.saturating_sub(self.skipped_ms()))
    }

    /// Whether a step back would revive no expired key. This is false while a transaction is prepared,
    /// because the transaction may have replaced an expired key, which an abort would restore.
    pub fn may_step_back(&self) -> bool {
        self.txns.all_prepared().next().is_none() && self.next_expiry().is_none_or(|first| first > self.time)
    }

    pub(super) fn change_time(&mut self, change: TimeChange) {
        match change {
            TimeChange::Jumped { skipped_ms } => {
                let skipped_ms = self.skipped_ms().saturating_add(skipped_ms);
                self.jumps = Jumps { skipped_ms, last_at: self.time };
            }
            TimeChange::StepBack { to } if (self.time_floor()..self.time).contains(&to) => {
                if !self.may_step_back() {
                    return base::mark!("step_back_is_void");
                }
                self.jumps = Jumps { skipped_ms: self.time_floor().until(to), last_at: to };
                (self.time, self.time_bound) = (to, to.plus(TIME_BOUND_AHEAD_MS));
                self.uploads.step_back(to);
            }
            TimeChange::StepBack { .. } => {}
            TimeChange::ReleaseBound => {
                self.time_bound = self.time;
                if let Some(half) = &mut self.half {
                    half.machine.change_time(change);
                }
            }
        }
    }

    fn skipped_ms(&self) -> u64 {
        if self.jumps.last_at.until(self.time) < JUMP_MEMORY_MS { self.jumps.skipped_ms } else { 0 }
    }
}

impl Jumps {
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

base::codec!(Jumps { skipped_ms, last_at });
