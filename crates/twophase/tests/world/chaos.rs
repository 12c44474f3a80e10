//! Everything at once, from seeds: what must hold whatever the network, the leaders and the gateways do.

use crate::harness::chaos::chaos;
use std::collections::BTreeMap;
use twophase::Outcome;
use twophase::bugs::Bugs;

#[test]
fn whatever_happens_transactions_are_whole_in_one_order_and_nothing_stays_locked() {
    let _marks = [
        "windows_do_not_overlap",
        "a_read_takes_locks_through_the_log",
        "recovery_concludes_again",
        "forgotten_and_prepared_here",
        "prepare_came_twice",
        "waited_too_long",
        "the_older_comes_late",
        "tried_again",
    ]
    .map(base::marks::expect);
    let mut heard: BTreeMap<&str, u32> = BTreeMap::new();
    for seed in 0..400 {
        let mut world = chaos(seed, Bugs::default());
        world.settle_and_judge();
        for client in world.clients.values() {
            let name = match client.outcome {
                Some(Outcome::Done(_)) => "done",
                Some(Outcome::Unknown) => "unknown",
                Some(Outcome::TryAgain) => "try again",
                Some(_) => "other",
                None => "nothing",
            };
            *heard.entry(name).or_default() += 1;
        }
    }
    println!("{heard:?}");
    assert!(heard["done"] > 6_000, "{heard:?}");
}
