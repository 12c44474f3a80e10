//! Completes DEBUG JOURNEY: once the traced command is answered, its trace follows the reply.

use super::Diagnostics;
use env::request::ConnectionId;
use env::trace::TraceKey;
use env::trace::record::{Kind, Trace, TraceEvent};

impl Diagnostics<'_> {
    /// Sends the trace to each tracing client whose command has been answered.
    pub(crate) fn finish_traces(&mut self) {
        for id in self.env.tracer().clients() {
            let name = TraceKey::Client(id);
            let Some(connection) = self.connections.find(id) else {
                self.env.tracer_mut().end(name);
                continue;
            };
            let Some(client) = self.connections.get(connection) else { continue };
            if client.pending() > 0 {
                continue;
            }
            // The trace must not count as a second reply in the command statistics.
            let state = client.reply_state();
            self.env.trace(name, None, Kind::Answered, 0);
            let events = self.env.tracer_mut().end(name).unwrap_or_default();
            self.reply_trace(connection, &events);
            self.connections.release_pushes(connection);
            if let Some(client) = self.connections.get(connection) {
                client.set_reply_state(state);
                if client.is_suspended() {
                    self.connections.resume(connection);
                }
            }
        }
    }

    fn reply_trace(&mut self, connection: ConnectionId, events: &[TraceEvent]) {
        let lines = Trace::lines(events, self.env.me());
        self.reply(connection).lines(&lines);
    }
}
