//! Threads that own the sockets and TLS of an engine's clients (`docs/decisions/0051-io-threads.md`). Parsing
//! and execution stay on the engine, so the node sees the same inputs with and without them.
//!
//! `IoThreads` is the engine's side. `thread` serves the sockets, `mailbox` carries the messages in batches,
//! and `flow` bounds them. One more thread accepts connections and completes their handshakes.
//!
//! Invariants: a connection stays with one thread, and no thread spins.

pub(crate) mod flow;
mod mailbox;
mod thread;

pub use mailbox::Mailbox;
pub use thread::serve_sockets;

use crate::clients::{self, Arrival, ById, ClientCounts, Output, Permit};
use crate::ports::Listener;
use crate::stream::{DetachedStream, Stream};
use flow::{Backlog, Progress};
use node::api::{ClientId, Input, IoThreadStats};
use status::sentinel::Port;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::oneshot;

/// One engine can't keep more threads busy.
pub const THREADS_MAX: usize = 128;

/// A message for the engine.
#[derive(Debug)]
pub enum ToEngine {
    /// A new connection.
    Accepted(Box<(DetachedStream, Arrival)>),
    /// A client has sent bytes.
    Received(ClientId, bytes::Bytes),
    /// A client has shut down its sending side.
    ReadClosed(ClientId),
    /// A client's socket is closed.
    Closed(ClientId),
    /// How much of a client's output the socket has taken.
    Written(ClientId, Progress),
    /// The thread with this number has stopped reading from a client (from all clients if `None`), until the
    /// engine has processed this message.
    WindowFull(usize, Option<ClientId>),
}

/// A message for an I/O thread.
#[derive(Debug)]
pub enum ToThread {
    /// Serve this connection.
    Serve(ClientId, Box<DetachedStream>, Permit),
    /// An effect of the node for one of the thread's connections.
    Output(ClientId, Output),
    /// The answer to [`ToEngine::WindowFull`].
    WindowOpen(Option<ClientId>),
    /// Confirm that all output before this message was offered to the sockets.
    Confirm(oneshot::Sender<()>),
    /// Close all connections, and end.
    Exit,
}

/// An I/O thread's connection to its engine.
#[derive(Debug)]
pub struct Endpoint {
    /// The thread's number, from 0.
    pub number: usize,
    /// The messages for the thread.
    pub inbox: Arc<Mailbox<ToThread>>,
    /// The messages for the engine.
    pub engine: Arc<Mailbox<ToEngine>>,
    /// The thread's CPU time, which the thread updates periodically.
    pub cpu_us: Arc<AtomicU64>,
}

/// An engine's I/O threads. The threads end when this value is dropped.
#[derive(Default)]
pub(crate) struct IoThreads {
    inbox: Arc<Mailbox<ToEngine>>,
    /// An empty batch with capacity.
    spare: Vec<ToEngine>,
    threads: Vec<Thread>,
    /// The thread of each client, and its output that isn't known to be written.
    clients: ById<(usize, Backlog)>,
    /// Dropping this sender ends the thread that accepts connections.
    acceptor: Option<oneshot::Sender<()>>,
}

struct Thread {
    mailbox: Arc<Mailbox<ToThread>>,
    /// The messages of this round.
    batch: Vec<ToThread>,
    clients: usize,
    cpu_us: Arc<AtomicU64>,
}

impl IoThreads {
    /// Starts `count` threads that run `body`.
    pub(crate) fn spawn(count: usize, body: fn(Endpoint)) -> io::Result<Self> {
        let mut this = Self::default();
        for number in 0..count {
            let thread =
                Thread { mailbox: Arc::default(), batch: Vec::new(), clients: 0, cpu_us: Arc::default() };
            let (inbox, engine, cpu_us) = (thread.mailbox.clone(), this.inbox.clone(), thread.cpu_us.clone());
            let builder = std::thread::Builder::new().name(format!("io-{}", number + 1));
            builder.spawn(move || body(Endpoint { number, inbox, engine, cpu_us }))?;
            this.threads.push(thread);
        }
        Ok(this)
    }

