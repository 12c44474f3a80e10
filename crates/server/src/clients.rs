//! Client connections: accepting, reading into the engine's shared chunk, and writing output that the socket
//! didn't take at once.
//!
//! Each client is one task and owns no read buffer, so ten thousand idle clients are cheap. The engine's
//! flush writes the replies; the task takes over only when the socket is full.
//!
//! Invariant: every `Input::Connected` is followed by exactly one `Input::Closed`, whichever side
//! disconnects, and by no input after that.

pub mod in_process;
mod writer;

use crate::clock;
use crate::engine::{Engine, NodeCore};
use crate::outgoing::Outgoing;
use crate::ports::Listener;
use crate::stream::Stream;
use crate::tls::Establishing;
use base::Duration;
use bytes::Bytes;
use node::api::{ClientId, Input};
use status::sentinel::Port;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use writer::Writer;

/// How long a client that is being disconnected may take to read its last replies.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long further input is then discarded, so that a TCP reset doesn't destroy those replies.
const LINGER: Duration = Duration::from_secs(1);
/// How long accepting pauses when the process has no file descriptors left.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// The error for clients above the limit, as in Redis.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// Assigns connection ids and counts open connections.
#[derive(Debug)]
pub struct ClientCounts {
    last: Cell<u64>,
    open: Cell<usize>,
    max: usize,
}

impl ClientCounts {
    /// For at most `max` clients at once.
    pub fn new(max: usize) -> Self {
        Self { last: Cell::new(0), open: Cell::new(0), max }
    }

    /// How many clients are connected.
    pub fn open(&self) -> usize {
        self.open.get()
    }

    fn is_full(&self) -> bool {
        self.open.get() >= self.max
    }
}

/// One client's connection.
pub(crate) struct Client {
    pub(crate) id: ClientId,
    /// Whether the client is on this machine.
    pub(crate) loopback: bool,
    writer: RefCell<Writer>,
    outgoing: RefCell<Outgoing>,
    /// Whether it is queued for writing at the end of this round.
    pub(crate) dirty: Cell<bool>,
    reading: Cell<bool>,
    closing: Cell<bool>,
    /// The client has shut down its sending side. It may still be waiting for replies, so the node closes the
    /// connection once they are sent.
    read_closed: Cell<bool>,
    broken: Cell<bool>,
    /// The backlog last reported to the node, in bytes.
    backlog: Cell<usize>,
    task: RefCell<Option<Waker>>,
}

impl Client {
    /// Queues bytes until the end of the round.
    pub(crate) fn send(&self, bytes: Bytes) {
        if !self.closing.get() {
            self.outgoing.borrow_mut().push(bytes);
        }
    }

    /// Closes the connection once the queued output is written.
    pub(crate) fn close(&self) {
        self.closing.set(true);
        self.wake();
    }

    pub(crate) fn set_reading(&self, on: bool) {
        if self.reading.replace(on) != on && on {
            self.wake();
        }
    }

    /// Writes as much as the socket takes, and leaves the rest to the client's task.
    pub(crate) fn write_now(&self, scratch: &mut Vec<u8>) {
        let mut outgoing = self.outgoing.borrow_mut();
        // With a backlog the task is already waiting for the socket, and a write would block.
        if outgoing.is_empty() || self.broken.get() || self.backlog.get() > 0 {
            return;
        }
        if self.writer.borrow_mut().write_now(&mut outgoing, scratch).is_err() {
            self.broken.set(true);
        }
        if !outgoing.is_empty() || self.broken.get() {
            self.wake();
        }
    }

    /// The number of queued bytes, if it differs from the last one reported to the node.
    pub(crate) fn backlog_change(&self) -> Option<usize> {
        let bytes = self.outgoing.borrow().bytes();
        (self.backlog.replace(bytes) != bytes && !self.closing.get()).then_some(bytes)
    }

    fn wake(&self) {
        if let Some(waker) = self.task.take() {
            waker.wake();
        }
    }

    /// Registers the task of `context` to be woken when the node needs it.
    fn register_waker(&self, context: &Context<'_>) {
        let mut task = self.task.borrow_mut();
        if !task.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *task = Some(context.waker().clone());
        }
    }

    fn poll_write(&self, scratch: &mut Vec<u8>, context: &mut Context<'_>) -> io::Result<()> {
        self.writer.borrow_mut().poll_write(&mut self.outgoing.borrow_mut(), scratch, context)
    }
}

/// Why a client's main loop ended.
enum CloseReason {
    /// The connection broke.
    Broken,
    /// The node closed the connection.
    ClosedByNode,
}

