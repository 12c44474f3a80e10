//! Decides whether this node is starved of CPU time: its ticks are late, and not because it is busy.
//!
//! A starved node may seem healthy once it has given up its leaderships. So the node counts as slow for a
//! while, and for twice as long after each relapse.

use base::{Duration, Time};

/// The shortest period over which starvation is measured.
const PERIOD: Duration = Duration::from_secs(2);
/// This many starved periods in a row make a node slow. A single stall, however long, counts as one period.
const STARVED_PERIODS: u32 = 3;
/// A process counts as busy if it uses more than `1 / BUSY_SHARE` of a core.
const BUSY_SHARE: u32 = 5;
const PENALTY_MIN: Duration = Duration::from_secs(30);
const PENALTY_MAX: Duration = Duration::from_secs(3600);

/// The recent history of ticks.
#[derive(Debug, Default)]
pub(crate) struct Starvation {
    /// The length of the current period. `stalled` is the part of the period that was lost to stalls.
    elapsed: Duration,
    stalled: Duration,
    /// The process's CPU time when the current period began.
    cpu_before: Duration,
    starved_periods: u32,
    penalty: Duration,
    slow_until: Time,
}

impl Starvation {
    /// Records the `gap` before a tick, the part of the gap that was a `stall`, and the process's total `cpu`
    /// time.
    pub(crate) fn record_tick(&mut self, now: Time, gap: Duration, stall: Duration, cpu: Duration) {
        (self.elapsed, self.stalled) = (self.elapsed + gap, self.stalled + stall);
        if self.elapsed < PERIOD {
            return;
        }
        let used = cpu.saturating_sub(std::mem::replace(&mut self.cpu_before, cpu));
        let (elapsed, stalled) = (std::mem::take(&mut self.elapsed), std::mem::take(&mut self.stalled));
        let is_starved = stalled > elapsed / 4 && used < elapsed / BUSY_SHARE;
        self.starved_periods = if is_starved { self.starved_periods + 1 } else { 0 };
        if self.starved_periods < STARVED_PERIODS {
            return;
        }
        if !self.is_slow(now) {
            let is_relapse = now.since(self.slow_until) < PENALTY_MAX;
            self.penalty =
                if is_relapse { self.penalty * 2 } else { Duration::ZERO }.clamp(PENALTY_MIN, PENALTY_MAX);
        }
        self.slow_until = now + self.penalty;
    }

    pub(crate) fn is_slow(&self, now: Time) -> bool {
        now < self.slow_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Process {
        starvation: Starvation,
        now: Time,
        cpu: Duration,
    }

    impl Process {
        /// Runs with this gap between ticks and this share of a core. Returns whether it is slow then.
        fn run(&mut self, seconds: u64, gap_ms: u64, cpu_percent: u32) -> bool {
            let gap = Duration::from_millis(gap_ms);
            for _ in 0..seconds * 1000 / gap_ms {
                (self.now, self.cpu) = (self.now + gap, self.cpu + gap * cpu_percent / 100);
                let stall = gap.saturating_sub(Duration::from_millis(50));
                self.starvation.record_tick(self.now, gap, stall, self.cpu);
            }
            self.starvation.is_slow(self.now)
        }
    }

    #[test]
    fn neither_a_busy_node_nor_one_long_stall_is_slow() {
        assert!(!Process::default().run(60, 200, 90));
        assert!(!Process::default().run(60, 60_000, 0));
    }

    #[test]
    fn a_relapse_counts_twice_as_long() {
        let process = &mut Process::default();
        assert!(process.run(6, 100, 10) && process.run(28, 25, 1) && !process.run(4, 25, 1));
        assert!(process.run(6, 100, 10) && process.run(58, 25, 1) && !process.run(4, 25, 1));
    }
}
