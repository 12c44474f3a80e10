//! Where scripts run and what they cost: at their first key's leader, on the engine's thread, without copying
//! values, and never once for each missing key.

use crate::common::{Connection, World, config, receive, request};
use base::Duration;
use node::Config;

const INCR: &str = "return redis.call('INCR', KEYS[1])";

fn eval(world: &mut World, client: Connection, script: &str, args: &[&str]) -> String {
    world.call_args(client, &[&["EVAL", script], args].concat())
}

/// Five nodes with three replicas of each shard, once the leaders have settled.
fn five_nodes(config: Config) -> World {
    let mut world = World::cluster_with(5, config);
    world.run_for(Duration::from_secs(10));
    world
}

fn has_replica(world: &World, node: u32, key: &str) -> bool {
    let group = world.shard_of(key).0;
    world.status(node).groups[group.0 as usize].local.is_some()
}

/// A key of which `node` has no replica.
fn far_key(world: &World, node: u32, prefix: &str) -> Option<String> {
    (0..100).map(|nth| format!("{prefix}{nth}")).find(|key| !has_replica(world, node, key))
}

fn worker_runs(world: &mut World, nodes: u32) -> usize {
    (1..=nodes).map(|node| world.member(node).script_runs).sum()
}

#[test]
fn leader_pops_nothing_for_a_gateway_that_has_crashed() {
    let _mark = base::marks::expect("orphaned_attempt_returned");
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let leader = world.leader_of("a");
    let (gateway, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let mut keys = (0..100).map(|nth| format!("b{nth}"));
    let other = keys.find(|key| world.leader_of(key) == third).expect("every node leads a shard");
    let producer = world.connect(leader);
    assert_eq!(world.call(producer, "RPUSH a one two"), ":2\r\n");
    // The first attempt is held up in its commit, and the second waits behind it.
    world.member(third).paused = true;
    for _ in 0..2 {
        let worker = world.connect(gateway);
        assert_eq!(world.exchange(worker, format!("BLPOP {other} a 0\r\n").as_bytes()), "");
    }
    world.crash(gateway);
    world.member(third).paused = false;
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.call(producer, "LLEN a"), ":1\r\n");
}

#[test]
fn scripts_through_all_nodes_meet_at_one_and_never_conflict() {
    let _forwarded = base::marks::expect("run_forwarded");
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let clients: Vec<Connection> = (0..9).map(|nth| world.connect(nth % 3 + 1)).collect();
    let script =
        "redis.call('SET', 'job:' .. redis.call('INCR', KEYS[1]), 1) return redis.call('RPUSH', KEYS[2], 1)";
    for _ in 0..10 {
        clients.iter().for_each(|client| world.send(*client, &request(&["EVAL", script, "2", "a", "b"])));
        clients.iter().for_each(|client| assert!(receive(&mut world, *client).starts_with(':')));
    }
    assert_eq!(world.call(clients[0], "DBSIZE"), ":92\r\n");
    let leader = world.leader_of("a");
    for node in 1..=3 {
        let counts = world.status(node).counters.transactions;
        assert_eq!((counts.begun > 0, counts.not_executed), (node == leader, 0), "node {node}");
        assert!(counts.begun <= 30, "{} rounds for 90 scripts", counts.begun);
    }
    assert_eq!(worker_runs(&mut world, 3), 0);
}

#[test]
fn one_node_commits_cross_shard_scripts_in_one_phase() {
    let mut world = World::single();
    let (client, writer) = (world.connect(1), world.connect(1));
    let script =
        request(&["EVAL", "return redis.call('INCRBY', 'b', redis.call('INCR', KEYS[1]))", "1", "a"]);
    assert_eq!(world.exchange(client, &script.repeat(3)), ":1\r\n:3\r\n:6\r\n");
    let counts = world.status(1).counters.transactions;
    assert_eq!((counts.in_one_phase, counts.begun), (1, 0));
    // A write that is proposed and not yet applied is invisible to the script, and must not be overwritten.
    world.send(writer, b"INCRBY a 100\r\n");
    world.send(client, &script);
    assert_eq!(receive(&mut world, client), ":110\r\n");
    assert_eq!(world.call(client, "GET a"), "$3\r\n104\r\n");
}

