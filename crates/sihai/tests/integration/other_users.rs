//! Without a cluster secret, the nodes of different users of a machine refuse each other.

use crate::common::{Dir, Node, Ports, sihai_at};
use std::os::unix::process::CommandExt;

const NOBODY: u32 = 65534;

#[test]
#[ignore = "needs root, to run a node as another user"]
fn a_node_of_another_user_joins_only_with_a_cluster_secret() {
    let dir = Dir::new("other-user");
    // That user may be unable to reach the build directory.
    let (binary, secret) = (dir.path().join("sihai"), dir.at("secret"));
    let original = crate::common::sihai(&[]).get_program().to_owned();
    assert!(
        std::process::Command::new("cp").arg(original).arg(&binary).status().is_ok_and(|it| it.success())
    );
    std::fs::write(&secret, "the secret of both users").expect("it can be written");
    std::fs::create_dir(dir.at("theirs")).expect("it can be made");
    for name in ["sihai", "secret", "theirs", ""] {
        std::os::unix::fs::chown(dir.at(name), Some(NOBODY), None).expect("this is root");
    }
    let (our_ports, their_ports) = (Ports::free(), Ports::free());
    let start_both = |flags: &[&str]| {
        let mut ours =
            Node::start(our_ports, &[&["--dir", &dir.at("ours"), "--shards", "1"], flags].concat());
        ours.wait_ready();
        let mut command = sihai_at(&binary, &["serve", "--join", &format!("127.0.0.1:{}", our_ports.peer)]);
        command.uid(NOBODY).gid(NOBODY);
        (ours, Node::start_by(command, their_ports, &[&["--dir", &dir.at("theirs")], flags].concat()))
    };

    let (ours, theirs) = start_both(&[]);
    theirs.wait_log("it runs as user 0, and this node as user 65534");
    // The other node hangs up by itself. This side's check shows on a connection that stays open.
    let mut silent = std::process::Command::new("bash");
    silent.args(["-c", &format!("cat </dev/tcp/127.0.0.1/{}", our_ports.peer)]).uid(NOBODY);
    assert!(silent.status().is_ok_and(|it| it.success()));
    ours.wait_log("it runs as user 65534, and this node as user 0");
    assert_eq!(ours.status().expect("it answers")["nodes"].as_array().map(Vec::len), Some(1));
    drop((ours, theirs));

    let (_ours, mut theirs) = start_both(&["--cluster-secret-file", &secret]);
    theirs.wait_ready();
}
