//! The size and timing of one job's pages on one shard. This module affects only speed, not correctness.
//!
//! Pages start with one key and grow. A page that conflicts is halved, and after repeated conflicts its keys
//! are locked. A page that fails is bisected until a single key is left. A job without a rate limit yields to
//! clients: while there are clients, the job's pages are small and far apart.

use base::{Duration, Time};
use catalog::jobs::Job;

/// The most keys in a page. Clients wait while the shard lists, validates and applies a page.
const PAGE_KEYS_MAX: usize = 1000;

/// A page that takes longer than this is halved, so that pausing and reporting stay prompt.
const PAGE_TIME_MAX: Duration = Duration::from_millis(250);

/// After this many consecutive conflicts, a page locks its keys.
const CONFLICTS_MAX: u32 = 2;

/// Under a rate limit, a page has at most the keys that the rate allows in this time. A task that is behind
/// may catch up by at most this time.
const BURST: Duration = Duration::from_millis(50);

/// The most keys in a page of a job that yields to clients.
pub(super) const YIELDING_PAGE_KEYS_MAX: usize = 50;

/// The shortest interval between two pages of jobs that yield to clients, on one node.
pub(super) const YIELDING_INTERVAL: Duration = Duration::from_millis(2);

/// A node counts as having clients if it gets more commands than this in `LOAD_WINDOW`. Clients that only
/// watch a job's progress send fewer.
const IDLE_COMMANDS_MAX: u64 = 20;
const LOAD_WINDOW: Duration = Duration::from_millis(100);

/// Measures whether this node is serving clients, directly or through forwarded requests.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The start of the current window, and the node's count of commands then.
    window: (Time, u64),
    has_clients: bool,
}

impl Load {
    pub(super) fn measure(&mut self, now: Time, commands: u64) {
        if now.since(self.window.0) >= LOAD_WINDOW {
            self.has_clients = commands.saturating_sub(self.window.1) > IDLE_COMMANDS_MAX;
            self.window = (now, commands);
        }
    }

    pub(super) fn has_clients(&self) -> bool {
        self.has_clients
    }

    /// Whether a job must yield to clients, on this node or on another.
    pub(super) fn holds_back(&self, job: &Job) -> bool {
        job.rate == 0 && (self.has_clients || job.reports.values().any(|report| report.has_clients))
    }
}

/// The pace of one job on one shard.
#[derive(Debug)]
pub(super) struct Pace {
    keys: usize,
    /// Whether pages still grow fast, as they do until the first conflict or failure.
    is_slow_start: bool,
    /// The number of consecutive conflicts.
    conflicts: u32,
    /// During a bisection, the number of upcoming keys among which one key is known to fail.
    suspects: usize,
    /// When the last page was due, and the number of keys that it has committed.
    last_page: (Time, usize),
}

impl Pace {
    pub(super) fn new(now: Time) -> Self {
        Self { keys: 1, is_slow_start: true, conflicts: 0, suspects: 0, last_page: (now, 0) }
    }

    /// When the next page may start, if each key is to take `interval`.
    pub(super) fn due_at(&self, interval: Duration) -> Time {
        self.last_page.0 + interval * self.last_page.1 as u32
    }

    /// Starts a page that is due. Returns the page's number of keys, and whether the page locks them.
    pub(super) fn start(&mut self, now: Time, interval: Duration) -> (usize, bool) {
        let due = self.due_at(interval);
        self.last_page = (due + now.since(due).saturating_sub(BURST), 0);
        let allowed =
            BURST.as_nanos().checked_div(interval.as_nanos()).map_or(usize::MAX, |keys| keys as usize);
        let wanted = if self.suspects > 0 { self.suspects / 2 } else { self.keys };
        (wanted.min(allowed).max(1), self.conflicts >= CONFLICTS_MAX)
    }

    pub(super) fn record_commit(&mut self, keys: usize, took: Duration) {
        self.last_page.1 = keys;
        let has_locked = std::mem::take(&mut self.conflicts) >= CONFLICTS_MAX;
        self.suspects = self.suspects.saturating_sub(keys);
        self.keys = match () {
            () if took > PAGE_TIME_MAX => keys.div_ceil(2).max(1),
            () if keys < self.keys => self.keys,
            () if self.is_slow_start || has_locked => self.keys * 4,
            () => self.keys + self.keys / 4 + 1,
        }
        .min(PAGE_KEYS_MAX);
    }

    pub(super) fn record_conflict(&mut self, keys: usize) {
        self.conflicts += 1;
        self.halve(keys);
    }

    pub(super) fn record_failure(&mut self, keys: usize) {
        self.suspects = keys;
        self.halve(keys);
    }

    fn halve(&mut self, keys: usize) {
        (self.keys, self.is_slow_start) = ((keys / 2).max(1), false);
    }
}

#[cfg(test)]
mod tests {
    use super::{PAGE_KEYS_MAX, Pace};
    use base::{Duration, Time};

    fn at_full_size() -> Pace {
        Pace { keys: PAGE_KEYS_MAX, ..Pace::new(Time::default()) }
    }

    #[test]
    fn any_failing_key_is_found_by_bisection() {
        for bad in 0..PAGE_KEYS_MAX {
            let (mut pace, mut cursor) = (at_full_size(), 0);
            let is_found = (0..12).any(|_| {
                let (keys, _) = pace.start(Time::default(), Duration::ZERO);
                if (cursor..cursor + keys).contains(&bad) {
                    pace.record_failure(keys);
                    return keys == 1;
                }
                pace.record_commit(keys, Duration::ZERO);
                cursor += keys;
                false
            });
            assert!(is_found, "key {bad}");
        }
    }

    #[test]
    fn a_page_that_conflicts_is_halved_and_then_locked() {
        let mut pace = at_full_size();
        for wanted in [(1000, false), (500, false), (250, true)] {
            assert_eq!(pace.start(Time::default(), Duration::ZERO), wanted);
            pace.record_conflict(wanted.0);
        }
    }
}
