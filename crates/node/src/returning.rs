//! Waiting for clients who were just answered to come back (decisions 23 and 24 in `docs/decisions`).
//!
//! Where many share a round, of the disk or of a commit, clients that wait for their answers fall into two halves, of which one has its round while the
//! other waits for that: twice the rounds, and twice the wait. So the next round waits for those who were just answered, for no longer than
//! a round takes; and where they don't come, it soon stops trying. Nothing but speed rests on it.

use base::{Duration, Time};

/// Fewer in a round aren't waited for to come again.
const AWAITED_MIN: usize = 4;
/// However slow a round is, they aren't waited for longer.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// After waiting in vain again and again, so many rounds go without.
const PAUSE_ROUNDS_MAX: u32 = 256;

/// Who is expected for the next round.
#[derive(Debug, Default)]
pub(crate) struct Returning {
    /// So many by then, with those who were there already.
    expected: Option<(usize, Time)>,
    /// How many rounds went without waiting after the last time that was in vain, and how many are still to.
    pause: u32,
    pause_left: u32,
}

impl Returning {
    /// A round that took so long has answered so many, and `there` wait for the next.
    pub(crate) fn answered(&mut self, now: Time, took: Duration, answered: usize, there: usize) {
        self.pause_left = self.pause_left.saturating_sub(1);
        // Not for the very last: somebody always has something else to do.
        self.expected = (answered >= AWAITED_MIN && self.pause_left == 0)
            .then(|| (there + answered - answered / 4, now + took.min(WAIT_MAX)));
    }

    /// Ends the waiting if enough are there, or if its time is over.
    pub(crate) fn count(&mut self, now: Time, there: usize) {
        match self.expected {
            Some((enough, _)) if there >= enough => self.pause /= 2,
            Some((_, until)) if now >= until => {
                self.pause = (2 * self.pause + 1).min(PAUSE_ROUNDS_MAX);
                self.pause_left = self.pause;
            }
            _ => return,
        }
        self.expected = None;
    }

    /// The next round has begun without them.
    pub(crate) fn forget(&mut self) {
        self.expected = None;
    }

    /// Until when somebody is waited for, if anybody is.
    pub(crate) fn until(&self) -> Option<Time> {
        self.expected.map(|(_, until)| until)
    }
}
