//! DEBUG JOURNEY: executes a command normally, and returns its trace together with its reply.

use super::CommandResult;
use crate::connection::ReplyMode;
use crate::diagnostics::Diagnostics;
use crate::frontend::Frontend;
use command::spec::Group;
use command::{Spec, id};
use env::request::ConnectionId;
use env::trace::TraceKey;
use env::trace::record::{Kind, Trace};

/// True if a command has exactly one reply and leaves the connection able to send the trace after it.
fn is_traceable(spec: &Spec) -> bool {
    let subscribes = spec.group == Group::PubSub && !spec.is_publish() && spec.container() != id::PUBSUB;
    !subscribes
        && !matches!(
            spec.id,
            id::DEBUG | id::MONITOR | id::SYNC | id::PSYNC | id::QUIT | id::RESET | id::CLIENT_REPLY
        )
}

impl Diagnostics<'_> {
    /// Replies with the traces of the slow log's commands, newest first.
    fn reply_slow_traces(&mut self, connection: ConnectionId) {
        let me = self.env.me();
        let all: Vec<(String, Vec<String>)> =
            self.slow_log.iter().map(|(_, trace)| (trace.title(), Trace::lines(&trace.events, me))).collect();
        self.reply(connection).with(|reply| {
            reply.array(all.len());
            for (title, lines) in &all {
                reply.array(2);
                reply.simple(title);
                reply.array(lines.len());
                lines.iter().for_each(|line| reply.simple(line));
            }
        });
    }
}

impl Frontend<'_> {
    /// Executes a command and replies with a pair: its reply, and its trace events as lines. Without a
    /// command, replies with the traces of the slow log.
    pub(super) fn debug_journey(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        if args.is_empty() {
            self.diagnostics().reply_slow_traces(connection);
            return Ok(());
        }
        let spec = command::resolve(args).map_err(|error| error.text().into_owned())?;
        if !is_traceable(spec) {
            let name = spec.name;
            return Err(format!("ERR '{name}' has no single reply, so it can't be traced").into());
        }
        if self.state.pause.is_on() {
            return Err("TRYAGAIN not executed: clients are paused (CLIENT PAUSE); retry later".into());
        }
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        if client.pending() > 0 {
            return Err("ERR a part of a transaction can't be traced by itself. Use DEBUG JOURNEY EXEC to trace all of it".into());
        }
        if client.reply_mode() != ReplyMode::On {
            // Replies are off, so the trace would be discarded.
            self.dispatch_command(connection, args, false);
            return Ok(());
        }
        let (id, arrived) = (client.id(), client.arrived());
        let name = TraceKey::Client(id);
        self.env.tracer_mut().begin(arrived, name);
        self.env.tracer_mut().record(arrived, name, None, Kind::Arrived, 0);
        // No push may come between the two elements of the reply.
        self.connections.hold_pushes(connection);
        self.reply(connection).with(|reply| reply.array(2));
        self.dispatch_command(connection, args, false);
        if let Some(client) = self.connections.get(connection).filter(|client| client.pending() > 0) {
            client.suspend();
        }
        self.diagnostics().finish_traces();
        Ok(())
    }
}
