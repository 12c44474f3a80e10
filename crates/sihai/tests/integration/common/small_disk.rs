//! A file system that is small enough to fill.

use super::{Dir, Node, Ports, sihai};
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdin, Command, Stdio};

/// A small tmpfs in a private mount namespace, which ends with the holder process.
pub struct SmallDisk {
    holder: Child,
    _open: ChildStdin,
    at: String,
}

impl SmallDisk {
    /// Needs `unshare`, and a system that allows user namespaces.
    pub fn new(dir: &Dir, mebibytes: u32) -> Self {
        let at = dir.at("small");
        std::fs::create_dir(&at).expect("it can be made");
        let script = format!("mount -t tmpfs -o size={mebibytes}m none '{at}' && echo mounted && exec cat");
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("unshare runs");
        let mut output = BufReader::new(holder.stdout.take().expect("it was asked for"));
        let disk = Self { _open: holder.stdin.take().expect("it was asked for"), holder, at };
        let mut line = String::new();
        output.read_line(&mut line).expect("it is a pipe");
        assert_eq!(line.trim(), "mounted", "this user may not mount a file system in a namespace");
        disk
    }

    /// A path there, as this process sees it.
    pub fn path(&self, name: &str) -> String {
        format!("/proc/{}/root{}/{name}", self.holder.id(), self.at)
    }

    /// Starts a node with its data in `data` on this file system, with these further flags.
    pub fn node(&self, ports: Ports, flags: &[&str]) -> Node {
        let mut command = Command::new("nsenter");
        let holder = self.holder.id().to_string();
        command.args(["--target", &holder, "--user", "--mount", "--preserve-credentials", "--"]);
        let inner = sihai(&["serve"]);
        command.arg(inner.get_program()).args(inner.get_args()).stdin(Stdio::null());
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SIHAI_")) {
            command.env_remove(name);
        }
        Node::start_by(command, ports, &[&["--dir", &format!("{}/data", self.at)], flags].concat())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
