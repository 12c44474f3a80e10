//! Keeps the order of blocked consumers across a SWAPDB. Each gateway moves its own consumers to the other
//! database when it learns of the swap. So the first consumers to arrive must wait for the other gateways'
//! consumers.

use super::{Registration, WAKEUP_TIMEOUT};
use base::{DatabaseId, OrdMap, OrdSet, Time};
use shard::wait::WaitToken;

/// The databases whose consumers aren't woken for now.
#[derive(Debug, Default)]
pub(super) struct SwapPause {
    databases: OrdSet<DatabaseId>,
    /// The consumers that have yet to change their database.
    awaited: OrdSet<WaitToken>,
    since: Time,
}

impl SwapPause {
    /// Pauses a database that a waiter leaves or enters.
    pub(super) fn add(&mut self, database: DatabaseId, waits: &OrdMap<WaitToken, Registration>, now: Time) {
        if self.databases.is_empty() {
            self.since = now;
        }
        if self.databases.insert(database) {
            let own = waits.iter().filter(|(_, it)| it.request.exclusive && it.database() == Some(database));
            self.awaited.extend(own.map(|(token, _)| token));
        }
    }

    pub(super) fn contains(&self, database: DatabaseId) -> bool {
        self.databases.contains(&database)
    }

    /// Stops waiting for a consumer that has moved, or has gone.
    pub(super) fn forget(&mut self, token: WaitToken) {
        self.awaited.remove(&token);
    }

    /// Ends the pause if no consumer is awaited any more, or if a gateway is late. Returns the databases
    /// whose pause has ended.
    pub(super) fn poll(&mut self, now: Time) -> OrdSet<DatabaseId> {
        let is_over = self.awaited.is_empty() || now.since(self.since) > WAKEUP_TIMEOUT;
        if is_over { std::mem::take(self).databases } else { OrdSet::new() }
    }
}
