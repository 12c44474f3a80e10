//! Operator-facing behaviour: initial settings, addresses, the environment, file modes, connection limits,
//! the log, and `sihai status --check`.

use crate::common::timing::Timing;
use crate::common::{self, Client, Dir, Node, Ports, bulk, ok, run, sihai, wait_for};
use resp::Frame;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn ready(command: Command, flags: &[&str]) -> Node {
    let mut node = Node::start_by(command, Ports::free(), &[flags, &Timing::SlowElections.flags()].concat());
    node.wait_ready();
    node
}

/// `sihai serve`, after a shell has run `setup`.
fn serve_after(setup: &str) -> Command {
    let mut command = after(setup);
    command.arg("serve");
    command
}

/// `sihai`, after a shell has run `setup`.
fn after(setup: &str) -> Command {
    let mut command = Command::new("sh");
    let serve = sihai(&[]);
    for (name, _) in serve.get_envs() {
        command.env_remove(name);
    }
    command.arg("-c").arg(format!("{setup} && exec \"$0\" \"$@\"")).arg(serve.get_program());
    command
}

fn error_of(reply: &Frame) -> String {
    reply.error().unwrap_or_default().into_owned()
}

#[test]
fn a_new_cluster_has_its_password_and_limit_from_the_first_command_on() {
    let dir = Dir::new("seeds");
    let (data, password) = (dir.at("data"), dir.at("password"));
    std::fs::write(&password, "\u{feff}hunter2\r\n").expect("it can be written");
    let flags = ["--dir", &data, "--requirepass-file", &password, "--maxmemory", "2Gi", "--shards", "2"];
    let mut node = Timing::SlowElections.start(Ports::free(), &flags);
    let mut client = wait_for("the port", || Client::try_connect(node.ports.client).ok());
    wait_for("NOAUTH", || {
        let message = error_of(&client.call(&["SET", "a", "b"]));
        assert!(message.starts_with("LOADING") || message.starts_with("NOAUTH"), "{message:?}");
        message.starts_with("NOAUTH").then_some(())
    });
    node.wait_ready();
    let url = format!("redis://:hunter2@127.0.0.1:{}", node.ports.client);
    assert_eq!(run(&["status", "--check", "--addr", &url]).code, Some(0));
    assert!(!node.log().contains("is ignored"), "{}", node.log());
    node.kill();

    let node = ready(
        sihai(&["serve"]),
        &["--dir", &data, "--requirepass-file", &password, "--maxmemory", "1gb", "--shards", "4"],
    );
    for warning in ["--maxmemory 1073741824 is ignored", "--shards 4 is ignored"] {
        node.wait_log(warning);
    }
    let mut client = node.client();
    assert_eq!(client.call(&["AUTH", "hunter2"]), ok());
    assert_eq!(
        client.call(&["CONFIG", "GET", "maxmemory"]),
        Frame::Array(vec![bulk("maxmemory"), bulk("2147483648")])
    );
    assert!(!node.log().contains("hunter2"), "{}", node.log());
}

#[test]
#[cfg(target_os = "linux")]
fn every_port_listens_on_every_address_of_bind() {
    use std::io::{Read, Write};
    let dir = Dir::new("bind");
    let node =
        ready(sihai(&["serve"]), &["--dir", &dir.at("data"), "--bind", "127.0.0.2", "--bind", "127.0.0.1"]);
    let mut members = Vec::new();
    for host in ["127.0.0.1", "127.0.0.2"] {
        let output = run(&["status", "--addr", &format!("{host}:{}", node.ports.client)]);
        assert!(
            output.out.contains(&format!("127.0.0.2:{}", node.ports.client)),
            "{}{}",
            output.out,
            output.err
        );
        let mut http = TcpStream::connect((host, node.ports.http)).expect("it listens");
        http.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").expect("it is open");
        let mut response = String::new();
        http.read_to_string(&mut response).expect("it answers");
        assert!(response.ends_with("ok\n"), "{response}");
        members.push(ready(
            sihai(&["serve"]),
            &["--dir", &dir.at(host), "--join", &format!("{host}:{}", node.ports.peer)],
        ));
    }
    assert!(TcpStream::connect(("127.0.0.3", node.ports.client)).is_err());
}

