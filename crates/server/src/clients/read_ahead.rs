//! The input of a paused client whose socket takes no more output.
//!
//! Many libraries send a whole pipeline before they read a reply. If the node waited for such a client to
//! read, and the client for the node, neither would go on.

use bytes::Bytes;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::sync::{Notify, futures::Notified};

/// The most input that a process holds for all such clients.
const READ_AHEAD_BYTES_MAX: usize = 256 << 20;

static HELD_BYTES: AtomicUsize = AtomicUsize::new(0);
/// Notified when `HELD_BYTES` falls from the limit.
static FREED: Notify = Notify::const_new();

/// One client's input that the node hasn't got yet.
#[derive(Default)]
pub(super) struct ReadAhead {
    /// An empty piece is the end of the input.
    pieces: VecDeque<Bytes>,
    freed: Option<Pin<Box<Notified<'static>>>>,
}

impl ReadAhead {
    /// Ready if more may be read.
    pub(super) fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.pieces.back().is_some_and(Bytes::is_empty) {
            return Poll::Pending;
        }
        while HELD_BYTES.load(Ordering::SeqCst) >= READ_AHEAD_BYTES_MAX {
            // The limit is checked again after the subscription, so that no notification is missed.
            self.freed = match &mut self.freed {
                None => Some(Box::pin(FREED.notified())),
                Some(freed) => {
                    ready!(freed.as_mut().poll(context));
                    None
                }
            };
        }
        Poll::Ready(())
    }

    /// Copies the bytes, which would keep their whole chunk alive.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        HELD_BYTES.fetch_add(cost(bytes), Ordering::SeqCst);
        self.pieces.push_back(Bytes::copy_from_slice(bytes));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let bytes = self.pieces.pop_front()?;
        if HELD_BYTES.fetch_sub(cost(&bytes), Ordering::SeqCst) >= READ_AHEAD_BYTES_MAX {
            FREED.notify_waiters();
        }
        Some(bytes)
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test(start_paused = true)]
    async fn a_client_at_the_limit_is_woken_when_another_frees_its_input() {
        let (mut first, mut second) = (ReadAhead::default(), ReadAhead::default());
        first.push(&vec![0; READ_AHEAD_BYTES_MAX]);
        let waiting = tokio::spawn(poll_fn(move |context| second.poll_room(context)));
        tokio::time::sleep(base::Duration::from_secs(1)).await;
        assert!(!waiting.is_finished());
        drop(first);
        tokio::time::sleep(base::Duration::from_secs(1)).await;
        assert!(waiting.is_finished());
    }
}
