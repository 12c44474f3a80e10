//! JOB: a function processes each key of a database exactly once.

mod failures;

use crate::common::{Connection, World, assert_replies, config, receive, request};
use base::Duration;
use node::Config;
use resp::Frame;

const KEYS: usize = 300;

/// Loads a library. `write` and `read` process each `key` with `body`, and return the number of keys.
fn load(world: &mut World, client: Connection, body: &str) {
    let library = format!(
        "#!lua name=jobs
        local function page(keys, args) for _, key in ipairs(keys) do {body} end return #keys end
        local function sum(all) local sum = 0 for _, count in ipairs(all) do sum = sum + count end return sum end
        redis.register_function('write', page)
        redis.register_function{{function_name='read', callback=page, flags={{'no-writes'}}}}
        redis.register_function('sum', sum)
        redis.register_function('refuse', function() return {{err='ERR two\\nlines'}} end)
        redis.register_function('label', function(all, args) return args[1] .. sum(all) end)"
    );
    assert_eq!(world.call_args(client, &["FUNCTION", "LOAD", "REPLACE", &library]), "$4\r\njobs\r\n");
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("c:{number}"))
}

/// Sets the counters `c:N` to 0, and loads a library.
fn fill(world: &mut World, client: Connection, body: &str) {
    let pairs: String = keys().map(|key| format!(" {key} 0")).collect();
    assert_eq!(world.call(client, &format!("MSET{pairs}")), "+OK\r\n");
    load(world, client, body);
}

/// A cluster with such counters, and a client of its last node.
fn prepared(nodes: u32, body: &str) -> (World, Connection) {
    let mut world = World::cluster(nodes.into());
    let client = world.connect(nodes);
    fill(&mut world, client, body);
    (world, client)
}

fn frame(world: &mut World, client: Connection, command: &str) -> Frame {
    Frame::parse(world.call(client, command).as_bytes()).expect("it is RESP").expect("it is whole").0
}

fn text(frame: &Frame) -> String {
    match frame {
        Frame::Integer(number) => number.to_string(),
        Frame::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(" "),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or(b"nil")).into_owned(),
    }
}

fn reply(world: &mut World, client: Connection, command: &str) -> String {
    text(&frame(world, client, command))
}

/// A field of the status of the job `j`.
fn field(world: &mut World, client: Connection, name: &str) -> String {
    let status = frame(world, client, "JOB STATUS j");
    let fields = status.elements().expect("it is a map");
    text(&fields[fields.iter().position(|field| text(field) == name).expect("the field is there") + 1])
}

/// Starts the job `j` in place of any that has ended, and returns the state in which it stops.
fn run(world: &mut World, client: Connection, options: &str) -> String {
    world.call(client, "JOB CANCEL j");
    world.call(client, "JOB DELETE j");
    assert_eq!(world.call(client, &format!("JOB START j {options}")), "+OK\r\n");
    reply(world, client, "JOB WAIT j 0")
}

/// How many counters have this value.
fn count(world: &mut World, client: Connection, value: &str) -> usize {
    let values = reply(world, client, &format!("MGET {}", keys().collect::<Vec<_>>().join(" ")));
    values.split(' ').filter(|other| *other == value).count()
}

const INCR: &str = "redis.call('INCR', key)";

#[test]
fn each_selected_key_is_processed_once_on_any_number_of_nodes() {
    for nodes in [1, 3, 5] {
        let (mut world, client) = prepared(nodes, &format!("{INCR} redis.emit('RPUSH', 'out', key)"));
        assert_replies(&mut world, client, &[("SET other 0", "+OK"), ("SADD c:set x", ":1")]);
        assert_eq!(
            run(&mut world, client, "write MATCH c:* TYPE string COMBINE sum MERGE label ARGS n="),
            "done"
        );
        assert_eq!(count(&mut world, client, "1"), KEYS);
        assert_eq!(reply(&mut world, client, "JOB RESULT j"), "n=300");
        let mut wanted: Vec<String> = keys().collect();
        wanted.sort();
        assert_eq!(reply(&mut world, client, "SORT out ALPHA"), wanted.join(" "));
        assert_eq!(reply(&mut world, client, "GET other"), "0");
        let fields =
            ["seen", "changed", "emitted", "skipped", "percent"].map(|name| field(&mut world, client, name));
        assert_eq!(fields, ["300", "300", "300", "0", "100"]);
    }
}

#[test]
fn a_result_without_merge_keeps_maps_and_fractions() {
    let (mut world, client) =
        prepared(1, "if key == 'c:7' then return {n = {-300, 0.5, 'x', 70000}} end return");
    assert_eq!(run(&mut world, client, "read MATCH c:7"), "done");
    assert_eq!(reply(&mut world, client, "JOB RESULT j"), "n -300 0.5 x 70000");
    world.call(client, "HELLO 3");
    let wanted = "*1\r\n%1\r\n$1\r\nn\r\n*4\r\n:-300\r\n,0.5\r\n$1\r\nx\r\n:70000";
    assert_replies(&mut world, client, &[("JOB RESULT j", wanted), ("SELECT 1", "+OK")]);
    assert_eq!(run(&mut world, client, "read COMBINE sum"), "done");
    assert_replies(&mut world, client, &[("JOB RESULT j", ":0")]);
}

