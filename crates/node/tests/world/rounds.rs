//! The round trips of small requests don't grow with their number, whatever their kinds.

use crate::common::{Connection, World, config, pipeline};
use base::Duration;
use node::Config;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const SCRIPT: &str = "EVAL return·redis.call('INCR',KEYS[1]) 1 s#";
const EXEC: &str = "MULTI; INCR e#; EXPIRE e# 3600; EXEC";
const MGET: &str = "MGET a b c d k#";

/// One request of each kind. `#` stands for its number.
const KINDS: [&str; 11] = [
    "GET k#",
    "SET k# 1",
    MGET,
    "MSET a 1 b 2 k# 3",
    "SUNIONSTORE u# v w x",
    "PUBLISH news m",
    SCRIPT,
    EXEC,
    "MULTI; GET a; GET k#; EXEC",
    "MULTI; SET k# 1; PUBLISH news m; EXEC",
    "MULTI; SET k# 1; EVAL return·redis.call('GET',KEYS[1]) 1 k#; EXEC",
];

fn cluster(nodes: u32, shards: u32, round_trip: Duration) -> World {
    let mut world = World::cluster_with(nodes.into(), Config { shards, ..config() });
    (world.link_delay, world.skips_checks) = (round_trip / 2, true);
    world.run_for(Duration::from_secs(5));
    world
}

/// Three distant nodes, with a client at the leader of the key `a`, and one at a follower.
fn distant(shards: u32) -> (World, [Connection; 2]) {
    let mut world = cluster(3, shards, ROUND_TRIP);
    let leader = world.leader_of("a");
    let clients = [leader, leader % 3 + 1].map(|node| world.connect(node));
    (world, clients)
}

/// Spares the leaders the round that confirms a read.
fn use_leases(world: &mut World, client: Connection) {
    assert_eq!(world.call(client, "CONFIG SET lease-reads yes"), "+OK\r\n");
}

fn send(world: &mut World, client: Connection, count: usize, requests: &str) {
    let all: String = (0..count).map(|nth| requests.replace('#', &nth.to_string()) + "; ").collect();
    world.send(client, &pipeline(&(all + "ECHO end")));
}

/// The round trips until a client has all its replies, none of which is an error.
fn await_replies(world: &mut World, client: Connection) -> u32 {
    let mut replies = String::new();
    world.run_for(ROUND_TRIP / 4);
    for rounds in 0..1000 {
        replies += &world.take(client);
        if replies.ends_with("end\r\n") {
            assert!(!replies.lines().any(|line| line.starts_with('-')), "{replies}");
            return rounds;
        }
        world.run_for(ROUND_TRIP);
    }
    panic!("the replies end with {replies}");
}

/// The round trips for `count` times these requests, sent together to a quiet cluster.
fn rounds(world: &mut World, client: Connection, count: usize, requests: &str) -> u32 {
    world.run_for(ROUND_TRIP * 4);
    send(world, client, count, requests);
    await_replies(world, client)
}

#[test]
fn mixed_requests_take_one_round_at_the_leader() {
    let (mut world, [leader, _]) = distant(1);
    use_leases(&mut world, leader);
    for requests in [EXEC, &format!("{SCRIPT}; GET k#; SET k# 1"), "PUBLISH news m; GET k#"] {
        assert_eq!(rounds(&mut world, leader, 30, requests), 1, "{requests}");
    }
}

#[test]
fn reads_of_spread_shards_take_two_rounds() {
    let (mut world, [client, _]) = distant(4);
    assert!((1..=2).contains(&rounds(&mut world, client, 10, MGET)));
}

#[test]
fn no_pair_of_kinds_takes_a_round_for_each_request() {
    let mut slow = Vec::new();
    for (shards, uses_leases, limits) in
        [(1, true, [2, 4]), (1, false, [3, 4]), (4, true, [5, 5]), (4, false, [6, 6])]
    {
        let (mut world, clients) = distant(shards);
        if uses_leases {
            use_leases(&mut world, clients[0]);
        }
        for (client, limit) in clients.into_iter().zip(limits) {
            for (first, second) in KINDS.iter().flat_map(|first| KINDS.map(|second| (first, second))) {
                let taken = rounds(&mut world, client, 20, &format!("{first}; {second}"));
                slow.extend((taken > limit).then(|| format!("{taken} > {limit}: {first}; {second}")));
            }
        }
    }
    assert!(slow.is_empty(), "{slow:#?}");
}

