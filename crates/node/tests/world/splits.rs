//! Shards are split while the cluster serves.

use crate::common::{Connection, World, assert_replies, config, converse, pipeline, receive, request};
use base::{Duration, GroupId};
use node::Config;

/// A key of the lower half of all slots, and one of the upper half.
const LOW: &str = "b";
const HIGH: &str = "a";

/// One shard with 200 keys.
fn cluster(nodes: u64) -> (World, Connection) {
    let mut world = World::cluster_with(nodes, Config { shards: 1, ..config() });
    let client = world.connect(1);
    for number in 0..200 {
        assert_eq!(world.call(client, &format!("SET key{number} {number}")), "+OK\r\n");
    }
    (world, client)
}

fn until_shards(world: &mut World, node: u32, shards: u32) {
    world.until("the split is finished", |world| world.status(node).shards == shards);
}

fn split(world: &mut World, client: Connection, shard: u32) {
    let shards = world.status(1).shards;
    assert_eq!(world.call(client, &format!("SIHAI SPLIT {shard}")), format!(":{}\r\n", shards + 2));
    until_shards(world, 1, shards + 1);
}

fn assert_whole(world: &mut World, node: u32) {
    let client = world.connect(node);
    for number in (0..200).step_by(7) {
        let value = number.to_string();
        assert_eq!(
            world.call(client, &format!("GET key{number}")),
            format!("${}\r\n{value}\r\n", value.len())
        );
    }
    assert_eq!(world.call(client, "KEYS key*").matches("key").count(), 200);
    assert_eq!(world.call(client, "SCAN 0 MATCH key* COUNT 1000").matches("key").count(), 200);
    assert_replies(world, client, &[("EVAL return(#redis.call('keys','key*')) 0", ":200")]);
}

#[test]
fn dbsize_is_right_at_each_step_of_a_split_and_needs_no_scatter_afterwards() {
    let (mut world, client) = cluster(1);
    let counter = world.connect(1);
    world.send(client, &request(&["SIHAI", "SPLIT", "1"]));
    let mut sent = 0;
    while world.status(1).shards == 1 {
        world.send(counter, &request(&["DBSIZE"]));
        sent += 1;
        assert!(sent < 5000, "the split doesn't finish");
        if !world.round() || sent % 10 == 0 {
            world.run_for(Duration::from_millis(5));
        }
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(counter), ":200\r\n".repeat(sent));
    let _split_shard = base::marks::expect("split_shard_counts_in_one_step");
    let _one_step = base::marks::expect("keys_counted_in_one_step");
    assert_eq!(world.call(counter, "DBSIZE"), ":200\r\n");
}

#[test]
fn one_shard_becomes_four_and_survives_a_restart() {
    for nodes in [1, 3] {
        let (mut world, client) = cluster(nodes);
        [1, 3, 1].into_iter().for_each(|shard| split(&mut world, client, shard));
        assert_eq!([LOW, HIGH].map(|key| world.shard_of(key).0), [GroupId(1), GroupId(4)]);
        assert_whole(&mut world, 1);
        world.run_for(Duration::from_secs(1));
        (1..=nodes as u32).for_each(|node| world.crash(node));
        (1..=nodes as u32).for_each(|node| world.restart(node));
        world.until_ready();
        assert_whole(&mut world, nodes as u32);
        let client = world.connect(1);
        assert_replies(&mut world, client, &[("DBSIZE", ":200"), ("FLUSHALL", "+OK"), ("DBSIZE", ":0")]);
    }
}

#[test]
#[ignore = "second tier"]
fn a_crash_of_all_nodes_at_any_step_loses_nothing() {
    for rounds in 0..40 {
        let (mut world, client) = cluster(3);
        assert_eq!(world.call(client, "SIHAI SPLIT 1"), ":3\r\n");
        for _ in 0..rounds {
            if !world.round() {
                world.run_for(Duration::from_millis(10));
            }
        }
        (1..=3).for_each(|node| world.crash(node));
        (1..=3).for_each(|node| world.restart(node));
        world.until_ready();
        until_shards(&mut world, 2, 2);
        assert_whole(&mut world, 2);
    }
}

