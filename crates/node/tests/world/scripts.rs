//! Lua scripts and functions: cross-shard access, atomicity, resource limits and permissions.

use crate::common::{Connection, World, config, request};
use base::{Duration, GroupId, slot_of};
use routing::SlotMap;

/// The shard of a key in a cluster with four shards.
fn shard(key: &str) -> GroupId {
    SlotMap::even(1, 4).group_of(slot_of(key.as_bytes()))
}

fn eval(world: &mut World, client: Connection, script: &str, args: &[&str]) -> String {
    let mut all = vec!["EVAL", script];
    all.extend(args);
    world.call_args(client, &all)
}

/// Waits for the client's next reply.
fn reply_of(world: &mut World, client: Connection) -> String {
    for _ in 0..60_000 {
        let reply = world.take(client);
        if !reply.is_empty() {
            return reply;
        }
        world.run_for(Duration::from_millis(1));
    }
    panic!("there is no answer within a minute");
}

const SHA_OF_RETURN_1: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
fn script_accesses_declared_and_undeclared_keys_across_shards() {
    let mut world = World::cluster(3);
    assert_ne!(shard("a"), shard("b"));
    let client = world.connect(2);
    let transfer = "local have = tonumber(redis.call('GET', KEYS[1]) or 0) \
                    if have < tonumber(ARGV[1]) then return redis.error_reply('POOR has only ' .. have) end \
                    redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', 'b', ARGV[1]) \
                    redis.call('RPUSH', 'log', KEYS[1] .. ':' .. ARGV[1]) \
                    return {redis.call('GET', KEYS[1]), redis.call('GET', 'b')}";
    assert_eq!(eval(&mut world, client, transfer, &["1", "a", "5"]), "-POOR has only 0\r\n");
    assert_eq!(world.call(client, "SET a 7"), "+OK\r\n");
    assert_eq!(eval(&mut world, client, transfer, &["1", "a", "5"]), "*2\r\n$1\r\n2\r\n$1\r\n5\r\n");
    let other = world.connect(3);
    assert_eq!(world.call(other, "MGET a b"), "*2\r\n$1\r\n2\r\n$1\r\n5\r\n");
    assert_eq!(world.call(other, "LRANGE log 0 -1"), "*1\r\n$3\r\na:5\r\n");
}

/// From BullMQ's tests: its scripts touch the keys of many jobs, and compute their names.
#[test]
fn script_that_touches_many_keys_fetches_most_in_one_round() {
    let _mark = base::marks::expect("occ_fetches_more_keys");
    // On workers, where runs are counted.
    let mut world = World::cluster_with(3, node::Config { inline_instructions_max: 0, ..config() });
    let client = world.connect(1);
    for number in 0..200 {
        assert_eq!(world.call(client, &format!("SET job:{number} {number}")), "+OK\r\n");
    }
    let sum = "local sum = 0 for i = 0, 199 do sum = sum + (redis.call('GET', 'job:' .. i) or 0) \
               redis.call('SET', 'done:' .. i, sum) end return sum";
    let before = world.member(1).script_runs;
    assert_eq!(eval(&mut world, client, sum, &["0"]), ":19900\r\n");
    assert_eq!(
        world.member(1).script_runs - before,
        8 + 2,
        "eight pauses, the rest of that run to see which keys it asks for, and a run with them"
    );
}

