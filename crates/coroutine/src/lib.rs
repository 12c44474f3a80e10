//! A stackful coroutine: a function that can pause anywhere, also inside Lua's C code, and be resumed from
//! any thread. Sihai uses it to pause a script that needs a key which isn't available yet.
//!
//! `Coroutine::start` runs a function until it calls `Yielder::pause`, and `Coroutine::resume` continues it.
//! Dropping a paused coroutine tells the function to return, and waits for it.
//!
//! Each coroutine uses a thread of its own as its stack. Libraries that switch stacks can't move a paused Lua
//! state between threads safely.
//!
//! Invariant: the function and its caller never run at the same time, so the thread adds no nondeterminism.

#![forbid(unsafe_code)]

use std::io;
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

/// A paused function that has yielded an `Out`, waits for an `In`, and will return an `R`.
#[derive(Debug)]
pub struct Coroutine<In, Out, R> {
    inputs: Option<Sender<In>>,
    outputs: Receiver<Out>,
    thread: Option<JoinHandle<R>>,
}

/// The function's handle for pausing.
#[derive(Debug)]
pub struct Yielder<In, Out> {
    inputs: Receiver<In>,
    outputs: Sender<Out>,
}

/// The state in which a coroutine gives control back to its caller.
#[derive(Debug)]
pub enum Progress<In, Out, R> {
    /// The function has paused, and yielded this value.
    Yielded(Coroutine<In, Out, R>, Out),
    /// The function has returned this result.
    Returned(R),
}

impl<In: Send + 'static, Out: Send + 'static, R: Send + 'static> Coroutine<In, Out, R> {
    /// Runs `body` until it pauses or returns. A panic in it reaches the caller.
    ///
    /// # Errors
    /// If the system has no thread to spare.
    pub fn start(
        stack_bytes: usize,
        body: impl FnOnce(Yielder<In, Out>) -> R + Send + 'static,
    ) -> io::Result<Progress<In, Out, R>> {
        let ((input_sender, inputs), (output_sender, outputs)) = (channel(), channel());
        let yielder = Yielder { inputs, outputs: output_sender };
        let builder = thread::Builder::new().name("coroutine".into()).stack_size(stack_bytes);
        let thread = builder.spawn(move || body(yielder))?;
        Ok(Self { inputs: Some(input_sender), outputs, thread: Some(thread) }.wait())
    }

    /// Continues the function with `input`, until it pauses again or returns.
    pub fn resume(self, input: In) -> Progress<In, Out, R> {
        if let Some(inputs) = &self.inputs {
            // The function is waiting in `pause`, so the receiver exists.
            let _ = inputs.send(input);
        }
        self.wait()
    }

    fn wait(mut self) -> Progress<In, Out, R> {
        if let Ok(output) = self.outputs.recv() {
            return Progress::Yielded(self, output);
        }
        let thread = self.thread.take().expect("only a function that has ended is joined");
        Progress::Returned(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<In, Out> Yielder<In, Out> {
    /// Yields `output` and waits to be resumed. `None` means that the coroutine was dropped: the function
    /// must then return soon, because the drop waits for it.
    pub fn pause(&self, output: Out) -> Option<In> {
        self.outputs.send(output).ok()?;
        self.inputs.recv().ok()
    }
}

impl<In, Out, R> Drop for Coroutine<In, Out, R> {
    fn drop(&mut self) {
        self.inputs = None;
        if let Some(thread) = self.thread.take() {
            // The result and any panic are discarded.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Coroutine, Progress, Yielder};
    use std::sync::Arc;

    const STACK_BYTES: usize = 1 << 20;

    #[test]
    fn locals_survive_pauses() {
        let sum = |yielder: Yielder<u32, u32>| (0..3).filter_map(|nth| yielder.pause(nth)).sum::<u32>();
        let mut progress = Coroutine::start(STACK_BYTES, sum).expect("a thread starts");
        while let Progress::Yielded(paused, nth) = progress {
            progress = paused.resume(10 + nth);
        }
        assert!(matches!(progress, Progress::Returned(33)));
    }

    #[test]
    fn drop_waits_until_the_function_has_released_its_locals() {
        let shared = Arc::new(());
        let held = Arc::clone(&shared);
        let progress =
            Coroutine::start(STACK_BYTES, move |yielder: Yielder<(), ()>| (yielder.pause(()), held));
        assert_eq!(Arc::strong_count(&shared), 2);
        drop(progress);
        assert_eq!(Arc::strong_count(&shared), 1);
    }
}
