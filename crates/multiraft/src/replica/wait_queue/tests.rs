use super::{ORDERED_ELEMENTS_MAX, WaitQueue};
use base::{DatabaseId, Duration, NodeId, SessionId, Time, UnixMillis};
use bytes::Bytes;
use command::blocking::WaitCondition;
use shard::lock_set::DatabaseKey;
use shard::wait::{Demand, WaitDigest, WaitRequest, WaitToken};

const NOW: Time = Time::ZERO;
const DATABASE: DatabaseId = DatabaseId(1);
const SESSION: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const NOBODY: [u64; 0] = [];

fn token(id: u64) -> WaitToken {
    WaitToken { session: SESSION, id }
}

fn key(name: &'static str) -> DatabaseKey {
    (DATABASE, Bytes::from_static(name.as_bytes()))
}

fn request(since: u64, keys: &[&'static str]) -> WaitRequest {
    WaitRequest {
        keys: keys.iter().map(|name| (key(name), WaitCondition::KeyExists)).collect(),
        since: UnixMillis(since),
        exclusive: true,
    }
}

fn takes(count: u32) -> Demand {
    Demand { count, destination: None, cross_shard: false }
}

/// Consumers of one element each, with ids from 1.
fn queue_of(waiters: &[&[&'static str]]) -> WaitQueue {
    let mut queue = WaitQueue::default();
    for (id, keys) in (1..).zip(waiters) {
        queue.register(token(id), request(id, keys), takes(1), NOW);
    }
    queue
}

/// The consumers that are woken if the key has so many elements.
fn wake(queue: &mut WaitQueue, name: &'static str, elements: u64) -> Vec<u64> {
    queue.wake_consumers(&key(name), |_| elements, NOW).iter().map(|token| token.id).collect()
}

fn change(queue: &mut WaitQueue, name: &'static str, elements: u64) -> Vec<u64> {
    queue.record_change(&key(name), |_| true);
    wake(queue, name, elements)
}

fn is_contended(queue: &WaitQueue, condition: &WaitCondition, elements: u64) -> bool {
    queue.is_contended((DATABASE, b"k"), condition, 10, || elements)
}

#[test]
fn waiters_wake_in_blocking_order_not_registration_order() {
    let mut queue = WaitQueue::default();
    assert!(queue.register(token(1), request(20, &["k"]), takes(1), NOW).is_some());
    assert!(queue.register(token(2), request(10, &["k"]), takes(1), NOW).is_some());
    assert!(!queue.has_woken());
    assert_eq!(change(&mut queue, "k", 1), [2]);
    assert_eq!(queue.register(token(2), request(10, &["k"]), takes(1), NOW), None);
    assert_eq!(change(&mut queue, "k", 1), NOBODY, "the element is claimed");
    assert!(queue.has_woken() && queue.has_woken_on(DATABASE, b"k") && !queue.has_woken_on(DATABASE, b"l"));
    assert_eq!(queue.finish_attempt(token(2), true, NOW), [key("k")]);
    assert!(!queue.has_woken_on(DATABASE, b"k"));
    assert_eq!(change(&mut queue, "k", 1), [1]);
}

#[test]
fn as_many_are_woken_as_there_are_elements_for() {
    let mut queue = WaitQueue::default();
    for (id, count) in (1..).zip([1, 1, 10, 1, 1]) {
        queue.register(token(id), request(id, &["k"]), takes(count), NOW);
    }
    assert_eq!(change(&mut queue, "k", 5), [1, 2, 3]);
    assert_eq!(change(&mut queue, "k", 12), NOBODY);
    assert_eq!(change(&mut queue, "k", 13), [4]);
    assert_eq!(queue.release(token(1)), [key("k")]);
    assert_eq!(wake(&mut queue, "k", 13), [5], "a cancelled consumer's claim passes on");
}

#[test]
fn with_few_elements_a_gateway_waits_for_the_attempts_of_another() {
    let of = |node, id| WaitToken { session: SessionId { node: NodeId(node), incarnation: 1 }, id };
    let tokens = [of(1, 1), of(1, 2), of(2, 3), of(1, 4), of(3, 5)];
    let queue_of = |cross_shard| {
        let mut queue = WaitQueue::default();
        for token in tokens {
            let demand = Demand { count: 1, destination: None, cross_shard };
            queue.register(token, request(token.id, &["k"]), demand, NOW);
        }
        queue
    };
    assert_eq!(change(&mut queue_of(true), "k", 5), [1, 2, 3, 4, 5]);
    let mut queue = queue_of(false);
    assert_eq!(change(&mut queue, "k", ORDERED_ELEMENTS_MAX), [1, 2]);
    assert_eq!((queue.end_transit(tokens[0]), queue.end_transit(tokens[0])), (Some(key("k")), None));
    assert_eq!(wake(&mut queue, "k", 5), NOBODY);
    queue.release(tokens[1]);
    assert_eq!(wake(&mut queue, "k", 5), [3]);
    assert_eq!(change(&mut queue, "k", ORDERED_ELEMENTS_MAX + 3), [4, 5]);
}

#[test]
fn consumer_of_several_keys_claims_one_element() {
    let mut queue = queue_of(&[&["k", "l", "k"], &["k", "l"], &["l"]]);
    assert_eq!((change(&mut queue, "k", 1), change(&mut queue, "l", 1)), (vec![1], vec![2]));
    (1..=3).for_each(|id| _ = queue.release(token(id)));
    assert!(queue.is_empty() && queue.keys_in(DATABASE).next().is_none());
}

#[test]
fn destination_is_written_but_not_awaited() {
    let mut queue = WaitQueue::default();
    queue.register(
        token(1),
        request(1, &["k"]),
        Demand { count: 1, destination: Some(key("l")), cross_shard: false },
        NOW,
    );
    assert_eq!((change(&mut queue, "l", 1), change(&mut queue, "k", 1)), (vec![], vec![1]));
    assert!(queue.has_woken_on(DATABASE, b"l"));
    queue.finish_attempt(token(1), true, NOW);
    assert!(queue.keys_in(DATABASE).next().is_none());
}

#[test]
fn failed_attempt_keeps_its_position_and_wakes_the_next() {
    let mut queue = queue_of(&[&["k", "l"], &["k"], &["k"]]);
    assert_eq!(change(&mut queue, "k", 1), [1]);
    assert_eq!(queue.finish_attempt(token(1), false, NOW), [key("k"), key("l")]);
    assert_eq!((wake(&mut queue, "k", 1), wake(&mut queue, "l", 1)), (vec![2], vec![]));
    queue.finish_attempt(token(2), true, NOW);
    assert_eq!(change(&mut queue, "k", 1), [1]);
}

#[test]
fn change_during_an_attempt_wakes_the_same_waiter_again() {
    for changed in ["k", "l"] {
        let mut queue = queue_of(&[&["k", "l"]]);
        assert_eq!(change(&mut queue, "k", 1), [1]);
        assert_eq!(change(&mut queue, changed, 1), NOBODY, "it is trying");
        queue.finish_attempt(token(1), false, NOW);
        assert_eq!(wake(&mut queue, changed, 1), [1]);
        queue.finish_attempt(token(1), false, NOW);
        assert_eq!(wake(&mut queue, changed, 1), NOBODY, "nothing came during the second");
    }
}

#[test]
fn new_consumer_queues_unless_all_are_woken_and_there_is_plenty() {
    let (mut queue, any) = (queue_of(&[&["k"], &["k"]]), WaitCondition::KeyExists);
    assert_eq!(change(&mut queue, "k", 1), [1]);
    assert!(is_contended(&queue, &any, 100));
    assert_eq!(change(&mut queue, "k", 2), [2]);
    assert!(is_contended(&queue, &any, 11) && !is_contended(&queue, &any, 12));
    (1..=2).for_each(|id| _ = queue.finish_attempt(token(id), true, NOW));
    assert!(!is_contended(&queue, &any, 0));
}

#[test]
fn all_readers_are_woken() {
    let mut queue = WaitQueue::default();
    for id in 1..=3 {
        queue.register(token(id), WaitRequest { exclusive: id == 2, ..request(id, &["k"]) }, takes(1), NOW);
    }
    for consumers in [vec![2], vec![]] {
        assert_eq!(queue.record_change(&key("k"), |_| true), [token(1), token(3)]);
        assert_eq!(wake(&mut queue, "k", 1), consumers);
    }
    assert_eq!(queue.record_change(&key("k"), |_| false), []);
}

#[test]
fn consumer_groups_are_independent() {
    let mut queue = WaitQueue::default();
    let new = |group: u64| WaitCondition::Undelivered(vec![group as u8]);
    for id in 1..=4 {
        let keys = vec![(key("k"), new(id / 3))];
        queue.register(token(id), WaitRequest { keys, ..request(id, &[]) }, takes(1), NOW);
    }
    assert_eq!(queue.keys_in(DATABASE).collect::<Vec<_>>(), [key("k")]);
    assert_eq!(queue.keys_in(DatabaseId(2)).count(), 0);
    assert_eq!(wake(&mut queue, "k", 0), NOBODY);
    assert_eq!(queue.wake_consumers(&key("k"), |condition| (*condition == new(1)).into(), NOW), [token(3)]);
    assert_eq!(wake(&mut queue, "k", 1), [1]);
    queue.finish_attempt(token(3), true, NOW);
    assert_eq!(wake(&mut queue, "k", 1), [4], "the first of the other group still tries");
    assert!(is_contended(&queue, &new(0), 0) && !is_contended(&queue, &new(2), 0));
}

/// Every registration triggers a wake-up check. With thousands of waiters, checking each one would keep the
/// leader busy.
#[test]
fn a_wakeup_checks_the_key_once() {
    let (mut queue, checks) = (queue_of(&[&["k"][..]; 100]), std::cell::Cell::new(0));
    let available = |_: &WaitCondition| checks.replace(checks.get() + 1) + 50;
    assert_eq!(queue.wake_consumers(&key("k"), available, NOW).len(), 50);
    assert_eq!(checks.get(), 1);
}

#[test]
fn wakeup_is_resent_until_the_consumer_is_cancelled() {
    let mut queue = queue_of(&[&["k"]]);
    let after = |millis| NOW + Duration::from_millis(millis);
    change(&mut queue, "k", 1);
    assert_eq!(queue.stale_wakeups(after(100)), []);
    assert_eq!(queue.stale_wakeups(after(400)), [token(1)]);
    queue.finish_attempt(token(1), true, after(400));
    assert_eq!(queue.stale_wakeups(after(800)), [token(1)]);
    queue.release(token(1));
    assert_eq!(queue.stale_wakeups(after(1_200)), []);
}

#[test]
fn one_digest_renews_all_registrations_of_a_session() {
    let mut queue = queue_of(&[&["k"], &["k"]]);
    let after = |seconds| NOW + Duration::from_secs(seconds);
    let mut digest = WaitDigest::default();
    digest.toggle(1);
    assert!(!queue.renew(SESSION, digest, NOW));
    digest.toggle(2);
    queue.register(token(2), request(2, &["l"]), takes(1), NOW);
    queue.finish_attempt(token(1), true, NOW);
    queue.release(token(3));
    assert!(queue.renew(SESSION, digest, after(2)));
    assert_eq!((queue.expired(after(4)), queue.expired(after(6))), (vec![], vec![token(1), token(2)]));
    queue.of_node(SESSION.node).into_iter().for_each(|token| _ = queue.release(token));
    assert!(!queue.renew(SESSION, digest, NOW) && queue.renew(SESSION, WaitDigest::default(), NOW));
}
