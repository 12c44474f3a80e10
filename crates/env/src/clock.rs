//! Wall-clock skew detection.
//!
//! Heartbeats carry each node's wall clock. A node compares its own clock with the median. If its clock is
//! skewed, the node stops leading, and corrects its time by the majority's.

use crate::environment::Env;
use base::{Time, UnixMillis};

/// The number of heartbeats needed to estimate a peer's clock offset.
pub const CLOCK_SAMPLES: usize = 8;

/// An apparent offset above this is real, however delayed the heartbeats were.
pub const GROSS_SKEW_MS: u64 = 30_000;

/// How this node's clock compares with the other members' clocks.
///
/// The local group can't be transferred to a node with a correct clock. So the local group has a clock of its
/// own, and removes expired keys only while a majority of clocks are known and agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockAgreement {
    /// The offset to add to this node's clock, in milliseconds.
    pub correction_ms: i64,
    /// Whether `correction_ms` isn't zero, and most known clocks confirm it. Otherwise the correction is only
    /// the median of the clocks.
    pub is_correction_confirmed: bool,
    /// Whether a majority of clocks are known and agree with this node's.
    pub agree: bool,
    /// Whether there are exactly two clocks and they differ, so that the wrong clock can't be identified.
    pub differ: bool,
}

impl ClockAgreement {
    /// The state of this node's clock as one word, for status output.
    pub fn label(self) -> &'static str {
        match self {
            Self { agree: true, .. } => "agrees",
            Self { differ: true, .. } => "differs",
            Self { correction_ms: 0, .. } => "unknown",
            _ => "wrong",
        }
    }
}

/// A wall clock that jumps by more than this counts as having been set.
const SET_MS_MIN: u64 = 1_000;

/// Forward jumps that are less than this apart count as a single jump.
const JUMPS_APART_MS: u64 = 24 * 3_600_000;

/// The last span of wall time that this node's clock hasn't run through: before the node's start, or in a
/// forward jump.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockGap {
    /// The start of the gap; `None` if the gap is the time before the node's start.
    from: Option<UnixMillis>,
    to: UnixMillis,
}

impl ClockGap {
    pub(crate) fn before(start: UnixMillis) -> Self {
        Self { from: None, to: start }
    }

    pub(crate) fn handle_reading(&mut self, expected: UnixMillis, read: UnixMillis) {
        if expected.until(read) > SET_MS_MIN {
            let earlier = self.from.filter(|_| self.to.until(expected) < JUMPS_APART_MS);
            *self = Self { from: earlier.or(Some(expected)), to: read };
        } else if read.until(expected) > SET_MS_MIN {
            *self = Self { from: self.from.filter(|from| *from < read), to: self.to.min(read) };
        }
    }
}

impl Env {
    /// How much of the wall time since `time` this node's clock hasn't run through. If `time` is 0, as in a
    /// group that has logged no time yet, only a jump counts.
    pub fn skipped_since(&self, time: UnixMillis) -> u64 {
        let from = self.clock_gap.from.unwrap_or_default().max(time);
        if from == UnixMillis(0) { 0 } else { from.until(self.clock_gap.to) }
    }

    /// When the timeout of a request's final step begins. That step gets at least a tenth of
    /// `request-timeout`, so that a request which has waited long still learns its outcome.
    pub fn final_step_start(&self, since: Time) -> Time {
        since + self.now().since(since).saturating_sub(self.config().request_timeout * 9 / 10)
    }

    /// The wall time corrected by the majority of known clocks.
    pub fn agreed_wall(&self) -> UnixMillis {
        UnixMillis(self.wall().0.saturating_add_signed(self.clock_agreement.correction_ms))
    }

    /// The wall time, if this node's clock is right or a majority has corrected it.
    pub fn known_wall(&self) -> Option<UnixMillis> {
        (!self.clock_skewed || self.clock_agreement.is_correction_confirmed).then(|| self.agreed_wall())
    }
}
