//! Scenarios that break simpler designs, one test each. Where a single rule prevents the failure, the test
//! also shows it failing without that rule.

use crate::harness::store::{Action, DB, Step, key};
use crate::harness::{Sent, World, ms, shard};
use base::{NodeId, OrdMap, SessionId};
use twophase::bugs::Bugs;
use twophase::{
    CoordinatorConfig, Decision, Mode, Operation, Outcome, ParticipantConfig, Participants, Progress,
    ReplyBody, Request, RequestBody, Requester, TxnStatus,
};

/// Runs a scenario and returns the violation found, if any.
fn violation(scenario: fn(&mut World), configure: fn(&mut ParticipantConfig), bugs: Bugs) -> Option<String> {
    let mut world = World::with(1, 3, 2, bugs, configure, |_: &mut CoordinatorConfig| {});
    world.tolerant = true;
    scenario(&mut world);
    world.drain_and_check();
    world.violation
}

fn holds(scenario: fn(&mut World)) {
    holds_with(scenario, |_| {});
}

fn holds_with(scenario: fn(&mut World), configure: fn(&mut ParticipantConfig)) {
    assert_eq!(violation(scenario, configure, Bugs::default()), None);
}

/// Outcomes are forgotten almost at once.
fn fast_gc(config: &mut ParticipantConfig) {
    config.watermark_lag = ms(100);
    config.gc_every = ms(20);
}

fn append(name: &str, value: u64) -> Vec<Action> {
    vec![Action::Append(key(name), value)]
}

fn read(name: &str) -> Vec<Action> {
    vec![Action::Read(key(name))]
}

fn prepare_to(number: u32, of: u32) -> impl Fn(&Sent) -> bool {
    move |sent| {
        matches!(sent, Sent::Request(to, Request { from: Requester::Coordinator(session), body: RequestBody::Prepare(_) })
            if *to == shard(number) && session.node == NodeId(of))
    }
}

fn outcomes_of(coordinator: u32) -> impl Fn(&Sent) -> bool {
    move |sent| {
        matches!(sent, Sent::Request(_, Request { from: Requester::Coordinator(session), body: RequestBody::Resolve { .. } })
            if session.node == NodeId(coordinator))
    }
}

fn votes_to(coordinator: u32) -> impl Fn(&Sent) -> bool {
    move |sent| {
        let Sent::Reply(Requester::Coordinator(session), reply) = sent else { return false };
        let vote = matches!(
            reply.body,
            ReplyBody::Status { status: TxnStatus::Prepared(_) | TxnStatus::Committed(_), .. }
        );
        vote && session.node == NodeId(coordinator)
    }
}

/// T prepares on B. A rejects it, because a younger transaction holds the lock. A duplicate of the Prepare
/// reaches A later.
fn rejection_with_duplicate(world: &mut World) {
    world.hold(prepare_to(1, 1));
    let first = world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
    world.run(ms(10));
    // A younger transaction takes the lock on A, and its outcome is delayed.
    world.hold(outcomes_of(2));
    world.hold(outcomes_of(1));
    let second = world.begin(2, OrdMap::from([(shard(1), append("x", 2)), (shard(3), append("z", 2))]));
    world.run(ms(20));
    assert!(matches!(world.outcome(second), Some(Outcome::Done(_))));
    // The duplicate arrives before the coordinator's reaction to the rejection.
    let duplicate = world.take_back(prepare_to(1, 1)).expect("it is held back");
    world.hold(prepare_to(2, 1));
    world.deliver(Sent::clone(&duplicate));
    world.run(ms(20));
    let outcomes = world.take_back_all(outcomes_of(2));
    outcomes.into_iter().for_each(|outcome| world.deliver(outcome));
    world.run(ms(20));
    world.deliver(duplicate);
    world.run(ms(700));
    world.release();
    world.run(ms(1_000));
    assert!(world.outcome(first).is_some() || world.violation.is_some());
}

#[test]
fn unlogged_rejection_is_not_an_abort() {
    holds(rejection_with_duplicate);
    assert!(
        violation(rejection_with_duplicate, |_| {}, Bugs { refusal_is_an_abort: true, ..Bugs::default() })
            .is_some()
    );
}

