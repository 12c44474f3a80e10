//! Under a memory cap, memory for a large reply is reserved from the command's dispatch until the socket has
//! taken the reply (`docs/decisions/0060-memory.md`).
//!
//! Replies for slow clients and replies with cold values may fill only two thirds of the budget, so that
//! other reads go on. A connection that already has large replies first waits for its own socket to take
//! them, and only then joins the admission queue.

use super::budget::Reservation;
use super::{Admission, Admitter, Class, SHARE_TIMEOUT, Share};
use crate::connection::{Client, Connections, ReplyState};
use base::{Duration, Time};
use command::{Scope, Spec, id};
use env::REPLY_COPIES;
use env::request::ConnectionId;

/// A client of unknown pace is treated as slow only for a reply above `1 / NEW_CLIENTS_PART` of the budget.
const NEW_CLIENTS_PART: u64 = 128;

/// The output budget holds the replies of this many long pipelines.
const PIPELINES_PER_BUDGET: u64 = 8;

/// A client is slow if a reply waits this long for its socket.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// A slow client keeps that status for this long. An empty socket takes megabytes at once, so one quickly
/// sent reply proves nothing.
const SLOW_FOR: Duration = Duration::from_secs(60);

/// When a client's socket has taken nothing for this long, its output no longer counts against the budget. If
/// stalled clients hold too much memory, `capped_memory` disconnects the largest.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// One connection's part of the budgets for output.
#[derive(Debug, Default)]
pub(super) struct Output {
    all: Reservation,
    slow: Reservation,
    unsent: Option<Unsent>,
    pace: Pace,
    /// The connection isn't read until its replies have shrunk to this size.
    awaited_bytes: Option<u64>,
}

/// A connection's large output that hasn't reached its socket.
#[derive(Clone, Copy, Debug)]
struct Unsent {
    bytes: u64,
    changed_at: Time,
    /// The output's size when it last grew. It stays reserved, since a buffer is freed only as a whole.
    held_bytes: u64,
    grown_at: Time,
}

/// How fast a client has been reading its large replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pace {
    #[default]
    Unknown,
    Fast,
    /// The client was last seen to be slow at this time.
    Slow(Time),
}

impl Output {
    /// Records the size of the unsent output, and derives the client's pace from its changes.
    fn observe(&mut self, bytes: u64, now: Time) {
        let Some(unsent) = self.unsent.as_mut() else { return };
        if bytes > unsent.bytes {
            (unsent.held_bytes, unsent.grown_at) = (bytes, now);
        }
        if bytes != unsent.bytes {
            (unsent.bytes, unsent.changed_at) = (bytes, now);
        }
        if bytes == 0 {
            self.unsent = None;
            if !matches!(self.pace, Pace::Slow(at) if now.since(at) < SLOW_FOR) {
                self.pace = Pace::Fast;
            }
        } else if now.since(unsent.grown_at) >= SLOW_AFTER {
            self.pace = Pace::Slow(now);
        }
    }
}

impl Share {
    /// Whether the connection expects or is reading large replies, and hasn't stalled.
    pub(in crate::connection) fn has_reserved_output(&self) -> bool {
        self.output.all.amount() > 0
    }
}

impl Client {
    /// The size of the replies that can be sent before the client's next command runs. Replies that are
    /// queued behind a repeated command don't count, or that command would wait for them for ever.
    #[inline]
    fn sendable_bytes(&self) -> u64 {
        (if self.reroute.has_backlog() { self.output_bytes() } else { self.unsent_bytes() }) as u64
    }

    /// The size of the sendable replies plus the expected size of the pending replies.
    #[inline]
    fn earlier_reply_bytes(&self) -> u64 {
        self.sendable_bytes() + self.share.replies.pending_bytes()
    }

    /// The class of the client's replies, including a further reply that `is_cold` describes. Replies leave
    /// in order, so resident values behind a cold value wait for the disk too.
    fn output_class(&self, is_cold: bool) -> Class {
        let is_cold = is_cold || self.share.replies.pending.as_ref().is_some_and(|it| it.is_cold);
        if is_cold || self.share.output.pace != Pace::Fast { Class::SlowOutput } else { Class::Output }
    }

    /// Whether reading was stopped until this connection's own output shrinks, and the wait isn't over.
    #[inline]
    pub(in crate::connection) fn awaits_output(&mut self) -> bool {
        let bytes = self.earlier_reply_bytes();
        self.share.output.awaited_bytes.take_if(|awaited| bytes <= *awaited);
        self.share.output.awaited_bytes.is_some()
    }
}

