//! Operational faults: another node's directory, a neighbour from another cluster. Each is
//! rejected or survived with a helpful message, and no acknowledged write is lost.

use crate::common::timing::Timing::{NoElections, SlowElections};
use crate::common::{
    Client, Dir, Node, Ports, bulk, cluster, copy_directory, exclusive, ok, request, run, wait_for,
};
use resp::Frame;

#[test]
fn a_node_of_another_cluster_is_rejected() {
    let dir = Dir::new("neighbour");
    let mut ours = cluster(&dir, 2);
    ours.iter_mut().for_each(Node::kill);
    // A node of another cluster takes the address of ours. That cluster gets two members before ours dials: a
    // lone node would treat the connection as a claim.
    let mut theirs = NoElections.start(ours[1].ports, &["--dir", &dir.at("theirs")]);
    theirs.wait_ready();
    let target = format!("127.0.0.1:{}", theirs.ports.peer);
    let mut second = NoElections.start(Ports::free(), &["--dir", &dir.at("second"), "--join", &target]);
    second.wait_ready();
    ours[0] = Node::start(ours[0].ports, &["--dir", &dir.at("0")]);
    ours[0].wait_log("it refuses: this node belongs to cluster");
    theirs.wait_log("it belongs to cluster");
    let pong = Frame::Simple(b"PONG".to_vec());
    wait_for("it serves", || (ours[0].client().call(&["PING"]) == pong).then_some(()));
    assert_eq!(theirs.client().call(&["SET", "a", "b"]), ok());
}

#[test]
fn join_with_another_clusters_directory_logs_an_error() {
    let dir = Dir::new("meant");
    let mut theirs = Node::start(Ports::free(), &["--dir", &dir.at("theirs")]);
    theirs.wait_ready();
    let target = format!("127.0.0.1:{}", theirs.ports.peer);
    // Started once without `--join`, it creates its own cluster.
    let mut ours = Node::start(Ports::free(), &["--dir", &dir.at("ours")]);
    ours.wait_ready();
    ours.kill();
    let mut ours = Node::start(ours.ports, &["--dir", &dir.at("ours"), "--join", &target]);
    ours.wait_log(&format!("this node has NOT joined {target}"));
    ours.wait_ready();
    assert!(!theirs.log().contains("was not answered"), "{}", theirs.log());
}

#[test]
fn check_fails_on_an_unused_directory_and_leaves_it_unchanged() {
    let dir = Dir::new("nobodys");
    let path = dir.at("empty");
    std::fs::create_dir_all(&path).expect("it can be made");
    let output = run(&["check", "--dir", &path]);
    assert!(output.err.contains("holds nothing of Sihai's") && output.code == Some(1), "{}", output.err);
    assert_eq!(std::fs::read_dir(&path).expect("it is there").count(), 0, "nothing is left in it");
}

#[test]
fn a_copied_data_directory_is_detected() {
    let dir = Dir::new("copied");
    let mut nodes = cluster(&dir, 2);
    // Node 1 runs; its directory, copied while it was stopped, is started where node 2 was.
    nodes[0].kill();
    nodes[1].kill();
    copy_directory(dir.at("0").as_ref(), dir.at("copy").as_ref());
    nodes[0] = Node::start(nodes[0].ports, &["--dir", &dir.at("0")]);
    let double = Node::start(nodes[1].ports, &["--dir", &dir.at("copy")]);
    nodes[0].wait_log("it refuses: this is node 1, as you say you are: is a data directory used twice");
    double.wait_log("is a data directory used twice");
}

#[test]
fn directories_of_two_nodes_are_rejected_as_mirrors() {
    let dir = Dir::new("mixed");
    let mut nodes = cluster(&dir, 2);
    for node in &mut nodes {
        node.kill();
    }
    let flags = nodes[0].ports.flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = run(&[&["serve", "--dir", &dir.at("0"), "--dir", &dir.at("1")][..], &flags].concat());
    assert_eq!(output.code, Some(1), "{}", output.err);
    println!("{}", output.err.trim());
    assert_eq!(output.err.trim().lines().count(), 1, "{}", output.err);
    // Neither was touched.
    for (number, node) in nodes.iter_mut().enumerate() {
        *node = Node::start(node.ports, &["--dir", &dir.at(&number.to_string())]);
    }
    for node in &mut nodes {
        node.wait_ready();
    }
}

