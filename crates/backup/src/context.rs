//! The layers below, and the ways out of this one: messages to nodes, and requests to the store.

use base::NodeId;
use catalog::backup::{BackupPlan, Location};
use env::Io;
use env::api::{ArchiveAction, ArchiveRequest, Effect, Object};
use env::wire::PeerMessage;
use env::wire::backup::BackupMessage;
use multiraft::MultiRaft;
use std::collections::VecDeque;

/// A block of a full backup, or a segment, holds about this many snapshot chunks' worth of bytes.
const OBJECT_CHUNKS: usize = 16;

/// The messages that this node has yet to handle, and the last id of a request to the store.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    pub(crate) inbox: VecDeque<(NodeId, BackupMessage)>,
    last_request: u64,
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
        self.mailbox.last_request += 1;
        let id = self.mailbox.last_request;
        self.io.env.emit(Effect::Archive(Box::new(ArchiveRequest {
            id,
            location: location.clone(),
            action,
        })));
        id
    }

    /// The size from which an object is full.
    pub(crate) fn object_bytes(&self) -> usize {
        self.io.env.config().snapshot_chunk_bytes * OBJECT_CHUNKS
    }
}

/// The object by which a node recognizes the location of a plan.
pub(crate) fn plan_object(plan: &BackupPlan) -> Object {
    Object { name: format!("{}{:016x}", crate::format::PLANS, plan.id), pieces: Vec::new() }
}
