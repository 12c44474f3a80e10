//! `SYNC` and `PSYNC`: an RDB file of all shards (`rdb`), followed by the replication stream (`stream`).
//! `replconf` is the preceding handshake, and `needs` decides whether a Redis replica supports the data.

use crate::connection::Connections;
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use base::OrdMap;
use command::{Spec, id};
use coordinator::Coordinator;
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use stream::{Address, ReplicationStream};

mod needs;
mod rdb;
mod replconf;
mod stream;

pub(crate) use replconf::ReplConf;

/// The exports in progress, and the replication stream.
#[derive(Debug, Default)]
pub(crate) struct SyncState {
    exports: OrdMap<u64, rdb::Export>,
    stream: ReplicationStream,
}

/// A handle on the exports, the replication stream and the layers that they use. It sees no other feature.
#[derive(Debug)]
pub struct Exporter<'a> {
    exports: &'a mut OrdMap<u64, rdb::Export>,
    stream: &'a mut ReplicationStream,
    connections: &'a mut Connections,
    env: &'a mut Env,
    raft: &'a mut MultiRaft,
    coordinator: &'a mut Coordinator,
}

impl SyncState {
    pub(crate) fn stream(&self) -> &ReplicationStream {
        &self.stream
    }

    /// Whether a client follows the replication stream, or is being sent an RDB file.
    pub(crate) fn serves(&self, client: ClientId) -> bool {
        self.stream.has(client) || self.exports.values().any(|export| export.client() == client)
    }
}

impl Frontend<'_> {
    /// Borrows the exporter.
    #[inline]
    pub fn exporter(&mut self) -> Exporter<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let SyncState { exports, stream } = &mut state.sync;
        Exporter { exports, stream, connections, env, raft, coordinator }
    }

    pub(crate) fn sync_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(client) = self.connections.at(connection) else { return Ok(()) };
        let (client, replconf, address) =
            (client.id(), client.replconf, Address::of(client.address(), client.replconf));
        if self.state.sync.serves(client) {
            // As in Redis, a repeated request gets no reply, which would land in the replication stream.
            return Ok(());
        }
        let may_continue = spec.id == id::PSYNC && !replconf.rdb_only;
        if !(may_continue && self.exporter().continue_follower(client, &address, replconf, args)) {
            let export_id = self.state.operation_ids.allocate();
            self.exporter().begin_export(export_id, connection, spec, address)?;
        }
        // An invalidation would land in the middle of the file.
        self.invalidator().disable_tracking(client);
        Ok(())
    }
}
