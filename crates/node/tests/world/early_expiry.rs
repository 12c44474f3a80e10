//! With correct clocks, no key expires early after a change of leader (decision 4). A local database keeps
//! its keys whatever the other nodes' clocks show (decision 18).

use crate::common::{Connection, World, assert_replies, config, converse};
use base::{Duration, Time};
use node::Config;

const MS: Duration = Duration::from_millis(1);
const HOURS_8: u64 = 8 * 3_600_000;

/// Reads that return 1 while the keys of `set_ttls` live.
const READS: [&str; 5] = [
    "EXISTS a",
    "EXISTS b missing",
    "HEXISTS hash field",
    "EVAL return(redis.call('EXISTS',KEYS[1])) 1 a",
    "EVAL return(redis.call('HEXISTS',KEYS[1],'field')) 1 hash",
];

/// Node 1 leads the only shard.
fn cluster(nodes: u64, cluster_version_max: u32) -> World {
    let config = Config { shards: 1, seeds: Default::default(), cluster_version_max, ..config() };
    let mut world = World::cluster_with(nodes, config);
    world.run_for(Duration::from_secs(4));
    assert_eq!(world.leader_of("a"), 1);
    world
}

/// Writes two keys and a hash field that expire `ttl_ms` later, and returns the time of the writes.
fn set_ttls(world: &mut World, client: Connection, ttl_ms: u32) -> Time {
    let began = world.now;
    let writes = [
        (&*format!("SET a v NX PX {ttl_ms}"), "+OK"),
        (&format!("EVAL return(redis.call('SET',KEYS[1],'v','PX',{ttl_ms})) 1 b"), "+OK"),
        (&format!("HSETEX hash PX {ttl_ms} FIELDS 1 field v"), ":1"),
    ];
    assert_replies(world, client, &writes);
    began
}

/// Polls the keys of `set_ttls` until shortly after `deadline`. Returns the longest wait for a reply.
#[track_caller]
fn assert_expire_at(world: &mut World, client: Connection, deadline: Time) -> Duration {
    let mut longest = Duration::ZERO;
    while world.now < deadline + MS * 20 {
        for read in READS {
            let (called, reply) = (world.now, world.call(client, read));
            longest = longest.max(world.now.since(called));
            let left = deadline.since(world.now);
            assert!(reply == ":1\r\n" || left <= MS, "{read} returned {reply:?} with {left:?} left");
        }
        world.run_for(MS * 2);
    }
    assert_eq!(READS.map(|read| world.call(client, read)), [":0\r\n"; 5]);
    longest
}

/// The earlier cluster version can't release the time bound, so its new leader waits.
#[test]
fn a_transfer_expires_no_key_early() {
    for (version, pause_max) in [(catalog::CLUSTER_VERSION, MS * 30), (26, MS * 350)] {
        for reader in 1..=3 {
            let mut world = cluster(3, version);
            let client = world.connect(reader);
            let began = set_ttls(&mut world, client, 200);
            assert_replies(&mut world, client, &[("SIHAI LEADER 1 2", "+OK")]);
            let pause = assert_expire_at(&mut world, client, began + MS * 200);
            assert_eq!(world.leader_of("a"), 2);
            assert!(pause <= pause_max, "version {version}, node {reader}: {pause:?}");
        }
    }
}

#[test]
fn a_stale_read_expires_no_key_early_while_the_new_leader_waits() {
    let mut world = cluster(3, 26);
    let (writer, reader) = (world.connect(1), world.connect(3));
    let setup =
        "ACL SETUSER reader on nopass ~* +@all; CONFIG SET stale-read-users reader stale-read-ms 1000";
    assert_eq!(converse(&mut world, writer, setup), "+OK +OK");
    world.run_for(MS * 200);
    let began = set_ttls(&mut world, writer, 200);
    assert_replies(&mut world, reader, &[("AUTH reader none", "+OK"), ("EXISTS a", ":1")]);
    assert_replies(&mut world, writer, &[("SIHAI LEADER 1 2", "+OK")]);
    while world.now < began + MS * 190 {
        let reply = world.call(reader, "EXISTS a");
        assert!(reply == ":1\r\n" || world.now >= began + MS * 200, "{:?}", world.now.since(began));
        world.run_for(MS * 2);
    }
    assert!(world.status(3).counters.stale_reads > 0);
}

#[test]
fn a_split_expires_no_key_early() {
    for (version, pause_max) in [(catalog::CLUSTER_VERSION, MS * 100), (26, MS * 450)] {
        let mut world = cluster(3, version);
        let (client, operator) = (world.connect(3), world.connect(1));
        let began = set_ttls(&mut world, client, 240);
        world.send(operator, b"SIHAI SPLIT 1\r\n");
        let pause = assert_expire_at(&mut world, client, began + MS * 240);
        assert_ne!(world.shard_of("a").0, world.shard_of("b").0);
        assert!(pause <= pause_max, "version {version}: {pause:?}");
    }
}

#[test]
fn a_crash_of_the_leader_expires_no_key_early() {
    let config = Config { shards: 1, seeds: Default::default(), ..config() };
    let (election_timeout, heartbeat_interval) = (MS * 100, MS * 20);
    let mut world = World::cluster_with(3, Config { election_timeout, heartbeat_interval, ..config });
    world.run_for(Duration::from_secs(4));
    let leader = world.leader_of("a");
    let client = world.connect(leader % 3 + 1);
    let began = set_ttls(&mut world, client, 245);
    world.crash(leader);
    assert_expire_at(&mut world, client, began + MS * 245);
}

