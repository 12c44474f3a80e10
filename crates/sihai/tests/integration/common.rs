//! Shared helpers for tests of the real binary: processes and directories that are cleaned up with the test,
//! reserved ports, and a small client.
//!
//! These tests assert behaviour, never a duration: they wait for conditions, with a deadline that only
//! catches a hang. Time bounds are checked in virtual time (`crates/node/tests/world/latency.rs`) and
//! measured by `bench/run`.

pub mod load;
pub mod network;
mod ports;
pub mod s3;
pub mod small_disk;
pub mod timing;
pub mod tls;

pub use ports::Ports;

use flate2::read::GzDecoder;
use resp::Frame;
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The deadline of every wait. It catches hangs, so it is far above what a loaded machine needs.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Polls `condition` until it returns a value.
pub fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Serializes tests that load the machine heavily.
pub fn exclusive() -> MutexGuard<'static, ()> {
    static ONE: Mutex<()> = Mutex::new(());
    // A poisoned lock only means that another test failed.
    ONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A temporary directory, deleted on drop.
pub struct Dir(PathBuf);

impl Dir {
    pub fn new(name: &str) -> Self {
        Self::within(Path::new(env!("CARGO_TARGET_TMPDIR")), name)
    }

    /// On a RAM disk, if the machine has one, for tests that don't depend on disk speed.
    pub fn in_memory(name: &str) -> Self {
        let memory = Path::new("/dev/shm");
        if memory.is_dir() { Self::within(memory, name) } else { Self::new(name) }
    }

    fn within(parent: &Path, name: &str) -> Self {
        let unique = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .expect("after 1970")
            .as_nanos();
        let path = parent.join(format!("{name}-{}-{unique}", std::process::id()));
        std::fs::create_dir_all(&path).expect("the directory can be written");
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The path of an entry in it.
    pub fn at(&self, name: &str) -> String {
        self.0.join(name).to_str().expect("its name is text").to_string()
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        // Any leftovers are small, and in the target directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The binary with these arguments, and without inherited `SIHAI_*` and `AWS_*` variables.
pub fn sihai(arguments: &[&str]) -> Command {
    sihai_at(Path::new(env!("CARGO_BIN_EXE_sihai")), arguments)
}

/// `sihai serve`, with the default number of shards.
pub fn serve_with_defaults() -> Command {
    let mut command = sihai(&["serve"]);
    command.env_remove("SIHAI_SHARDS");
    command
}

/// [`sihai`] for another build of it.
pub fn sihai_at(binary: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars() {
        if name.starts_with("SIHAI_") || name.starts_with("AWS_") {
            command.env_remove(name);
        }
    }
    // Most tests are about work that crosses shards. A flag overrides this.
    command.env("SIHAI_SHARDS", "16").args(arguments).stdin(Stdio::null());
    command
}

/// The exit status and output of a finished command.
pub struct RunOutput {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

/// Runs the binary to completion.
pub fn run(arguments: &[&str]) -> RunOutput {
    run_command(&mut sihai(arguments))
}

/// Runs this command to completion.
pub fn run_command(command: &mut Command) -> RunOutput {
    let output = command.output().expect("the binary runs");
    RunOutput {
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// The process group of all nodes of this test binary.
///
/// In the test's own group, a node paused by SIGSTOP makes the system send SIGHUP to the whole group as soon
/// as the shell that started the tests has gone. A separate group avoids that but misses Ctrl-C, so its
/// leader is a shell that kills the group when its input ends, which happens however this process ends.
fn node_process_group() -> i32 {
    static LEADER: OnceLock<Child> = OnceLock::new();
    let leader = LEADER.get_or_init(|| {
        let mut shell = Command::new("sh");
        shell.args(["-c", "trap '' HUP; read -r line; kill -s KILL 0"]).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("sh runs")
    });
    leader.id() as i32
}

/// A node as a process of its own, killed with its test.
pub struct Node {
    child: Child,
    pub ports: Ports,
    log: Arc<Mutex<String>>,
}

impl Node {
    /// `sihai serve` on these ports, with these further flags.
    pub fn start(ports: Ports, flags: &[&str]) -> Self {
        Self::start_by(sihai(&["serve"]), ports, flags)
    }

    /// Starts a node under `ulimit -d`, which gives it a memory cap of about 150 MiB, and waits until it is
    /// ready.
    pub fn start_capped(ports: Ports, dir: &Dir) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -d 262144 && exec \"$0\" serve \"$@\"", env!("CARGO_BIN_EXE_sihai")]);
        let mut node = Self::start_by(command, ports, &["--dir", &dir.at("data")]);
        node.wait_ready();
        node
    }

    /// Starts a node by another command that ends in `sihai serve`.
    pub fn start_by(mut command: Command, ports: Ports, flags: &[&str]) -> Self {
        command.args(ports.flags()).args(flags);
        Self::spawn(command, ports)
    }

    /// Runs a command that has all its settings already, these ports among them.
    pub fn spawn(mut command: Command, ports: Ports) -> Self {
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.process_group(node_process_group()).spawn().expect("the binary runs");
        let log = Arc::new(Mutex::new(String::new()));
        let stderr = BufReader::new(child.stderr.take().expect("it was asked for"));
        let shared = log.clone();
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                let mut log = shared.lock().expect("nobody panics with it");
                log.push_str(&line);
                log.push('\n');
            }
        });
        Self { child, ports, log }
    }

