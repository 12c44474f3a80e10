//! Job queues lose nothing: a pop in flight is awaited, contention is not an error, and a job that no worker
//! received is requeued with its expiry.

use super::blocked_client;
use crate::common::{Connection, WALL, World, config};
use base::{Duration, OrdSet};
use node::{Config, Input};

const JOB: &str = "secret-job";
const EXPIRY: u64 = WALL + 3_600_000;

/// A blocked worker, and a producer whose job is on its way to it.
struct Fixture {
    world: World,
    worker: Connection,
    producer: Connection,
    key: String,
    is_list: bool,
}

impl Fixture {
    /// Node 1 leads the shard of `KEY`, and node 3 that of `OTHER`. `None` if the worker gets its job within
    /// `rounds`.
    fn after(rounds: usize, gateway: u32, command: &str) -> Option<Self> {
        // Short logs, so that a partitioned node needs a snapshot.
        let mut world =
            World::cluster_with(3, Config { log_bytes_max: 4 << 10, log_cache_bytes: 1, ..config() });
        let (other, key) = (world.key_led_by(3), world.key_led_by(1));
        let command = command.replace("KEY", &key).replace("OTHER", &other);
        let worker = blocked_client(&mut world, gateway, &command.split(' ').collect::<Vec<_>>());
        let producer = world.connect(3);
        let is_list = !command.starts_with("BZ");
        let push = if is_list { format!("RPUSH {key} {JOB}") } else { format!("ZADD {key} 1 {JOB}") };
        world.send(producer, format!("{push}\r\nPEXPIREAT {key} {EXPIRY}\r\n").as_bytes());
        while world.client(producer).bytes.is_empty() {
            assert!(world.round(), "the push is never answered");
        }
        assert_eq!(world.take(producer), ":1\r\n:1\r\n");
        (0..rounds).for_each(|_| _ = world.round());
        world.client(worker).bytes.is_empty().then_some(Self { world, worker, producer, key, is_list })
    }

    /// One fixture for each step of the pop.
    fn at_every_step(gateway: u32, command: &str) -> impl Iterator<Item = Self> {
        (0..).map_while(move |rounds| Self::after(rounds, gateway, command))
    }

    /// Asserts that the job is in its queue and that the queue has its expiry. Returns whether it was
    /// requeued.
    fn assert_queued(&mut self) -> bool {
        let Self { world, producer, key, is_list, .. } = self;
        let range = if *is_list { "LRANGE" } else { "ZRANGE" };
        assert_eq!(world.call(*producer, &format!("{range} {key} 0 -1")), format!("*1\r\n$10\r\n{JOB}\r\n"));
        assert_eq!(world.call(*producer, &format!("PEXPIRETIME {key}")), format!(":{EXPIRY}\r\n"));
        let mut logs = world.members.values().flat_map(|member| &member.logs).map(|(_, text)| text);
        assert!(!logs.clone().any(|text| text.contains(JOB)), "a value is in the log");
        logs.any(|text| text.ends_with("was requeued"))
    }
}

/// A pop through a follower, through the leader, cross-shard with one participant, and cross-shard with two.
const POP_PATHS: [(u32, &str); 4] =
    [(2, "BLPOP KEY 1"), (1, "BZPOPMIN KEY 1"), (2, "BRPOP KEY OTHER 1"), (2, "BLMPOP 1 2 OTHER KEY LEFT")];

#[test]
fn pop_for_a_disconnected_worker_is_requeued_with_its_expiry() {
    for (gateway, command) in POP_PATHS {
        let requeued = Fixture::at_every_step(gateway, command).map(|mut fixture| {
            fixture.world.inject(gateway, Input::Closed { client: fixture.worker.id() });
            fixture.world.run_for(Duration::from_millis(500));
            // The reply may have been sent before the node saw the close.
            !fixture.world.take(fixture.worker).contains(JOB) && fixture.assert_queued()
        });
        assert!(requeued.filter(|requeued| *requeued).count() > 0, "{command}");
    }
}

#[test]
fn a_single_node_requeues_with_the_expiry_too() {
    let mut world = World::single();
    let (worker, producer) = (world.connect(1), world.connect(1));
    world.exchange(producer, format!("RPUSH l {JOB}\r\nPEXPIREAT l {EXPIRY}\r\n").as_bytes());
    world.send(worker, b"BLPOP l 0\r\n");
    world.inject(1, Input::Closed { client: worker.id() });
    world.run_for(Duration::from_millis(500));
    assert!(Fixture { world, worker, producer, key: "l".into(), is_list: true }.assert_queued());
}

