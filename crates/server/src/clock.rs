//! The monotonic clock and the wall clock. They are read nowhere else.

use base::{Time, UnixMillis};
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

/// The clock that [`now`] reads. It must advance during suspend, because a lease must expire while its holder
/// sleeps. Outside Linux the monotonic clock is the closest substitute.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The monotonic time. Read the clock after receiving the input that is to be timestamped, never before.
#[inline]
pub fn now() -> Time {
    let time = clock_gettime(CLOCK);
    Time::from_nanos(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}

/// The wall clock; a clock before 1970 reads as 1970.
pub fn wall() -> UnixMillis {
    // `SystemTime` goes through the C library, where tools like libfaketime can shift the time.
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(elapsed.as_millis() as u64)
}

/// The two clocks drift apart by microseconds per check; a larger change means that the wall clock was set.
const JUMP_MS: u64 = 20;

/// Detects wall-clock jumps by tracking the offset from the monotonic clock.
#[derive(Debug, Default)]
pub struct ClockJumpDetector {
    offset_ms: Cell<Option<i64>>,
}

impl ClockJumpDetector {
    /// Returns a reading of both clocks if the wall clock has jumped since the last check. `now` is a recent
    /// monotonic time.
    pub fn poll(&self, now: Time) -> Option<(Time, UnixMillis)> {
        let before = self.offset_ms.get();
        self.detect(now, wall())?;
        // A thread that was preempted after reading `now` sees a jump too, so both clocks are read again.
        self.offset_ms.set(before);
        let now = self::now();
        Some((now, self.detect(now, wall())?))
    }

    fn detect(&self, now: Time, wall: UnixMillis) -> Option<UnixMillis> {
        let offset_ms = wall.0 as i64 - (now.as_nanos() / 1_000_000) as i64;
        let before = self.offset_ms.replace(Some(offset_ms));
        before.is_some_and(|before| offset_ms.abs_diff(before) > JUMP_MS).then_some(wall)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn time_does_not_go_backwards() {
        let mut last = super::now();
        for _ in 0..1000 {
            let now = super::now();
            assert!(now >= last);
            last = now;
        }
    }

    #[test]
    fn an_old_monotonic_time_is_not_taken_for_a_jump() {
        let (jumps, old) = (super::ClockJumpDetector::default(), base::Time::ZERO);
        assert_eq!(jumps.poll(super::now()), None);
        assert_eq!(jumps.poll(old), None);
    }

    #[test]
    fn wall_clock_jumps_are_detected_and_drift_is_not() {
        let jumps = super::ClockJumpDetector::default();
        let at = |millis: u64| base::Time::from_millis(1_000_000 + millis);
        let wall = |millis: i64| base::UnixMillis((1_800_000_000_000 + millis) as u64);
        assert_eq!(jumps.detect(at(0), wall(0)), None);
        assert_eq!(jumps.detect(at(5_000), wall(5_003)), None);
        assert_eq!(jumps.detect(at(5_010), wall(4_000)), Some(wall(4_000)));
        assert_eq!(jumps.detect(at(5_020), wall(4_010)), None);
        assert_eq!(jumps.detect(at(5_030), wall(9_999)), Some(wall(9_999)));
    }
}
