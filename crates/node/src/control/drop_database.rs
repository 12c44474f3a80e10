//! Dropping a database, or ending its current mode. Every group that stores part of the database logs a fence
//! against the database, and reports the fence to the catalog. The requesting client is answered once the
//! catalog has the result.
//!
//! The remaining work is derived from the catalog alone, so any node may fail at any step.

use crate::Node;
use base::{DatabaseId, Duration, GroupId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::state::databases::{Closing, Holder, is_consistent};
use env::request::Waiter;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::fences::FenceAction;

/// A fence that has had no result for this long is proposed again.
const FENCE_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// This node's part in the database drops in progress.
#[derive(Debug, Default)]
pub(crate) struct DatabaseDrops {
    /// Whether a database may have been dropped since the last cleanup.
    needs_cleanup: bool,
    /// When a fence was last proposed, by group and drop number.
    proposed: OrdMap<(GroupId, u64), Time>,
}

impl DatabaseDrops {
    /// Makes the next tick look for dropped databases, because the catalog has changed.
    pub(crate) fn request_cleanup(&mut self) {
        self.needs_cleanup = true;
    }
}

impl Node {
    /// Proposes the outstanding fence changes in the groups that this node leads, including its local group.
    pub(crate) fn tick_database_drops(&mut self) {
        if self.drops.needs_cleanup {
            self.purge_dropped_databases();
        }
        if !self.raft.view().has_closing_database {
            return;
        }
        let Some(catalog) = self.raft.catalog() else { return };
        let (me, local, now) = (self.env.me(), self.raft.view().local_group, self.env.now());
        let mut due: Vec<(GroupId, DatabaseId, Closing)> = Vec::new();
        for record in catalog.databases().values() {
            let Some(closing) = record.closing() else { continue };
            for holder in catalog.holders(record).difference(&closing.acked) {
                match holder {
                    Holder::Shard(group) => due.push((*group, record.id, closing.clone())),
                    // Fencing removes expired keys, which is a CRDT write and needs this incarnation's final
                    // origin.
                    Holder::Node(node)
                        if *node == me && !self.available.has_final_origin(&self.env, &self.raft) =>
                    {
                        base::mark!("fence_waits_for_final_origin");
                    }
                    Holder::Node(node) if *node == me => due.push((local, record.id, closing.clone())),
                    Holder::Node(_) => {}
                }
            }
        }
        self.drops.proposed.retain(|_, at| now.since(*at) < FENCE_RETRY_INTERVAL);
        for (group, database, Closing { number, force, reopens, .. }) in due {
            let replica = self.raft.replica(group);
            let serves = replica.is_some_and(|replica| replica.is_serving());
            if !serves || self.drops.proposed.contains_key(&(group, number)) {
                continue;
            }
            self.drops.proposed.insert((group, number), now);
            let action = match (reopens, force) {
                (true, _) => FenceAction::Open,
                (false, true) => FenceAction::Clear,
                (false, false) => FenceAction::Close,
            };
            self.write(group, Waiter::Fence { database, number }, &Op::Fence { database, number, action });
        }
    }

    /// Permanently removes dropped databases from the local group, including deltas for them that arrive
    /// later.
    fn purge_dropped_databases(&mut self) {
        let local = self.raft.view().local_group;
        let Some(replica) = self.raft.replica(local) else { return };
        let Some(catalog) = self.raft.catalog().filter(|_| replica.is_serving()) else { return };
        let stored = replica.machine().keyspace().map(keyspace::Keyspace::database_ids).unwrap_or_default();
        let known = replica.machine().fences().closed().chain(stored).filter(|id| !is_consistent(*id));
        let dropped: OrdSet<DatabaseId> = known.filter(|id| catalog.is_dropped(*id)).collect();
        self.drops.needs_cleanup = false;
        for database in dropped {
            self.write(local, Waiter::None, &Op::Drop(database));
        }
    }

    /// Reports an applied fence change to the catalog. After a failure the fence is proposed again.
    pub(crate) fn handle_fence_result(
        &mut self,
        group: GroupId,
        (id, number): (DatabaseId, u64),
        reply: Result<Bytes, RequestError>,
    ) {
        let Ok(reply) = reply else { return };
        let Some(keys) = reply.first_chunk().map(|keys| u64::from_le_bytes(*keys)) else { return };
        let holder = if group == self.raft.view().local_group {
            Holder::Node(self.env.me())
        } else {
            Holder::Shard(group)
        };
        self.change_catalog(&CatalogCommand::Fenced { id, number, holder, keys });
    }
}
