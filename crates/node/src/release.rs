//! How a cluster comes to a newer release: nodes are replaced one by one, and as long as there is one that doesn't know a newer behaviour
//! of apply, nobody uses it. Copies of one log would differ otherwise.

use crate::hub::Waiter;
use crate::meta::MetaCommand;
use crate::node::{Copy, Node};
use crate::op::{Op, decode_op};
use crate::wire::Ask;
use base::GroupId;
use base::codec::{Decode, Encode};
use bytes::Bytes;

/// What a node of a newer release hears that asks for a change which this one doesn't know.
pub(crate) const UNKNOWN_CHANGE: &[u8] = b"-ERR not executed: the node that leads is of an older release, which doesn't know this. Bring all nodes \
    to the same release, and ask again\r\n";

/// Whether this release knows what is asked of meta.
pub(crate) fn knows(ask: &Ask) -> bool {
    let Ask::Write { op, .. } = ask else { return true };
    match decode_op(&mut &op[..]) {
        Ok(Op::Meta(command)) => MetaCommand::from_bytes(Bytes::copy_from_slice(command)).is_ok(),
        Ok(_) => true,
        Err(_) => false,
    }
}

impl Node {
    /// Has meta say so once every member knows a newer behaviour. Its leader looks with every beat.
    pub(crate) fn tend_version(&mut self) {
        let leads = self.replicas.first().and_then(Copy::as_live).is_some_and(|replica| replica.serves());
        let Some(meta) = self.meta().filter(|_| leads) else { return };
        let known = |node| {
            if node == self.hub.me {
                return self.hub.config.behaviour;
            }
            // Who hasn't been heard may be of any release.
            self.hub.peers.get(&node).map_or(0, |peer| peer.version)
        };
        let version = meta.active().map(|(node, _)| known(node)).min().unwrap_or(0);
        if version > meta.version() {
            let command = MetaCommand::RaiseVersion { version }.to_bytes();
            self.write(GroupId::META, Waiter::Nobody, &Op::Meta(&command));
        }
    }

    /// Whether this release knows how the cluster behaves. If not, the node ends: its copies would differ from the others'.
    pub(crate) fn check_version(&mut self) {
        let version = self.meta().map_or(0, |meta| meta.version());
        self.hub.cluster_version = version;
        if version > self.hub.config.behaviour {
            self.hub.fatal(format!(
                "this release is too old for its cluster, which has begun to behave as later ones do (version {version}, and this knows {}): start \
                 this node with the release that the others run",
                self.hub.config.behaviour
            ));
        }
    }
}
