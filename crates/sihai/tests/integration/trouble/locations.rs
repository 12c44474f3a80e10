//! Locations that are emptied, shared or mistyped, and their keys and retention.

use super::backups::{addr, ask, assert_says, expect, files, single};
use super::wait_backed_up;
use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, exclusive, run, wait_for};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

fn cluster_id(node: &Node) -> String {
    node.status().expect("it serves")["cluster"].as_str().expect("it has one").into()
}

fn objects(url: &str, part: &str) -> Vec<PathBuf> {
    files(Path::new(url)).into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
}

#[test]
fn an_emptied_location_gets_a_new_series_and_the_status_says_so() {
    let dir = Dir::new("location-emptied");
    let (node, url) = (single(&dir, "node", 2), dir.at("backups"));
    ask(&mut node.client(), "SET key value");
    expect(0, &format!("backup start {url} {}", addr(&node)));
    wait_backed_up(&node);
    fs::rename(&url, dir.at("away")).and_then(|()| fs::create_dir_all(&url)).expect("it is ours");
    wait_for("the loss is reported", || node.status()?["backup"]["loss"].is_object().then_some(()));
    wait_backed_up(&node);
    assert_says(&expect(0, &format!("status --check {}", addr(&node))), "It began a new series");
    expect(0, &format!("restore {url} --db 0 --into 1 {}", addr(&node)));
    assert_eq!(ask(&mut node.client(), "SELECT 1; GET key"), "OK\n\"value\"");

    let first_loss = node.status().expect("it serves")["backup"]["loss"].clone();
    fs::remove_file(&objects(&url, "shard-2")[0]).expect("it is ours");
    wait_for("a lost block is noticed", || (node.status()?["backup"]["loss"] != first_loss).then_some(()));
    wait_backed_up(&node);
    expect(0, &format!("restore {url} --db 0 --into 2 {}", addr(&node)));

    let second_loss = node.status().expect("it serves")["backup"]["loss"].clone();
    fs::write(objects(&url, "/log/").pop().expect("there is one"), "").expect("it is ours");
    wait_for("an emptied segment is noticed", || {
        (node.status()?["backup"]["loss"] != second_loss).then_some(())
    });
}

#[test]
fn with_a_segment_gone_the_last_moment_that_works_is_named() {
    let dir = Dir::new("location-gap");
    let (node, target, url) = (single(&dir, "node", 1), single(&dir, "target", 1), dir.at("backups"));
    expect(0, &format!("backup start {url} {}", addr(&node)));
    let mut last_segments = Vec::new();
    for value in 0..3 {
        ask(&mut node.client(), &format!("SET key {value}"));
        wait_backed_up(&node);
        last_segments.push(objects(&url, "/log/").pop().expect("there is one"));
    }
    drop(node);
    let restore = format!("restore {url} {}", addr(&target));
    assert_says(&expect(1, &format!("{restore} --dry-run --db nothing")), "there was no database 'nothing'");
    fs::write(dir.at("key"), "5a".repeat(32)).expect("it is ours");
    assert_says(&expect(1, &format!("{restore} --dry-run --key-file {}", dir.at("key"))), "isn't encrypted");
    assert_says(&expect(0, &format!("{restore} --dry-run")), "All of it can be read: 1 key");

    let named = |output: String| output.rsplit_once("--at ").expect("it names a moment").1.trim().to_string();
    fs::write(&last_segments[1], "damaged").expect("it is ours");
    let before_damage = named(expect(1, &format!("{restore} --dry-run")));
    fs::remove_file(&last_segments[1]).expect("it is ours");
    let moment = named(expect(1, &restore));
    assert_eq!(moment, before_damage);
    assert_says(&expect(3, &format!("backup list {url}")), &format!("the moments after {moment} up to"));
    expect(0, &format!("{restore} --at {moment}"));
    assert_eq!(ask(&mut target.client(), "GET key"), "\"0\"");
}

