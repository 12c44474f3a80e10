//! The SIHAI command: cluster status, the nodes' reports, node removal and backups, which have no Redis
//! equivalent.

use super::{CommandResult, lossy};
use crate::args::parse_number;
use crate::auth::log::Context;
use crate::connection::Connections;
use crate::diagnostics::inspector::Inspector;
use crate::frontend::Frontend;
use base::NodeId;
use catalog::command::CatalogCommand;
use catalog::state::setting;
use command::Spec;
use env::request::ConnectionId;
use env::wire::gather::Topic;
use status::json::status_json;
use std::borrow::Cow;

impl Inspector<'_> {
    /// The reply to SIHAI STATUS. A user who may read all keys also learns in which keys replicas differ.
    fn status_for_user(&self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> String {
        let mut status = self.status(self.env.now());
        let reads_all_keys = reads_all_keys(self.connections, connection, spec, args);
        let recorded =
            self.raft.catalog().and_then(|catalog| catalog.comparison()).filter(|_| reads_all_keys);
        if let (Some(shown), Some(recorded)) = (&mut status.comparison, recorded) {
            shown.differences = recorded.differences;
        }
        status_json(&status)
    }
}

impl Frontend<'_> {
    pub(super) fn sihai_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match spec.short_name() {
            "status" => {
                let text = self.inspector().status_for_user(connection, spec, args);
                self.reply(connection).with(|reply| reply.text(&text));
                Ok(())
            }
            "gather" => self.gather(connection, &args[2..]),
            "verify" => self.request_comparison(connection, args),
            "split" => self.placer().split_shard(connection, args),
            "move" => self.placer().move_replica(connection, args),
            "leader" => self.placer().prefer_leader(connection, args),
            "rebuild" => self.placer().rebuild_replica(connection, args),
            "backup" => self.backup_commands().backup_command(connection, args),
            "restore" => self.backup_commands().restore_command(connection, args),
            "remove" => self.placer().remove_node(connection, args),
            _ => self.reply(connection).help("sihai"),
        }
    }

    fn request_comparison(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let last = self.raft.catalog().map_or(0, |catalog| catalog.comparison_request());
        // Using the clock keeps the number above earlier requests that this node hasn't applied yet.
        let request = (last + 1).max(self.env.agreed_wall().0);
        let change =
            CatalogCommand::Set { key: setting::COMPARISON_REQUEST.into(), value: request.to_string() };
        if let Some(ticket) = self.changer().begin(connection, args) {
            self.changer().propose_for(ticket, &change, Some(format!(":{request}\r\n").into()));
        }
        Ok(())
    }

    fn gather(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        self.state.history.exclude_command();
        let topic = match (args[0].to_ascii_lowercase().as_slice(), &args[1..]) {
            (b"status", []) => Topic::Status,
            (b"history", []) => Topic::History { since_ms: 0 },
            (b"history", [since]) => {
                let since_ms = parse_number::<u64>(since);
                let error = || format!("ERR '{}' is not a time in Unix milliseconds", lossy(since));
                Topic::History { since_ms: since_ms.ok_or_else(error)? }
            }
            (b"transactions", []) => Topic::Transactions,
            (b"slowlog", []) => self.require_slow_log(connection).map(|()| Topic::SlowLog)?,
            (b"clients", []) => self.require(connection, &[b"client", b"list"]).map(|()| Topic::Clients)?,
            _ => {
                return Err(
                    "ERR SIHAI GATHER takes STATUS, HISTORY [since-unix-ms], TRANSACTIONS, SLOWLOG or CLIENTS".into(),
                );
            }
        };
        self.begin_gather(connection, topic);
        Ok(())
    }

    /// Fails unless the client's user may run this command.
    fn require(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let spec = command::resolve(args).expect("the command is in the table");
        let Some(denied) = self.connections.acl_denial(connection, spec, args) else { return Ok(()) };
        self.log_acl_denial(connection, spec, args, denied, Context::Toplevel);
        Err(denied.text(spec).into())
    }

    /// Fails unless the client's user may see the slow log, whose entries hold any key's name and values.
    fn require_slow_log(&mut self, connection: ConnectionId) -> CommandResult {
        let args: &[&[u8]] = &[b"slowlog", b"get"];
        self.require(connection, args)?;
        let spec = command::resolve(args).expect("the command is in the table");
        if reads_all_keys(self.connections, connection, spec, args) {
            return Ok(());
        }
        Err("NOPERM the slow log holds keys and values, so it takes a user who may read all keys".into())
    }
}

/// Whether the client's user may run this command, and may read all keys.
fn reads_all_keys(connections: &Connections, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
    connections
        .at(connection)
        .is_some_and(|client| client.user().covers_prefixes(spec, args, &[Vec::new()], false))
}

pub(super) fn parse_node_id(id: &[u8]) -> Result<NodeId, Cow<'static, str>> {
    let number = parse_number::<u32>(id).filter(|number| *number > 0);
    let error = || format!("ERR '{}' is no node's id: ids are the numbers of SIHAI STATUS", lossy(id)).into();
    number.map(NodeId).ok_or_else(error)
}
