//! A member's accepted connection, and the rule by which another process may take its place.
//!
//! Two processes have one id if one runs on a copy of the other's directory. The one that is heard stays.

use base::Duration;
use std::cell::Cell;
use std::net::SocketAddr;
use tokio::sync::Notify;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that runs sends a heartbeat or a keepalive far more often than once in this many polls.
const SILENT_POLLS: u32 = 20;
/// How many polls a newcomer waits for the other to end.
const POLLS_MAX: u32 = 40;

/// The newest connection from a member.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// Closes it.
    pub(crate) ended: Notify,
    pub(super) address: SocketAddr,
    /// The id of the process at its other end, if that has sent one.
    pub(super) process: Option<u64>,
    is_open: Cell<bool>,
    reads: Cell<u64>,
}

impl Incoming {
    pub(super) fn new(address: SocketAddr, process: Option<u64>) -> Self {
        Self { ended: Notify::new(), address, process, is_open: Cell::new(true), reads: Cell::new(0) }
    }

    pub(super) fn record_read(&self) {
        self.reads.update(|reads| reads + 1);
    }

    pub(super) fn record_end(&self) {
        self.is_open.set(false);
    }

    /// Waits until its process has ended or fallen silent. Returns true if it goes on sending instead.
    pub(super) async fn keeps_answering(&self) -> bool {
        // Polls are counted, not timed, so that a stall of this engine is no silence of the other.
        let mut silent_polls = 0;
        for _ in 0..POLLS_MAX {
            if !self.is_open.get() || silent_polls == SILENT_POLLS {
                return false;
            }
            let reads = self.reads.get();
            tokio::time::sleep(POLL_INTERVAL).await;
            silent_polls = if self.reads.get() == reads { silent_polls + 1 } else { 0 };
        }
        self.is_open.get()
    }
}
