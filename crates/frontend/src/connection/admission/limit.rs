//! The limit on a node's load, which adapts so that admitted commands are answered within a target time.
//!
//! The mean latency is the mean load divided by the throughput (Little's law). Unlike the measured latency of
//! answered commands, this figure includes commands that are stuck. Under overload the latency grows with the
//! load, so the limit is multiplied by `target / latency`.
//!
//! The latency alone can't tell a slow engine from a slow network, which needs a high limit. But only a slow
//! engine has long flushes, during which it sends no heartbeat. So long flushes lower the limit too.

use base::{Duration, Time};
use env::api::AdmissionLimits;

/// The target latency is this delay plus twice the latency at rest.
const QUEUEING_DELAY: Duration = Duration::from_millis(60);
const TARGET_MAX: Duration = Duration::from_millis(800);
/// The time that a flush may take under load. The shortest election timeout is three times as long.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(100);
/// The range of the interval between two adaptations of the limit.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The limit, and the measurements since it was last adapted.
#[derive(Debug, Default)]
pub(super) struct Limit {
    range: AdmissionLimits,
    value: u64,
    /// The latency of the network and the disks without load.
    rest_latency: Duration,
    adapted_at: Time,
    peak_load: u64,
    answered_cost: u64,
    /// The integral of the load over time, in microseconds.
    load_us: u64,
    /// The longest time between two flushes under load.
    longest_flush: Duration,
}

impl Limit {
    pub(super) fn new(range: AdmissionLimits) -> Self {
        Self { range, value: range.idle, ..Self::default() }
    }

    #[inline]
    pub(super) fn value(&self) -> u64 {
        self.value
    }

    /// Records the load during the time between two flushes.
    pub(super) fn record_load(&mut self, load: u64, duration: Duration) {
        if load > 0 {
            self.longest_flush = self.longest_flush.max(duration);
        }
        self.peak_load = self.peak_load.max(load);
        self.load_us += load * duration.as_micros() as u64;
    }

    #[inline]
    pub(super) fn record_answer(&mut self, cost: u64) {
        self.answered_cost += cost;
    }

    /// Adapts the limit once the answered cost has reached the peak load, or after `INTERVAL_MAX`.
    pub(super) fn adapt(&mut self, now: Time) {
        let elapsed = now.since(self.adapted_at);
        if elapsed < INTERVAL_MIN || (self.answered_cost < self.peak_load && elapsed < INTERVAL_MAX) {
            return;
        }
        self.adapted_at = now;
        let (peak, answered) = (std::mem::take(&mut self.peak_load), std::mem::take(&mut self.answered_cost));
        let latency_us = (std::mem::take(&mut self.load_us) / answered.max(1)).max(1);
        let (latency, AdmissionLimits { min, idle, max }) = (Duration::from_micros(latency_us), self.range);
        let is_at_rest = (self.value <= min || peak <= min) && latency < TARGET_MAX;
        if answered > 0 && (is_at_rest || latency < self.rest_latency) {
            self.rest_latency = latency;
        }
        let target = (QUEUEING_DELAY + self.rest_latency * 2).min(TARGET_MAX);
        let wanted = match peak < self.value / 2 {
            // An unused limit shrinks, because the next commands may cost more than the last commands.
            true => idle.max(peak * 2),
            // The additive term lets the gateways of one cluster converge to equal limits.
            false => self.value * target.as_micros() as u64 / latency_us + min / 4,
        };
        let flush_us = (std::mem::take(&mut self.longest_flush).as_micros() as u64).max(1);
        let bearable = self.value * FLUSH_TIME_MAX.as_micros() as u64 / flush_us;
        self.value = wanted.min(bearable).clamp(self.value / 2, self.value * 2).clamp(min, max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The latency in milliseconds and the rate after a minute of unlimited demand, on a node with this
    /// capacity and this latency at rest.
    fn settle(per_second: u64, rest_ms: u64) -> (u64, u64) {
        let (mut limit, mut now) = (Limit::new(AdmissionLimits::default()), Time::ZERO);
        let latency_ms = |load: u64| rest_ms.max(load * 1000 / per_second);
        while now < Time::ZERO + Duration::from_secs(60) {
            let latency = Duration::from_millis(latency_ms(limit.value));
            // The replies of distant nodes arrive over several ticks.
            let flushes = rest_ms.div_ceil(25) as u32;
            (0..flushes).for_each(|_| limit.record_load(limit.value, latency / flushes));
            limit.record_answer(limit.value);
            now = now + latency;
            limit.adapt(now);
        }
        (latency_ms(limit.value), limit.value * 1000 / latency_ms(limit.value))
    }

    #[test]
    fn the_limit_is_what_the_node_finishes_in_the_target_time() {
        for per_second in [5000, 100_000] {
            let (latency_ms, rate) = settle(per_second, 1);
            assert!((60..70).contains(&latency_ms) && rate >= per_second, "{latency_ms} {rate}");
        }
    }

    #[test]
    fn a_slow_network_is_no_overload() {
        assert!(settle(10_000, 300).1 >= 10_000);
    }

    #[test]
    fn a_slow_engine_is_no_slow_network() {
        assert_eq!(settle(1000, 1).0, AdmissionLimits::default().min);
    }
}
