//! Handlers of the commands that run on no shard: commands about the connection, this node, and its view of
//! the cluster.
//!
//! `run_node_command` is the entry point. Most handlers reply at once, in pipeline order. Catalog changes and
//! requests to shards or peers reply later.
//!
//! Replies and errors follow Redis. A field that has no true value in Sihai is omitted, never invented.

use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use command::Spec;
use env::request::ConnectionId;
use std::borrow::Cow;

pub(crate) mod acl;
mod admin;
pub(crate) mod backup;
mod client;
mod client_filter;
mod client_list;
mod cluster;
mod commandlog;
mod config;
mod connection;
mod database;
mod debug;
mod debug_journey;
mod hotkeys;
mod info;
mod latency;
pub(crate) mod pubsub;
mod replicas;
mod scripting;
mod server;
mod sihai;
mod tracking;

impl Frontend<'_> {
    /// Runs a command that needs no shard.
    pub(crate) fn run_node_command(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        let container = spec.name.split_once('|').map_or(spec.name, |(container, _)| container);
        let result = match container {
            _ if spec.group == command::spec::Group::PubSub => self.pubsub_command(connection, spec, args),
            _ if spec.group == command::spec::Group::Search => self.search_command(connection, spec, args),
            "acl" => self.acl_commands().run(connection, spec, args),
            "client" => self.client_command(connection, spec, args),
            "cluster" => self.cluster_command(connection, spec, args),
            "clusterscan" => self.scatterer().cluster_scan(connection, args),
            "sentinel" => self.sentinel_command(connection, spec, args),
            "sihai" => self.sihai_command(connection, spec, args),
            "monitor" => {
                self.monitoring().add(connection);
                Ok(())
            }
            "script" => self.loader().script_command(connection, spec, args),
            "function" => self.loader().function_command(connection, spec, args),
            "job" => self.jobs().run(connection, spec, args),
            "slowlog" => self.diagnostics().slowlog_command(connection, spec, args),
            "commandlog" => self.diagnostics().commandlog_command(connection, spec, args),
            "hotkeys" => self.diagnostics().hotkeys_command(connection, spec, args),
            "latency" => self.diagnostics().latency_command(connection, spec, args),
            "database" => self.database_command(connection, spec, args),
            "debug" => self.debug_command(connection, args),
            "info" | "time" | "lolwut" | "swapdb" | "wait" | "waitaof" | "command" | "config" | "memory" => {
                self.server_command(connection, spec, args)
            }
            "save" | "bgsave" | "bgrewriteaof" | "lastsave" | "role" | "replicaof" | "slaveof"
            | "failover" | "shutdown" | "module" | "pfselftest" => self.admin_command(connection, spec, args),
            "migrate" => self.migrator().migrate(connection, spec, args).map_err(Cow::Owned),
            "sync" | "psync" => self.sync_command(connection, spec, args),
            "replconf" => self.replconf_command(connection, args),
            "object" | "xgroup" | "xinfo" | "json.debug" => self.reply(connection).help(container),
            _ => self.connection_command(connection, spec, args),
        };
        if let Err(text) = result {
            self.connections.reply_error(connection, text);
        }
    }
}

/// A client's argument as text for an error message.
fn lossy(arg: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(arg)
}

/// True if an argument equals this keyword, ignoring case.
fn is(arg: &[u8], option: &str) -> bool {
    arg.eq_ignore_ascii_case(option.as_bytes())
}

/// Parses `on` or `off`.
fn on_off(arg: &[u8]) -> Result<bool, Cow<'static, str>> {
    match arg {
        _ if is(arg, "on") => Ok(true),
        _ if is(arg, "off") => Ok(false),
        _ => Err(syntax()),
    }
}

/// Redis's syntax error.
fn syntax() -> Cow<'static, str> {
    command::Error::Syntax.text().into_owned().into()
}
