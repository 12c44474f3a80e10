//! One node of the demo as a child process.

use rustix::process::{Pid, Signal, kill_process};
use server::config::PEER_PORT_OFFSET;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The size of a WAL segment. It is small, because segments are preallocated and the temporary folder may be
/// in memory.
const SEGMENT_BYTES: &str = "8mb";
/// The number of shards. The scenes need leaders on every node, and transactions over several shards.
const SHARDS: &str = "16";
/// How many of a log's last lines an error quotes.
const LOG_LINES_SHOWN: usize = 5;

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The process runs, but the node doesn't serve yet.
    Starting,
    Running,
    Paused,
    Ended,
}

/// A node's process, across its restarts.
pub(super) struct NodeProcess {
    command: Command,
    log: PathBuf,
    child: Option<Child>,
    state: State,
}

impl NodeProcess {
    /// Prepares node `id`, which joins the node whose client port is `seed`.
    pub(super) fn new(binary: &Path, folder: &Path, id: u32, port: u16, seed: Option<u16>) -> Self {
        let mut command = Command::new(binary);
        // `--dir` is relative, because a comma in the folder's name would make it a list.
        command.current_dir(folder).args(["serve", "--dir", &format!("node-{id}")]);
        command.args(["--port", &port.to_string(), "--segment-bytes", SEGMENT_BYTES]);
        match seed {
            Some(seed) => command.args(["--join", &format!("127.0.0.1:{}", seed + PEER_PORT_OFFSET)]),
            None => command.args(["--shards", SHARDS]),
        };
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"SIHAI_"))
        {
            command.env_remove(name);
        }
        // In a process group of its own, the terminal's signals reach only the demo, which stops the node.
        command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        #[cfg(target_os = "linux")]
        die_with_parent(&mut command);
        Self { command, log: folder.join(format!("node-{id}.log")), child: None, state: State::Ended }
    }

    /// The current state. The process may have ended by itself.
    pub(super) fn state(&mut self) -> State {
        if self.child.as_mut().is_some_and(|child| !matches!(child.try_wait(), Ok(None))) {
            (self.child, self.state) = (None, State::Ended);
        }
        self.state
    }

    /// Starts the process, which must have ended.
    pub(super) fn spawn(&mut self) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        (self.child, self.state) = (Some(self.command.stderr(log).spawn()?), State::Starting);
        Ok(())
    }

    /// Changes the state from `Starting` to `Running`.
    pub(super) fn mark_started(&mut self) {
        if self.state == State::Starting {
            self.state = State::Running;
        }
    }

    pub(super) fn pause(&mut self) -> io::Result<()> {
        self.signal(Signal::STOP, State::Paused)
    }

    pub(super) fn resume(&mut self) -> io::Result<()> {
        self.signal(Signal::CONT, State::Running)
    }

    /// Sends SIGKILL, which also ends a paused process, and waits until its ports are free.
    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both calls fail only if the process has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
        self.state = State::Ended;
    }

    /// The last lines of the node's log.
    pub(super) fn log_tail(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
    }

    fn signal(&mut self, signal: Signal, next: State) -> io::Result<()> {
        // Until `state` has reaped a child, no other process can have its id.
        if let Some(child) = &self.child {
            kill_process(Pid::from_child(child), signal)?;
            self.state = next;
        }
        Ok(())
    }
}

/// Has the kernel kill the child when the thread that spawns it ends, even by SIGKILL.
#[cfg(target_os = "linux")]
fn die_with_parent(command: &mut Command) {
    use rustix::process::{getpid, getppid, set_parent_process_death_signal};
    let parent = getpid();
    let in_child = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have died before that call.
        if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
    };
    // SAFETY: the closure only makes system calls. It neither allocates nor locks, so it may follow a fork.
    unsafe { command.pre_exec(in_child) };
}