/// The participants commit, resolve and forget a transaction. The coordinator has received no vote, and
/// queries.
fn absent_after_forgetting(world: &mut World) {
    world.hold(votes_to(1));
    let client = world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
    world.run(ms(2_000));
    assert!(world.shards.values().all(|shard| shard.table.is_empty()), "it is forgotten");
    world.run(ms(2_000));
    if world.violation.is_none() && world.bugs == Bugs::default() {
        assert_eq!(world.outcome(client), Some(&Outcome::Unknown));
    }
    world.lose_held_back();
}

#[test]
fn forgotten_is_never_absent() {
    holds_with(absent_after_forgetting, fast_gc);
    let bugs = Bugs { forgotten_is_absent: true, ..Bugs::default() };
    assert!(violation(absent_after_forgetting, fast_gc, bugs).is_some());
}

/// A stale `Prepared` reply, delayed or from a deposed leader, arrives after `Forgotten`.
fn a_stale_vote_after_forgotten(world: &mut World) {
    world.hold(votes_to(1));
    let forgotten = |group: u32| {
        move |sent: &Sent| {
            let Sent::Reply(Requester::Coordinator(_), reply) = sent else { return false };
            reply.from == shard(group)
                && matches!(reply.body, ReplyBody::Status { status: TxnStatus::Forgotten(_), .. })
        }
    };
    world.hold(forgotten(2));
    world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
    world.run(ms(2_000));
    let stale = world.take_back(|sent| matches!(sent, Sent::Reply(_, reply) if reply.from == shard(2)));
    world.deliver(stale.expect("a vote is held back"));
    world.run(ms(100));
    world.lose_held_back();
    world.run(ms(5_000));
}

#[test]
fn stale_prepared_after_forgotten_is_ignored() {
    let _mark = base::marks::expect("prepared_after_forgotten");
    holds_with(a_stale_vote_after_forgotten, fast_gc);
    let bugs = Bugs { forgotten_and_stale: true, ..Bugs::default() };
    assert!(violation(a_stale_vote_after_forgotten, fast_gc, bugs).is_some());
}

/// A deposed leader that still has the transaction prepared trusts `Forgotten`, and sends an abort to a third
/// shard.
fn a_late_outcome(world: &mut World) {
    world.hold(|sent| {
        let Sent::Reply(_, reply) = sent else { return false };
        reply.from == shard(3) && matches!(reply.body, ReplyBody::Status { .. })
    });
    let groups = [1, 2, 3].map(shard);
    world.begin(1, groups.iter().map(|group| (*group, append("x", 1))).collect());
    world.run(ms(1_000));
    let id = world.shards[&shard(3)].store.journal[0].0;
    assert!(matches!(world.shards[&shard(3)].table.status(id), TxnStatus::Committed(_)));
    let participants = Participants::new(groups).expect("there are some");
    let body = RequestBody::Resolve { id, participants, decision: Decision::Abort, has_results: false };
    world.send_request(shard(3), &Request { from: Requester::Shard(shard(2)), body });
    world.run(ms(50));
    world.lose_held_back();
    world.run(ms(5_000));
}

#[test]
fn late_resolve_does_not_change_outcome() {
    holds(a_late_outcome);
    assert!(violation(a_late_outcome, |_| {}, Bugs { late_resolve_wins: true, ..Bugs::default() }).is_some());
}

/// RENAME reads on A, A's leader crashes, and the next leader acknowledges a write. Then the Prepare arrives.
fn locks_in_memory_vanish(world: &mut World) {
    world.single_shard(shard(1), append("a", 1));
    world.run(ms(10));
    let seen = world.peek(shard(1), &key("a")).expect("nobody holds it");
    world.lose_leader(shard(1), false);
    world.run(ms(400));
    let changed = world.single_shard(shard(1), append("a", 2));
    world.run(ms(20));
    assert!(world.outcome(changed).is_some());
    let ops = OrdMap::from([(shard(1), append("a", 3)), (shard(2), append("b", 3))]);
    let renamed = world.begin_checked(1, ops, OrdMap::from([((shard(1), key("a")), seen)]));
    world.run(ms(100));
    if world.bugs == Bugs::default() {
        assert_eq!(world.outcome(renamed), Some(&Outcome::Conflict));
    }
}