#[test]
fn script_takes_effect_once_wherever_its_leader_dies() {
    let _marks = ["results_taken_from_receipt", "forwarded_run_settled"].map(base::marks::expect);
    for script in [INCR, "redis.call('INCR', 'b') return redis.call('INCR', KEYS[1])"] {
        for rounds in 1..7 {
            let mut world = World::cluster(3);
            world.run_for(Duration::from_secs(4));
            let leader = world.leader_of("a");
            let client = world.connect(leader % 3 + 1);
            assert_eq!(eval(&mut world, client, script, &["1", "a"]), ":1\r\n");
            world.send(client, &request(&["EVAL", script, "1", "a"]));
            (0..rounds).for_each(|_| _ = world.round());
            world.crash(leader);
            world.run_for(Duration::from_millis(4500));
            assert_eq!(world.take(client), ":2\r\n", "after {rounds} rounds");
            assert_eq!(world.call(client, "GET a"), "$1\r\n2\r\n", "after {rounds} rounds");
        }
    }
}

#[test]
fn commands_travel_to_a_long_list() {
    let _mark = base::marks::expect("command_evaluated_at_its_shard");
    let mut world = five_nodes(config());
    let (node, backlog) = (1..=5)
        .find_map(|node| Some((node, far_key(&world, node, "backlog")?)))
        .expect("there are only three replicas");
    let client = world.connect(node);
    let element = "x".repeat(100_000);
    world.call_args(client, &[&["RPUSH", &backlog[..]], &[&element[..]; 40][..], &["c", "b", "a"]].concat());
    let (near, before) = (world.key_led_by(node), world.peer_bytes);
    let rotate = "local job = redis.call('RPOP', ARGV[1]) redis.call('LPUSH', ARGV[1], job) return job";
    assert_eq!(eval(&mut world, client, rotate, &["1", &backlog, &backlog]), "$1\r\na\r\n");
    assert_eq!(eval(&mut world, client, rotate, &["0", &backlog]), "$1\r\nb\r\n");
    assert!(world.call(client, &format!("BRPOP {near} {backlog} 1")).ends_with("$1\r\nc\r\n"));
    assert_eq!(world.call(client, &format!("RPUSH {near} d")), ":1\r\n");
    assert_eq!(world.call(client, &format!("BLMOVE {near} {backlog} LEFT LEFT 1")), "$1\r\nd\r\n");
    assert_eq!(
        world.call(client, &format!("LRANGE {backlog} 0 2")),
        "*3\r\n$1\r\nd\r\n$1\r\nb\r\n$1\r\na\r\n"
    );
    let sent = world.peer_bytes - before;
    assert!(sent < 100_000, "{sent} bytes were sent for a list of 4 MB");
}

#[test]
fn script_sums_2000_hashes_without_starting_over() {
    let _mark = base::marks::expect("script_paused");
    for nodes in [1, 3, 5] {
        let mut world = if nodes == 5 { five_nodes(config()) } else { World::cluster(nodes.into()) };
        let client = world.connect(1);
        let fill =
            "for i = 1, 2000 do redis.call('HSET', 'user:' .. i, 'n', i) redis.call('RPUSH', 'ids', i) end";
        assert_eq!(eval(&mut world, client, fill, &["0"]), "$-1\r\n");
        let sum = "local sum = 0 for _, id in ipairs(redis.call('LRANGE', 'ids', 0, -1)) do \
                   sum = sum + redis.call('HGET', 'user:' .. id, 'n') end return sum";
        for node in 1..=nodes {
            let (client, before) = (world.connect(node), worker_runs(&mut world, nodes));
            assert_eq!(eval(&mut world, client, sum, &["0"]), ":2001000\r\n");
            let runs = worker_runs(&mut world, nodes) - before;
            assert!(runs <= if nodes == 5 { 4 } else { 0 }, "{runs} jobs through node {node} of {nodes}");
        }
    }
}

