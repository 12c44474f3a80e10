//! Under a memory cap, a gateway reserves the large requests that it hasn't dispatched: incomplete commands,
//! queued transactions, and the input of suspended clients. What doesn't fit stays in the clients' sockets
//! (`docs/decisions/0060-memory.md`).
//!
//! Thousands of smaller requests can take as much memory. They have a budget of their own, so that they never
//! wait behind large ones while they are few. Beyond that budget, a smaller request counts as a large one.
//!
//! Incomplete requests may fill the budget, so one connection at a time has the turn to finish its own.

use super::{Admission, Class, SHARE_TIMEOUT};
use crate::connection::{Client, Connections};
use crate::frontend::Frontend;
use base::{Duration, Time};
use env::api::ClientId;
use env::request::ConnectionId;

/// Blocked clients are read on until the input takes this many times its budget.
const BLOCKED_BUDGETS_MAX: u64 = 4;

/// Input of up to this size is never reserved. It takes about as much memory as its connection.
const UNRESERVED_BYTES_MAX: u64 = 1 << 10;

/// A client that sends more slowly than the node reads keeps the next one waiting for this long.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_millis(100);

/// The connection that the others wait for while the budget is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct InputTurn {
    client: ClientId,
    since: Time,
}

impl Admission {
    /// Gives a client the turn if the budget is full. It is then read until its request is complete.
    pub(super) fn begin_input_turn(&mut self, client: &mut Client, now: Time) {
        if !self.budgets[Class::Input].has_room() {
            client.share.may_finish_input = true;
            self.input_turn = Some(InputTurn { client: client.id, since: now });
        }
    }

    /// Call when a client's request has left.
    #[inline]
    pub(super) fn end_input_turn(&mut self, client: &mut Client) {
        if std::mem::take(&mut client.share.may_finish_input) {
            self.input_turn.take_if(|turn| turn.client == client.id);
        }
    }

    /// Gives back a client's reservation for input.
    pub(super) fn release_input(&mut self, client: &mut Client) {
        self.budgets[Class::Input].resize(&mut client.share.input, 0);
        self.small_input.resize(&mut client.share.small_input, 0);
        self.end_input_turn(client);
    }

    /// Ends the others' wait for a client that doesn't complete its request.
    pub(super) fn expire_input_turn(&mut self, client: &Client, now: Time) {
        let Some(turn) = self.input_turn.as_mut().filter(|turn| turn.client == client.id) else { return };
        let is_sending = client.arrived >= self.last_flush.0;
        if client.share.is_waiting {
            // Further requests would only wait too.
            turn.since = now;
        } else if now.since(turn.since) >= if is_sending { SHARE_TIMEOUT } else { SLOW_CLIENT_TIMEOUT } {
            base::mark!("input_turn_expired");
            self.input_turn = None;
            self.has_expired_turn = true;
        }
    }
}

impl Connections {
    /// Lets a client go on whose incomplete request was discarded. The rest of that request takes no memory.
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

impl Frontend<'_> {
    /// After a client has wasted its turn, refuses the smaller requests that have waited for the request
    /// timeout. Thousands of them may have stalled too, and each would keep all later ones waiting.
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

    /// Reserves what a connection holds. Returns whether that is large, and the budget is full.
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
        // A smaller request that has begun to wait keeps its place. Otherwise all would be read in pieces,
        // and none be completed.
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

    /// Call when a connection's input has grown or was parsed. Stops reading it if the budget is full.
    #[inline]
    pub(in crate::connection) fn limit_input(&mut self, connection: ConnectionId) {
        if !self.reserve_input(connection) {
            return;
        }
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        // A blocked client has a limit of its own, so that its disconnection is noticed.
        if client.throttled || client.closing || self.state.blocked.is_blocked(client.id) {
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
            self.await_admission(connection, Class::Input);
        }
        self.stop_reading(connection);
    }
}
