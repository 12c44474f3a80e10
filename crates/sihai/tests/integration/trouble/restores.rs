//! Restores that are interrupted, too large, or into their own cluster, and long commands whose node fails.

use super::backups::{addr, ask, assert_says, expect, files, join, single};
use super::wait_backed_up;
use crate::common::s3::{Fault, MockS3};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, bulk, eventually, exclusive, ok, run, wait_for, wait_voters};
use std::fs;
use std::path::Path;

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('touch', function() end)";

/// Writes keys of a kilobyte each.
fn fill(node: &Node, count: usize) {
    let (keys, value): (Vec<_>, _) =
        ((0..count).map(|number| format!("key{number}")).collect(), "v".repeat(1000));
    let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
    assert_eq!(node.client().call(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()), ok());
}

#[test]
fn the_record_of_an_interrupted_restore_ends_with_its_keys() {
    let dir = Dir::new("restore-interrupted");
    let (source, target, url) = (single(&dir, "source", 2), single(&dir, "target", 3), dir.at("backups"));
    fill(&source, 100);
    expect(0, &format!("backup create {url} {}", addr(&source)));
    let block = files(Path::new(&url)).pop().expect("the last shard has one");
    let (sound, restore) = (fs::read(&block).expect("it exists"), format!("restore {url} {}", addr(&target)));
    let interrupt = || {
        fs::write(&block, "damaged").expect("it is ours");
        assert_says(&expect(1, &restore), "the same command resumes it");
        fs::write(&block, &sound).expect("it is ours");
    };
    interrupt();
    ask(&mut target.client(), "FLUSHALL; SET other 1");
    expect(0, &format!("status --check {}", addr(&target)));
    assert_says(&expect(1, &restore), "the cluster isn't empty");

    ask(&mut target.client(), "FLUSHALL");
    interrupt();
    let first = target.client().call(&["KEYS", "key*"]).elements().expect("it is a list")[0].clone();
    ask(
        &mut target.client(),
        &format!("DEL {}", String::from_utf8_lossy(first.as_bytes().expect("it is a key"))),
    );
    assert_says(&expect(1, &restore), "has only 99 of the 100 keys");
    assert_says(&expect(0, &restore), "Restored 100 keys");
    assert_eq!(ask(&mut target.client(), "DBSIZE"), "(integer) 100");
}

#[test]
fn a_restore_fails_if_its_index_evicts_its_keys() {
    let dir = Dir::new("restore-indexed");
    let (source, target, url) = (single(&dir, "source", 1), single(&dir, "target", 1), dir.at("backups"));
    let mut client = source.client();
    ask(&mut client, "FT.CREATE docs SCHEMA body TEXT");
    fill_with_words(&mut client, 300);
    expect(0, &format!("backup create {url} {}", addr(&source)));
    ask(&mut target.client(), "CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru");
    assert_says(&expect(1, &format!("restore {url} {}", addr(&target))), "doesn't fit into maxmemory");
}

#[test]
fn a_restore_fails_if_its_keys_are_evicted() {
    let dir = Dir::new("restore-evicted");
    let (source, target, url) = (single(&dir, "source", 8), single(&dir, "target", 1), dir.at("backups"));
    fill(&source, 4000);
    expect(0, &format!("backup create {url} {}", addr(&source)));
    ask(&mut target.client(), "CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru");
    let restore = format!("restore {url} {}", addr(&target));
    assert_says(&expect(1, &format!("{restore} --dry-run")), "keys don't fit");
    assert_says(&expect(1, &restore), "doesn't fit into maxmemory");
    assert_says(&expect(3, &format!("status --check {}", addr(&target))), "was interrupted");
    ask(&mut target.client(), "CONFIG SET maxmemory 0");
    expect(0, &restore);
    expect(0, &format!("status --check {}", addr(&target)));
}

/// Writes hashes whose words take more memory in an index than in their keys.
fn fill_with_words(client: &mut Client, keys: usize) {
    for key in 0..keys {
        let words = String::from_iter((0..150).map(|word| format!("{key}x{word},")));
        ask(client, &format!("HSET k{key} body {words}"));
    }
}

/// A field of INFO that is a number.
fn info_number(client: &mut Client, name: &str) -> u64 {
    let reply = client.call(&["INFO"]);
    let info = String::from_utf8_lossy(reply.as_bytes().expect("it is text"));
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("INFO has it").parse().expect("it is a number")
}

