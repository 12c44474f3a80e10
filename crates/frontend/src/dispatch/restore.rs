//! Converts a RESTORE payload from a newer Redis or from Valkey before it is queued or logged, so that
//! replicas of every release apply it identically.

use crate::connection::Connections;
use crate::frontend::Frontend;
use base::meter::{Account, Meter};
use command::Spec;
use env::Env;
use env::request::ConnectionId;
use keyspace::rdb;
use multiraft::MultiRaft;
use shard::errors::RequestError;

impl Frontend<'_> {
    /// The arguments that replace those of a command, if it is a RESTORE whose payload must be converted. If
    /// the conversion fails, the command has been rejected with the returned error.
    #[inline]
    pub(super) fn convert_if_restore(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<Option<Vec<Vec<u8>>>, RequestError> {
        if !spec.is_restore() {
            return Ok(None);
        }
        portable_restore(self.connections, self.env, self.raft, connection, args).inspect_err(|error| {
            self.connections.reject(connection, error);
            self.record_rejected(connection, spec);
        })
    }
}

/// The arguments of a RESTORE with its payload converted, or `None` if that payload stays as it is. The
/// conversion may decode the whole value, so it fails if a memory cap leaves no room for that.
fn portable_restore(
    connections: &Connections,
    env: &Env,
    raft: &MultiRaft,
    connection: ConnectionId,
    args: &[&[u8]],
) -> Result<Option<Vec<Vec<u8>>>, RequestError> {
    let Some(dump) = args.get(3).filter(|dump| rdb::is_foreign_dump(dump)) else { return Ok(None) };
    let account = raft.memory().least_allowance(env).map(Account::new);
    if account.is_some() {
        rdb::charge_dump(dump, Meter::of(&account)).map_err(RequestError::of_overdraft)?;
    }
    let Some(dump) = rdb::portable_dump(dump) else { return Ok(None) };
    connections.check_request_size(env, raft, connection, dump.len(), args.len())?;
    let owned = |arg: &&[u8]| arg.to_vec();
    Ok(Some(args[..3].iter().map(owned).chain([dump]).chain(args[4..].iter().map(owned)).collect()))
}
