//! Small requests whose work grows with the data or with their own arguments: scripts, jobs and searches.

use crate::common::{Connection, World, config};
use base::Duration;
use node::Config;

const OOM: &str = "-OOM the request needs at least";

/// A node with four shards, whose cap allows a request about 9 MB.
fn capped() -> (World, Connection) {
    let mut world = World::with(Config { memory_cap_bytes: Some(144 << 20), shards: 4, ..config() });
    let client = world.connect(1);
    (world, client)
}

/// Loads the functions `collect`, which returns each value of a page ten times, and `count`.
fn load_library(world: &mut World, client: Connection) {
    let library = "#!lua name=pages
        local function collect(keys)
            local all = {}
            for at, key in ipairs(keys) do all[at] = string.rep(redis.call('GET', key), 10) end
            return all
        end
        redis.register_function{function_name='collect', callback=collect, flags={'no-writes'}}
        redis.register_function{function_name='count', callback=function(all) return #all end, flags={'no-writes'}}";
    assert_eq!(world.call_args(client, &["FUNCTION", "LOAD", library]), "$5\r\npages\r\n");
    (0..120).for_each(|number| _ = world.call(client, &format!("SET {number} {}", "v".repeat(10_000))));
}

#[test]
fn the_names_that_a_transaction_reads_and_the_messages_that_it_holds_count_as_its_request() {
    let (mut world, client) = capped();
    for call in ["'GET', i .. text", "'PUBLISH', 'channel', text"] {
        let script =
            format!("local text = string.rep('x', 100000) for i = 1, ARGV[1] do redis.call({call}) end");
        assert_eq!(world.call_args(client, &["EVAL", &script, "0", "20"]), "$-1\r\n");
        let reply = world.call_args(client, &["EVAL", &script, "0", "200"]);
        assert!(reply.starts_with(OOM), "{call}: {reply}");
    }
    world.call(
        client,
        &format!("RPUSH list{}", String::from_iter((0..200).map(|number| format!(" {number}")))),
    );
    let sort = |length| format!("SORT list BY {}* LIMIT 0 1", "x".repeat(length));
    assert_eq!(world.call(client, &sort(100)), "*1\r\n$1\r\n0\r\n");
    assert!(world.call(client, &sort(100_000)).starts_with(OOM));
}

#[test]
fn partial_results_without_room_end_a_call_and_pause_a_job() {
    let (mut world, client) = capped();
    load_library(&mut world, client);
    assert!(world.call(client, "FCALL_RO collect ALLSHARDS count").starts_with(OOM));
    assert_eq!(world.call(client, "FCALL_RO count ALLSHARDS count"), ":4\r\n");
    let _mark = base::marks::expect("job_results_have_no_room");
    world.call(client, "JOB START large collect");
    assert!(world.call(client, "JOB WAIT large 0").contains("paused"));
    world.call(client, "JOB CANCEL large");
    world.call(client, "JOB START small count");
    assert!(world.call(client, "JOB WAIT small 0").contains("done"));
}

#[test]
fn a_search_is_refused_before_it_copies_a_row_that_has_no_room() {
    let (mut world, client) = capped();
    world.call(client, &format!("HSET key tag one large {}", "v".repeat(500_000)));
    world.call(client, "FT.CREATE index SCHEMA tag TAG");
    world.run_for(Duration::from_secs(1));
    let copies = String::from_iter((0..200).map(|number| format!(" large AS copy{number}")));
    for command in ["FT.SEARCH index * RETURN 600", "FT.AGGREGATE index * LOAD 600"] {
        let mut reply = String::new();
        let peak =
            crate::allocations::peak_bytes(|| reply = world.call(client, &format!("{command}{copies}")));
        assert!(reply.starts_with(OOM) && peak < 5 << 20, "{peak} bytes for {reply:.100}");
    }
}

#[test]
fn a_path_that_matches_one_value_a_million_times_fails_its_search() {
    let (mut world, client) = capped();
    world.call(client, r#"JSON.SET key $ [["one"]]"#);
    world.call(client, "FT.CREATE index ON JSON SCHEMA $[0][0] AS tag TAG");
    world.run_for(Duration::from_secs(1));
    for command in ["FT.SEARCH index * RETURN", "FT.AGGREGATE index * LOAD"] {
        let search =
            |count| format!("{command} 3 ${} AS all", format!("[0{}]", ",0".repeat(count)).repeat(2));
        assert!(world.call(client, &search(10)).ends_with("one\r\n"));
        assert!(world.call(client, &search(1000)).contains("search-matches-bytes-max"), "{command}");
    }
}

#[test]
fn a_filter_that_names_a_large_value_often_fails_before_it_copies_much() {
    let (mut world, client) = capped();
    let filter = ["@text!='one'"; 200].join("&&");
    world.call(client, &format!("FT.CREATE index FILTER {filter} SCHEMA tag TAG"));
    world.run_for(Duration::from_secs(1));
    world.call(client, "HSET small tag one text two");
    let write = format!("HSET large tag one text {}", "v".repeat(500_000));
    let peak = crate::allocations::peak_bytes(|| assert_eq!(world.call(client, &write), ":2\r\n"));
    assert!(peak < 25 << 20, "{peak}");
    assert_eq!(world.call(client, "FT.SEARCH index * NOCONTENT"), "*2\r\n:1\r\n$5\r\nsmall\r\n");
    assert!(world.call(client, "FT.INFO index").contains("search-document-bytes-max"));
}

#[test]
fn indexes_that_outgrow_the_node_in_one_transaction_give_way_and_are_built_again() {
    let mut world = World::with(Config { memory_cap_bytes: Some(64 << 20), shards: 4, ..config() });
    let client = world.connect(1);
    (0..100).for_each(|number| _ = world.call(client, &format!("FT.CREATE index{number} SCHEMA tag TAG")));
    world.run_for(Duration::from_secs(1));
    let _mark = base::marks::expect("index_emptied_for_memory");
    let script = "for i = 1, 2000 do redis.call('HSET', i, 'tag', 'one') end";
    let peak = crate::allocations::peak_bytes(|| {
        assert_eq!(world.call_args(client, &["EVAL", script, "0"]), "$-1\r\n");
        world.run_for(Duration::from_secs(2));
    });
    assert!(peak < 25 << 20, "{peak}");
    let count = |number| format!("FT.SEARCH index{number} @tag:{{one}} LIMIT 0 0");
    assert_eq!(world.call(client, &count(0)), "*1\r\n:2000\r\n");
    assert!(world.call(client, &count(99)).starts_with("-OOM the index is incomplete"));
    (0..95).for_each(|number| _ = world.call(client, &format!("FT.DROPINDEX index{number}")));
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(client, &count(99)), "*1\r\n:2000\r\n");
}

#[test]
fn the_catalog_grows_only_to_the_size_of_a_request_and_small_changes_go_on() {
    let mut world = World::with(Config { memory_cap_bytes: Some(16 << 20), ..config() });
    let (client, patterns) = (world.connect(1), format!(" ~{}", "p".repeat(30_000)));
    let replies =
        Vec::from_iter((0..40).map(|number| world.call(client, &format!("ACL SETUSER u{number}{patterns}"))));
    assert_eq!(replies[0], "+OK\r\n");
    assert!(replies[39].starts_with("-OOM nothing was changed: the cluster's users"), "{}", replies[39]);
    assert_eq!(world.call(client, "ACL SETUSER u0 off"), "+OK\r\n");
    assert_eq!(world.call(client, "ACL DELUSER u0 u1"), ":2\r\n");
    assert_eq!(world.call(client, &format!("ACL SETUSER u39{patterns}")), "+OK\r\n");
}

#[test]
fn a_parameter_counts_as_often_as_a_query_uses_it() {
    let (mut world, client) = capped();
    world.call(client, "FT.CREATE index SCHEMA tag TAG");
    world.run_for(Duration::from_secs(1));
    let mut search = |uses, bytes| {
        let (query, value) = (vec!["@tag:{$p}"; uses].join("|"), "v".repeat(bytes));
        world.call(client, &format!("FT.SEARCH index {query} PARAMS 2 p {value} DIALECT 2"))
    };
    assert_eq!((search(1, 2_000_000), search(10, 100_000)), ("*1\r\n:0\r\n".into(), "*1\r\n:0\r\n".into()));
    assert!(search(20, 100_000).contains("search-query-bytes-max"));
}

#[test]
fn a_vector_that_many_fields_index_counts_for_each_of_them() {
    let (mut world, client) = capped();
    let field = |number| format!(" v AS v{number} VECTOR FLAT 6 TYPE FLOAT32 DIM 32768 DISTANCE_METRIC L2");
    world.call(client, &format!("FT.CREATE index SCHEMA{}", String::from_iter((0..200).map(field))));
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.call(client, &format!("HSET key v {}", "AAAA".repeat(32_768))), ":1\r\n");
    assert!(world.call(client, "FT.INFO index").contains("search-document-bytes-max"));
}

