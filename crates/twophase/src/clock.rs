//! A hybrid logical clock: close to the wall clock, monotonic, and ahead of every timestamp observed from the
//! cluster.
//!
//! Only the order of transactions depends on this clock. It ignores a wall clock that goes back, and it
//! catches up with peers however far ahead they are. A peer's hybrid clock never goes back either, so a limit
//! on its lead would reject that peer forever. The only limit is that timestamps must not be exhausted.

use crate::ids::Timestamp;
use base::{Time, UnixMillis};

/// Wall-clock readings are capped at the year 3000.
const LATEST: UnixMillis = UnixMillis(32_503_680_000_000);

/// One node's clock. The driver sets the wall time periodically, and the monotonic clock advances it in
/// between.
#[derive(Clone, Debug, Default)]
pub struct HybridClock {
    /// The monotonic time and wall time from which readings are extrapolated.
    base: Option<(Time, UnixMillis)>,
    last: Timestamp,
}

impl HybridClock {
    /// Sets the wall time as of `now`. Never moves the clock back.
    pub fn set_wall(&mut self, now: Time, wall: UnixMillis) {
        self.base = Some((now, wall.min(LATEST).max(self.reading(now).millis())));
    }

    /// The current reading. Zero until the clock is first set.
    pub fn reading(&self, now: Time) -> Timestamp {
        let millis = self.base.map(|(at, wall)| wall.plus(now.since(at).as_millis() as u64));
        Timestamp::from_millis(millis.unwrap_or_default())
    }

    /// A new timestamp, later than all issued or observed ones.
    pub fn next(&mut self, now: Time) -> Timestamp {
        self.last = self.reading(now).max(self.last.next());
        self.last
    }

    /// Advances the clock to a timestamp observed from the cluster, if it is behind.
    pub fn catch_up(&mut self, now: Time, timestamp: Timestamp) {
        self.last = self.last.max(timestamp);
        if self.reading(now) < timestamp {
            self.base = Some((now, timestamp.millis()));
        }
    }

    /// True if a clock could have issued this timestamp, even a thousand years after reaching the cap.
    pub fn is_plausible(timestamp: Timestamp) -> bool {
        timestamp.millis().0 < LATEST.0 * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Timestamp {
        Timestamp::from_millis(UnixMillis(millis))
    }

    #[test]
    fn clock_is_monotonic_when_wall_clock_goes_back() {
        let mut clock = HybridClock::default();
        clock.set_wall(Time::from_millis(10), UnixMillis(1_000));
        assert_eq!(clock.next(Time::from_millis(20)), at(1_010));
        clock.set_wall(Time::from_millis(21), UnixMillis(500));
        assert_eq!(clock.next(Time::from_millis(31)), at(1_021));
    }

    #[test]
    fn lagging_clock_catches_up() {
        let mut clock = HybridClock::default();
        clock.set_wall(Time::ZERO, UnixMillis(1_000));
        clock.catch_up(Time::ZERO, at(9_000));
        assert!(clock.next(Time::ZERO) > at(9_000));
        assert_eq!(clock.next(Time::from_millis(5)), at(9_005));
        clock.catch_up(Time::from_millis(5), at(1));
        assert_eq!(clock.next(Time::from_millis(6)), at(9_006));
    }

    #[test]
    fn wall_clock_cannot_exhaust_timestamps() {
        let mut clock = HybridClock::default();
        clock.set_wall(Time::ZERO, UnixMillis(u64::MAX));
        let latest = clock.next(Time::ZERO);
        assert_eq!(latest, Timestamp::from_millis(LATEST));
        assert!(HybridClock::is_plausible(latest) && !HybridClock::is_plausible(Timestamp(u64::MAX)));
    }
}
