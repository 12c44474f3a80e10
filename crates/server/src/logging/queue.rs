//! A bounded queue between the threads that log and the thread that writes the log. If the log's reader stops
//! reading, lines are dropped and no engine blocks.

use base::text::{agreeing, plural};
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Lines are dropped while this many bytes wait.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The queue of log lines. Each write is one line, which is queued or dropped as a whole.
#[derive(Clone, Debug, Default)]
pub(super) struct LogQueue(Arc<(Mutex<State>, Condvar)>);

#[derive(Debug, Default)]
struct State {
    queued: Vec<u8>,
    is_writing: bool,
    dropped: u64,
}

impl LogQueue {
    /// Starts the thread that writes to `sink`.
    pub(super) fn start(mut sink: impl Write + Send + 'static) -> io::Result<Self> {
        let queue = Self::default();
        let shared = queue.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || {
            loop {
                let (lines, dropped) = shared.take();
                // The log's disk may be full, or its reader may be gone.
                let _ = sink.write_all(&lines);
                if dropped > 0 {
                    let (lines, were) = (plural(dropped, "log line"), agreeing(dropped, "was", "were"));
                    tracing::warn!("{lines} {were} dropped, because the log wasn't read in time");
                }
                shared.state().is_writing = false;
                shared.0.1.notify_all();
            }
        })?;
        Ok(queue)
    }

    /// Waits until all lines are written. Returns false after `timeout`.
    pub(super) fn wait_written(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.queued.is_empty();
        let waited = self.0.1.wait_timeout_while(self.state(), timeout, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Waits for lines. Returns them, and how many were dropped after them.
    fn take(&self) -> (Vec<u8>, u64) {
        let waited = self.0.1.wait_while(self.state(), |state| state.queued.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        (std::mem::take(&mut state.queued), std::mem::take(&mut state.dropped))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state();
        if state.queued.len() < QUEUED_BYTES_MAX {
            state.queued.extend_from_slice(line);
            self.0.1.notify_all();
        } else {
            state.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn lines_are_dropped_whole_while_nobody_reads() {
        let (mut reader, writer) = io::pipe().expect("there are descriptors");
        let mut queue = LogQueue::start(writer).expect("a thread can be started");
        let line = [[b'x'; 999].as_slice(), b"\n"].concat();
        // More than a pipe holds: once some of it has arrived, the thread is blocked.
        let first = line.repeat(1000);
        let mut read = vec![0; first.len() + QUEUED_BYTES_MAX];
        queue.write_all(&first).expect("it never fails");
        reader.read_exact(&mut read[..1]).expect("the thread writes");

        for _ in 0..2 * QUEUED_BYTES_MAX / line.len() {
            queue.write_all(&line).expect("it never fails");
        }
        assert!(!queue.wait_written(Duration::from_millis(10)));
        assert!(queue.state().dropped > 0);
        assert!(queue.state().queued.len() < QUEUED_BYTES_MAX + line.len());
        reader.read_exact(&mut read[1..]).expect("they were kept");
        assert!(read.chunks_exact(line.len()).all(|it| it == line));
    }
}
