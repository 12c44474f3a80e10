//! A real node that reads values from its disks. `.ci/long cold` has the large case.

use crate::common::{Dir, Node, Ports, bulk, ok, run};
use std::os::unix::fs::FileExt;

const KEYS: usize = 200;

/// Some are large enough for a thread of their own.
fn value(key: usize) -> String {
    format!("value {key:03}{}", "v".repeat(300 + key * key))
}

fn assert_values(node: &Node) {
    let mut client = node.client();
    (0..KEYS).for_each(|key| assert!(client.call(&["GET", &key.to_string()]) == bulk(&value(key)), "{key}"));
}

#[test]
fn cold_values_survive_a_kill_a_corrupt_mirror_and_a_start_without_the_cache() {
    let (dir, ports) = (Dir::new("cold"), Ports::free());
    let [first, second] = ["a", "b"].map(|name| dir.at(name));
    let start = |cache| {
        let mut node = Node::start(
            ports,
            &["--dir", &first, "--dir", &second, "--log-bytes-max=64kb", "--value-cache-bytes", cache],
        );
        node.wait_ready();
        node
    };
    let mut node = start("100kb");
    let mut client = node.client();
    (0..KEYS).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value(key)]), ok()));
    assert_values(&node);
    node.kill();

    node = start("100kb");
    for path in std::fs::read_dir(&first).unwrap().map(|file| file.unwrap().path()) {
        let is_snapshot = path.file_name().unwrap().as_encoded_bytes().starts_with(b"snapshot-");
        let Some(content) = std::fs::read(&path).ok().filter(|_| is_snapshot) else { continue };
        let Ok(file) = std::fs::File::options().write(true).open(&path) else { continue };
        for (at, _) in content.windows(6).enumerate().filter(|(_, text)| *text == b"value ") {
            file.write_all_at(b"V", at as u64).unwrap();
        }
    }
    assert_values(&node);
    node.wait_log("a cold value was corrupt, and was read from another copy");
    let status = run(&["status", "--addr", &format!("127.0.0.1:{}", ports.client)]).out;
    assert!(status.contains("ONLY ON DISK") && status.contains(" of 100.0 KiB"), "{status}");
    node.kill();
    assert_values(&start("0"));
}

#[test]
fn a_cache_that_leaves_no_memory_is_refused() {
    let dir = Dir::new("cold-refused");
    let mut node = Node::start(Ports::free(), &["--dir", &dir.at("data"), "--value-cache-bytes=900tb"]);
    assert!(!node.wait_exit().success());
    node.wait_log("but can be at most");
}