#[test]
fn a_restart_expires_no_key_early() {
    for database in ["0", "16"] {
        let mut world = cluster(1, catalog::CLUSTER_VERSION);
        let client = world.connect(1);
        let select = (&*format!("SELECT {database}"), "+OK");
        assert_replies(&mut world, client, &[("DATABASE CREATE mine MODE local", ":16"), select]);
        let began = set_ttls(&mut world, client, 200);
        world.kill(1);
        world.restart(1);
        world.until_ready();
        let client = world.connect(1);
        assert_replies(&mut world, client, &[select]);
        assert_expire_at(&mut world, client, began + MS * 200);
    }
}

/// Sets the clocks of nodes 1 to 3, and waits until the nodes have compared them.
fn set_clocks(world: &mut World, ahead_ms: [u64; 3]) {
    for (node, ahead_ms) in (1..=3).zip(ahead_ms) {
        world.member(node).clock_ahead_ms = ahead_ms;
        let wall = world.wall().plus(ahead_ms);
        world.inject(node, node::Input::WallClock(wall));
    }
    world.run_for(Duration::from_secs(3));
}

/// A cluster whose clocks all show `HOURS_8`, and a client of a local database on node 1.
fn local_database(has_available: bool) -> (World, Connection) {
    let mut world = cluster(3, catalog::CLUSTER_VERSION);
    set_clocks(&mut world, [HOURS_8; 3]);
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("DATABASE CREATE mine MODE local", ":16"), ("SELECT 16", "+OK")]);
    if has_available {
        assert_replies(&mut world, client, &[("DATABASE CREATE shared MODE available", ":17")]);
    }
    world.run_for(Duration::from_secs(1));
    (world, client)
}

#[track_caller]
fn assert_ttl(world: &mut World, client: Connection, key: &str, deadline: Time) {
    let expected = deadline.since(world.now).as_secs() as i64;
    let reply = world.call(client, &format!("TTL {key}"));
    let ttl: i64 = reply[1..].trim_end().parse().expect("a number");
    assert!((expected - 1..=expected + 1).contains(&ttl), "{key} has {ttl} s left instead of {expected} s");
}

#[test]
fn a_local_database_keeps_its_time_while_the_clocks_disagree() {
    const RIGHT: u64 = HOURS_8;
    let (ahead, further) = (2 * HOURS_8, 3 * HOURS_8);
    let cases = [[RIGHT, ahead, ahead], [RIGHT, ahead, further], [RIGHT, 0, 0], [ahead, RIGHT, further]];
    for (wrong, has_available) in cases.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (mut world, client) = local_database(has_available);
        let before = set_ttls(&mut world, client, 1_800_000) + Duration::from_secs(1800);
        set_clocks(&mut world, wrong);
        assert_ttl(&mut world, client, "a", before);
        assert_replies(
            &mut world,
            client,
            &[("EVAL return(redis.call('SET',KEYS[1],'v','EX',900)) 1 c", "+OK")],
        );
        let during = world.now + Duration::from_secs(900);
        set_clocks(&mut world, [RIGHT; 3]);
        assert_ttl(&mut world, client, "a", before);
        assert_ttl(&mut world, client, "c", during);
    }
}

#[test]
fn a_local_database_keeps_its_keys_over_a_restart_while_the_clocks_disagree() {
    for wrong in [[1, 2, 2], [1, 0, 0], [2, 1, 1], [0, 1, 1], [2, 1, 3]] {
        let (mut world, client) = local_database(false);
        let deadline = set_ttls(&mut world, client, 1_800_000) + Duration::from_secs(1800);
        set_clocks(&mut world, wrong.map(|factor| factor * HOURS_8));
        world.kill(1);
        world.restart(1);
        world.run_for(Duration::from_secs(5));
        let client = world.connect(1);
        assert_replies(&mut world, client, &[("SELECT 16", "+OK")]);
        assert_ttl(&mut world, client, "a", deadline);
    }
}

#[test]
fn a_local_database_ignores_clocks_that_are_seconds_ahead() {
    let (mut world, client) = local_database(false);
    let deadline = set_ttls(&mut world, client, 15_000) + Duration::from_secs(15);
    set_clocks(&mut world, [HOURS_8, HOURS_8 + 20_000, HOURS_8 + 20_000]);
    assert_ttl(&mut world, client, "a", deadline);
}

/// While the clocks disagree, expired keys are hidden but not deleted. One operation deletes only some.
#[test]
fn an_expired_key_of_a_local_database_stays_gone_when_all_clocks_go_back() {
    let (mut world, client) = local_database(false);
    set_clocks(&mut world, [HOURS_8, 0, 0]);
    let fill = "for number = 1, 5000 do redis.call('SET', 'key' .. number, 'v', 'PX', 100) end return 1";
    assert_eq!(world.call_args(client, &["EVAL", fill, "0"]), ":1\r\n");
    let began = set_ttls(&mut world, client, 200);
    assert_expire_at(&mut world, client, began + MS * 200);
    set_clocks(&mut world, [0; 3]);
    assert_replies(&mut world, client, &[("DBSIZE", ":0")]);
    assert_eq!(READS.map(|read| world.call(client, read)), [":0\r\n"; 5]);
}

#[test]
fn a_node_that_keeps_its_own_time_sets_no_ttl_that_the_others_would_end_early() {
    let (mut world, client) = local_database(true);
    set_clocks(&mut world, [HOURS_8, 2 * HOURS_8, 2 * HOURS_8]);
    assert_replies(&mut world, client, &[("SELECT 17", "+OK"), ("SET k v", "+OK")]);
    for command in ["SET k v EX 60", "EVAL return(redis.call('SET',KEYS[1],'v','EX',60)) 1 k"] {
        let reply = world.call(client, command);
        assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{command}: {reply}");
    }
    set_clocks(&mut world, [HOURS_8; 3]);
    assert_replies(&mut world, client, &[("SET k v EX 60", "+OK")]);
}
