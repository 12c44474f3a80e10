//! Accepts and closes connections, parses their input into commands, and applies backpressure when too many
//! commands are pending.

use super::admission::Turn;
use super::{Client, Connections};
use crate::auth::PROTECTED_MODE_ERROR;
use crate::dispatch::order::look_ahead;
use crate::frontend::Frontend;
use crate::startup::LOADING;
use bytes::Bytes;
use env::Env;
use env::api::{ClientId, Effect};
use env::request::ConnectionId;
use resp::Writer;
use resp::request::{Limits, Progress, ProtocolError};
use shard::op::Args;

/// The input that is buffered for a suspended client before reading from its socket stops.
const SUSPENDED_BYTES_MAX: usize = 1 << 20;
/// The input that is buffered for a client in an admission queue. It is small, since all clients may queue.
const WAITING_BYTES_MAX: usize = 16 << 10;

/// The input buffer grows to at most this multiple of its contents, whatever length a client declares.
const INPUT_GROWTH_MAX: usize = 16;
/// The read that completes a long argument may bring about this many bytes of the next commands.
const READ_BYTES: usize = 64 << 10;

const TOO_MUCH_BEHIND_BLOCKED: &[u8] =
    b"-OOM the blocking command was ended without an effect: the node can't hold \
    the commands that were sent behind it. Wait for its reply before you send more\r\n";

impl Client {
    /// Makes room for `added` bytes of input, and for the rest of the argument that they continue. A long
    /// argument is otherwise copied each time that the buffer doubles.
    fn reserve_argument(&mut self, added: usize) {
        let (filled, declared) = (self.input.len() + added, self.reader.declared_bytes());
        if filled > self.input.capacity() && declared > filled {
            self.input.reserve((declared + READ_BYTES).min(filled * INPUT_GROWTH_MAX) - self.input.len());
        }
    }
}

impl Connections {
    pub(super) fn stop_reading(&mut self, env: &mut Env, connection: ConnectionId) {
        let Some(client) = self.get(connection) else { return };
        if !client.throttled {
            client.throttled = true;
            let id = client.id;
            env.emit(Effect::SetReading { client: id, on: false });
        }
    }

    /// Whether some client waits for a reply, or for its next command to be parsed.
    pub fn has_waiting_client(&self) -> bool {
        self.iter().any(|client| client.pending() > 0 || client.is_suspended() || client.throttled)
    }

    /// Resumes clients that were suspended without a pending command.
    pub(crate) fn resume_held(&mut self, clients: impl IntoIterator<Item = ClientId>) {
        for client in clients {
            if let Some(connection) = self.find(client) {
                self.resume(connection);
            }
        }
    }
}