#[test]
fn a_single_node_syncs_at_most_twice_for_any_pair_of_kinds() {
    for shards in [1, 4] {
        let mut world = World::with(Config { shards, ..config() });
        world.skips_checks = true;
        for (first, second) in KINDS.iter().flat_map(|first| KINDS.map(|second| (first, second))) {
            let (client, before) = (world.connect(1), world.status(1).counters.disk_writes);
            send(&mut world, client, 20, &format!("{first}; {second}"));
            await_replies(&mut world, client);
            let syncs = world.status(1).counters.disk_writes - before;
            assert!(syncs <= 2, "{syncs}: {first}; {second}");
        }
    }
}

#[test]
fn many_clients_on_one_key_share_their_rounds() {
    let (mut world, _) = distant(1);
    let clients = Vec::from_iter((0..30).map(|nth| world.connect(1 + nth % 3)));
    for kind in KINDS {
        clients.iter().for_each(|client| send(&mut world, *client, 1, kind));
        world.run_for(ROUND_TRIP * 5);
        assert!(clients.iter().all(|client| world.take(*client).ends_with("end\r\n")), "{kind}");
    }
}

#[test]
fn a_read_at_a_follower_passes_the_writes_of_other_clients() {
    let (mut world, [_, reader]) = distant(1);
    let writer = world.connect(world.leader_of("a") % 3 + 1);
    send(&mut world, writer, 1, "SET other 1");
    send(&mut world, reader, 5, "GET k#");
    assert_eq!(await_replies(&mut world, reader), 1);
}

#[test]
fn a_read_of_a_quiet_shard_takes_no_round_until_a_key_expires() {
    let (mut world, [client, _]) = distant(1);
    use_leases(&mut world, client);
    world.call(client, "DEBUG SET-ACTIVE-EXPIRE 0");
    world.call(client, "SET a 1 EX 10");
    world.run_for(Duration::from_secs(4));
    assert_eq!(rounds(&mut world, client, 1, "GET a; GET b"), 0);
    assert_eq!(world.call(client, "TTL a"), ":6\r\n");
    world.run_for(Duration::from_secs(6));
    assert_eq!(world.call(client, "GET a"), "$-1\r\n");
}

#[test]
fn a_pipeline_with_a_script_keeps_its_pace_beside_writers_of_its_other_key() {
    const ROUNDS: usize = 200;
    for (shards, pairs) in [(1, 1), (1, 10), (4, 1), (4, 10)] {
        let (mut world, [client, _]) = distant(shards);
        let requests = format!("{SCRIPT}; INCR a");
        let one_by_one =
            pairs as u32 * (rounds(&mut world, client, 1, SCRIPT) + rounds(&mut world, client, 1, "INCR a"));
        let writers = [(); 4].map(|()| world.connect(world.leader_of("a")));
        let (mut sent, mut replies) = (0, String::new());
        for writer in writers.into_iter().cycle().take(4 * ROUNDS) {
            world.send(writer, &pipeline("INCR a"));
            replies += &world.take(client);
            if replies.matches("end").count() == sent {
                send(&mut world, client, pairs, &requests);
                sent += 1;
            }
            world.run_for(ROUND_TRIP / 4);
        }
        assert!(!replies.contains('-'), "{replies}");
        // It tries a single transaction again once a second.
        assert!(
            sent * one_by_one as usize >= ROUNDS * 9 / 10,
            "{shards} shards: {sent} of {one_by_one} rounds"
        );
    }
}

/// Has each client repeat its requests for five seconds, in which `#` is its number. Returns each one's mean
/// latency in round trips.
fn latencies(world: &mut World, clients: &[(u32, &str)]) -> Vec<f64> {
    const ROUNDS: usize = 250;
    let mut clients = Vec::from_iter(clients.iter().map(|(node, text)| (world.connect(*node), *text, 0)));
    for step in 0..ROUNDS * 10 {
        for (nth, (client, text, sent)) in clients.iter_mut().enumerate() {
            let replies = world.take(*client);
            assert!(!replies.contains('-'), "{text}: {replies}");
            if step == nth || replies.ends_with("end\r\n") {
                send(world, *client, 1, &text.replace('#', &nth.to_string()));
                *sent += 1;
            }
        }
        world.run_for(ROUND_TRIP / 10);
    }
    clients.iter().map(|(.., sent)| ROUNDS as f64 / f64::from(*sent)).collect()
}

#[test]
fn a_writer_of_one_key_slows_no_script() {
    let (mut world, _) = distant(1);
    let leader = world.leader_of("a");
    let clients =
        [vec![(leader, "INCR s9"); 3], vec![(leader % 3 + 1, "INCR s9")], vec![(leader, SCRIPT); 20]];
    let all = latencies(&mut world, &clients.concat());
    assert!(all[4..].iter().all(|script| *script <= 1.5 * all[0]), "{all:.2?}");
}

