//! Records the keys that applied operations have changed, and their authors, for CLIENT TRACKING.

use super::Observers;
use crate::shared::Context;
use base::GroupId;
use env::Env;
use env::api::ClientId;
use env::request::Waiter;
use keyspace::ChangedKey;
use shard::op::RequestId;

/// A changed key, with the client that changed it if that client is connected to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The key, or all keys.
    pub key: ChangedKey,
    /// The author, for NOLOOP.
    pub author: Option<ClientId>,
}

impl KeyChange {
    /// A change that may affect any key.
    pub(crate) fn anything() -> Self {
        Self { key: ChangedKey::All, author: None }
    }
}

impl Observers {
    /// Remembers the author of a write that is being forwarded, for NOLOOP.
    pub(crate) fn record_writer(&mut self, group: GroupId, sequence: u64, waiter: Waiter) {
        self.noloop_writers.extend(waiter.author().map(|client| ((group, sequence), client)));
    }

    /// The local client that issued an operation, whether this node forwarded it or proposed it directly.
    fn take_writer(
        &mut self,
        env: &Env,
        group: GroupId,
        from: Option<RequestId>,
        waiter: Waiter,
    ) -> Option<ClientId> {
        if let Some(from) = from.filter(|from| from.session == env.session()) {
            let client = self.noloop_writers.remove(&(group, from.sequence));
            // Lower sequences have been applied, or never will be.
            while let Some((&key, _)) = self.noloop_writers.range((group, 0)..(group, from.sequence)).next() {
                self.noloop_writers.remove(&key);
            }
            return client;
        }
        waiter.author()
    }
}

/// Queues an operation's changed keys for `take_key_changes`.
pub(crate) fn record_changes(
    cx: &mut Context,
    group: GroupId,
    from: Option<RequestId>,
    waiter: Waiter,
    changed: Vec<ChangedKey>,
) {
    if base::bug!(cx.env.config().bugs.followers_invalidate_nothing) && waiter == Waiter::None {
        return;
    }
    let author = cx.shared.observers.take_writer(cx.env, group, from, waiter);
    cx.shared.observers.key_changes.extend(changed.into_iter().map(|key| KeyChange { key, author }));
}
