//! Mutation tests: each disables one rule, and the checkers must detect it. The mutations that random runs
//! find too rarely (`forgotten_and_stale`, `gateway_aborts_alone`, `late_resolve_wins`, `older_waits_too`,
//! `refusal_is_an_abort`, `tokens_not_compared`) are covered in `counterexamples`.

use crate::harness::chaos::chaos;
use twophase::bugs::Bugs;

/// The first seed that exposes the bug, with the violation.
fn first_fault(bugs: Bugs, seeds: u64) -> Option<(u64, String)> {
    (0..seeds).find_map(|seed| {
        let mut world = chaos(seed, bugs);
        world.drain_and_check();
        world.violation.map(|what| (seed, what))
    })
}

macro_rules! caught {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                let bugs = Bugs { $name: true, ..Bugs::default() };
                let found = first_fault(bugs, 1_000);
                println!("{found:?}");
                assert!(found.is_some(), "nobody noticed");
            }
        )*
    };
}

caught! {
    prevent_unlogged
    forget_early
    no_floor
    floor_over_prepared
    forgotten_is_absent
    tombstone_unchecked
    versions_unchecked
    locks_unchecked
    watch_takes_no_lock
    reads_skip_the_barrier
    windows_not_compared
    refused_read_keeps_results
}
