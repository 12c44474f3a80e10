//! Observing and controlling clients: CLIENT PAUSE, MONITOR, SLOWLOG, LATENCY, output limits and idle
//! timeouts.

use crate::common::{Connection, World, assert_replies, receive, request};
use base::Duration;
use node::Input;
use resp::Frame;

fn send_command(world: &mut World, client: Connection, command: &str) {
    let args: Vec<&str> = command.split_whitespace().collect();
    world.send(client, &request(&args));
    world.run_until_idle();
}

/// The fields of a reply that is an array of exactly one array.
#[track_caller]
fn only_row(reply: &str) -> Vec<Frame> {
    let (frame, length) = Frame::parse(reply.as_bytes()).expect("it is RESP").expect("it is complete");
    assert_eq!(length, reply.len(), "{reply}");
    let Some([Frame::Array(row)]) = frame.elements() else { panic!("{frame:?}") };
    row.clone()
}

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.into())
}

fn unix_seconds(world: &World) -> i64 {
    (world.wall().0 / 1_000) as i64
}

#[test]
fn paused_clients_resume_in_order() {
    let mut world = World::single();
    let (admin, one, two) = (world.connect(1), world.connect(1), world.connect(1));
    assert_replies(&mut world, admin, &[("CLIENT PAUSE 100000 WRITE", "+OK"), ("GET k", "$-1")]);
    send_command(&mut world, one, "GET k");
    send_command(&mut world, one, "SET k v");
    send_command(&mut world, one, "GET k");
    send_command(&mut world, two, "PUBLISH c x");
    assert_eq!((receive(&mut world, one), receive(&mut world, two)), ("$-1\r\n".to_string(), String::new()));
    assert!(world.call(admin, "INFO clients").contains("blocked_clients:2"));
    assert_replies(&mut world, admin, &[("CLIENT UNPAUSE", "+OK")]);
    assert_eq!(receive(&mut world, one), "+OK\r\n$1\r\nv\r\n");
    assert_eq!(receive(&mut world, two), ":0\r\n");
    assert!(world.call(admin, "INFO clients").contains("blocked_clients:0"));
}

#[test]
fn pause_times_out_and_the_stricter_of_two_applies() {
    let mut world = World::single();
    let (admin, one) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, admin, &[("SET k v PX 100", "+OK"), ("CLIENT PAUSE 7000", "+OK")]);
    send_command(&mut world, admin, "CLIENT PAUSE 10 WRITE");
    send_command(&mut world, one, "GET k");
    send_command(&mut world, one, "PING");
    world.run_for(Duration::from_millis(6_900));
    assert_eq!(world.take(one), "");
    assert_eq!(world.status(1).counters.expired, 0);
    // The command was paused for longer than the request timeout, and is still executed.
    assert_eq!(receive(&mut world, one), "$-1\r\n+PONG\r\n");
    assert_eq!(receive(&mut world, admin), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.status(1).counters.expired, 1);
    for (command, error) in [
        ("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range"),
        ("CLIENT PAUSE -1", "-ERR timeout is negative"),
        ("CLIENT PAUSE 1 SOME", "-ERR CLIENT PAUSE mode must be WRITE or ALL"),
    ] {
        assert_replies(&mut world, admin, &[(command, error)]);
    }
}

#[test]
fn write_pause_holds_a_writing_transaction_as_a_whole() {
    let mut world = World::single();
    let (admin, one, two) = (world.connect(1), world.connect(1), world.connect(1));
    assert_replies(&mut world, one, &[("MULTI", "+OK"), ("SET k v", "+QUEUED")]);
    assert_replies(&mut world, two, &[("MULTI", "+OK"), ("GET k", "+QUEUED")]);
    assert_replies(&mut world, admin, &[("CLIENT PAUSE 100000 WRITE", "+OK")]);
    assert_replies(&mut world, two, &[("EXEC", "*1\r\n$-1")]);
    send_command(&mut world, one, "EXEC");
    assert_eq!(receive(&mut world, one), "");
    world.inject(1, Input::Closed { client: one.id() });
    assert_replies(&mut world, admin, &[("CLIENT UNPAUSE", "+OK"), ("GET k", "$-1")]);
}

