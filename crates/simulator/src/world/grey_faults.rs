//! Grey faults, under which a process still runs: too little CPU time, clients that read slowly, and a copy
//! of the process that dials its peers.

use super::{Event, MILLI, Program, World};
use crate::checkers::Violation;
use node::api::{ClientId, Input};
use node::challenge::{Challenge, Incumbent, POLL_INTERVAL};

/// A starved process runs for the first tenth of every such period.
const QUOTA_PERIOD: u64 = 200 * MILLI;
/// The longest that a slow client leaves a reply unread.
const READ_DELAY_MAX: u64 = 300 * MILLI;

/// The grey faults of a host.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GreyState {
    pub is_starved: bool,
    pub has_slow_readers: bool,
    /// The number of active overloads, under which processing takes long.
    pub overloads: u32,
}

impl GreyState {
    /// Whether the time to a reply has no bound.
    pub(super) fn delays_replies(self) -> bool {
        self.is_starved || self.has_slow_readers || self.overloads > 0
    }

    /// The first moment from `at` on at which the process runs.
    pub(super) fn next_slice(self, at: u64) -> u64 {
        let is_throttled = self.is_starved && at % QUOTA_PERIOD >= QUOTA_PERIOD / 10;
        if is_throttled { at.next_multiple_of(QUOTA_PERIOD) } else { at }
    }
}

impl<P: Program> World<P> {
    pub(crate) fn set_starved(&mut self, host: usize, is_starved: bool) {
        self.hosts[host].grey.is_starved = is_starved;
        self.hosts[host].stalled_until = self.now + QUOTA_PERIOD;
    }

    pub(crate) fn set_slow_readers(&mut self, host: usize, are_slow: bool) {
        self.hosts[host].grey.has_slow_readers = are_slow;
        self.hosts[host].stalled_until = self.now + READ_DELAY_MAX;
    }

    /// Delays a reply that would arrive at `at`, and meanwhile reports a backlog that throttles its client.
    pub(super) fn read_slowly(&mut self, host: usize, client: ClientId, at: u64) -> u64 {
        let at = at.max(self.now + self.rngs.network.below(READ_DELAY_MAX));
        self.inject(host, Input::Backlog { client, bytes: self.settings.config.client_output_bytes_max / 2 });
        self.queue.schedule(at, Event::Drained { host, client });
        at
    }

    /// A copy of the host's process dials every other host. Only those hosts' decision is simulated: a
    /// refused copy can do nothing, and an accepted copy acts as the member itself.
    pub(crate) fn start_copy(&mut self, original: usize) {
        for judge in (0..self.hosts.len()).filter(|judge| *judge != original) {
            // A host without a link to the original can't ask whether the original still runs.
            if self.frames_received(judge, original).is_some() {
                self.handle_challenge(judge, original, self.now, Challenge::new(&self.settings.config));
            }
        }
    }

    pub(super) fn handle_challenge(
        &mut self,
        judge: usize,
        original: usize,
        since: u64,
        mut challenge: Challenge,
    ) {
        match challenge.poll(self.frames_received(judge, original)) {
            None => {
                let at = self.now + POLL_INTERVAL.as_nanos() as u64;
                self.queue.schedule(at, Event::Challenge { judge, original, since, challenge });
            }
            Some(Incumbent::Answers) => base::mark!("copy_is_refused"),
            Some(Incumbent::Gone) if self.injector.sole_fault_since().is_some_and(|at| at <= since) => {
                let text =
                    format!("host {judge} has accepted a copy of host {original}, which runs undisturbed");
                self.report(Violation::new("copies", text));
            }
            Some(Incumbent::Gone) => self.break_link(judge, original, Some(1)),
        }
    }
}
