//! A member's accepted connection. If a second process claims the same node id, `keeps_answering` tells
//! whether the first process is still alive.

use node::challenge::{Challenge, Incumbent, POLL_INTERVAL};
use std::cell::Cell;
use std::net::SocketAddr;
use tokio::sync::Notify;

/// The newest connection from a member.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// A notification closes the connection.
    pub(crate) ended: Notify,
    pub(super) address: SocketAddr,
    /// The id of the member's process, if that process has sent an id.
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

    /// Waits until the member's process has ended or fallen silent. Returns true if it keeps sending instead.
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