#[test]
fn monitor_shows_commands_and_redacts_secrets() {
    let mut world = World::single();
    let (monitor, client) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, monitor, &[("MONITOR", "+OK")]);
    assert_replies(
        &mut world,
        client,
        &[("SELECT 2", "+OK"), ("SET k \"x\"", "+OK"), ("MULTI", "+OK"), ("GET k", "+QUEUED")],
    );
    assert_replies(&mut world, client, &[("EXEC", "*1\r\n$3\r\n\"x\""), ("CONFIG SET maxclients 10", "+OK")]);
    assert!(world.call(client, "AUTH secret").starts_with("-ERR AUTH"));
    let seen = receive(&mut world, monitor);
    let lines: Vec<&str> =
        seen.lines().map(|line| line.split_once(' ').map_or("", |(_, rest)| rest)).collect();
    let from = "127.0.0.1:50002";
    assert_eq!(
        lines,
        [
            format!("[0 {from}] \"SELECT\" \"2\""),
            format!("[2 {from}] \"SET\" \"k\" \"\\\"x\\\"\""),
            format!("[2 {from}] \"MULTI\""),
            format!("[2 {from}] \"GET\" \"k\""),
            format!("[2 {from}] \"EXEC\""),
            format!("[2 {from}] \"AUTH\" \"(redacted)\""),
        ]
    );
    assert!(seen.starts_with("+1700000"), "{seen}");
    assert_replies(&mut world, monitor, &[("RESET", "+RESET")]);
    assert_replies(&mut world, client, &[("GET k", "$3\r\n\"x\"")]);
    assert_eq!(receive(&mut world, monitor), "");
}

#[test]
fn monitor_follows_a_transactions_select_and_omits_a_discarded_transaction() {
    let mut world = World::single();
    let (monitor, client) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, monitor, &[("MONITOR", "+OK")]);
    for command in "MULTI; SET a 5; GET; EXEC; MULTI; SELECT 1; SELECT 9999; GET a; EXEC".split("; ") {
        world.call(client, command);
    }
    let seen = receive(&mut world, monitor).replace(" 127.0.0.1:50002]", "").replace('"', "");
    assert_eq!(
        Vec::from_iter(seen.lines().filter_map(|line| Some(line.split_once('[')?.1))),
        ["0 MULTI", "0 EXEC", "0 MULTI", "0 SELECT 1", "1 SELECT 9999", "1 GET a", "1 EXEC"]
    );
}

#[test]
fn slow_commands_are_logged_through_any_node() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = world.connect(node);
        assert_replies(&mut world, client, &[("CLIENT SETNAME me", "+OK"), ("SLOWLOG LEN", ":0")]);
        // Hang the disks too briefly for a leader to consider a link or a disk dead.
        for other in 1..=3 {
            world.member(other).disk_hangs = true;
        }
        let sent_at_s = unix_seconds(&world);
        send_command(&mut world, client, "SET k v");
        world.run_for(Duration::from_millis(50));
        assert_eq!(world.take(client), "");
        for other in 1..=3 {
            world.resume_disk(other);
        }
        assert_eq!(receive(&mut world, client), "+OK\r\n");
        let log = only_row(&world.call(client, "SLOWLOG GET"));
        let [Frame::Integer(0), Frame::Integer(at_s), Frame::Integer(took_us), args, address, name] =
            &log[..]
        else {
            panic!("{log:?}")
        };
        assert!((sent_at_s..=unix_seconds(&world)).contains(at_s), "{log:?}");
        assert!((50_000..=350_000).contains(took_us), "{log:?}");
        assert_eq!(*args, Frame::Array(["SET", "k", "v"].map(bulk).into()));
        assert_eq!(*address, bulk(&format!("127.0.0.1:{}", 50_000 + client.id().0)));
        assert_eq!(*name, bulk("me"));
    }
}

