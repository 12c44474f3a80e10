//! Under a memory cap, a gateway's large writes take turns (`docs/decisions/0060-large-requests.md`). Each is
//! in memory several times until it is applied, and its cost doesn't grow with its size beyond `COST_MAX`.

use super::{COST_MAX, large_reads, window_load};
use crate::connection::Connections;
use crate::frontend::Frontend;
use command::{Scope, Spec, id};
use env::request::ConnectionId;

/// The class of the writers that wait.
pub(super) const CLASS: usize = 6;

/// A write is large if it, or its transaction, has more bytes.
const SMALL_BYTES_MAX: usize = (COST_MAX as usize) << 10;

/// The window is this part of the node's cap, or half of that for reads if that is more.
const WINDOWS_PER_CAP: u64 = 128;

/// The size of a command of `bytes`, if it is a large write. That of an EXEC is `transaction_bytes`.
#[inline]
fn large_write_bytes(spec: &Spec, bytes: usize, transaction_bytes: usize) -> Option<u64> {
    let bytes = if spec.id == id::EXEC { transaction_bytes } else { bytes };
    let may_write = || spec.id == id::EXEC || spec.is_write() || spec.scope == Scope::Script;
    (bytes > SMALL_BYTES_MAX && may_write()).then_some(bytes as u64)
}

impl Frontend<'_> {
    /// Whether a command of `bytes` is a large write, and it isn't its turn.
    #[inline]
    pub(super) fn must_await_write_turn(
        &self,
        connection: ConnectionId,
        args: &[&[u8]],
        bytes: usize,
    ) -> bool {
        let admission = &self.connections.admission;
        if admission.is_open_to(CLASS, connection) {
            return false;
        }
        let Some((client, spec)) = self.connections.at(connection).zip(command::resolve(args).ok()) else {
            return false;
        };
        // It had this turn before that of its reads, and would starve if it needed both at once.
        let has_had_turn =
            large_reads::CLASSES.iter().any(|it| admission.admitted == Some((connection, *it)));
        !has_had_turn
            && (spec.id == id::EXEC || !client.transaction.in_multi())
            && large_write_bytes(spec, bytes, client.transaction.bytes()).is_some()
    }

    /// Counts the command of `bytes` that was just dispatched.
    #[inline]
    pub(super) fn charge_large_write(
        &mut self,
        connection: ConnectionId,
        bytes: usize,
        read_window: u64,
        is_pending: bool,
    ) {
        let Connections { clients, admission, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let queued = std::mem::replace(&mut client.share.transaction_bytes, client.transaction.bytes());
        if is_pending && let Some(bytes) = large_write_bytes(client.current, bytes, queued) {
            let of_cap = self.env.config().memory_cap_bytes.map_or(0, |cap| cap / WINDOWS_PER_CAP);
            let load = window_load(bytes, of_cap.max(read_window / 2));
            client.share.large_writes += load;
            admission.classes[CLASS].load += load;
        }
    }
}
