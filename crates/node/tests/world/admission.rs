//! Commands beyond the admission limit wait unparsed, and none fails for it.

use crate::common::{Connection, World, config, pipeline, request};
use base::Duration;
use node::Config;
use node::api::AdmissionLimits;

const LIMIT: u64 = 16;

fn limited(nodes: u64) -> World {
    let admission = AdmissionLimits { min: LIMIT, idle: LIMIT, max: LIMIT };
    World::cluster_with(nodes, Config { admission, ..config() })
}

/// A new client that has sent a command this many times.
fn send(world: &mut World, command: &[&str], count: usize) -> Connection {
    let client = world.connect(1);
    world.send(client, &request(command).repeat(count));
    client
}

fn hang_disks(world: &mut World) {
    world.members.values_mut().for_each(|member| member.disk_hangs = true);
}

#[test]
fn waiting_pipelines_are_executed_whole_and_in_order() {
    for nodes in [1, 3] {
        let mut world = limited(nodes);
        let clients: Vec<_> = (0..20).map(|n| send(&mut world, &["INCR", &format!("key{n}")], 200)).collect();
        world.run_for(Duration::from_secs(3));
        let replies: String = (1..=200).map(|n| format!(":{n}\r\n")).collect();
        clients.into_iter().for_each(|client| assert_eq!(world.take(client), replies));
        let admission = world.status(1).counters.admission;
        assert_eq!((admission.load, admission.waiting), (0, 0));
    }
}

#[test]
fn a_full_node_holds_back_only_pipelines_of_data_commands() {
    let mut world = limited(1);
    hang_disks(&mut world);
    let clients: Vec<_> = (0..10).map(|_| send(&mut world, &["INCR", "{a}count"], 50)).collect();
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.status(1).counters.admission.waiting, 9);
    let other = world.connect(1);
    assert_eq!(world.exchange(other, &request(&["PING"]).repeat(100)), "+PONG\r\n".repeat(100));
    assert_eq!(world.exchange(other, &request(&["GET", "b"])), "$-1\r\n");
    world.resume_disk(1);
    world.run_for(Duration::from_secs(1));
    assert!(world.take(clients[9]).ends_with(":500\r\n"));
}

#[test]
fn the_timeout_counts_from_admission() {
    let mut world = limited(1);
    hang_disks(&mut world);
    // Each gives up its share after a second.
    let last = (0..7).map(|_| send(&mut world, &["INCR", "count"], 50)).last().expect("there are seven");
    world.run_for(Duration::from_secs(7));
    world.resume_disk(1);
    world.run_for(Duration::from_secs(2));
    let replies = world.take(last);
    assert!(replies.lines().count() == 50 && !replies.contains('-'), "{replies}");
}

#[test]
fn blocked_clients_hold_no_share() {
    let mut world = limited(3);
    (0..10 * LIMIT).for_each(|_| _ = send(&mut world, &["BLPOP", "queue", "0"], 1));
    world.run_for(Duration::from_millis(100));
    let counters = world.status(1).counters;
    assert_eq!((counters.blocked_clients, counters.admission.load), (10 * LIMIT, 0));
}

#[test]
fn every_kind_of_command_gives_its_share_back() {
    let commands: [&[&[&str]]; 8] = [
        &[&["MULTI"], &["INCR", "a"], &["EXEC"]],
        &[&["MULTI"], &["INCR", "a"], &["PING"], &["INCR", "b"], &["INCR", "c"], &["EXEC"]],
        &[&["MULTI"], &["EXEC"]],
        &[&["WATCH", "a", "b"], &["INCR", "a"], &["MULTI"], &["INCR", "b"], &["EXEC"]],
        &[&["MGET", "a", "b", "c"], &["DBSIZE"], &["SCAN", "0"], &["RENAME", "a", "b"]],
        &[&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "a"]],
        &[&["CLIENT", "REPLY", "OFF"], &["MSET", "a", "1", "b", "2"], &["PUBLISH", "news", "1"]],
        &[&["RPUSH", "list", "1"], &["BLPOP", "list", "0"], &["FLUSHALL"]],
    ];
    for nodes in [1, 3] {
        let mut world = limited(nodes);
        for pipeline in commands {
            let client = world.connect(1);
            world.send(client, &pipeline.iter().flat_map(|command| request(command)).collect::<Vec<u8>>());
            world.run_for(Duration::from_millis(500));
            assert_eq!(world.status(1).counters.admission.load, 0, "{pipeline:?} on {nodes} nodes");
        }
    }
}

#[test]
fn under_a_memory_cap_large_writes_take_turns_and_small_ones_pass_them() {
    let value = "v".repeat(50_000);
    let sets = String::from_iter((0..12).map(|n| format!("SET k{n} {value}; ")));
    let writes = [format!("MULTI; {sets}EXEC"), format!("SET k {}", value.repeat(12))];
    for (commands, cap) in writes.iter().flat_map(|it| [(it, Some(16 << 20)), (it, None)]) {
        let mut world = World::with(Config { memory_cap_bytes: cap, ..config() });
        let (writers, small) = ([(); 4].map(|_| world.connect(1)), world.connect(1));
        world.member(1).disk_hangs = true;
        writers.iter().for_each(|client| world.send(*client, &pipeline(commands)));
        world.send(small, &pipeline("MULTI; SET small 1; EXEC"));
        world.run_until_idle();
        let waiting = Vec::from_iter(writers[1..].iter().map(|it| it.id()).filter(|_| cap.is_some()));
        assert_eq!(world.node(1).waiting_clients(), waiting);
        world.resume_disk(1);
        world.run_for(Duration::from_millis(500));
        for client in writers.into_iter().chain([small]) {
            let reply = world.take(client);
            assert!(reply.ends_with("+OK\r\n") && !reply.contains('-'), "{reply}");
        }
    }
}
