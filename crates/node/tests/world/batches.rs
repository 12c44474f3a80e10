//! Batched transactions and scripts share one commit round, keep their order, and never fail because of each
//! other.

use crate::common::{Connection, World, request};
use base::Duration;

/// Runs until the client has received `count` lines, and returns them.
fn lines(world: &mut World, client: Connection, count: usize) -> Vec<String> {
    let mut received = String::new();
    for _ in 0..10_000 {
        world.run_for(Duration::from_millis(1));
        received.push_str(&world.take(client));
        if received.lines().count() >= count {
            break;
        }
    }
    received.lines().map(String::from).collect()
}

fn transactions_begun(world: &World, node: u32) -> u64 {
    world.status(node).counters.transactions.begun
}

/// Allocates an id, writes a key named after it and pushes to a list, as job queues do.
const ADD_JOB: &str = "local id = redis.call('INCR', KEYS[1]) redis.call('SET', 'job:' .. id, ARGV[1]) \
                       redis.call('RPUSH', KEYS[2], ARGV[1]) return id";

fn add_job(name: &str) -> Vec<u8> {
    request(&["EVAL", ADD_JOB, "2", "a", "b", name])
}

#[test]
fn concurrent_transactions_share_a_round_and_get_their_own_replies() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (0..20).map(|_| world.connect(2)).collect();
    for client in &clients {
        world.send(*client, b"MULTI\r\nINCR a\r\nDECR b\r\nLPOP a\r\nEXEC\r\n");
    }
    for (nth, client) in (1..).zip(clients) {
        let received = lines(&mut world, client, 8);
        assert_eq!(received[4..7], ["*3".into(), format!(":{nth}"), format!(":-{nth}")]);
        assert!(received[7].starts_with("-WRONGTYPE"), "{received:?}");
    }
    assert_eq!(transactions_begun(&world, 2), 1);
}

#[test]
fn alternating_batches_merge_into_one() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (0..8).map(|_| world.connect(2)).collect();
    let (first, second) = clients.split_at(4);
    let send_all = |world: &mut World, clients: &[Connection]| {
        clients.iter().for_each(|client| world.send(*client, b"MSET a 1 b 2\r\n"));
        world.run_for(Duration::from_millis(1));
    };
    (1..=3).for_each(|node| world.member(node).disk_hangs = true);
    send_all(&mut world, first);
    send_all(&mut world, second);
    (1..=3).for_each(|node| world.resume_disk(node));
    assert!(first.iter().all(|client| world.take(*client) == "+OK\r\n"));
    assert_eq!(transactions_begun(&world, 2), 1, "the second half waits for the first to come back");
    send_all(&mut world, first);
    assert!(clients.iter().all(|client| world.take(*client) == "+OK\r\n"));
    assert_eq!(transactions_begun(&world, 2), 2);
}

#[test]
fn batch_lingers_no_longer_than_the_previous_round() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (0..5).map(|_| world.connect(2)).collect();
    (1..=3).for_each(|node| world.member(node).disk_hangs = true);
    clients[1..].iter().for_each(|client| world.send(*client, b"MSET a 1 b 2\r\n"));
    world.run_for(Duration::from_millis(3));
    (1..=3).for_each(|node| world.resume_disk(node));
    world.send(clients[0], b"MSET a 3 b 4\r\n");
    world.run_for(Duration::from_millis(2));
    assert_eq!(world.take(clients[0]), "");
    world.run_for(Duration::from_millis(1));
    assert_eq!(world.take(clients[0]), "+OK\r\n");
}

#[test]
fn long_cross_shard_pipeline_takes_few_rounds_and_keeps_its_order() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    let writes: String = (0..5_000).map(|n| format!("DEL a b\r\nMSET a {n} b {n}\r\n")).collect();
    world.send(client, format!("MSET a 0 b 0\r\n{writes}INCR a\r\nINCR b\r\n").as_bytes());
    let expected = format!("+OK {}:5000 :5000", ":2 +OK ".repeat(5_000));
    assert_eq!(lines(&mut world, client, 10_003).join(" "), expected);
    assert!(
        (2..10).contains(&transactions_begun(&world, 2)),
        "more than one batch holds: {}",
        transactions_begun(&world, 2)
    );
}

#[test]
fn oom_rejection_does_not_affect_the_rest_of_the_batch() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "MSET a 1 b 2 stays 3"), "+OK\r\n");
    assert_eq!(world.call(client, "CONFIG SET maxmemory 1"), "+OK\r\n");
    world.send(client, b"MSET a 4 b 5\r\nDEL a b\r\nMSET a 6 b 7\r\nDEL a b\r\nDBSIZE\r\n");
    let received = lines(&mut world, client, 5);
    let first_words: Vec<&str> = received.iter().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(first_words, ["-OOM", ":2", "-OOM", ":0", ":1"]);
}