#[test]
fn pipelines_see_no_error_and_keep_their_order() {
    let (mut world, client) = cluster(3);
    let writers = [1, 2, 3].map(|node| world.connect(node));
    world.send(client, &request(&["SIHAI", "SPLIT", "1"]));
    let mut sent = 0;
    while sent < 60 || world.status(3).shards == 1 {
        for (number, writer) in writers.into_iter().enumerate() {
            let (low, high) = (format!("{{{LOW}}}{number}"), format!("{{{HIGH}}}{number}"));
            let commands = [&["INCR", &low][..], &["INCR", &high], &["EXISTS", &low, &high]];
            world.send(writer, &commands.map(request).concat());
        }
        sent += 1;
        assert!(sent < 5000, "the split doesn't finish");
        if !world.round() || sent % 10 == 0 {
            world.run_for(Duration::from_millis(5));
        }
    }
    world.run_for(Duration::from_secs(1));
    let expected: String = (1..=sent).map(|count| format!(":{count}\r\n:{count}\r\n:2\r\n")).collect();
    writers.into_iter().for_each(|writer| assert_eq!(world.take(writer), expected));
}

#[test]
fn a_watch_outlasts_a_split() {
    let (mut world, client) = cluster(3);
    let [unchanged, created] = [2, 3].map(|node| world.connect(node));
    assert_replies(&mut world, unchanged, &[("WATCH key1 key2 key3 key4", "+OK")]);
    assert_replies(&mut world, created, &[(&format!("WATCH {HIGH}"), "+OK")]);
    split(&mut world, client, 1);
    assert_replies(&mut world, client, &[(&format!("SET {HIGH} 1"), "+OK")]);
    for (watcher, reply) in [(unchanged, "*1\r\n+OK"), (created, "*-1")] {
        assert_replies(
            &mut world,
            watcher,
            &[("MULTI", "+OK"), (&format!("SET {LOW} 1"), "+QUEUED"), ("EXEC", reply)],
        );
    }
}

#[test]
fn blocked_clients_follow_their_keys() {
    let (mut world, client) = cluster(3);
    let [popper, mover] = [2, 3].map(|node| world.connect(node));
    world.send(popper, &request(&["BLPOP", HIGH, "0"]));
    world.send(mover, &request(&["BLMOVE", LOW, HIGH, "LEFT", "LEFT", "0"]));
    world.run_for(Duration::from_millis(100));
    split(&mut world, client, 1);
    assert_replies(&mut world, client, &[(&format!("RPUSH {LOW} x"), ":1")]);
    assert_eq!(receive(&mut world, mover), "$1\r\nx\r\n");
    assert_eq!(receive(&mut world, popper), "*2\r\n$1\r\na\r\n$1\r\nx\r\n");
}

#[test]
fn a_node_that_missed_two_splits_catches_up() {
    let (mut world, client) = cluster(3);
    world.crash(3);
    world.run_for(Duration::from_secs(2));
    [1, 3].into_iter().for_each(|shard| split(&mut world, client, shard));
    world.run_for(Duration::from_secs(2));
    world.restart(3);
    world.until_ready();
    world.run_for(Duration::from_secs(2));
    world.crash(1);
    world.run_for(Duration::from_secs(2));
    assert_whole(&mut world, 3);
}

#[test]
fn a_gateway_with_the_old_map_omits_no_slots() {
    let (mut world, client) = cluster(3);
    let stale = world.connect(3);
    assert_replies(&mut world, client, &[("SIHAI LEADER 1 2", "+OK"), ("SIHAI LEADER 0 1", "+OK")]);
    world.until("node 2 leads", |world| world.leader_of(LOW) == 2);
    world.isolate(3);
    world.run_for(Duration::from_secs(2));
    split(&mut world, client, 1);
    // It reaches the shard's leader, and not the catalog's.
    world.heal();
    world.cut_link(1, 3);
    for (command, whole) in [("DBSIZE", ":200"), ("SORT l BY key*", "*0"), ("FLUSHDB", "+OK")] {
        let reply = world.call(stale, command);
        assert!(reply.starts_with("-TRYAGAIN") || reply.trim_end() == whole, "{command}: {reply}");
    }
    let keys = world.call(client, "DBSIZE");
    assert!([":0\r\n", ":200\r\n"].contains(&&*keys), "{keys}");
}

#[test]
fn new_shards_spread_and_leave_the_local_group_alone() {
    let (mut world, client) = cluster(5);
    assert!(!world.call(client, "DATABASE CREATE carts MODE available").starts_with('-'));
    assert_replies(&mut world, client, &[("SELECT carts", "+OK"), ("INCR items", ":1")]);
    [1, 1, 3, 4].into_iter().for_each(|shard| split(&mut world, client, shard));
    world.until("each node has three replicas", |world| {
        (1..=5)
            .all(|node| world.status(node).groups.iter().filter(|group| group.local.is_some()).count() == 4)
    });
    assert_replies(&mut world, client, &[("INCR items", ":2"), ("SIHAI REMOVE NODE 5", "+OK")]);
    world.until("it has left", |world| world.is_stopped(5));
    assert_whole(&mut world, 2);
}

