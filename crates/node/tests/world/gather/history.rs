//! SIHAI GATHER HISTORY: samples and events, and the metrics that share their source.

use super::{gather, links, run_ms};
use crate::common::{Connection, World, assert_replies, config, request};
use node::Config;
use status::gather::{Buckets, EventKind, History, SAMPLE_INTERVAL_MS, Sample};
use status::prometheus::metrics;

/// The history of the client's own node.
fn history(world: &mut World, client: Connection, since_ms: u64) -> History {
    let all = gather::<History>(world, client, &format!("HISTORY {since_ms}"));
    all.reports.into_iter().find(|it| it.node == all.node).expect("its own").report
}

/// Runs to the end of the current sample, and returns it.
fn end_sample(world: &mut World, client: Connection) -> Sample {
    run_ms(world, SAMPLE_INTERVAL_MS - world.wall().0 % SAMPLE_INTERVAL_MS + 30);
    history(world, client, 0).samples.pop().expect("there is one")
}

fn events(world: &mut World, node: u32, since_ms: u64) -> Vec<EventKind> {
    let client = world.connect(node);
    history(world, client, since_ms).events.iter().map(|event| event.kind).collect()
}

fn link_events(world: &mut World, node: u32) -> Vec<EventKind> {
    let mut all = events(world, node, 0);
    all.retain(|kind| matches!(kind, EventKind::LinkDown { .. } | EventKind::LinkUp { .. }));
    all
}

fn member_events(world: &mut World, node: u32) -> Vec<EventKind> {
    let mut all = events(world, node, 0);
    all.retain(|kind| matches!(kind, EventKind::Joined { .. } | EventKind::Removed { .. }));
    all
}

fn count(buckets: &Buckets) -> u64 {
    buckets.iter().map(|(_, count)| count).sum()
}

#[test]
fn a_sample_counts_its_interval_across_a_reset_and_without_gather() {
    let mut world = World::single();
    let client = world.connect(1);
    end_sample(&mut world, client);
    for command in ["SET a 1", "LPUSH a 1", "CONFIG RESETSTAT", "GET a", "NOSUCH", "BLPOP list 0.1"] {
        world.call(client, command);
        history(&mut world, client, 0);
    }
    world.call_args(client, &["EVAL", "for i = 1, 50 do redis.call('get', 'a') end", "0"]);
    let sample = end_sample(&mut world, client);
    assert_eq!(sample.at_ms, world.wall().0 - 30);
    assert_eq!((sample.commands, sample.errors, count(&sample.latency)), (7, 2, 4));
    assert!(count(&sample.fsync) >= 2 && sample.log_bytes == world.status(1).log_bytes, "{sample:?}");

    let idle = end_sample(&mut world, client);
    assert_eq!((idle.commands, idle.errors, idle.latency.len(), idle.slots.len()), (0, 0, 0, 0));
    assert_eq!(history(&mut world, client, sample.at_ms).samples, [sample.clone(), idle.clone()]);
    assert_eq!(history(&mut world, client, sample.at_ms + 1).samples, [idle]);
}

#[test]
fn a_slow_disk_shows_in_the_samples_and_the_metrics_alike() {
    let mut world = World::single();
    let client = world.connect(1);
    end_sample(&mut world, client);
    assert_eq!(world.call(client, "CONFIG RESETSTAT"), "+OK\r\n");
    world.member(1).disk_hangs = true;
    world.send(client, &request(&["SET", "a", "1"]));
    run_ms(&mut world, 100);
    world.resume_disk(1);
    world.run_until_idle();
    assert_eq!(world.take(client), "+OK\r\n");
    for command in ["LPUSH a 1", "MULTI", "LPUSH a 1", "EXEC", "NOSUCH"] {
        world.call(client, command);
    }
    let sample = end_sample(&mut world, client);
    assert_eq!(sample.latency, [(1, 4), (131_072, 1)]);
    assert_eq!((sample.fsync.last(), sample.errors), (Some(&(131_072, 1)), 3));
    let page = metrics(&world.status(1));
    for line in [
        "sihai_command_duration_seconds_bucket{le=\"0.065536\"} 4",
        "sihai_command_duration_seconds_bucket{le=\"0.131072\"} 5",
        "sihai_command_duration_seconds_sum 0.100000",
        "sihai_command_duration_seconds_count 5",
        "sihai_fsync_duration_seconds_sum 0.100000",
        "sihai_errors_total{code=\"WRONGTYPE\"} 2",
        "sihai_errors_total{code=\"ERR\"} 1",
    ] {
        assert!(page.lines().any(|found| found == line), "{line} is missing in\n{page}");
    }
}

#[test]
fn every_key_of_commands_transactions_and_scripts_is_counted_once_in_its_slot_range() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    end_sample(&mut world, client);
    let pipeline = ["SET a 1", "GET a", "MSET a 1 b 2", "RENAME b c", "MULTI", "INCR a", "MGET a c", "EXEC"];
    let pipeline = pipeline.map(|command| request(&command.split(' ').collect::<Vec<_>>()));
    world.send(client, &[pipeline.concat(), request(&["EVAL", "return 1", "2", "a", "b", "c"])].concat());
    run_ms(&mut world, 500);
    assert!(!world.take(client).contains('-'));
    let mut expected = vec![0; 64];
    for (key, accesses) in [("a", 6), ("b", 3), ("c", 2)] {
        expected[usize::from(base::slot_of(key.as_bytes()).number()) / 256] += accesses;
    }
    assert_eq!(end_sample(&mut world, client).slots, expected);
}

