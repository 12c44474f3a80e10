//! Seeded chaos runs: atomicity and strict serializability under network faults and leader and coordinator
//! crashes.

use crate::harness::chaos::chaos;
use base::OrdMap;
use twophase::Outcome;
use twophase::bugs::Bugs;

#[test]
fn transactions_are_atomic_and_serializable_under_chaos() {
    let _marks = [
        "windows_do_not_overlap",
        "a_read_takes_locks_through_the_log",
        "recovery_concludes_again",
        "forgotten_and_prepared_here",
        "prepare_came_twice",
        "waited_too_long",
        "older_transaction_arrives_late",
        "tried_again",
    ]
    .map(base::marks::expect);
    let mut outcomes: OrdMap<&str, u32> = OrdMap::new();
    for seed in 0..400 {
        let mut world = chaos(seed, Bugs::default());
        world.drain_and_check();
        for client in world.clients.values() {
            let name = match client.outcome {
                Some(Outcome::Done(_)) => "done",
                Some(Outcome::Unknown) => "unknown",
                Some(Outcome::TryAgain) => "try again",
                Some(_) => "other",
                None => "nothing",
            };
            *outcomes.entry(name).or_default() += 1;
        }
    }
    println!("{outcomes:?}");
    assert!(outcomes["done"] > 6_000, "{outcomes:?}");
}