#[test]
fn a_stream_moves_to_another_shard_without_a_copy_of_its_consumers_name_for_each_entry() {
    let (mut world, client) = capped();
    world.call_args(client, &["EVAL", "for i = 1, 2000 do redis.call('XADD', 'a', '*', 'f', 1) end", "0"]);
    world.call(client, "XGROUP CREATE a group 0");
    world.call(client, &format!("XREADGROUP GROUP group {} STREAMS a >", "c".repeat(30_000)));
    let peak = crate::allocations::peak_bytes(|| assert_eq!(world.call(client, "RENAME a b"), "+OK\r\n"));
    assert!(peak < 10 << 20, "{peak}");
    assert!(world.call(client, "XPENDING b group").starts_with("*4\r\n:2000\r\n"));
}

#[test]
fn a_clients_names_are_limited() {
    let (mut world, client) = capped();
    for command in ["CLIENT SETNAME", "CLIENT SETINFO LIB-NAME", "CLIENT SETINFO LIB-VER", "HELLO 2 SETNAME"]
    {
        assert!(!world.call(client, &format!("{command} {}", "n".repeat(1024))).starts_with('-'));
        assert!(
            world.call(client, &format!("{command} {}", "n".repeat(1025))).contains("client-name-bytes-max")
        );
    }
}