#[test]
fn versions_are_validated_after_leader_change() {
    holds(locks_in_memory_vanish);
    assert!(
        violation(locks_in_memory_vanish, |_| {}, Bugs { versions_unchecked: true, ..Bugs::default() })
            .is_some()
    );
}

/// A write is in flight on A when a read of A and B arrives there. The writer then writes to B before the
/// read does.
fn in_flight(world: &mut World) {
    world.shards.get_mut(&shard(1)).expect("it is there").commit_delay = ms(20);
    world.hold(|sent| matches!(sent, Sent::Request(to, Request { body: RequestBody::Read { .. }, .. }) if *to == shard(2)));
    let first = world.single_shard(shard(1), append("x", 1));
    let reader = world.read(1, OrdMap::from([(shard(1), read("x")), (shard(2), read("y"))]));
    world.run_until("the change is acknowledged", ms(100), |world| world.outcome(first).is_some());
    world.run(ms(1));
    let second = world.single_shard(shard(2), append("y", 2));
    world.run_until("the next one, too", ms(100), |world| world.outcome(second).is_some());
    world.run(ms(2));
    world.release();
    world.run(ms(500));
    assert!(matches!(world.outcome(reader), Some(Outcome::Done(_))));
}

#[test]
fn read_waits_for_in_flight_proposals() {
    holds(in_flight);
    assert!(violation(in_flight, |_| {}, Bugs { reads_skip_the_barrier: true, ..Bugs::default() }).is_some());
}

fn is_deferred_result(sent: &Sent) -> bool {
    matches!(sent, Sent::Reply(_, reply)
        if reply.from == shard(1) && matches!(reply.body, ReplyBody::Deferred { progress: Progress::Done(_), .. }))
}

/// A has deferred its result. After writes to B and A, a duplicate of the request arrives there, whose
/// result overtakes the first.
fn overtaken_result(world: &mut World) {
    world.deferred = 1000;
    world.hold(is_deferred_result);
    let reader = world.read(1, OrdMap::from([(shard(1), read("x")), (shard(2), read("y"))]));
    world.run(ms(400));
    for (group, key, value) in [(2, "y", 1), (1, "x", 2)] {
        let writer = world.single_shard(shard(group), append(key, value));
        world.run_until("the change is acknowledged", ms(100), |world| world.outcome(writer).is_some());
        world.run(ms(1));
    }
    let request = world.sent.iter().find(|(_, sent)| {
        matches!(sent, Sent::Request(to, Request { body: RequestBody::Read { .. }, .. }) if *to == shard(1))
    });
    world.deliver(request.unwrap().1.clone());
    world.run(ms(400));
    let results = world.take_back_all(is_deferred_result);
    assert_eq!(results.len(), 2);
    for result in results.into_iter().rev() {
        world.deliver(result);
        world.run(ms(10));
    }
    assert!(matches!(world.outcome(reader), Some(Outcome::Done(_))));
    world.release();
}

#[test]
fn deferred_result_is_from_the_window_that_was_compared() {
    holds(overtaken_result);
    let bugs = Bugs { tokens_not_compared: true, ..Bugs::default() };
    assert!(violation(overtaken_result, |_| {}, bugs).is_some());
}

/// A read's request to B is delayed until its window on A has ended, and A and then B have changed. A
/// duplicate of the request has opened another window on A by the time of the validation.
fn reopened_window(world: &mut World) {
    let is_request = |sent: &Sent, group| matches!(sent, Sent::Request(to, Request { body: RequestBody::Read { .. }, .. }) if *to == shard(group));
    world.unleased = 1000;
    world.hold(move |sent| is_request(sent, 2));
    let reader = world.read(1, OrdMap::from([(shard(1), read("x")), (shard(2), read("y"))]));
    world.run(ms(120));
    for (group, key, value) in [(1, "x", 1), (2, "y", 2)] {
        let writer = world.single_shard(shard(group), append(key, value));
        world.run_until("the change is acknowledged", ms(100), |world| world.outcome(writer).is_some());
        world.run(ms(1));
    }
    let is_result = |sent: &Sent| is_deferred_result(sent);
    world.hold(is_result);
    let request = world.sent.iter().find(|(_, sent)| is_request(sent, 1));
    world.deliver(request.unwrap().1.clone());
    world.run(ms(10));
    assert_eq!(world.take_back_all(is_result).len(), 1);
    world.release();
    world.run(ms(500));
    assert!(matches!(world.outcome(reader), Some(Outcome::Done(_))));
}