/// Job queues depend on small scripts over lists of any length.
#[test]
fn script_reads_a_local_replica_without_copying() {
    let mut world = World::cluster(3);
    let leader = world.leader_of("jobs");
    let (client, elsewhere) = (world.connect(leader), world.connect(leader % 3 + 1));
    let element = "x".repeat(1 << 16);
    for _ in 0..3 {
        let args: Vec<&str> = ["RPUSH", "jobs"].into_iter().chain([&element[..]; 22]).collect();
        world.call_args(client, &args);
    }
    assert_eq!(eval(&mut world, client, "return redis.call('LLEN', KEYS[1])", &["1", "jobs"]), ":66\r\n");
    assert_eq!(world.call(client, "RPUSH jobs newest"), ":67\r\n");
    // Without a declared key, it stays at the follower.
    let (pops, before) = (request(&["EVAL", "return redis.call('RPOP', 'jobs')", "0"]), world.peer_bytes);
    assert_eq!(world.exchange(elsewhere, &pops), "$6\r\nnewest\r\n", "no heartbeat is waited for");
    assert!(world.peer_bytes - before < element.len());
    let stopped = "redis.call('DEL', KEYS[1]) local s = 'x' while true do s = s .. s end";
    let stopped = eval(&mut world, client, stopped, &["1", "jobs"]);
    assert!(stopped.contains("script-memory-bytes-max"), "{stopped}");
    assert_eq!(world.call(elsewhere, "LLEN jobs"), ":66\r\n");
    let takes = "redis.call('LPUSH', KEYS[1], 'next') redis.call('LTRIM', KEYS[1], 0, 2) return redis.call('LLEN', KEYS[1])";
    assert_eq!(eval(&mut world, client, takes, &["1", "jobs"]), ":3\r\n");
    assert_eq!(world.call(elsewhere, "LINDEX jobs 0"), "$4\r\nnext\r\n");
    assert_eq!(world.call(elsewhere, "LLEN jobs"), ":3\r\n");
}

/// Freeing it at once would stall all other clients.
#[test]
fn large_value_deleted_by_a_script_is_freed_lazily() {
    let mut world = World::single();
    let client = world.connect(1);
    let elements = (0..20_000).map(|number| number.to_string()).collect::<Vec<_>>();
    let args = ["RPUSH", "l"].into_iter().chain(elements.iter().map(String::as_str));
    world.call_args(client, &args.collect::<Vec<_>>());
    assert_eq!(eval(&mut world, client, "return redis.call('DEL', KEYS[1])", &["1", "l"]), ":1\r\n");
    assert!(world.call(client, "INFO memory").contains("lazyfree_pending_objects:1\r\n"));
    world.until("it is freed", |world| world.status(1).counters.lazy_freed == 1);
}

#[test]
fn failed_script_keeps_its_writes_and_aborted_script_has_none() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let fails = eval(&mut world, client, "redis.call('SET', 'a', 1) redis.call('LPUSH', 'a', 2)", &["0"]);
    assert!(fails.starts_with("-WRONGTYPE "), "{fails}");
    assert_eq!(world.call(client, "GET a"), "$1\r\n1\r\n");
    let endless = eval(&mut world, client, "redis.call('SET', 'b', 1) while true do end", &["0"]);
    assert!(
        endless.starts_with("-ERR the script was ended, and nothing that it did took effect"),
        "{endless}"
    );
    assert_eq!(world.call(client, "GET b"), "$-1\r\n");
    let greedy = "redis.call('SET', 'b', 1) local s = 'x' while true do s = s .. s end";
    let greedy = eval(&mut world, client, greedy, &["0"]);
    assert!(greedy.contains("script-memory-bytes-max"), "{greedy}");
    assert_eq!(world.call(client, "GET b"), "$-1\r\n");
}

#[test]
fn scripts_of_many_clients_on_the_same_keys_lose_nothing() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (1..=6).map(|nth| world.connect(nth % 3 + 1)).collect();
    let add = "local n = tonumber(redis.call('GET', KEYS[1]) or 0) redis.call('SET', KEYS[1], n + 1) \
               redis.call('SET', KEYS[2], n + 1) return n + 1";
    for _ in 0..5 {
        for client in &clients {
            world.send(*client, &crate::common::request(&["EVAL", add, "2", "a", "b"]));
        }
        for client in &clients {
            let reply = reply_of(&mut world, *client);
            assert!(reply.starts_with(':'), "{reply}");
        }
    }
    let client = world.connect(1);
    assert_eq!(world.call(client, "MGET a b"), "*2\r\n$2\r\n30\r\n$2\r\n30\r\n");
}