    /// Its log output so far.
    pub fn log(&self) -> String {
        self.log.lock().expect("nobody panics with it").clone()
    }

    /// Waits until it has logged this.
    pub fn wait_log(&self, what: &str) {
        wait_for(&format!("{what:?} in\n{}", self.log()), || self.log().contains(what).then_some(()));
    }

    /// Waits until `/readyz` returns 200.
    pub fn wait_ready(&mut self) {
        let started = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("it is ours") {
                panic!("it ended ({status}):\n{}", self.log());
            }
            let response = self.http("/readyz");
            if response.as_ref().is_some_and(|(status, _)| *status == 200) {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "not ready: {response:?}\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// One request to the HTTP port: status and body.
    pub fn http(&self, path: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.ports.http)).ok()?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: sihai\r\nConnection: close\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let status = response.split(' ').nth(1)?.parse().ok()?;
        let (_, body) = response.split_once("\r\n\r\n")?;
        Some((status, body.to_string()))
    }

    /// The report of `/status`, once it has one.
    pub fn status(&self) -> Option<serde_json::Value> {
        serde_json::from_str(&self.http("/status")?.1).ok()
    }

    /// A client of it.
    pub fn client(&self) -> Client {
        Client::connect(self.ports.client)
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.child.kill().expect("it is ours");
        self.child.wait().expect("it is ours");
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it is ours");
    }

    /// Sends SIGHUP, as when its terminal is closed.
    pub fn sighup(&self) {
        self.signal(Signal::HUP);
    }

    /// SIGSTOP: it does nothing at all until [`Node::resume`].
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_exit()
    }

    /// Waits until it has exited.
    pub fn wait_exit(&mut self) -> ExitStatus {
        wait_for("its end", || self.child.try_wait().expect("it is ours"))
    }

    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().expect("it is ours").is_some()
    }

    /// Its resident memory.
    pub fn memory_bytes(&self) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/statm", self.child.id())).expect("it runs");
        let pages: u64 = text.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("it is a number");
        pages * 4096
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- node on port {} said:\n{}", self.ports.client, self.log());
        }
    }
}

/// Starts a cluster, each node ready before the next joins. All get `flags`. `prepare` is called with each
/// node's ports before it starts.
pub fn cluster_with(dir: &Dir, count: usize, flags: &[&str], prepare: impl Fn(&Ports)) -> Vec<Node> {
    // A member that misses a peer probes the `--join` address, which must not bypass a partitioned `Network`.
    let advertised = flags.iter().skip_while(|flag| **flag != "--advertise").nth(1);
    let host = advertised.copied().unwrap_or("127.0.0.1");
    let mut nodes: Vec<Node> = Vec::new();
    for number in 0..count {
        let data = dir.at(&number.to_string());
        let mut all = vec!["--dir", data.as_str()];
        all.extend(flags);
        let target = nodes.first().map(|first| format!("{host}:{}", first.ports.peer));
        if let Some(target) = &target {
            all.extend(["--join", target]);
        }
        let ports = Ports::free();
        prepare(&ports);
        let mut node = Node::start(ports, &all);
        node.wait_ready();
        nodes.push(node);
    }
    nodes
}

/// Nodes of one cluster.
pub fn cluster(dir: &Dir, count: usize) -> Vec<Node> {
    cluster_with(dir, count, &[], |_| {})
}

/// Waits until every group has this many voters, as this node knows.
pub fn wait_voters(node: &Node, wanted: usize) {
    wait_for("all copies vote", || {
        let report = node.status()?;
        let groups = report["groups"].as_array()?;
        let all = !groups.is_empty()
            && groups.iter().all(|group| {
                group["copies"].as_array().is_some_and(|copies| {
                    copies.iter().filter(|copy| copy["voter"] == true).count() == wanted
                })
            });
        all.then_some(())
    });
}

/// Asks for leaders on every node.
pub fn spread_leaders(node: &Node) {
    eventually(node, &["CONFIG", "SET", "leader-placement", "spread"]);
}

/// Waits until this node leads a shard.
pub fn wait_leading(node: &Node) {
    wait_for("it leads a shard", || {
        let report = node.status()?;
        let shards = report["groups"].as_array()?.get(1..)?;
        shards.iter().any(|shard| shard["own"]["leads"] == true).then_some(())
    });
}