#[test]
fn validation_fails_for_a_window_that_has_ended() {
    let _mark = base::marks::expect("window_ended_before_its_validation");
    holds(reopened_window);
    let bugs = Bugs { validation_ignores_locks: true, ..Bugs::default() };
    assert!(violation(reopened_window, |_| {}, bugs).is_some());
}

/// DBSIZE must not count a key created by a transaction that will abort, and expiry must not touch that key.
#[test]
fn aborted_transaction_leaves_no_phantom_keys() {
    holds(|world| {
        world.hold(prepare_to(2, 1));
        world.hold(outcomes_of(1));
        let rejected = vec![Action::Reject];
        let client = world.begin(1, OrdMap::from([(shard(1), append("new", 1)), (shard(2), rejected)]));
        world.run(ms(20));
        let prepared = &world.shards[&shard(1)];
        assert_eq!(prepared.store.lists.len(), 1, "it is executed");
        assert!(!prepared.table.allows(DB, Some(b"new"), Mode::Exclusive), "expiry must leave it alone");
        assert!(!prepared.table.allows(DB, None, Mode::Shared));
        let count = world.single_shard(shard(1), vec![Action::Count]);
        world.run(ms(20));
        assert_eq!(world.outcome(count), None, "it waits");
        world.release();
        world.run(ms(50));
        assert_eq!(world.outcome(client), Some(&Outcome::Rejected("no".into())));
        assert_eq!(world.lists(count), [[0]]);
    });
}

/// Subscribers must not be notified at Prepare, since the transaction may abort.
#[test]
fn aborted_transaction_emits_no_notifications() {
    holds(|world| {
        world.hold(outcomes_of(1));
        let rejected = vec![Action::Reject];
        world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), rejected)]));
        world.run(ms(20));
        world.begin(1, OrdMap::from([(shard(1), append("y", 2)), (shard(2), append("y", 2))]));
        world.run(ms(20));
        assert_eq!(world.shards[&shard(1)].store.notified, [] as [u64; 0], "the outcome isn't known here");
        world.release();
        world.run(ms(50));
        assert_eq!(world.shards[&shard(1)].store.notified, [2]);
        assert!(world.shards[&shard(1)].store.journal.iter().any(|(_, step)| *step == Step::Reverted));
    });
}

/// Readers wait for the lock of a transaction that is itself waiting on another shard.
#[test]
fn waiters_do_not_abort_the_lock_holder() {
    holds(|world| {
        // The first transaction holds B's key and waits for C.
        world.hold(prepare_to(3, 2));
        let slow = world.begin(2, OrdMap::from([(shard(2), append("hot", 1)), (shard(3), append("z", 1))]));
        world.run(ms(10));
        let client =
            world.begin(1, OrdMap::from([(shard(1), append("hot", 2)), (shard(2), append("hot", 2))]));
        world.run(ms(10));
        let readers: Vec<u64> = (0..50).map(|_| world.single_shard(shard(1), read("hot"))).collect();
        world.run(ms(800));
        world.release();
        world.run(ms(400));
        assert!(matches!(world.outcome(slow), Some(Outcome::Done(_))));
        assert!(matches!(world.outcome(client), Some(Outcome::Done(_))));
        assert!(readers.iter().all(|reader| world.lists(*reader) == [[2]]));
        assert_eq!(world.logged(|operation| matches!(operation, Operation::TryAbort { .. })), 0);
    });
}

/// Prepared on A, while B has no quorum.
#[test]
fn outcome_is_unknown_without_a_quorum() {
    let _mark = base::marks::expect("deadline_without_an_outcome");
    holds(|world| {
        world.shards.get_mut(&shard(2)).expect("it is there").has_quorum = false;
        let client = world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
        world.run(ms(20));
        let other = world.single_shard(shard(1), read("x"));
        world.run(ms(8_000));
        assert_eq!(world.outcome(client), Some(&Outcome::Unknown));
        assert_eq!(
            world.outcome(other),
            None,
            "whoever meets the lock hears TRYAGAIN from its node, and no value"
        );
        world.shards.get_mut(&shard(2)).expect("it is there").has_quorum = true;
        world.resume(shard(2));
        world.run(ms(5_000));
        assert!(world.outcome(other).is_some(), "the lock is free again");
    });
}

