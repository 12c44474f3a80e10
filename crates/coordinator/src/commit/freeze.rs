//! Freezes: locks held on several shards without a commit, so that an export sees all of them at one point in
//! time.

use super::CommitOwner;
use crate::coordinator::Coordinator;
use base::{GroupId, OrdMap};
use env::Env;
use env::api::ClientId;
use twophase::Part;
use twophase::coordinator::Input;

impl Coordinator {
    /// Locks `parts` on all their shards for an export, and returns the id of the freeze. `Event::Frozen`
    /// follows.
    pub fn freeze(
        &mut self,
        env: &mut Env,
        export_id: u64,
        client: ClientId,
        parts: OrdMap<GroupId, Part>,
    ) -> u64 {
        let ticket = self.begin_commit(env, CommitOwner::Export { export_id, client }, 0);
        let deadline = env.now() + env.config().request_timeout;
        self.step_coordinator(env, Input::Freeze { ticket, parts, deadline });
        ticket
    }

    /// The transaction that holds the locks of a freeze.
    pub fn frozen_txn(&self, ticket: u64) -> Option<twophase::TxId> {
        self.commits.coordinator.frozen_txn(ticket)
    }

    /// Releases a freeze, or abandons the request for it.
    pub fn unfreeze(&mut self, env: &Env, ticket: u64) {
        self.commits.pending.remove(&ticket);
        self.step_coordinator(env, Input::Unfreeze { ticket });
    }
}
