//! The cost of transactions, counted in log entries and messages.

use crate::harness::store::{Action, key};
use crate::harness::{Sent, World, ms, shard};
use base::{NodeId, OrdMap};
use twophase::coordinator::Input;
use twophase::{Operation, Outcome, RequestBody};

#[test]
fn a_committed_transaction_costs_one_round_and_one_entry_for_each_shard() {
    for shards in 2..=8 {
        let mut world = World::new(3, shards, 1);
        // Let the coordinator sync its clock with the shards.
        world.run(ms(10));
        let before = world.sent.len();
        let ops = (1..=shards).map(|n| (shard(n), vec![Action::Append(key("k"), 1)])).collect();
        let client = world.begin(1, ops);
        world.run_until("it is done", ms(100), |world| world.outcome(client).is_some());
        assert!(matches!(world.outcome(client), Some(Outcome::Done(_))));
        // At the time of the client's reply: one request, one entry and one reply per shard, and no Resolve
        // applied yet.
        let prepares = |sent: &&(base::Time, Sent)| matches!(&sent.1, Sent::Request(_, request) if matches!(request.body, RequestBody::Prepare(_)));
        assert_eq!(world.sent[before..].iter().filter(prepares).count(), shards as usize);
        let replies = world.sent[before..].iter().filter(|sent| matches!(sent.1, Sent::Reply(..))).count();
        assert_eq!(replies, shards as usize);
        assert_eq!(world.logged(|_| true), shards as usize);
        assert_eq!(world.logged(|operation| matches!(operation, Operation::Prepare(_))), shards as usize);
        let counters = world.coordinators[&base::NodeId(1)].counters();
        assert_eq!((counters.begun, counters.committed, counters.retries), (1, 1, 0));
        // Then one more entry per shard, and nothing else until garbage collection.
        world.run(ms(2_000));
        assert_eq!(world.logged(|operation| matches!(operation, Operation::Resolve { .. })), shards as usize);
        assert_eq!(world.logged(|_| true), 2 * shards as usize);
        world.drain_and_check();
    }
}

#[test]
fn a_read_over_shards_writes_nothing() {
    let mut world = World::new(4, 4, 1);
    let ops = (1..=4).map(|n| (shard(n), vec![Action::Read(key("k"))])).collect();
    let client = world.begin(1, (1..=4).map(|n| (shard(n), vec![Action::Append(key("k"), 1)])).collect());
    world.run(ms(50));
    assert!(world.outcome(client).is_some());
    let before = world.logged(|_| true);
    let reader = world.read(1, ops);
    world.run_until("it has read", ms(20), |world| world.outcome(reader).is_some());
    assert_eq!(world.lists(reader), vec![vec![1]; 4]);
    assert_eq!(world.logged(|_| true), before);
    let reads = world.sent.iter().filter(|sent| {
        matches!(&sent.1, Sent::Request(_, request) if matches!(request.body, RequestBody::Read { .. }))
    });
    assert_eq!(reads.count(), 4, "one round trip");
    world.drain_and_check();
}

/// KEYS over millions of keys must not scan them once per window attempt and run out of time.
#[test]
fn only_cheap_reads_retry_after_expired_windows() {
    for (is_costly, tries_again, through_the_log) in [(true, 0, 1), (false, 1, 0)] {
        let mut world = World::new(4, 2, 1);
        world.run(ms(10));
        world.hold(|_| true);
        let read = world.read_as(1, (1..=2).map(|n| (shard(n), vec![Action::Count])).collect(), is_costly);
        world.run(ms(120));
        world.release();
        world.run_until("it is answered", ms(100), |world| world.outcome(read).is_some());
        assert!(matches!(world.outcome(read), Some(Outcome::Done(_))));
        let counters = world.coordinators[&NodeId(1)].counters();
        assert_eq!((counters.read_retries, counters.begun), (tries_again, through_the_log));
        world.drain_and_check();
    }
}

#[test]
fn frozen_shards_resume_on_unfreeze_or_recovery() {
    let mut world = World::new(7, 2, 2);
    world.run(ms(10));
    for unfreeze in [true, false] {
        let all = (1..=2).map(|n| (shard(n), vec![Action::Count])).collect();
        let frozen = world.freeze(1, all);
        world.run_until("they stand still", ms(20), |world| world.outcome(frozen).is_some());
        assert!(matches!(world.outcome(frozen), Some(Outcome::Done(_))));
        assert!(world.coordinators[&NodeId(1)].frozen_txn(frozen).is_some());
        let value = u64::from(unfreeze) + 1;
        let append = (1..=2).map(|n| (shard(n), vec![Action::Append(key("k"), value)])).collect();
        let writer = world.begin(2, append);
        world.run(ms(50));
        assert!(world.outcome(writer).is_none(), "something changed while all stood still");
        if unfreeze {
            world.step_coordinator(NodeId(1), Input::Unfreeze { ticket: frozen });
            world.run(ms(20));
        } else {
            world.run(ms(3_000));
        }
        assert!(matches!(world.outcome(writer), Some(Outcome::Done(_))), "{:?}", world.outcome(writer));
    }
    world.drain_and_check();
}

#[test]
fn idle_shard_sends_nothing() {
    let mut world = World::new(5, 3, 1);
    world.begin(1, (1..=3).map(|n| (shard(n), vec![Action::Append(key("k"), 1)])).collect());
    world.drain_and_check();
    let (steps, sent) = (world.steps, world.sent.len());
    world.run(ms(3_600_000));
    assert_eq!((world.steps, world.sent.len()), (steps, sent));
}

/// Runs closed-loop clients on two shards, on one hot key or on separate keys. Returns the number of commits
/// and the longest latency.
fn throughput(clients: u64, hot: bool) -> (usize, u64) {
    let mut world = World::new(6, 2, 2);
    let mut running: OrdMap<u64, u64> = OrdMap::new();
    let (mut value, mut done, mut longest) = (0, 0, 0);
    let end = world.now + ms(10_000);
    for client in 0..clients {
        start(&mut world, &mut running, client, &mut value, hot);
    }
    while world.step_until(end) {
        let answered: Vec<u64> =
            running.keys().copied().filter(|ticket| world.outcome(*ticket).is_some()).collect();
        for ticket in answered {
            let client = running.remove(&ticket).expect("it runs");
            let seen = &world.clients[&ticket];
            assert!(matches!(seen.outcome, Some(Outcome::Done(_))), "{:?}", seen.outcome);
            longest = longest.max(seen.ended.expect("it ended").since(seen.began).as_millis() as u64);
            done += 1;
            start(&mut world, &mut running, client, &mut value, hot);
        }
    }
    world.now = end;
    (done, longest)
}

fn start(world: &mut World, running: &mut OrdMap<u64, u64>, client: u64, value: &mut u64, hot: bool) {
    *value += 1;
    let name = if hot { key("hot") } else { key(&format!("own{client}")) };
    let coordinator = 1 + (client % 2) as u32;
    let actions = vec![Action::Append(name, *value)];
    let ticket = world.begin(coordinator, [1, 2].map(|n| (shard(n), actions.clone())).into());
    running.insert(ticket, client);
}

#[test]
fn hot_key_does_not_livelock() {
    // A hot key allows one transaction at a time. Contention must not cut throughput below a fifth of that.
    let (alone, _) = throughput(1, false);
    let (contended, longest) = throughput(16, true);
    println!("alone {alone}, sixteen on one key {contended}, the longest wait {longest} ms");
    assert!(contended * 5 > alone, "alone {alone}, contended {contended}");
    assert!(longest < 3_500, "somebody waited for {longest} ms");
}