#[test]
fn a_loaded_script_is_known_to_every_node_and_a_flushed_one_to_none() {
    let mut world = World::cluster(3);
    let (one, two) = (world.connect(1), world.connect(2));
    let unknown = "-NOSCRIPT No matching script. Please use EVAL.\r\n";
    assert_eq!(world.call(one, &format!("EVALSHA {SHA_OF_RETURN_1} 0")), unknown);
    assert_eq!(eval(&mut world, one, "return 1", &["0"]), ":1\r\n");
    // The node that ran the script has cached it.
    assert_eq!(world.call(one, &format!("EVALSHA {SHA_OF_RETURN_1} 0")), ":1\r\n");
    assert_eq!(world.call(two, &format!("EVALSHA {SHA_OF_RETURN_1} 0")), unknown);
    let loaded = format!("$40\r\n{SHA_OF_RETURN_1}\r\n");
    assert_eq!(world.call_args(one, &["SCRIPT", "LOAD", "return 1"]), loaded);
    // It works at once, even on a node that hasn't applied the catalog change yet.
    assert_eq!(world.call(two, &format!("EVALSHA {} 0", SHA_OF_RETURN_1.to_uppercase())), ":1\r\n");
    assert_eq!(world.call(two, &format!("SCRIPT EXISTS {SHA_OF_RETURN_1} nosuch")), "*2\r\n:1\r\n:0\r\n");
    assert_eq!(world.call(two, "SCRIPT FLUSH"), "+OK\r\n");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.call(one, &format!("EVALSHA {SHA_OF_RETURN_1} 0")), unknown);
    assert_eq!(world.call(one, "SCRIPT KILL"), "-NOTBUSY No scripts in execution right now.\r\n");
    let wrong = world.call_args(one, &["SCRIPT", "LOAD", "return ("]);
    assert!(wrong.starts_with("-ERR Error compiling script (new function): user_script:1: "), "{wrong}");
}

/// Regression: after one catalog sync had found an unknown script, the next unknown script was reported
/// missing without a sync.
#[test]
fn every_unknown_sha_triggers_a_catalog_sync() {
    let _mark = base::marks::expect("catalog_sync_started");
    let mut world = World::cluster(3);
    let meta_leader = world.status(1).groups[0].leader.expect("somebody leads").0;
    let far = if meta_leader == 3 { 2 } else { 3 };
    let (near, client) = (world.connect(meta_leader), world.connect(far));
    for script in ["return 1", "return 2", "return 3"] {
        // Keep the catalog change from reaching the node by itself.
        world.isolate(far);
        let loaded = world.call_args(near, &["SCRIPT", "LOAD", script]);
        let sha = loaded.split("\r\n").nth(1).expect("its name");
        world.send(client, &request(&["EVALSHA", sha, "0"]));
        world.run_until_idle();
        world.heal();
        assert_eq!(reply_of(&mut world, client), format!(":{}\r\n", &script[7..]));
    }
}

