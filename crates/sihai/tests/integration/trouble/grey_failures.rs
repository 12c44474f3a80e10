//! Nodes that run, but not as they should.

use super::backups::{addr, ask, assert_says, expect, single};
use crate::common::{
    Client, Dir, Node, Ports, bulk, cluster_with, copy_directory, eventually, ok, sihai, wait_for,
    wait_voters,
};
use std::process::{Child, Stdio};

#[test]
fn a_node_without_its_directory_refuses_writes_and_can_be_exported() {
    let dir = Dir::new("grey-deleted");
    let node = single(&dir, "node", 2);
    ask(&mut node.client(), "SET kept yes");
    std::fs::remove_dir_all(dir.at("node")).expect("it is ours");
    // This write reaches the disk, which is how the node finds out.
    node.client().send(b"SET lost yes\r\n").expect("it is open");
    node.wait_log("the data directory of node 1 was deleted");
    wait_for("the probe fails", || (node.http("/servez")?.0 == 503).then_some(()));
    let refusal = node.client().call(&["SET", "refused", "yes"]);
    assert_says(&refusal.error().unwrap_or_default(), "was deleted");
    assert_says(&node.http("/metrics").expect("it serves").1, "kind=\"directory_gone\"} 1");
    expect(0, &format!("export {} {}", dir.at("dump.rdb"), addr(&node)));
    let target = single(&dir, "target", 1);
    expect(0, &format!("import {} {}", dir.at("dump.rdb"), addr(&target)));
    assert_eq!(ask(&mut target.client(), "GET kept; DBSIZE"), "\"yes\"\n(integer) 1");
}

#[test]
fn copies_of_a_running_cluster_exit_and_a_moved_node_is_accepted() {
    let dir = Dir::in_memory("grey-copies");
    let mut nodes = cluster_with(&dir, 3, &["--shards", "2"], |_| {});
    nodes.iter().for_each(|node| wait_voters(node, 3));
    assert_eq!(eventually(&nodes[0], &["SET", "key", "real"]), ok());
    let ports = [(); 3].map(|()| Ports::free());
    let members = ports.map(|ports| format!("127.0.0.1:{}", ports.peer)).join(",");
    let copies = [0, 1, 2].map(|at| {
        let copy = dir.at(&format!("copy-{at}"));
        nodes[at].pause();
        copy_directory(dir.at(&at.to_string()).as_ref(), copy.as_ref());
        nodes[at].resume();
        copy
    });
    wait_for("all are linked", || {
        let is_linked =
            |node: &Node| Some(node.status()?["nodes"].as_array()?.iter().all(|it| it["linked"] == true));
        nodes.iter().all(|node| is_linked(node) == Some(true)).then_some(())
    });
    let copies =
        [0, 1, 2].map(|at| Node::start(ports[at], &["--dir", &copies[at], "--initial-members", &members]));
    for mut copy in copies {
        assert_eq!(copy.wait_exit().code(), Some(1));
        copy.wait_log("this directory is a copy of a running node's");
    }
    nodes[2].kill();
    nodes[2] = Node::start(Ports::free(), &["--dir", &dir.at("2")]);
    nodes[2].wait_ready();
    nodes.iter().for_each(|node| assert_eq!(eventually(node, &["GET", "key"]), bulk("real")));
    wait_for("all replicas are equal", || {
        let output =
            crate::common::run(&["verify", "--addr", &format!("127.0.0.1:{}", nodes[2].ports.client)]);
        // A link may still be missing, which is reported.
        assert!(matches!(output.code, Some(0 | 3)), "{}{}", output.out, output.err);
        output.out.contains("All replicas of 2 shards are equal: 1 key").then_some(())
    });
}

#[test]
fn a_forming_node_holds_select_and_then_closes_the_connection() {
    let (dir, ports) = (Dir::new("grey-forming"), Ports::free());
    let members = [ports, Ports::free(), Ports::free()].map(|it| format!("127.0.0.1:{}", it.peer)).join(",");
    let node = Node::start(ports, &["--dir", &dir.at("node"), "--initial-members", &members]);
    wait_for("it listens", || node.http("/healthz"));
    let mut client = node.client();
    for command in [&["GET", "key"], &["SELECT", "3"]] {
        assert!(client.call(command).error().is_some_and(|error| error.starts_with("LOADING")));
    }
    assert!(matches!(client.reply(), Ok(None)));
}

struct Unread(Child);

impl Drop for Unread {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_node_serves_while_nobody_reads_its_log() {
    let (dir, ports) = (Dir::in_memory("grey-log"), Ports::free());
    let mut command = sihai(&["serve", "--dir", &dir.at("node"), "--shards", "1"]);
    let _node = Unread(command.args(ports.flags()).stderr(Stdio::piped()).spawn().expect("it runs"));
    wait_for("it listens", || std::net::TcpStream::connect(("127.0.0.1", ports.client)).ok());
    let mut client = Client::connect(ports.client);
    wait_for("it serves", || (client.call(&["SET", "key", "value"]) == ok()).then_some(()));
    // Each is logged, and together they are several times what a pipe holds.
    (0..3000).for_each(|_| assert_eq!(client.call(&["FLUSHALL"]), ok()));
}

#[test]
fn a_rebuilt_replica_leaves_files_that_can_be_exported() {
    let dir = Dir::in_memory("grey-rebuild");
    let nodes = cluster_with(&dir, 3, &["--shards", "1"], |_| {});
    nodes.iter().for_each(|node| wait_voters(node, 3));
    assert_eq!(eventually(&nodes[0], &["SET", "key", "before"]), ok());
    // Every replica has the key once it has answered.
    expect(0, &format!("verify {}", addr(&nodes[0])));
    expect(1, &format!("rebuild --shard 2 --node 1 --from 2 {}", addr(&nodes[2])));
    expect(0, &format!("rebuild --shard 1 --node 1 --from 2 {}", addr(&nodes[2])));
    assert_eq!(eventually(&nodes[0], &["SET", "key", "after"]), ok());
    expect(0, &format!("verify {}", addr(&nodes[0])));

    let mut files = std::fs::read_dir(dir.at("0")).expect("it exists").flatten().map(|file| file.path());
    let aside = files.find(|path| path.is_dir()).expect("the files were set aside");
    expect(0, &format!("export --dir {} {}", aside.display(), dir.at("dump.rdb")));
    let target = single(&dir, "target", 1);
    expect(0, &format!("import {} {}", dir.at("dump.rdb"), addr(&target)));
    assert_eq!(eventually(&target, &["GET", "key"]), bulk("before"));
}
