//! SIGTERM, SIGINT and SIGHUP, which stop a node, a demo or an import.
//!
//! SIGHUP stops only a process that has a terminal, where the signal means that the terminal was closed.
//! Elsewhere SIGHUP is meant as a reload, and a supervisor wouldn't restart a process that has exited with 0.

use std::io::IsTerminal;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that stop the process.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The handler of SIGHUP; `None` if the process was started with SIGHUP ignored (`nohup`).
    hangup: Option<Signal>,
    has_terminal: bool,
}

impl Signals {
    /// Installs the handlers.
    pub fn listen() -> Result<Self, String> {
        let listen =
            |kind| signal(kind).map_err(|error| format!("signal handlers can't be installed: {error}"));
        let is_ignored = ignores_hangup();
        // Without `/proc`, the only sign of `nohup` is that it has redirected the standard output.
        let may_be_detached = is_ignored.is_none() && !std::io::stdout().is_terminal();
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: (is_ignored != Some(true)).then(|| listen(SignalKind::hangup())).transpose()?,
            has_terminal: !may_be_detached && std::fs::File::open("/dev/tty").is_ok(),
        })
    }

    /// Waits for a signal that stops the process.
    pub async fn next(&mut self) {
        let hangup = async {
            while let Some(signal) = &mut self.hangup
                && signal.recv().await.is_some()
            {
                if self.has_terminal {
                    return;
                }
                tracing::info!("SIGHUP is ignored: TLS files are reloaded by themselves, and SIGTERM stops");
            }
            std::future::pending().await
        };
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Whether SIGHUP is ignored; `None` on a system without `/proc`.
fn ignores_hangup() -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).map(|mask| mask & 1 == 1)
}
