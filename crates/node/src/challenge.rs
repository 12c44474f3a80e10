//! Decides whether a second process may take a member's place, for example a process that runs on a copy of
//! the member's directory. If the first process is still heard, it stays. Both drivers run this check before
//! they accept the second process's link.

use base::Duration;

/// The interval at which a driver calls [`Challenge::poll`]. Polls are counted, not timed, so that a stall of
/// this node doesn't count as a silence of the first process.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The first process counts as gone after this many silent polls. A running process sends a heartbeat or a
/// keepalive far more often.
const SILENT_POLLS: u32 = 20;
/// How many polls the second process waits for the first to end.
const POLLS_MAX: u32 = 40;

/// Watches the first process, which has the link, for signs of life.
#[derive(Clone, Copy, Debug, Default)]
pub struct Challenge {
    polls: u32,
    silent_polls: u32,
    last_reads: u64,
    /// An injected bug: traffic doesn't end a silence.
    ignores_traffic: bool,
}

/// The result of a challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incumbent {
    /// The first process has ended or fallen silent, so the second process takes its place.
    Gone,
    /// The first process keeps answering, so the second process is refused.
    Answers,
}

impl Challenge {
    /// A challenge with the injected bugs of `config`.
    pub fn new(config: &env::api::Config) -> Self {
        let _ = config;
        Self { ignores_traffic: base::bug!(config.bugs.challenge_ignores_traffic), ..Self::default() }
    }

    /// Takes the number of reads from the first process's link so far, or `None` if that link has ended.
    pub fn poll(&mut self, reads: Option<u64>) -> Option<Incumbent> {
        let Some(reads) = reads else { return Some(Incumbent::Gone) };
        let has_sent = std::mem::replace(&mut self.last_reads, reads) != reads || self.polls == 0;
        let has_sent = has_sent && !self.ignores_traffic;
        self.silent_polls = if has_sent { 0 } else { self.silent_polls + 1 };
        self.polls += 1;
        match (self.silent_polls >= SILENT_POLLS, self.polls > POLLS_MAX) {
            (true, _) => Some(Incumbent::Gone),
            (false, is_over) => is_over.then_some(Incumbent::Answers),
        }
    }
}
