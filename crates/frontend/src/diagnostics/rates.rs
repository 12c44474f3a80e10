//! The figures of INFO that need sampling: current rates, and the peak of memory.

use base::{Duration, Time};
use env::Env;
use multiraft::MultiRaft;
use std::collections::VecDeque;

/// As in Redis, a rate is the average over 16 intervals of 100 ms.
const INTERVAL: Duration = Duration::from_millis(100);
const INTERVALS: u32 = 16;

/// The recent samples.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    /// The totals of commands, bytes read and bytes written.
    samples: VecDeque<(Time, [u64; 3])>,
    peak_bytes: u64,
}

impl Rates {
    /// Commands, bytes read and bytes written, per second.
    pub(crate) fn per_second(&self) -> [u64; 3] {
        let Some(((began, first), (ended, last))) = self.samples.front().zip(self.samples.back()) else {
            return [0; 3];
        };
        let millis = (ended.since(*began).as_millis() as u64).max(1);
        [0, 1, 2].map(|nth| last[nth].saturating_sub(first[nth]).saturating_mul(1000) / millis)
    }

    /// The largest size that the data has had.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }

    /// Takes a sample, if that is due.
    pub(crate) fn tick(&mut self, env: &Env, raft: &MultiRaft) {
        let (rates, now, counters) = (&mut *self, env.now(), env.counters());
        if rates.samples.back().is_some_and(|(at, _)| now.since(*at) < INTERVAL) {
            return;
        }
        rates.samples.push_back((now, [counters.commands, counters.bytes_in, counters.bytes_out]));
        // A quiet node takes its samples less often.
        while rates.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= INTERVAL * INTERVALS) {
            rates.samples.pop_front();
        }
        rates.peak_bytes = rates.peak_bytes.max(raft.memory().used_bytes());
    }
}
