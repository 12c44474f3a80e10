//! A session of HOTKEYS: the keys on which this node's clients spend the most time and bytes. A command's
//! time is its latency, as in the slow log, because a sans-IO node can't measure its own CPU time per
//! command.

use super::traffic::request_bytes;
use base::{Duration, OrdMap, OrdSet, Rng, Slot, Time, UnixMillis, slot_of};
use command::Spec;
use std::cmp::Reverse;

/// When twice this many keys are counted, only this many of the hottest are kept. So a count may be too low,
/// but a key that stays hot keeps its count.
const KEPT_KEYS: usize = 1024;
/// A longer key is counted by its prefix of this length.
const KEY_BYTES_MAX: usize = 1024;

/// The index of each metric: microseconds, and bytes of requests and replies.
pub(crate) const TIME: usize = 0;
pub(crate) const BYTES: usize = 1;

/// The arguments of HOTKEYS START.
#[derive(Debug)]
pub(crate) struct Options {
    /// Whether each metric is tracked by key.
    pub(crate) metrics: [bool; 2],
    /// How many keys are reported.
    pub(crate) count: usize,
    pub(crate) duration: Option<Duration>,
    /// One in this many commands is counted by key.
    pub(crate) sample_ratio: u64,
    /// Only keys in these slots are counted. An empty set means all slots.
    pub(crate) slots: OrdSet<Slot>,
}

/// When a session began or ended, and the user and system CPU time of the process by then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) time: Time,
    pub(crate) wall: UnixMillis,
    pub(crate) cpu_us: (u64, u64),
}

#[derive(Debug)]
pub(crate) struct HotKeys {
    pub(crate) options: Options,
    pub(crate) start: Moment,
    pub(crate) end: Option<Moment>,
    /// Both metrics for three sets of commands: the sampled commands on the selected slots, all commands on
    /// the selected slots, and all commands.
    pub(crate) totals: [[u64; 2]; 3],
    by_key: [OrdMap<Vec<u8>, u64>; 2],
    rng: Rng,
}

/// A command's keys and request size, kept until its reply.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The command's keys in the selected slots; empty if the command isn't sampled.
    keys: Vec<Vec<u8>>,
    is_selected: bool,
    request_bytes: usize,
}

impl HotKeys {
    pub(crate) fn new(options: Options, start: Moment, seed: u64) -> Self {
        Self {
            options,
            start,
            end: None,
            totals: Default::default(),
            by_key: Default::default(),
            rng: Rng::new(seed),
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.end.is_none()
    }

    /// Whether the session is still active although its duration has passed.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.is_active()
            && self.options.duration.is_some_and(|duration| now.since(self.start.time) >= duration)
    }

    pub(super) fn sample(&mut self, spec: &Spec, args: &[&[u8]]) -> Sample {
        let (mut keys, slots) = (spec.keys(args), &self.options.slots);
        keys.retain(|key| slots.is_empty() || slots.contains(&slot_of(key)));
        let is_sampled = self.rng.next_u64().is_multiple_of(self.options.sample_ratio);
        let sampled =
            keys.iter().filter(|_| is_sampled).map(|key| key[..key.len().min(KEY_BYTES_MAX)].to_vec());
        Sample { keys: sampled.collect(), is_selected: !keys.is_empty(), request_bytes: request_bytes(args) }
    }

    /// Counts an answered command. Its keys share its cost equally.
    pub(super) fn record(&mut self, sample: Sample, took: Duration, reply_bytes: usize) {
        let amounts = [took.as_micros() as u64, (sample.request_bytes + reply_bytes) as u64];
        for metric in [TIME, BYTES].into_iter().filter(|_| self.end.is_none()) {
            for (totals, counts) in
                self.totals.iter_mut().zip([!sample.keys.is_empty(), sample.is_selected, true])
            {
                totals[metric] += if counts { amounts[metric] } else { 0 };
            }
            let by_key = &mut self.by_key[metric];
            for key in sample.keys.iter().filter(|_| self.options.metrics[metric]) {
                // A read from memory has no measurable latency, but must still make its key hot.
                *by_key.entry(key.clone()).or_default() +=
                    (amounts[metric] / sample.keys.len() as u64).max(1);
                if by_key.len() >= 2 * KEPT_KEYS {
                    *by_key = top(by_key, KEPT_KEYS).into_iter().collect();
                }
            }
        }
    }

    /// The hottest keys by a metric, with their amounts.
    pub(crate) fn hottest(&self, metric: usize) -> Vec<(Vec<u8>, u64)> {
        top(&self.by_key[metric], self.options.count)
    }
}

fn top(by_key: &OrdMap<Vec<u8>, u64>, count: usize) -> Vec<(Vec<u8>, u64)> {
    let mut all: Vec<_> = by_key.iter().collect();
    all.sort_by_key(|(_, amount)| Reverse(**amount));
    all.into_iter().take(count).map(|(key, amount)| (key.clone(), *amount)).collect()
}
