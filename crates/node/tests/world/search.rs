//! Search indexes in a cluster.

use crate::common::{Connection, World, assert_replies, config, receive, request};
use base::Duration;
use node::Config;
use node::wire::PeerMessage;

const CREATE: &str = "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC body TEXT";
const COUNT: &str = "FT.SEARCH docs common LIMIT 0 0";

fn fill(world: &mut World, client: Connection, count: usize) {
    let write = |n: usize| request(&["HSET", &format!("doc:{n}"), "n", &n.to_string(), "body", "common"]);
    world.send(client, &(0..count).flat_map(write).collect::<Vec<u8>>());
    assert_eq!(receive(world, client), ":2\r\n".repeat(count));
}

fn indexed(nodes: u64, config: Config, count: usize) -> (World, Connection) {
    let mut world = World::cluster_with(nodes, config);
    let client = world.connect(1);
    fill(&mut world, client, count);
    assert_replies(&mut world, client, &[(CREATE, "+OK")]);
    assert_count(&mut world, client, count);
    (world, client)
}

#[track_caller]
fn assert_count(world: &mut World, client: Connection, count: usize) {
    assert_eq!(world.call(client, COUNT), format!("*1\r\n:{count}\r\n"));
}

#[track_caller]
fn assert_errors(world: &mut World, client: Connection, cases: &[(&str, &str)]) {
    for (command, error) in cases {
        let reply = world.call(client, command);
        assert!(reply.starts_with('-') && reply.contains(error), "{command}: {reply}");
    }
}

/// Sends commands together, and returns their replies with spaces for line ends.
fn pipeline(world: &mut World, client: Connection, commands: &[&str]) -> String {
    let requests = commands.iter().flat_map(|command| request(&command.split(' ').collect::<Vec<_>>()));
    world.send(client, &requests.collect::<Vec<u8>>());
    receive(world, client).replace("\r\n", " ")
}

fn used_memory(world: &mut World, client: Connection) -> u64 {
    let info = world.call(client, "INFO memory");
    info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok()).expect("it is there")
}

#[test]
fn any_node_finds_an_acknowledged_write() {
    for (nodes, mark) in
        [(1, "search_forks_under_leases"), (3, "search_takes_a_cut"), (5, "search_takes_a_cut")]
    {
        let _passed = base::marks::expect(mark);
        let (mut world, writer) = indexed(nodes, config(), 20);
        for node in 1..=nodes as u32 {
            let reader = world.connect(node);
            assert_replies(
                &mut world,
                writer,
                &[(&format!("HINCRBY doc:{node} n 100"), &format!(":{}", node + 100))],
            );
            let reply =
                pipeline(&mut world, reader, &["FT.SEARCH docs common SORTBY n DESC LIMIT 0 1 RETURN 1 n"]);
            assert_eq!(reply, format!("*3 :20 $5 doc:{node} *2 $1 n $3 10{node} "));
        }
    }
}

#[test]
fn a_search_has_its_place_in_pipelines_and_transactions() {
    for (nodes, shards) in [(1, 1), (1, 4), (3, 1), (3, 4)] {
        let (mut world, client) = indexed(nodes, Config { shards, ..config() }, 8);
        let commands = [COUNT, "DEL doc:0 doc:1", COUNT, "HSET doc:9 body common", COUNT, "DEL doc:9"];
        assert_eq!(pipeline(&mut world, client, &commands), "*1 :8 :2 *1 :6 :1 *1 :7 :1 ");
        let commands = ["MULTI", COUNT, "DEL doc:2 doc:3", COUNT, "DEL doc:4", "EXEC"];
        let reply = pipeline(&mut world, client, &commands);
        assert!(reply.ends_with("+QUEUED *4 *1 :6 :2 *1 :4 :1 "), "{reply}");
        let reply = pipeline(&mut world, client, &["MULTI", "FT.SEARCH docs (", "DEL doc:5", "EXEC"]);
        assert!(reply.contains("*2 -ERR Syntax error") && reply.ends_with(" :1 "), "{reply}");
        let swap =
            ["MULTI", "FT.ALIASADD all docs", "FT.CREATE a SCHEMA n TAG", "FT.CREATE b SCHEMA n TAG", "EXEC"];
        assert!(pipeline(&mut world, client, &swap).ends_with("*3 +OK +OK +OK "));
        let swap = ["MULTI", "FT.ALIASUPDATE all b", "FT.DROPINDEX a", "FT.CREATE a SCHEMA x TAG", "EXEC"];
        assert!(pipeline(&mut world, client, &swap).ends_with("*3 +OK +OK +OK "));
        for commands in [
            ["FT.DROPINDEX docs DD", "HSET doc:9 n 1"],
            ["FT.ALTER docs SCHEMA ADD x TAG", COUNT],
            ["FT.CREATE new SCHEMA n TAG", "FT.ALIASUPDATE all new"],
            ["FT.DROPINDEX a", "FT._LIST"],
        ] {
            let reply = pipeline(&mut world, client, &["MULTI", commands[0], commands[1], "EXEC"]);
            assert!(reply.contains("-EXECABORT") && reply.contains("a transaction. "), "{reply}");
        }
        let reply = world.call_args(client, &["EVAL", "return redis.call('FT.SEARCH', 'docs', '*')", "0"]);
        assert!(reply.starts_with("-ERR") && reply.to_uppercase().contains("FT.SEARCH"), "{reply}");
    }
}