#[test]
fn libraries_are_cluster_wide_and_survive_restarts() {
    let mut world = World::cluster(3);
    let (one, two) = (world.connect(1), world.connect(2));
    let code = "#!lua name=lib\nredis.register_function('put', function(keys, args) return redis.call('SET', keys[1], \
                args[1]) end)\nredis.register_function{function_name='see', callback=function(keys) return \
                redis.call('GET', keys[1]) end, flags={'no-writes'}}";
    assert_eq!(world.call_args(one, &["FUNCTION", "LOAD", code]), "$3\r\nlib\r\n");
    assert_eq!(world.call(two, "FCALL put 1 k v"), "+OK\r\n", "every node knows it at once");
    assert_eq!(world.call_args(one, &["FUNCTION", "LOAD", code]), "-ERR Library 'lib' already exists\r\n");
    assert_eq!(world.call(two, "FCALL put 1 k v"), "+OK\r\n");
    assert_eq!(world.call(two, "FCALL_RO see 1 k"), "$1\r\nv\r\n");
    assert_eq!(
        world.call(two, "FCALL_RO put 1 k v"),
        "-ERR Can not execute a script with write flag using *_ro command.\r\n"
    );
    assert_eq!(world.call(two, "FCALL nosuch 0"), "-ERR Function not found\r\n");
    for node in 1..=3 {
        world.crash(node);
    }
    for node in 1..=3 {
        world.restart(node);
    }
    world.until_ready();
    let three = world.connect(3);
    assert_eq!(world.call(three, "FCALL see 1 k"), "$1\r\nv\r\n");
    let dump = world.call(three, "FUNCTION DUMP");
    assert!(dump.starts_with('$'), "{dump}");
    assert_eq!(world.call(three, "FUNCTION DELETE lib"), "+OK\r\n");
    assert_eq!(world.call(three, "FUNCTION DELETE lib"), "-ERR Library not found\r\n");
    assert_eq!(world.call(three, "FUNCTION LIST"), "*0\r\n");
}

#[test]
fn script_in_multi_is_atomic_and_honours_watch() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(1), world.connect(2));
    for command in ["WATCH a", "MULTI", "SET b 1"] {
        world.call(client, command);
    }
    assert_eq!(eval(&mut world, client, "return redis.call('INCR', 'b')", &["0"]), "+QUEUED\r\n");
    assert_eq!(world.call(client, "EXEC"), "*2\r\n+OK\r\n:2\r\n");
    for command in ["WATCH a", "MULTI"] {
        world.call(client, command);
    }
    assert_eq!(eval(&mut world, client, "return redis.call('INCR', 'b')", &["0"]), "+QUEUED\r\n");
    assert_eq!(world.call(other, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(client, "EXEC"), "*-1\r\n");
    assert_eq!(world.call(client, "GET b"), "$1\r\n2\r\n");
    world.call(client, "MULTI");
    assert_eq!(world.call(client, &format!("EVALSHA {SHA_OF_RETURN_1} 0")), "+QUEUED\r\n");
    assert_eq!(world.call(client, "INCR b"), "+QUEUED\r\n");
    let both = world.call(client, "EXEC");
    assert_eq!(both, "*2\r\n-NOSCRIPT No matching script. Please use EVAL.\r\n:3\r\n");
}

#[test]
fn script_runs_with_its_users_permissions() {
    let mut world = World::single();
    let admin = world.connect(1);
    assert_eq!(world.call(admin, "ACL SETUSER bob on >pw ~own:* +@all -set"), "+OK\r\n");
    let client = world.connect(1);
    assert_eq!(world.call(client, "AUTH bob pw"), "+OK\r\n");
    let set = eval(&mut world, client, "return redis.call('SET', 'own:a', 1)", &["0"]);
    assert!(
        set.starts_with("-ERR ACL failure in script: User bob has no permissions to run the 'set' command"),
        "{set}"
    );
    let get = eval(&mut world, client, "return redis.call('GET', 'a')", &["0"]);
    assert!(get.starts_with("-ERR ACL failure in script: No permissions to access a key"), "{get}");
    assert_eq!(eval(&mut world, client, "return redis.call('INCR', 'own:a')", &["0"]), ":1\r\n");
    let may = "return {redis.acl_check_cmd('set', 'own:a', 1), redis.acl_check_cmd('get', 'own:a')}";
    assert_eq!(eval(&mut world, client, may, &["0"]), "*2\r\n$-1\r\n:1\r\n");
    let log = world.call(admin, "ACL LOG");
    assert!(log.contains("lua") && log.contains("bob"), "{log}");
}