#[test]
fn a_function_over_all_shards_sees_each_key_once() {
    let (mut world, client) = cluster(3);
    let library = "#!lua name=counting
        redis.register_function{function_name='count', callback=function(keys) return #keys end, flags={'no-writes'}}
        redis.register_function{function_name='add', flags={'no-writes'}, callback=function(parts)
            local sum = 0 for _, part in ipairs(parts) do sum = sum + part end return sum end}";
    assert!(world.call_args(client, &["FUNCTION", "LOAD", library]).contains("counting"));
    [1, 3].into_iter().for_each(|shard| split(&mut world, client, shard));
    assert_replies(&mut world, client, &[("FCALL_RO count ALLSHARDS add", ":200")]);
}

#[test]
fn impossible_splits_are_refused() {
    let (mut world, client) = cluster(1);
    for (command, error) in [
        ("SIHAI SPLIT 0", "there is no shard 0"),
        ("SIHAI SPLIT 2", "there is no shard '2'"),
        ("SIHAI SPLIT 1 AT 0", "must begin between 1 and 16383"),
        ("SIHAI SPLIT 1 AT 16384", "'16384' is no slot"),
        ("SIHAI SPLIT 1 5", "takes a shard, and perhaps AT and a slot"),
    ] {
        let reply = world.call(client, command);
        assert!(reply.starts_with("-ERR ") && reply.contains(error), "{command}: {reply}");
    }
    assert_replies(&mut world, client, &[("SIHAI SPLIT 1 AT 1", ":3")]);
    until_shards(&mut world, 1, 2);
    assert!(world.call(client, "SIHAI SPLIT 1").contains("has only slot 0"));
}

/// Three nodes of which node 2 leads the shard, and node 1 the catalog.
fn led_by_node_2() -> (World, Connection) {
    let (mut world, client) = cluster(3);
    assert_replies(&mut world, client, &[("SIHAI LEADER 1 2", "+OK"), ("SIHAI LEADER 0 1", "+OK")]);
    world.until("node 2 leads", |world| world.leader_of(LOW) == 2);
    (world, client)
}

#[test]
fn a_write_whose_reply_is_lost_is_not_repeated_by_the_new_shard() {
    let (mut world, client) = led_by_node_2();
    let writer = world.connect(3);
    world.send(writer, &request(&["INCR", HIGH]));
    world.round();
    world.member(3).paused = true;
    world.run_until_idle();
    // The reply is among the inputs of node 3.
    world.member(3).drop_peer_frames();
    assert_replies(&mut world, client, &[(&format!("GET {HIGH}"), "$1\r\n1")]);
    split(&mut world, client, 1);
    world.member(3).paused = false;
    assert_eq!(receive(&mut world, writer), ":1\r\n");
    assert_replies(&mut world, client, &[(&format!("INCR {HIGH}"), ":2")]);
}

#[test]
fn a_leader_whose_disk_lacks_the_split_serves_no_stale_read() {
    let (mut world, client) = led_by_node_2();
    let reader = world.connect(2);
    assert_replies(&mut world, client, &[(&format!("SET {HIGH} 1"), "+OK")]);
    world.member(2).disk_hangs = true;
    split(&mut world, client, 1);
    assert_replies(&mut world, client, &[(&format!("SET {HIGH} 2"), "+OK")]);
    let reply = world.call(reader, &format!("GET {HIGH}"));
    assert!(reply == "$1\r\n2\r\n" || reply.starts_with("-TRYAGAIN"), "{reply}");
}

#[test]
fn transactions_stay_atomic_while_one_of_their_shards_splits() {
    let (mut world, client) = cluster(3);
    split(&mut world, client, 1);
    let [writer, reader] = [2, 3].map(|node| world.connect(node));
    let keys = [LOW, HIGH, "c", "d"];
    world.send(client, &request(&["SIHAI", "SPLIT", "3"]));
    let mut sent = 0;
    while sent < 40 || world.status(3).shards == 2 {
        sent += 1;
        let value = format!("{sent:04}");
        let pairs: Vec<&str> = keys.iter().flat_map(|key| [*key, &value]).collect();
        world.send(writer, &request(&[&["MSET"], &pairs[..]].concat()));
        world.send(reader, &request(&[&["MGET"], &keys[..]].concat()));
        assert!(sent < 5000, "the split doesn't finish");
        if !world.round() || sent % 10 == 0 {
            world.run_for(Duration::from_millis(5));
        }
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(writer), "+OK\r\n".repeat(sent));
    let replies = world.take(reader);
    let reads: Vec<&str> = replies.split("*4\r\n").skip(1).collect();
    assert_eq!(reads.len(), sent, "{replies}");
    assert!(reads.iter().all(|read| **read == read[..read.len() / 4].repeat(4)), "{replies}");
}

#[test]
fn deadlines_outlast_a_split_and_expired_keys_stay_expired() {
    let (mut world, client) = cluster(3);
    assert_replies(&mut world, client, &[("SET {a}gone 1 PX 50", "+OK"), ("SET {a}later 1 PX 3000", "+OK")]);
    world.run_for(Duration::from_millis(60));
    split(&mut world, client, 1);
    assert_replies(&mut world, client, &[("EXISTS {a}gone", ":0"), ("EXISTS {a}later", ":1")]);
    world.run_for(Duration::from_secs(3));
    assert_replies(&mut world, client, &[("DBSIZE", ":200")]);
}

#[test]
fn one_node_may_crash_at_any_step_and_another_be_lost_afterwards() {
    for (rounds, victim) in (0..24).zip([1, 2, 3].into_iter().cycle()) {
        let (mut world, client) = cluster(3);
        assert_eq!(world.call(client, "SIHAI SPLIT 1"), ":3\r\n");
        for _ in 0..rounds / 3 {
            world.round();
        }
        world.crash(victim);
        world.restart(victim);
        world.run_for(Duration::from_secs(2));
        world.crash(victim % 3 + 1);
        until_shards(&mut world, victim, 2);
        world.run_for(Duration::from_secs(2));
        assert_whole(&mut world, victim);
    }
}

#[test]
fn a_restart_does_not_revive_a_child_that_has_moved_away() {
    let (mut world, client) = cluster(3);
    assert_replies(&mut world, client, &[("CONFIG SET auto-balance no", "+OK")]);
    world.join_ready();
    split(&mut world, client, 1);
    assert_replies(&mut world, client, &[("SIHAI MOVE 3 2 4", "+OK")]);
    let has_child =
        |world: &World| world.status(2).groups.iter().any(|it| it.group == GroupId(3) && it.local.is_some());
    world.until("node 2 has given it up", |world| !has_child(world));
    world.run_for(Duration::from_millis(100));
    world.crash(2);
    world.restart(2);
    world.until_ready();
    assert!(!has_child(&world));
    assert_whole(&mut world, 2);
}

#[test]
fn a_split_that_waits_for_the_gateways_disk_extends_no_timeout() {
    let (mut world, client) = led_by_node_2();
    world.member(3).disk_hangs = true;
    split(&mut world, client, 1);
    let (reader, sent) = (world.connect(3), world.now);
    world.send(reader, &request(&["GET", LOW]));
    world.holds = Some(|_, message| matches!(message, node::wire::PeerMessage::Reply(_)));
    while world.client(reader).bytes.is_empty() {
        assert!(world.now.since(sent) < Duration::from_secs(5), "the reply is late");
        world.run_for(Duration::from_millis(50));
    }
}

#[test]
fn a_job_reports_its_progress_across_a_split() {
    let (mut world, client) = cluster(3);
    let library = "#!lua name=idle\nredis.register_function('nothing', function() end)";
    assert!(world.call_args(client, &["FUNCTION", "LOAD", library]).contains("idle"));
    assert_replies(&mut world, client, &[("JOB START slow nothing RATE 10", "+OK")]);
    world.run_for(Duration::from_secs(2));
    split(&mut world, client, 1);
    world.run_for(Duration::from_secs(3));
    let status = world.call(client, "JOB STATUS slow");
    let percents =
        status.split("percent\r\n:").skip(1).map(|rest| rest.lines().next().unwrap().parse().unwrap());
    let percents: Vec<u32> = percents.collect();
    assert!(percents.len() == 3 && percents.iter().all(|percent| (1..70).contains(percent)), "{percents:?}");
}

#[test]
fn pipeline_stays_in_order_on_a_single_node_whose_split_outlasts_the_hold() {
    for writes in 0..5 {
        let mut world = World::with(Config { shards: 1, ..config() });
        let (admin, client) = (world.connect(1), world.connect(1));
        world.run_for(Duration::from_secs(1));
        world.member(1).disk_budget = Some(writes);
        world.exchange(admin, &pipeline("SIHAI SPLIT 1"));
        world.send(client, &pipeline(&format!("SET {HIGH} 1; SET {LOW} 1")));
        world.run_for(Duration::from_millis(3_500));
        world.member(1).disk_budget = None;
        world.resume_disk(1);
        world.run_for(Duration::from_secs(1));
        let (replies, reader) = (world.take(client), world.connect(1));
        assert_ne!(
            converse(&mut world, reader, &format!("EXISTS {HIGH}; EXISTS {LOW}")),
            ":0 :1",
            "{replies}"
        );
    }
}
