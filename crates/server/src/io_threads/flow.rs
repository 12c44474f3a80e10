//! Flow control between an engine and its I/O threads. It does no I/O.
//!
//! Input: a thread reads one window of bytes, and then waits until the engine has processed them. Output: the
//! engine counts the bytes that it has sent to a thread as backlog, until the thread reports them as written.
//!
//! Invariant: the node's figure for a client's backlog is never more than `BACKLOG_BYTES_MIN` too low, and
//! returns to zero once everything is written.

/// The input of one connection, and of all connections of a thread, that may wait for the engine.
pub(crate) const CONNECTION_WINDOW_BYTES: usize = 256 << 10;
pub(super) const THREAD_WINDOW_BYTES: usize = 4 << 20;
/// Less output than this counts as backlog only if the socket is full.
const BACKLOG_BYTES_MIN: u64 = 64 << 10;
/// While the socket takes everything, progress is reported in steps of this size.
const PROGRESS_BYTES: u64 = BACKLOG_BYTES_MIN / 2;

/// Counts the input that a thread has read since the engine last confirmed its input.
#[derive(Debug, Default)]
pub(super) struct Window<const BYTES: usize> {
    bytes: usize,
}

impl<const BYTES: usize> Window<BYTES> {
    /// Counts input. Returns true if the input fills the window, so that the engine must be asked to reopen
    /// it.
    pub(super) fn record(&mut self, bytes: usize) -> bool {
        let was_open = self.is_open();
        self.bytes += bytes;
        was_open && !self.is_open()
    }

    pub(super) fn is_open(&self) -> bool {
        self.bytes < BYTES
    }

    pub(super) fn open(&mut self) {
        self.bytes = 0;
    }
}

/// How much of a connection's output its socket has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The bytes that the socket has taken since the connection began.
    pub written: u64,
    /// Whether the socket is full while more output is queued.
    pub is_blocked: bool,
}

/// A thread's side of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionFlow {
    pub(super) window: Window<CONNECTION_WINDOW_BYTES>,
    /// Whether the connection waits for the thread's window to reopen.
    pub(super) is_waiting: bool,
    reported: Progress,
}

impl ConnectionFlow {
    /// Whether the engine must learn of this progress.
    pub(super) fn must_report(&mut self, progress: Progress) -> bool {
        let is_due = match progress.is_blocked || self.reported.is_blocked {
            true => progress != self.reported,
            false => progress.written - self.reported.written >= PROGRESS_BYTES,
        };
        if is_due {
            self.reported = progress;
        }
        is_due
    }
}

/// The engine's side of one connection. Its methods return the backlog, if the node must learn of a change.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    sent: u64,
    progress: Progress,
    reported: u64,
}

impl Backlog {
    pub(super) fn record_send(&mut self, bytes: usize) -> Option<usize> {
        self.sent += bytes as u64;
        self.change()
    }

    pub(super) fn record_progress(&mut self, progress: Progress) -> Option<usize> {
        self.progress = progress;
        self.change()
    }

    fn change(&mut self) -> Option<usize> {
        let unwritten = self.sent - self.progress.written;
        let bytes = if self.progress.is_blocked || unwritten > BACKLOG_BYTES_MIN { unwritten } else { 0 };
        (std::mem::replace(&mut self.reported, bytes) != bytes).then_some(bytes as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        /// The engine sends this much.
        Send(usize),
        /// The thread takes its messages, and the socket this much.
        Write(u64),
        /// The engine takes one report.
        Report,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (1..200usize).prop_map(Step::Send),
            (1..100_000usize).prop_map(Step::Send),
            prop_oneof![Just(0), 0..50_000u64, Just(u64::MAX)].prop_map(Step::Write),
            Just(Step::Report),
        ]
    }

    proptest! {
        #[test]
        fn the_node_knows_every_large_backlog_and_its_end(steps in prop::collection::vec(step(), 0..200)) {
            let (mut engine, mut thread) = (Backlog::default(), ConnectionFlow::default());
            let (mut sent, mut written, mut known, mut reports) = (0u64, 0u64, 0, VecDeque::new());
            let ending = [Step::Write(u64::MAX)].into_iter().chain([Step::Report; 201]);
            for step in steps.into_iter().chain(ending) {
                let change = match step {
                    Step::Send(bytes) => {
                        sent += bytes as u64;
                        engine.record_send(bytes)
                    }
                    Step::Write(room) => {
                        written = sent.min(written.saturating_add(room));
                        let progress = Progress { written, is_blocked: written < sent };
                        reports.extend(thread.must_report(progress).then_some(progress));
                        None
                    }
                    Step::Report => reports.pop_front().and_then(|progress| engine.record_progress(progress)),
                };
                known = change.unwrap_or(known);
                prop_assert!(known as u64 + BACKLOG_BYTES_MIN >= sent - written);
            }
            prop_assert_eq!(known, 0);
        }

        #[test]
        fn a_window_asks_once_and_bounds_the_input(reads in prop::collection::vec(1..=64usize, 0..200)) {
            let (mut window, mut waiting, mut requests) = (Window::<256>::default(), 0, 0);
            for bytes in reads {
                if !window.is_open() {
                    prop_assert_eq!(std::mem::take(&mut requests), 1);
                    window.open();
                    waiting = 0;
                }
                requests += usize::from(window.record(bytes));
                waiting += bytes;
                prop_assert!(waiting < 256 + 64);
            }
        }
    }
}
