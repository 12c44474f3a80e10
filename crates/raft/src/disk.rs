//! Tracks in-flight disk writes and the messages that depend on them. A vote or an acknowledgement must
//! survive a crash, so it is held here until the state behind it is durable.

use crate::message::Message;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use base::{Duration, Index, Time};

/// An in-flight write.
#[derive(Clone, Copy, Debug)]
struct Write {
    token: u64,
    /// The last entry that this write makes durable and that is still in the log.
    through: Index,
    since: Time,
}

/// In-flight writes and the messages held for them.
#[derive(Debug)]
pub(crate) struct Disk {
    issued: u64,
    done: u64,
    /// The term or vote changed since the last write was issued.
    pub(crate) is_hard_dirty: bool,
    /// The write that carries the newest term and vote.
    hard_token: u64,
    /// The commit index in the last issued write.
    pub(crate) hard_commit: Index,
    /// The first entry not yet included in a write.
    pub(crate) log_from: Index,
    durable: Index,
    writes: VecDeque<Write>,
    /// Held messages, each with the token of the write that it waits for.
    held: VecDeque<(u64, Message)>,
    /// Messages that the next flush will bind to a write.
    waiting: Vec<Message>,
}

impl Disk {
    /// Starts with a log that is durable through `last`.
    pub(crate) fn new(last: Index, hard_commit: Index) -> Self {
        Self {
            issued: 0,
            done: 0,
            is_hard_dirty: false,
            hard_token: 0,
            hard_commit,
            log_from: last.next(),
            durable: last,
            writes: VecDeque::new(),
            held: VecDeque::new(),
            waiting: Vec::new(),
        }
    }

    /// The last durable index.
    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    /// True if the current term and vote are durable.
    pub(crate) fn is_hard_durable(&self) -> bool {
        !self.is_hard_dirty && self.hard_token <= self.done
    }

    /// Holds `message` until all state changes so far are durable.
    pub(crate) fn hold(&mut self, message: Message) {
        self.waiting.push(message);
    }

    /// The log was truncated at `from`. In-flight writes of the old entries don't make their replacements
    /// durable, even if the same entry is appended again.
    pub(crate) fn truncated(&mut self, from: Index) {
        self.log_from = self.log_from.min(from);
        self.durable = self.durable.min(from.prev());
        for write in &mut self.writes {
            write.through = write.through.min(from.prev());
        }
    }

    /// The log is replaced by a durable snapshot through `index`.
    pub(crate) fn replaced(&mut self, index: Index) {
        self.truncated(index.next());
        self.durable = index;
        self.log_from = index.next();
        for write in &mut self.writes {
            write.through = index;
        }
    }

    /// Registers a write of the log through `last`, and returns its token.
    pub(crate) fn issue(&mut self, last: Index, now: Time) -> u64 {
        self.issued += 1;
        if self.is_hard_dirty {
            self.is_hard_dirty = false;
            self.hard_token = self.issued;
        }
        self.log_from = last.next();
        self.writes.push_back(Write { token: self.issued, through: last, since: now });
        self.issued
    }

    /// Binds the waiting messages to the latest write, or moves them to `send` if it has completed.
    pub(crate) fn bind(&mut self, send: &mut Vec<Message>) {
        for message in self.waiting.drain(..) {
            if self.issued <= self.done {
                send.push(message);
                continue;
            }
            match self.held.back_mut() {
                // Collapse repeated replies: the leader retries at every heartbeat, even if the disk hangs
                // for hours.
                Some((token, last)) if *token == self.issued && last.is_repeated_by(&message) => {
                    *last = message
                }
                _ => self.held.push_back((self.issued, message)),
            }
        }
    }

    /// Completes all writes through `token` and passes the released messages to `send`. Returns false for a
    /// stale or unknown token.
    pub(crate) fn handle_persisted(&mut self, token: u64, mut send: impl FnMut(Message)) -> bool {
        if token <= self.done || token > self.issued {
            return false;
        }
        self.done = token;
        while let Some(write) = self.writes.front().copied().filter(|write| write.token <= token) {
            self.durable = self.durable.max(write.through);
            self.writes.pop_front();
        }
        while self.held.front().is_some_and(|(held, _)| *held <= token) {
            if let Some((_, message)) = self.held.pop_front() {
                send(message);
            }
        }
        true
    }

    /// Changes the times from which the in-flight writes count towards [`Disk::is_hung`].
    pub(crate) fn restart_timers(&mut self, since: impl Fn(Time) -> Time) {
        self.writes.iter_mut().for_each(|write| write.since = since(write.since));
    }

    /// True if the oldest write has been in flight for at least `timeout`.
    pub(crate) fn is_hung(&self, now: Time, timeout: Duration) -> bool {
        self.writes.front().is_some_and(|write| now.since(write.since) >= timeout)
    }

    pub(crate) fn check(&self, last: Index) {
        base::invariant!(
            "the durable index is within the written log",
            self.durable <= last && self.durable < self.log_from
        );
        base::invariant!("writes complete in order", self.writes.iter().all(|write| write.token > self.done));
        base::invariant!(
            "in-flight writes cover only entries in the log",
            self.writes.iter().all(|write| write.through <= last)
        );
    }
}
