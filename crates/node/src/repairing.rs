//! The end of a repair of available databases. Its ranges are held in the own group (`crdt`); when gossip brings no more, one entry has all of them taken in.
//! That takes about a second for a million keys, so it is done a range at a time, one in each flush: the node's other groups go on, and whoever wants
//! something of this one waits, as for a slow disk (decision 27 in `docs/decisions`).

use crate::node::{Copy, Node};
use base::{Duration, NodeId, Time};
use crdt::Store;
use gossip::Message;

/// If something is still held after so long, the entry may have been lost.
const CONCLUDE_AGAIN: Duration = Duration::from_secs(1);
/// So many questions of other nodes wait. Who isn't answered asks again.
const PUT_OFF_MAX: usize = 1024;

/// What a node does about it.
#[derive(Debug, Default)]
pub(crate) struct Repairing {
    /// No entry is proposed before this.
    conclude_at: Time,
    /// What others have asked about the data while nobody could see them.
    put_off: Vec<(NodeId, Message)>,
}

impl Repairing {
    /// Keeps a message until the conclusion is over.
    pub(crate) fn put_off(&mut self, from: NodeId, message: Message) {
        if self.put_off.len() < PUT_OFF_MAX {
            self.put_off.push((from, message));
        }
    }
}

impl Node {
    /// Whether what a repair has brought is being taken in.
    #[inline]
    pub(crate) fn is_concluding(&self) -> bool {
        let own = self.replicas.get(self.view.own.0 as usize).and_then(Copy::as_live);
        own.is_some_and(|replica| replica.is_applying())
    }

    /// Takes in the next range of it.
    pub(crate) fn go_on_concluding(&mut self) {
        let own = self.replicas.get_mut(self.view.own.0 as usize).and_then(Copy::live);
        if let Some(replica) = own.filter(|replica| replica.is_applying()) {
            replica.go_on_applying(&mut self.hub);
        }
        if !self.spreading.repairing.put_off.is_empty() && !self.is_concluding() {
            for (from, message) in std::mem::take(&mut self.spreading.repairing.put_off) {
                self.gossip_heard(from, message);
            }
        }
    }

    /// Concludes what gossip is done with, or has given up.
    pub(crate) fn tend_repair(&mut self) {
        let now = self.hub.now;
        if self.spreading.is_fetching() {
            self.spreading.repairing.conclude_at = now;
            return;
        }
        let is_due = self.own_store().is_some_and(Store::is_repairing)
            && self.spreading.repairing.conclude_at <= now
            && !self.hub.disk.is_full();
        if is_due
            && let Some(replica) = self.replicas[self.view.own.0 as usize].live()
            && replica.serves()
            && !replica.is_applying()
        {
            self.spreading.repairing.conclude_at = now + CONCLUDE_AGAIN;
            replica.conclude(&mut self.hub);
        }
    }
}
