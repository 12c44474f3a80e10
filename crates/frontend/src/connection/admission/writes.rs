//! Under a memory cap, a gateway's large writes reserve their memory until they are answered
//! (`docs/decisions/0060-memory.md`). Small writes are bounded by the load limit.

use super::{Admitter, COST_MAX, Class};
use crate::connection::Connections;
use command::{Scope, Spec, id};
use env::WRITE_COPIES;
use env::request::ConnectionId;

/// A write or a transaction counts as large above this size.
const SMALL_BYTES_MAX: usize = (COST_MAX as usize) << 10;

/// The size of a large write, or `None` for any other command. EXEC has the size `transaction_bytes`.
#[inline]
fn large_write_bytes(spec: &Spec, bytes: usize, transaction_bytes: usize) -> Option<u64> {
    let bytes = if spec.id == id::EXEC { transaction_bytes } else { bytes };
    let may_write = || spec.id == id::EXEC || spec.is_write() || spec.scope == Scope::Script;
    (bytes > SMALL_BYTES_MAX && may_write()).then_some(bytes as u64)
}

impl Admitter<'_> {
    /// Whether a command of `bytes` is a large write that must wait for memory.
    #[inline]
    pub(super) fn must_await_writes(&self, connection: ConnectionId, args: &[&[u8]], bytes: usize) -> bool {
        let admission = &self.connections.admission;
        // A transaction that is resumed from an output queue was already admitted as a write. If it had to
        // win both budgets at the same moment, it could starve.
        if admission.is_open_to(Class::Writes, connection)
            || matches!(admission.admitted, Some((it, Class::Output | Class::SlowOutput)) if it == connection)
        {
            return false;
        }
        self.connections.at(connection).zip(command::resolve(args).ok()).is_some_and(|(client, spec)| {
            (spec.id == id::EXEC || !client.transaction.in_multi())
                && large_write_bytes(spec, bytes, client.transaction.bytes()).is_some()
        })
    }

    /// Reserves the memory of the command of `bytes` that was just dispatched, if it is a large write.
    #[inline]
    pub(super) fn reserve_write(&mut self, connection: ConnectionId, bytes: usize, is_pending: bool) {
        let Connections { clients, admission, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let queued = std::mem::replace(&mut client.share.transaction_bytes, client.transaction.bytes());
        if is_pending && let Some(bytes) = large_write_bytes(client.current, bytes, queued) {
            let budget = &mut admission.budgets[Class::Writes];
            // The limit also follows the peers, so it may have changed.
            budget.limit = self.env.budget_bytes().map_or(u64::MAX, |bytes| bytes / 2);
            budget.add(&mut client.share.writes, bytes * WRITE_COPIES);
        }
    }
}