#[test]
fn stale_lock_does_not_delay_the_rest_of_the_batch() {
    let _mark = base::marks::expect("txn_batch_split");
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let (near, far) = (world.key_led_by(1), world.key_led_by(2));
    // Node 3 dies while only the first of its transaction's two shards has received the prepare.
    let doomed = world.connect(3);
    world.cut_link(2, 3);
    assert_eq!(world.exchange(doomed, &request(&["MSET", &near, "0", &far, "0"])), "");
    world.crash(3);
    world.run_for(Duration::from_millis(5));
    let (unlucky, other) = (world.connect(1), world.connect(1));
    world.send(unlucky, &request(&["MSET", &near, "1", &far, "1"]));
    world.send(other, &request(&["MSET", &format!("{{{near}}}2"), "2", &format!("{{{far}}}2"), "2"]));
    world.run_until_idle();
    assert_eq!(transactions_begun(&world, 1), 1, "they go together");
    world.run_for(Duration::from_millis(200));
    assert_eq!((world.take(other), world.take(unlucky)), ("+OK\r\n".into(), String::new()));
    assert_eq!(lines(&mut world, unlucky, 1), ["+OK"]);
}

#[test]
fn a_pipeline_of_scripts_takes_few_rounds_and_keeps_its_order() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    let mut sent: Vec<u8> = (1..=600).flat_map(|n| add_job(&n.to_string())).collect();
    sent.extend(b"LLEN b\r\nINCR job:600\r\n");
    world.send(client, &sent);
    let expected: Vec<String> = (1..=600).chain([600, 601]).map(|n| format!(":{n}")).collect();
    assert_eq!(lines(&mut world, client, 602), expected);
    let leader = world.leader_of("a");
    assert_eq!(transactions_begun(&world, leader), 2);
    assert_eq!(world.member(leader).script_runs, 0, "none has needed a worker");
}

#[test]
fn aborted_script_does_not_affect_the_rest_of_the_batch() {
    let _mark = base::marks::expect("step_leaves_its_batch");
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(1), world.connect(1));
    let greedy = "redis.call('INCRBY', KEYS[1], 100) local s = 'x' while true do s = s .. s end";
    let long = "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])";
    let [greedy, long] = [greedy, long].map(|script| request(&["EVAL", script, "1", "a"]));
    world.send(client, &[add_job("first"), greedy, long, add_job("third")].concat());
    world.send(other, &add_job("between"));
    let received = lines(&mut world, client, 4);
    assert!(received[1].contains("script-memory-bytes-max"), "{received:?}");
    assert_eq!([&received[0], &received[2], &received[3]], [":1", ":3", ":4"]);
    assert_eq!(lines(&mut world, other, 1), [":2"], "it waits for one script of the pipeline, not for all");
}

#[test]
fn batched_scripts_have_their_own_permissions_times_and_seeds() {
    let mut world = World::single();
    let (client, reader) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(client, "ACL SETUSER reader on nopass ~* +@all -sadd"), "+OK\r\n");
    assert_eq!(world.call(reader, "AUTH reader any"), "+OK\r\n");
    let script =
        "return redis.call('SADD', KEYS[1], table.concat(redis.call('TIME'), '.'), math.random(1e9))";
    let script = request(&["EVAL", script, "1", "a"]);
    world.send(client, &script.repeat(5));
    world.send(reader, &script);
    assert_eq!(lines(&mut world, client, 5), [":2"; 5]);
    assert!(lines(&mut world, reader, 1)[0].starts_with("-ERR"));
    assert_eq!(world.call(client, "SCARD a"), ":10\r\n");
}

#[test]
fn batch_with_oversized_replies_is_split() {
    let mut world = World::cluster(3);
    let clients = [world.connect(1), world.connect(1)];
    assert_eq!(world.call(clients[0], "SETRANGE a 2999999 x"), ":3000000\r\n");
    clients.iter().for_each(|client| world.send(*client, b"MULTI\r\nGET a\r\nINCR b\r\nEXEC\r\n"));
    for (client, count) in clients.into_iter().zip([":1", ":2"]) {
        let received = lines(&mut world, client, 7);
        assert_eq!((received[5].len(), &received[6][..]), (3_000_000, count));
    }
    assert_eq!(transactions_begun(&world, 1), 3);
}

#[test]
fn disconnected_clients_script_never_commits_without_its_predecessors() {
    let mut world = World::single();
    let (client, other) = (world.connect(1), world.connect(1));
    let long = request(&["EVAL", "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])", "1", "a"]);
    world.send(client, &[long, add_job("second")].concat());
    world.inject(1, node::Input::Closed { client: client.id() });
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.call(other, "DBSIZE"), ":0\r\n");
}
