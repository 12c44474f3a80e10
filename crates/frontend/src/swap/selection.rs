//! Completes a SELECT by name that this node couldn't confirm: a swap that it has missed may have given the
//! name another number.
//!
//! Such a SELECT succeeds, because a client that ignored its error would go on in the previous database. The
//! first command that uses the selection resolves the name, or fails.

use super::hold::uses_selected;
use crate::frontend::Frontend;
use bytes::Bytes;
use command::{Spec, id};
use env::request::ConnectionId;

const DROPPED: &[u8] =
    b"-ERR the database that this connection selected has been dropped; SELECT another\r\n";

impl Frontend<'_> {
    /// True if a command must wait until its connection's database is resolved. An error is its reply.
    #[cold]
    pub(crate) fn must_resolve_selection(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
    ) -> Result<bool, Bytes> {
        let reads_slots = matches!(
            spec.id,
            id::CLUSTER_COUNTKEYSINSLOT | id::CLUSTER_GETKEYSINSLOT | id::CLUSTER_SLOT_STATS
        );
        // A command that is routed again came before the SELECT.
        let Some(client) = self.connections.at(connection).filter(|it| !it.reroute.has_backlog()) else {
            return Ok(false);
        };
        let Some(name) = client.unresolved_name.clone().filter(|_| uses_selected(spec) || reads_slots) else {
            return Ok(false);
        };
        if let Some(error) = client.failure() {
            // Otherwise each command of a pipeline would wait for a timeout of its own.
            return Err(error.to_resp());
        }
        let select = command::lookup(b"select").expect("SELECT is in the table");
        if self.must_wait_for_mapping(connection, select, &[b"select", &name])? {
            return Ok(true);
        }
        let index = self.database_index_of(&name).ok_or(DROPPED)?;
        if let Some(client) = self.connections.get(connection) {
            (client.database, client.unresolved_name) = (index, None);
        }
        Ok(false)
    }
}