    /// Starts a separate thread that accepts on these ports, so that handshakes delay no connected client.
    pub(crate) fn accept(
        &mut self,
        listeners: Vec<(Listener, Port)>,
        counts: ClientCounts,
    ) -> io::Result<()> {
        let ports = listeners.into_iter().map(|(listener, port)| Ok((listener.deregister()?, port)));
        let (ports, engine) = (ports.collect::<io::Result<Vec<_>>>()?, self.inbox.clone());
        let (acceptor, ended) = oneshot::channel();
        self.acceptor = Some(acceptor);
        let accept = async move || {
            for (bound, port) in ports {
                let engine = engine.clone();
                let adopt = move |stream: Stream, arrival| {
                    if let Ok(stream) = stream.detach() {
                        engine.send(&mut vec![ToEngine::Accepted(Box::new((stream, arrival)))]);
                    }
                };
                let listener = bound.register().expect("its descriptors are reserved");
                tokio::task::spawn_local(clients::accept(listener, port, counts.clone(), adopt));
            }
            // Nothing is ever sent, so this waits until the sender is dropped.
            let _ = ended.await;
        };
        std::thread::Builder::new()
            .name("accept".into())
            .spawn(move || runtime().block_on(accept()))
            .map(drop)
    }

    /// Gives a connection to the thread that has the fewest connections.
    pub(crate) fn assign(&mut self, id: ClientId, stream: DetachedStream, permit: Permit) {
        let least = self.threads.iter_mut().enumerate().min_by_key(|(_, thread)| thread.clients);
        let (number, thread) = least.expect("there is a thread");
        thread.clients += 1;
        thread.batch.push(ToThread::Serve(id, Box::new(stream), permit));
        self.clients.insert(id.0, (number, Backlog::default()));
    }

    /// Whether messages for the engine are waiting. If not, the next message wakes `waker`.
    pub(crate) fn has_input(&self, waker: Option<&Waker>) -> bool {
        self.inbox.has_messages(waker)
    }

    /// Takes the waiting messages.
    pub(crate) fn take(&mut self) -> Vec<ToEngine> {
        self.inbox.take(std::mem::take(&mut self.spare))
    }

    /// Keeps an emptied batch for its capacity.
    pub(crate) fn recycle(&mut self, batch: Vec<ToEngine>) {
        self.spare = batch;
    }

    /// Handles a message about a known client. Returns the node's input.
    pub(crate) fn receive(&mut self, message: ToEngine) -> Option<Input> {
        match message {
            ToEngine::Accepted(_) => None,
            ToEngine::Received(client, bytes) => Some(Input::Received { client, bytes }),
            ToEngine::ReadClosed(client) => Some(Input::ReadClosed { client }),
            ToEngine::Closed(client) => {
                self.threads[self.clients.remove(&client.0)?.0].clients -= 1;
                Some(Input::Closed { client })
            }
            ToEngine::Written(client, progress) => {
                let bytes = self.clients.get_mut(&client.0)?.1.record_progress(progress)?;
                Some(Input::Backlog { client, bytes })
            }
            // The answer is sent with this round's effects, so any pause of the client takes effect first.
            ToEngine::WindowFull(thread, client) => {
                self.threads[thread].batch.push(ToThread::WindowOpen(client));
                None
            }
        }
    }

    /// Whether one of the threads has this client.
    pub(crate) fn serves(&self, client: ClientId) -> bool {
        self.clients.contains_key(&client.0)
    }

    /// Queues an effect until the end of the round. Returns the input that reports a changed backlog.
    pub(crate) fn output(&mut self, client: ClientId, output: Output) -> Option<Input> {
        let (thread, backlog) = self.clients.get_mut(&client.0)?;
        let bytes = match &output {
            Output::Send(bytes) => backlog.record_send(bytes.len()),
            Output::Finish | Output::Close | Output::Abort | Output::SetReading(_) => None,
        };
        self.threads[*thread].batch.push(ToThread::Output(client, output));
        bytes.map(|bytes| Input::Backlog { client, bytes })
    }

    /// Ends the round by sending each thread its batch of messages.
    pub(crate) fn hand_over(&mut self) {
        self.threads.iter_mut().for_each(|thread| thread.mailbox.send(&mut thread.batch));
    }

    /// Asks every thread to write its queued output, as far as the sockets take it. Returns one receiver per
    /// thread, which completes when that thread is done.
    pub(crate) fn write_all(&mut self) -> Vec<oneshot::Receiver<()>> {
        let confirm = |thread: &mut Thread| {
            let (sender, receiver) = oneshot::channel();
            thread.batch.push(ToThread::Confirm(sender));
            receiver
        };
        let receivers = self.threads.iter_mut().map(confirm).collect();
        self.hand_over();
        receivers
    }

    pub(crate) fn stats(&self) -> Vec<IoThreadStats> {
        let stats =
            |it: &Thread| IoThreadStats { clients: it.clients, cpu_us: it.cpu_us.load(Ordering::Relaxed) };
        self.threads.iter().map(stats).collect()
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.threads.iter_mut().for_each(|thread| thread.batch.push(ToThread::Exit));
        self.hand_over();
    }
}

fn runtime() -> LocalRuntime {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.expect("its descriptors are reserved")
}
