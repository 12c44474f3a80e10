//! A member's accepted connection, which another process with its id may challenge.

use node::challenge::{Challenge, Incumbent, POLL_INTERVAL};
use std::cell::Cell;
use std::net::SocketAddr;
use tokio::sync::Notify;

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
        let mut challenge = Challenge::default();
        loop {
            match challenge.poll(self.is_open.get().then(|| self.reads.get())) {
                Some(incumbent) => return incumbent == Incumbent::Answers,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}