#[test]
fn denial_in_a_script_is_not_logged_for_the_next_client_in_its_slot() {
    let mut world = World::single();
    let admin = world.connect(1);
    assert_eq!(world.call(admin, "ACL SETUSER bob on >pw ~* +@all -set"), "+OK\r\n");
    let client = world.connect(1);
    assert_eq!(world.call(client, "AUTH bob pw"), "+OK\r\n");
    let script = "return redis.pcall('SET', 'a', 1)";
    assert!(eval(&mut world, client, script, &["0"]).starts_with("-ERR ACL failure"));
    assert_eq!(world.call(admin, "ACL LOG RESET"), "+OK\r\n");

    let runs = world.member(1).script_runs;
    world.send(client, &request(&["EVAL", &format!("for i = 1, 2e6 do end {script}"), "0"]));
    world.round();
    // The client leaves before the worker's result arrives.
    world.inject_first(1, node::Input::Closed { client: client.id() });
    world.connect(1);
    world.run_for(Duration::from_millis(100));
    assert!(world.member(1).script_runs > runs);
    assert_eq!(world.call(admin, "ACL LOG"), "*0\r\n");
}

/// From Redis's test suite.
#[test]
fn script_reply_precedes_its_own_published_message() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "HELLO 3");
    world.call(client, "SUBSCRIBE news");
    world.take(client);
    let reply = eval(&mut world, client, "redis.call('PUBLISH', 'news', 'x') return 7", &["0"]);
    world.run_for(Duration::from_millis(100));
    let received = world.take(client);
    assert_eq!(reply + &received, ":7\r\n>3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n");
}

#[test]
fn script_publishes_only_on_commit() {
    let mut world = World::cluster(3);
    let (client, listener) = (world.connect(1), world.connect(2));
    world.call(listener, "SUBSCRIBE news");
    assert_eq!(
        eval(
            &mut world,
            client,
            "redis.call('SET', 'a', 1) return redis.call('PUBLISH', 'news', 'a')",
            &["0"]
        ),
        ":1\r\n"
    );
    world.run_until_idle();
    assert_eq!(world.take(listener), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\na\r\n");
    let endless = "redis.call('PUBLISH', 'news', 'never') while true do end";
    assert!(eval(&mut world, client, endless, &["0"]).starts_with("-ERR the script was ended"));
    world.run_until_idle();
    assert_eq!(world.take(listener), "");
}

#[test]
fn read_only_script_cannot_write() {
    let mut world = World::with(config());
    let client = world.connect(1);
    let rejected = "-ERR Write commands are not allowed from read-only scripts.";
    for command in ["SET', 'a', 1", "PUBLISH', 'news', 'a'"] {
        let script = format!("return redis.call('{command})");
        let reply = world.call_args(client, &["EVAL_RO", &script, "0"]);
        assert!(reply.starts_with(rejected), "{reply}");
    }
    let flagged = eval(&mut world, client, "#!lua flags=no-writes\nreturn redis.call('SET', 'a', 1)", &["0"]);
    assert!(flagged.starts_with(rejected), "{flagged}");
    let one = format!("EVAL_RO {} 0", "return#KEYS");
    assert_eq!(world.call(client, &one), ":0\r\n");
    assert_eq!(world.call(client, "EVAL x a"), "-ERR value is not an integer or out of range\r\n");
    assert_eq!(
        world.call(client, "EVAL x 1"),
        "-ERR Number of keys can't be greater than number of args\r\n"
    );
    assert_eq!(world.call(client, "EVAL x -1"), "-ERR Number of keys can't be negative\r\n");
}

#[test]
fn script_calls_appear_in_monitor_and_commandstats() {
    let mut world = World::single();
    let (client, monitor) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(monitor, "MONITOR"), "+OK\r\n");
    let script =
        "redis.call('SET', 'a', 'v') redis.call('SELECT', 3) return redis.pcall('LPUSH', 'a', 'v', 'w')";
    assert_eq!(eval(&mut world, client, script, &["0"]), ":2\r\n");
    assert!(eval(&mut world, client, "return redis.call('LPUSH', 'a', 1)", &["0"]).starts_with("-WRONGTYPE"));
    world.run_until_idle();
    let shown = world.take(monitor);
    let shown: Vec<&str> = shown.lines().collect();
    assert!(shown[0].contains("\"EVAL\" \"redis.call("), "{shown:?}");
    assert!(shown[1].ends_with("[0 lua] \"SET\" \"a\" \"v\""), "{shown:?}");
    assert!(shown[3].ends_with("[3 lua] \"LPUSH\" \"a\" \"v\" \"w\""), "{shown:?}");
    let counted = world.call(client, "INFO commandstats");
    let line =
        |name: &str| counted.lines().find(|line| line.starts_with(name)).unwrap_or_default().to_string();
    assert!(line("cmdstat_set:").starts_with("cmdstat_set:calls=1,"), "{counted}");
    assert!(line("cmdstat_lpush:").starts_with("cmdstat_lpush:calls=2,"), "{counted}");
    assert!(line("cmdstat_lpush:").ends_with("failed_calls=1"), "{counted}");
}