#[test]
fn an_index_follows_renames_scripts_expiry_and_aborts() {
    let (mut world, client) = indexed(3, config(), 8);
    assert_replies(
        &mut world,
        client,
        &[("RENAME doc:0 gone", "+OK"), ("MOVE doc:1 1", ":1"), ("PEXPIRE doc:2 500", ":1")],
    );
    assert_count(&mut world, client, 6);
    world.run_for(Duration::from_millis(501));
    assert_count(&mut world, client, 5);
    let script = "redis.call('HSET', 'doc:a', 'body', 'common') return redis.call('COPY', 'gone', 'doc:b')";
    assert_eq!(world.call_args(client, &["EVAL", script, "0"]), ":1\r\n");
    let commands = ["WATCH guard", "INCR guard", "MULTI", "DEL doc:3 doc:4 doc:5 doc:6", "EXEC"];
    assert!(pipeline(&mut world, client, &commands).ends_with("*-1 "));
    assert_count(&mut world, client, 7);
}

#[test]
fn an_index_follows_eviction_and_counts_as_memory() {
    let mut world = World::single();
    let client = world.connect(1);
    fill(&mut world, client, 2000);
    let before = used_memory(&mut world, client);
    assert_replies(&mut world, client, &[(CREATE, "+OK")]);
    assert_count(&mut world, client, 2000);
    world.run_for(Duration::from_secs(1));
    let after = used_memory(&mut world, client);
    assert!(after > before + 2000 * 100, "{before} {after}");
    let limit = format!("CONFIG SET maxmemory-policy allkeys-random maxmemory {}", before.midpoint(after));
    assert_replies(&mut world, client, &[(&limit, "+OK")]);
    world.run_for(Duration::from_secs(5));
    let keys: usize = world.call(client, "DBSIZE")[1..].trim().parse().expect("a number");
    let fit = 2000 * before.midpoint(after) / after;
    assert!((keys as u64).abs_diff(fit) < 100, "{keys} keys, where {fit} fit");
    assert_count(&mut world, client, keys);
}

