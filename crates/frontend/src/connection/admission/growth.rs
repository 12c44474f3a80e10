//! Bounds the bytes of a gateway's writes in flight by the *growth quota*, the gateway's share of the free
//! memory. Otherwise a burst could take a node far above its limit, or make a small shard evict all its keys.

use super::{Admitter, Class, Turn};
use crate::connection::Connections;
use base::DatabaseId;
use command::{Flags, Scope, Spec, id};
use env::request::ConnectionId;
use multiraft::Growth;

/// The limit of `Class::Growth`. The growth quota differs between databases and changes over time. So a write
/// that takes some fraction of its own quota reserves the same fraction of this limit.
pub(super) const FULL_QUOTA: u64 = 1 << 30;

/// The assumed growth by a script or a copy. The guess is capped at half of the growth quota, so that one
/// slow command doesn't block all other writes.
const GUESSED_BYTES: u64 = 16 << 10;

/// The assumed growth by a copy of keys that this node has no replica of, also capped at half of the quota.
const UNKNOWN_BYTES: u64 = 1 << 20;

/// The maximum number of writes of unknown size that a connection may have in flight.
const UNKNOWN_WRITES_MAX: u64 = 8;

impl Admitter<'_> {
    /// Whether a command may add data, and must wait for room in the growth quota.
    pub(super) fn must_await_quota(&self, connection: ConnectionId, turn: &mut Turn, args: &[&[u8]]) -> bool {
        let admission = &self.connections.admission;
        turn.may_grow |= admission.is_next(Class::Growth, connection);
        let unknown = self.connections.at(connection).map_or(0, |client| client.share.unknown_writes);
        !(turn.may_grow && admission.has_room(Class::Growth) && unknown < UNKNOWN_WRITES_MAX)
            && command::resolve(args).is_ok_and(may_grow)
            && self.quota_of(connection).is_some()
    }

    /// Reserves a part of the growth quota for the command that was just dispatched.
    pub(super) fn charge_quota(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        bytes: usize,
        is_pending: bool,
    ) {
        let spec = self.connections.at(connection).map(|client| client.current).filter(|it| may_grow(it));
        let Some(spec) = spec else { return };
        let Some((database, quota)) = self.quota_of(connection) else { return };
        let guess = GUESSED_BYTES.min(quota / 2).max(bytes as u64);
        let growth = self.raft.estimate_growth(database, spec, args);
        let bytes = match growth {
            Growth::About(bytes) => bytes,
            Growth::Computed(copied) => guess.max(copied.min(quota / 2)),
            Growth::Unknown => guess.max(UNKNOWN_BYTES.min(quota / 2)),
        };
        let Connections { clients, admission, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let bytes = bytes + std::mem::take(&mut client.share.queued_bytes);
        let unknown = u64::from(growth == Growth::Unknown) + std::mem::take(&mut client.share.queued_unknown);
        if is_pending {
            let part = (bytes.saturating_mul(FULL_QUOTA) / quota).min(FULL_QUOTA);
            admission.budgets[Class::Growth].add(&mut client.share.growth, part);
            client.share.unknown_writes += unknown;
        } else if client.transaction.in_multi() {
            (client.share.queued_bytes, client.share.queued_unknown) = (bytes, unknown);
        }
    }

    fn quota_of(&self, connection: ConnectionId) -> Option<(DatabaseId, u64)> {
        let database = self.raft.database(self.connections.at(connection)?.database())?;
        Some((database, self.raft.memory().growth_quota(database, self.env.peers().len() + 1)?))
    }
}

pub(super) fn may_grow(spec: &Spec) -> bool {
    spec.flags.has(Flags::DENYOOM)
        || spec.id == id::EXEC
        || spec.scope == Scope::Script && !spec.is_readonly()
}