#[test]
fn slow_log_follows_its_settings() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3", "+OK")]);
    assert_replies(
        &mut world,
        client,
        &[("SLOWLOG RESET", "+OK"), ("SET k v", "+OK"), ("DBSIZE", ":1"), ("MULTI", "+OK")],
    );
    assert_replies(
        &mut world,
        client,
        &[("GET k", "+QUEUED"), ("EXEC", "*1\r\n$1\r\nv"), ("SLOWLOG LEN", ":3")],
    );
    let log = world.call(client, "SLOWLOG GET -1");
    let order = ["SLOWLOG", "GET", "MULTI"].map(|arg| log.find(&format!("\r\n{arg}\r\n")));
    assert!(order.is_sorted() && order.iter().all(Option::is_some), "{log}");
    assert_replies(
        &mut world,
        client,
        &[
            ("SLOWLOG GET -2", "-ERR count should be greater than or equal to -1"),
            ("CONFIG SET slowlog-log-slower-than -1", "+OK"),
            ("SLOWLOG RESET", "+OK"),
            ("SLOWLOG LEN", ":0"),
        ],
    );
}

#[test]
fn latency_events_and_command_stats_are_recorded() {
    let mut world = World::single();
    let (client, other) = (world.connect(1), world.connect(1));
    assert_replies(
        &mut world,
        client,
        &[("CONFIG SET latency-monitor-threshold 100", "+OK"), ("CONFIG RESETSTAT", "+OK")],
    );
    let sent_at_s = unix_seconds(&world);
    send_command(&mut world, client, "DEBUG SLEEP 0.2");
    assert_replies(
        &mut world,
        other,
        &[("PING", "+PONG"), ("GET k", "$-1"), ("SET k", "-ERR wrong number of arguments for 'set' command")],
    );
    world.run_for(Duration::from_millis(300));
    assert_eq!(world.take(client), "+OK\r\n");
    assert_replies(&mut world, client, &[("SLOWLOG LEN", ":1")]);
    let history = only_row(&world.call(client, "LATENCY HISTORY command"));
    let [Frame::Integer(at_s), Frame::Integer(took_ms)] = history[..] else { panic!("{history:?}") };
    assert!(
        (sent_at_s..=unix_seconds(&world)).contains(&at_s) && (200..300).contains(&took_ms),
        "{history:?}"
    );
    assert_eq!(
        only_row(&world.call(client, "LATENCY LATEST")),
        [bulk("command"), Frame::Integer(at_s), Frame::Integer(took_ms), Frame::Integer(took_ms)]
    );
    assert!(world.call(client, "LATENCY GRAPH command").contains(&format!("all time high {took_ms}")));
    assert!(world.call(client, "LATENCY DOCTOR").contains("worst all time event"));
    assert_replies(
        &mut world,
        client,
        &[
            ("LATENCY GRAPH x", "-ERR No samples available for event 'x'"),
            ("LATENCY RESET", ":1"),
            ("LATENCY LATEST", "*0"),
            (
                "LATENCY HISTOGRAM get",
                "*2\r\n$3\r\nget\r\n*4\r\n$5\r\ncalls\r\n:1\r\n$14\r\nhistogram_usec\r\n*2\r\n:1\r\n:1",
            ),
        ],
    );
    let stats = world.call(client, "INFO commandstats");
    assert!(
        stats.contains("cmdstat_get:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0"),
        "{stats}"
    );
    assert!(
        stats.contains("cmdstat_set:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0"),
        "{stats}"
    );
    assert!(!world.call(client, "INFO").contains("cmdstat_"));
}

#[test]
fn slow_readers_and_idle_clients_are_disconnected() {
    let mut world = World::single();
    let (admin, slow, idle) = (world.connect(1), world.connect(1), world.connect(1));
    assert_replies(
        &mut world,
        admin,
        &[(
            "CONFIG SET client-output-buffer-limit pubsub",
            "-ERR CONFIG SET failed (possibly related to argument \
        'client-output-buffer-limit') - Wrong number of arguments in buffer limit configuration.",
        )],
    );
    let set = ["CONFIG", "SET", "client-output-buffer-limit", "pubsub 100kb 10kb 2"];
    assert_eq!(world.call_args(admin, &set), "+OK\r\n");
    let shown = world.call(admin, "CONFIG GET client-output-buffer-limit");
    assert!(shown.contains("normal 0 0 0 slave 268435456 67108864 60 pubsub 102400 10240 2"), "{shown}");
    assert!(world.call(slow, "SUBSCRIBE c").starts_with('*'));
    let backlog = |world: &mut World, bytes| {
        world.inject(1, Input::Backlog { client: slow.id(), bytes });
        world.run_until_idle();
    };
    backlog(&mut world, 20_000);
    world.run_for(Duration::from_millis(1_500));
    backlog(&mut world, 5_000);
    backlog(&mut world, 20_000);
    world.run_for(Duration::from_millis(1_500));
    assert!(!world.client(slow).closed, "it was below the limit in between");
    world.run_for(Duration::from_millis(1_000));
    assert!(world.client(slow).closed);
    let greedy = world.connect(1);
    assert!(world.call(greedy, "SUBSCRIBE c").starts_with('*'));
    world.inject(1, Input::Backlog { client: greedy.id(), bytes: 102_401 });
    world.run_until_idle();
    assert!(world.client(greedy).closed);
    let blocked = world.connect(1);
    send_command(&mut world, blocked, "BLPOP l 0");
    assert_replies(&mut world, admin, &[("CONFIG SET timeout 2", "+OK")]);
    assert!(!world.client(idle).closed);
    world.run_for(Duration::from_secs(4));
    assert!(world.client(idle).closed && !world.client(blocked).closed);
}