/// Repeats a command until it succeeds, while the cluster recovers.
pub fn eventually(node: &Node, args: &[&str]) -> Frame {
    wait_for(&format!("{args:?} succeeds"), || {
        let reply = Client::try_connect(node.ports.client).ok()?.try_call(args).ok()?;
        reply.error().is_none().then_some(reply)
    })
}

/// Writes values of `bytes` until the reply is an error that starts with `expected`; returns how many were
/// acknowledged.
pub fn fill(node: &Node, bytes: usize, expected: &str) -> usize {
    let (mut client, value) = (node.client(), "v".repeat(bytes));
    for number in 0..10_000 {
        let reply = client.call(&["SET", &format!("key{number}"), &value]);
        if let Some(error) = reply.error() {
            assert!(error.starts_with(expected), "{error}");
            return number;
        }
    }
    panic!("no write is refused");
}

/// A RESP client connection.
pub struct Client {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Client {
    pub fn connect(port: u16) -> Self {
        Self::try_connect(port).expect("somebody listens")
    }

    pub fn try_connect(port: u16) -> std::io::Result<Self> {
        Self::of(TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), WAIT_TIMEOUT)?)
    }

    /// Connects from another loopback address, which has its own ephemeral ports.
    pub fn connect_from(address: [u8; 4], port: u16) -> Self {
        let connect = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from((address, 0)).into())?;
            socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into())?;
            Self::of(socket.into())
        };
        connect().expect("somebody listens")
    }

    fn of(stream: TcpStream) -> std::io::Result<Self> {
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, input: Vec::new() })
    }

    /// Sets the timeout for replies.
    pub fn set_timeout(&self, timeout: Duration) {
        self.stream.set_read_timeout(Some(timeout)).expect("it is a time");
    }

    pub fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next reply; `None` if the connection was closed.
    pub fn reply(&mut self) -> std::io::Result<Option<Frame>> {
        let mut chunk = [0; 16 * 1024];
        loop {
            if let Some((frame, taken)) = Frame::parse(&self.input).expect("replies are frames") {
                self.input.drain(..taken);
                return Ok(Some(frame));
            }
            match self.stream.read(&mut chunk)? {
                0 => return Ok(None),
                count => self.input.extend_from_slice(&chunk[..count]),
            }
        }
    }

    pub fn try_call(&mut self, args: &[&str]) -> std::io::Result<Frame> {
        self.send(&request(args))?;
        self.reply()?.ok_or_else(|| std::io::ErrorKind::UnexpectedEof.into())
    }

    pub fn call(&mut self, args: &[&str]) -> Frame {
        self.try_call(args).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// Encodes a command as RESP.
pub fn request(args: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::push_command(&mut bytes, args);
    bytes
}

/// The code (first word) of an error reply.
pub fn error_code(reply: &Frame) -> Option<String> {
    reply.error()?.split(' ').next().map(str::to_string)
}

/// Whether a reply says that the command was not executed and may succeed later.
pub fn is_rejection(reply: &Frame) -> bool {
    matches!(error_code(reply).as_deref(), Some("NOQUORUM" | "TRYAGAIN" | "LOADING"))
}

/// A bulk string reply.
pub fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.as_bytes().to_vec())
}

/// The `OK` reply.
pub fn ok() -> Frame {
    Frame::Simple(b"OK".to_vec())
}

/// A reply as redis-cli shows it.
pub fn format_reply(frame: &Frame) -> Vec<String> {
    match frame {
        Frame::Simple(text) => vec![String::from_utf8_lossy(text).into_owned()],
        Frame::Error(text) => vec![format!("(error) {}", String::from_utf8_lossy(text))],
        Frame::Integer(number) => vec![format!("(integer) {number}")],
        Frame::Bulk(bytes) => vec![format!("\"{}\"", bytes.escape_ascii())],
        Frame::Null | Frame::NullArray => vec!["(nil)".into()],
        Frame::Array(elements) => {
            let element = |(nth, element): (usize, &Frame)| {
                format!("{}) {}", nth + 1, format_reply(element).join("\n"))
            };
            elements.iter().enumerate().map(element).collect()
        }
        other => panic!("no page shows such a reply: {other:?}"),
    }
}

/// Copies a directory, and decompresses the files whose names end in `.gz`.
pub fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("it can be made");
    for entry in std::fs::read_dir(from).expect("it is there") {
        let from = entry.expect("it can be read").path();
        let to = to.join(from.file_name().expect("it has a name"));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else if from.extension().is_some_and(|extension| extension == "gz") {
            let (file, mut bytes) = (std::fs::File::open(from).expect("it can be read"), Vec::new());
            GzDecoder::new(file).read_to_end(&mut bytes).expect("it is intact");
            std::fs::write(to.with_extension(""), bytes).expect("it can be written");
        } else {
            // Not `std::fs::copy`, which would keep the permissions of a read-only checkout.
            std::fs::write(to, std::fs::read(from).expect("it can be read")).expect("it can be written");
        }
    }
}
