//! The clock of the local group, which stores this node's available and local databases
//! (`docs/decisions/0018-clocks-of-available-databases.md`).
//!
//! Available databases exchange deadlines with other nodes, so they need the majority's time. A local
//! database only needs a time that passes evenly, and must not lose its keys to other nodes' clocks. So while
//! the clocks disagree, a node with a local database continues from the last time on which the clocks agreed.

use crate::clock::{ClockAgreement, GROSS_SKEW_MS};
use crate::environment::Env;
use base::{DatabaseId, Duration, Time, UnixMillis};
use catalog::state::databases::is_available;

/// The time within which the peers' heartbeats show whether a jump of this node's wall clock was right.
const CONFIRMATION_MAX: Duration = Duration::from_millis(500);

/// The readings of the other nodes' clocks, as the local group's clock uses them.
#[derive(Clone, Debug, Default)]
pub struct ClockReadings {
    /// How far each known clock is ahead of this node's, in ascending order. The list includes this node's
    /// own 0.
    pub ahead_ms: Vec<i64>,
    /// The largest step that the local group's clock takes to follow the majority.
    pub step_ms_max: u64,
}

/// The local group's clock, as an offset from this node's wall clock.
#[derive(Debug, Default)]
pub(crate) struct LocalClock {
    offset_ms: i64,
    basis: Basis,
    readings: ClockReadings,
    /// Until this time, the peers may still confirm the last forward jump of the wall clock.
    doubted_until: Time,
}

/// The evidence for the present time, apart from the wall clocks.
#[derive(Clone, Copy, Debug, Default)]
enum Basis {
    /// The local group hasn't read its log yet.
    #[default]
    None,
    /// The local group's log ended at this time. The node may have been down for any time since then.
    NotBefore(UnixMillis),
    /// A majority has confirmed the local group's clock, and the monotonic clock has run since then.
    Confirmed,
}

impl LocalClock {
    /// The offset that this node's own evidence suggests.
    fn expected_offset_ms(&self, wall: UnixMillis) -> Option<i64> {
        match self.basis {
            Basis::None => None,
            Basis::Confirmed => Some(self.offset_ms),
            // The earliest possible clock expires no key early. Of only two clocks, the node trusts its own.
            Basis::NotBefore(logged) => {
                let known = &self.readings.ahead_ms;
                let is_rival = |ahead: i64| known.len() > 2 && ahead.unsigned_abs() > GROSS_SKEW_MS;
                let is_possible = |ahead| wall.0.saturating_add_signed(ahead) + GROSS_SKEW_MS >= logged.0;
                known.iter().copied().find(|&ahead| (ahead == 0 || is_rival(ahead)) && is_possible(ahead))
            }
        }
    }

    fn update(&mut self, wall: UnixMillis, clocks: ClockAgreement) {
        let is_too_far = |ms: &i64| ms.abs_diff(clocks.correction_ms) > self.readings.step_ms_max;
        let own = self.expected_offset_ms(wall).filter(|ms| !clocks.agree && is_too_far(ms));
        self.offset_ms = own.unwrap_or(clocks.correction_ms);
        let is_confirmed = own.is_none() && (clocks.agree || clocks.is_correction_confirmed);
        if is_confirmed && matches!(self.basis, Basis::NotBefore(_)) {
            self.basis = Basis::Confirmed;
        }
    }
}

impl Env {
    /// The wall time of available and local databases.
    #[inline]
    pub fn local_wall(&self) -> UnixMillis {
        UnixMillis(self.wall().0.saturating_add_signed(self.local_clock.offset_ms))
    }

    /// Whether the other nodes would end a TTL early that this node sets in `database` now.
    pub fn would_shorten_ttl(&self, database: DatabaseId) -> bool {
        is_available(database)
            && self.clock_agreement.is_correction_confirmed
            && self.local_wall().until(self.agreed_wall()) > GROSS_SKEW_MS
    }

    /// Starts the local group's clock, once the group has applied its log, which ends at `logged`.
    pub fn start_local_clock(&mut self, logged: UnixMillis) {
        if matches!(self.local_clock.basis, Basis::None) {
            self.local_clock.basis = Basis::NotBefore(logged);
            self.local_clock.update(self.wall(), self.clock_agreement);
        }
    }

    /// Keeps the local group's clock steady when this node's wall clock has been set forward by `jump_ms`.
    pub fn shift_local_clock(&mut self, jump_ms: i64) {
        self.local_clock.offset_ms -= jump_ms;
        if jump_ms > 0 {
            self.local_clock.doubted_until = self.now() + CONFIRMATION_MAX;
        }
    }

    /// Whether the local group's clock has just declined to follow a jump of the wall clock. The jump was
    /// right if the machine was suspended, and its monotonic clock stood still. The local group's clock would
    /// then bring expired keys back, and the writes to those keys would be lost.
    #[inline]
    pub fn is_local_clock_in_doubt(&self) -> bool {
        self.has_clock_just_jumped() && self.local_clock.offset_ms < 0
    }

    /// Whether the wall clock has jumped forward so recently that the peers may yet confirm the jump.
    #[inline]
    pub fn has_clock_just_jumped(&self) -> bool {
        self.now() < self.local_clock.doubted_until
    }

    /// Adjusts the local group's clock after the clocks have been compared.
    pub fn update_local_clock(&mut self, readings: ClockReadings) {
        self.local_clock.readings = readings;
        self.local_clock.update(self.wall(), self.clock_agreement);
    }
}