#[test]
fn a_migration_whose_value_has_no_room_is_refused_as_a_whole() {
    let (mut world, client) = capped();
    world.call(client, "SET small 1");
    (0..16).for_each(|_| _ = world.call(client, &format!("RPUSH large {}", "v".repeat(1_000_000))));
    for keys in [&["large"][..], &["small", "large"]] {
        let migrate = [&["MIGRATE", "127.0.0.1", "1", "", "0", "1000", "KEYS"], keys].concat();
        let reply = world.call_args(client, &migrate);
        assert!(reply.starts_with(OOM), "{reply}");
    }
    assert_eq!(world.call(client, "EXISTS small large"), ":2\r\n");
}

#[test]
fn a_command_of_a_script_stops_recording_its_mutations_at_the_size_of_a_request() {
    let (mut world, client) = capped();
    world.call_args(client, &["EVAL", "for i = 1, 5000 do redis.call('XADD', 'a', '*', 'f', 1) end", "0"]);
    world.call(client, "XGROUP CREATE a group 0");
    let script = "redis.call('XREADGROUP', 'GROUP', 'group', string.rep('c', 30000), 'STREAMS', 'a', '>')";
    let peak = crate::allocations::peak_bytes(|| {
        assert!(world.call_args(client, &["EVAL", script, "0"]).starts_with(OOM));
    });
    assert!(peak < 50 << 20, "{peak}");
    assert!(world.call(client, "XPENDING a group").starts_with("*4\r\n:0\r\n"));
}

