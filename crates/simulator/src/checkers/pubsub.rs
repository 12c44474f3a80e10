//! Checks pub/sub and client-side caching. A message is delivered at most once, in its publisher's order, and
//! never if it was rejected. Whatever the faults, a subscriber gets no message after missing an earlier
//! message of the same publisher. A subscriber that keeps its connection gets all messages and keyspace
//! events, and ends up with no stale cached value.

use super::Violation;
use crate::history::{History, PubSubHistory, Published, Status, Subscriber};
use base::{OrdMap, OrdSet};

/// Checks every subscriber's received messages and cached values.
pub fn check(history: &History) -> Vec<Violation> {
    let pubsub = &history.pubsub;
    let check_one = |(number, subscriber): (usize, &Subscriber)| {
        let at_the_end = || missed(pubsub, subscriber).or_else(|| stale(pubsub, subscriber));
        let wrong = misdelivered(pubsub, subscriber)
            .or_else(|| skipped(pubsub, subscriber))
            .or_else(|| at_the_end().filter(|_| subscriber.stayed))?;
        Some(Violation::new(
            "pubsub",
            format!("subscriber {number}, subscribed since {} ns, {wrong}", subscriber.since),
        ))
    };
    pubsub.subscribers.iter().enumerate().filter_map(check_one).collect()
}

fn misdelivered(pubsub: &PubSubHistory, subscriber: &Subscriber) -> Option<String> {
    let (mut last_of, mut seen) = (OrdMap::new(), OrdSet::new());
    subscriber.received.iter().find_map(|&message| {
        let Some(published) =
            pubsub.published.get(message).filter(|publish| publish.status != Status::Rejected)
        else {
            return Some(format!("received message {message}, which wasn't published"));
        };
        if !seen.insert(message) {
            return Some(format!("received message {message} twice"));
        }
        let before = last_of.insert(published.by?, message).filter(|before| *before >= message)?;
        Some(format!("received message {message} after message {before} of the same connection"))
    })
}

/// The acknowledged messages that were sent after `subscriber` had subscribed, and that it hasn't received.
fn missing<'a>(
    pubsub: &'a PubSubHistory,
    subscriber: &'a Subscriber,
) -> impl Iterator<Item = (usize, &'a Published)> {
    let received: OrdSet<usize> = subscriber.received.iter().copied().collect();
    pubsub.published.iter().enumerate().filter(move |(message, publish)| {
        publish.status == Status::Done && publish.called > subscriber.since && !received.contains(message)
    })
}

fn skipped(pubsub: &PubSubHistory, subscriber: &Subscriber) -> Option<String> {
    let last_of: OrdMap<usize, usize> = subscriber
        .received
        .iter()
        .filter_map(|message| Some((pubsub.published[*message].by?, *message)))
        .collect();
    missing(pubsub, subscriber).find_map(|(message, publish)| {
        let later = last_of.get(&publish.by?).filter(|last| **last > message)?;
        Some(format!("received message {later}, but not {message} of the same connection: {publish:?}"))
    })
}

fn missed(pubsub: &PubSubHistory, subscriber: &Subscriber) -> Option<String> {
    let (message, publish) = missing(pubsub, subscriber).next()?;
    Some(format!("missed message {message} and stayed connected: {publish:?}"))
}

fn stale(pubsub: &PubSubHistory, subscriber: &Subscriber) -> Option<String> {
    subscriber.cached.iter().find_map(|(counter, cached)| {
        let count = pubsub.counts.get(counter).filter(|count| *count > cached)?;
        Some(format!("still caches {cached} for counter {counter}, which has reached {count}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One connection publishes three messages, of which the last is rejected. A
    /// counter has reached 2.
    fn violations_of(received: &[usize], cached: u64) -> String {
        let published = [(1, Status::Done), (11, Status::Done), (12, Status::Rejected)];
        let pubsub = PubSubHistory {
            is_lossy: false,
            published: published.map(|(called, status)| Published { by: Some(0), called, status }).into(),
            subscribers: vec![Subscriber {
                since: 0,
                stayed: true,
                received: received.into(),
                cached: [(7, cached)].into(),
            }],
            counts: [(7, 2)].into(),
        };
        let violations = check(&History { pubsub, ..History::default() });
        violations.into_iter().map(|violation| violation.text).collect()
    }

    #[test]
    fn lost_duplicate_reordered_phantom_and_stale_deliveries_are_detected() {
        assert_eq!(violations_of(&[0, 1], 2), "");
        assert!(violations_of(&[1], 2).contains("1, but not 0"));
        assert!(violations_of(&[0], 2).contains("missed message 1"));
        assert!(violations_of(&[1, 1], 2).contains("1 twice"));
        assert!(violations_of(&[1, 0], 2).contains("0 after message 1"));
        assert!(violations_of(&[1, 2], 2).contains("wasn't published"));
        assert!(violations_of(&[0, 1], 1).contains("still caches 1"));
    }
}
