use super::check;
use crate::history::{History, ORDERED, Operation, Outcome, QUEUES, QueueAction, QueueIndex, Queues, Reply};

/// A second.
const S: u64 = 1_000_000_000;

fn call(action: QueueAction, called: u64, returned: u64, outcome: Outcome) -> Operation<QueueAction> {
    Operation { client: 0, action, called, returned, outcome, after: None }
}

/// An acknowledged push.
fn push(queue: QueueIndex, at: u64) -> Operation<QueueAction> {
    call(QueueAction::Push(queue), at, at + 1, Outcome::Done(Reply::Integer(1)))
}

fn values(values: &[&str]) -> Outcome {
    Outcome::Done(Reply::Values(values.iter().map(|value| Some(value.as_bytes().to_vec())).collect()))
}

fn pop(queue: QueueIndex, at: u64, outcome: Outcome) -> Operation<QueueAction> {
    call(QueueAction::Pop { queues: vec![queue], left: true }, at, at + S, outcome)
}

fn got(queue: QueueIndex, at: u64, element: &str) -> Operation<QueueAction> {
    pop(queue, at, values(&[&format!("{{q}}{queue}"), element]))
}

/// A history of `calls` in a cluster that is healthy from 100 s on, with `remained` left in queue 1.
fn history(mut calls: Vec<Operation<QueueAction>>, remained: &[&str]) -> History {
    for queue in 0..QUEUES as QueueIndex {
        let outcome = values(if queue == 1 { remained } else { &[] });
        calls.push(call(QueueAction::Remaining(queue), 900 * S, 901 * S, outcome));
    }
    let queues = Queues { calls, ..Queues::default() };
    History { queues, healthy_since: Some(100 * S), ..History::default() }
}

fn assert_passes(history: &History) {
    assert_eq!(check(history), []);
}

fn assert_violation(history: &History, fragment: &str) {
    let found = check(history);
    assert!(found.len() == 1 && found[0].text.contains(fragment), "{fragment}: {found:?}");
}

#[test]
fn elements_popped_once_or_remaining_pass() {
    assert_passes(&history(vec![push(1, 0), push(1, 1), got(1, 2, "0")], &["1"]));
}

#[test]
fn duplicate_delivery_is_detected() {
    assert_violation(&history(vec![push(1, 0), got(1, 2, "0"), got(1, 3, "0")], &[]), "twice");
    assert_violation(&history(vec![push(1, 0), got(1, 2, "0")], &["0"]), "twice");
    assert_violation(&history(vec![push(1, 0)], &["0", "0"]), "twice");
}

#[test]
fn reply_to_a_disconnected_client_counts_as_a_pop() {
    let Outcome::Done(reply) = values(&["{q}1", "0"]) else { panic!("`values` makes a reply") };
    let mut lost = history(vec![push(1, 200 * S)], &[]);
    assert_violation(&lost, "lost");
    lost.queues.undelivered.push(reply.clone());
    assert_passes(&lost);
    let mut doubled = history(vec![push(1, 200 * S)], &["0"]);
    doubled.queues.undelivered.push(reply);
    assert_violation(&doubled, "twice");
}

#[test]
fn phantom_element_is_detected() {
    assert_violation(&history(vec![got(1, 2, "0")], &[]), "nobody had pushed");
    let rejected = call(QueueAction::Push(1), 0, 1, Outcome::Rejected);
    assert_violation(&history(vec![rejected.clone(), got(1, 2, "0")], &[]), "nobody had pushed");
    assert_violation(&history(vec![rejected], &["0"]), "nobody had pushed");
    let later = call(QueueAction::Push(1), 9 * S, 10 * S, Outcome::Unknown);
    assert_violation(&history(vec![later, got(1, 2, "0")], &[]), "nobody had pushed");
}

