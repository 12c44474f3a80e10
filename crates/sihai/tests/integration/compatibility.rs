//! Compatibility with release 0.1.0: programs written against it keep working, its data opens without loss,
//! and its nodes run beside newer ones. `0.1.0/` holds recordings from its binary, and is never rewritten.
//!
//! `SIHAI` names another binary to test. The ignored tests need 0.1.0 itself, in `OLD_SIHAI`:
//! `.ci/long upgrade` runs those of `rolling` and `replay`, and those of `recording` made the files in
//! `0.1.0/`.

/// Subcommands, flags, environment variables, keys of the configuration file and exit statuses.
mod command_line;
/// The recorded data directory.
mod data_directory;
/// Error codes.
mod errors;
/// Commands, settings, routes, JSON keys, INFO fields and metrics.
mod names;
/// How the files in `0.1.0/` were made.
mod recording;
/// One log, applied by both releases.
mod replay;
/// Rolling upgrades and rollbacks under load.
mod rolling;

use crate::common;
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, Ports, RunOutput};
use resp::Frame;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A build of `sihai`.
struct Binary(PathBuf);

impl Binary {
    /// The one under test.
    fn current() -> Self {
        Self(std::env::var_os("SIHAI").unwrap_or_else(|| env!("CARGO_BIN_EXE_sihai").into()).into())
    }

    /// Release 0.1.0.
    fn old() -> Self {
        Self(std::env::var_os("OLD_SIHAI").expect("OLD_SIHAI names a binary built from 540e29f").into())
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

/// The path of something that was recorded from 0.1.0.
fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/compatibility/0.1.0").join(name)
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

/// The value of a field of INFO.
fn info_field(client: &mut Client, name: &str) -> Option<String> {
    let info = text(&call(client, "INFO"));
    info.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_string()))
}
