//! A host's clocks: a monotonic one that drifts slightly, and a wall clock with an arbitrary error.

use base::{Time, UnixMillis};

/// The wall-clock time at the start of a run: 2024-01-01 UTC.
pub const EPOCH_MS: u64 = 1_704_067_200_000;

/// The maximum drift in parts per million. Two clocks then differ by less than the 5% that nodes are
/// configured to tolerate.
pub const DRIFT_PPM_MAX: i64 = 24_000;

/// How far a wall clock that shows `wall` is ahead at the simulated time `now`, in milliseconds.
pub fn error_ms(wall: UnixMillis, now: u64) -> i64 {
    wall.0 as i64 - (EPOCH_MS + now / 1_000_000) as i64
}

/// The clocks of one host. Arguments named `now` are simulated nanoseconds since the start of the run.
#[derive(Clone, Debug)]
pub struct Clock {
    since: u64,
    reading: u64,
    ppm: i64,
    /// The error of the wall clock.
    pub wall_error_ms: i64,
}

impl Clock {
    /// A clock that reads `reading` nanoseconds at the start of the run, and drifts by `ppm`.
    pub fn new(reading: u64, ppm: i64) -> Self {
        Self { since: 0, reading, ppm, wall_error_ms: 0 }
    }

    /// Reads the monotonic clock.
    pub fn monotonic(&self, now: u64) -> Time {
        let elapsed = i128::from(now - self.since);
        let drifted = elapsed + elapsed * i128::from(self.ppm) / 1_000_000;
        Time::from_nanos(self.reading + drifted as u64)
    }

    /// The simulated time from which the monotonic clock reads at least `reading`.
    pub fn time_of(&self, reading: Time) -> u64 {
        let drifted = u128::from(reading.as_nanos().saturating_sub(self.reading));
        let rate = (1_000_000 + self.ppm) as u128;
        let elapsed = (drifted * 1_000_000).div_ceil(rate);
        // Rounding in `monotonic` may need one nanosecond more.
        u64::try_from(elapsed).unwrap_or(u64::MAX).saturating_add(self.since).saturating_add(1)
    }

    /// Changes the drift from `now` on.
    pub fn set_drift(&mut self, now: u64, ppm: i64) {
        self.reading = self.monotonic(now).as_nanos();
        self.since = now;
        self.ppm = ppm;
    }

    /// Lets the monotonic clock go on from `reading`, at which it has stood still until `now`.
    pub fn resume_from(&mut self, now: u64, reading: Time) {
        (self.since, self.reading) = (now, reading.as_nanos());
    }

    /// Reads the wall clock.
    pub fn wall(&self, now: u64) -> UnixMillis {
        UnixMillis((EPOCH_MS + now / 1_000_000).saturating_add_signed(self.wall_error_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::{Clock, DRIFT_PPM_MAX};
    use base::{Rng, Time};

    #[test]
    fn timer_fires_at_its_deadline_and_not_much_later() {
        let mut rng = Rng::new(1);
        for _ in 0..10_000 {
            let ppm = rng.below(2 * DRIFT_PPM_MAX as u64) as i64 - DRIFT_PPM_MAX;
            let mut clock = Clock::new(rng.below(1 << 50), ppm);
            let turn = rng.below(1 << 40);
            clock.set_drift(turn, -ppm);
            let wanted = Time::from_nanos(clock.monotonic(turn).as_nanos() + rng.below(1 << 40));
            let moment = clock.time_of(wanted);
            assert!(clock.monotonic(moment) >= wanted);
            assert!(moment < turn + 5 || clock.monotonic(moment - 4) < wanted);
        }
    }
}