#[test]
fn definitions_and_aliases_are_shared_and_survive_a_restart() {
    let (mut world, client) = indexed(3, config(), 8);
    let other = world.connect(3);
    let changes = [
        ("FT.ALIASADD all docs", "+OK"),
        ("HSET doc:1 color red", ":1"),
        ("FT.ALTER all SCHEMA ADD color TAG", "+OK"),
    ];
    assert_replies(&mut world, other, &changes);
    let red = ("FT.SEARCH all @color:{red} NOCONTENT", "*2\r\n:1\r\n$5\r\ndoc:1");
    assert_replies(&mut world, client, &[red, ("FT._LIST", "*1\r\n$4\r\ndocs")]);
    let errors = [
        (CREATE, "Index already exists"),
        ("FT.ALIASADD all docs", "Alias already exists"),
        ("FT.ALIASDEL docs", "Alias does not exist"),
        ("FT.ALTER docs SCHEMA ADD n TAG", "Duplicate field"),
        ("FT.INFO nothing", "no such index"),
        ("FT.SUGADD a b 1", "FT.SUGADD"),
    ];
    assert_errors(&mut world, client, &errors);
    assert!(pipeline(&mut world, client, &["FT.INFO all"]).contains("+num_docs :8 "));
    (1..=3).for_each(|node| world.crash(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
    let client = world.connect(2);
    assert_replies(&mut world, client, &[red, ("SELECT 1", "+OK"), ("FT._LIST", "*0")]);
}

#[test]
fn dropping_keeps_the_keys_unless_asked_and_a_flush_drops() {
    let (mut world, client) = indexed(3, Config { shards: 2, ..config() }, 2500);
    let steps = [
        ("SET doc:string 1", "+OK"),
        ("FT.DROPINDEX docs", "+OK"),
        ("DBSIZE", ":2501"),
        (CREATE, "+OK"),
        ("FT.DROPINDEX docs DD", "+OK"),
        ("DBSIZE", ":1"),
        (CREATE, "+OK"),
        ("FLUSHDB", "+OK"),
        (CREATE, "+OK"),
        ("MULTI", "+OK"),
        ("FLUSHALL", "+QUEUED"),
        ("EXEC", "*1\r\n+OK"),
        ("FT._LIST", "*0"),
    ];
    assert_replies(&mut world, client, &steps);
}

#[test]
fn a_search_waits_for_the_build() {
    let _passed = base::marks::expect("search_waits_for_its_index");
    let mut world = World::cluster_with(3, Config { shards: 1, inline_work_bytes_max: 1000, ..config() });
    let client = world.connect(1);
    fill(&mut world, client, 5000);
    let reply = pipeline(&mut world, client, &[CREATE, COUNT]) + &receive(&mut world, client);
    assert_eq!(reply.replace("\r\n", " "), "+OK *1 :5000 ");
}

#[test]
fn both_halves_of_a_split_and_a_new_leader_answer() {
    let (mut world, client) = indexed(3, Config { shards: 1, ..config() }, 300);
    assert_replies(&mut world, client, &[("SIHAI SPLIT 1", ":3")]);
    while world.status(1).shards == 1 {
        assert_count(&mut world, client, 300);
        world.run_for(Duration::from_millis(5));
    }
    assert_count(&mut world, client, 300);
    let leader = world.leader_of("doc:1");
    world.crash(leader);
    let client = world.connect(leader % 3 + 1);
    assert_count(&mut world, client, 300);
}

#[test]
fn a_long_search_stalls_nobody_and_keeps_its_cut() {
    let _passed = base::marks::expect("search_runs_on_another_thread");
    let (mut world, client) = indexed(1, Config { inline_work_bytes_max: 100_000, ..config() }, 2000);
    let other = world.connect(1);
    world.member(1).held_operations = Some(Vec::new());
    assert_eq!(pipeline(&mut world, client, &["FT.SEARCH docs common NOCONTENT LIMIT 0 1"]), "");
    assert_replies(&mut world, other, &[("DEL doc:0", ":1"), ("FT.SEARCH docs @n:[0,0]", "*1\r\n:0")]);
    assert_eq!(
        pipeline(&mut world, other, &["FT.SEARCH docs common TIMEOUT 50"]),
        "-ERR Timeout limit was reached "
    );
    let gone = world.connect(1);
    pipeline(&mut world, gone, &["FT.SEARCH docs common"]);
    world.half_close(gone);
    world.until_closed(gone);
    let held = world.member(1).held_operations.take().unwrap_or_default();
    held.into_iter().for_each(|done| world.inject(1, done));
    assert_eq!(receive(&mut world, client), "*2\r\n:2000\r\n$5\r\ndoc:0\r\n");
    assert_replies(&mut world, other, &[("PING", "+PONG")]);
}

#[test]
fn a_user_needs_all_keys_of_the_index() {
    let (mut world, admin) = indexed(1, config(), 2);
    let mut user = |name: &str, rules: &str| {
        assert_replies(&mut world, admin, &[(&format!("ACL SETUSER {name} on nopass +@all {rules}"), "+OK")]);
        let client = world.connect(1);
        assert_replies(&mut world, client, &[(&format!("AUTH {name} x"), "+OK")]);
        client
    };
    let (reader, narrow, writer) =
        (user("reader", "%R~doc:*"), user("narrow", "~doc:1*"), user("writer", "%W~*"));
    assert_count(&mut world, reader, 2);
    assert_errors(
        &mut world,
        reader,
        &[("FT.DROPINDEX docs DD", "NOPERM"), ("FT.CREATE all SCHEMA a TAG", "NOPERM")],
    );
    for client in [narrow, writer] {
        let denied = [COUNT, "FT.AGGREGATE docs *", "FT.INFO docs"].map(|command| (command, "NOPERM"));
        assert_errors(&mut world, client, &denied);
        assert!(pipeline(&mut world, client, &["MULTI", COUNT, "EXEC"]).contains("NOPERM"));
    }
    assert_replies(&mut world, narrow, &[("FT._LIST", "*0")]);
    assert_replies(&mut world, admin, &[("FT.ALIASADD all docs", "+OK")]);
    assert_replies(&mut world, narrow, &[("FT.CREATE own PREFIX 1 doc:1 SCHEMA a TAG", "+OK")]);
    assert_errors(&mut world, narrow, &[("FT.ALIASUPDATE all own", "NOPERM")]);
}

#[test]
fn local_databases_have_search_and_available_ones_refuse_it() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    let databases =
        [("DATABASE CREATE cache MODE local", ":16"), ("DATABASE CREATE carts MODE available", ":17")];
    assert_replies(&mut world, client, &databases);
    assert_replies(&mut world, client, &[("SELECT cache", "+OK"), (CREATE, "+OK")]);
    fill(&mut world, client, 5);
    assert_count(&mut world, client, 5);
    assert!(pipeline(&mut world, client, &["MULTI", "DEL doc:0", COUNT, "EXEC"]).ends_with("*2 :1 *1 :4 "));
    let other = world.connect(1);
    assert_replies(&mut world, other, &[databases[0], ("SELECT cache", "+OK"), ("FLUSHDB", "+OK")]);
    assert_count(&mut world, client, 4);
    assert_replies(&mut world, client, &[("SELECT carts", "+OK")]);
    assert_errors(&mut world, client, &[(CREATE, "available"), (COUNT, "available")]);
}

#[test]
fn a_joining_node_asks_for_a_long_command_again() {
    let mut world = World::cluster(1);
    let node = world.join();
    let client = world.connect(node);
    world.isolate(node);
    assert!(pipeline(&mut world, client, &[&format!("{CREATE} more TAG")]).starts_with("-LOADING "));
}

#[test]
fn a_node_that_is_cut_off_calls_no_index_unknown() {
    let mut world = World::cluster(3);
    let (client, cut_off) = (world.connect(1), world.connect(3));
    world.isolate(3);
    world.run_for(Duration::from_secs(3));
    assert_replies(&mut world, client, &[(CREATE, "+OK")]);
    for command in ["FT.INFO docs", "FT._LIST", COUNT] {
        let reply = world.call(cut_off, command);
        assert!(reply.starts_with("-TRYAGAIN not executed"), "{command}: {reply}");
    }
    assert_replies(&mut world, cut_off, &[("MULTI", "+OK"), (COUNT, "+QUEUED")]);
    assert_errors(&mut world, cut_off, &[("EXEC", "TRYAGAIN not executed"), ("EXEC", "without MULTI")]);
}

#[test]
fn a_transaction_and_its_search_share_one_timeout() {
    let (mut world, client) = indexed(3, Config { shards: 1, ..config() }, 2);
    assert_replies(&mut world, client, &[("CONFIG SET auto-balance no", "+OK")]);
    let gateway = world.join_ready();
    let client = world.connect(gateway);
    world.holds = Some(|_, message| matches!(message, PeerMessage::Reply(_)));
    world.send(client, &crate::common::pipeline(&format!("MULTI; HSET doc:0 n 7; {COUNT}; EXEC")));
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.take(client), "");
    world.release_held();
    world.holds = Some(|_, message| matches!(message, PeerMessage::PinQuestion(_)));
    world.run_for(Duration::from_secs(3));
    let reply = world.take(client);
    assert!(reply.contains("*2\r\n:0\r\n-ERR the transaction was executed"), "{reply}");
}

