//! `FCALL_RO … ALLSHARDS`: checks the call and hands it to the coordinator.

use crate::frontend::Frontend;
use bytes::Bytes;
use command::{Spec, id};
use coordinator::map_reduce::MapReduceCall;
use env::Io;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use script::Flags;

/// The keyword that replaces the number of keys.
const ALL_SHARDS: &[u8] = b"allshards";

/// The complete error text for ALLSHARDS inside MULTI.
pub(crate) const NOT_IN_MULTI: &str =
    "ERR ALLSHARDS can't be part of a transaction: its reads are not atomic";

/// Whether a command is an ALLSHARDS call.
pub(crate) fn is_map_reduce(spec: &Spec, args: &[&[u8]]) -> bool {
    matches!(spec.id, id::FCALL | id::FCALL_RO) && args[2].eq_ignore_ascii_case(ALL_SHARDS)
}

impl Frontend<'_> {
    /// Starts an ALLSHARDS call, or replies with an error.
    pub(crate) fn call_map_reduce(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) {
        if let Err(error) = self.begin_map_reduce(connection, spec, args) {
            self.connections.reply_error(connection, error);
        }
    }

    fn begin_map_reduce(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<(), String> {
        let [_, function, _, merge, arguments @ ..] = args else {
            return Err("ERR name a second function, which merges all results into one reply: FCALL_RO function ALLSHARDS merge \
                        [argument ...]"
                .into());
        };
        if !spec.is_readonly() {
            return Err("ERR ALLSHARDS takes FCALL_RO: what runs at every shard only reads".into());
        }
        let (library, function) = read_only_function(self.raft, function)?;
        let (library_of_merge, merge) = read_only_function(self.raft, merge)?;
        if library != library_of_merge {
            return Err(format!("ERR '{function}' and '{merge}' aren't in the same library"));
        }
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        if !client.unrestricted() {
            return Err(
                "NOPERM ALLSHARDS reads all keys: it takes a user who may run every command on every key"
                    .into(),
            );
        }
        let (index, protocol) = (client.database(), client.protocol());
        let missing = || self.raft.replicas().missing_database_error(index).into_owned();
        let database = self.raft.database(index).ok_or_else(missing)?;
        let ticket = self.connections.suspend_for_reply(connection);
        let arguments = arguments.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        let io = &mut Io::new(self.env, self.connections);
        let call = MapReduceCall { ticket, protocol, database, library, function, merge, arguments };
        self.coordinator.start_map_reduce(io, self.raft, call);
        Ok(())
    }
}

/// Looks up a function that must be read-only. Returns its library's source and its name.
fn read_only_function(raft: &MultiRaft, name: &[u8]) -> Result<(Bytes, String), String> {
    let found = str::from_utf8(name).ok().and_then(|name| raft.catalog()?.scripts().function(name));
    let (library, function) = found.ok_or("ERR Function not found")?;
    if !function.flags.has(Flags::NO_WRITES) {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    Ok((library.clone(), function.name.clone()))
}
