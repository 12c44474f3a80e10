//! Per-command call counts and latency histograms, and the latency spikes that LATENCY reports.
//!
//! Time advances only between inputs, so a command that is answered within one step has a latency of zero.

use crate::connection::Connections;
use base::{Duration, OrdMap, UnixMillis};
use command::{Flags, Spec, id};
use env::Env;
use env::histogram::Histogram;
use std::collections::VecDeque;

/// An exclusive upper bound on command ids.
const IDS: usize = 1024;

/// The number of samples kept per latency event.
const SAMPLES_MAX: usize = 160;

/// The statistics of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallStats {
    /// The number of calls rejected before execution.
    pub(crate) rejected: u64,
    /// The number of executions that replied with an error.
    pub(crate) failed: u64,
    /// The latencies of clients' calls.
    latency: Option<Box<Histogram>>,
    /// The number of scripts' calls, whose latencies aren't known.
    script_calls: u64,
}

impl CallStats {
    /// Records one call.
    pub(crate) fn record(&mut self, took_us: u64, failed: bool) {
        self.failed += u64::from(failed);
        self.latency.get_or_insert_default().record(took_us);
    }

    /// The number of executions.
    pub(crate) fn calls(&self) -> u64 {
        self.script_calls + self.latency.as_ref().map_or(0, |latency| latency.count())
    }

    /// The total latency of all executions, in microseconds.
    pub(crate) fn took_us(&self) -> u64 {
        self.latency.as_ref().map_or(0, |latency| latency.sum_us())
    }

    /// The cumulative histogram: for each non-empty bucket, its upper bound in microseconds and the number of
    /// calls up to that bound. Scripts' calls are in the lowest bucket.
    pub(crate) fn histogram(&self) -> Vec<(u64, u64)> {
        let (mut sum, mut found) = (self.script_calls, Vec::new());
        for (bound_us, count) in self.latency.as_deref().cloned().unwrap_or_default().buckets() {
            sum += count;
            if sum > found.last().map_or(0, |(_, before)| *before) {
                found.push((bound_us, sum));
            }
        }
        found
    }

    /// The latency in microseconds at this quantile, given in thousandths.
    pub(super) fn permille_us(&self, permille: u64) -> u64 {
        let wanted = (self.calls() * permille).div_ceil(1000);
        self.histogram().into_iter().find(|(_, sum)| *sum >= wanted).map_or(0, |(most, _)| most)
    }
}

/// The spikes of one latency event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spikes {
    /// Unix seconds and latency in milliseconds; at most one sample per second, oldest first.
    pub(crate) samples: VecDeque<(u64, u64)>,
    /// The all-time maximum, in milliseconds.
    pub(crate) max_ms: u64,
}

/// This node's command statistics and latency events.
#[derive(Debug)]
pub(crate) struct CommandStats {
    calls: Vec<CallStats>,
    spikes: OrdMap<&'static str, Spikes>,
    /// `latency-monitor-threshold`: the least latency that is a spike. Zero disables the monitor.
    threshold: Duration,
}

impl Default for CommandStats {
    fn default() -> Self {
        Self { calls: vec![CallStats::default(); IDS], spikes: OrdMap::new(), threshold: Duration::ZERO }
    }
}

impl CommandStats {
    /// Records a command that was executed and answered.
    #[inline]
    pub(crate) fn record_call(
        &mut self,
        spec: &Spec,
        took: Duration,
        failed: bool,
        wall: impl FnOnce() -> UnixMillis,
    ) {
        self.calls[usize::from(spec.id.0)].record(took.as_micros() as u64, failed);
        if self.threshold > Duration::ZERO && !spec.flags.has(Flags::BLOCKING) && spec.id != id::SIHAI_GATHER
        {
            let event = if spec.flags.has(Flags::FAST) { "fast-command" } else { "command" };
            if took >= self.threshold {
                self.record_event(event, took, wall());
            }
        }
    }

    /// Records calls that scripts made. Their latencies aren't known.
    pub(crate) fn record_script_calls(&mut self, spec: &Spec, calls: u64, failed: u64, rejected: u64) {
        let all = &mut self.calls[usize::from(spec.id.0)];
        all.script_calls += calls;
        all.failed += failed;
        all.rejected += rejected;
    }

    /// Records a command that was rejected before execution.
    pub(crate) fn record_rejected(&mut self, spec: &Spec) {
        self.calls[usize::from(spec.id.0)].rejected += 1;
    }

