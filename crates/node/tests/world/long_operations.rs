//! Long operations run on forks of their keys: other shards go on, and nothing else shows the difference.

use crate::common::{Connection, World, config, receive, request};
use base::{Duration, marks};
use node::Config;

/// Sets with 3,000 members count as large.
fn small_limit() -> Config {
    Config { inline_work_bytes_max: 50_000, ..config() }
}

/// Fills `{a}low` and `{a}high`, whose union has 3,000 members.
fn fill(world: &mut World, client: Connection) {
    for (key, numbers) in [("{a}low", 0..2_000), ("{a}high", 1_000..3_000)] {
        let members: Vec<String> = numbers.map(|number| format!("member:{number:030}")).collect();
        assert_eq!(world.call(client, &format!("SADD {key} {}", members.join(" "))), ":2000\r\n");
    }
}

fn send(world: &mut World, node: u32, commands: &[&str]) -> Connection {
    let client = world.connect(node);
    let requests = commands.iter().flat_map(|command| request(&command.split(' ').collect::<Vec<_>>()));
    world.send(client, &requests.collect::<Vec<u8>>());
    client
}

fn hold(world: &mut World, node: u32) {
    world.member(node).held_operations = Some(Vec::new());
}

/// Lets the long operations of a node end, and returns their number.
fn release(world: &mut World, node: u32) -> usize {
    let held = world.member(node).held_operations.take().unwrap_or_default();
    let count = held.len();
    held.into_iter().for_each(|done| world.inject(node, done));
    count
}

#[test]
fn long_write_pauses_only_its_own_shard() {
    for nodes in [1, 3, 5] {
        let mut world = World::cluster_with(nodes, small_limit());
        assert_ne!(world.shard_of("a").0, world.shard_of("b").0);
        let leader = world.leader_of("a");
        let client = world.connect(leader);
        fill(&mut world, client);
        hold(&mut world, leader);
        let union = send(&mut world, leader, &["SUNIONSTORE {a}all {a}low {a}high"]);
        world.run_for(Duration::from_millis(50));
        let count = send(&mut world, leader, &["SCARD {a}all"]);
        // Longer than `request-timeout`.
        for number in 1..=6 {
            world.run_for(Duration::from_secs(1));
            assert_eq!(world.call(client, "INCR b"), format!(":{number}\r\n"));
        }
        assert_eq!((world.take(union), world.take(count)), (String::new(), String::new()));
        assert_eq!((world.leader_of("a"), release(&mut world, leader)), (leader, 1));
        assert_eq!(receive(&mut world, union), ":3000\r\n");
        assert_eq!(world.call(client, "SCARD {a}all"), ":3000\r\n");
    }
}

#[test]
fn follower_waits_for_a_long_write_beyond_the_request_timeout() {
    let mut world = World::cluster_with(3, small_limit());
    let leader = world.leader_of("a");
    let follower = leader % 3 + 1;
    let client = world.connect(follower);
    fill(&mut world, client);
    [leader, follower].into_iter().for_each(|node| hold(&mut world, node));
    let union = send(&mut world, follower, &["SUNIONSTORE {a}all {a}low {a}high"]);
    for node in [follower, leader] {
        world.run_for(Duration::from_secs(if node == follower { 8 } else { 2 }));
        assert_eq!(release(&mut world, node), 1);
    }
    assert_eq!(receive(&mut world, union), ":3000\r\n");
}

#[test]
fn long_write_sees_the_writes_that_arrived_just_before_it() {
    let _mark = marks::expect("long_write_begins_an_entry");
    let mut world = World::with(node::Config { shards: 1, ..small_limit() });
    let client = world.connect(1);
    fill(&mut world, client);
    let pipeline =
        send(&mut world, 1, &["SADD {a}low new", "SUNIONSTORE {a}all {a}low {a}high", "DEL {a}low"]);
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.take(pipeline), ":1\r\n:3001\r\n:1\r\n");
}

#[test]
fn later_command_of_a_pipeline_never_shows_without_its_long_write() {
    let mut world = World::with(small_limit());
    let client = world.connect(1);
    fill(&mut world, client);
    hold(&mut world, 1);
    send(&mut world, 1, &["SUNIONSTORE {a}all {a}low {a}high", "SET b done"]);
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.call(client, "GET b"), "$4\r\ndone\r\n");
    let count = send(&mut world, 1, &["SCARD {a}all"]);
    world.run_for(Duration::from_millis(50));
    assert_eq!(release(&mut world, 1), 1);
    assert_eq!(receive(&mut world, count), ":3000\r\n");
}

#[test]
fn long_read_holds_nothing_up_and_runs_once() {
    let mut world = World::cluster_with(3, small_limit());
    world.forward_reads();
    let leader = world.leader_of("a");
    let client = world.connect(leader);
    fill(&mut world, client);
    hold(&mut world, leader);
    let readers =
        [leader, leader % 3 + 1].map(|node| send(&mut world, node, &["SINTERCARD 2 {a}low {a}high"]));
    // The gateway resends the read meanwhile.
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(client, "DEL {a}low"), ":1\r\n");
    assert_eq!(release(&mut world, leader), 2);
    for reader in readers {
        assert_eq!(receive(&mut world, reader), ":1000\r\n");
    }
}

