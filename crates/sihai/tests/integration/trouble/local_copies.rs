//! Commands and reports tell the copies of a local database apart.

use super::backups::{addr, ask, assert_says, expect, join, single};
use crate::common::{Dir, Node, bulk, wait_for};

/// Two nodes with the local database `cache`: two keys on node 1, and three on node 2.
fn pair(dir: &Dir) -> [Node; 2] {
    let first = single(dir, "1", 1);
    // `Node::http` sends this name.
    let second = join(dir, "2", &first, &["--http-host", "sihai"]);
    ask(&mut first.client(), "DATABASE CREATE cache MODE local; SELECT cache; MSET a 1 b 1");
    let library = "#!lua name=lib\nredis.register_function('fail', function() error('no') end)";
    assert_eq!(first.client().call(&["FUNCTION", "LOAD", library]), bulk("lib"));
    ask(&mut second.client(), "DATABASE CREATE cache MODE local; SELECT cache; MSET c 2 d 2 e 2");
    [first, second]
}

#[test]
fn a_node_with_a_copy_is_removed_only_by_force() {
    let dir = Dir::in_memory("copies-remove");
    let [first, second] = pair(&dir);
    let _others = ["3", "4"].map(|name| join(&dir, name, &first, &[]));
    let loss = "the keys that node 2 has in the local database 'cache'";
    assert_says(&expect(1, &format!("node remove 2 {}", addr(&first))), loss);
    let reply = first.client().call(&["SIHAI", "REMOVE", "NODE", "2"]);
    assert_says(&reply.error().expect("the server refuses it too"), loss);
    assert_eq!(ask(&mut second.client(), "SELECT cache; DBSIZE"), "OK\n(integer) 3");
    assert_says(&expect(0, &format!("node remove 2 --force {}", addr(&first))), loss);
}

#[test]
fn an_export_does_not_miss_the_copy_of_a_removed_node() {
    let dir = Dir::in_memory("copies-export");
    let [first, second] = pair(&dir);
    let export = format!("export --overwrite {} {}", dir.at("dump.rdb"), addr(&first));
    assert_says(&expect(3, &export), "local to node 2");
    expect(0, &format!("node remove 2 --force {}", addr(&second)));
    expect(0, &export);
}

#[test]
fn a_recovery_names_the_one_copy_that_it_takes() {
    let dir = Dir::in_memory("copies-recover");
    drop(pair(&dir));
    let plan = expect(0, &format!("recover --dir {} --survivor {}", dir.at("1"), dir.at("2")));
    assert_eq!(plan.matches("The new node takes").count(), 1, "{plan}");
    assert_says(&plan, "local to node 1 (2 keys)");
    assert_says(&plan, "The keys that node 2 had in");
}

#[test]
fn the_console_adds_up_the_keys_of_the_copies() {
    let dir = Dir::in_memory("copies-console");
    let [_first, second] = pair(&dir);
    wait_for("both have reported", || {
        let (_, page) = second.http("/databases")?;
        assert!(!page.contains("2–3"), "copies don't converge");
        page.contains("<b>5</b> keys").then_some(())
    });
}

#[test]
fn a_job_on_one_copy_does_not_pass_for_that_on_another() {
    let dir = Dir::in_memory("copies-job");
    let nodes = pair(&dir);
    let [mut first, mut second] = nodes.each_ref().map(Node::client);
    ask(&mut second, "SELECT cache; JOB START job fail; JOB START job fail");
    ask(&mut first, "SELECT cache");
    assert_says(&first.call(&["JOB", "START", "job", "fail"]).error().unwrap_or_default(), "node 2's copy");
}

#[test]
fn a_restore_of_one_copy_ends_only_its_jobs() {
    let dir = Dir::in_memory("copies-restore");
    let ([first, second], url) = (pair(&dir), dir.at("backups"));
    expect(0, &format!("backup create {url} {}", addr(&first)));
    ask(&mut first.client(), "SELECT cache; JOB START own fail; JOB WAIT own 0; DEL a b");
    ask(&mut second.client(), "SELECT cache; JOB START other fail; JOB WAIT other 0");
    let output = expect(0, &format!("restore {url} --db cache --local-from 1 {}", addr(&first)));
    assert_says(&output, "Job 'own' has ended");
    assert_eq!(ask(&mut second.client(), "JOB WAIT other 0"), "\"paused\"");
}