#[test]
fn a_repeated_start_starts_nothing_and_a_job_keeps_its_library() {
    let (mut world, client) = prepared(3, INCR);
    let (other, start) = (world.connect(1), "JOB START j write RATE 100");
    assert_replies(&mut world, client, &[(start, "+OK")]);
    assert_replies(&mut world, other, &[(start, "+OK")]);
    assert!(
        world.call(other, "JOB START j write").starts_with("-ERR job 'j' exists with another definition")
    );
    assert_replies(&mut world, client, &[("FUNCTION FLUSH", "+OK"), ("JOB WAIT j 0", "$4\r\ndone")]);
    load(&mut world, client, INCR);
    assert_replies(&mut world, other, &[(start, "+OK"), ("JOB WAIT j 0", "$4\r\ndone")]);
    assert_eq!(count(&mut world, client, "1"), KEYS);
}

#[test]
fn the_rate_holds_and_a_stopped_job_writes_nothing() {
    let (mut world, client) = prepared(3, INCR);
    assert_replies(
        &mut world,
        client,
        &[("JOB START j write RATE 50", "+OK"), ("JOB WAIT j 2", "$7\r\nrunning")],
    );
    let rate: u64 = field(&mut world, client, "rate").parse().expect("it is a number");
    assert!((45..=56).contains(&rate), "{rate}");
    assert!(["4", "5"].contains(&&field(&mut world, client, "seconds_left")[..]));
    for (stop, state, range) in
        [("JOB PAUSE j", "paused", 95..=110), ("JOB CANCEL j", "cancelled", 190..=220)]
    {
        assert_replies(&mut world, client, &[(stop, "+OK"), (stop, "+OK")]);
        let done = count(&mut world, client, "1");
        assert!(range.contains(&done), "{done}");
        world.run_for(Duration::from_secs(2));
        assert_eq!(count(&mut world, client, "1"), done);
        assert_eq!(
            [field(&mut world, client, "state"), field(&mut world, client, "seen")],
            [state, &done.to_string()]
        );
        if state == "paused" {
            assert_replies(&mut world, client, &[("JOB RATE j 100", "+OK"), ("JOB RESUME j", "+OK")]);
            world.run_for(Duration::from_secs(1));
        }
    }
    assert!(world.call(client, "JOB RESUME j").starts_with("-ERR job 'j' has ended"));
    assert_replies(&mut world, client, &[("JOB DELETE j", "+OK"), ("JOB LIST", "*0")]);
}

#[test]
fn a_job_yields_to_the_clients_of_a_node_that_leads_nothing() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    world.skips_checks = true;
    let client = world.connect(1);
    load(&mut world, client, INCR);
    for batch in 0..20 {
        let pairs: String = (0..1000).map(|number| format!(" c:{batch}:{number} 0")).collect();
        assert_eq!(world.call(client, &format!("MSET{pairs}")), "+OK\r\n");
    }
    let follower = world.leader_of("a") % 3 + 1;
    let reader = world.connect(follower);
    for (command, millis) in [("START j write", 400), ("PAUSE j", 100)] {
        let words: Vec<&str> = ["JOB"].into_iter().chain(command.split(' ')).collect();
        world.send(client, &request(&words));
        for _ in 0..millis {
            world.send(reader, &request(&["GET", "a"]));
            world.run_for(Duration::from_millis(1));
        }
    }
    assert_eq!(receive(&mut world, client), "+OK\r\n+OK\r\n");
    // Fifty keys every two milliseconds, at most.
    let seen: u64 = field(&mut world, client, "seen").parse().expect("it is a number");
    assert!((1000..=10_500).contains(&seen), "{seen}");
}