#[test]
fn searches_through_a_follower_share_their_rounds() {
    for (shards, count) in [(1, 1), (4, 1), (1, 3), (4, 4)] {
        let (mut world, [_, client]) = distant(shards);
        if count >= 3 {
            world.forward_reads();
        } else {
            rounds(&mut world, client, 1, "CONFIG SET leader-placement primary");
            world.run_for(Duration::from_secs(5));
        }
        let client = world.connect(world.leader_of("a") % 3 + 1);
        rounds(&mut world, client, 1, "FT.CREATE i SCHEMA t TEXT");
        rounds(&mut world, client, 10, "HSET d# t word#");
        world.run_for(Duration::from_secs(1));
        assert_eq!(rounds(&mut world, client, 10, "FT.SEARCH i word#"), count, "{shards} shards");
        let search = |nth| format!("FT.SEARCH i word{nth} NOCONTENT");
        world.send(
            client,
            &pipeline(&[search(1), search(2), "DEL d1".into(), search(1), search(3)].join("; ")),
        );
        world.run_for(Duration::from_secs(1));
        let replies = world.take(client).replace("\r\n", " ");
        assert_eq!(replies, "*2 :1 $2 d1 *2 :1 $2 d2 :1 *1 :0 *2 :1 $2 d3 ");
    }
}

#[test]
#[ignore = "second tier"]
fn pipelines_on_a_contended_key_are_no_slower_than_their_commands() {
    let (mut world, _) = distant(8);
    let mut mean = |text: &str| {
        let clients = Vec::from_iter((0..30).map(|nth| (1 + nth % 3, text)));
        latencies(&mut world, &clients).iter().sum::<f64>() / 30.0
    };
    let (pair, one_by_one) = ("INCR visits; SET own# 1", mean("INCR visits") + mean("SET own# 1"));
    // The gateways first have to meet the contention.
    let [first, later, long] = [pair, pair, &[pair; 10].join("; ")].map(mean);
    let context = format!("{first:.2}, {later:.2} and {long:.2} against {one_by_one:.2}");
    assert!(first < 1.25 * one_by_one && later < 1.05 * one_by_one && long < 4.0 * one_by_one, "{context}");
}

#[test]
fn pipelines_that_read_a_key_do_not_starve_its_writer() {
    let with_scripts = format!("{SCRIPT}; EXISTS n; ").repeat(6) + "PING";
    for text in ["INCR own#; EXISTS n", "SET own# 1; EXISTS n a b c", &with_scripts] {
        let (mut world, _) = distant(4);
        let clients =
            Vec::from_iter((0..21).map(|nth| (1 + nth % 3, if nth < 18 { text } else { "INCR n" })));
        let all = latencies(&mut world, &clients);
        assert!(all[18..].iter().all(|writer| *writer < 8.0), "{text}: {all:.1?}");
    }
}

/// Has that many clients repeat each text for eight seconds at a round trip of 40 ms. Returns each text's
/// errors, and its longest wait in milliseconds.
fn contend<'a>(nodes: u32, each: u32, texts: &[&'a str]) -> Vec<(&'a str, u32, u32)> {
    let all = (0..texts.len()).flat_map(|kind| (0..each).map(move |nth| (kind, 1 + nth % nodes)));
    contend_in(cluster(nodes, 8, ROUND_TRIP * 2), all, texts)
}

/// The same with a client for each of `all`: a text's position, and a node.
fn contend_in<'a>(
    mut world: World,
    all: impl Iterator<Item = (usize, u32)>,
    texts: &[&'a str],
) -> Vec<(&'a str, u32, u32)> {
    let mut clients = Vec::from_iter(all.map(|(kind, node)| (kind, world.connect(node), 0)));
    let mut worst = Vec::from_iter(texts.iter().map(|text| (*text, 0, 0)));
    for ms in (0..8000).step_by(10) {
        for (nth, (kind, client, sent_at)) in clients.iter_mut().enumerate() {
            let (replies, (text, errors, longest)) = (world.take(*client), &mut worst[*kind]);
            (*errors, *longest) = (
                *errors + u32::from(replies.lines().any(|it| it.starts_with('-'))),
                (ms - *sent_at).max(*longest),
            );
            if ms == 0 || replies.ends_with("end\r\n") {
                send(&mut world, *client, 1, &text.replace('#', &nth.to_string()));
                *sent_at = ms;
            }
        }
        world.run_for(Duration::from_millis(10));
    }
    worst
}