#[test]
fn short_range_of_a_large_value_is_not_forked() {
    let mut world = World::with(small_limit());
    let client = world.connect(1);
    fill(&mut world, client);
    assert_eq!(world.call(client, "SORT {a}low ALPHA STORE {a}list"), ":2000\r\n");
    assert_eq!(world.call(client, "SADD {a}one x"), ":1\r\n");
    hold(&mut world, 1);
    assert!(world.call(client, "LRANGE {a}list -3 -1").starts_with("*3\r\n"));
    assert_eq!(world.call(client, "SINTER {a}low {a}one"), "*0\r\n");
    send(&mut world, 1, &["LRANGE {a}list 0 -1"]);
    world.run_for(Duration::from_millis(50));
    assert_eq!(release(&mut world, 1), 1);
}

#[test]
fn long_write_survives_the_loss_of_its_leader() {
    let mut world = World::cluster_with(3, small_limit());
    let leader = world.leader_of("a");
    let client = world.connect(leader % 3 + 1);
    fill(&mut world, client);
    hold(&mut world, leader);
    world.send(client, &request(&["SDIFFSTORE", "{a}low", "{a}low", "{a}high"]));
    world.run_for(Duration::from_millis(200));
    world.crash(leader);
    assert_eq!(receive(&mut world, client), ":1000\r\n");
    assert_eq!(world.call(client, "SCARD {a}low"), ":1000\r\n");
}

/// The replies, keyspace events and invalidations of commands of many kinds.
fn transcript(inline_work_bytes_max: u64) -> [String; 3] {
    let mut world = World::with(Config { inline_work_bytes_max, ..config() });
    let [client, subscriber, tracker] = [(); 3].map(|()| world.connect(1));
    world.call(client, "CONFIG SET notify-keyspace-events KEAnm");
    world.call(client, "DEBUG SET-ACTIVE-EXPIRE 0");
    world.call(subscriber, "PSUBSCRIBE __keyspace@*");
    world.call(tracker, "HELLO 3");
    world.call(tracker, "CLIENT TRACKING ON BCAST");
    let commands = "SADD {a}s 1 2 3; SET {a}old v PX 5; HSET {a}h f 1 g 2; HPEXPIRE {a}h 5 FIELDS 1 f; \
        ZADD {a}z 1 1 2 5; SUNIONSTORE {a}old {a}s {a}none; PTTL {a}old; HGETALL {a}h; HSET {a}h f 3; \
        ZINTERSTORE {a}z 2 {a}z {a}s; ZRANGE {a}z 0 -1 WITHSCORES; SINTERSTORE {a}old {a}s {a}none; \
        EXISTS {a}old; SUNION {a}s {a}z; SMEMBERS {a}none; SORT {a}s DESC STORE {a}l; COPY {a}l {a}l DB 1; \
        MULTI; RENAME {a}l {a}m; SPOP {a}s 3; LRANGE {a}m 0 -1; EXEC; RENAME {a}m b; LRANGE b 0 -1; \
        MULTI; SET {a}x 1; RPUSH b 4; EXEC; WATCH b; LPOP b; MULTI; DEL b; EXEC; DBSIZE";
    let mut replies = String::new();
    for command in commands.split("; ") {
        replies += &world.call(client, command);
        world.run_for(Duration::from_millis(20));
    }
    [replies, world.take(subscriber), world.take(tracker)]
}

#[test]
fn forked_commands_have_the_same_replies_and_events() {
    let expected = transcript(u64::MAX);
    assert!(expected[1].contains("expired") && expected[2].contains("invalidate"));
    let _marks = ["long_read_forked", "long_write_forked"].map(marks::expect);
    assert_eq!(transcript(0), expected);
}

#[test]
fn a_later_read_may_pass_a_long_one_at_a_follower() {
    let mut world = World::cluster_with(3, small_limit());
    world.forward_reads();
    let leader = world.leader_of("a");
    let client = world.connect(leader);
    fill(&mut world, client);
    hold(&mut world, leader);
    // An earlier long frame is no sign of a lost request.
    world.inject(leader % 3 + 1, node::Input::Peer { from: base::NodeId(leader), bytes: Default::default() });
    world.run_for(Duration::from_secs(1));
    let reader = send(&mut world, leader % 3 + 1, &["SUNION {a}low {a}high", "SCARD {a}low"]);
    // Longer than a gateway waits before it resends.
    world.run_for(Duration::from_secs(2));
    assert_eq!(release(&mut world, leader), 1);
    let replies = receive(&mut world, reader);
    assert!(replies.starts_with("*3000\r\n") && replies.ends_with(":2000\r\n"), "{replies:.200}");
}

/// The source of a copy is only read, but its fork needs it.
fn assert_forked_copy_takes_effect(mut world: World, before: &str) {
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET {a}source value"), "+OK\r\n");
    world.run_for(Duration::from_millis(100));
    let script = format!("{before} return redis.call('COPY', '{{a}}source', '{{a}}copy')");
    let _forked = marks::expect("long_write_forked");
    assert_eq!(world.call_args(client, &["EVAL", &script, "0"]), ":1\r\n");
    assert_eq!(world.call(client, "GET {a}copy"), "$5\r\nvalue\r\n");
}

#[test]
fn copy_in_a_long_script_across_shards_takes_effect() {
    let writes = "for i = 1, 4000 do redis.call('SADD', '{a}set', i) end redis.call('SET', 'b', 1)";
    assert_forked_copy_takes_effect(World::cluster_with(3, small_limit()), writes);
}

#[test]
fn copy_in_a_long_script_across_shards_of_a_single_node_takes_effect() {
    let world = World::with(Config { inline_work_bytes_max: 0, shards: 4, ..config() });
    assert_forked_copy_takes_effect(world, "for n = 1, 20 do redis.call('GET', n) end");
}
