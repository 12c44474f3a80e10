//! Immediate replies to the command that is being dispatched.

use crate::frontend::Frontend;
use base::meter::{Account, Allowance, Meter};
use env::request::ConnectionId;
use resp::Writer;
use std::borrow::Cow;

/// A handler's result: `Ok` if the command was accepted, otherwise the error reply without its leading dash.
pub(crate) type CommandResult = Result<(), Cow<'static, str>>;

/// A reply of up to this size is never refused for lack of memory: its command may have had an effect.
pub(crate) const SHORT_REPLY_BYTES_MAX: usize = 512;

impl Frontend<'_> {
    /// Replies at once, in the client's protocol version. A reply that exceeds the allowance of a memory cap
    /// becomes an error, so a command with effects must have a short reply.
    pub(crate) fn reply(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Writer<'_>)) {
        let Some(client) = self.connections.get(connection) else { return };
        let (protocol, mut allowance) = (client.protocol, self.raft.allowance(self.env));
        // The commands of a transaction share one allowance, because their replies are sent together.
        let earlier_bytes = client.is_assembling().then_some(client.queued_bytes);
        if let Some(earlier_bytes) = earlier_bytes {
            allowance = self.raft.fit_to_resident(self.env, allowance).map(|all| Allowance {
                work_bytes: all.work_bytes.saturating_sub(earlier_bytes).max(SHORT_REPLY_BYTES_MAX),
                ..all
            });
        }
        let account = allowance.map(Account::new);
        self.connections.reply_now(connection, |out| {
            let (start, meter) = (out.len(), Meter::of(&account));
            let mut writer = Writer::new(out, protocol);
            writer.set_meter(meter);
            write(&mut writer);
            if let Err(overdraft) = meter.check() {
                out.truncate(start);
                Writer::new(out, protocol).error(command::Error::Overdraft(overdraft));
            }
            if earlier_bytes.is_some() {
                self.raft.record_result(out.len() - start);
            }
        });
    }

    /// Replies at once with data that the command has consumed, such as the page of a cursor. Unlike in
    /// `reply`, a long reply is never refused, because the client can't ask for the data again.
    pub(crate) fn reply_consumed(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Writer<'_>)) {
        let Some(protocol) = self.connections.at(connection).map(|client| client.protocol) else { return };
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
