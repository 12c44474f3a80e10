//! The replies that precede an EXEC: the OK of MULTI and each QUEUED. If the EXEC has arrived with these
//! commands, their replies are *withheld*, and leave with the EXEC's reply. A transaction then costs one
//! write to the socket, and one entry of the reply queue.
//!
//! Invariant: withheld replies precede their connection's next reply. They outlast a pass over the input
//! only if they include the OK of a deferred WATCH (`multi::watch`).

use super::{Client, Connections, ReplyMode, ReplyState, mark_dirty};
use env::request::ConnectionId;

const OK: &[u8] = b"+OK\r\n";
const QUEUED: &[u8] = b"+QUEUED\r\n";

/// The reply to a command that prepares a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acknowledgement {
    /// The OK of a deferred WATCH.
    Watch,
    /// The OK of MULTI.
    Multi,
    /// QUEUED.
    Queued,
}

/// The withheld replies of one transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Withheld {
    has_watch: bool,
    has_multi: bool,
    queued: u16,
}

impl Withheld {
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// The withheld replies, and then `reply`. `None` if no reply is withheld.
    #[inline]
    pub(super) fn followed_by(self, reply: &[u8]) -> Option<Vec<u8>> {
        (!self.is_empty()).then(|| {
            let mut all = Vec::with_capacity((2 + usize::from(self.queued)) * QUEUED.len() + reply.len());
            self.write(&mut all);
            all.extend_from_slice(reply);
            all
        })
    }

    /// Appends the withheld replies to `out`.
    pub(super) fn write(self, out: &mut Vec<u8>) {
        (0..u8::from(self.has_watch) + u8::from(self.has_multi)).for_each(|_| out.extend_from_slice(OK));
        (0..self.queued).for_each(|_| out.extend_from_slice(QUEUED));
    }
}

impl Client {
    /// Whether the reply to the current command can be withheld. A reply that is muted, traced or a part of
    /// a multipart reply can't.
    #[inline]
    pub(crate) fn can_withhold(&self) -> bool {
        self.reply_mode == ReplyMode::On && self.held_pushes.is_none()
    }

    /// Whether the OK of a deferred WATCH is withheld.
    #[inline]
    pub(crate) fn withholds_watch(&self) -> bool {
        self.withheld.has_watch
    }

    /// Takes the withheld replies, so that they can precede the reply that is being given or reserved. The
    /// parts of a multipart reply take nothing, because they belong to an earlier command.
    #[inline]
    pub(super) fn take_withheld(&mut self) -> Withheld {
        if self.assembling { Withheld::default() } else { std::mem::take(&mut self.withheld) }
    }

    /// Sends the withheld replies, or queues them behind the pending replies.
    #[inline]
    pub(super) fn release_withheld(&mut self) {
        if self.withheld.is_empty() {
            return;
        }
        let withheld = self.take_withheld();
        if self.queue.is_empty() {
            withheld.write(&mut self.output);
        } else if let Some(replies) = withheld.followed_by(b"") {
            self.push_ready(&replies, false);
        }
    }
}

impl Connections {
    /// Replies to a command that prepares a transaction. The reply is withheld if possible.
    #[inline]
    pub(crate) fn acknowledge(&mut self, connection: ConnectionId, kind: Acknowledgement) {
        let reply = if kind == Acknowledgement::Queued { QUEUED } else { OK };
        let client = self.get(connection).filter(|it| it.can_withhold() && it.withheld.queued < u16::MAX);
        let Some(client) = client else {
            return self.reply_now(connection, |out| out.extend_from_slice(reply));
        };
        client.reply_state = ReplyState::Replied { failed: false, bytes: reply.len() };
        match kind {
            Acknowledgement::Watch => client.withheld.has_watch = true,
            Acknowledgement::Multi => client.withheld.has_multi = true,
            Acknowledgement::Queued => client.withheld.queued += 1,
        }
    }

    /// Releases a connection's withheld replies after a pass over its input, which hasn't reached an EXEC.
    #[inline]
    pub(super) fn end_withholding(&mut self, connection: ConnectionId) {
        let client = self.clients[connection.index()].as_deref_mut();
        if let Some(client) = client.filter(|it| !it.withheld.is_empty() && !it.withholds_watch()) {
            client.release_withheld();
            mark_dirty(&mut self.dirty, client, connection);
        }
    }
}