/// The partition outlasts both the shards' retention of ordinary transaction outcomes and their logs.
#[test]
fn node_without_quorum_replies_unknown_and_requeues_after_healing() {
    for (gateway, command) in POP_PATHS {
        let requeued = Fixture::at_every_step(gateway, command).map(|mut fixture| {
            let Fixture { world, worker, producer, key, .. } = &mut fixture;
            world.isolate(gateway);
            world.run_for(Duration::from_secs(5));
            let reply = world.take(*worker);
            assert!(!reply.is_empty(), "{command} is not answered in time");
            assert_eq!(world.call(*worker, "PING"), "+PONG\r\n");
            for _ in 0..12 {
                world.call(*producer, &format!("SET {{{key}}}filler {}", "x".repeat(2_000)));
                world.run_for(Duration::from_secs(1));
            }
            world.heal();
            world.run_for(Duration::from_secs(3));
            assert_eq!(world.take(*worker), "", "{command} is answered twice");
            if reply.contains(JOB) {
                assert_eq!(world.call(*producer, &format!("EXISTS {key}")), ":0\r\n");
                return false;
            }
            let requeued = fixture.assert_queued();
            assert!(!requeued || reply.starts_with("-UNKNOWN "), "{command}: {reply}");
            requeued
        });
        assert!(requeued.filter(|requeued| *requeued).count() > 0, "{command}");
    }
}

#[test]
fn a_pop_in_flight_is_awaited_past_its_timeout_while_the_quorum_is_reached() {
    let others = [(1, "BLMOVE KEY {KEY}to LEFT LEFT 1"), (2, "BLMOVE KEY OTHER LEFT LEFT 1")];
    for (gateway, command) in POP_PATHS.into_iter().chain(others) {
        let mut world = World::cluster(3);
        let (other, key) = (world.key_led_by(3), world.key_led_by(1));
        let worker = world.connect(gateway);
        let push = if command.starts_with("BZ") { "ZADD KEY 1" } else { "RPUSH KEY" };
        assert_eq!(world.call(worker, &format!("{} {JOB}", push.replace("KEY", &key))), ":1\r\n");
        (1..=3).for_each(|node| world.member(node).disk_hangs = true);
        world.send(
            worker,
            format!("{}\r\n", command.replace("KEY", &key).replace("OTHER", &other)).as_bytes(),
        );
        world.run_for(Duration::from_secs(7));
        assert_eq!(world.take(worker), "", "{command}");
        (1..=3).for_each(|node| world.resume_disk(node));
        world.run_for(Duration::from_secs(3));
        let reply = world.take(worker);
        assert!(reply.contains(JOB), "{command}: {reply}");
    }
}

/// Workers on three nodes loop on `pop` while jobs are pushed over slow links. Each job must arrive exactly
/// once, with no errors.
fn serve_jobs(setup: &str, pop: &str, push: &str) {
    const WORKERS: u32 = 360;
    const JOBS: usize = 20;
    const ROUND: Duration = Duration::from_millis(40);
    let mut world = World::cluster(3);
    let producer = world.connect(1);
    let queues = |command: &str, nth: usize| command.replace('#', &(nth % 4).to_string());
    (0..4).for_each(|nth| _ = world.call(producer, &queues(setup, nth)));
    let pop = format!("{pop}\r\n");
    let workers: Vec<Connection> = (0..WORKERS).map(|nth| world.connect(1 + nth % 3)).collect();
    let mut delivered = OrdSet::new();
    for round in 0..2_000 {
        // The workers connect over 30 rounds; the jobs follow.
        workers
            .iter()
            .skip(round)
            .step_by(30)
            .filter(|_| round < 30)
            .for_each(|worker| world.send(*worker, pop.as_bytes()));
        if (40..40 + 2 * JOBS).contains(&round) && round % 2 == 0 {
            world.send(producer, format!("{} job{round}\r\n", queues(push, round / 2)).as_bytes());
        }
        world.now = world.now + ROUND;
        world.round();
        for worker in &workers {
            let reply = world.take(*worker);
            assert!(!reply.starts_with('-'), "{pop}: {reply}");
            for job in reply.lines().filter(|line| line.starts_with("job")) {
                assert!(delivered.insert(job.to_string()), "{pop}: {job} came twice");
            }
            if !reply.is_empty() {
                world.send(*worker, pop.as_bytes());
            }
        }
        if delivered.len() == JOBS {
            return;
        }
    }
    panic!("{pop}: only {} of {JOBS} jobs were delivered", delivered.len());
}

