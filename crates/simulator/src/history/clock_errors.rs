//! The errors of the wall clocks as the nodes saw them. They bound how early a key may expire.

/// The length of the periods for which errors are recorded, in nanoseconds.
const PERIOD: u64 = 100_000_000;

/// The lowest and the highest error of any node's wall clock in each period of a run, in milliseconds.
#[derive(Debug, Default)]
pub struct ClockErrors {
    periods: Vec<Option<(i64, i64)>>,
}

impl ClockErrors {
    /// Records that a node has taken a turn at `now`, with a wall clock that was `error_ms` ahead.
    pub fn record(&mut self, now: u64, error_ms: i64) {
        let period = (now / PERIOD) as usize;
        self.periods.resize(self.periods.len().max(period + 1), None);
        let (lowest, highest) = self.periods[period].get_or_insert((error_ms, error_ms));
        (*lowest, *highest) = (error_ms.min(*lowest), error_ms.max(*highest));
    }

    /// The largest difference between any two errors from `from` to `until`, in milliseconds.
    pub fn spread_ms(&self, from: u64, until: u64) -> u64 {
        let periods = self.periods.iter().take((until / PERIOD) as usize + 1).skip((from / PERIOD) as usize);
        let range = periods.flatten().copied().reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)));
        range.map_or(0, |(lowest, highest)| highest.abs_diff(lowest))
    }
}
