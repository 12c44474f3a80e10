//! A backup directory that only the node sees, as under systemd's `PrivateTmp`.

use crate::common::{Dir, Node, Ports, run};
use std::process::Command;

#[test]
#[ignore = "mounts a file system in a namespace"]
fn a_directory_that_only_the_node_sees_is_refused() {
    let dir = Dir::new("private-directory");
    std::fs::create_dir(dir.at("tmp")).expect("it can be written");
    let mut command = Command::new("unshare");
    let script = r#"mount -t tmpfs none "$0" && exec "$@""#;
    command.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        &dir.at("tmp"),
        env!("CARGO_BIN_EXE_sihai"),
        "serve",
    ]);
    let mut node = Node::start_by(command, Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    let start =
        ["backup", "start", &dir.at("tmp/backups"), &format!("--addr=127.0.0.1:{}", node.ports.client)];
    let refused = run(&start);
    assert!(refused.code == Some(1) && refused.err.contains("PrivateTmp"), "{}", refused.err);
    assert!(node.status().expect("it serves")["backup"].is_null());
    assert_eq!(run(&[&start[..], &["--nodes-only"]].concat()).code, Some(0));
}