#[test]
fn a_long_text_is_found_at_once_and_indexed_later() {
    for nodes in [1, 3] {
        let _passed = base::marks::expect("search_indexes_a_document_later");
        let (mut world, client) = indexed(nodes, Config { inline_work_bytes_max: 10_000, ..config() }, 2);
        let body: String = (0..3000).map(|n| format!("w{n},")).collect();
        let commands =
            ["MULTI", &format!("HSET doc:0 body {body}"), "FT.SEARCH docs w2999 NOCONTENT", "EXEC"];
        assert!(pipeline(&mut world, client, &commands).ends_with("*2 :0 *2 :1 $5 doc:0 "));
        assert_count(&mut world, client, 1);
        world.run_for(Duration::from_secs(1));
        assert!(pipeline(&mut world, client, &["FT.INFO docs"]).contains("+num_terms :3001 "));
    }
}

#[test]
fn a_drop_leaves_a_new_index_of_its_name_alone() {
    let (mut world, client) = indexed(3, Config { shards: 1, ..config() }, 9000);
    let other = world.connect(1);
    assert_replies(&mut world, other, &[("HSET new:1 n 1", ":1")]);
    world.send(client, &request(&["FT.DROPINDEX", "docs", "DD"]));
    let again = "FT.CREATE docs PREFIX 1 new: SCHEMA n NUMERIC";
    assert_replies(&mut world, other, &[("FT.DROPINDEX docs", "+OK"), (again, "+OK")]);
    let reply = receive(&mut world, client);
    assert!(reply.contains("meanwhile, after some of its keys were deleted"), "{reply}");
    assert_replies(&mut world, other, &[("FT.SEARCH docs * LIMIT 0 0", "*1\r\n:1")]);
}