#[test]
fn invalidation_scripts_list_delete_and_publish() {
    for nodes in [1, 3, 5] {
        let mut world = World::cluster(nodes.into());
        let (client, subscriber) = (world.connect(1), world.connect(nodes));
        world.call(subscriber, "PSUBSCRIBE gone*");
        world.call(subscriber, "SUBSCRIBE gone");
        let fill = "for i = 1, 300 do redis.call('SET', ARGV[1] .. i, i) redis.call('SADD', 'tag', ARGV[1] .. i) end";
        ["tagged:", "cache:", "page:"]
            .iter()
            .for_each(|prefix| drop(eval(&mut world, client, fill, &["0", prefix])));
        let by_keys = "local keys = redis.call('KEYS', 'cache:*') redis.call('DEL', unpack(keys)) \
                       return {#keys, #redis.call('KEYS', 'cache:*'), redis.call('DBSIZE')}";
        assert_eq!(eval(&mut world, client, by_keys, &["0"]), "*3\r\n:300\r\n:0\r\n:601\r\n");
        let by_scan = "local cursor, n = '0', 0 repeat local page = redis.call('SCAN', cursor, 'MATCH', 'page:*') \
                       cursor = page[1] for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) end \
                       until cursor == '0' return n";
        assert_eq!(eval(&mut world, client, by_scan, &["0"]), ":300\r\n");
        let by_tag = "local n = 0 for _, key in ipairs(redis.call('SMEMBERS', KEYS[1])) do n = n + redis.call('DEL', key) end \
                      redis.call('DEL', KEYS[1]) return {n, redis.call('PUBSUB', 'NUMSUB', 'gone')[2], redis.call('PUBLISH', 'gone', n)}";
        assert_eq!(eval(&mut world, client, by_tag, &["1", "tag"]), "*3\r\n:300\r\n:1\r\n:2\r\n");
        assert_eq!(receive(&mut world, subscriber).matches("$3\r\n300\r\n").count(), 2, "one message, twice");
        assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
        assert!(
            eval(&mut world, client, "return redis.call('INFO', 'server')", &["0"])
                .contains("redis_version:")
        );
    }
}

#[test]
fn counting_script_is_not_starved_by_new_keys() {
    let _mark = base::marks::expect("occ_locks_keys");
    let mut world = World::cluster(3);
    let (client, writer) = (world.connect(1), world.connect(2));
    world.run_for(Duration::from_secs(4));
    let key = world.key_led_by(2);
    world.send(client, &request(&["EVAL", "return redis.call('SET', 'count', redis.call('DBSIZE'))", "0"]));
    let mut received = String::new();
    for nth in 0..100 {
        world.now = world.now + Duration::from_micros(200);
        world.send(writer, &request(&["SET", &format!("{{{key}}}{nth}"), "v"]));
        world.round();
        received += &world.take(client);
    }
    assert_eq!(received, "+OK\r\n");
}

#[test]
fn script_is_blamed_for_a_timeout_only_if_it_has_had_the_time() {
    for (is_stalled, error) in [(false, "-ERR the script was ended"), (true, "-TRYAGAIN")] {
        let mut world = World::with(Config { inline_instructions_max: 1, ..config() });
        let client = world.connect(1);
        assert_eq!(world.call(client, "CONFIG SET script-timeout 5000"), "+OK\r\n");
        world.member(1).held_operations = Some(Vec::new());
        world.send(client, &request(&["EVAL", INCR, "1", "a"]));
        world.run_for(Duration::from_millis(100));
        if is_stalled {
            world.now = world.now + Duration::from_secs(6);
        } else {
            world.run_for(Duration::from_secs(6));
        }
        let reply = receive(&mut world, client);
        assert!(reply.starts_with(error), "{reply}");
    }
}

