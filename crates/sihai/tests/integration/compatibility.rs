//! Compatibility with the releases. The data of every release opens without loss. Programs that follow the
//! manual of 0.4.0 keep working, and the nodes of 0.4.0 run beside newer ones. The directories with the
//! releases' numbers hold recordings from their binaries, whose data is never rewritten.
//!
//! `SIHAI` names another binary to test. The ignored tests need a release's own binary: `.ci/long upgrade`
//! runs those of `rolling`, `replay` and `restart`, and those of `recording` made the recordings.

/// The recorded backups.
mod backups;
/// Subcommands, flags, environment variables, keys of the configuration file and exit statuses.
mod command_line;
/// The data of a node, as text.
mod contents;
/// The recorded data directories.
mod data_directory;
/// Error codes.
mod errors;
/// The recorded log, and its digests.
mod log;
/// Commands, settings, routes, JSON keys, INFO fields, metrics and Python exports.
mod names;
/// How the recordings were made.
mod recording;
/// One log, applied by a release and by the binary under test.
mod replay;
/// Random writes.
mod requests;
/// Upgrades from the releases before the previous one, which restart all nodes together.
mod restart;
/// Rolling upgrades and rollbacks under load.
mod rolling;

use crate::common::timing::Timing;
use crate::common::{self, Client, Dir, Node, Ports, RunOutput};
use resp::Frame;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A release, in the order of their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    V0_1_0,
    V0_2_0,
    V0_3_0,
    V0_4_0,
}

impl Release {
    fn name(self) -> &'static str {
        match self {
            Self::V0_1_0 => "0.1.0",
            Self::V0_2_0 => "0.2.0",
            Self::V0_3_0 => "0.3.0",
            Self::V0_4_0 => "0.4.0",
        }
    }

    /// The newest that it supports.
    fn cluster_version(self) -> u32 {
        match self {
            Self::V0_1_0 => 8,
            Self::V0_2_0 => 16,
            Self::V0_3_0 => 25,
            Self::V0_4_0 => 26,
        }
    }

    fn binary(self) -> Binary {
        let variable = match self {
            Self::V0_1_0 => "OLD_SIHAI",
            Self::V0_2_0 => "OLD_SIHAI_0_2_0",
            Self::V0_3_0 => "OLD_SIHAI_0_3_0",
            Self::V0_4_0 => "OLD_SIHAI_0_4_0",
        };
        let path = std::env::var_os(variable);
        Binary(path.unwrap_or_else(|| panic!("{variable} must name a binary of {}", self.name())).into())
    }

    /// The path of something that was recorded from it.
    fn recorded(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/integration/compatibility")
            .join(self.name())
            .join(name)
    }

    fn recorded_text(self, name: &str) -> String {
        std::fs::read_to_string(self.recorded(name)).expect("it is checked in")
    }
}

/// A build of `sihai`.
#[derive(Clone)]
struct Binary(PathBuf);

impl Binary {
    /// The one under test.
    fn current() -> Self {
        Self(std::env::var_os("SIHAI").unwrap_or_else(|| env!("CARGO_BIN_EXE_sihai").into()).into())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        common::sihai_at(&self.0, arguments)
    }

    fn run(&self, arguments: &[&str]) -> RunOutput {
        common::run_command(&mut self.command(arguments))
    }

    fn start(&self, ports: Ports, flags: &[&str]) -> Node {
        Node::start_by(self.command(&["serve"]), ports, flags)
    }

    /// Runs a subcommand that must succeed.
    fn succeed(&self, arguments: &[&str]) {
        let output = self.run(arguments);
        assert_eq!(output.code, Some(0), "{arguments:?}: {}{}", output.out, output.err);
    }

    /// Starts a node whose working directory is `dir`.
    fn start_in(&self, dir: &Dir, ports: Ports, flags: &[&str]) -> Node {
        let mut command = self.command(&["serve"]);
        command.current_dir(dir.path());
        Node::start_by(command, ports, &[flags, &Timing::SlowElections.flags()].concat())
    }

    /// A ready cluster whose nodes keep their data in `0`, `1`, … of `dir`.
    fn cluster(&self, dir: &Dir, count: usize, flags: &[&str]) -> Vec<Node> {
        let mut nodes: Vec<Node> = Vec::new();
        for number in 0..count {
            let data = dir.at(&number.to_string());
            let first_node = nodes.first().map(|first_node| format!("127.0.0.1:{}", first_node.ports.peer));
            let mut all = [&["--dir", &data], flags].concat();
            all.extend(first_node.iter().flat_map(|first_node| ["--join", first_node]));
            let mut node = self.start(Ports::free(), &all);
            node.wait_ready();
            nodes.push(node);
        }
        nodes.iter_mut().for_each(Node::wait_ready);
        nodes
    }

    /// A ready node that is alone in its cluster.
    fn single(&self, dir: &Dir) -> Node {
        self.cluster(dir, 1, &Timing::SlowElections.flags()).remove(0)
    }
}

/// The flag of a subcommand that names this node.
fn addr(node: &Node) -> String {
    format!("--addr=127.0.0.1:{}", node.ports.client)
}

/// The same for a node with the password of the recordings.
fn addr_with_password(node: &Node) -> String {
    format!("--addr=redis://default:{}@127.0.0.1:{}", data_directory::PASSWORD, node.ports.client)
}

/// Sends a command whose arguments are separated by spaces.
fn call(client: &mut Client, command: &str) -> Frame {
    client.call(&command.split(' ').collect::<Vec<_>>())
}

/// The same for a command that must not fail.
fn succeed(client: &mut Client, command: &str) -> Frame {
    let reply = call(client, command);
    assert_eq!(reply.error(), None, "{command}");
    reply
}

fn text(reply: &Frame) -> String {
    let bytes = reply.as_bytes().unwrap_or_else(|| panic!("a string was expected, not {:?}", render(reply)));
    String::from_utf8_lossy(bytes).into_owned()
}

fn elements(reply: &Frame) -> &[Frame] {
    reply.elements().unwrap_or_else(|| panic!("an array was expected, not {:?}", render(reply)))
}

fn texts(reply: &Frame) -> Vec<String> {
    elements(reply).iter().map(text).collect()
}

/// A RESP2 reply on one line.
fn render(reply: &Frame) -> String {
    match reply {
        Frame::Simple(bytes) => format!("+{}", bytes.escape_ascii()),
        Frame::Error(bytes) => format!("-{}", bytes.escape_ascii()),
        Frame::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Frame::Integer(number) => number.to_string(),
        Frame::Array(all) => format!("[{}]", all.iter().map(render).collect::<Vec<_>>().join(", ")),
        other => format!("{other:?}"),
    }
}

/// The value of a field in a reply of names and values.
fn field<'a>(reply: &'a Frame, name: &str) -> &'a Frame {
    let pair = elements(reply).chunks(2).find(|pair| text(&pair[0]) == name);
    &pair.unwrap_or_else(|| panic!("{} has no {name}", render(reply)))[1]
}

/// The value of a field of INFO.
fn info_field(client: &mut Client, name: &str) -> Option<String> {
    let info = text(&call(client, "INFO"));
    info.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_string()))
}
