//! When a copy that is alone keeps its next entry open, so that more commands share a sync (`docs/decisions/0023-gathering.md`).
//!
//! While a write is under way, that costs nothing. But clients that wait for their answers then fall into two halves, of which one is synced while the
//! other waits for that: twice the syncs, and twice the wait. So the next write also waits for those who were just answered to come back, for no
//! longer than a write takes; and where they don't, it soon stops trying. Nothing but speed rests on any of it.

use base::{Duration, GroupId, Time};
use std::collections::BTreeSet;
use storage::Token;

/// Fewer operations in a write aren't waited for to come again.
const AWAITED_MIN: usize = 4;
/// However slow the disk is, they aren't waited for longer.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// After waiting in vain again and again, so many writes go without.
const PAUSE_WRITES_MAX: u32 = 256;

/// Who keeps an entry open, and for what.
#[derive(Debug, Default)]
pub(crate) struct Gathering {
    state: State,
    groups: BTreeSet<GroupId>,
    /// Operations that were taken since the last write was given, and those before it.
    taken: usize,
    written: usize,
    /// How many writes went without waiting after the last time that was in vain, and how many are still to.
    pause: u32,
    pause_left: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Nothing is waited for.
    #[default]
    Idle,
    /// The disk wouldn't begin with another write before it has done this one.
    Busy(Token),
    /// So many operations are expected by then.
    Expecting(usize, Time),
}

impl Gathering {
    /// A group has taken an operation.
    #[inline]
    pub(crate) fn take(&mut self) {
        self.taken += 1;
    }

    /// Whether a group may keep its next entry open. If so, it is named by [`Gathering::due`] when that is over.
    pub(crate) fn lets(&mut self, group: GroupId) -> bool {
        if self.state != State::Idle {
            self.groups.insert(group);
        }
        self.state != State::Idle
    }

    /// The disk was given a write for the log. Who waits already isn't put off for it.
    pub(crate) fn given(&mut self, token: Token) {
        if self.groups.is_empty() {
            (self.state, self.written) = (State::Busy(token), std::mem::take(&mut self.taken));
        } else if !matches!(self.state, State::Busy(_)) {
            self.state = State::Idle;
        }
    }

    /// The disk has done a write in this time; `is_last` if it has no other.
    pub(super) fn done(&mut self, token: Token, now: Time, took: Duration, is_last: bool) {
        if self.state != State::Busy(token) {
            return;
        }
        self.pause_left = self.pause_left.saturating_sub(1);
        self.state = if is_last && self.written >= AWAITED_MIN && self.pause_left == 0 {
            // Not for the very last: somebody always has something else to do.
            State::Expecting(self.taken + self.written - self.written / 4, now + took.min(WAIT_MAX))
        } else {
            State::Idle
        };
    }

    /// The disk is full, or takes so long that clients' time must be watched.
    pub(crate) fn give_up(&mut self) {
        if matches!(self.state, State::Busy(_)) {
            self.state = State::Idle;
        }
    }

    /// The groups that must propose now.
    pub(crate) fn due(&mut self, now: Time) -> BTreeSet<GroupId> {
        match self.state {
            State::Expecting(count, _) if self.taken >= count => self.pause /= 2,
            State::Expecting(_, until) if now >= until => {
                self.pause = (2 * self.pause + 1).min(PAUSE_WRITES_MAX);
                self.pause_left = self.pause;
            }
            State::Busy(_) | State::Expecting(..) => return BTreeSet::new(),
            State::Idle => {}
        }
        self.state = State::Idle;
        std::mem::take(&mut self.groups)
    }

    /// When some must at the latest.
    pub(crate) fn deadline(&self) -> Option<Time> {
        match self.state {
            _ if self.groups.is_empty() => None,
            State::Idle => Some(Time::ZERO),
            State::Busy(_) => None,
            State::Expecting(_, until) => Some(until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1);
    const TOOK: Duration = Duration::from_millis(2);

    /// So many operations come; whether their entry stays open.
    fn come(gathering: &mut Gathering, count: usize) -> bool {
        (0..count).for_each(|_| gathering.take());
        gathering.due(Time::ZERO).is_empty() && gathering.lets(GROUP)
    }

    /// A write of so many operations was done a moment ago.
    fn write(gathering: &mut Gathering, count: usize) {
        assert!(!come(gathering, count));
        gathering.given(Token(1));
        gathering.done(Token(1), Time::ZERO, TOOK, true);
    }

    #[test]
    fn a_single_client_is_never_waited_for() {
        let mut gathering = Gathering::default();
        write(&mut gathering, 1);
        assert!(!come(&mut gathering, 1));
    }

    #[test]
    fn two_halves_become_one() {
        let mut gathering = Gathering::default();
        assert!(!come(&mut gathering, 20));
        gathering.given(Token(1));
        assert!(come(&mut gathering, 20));
        gathering.done(Token(1), Time::ZERO, TOOK, true);
        assert!(come(&mut gathering, 14));
        assert_eq!(gathering.deadline(), Some(Time::ZERO + TOOK));
        assert!(!come(&mut gathering, 1));
    }

    #[test]
    fn where_nobody_comes_back_few_writes_wait() {
        let mut gathering = Gathering::default();
        let waited = (0..10_000).filter(|_| {
            write(&mut gathering, 8);
            let waits = come(&mut gathering, 1);
            assert_eq!(gathering.due(Time::ZERO + TOOK).contains(&GROUP), waits);
            waits
        });
        assert!((30..60).contains(&waited.count()));
    }

    #[test]
    fn writes_of_other_groups_put_nobody_off() {
        let mut gathering = Gathering::default();
        gathering.given(Token(1));
        assert!(come(&mut gathering, 1));
        gathering.given(Token(2));
        gathering.done(Token(1), Time::ZERO, TOOK, false);
        assert!(gathering.due(Time::ZERO).contains(&GROUP));
        write(&mut gathering, 8);
        assert!(come(&mut gathering, 1));
        gathering.given(Token(3));
        assert_eq!(gathering.deadline(), Some(Time::ZERO));
        assert!(gathering.due(Time::ZERO).contains(&GROUP));
    }

    /// Else there are two writes under way for ever, and every command waits for three.
    #[test]
    fn nothing_is_written_while_the_last_write_still_waits_for_the_disk() {
        let mut gathering = Gathering::default();
        gathering.given(Token(1));
        gathering.given(Token(2));
        assert!(come(&mut gathering, 1));
        gathering.done(Token(1), Time::ZERO, TOOK, false);
        assert!(come(&mut gathering, 1));
    }
}