#[test]
fn a_restore_that_would_evict_live_keys_is_refused_before_its_first_write() {
    let dir = Dir::new("restore-beside");
    let (node, url) = (single(&dir, "node", 2), dir.at("backups"));
    let client = &mut node.client();
    fill(&node, 2000);
    ask(client, "SELECT 1; FT.CREATE docs SCHEMA body TEXT");
    fill_with_words(client, 200);
    ask(client, "DATABASE CREATE carts MODE available; SELECT carts");
    (0..1000).for_each(|key| _ = ask(client, &format!("SADD cart{key} a b")));
    ask(client, "DATABASE CREATE cache MODE local; SELECT cache; SET live 1");
    expect(0, &format!("backup create {url} {}", addr(&node)));

    for database in ["0", "1", "carts"] {
        let restore = format!("restore {url} --db {database} --into copy-{database} {}", addr(&node));
        // A first restore shows how much memory the database takes.
        let used = info_number(client, "used_memory");
        ask(client, "CONFIG SET maxmemory 0 maxmemory-policy allkeys-lru");
        expect(0, &restore);
        let needed = info_number(client, "used_memory") - used;
        ask(client, &format!("DATABASE DROP copy-{database} FORCE"));
        wait_for("the memory is free", || (info_number(client, "used_memory") < used + 1000).then_some(()));

        // The local database gives way at 90 % of the limit.
        let limit =
            |percent: u64| format!("CONFIG SET maxmemory {}", (used + needed * percent / 100) * 10 / 9);
        ask(client, &limit(98));
        let before = ask(client, "DATABASE LIST; FT._LIST");
        for flag in ["--dry-run", ""] {
            assert_says(&expect(1, &format!("{restore} {flag}")), "don't fit beside the live ones: node 1");
        }
        assert_eq!(ask(client, "DATABASE LIST; FT._LIST"), before);
        ask(client, &limit(130));
        expect(0, &restore);
        assert_eq!(info_number(client, "evicted_keys"), 0, "database {database}");
    }
}

#[test]
fn a_restore_must_fit_the_limit_of_its_database_on_every_node_unless_it_overcommits() {
    let dir = Dir::new("restore-quota");
    let (first, url) = (single(&dir, "first", 2), dir.at("backups"));
    let second = join(&dir, "second", &first, &[]);
    fill(&first, 1000);
    expect(0, &format!("backup create {url} {}", addr(&first)));
    let client = &mut first.client();
    ask(client, "DATABASE CREATE small MODE consistent; DATABASE SET small MAXMEMORY 512kb");
    let restore = format!("restore {url} --db 0 --into small {}", addr(&second));
    assert_says(&expect(1, &restore), "in database 16, node 1 would hold 1.1 MiB");
    assert_eq!(ask(client, "SELECT small; DBSIZE"), "OK\n(integer) 0");
    expect(0, &format!("{restore} --overcommit --dry-run"));
}

#[test]
fn a_restore_that_outgrows_its_forecast_stops_before_it_evicts_and_can_be_resumed() {
    let dir = Dir::new("restore-outgrown");
    let (node, url) = (single(&dir, "node", 1), dir.at("backups"));
    let client = &mut node.client();
    fill_with_words(client, 1000);
    expect(0, &format!("backup create {url} {}", addr(&node)));
    // The backup lacks this index, so its forecast does too.
    ask(client, "SELECT 5; FT.CREATE docs SCHEMA body TEXT");
    let limit = info_number(client, "used_memory") * 3;
    ask(client, &format!("CONFIG SET maxmemory {limit} maxmemory-policy allkeys-lru"));
    let restore = format!("restore {url} --db 0 --into 5 {}", addr(&node));
    assert_says(&expect(1, &restore), "the restore has stopped");
    assert_eq!(info_number(client, "evicted_keys"), 0);
    ask(client, "CONFIG SET maxmemory 0");
    assert_says(&expect(0, &restore), "Restored 1,000 keys");
}

#[test]
fn an_available_database_that_is_newer_than_the_full_backup_is_reported() {
    let dir = Dir::new("restore-newer");
    let (source, target, url) = (single(&dir, "source", 1), single(&dir, "target", 1), dir.at("backups"));
    expect(0, &format!("backup start {url} {}", addr(&source)));
    wait_backed_up(&source);
    ask(&mut source.client(), "DATABASE CREATE carts MODE available; SELECT carts; SET key value");
    wait_backed_up(&source);
    let output = expect(3, &format!("restore {url} {}", addr(&target)));
    assert_says(
        &output,
        "NOT restored: the keys of 'carts' (available), which is newer than the full backup",
    );
}