/// The Prepare of a pop is delivered repeatedly, also long after it was resolved.
#[test]
fn duplicate_prepare_is_not_executed_again() {
    fn twice(world: &mut World) {
        let ops = OrdMap::from([(shard(1), append("popped", 1)), (shard(2), append("pushed", 1))]);
        let client = world.begin(1, ops);
        world.run(ms(10));
        assert!(matches!(world.outcome(client), Some(Outcome::Done(_))));
        let prepares: Vec<Sent> = world
            .sent
            .iter()
            .map(|(_, sent)| sent)
            .filter(|sent| prepare_to(1, 1)(sent) || prepare_to(2, 1)(sent))
            .cloned()
            .collect();
        for pause in [0, 100, 1_000, 30_000] {
            world.run(ms(pause));
            prepares.iter().for_each(|prepare| world.deliver(prepare.clone()));
            world.run(ms(50));
        }
    }
    holds(twice);
    assert!(violation(twice, |_| {}, Bugs { no_floor: true, ..Bugs::default() }).is_some());
}

/// A coordinator restarts while its earlier Prepare is still in flight.
#[test]
fn an_evicted_session_executes_nothing() {
    holds(|world| {
        world.hold(prepare_to(1, 1));
        world.hold(prepare_to(2, 1));
        world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
        world.run(ms(10));
        world.kill_coordinator(NodeId(1));
        world.start_coordinator(NodeId(1));
        let session = SessionId { node: NodeId(1), incarnation: 1 };
        for shard in world.shards.values_mut() {
            shard.store.evicted.insert(session);
        }
        world.release();
        world.run(ms(50));
        for shard in world.shards.values() {
            assert!(shard.store.journal.is_empty() && shard.table.locks().is_empty());
        }
    });
}

/// A read in two rounds: the values of the first round must still be current in the last.
#[test]
fn multi_round_read_is_consistent() {
    fn rounds(world: &mut World) {
        let seen = world.peek(shard(1), &key("x")).expect("nobody holds it");
        let first = world.single_shard(shard(1), append("x", 1));
        world.run_until("the first change is acknowledged", ms(100), |world| world.outcome(first).is_some());
        world.run(ms(1));
        let second = world.single_shard(shard(2), append("y", 2));
        world.run_until("the second, too", ms(100), |world| world.outcome(second).is_some());
        world.run(ms(1));
        let seen = OrdMap::from([((shard(1), key("x")), seen)]);
        let reader = world.begin_checked(1, OrdMap::from([(shard(2), read("y"))]), seen);
        // Backdating the start is valid, since the first round came before both writes.
        world.clients.get_mut(&reader).expect("it is there").began = base::Time::ZERO;
        world.run(ms(100));
    }
    holds(rounds);
    assert!(violation(rounds, |_| {}, Bugs { versions_unchecked: true, ..Bugs::default() }).is_some());
}

/// A coordinator must not abort on a timeout alone.
#[test]
fn timeout_alone_does_not_abort() {
    fn impatient(world: &mut World) {
        // It is prepared everywhere, and only the coordinator lacks the votes.
        world.hold(votes_to(1));
        world.hold(|sent| matches!(sent, Sent::Request(_, Request { body: RequestBody::Query { .. }, .. })));
        world.hold(|sent| {
            matches!(
                sent,
                Sent::Request(_, Request { from: Requester::Shard(_), body: RequestBody::TryAbort { .. } })
            )
        });
        let client = world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
        world.run(ms(3_000));
        // The shards recover from each other, while the coordinator's outcomes are delayed.
        world.hold(outcomes_of(1));
        world.release_only(|sent| matches!(sent, Sent::Request(..)));
        world.run(ms(1_500));
        assert!(world.outcome(client).is_none() || world.bugs != Bugs::default());
    }
    holds(impatient);
    let bugs = Bugs { gateway_aborts_alone: true, ..Bugs::default() };
    assert!(violation(impatient, |_| {}, bugs).is_some());
}

