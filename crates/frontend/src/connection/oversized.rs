//! Refuses a request that is too large for a memory cap. The parser decides as soon as it reads an argument's
//! length, and discards the rest of the request as it arrives, so the node never holds the request. If very
//! many large requests or queued transactions arrive at once, some are discarded in the same way.

use super::{Admitter, Client, Connections};
use base::meter::{Overdraft, request_bytes_max};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use resp::request::{Progress, Reader};
use shard::errors::RequestError;

/// The overhead of an argument in bytes: its entries in the parser and in the lists of arguments.
const ARGUMENT_BYTES: usize = 16;

/// The overhead of an argument in an available database, where each may become a CRDT element.
const MERGED_ARGUMENT_BYTES: usize = 112;

/// A request of up to this size fits under any cap.
const SMALL_BYTES_MAX: usize = 512 << 10;

pub(crate) const NO_ROOM: &str = "OOM not executed: the node has no room for this request at the moment, because \
    other requests are using, or have just used, the memory that its cap leaves. Retry, send fewer large requests at once, or raise the cap";

impl Client {
    /// The memory of the client's incomplete command and of its queued transaction.
    pub(super) fn unexecuted_bytes(&self) -> usize {
        self.transaction.bytes() + if self.reader.is_mid_command() { self.input.capacity() } else { 0 }
    }
}

impl Connections {
    /// Fails if a request with this many bytes and arguments is too large for any node that may handle it.
    #[inline]
    pub(crate) fn check_request_size(
        &self,
        env: &Env,
        raft: &MultiRaft,
        connection: ConnectionId,
        bytes: usize,
        arguments: usize,
    ) -> Result<(), RequestError> {
        if bytes + arguments * MERGED_ARGUMENT_BYTES <= SMALL_BYTES_MAX {
            return Ok(());
        }
        let has_delta = self.at(connection).is_some_and(|it| it.uses_available_database(raft));
        let (argument_bytes, parts) = match has_delta {
            true => (MERGED_ARGUMENT_BYTES, env.available_write_parts()),
            false => (ARGUMENT_BYTES, 1),
        };
        let needed_bytes = bytes + arguments * argument_bytes;
        let allowance =
            (needed_bytes > SMALL_BYTES_MAX).then(|| raft.memory().least_allowance(env)).flatten();
        let allowed_bytes = allowance.map(|allowance| request_bytes_max(allowance) / parts);
        match allowed_bytes.filter(|allowed_bytes| needed_bytes > *allowed_bytes) {
            Some(allowed_bytes) => Err(RequestError::of_overdraft(Overdraft { needed_bytes, allowed_bytes })),
            None => Ok(()),
        }
    }
}

impl Admitter<'_> {
    /// Rejects a complete command of this many `bytes` if it is too large. Returns whether it did.
    #[inline]
    pub(super) fn reject_if_oversized(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        bytes: usize,
    ) -> bool {
        let Err(error) =
            self.connections.check_request_size(self.env, self.raft, connection, bytes, args.len())
        else {
            return false;
        };
        self.reject_oversized(connection, args.first().copied(), error);
        self.connections.get(connection).into_iter().for_each(|client| client.consume_failure(bytes));
        true
    }

    /// Refuses the incomplete command at the start of `input` if the command is too large, counting the
    /// `needed` bytes that it has announced. Returns whether the command was refused.
    #[inline]
    pub(super) fn refuse_if_oversized(
        &mut self,
        connection: ConnectionId,
        reader: &mut Reader,
        input: &[u8],
        needed: usize,
    ) -> bool {
        let (bytes, args) = (input.len() + needed, reader.len());
        let Err(error) = self.connections.check_request_size(self.env, self.raft, connection, bytes, args)
        else {
            return false;
        };
        self.discard_request(connection, reader, input, error)
    }

    /// Refuses a client's incomplete command and its queued transaction, if they take most of the client's
    /// memory, and frees them. Returns whether it did.
    pub(super) fn refuse_unexecuted(&mut self, connection: ConnectionId) -> bool {
        let client = self.connections.get(connection).filter(|client| {
            client.unexecuted_bytes() > client.memory_bytes() / 2
                && client.pending() == 0
                && !client.reroute.has_backlog()
        });
        let Some(client) = client else { return false };
        let had_transaction = client.transaction.drop_queued();
        let is_refused = self.refuse_incomplete(connection) || had_transaction;
        if is_refused {
            self.connections.end_wait_for_input(connection);
        }
        is_refused
    }

    /// Refuses a client's incomplete command, and frees its input. Returns false if there is none.
    pub(super) fn refuse_incomplete(&mut self, connection: ConnectionId) -> bool {
        let client = self.connections.get(connection).filter(|client| client.reader.is_mid_command());
        let Some(client) = client else { return false };
        let (mut reader, input) = (std::mem::take(&mut client.reader), std::mem::take(&mut client.input));
        let is_refused = self.discard_request(connection, &mut reader, &input, NO_ROOM);
        let mut discarded = 0;
        while is_refused
            && reader.is_mid_command()
            && let Ok(Progress::Empty { consumed }) = reader.next(&input[discarded..])
        {
            discarded += consumed;
        }
        if let Some(client) = self.connections.get(connection) {
            client.consume_failure(discarded);
            (client.reader, client.input) = (reader, input[discarded..].to_vec());
        }
        is_refused
    }

    /// Answers the incomplete command at the start of `input` with an error, and makes the reader skip the
    /// command. Returns false if the reader can't skip it.
    fn discard_request(
        &mut self,
        connection: ConnectionId,
        reader: &mut Reader,
        input: &[u8],
        error: impl std::fmt::Display,
    ) -> bool {
        let name = reader.args(input).next().map(<[u8]>::to_vec);
        if !reader.discard_command() {
            return false;
        }
        base::mark!("oversized_request_discarded");
        self.reject_oversized(connection, name.as_deref(), error);
        true
    }

    /// Rejects the command called `name` with `error`, because of its size.
    #[cold]
    fn reject_oversized(
        &mut self,
        connection: ConnectionId,
        name: Option<&[u8]>,
        error: impl std::fmt::Display,
    ) {
        self.connections.get(connection).into_iter().for_each(|client| client.begin_command(false));
        self.connections.reject_command(self.env, connection, name.as_slice(), error);
        self.connections.command_done(connection);
    }
}
