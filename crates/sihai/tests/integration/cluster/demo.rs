//! `sihai demo` starts a cluster, and leaves nothing behind.

use crate::common::{Client, Dir, Ports, bulk, ok, run, sihai, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};

/// A running demo, killed with its test.
struct Demo {
    child: Child,
    port: u16,
    /// The console's `HOST:PORT`.
    console: String,
    temporary: Dir,
}

impl Demo {
    fn start(port: u16) -> Self {
        let temporary = Dir::in_memory("demo, with a comma");
        let mut command = sihai(&["demo", "--no-browser", "--port", &port.to_string()]);
        command.env("TMPDIR", temporary.path()).env("SIHAI_SHARDS", "not for the demo");
        let child = command.stdout(Stdio::piped()).spawn().expect("the binary runs");
        let mut demo = Self { child, port, console: String::new(), temporary };
        let mut lines = BufReader::new(demo.child.stdout.take().expect("it was asked for")).lines();
        let address = |line: String| Some(line.split_once("http://")?.1.strip_suffix("/demo")?.to_string());
        demo.console = lines.find_map(|line| address(line.ok()?)).expect("it prints the console's URL");
        demo
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it is ours");
    }

    /// Pauses a node, which can then be ended only by SIGKILL.
    fn pause_a_node(&self) {
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.child.id()));
        let first =
            children.expect("it runs").split(' ').next().and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        kill_process(first.expect("it has children"), Signal::STOP).expect("it is the demo's");
    }

    /// Sends a request to the console, and returns the response's body.
    fn request(&self, method_and_path: &str, form: &str) -> String {
        let mut browser = TcpStream::connect(&self.console).expect("it listens");
        let request = format!(
            "{method_and_path} HTTP/1.0\r\nHost: localhost\r\nSec-Fetch-Site: same-origin\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        browser.write_all(request.as_bytes()).expect("it is open");
        let mut response = String::new();
        browser.read_to_string(&mut response).expect("it answers");
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
        response.split_once("\r\n\r\n").expect("it has a head").1.to_string()
    }

    /// What a node has been told about its link to `peer` so far: `true` to cut it, `false` to heal it.
    fn drop_commands(&self, node: u32, peer: u32) -> Vec<bool> {
        let folder = self.temporary.path().read_dir().expect("it exists").flatten().next().expect("a folder");
        let log =
            std::fs::read_to_string(folder.path().join(format!("node-{node}.log"))).expect("it has a log");
        let lines = log.lines().filter(|line| line.contains(&format!("DEBUG DROP {peer} 0")));
        lines.map(|line| line.contains("drops all messages")).collect()
    }

    fn listening_nodes(&self) -> usize {
        (self.port..self.port + 4).filter(|port| Client::try_connect(*port).is_ok()).count()
    }

    fn folders(&self) -> usize {
        self.temporary.path().read_dir().expect("it exists").count()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn the_demo_serves_four_nodes_and_cleans_up_after_sigterm() {
    let mut demo = Demo::start(Ports::for_demo());
    assert_eq!(demo.console, format!("127.0.0.1:{}", demo.port + 1999));
    for (id, port) in (1..=4).zip(demo.port..) {
        let report = Client::connect(port).call(&["SIHAI", "STATUS"]);
        let report: serde_json::Value =
            serde_json::from_slice(report.as_bytes().expect("text")).expect("JSON");
        assert_eq!((&report["node"], &report["copies_voting"]), (&id.into(), &3.into()));
    }
    assert_eq!(Client::connect(demo.port).call(&["SET", "a", "b"]), ok());
    assert_eq!(Client::connect(demo.port + 3).call(&["GET", "a"]), bulk("b"));
    let page = demo.request("GET /demo", "");
    assert!(page.contains("Zhao Liu"), "{page}");

    assert_eq!(demo.folders(), 1);
    demo.pause_a_node();
    demo.signal(Signal::TERM);
    assert!(wait_for("its end", || demo.child.try_wait().expect("it is ours")).success());
    assert_eq!((demo.listening_nodes(), demo.folders()), (0, 0));
}

#[test]
fn a_cut_reaches_a_node_that_was_paused_or_killed() {
    let demo = Demo::start(Ports::for_demo());
    let apply = |forms: &[&str], expected: [&[bool]; 2]| {
        for form in forms {
            let response = demo.request("POST /demo/fault", form);
            assert!(!response.contains("notice"), "{form}: {response}");
        }
        // A node writes its log on another thread, perhaps after its reply.
        let logged = || [demo.drop_commands(1, 4), demo.drop_commands(4, 1)];
        wait_for("the log lines", || (logged().concat().len() >= expected.concat().len()).then_some(()));
        assert_eq!(logged(), expected, "{forms:?}");
    };
    apply(&["verb=pause&node=4", "verb=cut&node=1&peer=4"], [&[true], &[]]);
    apply(&["verb=start&node=4"], [&[true], &[true]]);
    apply(&["verb=kill&node=4", "verb=start&node=4"], [&[true], &[true, true]]);
    apply(&["verb=kill&node=4", "verb=heal&node=1&peer=4"], [&[true, false], &[true, true]]);
    apply(&["verb=start&node=4"], [&[true, false], &[true, true]]);
}

#[test]
fn the_demos_nodes_do_not_outlive_its_sigkill() {
    let port = Ports::for_demo();
    let _taken = TcpListener::bind(("127.0.0.1", port + 1999)).expect("it is free");
    let demo = Demo::start(port);
    assert_ne!(demo.console, format!("127.0.0.1:{}", port + 1999), "the console takes another port");
    demo.pause_a_node();
    demo.signal(Signal::KILL);
    wait_for("all nodes end", || (demo.listening_nodes() == 0).then_some(()));
}

#[test]
fn the_demo_names_a_port_that_is_taken_before_it_starts() {
    let port = Ports::for_demo();
    let _taken = TcpListener::bind(("127.0.0.1", port + 10_003)).expect("it is free");
    let output = run(&["demo", "--no-browser", "--port", &port.to_string()]);
    assert_eq!((output.code, output.out.as_str()), (Some(1), ""));
    assert!(output.err.contains(&format!("port {} for peers", port + 10_003)), "{}", output.err);
    assert_eq!(run(&["demo", "--no-browser", "--port", "60000"]).code, Some(2));
}
