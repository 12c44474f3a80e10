//! Persistent transactions: the coordinator learns the outcome long after the deadline, and shards retain a
//! commit for it within limits.

use crate::harness::store::{Action, key};
use crate::harness::{Sent, World, ms, shard};
use base::{NodeId, OrdMap};
use twophase::bugs::Bugs;
use twophase::{Outcome, ParticipantConfig, Request, Requester};

/// Starts a transaction that both shards prepare, and drops all replies to its coordinator for a minute.
fn begin_with_replies_lost(bugs: Bugs, configure: fn(&mut ParticipantConfig)) -> (World, u64) {
    let mut world = World::with(1, 2, 2, bugs, configure, |_| {});
    world.hold(|sent| matches!(sent, Sent::Reply(Requester::Coordinator(_), _)));
    let append = |name| vec![Action::Append(key(name), 1)];
    let ticket = world.begin_persistent(1, OrdMap::from([(shard(1), append("x")), (shard(2), append("y"))]));
    world.run(ms(60_000));
    world.lose_held_back();
    (world, ticket)
}

fn outcome_after_the_heal(bugs: Bugs, configure: fn(&mut ParticipantConfig)) -> Option<Outcome> {
    let (mut world, ticket) = begin_with_replies_lost(bugs, configure);
    world.heal();
    world.run(ms(1_000));
    world.outcome(ticket).cloned()
}

fn records(world: &World) -> usize {
    world.shards.values().map(|shard| shard.table.len()).sum()
}

#[test]
fn commit_is_kept_until_coordinator_confirms() {
    let (mut world, ticket) = begin_with_replies_lost(Bugs::default(), |_| {});
    assert_eq!((world.outcome(ticket), records(&world)), (None, 2));
    world.heal();
    world.run(ms(30_000));
    assert!(matches!(world.outcome(ticket), Some(Outcome::Done(_))));
    assert_eq!(records(&world), 0);
}

#[test]
fn without_either_rule_the_outcome_is_unknown() {
    let gives_up = Bugs { persistent_gives_up: true, ..Bugs::default() };
    let forgets = Bugs { unconfirmed_is_forgotten: true, ..Bugs::default() };
    for bugs in [gives_up, forgets] {
        assert_eq!(outcome_after_the_heal(bugs, |_| {}), Some(Outcome::Unknown), "{bugs:?}");
    }
}

#[test]
fn one_shard_that_remembers_the_commit_is_enough() {
    let outcome = outcome_after_the_heal(Bugs::default(), |config| {
        if config.group == shard(1) {
            config.unconfirmed_records_max = 0;
        }
    });
    assert!(matches!(outcome, Some(Outcome::Done(_))), "{outcome:?}");
}

#[test]
fn record_limit_ends_retention() {
    let outcome = outcome_after_the_heal(Bugs::default(), |config| config.unconfirmed_records_max = 0);
    assert_eq!(outcome, Some(Outcome::Unknown));
}

#[test]
fn commit_of_dead_coordinator_is_eventually_forgotten() {
    let (mut world, _) = begin_with_replies_lost(Bugs::default(), |_| {});
    world.kill_coordinator(NodeId(1));
    world.run(ParticipantConfig::new(shard(1)).unconfirmed_keep);
    assert_eq!(records(&world), 0);
}

#[test]
fn a_transaction_that_one_shard_never_got_is_known_not_to_be_executed() {
    let mut world = World::new(1, 2, 1);
    world.hold(|sent| matches!(sent, Sent::Request(to, Request { .. }) if *to == shard(2)));
    let append = |name| vec![Action::Append(key(name), 1)];
    let ticket = world.begin_persistent(1, OrdMap::from([(shard(1), append("x")), (shard(2), append("y"))]));
    world.run(ms(60_000));
    assert_eq!(world.outcome(ticket), None);
    world.lose_held_back();
    world.drain_and_check();
    assert_eq!(world.outcome(ticket), Some(&Outcome::TryAgain));
}

/// A clock that was a day ahead has raised the watermarks, and an idle coordinator hasn't heard of it.
#[test]
fn transaction_that_begins_below_the_watermarks_is_retried() {
    let mut world = World::new(1, 2, 2);
    let parts =
        |id| OrdMap::from([1, 2].map(|n| (shard(n), vec![Action::Append(key(&format!("k{n}")), id)])));
    world.run(ms(500));
    world.wall_at_start += 86_400_000;
    [1, 2].into_iter().for_each(|n| world.lose_leader(shard(n), false));
    world.kill_coordinator(NodeId(2));
    world.start_coordinator(NodeId(2));
    world.run(ms(500));
    world.wall_at_start -= 86_400_000;
    world.begin(2, parts(1));
    world.run(ms(20_000));
    let _mark = base::marks::expect("persistent_transaction_began_below_watermarks");
    let ticket = world.begin_persistent(1, parts(2));
    world.run(ms(1_000));
    assert!(matches!(world.outcome(ticket), Some(Outcome::Done(_))), "{:?}", world.outcome(ticket));
}
