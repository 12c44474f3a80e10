//! Tests of the open batch and the entries in flight.

use super::{BatchEnd, Proposals};
use crate::tests::{GROUP, TestNode, follower, leader};
use base::{DatabaseId, Entry, Term, UnixMillis};
use bytes::Bytes;
use env::request::{Outcome, Waiter};
use raft::Raft;
use shard::op::Op;

/// Proposes one operation in an entry of its own, and returns that entry.
fn propose(proposals: &mut Proposals, raft: &mut Raft, node: &mut TestNode, waiter: Waiter) -> Entry {
    proposals.push(waiter, &Op::Tick, false);
    assert!(proposals.propose(raft, &mut node.env, UnixMillis(5), None).is_none());
    raft.log().get(raft.last_index()).unwrap().clone()
}

#[test]
fn barrier_waits_for_the_last_pending_batch() {
    let (mut proposals, mut raft, mut node) = (Proposals::new(GROUP), leader(), TestNode::new());
    assert!(!proposals.add_barrier(1), "nothing is pending");
    let first = propose(&mut proposals, &mut raft, &mut node, Waiter::None);
    assert!(proposals.add_barrier(2));
    proposals.push(Waiter::None, &Op::Tick, false);
    assert!(proposals.add_barrier(3));
    let second = propose(&mut proposals, &mut raft, &mut node, Waiter::None);
    assert_eq!(proposals.take(&mut node.context(), &first).barriers, [2]);
    assert_eq!(proposals.take(&mut node.context(), &second).barriers, [3]);
}

#[test]
fn entry_of_a_later_term_fails_all_proposals_from_its_index_on() {
    let (mut proposals, mut raft, mut node) = (Proposals::new(GROUP), leader(), TestNode::new());
    let waiters = [node.command_of(1), node.command_of(2)];
    let [first, _] = waiters.map(|waiter| propose(&mut proposals, &mut raft, &mut node, waiter));
    let foreign = Entry { term: Term(first.term.0 + 1), ..first };
    assert!(proposals.take(&mut node.context(), &foreign).waiters.is_empty());
    let outcomes = node.outcomes();
    assert!(outcomes.iter().all(|(_, outcome)| matches!(outcome, Outcome::NotLeader(None))));
    assert_eq!(Vec::from_iter(outcomes.iter().map(|(waiter, _)| *waiter)), waiters);
    assert!(!proposals.has_inflight());
}

#[test]
fn refused_batch_returns_its_waiters_and_ends_its_removals() {
    for (mut raft, end) in [(follower(&[1, 2, 3], &[]), BatchEnd::Open), (leader(), BatchEnd::Missed)] {
        let (mut proposals, mut node) = (Proposals::new(GROUP), TestNode::new());
        let waiter = node.command_of(1);
        proposals.mark_removing(&mut node.context(), (DatabaseId(1), Bytes::from_static(b"k")), 10);
        proposals.push(waiter, &Op::Tick, false);
        proposals.set_batch_end(end);
        assert!(proposals.is_removing(DatabaseId(1), b"k"));
        let (batch, _) = proposals.propose(&mut raft, &mut node.env, UnixMillis(5), None).unwrap();
        assert_eq!(batch.waiters, [waiter]);
        assert!(!proposals.is_removing(DatabaseId(1), b"k") && !proposals.has_open_batch());
    }
}

#[test]
fn late_client_times_out_but_the_participant_keeps_waiting() {
    let (mut proposals, mut raft, mut node) = (Proposals::new(GROUP), leader(), TestNode::new());
    proposals.push(node.command_of(1), &Op::Tick, false);
    let entry = propose(&mut proposals, &mut raft, &mut node, Waiter::Participant(7));
    node.wait_ms(200);
    proposals.time_out(&mut node.context(), true, |_, _| true);
    assert!(matches!(node.outcomes()[..], [(Waiter::Client(_), Outcome::Unknown)]));
    assert_eq!(proposals.take(&mut node.context(), &entry).waiters, [Waiter::None, Waiter::Participant(7)]);
}
