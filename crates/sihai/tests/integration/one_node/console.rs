//! The console on a node's HTTP port, and the flags that guard that port.

use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, WAIT_TIMEOUT, ok, wait_for};
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

const LOCALHOST: &str = "Host: localhost";
/// `default:secret`, `default:wrong` and `scraper:pass`.
const AS_DEFAULT: &str = "Authorization: Basic ZGVmYXVsdDpzZWNyZXQ=";
const AS_GUESSER: &str = "Authorization: Basic ZGVmYXVsdDp3cm9uZw==";
const AS_SCRAPER: &str = "Authorization: Basic c2NyYXBlcjpwYXNz";

fn start(dir: &Dir, flags: &[&str]) -> Node {
    let mut node = Timing::SlowElections.start(Ports::free(), &[&["--dir", &dir.at("data")], flags].concat());
    node.wait_ready();
    node
}

/// Sends a GET with one header, and returns the response's status.
fn request(mut stream: &TcpStream, path: &str, header: &str) -> u16 {
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("it is a time");
    stream.write_all(format!("GET {path} HTTP/1.1\r\n{header}\r\n\r\n").as_bytes()).expect("it is open");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("it answers");
    line.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status line")
}

fn connect(node: &Node) -> TcpStream {
    TcpStream::connect(("127.0.0.1", node.ports.http)).expect("it listens")
}

fn get(node: &Node, path: &str, header: &str) -> u16 {
    request(&connect(node), path, header)
}

#[test]
fn the_console_is_served_under_known_names_and_without_the_demo() {
    let dir = Dir::new("console");
    let node = start(&dir, &["--http-host", "a.example,b.example"]);
    node.wait_log(&format!("console  http://127.0.0.1:{}/\n", node.ports.http));
    for (host, status) in [(LOCALHOST, 200), ("Host: b.example:80", 200), ("Host: c.example", 403)] {
        assert_eq!(get(&node, "/", host), status, "{host}");
        for route in ["/healthz", "/readyz", "/metrics", "/status"] {
            assert_eq!(get(&node, route, host), 200, "{route} with {host}");
        }
    }
    assert_eq!(get(&node, "/demo", LOCALHOST), 404);
}

#[test]
fn a_page_is_a_client_with_its_browsers_address_until_the_browser_leaves() {
    let dir = Dir::new("console-client");
    let node = start(&dir, &[]);
    let browser = connect(&node);
    let address = format!(" addr={} ", browser.local_addr().expect("it is connected"));
    assert_eq!(request(&browser, "/cluster/live", LOCALHOST), 200);
    let mut client = node.client();
    let mut is_listed = || {
        let list = client.call(&["CLIENT", "LIST"]);
        String::from_utf8_lossy(list.as_bytes().expect("a string")).contains(&address)
    };
    wait_for("the page is a client", || is_listed().then_some(()));
    drop(browser);
    wait_for("its connection is closed", || (!is_listed()).then_some(()));
}

#[test]
fn probes_are_answered_among_more_streams_than_the_port_keeps() {
    let dir = Dir::new("console-streams");
    let node = start(&dir, &[]);
    let open_stream = |_| {
        let stream = connect(&node);
        assert_eq!(request(&stream, "/cluster/live", LOCALHOST), 200);
        stream
    };
    let _streams: Vec<TcpStream> = (0..80).map(open_stream).collect();
    assert_eq!([get(&node, "/healthz", LOCALHOST), get(&node, "/readyz", LOCALHOST)], [200, 200]);
}

#[test]
fn http_auth_admits_the_users_who_may_run_the_command() {
    let dir = Dir::new("http-auth");
    std::fs::write(dir.at("password"), "secret").expect("it can be written");
    let node = start(&dir, &["--http-auth", "--console", "no", "--requirepass-file", &dir.at("password")]);
    let mut client = node.client();
    assert_eq!(client.call(&["AUTH", "secret"]), ok());
    assert_eq!(client.call(&["ACL", "SETUSER", "scraper", "on", ">pass", "+info"]), ok());
    let statuses = |header| ["/healthz", "/metrics", "/status", "/"].map(|path| get(&node, path, header));
    assert_eq!(statuses(LOCALHOST), [200, 401, 401, 404]);
    assert_eq!(statuses(AS_DEFAULT), [200, 200, 200, 404]);
    assert_eq!(statuses(AS_SCRAPER), [200, 200, 403, 404]);

    assert_eq!(get(&node, "/status", AS_GUESSER), 401);
    assert!((0..100).any(|_| get(&node, "/status", AS_GUESSER) == 429), "guessing is limited");
    assert_eq!(get(&node, "/readyz", AS_GUESSER), 200);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket can be made");
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("it is a loopback address");
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], node.ports.http)).into()).expect("it listens");
    assert_eq!(request(&socket.into(), "/status", AS_DEFAULT), 200, "other addresses aren't");
}

#[test]
fn http_bind_moves_the_port_and_its_advertised_address() {
    let dir = Dir::new("http-bind");
    let mut node = start(&dir, &[]);
    let ports = node.ports;
    node.kill();
    let node = Timing::SlowElections.start(ports, &["--dir", &dir.at("data"), "--http-bind", "127.0.0.2"]);
    node.wait_log("ready in");
    let moved = TcpStream::connect(("127.0.0.2", ports.http)).expect("it listens there");
    assert_eq!(request(&moved, "/", LOCALHOST), 200);
    assert!(node.http("/healthz").is_none(), "and only there");
    wait_for("the new address is advertised", || {
        let report = node.client().call(&["SIHAI", "STATUS"]);
        let report: serde_json::Value = serde_json::from_slice(report.as_bytes()?).expect("it is JSON");
        (report["nodes"][0]["http"] == format!("127.0.0.2:{}", ports.http)).then_some(())
    });
}
