//! A latency histogram with one bucket per power of two of microseconds.

/// The number of buckets. The last also counts everything above about an hour.
const BUCKETS: usize = 33;

/// Counts of durations, and their sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    /// Bucket `i` counts the durations of more than `2^(i-1)` and at most `2^i` microseconds.
    buckets: [u64; BUCKETS],
    sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: [0; BUCKETS], sum_us: 0 }
    }
}

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn record(&mut self, took_us: u64) {
        let bucket = took_us.max(1).next_power_of_two().trailing_zeros() as usize;
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.sum_us += took_us;
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(count, more)| *count += more);
        self.sum_us += other.sum_us;
    }

    /// The durations that were counted after `earlier`, which is a former state of this histogram.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            buckets: std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at])),
            sum_us: self.sum_us.saturating_sub(earlier.sum_us),
        }
    }

    /// Each bucket's upper bound in microseconds and its count, in ascending order.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        (0..BUCKETS).map(|power| 1 << power).zip(self.buckets)
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of the durations.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }
}
