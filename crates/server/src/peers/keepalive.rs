//! Keepalives for a stalled engine.
//!
//! One step of an engine can outlast an election timeout: a command on millions of elements, or a copy of a
//! huge value. The engine's peers would elect other leaders, which would then stall on the same entry. So a
//! thread sends empty frames meanwhile. Those frames delay elections, but renew no lease.
//!
//! The thread falls silent after `STALL_MAX`, so that an engine that hangs loses its leaderships.

use super::Output;
use crate::clock;
use base::{Duration, Time};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Thread;

/// The interval between keepalives. An engine with peers flushes twice as often, unless it is stalled.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(50);
/// An engine that hasn't flushed for this long counts as hung.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The state that an engine shares with its keepalive thread.
#[derive(Default)]
pub(crate) struct Keepalive {
    flushed_at_ns: AtomicU64,
    outputs: Mutex<Vec<Weak<Output>>>,
    /// The keepalive thread, which is parked while there are no outputs.
    thread: OnceLock<Thread>,
}

impl Keepalive {
    /// Starts the keepalive thread. The thread ends when this `Keepalive` is dropped.
    pub(crate) fn spawn(self: &Arc<Self>) -> std::io::Result<()> {
        let shared = Arc::downgrade(self);
        let thread = std::thread::Builder::new().name("keepalive".into()).spawn(move || {
            while let Some(keepalive) = shared.upgrade() {
                keepalive.send_if_stalled(clock::now());
                let has_links = !keepalive.outputs().is_empty();
                drop(keepalive);
                if has_links { std::thread::sleep(KEEPALIVE_INTERVAL) } else { std::thread::park() }
            }
        })?;
        self.thread.get_or_init(|| thread.thread().clone()).unpark();
        Ok(())
    }

    /// Records that the engine has flushed, and so isn't stalled.
    pub(crate) fn record_flush(&self, now: Time) {
        self.flushed_at_ns.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Sets the links on which keepalives are sent.
    pub(super) fn set_outputs(&self, outputs: Vec<Weak<Output>>) {
        *self.outputs() = outputs;
        self.wake_thread();
    }

    /// Sends a keepalive on every link if the engine is stalled. Returns whether keepalives were due.
    pub(crate) fn send_if_stalled(&self, now: Time) -> bool {
        let stall = now.since(Time::from_nanos(self.flushed_at_ns.load(Ordering::Relaxed)));
        let is_due = (KEEPALIVE_INTERVAL..STALL_MAX).contains(&stall);
        if is_due {
            self.outputs().iter().filter_map(Weak::upgrade).for_each(|output| send_keepalive(&output));
        }
        is_due
    }

    fn outputs(&self) -> MutexGuard<'_, Vec<Weak<Output>>> {
        self.outputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_thread(&self) {
        self.thread.get().into_iter().for_each(Thread::unpark);
    }
}

impl Drop for Keepalive {
    fn drop(&mut self) {
        self.wake_thread();
    }
}

fn send_keepalive(output: &Output) {
    // If the engine is writing to this link, skip the link, so that the other links don't wait.
    let Ok(mut connection) = output.0.try_lock() else { return };
    let Some((socket, queue)) = &mut *connection else { return };
    queue.push_keepalive();
    // Write directly, because tokio's view of the socket's readiness stalls with the engine. Errors are
    // ignored, because the engine meets them again in its next write.
    let _ = queue.write(&mut Vec::new(), |slices| socket.try_write(slices));
}
