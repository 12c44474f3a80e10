//! Group commit for groups with a single replica.
//!
//! A group with a single replica keeps its next entry open so that more commands share an fsync: first while
//! a write is in flight, which costs nothing, and then until the clients just answered have returned (see
//! `Linger`). Affects speed only.

use crate::linger::Linger;
use base::{Duration, GroupId, OrdSet, Time};
use storage::Token;

/// Batches up to this size linger longer. For larger batches, waiting longer for stragglers only keeps
/// clients, engine and disk from working in parallel.
pub(crate) const SMALL_BATCH: usize = 20;

/// Tracks the groups that keep a batch open, and the condition that they wait for.
#[derive(Debug, Default)]
pub struct GroupCommit {
    /// The write that the disk must finish before it would start another.
    in_flight: Option<Token>,
    linger: Linger<SMALL_BATCH>,
    groups: OrdSet<GroupId>,
    /// The number of operations queued since the last write was submitted, and the number in that write.
    queued_ops: usize,
    written_ops: usize,
}

impl GroupCommit {
    /// Counts an operation that has a waiter.
    #[inline]
    pub fn count_op(&mut self) {
        self.queued_ops += 1;
    }

    fn is_waiting(&self) -> bool {
        self.in_flight.is_some() || self.linger.deadline().is_some()
    }

    /// Whether a group may keep its batch open. If so, [`GroupCommit::take_due`] returns the group when the
    /// wait is over.
    pub fn may_defer(&mut self, group: GroupId) -> bool {
        if self.is_waiting() {
            self.groups.insert(group);
        }
        self.is_waiting()
    }

    /// Records a submitted WAL write. The write doesn't extend the wait of groups that are already waiting.
    pub(crate) fn handle_submitted(&mut self, token: Token) {
        self.linger.cancel();
        if self.groups.is_empty() {
            (self.in_flight, self.written_ops) = (Some(token), std::mem::take(&mut self.queued_ops));
        }
    }

    /// Records a completed write and its latency. `is_last`: no other write is pending.
    pub(super) fn handle_written(&mut self, token: Token, now: Time, took: Duration, is_last: bool) {
        if self.in_flight.take_if(|busy| *busy == token).is_some() {
            self.linger.handle_round(now, took, if is_last { self.written_ops } else { 0 }, self.queued_ops);
        }
    }

    /// Stops waiting for the write in flight: the disk is full, or so slow that requests may time out.
    pub(crate) fn stop_waiting(&mut self) {
        self.in_flight = None;
    }

    /// The groups that must propose now.
    pub fn take_due(&mut self, now: Time) -> OrdSet<GroupId> {
        self.linger.poll(now, self.queued_ops);
        if self.is_waiting() { OrdSet::new() } else { std::mem::take(&mut self.groups) }
    }

    /// The latest time at which the waiting groups must propose.
    pub fn deadline(&self) -> Option<Time> {
        let is_open = !self.groups.is_empty() && self.in_flight.is_none();
        is_open.then(|| self.linger.deadline().unwrap_or(Time::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use super::GroupCommit;
    use base::{Duration, GroupId, Time};
    use storage::Token;

    const GROUP: GroupId = GroupId(1);
    const TOOK: Duration = Duration::from_millis(2);

    /// Adds `count` operations and returns whether their batch stays open.
    fn arrive(group_commit: &mut GroupCommit, count: usize) -> bool {
        (0..count).for_each(|_| group_commit.count_op());
        group_commit.take_due(Time::ZERO).is_empty() && group_commit.may_defer(GROUP)
    }

    /// Submits and completes a write of `count` operations.
    fn write(group_commit: &mut GroupCommit, count: usize) {
        assert!(!arrive(group_commit, count));
        group_commit.handle_submitted(Token(1));
        group_commit.handle_written(Token(1), Time::ZERO, TOOK, true);
    }

    #[test]
    fn single_client_never_waits() {
        let mut group_commit = GroupCommit::default();
        write(&mut group_commit, 1);
        assert!(!arrive(&mut group_commit, 1));
    }

    #[test]
    fn alternating_batches_merge() {
        let mut group_commit = GroupCommit::default();
        assert!(!arrive(&mut group_commit, 20));
        group_commit.handle_submitted(Token(1));
        assert!(arrive(&mut group_commit, 20));
        group_commit.handle_written(Token(1), Time::ZERO, TOOK, true);
        assert!(arrive(&mut group_commit, 14));
        assert_eq!(group_commit.deadline(), Some(Time::ZERO + TOOK));
        assert!(!arrive(&mut group_commit, 1));
    }

    #[test]
    fn few_writes_wait_when_clients_do_not_return() {
        let mut group_commit = GroupCommit::default();
        let waited = (0..10_000).filter(|_| {
            write(&mut group_commit, 8);
            let waits = arrive(&mut group_commit, 1);
            assert_eq!(group_commit.take_due(Time::ZERO + TOOK * 2).contains(&GROUP), waits);
            waits
        });
        assert!((30..60).contains(&waited.count()));
    }

    #[test]
    fn other_groups_writes_do_not_extend_the_wait() {
        let mut group_commit = GroupCommit::default();
        group_commit.handle_submitted(Token(1));
        assert!(arrive(&mut group_commit, 1));
        group_commit.handle_submitted(Token(2));
        group_commit.handle_written(Token(1), Time::ZERO, TOOK, false);
        assert!(group_commit.take_due(Time::ZERO).contains(&GROUP));
        write(&mut group_commit, 8);
        assert!(arrive(&mut group_commit, 1));
        group_commit.handle_submitted(Token(3));
        assert_eq!(group_commit.deadline(), Some(Time::ZERO));
        assert!(group_commit.take_due(Time::ZERO).contains(&GROUP));
    }

    /// Otherwise two writes would always be in flight, and every command would wait for three.
    #[test]
    fn batch_stays_open_until_the_last_write_completes() {
        let mut group_commit = GroupCommit::default();
        group_commit.handle_submitted(Token(1));
        group_commit.handle_submitted(Token(2));
        assert!(arrive(&mut group_commit, 1));
        group_commit.handle_written(Token(1), Time::ZERO, TOOK, false);
        assert!(arrive(&mut group_commit, 1));
    }
}
