//! Confirms a SELECT by name that this node has served without reading the current catalog. A swap that the
//! node has missed may have given the name another number.
//!
//! Such a SELECT succeeds, because a client that ignored its error would go on in the previous database. But
//! no command uses the selection until it is confirmed. If the database has been swapped by then, the
//! selection stays unusable: a swap before the SELECT and a swap after it can't be told apart, and they lead
//! to different databases.

use super::hold::uses_selected;
use crate::connection::Connections;
use crate::databases::database_index_of;
use crate::frontend::Frontend;
use base::{DatabaseId, DatabaseIndex, MappingEpoch};
use bytes::Bytes;
use command::{Spec, id};
use env::request::ConnectionId;
use multiraft::MultiRaft;

const MOVED: &[u8] =
    b"-ERR not executed: this connection selected its database by name while this node was cut \
      off, and that database has been swapped or dropped. Send SELECT again\r\n";

/// A connection's selected database.
#[derive(Debug)]
pub(crate) struct Selection {
    index: DatabaseIndex,
    unconfirmed: Option<Box<UnconfirmedSelection>>,
}

impl Selection {
    pub(crate) fn new(index: DatabaseIndex) -> Self {
        Self { index, unconfirmed: None }
    }

    pub(crate) fn index(&self) -> DatabaseIndex {
        self.index
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }
}

/// A selection by name that used a catalog which may have been stale.
#[derive(Clone, Debug)]
struct UnconfirmedSelection {
    name: Bytes,
    database: DatabaseId,
    epoch: MappingEpoch,
}

impl Frontend<'_> {
    /// True if a command must wait until the connection's selection is confirmed. `Err` is its reply.
    #[cold]
    pub(crate) fn must_confirm_selection(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
    ) -> Result<bool, Bytes> {
        let is_used = uses_selected(spec)
            || matches!(
                spec.id,
                id::CLUSTER_COUNTKEYSINSLOT | id::CLUSTER_GETKEYSINSLOT | id::CLUSTER_SLOT_STATS
            );
        // A command that is dispatched again was sent before the SELECT.
        let Some(client) = self.connections.at(connection).filter(|it| !it.reroute.has_backlog()) else {
            return Ok(false);
        };
        // Confirm before a SWAPDB too, since the selection couldn't be confirmed after the swap.
        let Some(selection) =
            client.selection.unconfirmed.clone().filter(|_| is_used || spec.id == id::SWAPDB)
        else {
            return Ok(false);
        };
        if let Some(error) = client.failure() {
            // Otherwise each command of a pipeline would wait for a timeout of its own.
            return Err(error.to_resp());
        }
        if self.raft.database(client.database()) != Some(selection.database)
            || self.raft.view().swaps.has_moved(selection.database, selection.epoch)
        {
            self.state.catalog_syncs.forget(client.id());
            return if is_used { Err(MOVED.into()) } else { Ok(false) };
        }
        let select = command::lookup(b"select").expect("SELECT is in the table");
        let must_wait = self.must_wait_for_mapping(connection, select, &[b"select", &selection.name])?;
        if let Some(client) = self.connections.get(connection).filter(|_| !must_wait) {
            client.selection.unconfirmed = None;
        }
        Ok(must_wait)
    }
}

/// Records that a connection has just selected this name without a catalog read barrier.
pub(crate) fn record_unconfirmed_selection(
    connections: &mut Connections,
    raft: &MultiRaft,
    connection: ConnectionId,
    name: &[u8],
) {
    let database = database_index_of(raft, name).and_then(|index| raft.database(index));
    let Some((client, database)) = connections.get(connection).zip(database) else { return };
    let (name, epoch) = (Bytes::copy_from_slice(name), raft.view().swaps.epoch());
    client.selection.unconfirmed = Some(Box::new(UnconfirmedSelection { name, database, epoch }));
}
