//! Buffers the input of a paused client whose socket takes no more output.
//!
//! Many libraries send a whole pipeline before they read a reply. If the node waited for such a client to
//! read, and the client waited for the node to read, they would deadlock. Under a memory cap, such clients
//! take turns at being read, so that the node holds about one large pipeline at a time.

use bytes::Bytes;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Notify, futures::Notified};
use tokio::time::{Instant, Sleep};

/// The most input that a process buffers for all paused clients together.
const READ_AHEAD_BYTES_MAX: usize = 256 << 20;
/// Paused clients take turns once their buffered input reaches the memory cap divided by this number.
const WINDOWS_PER_CAP: u64 = 16;
/// A client may buffer this much without a turn, so a client that has little left to send never takes the
/// turn.
const FREE_BYTES: usize = 128 << 10;
/// A turn ends when the node has taken the client's input, and at the latest after this time.
const TURN_TIMEOUT: Duration = Duration::from_secs(2);
/// A waiting client asks for the turn this often. It isn't notified, since a turn can also end by its
/// timeout.
const TURN_RETRY: Duration = Duration::from_millis(20);

static PROCESS: Budget = Budget::new();

/// The memory for the buffered input of paused clients, which all clients of a process share.
struct Budget {
    held_bytes: AtomicUsize,
    window_bytes: AtomicUsize,
    /// Notified when `held_bytes` decreases after having reached `READ_AHEAD_BYTES_MAX`.
    freed: Notify,
    /// The start of the current turn.
    turn: Mutex<Option<Instant>>,
}

impl Budget {
    const fn new() -> Self {
        Self {
            held_bytes: AtomicUsize::new(0),
            window_bytes: AtomicUsize::new(usize::MAX),
            freed: Notify::const_new(),
            turn: Mutex::new(None),
        }
    }

    fn begin_turn(&self) -> Option<Instant> {
        let mut turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        turn.is_none_or(|since| since.elapsed() >= TURN_TIMEOUT).then(|| *turn.insert(Instant::now()))
    }

    fn end_turn(&self, since: Instant) {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner).take_if(|it| *it == since);
    }
}

/// Sets, from the process's memory cap, how much input paused clients may buffer before they take turns.
pub(crate) fn fit_read_ahead(cap_bytes: u64) {
    let window = usize::try_from(cap_bytes / WINDOWS_PER_CAP).unwrap_or(usize::MAX);
    PROCESS.window_bytes.store(window, Ordering::SeqCst);
}

/// How much input paused clients may buffer before they take turns. Without a memory cap, there is no limit.
pub(super) fn window_bytes() -> usize {
    PROCESS.window_bytes.load(Ordering::Relaxed)
}

/// One client's input that has been read from the socket, but not yet passed to the node.
pub(super) struct ReadAhead {
    budget: &'static Budget,
    /// The buffered input. An empty buffer marks the end of the input.
    pieces: VecDeque<Bytes>,
    bytes: usize,
    /// The start of the client's last turn.
    turn: Option<Instant>,
    freed: Option<Pin<Box<Notified<'static>>>>,
    retry: Option<Pin<Box<Sleep>>>,
}

impl Default for ReadAhead {
    fn default() -> Self {
        Self::new(&PROCESS)
    }
}

impl ReadAhead {
    fn new(budget: &'static Budget) -> Self {
        Self { budget, pieces: VecDeque::new(), bytes: 0, turn: None, freed: None, retry: None }
    }

    /// Ready if more may be read.
    pub(super) fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.pieces.back().is_some_and(Bytes::is_empty) {
            return Poll::Pending;
        }
        while self.budget.held_bytes.load(Ordering::SeqCst) >= READ_AHEAD_BYTES_MAX {
            // The limit is checked again after the subscription, so that no notification is missed.
            self.freed = match &mut self.freed {
                None => Some(Box::pin(self.budget.freed.notified())),
                Some(freed) => {
                    ready!(freed.as_mut().poll(context));
                    None
                }
            };
        }
        self.poll_turn(context)
    }

    /// Ready if the client has the turn, or needs no turn.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Budget { held_bytes, window_bytes, .. } = self.budget;
        loop {
            if let Some(retry) = &mut self.retry {
                ready!(retry.as_mut().poll(context));
                self.retry = None;
            }
            if self.bytes < FREE_BYTES
                || held_bytes.load(Ordering::SeqCst) < window_bytes.load(Ordering::SeqCst)
                || self.turn.is_some_and(|since| since.elapsed() < TURN_TIMEOUT)
            {
                return Poll::Ready(());
            }
            // A client whose turn has timed out waits once, so that other waiting clients go first.
            if self.turn.take().is_none() {
                self.turn = self.budget.begin_turn();
            }
            self.retry = self.turn.is_none().then(|| Box::pin(tokio::time::sleep(TURN_RETRY)));
        }
    }

    /// Buffers a copy of the bytes. Keeping the original would keep the whole shared read chunk alive.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes += cost(bytes);
        self.budget.held_bytes.fetch_add(cost(bytes), Ordering::SeqCst);
        self.pieces.push_back(Bytes::copy_from_slice(bytes));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let bytes = self.pieces.pop_front()?;
        self.bytes -= cost(&bytes);
        if self.budget.held_bytes.fetch_sub(cost(&bytes), Ordering::SeqCst) >= READ_AHEAD_BYTES_MAX {
            self.budget.freed.notify_waiters();
        }
        if let Some(since) = self.turn.take_if(|_| self.pieces.is_empty()) {
            self.budget.end_turn(since);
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

    fn clients<const COUNT: usize>(window_bytes: usize) -> [ReadAhead; COUNT] {
        let budget = &*Box::leak(Box::new(Budget { window_bytes: window_bytes.into(), ..Budget::new() }));
        [(); COUNT].map(|_| ReadAhead::new(budget))
    }

    async fn has_room_within(client: &mut ReadAhead, time: Duration) -> bool {
        tokio::time::timeout(time, poll_fn(|context| client.poll_room(context))).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_at_the_limit_is_woken_when_another_frees_its_input() {
        let [mut first, mut second] = clients(usize::MAX);
        first.push(&vec![0; READ_AHEAD_BYTES_MAX]);
        let waiting = tokio::spawn(poll_fn(move |context| second.poll_room(context)));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!waiting.is_finished());
        drop(first);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(waiting.is_finished());
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_window_one_client_at_a_time_is_read_on() {
        let [mut first, mut second, mut third, mut small] = clients(FREE_BYTES);
        for client in [&mut first, &mut second, &mut third] {
            client.push(&vec![0; FREE_BYTES]);
        }
        assert!(has_room_within(&mut first, Duration::ZERO).await);
        assert!(has_room_within(&mut small, Duration::ZERO).await);
        assert!(!has_room_within(&mut second, TURN_TIMEOUT / 2).await);
        first.pop();
        assert!(has_room_within(&mut second, 2 * TURN_RETRY).await);
        assert!(!has_room_within(&mut third, TURN_TIMEOUT / 2).await);
        assert!(has_room_within(&mut third, TURN_TIMEOUT).await, "a client that doesn't read loses its turn");
        assert!(!has_room_within(&mut second, TURN_TIMEOUT / 2).await);
    }
}