#[test]
fn a_replacement_cluster_neither_hides_nor_deletes_the_lost_ones_backup() {
    let dir = Dir::new("location-shared");
    let (lost, url) = (single(&dir, "lost", 1), dir.at("backups"));
    ask(&mut lost.client(), "SET key precious");
    assert_says(&expect(0, &format!("backup start {url} --keep forever {}", addr(&lost))), "NOT encrypted");
    for command in [format!("start {url} --full-every 1h"), "status".into()] {
        wait_backed_up(&lost);
        let output = expect(0, &format!("backup {command} {}", addr(&lost)));
        assert_says(&output, "every 1 hour, and everything is kept forever");
    }
    expect(0, &format!("backup stop {}", addr(&lost)));
    assert_says(&expect(0, &format!("backup start {url} {}", addr(&lost))), "kept forever");
    let id = cluster_id(&lost);
    drop(lost);

    let replacement = single(&dir, "replacement", 1);
    expect(0, &format!("backup start {url} --full-every 1s --keep 1ms {}", addr(&replacement)));
    wait_backed_up(&replacement);
    let first = objects(&url, &cluster_id(&replacement)).swap_remove(0);
    wait_for("retention has run", || (!first.exists()).then_some(()));
    expect(0, &format!("backup stop {}", addr(&replacement)));
    expect(0, &format!("backup prune {url} --keep 1ms"));
    assert_says(&expect(0, &format!("backup list {url}")), &format!(" {} ", &id[..8]));
    let restore = format!("restore {url} {}", addr(&replacement));
    assert_says(&expect(1, &restore), &format!("  {id}: restorable up to"));
    expect(0, &format!("{restore} --cluster {}", &id[..8]));
    assert_eq!(ask(&mut replacement.client(), "GET key"), "\"precious\"");
}

#[test]
fn prune_keeps_the_newest_sound_backup_also_without_the_key() {
    let dir = Dir::new("location-prune");
    let (node, url, key) = (single(&dir, "node", 1), dir.at("backups"), dir.at("key"));
    fs::write(&key, "5a".repeat(32)).expect("it is ours");
    fs::create_dir(&url)
        .and_then(|()| fs::set_permissions(&url, PermissionsExt::from_mode(0o755)))
        .expect("it is ours");
    for value in ["old", "sound", "damaged", "incomplete"] {
        ask(&mut node.client(), &format!("SET key {value}"));
        expect(0, &format!("backup create {url} --key-file {key} {}", addr(&node)));
    }
    let is_private = |path: &Path| fs::metadata(path).expect("it exists").permissions().mode() & 0o077 == 0;
    assert!(objects(&url, "").iter().all(|path| is_private(path) && path.parent().is_some_and(is_private)));
    let blocks = objects(&url, "shard-1");
    fs::write(&blocks[2], "damaged").and_then(|()| fs::remove_file(&blocks[3])).expect("it is ours");
    // No user can enter this, as a service user can't enter lost+found.
    symlink("lost+found", format!("{url}/lost+found")).expect("it is ours");

    assert_says(&expect(2, &format!("backup prune {url} --keep 6M")), "m is minutes");
    let output = expect(3, &format!("backup prune {url} --keep 1ms"));
    ["Keeping every moment since 20", "is damaged", "is missing", "Deleting 4 objects"]
        .iter()
        .for_each(|phrase| assert_says(&output, phrase));
    assert_eq!(blocks.iter().map(|block| block.exists()).collect::<Vec<_>>(), [false, true, true, false]);
}

#[test]
fn a_mistyped_bucket_is_no_directory() {
    for url in
        ["s3:/bucket/p", "s3:bucket", "s3//bucket", "host:/backups", "bucket/p --endpoint http://127.0.0.1:1"]
    {
        assert_says(&expect(1, &format!("backup list {url}")), "s3://BUCKET/PREFIX");
    }
}

