//! A password protects the data of a cluster that has no cluster secret, and never separates its members.

use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, bulk, error_code, ok, run, wait_for, wait_voters};

/// Starts the node whose directory is `name`, perhaps with a password file.
fn start(dir: &Dir, name: &str, ports: Ports, password: Option<&str>, flags: &[&str]) -> Node {
    let (data, file) = (dir.at(name), dir.at(&format!("{name}.password")));
    let mut all = [&["--dir", data.as_str(), "--shards", "1"], flags].concat();
    if let Some(password) = password {
        std::fs::write(&file, password).expect("it can be written");
        all.extend(["--requirepass-file", &file]);
    }
    Timing::SlowElections.start(ports, &all)
}

fn ready(mut node: Node) -> Node {
    node.wait_ready();
    node
}

fn logged_in(node: &Node, password: &str) -> Client {
    let mut client = node.client();
    assert_eq!(client.call(&["AUTH", password]), ok());
    client
}

#[test]
fn a_node_joins_a_cluster_with_a_password_only_with_that_password() {
    let dir = Dir::new("join-password");
    let first = ready(start(&dir, "first", Ports::free(), Some("right"), &[]));
    let mut admin = logged_in(&first, "right");
    assert_eq!(admin.call(&["SET", "key", "value"]), ok());
    let target = format!("127.0.0.1:{}", first.ports.peer);
    let join = |name, password| start(&dir, name, Ports::free(), password, &["--join", &target]);
    let assert_refused = |mut node: Node| {
        node.wait_log("it has a password or ACL users, and no cluster secret");
        assert_eq!(node.wait_exit().code(), Some(1));
    };
    assert_refused(join("second", None));
    assert_refused(join("second", Some("wrong")));
    let second = ready(join("second", Some("right")));
    assert_eq!(logged_in(&second, "right").call(&["GET", "key"]), bulk("value"));

    // The password of a restricted default user isn't worth a copy of all data.
    assert_eq!(admin.call(&["ACL", "SETUSER", "admin", "on", ">admin", "~*", "+@all"]), ok());
    assert_eq!(admin.call(&["ACL", "SETUSER", "default", "-@all", "+get"]), ok());
    assert_refused(join("third", Some("right")));
    assert_eq!(first.status().expect("it answers")["nodes"].as_array().map(Vec::len), Some(2));
}

#[test]
fn a_member_that_has_missed_a_new_password_returns_and_adds_an_engine() {
    let dir = Dir::new("later-password");
    let first = ready(start(&dir, "first", Ports::free(), None, &[]));
    let join = ["--join", &format!("127.0.0.1:{}", first.ports.peer)];
    let _second = ready(start(&dir, "second", Ports::free(), None, &join));
    let mut third = ready(start(&dir, "third", Ports::for_engines(2), None, &join));
    wait_voters(&first, 3);
    assert!(third.terminate().success());
    let mut admin = first.client();
    assert_eq!(admin.call(&["CONFIG", "SET", "requirepass", "later"]), ok());
    assert_eq!(admin.call(&["SET", "key", "value"]), ok());

    let third = ready(start(&dir, "third", third.ports, None, &["--engines", "2"]));
    assert_eq!(logged_in(&third, "later").call(&["GET", "key"]), bulk("value"));
    assert_eq!(third.status().expect("it answers")["nodes"].as_array().map(Vec::len), Some(4));
}

#[test]
fn a_new_or_changed_password_file_is_applied_before_the_first_command() {
    let dir = Dir::new("password-file");
    let restart = |mut node: Node, password| {
        node.kill();
        let node = start(&dir, "data", node.ports, Some(password), &[]);
        let mut client = wait_for("the port", || Client::try_connect(node.ports.client).ok());
        let mut get =
            || Some(error_code(&client.call(&["GET", "key"]))).filter(|it| it.as_deref() != Some("LOADING"));
        assert_eq!(wait_for("the end of loading", &mut get).as_deref(), Some("NOAUTH"));
        node
    };
    let node = restart(ready(start(&dir, "data", Ports::free(), None, &[])), "new");
    assert_eq!(logged_in(&node, "new").call(&["CONFIG", "SET", "requirepass", "by-command"]), ok());

    let node = restart(node, "new");
    logged_in(&node, "by-command");
    node.wait_log("--requirepass-file is ignored");

    let node = restart(node, "changed");
    assert_eq!(error_code(&node.client().call(&["AUTH", "by-command"])).as_deref(), Some("WRONGPASS"));
    logged_in(&node, "changed");
}

#[test]
fn a_forming_cluster_is_not_mistaken_for_a_wrong_password() {
    let dir = Dir::new("forming-password");
    let ports = [Ports::free(), Ports::free(), Ports::free()];
    let members = ports.map(|it| format!("127.0.0.1:{}", it.peer)).join(",");
    let start =
        |at: usize| start(&dir, &at.to_string(), ports[at], Some("right"), &["--initial-members", &members]);
    let address = format!("--addr=127.0.0.1:{}", ports[0].client);
    let status = |file: &str| run(&["status", &address, "--password-file", &dir.at(file)]);
    let first = start(0);
    first.wait_log("a new cluster needs all its initial members");
    let forming = status("0.password");
    assert_eq!(forming.code, Some(1));
    assert!(forming.err.contains("isn't ready to answer: sihai is starting"), "{}", forming.err);
    assert!(!forming.err.contains("password"), "{}", forming.err);

    let _nodes = [first, start(1), start(2)].map(ready);
    assert_eq!(status("0.password").code, Some(0));
    std::fs::write(dir.at("wrong"), "wrong").expect("it can be written");
    let rejected = status("wrong");
    assert!(rejected.err.contains("doesn't accept the user or the password"), "{}", rejected.err);
}

#[test]
fn an_export_says_that_it_cannot_read_the_status() {
    let dir = Dir::new("export-without-status");
    let node = ready(start(&dir, "data", Ports::free(), None, &[]));
    let user = ["ACL", "SETUSER", "exporter", "on", "nopass", "~*", "+@all", "-sihai"];
    assert_eq!(node.client().call(&user), ok());
    let (address, file) = (format!("--addr=127.0.0.1:{}", node.ports.client), dir.at("dump.rdb"));
    let checked = run(&["export", &file, &address]);
    assert_eq!((checked.code, checked.err.as_str()), (Some(0), ""));
    let unchecked = run(&["export", &file, &address, "--overwrite", "--user", "exporter"]);
    assert_eq!(unchecked.code, Some(0), "{}", unchecked.err);
    assert!(unchecked.err.starts_with("NOT checked: whether replicas differ"), "{}", unchecked.err);
    assert!(unchecked.err.contains("NOPERM"), "{}", unchecked.err);
}