#[test]
fn a_restore_into_its_own_cluster_leaves_access_alone_and_fails_the_jobs() {
    let dir = Dir::new("restore-own");
    let (node, url) = (single(&dir, "node", 2), dir.at("backups"));
    let client = &mut node.client();
    fill(&node, 100);
    assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]), bulk("lib"));
    ask(client, "ACL SETUSER gone on >old; DATABASE CREATE carts MODE available; SELECT carts; SET cart old");
    expect(0, &format!("backup create {url} {}", addr(&node)));
    ask(
        client,
        "SET cart new; SELECT 0; ACL DELUSER gone; JOB START sweep touch RATE 1; JOB PAUSE sweep; FLUSHALL",
    );

    let restore = format!("restore {url} {}", addr(&node));
    assert_says(&expect(0, &restore), "Job 'sweep' has ended");
    let state = ask(client, "DBSIZE; ACL USERS; SELECT carts; GET cart; SELECT 0");
    assert_eq!(state, "(integer) 100\n1) \"default\"\nOK\n\"new\"\nOK");
    assert_says(&ask(client, "JOB STATUS sweep"), "a restore has replaced the keys");
    ask(client, "FLUSHALL");
    expect(0, &format!("{restore} --access"));
    ask(client, "AUTH gone old");
}

#[test]
fn a_restore_never_locks_its_operator_out() {
    let dir = Dir::new("restore-locked");
    let (source, target, url) = (single(&dir, "source", 1), single(&dir, "target", 1), dir.at("backups"));
    ask(&mut source.client(), "SET key value; ACL SETUSER admin on >admin ~* +@all; ACL SETUSER default off");
    ask(&mut target.client(), "CONFIG SET requirepass own");
    expect(0, &format!("backup create {url} --addr redis://admin:admin@127.0.0.1:{}", source.ports.client));
    let output = expect(3, &format!("restore {url} --addr redis://:own@127.0.0.1:{}", target.ports.client));
    assert_says(&output, "the user 'default', who is off in the backup");
    assert_eq!(ask(&mut target.client(), "AUTH own; DBSIZE; AUTH admin admin"), "OK\n(integer) 1\nOK");
}

/// The bucket holds each command up at a request, until its node has been killed.
#[test]
fn a_backup_and_a_restore_go_on_through_another_node() {
    let (_exclusive, dir, s3) = (exclusive(), Dir::new("restore-failover"), MockS3::start(None));
    let mut nodes = Timing::SlowElections.cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    fill(&nodes[0], 200);
    fs::write(dir.at("credentials"), "aws_access_key_id=id\naws_secret_access_key=secret")
        .expect("it is ours");
    let store = format!("s3://b/p --endpoint {} --credentials-file {}", s3.endpoint, dir.at("credentials"));
    for (victim, command) in
        [(0, format!("backup create {store}")), (1, format!("restore {store} --db 0 --into 1"))]
    {
        wait_for("all is well", || {
            (run(&["status", "--check", &addr(&nodes[victim])]).code == Some(0)).then_some(())
        });
        s3.state().requests.clear();
        s3.inject(|request| request.key.ends_with("shard-5-000000").then_some(Fault::Error(503, "SlowDown")));
        let command = format!("{command} {}", addr(&nodes[victim]));
        std::thread::scope(|scope| {
            scope.spawn(|| expect(0, &command));
            wait_for("it is held up", || {
                s3.state().requests.iter().any(|it| it.key.ends_with("shard-5-000000")).then_some(())
            });
            nodes[victim].kill();
            s3.inject(|_| None);
        });
        nodes[victim] =
            Timing::SlowElections.start(nodes[victim].ports, &["--dir", &dir.at(&victim.to_string())]);
    }
    assert_eq!(eventually(&nodes[2], &["SWAPDB", "0", "1"]), ok());
    assert_eq!(eventually(&nodes[2], &["DBSIZE"]), resp::Frame::Integer(200));
    expect(0, &format!("backup verify {store}"));
}

#[test]
fn a_maxmemory_that_the_data_exceeds_is_not_restored() {
    let dir = Dir::new("restore-maxmemory");
    let (source, target, url) = (single(&dir, "source", 1), single(&dir, "target", 1), dir.at("backups"));
    fill(&source, 2000);
    ask(&mut source.client(), "CONFIG SET maxmemory 10000");
    expect(0, &format!("backup create {url} {}", addr(&source)));
    assert_says(&expect(3, &format!("restore {url} {}", addr(&target))), "NOT restored: maxmemory");
    assert_eq!(ask(&mut target.client(), "SET more keys"), "OK");
}

#[test]
fn a_stopped_backup_has_the_last_write() {
    let dir = Dir::new("restore-stopped");
    let (node, url) = (single(&dir, "node", 1), dir.at("backups"));
    expect(0, &format!("backup start {url} {}", addr(&node)));
    ask(&mut node.client(), "SET last write");
    assert_says(&expect(0, &format!("backup stop {}", addr(&node))), "It has all writes");
    expect(0, &format!("restore {url} --db 0 --into 1 {}", addr(&node)));
    assert_eq!(ask(&mut node.client(), "SELECT 1; GET last"), "OK\n\"write\"");
}
