//! Under a memory cap, writes to available databases wait while too many of this node's deltas are on their
//! way to its peers.

use super::Class;
use super::growth::may_grow;
use crate::frontend::Frontend;
use catalog::state::databases::is_available;
use command::id;
use env::request::ConnectionId;

impl Frontend<'_> {
    /// Whether a command may add data to an available database, and must wait for earlier writes to spread.
    #[inline]
    pub(super) fn must_await_deltas(&self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let admission = &self.connections.admission;
        if admission.is_open_to(Class::Deltas, connection) {
            return false;
        }
        self.connections.at(connection).zip(command::resolve(args).ok()).is_some_and(|(client, spec)| {
            may_grow(spec)
                && (spec.id == id::EXEC || !client.transaction.in_multi())
                && self.raft.database(client.database()).is_some_and(is_available)
        })
    }

    /// Updates the budget from the replicator's count.
    #[inline]
    pub(in crate::connection) fn count_deltas(&mut self) {
        let (bytes, limit) = self.available.bytes_in_flight(self.env).unwrap_or((0, u64::MAX));
        let admission = &mut self.connections.admission;
        admission.budgets[Class::Deltas].limit = limit;
        admission.budgets[Class::Deltas].resize(&mut admission.deltas, bytes);
    }
}