    /// Records a spike, if `took` reaches the threshold.
    fn record_event(&mut self, event: &'static str, took: Duration, wall: UnixMillis) {
        if self.threshold == Duration::ZERO || took < self.threshold {
            return;
        }
        let (at_s, ms) = (wall.0 / 1000, took.as_millis() as u64);
        let spikes = self.spikes.entry(event).or_default();
        spikes.max_ms = spikes.max_ms.max(ms);
        match spikes.samples.back_mut() {
            Some((last, most)) if *last == at_s => *most = (*most).max(ms),
            _ => {
                if spikes.samples.len() == SAMPLES_MAX {
                    spikes.samples.pop_front();
                }
                spikes.samples.push_back((at_s, ms));
            }
        }
    }

    /// The statistics of a command.
    pub(crate) fn of(&self, spec: &Spec) -> &CallStats {
        &self.calls[usize::from(spec.id.0)]
    }

    /// All commands that were called or rejected, sorted by name.
    pub(crate) fn all(&self) -> Vec<(&'static Spec, &CallStats)> {
        let mut found: Vec<(&'static Spec, &CallStats)> = (0..IDS as u16)
            .filter_map(|id| command::by_id(command::CommandId(id)))
            .map(|spec| (spec, self.of(spec)))
            .filter(|(_, calls)| calls.calls() > 0 || calls.rejected > 0)
            .collect();
        found.sort_unstable_by_key(|(spec, _)| spec.name);
        found
    }

    /// The latency histogram of clients' commands, except blocking and administrative commands.
    pub(crate) fn latency(&self) -> Histogram {
        let mut total = Histogram::default();
        for (id, calls) in (0..).zip(&self.calls) {
            if let Some(latency) = &calls.latency
                && let Some(spec) = command::by_id(command::CommandId(id))
                && !(spec.flags.has(Flags::BLOCKING) || spec.flags.has(Flags::ADMIN))
            {
                total.add(latency);
            }
        }
        total
    }

    /// Resets the call statistics.
    pub(crate) fn clear_calls(&mut self) {
        self.calls.fill(CallStats::default());
    }

    /// The spikes of each latency event, by the event's name.
    pub(crate) fn spikes(&self) -> &OrdMap<&'static str, Spikes> {
        &self.spikes
    }

    /// Removes these events, or all if none is named. Returns the number removed.
    pub(crate) fn clear_spikes(&mut self, names: &[&[u8]]) -> usize {
        let before = self.spikes.len();
        let named = |name: &str| {
            names.is_empty() || names.iter().any(|other| other.eq_ignore_ascii_case(name.as_bytes()))
        };
        self.spikes.retain(|name, _| !named(name));
        before - self.spikes.len()
    }

    /// The least latency that is a spike; zero if the monitor is off.
    pub(crate) fn threshold(&self) -> Duration {
        self.threshold
    }

    /// Sets `latency-monitor-threshold`.
    pub(crate) fn set_threshold(&mut self, threshold: Duration) {
        self.threshold = threshold;
    }
}

impl Connections {
    /// Records the duration of a disk sync.
    pub fn record_fsync(&mut self, env: &mut Env, took: Duration) {
        env.counters_mut().fsync_latency.record(took.as_micros() as u64);
        self.stats_mut().record_event("aof-fsync-always", took, env.wall());
    }
}

#[cfg(test)]
mod tests {
    use super::{CallStats, CommandStats, SAMPLES_MAX};
    use base::{Duration, UnixMillis};

    #[test]
    fn calls_are_counted_by_powers_of_two() {
        let mut calls = CallStats::default();
        for took_us in [0, 1, 2, 3, 4, 100] {
            calls.record(took_us, took_us == 3);
        }
        assert_eq!(calls.histogram(), [(1, 2), (2, 3), (4, 5), (128, 6)]);
        assert_eq!((calls.calls(), calls.took_us(), calls.failed), (6, 110, 1));
        assert_eq!([calls.permille_us(500), calls.permille_us(999)], [2, 128]);
    }

    #[test]
    fn spikes_keep_the_maximum_per_second_and_the_newest_seconds() {
        let mut stats = CommandStats { threshold: Duration::from_millis(10), ..CommandStats::default() };
        let mut record = |at_ms, ms| stats.record_event("x", Duration::from_millis(ms), UnixMillis(at_ms));
        record(1_000, 9);
        record(1_000, 20);
        record(1_900, 30);
        record(1_950, 10);
        record(2_000, 10);
        assert_eq!(stats.spikes()["x"].samples, [(1, 30), (2, 10)]);
        for second in 3..200 {
            stats.record_event("x", Duration::from_millis(11), UnixMillis(second * 1_000));
        }
        assert_eq!(stats.spikes()["x"].samples.len(), SAMPLES_MAX);
        assert_eq!(stats.spikes()["x"].max_ms, 30);
        assert_eq!(stats.clear_spikes(&[b"y"]), 0);
        assert_eq!(stats.clear_spikes(&[b"X"]), 1);
    }
}
