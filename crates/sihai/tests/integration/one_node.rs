//! A single node: it starts, keeps acknowledged writes, reports errors clearly, and survives arbitrary input
//! on its ports.

mod console;

use crate::common;
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, bulk, ok, request, run, wait_for};
use resp::Frame;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

fn node(dir: &Dir) -> Node {
    let mut node = Timing::SlowElections.start(Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    node
}

#[test]
fn acknowledged_writes_survive_kill_9() {
    let dir = Dir::new("kill");
    let mut node = node(&dir);
    let mut client = node.client();
    for number in 0..100 {
        assert_eq!(client.call(&["SET", &format!("key:{number}"), &number.to_string()]), ok());
    }
    node.kill();
    let mut restarted = Timing::SlowElections.start(node.ports, &["--dir", &dir.at("data")]);
    restarted.wait_ready();
    let mut client = restarted.client();
    for number in 0..100 {
        assert_eq!(client.call(&["GET", &format!("key:{number}")]), bulk(&number.to_string()));
    }
}

#[test]
fn sigterm_stops_a_node_cleanly() {
    let dir = Dir::new("term");
    let mut node = node(&dir);
    assert_eq!(node.client().call(&["SET", "a", "b"]), ok());
    assert!(node.terminate().success(), "{}", node.log());
    let output = run(&["check", "--dir", &dir.at("data")]);
    assert_eq!(output.code, Some(0), "{}{}", output.out, output.err);
    assert!(output.out.contains("Everything is as it was written"), "{}", output.out);
    assert!(output.out.contains("node 1 of cluster"), "{}", output.out);
}

/// As `nohup` starts it, with a log on a disk that is full.
#[test]
fn a_node_outlives_its_terminal_and_its_log() {
    let dir = Dir::new("nohup");
    let mut command = Command::new("sh");
    let script = "trap '' HUP; exec \"$0\" serve \"$@\" 2>/dev/full";
    command.args(["-c", script, env!("CARGO_BIN_EXE_sihai")]).args(Timing::SlowElections.flags());
    let mut node = Node::start_by(command, Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    node.sighup();
    let mut client = node.client();
    assert_eq!(client.call(&["CONFIG", "SET", "maxclients", "100"]), ok());
    assert_eq!(client.call(&["SET", "a", "b"]), ok());
    assert!(node.terminate().success());
}

/// As a supervisor starts it, in a session without a terminal.
#[test]
fn sighup_stops_no_node_without_a_terminal() {
    let dir = Dir::new("sighup");
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP", "setsid", env!("CARGO_BIN_EXE_sihai"), "serve"]);
    let mut node = Node::start_by(command, Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    node.sighup();
    node.wait_log("SIGHUP is ignored");
    assert_eq!(node.client().call(&["PING"]).error(), None);
    assert!(node.terminate().success());
}

#[test]
fn probes_and_prometheus_are_answered() {
    let dir = Dir::new("http");
    let node = node(&dir);
    assert_eq!(node.http("/healthz").map(|(status, _)| status), Some(200));
    let (status, metrics) = node.http("/metrics").expect("it is served");
    assert_eq!(status, 200);
    assert!(metrics.contains("\nsihai_ready 1\n"), "{metrics}");
    let (status, report) = node.http("/status").expect("it is served");
    assert_eq!(status, 200);
    let report: serde_json::Value = serde_json::from_str(&report).expect("it is JSON");
    assert_eq!((&report["node"], &report["ready"]), (&1.into(), &true.into()));
    assert_eq!(node.http("/nothing").map(|(status, _)| status), Some(404));
}

#[test]
fn status_reports_cluster_health() {
    let dir = Dir::new("status");
    let node = node(&dir);
    let address = format!("127.0.0.1:{}", node.ports.client);
    let output = run(&["status", "--addr", &address]);
    assert_eq!(output.code, Some(0), "{}", output.err);
    assert!(output.out.starts_with("All is well: 16 shards serve"), "{}", output.out);
    let output = run(&["status", "--json", "--addr", &address]);
    let report: serde_json::Value = serde_json::from_str(&output.out).expect("it is JSON");
    assert_eq!(report["ready"], true);
    let output = run(&["status", "--addr", "127.0.0.1"]);
    assert!(output.err.contains("must end with the port where clients reach the node"), "{}", output.err);
    let nobody = Ports::free().client;
    let output = run(&["status", "--addr", &format!("127.0.0.1:{nobody}")]);
    assert_eq!(output.code, Some(1));
    assert!(output.err.contains("no node answers at"), "{}", output.err);
}

#[test]
fn cli_commands_authenticate_as_a_user() {
    let dir = Dir::new("users");
    let node = node(&dir);
    let address = format!("127.0.0.1:{}", node.ports.client);
    let password = dir.at("password");
    std::fs::write(&password, "secret\n").expect("the directory can be written");
    assert_eq!(node.client().call(&["ACL", "SETUSER", "ann", "on", ">secret", "+@all"]), common::ok());
    assert_eq!(node.client().call(&["ACL", "SETUSER", "default", "off"]), common::ok());
    for command in [&["status"][..], &["database", "list"]] {
        let as_user = ["--addr", &address, "--user", "ann", "--password-file", &password];
        let output = run(&[command, &as_user[..]].concat());
        assert_eq!(output.code, Some(0), "{command:?}: {}", output.err);
        let output = run(&[command, &as_user[..2]].concat());
        assert!(output.err.contains("--password-file FILE"), "{command:?}: {}", output.err);
    }
}

#[test]
fn joining_at_a_client_port_logs_a_hint() {
    let dir = Dir::new("wrong-port");
    let first = node(&dir);
    let target = format!("127.0.0.1:{}", first.ports.client);
    let second = Node::start(Ports::free(), &["--dir", &dir.at("second"), "--join", &target]);
    second.wait_log("is that a peer port");
}

#[test]
fn invalid_flags_are_rejected_with_a_message() {
    for (flags, message) in [
        (&["--port", "notaport"][..], "a port is a number"),
        (&["--bind", "0.0.0.0"], "off loopback a cluster secret is required"),
        (&["--join", "10.0.0.1"], "isn't HOST:PEERPORT"),
        (&["--tls-cert-file", "cert"], "--tls-key-file is missing"),
        (&["--log-level", "a=b=c"], "--log-level"),
        (&["--frobnicate"], "--frobnicate"),
    ] {
        let output = run(&[&["serve"][..], flags].concat());
        assert_eq!(output.code, Some(2), "{flags:?}: {}", output.err);
        assert!(output.err.contains(message), "{flags:?}: {}", output.err);
    }
    // Flags of other Redis clients.
    for flag in ["--port", "-p", "--host"] {
        let output = run(&["status", flag, "7000"]);
        assert_eq!(output.code, Some(2), "{flag}: {}", output.err);
        assert!(output.err.contains("--addr HOST:PORT"), "{flag}: {}", output.err);
    }
}

#[test]
fn a_port_in_use_is_named() {
    let dir = Dir::new("port");
    let node = node(&dir);
    let mut ports = Ports::free();
    ports.client = node.ports.client;
    let flags = ports.flags();
    let flags: Vec<&str> = ["serve", "--dir"].into_iter().chain(flags.iter().map(String::as_str)).collect();
    let other = dir.at("other");
    let output = run(&[&flags[..2], &[&other], &flags[2..]].concat());
    assert_eq!(output.code, Some(1), "{}", output.err);
    assert!(output.err.contains(&format!("port {} for clients is in use", ports.client)), "{}", output.err);
    assert_eq!(output.err.trim().lines().count(), 1, "{}", output.err);
}

#[test]
fn a_directory_belongs_to_one_process() {
    let dir = Dir::new("twice");
    let node = node(&dir);
    let flags = Ports::free().flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = run(&[&["serve", "--dir", &dir.at("data")][..], &flags].concat());
    assert_eq!(output.code, Some(1), "{}", output.err);
    assert!(output.err.contains("is in use by another process"), "{}", output.err);
    assert_eq!(node.client().call(&["SET", "a", "b"]), ok());
}

#[test]
fn a_directory_that_is_not_ours_is_left_alone() {
    let dir = Dir::new("foreign");
    std::fs::create_dir(dir.at("data")).expect("it can be made");
    std::fs::write(dir.at("data/photo.jpg"), "holidays").expect("it can be written");
    let flags = Ports::free().flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = run(&[&["serve", "--dir", &dir.at("data")][..], &flags].concat());
    assert_eq!(output.code, Some(1), "{}", output.err);
    assert!(output.err.contains("photo.jpg"), "{}", output.err);
}

#[test]
fn garbage_gets_one_error_and_a_disconnect() {
    let dir = Dir::new("garbage");
    let mut node = node(&dir);
    let mut client = node.client();
    client.send(b"*1\r\n!garbage\r\n").expect("it is open");
    let reply = client.reply().expect("it is answered").expect("it is answered");
    assert!(reply.error().is_some_and(|error| error.contains("Protocol error")), "{reply:?}");
    assert_eq!(client.reply().expect("it is closed in order"), None);

    let mut peer = TcpStream::connect(("127.0.0.1", node.ports.peer)).expect("somebody listens");
    peer.set_read_timeout(Some(common::WAIT_TIMEOUT)).expect("it is a time");
    peer.write_all(&[0x5a; 4096]).expect("it is open");
    let mut output = Vec::new();
    // A reset is an acceptable end here.
    let _ = peer.read_to_end(&mut output);
    node.wait_log("doesn't speak Sihai's protocol");
    assert!(!node.has_exited());
    assert_eq!(node.client().call(&["PING"]), Frame::Simple(b"PONG".to_vec()));
}

#[test]
fn a_bulk_of_600_megabytes_is_rejected_at_its_header() {
    let dir = Dir::new("bulk");
    let node = node(&dir);
    let before = node.memory_bytes();
    let mut client = node.client();
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$629145600\r\n").expect("it is open");
    let reply = client.reply().expect("it is answered").expect("it is answered");
    assert!(reply.error().is_some_and(|error| error.contains("invalid bulk length")), "{reply:?}");
    assert_eq!(client.reply().expect("it is closed in order"), None);
    assert!(node.memory_bytes() < before + (32 << 20));
}

#[test]
fn a_half_closed_client_gets_all_its_replies() {
    let dir = Dir::new("half");
    let node = node(&dir);
    let mut client = node.client();
    let mut sent = request(&["SET", "a", "0"]);
    for _ in 0..1000 {
        // INCR waits for the disk, and DBSIZE for all earlier writes.
        sent.extend(request(&["INCR", "a"]));
        sent.extend(request(&["DBSIZE"]));
    }
    client.send(&sent).expect("it is open");
    client.stream().shutdown(std::net::Shutdown::Write).expect("it is open");
    assert_eq!(client.reply().expect("it is answered"), Some(ok()));
    for number in 1..=1000 {
        assert_eq!(client.reply().expect("it is answered"), Some(Frame::Integer(number)));
        assert_eq!(client.reply().expect("it is answered"), Some(Frame::Integer(1)));
    }
    assert_eq!(client.reply().expect("it is closed in order"), None);
}

#[test]
fn a_slow_reader_uses_bounded_memory_and_blocks_no_other_client() {
    let dir = Dir::new("slow");
    let node = node(&dir);
    let value = "v".repeat(1 << 20);
    assert_eq!(node.client().call(&["SET", "big", &value]), ok());
    let before = node.memory_bytes();
    let mut slow = node.client();
    slow.stream().set_write_timeout(Some(Duration::from_millis(200))).expect("it is a time");
    // Requests a gigabyte, and reads none of it.
    let requests = request(&["GET", "big"]).repeat(1024);
    let _ = slow.send(&requests);
    let mut other = node.client();
    for _ in 0..100 {
        assert_eq!(other.call(&["PING"]), Frame::Simple(b"PONG".to_vec()));
    }
    assert!(node.memory_bytes() < before + (400 << 20), "{} MiB", node.memory_bytes() >> 20);
    drop(slow);
    wait_for("its memory given back", || (node.memory_bytes() < before + (300 << 20)).then_some(()));
}

#[test]
fn hundreds_of_idle_clients_cost_little() {
    let dir = Dir::new("idle");
    let node = node(&dir);
    let before = node.memory_bytes();
    // As many as an ordinary shell's limit on open files allows; `operational_faults` opens ten thousand.
    let clients: Vec<Client> = (0..700).map_while(|_| Client::try_connect(node.ports.client).ok()).collect();
    assert!(clients.len() > 500, "{}", clients.len());
    assert_eq!(node.client().call(&["PING"]), Frame::Simple(b"PONG".to_vec()));
    let each = node.memory_bytes().saturating_sub(before) / clients.len() as u64;
    assert!(each < 8 * 1024, "{each} bytes each");
}

#[test]
fn the_binary_and_its_node_name_the_same_version() {
    assert!(sihai::VERSION.starts_with(env!("CARGO_PKG_VERSION")));
    assert_eq!(run(&["--version"]).out, format!("sihai {}\n", sihai::VERSION));
    assert!(run(&["version"]).out.contains("\ntest build: "), "benchmarks recognize it by that line");
    let dir = Dir::new("version");
    let mut node = Node::start(Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    let status = run(&["status", "--addr", &format!("127.0.0.1:{}", node.ports.client)]).out;
    assert!(
        status.lines().any(|row| row.starts_with("1 ") && row.split(' ').any(|cell| cell == sihai::VERSION)),
        "{status}"
    );
}

#[test]
fn the_sentinel_port_names_the_client_port() {
    let (dir, ports, sentinel) = (Dir::new("sentinel-port"), Ports::free(), Ports::free().client);
    let mut node = Node::start(ports, &["--dir", &dir.at("data"), "--sentinel-port", &sentinel.to_string()]);
    node.wait_ready();
    let mut client = Client::connect(sentinel);
    let address = Frame::Array(vec![bulk("127.0.0.1"), bulk(&ports.client.to_string())]);
    let ask = || (client.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sihai"]) == address).then_some(());
    wait_for("a master", ask);
    assert!(matches!(client.call(&["GET", "k"]), Frame::Error(_)));
    assert_eq!(node.client().call(&["GET", "k"]), Frame::Null);
    let output = run(&["serve", "--dir", &dir.at("other"), "--port", "7000", "--sentinel-port", "17000"]);
    assert!(output.code != Some(0) && output.err.contains("needs a port of its own"), "{}", output.err);
}
