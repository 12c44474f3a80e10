//! The side effects of scripts: published messages, log lines, and the called commands for MONITOR and the
//! statistics. These effects are emitted only after the commit.

use crate::auth::audit::log_submitted;
use crate::auth::log::Context;
use crate::frontend::Frontend;
use env::api::Level;
use env::request::ReplyTicket;
use env::wire::broadcast::BroadcastRequest;
use script::host::LogLevel;
use shard::op::args_of;
use shard::scripting::effects::{Published, ScriptEffects};

impl Frontend<'_> {
    /// Emits a script's side effects after its commit. `ticket` identifies the script's client, if any.
    pub(crate) fn emit_script_effects(&mut self, ticket: Option<ReplyTicket>, effects: Box<ScriptEffects>) {
        self.monitoring().report_script_calls(effects.calls);
        // If the client has disconnected, its connection id may belong to another client by now.
        if let Some(ticket) = ticket.filter(|ticket| self.connections.of(*ticket).is_some()) {
            for (spec, args, denied) in effects.denied {
                self.log_acl_denial(ticket.connection(), spec, &args_of(&args), denied, Context::Script);
            }
            if !effects.flushed.is_empty() {
                log_submitted(
                    self.connections,
                    self.env,
                    ticket.connection(),
                    "a script with FLUSHDB or FLUSHALL",
                );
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
