//! A queue between threads that is filled and emptied in whole batches. So a round costs one lock, and at
//! most one wake-up, however many messages it has.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// Messages for one receiver.
#[derive(Debug)]
pub struct Mailbox<T>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    messages: Vec<T>,
    /// Set only while the receiver has nothing to do.
    waker: Option<Waker>,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self(Mutex::new(State { messages: Vec::new(), waker: None }))
    }
}

impl<T> Mailbox<T> {
    /// Appends the messages of `batch`, and leaves `batch` empty.
    pub fn send(&self, batch: &mut Vec<T>) {
        if batch.is_empty() {
            return;
        }
        let mut state = self.state();
        if state.messages.is_empty() {
            std::mem::swap(&mut state.messages, batch);
        } else {
            state.messages.append(batch);
        }
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Whether messages are waiting. If not, the next message wakes `waker`.
    pub fn has_messages(&self, waker: Option<&Waker>) -> bool {
        let mut state = self.state();
        if let Some(waker) = waker.filter(|_| state.messages.is_empty()) {
            state.waker = Some(waker.clone());
        }
        !state.messages.is_empty()
    }

    /// Takes all messages, in exchange for an empty batch.
    pub fn take(&self, empty: Vec<T>) -> Vec<T> {
        let mut state = self.state();
        state.waker = None;
        std::mem::replace(&mut state.messages, empty)
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
