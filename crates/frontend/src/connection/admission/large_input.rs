//! Under a memory cap, a gateway holds one window of large requests that it hasn't dispatched: incomplete
//! commands, queued transactions, and the input of suspended clients. The rest stays in the clients' sockets
//! (`docs/decisions/0060-large-requests.md`).
//!
//! Incomplete requests may fill the window, so one connection at a time has the turn to finish its own.

use super::{Admission, FULL_WINDOW, SHARE_TIMEOUT, window_load};
use crate::connection::{Client, Connections};
use crate::frontend::Frontend;
use base::{Duration, Time};
use env::api::ClientId;
use env::request::ConnectionId;

/// The class of the connections that aren't read.
pub(super) const CLASS: usize = 7;

const WINDOWS_PER_CAP: u64 = 16;

/// Blocked clients are read on until this many windows are full.
const BLOCKED_WINDOWS_MAX: u64 = 4;

/// A client that sends more slowly than the node reads keeps the next one waiting for this long.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_millis(100);

/// A connection's undispatched input.
#[derive(Debug, Default)]
pub(super) struct LargeInput {
    /// Its part of the window.
    load: u64,
    /// Whether it has had the turn. It is then read until its request is complete.
    may_finish: bool,
}

/// The connection that the others wait for while the window is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct InputTurn {
    client: ClientId,
    since: Time,
}

impl Admission {
    fn is_input_window_full(&self) -> bool {
        self.classes[CLASS].load >= FULL_WINDOW
    }

    /// Gives a client the turn if the window is full.
    pub(super) fn begin_input_turn(&mut self, client: &mut Client, now: Time) {
        if self.is_input_window_full() {
            client.share.large_input.may_finish = true;
            self.input_turn = Some(InputTurn { client: client.id, since: now });
        }
    }

    /// Call when a client's request has left.
    #[inline]
    pub(super) fn end_input_turn(&mut self, client: &mut Client) {
        if std::mem::take(&mut client.share.large_input.may_finish) {
            self.input_turn.take_if(|turn| turn.client == client.id);
        }
    }

    /// Gives back a client's part of the window.
    pub(super) fn release_input(&mut self, client: &mut Client) {
        self.classes[CLASS].load -= std::mem::take(&mut client.share.large_input.load);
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
        }
    }
}

impl Frontend<'_> {
    /// Whether a blocked client that holds this much input may get more.
    pub(in crate::connection) fn has_room_when_blocked(&self, bytes: usize) -> bool {
        self.window_of_cap(WINDOWS_PER_CAP).is_none_or(|window| bytes as u64 <= window)
            && self.connections.admission.classes[CLASS].load < BLOCKED_WINDOWS_MAX * FULL_WINDOW
    }

    /// Counts what a connection holds. Returns whether that is large, and the window is full.
    #[inline]
    fn count_input(&mut self, connection: ConnectionId) -> bool {
        let Some(window) = self.window_of_cap(WINDOWS_PER_CAP) else { return false };
        let Connections { clients, admission, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return false };
        // A buffer that was drained would keep its pages.
        if client.input.capacity() > 2 * client.input.len()
            && self.env.is_large_read(client.input.capacity() as u64)
        {
            client.input.shrink_to_fit();
        }
        let bytes = (client.input.len() + client.transaction.bytes()) as u64;
        if !self.env.is_large_read(bytes) {
            admission.release_input(client);
            return false;
        }
        let (load, class) = (window_load(bytes, window), &mut admission.classes[CLASS]);
        class.load = class.load + load - std::mem::replace(&mut client.share.large_input.load, load);
        admission.is_input_window_full()
    }

    /// Call when a connection's input has grown or was parsed. Stops reading it if the window is full.
    #[inline]
    pub(in crate::connection) fn limit_input(&mut self, connection: ConnectionId) {
        if !self.count_input(connection) {
            return;
        }
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        // A blocked client has a limit of its own, so that its disconnection is noticed.
        if client.throttled || client.closing || self.state.blocked.is_blocked(client.id) {
            return;
        }
        if !client.is_suspended() {
            if client.share.large_input.may_finish {
                return;
            }
            if admission.is_open_to(CLASS, connection) {
                return admission.begin_input_turn(client, *now);
            }
            base::mark!("large_input_waits");
            self.await_admission(connection, CLASS);
        }
        self.stop_reading(connection);
    }
}
