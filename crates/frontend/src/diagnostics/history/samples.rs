//! A ring buffer of samples. A sample is the growth of the node's existing counters during one interval. The
//! only extra work per command is to count the access to its slot range.

use base::{Slot, UnixMillis};
use env::histogram::Histogram;
use status::gather::{Buckets, SAMPLE_INTERVAL_MS, SAMPLES_MAX, SLOT_RANGES, Sample};
use std::collections::VecDeque;

/// The values of the counters that are sampled.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) commands: u64,
    pub(super) errors: u64,
    pub(super) latency: Histogram,
    pub(super) fsync: Histogram,
}

/// The measurements that are read at the end of a sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gauges {
    pub(super) memory_bytes: u64,
    pub(super) log_bytes: u64,
    pub(super) disk_free_bytes: u64,
}

/// The finished samples, oldest first, and the counts of the current sample.
#[derive(Debug)]
pub(super) struct Sampler {
    samples: VecDeque<Sample>,
    /// The end of the current sample: a multiple of the interval.
    ends_at_ms: u64,
    /// The counters when `growth` was last updated.
    baseline: Totals,
    growth: Totals,
    excluded_commands: u64,
    elections: u64,
    accesses: [u64; SLOT_RANGES],
}

impl Sampler {
    pub(super) fn new(wall: UnixMillis) -> Self {
        Self {
            samples: VecDeque::new(),
            ends_at_ms: next_end_ms(wall),
            baseline: Totals::default(),
            growth: Totals::default(),
            excluded_commands: 0,
            elections: 0,
            accesses: [0; SLOT_RANGES],
        }
    }

    #[inline]
    pub(super) fn record_access(&mut self, slot: Slot) {
        // The remainder is a no-op for a valid slot, but eliminates the bounds check.
        self.accesses[usize::from(slot.number()) / (usize::from(Slot::COUNT) / SLOT_RANGES) % SLOT_RANGES] +=
            1;
    }

    pub(super) fn record_election(&mut self) {
        self.elections += 1;
    }

    pub(super) fn exclude_command(&mut self) {
        self.excluded_commands += 1;
    }

    /// Keeps the growth so far, because the counters are about to be reset from `totals` to zero.
    pub(super) fn handle_reset(&mut self, totals: Totals) {
        self.add_growth(totals);
        self.baseline = Totals::default();
    }

    pub(super) fn is_due(&self, wall: UnixMillis) -> bool {
        wall.0 >= self.ends_at_ms
    }

    /// Ends the current sample. Intervals during which the process was stalled get no sample.
    pub(super) fn end_sample(&mut self, wall: UnixMillis, totals: Totals, gauges: Gauges) {
        self.add_growth(totals);
        let growth = std::mem::take(&mut self.growth);
        let accesses = std::mem::replace(&mut self.accesses, [0; SLOT_RANGES]);
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample {
            at_ms: std::mem::replace(&mut self.ends_at_ms, next_end_ms(wall)),
            commands: growth.commands.saturating_sub(std::mem::take(&mut self.excluded_commands)),
            errors: growth.errors,
            latency: non_empty(&growth.latency),
            fsync: non_empty(&growth.fsync),
            elections: std::mem::take(&mut self.elections),
            memory_bytes: gauges.memory_bytes,
            log_bytes: gauges.log_bytes,
            disk_free_bytes: gauges.disk_free_bytes,
            slots: if accesses == [0; SLOT_RANGES] { Vec::new() } else { accesses.to_vec() },
        });
    }

    /// Shifts all samples by a jump of the wall clock, rounded to whole intervals.
    pub(super) fn shift(&mut self, jump_ms: i64) {
        let interval = SAMPLE_INTERVAL_MS as i64;
        let jump_ms = jump_ms.saturating_add(interval / 2).div_euclid(interval).saturating_mul(interval);
        self.ends_at_ms = self.ends_at_ms.saturating_add_signed(jump_ms);
        for sample in &mut self.samples {
            sample.at_ms = sample.at_ms.saturating_add_signed(jump_ms);
        }
    }

    /// The accesses of the last sample, per second.
    pub(super) fn accesses_per_second(&self) -> Vec<u32> {
        let counts = self.samples.back().into_iter().flat_map(|last| &last.slots);
        counts.map(|count| (count * 1000 / SAMPLE_INTERVAL_MS) as u32).collect()
    }

    pub(super) fn since(&self, since_ms: u64) -> Vec<Sample> {
        let first = self.samples.partition_point(|sample| sample.at_ms < since_ms);
        self.samples.range(first..).cloned().collect()
    }

    fn add_growth(&mut self, totals: Totals) {
        let Self { baseline, growth, .. } = self;
        growth.commands += totals.commands.saturating_sub(baseline.commands);
        growth.errors += totals.errors.saturating_sub(baseline.errors);
        growth.latency.add(&totals.latency.since(&baseline.latency));
        growth.fsync.add(&totals.fsync.since(&baseline.fsync));
        *baseline = totals;
    }
}

fn next_end_ms(wall: UnixMillis) -> u64 {
    (wall.0 / SAMPLE_INTERVAL_MS + 1).saturating_mul(SAMPLE_INTERVAL_MS)
}

fn non_empty(histogram: &Histogram) -> Buckets {
    histogram.buckets().filter(|(_, count)| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::{Gauges, SAMPLE_INTERVAL_MS, SAMPLES_MAX, Sampler, Totals};
    use base::UnixMillis;

    #[test]
    fn the_newest_samples_are_kept_and_a_stall_leaves_a_gap() {
        let mut sampler = Sampler::new(UnixMillis(1));
        let gauges = Gauges { memory_bytes: 0, log_bytes: 0, disk_free_bytes: 0 };
        for interval in (1..=1_000).chain([1_010, 1_011]) {
            sampler.end_sample(UnixMillis(interval * SAMPLE_INTERVAL_MS + 7), Totals::default(), gauges);
        }
        let ends: Vec<u64> = sampler.since(0).iter().map(|it| it.at_ms / SAMPLE_INTERVAL_MS).collect();
        assert_eq!(ends.len(), SAMPLES_MAX);
        assert_eq!(ends[SAMPLES_MAX - 3..], [1_000, 1_001, 1_011]);
    }
}
