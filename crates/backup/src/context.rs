//! The context of a call into the backup layer: the layers below, messages to nodes, and requests to the
//! store.

use base::NodeId;
use catalog::backup::{Location, option};
use env::Io;
use env::api::{ArchiveAction, ArchiveError, ArchiveRequest, Effect};
use env::wire::PeerMessage;
use env::wire::backup::BackupMessage;
use multiraft::MultiRaft;
use std::collections::VecDeque;

/// The approximate size of a full backup's block or of a segment, in snapshot chunks.
const OBJECT_CHUNKS: usize = 16;

/// The result of a request to the store.
pub(crate) type Archived = Result<(), ArchiveError>;

/// The messages and the store's results that this node has yet to handle.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    pub(crate) inbox: VecDeque<(NodeId, BackupMessage)>,
    pub(crate) archived: VecDeque<(u64, Archived)>,
}

/// The context of one call.
pub(crate) struct Context<'a, 'b> {
    pub(crate) io: &'a mut Io<'b>,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) mailbox: &'a mut Mailbox,
    /// Whether this node's replica of the available databases is complete.
    pub(crate) has_available: bool,
}

impl Context<'_, '_> {
    /// Sends a message to any node, including this one.
    pub(crate) fn send(&mut self, to: NodeId, message: BackupMessage) {
        match to == self.io.env.me() {
            true => self.mailbox.inbox.push_back((to, message)),
            false => self.io.env.send(to, &PeerMessage::Backup(Box::new(message))),
        }
    }

    /// Whether a node is likely to answer.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        node == self.io.env.me() || self.io.env.is_in_contact(node)
    }

    /// Sends a request to the store, and returns its id.
    pub(crate) fn request(&mut self, location: &Location, action: ArchiveAction) -> u64 {
        let (id, mut location) = (self.io.env.rng().next_u64(), location.clone());
        if location.options.remove(option::NODE_KEY).is_some() {
            let Some(path) = self.io.env.config().backup_key_file.clone() else {
                let cause =
                    "it has no --backup-key-file (SIHAI_BACKUP_KEY_FILE), and the backup uses the nodes' key";
                self.mailbox.archived.push_back((id, Err(ArchiveError::Failed(cause.into()))));
                return id;
            };
            location.options.insert(option::KEY_FILE.into(), path);
        }
        self.io.env.emit(Effect::Archive(Box::new(ArchiveRequest { id, location, action })));
        id
    }

    /// Sends a request to the store through `node`, and returns its id. The result of a relayed request may
    /// be lost.
    pub(crate) fn request_via(&mut self, node: NodeId, location: &Location, action: ArchiveAction) -> u64 {
        if node == self.io.env.me() {
            return self.request(location, action);
        }
        let id = self.io.env.rng().next_u64();
        self.send(node, BackupMessage::Relay(ArchiveRequest { id, location: location.clone(), action }));
        id
    }

    /// The cluster's id.
    pub(crate) fn cluster(&self) -> u128 {
        self.raft.catalog().map_or(0, |catalog| catalog.cluster())
    }

    /// The size at which a block or a segment is full.
    pub(crate) fn object_bytes(&self) -> usize {
        self.io.env.config().snapshot_chunk_bytes * OBJECT_CHUNKS
    }
}