impl Frontend<'_> {
    /// Admits a new connection, unless `maxclients` or protected mode rejects it.
    pub fn handle_client_connected(
        &mut self,
        id: ClientId,
        address: String,
        loopback: bool,
        is_sentinel: bool,
    ) {
        let rejection = if self.connections.len() >= self.env.config().clients_max {
            Some("-ERR max number of clients reached\r\n")
        } else if !loopback && self.is_protected() {
            Some(PROTECTED_MODE_ERROR)
        } else {
            None
        };
        if let Some(rejection) = rejection {
            self.env.counters_mut().connections_refused += 1;
            self.env.emit(Effect::Send { client: id, bytes: Bytes::from_static(rejection.as_bytes()) });
            self.env.emit(Effect::Close { client: id });
            return;
        }
        self.env.counters_mut().connections += 1;
        let user = self.state.users.default().clone();
        let now = self.env.now();
        let connection = self.connections.connect(id, address, now, user.clone());
        let Some(client) = self.connections.get(connection) else { return };
        (client.is_remote, client.is_sentinel) = (!loopback, is_sentinel);
        if self.state.startup.is_loading() {
            client.set_user(user, false);
        }
    }

    /// Runs the commands in a client's bytes, or buffers them while the client is suspended or throttled.
    pub fn handle_client_input(&mut self, id: ClientId, bytes: Bytes) {
        let Some(connection) = self.connections.find(id) else { return };
        self.env.counters_mut().bytes_in += bytes.len() as u64;
        self.connections.memory.unchecked_bytes += bytes.len() as u64;
        if self.connections.is_closing {
            return;
        }
        if self.connections.refusals.closes_on_input(id) {
            return self.invalidator().close_after_reply(connection);
        }
        let is_capped = self.connections.admission.is_capped();
        let Some(client) = self.connections.get(connection) else { return };
        if client.closing {
            return;
        }
        if client.input.is_empty() || !(client.is_suspended() || client.throttled) {
            client.arrived = self.env.now();
        }
        if client.is_suspended() || client.throttled {
            client.input.extend_from_slice(&bytes);
            let bytes_max = if client.share.is_waiting { WAITING_BYTES_MAX } else { SUSPENDED_BYTES_MAX };
            let bytes = client.input.len();
            if bytes > bytes_max && !self.read_on_if_blocked(id, bytes) {
                self.connections.stop_reading(self.env, connection);
            }
            self.admitter().limit_input(connection);
        } else if client.input.is_empty() {
            let consumed = self.parse_commands(connection, &bytes);
            if let Some(client) = self.connections.get(connection) {
                client.input.extend_from_slice(&bytes[consumed..]);
            }
            self.admitter().limit_input(connection);
        } else {
            // Under a memory cap, only the bytes that have arrived are reserved.
            if !is_capped {
                client.reserve_argument(bytes.len());
            }
            client.input.extend_from_slice(&bytes);
            self.parse_input(connection);
        }
        // Thousands of clients may be read before the next flush, and none of them complete a command.
        self.evict_clients_after_traffic();
    }

    /// Whether to keep reading a suspended client that has `bytes` of input. Only a blocked client is read
    /// on, because its disconnection shows only at the end of its input, and an element sent after the
    /// disconnection would be lost. If there is no room for more input, the blocking command ends with an
    /// error.
    fn read_on_if_blocked(&mut self, id: ClientId, bytes: usize) -> bool {
        if !self.state.blocked.is_blocked(id) {
            return false;
        }
        let has_room =
            bytes <= self.raft.memory().limits().query_bytes && self.admitter().has_room_when_blocked(bytes);
        if !has_room {
            base::mark!("blocked_client_has_too_much_input");
            self.unblock_client(id, Some(Bytes::from_static(TOO_MUCH_BEHIND_BLOCKED)));
        }
        has_room
    }

    fn parse_input(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get(connection) else { return };
        let mut input = std::mem::take(&mut client.input);
        let consumed = self.parse_commands(connection, &input);
        if let Some(client) = self.connections.get(connection) {
            if consumed == input.len() {
                input = Vec::new();
            } else {
                input.drain(..consumed);
            }
            client.input = input;
        }
        self.admitter().limit_input(connection);
    }

    /// Runs the commands at the front of `data`, and returns the number of bytes consumed.
    fn parse_commands(&mut self, connection: ConnectionId, data: &[u8]) -> usize {
        let consumed = self.dispatch_commands(connection, data);
        self.connections.end_withholding(connection);
        self.submit_pipeline(connection);
        consumed
    }

    fn dispatch_commands(&mut self, connection: ConnectionId, data: &[u8]) -> usize {
        let is_passwordless = self.state.users.is_passwordless();
        let Some(client) = self.connections.get(connection).filter(|client| !client.closing) else {
            return data.len();
        };
        let mut reader = std::mem::take(&mut client.reader);
        let mut authenticated = client.authenticated;
        // The client may have connected before the users were known.
        reader
            .set_limits(Limits { unauthenticated: !authenticated && !is_passwordless, ..Limits::default() });
        // Look ahead only at the start of a command, so that a fragmented command isn't scanned repeatedly.
        if !reader.is_mid_command() {
            look_ahead(self.connections, self.env, self.raft, connection, data);
        }
        let (mut at, mut prefetched, mut turn) = (0, 0, Turn::default());
        loop {
            // Prefetch only at the start of a command, so that a fragmented command isn't scanned repeatedly.
            if at >= prefetched && !reader.is_mid_command() {
                prefetched = at + self.connections.prefetch_pipeline(self.raft, connection, &data[at..]);
            }
            match limit_query_buffer(
                self.raft.memory().limits().query_bytes,
                data.len() - at,
                reader.next(&data[at..]),
            ) {
                Ok(Progress::Command { consumed }) => {
                    let args: Args<'_> = reader.args(&data[at..]).collect();
                    if self.admitter().reject_if_oversized(connection, &args, consumed) {
                        at += consumed;
                        continue;
                    }
                    if !self.admitter().admit(connection, &mut turn, &args, (consumed, data.len() - at))
                        || !self.process_parsed(connection, &args, &data[at + consumed..])
                    {
                        // The command must wait, and will be parsed again.
                        break;
                    }
                    self.admitter().charge(connection, &mut turn, &args, consumed);
                    drop(args);
                    self.evict_clients_after_traffic();
                    at += consumed;
                    let config = self.env.config();
                    let Some(client) = self.connections.get(connection) else { return data.len() };
                    client.consume_failure(consumed);
                    if client.closing {
                        at = data.len();
                        break;
                    }
                    if client.authenticated != authenticated {
                        authenticated = client.authenticated;
                        reader.set_limits(Limits { unauthenticated: !authenticated, ..Limits::default() });
                    }
                    client.pending_bytes =
                        if client.pending() > 0 { client.pending_bytes + consumed } else { 0 };
                    if client.pending() >= config.client_pending_max
                        || client.pending_bytes >= config.client_pending_bytes_max
                        || client.unsent_bytes() >= config.client_output_bytes_max / 8
                    {
                        self.connections.stop_reading(self.env, connection);
                        break;
                    }
                    if client.is_suspended() {
                        break;
                    }
                }
                Ok(Progress::Empty { consumed }) => {
                    at += consumed;
                    self.connections.get(connection).into_iter().for_each(|it| it.consume_failure(consumed));
                }
                Ok(Progress::Incomplete { needed }) => {
                    if !(reader.is_mid_command()
                        && self.admitter().refuse_if_oversized(connection, &mut reader, &data[at..], needed))
                    {
                        break;
                    }
                }
                Err(error) => {
                    self.reject_malformed_input(connection, error);
                    at = data.len();
                    break;
                }
            }
        }
        if let Some(client) = self.connections.get(connection) {
            reader.release_command();
            client.reader = reader;
        }
        at
    }

    /// Replies with a protocol error, and closes the connection.
    #[cold]
    fn reject_malformed_input(&mut self, connection: ConnectionId, error: ProtocolError) {
        // The client may turn out to need no password once the users are known, so it should retry.
        let is_early = !self.state.startup.knows_users()
            && matches!(
                error,
                ProtocolError::UnauthenticatedMultibulkLength | ProtocolError::UnauthenticatedBulkLength
            );
        let error = if is_early { LOADING.into() } else { format!("ERR {error}") };
        self.connections.reply_now(connection, |out| Writer::new(out, resp::Protocol::Resp2).error(error));
        self.invalidator().close_after_reply(connection);
    }

    /// Resumes parsing for the suspended and throttled clients that can continue.
    pub fn resume_clients(&mut self) {
        self.admitter().update_available_classes();
        self.evict_clients_after_traffic();
        for connection in self.connections.take_resumable() {
            self.resume_client(connection);
        }
        self.connections.count_output();
        self.admit_waiting_clients();
    }

    pub(super) fn resume_client(&mut self, connection: ConnectionId) {
        self.continue_exec_reply(connection);
        if !self.reroute_commands(connection) {
            return;
        }
        let limit = self.env.config().client_pending_max / 2;
        let bytes_limit = self.env.config().client_pending_bytes_max;
        let output_limit = self.env.config().client_output_bytes_max / 16;
        let Some(client) = self.connections.get(connection) else { return };
        let awaits_output = client.awaits_output();
        if client.share.is_waiting || !client.try_resume() {
            return;
        }
        if client.throttled {
            // Time spent under backpressure doesn't count against the request timeout.
            client.restart_timeout(self.env.now());
        }
        if client.pending() == 0 {
            client.pending_bytes = 0;
        }
        if client.throttled
            && (awaits_output
                || client.pending() > limit
                || client.pending_bytes >= bytes_limit
                || client.unsent_bytes() > output_limit)
        {
            return;
        }
        let id = client.id;
        if std::mem::take(&mut client.throttled) {
            self.env.emit(Effect::SetReading { client: id, on: true });
        }
        if !client.input.is_empty() {
            self.parse_input(connection);
        }
        // If the client has closed its input, the connection may be done now.
        self.connections.touch(connection);
    }

    /// Ends a client's blocked command, WAIT or WAITAOF with `reply`, or with the timeout reply if `reply` is
    /// `None`. Returns whether the client was waiting.
    pub(crate) fn unblock_client(&mut self, client: ClientId, reply: Option<Bytes>) -> bool {
        if !self.state.blocked.is_blocked(client) {
            return self.wait_commands().cancel_sync_wait(client, reply.as_ref())
                || self.wait_commands().end_replica_wait(client, reply);
        }
        self.blocking().unblock(client, reply);
        true
    }

    /// Closes a connection at once, dropping its pending replies.
    pub(crate) fn close_client(&mut self, id: ClientId) {
        self.handle_client_closed(id);
        self.env.emit(Effect::Close { client: id });
    }

    /// Removes all state of a closed connection.
    pub fn handle_client_closed(&mut self, id: ClientId) {
        if self.keep_for_exec(id) {
            return;
        }
        self.connections.close(id);
        self.state.subscriptions.forget(id);
        self.invalidator().disable_tracking(id);
        self.monitoring().remove(id);
        self.state.pause.forget(id);
        self.swapper().release_swap(id);
        self.state.catalog_syncs.forget(id);
        self.blocking().handle_client_gone(id);
        self.exporter().forget_follower(id);
    }

    /// Records how many bytes the driver holds for a client.
    pub fn handle_client_backlog(&mut self, client: ClientId, bytes: usize) {
        if let Some(connection) = self.connections.find(client) {
            self.connections.set_backlog(connection, bytes);
        }
    }

    /// Handles the end of a client's input. A blocked client is then treated as disconnected.
    pub fn handle_input_closed(&mut self, client: ClientId) {
        self.blocking().handle_client_gone(client);
        self.wait_commands().end_replica_wait(client, None);
        self.connections.close_input(client);
    }
}

/// Passes the parser's result through, unless an incomplete command exceeds the query buffer limit.
#[inline]
fn limit_query_buffer(
    bytes_max: usize,
    bytes: usize,
    found: Result<Progress, ProtocolError>,
) -> Result<Progress, ProtocolError> {
    match found {
        Ok(Progress::Incomplete { .. }) if bytes > bytes_max => Err(ProtocolError::TooBigCommand),
        found => found,
    }
}
