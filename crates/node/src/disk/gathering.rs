//! When a copy that is alone keeps its next entry open, so that more commands share a sync: while a write is under way, which costs nothing, and then
//! until those who were answered [have come back](crate::returning). Nothing but speed rests on it.

use crate::returning::Returning;
use base::{Duration, GroupId, Time};
use std::collections::BTreeSet;
use storage::Token;

/// Where more share a sync, waiting longer for the rest only keeps clients, engine and disk from working at the same time.
pub(crate) const FEW: usize = 20;

/// Who keeps an entry open, and for what.
#[derive(Debug, Default)]
pub(crate) struct Gathering {
    /// The disk wouldn't begin with another write before it has done this one.
    busy: Option<Token>,
    returning: Returning<FEW>,
    groups: BTreeSet<GroupId>,
    /// Operations that were taken since the last write was given, and those before it.
    taken: usize,
    written: usize,
}

impl Gathering {
    /// A group has taken an operation that somebody waits for.
    #[inline]
    pub(crate) fn take(&mut self) {
        self.taken += 1;
    }

    fn waits(&self) -> bool {
        self.busy.is_some() || self.returning.until().is_some()
    }

    /// Whether a group may keep its next entry open. If so, it is named by [`Gathering::due`] when that is over.
    pub(crate) fn lets(&mut self, group: GroupId) -> bool {
        if self.waits() {
            self.groups.insert(group);
        }
        self.waits()
    }

    /// The disk was given a write for the log. Who waits already isn't put off for it.
    pub(crate) fn given(&mut self, token: Token) {
        self.returning.forget();
        if self.groups.is_empty() {
            (self.busy, self.written) = (Some(token), std::mem::take(&mut self.taken));
        }
    }

    /// The disk has done a write in this time; `is_last` if it has no other.
    pub(super) fn done(&mut self, token: Token, now: Time, took: Duration, is_last: bool) {
        if self.busy.take_if(|busy| *busy == token).is_some() {
            self.returning.answered(now, took, if is_last { self.written } else { 0 }, self.taken);
        }
    }

    /// The disk is full, or takes so long that clients' time must be watched.
    pub(crate) fn give_up(&mut self) {
        self.busy = None;
    }

    /// The groups that must propose now.
    pub(crate) fn due(&mut self, now: Time) -> BTreeSet<GroupId> {
        self.returning.count(now, self.taken);
        if self.waits() { BTreeSet::new() } else { std::mem::take(&mut self.groups) }
    }

    /// When some must at the latest.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let is_open = !self.groups.is_empty() && self.busy.is_none();
        is_open.then(|| self.returning.until().unwrap_or(Time::ZERO))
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
            assert_eq!(gathering.due(Time::ZERO + TOOK * 2).contains(&GROUP), waits);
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