#[test]
fn empty_variables_are_unset_and_unknown_ones_are_named() {
    let dir = Dir::new("environment");
    let mut command = sihai(&["serve"]);
    command.envs([
        ("SIHAI_JOIN", ""),
        ("SIHAI_ENGINES", " "),
        ("SIHAI_CLUSTER_SECRET_FILE", ""),
        ("SIHAI_SHARDS", "3\r"),
    ]);
    command.envs([
        ("SIHAI_PEERPORT", "1"),
        ("SIHAI_PASSWORD", "hunter2"),
        ("SIHAI_AUTH", "x"),
        ("SIHAI_SERVICE_HOST", "x"),
    ]);
    let node = ready(command, &["--dir", &dir.at("data")]);
    assert_eq!(
        node.client().call(&["CONFIG", "GET", "shards"]),
        Frame::Array(vec![bulk("shards"), bulk("3")])
    );
    node.wait_log("SIHAI_PEERPORT is unknown and ignored; did you mean SIHAI_PEER_PORT?");
    let output = node.log();
    assert!(output.contains("SIHAI_PASSWORD is unknown") && !output.contains("hunter2"), "{output}");
    assert_eq!(output.matches("is unknown").count(), 2, "{output}");
    let output = run(&["status", "--addr", "rediss://:hunter2@127.0.0.1:1", "--tls-ca-file", "missing"]);
    assert!(
        output.code == Some(1) && output.err.contains("CA file") && !output.err.contains("hunter2"),
        "{}",
        output.err
    );
}

#[test]
fn errors_never_print_the_password_of_a_url() {
    for url in [
        "http://:hunter2@127.0.0.1",
        "rediss://:hunter2@127.0.0.1:port",
        ":hunter2@127.0.0.1",
        "redis://:hunter2@",
        "redis://:hunter2%@127.0.0.1",
        "redis://user:hunter2",
        "redis://user:1/hunter2",
        "redis://127.0.0.1?password=hunter2",
    ] {
        for (arguments, code) in
            [(&["import", "--dry-run", "--from", url][..], 1), (&["status", "--addr", url], 2)]
        {
            let output = run(arguments);
            let text = output.out + &output.err;
            assert_eq!(output.code, Some(code), "{arguments:?}: {text}");
            assert!(text.contains("invalid value") && !text.contains("hunter2"), "{arguments:?}: {text}");
        }
    }
    for subcommand in ["import", "export"] {
        let output = run(&[subcommand, "redis://:hunter2@127.0.0.1"]);
        assert_eq!(output.code, Some(1), "{}", output.err);
        assert!(output.err.contains("FILE is a URL") && !output.err.contains("hunter2"), "{}", output.err);
    }
}

/// A directory and everything below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.flat_map(|entry| tree(&entry.path())).chain([path.to_path_buf()]).collect()
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

#[test]
fn other_users_can_read_neither_an_export_nor_a_backup() {
    let dir = Dir::new("export-modes");
    let mut node = ready(sihai(&["serve"]), &["--dir", &dir.at("data"), "--shards", "1"]);
    let address = format!("127.0.0.1:{}", node.ports.client);
    let run_without_umask = |arguments: &[&str]| {
        let output = common::run_command(after("umask 0").args(arguments));
        assert_eq!(output.code, Some(0), "{}", output.err);
    };
    run_without_umask(&["export", &dir.at("live.rdb"), "--addr", &address]);
    run_without_umask(&["backup", "create", &dir.at("backup"), "--addr", &address]);
    assert!(node.terminate().success());
    run_without_umask(&["export", &dir.at("offline.rdb"), "--dir", &dir.at("data")]);
    let written = tree(dir.path()).into_iter().filter(|path| path != dir.path());
    assert_eq!(written.filter(|path| mode(path) & 0o077 != 0).collect::<Vec<_>>(), [] as [PathBuf; 0]);
}

#[test]
fn other_users_can_read_neither_new_data_files_nor_old_ones() {
    let dir = Dir::new("modes");
    let data = dir.path().join("data");
    let run_once = || {
        let flags = ["--dir", &dir.at("data"), "--engines", "2", "--shards", "2"];
        let mut node = Node::start_by(serve_after("umask 0"), Ports::for_engines(2), &flags);
        node.wait_log("node 2, for clients at");
        node.wait_ready();
        assert!(node.terminate().success());
        assert!(tree(&data).len() > 8);
        let open: Vec<_> = tree(&data).into_iter().filter(|path| mode(path) & 0o077 != 0).collect();
        assert_eq!(open, [] as [PathBuf; 0]);
    };
    let open_up = |path: &Path| {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("it is ours");
    };
    run_once();
    tree(&data).iter().for_each(|path| open_up(path));
    run_once();

    // A directory that was named by mistake is left as it is.
    std::fs::write(dir.at("log-of-the-holidays"), "sunny").expect("it can be written");
    let foreign = [dir.path().to_path_buf(), dir.path().join("log-of-the-holidays")];
    foreign.iter().for_each(|path| open_up(path));
    assert_eq!(run(&["serve", "--port", "0", "--dir", &dir.at("")]).code, Some(1));
    assert_eq!(foreign.map(|path| mode(&path)), [0o755, 0o644]);
}