#[test]
fn remote_copy_of_a_large_value_can_move_to_another_shard() {
    let mut world = five_nodes(config());
    let (node, source) =
        (1..=5).find_map(|node| Some((node, far_key(&world, node, "far")?))).expect("a node lacks a shard");
    let (client, copy) = (world.connect(node), format!("{{{source}}}copy"));
    let mut others = (0..).map(|nth| format!("other{nth}"));
    let target = others.find(|key| has_replica(&world, node, key)).expect("it has a shard");
    assert_eq!(world.call(client, &format!("SETRANGE {source} 70000 x")), ":70001\r\n");
    let script = "redis.call('COPY', ARGV[1], ARGV[2]) return redis.call('RENAME', ARGV[2], ARGV[3])";
    assert_eq!(eval(&mut world, client, script, &["0", &source, &copy, &target]), "+OK\r\n");
    assert_eq!(world.call(client, &format!("GETRANGE {target} 70000 -1")), "$1\r\nx\r\n");
}

const UPDATE_HOT: &str = "redis.call('SET', 'hot', (redis.call('GET', 'hot') or 0) + 1) return 1";

/// One shard on three nodes, with clients at its leader that increment the key `hot` in every round.
struct HotKey {
    world: World,
    leader: u32,
    writers: [Connection; 8],
}

impl HotKey {
    fn new(config: Config) -> Self {
        let mut world = World::cluster_with(3, Config { shards: 1, ..config });
        let leader = world.leader_of("hot");
        let writers = std::array::from_fn(|_| world.connect(leader));
        Self { world, leader, writers }
    }

    /// The number of rounds until a client's reply ends with 1, unless that takes two seconds.
    fn rounds_until_done(&mut self, client: Connection) -> Option<usize> {
        (0..400).find(|_| {
            self.round();
            self.world.take(client).ends_with(":1\r\n")
        })
    }

    fn round(&mut self) {
        self.writers.rotate_left(1);
        self.world.send(self.writers[0], &request(&["INCR", "hot"]));
        self.world.now = self.world.now + Duration::from_millis(5);
        self.world.round();
    }
}

#[test]
fn a_repeated_batch_holds_back_only_the_scripts_that_may_share_its_keys() {
    for (declared, later, overtakes) in
        [("hot", "cold", true), ("hot", "{hot}a", false), ("a", "cold", false)]
    {
        // Long writes aren't replayed, so the first script loses a conflict.
        let mut hot = HotKey::new(Config { inline_work_bytes_max: 0, ..config() });
        let [first, second] = [(); 2].map(|()| hot.world.connect(hot.leader));
        hot.world.send(first, &request(&["EVAL", UPDATE_HOT, "1", declared]));
        hot.round();
        hot.world.send(second, &request(&["EVAL", INCR, "1", later]));
        assert!(hot.rounds_until_done(second).is_some());
        assert_eq!(hot.world.take(first).is_empty(), overtakes, "{declared}, {later}");
    }
}

#[test]
fn a_large_script_commits_under_its_locks_beside_other_uploads() {
    let mut hot = HotKey::new(Config { piece_bytes: 64, ..config() });
    let [client, others @ ..] = [(); 13].map(|()| hot.world.connect(hot.leader));
    for other in others {
        hot.world.send(other, &request(&["SET", "other", &"v".repeat(50_000)]));
    }
    let script = format!("redis.call('SET', KEYS[2], string.rep('v', 3000)) {UPDATE_HOT}");
    hot.world.send(client, &request(&["EVAL", &script, "2", "hot", "large"]));
    assert!(hot.rounds_until_done(client).is_some());
}

#[test]
fn one_round_answers_all_of_a_scripts_questions_to_the_node() {
    let mut world = World::single();
    let (client, subscriber) = (world.connect(1), world.connect(1));
    world.call(subscriber, "SUBSCRIBE c7");
    let script = "local all = {} for nth = 1, 10 do all[nth] = redis.call('PUBSUB', 'NUMSUB', 'c' .. nth) end \
                  return all[7][2] + 10 * all[8][2]";
    assert_eq!(eval(&mut world, client, script, &["0"]), ":1\r\n");
    assert_eq!(worker_runs(&mut world, 1), 0);
}