#[test]
fn a_reply_that_repeats_a_long_name_in_each_row_is_whole_or_refused() {
    let (mut world, client) = capped();
    world.call(client, "FT.CREATE index SCHEMA tag TAG");
    (0..200).for_each(|number| _ = world.call(client, &format!("HSET {number} tag one")));
    let mut apply =
        |length| world.call(client, &format!("FT.AGGREGATE index * APPLY 1 AS {}", "n".repeat(length)));
    assert_eq!(apply(10_000).matches("$10000\r\n").count(), 200);
    assert!(apply(100_000).starts_with(OOM));
}

#[test]
fn the_replies_that_a_gateway_gives_to_a_transactions_commands_share_one_allowance() {
    let (mut world, client) = capped();
    let docs = world.call(client, "COMMAND DOCS");
    world.call(client, "MULTI");
    (0..300).for_each(|_| _ = world.call(client, "COMMAND DOCS"));
    world.call(client, "CLIENT SETNAME last");
    let reply = world.call(client, "EXEC");
    assert!(reply.len() < 15 << 20, "{}", reply.len());
    assert!(reply.starts_with(&format!("*301\r\n{docs}")) && reply.ends_with("+OK\r\n"));
    assert_eq!(reply.matches(&docs).count() + reply.matches(OOM).count(), 300);
}

#[test]
fn a_library_is_loaded_within_the_memory_of_a_request() {
    let (mut world, client) = capped();
    let mut load = |count| {
        let table =
            format!("local t, s = {{}}, '{}' for i = 1, {count} do t[i] = s .. i end", "x".repeat(1000));
        let source =
            format!("#!lua name=l{count}\n{table} redis.register_function('f{count}', function() end)");
        world.call_args(client, &["FUNCTION", "LOAD", &source])
    };
    assert_eq!(load(1000), "$5\r\nl1000\r\n");
    assert!(load(30_000).contains("what the node's memory cap leaves"));
}

#[test]
fn a_newer_dump_is_refused_before_the_gateway_decodes_more_than_fits() {
    use keyspace::rdb::{StreamValue, Value, crc64, write_dump};
    let (mut world, client) = capped();
    let mut restore = |key: &str, count| {
        let fields = [&1000u32.to_le_bytes()[..], &[b'f'; 1000], &1u32.to_le_bytes(), b"v"].concat();
        let id = |ms| base::database::StreamId { ms, sequence: 0 };
        let entries = Vec::from_iter((1..=count).map(|ms| (id(ms), fields.clone())));
        let mut stream = StreamValue { entries, ..StreamValue::default() };
        (stream.info.last_id, stream.info.entries_added) = (id(count), count);
        // Redis 8.8 writes streams as type 27, which ends with the state of idempotent XADD, and version 14.
        let older = write_dump(&Value::Stream(stream));
        let mut dump = [&[27], &older[1..older.len() - 10], &[0; 5], &[14, 0]].concat();
        dump.extend(crc64(&dump).to_le_bytes());
        let head =
            format!("*4\r\n$7\r\nRESTORE\r\n${}\r\n{key}\r\n$1\r\n0\r\n${}\r\n", key.len(), dump.len());
        let request = [head.as_bytes(), &dump, b"\r\n"].concat();
        let peak = crate::allocations::peak_bytes(|| {
            world.send(client, &request);
            world.run_for(Duration::from_secs(1));
        });
        (world.take(client), peak / request.len())
    };
    assert_eq!(restore("small", 100).0, "+OK\r\n");
    let (reply, peak_per_byte) = restore("large", 20_000);
    assert!(reply.starts_with(OOM) && peak_per_byte < 3, "{reply}, {peak_per_byte}");
}