#[test]
fn a_script_that_may_write_waits_while_writes_are_paused() {
    let mut world = World::single();
    let (client, other) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(other, "CLIENT PAUSE 100000 WRITE"), "+OK\r\n");
    assert_eq!(eval(&mut world, client, "#!lua flags=no-writes\nreturn 1", &["0"]), ":1\r\n");
    assert_eq!(world.call(client, "EVAL_RO return#KEYS 0"), ":0\r\n");
    world.send(client, &crate::common::request(&["EVAL", "return redis.call('SET', 'a', 1)", "0"]));
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.take(client), "");
    assert_eq!(world.call(other, "CLIENT UNPAUSE"), "+OK\r\n");
    assert_eq!(reply_of(&mut world, client), "+OK\r\n");
}

#[test]
fn sets_are_sorted_for_scripts() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SADD s a b c d e f g h"), ":8\r\n");
    let sorted = "return table.concat(redis.call('SORT', 's', 'BY', 'nosort'))";
    assert_eq!(eval(&mut world, client, sorted, &["0"]), "$8\r\nabcdefgh\r\n");
}

/// Regression: a write to the watched key directly before the transaction, in the same batch, went unnoticed.
#[test]
fn read_only_script_transaction_sees_a_watch_conflict_in_the_same_batch() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = world.connect(node);
        assert_eq!(world.call(client, "MSET {t}k 1 {t}x 1"), "+OK\r\n");
        assert_eq!(world.call(client, "WATCH {t}k"), "+OK\r\n");
        let read = ["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "{t}x"];
        let all = [&["SET", "{t}k", "2"][..], &["MULTI"], &read, &["EXEC"]];
        world.send(client, &all.map(request).concat());
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.take(client), "+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n", "through node {node}");
    }
}

/// As in Redis 7.2: in a script, a blocking command returns an element or nil immediately.
#[test]
fn blocking_commands_do_not_block_in_scripts() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let script = |body: &str| ["EVAL".to_string(), format!("return {body} or 'nothing'"), "0".to_string()];
    let run = |world: &mut World, body: &str| {
        let args = script(body);
        world.call_args(client, &args.each_ref().map(String::as_str))
    };
    for (fill, take, taken) in [
        ("RPUSH l a", "redis.call('BLPOP', 'l', 0)", "*2\r\n$1\r\nl\r\n$1\r\na\r\n"),
        ("RPUSH l a", "redis.call('BRPOP', 'x', 'l', 0)", "*2\r\n$1\r\nl\r\n$1\r\na\r\n"),
        ("RPUSH l a", "redis.call('BLMOVE', 'l', 'other', 'LEFT', 'RIGHT', 0)", "$1\r\na\r\n"),
        ("ZADD z 1 a", "redis.call('BZPOPMIN', 'z', 0)", "*3\r\n$1\r\nz\r\n$1\r\na\r\n$1\r\n1\r\n"),
    ] {
        assert_eq!(run(&mut world, take), "$7\r\nnothing\r\n", "{take}");
        assert_eq!(world.call(client, fill), ":1\r\n");
        assert_eq!(run(&mut world, take), taken, "{take}");
        assert_eq!(run(&mut world, take), "$7\r\nnothing\r\n", "{take}");
    }
}

