//! The side effects of scripts: published messages, log lines, and the called commands for MONITOR and the
//! statistics. These effects are emitted only after the commit. Only CLIENT TRACKING sees a script's reads
//! before the commit.

use crate::auth::log::Context;
use crate::frontend::Frontend;
use bytes::Bytes;
use env::api::{ClientId, Level};
use env::request::ReplyTicket;
use env::wire::broadcast::BroadcastRequest;
use script::host::LogLevel;
use shard::error_counts::add_errors;
use shard::op::args_of;
use shard::scripting::call_log::CallLog;
use shard::scripting::effects::{Published, ScriptEffects};
use std::collections::BTreeSet;

impl Frontend<'_> {
    /// Tracks the keys that a client's scripts have accessed.
    pub(crate) fn track_script_accesses(
        &mut self,
        client: ClientId,
        mut keys: BTreeSet<Bytes>,
        written: BTreeSet<Bytes>,
    ) {
        let Some(tracker) = self.state.tracking.of(client) else { return };
        if tracker.broadcast {
            keys.extend(written);
        } else {
            self.trim_tracking_table();
            keys.iter().for_each(|key| self.state.tracking.mark(client, key));
        }
        let connection = self.connections.find(client);
        let index = connection
            .and_then(|connection| Some(self.connections.get(connection)?.database()))
            .unwrap_or_default();
        for key in &keys {
            if !self.observes_changes(self.raft.group_at(index, key)) {
                self.invalidate(client, Some(&[key]));
            }
        }
    }

    /// Adds scripts' calls to the statistics, and sends them to MONITOR clients.
    fn report_script_calls(&mut self, calls: CallLog) {
        for (id, count) in calls.counts {
            let Some(spec) = command::by_id(id) else { continue };
            self.connections.stats_mut().record_script_calls(
                spec,
                count.calls.into(),
                count.failed.into(),
                count.rejected.into(),
            );
        }
        for (name, count) in calls.errors {
            add_errors(self.connections.errors_mut(), &name, count);
        }
        for (database, spec, args) in calls.monitored {
            let args: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
            let index = self.raft.view().databases.iter().position(|known| *known == Some(database));
            self.monitor_script_call(index.unwrap_or_default(), spec, &args);
        }
    }

    /// Emits a script's side effects after its commit. `ticket` identifies the script's client, if any.
    pub(crate) fn emit_script_effects(&mut self, ticket: Option<ReplyTicket>, effects: ScriptEffects) {
        self.report_script_calls(effects.calls);
        // If the client has disconnected, its connection id may belong to another client by now.
        if let Some(ticket) = ticket.filter(|ticket| self.connections.of(*ticket).is_some()) {
            for (spec, args, denied) in effects.denied {
                self.log_acl_denial(ticket.connection(), spec, &args_of(&args), denied, Context::Script);
            }
            if !effects.flushed.is_empty() {
                self.log_submitted(ticket.connection(), "a script with FLUSHDB or FLUSHALL");
            }
        }
        for Published { is_sharded, channel, message } in effects.published {
            self.with_pubsub(|it| {
                it.publish_to_cluster(BroadcastRequest::Publish { sharded: is_sharded, channel, message })
            });
        }
        for (level, text) in effects.logged {
            let level = match level {
                LogLevel::Warning => Level::Warn,
                LogLevel::Debug | LogLevel::Verbose | LogLevel::Notice => Level::Info,
            };
            self.env.log(level, format!("a script says: {}", printable(&text)));
        }
    }
}

/// Escapes a script's text for the log, where a control character could forge a line or control a terminal.
fn printable(text: &[u8]) -> String {
    let mut line = String::with_capacity(text.len());
    for character in String::from_utf8_lossy(text).chars() {
        if character.is_control() { line.extend(character.escape_default()) } else { line.push(character) }
    }
    line
}