#[test]
fn contention_is_no_error_in_any_blocking_command() {
    for (setup, pop, push) in [
        ("PING", "BRPOP q0 q1 q2 q3 2", "LPUSH q#"),
        ("PING", "BLMPOP 2 4 {q}0 {q}1 {q}2 {q}3 LEFT", "LPUSH {q}#"),
        ("PING", "BLMOVE q0 q1 LEFT LEFT 2", "LPUSH q0"),
        ("PING", "BZPOPMIN q0 q1 q2 q3 2", "ZADD q# 1"),
        (
            "XGROUP CREATE q# g $ MKSTREAM",
            "XREADGROUP GROUP g c COUNT 1 BLOCK 2000 STREAMS q0 q1 > >",
            "XADD q1 * f",
        ),
    ] {
        serve_jobs(setup, pop, push);
    }
}

#[test]
fn wakeup_for_a_timed_out_worker_goes_to_the_next() {
    let _passed = base::marks::expect("late_wakeup_passed_on");
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let key = world.key_led_by(1);
    let [first, late, next] = [(3, "0"), (2, "1"), (2, "0")]
        .map(|(node, timeout)| blocked_client(&mut world, node, &["BLPOP", &key, timeout]));
    world.run_for(Duration::from_millis(500));
    // The first worker gets the wake-up and disconnects. By the time the leader learns that, the second has
    // timed out.
    world.member(3).paused = true;
    world.inject(3, Input::Closed { client: first.id() });
    let producer = world.connect(1);
    assert_eq!(world.call(producer, &format!("RPUSH {key} {JOB}")), ":1\r\n");
    (world.member(1).paused, world.member(3).paused) = (true, false);
    world.run_for(Duration::from_millis(150));
    assert_eq!(world.take(late), "*-1\r\n");
    world.member(1).paused = false;
    world.run_until_idle();
    assert!(world.take(next).contains(JOB));
}

#[test]
fn pop_retried_against_a_full_disk_resolves_when_space_returns() {
    let _passed = base::marks::expect("resent_write_awaits_disk_space");
    // Only one of two nodes votes, so the leader can't transfer its shards.
    let mut world = World::cluster(2);
    let key = world.key_led_by(1);
    let (producer, worker) = (world.connect(1), world.connect(2));
    assert_eq!(world.call(producer, &format!("RPUSH {key} {JOB}")), ":1\r\n");
    let used = world.member(1).disk.used_bytes();
    world.member(1).disk.set_capacity(Some(used));
    world.exchange(
        producer,
        &crate::common::request(&["SET", &format!("{{{key}}}big"), &"v".repeat(600_000)]),
    );
    // The first transmission is lost with its link.
    world.member(1).paused = true;
    world.exchange(worker, format!("BLPOP {key} 0\r\n").as_bytes());
    world.cut_link(1, 2);
    world.heal();
    world.member(1).paused = false;
    world.run_for(Duration::from_millis(200));
    world.member(1).disk.set_capacity(None);
    world.run_for(Duration::from_secs(4));
    assert!(world.take(worker).contains(JOB));
}

#[test]
fn a_node_that_is_shut_down_first_finishes_its_pops() {
    for (gateway, command) in POP_PATHS.into_iter().filter(|(gateway, _)| *gateway == 2) {
        for mut fixture in Fixture::at_every_step(gateway, command) {
            // Delay the reply to the pop in flight.
            [1, 3].into_iter().for_each(|node| fixture.world.member(node).disk_hangs = true);
            fixture.world.inject(gateway, Input::Shutdown);
            fixture.world.run_for(Duration::from_millis(100));
            if !fixture.world.is_stopped(gateway) {
                [1, 3].into_iter().for_each(|node| fixture.world.resume_disk(node));
                fixture.world.until("the node has stopped", |world| world.is_stopped(gateway));
            }
            fixture.world.kill(gateway);
            [1, 3].into_iter().for_each(|node| fixture.world.resume_disk(node));
            fixture.world.run_for(Duration::from_secs(2));
            if !fixture.world.take(fixture.worker).contains(JOB) {
                fixture.assert_queued();
            }
        }
    }
}

#[test]
fn a_blocking_pop_is_no_keyspace_hit_or_miss() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "RPUSH {l}2 x");
    assert!(world.call(client, "BLPOP {l}1 {l}2 0").contains('x'));
    let counters = world.status(1).counters;
    assert_eq!((counters.keyspace_hits, counters.keyspace_misses), (0, 0));
}
