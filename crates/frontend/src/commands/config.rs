//! The CONFIG command. Its parameters are in `crate::config`.

use super::CommandResult;
use crate::config::replication::check_replication;
use crate::config::{ConfigChange, ConfigCommand, write_get_reply};
use crate::connection::reply::SHORT_REPLY_BYTES_MAX;
use crate::frontend::Frontend;
use catalog::command::{CatalogCommand, Setting};
use env::request::ConnectionId;
use env::stats::Counters;
use resp::Writer;

const HELP: [&str; 11] = [
    "CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    Return parameters matching the glob-like patterns and their values.",
    "SET <directive> <value> [<directive> <value> ...]",
    "    Set the configuration directives; those of data and users on all nodes, others on this one.",
    "RESETSTAT",
    "    Reset the statistics reported by the INFO command.",
    "REWRITE",
    "    Refused: a node's own settings come from its command line and file.",
    "HELP",
    "    Print this help.",
];

impl Frontend<'_> {
    pub(super) fn config_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let Some(meta) = self.raft.catalog() else {
            return Err("TRYAGAIN not executed: this node has not heard from its cluster yet; retry".into());
        };
        match ConfigCommand::parse(&args[1..], self.env.config(), meta)? {
            ConfigCommand::Get(patterns) => {
                let mut bytes = Vec::with_capacity(SHORT_REPLY_BYTES_MAX);
                let Some(client) = self.connections.get(connection) else { return Ok(()) };
                write_get_reply(
                    &patterns,
                    self.env.config(),
                    meta,
                    &mut Writer::new(&mut bytes, client.protocol()),
                );
                self.reply(connection).with(|reply| reply.raw(&bytes));
            }
            ConfigCommand::Set(changes) => {
                let settings: Vec<Setting> =
                    changes.iter().filter_map(ConfigChange::cluster_setting).collect();
                if settings.is_empty() {
                    self.apply_node_config(&changes);
                    return self.reply(connection).ok();
                }
                let places = check_replication(self.env, self.raft, &settings)?;
                // All or nothing: `finish_config_set` applies the node-local settings once the cluster-wide
                // ones are committed.
                let change = CatalogCommand::SetAll { settings };
                if places {
                    return self.placer().change_placement(
                        connection,
                        args,
                        change,
                        changes.contains(&ConfigChange::Overcommit),
                    );
                }
                self.changer().propose(connection, args, &change);
            }
            ConfigCommand::ResetStat => {
                self.state.history.save_counters(self.connections, self.env);
                *self.env.counters_mut() =
                    Counters { clients: self.env.counters().clients, ..Counters::default() };
                self.connections.errors_mut().clear();
                self.reset_freed();
                self.state.rates = Default::default();
                self.state.acl_log.reset_counts();
                self.connections.stats_mut().clear_calls();
                return self.reply(connection).ok();
            }
            ConfigCommand::Help => self.reply(connection).lines(&HELP),
        }
        Ok(())
    }
}