/// Regression: every error code that a script invented was kept forever and listed by INFO.
#[test]
fn custom_script_error_codes_are_counted_with_a_bound() {
    let mut world = World::single();
    let client = world.connect(1);
    for number in 0..200 {
        let script = "return redis.error_reply(ARGV[1]..' not found')";
        for code in [format!("E{number}"), format!("order:{number}")] {
            let reply = world.call_args(client, &["EVAL", script, "0", &code]);
            assert!(reply.starts_with(&format!("-{code} not found")), "{reply}");
        }
    }
    let stats = world.call(client, "INFO errorstats");
    let names: Vec<&str> = stats.lines().filter(|line| line.starts_with("errorstat_")).collect();
    assert!(names.len() <= 129, "{}", names.len());
    assert!(names.iter().all(|line| line.matches(':').count() == 1), "{names:?}");
}

#[test]
fn a_script_is_no_way_around_min_replicas_to_write() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET min-replicas-to-write 1"), "+OK\r\n");
    for script in ["return redis.call('SET', 'a', 1)", "#!lua\nreturn 1"] {
        assert!(eval(&mut world, client, script, &["0"]).starts_with("-NOREPLICAS "), "{script}");
    }
    assert_eq!(eval(&mut world, client, "return redis.call('EXISTS', 'a')", &["0"]), ":0\r\n");
}

#[test]
fn wait_reports_the_same_replica_count_inside_and_outside_scripts() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "DATABASE CREATE mine MODE local"), ":16\r\n");
    for (database, copies) in [("0", ":1\r\n"), ("mine", ":0\r\n")] {
        assert_eq!(world.call_args(client, &["SELECT", database]), "+OK\r\n");
        assert_eq!(world.call(client, "WAIT 1 0"), copies);
        assert_eq!(eval(&mut world, client, "return redis.call('WAIT', 1, 0)", &["0"]), copies);
    }
}

#[test]
fn an_error_within_a_script_counts_once_whether_it_is_caught_or_not() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "SET a 1");
    for script in [
        "redis.pcall('LLEN', 'a')",
        "redis.pcall('LLEN', 'a') redis.call('LLEN', 'a')",
        "redis.pcall('LLEN', 'a') return redis.error_reply('MY_OWN no')",
    ] {
        eval(&mut world, client, script, &["0"]);
    }
    let counted = [("MY_OWN".to_string(), 1), ("WRONGTYPE".to_string(), 4)];
    assert_eq!(world.status(1).counters.errors, counted.into());
}

#[test]
fn log_contains_only_explicit_script_output_on_one_line() {
    let mut world = World::single();
    let client = world.connect(1);
    let script =
        r"redis.log(redis.LOG_WARNING, 'one\ntwo\27[0m') redis.call('SET', KEYS[1], ARGV[1]) error(ARGV[1])";
    assert!(
        eval(&mut world, client, script, &["1", "private-key", "private-value"]).contains("private-value")
    );
    let logs: Vec<&str> = world.member(1).logs.iter().map(|(_, line)| line.as_str()).collect();
    assert!(logs.contains(&r"a script says: one\ntwo\u{1b}[0m"), "{logs:?}");
    assert!(!logs.iter().any(|line| line.contains("private")), "{logs:?}");
}

/// Regression: a script that had waited in the queue got a fresh timeout when it reached the log.
#[test]
fn queued_script_keeps_its_original_deadline() {
    let mut world = World::single();
    let (first, second) = (world.connect(1), world.connect(1));
    let script = request(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "a"]);
    world.send(first, &script);
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(first), ":1\r\n");
    world.member(1).disk_hangs = true;
    world.send(first, &script);
    world.run_for(Duration::from_secs(2));
    world.send(second, &script);
    world.run_for(Duration::from_secs(5));
    assert!(world.take(second).starts_with("-UNKNOWN "));
}
