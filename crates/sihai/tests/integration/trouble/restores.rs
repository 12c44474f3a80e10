//! Restores that are interrupted, too large, or into their own cluster, and long commands whose node fails.

use super::backups::{addr, ask, assert_says, expect, files, single};
use super::wait_backed_up;
use crate::common::s3::{Fault, MockS3};
use crate::common::timing::Timing;
use crate::common::{Dir, Node, bulk, eventually, exclusive, ok, run, wait_for, wait_voters};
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
    for key in 0..300 {
        let words = String::from_iter((0..150).map(|word| format!("{key}x{word},")));
        ask(&mut client, &format!("HSET k{key} body {words}"));
    }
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
    assert_says(&expect(1, &restore), "doesn't fit into maxmemory");
    assert_says(&expect(3, &format!("status --check {}", addr(&target))), "was interrupted");
    assert_says(&expect(1, &restore), "% full already");
    ask(&mut target.client(), "CONFIG SET maxmemory 0");
    expect(0, &restore);
    expect(0, &format!("status --check {}", addr(&target)));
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