/// Two transactions ask for two locks in opposite order.
#[test]
fn opposite_lock_order_does_not_deadlock() {
    fn crossed(world: &mut World) {
        world.hold(prepare_to(2, 1));
        world.hold(prepare_to(1, 2));
        let first = world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
        world.run(ms(10));
        let second = world.begin(2, OrdMap::from([(shard(1), append("x", 2)), (shard(2), append("y", 2))]));
        world.run(ms(10));
        world.release();
        world.run(ms(100));
        let done = |ticket| matches!(world.outcome(ticket), Some(Outcome::Done(_)));
        if !(done(first) && done(second)) {
            world.fail("they wait for each other".into());
        }
    }
    holds(crossed);
    assert!(violation(crossed, |_| {}, Bugs { older_waits_too: true, ..Bugs::default() }).is_some());
}

/// All wall clocks go back by 40 days, and coordinators and leaders restart. One shard has never seen a
/// transaction.
#[test]
fn wall_clock_regression_does_not_block_transactions() {
    fn goes_back(world: &mut World) {
        world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
        world.run(ms(500));
        assert!(world.shards[&shard(1)].table.low_watermark().0 > 0);
        // This also models correcting a clock that was far ahead.
        world.wall_at_start -= 40 * 86_400_000;
        for group in [1, 2, 3].map(shard) {
            world.lose_leader(group, false);
        }
        world.run(ms(500));
        for node in [1, 2].map(NodeId) {
            world.kill_coordinator(node);
            world.start_coordinator(node);
        }
        world.run(ms(500));
        for shards in [[1, 2], [2, 3], [1, 3]] {
            let client = world.begin(
                2,
                shards
                    .into_iter()
                    .map(|n| {
                        (
                            shard(n),
                            append(
                                &format!("z{}", shards[0] * shards[1]),
                                u64::from(100 * shards[0] + 10 * shards[1] + n),
                            ),
                        )
                    })
                    .collect(),
            );
            world.run(ms(100));
            assert!(matches!(world.outcome(client), Some(Outcome::Done(_))), "{:?}", world.outcome(client));
            world.run(ms(500));
        }
    }
    // Values are appended once: each shard has its own.
    holds_with(goes_back, fast_gc);
}

/// The participants commit a transaction, whose coordinator receives no vote in time.
fn lost_votes(world: &mut World) {
    world.hold(votes_to(1));
    world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1))]));
    world.run(ms(6_000));
    world.release();
}

#[test]
fn a_coordinator_cannot_abort_by_itself() {
    holds(lost_votes);
    assert!(violation(lost_votes, |_| {}, Bugs { gateway_aborts_alone: true, ..Bugs::default() }).is_some());
}

/// Transactions that each hold a key of shard 3 until its recovery begins, after 300 ms.
fn slow_queue(world: &mut World, length: u64) -> Vec<u64> {
    world.hold(outcomes_of(1));
    let begin = |nth| {
        world.run(ms(5));
        world.begin(
            1,
            OrdMap::from([(shard(2), append(&format!("own{nth}"), nth)), (shard(3), append("hot", nth))]),
        )
    };
    (1..=length).map(begin).collect()
}

#[test]
fn a_waiter_keeps_its_place_behind_a_holder_that_is_in_a_queue() {
    holds(|world| {
        slow_queue(world, 7);
        world.run(ms(10));
        let last = world.begin(2, OrdMap::from([(shard(1), append("x", 9)), (shard(2), append("own7", 9))]));
        world.run(ms(2_900));
        assert!(matches!(world.outcome(last), Some(Outcome::Done(_))));
        assert_eq!(world.logged(|operation| matches!(operation, Operation::TryAbort { .. })), 0);
    });
}

#[test]
fn a_queue_that_moves_may_take_most_of_the_timeout() {
    holds(|world| {
        let all = slow_queue(world, 40);
        world.run(ms(4_200));
        assert!(all.iter().all(|it| matches!(world.outcome(*it), None | Some(Outcome::Done(_)))));
        world.run(ms(900));
        assert!(
            all.iter().all(|it| matches!(world.outcome(*it), Some(Outcome::Done(_) | Outcome::TryAgain)))
        );
    });
}