#[test]
fn waitaof_reports_durable_replicas() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[
            ("WAITAOF 1 0 0", "*2\r\n:1\r\n:0"),
            ("WAITAOF 2 0 0", "-ERR value is out of range, value must between 0 and 1"),
            ("WAITAOF 1 -1 0", "-ERR value is out of range, must be positive"),
            ("WAITAOF 1 0 -1", "-ERR timeout is negative"),
            ("DEBUG STRINGMATCH-LEN 10 a*", ":1"),
            ("DEBUG SET-ACTIVE-EXPIRE 1", "+OK"),
            ("DEBUG ERROR LOADING", "-LOADING"),
        ],
    );
    assert!(world.call(client, "DEBUG JMAP").starts_with("-ERR DEBUG jmap is not answered here"));
    let mut world = World::cluster(3);
    let client = world.connect(2);
    assert_replies(&mut world, client, &[("WAITAOF 1 2 0", "*2\r\n:1\r\n:1")]);
}

/// From Redis's test suite.
#[test]
fn catalog_commands_appear_in_the_slow_log_with_secrets_redacted() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    for command in [
        "CONFIG SET slowlog-log-slower-than 0",
        "SLOWLOG RESET",
        "CONFIG SET masterauth ",
        "ACL SETUSER ann on >secret",
        "CONFIG SET maxmemory 1gb",
        "CONFIG SET slowlog-log-slower-than -1",
    ] {
        let args: Vec<&str> = command.split(' ').collect();
        assert_eq!(world.call_args(client, &args), "+OK\r\n", "{command}");
    }
    let log = world.call(client, "SLOWLOG GET").to_lowercase();
    for shown in ["(redacted)", "masterauth", "setuser", "maxmemory"] {
        assert!(log.contains(shown), "{shown}: {log}");
    }
    assert!(!log.contains("secret"), "{log}");
}

#[test]
fn maxmemory_clients_evicts_the_largest_clients() {
    let mut world = World::single();
    let (admin, large, larger, spared) =
        (world.connect(1), world.connect(1), world.connect(1), world.connect(1));
    assert_replies(&mut world, spared, &[("CLIENT NO-EVICT on", "+OK")]);
    // Commands queued between MULTI and EXEC count as client memory.
    for (client, kilobytes) in [(large, 400), (larger, 600), (spared, 2000)] {
        assert_replies(&mut world, client, &[("MULTI", "+OK")]);
        let value = "x".repeat(kilobytes << 10);
        assert_eq!(world.call_args(client, &["SET", "k", &value]), "+QUEUED\r\n");
    }
    assert_replies(&mut world, admin, &[("CONFIG SET maxmemory-clients 800kb", "+OK")]);
    world.until_closed(larger);
    world.run_for(Duration::from_secs(1));
    assert!(!world.client(large).closed && !world.client(spared).closed && !world.client(admin).closed);
    assert!(world.call(admin, "INFO stats").contains("evicted_clients:1\r\n"));
    assert_replies(&mut world, admin, &[("CONFIG SET maxmemory 1mb maxmemory-clients 10%", "+OK")]);
    world.until_closed(large);
    let rejected = world.call(admin, "CONFIG SET maxmemory-clients 200%");
    assert!(rejected.ends_with("percentage argument must be less or equal to 100\r\n"), "{rejected}");
}

