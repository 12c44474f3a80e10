//! Closes the connections of a node that is about to exit. The node first answers the commands that it has
//! read, and executes no others. So a client may safely resend every command that got no reply.

use super::Connections;
use crate::frontend::Frontend;

impl Connections {
    /// Whether the node takes no more input.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Whether the driver has closed every connection.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether a reply is pending, or hasn't reached its socket.
    pub fn has_unsent_replies(&self) -> bool {
        self.iter().any(|client| client.pending() > 0 || client.output_bytes() > 0)
    }
}

impl Frontend<'_> {
    /// Stops taking input, and closes each connection after its last reply. Called repeatedly until the exit.
    pub fn close_connections(&mut self) {
        self.connections.is_closing = true;
        // Skip clients with a blocking attempt in flight. Closing their input would make them count as gone,
        // and the popped element would be requeued instead of delivered.
        let open = self
            .connections
            .iter()
            .filter(|client| !client.closing && !self.state.blocked.is_attempting(client.id));
        for id in open.map(|client| client.id).collect::<Vec<_>>() {
            self.handle_input_closed(id);
        }
    }
}
