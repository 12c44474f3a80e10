//! The input of a paused client whose socket takes no more output.
//!
//! Many libraries send a whole pipeline before they read a reply. If the node waited for such a client to
//! read, and the client for the node, neither would go on.

use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most input that a process holds for all such clients.
const READ_AHEAD_BYTES_MAX: usize = 256 << 20;

static HELD_BYTES: AtomicUsize = AtomicUsize::new(0);

/// One client's input that the node hasn't got yet. An empty piece is its end.
#[derive(Default)]
pub(super) struct ReadAhead(VecDeque<Bytes>);

impl ReadAhead {
    pub(super) fn wants_more(&self) -> bool {
        !self.0.back().is_some_and(Bytes::is_empty)
            && HELD_BYTES.load(Ordering::Relaxed) < READ_AHEAD_BYTES_MAX
    }

    /// Copies the bytes, which would keep their whole chunk alive.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        HELD_BYTES.fetch_add(cost(bytes), Ordering::Relaxed);
        self.0.push_back(Bytes::copy_from_slice(bytes));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.0.pop_front().inspect(|bytes| _ = HELD_BYTES.fetch_sub(cost(bytes), Ordering::Relaxed))
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        while self.pop().is_some() {}
    }
}

fn cost(bytes: &[u8]) -> usize {
    size_of::<Bytes>() + bytes.len()
}