#[test]
#[ignore = "second tier"]
fn the_nodes_key_is_adopted_only_if_all_have_it_and_a_node_without_it_is_named() {
    let (_exclusive, dir) = (exclusive(), Dir::new("location-keys"));
    let (url, keys) = (dir.at("backups"), [0, 1, 2].map(|number| dir.at(&format!("key-{number}"))));
    let ports = [(); 3].map(|()| Ports::free());
    let members = ports.map(|ports| format!("127.0.0.1:{}", ports.peer)).join(",");
    let start = |number: usize, has_key: bool| {
        let data = dir.at(&number.to_string());
        let flags = [
            "--dir",
            &data,
            "--shards",
            "2",
            "--initial-members",
            &members,
            "--backup-key-file",
            &keys[number],
        ];
        Timing::SlowElections.start(ports[number], &flags[..if has_key { 8 } else { 6 }])
    };
    let wait_well = |node: &Node| {
        wait_for("all is well", || (run(&["status", "--check", &addr(node)]).code == Some(0)).then_some(()))
    };
    let write_key =
        |number: usize, digits: &str| fs::write(&keys[number], digits.repeat(32)).expect("it is ours");
    [(0, "5a"), (1, "5a"), (2, "6b")].into_iter().for_each(|(number, digits)| write_key(number, digits));
    let mut nodes = [start(0, true), start(1, true), start(2, false)];
    wait_well(&nodes[0]);
    let start_backup = |status, node: &Node| expect(status, &format!("backup start {url} {}", addr(node)));
    assert_says(&start_backup(1, &nodes[0]), "it has no --backup-key-file");
    assert_says(&start_backup(1, &nodes[2]), "give all nodes the same key");
    nodes[2].kill();
    nodes[2] = start(2, true);
    wait_well(&nodes[0]);
    assert_says(&start_backup(1, &nodes[0]), "another key");
    write_key(2, "5a");
    assert_says(&start_backup(0, &nodes[0]), "It is encrypted");
    wait_backed_up(&nodes[0]);

    // The node that ships gets another key, which the backup must not take.
    let leads = |node: &Node| node.status().is_some_and(|status| status["groups"][0]["own"]["leads"] == true);
    let shipper = wait_for("the meta group has a leader", || nodes.iter().position(leads));
    write_key(shipper, "7c");
    let id = nodes[shipper].status().expect("it serves")["node"].to_string();
    wait_for("it is named", || {
        let problem = nodes[0].status()?["backup"]["problems"][0].as_str()?.to_string();
        problem.starts_with(&format!("node {id} can't store it")).then_some(())
    });
    ask(&mut nodes[0].client(), "SET key value");
    wait_backed_up(&nodes[0]);
    let key = &keys[(shipper + 1) % 3];
    expect(0, &format!("restore {url} --key-file {key} --db 0 --into 1 {}", addr(&nodes[0])));
    assert_eq!(ask(&mut nodes[0].client(), "SELECT 1; GET key"), "OK\n\"value\"");
}

#[test]
fn a_recovery_says_that_it_has_stopped_the_backup_until_that_is_started_again() {
    let dir = Dir::new("location-recovery");
    let (node, url) = (single(&dir, "node", 1), dir.at("backups"));
    expect(0, &format!("backup start {url} --keep 2y {}", addr(&node)));
    wait_backed_up(&node);
    drop(node);
    let output = expect(0, &format!("recover --dir {} --accept-data-loss", dir.at("node")));
    let repeated = expect(0, &format!("recover --dir {} --accept-data-loss", dir.at("node")));
    assert_says(&repeated, "was recovered already");
    for output in [output, repeated] {
        assert_says(&output, &format!("start it again: sihai backup start {url} --full-every 6h --keep 2y"));
    }
    let node = single(&dir, "node", 1);
    assert_says(&expect(3, &format!("status --check {}", addr(&node))), "has stopped the continuous backup");
    let metrics = node.http("/metrics").expect("it serves").1;
    ["sihai_backup_behind 1", "sihai_backup_running 0"]
        .iter()
        .for_each(|metric| assert_says(&metrics, metric));
    assert_says(&expect(0, &format!("backup start {url} {}", addr(&node))), "kept for 2 years");
    wait_backed_up(&node);
    expect(0, &format!("status --check {}", addr(&node)));
    drop(node);
    let later = expect(0, &format!("recover --dir {} --accept-data-loss", dir.at("node")));
    assert_says(&later, "of the new cluster");
}