#[test]
fn the_history_moves_with_a_jump_of_the_wall_clock() {
    let mut world = World::single();
    let client = world.connect(1);
    run_ms(&mut world, 11_000);
    let started_ms = history(&mut world, client, 0).events[0].at_ms;
    for ahead_ms in [86_400_000, 0] {
        let samples = history(&mut world, client, 0).samples.len();
        world.member(1).clock_ahead_ms = ahead_ms;
        run_ms(&mut world, 10_000);
        let History { samples: all, events } = history(&mut world, client, 0);
        assert_eq!(all.len(), samples + 2);
        assert!(all.windows(2).all(|pair| pair[1].at_ms - pair[0].at_ms == SAMPLE_INTERVAL_MS), "{all:?}");
        assert!(world.wall().0 + ahead_ms - all[all.len() - 1].at_ms < SAMPLE_INTERVAL_MS);
        assert!(events[0].at_ms.abs_diff(started_ms + ahead_ms) <= 2, "{events:?}");
    }
}

#[test]
fn silence_a_cut_and_a_crash_each_give_one_pair_of_link_events() {
    let mut world = World::cluster(3);
    let third = world.connect(3);
    assert_eq!(link_events(&mut world, 1), []);
    type Fault<'a> = &'a dyn Fn(&mut World, bool);
    let faults: [Fault<'_>; 3] = [
        &|world, on| world.member(3).paused = on,
        &|world, on| _ = world.call(third, &format!("DEBUG ISOLATE {}", u8::from(on))),
        &|world, on| if on { world.kill(3) } else { world.restart(3) },
    ];
    for (done, fault) in (1..).zip(faults) {
        fault(&mut world, true);
        run_ms(&mut world, 700);
        for _ in 0..40 {
            assert_eq!(links(&world, 1), [true, true, false]);
            run_ms(&mut world, 100);
        }
        fault(&mut world, false);
        run_ms(&mut world, 3_000);
        let pair = [EventKind::LinkDown { peer: 3 }, EventKind::LinkUp { peer: 3 }];
        assert_eq!(link_events(&mut world, 1), pair.repeat(done));
    }
    assert_eq!(link_events(&mut world, 3), [], "the first contacts after a start are no news");
}

#[test]
fn joins_and_removals_are_events_but_their_replay_is_not() {
    let mut world = World::cluster(3);
    world.join_ready();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 4"), "+OK\r\n");
    run_ms(&mut world, 3_000);
    let joined = |member| EventKind::Joined { member };
    let removed = EventKind::Removed { member: 4 };
    assert_eq!(member_events(&mut world, 1), [joined(2), joined(3), joined(4), removed]);
    assert_eq!(member_events(&mut world, 3), [joined(4), removed]);
    assert_eq!(link_events(&mut world, 1), []);
    assert!(events(&mut world, 3, 0).contains(&EventKind::SnapshotInstalled { group: 1 }));

    // Without a quorum at first, so that it stops loading before it knows what is committed.
    (1..=3).for_each(|node| world.crash(node));
    world.restart(1);
    run_ms(&mut world, 3_000);
    (2..=3).for_each(|node| world.restart(node));
    world.until_ready();
    for node in 1..=3 {
        assert_eq!(events(&mut world, node, 0)[0], EventKind::Started);
        assert_eq!(member_events(&mut world, node), []);
    }
}

#[test]
fn a_dead_coordinator_causes_elections_and_recoveries() {
    let mut world = World::cluster(3);
    // Let leader balancing finish.
    run_ms(&mut world, 10_000);
    let keys = [1, 2, 3].map(|node| world.key_led_by(node));
    let groups = keys.each_ref().map(|key| world.shard_of(key).0.0);
    let (writer, second) = (world.connect(1), world.connect(2));
    end_sample(&mut world, second);
    let since_ms = world.wall().0;
    assert_replies(&mut world, writer, &[("DEBUG DROP 2 1", "+OK"), ("DEBUG DROP 3 1", "+OK")]);
    assert_eq!(world.exchange(writer, &request(&["MSET", &keys[1], "a", &keys[2], "b"])), "");
    world.kill(1);
    let elections = end_sample(&mut world, second).elections;
    let (own, other) = (events(&mut world, 2, since_ms), events(&mut world, 3, since_ms));
    assert_eq!(elections, own.iter().filter(|kind| matches!(kind, EventKind::Elected { .. })).count() as u64);
    let (all, term) = ([own, other].concat(), world.status(2).groups[groups[0] as usize].term.0);
    assert!(all.contains(&EventKind::Elected { group: groups[0], term }), "{all:?}");
    assert!(groups[1..].iter().any(|&group| all.contains(&EventKind::TransactionRecovery { group })));
    assert_eq!(world.call(second, &format!("EXISTS {} {}", keys[1], keys[2])), ":2\r\n");
}

#[test]
fn a_repair_of_available_databases_is_one_event() {
    let (mut world, clients) = crate::available::world_with(2, Config { shards: 1, ..config() });
    assert_eq!(world.call(clients[0], "MSET a 1 b 2"), "+OK\r\n");
    // The restarts empty the buffers of recent deltas, so that a new node must fetch ranges.
    run_ms(&mut world, 2_000);
    for node in [1, 2] {
        world.kill(node);
        world.restart(node);
        world.until_ready();
    }
    let node = world.join_ready();
    run_ms(&mut world, 3_000);
    let repairs = events(&mut world, node, 0).into_iter().filter(|kind| *kind == EventKind::Repaired);
    assert_eq!((repairs.count(), world.status(node).available.expect("there is one").repairs), (1, 1));
}