#[test]
fn join_is_only_a_hint_for_an_existing_member() {
    let dir = Dir::new("hint");
    let mut first = SlowElections.start(Ports::free(), &["--dir", &dir.at("first")]);
    first.wait_ready();
    assert_eq!(first.client().call(&["SET", "a", "b"]), ok());
    first.kill();
    let mut other = SlowElections.start(Ports::free(), &["--dir", &dir.at("other")]);
    other.wait_ready();
    let target = format!("127.0.0.1:{}", other.ports.peer);
    let mut restarted = SlowElections.start(first.ports, &["--dir", &dir.at("first"), "--join", &target]);
    restarted.wait_ready();
    assert_eq!(restarted.client().call(&["GET", "a"]), bulk("b"));
    assert_eq!(other.client().call(&["GET", "a"]), Frame::Null);
}

#[test]
fn joining_with_a_wrong_or_missing_secret_exits_with_an_error() {
    let dir = Dir::new("secrets");
    let (right, wrong) = (dir.at("right"), dir.at("wrong"));
    std::fs::write(&right, "the secret of the members").expect("it can be written");
    std::fs::write(&wrong, "the secret of other people").expect("it can be written");
    let with_secret = ["--cluster-secret-file", &right];
    let mut member =
        NoElections.start(Ports::free(), &[&["--dir", &dir.at("member")], &with_secret[..]].concat());
    member.wait_ready();
    let (target, data) = (format!("127.0.0.1:{}", member.ports.peer), dir.at("guest"));
    let unreachable = format!("127.0.0.1:{}", Ports::free().peer);
    let ports = Ports::free().flags();
    let ports: Vec<&str> = ports.iter().map(String::as_str).collect();
    // An unreachable additional target makes no difference.
    let join = ["serve", "--dir", &data, "--join", &unreachable, "--join", &target];
    for (secret, reason) in [
        (&["--cluster-secret-file", &wrong][..], "which has another cluster secret"),
        (&[], "which was given no cluster secret"),
    ] {
        let output = run(&[&join[..], &ports, secret].concat());
        assert_eq!(output.code, Some(1), "{}", output.err);
        let message = output.err.lines().last().expect("it says why");
        println!("{message}");
        assert!(message.starts_with(&format!("sihai: {target} refuses this node, {reason}")), "{message}");
        assert!(message.contains("--cluster-secret-file"), "{message}");
    }
    member.wait_log("it doesn't know this cluster's secret");

    // The same directory joins once it is given the right one.
    let mut joiner =
        NoElections.start(Ports::free(), &[&["--dir", &data, "--join", &target], &with_secret[..]].concat());
    joiner.wait_ready();
    assert_eq!(joiner.client().call(&["SET", "a", "b"]), ok());
    assert_eq!(member.client().call(&["GET", "a"]), bulk("b"));
}

#[test]
fn a_joiner_waits_for_an_unreachable_target() {
    let dir = Dir::new("late");
    let target_ports = Ports::free();
    let target = format!("127.0.0.1:{}", target_ports.peer);
    let mut joiner = Node::start(Ports::free(), &["--dir", &dir.at("guest"), "--join", &target]);
    joiner.wait_log("hasn't let this node join yet");
    assert!(!joiner.has_exited());
    let mut member = Node::start(target_ports, &["--dir", &dir.at("member")]);
    member.wait_ready();
    joiner.wait_ready();
}

#[test]
fn two_hundred_thousand_keys_are_back_after_a_restart() {
    const KEYS: u32 = 200_000;
    let _exclusive = exclusive();
    let dir = Dir::new("many");
    let mut node = SlowElections.start(Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    let mut client = node.client();
    let numbers: Vec<u32> = (0..KEYS).collect();
    for part in numbers.chunks(1000) {
        let batch: Vec<u8> =
            part.iter().flat_map(|n| request(&["SET", &format!("key:{n}"), &format!("value:{n}")])).collect();
        client.send(&batch).expect("it is open");
        for _ in part {
            assert_eq!(client.reply().expect("it is answered"), Some(ok()));
        }
    }
    node.kill();
    let mut node = SlowElections.start(node.ports, &["--dir", &dir.at("data")]);
    node.wait_ready();
    let mut client = node.client();
    assert_eq!(client.call(&["DBSIZE"]), Frame::Integer(i64::from(KEYS)));
    check_some(&mut client, KEYS);
}

fn check_some(client: &mut Client, keys: u32) {
    for n in (0..keys).step_by(997) {
        assert_eq!(client.call(&["GET", &format!("key:{n}")]), bulk(&format!("value:{n}")));
    }
}