impl Admission {
    /// The most that one connection may reserve: half of the budget, so one slow client can't block the rest.
    #[inline]
    fn client_bytes_max(&self) -> u64 {
        self.budgets[Class::Output].limit / 2
    }

    /// A connection's further reads wait while its replies exceed this size. The replies of one pipeline
    /// share a buffer, and a large buffer would be copied each time it doubles.
    #[inline]
    fn pipelined_bytes_max(&self) -> u64 {
        self.budgets[Class::Output].limit / PIPELINES_PER_BUDGET
    }

    /// The guessed size of a connection's first reply. The guess is small, so that a new connection's first
    /// read doesn't wait, unless the same command has just returned a large reply to any client.
    fn first_guess_bytes(&self, spec: &Spec) -> u64 {
        self.last_large_replies.get(spec.name).copied().unwrap_or(self.small_reply_bytes / 2)
    }

    /// Remembers the size of a large reply to a command whose replies can't be estimated from its keys.
    #[inline]
    pub(in crate::connection) fn record_reply(&mut self, spec: &'static Spec, bytes: usize) {
        if spec.scope == Scope::Keys || spec.id == id::EXEC {
            return;
        }
        match bytes as u64 > self.small_reply_bytes {
            true => self.last_large_replies.insert(spec.name, bytes as u64),
            false => self.last_large_replies.remove(spec.name),
        };
    }

    /// Whether the output budget has room for fast clients. `Class::SlowOutput` exceeds its limit when fast
    /// clients turn slow. The excess counts half, so that it blocks fast clients only if it keeps growing.
    #[inline]
    pub(super) fn has_room_for_output(&self) -> bool {
        let (all, slow) = (&self.budgets[Class::Output], &self.budgets[Class::SlowOutput]);
        all.used() - slow.used().saturating_sub(slow.limit) / 2 < all.limit
    }

    /// Whether a client has room for a further large reply.
    pub(super) fn has_room_for_reply(&self, client: &Client) -> bool {
        self.has_room(client.output_class(false)) && client.sendable_bytes() <= self.client_bytes_max()
    }

    /// Updates a client's reservations for output, if the client has a reservation or large replies.
    #[inline]
    pub(super) fn reserve_output(&mut self, client: &mut Client, now: Time) {
        let is_large =
            client.share.output.all.amount() > 0 || client.earlier_reply_bytes() > self.small_reply_bytes;
        if is_large && !base::bug!(self.skips_reservation) {
            self.output_holders.insert(client.id);
            self.resize_output(client, now);
        }
    }

    /// Recomputes a client's reservations for output. Returns whether the client must be counted again later.
    fn resize_output(&mut self, client: &mut Client, now: Time) -> bool {
        let (bytes, output) = (client.sendable_bytes(), &mut client.share.output);
        if bytes > self.small_reply_bytes {
            output.unsent.get_or_insert(Unsent { bytes, changed_at: now, held_bytes: bytes, grown_at: now });
        }
        output.observe(bytes, now);
        let moving = output.unsent.filter(|unsent| now.since(unsent.changed_at) < STALL_TIMEOUT);
        // An overdue reply reserves nothing. It waits for something other than memory, such as a lock.
        let timely = client.share.replies.pending.as_ref().filter(|it| now.since(it.since) < SHARE_TIMEOUT);
        let reserved = moving.map_or(0, |unsent| unsent.held_bytes.min(self.client_bytes_max()))
            + timely.filter(|it| it.bytes > self.small_reply_bytes).map_or(0, |it| it.bytes * REPLY_COPIES);
        let slow = if client.output_class(false) == Class::SlowOutput { reserved } else { 0 };
        let output = &mut client.share.output;
        self.budgets[Class::Output].resize(&mut output.all, reserved);
        self.budgets[Class::SlowOutput].resize(&mut output.slow, slow);
        reserved > 0 || output.unsent.is_some()
    }

    /// Releases a client's reservations for output, and forgets its expected replies. Any wait for those
    /// replies is cancelled too. Otherwise the end of the wait would restart a command's timeout at each
    /// attempt.
    pub(super) fn release_output(&mut self, client: &mut Client) {
        (client.share.replies.pending, client.share.output.awaited_bytes) = (None, None);
        self.budgets[Class::Output].resize(&mut client.share.output.all, 0);
        self.budgets[Class::SlowOutput].resize(&mut client.share.output.slow, 0);
    }
}

