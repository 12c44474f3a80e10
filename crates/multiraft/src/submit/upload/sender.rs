//! Sends one upload, by go-back-N. The reply to a piece says how many bytes the shard has. After a piece is
//! lost, the sender waits for the other pieces in flight, and continues from the shard's offset at the next
//! tick.

use base::{Duration, GroupId, Time};
use bytes::Bytes;
use env::Env;
use shard::op::upload::{Piece, UploadId};
use shard::state_machine::uploads::ABANDONED_AFTER_MS;

/// A complete upload that waits for the other uploads of its transfer gets an empty piece this often, or its
/// shard would drop it.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(ABANDONED_AFTER_MS / 6);

/// The gateway's state of one upload.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) group: GroupId,
    pub(super) id: UploadId,
    /// The content is `header` and then `body`. Joining them would copy the body.
    header: Bytes,
    body: Bytes,
    grows: bool,
    /// The offset in the upload at which the next piece begins.
    sent: usize,
    /// The bytes that the shard had at the last reply. `received_max` is the most that the shard ever had.
    received: usize,
    received_max: usize,
    in_flight: usize,
    /// Whether a piece of the upload was lost, so that later pieces would have no effect.
    has_gap: bool,
    needs_keep_alive: bool,
    /// The turn of the last piece, which was sent at `sent_at`. Turns count from 1.
    turn: u64,
    sent_at: Time,
}

/// A piece of an upload, in a form that doesn't borrow the upload's sender.
pub(super) struct OwnedPiece {
    empty: Piece<'static>,
    bytes: Bytes,
}

impl Sender {
    pub(super) fn new(group: GroupId, id: UploadId, header: Bytes, body: Bytes, grows: bool) -> Self {
        Self {
            group,
            id,
            header,
            body,
            grows,
            sent: 0,
            received: 0,
            received_max: 0,
            in_flight: 0,
            has_gap: false,
            needs_keep_alive: false,
            turn: 0,
            sent_at: Time::ZERO,
        }
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.header.len() + self.body.len()
    }

    pub(super) fn body(&self) -> &Bytes {
        &self.body
    }

    pub(super) fn turn(&self) -> u64 {
        self.turn
    }

    /// Whether the shard may have received a piece of the upload.
    pub(super) fn has_begun(&self) -> bool {
        self.turn > 0
    }

    /// Whether the shard has taken a piece of the upload.
    pub(super) fn has_progressed(&self) -> bool {
        self.received_max > 0
    }

    /// Whether the shard has the whole upload.
    pub(super) fn has_arrived(&self) -> bool {
        self.received == self.total_bytes()
    }

    /// Whether the shard has the whole upload, and no piece is in flight. A piece in flight could begin the
    /// upload again after its execution.
    pub(super) fn is_complete(&self) -> bool {
        self.has_arrived() && self.in_flight == 0
    }

    /// Whether a piece of the upload should be sent.
    pub(super) fn has_piece(&self) -> bool {
        !self.has_gap && (self.sent < self.total_bytes() || self.needs_keep_alive)
    }

    /// Takes the upload's next piece, and counts that piece as in flight.
    pub(super) fn take_piece(&mut self, env: &Env, turn: u64) -> OwnedPiece {
        let offset = self.sent;
        let mut bytes = match offset.checked_sub(self.header.len()) {
            None => self.header.slice(offset..),
            Some(offset) => self.body.slice(offset..),
        };
        bytes.truncate(env.config().piece_bytes);
        self.sent += bytes.len();
        self.in_flight += 1;
        (self.turn, self.sent_at, self.needs_keep_alive) = (turn, env.now(), false);
        let empty =
            Piece { id: self.id, grows: self.grows, total_bytes: self.total_bytes(), offset, bytes: &[] };
        OwnedPiece { empty, bytes }
    }

    /// Handles the reply to the upload's piece that ends at offset `end`. `received` is the number of bytes
    /// that the shard has, if known. Returns whether the upload has made progress.
    pub(super) fn handle_reply(&mut self, end: usize, received: Option<usize>) -> bool {
        self.in_flight -= 1;
        self.has_gap |= received.is_none_or(|received| received < end);
        self.received = received.unwrap_or(self.received).min(self.total_bytes());
        let has_grown = self.received > self.received_max;
        self.received_max = self.received_max.max(self.received);
        has_grown
    }

    pub(super) fn tick(&mut self, now: Time) {
        if self.in_flight > 0 {
            return;
        }
        if std::mem::take(&mut self.has_gap) {
            base::mark!("upload_resumes_after_a_gap");
        }
        // Replies may have come out of order.
        self.sent = self.received;
        self.needs_keep_alive = self.has_arrived() && now.since(self.sent_at) >= KEEP_ALIVE_INTERVAL;
    }

    /// Frees the content, once nothing more will be sent.
    pub(super) fn release(&mut self) {
        (self.header, self.body) = (Bytes::new(), Bytes::new());
    }
}

impl OwnedPiece {
    pub(super) fn end(&self) -> usize {
        self.empty.offset + self.bytes.len()
    }

    pub(super) fn borrow(&self) -> Piece<'_> {
        Piece { bytes: &self.bytes, ..self.empty }
    }
}
