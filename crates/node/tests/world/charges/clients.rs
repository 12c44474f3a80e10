//! Under a memory cap, what clients send and what outlives their requests stays within the node's shares.

use crate::common::{World, config, converse, request};
use base::{Duration, OrdSet};
use node::{Config, Input};

const CAP_BYTES: u64 = 16 << 20;

fn capped() -> World {
    World::with(Config { memory_cap_bytes: Some(CAP_BYTES), ..config() })
}

fn codes(replies: &str) -> Vec<&str> {
    replies.lines().map(|line| line.split(' ').next().unwrap_or_default()).collect()
}

#[test]
fn an_oversized_request_is_discarded_as_it_arrives_and_its_connection_goes_on() {
    let large = "v".repeat(3 << 20);
    let many = [&["SADD", "set"][..], &["member"; 100_000]].concat();
    let oversized = [request(&["MSET", "a", &large, "b", "small"]), request(&many)];
    for (oversized, piece_bytes) in oversized.iter().zip([65_536, 4_099]) {
        let mut world = capped();
        let client = world.connect(1);
        let input = [&request(&["INCR", "n"])[..], oversized, &request(&["INCR", "n"])].concat();
        for piece in input.chunks(piece_bytes) {
            world.send(client, piece);
            world.run_until_idle();
            let requests = world.status(1).memory_shares[1];
            assert!(requests.name == "requests" && requests.used_bytes < 1 << 20, "{requests:?}");
        }
        world.run_for(Duration::from_millis(100));
        assert_eq!(codes(&world.take(client)), [":1", "-OOM", ":2"]);
        assert_eq!(world.call(client, "DBSIZE"), ":1\r\n");
    }
}

#[test]
fn a_transaction_that_grows_too_large_is_aborted() {
    let mut world = capped();
    let (client, set) = (world.connect(1), format!("SET a {}", "v".repeat(300_000)));
    let replies = ["MULTI", &set, &set, &set, "EXEC", "EXISTS a"].map(|line| world.call(client, line));
    assert_eq!(codes(&replies.concat()), ["+OK", "+QUEUED", "+QUEUED", "-OOM", "-EXECABORT", ":0"]);
}

#[test]
fn subscribers_get_a_shared_message_in_order_and_in_their_protocol() {
    let mut world = capped();
    let [publisher, plain, newer, by_pattern] = [(); 4].map(|()| world.connect(1));
    world.call(newer, "HELLO 3");
    for (client, line) in
        [(plain, "SUBSCRIBE news"), (newer, "SUBSCRIBE news"), (by_pattern, "PSUBSCRIBE n*")]
    {
        world.call(client, line);
    }
    let messages = ["first".to_string(), "v".repeat(5_000), "last".to_string()];
    let line = messages.each_ref().map(|message| format!("PUBLISH news {message}")).join("; ");
    assert_eq!(converse(&mut world, publisher, &line), ":3 :3 :3");
    for (client, head) in [
        (plain, "*3\r\n$7\r\nmessage"),
        (newer, ">3\r\n$7\r\nmessage"),
        (by_pattern, "*4\r\n$8\r\npmessage\r\n$2\r\nn*"),
    ] {
        let encode = |text: &String| format!("{head}\r\n$4\r\nnews\r\n${}\r\n{text}\r\n", text.len());
        assert_eq!(world.take(client), messages.each_ref().map(encode).concat());
    }
}

#[test]
fn a_node_whose_resident_memory_nears_its_cap_takes_no_more_data() {
    let mut world = capped();
    let client = world.connect(1);
    world.call(client, "MSET a 1 b 2");
    world.inject(1, Input::ResidentMemory(CAP_BYTES - 1));
    world.run_for(Duration::from_millis(50));
    let replies = ["SET c 3", "DEL a", "STRLEN b"].map(|line| world.call(client, line));
    assert_eq!(codes(&replies.concat()), ["-OOM", ":1", ":1"]);
    world.inject(1, Input::ResidentMemory(CAP_BYTES / 2));
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.call(client, "SET c 3"), "+OK\r\n");
}

#[test]
fn resident_memory_also_limits_the_growth_that_a_full_node_allows() {
    let mut world = capped();
    let client = world.connect(1);
    world.call(client, "SET a 1");
    let mut rename_beside = |resident_bytes| {
        world.inject(1, Input::ResidentMemory(resident_bytes));
        world.run_for(Duration::from_millis(50));
        world.call(client, &format!("RENAME a {}", "n".repeat(100_000)))
    };
    assert_eq!(codes(&rename_beside(CAP_BYTES - 1)), ["-OOM"]);
    assert_eq!(rename_beside(CAP_BYTES / 2), "+OK\r\n");
}