#[test]
fn work_resumes_within_a_second_of_a_crash_and_survives_a_restart_from_snapshots() {
    let mut world =
        World::cluster_with(3, Config { log_bytes_max: 2 << 10, log_segments_max: 1, ..config() });
    world.run_for(Duration::from_secs(5));
    let client = world.connect(1);
    fill(&mut world, client, INCR);
    assert_replies(&mut world, client, &[("JOB START j write COMBINE sum RATE 40", "+OK")]);
    world.run_for(Duration::from_secs(1));
    assert!(world.status(2).groups[1..].iter().any(|group| group.leader == Some(base::NodeId(2))));
    world.crash(2);
    let before = count(&mut world, client, "1");
    world.run_for(Duration::from_secs(1));
    assert!(count(&mut world, client, "1") >= before + 35, "all shards are at work");
    assert!(world.status(1).counters.snapshots_taken > 0);
    [1, 3].into_iter().for_each(|node| world.crash(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
    let client = world.connect(2);
    assert_replies(&mut world, client, &[("JOB WAIT j 0", "$4\r\ndone"), ("JOB RESULT j", ":300")]);
    assert_eq!(count(&mut world, client, "1"), KEYS);
}

#[test]
fn a_key_that_is_written_all_the_time_does_not_starve_its_page() {
    let _mark = base::marks::expect("occ_locks_keys");
    let (mut world, client) = prepared(3, "redis.call('INCRBY', key, 1000000)");
    let writer = world.connect(world.leader_of("c:7"));
    world.send(
        client,
        &[request(&["JOB", "START", "j", "write"]), request(&["JOB", "WAIT", "j", "0"])].concat(),
    );
    let (mut replies, mut writes) = (String::new(), 0);
    while !replies.contains("done") {
        assert!(writes < 5000, "the job has starved");
        world.now = world.now + Duration::from_micros(200);
        world.send(writer, &request(&["INCR", "c:7"]));
        world.round();
        (replies, writes) = (replies + &world.take(client), writes + 1);
    }
    assert_eq!(receive(&mut world, writer).matches(':').count(), writes);
    assert_eq!(reply(&mut world, client, "GET c:7"), (1_000_000 + writes).to_string());
    assert_ne!(field(&mut world, client, "conflicts"), "0");
}

#[test]
fn emitted_commands_follow_the_functions_own_in_order_across_shards() {
    let body = "redis.emit('APPEND', key, 'b') redis.call('APPEND', key, 'a')
        redis.emit('SET', 'new:' .. key, 'lost') redis.emit('RENAME', key, 'new:' .. key)
        redis.emit('APPEND', 'new:' .. key, 'c')";
    for nodes in [1, 5] {
        let (mut world, client) = prepared(nodes, body);
        assert_eq!(run(&mut world, client, "write MATCH c:*"), "done");
        let renamed: Vec<String> = keys().map(|key| format!("new:{key}")).collect();
        assert_eq!(
            reply(&mut world, client, &format!("MGET {}", renamed.join(" "))),
            ["0abc"; KEYS].join(" ")
        );
        assert_replies(&mut world, client, &[("DBSIZE", ":300")]);
    }
}

#[test]
fn a_dry_run_counts_its_changes_and_makes_none() {
    let (mut world, client) =
        prepared(3, &format!("{INCR} redis.emit('RPUSH', 'out', key) redis.call('PUBLISH', 'news', key)"));
    let listener = world.connect(1);
    world.call(listener, "SUBSCRIBE news");
    assert_eq!(run(&mut world, client, "write MATCH c:* COMBINE sum DRYRUN"), "done");
    assert_eq!(field(&mut world, client, "changed"), "300");
    assert_replies(&mut world, client, &[("JOB RESULT j", ":300"), ("EXISTS out", ":0")]);
    assert_eq!((count(&mut world, client, "0"), receive(&mut world, listener)), (KEYS, String::new()));
}

#[test]
fn pages_cause_events_and_invalidations_and_wake_consumers() {
    let (mut world, client) = prepared(3, &format!("{INCR} redis.emit('RPUSH', 'out', key)"));
    assert_replies(&mut world, client, &[("CONFIG SET notify-keyspace-events EA", "+OK")]);
    let [listener, cache, consumer] = [1, 2, 3].map(|node| world.connect(node));
    world.call(listener, "SUBSCRIBE __keyevent@0__:incrby __keyevent@0__:rpush");
    world.call(cache, "HELLO 3");
    assert_replies(&mut world, cache, &[("CLIENT TRACKING ON", "+OK"), ("GET c:7", "$1\r\n0")]);
    world.send(consumer, &request(&["BLPOP", "out", "0"]));
    assert_eq!(run(&mut world, client, "write MATCH c:*"), "done");
    let events = receive(&mut world, listener);
    assert_eq!([":incrby", ":rpush"].map(|event| events.matches(event).count()), [KEYS, KEYS]);
    assert!(receive(&mut world, cache).contains("invalidate\r\n*1\r\n$3\r\nc:7"));
    assert!(receive(&mut world, consumer).contains("c:"));
}

#[test]
fn an_available_database_takes_only_reading_jobs_and_a_local_one_all() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(2), world.connect(3));
    for (mode, index) in [("available", 20), ("local", 21)] {
        world.call(client, &format!("DATABASE CREATE {mode} MODE {mode} INDEX {index}"));
        world.run_for(Duration::from_secs(2));
        assert_eq!(world.call(client, &format!("SELECT {index}")), "+OK\r\n");
        fill(&mut world, client, "redis.call('GET', key)");
        assert_eq!(run(&mut world, client, "read COMBINE sum"), "done");
        assert_replies(&mut world, other, &[("JOB RESULT j", ":300")]);
        load(&mut world, client, &format!("{INCR} redis.emit('RPUSH', 'out', key)"));
        if mode == "available" {
            assert!(
                world.call(client, "JOB START w write").starts_with("-ERR a job can't write in an available")
            );
        }
    }
    assert_eq!(run(&mut world, client, "write MATCH c:*"), "done");
    assert_eq!((count(&mut world, client, "1"), reply(&mut world, client, "LLEN out")), (KEYS, "300".into()));
}