#[test]
fn maxmemory_clients_is_enforced_right_after_large_replies() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[("SETRANGE k 4999999 x", ":5000000"), ("CONFIG SET maxmemory-clients 1mb", "+OK")],
    );
    world.send(client, &crate::common::pipeline("GET k"));
    world.round();
    world.inject(1, node::Input::Backlog { client: client.id(), bytes: 5_000_000 });
    world.run_until_idle();
    assert!(world.client(client).aborted);
}

#[test]
fn client_that_is_sending_a_command_is_not_idle() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("CONFIG SET timeout 2", "+OK")]);
    for byte in b"PING\r\n" {
        world.run_for(Duration::from_secs(1));
        world.send(client, &[*byte]);
    }
    world.run_until_idle();
    assert_eq!(world.take(client), "+PONG\r\n");
}

#[test]
fn a_leader_reports_a_voter_that_is_a_second_behind() {
    let mut world = World::cluster_with(3, node::Config { shards: 1, ..crate::common::config() });
    let leader = world.leader_of("k");
    let (client, slow) = (world.connect(leader), leader % 3 + 1);
    let behind = format!("the replica of shard 1 on node {slow} is behind by about a second or more");
    world.run_for(Duration::from_secs(2));
    world.member(slow).disk_hangs = true;
    for tenths in 0..12 {
        assert_eq!(world.status(leader).changes.contains(&behind), tenths >= 10, "{tenths}");
        assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
        world.run_for(Duration::from_millis(100));
    }
    world.resume_disk(slow);
    assert_eq!(world.status(leader).changes, [""; 0]);
}

#[test]
fn the_second_of_two_nodes_is_reported_when_it_is_behind() {
    let mut world = World::cluster_with(2, node::Config { shards: 1, ..crate::common::config() });
    let client = world.connect(1);
    world.run_for(Duration::from_secs(2));
    world.member(2).disk_hangs = true;
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    assert_eq!(
        world.status(1).changes,
        ["the replica of shard 1 on node 2 is behind by about a second or more"]
    );
}

#[test]
fn a_catalog_change_that_commits_late_is_answered_in_time_by_a_stalled_node() {
    let mut world = World::cluster(2);
    let client = world.connect(2);
    world.run_for(Duration::from_secs(2));
    world.member(2).disk_hangs = true;
    // These fill the leader's window of unacknowledged entries.
    let admin = world.connect(1);
    (0..300).for_each(|nth| _ = world.call(admin, &format!("SCRIPT LOAD return({nth})")));
    world.member(1).disk_hangs = true;
    world.send(client, b"ACL SETUSER late on\r\n");
    world.run_for(Duration::from_secs(3));
    world.resume_disk(1);
    for (ms, reply) in [(1000, ""), (1000, "+OK\r\n")] {
        world.run_for(Duration::from_millis(ms));
        assert_eq!(world.take(client), reply);
    }
}

/// INFO collects only the fields of the requested sections.
#[test]
fn each_info_section_is_the_same_alone_and_among_all_sections() {
    let mut world =
        World::cluster_with(3, node::Config { memory_cap_bytes: Some(1 << 30), ..crate::common::config() });
    let client = world.connect(1);
    for command in ["SET k v", "DATABASE CREATE carts MODE available", "SELECT carts", "SET k v"] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    world.run_for(Duration::from_secs(5));
    let all = world.call(client, "INFO everything");
    let sections = Vec::from_iter(all.split("# ").skip(1));
    assert_eq!(sections.len(), 17);
    // Each INFO changes some counters, so only the names are compared.
    let names = |text: &str| {
        let fields = text.lines().filter_map(|line| line.split_once(':')).map(|(name, _)| name.to_string());
        Vec::from_iter(fields.filter(|name| !name.ends_with("_info")))
    };
    for section in sections {
        let title = section.lines().next().expect("a section has a title");
        let alone = world.call(client, &format!("INFO {title}"));
        assert_eq!(names(&alone), names(section), "{title}");
        if matches!(title, "Memory" | "Replication" | "Keyspace" | "Keysizes" | "Sihai") {
            assert!(alone.contains(section.trim_end()), "{alone} and {section}");
        }
    }
}