#[test]
fn a_cache_gives_up_at_most_half_of_its_keys_for_memory_that_stays_resident() {
    let mut world = capped();
    let client = world.connect(1);
    world.call(client, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
    for number in 0..180 {
        world.call(client, &format!("SET {number} {}", "v".repeat(10_000)));
    }
    let mut keys_after = |resident_bytes, seconds| {
        for _ in 0..seconds * 10 {
            world.inject(1, Input::ResidentMemory(resident_bytes));
            world.run_for(Duration::from_millis(100));
        }
        world.call(client, "DBSIZE").trim()[1..].parse::<u64>().unwrap()
    };
    assert_eq!(keys_after(CAP_BYTES / 100 * 92, 5), 180);
    assert_eq!(keys_after(CAP_BYTES, 1), 180, "a request's memory lasts less long");
    let keys = keys_after(CAP_BYTES, 10);
    assert!((102..120).contains(&keys), "{keys}");
    let data = world.status(1).memory_shares[0];
    assert!(data.limit_bytes < data.used_bytes / 4 * 5, "the status shows the lowered limit: {data:?}");
}

#[test]
fn uploads_that_do_not_fit_together_are_refused_and_their_connections_go_on() {
    let mut world = capped();
    let set = request(&["SET", "a", &"v".repeat(400_000)]);
    let clients = Vec::from_iter((0..120).map(|_| world.connect(1)));
    for client in &clients {
        world.send(*client, &[&request(&["MULTI"])[..], &set[..390_000]].concat());
        world.run_until_idle();
    }
    for client in &clients {
        world.send(*client, &[&set[390_000..], &request(&["EXEC"])[..], &request(&["PING"])].concat());
        world.run_until_idle();
    }
    world.run_for(Duration::from_secs(30));
    let outcomes = OrdSet::from_iter(clients.iter().map(|client| codes(&world.take(*client)).join(" ")));
    assert_eq!(Vec::from_iter(outcomes), ["+OK +QUEUED *1 +OK +PONG", "+OK -OOM -EXECABORT +PONG"]);
}

#[test]
fn a_higher_maxmemory_never_lowers_the_limit_for_data() {
    let mut world = capped();
    let client = world.connect(1);
    let limits = [0, CAP_BYTES - 1, CAP_BYTES, 10 * CAP_BYTES].map(|maxmemory| {
        world.call(client, &format!("CONFIG SET maxmemory {maxmemory}"));
        world.status(1).memory_shares[0].limit_bytes
    });
    assert!(limits[0] < limits[1] && limits.is_sorted(), "{limits:?}");
}

#[test]
fn a_maxmemory_close_to_the_cap_raises_the_limit_only_into_what_the_other_shares_leave() {
    let mut world = capped();
    let client = world.connect(1);
    let usual = world.status(1).memory_limit_bytes.expect("there is a cap");
    world.call(client, &format!("CONFIG SET maxmemory {}", CAP_BYTES / 10 * 8));
    let raised = world.status(1).memory_limit_bytes.expect("the cap still applies");
    assert_eq!(raised * 100 / usual, 120);
}

#[test]
fn a_listing_of_too_many_keys_is_refused_and_a_smaller_one_is_served() {
    for shards in [1, 4] {
        let mut world = World::with(Config { memory_cap_bytes: Some(CAP_BYTES), shards, ..config() });
        let client = world.connect(1);
        for number in 0..150 {
            assert_eq!(world.call(client, &format!("SET {number}:{} 1", "k".repeat(10_000))), "+OK\r\n");
        }
        for line in [
            "KEYS *",
            "EVAL return(#redis.call('KEYS','*')) 0",
            "MULTI; KEYS *; KEYS *; KEYS *; KEYS *; EXEC",
        ] {
            let reply = converse(&mut world, client, line);
            assert!(reply.contains("OOM the request needs at least"), "{shards}, {line}: {reply:.200}");
        }
        assert!(converse(&mut world, client, "KEYS 1?:*").starts_with("*10 "));
        assert!(converse(&mut world, client, "SCAN 0 COUNT 5").starts_with("*2 "));
    }
}

#[test]
fn restarts_do_not_raise_the_limit_of_a_full_cache() {
    let mut world = capped();
    let client = world.connect(1);
    world.call(client, &format!("CONFIG SET maxmemory {} maxmemory-policy allkeys-lru", CAP_BYTES / 10 * 8));
    let first = world.status(1).memory_limit_bytes.expect("there is a cap");
    for round in 0..3 {
        let client = world.connect(1);
        for number in 0..first / 1_000 {
            assert_eq!(world.call(client, &format!("SET {round}:{number} {}", "v".repeat(1_000))), "+OK\r\n");
        }
        world.run_for(Duration::from_secs(1));
        world.crash(1);
        world.restart(1);
        world.until_ready();
    }
    let last = world.status(1).memory_limit_bytes.expect("there is a cap");
    assert!(last < first + first / 200, "{first} has become {last}");
}

#[test]
fn one_entry_for_many_blocked_readers_does_not_exceed_the_cap() {
    let mut world = World::with(Config { memory_cap_bytes: Some(144 << 20), ..config() });
    let readers = [(); 200].map(|()| world.connect(1));
    for reader in readers {
        world.client(reader).backlog = Some(0);
        world.send(reader, &request(&["XREAD", "BLOCK", "0", "STREAMS", "stream", "$"]));
    }
    world.run_for(Duration::from_millis(100));
    world.inject(1, Input::ResidentMemory(60 << 20));
    let writer = world.connect(1);
    world.call(writer, &format!("XADD stream * field {}", "v".repeat(1 << 20)));
    world.run_for(Duration::from_millis(100));
    let replies = readers.map(|reader| world.take(reader));
    let refused = replies.iter().filter(|reply| reply.starts_with("-OOM")).count();
    assert!((120..190).contains(&refused), "{refused}");
}

#[test]
fn a_cache_above_its_new_limit_evicts_nothing_in_the_upgrade_and_serves_after_its_next_start() {
    let old = Config { memory_cap_bytes: Some(CAP_BYTES), cluster_version_max: 26, ..config() };
    let mut world = World::with(old);
    let client = world.connect(1);
    world.call(client, &format!("CONFIG SET maxmemory {} maxmemory-policy allkeys-lru", CAP_BYTES / 4));
    for number in 0..300 {
        assert_eq!(world.call(client, &format!("SET {number} {}", "v".repeat(10_000))), "+OK\r\n");
    }
    world.member(1).config.cluster_version_max = config().cluster_version_max;
    world.crash(1);
    world.restart(1);
    world.run_for(Duration::from_secs(2));
    assert!(world.status(1).memory_limit_bytes.is_some(), "the cap's limit is in force");
    let client = world.connect(1);
    for count in 1..=50 {
        assert_eq!(world.call(client, "INCR counter"), format!(":{count}\r\n"));
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.call(client, "DBSIZE"), ":301\r\n");
    // A margin at every start would let the data creep up to the cap.
    world.crash(1);
    world.restart(1);
    world.run_for(Duration::from_secs(2));
    let client = world.connect(1);
    for count in 51..=100 {
        assert_eq!(world.call(client, "INCR counter"), format!(":{count}\r\n"));
        world.run_for(Duration::from_millis(100));
    }
    let keys: u32 = world.call(client, "DBSIZE").trim_matches([':', '\r', '\n']).parse().unwrap();
    assert!((200..=301).contains(&keys), "it keeps what its limit holds, but has {keys} keys");
}

#[test]
fn subscribers_are_disconnected_if_the_copies_of_one_message_have_no_room() {
    let (mut world, channel) = (capped(), "c".repeat(16));
    let pattern = |number: usize| String::from_iter((0..16).map(|at| ['c', '?'][number >> at & 1]));
    let subscribers = Vec::from_iter((0..40).map(|_| world.connect(1)));
    for (nth, subscriber) in subscribers.iter().enumerate() {
        let patterns = Vec::from_iter((0..1000).map(|number| pattern(1000 * nth + number)));
        world.call(*subscriber, &format!("PSUBSCRIBE {}", patterns.join(" ")));
        world.run_until_idle();
        world.take(*subscriber);
    }
    let publisher = world.connect(1);
    assert_eq!(world.call(publisher, &format!("PUBLISH {channel} {}", "v".repeat(2000))), ":40000\r\n");
    let mut sent_bytes = 0;
    for subscriber in subscribers {
        let output = world.take(subscriber);
        assert!(world.client(subscriber).closed || output.matches("pmessage").count() == 1000);
        sent_bytes += output.len();
    }
    assert!(sent_bytes < 40 << 20, "{sent_bytes}");
    assert_eq!(world.call(publisher, "PING"), "+PONG\r\n");
}

#[test]
fn clients_that_keep_up_stay_connected_while_a_request_fills_the_resident_memory() {
    let cap_bytes = 144 << 20;
    let mut world = World::with(Config { memory_cap_bytes: Some(cap_bytes), ..config() });
    let ([reader, consumer, writer], value) = ([(); 3].map(|()| world.connect(1)), "v".repeat(5 << 20));
    world.inject(1, Input::ResidentMemory(cap_bytes / 2));
    world.call(writer, &format!("SET key {value}"));
    world.call(writer, &format!("RPUSH list {}", &value[..1 << 20]));
    world.client(reader).backlog = Some(0);
    world.send(reader, &request(&["GET", "key"]));
    world.run_for(Duration::from_millis(20));
    let mut send_traffic = |resident_bytes| {
        world.inject(1, Input::ResidentMemory(resident_bytes));
        (0..50).for_each(|_| _ = world.call(writer, &format!("EXISTS {}", &value[..100_000])));
    };
    send_traffic(cap_bytes / 2);
    send_traffic(cap_bytes);
    assert!(!world.client(reader).closed);
    assert!(world.call(consumer, "LPOP list").starts_with("$1048576\r\n"));
    // A client that has stopped reading loses that protection.
    world.run_for(Duration::from_secs(11));
    (0..50).for_each(|_| _ = world.call(writer, &format!("EXISTS {}", &value[..100_000])));
    assert!(world.client(reader).closed);
}

#[test]
fn queued_transactions_that_do_not_fit_together_are_refused_and_their_connections_go_on() {
    let mut world = capped();
    let set = request(&["SET", "a", &"v".repeat(400_000)]);
    let clients = Vec::from_iter((0..120).map(|_| world.connect(1)));
    for client in &clients {
        world.send(*client, &[&request(&["MULTI"])[..], &set].concat());
        world.run_for(Duration::from_millis(200));
    }
    clients.iter().for_each(|client| world.send(*client, &[request(&["EXEC"]), request(&["PING"])].concat()));
    world.run_for(Duration::from_secs(30));
    let replies = Vec::from_iter(clients.iter().map(|client| world.take(*client)));
    let outcomes = OrdSet::from_iter(replies.iter().map(|replies| codes(replies).join(" ")));
    assert_eq!(Vec::from_iter(outcomes), ["+OK +QUEUED *1 +OK +PONG", "+OK +QUEUED -EXECABORT +PONG"]);
    assert!(
        replies.iter().all(|replies| !replies.contains("EXECABORT") || replies.contains("because of: OOM "))
    );
}

#[test]
fn many_incomplete_requests_of_medium_size_pause_their_clients_and_are_all_served() {
    let mut world = capped();
    let clients = Vec::from_iter((0..400).map(|_| world.connect(1)));
    let input = request(&["SET", "key", &"v".repeat(15_000)]);
    let (first, rest) = input.split_at(14_000);
    clients.iter().for_each(|client| world.send(*client, first));
    world.run_until_idle();
    let paused = clients.iter().filter(|client| world.client(**client).paused).count();
    assert!((50..200).contains(&paused), "{paused}");
    clients.iter().for_each(|client| world.send(*client, rest));
    world.run_for(Duration::from_secs(2));
    for client in clients {
        assert_eq!((world.take(client).as_str(), world.client(client).paused), ("+OK\r\n", false));
    }
}

#[test]
fn scripts_are_refused_while_too_many_wait_to_be_compiled() {
    let mut world = capped();
    let clients = Vec::from_iter((0..40).map(|_| world.connect(1)));
    let load = request(&["SCRIPT", "LOAD", &format!("return 1 --{}", "x".repeat(100_000))]);
    let _mark = base::marks::expect("script_load_has_no_room");
    clients.iter().for_each(|client| world.send(*client, &load));
    world.run_for(Duration::from_secs(2));
    let replies = Vec::from_iter(clients.iter().map(|client| world.take(*client)));
    let count = |start| replies.iter().filter(|reply| reply.starts_with(start)).count();
    assert!(count("$40") >= 20 && count("$40") + count("-OOM") == 40, "{replies:?}");
    world.send(clients[39], &load);
    world.run_for(Duration::from_secs(1));
    assert!(world.take(clients[39]).starts_with("$40"));
}

#[test]
fn a_request_of_medium_size_does_not_wait_for_every_stalled_one_before_it() {
    let mut world = capped();
    let input = request(&["SET", "key", &"v".repeat(15_000)]);
    let (first, rest) = input.split_at(14_000);
    for _ in 0..800 {
        let stalled = world.connect(1);
        world.send(stalled, first);
    }
    let _mark = base::marks::expect("overdue_input_refused");
    world.run_for(config().request_timeout + Duration::from_secs(1));
    let client = world.connect(1);
    world.send(client, first);
    world.run_for(Duration::from_secs(1));
    assert!(!world.client(client).paused);
    world.send(client, rest);
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(client), "+OK\r\n");
}
