//! No subcommand takes another cluster, or another node, for the one that it means.

use super::backups::{addr, ask, assert_says, expect, join, single};
use super::removals::move_shard;
use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, bulk, sihai, wait_for};
use std::io::Write;
use std::process::{Child, Stdio};

/// The flag with which a node advertises the client address of `other`.
fn advertising(other: &Node) -> String {
    format!("--advertise=127.0.0.1:{}", other.ports.client)
}

/// Moves `foreign`, whose directory has that name, to the ports of `node`.
fn replace(dir: &Dir, mut node: Node, mut foreign: Node) -> Node {
    node.kill();
    foreign.kill();
    let mut moved = Timing::SlowElections.start(node.ports, &["--dir", &dir.at("foreign"), "--shards", "1"]);
    moved.wait_ready();
    moved
}

fn spawn(arguments: &[&str]) -> Child {
    sihai(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs")
}

#[track_caller]
fn assert_meets_another_cluster(child: Child) {
    let output = child.wait_with_output().expect("it is ours");
    assert_says(&String::from_utf8_lossy(&output.stderr), "a node of another cluster answers");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_restore_writes_only_to_the_node_that_has_the_local_database() {
    let dir = Dir::in_memory("address-restore");
    let (first, foreign, url) = (single(&dir, "1", 1), single(&dir, "foreign", 1), dir.at("backups"));
    ask(&mut first.client(), "SET key value");
    expect(0, &format!("backup create {url} {}", addr(&first)));
    let second = join(&dir, "2", &first, &[&advertising(&foreign)]);
    for node in [&second, &foreign] {
        ask(&mut node.client(), "DATABASE CREATE cache MODE local INDEX 20");
    }
    let restore = |node| format!("restore {url} --db 0 --into cache {}", addr(node));
    assert_says(&expect(1, &restore(&first)), "a node of another cluster answers");
    assert_eq!(ask(&mut foreign.client(), "SELECT cache; DBSIZE"), "OK\n(integer) 0");
    assert_says(&expect(0, &restore(&second)), "Restored 1 key");

    let third = join(&dir, "3", &first, &[&advertising(&second)]);
    for node in [&third, &second] {
        ask(&mut node.client(), "DATABASE CREATE pages MODE local");
    }
    assert_says(&expect(1, &restore(&first).replace("into cache", "into pages")), "another node answers");
    assert_eq!(ask(&mut second.client(), "SELECT pages; DBSIZE"), "OK\n(integer) 0");
}

#[test]
fn a_removal_is_not_confirmed_by_another_cluster() {
    let dir = Dir::in_memory("address-remove");
    let foreign = single(&dir, "foreign", 1);
    let mut first = Timing::SlowElections
        .start(Ports::free(), &["--dir", &dir.at("1"), "--shards=1", &advertising(&foreign)]);
    first.wait_ready();
    let second = join(&dir, "2", &first, &[]);
    let output = expect(1, &format!("node remove 2 --force --timeout 2s {}", addr(&second)));
    assert_says(&output, "no progress");
    expect(0, &format!("node remove 2 --force {}", addr(&first)));
}

#[test]
fn a_leader_that_this_machine_cannot_reach_reports_through_the_asked_node() {
    let dir = Dir::in_memory("address-relay");
    let first = single(&dir, "1", 1);
    let second = join(&dir, "2", &first, &[&advertising(&first)]);
    move_shard(&first, &second);
    assert_says(&expect(0, &format!("shard grow 2 --timeout 60s {}", addr(&first))), "has 2 shards");
}

#[test]
fn a_followed_job_does_not_end_with_the_result_of_another_cluster() {
    let dir = Dir::in_memory("address-job");
    let (node, foreign) = (single(&dir, "1", 1), single(&dir, "foreign", 1));
    node.client().call(&["EVAL", "for key = 1, 1000 do redis.call('SET', key, 1) end", "0"]);
    for node in [&node, &foreign] {
        let library = "#!lua name=lib\nredis.register_function('idle', function() end)";
        assert_eq!(node.client().call(&["FUNCTION", "LOAD", library]), bulk("lib"));
        ask(&mut node.client(), "JOB START idle idle RATE 1");
    }
    let follower = spawn(&["job", "follow", "idle", &addr(&node)]);
    wait_for("it follows", || {
        ask(&mut node.client(), "INFO commandstats").contains("job|wait").then_some(())
    });
    let _foreign = replace(&dir, node, foreign);
    assert_meets_another_cluster(follower);
}

#[test]
fn an_import_does_not_continue_in_another_cluster() {
    let dir = Dir::in_memory("address-import");
    let (node, foreign, file) = (single(&dir, "1", 1), single(&dir, "foreign", 1), dir.at("dump.rdb"));
    node.client().call(&["EVAL", "for key = 1, 2000 do redis.call('SET', key, 'value') end", "0"]);
    expect(0, &format!("export {file} {}", addr(&node)));
    ask(&mut node.client(), "FLUSHALL");
    let bytes = std::fs::read(file).expect("it was written");
    let mut import = spawn(&["import", "-", &addr(&node)]);
    let (mut pipe, (head, tail)) =
        (import.stdin.take().expect("it is a pipe"), bytes.split_at(bytes.len() / 2));
    pipe.write_all(head).expect("it reads");
    wait_for("keys arrive", || (ask(&mut node.client(), "DBSIZE") != "(integer) 0").then_some(()));
    let foreign = replace(&dir, node, foreign);
    pipe.write_all(tail).expect("it reads");
    drop(pipe);
    assert_meets_another_cluster(import);
    assert_eq!(ask(&mut foreign.client(), "DBSIZE"), "(integer) 0");
}