impl Connections {
    /// Releases the reservations of the replies that the sockets have taken.
    pub(in crate::connection) fn count_output(&mut self) {
        let Connections { clients, by_id, admission, now, .. } = self;
        let mut holders = std::mem::take(&mut admission.output_holders);
        holders.retain(|id| {
            let client = by_id.get(id).and_then(|connection| clients[connection.index()].as_deref_mut());
            client.is_some_and(|client| admission.resize_output(client, *now))
        });
        (admission.output_holders, admission.is_count_due) = (holders, false);
    }
}

impl Admitter<'_> {
    /// Whether there is room for a command's reply. If not, its client waits.
    #[inline]
    pub(super) fn admit_reply(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let admission = &self.connections.admission;
        let is_free = |client: &Client| client.earlier_reply_bytes() <= admission.pipelined_bytes_max();
        admission.is_open_to(Class::SlowOutput, connection)
            && admission.is_next(Class::Output, connection)
            && self.connections.at(connection).is_none_or(is_free)
            || self.admit_contended_reply(connection, args).unwrap_or(true)
    }

    /// Decides whether there is room for a command's reply. Returns `None` if the reply needs no reservation.
    fn admit_contended_reply(&mut self, connection: ConnectionId, args: &[&[u8]]) -> Option<bool> {
        let (client, spec) = self.connections.at(connection).zip(command::resolve(args).ok())?;
        let size = match client.transaction.in_multi() {
            true => (spec.id == id::EXEC).then_some(client.share.replies.queued)?,
            false => self.estimate_reply(connection, spec, args),
        };
        let Connections { clients, admission, .. } = &mut *self.connections;
        let client = clients[connection.index()].as_deref_mut().filter(|_| size.keys() > 0)?;
        let bytes = client.share.replies.bytes_of(size, admission.first_guess_bytes(spec));
        let is_modest =
            size.range_keys == 0 && bytes <= admission.budgets[Class::Output].limit / NEW_CLIENTS_PART;
        let is_trusted = client.share.output.pace == Pace::Unknown && is_modest && !size.is_cold;
        let class = if is_trusted { Class::Output } else { client.output_class(size.is_cold) };
        let is_open = admission.is_open_to(class, connection);
        let bytes_max = if is_open { admission.pipelined_bytes_max() } else { admission.small_reply_bytes };
        if client.earlier_reply_bytes() > bytes_max {
            base::mark!("read_waits_for_own_output");
            client.share.output.awaited_bytes = Some(bytes_max);
            self.connections.stop_reading(self.env, connection);
            return Some(false);
        }
        // The size of a range's reply is known only after execution, so a range always waits for room.
        if !is_open && (bytes > bytes_max || size.range_keys > 0) {
            base::mark!("large_read_waits_for_admission");
            return Some(self.connections.await_admission(connection, class));
        }
        Some(true)
    }

    /// Reserves memory for the reply of the command that was just dispatched.
    #[inline]
    pub(super) fn reserve_reply(&mut self, connection: ConnectionId, args: &[&[u8]], is_pending: bool) {
        let Some(client) = self.connections.get(connection) else { return };
        let (spec, in_multi) = (client.current, client.transaction.in_multi());
        let mut size = std::mem::take(&mut client.share.replies.queued);
        if is_pending || in_multi {
            size += self.estimate_reply(connection, spec, args);
        }
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        if in_multi {
            client.share.replies.queued = size;
        } else if is_pending && size.keys() > 0 {
            client.expect_reply(size, admission.first_guess_bytes(spec), *now);
        }
        admission.reserve_output(client, *now);
    }

    /// Whether a command may be dispatched again now. A repeated command waits only for the memory of its
    /// reply, and for the classes of available databases.
    pub(in crate::connection) fn admit_repeated(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        if let Some(client) = self.connections.get(connection)
            && client.share.output.awaited_bytes.take().is_some()
        {
            client.restart_timeout(self.env.now());
        }
        if let Some(class) = self.awaited_by_available(connection, args) {
            return self.connections.await_admission(connection, class);
        }
        !self.connections.admission.is_capped() || self.admit_reply(connection, args)
    }

    /// Reserves memory for the reply of a command that has been dispatched again.
    pub(in crate::connection) fn reserve_repeated(&mut self, connection: ConnectionId, args: &[&[u8]]) {
        let is_capped = self.connections.admission.is_capped();
        let Some(client) = self.connections.get(connection).filter(|_| is_capped) else { return };
        // The estimate for queued commands belongs to a later MULTI, and must survive this command.
        let queued = std::mem::take(&mut client.share.replies.queued);
        let is_pending = client.reply_state == ReplyState::Pending && !super::blocks(client.current, args);
        self.reserve_reply(connection, args, is_pending);
        self.connections.get(connection).into_iter().for_each(|it| it.share.replies.queued = queued);
    }
}
