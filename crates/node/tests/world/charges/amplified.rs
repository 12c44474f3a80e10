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
fn a_path_that_matches_one_value_a_million_times_selects_nothing() {
    let (mut world, client) = capped();
    world.call(client, r#"JSON.SET key $ [["one"]]"#);
    world.call(client, "FT.CREATE index ON JSON SCHEMA $[0][0] AS tag TAG");
    world.run_for(Duration::from_secs(1));
    let search = |count| {
        format!("FT.SEARCH index * RETURN 3 ${} AS all", format!("[0{}]", ",0".repeat(count)).repeat(2))
    };
    assert!(world.call(client, &search(10)).ends_with("one\r\n"));
    assert!(world.call(client, &search(1000)).ends_with("key\r\n*0\r\n"));
}