#[test]
fn idle_connections_to_every_port_leave_storage_and_probes_working() {
    const FILES_MAX: usize = 320;
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum.or(Some(4096)), maximum })
        .expect("the soft limit can be raised");
    let dir = Dir::new("idle");
    // Short segments and logs, so that storage has to open files.
    let flags = ["--dir", &dir.at("data"), "--segment-bytes", "256kb", "--log-bytes-max", "64kb"];
    let mut node = ready(serve_after(&format!("ulimit -n {FILES_MAX}")), &flags);
    let mut client = node.client();
    let flood =
        |port, count| (0..count).map(move |_| TcpStream::connect(("127.0.0.1", port)).expect("it listens"));
    let Ports { client: clients, peer, http } = node.ports;
    let _idle: Vec<_> =
        flood(http, FILES_MAX + 10).chain(flood(peer, 100)).chain(flood(clients, 100)).collect();
    let rejection = node.client().reply().expect("it is told").expect("it is told");
    assert_eq!(error_of(&rejection), "ERR max number of clients reached");
    assert_eq!(node.http("/healthz"), Some((200, "ok\n".into())));
    let value = "v".repeat(32 << 10);
    for number in 0..64 {
        assert_eq!(client.call(&["SET", &format!("key:{number}"), &value]), ok());
    }
    node.wait_ready();
    assert!(!node.log().contains("Too many open files"), "{}", node.log());
}

#[test]
fn status_check_exit_code_tracks_cluster_health() {
    let dir = Dir::new("check");
    let mut nodes = Timing::SlowElections.cluster(&dir, 3);
    common::wait_voters(&nodes[0], 3);
    let address = format!("127.0.0.1:{}", nodes[0].ports.client);
    for (code, text) in [(0, "All is well"), (3, "Every shard serves, but"), (1, "no leader that")] {
        wait_for(text, || {
            let output = run(&["status", "--check", "--addr", &address]);
            (output.code == Some(code) && output.out.contains(text)).then_some(())
        });
        assert_eq!(run(&["status", "--addr", &address]).code, Some(0));
        if code == 1 {
            assert_eq!(run(&["status", "--json", "--check", "--addr", &address]).code, Some(1));
        }
        nodes.pop().expect("there are three").kill();
    }
    assert_eq!(run(&["status", "--check", "--addr", &address]).code, Some(1));
}

#[test]
fn control_characters_are_escaped_in_the_log_and_in_listings() {
    let dir = Dir::new("names");
    let mut command = sihai(&["serve"]);
    command.env("SIHAI_X\u{1b}[2J", "1");
    let node = ready(command, &["--dir", &dir.at("data\nFORGED\u{1b}[2J")]);
    let mut client = node.client();
    let name = "ann\u{1b}[2J\u{1c}\u{2028}id=9";
    assert_eq!(client.call(&["ACL", "SETUSER", name, "on", "nopass", "+@all"]), ok());
    assert_eq!(client.call(&["AUTH", name, "any"]), ok());
    let list = client.call(&["CLIENT", "INFO"]);
    let list = String::from_utf8_lossy(list.as_bytes().expect("it is text")).into_owned();
    assert!(list.contains(r" user=ann\u{1b}[2J\u{1c}\u{2028}id=9 "), "{list}");
    client.call(&["EVAL", r"redis.log(redis.LOG_WARNING, 'one\nFORGED\27[2J two')", "0"]);
    node.wait_log("[2J two");
    let output = node.log();
    assert!(!output.contains('\u{1b}') && !output.contains("\nFORGED"), "{output:?}");
}

#[test]
fn the_status_has_the_report_of_a_node_that_only_the_cluster_reaches() {
    let dir = Dir::in_memory("relayed");
    let (first, ports) = (common::cluster(&dir, 1).remove(0), Ports::free());
    let seed = format!("127.0.0.1:{}", first.ports.peer);
    // Nothing listens at the client address that the second node advertises.
    let unused = format!("127.0.0.1:{}", Ports::free().client);
    let mut second =
        Node::start(ports, &["--dir", &dir.at("second"), "--join", &seed, "--advertise", &unused]);
    second.wait_ready();
    wait_for("the second node's own figures are shown", || {
        let output = run(&["status", "--addr", &format!("127.0.0.1:{}", first.ports.client)]);
        output.out.contains("Node 2: log").then_some(())
    });
}