/// Accepts clients forever.
pub async fn accept<C: NodeCore>(engine: Rc<Engine<C>>, listener: impl Into<Listener>, port: Port) {
    let listener = listener.into();
    let mut warned = false;
    loop {
        match listener.accept().await {
            Ok((socket, _)) if engine.counts.is_full() => reject(socket),
            Ok((socket, address)) => {
                warned = false;
                connect(&engine, listener.establish(socket, address), (address, port), Bytes::new());
            }
            // The connection was reset before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if !warned {
                    tracing::warn!("no client can be accepted at the moment: {error}; trying again");
                    warned = true;
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Registers a client once its connection is established. `early` holds input that was already read.
pub fn connect<C: NodeCore>(
    engine: &Rc<Engine<C>>,
    stream: Establishing,
    from: (SocketAddr, Port),
    early: Bytes,
) {
    // During its handshake it holds a file descriptor already.
    engine.counts.open.update(|open| open + 1);
    let engine = engine.clone();
    tokio::task::spawn_local(async move {
        let established = stream.await;
        engine.counts.open.update(|open| open - 1);
        if let Some(Stream { read, write }) = established {
            register(&engine, read, Writer::Tcp(write), from, early);
        }
    });
}

fn register<C: NodeCore>(
    engine: &Rc<Engine<C>>,
    read: impl AsyncRead + Unpin + 'static,
    writer: Writer,
    (address, port): (SocketAddr, Port),
    early: Bytes,
) {
    let counts = &engine.counts;
    counts.open.set(counts.open.get() + 1);
    let id = ClientId(counts.last.get() + 1);
    counts.last.set(id.0);
    let loopback = address.ip().to_canonical().is_loopback();
    let client = Rc::new(Client {
        id,
        loopback,
        writer: RefCell::new(writer),
        outgoing: RefCell::default(),
        dirty: Cell::new(false),
        reading: Cell::new(true),
        closing: Cell::new(false),
        read_closed: Cell::new(false),
        broken: Cell::new(false),
        backlog: Cell::new(0),
        task: RefCell::new(None),
    });
    engine.insert(client.clone());
    let now = clock::now();
    engine.step(
        now,
        Input::Connected {
            client: id,
            address: address.to_string(),
            loopback,
            is_sentinel: port == Port::Sentinel,
        },
    );
    if !early.is_empty() {
        engine.step(now, Input::Received { client: id, bytes: early });
    }
    tokio::task::spawn_local(serve(engine.clone(), client, read));
}

/// Closes a connection above the limit, with an error reply.
pub(crate) fn reject(stream: TcpStream) {
    // Best effort. Bypasses tokio, which doesn't know yet that a new socket is writable.
    let _ = socket2::SockRef::from(&stream).send(TOO_MANY);
}

/// Enables `TCP_NODELAY` and TCP keepalive.
pub(crate) fn configure_socket(stream: &TcpStream) {
    // Neither is needed for correctness, and neither fails on a live socket.
    let _ = stream.set_nodelay(true);
    let _ = socket2::SockRef::from(stream)
        .set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 3));
}

async fn serve<C: NodeCore>(engine: Rc<Engine<C>>, client: Rc<Client>, mut read: impl AsyncRead + Unpin) {
    let end = poll_fn(|context| poll_client(&engine, &client, &mut read, context)).await;
    // The client counts as connected until its socket is fully closed.
    match end {
        CloseReason::Broken => {}
        CloseReason::ClosedByNode => Box::pin(close_gracefully(&engine, &client, &mut read)).await,
    }
    engine.remove(client.id);
    engine.counts.open.set(engine.counts.open.get() - 1);
    engine.step(clock::now(), Input::Closed { client: client.id });
}

/// Writes the backlog and reads input until both would block.
fn poll_client<C: NodeCore>(
    engine: &Rc<Engine<C>>,
    client: &Client,
    read: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
) -> Poll<CloseReason> {
    if client.broken.get() {
        return Poll::Ready(CloseReason::Broken);
    }
    if client.closing.get() {
        return Poll::Ready(CloseReason::ClosedByNode);
    }
    if client.backlog.get() > 0 {
        if engine.with_scratch(|scratch| client.poll_write(scratch, context)).is_err() {
            return Poll::Ready(CloseReason::Broken);
        }
        if let Some(bytes) = client.backlog_change() {
            engine.step(clock::now(), Input::Backlog { client: client.id, bytes });
        }
    }
    while client.reading.get() && !client.read_closed.get() {
        let Poll::Ready(received) = poll_read(engine, read, context) else { break };
        match received {
            Ok((bytes, _)) if bytes.is_empty() => {
                client.read_closed.set(true);
                engine.step(clock::now(), Input::ReadClosed { client: client.id });
            }
            Ok((bytes, more)) => {
                engine.step(clock::now(), Input::Received { client: client.id, bytes });
                if more {
                    // Yield, so that other clients are served and the round ends.
                    context.waker().wake_by_ref();
                    break;
                }
            }
            Err(_) => return Poll::Ready(CloseReason::Broken),
        }
    }
    client.register_waker(context);
    Poll::Pending
}

/// Reads into the shared chunk without copying. Returns the bytes (empty at EOF) and whether the chunk was
/// filled.
fn poll_read<C: NodeCore>(
    engine: &Engine<C>,
    read: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
) -> Poll<io::Result<(Bytes, bool)>> {
    engine.with_chunk(|chunk| {
        let mut buffer = ReadBuf::new(chunk);
        match Pin::new(read).poll_read(context, &mut buffer) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) => {
                let (count, full) = (buffer.filled().len(), buffer.remaining() == 0);
                Poll::Ready(Ok((chunk.split_to(count).freeze(), full)))
            }
        }
    })
}

/// Closes without losing the last replies: writes them, shuts down the sending side, and drains the input.
async fn close_gracefully<C: NodeCore>(
    engine: &Rc<Engine<C>>,
    client: &Client,
    read: &mut (impl AsyncRead + Unpin),
) {
    let written = timeout(
        FINAL_WRITE_TIMEOUT,
        poll_fn(|context| {
            let result = engine.with_scratch(|scratch| client.poll_write(scratch, context));
            if result.is_ok() && !client.outgoing.borrow().is_empty() {
                return Poll::Pending;
            }
            Poll::Ready(result)
        }),
    );
    if !matches!(written.await, Ok(Ok(()))) {
        return;
    }
    if poll_fn(|context| client.writer.borrow_mut().poll_shutdown(context)).await.is_err() {
        return;
    }
    // Closing a socket with unread input sends a reset, which makes the client lose the replies it hasn't
    // read yet.
    let drained = timeout(LINGER, async {
        loop {
            match poll_fn(|context| poll_read(engine, read, context)).await {
                Ok((bytes, _)) if !bytes.is_empty() => tokio::task::yield_now().await,
                _ => return,
            }
        }
    });
    // A client that keeps sending is cut off at the timeout.
    let _ = drained.await;
}
