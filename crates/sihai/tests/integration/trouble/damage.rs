//! A start reports damage, and never makes it worse.

use super::recovery::{expect, start, succeed};
use crate::common::{Dir, Node, Ports, bulk, copy_directory, run, run_command, sihai, wait_for};
use resp::Frame;
use std::fs;
use std::path::PathBuf;

/// The files of a directory whose names have this prefix.
fn files(dir: &str, prefix: &str) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(dir).expect("it exists").map(|file| file.expect("it exists"));
    all.filter(move |file| file.file_name().to_string_lossy().starts_with(prefix)).map(|file| file.path())
}

/// A file with this prefix that has `text`, and the text's offset.
fn find_text(dir: &str, prefix: &str, text: &str) -> Option<(PathBuf, usize)> {
    files(dir, prefix).find_map(|path| {
        let at = fs::read(&path).ok()?.windows(text.len()).position(|window| window == text.as_bytes())?;
        Some((path, at))
    })
}

/// Flips one bit of `text` in a stopped node's file.
fn corrupt(dir: &str, prefix: &str, text: &str) {
    let (path, at) = find_text(dir, prefix, text).expect("the text is stored");
    let mut content = fs::read(&path).expect("it can be read");
    content[at] ^= 1;
    fs::write(path, content).expect("it can be written");
}

/// Writes twenty keys to a database, each by a command of its own.
fn write_keys(node: &Node, database: &str) {
    let mut client = node.client();
    succeed(&mut client, &[&format!("SELECT {database}")]);
    wait_for("the database serves", || client.call(&["GET", "key-0"]).error().is_none().then_some(()));
    for number in 0..20 {
        succeed(&mut client, &[&format!("SET key-{number} {database}-{number}.")]);
    }
}

/// Writes to the selected database until a snapshot in `dir` has `text`.
fn await_snapshot(node: &Node, database: &str, dir: &str, text: &str) {
    let (mut client, filler) = (node.client(), format!("SET filler {}", "x".repeat(20_000)));
    succeed(&mut client, &[&format!("SELECT {database}")]);
    wait_for("a snapshot has the text", || {
        succeed(&mut client, &[&filler]);
        find_text(dir, "snapshot-", text)
    });
    succeed(&mut client, &["DEL filler"]);
    // The older snapshot is deleted once the log refers to the new one. Each of the three groups keeps one.
    wait_for("the snapshot is complete", || (files(dir, "snapshot-").count() == 3).then_some(()));
}

#[test]
fn a_node_does_not_start_without_a_mirror_that_may_be_newer() {
    let (dir, ports) = (Dir::new("stale-mirror"), Ports::free());
    let [first, second, stale, away] = ["a", "b", "stale", "away"].map(|name| dir.at(name));
    let both = ["--dir", &first, "--dir", &second];
    let mut node = start(ports, &both);
    succeed(&mut node.client(), &["SET balance 100"]);
    node.kill();
    // This is what a disk holds that has taken no write since.
    copy_directory(second.as_ref(), stale.as_ref());
    node = start(ports, &both);
    succeed(&mut node.client(), &["SET balance 0"]);
    node.kill();
    fs::remove_dir_all(&second).and_then(|()| fs::rename(&stale, &second)).expect("it is ours");

    fs::rename(&first, &away).expect("it is ours");
    for dirs in [&both[..], &both[2..]] {
        let mut refused = Node::start(ports, dirs);
        refused.wait_log(&format!("run `sihai trust-mirror --dir {second}`"));
        assert_eq!(refused.wait_exit().code(), Some(1));
    }
    fs::remove_dir_all(&first).and_then(|()| fs::rename(&away, &first)).expect("it is ours");
    node = start(ports, &both);
    assert_eq!(node.client().call(&["GET", "balance"]), bulk("0"));
    expect(run(&["trust-mirror", "--dir", &second]), 1, "is in use by another process");
    node.kill();

    fs::remove_dir_all(&first).expect("it is ours");
    expect(run_command(sihai(&["serve"]).args(both).args(ports.flags())), 1, "nothing was touched");
    expect(run(&["trust-mirror", "--dir", &second]), 0, "can start from these mirrors");
    node = start(ports, &both);
    assert_eq!(node.client().call(&["GET", "balance"]), bulk("0"));
    node.wait_log("is a new mirror");
}

#[test]
fn two_mirrors_with_different_corrupt_values_in_one_chunk_lose_nothing() {
    let (dir, ports) = (Dir::new("two-corrupt-mirrors"), Ports::free());
    let [first, second] = ["a", "b"].map(|name| dir.at(name));
    let flags = ["--dir", &first, "--dir", &second, "--shards", "1", "--log-bytes-max", "64kb"];
    let mut node = start(ports, &flags);
    write_keys(&node, "0");
    await_snapshot(&node, "0", &first, "0-19.");
    assert!(node.terminate().success());
    corrupt(&first, "snapshot-", "0-3.");
    corrupt(&second, "snapshot-", "0-12.");

    node = start(ports, &flags);
    let values = succeed(&mut node.client(), &["MGET key-3 key-12"]);
    assert_eq!(values, Frame::Array(vec![bulk("0-3."), bulk("0-12.")]));
    assert_eq!(succeed(&mut node.client(), &["DBSIZE"]), Frame::Integer(20));
    assert!(node.terminate().success());
    expect(run(&["check", "--dir", &first, "--dir", &second]), 0, "Everything is as it was written");
}