#[test]
fn a_flush_through_a_node_with_an_old_catalog_leaves_no_index_behind() {
    for flush in ["FLUSHDB", "FLUSHALL", "MULTI; FLUSHDB; EXEC"] {
        let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
        let stale = if world.leader_of("k") == 3 { 2 } else { 3 };
        let (client, flusher) = (world.connect(1), world.connect(stale));
        world.member(stale).paused = true;
        assert_replies(&mut world, client, &[(CREATE, "+OK")]);
        // It hears of the index only after its disk has taken the entry.
        (world.member(stale).disk_hangs, world.member(stale).paused) = (true, false);
        world.send(flusher, &crate::common::pipeline(flush));
        world.run_for(Duration::from_millis(200));
        world.resume_disk(stale);
        world.run_for(Duration::from_secs(2));
        assert!(world.take(flusher).ends_with("+OK\r\n"), "{flush}");
        assert_replies(&mut world, client, &[("FT._LIST", "*0")]);
    }
}

#[test]
fn a_cursor_shows_one_moment_and_ends() {
    let (mut world, client) = indexed(3, config(), 4);
    let open = |world: &mut World| {
        let reply =
            pipeline(world, client, &["FT.AGGREGATE docs * SORTBY 1 @n WITHCURSOR COUNT 1 MAXIDLE 60000"]);
        reply.strip_prefix("*2 *2 :4 *2 $1 n $1 0 :").expect(&reply).trim().to_string()
    };
    let [read, deleted, idle] = [(); 3].map(|()| open(&mut world));
    let other = world.connect(1);
    assert_replies(
        &mut world,
        other,
        &[("DEL doc:3", ":1"), (&format!("FT.CURSOR DEL docs {deleted}"), "+OK")],
    );
    let reply = pipeline(&mut world, client, &[&format!("FT.CURSOR READ docs {read} COUNT 2")]);
    assert_eq!(reply, format!("*2 *3 :4 *2 $1 n $1 1 *2 $1 n $1 2 :{read} "));
    world.call(other, "HELLO 3");
    let reply = pipeline(&mut world, other, &[&format!("FT.CURSOR READ docs {read}")]);
    assert!(reply.contains("+extra_attributes %1 $1 n $1 3 ") && reply.ends_with(" :0 "), "{reply}");
    assert!(world.call(client, "INFO search").contains("search_global_total_user:1\r"));
    world.run_for(Duration::from_secs(61));
    for id in [read, deleted, idle] {
        assert_errors(&mut world, client, &[(&format!("FT.CURSOR READ docs {id}"), "Cursor not found")]);
    }
}

