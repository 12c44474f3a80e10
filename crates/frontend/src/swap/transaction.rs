//! The swap of a transaction, as EXEC sees it. EXEC calls `prepare_swap` before the commands on keys,
//! `commit_swap` at each SWAPDB, and `release_swap` at the end.

use super::abandoned::swap_receipt_shard;
use super::{Kind, Stage, Swap, Swapper, Swaps};
use crate::connection::Connections;
use base::{DatabaseId, GroupId, MappingEpoch};
use catalog::state::databases::{is_available, is_consistent};
use catalog::state::swaps::Pair;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::Receipt;
use shard::state_machine::mapping::swap_receipt;

/// The error of a command in an interrupted EXEC, which might now see a different mapping of databases than
/// the mapping at its place in the transaction.
pub(super) const OVERTAKEN: &str = "-TRYAGAIN this command was not executed: EXEC was interrupted, and it might now reach \
                                    the wrong database. The transaction's commands on keys were executed\r\n";

impl Swaps {
    /// Whether a client's EXEC may commit a swap.
    pub(crate) fn has_prepared_swap(&self, connections: &Connections, connection: ConnectionId) -> bool {
        self.own_swap(connections, connection).is_some_and(|swap| swap.began_at.is_some())
    }

    /// If a swap is bound to a client's transaction, the receipt to record and the receipt's shard.
    pub(crate) fn swap_receipt_of(
        &self,
        connections: &Connections,
        raft: &MultiRaft,
        connection: ConnectionId,
    ) -> Option<(GroupId, Receipt<'static>)> {
        let fence =
            self.own_swap(connections, connection).filter(|swap| swap.kind == Kind::Bound)?.began_at?;
        Some((swap_receipt_shard(raft), swap_receipt(fence)))
    }

    /// The epoch for a client's operation on a database. A transaction passes the fences of its own swap.
    pub(crate) fn client_epoch(
        &self,
        connections: &Connections,
        raft: &MultiRaft,
        connection: ConnectionId,
        database: DatabaseId,
    ) -> MappingEpoch {
        match self.own_swap(connections, connection) {
            Some(Swap { stage: Stage::Fenced(fence, _), .. }) => raft.mapping_epoch(database).max(*fence),
            _ => raft.mapping_epoch(database),
        }
    }

    /// The error for a command of an EXEC that may see the wrong mapping of databases: an earlier SWAPDB has
    /// failed, or another node has already committed a later SWAPDB.
    pub(crate) fn swap_order_error(
        &self,
        connections: &Connections,
        raft: &MultiRaft,
        connection: ConnectionId,
    ) -> Option<&'static str> {
        let swap = self.own_swap(connections, connection)?;
        let is_lost = match swap.stage {
            _ if swap.request.is_some() => true,
            Stage::Fenced(fence, _) => swap.is_decided() && raft.view().swaps.epoch() > fence,
            Stage::Failed(_) => true,
            _ => false,
        };
        is_lost.then_some(OVERTAKEN)
    }

    fn own_swap(&self, connections: &Connections, connection: ConnectionId) -> Option<&Swap> {
        self.by_client.get(&connections.at(connection)?.id())
    }
}

impl Swapper<'_> {
    /// Fences the databases that a client's EXEC will swap. Returns false until the fences are logged, and
    /// then resumes the client. `has_keys` says that the transaction uses or watches keys.
    pub(crate) fn prepare_swap(
        &mut self,
        connection: ConnectionId,
        pairs: Vec<Pair>,
        has_keys: bool,
    ) -> Result<bool, RequestError> {
        let Some(client) = self.connections.get(connection) else { return Ok(false) };
        let kind = match self.raft.database(client.database()).filter(|it| has_keys && !is_available(*it)) {
            Some(database) if is_consistent(database) => Kind::Bound,
            Some(_) => Kind::Local,
            None => Kind::Unbound,
        };
        let (view, swaps) = (self.raft.view(), &mut self.swaps.by_client);
        let swap =
            swaps.entry(client.id()).or_insert_with(|| Swap::new(kind, pairs.clone(), client.arrived()));
        match &swap.stage {
            // A change of permissions or databases has changed the transaction meanwhile.
            _ if (swap.kind, &swap.pairs) != (kind, &pairs) => return Err(RequestError::Interrupted),
            Stage::Failed(error) => return Err(error.clone()),
            Stage::Fenced(fence, _) if view.swaps.epoch() > *fence => swap.stage = Stage::Waiting(view.as_of),
            Stage::Fenced(fence, _) => {
                swap.began_at = Some(*fence);
                return Ok(true);
            }
            _ => {}
        }
        client.hold();
        self.advance_swaps();
        Ok(false)
    }

    /// Runs a transaction's SWAPDB, by committing the first `count` of the prepared pairs.
    pub(crate) fn commit_swap(&mut self, connection: ConnectionId, args: &[&[u8]], count: usize) {
        let reply = match self.swaps.own_swap(self.connections, connection) {
            Some(swap) if swap.committed >= count => "+OK\r\n".into(),
            Some(Swap { stage: Stage::Failed(error), .. }) => error.to_resp(),
            // An earlier SWAPDB is unresolved, although an outage has already given it an error reply.
            Some(Swap { request: Some(_), .. }) => RequestError::Unknown.to_resp(),
            Some(_) => {
                let Some(ticket) = self.changer().begin(connection, args) else { return };
                self.swaps.by_client.entry(ticket.client()).and_modify(|swap| {
                    (swap.request, swap.since) = (Some((ticket, count)), self.env.now());
                });
                return self.advance_swaps();
            }
            None => RequestError::Interrupted.to_resp(),
        };
        self.connections.reply_now(connection, |out| out.extend_from_slice(&reply));
    }

    /// Forgets the swap of a client's EXEC, if there is one. A swap that isn't committed is abandoned.
    #[inline]
    pub(crate) fn release_swap(&mut self, client: ClientId) {
        if self.swaps.by_client.get(&client).is_none_or(|swap| swap.kind == Kind::Alone) {
            return;
        }
        let Some(swap) = self.swaps.by_client.remove(&client) else { return };
        if let Some((ticket, _)) = swap.request {
            self.changer().finish(ticket, &RequestError::Unknown.to_resp());
        }
        if swap.holds_local {
            self.refresh_hold();
        }
        self.end_abandoned_swap();
    }
}