#[test]
fn many_transactions_on_one_key_share_their_rounds() {
    for text in ["MULTI; INCR a; INCR own#; EXEC", "MSET a 1 own# 1"] {
        let (_, errors, longest) = contend(4, 200, &[text])[0];
        assert!(errors == 0 && longest < 2500, "{text}: {errors} errors, {longest} ms");
    }
}

#[test]
fn cross_shard_writers_starve_no_other_kind() {
    let script = |keys| format!("EVAL for·_,k·in·ipairs(KEYS)·do·redis.call('INCR',k)·end {keys}");
    let scripts = ["1 a", "2 b a", "2 a c", "1 {a}other", "1 a; INCR d; MGET a b"].map(script);
    let mut texts =
        vec!["INCR a", "INCR a; INCR b", "MULTI; INCR a; INCR c; EXEC", "MGET a b c", "COPY a e REPLACE"];
    texts.extend(scripts.iter().map(String::as_str));
    let all = [(3, 5), (5, 5), (5, 20)].map(|(nodes, each)| contend(nodes, each, &texts));
    assert!(all.iter().flatten().all(|(_, errors, _)| *errors == 0), "{all:?}");
}

#[test]
fn transfers_around_a_ring_of_keys_keep_their_place_in_a_long_queue() {
    let of_node = |(x, y)| {
        let script = format!("EVAL redis.call('INCR',KEYS[1])·redis.call('INCR',KEYS[2]) 2 {x} {y}");
        let undeclared = format!("EVAL redis.call('INCR','{x}')·redis.call('INCR','{y}') 0");
        [script, undeclared, format!("MULTI; INCR {x}; INCR {y}; EXEC"), "MGET a b c d".into()]
    };
    let texts = Vec::from_iter("abcda".chars().zip("bcdab".chars()).flat_map(of_node));
    let texts = Vec::from_iter(texts.iter().map(String::as_str));
    let all = [20, 40, 50].map(|ms| {
        let clients = (0..texts.len()).map(|nth| (nth, 1 + nth as u32 / 4));
        let worst = contend_in(cluster(5, 4, Duration::from_millis(ms)), clients, &texts);
        Vec::from_iter(worst.into_iter().map(|(_, errors, longest)| (errors, longest)))
    });
    assert!(all.iter().flatten().all(|(errors, _)| *errors == 0), "{all:?}");
}

#[test]
fn cross_shard_pops_queue_for_their_locks_only_once() {
    let mover = |keys| format!("EVAL redis.call('RPUSH',KEYS[1],1)·redis.call('RPUSH',KEYS[2],1) 2 {keys}");
    let texts = ["BLPOP a b 0", "RPUSH a 1", &mover("b a"), &mover("c a"), &mover("d a")];
    let clients = (0..texts.len()).flat_map(|kind| (1..=5).map(move |node| (kind, node)));
    let all = contend_in(cluster(5, 4, 2 * ROUND_TRIP), clients, &texts);
    let scripts = all[2..].iter().map(|(_, _, longest)| *longest).max();
    assert!(all[0].1 == 0 && Some(all[0].2) <= scripts, "{all:?}");
}

#[test]
fn a_script_with_an_undeclared_key_does_not_deadlock_with_a_transaction() {
    let script = "EVAL redis.call('INCR',KEYS[1])·redis.call('INCR','b') 1 a";
    let all = contend(5, 5, &[script, "MULTI; INCR a; INCR b; EXEC"]);
    assert!(all.iter().all(|(_, errors, _)| *errors == 0) && all[1].2 < 1000, "{all:?}");
}

#[test]
fn a_cross_shard_read_soon_takes_its_turn_among_writers() {
    let all = contend(3, 5, &["MGET a b c", "INCR a; INCR b", "MULTI; INCR a; INCR c; EXEC"]);
    assert!(all.iter().all(|(_, errors, longest)| *errors == 0 && *longest < 1800), "{all:?}");
}

#[test]
fn a_forwarded_script_takes_locks_after_a_conflict_on_another_shard() {
    let mut world = cluster(3, 8, ROUND_TRIP * 2);
    let [first, second] = [1, 2].map(|node| world.key_led_by(node));
    let script = format!("EVAL redis.call('INCR',KEYS[1])·redis.call('INCR',KEYS[2]) 2 {first} {second}");
    let writer = format!("INCR {second}");
    let (_, errors, longest) =
        contend_in(world, [(0, 3), (1, 2), (1, 3)].into_iter(), &[&script, &writer])[0];
    assert!(errors == 0 && longest < 450, "{errors} errors, {longest} ms");
}