/// Restarts three nodes without their cap on the cluster version, and connects to the first.
fn upgrade(world: &mut World) -> Connection {
    for node in 1..=3 {
        world.member(node).config.cluster_version_max = config().cluster_version_max;
        world.kill(node);
        world.restart(node);
        world.until_ready();
    }
    world.run_for(Duration::from_secs(3));
    world.connect(1)
}

#[test]
fn patterns_and_searches_change_their_rules_with_the_cluster_version() {
    let mut world = World::cluster_with(3, Config { cluster_version_max: 26, ..config() });
    let client = world.connect(1);
    let (delete, filter) = ("JSON.DEL d $[?(@=~'(?i)émile')]", "FT.AGGREGATE tags * FILTER @g=='red'");
    let commands = [
        (r#"JSON.SET d $ ["Émile","émile"]"#, "+OK"),
        (delete, ":1"),
        (r#"JSON.SET e $ {"t":"x"}"#, "+OK"),
        ("HSET h g Red", ":1"),
        ("FT.CREATE tags SCHEMA g TAG SORTABLE", "+OK"),
        ("FT.CREATE old ON JSON PREFIX 1 e SCHEMA $t AS t TAG", "+OK"),
        (filter, "*1\r\n:0"),
    ];
    assert_replies(&mut world, client, &commands);
    assert_errors(&mut world, client, &[("FT.CREATE new EDITION 27 SCHEMA t TAG", "cluster version 27")]);
    let client = upgrade(&mut world);
    let commands = [
        // The restarts have replayed the first deletion, which must still spare the capital letter.
        (delete, ":1"),
        ("FT.CREATE new ON JSON PREFIX 1 e SCHEMA $t AS t TAG", "+OK"),
        ("FT.SEARCH old @t:{x} LIMIT 0 0", "*1\r\n:0"),
        ("FT.SEARCH new @t:{x} LIMIT 0 0", "*1\r\n:1"),
        (filter, "*2\r\n:1\r\n*2\r\n$1\r\ng\r\n$3\r\nred"),
    ];
    assert_replies(&mut world, client, &commands);
}

#[test]
fn a_cursor_outlasts_a_new_field_and_a_moved_alias_but_not_its_index() {
    let (mut world, client) = indexed(1, config(), 4);
    assert_replies(&mut world, client, &[("FT.ALIASADD alias docs", "+OK")]);
    let reply = pipeline(&mut world, client, &["FT.AGGREGATE alias * SORTBY 1 @n WITHCURSOR COUNT 1"]);
    let id = reply.rsplit(':').next().unwrap().trim();
    for change in
        ["FT.ALTER docs SCHEMA ADD z TAG", "FT.CREATE other SCHEMA z TAG", "FT.ALIASUPDATE alias other"]
    {
        assert_replies(&mut world, client, &[(change, "+OK")]);
    }
    world.run_for(Duration::from_secs(1));
    assert_errors(&mut world, client, &[(&format!("FT.CURSOR READ other {id}"), "Cursor not found")]);
    let reply = pipeline(&mut world, client, &[&format!("FT.CURSOR READ alias {id} MAXIDLE 9000.0")]);
    assert_eq!(reply, format!("*2 *2 :4 *2 $1 n $1 1 :{id} "));
    assert_replies(&mut world, client, &[("FT.DROPINDEX docs", "+OK")]);
    world.run_for(Duration::from_secs(1));
    assert!(world.call(client, "INFO search").contains("search_global_total_user:0\r"));
}

#[test]
fn simultaneous_changes_of_an_index_all_take_effect() {
    let (mut world, _) = indexed(3, config(), 1);
    let clients = [1, 2, 3].map(|node| world.connect(node));
    let changes =
        ["FT.ALTER docs SCHEMA ADD x TAG", "FT.ALTER docs SCHEMA ADD y TAG", "FT.ALIASADD all docs"];
    clients.iter().zip(changes).for_each(|(client, it)| world.send(*client, &crate::common::pipeline(it)));
    world.run_for(Duration::from_secs(1));
    assert_eq!(clients.map(|client| world.take(client)), ["+OK\r\n"; 3]);
    assert_eq!(world.call(clients[0], "FT.SEARCH all @x:{a}|@y:{b} DIALECT 2"), "*1\r\n:0\r\n");
}