#[test]
fn an_index_without_room_for_a_document_recovers_when_that_document_is_deleted() {
    let mut world = World::with(Config { memory_cap_bytes: Some(64 << 20), ..config() });
    let client = world.connect(1);
    world.call(client, "FT.CREATE index SCHEMA text TEXT");
    world.run_for(Duration::from_secs(1));
    let words = String::from_iter((0..300_000).map(|word| format!("{word:x} ")));
    assert_eq!(world.call_args(client, &["HSET", "large", "text", &words]), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    assert!(world.call(client, "FT.SEARCH index *").starts_with("-OOM the index is incomplete"));
    // The entries that were added keep the resident memory high, so the index stays paused.
    world.inject(1, node::Input::ResidentMemory(64 << 20));
    let _mark = base::marks::expect("paused_index_emptied_after_deletions");
    assert_eq!(world.call(client, "DEL large"), ":1\r\n");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.call(client, "FT.SEARCH index *"), "*1\r\n:0\r\n");
}

#[test]
fn a_newer_index_gives_its_memory_to_an_older_one_even_if_it_is_complete() {
    let mut world = World::with(Config { memory_cap_bytes: Some(64 << 20), ..config() });
    let client = world.connect(1);
    for name in ["older", "newer"] {
        world.call(client, &format!("FT.CREATE {name} PREFIX 1 {name} SCHEMA text TEXT"));
    }
    // The entries of either document fit, but not those of both.
    let words = String::from_iter((0..60_000).map(|word| format!("{word:x} ")));
    for name in ["newer", "older"] {
        assert_eq!(world.call_args(client, &["HSET", name, "text", &words]), ":1\r\n");
        world.run_for(Duration::from_secs(3));
        assert_eq!(world.call(client, &format!("FT.SEARCH {name} ff LIMIT 0 0")), "*1\r\n:1\r\n", "{name}");
    }
    assert!(world.call(client, "FT.SEARCH newer ff LIMIT 0 0").starts_with("-OOM"));
    assert_eq!(world.call(client, "DEL older"), ":1\r\n");
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.call(client, "FT.SEARCH newer ff LIMIT 0 0"), "*1\r\n:1\r\n");
}

#[test]
fn a_phrase_is_found_anywhere_in_a_long_text_without_a_list_of_its_words() {
    let (mut world, client) = capped();
    world.call(client, "FT.CREATE index SCHEMA text TEXT");
    let text = format!("aa bb cc {} dd bb aa", "aa bb ".repeat(100_000));
    world.call_args(client, &["HSET", "key", "text", &text]);
    world.run_for(Duration::from_secs(2));
    for (phrase, count) in [("aa bb cc", 1), ("bb dd bb aa", 1), ("cc aa bb", 1), ("aa dd", 0)] {
        let peak = crate::allocations::peak_bytes(|| {
            let reply =
                world.call_args(client, &["FT.SEARCH", "index", &format!("\"{phrase}\""), "LIMIT", "0", "0"]);
            assert_eq!(reply, format!("*1\r\n:{count}\r\n"), "{phrase}");
        });
        assert!(peak < 500_000, "{peak}");
    }
}

#[test]
fn a_pipeline_of_scripts_waits_while_its_client_has_not_read_their_large_replies() {
    let (mut world, client) = capped();
    world.call(client, &format!("SET key {}", "v".repeat(1_000_000)));
    let script = "redis.call('INCR', KEYS[2]) return redis.call('GET', KEYS[1])";
    let _mark = base::marks::expect("pipeline_waits_for_its_reader");
    world.client(client).backlog = Some(0);
    world.send(client, &crate::common::request(&["EVAL", script, "2", "key", "count"]).repeat(60));
    world.run_for(Duration::from_millis(500));
    let other = world.connect(1);
    let count: usize = world.call(other, "INCRBY count 0").trim_matches([':', '\r', '\n']).parse().unwrap();
    assert!((1..30).contains(&count), "{count}");
    assert!(!world.client(client).closed);
}
