//! Passes the requests of another node's shipper on to the store, and their results back.

use crate::context::{Archived, Context};
use base::{NodeId, OrdMap};
use env::wire::backup::BackupMessage;

/// The requests that this node executes for others.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    /// The requesting node and its request id, by the id of this node's request to the store.
    pending: OrdMap<u64, (NodeId, u64)>,
}

impl Relay {
    pub(crate) fn handle_message(&mut self, cx: &mut Context, from: NodeId, message: &BackupMessage) {
        match message {
            BackupMessage::Relay(request) => {
                self.pending
                    .insert(cx.request(&request.location, request.action.clone()), (from, request.id));
            }
            BackupMessage::Relayed(id, error) => {
                cx.mailbox.archived.push_back((*id, error.clone().map_or(Ok(()), Err)))
            }
            _ => {}
        }
    }

    pub(crate) fn handle_archived(&mut self, cx: &mut Context, id: u64, result: &Archived) {
        if let Some((asker, id)) = self.pending.remove(&id) {
            cx.send(asker, BackupMessage::Relayed(id, result.clone().err()));
        }
    }
}
