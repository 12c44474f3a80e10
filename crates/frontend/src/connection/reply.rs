//! Immediate replies to the command that is being dispatched.

use crate::frontend::Frontend;
use env::request::ConnectionId;
use resp::Writer;
use std::borrow::Cow;

/// A handler's result: `Ok` if the command was accepted, otherwise the error reply without its leading dash.
pub(crate) type CommandResult = Result<(), Cow<'static, str>>;

impl Frontend<'_> {
    /// Replies at once, in the client's protocol version.
    pub(crate) fn reply(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Writer<'_>)) {
        let Some(client) = self.connections.get(connection) else { return };
        let protocol = client.protocol;
        self.connections.reply_now(connection, |out| write(&mut Writer::new(out, protocol)));
    }

    /// Replies with a simple string.
    pub(crate) fn reply_status(&mut self, connection: ConnectionId, status: &str) -> CommandResult {
        self.reply(connection, |reply| reply.simple(status));
        Ok(())
    }

    /// Replies OK.
    pub(crate) fn reply_ok(&mut self, connection: ConnectionId) -> CommandResult {
        self.reply(connection, |reply| reply.ok());
        Ok(())
    }

    /// Replies with an error.
    pub(crate) fn reply_error(&mut self, connection: ConnectionId, error: impl std::fmt::Display) {
        self.connections.reply_now(connection, |out| Writer::new(out, resp::Protocol::Resp2).error(error));
    }
}
