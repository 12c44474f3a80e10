//! Immediate replies to the command that is being dispatched.

use super::{Connections, ReplyState};
use base::meter::{Account, Allowance, Meter};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use resp::Writer;
use std::borrow::Cow;

/// A handler's result: `Ok` if the command was accepted, otherwise the error reply without its leading dash.
pub(crate) type CommandResult = Result<(), Cow<'static, str>>;

/// A reply of up to this size is never refused for lack of memory: its command may have had an effect.
pub(crate) const SHORT_REPLY_BYTES_MAX: usize = 512;

impl Connections {
    /// Replies at once with data that the command has consumed, such as the page of a cursor. Unlike in
    /// `Reply::with`, a long reply is never refused, because the client can't ask for the data again.
    pub(crate) fn reply_consumed(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Writer<'_>)) {
        let Some(protocol) = self.at(connection).map(|client| client.protocol) else { return };
        self.reply_now(connection, |out| write(&mut Writer::new(out, protocol)));
    }

    /// Replies with an error, and makes the EXEC of the client's open transaction abort.
    pub(crate) fn reject(&mut self, connection: ConnectionId, error: impl std::fmt::Display) {
        self.get(connection).into_iter().for_each(|client| client.transaction.abort());
        self.reply_error(connection, error);
    }

    /// Replies with an error.
    pub(crate) fn reply_error(&mut self, connection: ConnectionId, error: impl std::fmt::Display) {
        self.reply_now(connection, |out| Writer::new(out, resp::Protocol::Resp2).error(error));
    }

    /// Rejects a command that can't be resolved or served now, and aborts the client's open transaction.
    pub(crate) fn reject_command(
        &mut self,
        env: &mut Env,
        connection: ConnectionId,
        args: &[&[u8]],
        error: impl std::fmt::Display,
    ) {
        env.counters_mut().commands += 1;
        self.reject(connection, error);
        self.skip_command_stats(connection);
        if let Some(spec) = args.first().and_then(|name| command::lookup(name)) {
            self.stats_mut().record_rejected(spec);
        }
    }

    /// Keeps the current reply (a rejection, or QUEUED) from being counted as a call.
    pub(crate) fn skip_command_stats(&mut self, connection: ConnectionId) {
        if let Some(client) = self.get(connection) {
            client.set_reply_state(ReplyState::Unanswered);
        }
    }
}

/// The reply to the command that a connection is dispatching. The reply is metered against the memory cap.
#[derive(Debug)]
#[must_use]
pub(crate) struct Reply<'a> {
    pub(crate) connection: ConnectionId,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Reply<'_> {
    /// Replies at once, in the client's protocol version. A reply that exceeds the allowance of a memory cap
    /// becomes an error, so a command with effects must have a short reply.
    pub(crate) fn with(self, write: impl FnOnce(&mut Writer<'_>)) {
        let Some(client) = self.connections.get(self.connection) else { return };
        let (protocol, mut allowance) = (client.protocol, self.raft.memory().allowance(self.env));
        // The commands of a transaction share one allowance, because their replies are sent together.
        let earlier_bytes = client.is_assembling().then_some(client.queued_bytes);
        if let Some(earlier_bytes) = earlier_bytes {
            allowance = self.raft.memory().fit_to_resident(self.env, allowance).map(|all| Allowance {
                work_bytes: all.work_bytes.saturating_sub(earlier_bytes).max(SHORT_REPLY_BYTES_MAX),
                ..all
            });
        }
        let account = allowance.map(Account::new);
        self.connections.reply_now(self.connection, |out| {
            let (start, meter) = (out.len(), Meter::of(&account));
            let mut writer = Writer::new(out, protocol);
            writer.set_meter(meter);
            write(&mut writer);
            if let Err(overdraft) = meter.check() {
                out.truncate(start);
                Writer::new(out, protocol).error(command::Error::Overdraft(overdraft));
            }
            if earlier_bytes.is_some() {
                self.raft.memory_mut().record_result(out.len() - start);
            }
        });
    }

    /// Replies with an array of strings.
    pub(crate) fn strings(self, strings: &[impl AsRef<[u8]>]) {
        self.with(|reply| {
            reply.array(strings.len());
            strings.iter().for_each(|string| reply.bulk(string.as_ref()));
        });
    }

    /// Replies with an array of lines for people to read.
    pub(crate) fn lines(self, lines: &[impl AsRef<str>]) {
        self.with(|reply| {
            reply.array(lines.len());
            lines.iter().for_each(|line| reply.simple(line.as_ref()));
        });
    }

    /// Replies with a text for people to read.
    pub(crate) fn verbatim(self, text: &str) {
        self.with(|reply| reply.verbatim(*b"txt", text.as_bytes()));
    }

    /// Replies with a simple string.
    pub(crate) fn status(self, status: &str) -> CommandResult {
        self.with(|reply| reply.simple(status));
        Ok(())
    }

    /// Replies OK.
    pub(crate) fn ok(self) -> CommandResult {
        self.with(|reply| reply.ok());
        Ok(())
    }

    /// Replies to a container command's HELP subcommand.
    pub(crate) fn help(self, container: &str) -> CommandResult {
        let spec = command::lookup(container.as_bytes()).ok_or("ERR there is no such command")?;
        self.with(|reply| command::introspect::help(spec, reply));
        Ok(())
    }
}
