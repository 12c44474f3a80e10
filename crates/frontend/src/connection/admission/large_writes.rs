//! Under a memory cap, a gateway's large writes take turns (`docs/decisions/0060-large-reads.md`). Each is in
//! memory several times until it is applied, and its cost doesn't grow with its size beyond `COST_MAX`.

use super::{Admission, COST_MAX, Share, large_reads, window_load};
use crate::connection::Connections;
use crate::frontend::Frontend;
use command::{Scope, Spec, id};
use env::Env;
use env::request::ConnectionId;

/// The class of the writers that wait.
pub(super) const CLASS: usize = 6;

/// A write is large if its arguments, or those of its transaction, have more bytes.
const SMALL_BYTES_MAX: u64 = COST_MAX << 10;

const WINDOWS_PER_CAP: u64 = 128;

/// A connection's writes that count for the window.
#[derive(Debug, Default)]
pub(super) struct LargeWrites {
    /// The size of its transaction before the EXEC.
    queued_bytes: u64,
    /// The part of the window that its pending ones take.
    load: u64,
}

/// The size of a command that may write. That of an EXEC is `queued_bytes`.
#[inline]
fn written_bytes(spec: &Spec, args: &[&[u8]], queued_bytes: u64) -> u64 {
    match spec.id {
        id::EXEC => queued_bytes,
        _ if spec.is_write() || spec.scope == Scope::Script => args.iter().map(|arg| arg.len() as u64).sum(),
        _ => 0,
    }
}

/// The bytes of large writes that may be in flight, if this node or a peer has a memory cap.
fn window_bytes(env: &Env) -> Option<u64> {
    let of_cap = env.config().memory_cap_bytes.map_or(0, |cap| cap / WINDOWS_PER_CAP);
    Some(of_cap.max(env.reply_window_bytes()? / 2))
}

impl Admission {
    /// Gives back the load of one in `commands` of a connection's pending commands.
    #[inline]
    pub(super) fn release_large_writes(&mut self, share: &mut Share, commands: u64) {
        if share.large_writes.load > 0 {
            let load = share.large_writes.load / commands;
            share.large_writes.load -= load;
            self.classes[CLASS].load -= load;
        }
    }
}

impl Frontend<'_> {
    /// Whether a command is a large write, and it isn't its turn.
    #[inline]
    pub(super) fn must_await_write_turn(&self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let admission = &self.connections.admission;
        if admission.is_open_to(CLASS, connection) {
            return false;
        }
        let Some((client, spec)) = self.connections.at(connection).zip(command::resolve(args).ok()) else {
            return false;
        };
        // It had this turn before that of its reads, and would starve if it needed both at once.
        let has_had_turn = admission.admitted == Some(connection)
            && large_reads::CLASSES.contains(&client.share.awaited_class);
        !has_had_turn
            && (spec.id == id::EXEC || !client.transaction.in_multi())
            && written_bytes(spec, args, client.transaction.bytes() as u64) > SMALL_BYTES_MAX
    }

    /// Counts the command that was just dispatched.
    #[inline]
    pub(super) fn charge_large_write(&mut self, connection: ConnectionId, args: &[&[u8]], is_pending: bool) {
        let Some(window) = window_bytes(self.env) else { return };
        let Connections { clients, admission, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let writes = &mut client.share.large_writes;
        let queued_bytes = std::mem::replace(&mut writes.queued_bytes, client.transaction.bytes() as u64);
        let bytes = written_bytes(client.current, args, queued_bytes);
        if is_pending && bytes > SMALL_BYTES_MAX {
            writes.load += window_load(bytes, window);
            admission.classes[CLASS].load += window_load(bytes, window);
        }
    }
}