#[test]
fn each_unknown_pop_excuses_one_loss_within_its_window() {
    let unknown = || pop(1, 5 * S, Outcome::Unknown);
    assert_passes(&history(vec![push(1, 0), unknown()], &[]));
    assert_violation(&history(vec![push(1, 0), push(1, 1), unknown()], &[]), "lost");
    assert_violation(&history(vec![push(1, 40 * S), unknown()], &[]), "lost");
    assert_passes(&history(
        vec![push(1, 0), push(1, 40 * S), unknown(), pop(1, 50 * S, Outcome::Unknown)],
        &[],
    ));
    let moved = call(QueueAction::Move(1, 2), 5 * S, 6 * S, Outcome::Unknown);
    assert_violation(&history(vec![push(1, 0), moved], &[]), "lost");
    assert_violation(&history(vec![push(1, 0), pop(1, 5 * S, Outcome::Rejected)], &[]), "lost");
}

#[test]
fn disconnect_in_a_healthy_cluster_excuses_no_loss() {
    let mut lost = history(vec![push(1, 200 * S), pop(1, 199 * S, Outcome::Unknown)], &[]);
    lost.queues.abandoned.insert(1);
    assert_violation(&lost, "lost");
}

#[test]
fn single_producer_order_holds_unless_requeued() {
    let pops = |queue| vec![push(queue, 0), push(queue, 2), got(queue, 50 * S, "1"), got(queue, 52 * S, "0")];
    assert_violation(&history(pops(ORDERED), &[]), "pushed it before");
    assert_passes(&history(pops(1), &[]));
    let mut away = pops(ORDERED);
    away.push(pop(ORDERED, 40 * S, Outcome::Unknown));
    assert_passes(&history(away, &[]));
}

#[test]
fn client_that_waits_beside_an_element_is_detected() {
    let waits = |queue, from: u64| {
        let action = QueueAction::Pop { queues: vec![queue], left: true };
        call(action, from * S, (from + 3) * S, Outcome::Done(Reply::Nil))
    };
    assert_violation(&history(vec![push(1, 201 * S), waits(1, 200)], &["0"]), "wasn't woken");
    assert_violation(&history(vec![push(1, 0), waits(1, 200), got(1, 201 * S, "0")], &[]), "wasn't woken");
    assert_passes(&history(vec![push(1, 0), waits(1, 200), got(1, 200 * S, "0")], &[]));
    assert_passes(&history(vec![push(1, 202 * S), waits(1, 200)], &["0"]));
    assert_passes(&history(vec![push(1, 0), waits(2, 200), waits(1, 98)], &["0"]));
    let with_split =
        |at| History { split_times: vec![at], ..history(vec![push(1, 201 * S), waits(1, 200)], &["0"]) };
    assert_passes(&with_split(202 * S));
    for at in [200 * S, 201 * S + S / 4, 203 * S - S / 4] {
        assert_violation(&with_split(at), "wasn't woken");
    }
}

#[test]
fn pipelined_pop_waits_only_once_its_predecessor_has_ended() {
    let nil = |queue, returned| {
        call(
            QueueAction::Pop { queues: vec![queue], left: true },
            200 * S,
            returned,
            Outcome::Done(Reply::Nil),
        )
    };
    let calls = |after| vec![push(1, 201 * S), nil(2, 203 * S), Operation { after, ..nil(1, 204 * S) }];
    assert_passes(&history(calls(Some(1)), &["0"]));
    assert_violation(&history(calls(None), &["0"]), "wasn't woken");
}

#[test]
fn prompt_timeout_beside_an_element_is_detected() {
    let nil = || pop(1, 5 * S, Outcome::Done(Reply::Nil));
    assert_violation(&history(vec![push(1, 0), nil()], &["0"]), "timed out beside");
    assert_violation(&history(vec![push(1, 0), nil(), got(1, 7 * S, "0")], &[]), "timed out beside");
    assert_passes(&history(vec![push(1, 0), nil(), got(1, 6 * S, "0")], &[]));
    assert_passes(&history(vec![push(1, 5 * S), nil()], &["0"]));
    assert_passes(&history(vec![push(2, 0), nil(), got(2, 7 * S, "0")], &[]));
    assert_passes(&history(vec![push(1, 0), pop(1, S, Outcome::Unknown), nil()], &["0"]));
}
