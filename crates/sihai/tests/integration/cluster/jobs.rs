//! `sihai job`, with the libraries in `examples/`.

use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, RunOutput, bulk, ok, run, wait_for, wait_voters};
use resp::Frame;
use std::sync::atomic::{AtomicBool, Ordering};

fn example(name: &str) -> String {
    format!("{}/../../examples/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs `sihai job`, with words separated by spaces.
fn job(node: &Node, file: Option<&str>, words: &str) -> RunOutput {
    let address = format!("--addr=127.0.0.1:{}", node.ports.client);
    let run_file = file.into_iter().flat_map(|file| ["run", file]);
    run(&["job"]
        .into_iter()
        .chain(run_file)
        .chain(words.split(' '))
        .chain([&address[..]])
        .collect::<Vec<_>>())
}

#[test]
fn the_word_count_runs_from_files_as_editors_save_them() {
    let dir = Dir::new("word-count");
    let mut node = Timing::NoElections.start(Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    assert_eq!(node.client().call(&["MSET", "one", "To be or not to be", "two", "let it be"]), ok());
    let text = std::fs::read_to_string(example("word_count.lua")).expect("it is there");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = dir.at("word count.lua");
    for (bytes, start) in
        [(text.into(), "has started"), (windows.into(), "exists already"), (utf16, "exists already")]
    {
        std::fs::write::<_, Vec<u8>>(&file, bytes).expect("it can be written");
        let output =
            job(&node, Some(&file), "count_words --type string COMBINE add_counts MERGE top_words ARGS 2");
        assert_eq!((output.code, &output.out[..]), (Some(0), "be 3\nto 2\n"), "{}", output.err);
        assert!(output.err.contains(start) && output.err.contains("100 %  2 seen"), "{}", output.err);
    }
    let counts = job(&node, Some(&file), "count_words --name all --combine add_counts");
    assert!(counts.out.contains("be\t3\n"), "{}", counts.out);

    std::fs::write(&file, "return 1").expect("it can be written");
    for (file, error) in [
        (file, "#!lua name=NAME"),
        (dir.at("none"), "can't be read"),
        (example("word_count.lua"), "not found"),
    ] {
        let output = job(&node, Some(&file), "nothing");
        assert!(output.code == Some(1) && output.err.contains(error), "{}", output.err);
    }
}

#[test]
fn a_dry_run_changes_neither_keys_nor_the_loaded_library() {
    let dir = Dir::new("dry-run");
    let mut node = Timing::NoElections.start(Ports::free(), &["--dir", &dir.at("data"), "--shards", "2"]);
    node.wait_ready();
    let library = |value| {
        format!(
            "#!lua name=lib\nredis.register_function('version', function() return '{value}' end)\n\
             redis.register_function('mark', function(keys) for _, key in ipairs(keys) do redis.call('SET', key, '{value}') end end)"
        )
    };
    let (mut client, file) = (node.client(), dir.at("lib.lua"));
    assert_eq!(client.call(&["FUNCTION", "LOAD", &library("live")]), bulk("lib"));
    assert_eq!(client.call(&["SET", "key", "old"]), ok());
    std::fs::write(&file, library("draft")).expect("it can be written");
    for (words, code, phrase) in [
        ("mark --dry-run", 0, "1 changed"),
        ("mark --name other DRYRUN ARGS 50", 0, "1 changed"),
        ("mark ARGS 50 DRYRUN", 1, "DRYRUN follows ARGS"),
        ("mark -- ARGS 50 --db 1", 1, "--db follows ARGS"),
        ("mark ARGS 50 —dry-run", 1, "follows ARGS"),
        ("mark ARGS 50 match x*", 1, "--literal-args"),
    ] {
        let output = job(&node, Some(&file), words);
        assert!(output.code == Some(code) && output.err.contains(phrase), "{words}: {}", output.err);
        assert_eq!(
            [&["GET", "key"][..], &["FCALL", "version", "0"]].map(|it| client.call(it)),
            ["old", "live"].map(bulk)
        );
    }
    for word in ["DRYRUN", "dry-run", "match"] {
        let reply = client.call(&["JOB", "START", "direct", "mark", "ARGS", "50", word]);
        assert!(reply.error().is_some_and(|error| error.contains("follows ARGS")), "{word}: {reply:?}");
    }
    assert_eq!(client.call(&["GET", "key"]), bulk("old"));
    assert_eq!(job(&node, Some(&file), "mark --literal-args ARGS DRYRUN").code, Some(0));
    assert_eq!(client.call(&["GET", "key"]), bulk("draft"));
}

#[test]
fn a_refused_run_changes_neither_libraries_nor_jobs() {
    let dir = Dir::new("refused-run");
    let mut node = Timing::NoElections.start(Ports::free(), &["--dir", &dir.at("data"), "--shards", "1"]);
    node.wait_ready();
    let library = |name, value| {
        format!("#!lua name={name}\nredis.register_function('version', function() return '{value}' end)")
    };
    let (mut client, file) = (node.client(), dir.at("lib.lua"));
    assert_eq!(client.call(&["FUNCTION", "LOAD", &library("lib", "live")]), bulk("lib"));
    assert_eq!(client.call(&["JOB", "START", "taken", "version"]), ok());
    assert_eq!(client.call(&["ACL", "SETUSER", "loader", "on", "nopass", "+@all", "-scan"]), ok());
    client.call(&["DATABASE", "CREATE", "carts", "MODE", "available"]);
    for (name, words, phrase) in [
        ("lib", "verison", "not found"),
        ("lib", "version --merge none", "not found"),
        ("lib", "version --type tree", "TYPE is one of"),
        ("lib", "version QUICKLY", "has no option"),
        ("lib", "version --name taken", "another definition"),
        ("lib", "version --db carts", "can't write in an available database"),
        ("lib", "version --user loader", "NOPERM"),
        ("other", "version", "already exists"),
    ] {
        std::fs::write(&file, library(name, "draft")).expect("it can be written");
        let output = job(&node, Some(&file), words);
        assert!(output.code == Some(1) && output.err.contains(phrase), "{words}: {}", output.err);
        assert_eq!(client.call(&["FCALL", "version", "0"]), bulk("live"), "{words}");
        assert_eq!(client.call(&["JOB", "LIST"]).elements().map(<[Frame]>::len), Some(1), "{words}");
    }
    std::fs::write(&file, library("lib", "draft")).expect("it can be written");
    assert_eq!(job(&node, Some(&file), "version").code, Some(0));
    assert_eq!(client.call(&["FCALL", "version", "0"]), bulk("draft"));
    // A repetition starts nothing, and so must not bring its library back.
    assert_eq!(client.call(&["FUNCTION", "LOAD", "REPLACE", &library("lib", "newer")]), bulk("lib"));
    assert_eq!(job(&node, Some(&file), "version").code, Some(0));
    assert_eq!(client.call(&["FCALL", "version", "0"]), bulk("newer"));
}

#[test]
fn the_migration_converts_each_user_once_under_traffic_and_a_kill() {
    const USERS: usize = 600;
    let dir = Dir::new("migration");
    let mut nodes = Timing::SlowElections.cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let (mut client, file) = (nodes[0].client(), example("migrate_users.lua"));
    let fill = "for n = 1, ARGV[1] do redis.call('HSET', 'user:' .. n, 'name', 'San Zhang', 'balance', n, 'email', n .. '@example.com') end";
    assert_eq!(client.call(&["EVAL", fill, "0", &USERS.to_string()]), Frame::Null);
    client.call(&["HSET", "user:broken", "name", "Si Li", "balance", "\x1b[2J"]);

    let dry_run = job(&nodes[1], Some(&file), "migrate_users MATCH user:* DRYRUN");
    assert!(
        dry_run.code == Some(1) && dry_run.err.contains("is paused: key 'user:broken' failed"),
        "{}",
        dry_run.err
    );
    assert_eq!(job(&nodes[1], None, "cancel migrate_users-dry-run").code, Some(0));

    let is_done = AtomicBool::new(false);
    let mut visits = [0; USERS + 1];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for user in (1..=USERS).cycle().take(100_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let reply = client.call(&["HINCRBY", &format!("user:{user}"), "visits", "1"]);
                visits[user] += u64::from(matches!(reply, Frame::Integer(_)));
            }
        });
        let started = job(&nodes[0], Some(&file), "migrate_users --match user:* --skip 1 --rate 20 --detach");
        assert_eq!(started.code, Some(0), "{}", started.err);
        wait_for("some progress", || {
            (!job(&nodes[0], None, "status migrate_users").out.contains(": 0 seen")).then_some(())
        });
        assert_eq!(job(&nodes[1], None, "pause migrate_users").out, "Job 'migrate_users' is paused.\n");
        assert!(job(&nodes[2], None, "list").out.contains(" paused "));
        assert_eq!(job(&nodes[1], None, "resume migrate_users").code, Some(0));
        nodes[2].kill();
        wait_for("the new rate", || {
            (nodes[0].client().call(&["JOB", "RATE", "migrate_users", "1000"]) == ok()).then_some(())
        });
        let followed = job(&nodes[0], None, "follow migrate_users");
        is_done.store(true, Ordering::Relaxed);
        assert!(
            followed.code == Some(3) && followed.err.contains("skipped 'user:broken'"),
            "{}",
            followed.err
        );
    });
    for (user, visits) in visits.into_iter().enumerate().skip(1) {
        let fields =
            client.call(&["HMGET", &format!("user:{user}"), "name", "last_name", "balance", "visits"]);
        let [name, last_name, balance, found] = fields.elements().expect("it is a list") else {
            panic!("{fields:?}")
        };
        assert_eq!(
            [name, last_name, balance],
            [&Frame::Null, &bulk("Zhang"), &bulk(&(user * 100).to_string())]
        );
        let found: u64 =
            str::from_utf8(found.as_bytes().unwrap_or(b"0")).expect("it is text").parse().expect("a number");
        assert!(found >= visits, "user {user} has {found} of {visits} acknowledged visits");
    }
    assert_eq!(client.call(&["HLEN", "users-by-email"]), Frame::Integer(USERS as i64));
}
