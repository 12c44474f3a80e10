//! Under a memory cap, a gateway reserves memory for large requests that it hasn't dispatched: incomplete
//! commands, queued transactions, and the input of suspended clients. Input that doesn't fit stays in the
//! clients' sockets (`docs/decisions/0060-memory.md`).
//!
//! Thousands of small requests can take as much memory as a large request. Small requests have their own
//! budget, so that they don't wait behind large requests. Once that budget is full, they count as large.
//!
//! Incomplete requests could fill the budget and deadlock. So one connection at a time gets the *input turn*,
//! and is read until its request is complete.

use super::{Admission, Admitter, Class, SHARE_TIMEOUT};
use crate::connection::{Client, Connections};
use base::{Duration, Time};
use env::api::ClientId;
use env::request::ConnectionId;

/// The sockets of blocked clients are still read until all input takes this multiple of its budget.
const BLOCKED_BUDGETS_MAX: u64 = 4;

/// Input of up to this size needs no reservation, since the connection itself takes about as much memory.
const UNRESERVED_BYTES_MAX: u64 = 1 << 10;

/// The input turn of a client that sends more slowly than the node reads expires after this time.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_millis(100);

/// The one connection that may complete its request while the input budget is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct InputTurn {
    client: ClientId,
    since: Time,
}

impl Admission {
    /// Gives a client the input turn if the budget is full. The client is read until its request is complete.
    pub(super) fn begin_input_turn(&mut self, client: &mut Client, now: Time) {
        if !self.budgets[Class::Input].has_room() {
            client.share.may_finish_input = true;
            self.input_turn = Some(InputTurn { client: client.id, since: now });
        }
    }

    /// Ends a client's input turn. Call this when the client's request has been dispatched or discarded.
    #[inline]
    pub(super) fn end_input_turn(&mut self, client: &mut Client) {
        if std::mem::take(&mut client.share.may_finish_input) {
            self.input_turn.take_if(|turn| turn.client == client.id);
        }
    }

    /// Releases a client's reservations for input.
    pub(super) fn release_input(&mut self, client: &mut Client) {
        self.budgets[Class::Input].resize(&mut client.share.input, 0);
        self.small_input.resize(&mut client.share.small_input, 0);
        self.end_input_turn(client);
    }

    /// Ends the input turn of a client that takes too long to complete its request, so that others can go on.
    pub(super) fn expire_input_turn(&mut self, client: &Client, now: Time) {
        let Some(turn) = self.input_turn.as_mut().filter(|turn| turn.client == client.id) else { return };
        let is_sending = client.arrived >= self.last_flush.0;
        if client.share.is_waiting {
            // The next client's request would wait for admission too, so keep the turn.
            turn.since = now;
        } else if now.since(turn.since) >= if is_sending { SHARE_TIMEOUT } else { SLOW_CLIENT_TIMEOUT } {
            base::mark!("input_turn_expired");
            self.input_turn = None;
            self.has_expired_turn = true;
        }
    }
}

impl Connections {
    /// Resumes a client whose incomplete request was discarded. The rest of that request takes no memory.
    pub(in crate::connection) fn end_wait_for_input(&mut self, connection: ConnectionId) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        let waiting = &mut self.admission.budgets[Class::Input].waiting;
        if let Some(at) = waiting.iter().position(|(id, _)| *id == client.id) {
            waiting.remove(at);
            client.share.is_waiting = false;
        }
        self.admission.release_input(client);
        self.resume(connection);
    }
}

impl Admitter<'_> {
    /// After an input turn has expired, refuses the small requests that have waited for the whole request
    /// timeout. Thousands of them may have stalled too, and each would hold up the queue for another turn.
    pub(crate) fn refuse_overdue_input(&mut self) {
        if !std::mem::take(&mut self.connections.admission.has_expired_turn) {
            return;
        }
        let (now, timeout) = (self.env.now(), self.env.config().request_timeout);
        let waiting = self.connections.admission.budgets[Class::Input].waiting.iter();
        let overdue = waiting.take_while(|(_, since)| now.since(*since) >= timeout);
        for connection in Vec::from_iter(overdue.filter_map(|(id, _)| self.connections.find(*id))) {
            let is_small = |client: &Client| !self.env.is_large_read(client.share.input.amount());
            if self.connections.at(connection).is_some_and(is_small) && self.refuse_incomplete(connection) {
                base::mark!("overdue_input_refused");
                self.connections.end_wait_for_input(connection);
            }
        }
    }

    /// Whether a blocked client that holds this much input may get more.
    pub(in crate::connection) fn has_room_when_blocked(&self, bytes: usize) -> bool {
        let budget = &self.connections.admission.budgets[Class::Input];
        bytes as u64 <= budget.limit && budget.used() / BLOCKED_BUDGETS_MAX < budget.limit
    }

    /// Reserves memory for a connection's input. Returns whether the input is large and the budget is full.
    #[inline]
    fn reserve_input(&mut self, connection: ConnectionId) -> bool {
        let Connections { clients, admission, .. } = &mut *self.connections;
        let client = clients[connection.index()].as_deref_mut().filter(|_| admission.is_capped());
        let Some(client) = client else { return false };
        // A buffer that was drained would keep its pages.
        if client.input.capacity() > 2 * client.input.len()
            && self.env.is_large_read(client.input.capacity() as u64)
        {
            client.input.shrink_to_fit();
        }
        let bytes = (client.input.len() + client.transaction.bytes()) as u64;
        admission.small_input.resize(&mut client.share.small_input, 0);
        // A small request that has overflowed into `Class::Input` stays there. Otherwise all requests would
        // be read only in part, and none would be completed.
        let reserved = client.share.input.amount();
        let has_overflowed = reserved > 0 && !self.env.is_large_read(reserved);
        let has_room = admission.small_input.has_room() && !has_overflowed;
        if bytes <= UNRESERVED_BYTES_MAX || has_room && !self.env.is_large_read(bytes) {
            admission.release_input(client);
            if bytes > UNRESERVED_BYTES_MAX {
                admission.small_input.resize(&mut client.share.small_input, bytes);
            }
            return false;
        }
        admission.budgets[Class::Input].resize(&mut client.share.input, bytes);
        !admission.budgets[Class::Input].has_room()
    }

    /// Stops reading a connection if its input is large and the input budget is full. Call this whenever the
    /// connection's input has grown or was parsed.
    #[inline]
    pub(in crate::connection) fn limit_input(&mut self, connection: ConnectionId) {
        if !self.reserve_input(connection) {
            return;
        }
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        // A blocked client must still be read, so that its disconnection is noticed. It has its own limit.
        if client.throttled || client.closing || self.blocked.is_blocked(client.id) {
            return;
        }
        if !client.is_suspended() {
            if client.share.may_finish_input {
                return;
            }
            if admission.is_open_to(Class::Input, connection) {
                return admission.begin_input_turn(client, *now);
            }
            base::mark!("large_input_waits");
            self.connections.await_admission(connection, Class::Input);
        }
        self.connections.stop_reading(self.env, connection);
    }
}
