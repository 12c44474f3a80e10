//! Client connections. This module reads input into a buffer that a thread's clients share, and writes the
//! output that a socket didn't take at once. A connection is served by a `ClientHost`: the engine or an I/O
//! thread.
//!
//! Each client is one task and owns no read buffer, so ten thousand idle clients are cheap. Its host writes
//! the replies at the end of a round; the task takes over only when the socket is full.
//!
//! Invariant: every `Input::Connected` is followed by exactly one `Input::Closed`, whichever side
//! disconnects, and by no input after that.

mod accept;
pub mod in_process;
mod read_ahead;
mod sockets;
mod writer;

pub(crate) use accept::{ACCEPT_PAUSE, configure_socket, reject, when_established};
pub use accept::{Arrival, ClientCounts, Permit, accept};
pub(crate) use read_ahead::fit_read_ahead;
pub use sockets::Output;
pub(crate) use sockets::{ById, Sockets};
pub(crate) use writer::Writer;

use crate::io_threads::flow::ConnectionFlow;
use crate::outgoing::Outgoing;
use base::Duration;
use bytes::Bytes;
use node::api::{ClientId, Input};
use read_ahead::ReadAhead;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::timeout;

/// How long a client that is being disconnected may take to read its last replies.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// A client whose connection ends normally may take any time, unless it reads nothing for this long.
const FINAL_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long input is discarded after the last reply, so that a TCP reset doesn't destroy unread replies.
const LINGER: Duration = Duration::from_secs(1);

/// The thread that serves a client's socket.
pub(crate) trait ClientHost: 'static {
    /// The thread's clients, and their shared buffers.
    fn sockets(&self) -> &Sockets;
    /// Passes an input to the node.
    fn input(&self, client: &Client, input: Input);
    /// Reports a change of the client's output backlog to the node, after a write to the client's socket.
    fn report_output(&self, client: &Client);
    /// Whether the host accepts more of a client's input. If not, the host wakes the client once it has room.
    fn has_room(&self, _client: &Client) -> bool {
        true
    }
}

/// One client's connection.
pub(crate) struct Client {
    pub(crate) id: ClientId,
    /// Whether the client is on this machine.
    pub(crate) loopback: bool,
    writer: RefCell<Writer>,
    outgoing: RefCell<Outgoing>,
    /// Used only on an I/O thread.
    pub(crate) flow: RefCell<ConnectionFlow>,
    /// Whether the client is queued for writing at the end of this round.
    pub(crate) dirty: Cell<bool>,
    reading: Cell<bool>,
    closing: Cell<bool>,
    /// Whether `FINAL_WRITE_TIMEOUT` applies.
    must_close_soon: Cell<bool>,
    /// The client has shut down its sending side. The client may still be waiting for replies, so the node
    /// closes the connection only after sending them.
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
    pub(crate) fn finish(&self) {
        self.closing.set(true);
        self.wake();
    }

    /// Like `finish`, but doesn't wait for a slow reader.
    pub(crate) fn close(&self) {
        self.must_close_soon.set(true);
        self.finish();
    }

    /// Closes the connection without the queued output.
    pub(crate) fn abort(&self) {
        self.broken.set(true);
        // The node counts this memory as free at once.
        self.outgoing.borrow_mut().discard_queued();
        self.finish();
    }

    pub(crate) fn set_reading(&self, on: bool) {
        if self.reading.replace(on) != on && (on || self.backlog.get() > 0) {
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

    /// The number of queued bytes, if that number differs from the last backlog reported to the node.
    pub(crate) fn backlog_change(&self) -> Option<usize> {
        let bytes = self.outgoing.borrow().bytes();
        (self.backlog.replace(bytes) != bytes && !self.closing.get()).then_some(bytes)
    }

    /// The number of bytes that the socket has taken, and whether more output is queued.
    pub(crate) fn written(&self) -> (u64, bool) {
        let outgoing = self.outgoing.borrow();
        (outgoing.written(), !outgoing.is_empty())
    }

    pub(crate) fn wake(&self) {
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
    /// The connection broke, or the node aborted it.
    Broken,
    /// The node closed the connection.
    ClosedByNode,
}

/// Serves a connection that the node knows as `id`, until it is closed.
pub(crate) fn spawn<H: ClientHost>(
    host: &Rc<H>,
    (id, loopback): (ClientId, bool),
    (read, writer): (impl AsyncRead + Unpin + 'static, Writer),
    permit: Permit,
) {
    let client = Rc::new(Client {
        id,
        loopback,
        writer: RefCell::new(writer),
        outgoing: RefCell::default(),
        flow: RefCell::default(),
        dirty: Cell::new(false),
        reading: Cell::new(true),
        closing: Cell::new(false),
        must_close_soon: Cell::new(false),
        read_closed: Cell::new(false),
        broken: Cell::new(false),
        backlog: Cell::new(0),
        task: RefCell::new(None),
    });
    host.sockets().insert(client.clone());
    tokio::task::spawn_local(serve(host.clone(), client, read, permit));
}

async fn serve(
    host: Rc<impl ClientHost>,
    client: Rc<Client>,
    mut read: impl AsyncRead + Unpin,
    permit: Permit,
) {
    let mut ahead = ReadAhead::default();
    let end = poll_fn(|context| poll_client(&*host, &client, &mut read, &mut ahead, context)).await;
    drop(ahead);
    // The client counts as connected until its socket is fully closed.
    match end {
        CloseReason::Broken => {}
        CloseReason::ClosedByNode => Box::pin(close_gracefully(host.sockets(), &client, &mut read)).await,
    }
    host.sockets().remove(client.id);
    drop(permit);
    host.input(&client, Input::Closed { client: client.id });
}

/// Writes the backlog and reads input until both would block.
fn poll_client(
    host: &impl ClientHost,
    client: &Client,
    read: &mut (impl AsyncRead + Unpin),
    ahead: &mut ReadAhead,
    context: &mut Context<'_>,
) -> Poll<CloseReason> {
    if client.broken.get() {
        return Poll::Ready(CloseReason::Broken);
    }
    if client.closing.get() {
        return Poll::Ready(CloseReason::ClosedByNode);
    }
    if client.backlog.get() > 0 {
        if host.sockets().with_scratch(|scratch| client.poll_write(scratch, context)).is_err() {
            return Poll::Ready(CloseReason::Broken);
        }
        host.report_output(client);
    }
    while client.reading.get() && !client.read_closed.get() && host.has_room(client) {
        let held = ahead.pop().map(|bytes| Poll::Ready(Ok((bytes, true))));
        let Poll::Ready(received) = held.unwrap_or_else(|| poll_read(host.sockets(), read, context)) else {
            break;
        };
        match received {
            Ok((bytes, _)) if bytes.is_empty() => {
                client.read_closed.set(true);
                host.input(client, Input::ReadClosed { client: client.id });
            }
            Ok((bytes, more)) => {
                host.input(client, Input::Received { client: client.id, bytes });
                if more {
                    // Yield, so that other clients are served and the round ends.
                    context.waker().wake_by_ref();
                    break;
                }
            }
            Err(_) => return Poll::Ready(CloseReason::Broken),
        }
    }
    if !client.reading.get()
        && client.backlog.get() > 0
        && ahead.poll_room(context).is_ready()
        && let Poll::Ready(received) = poll_read(host.sockets(), read, context)
    {
        let Ok((bytes, _)) = received else { return Poll::Ready(CloseReason::Broken) };
        ahead.push(&bytes);
        context.waker().wake_by_ref();
    }
    client.register_waker(context);
    Poll::Pending
}

/// Reads into the shared chunk without copying. Returns the bytes (empty at EOF) and whether the
/// socket may have more.
fn poll_read(
    sockets: &Sockets,
    read: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
) -> Poll<io::Result<(Bytes, bool)>> {
    sockets.with_chunk(|chunk| {
        let length = chunk.len().min(sockets.read_bytes_max());
        let mut buffer = ReadBuf::new(&mut chunk[..length]);
        match Pin::new(read).poll_read(context, &mut buffer) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) => {
                let (count, full) = (buffer.filled().len(), buffer.remaining() == 0);
                sockets.count_read(count);
                Poll::Ready(Ok((chunk.split_to(count).freeze(), full)))
            }
        }
    })
}

/// Writes the last replies, and returns whether the socket has taken them in time.
async fn write_rest(sockets: &Sockets, client: &Client) -> bool {
    let mut written = poll_fn(|context| {
        let result = sockets.with_scratch(|scratch| client.poll_write(scratch, context));
        if result.is_ok() && !client.outgoing.borrow().is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(result)
    });
    let mut stalled = Duration::ZERO;
    while stalled < FINAL_STALL_TIMEOUT {
        let before = client.written();
        match timeout(FINAL_WRITE_TIMEOUT, &mut written).await {
            Ok(result) => return result.is_ok(),
            Err(_) if client.must_close_soon.get() => return false,
            Err(_) if client.written() == before => stalled += FINAL_WRITE_TIMEOUT,
            Err(_) => stalled = Duration::ZERO,
        }
    }
    tracing::warn!("client {} is disconnected: it has read nothing for {} s", client.id.0, stalled.as_secs());
    false
}

/// Closes without losing the last replies: writes them, shuts down the sending side, and drains the input.
async fn close_gracefully(sockets: &Sockets, client: &Client, read: &mut (impl AsyncRead + Unpin)) {
    // Keep discarding input, because a client may send all its commands before it reads any reply.
    let discarding = async {
        discard_input(sockets, read).await;
        std::future::pending().await
    };
    let is_written = tokio::select! {
        biased;
        is_written = write_rest(sockets, client) => is_written,
        never = discarding => never,
    };
    if !is_written {
        return;
    }
    if poll_fn(|context| client.writer.borrow_mut().poll_shutdown(context)).await.is_err() {
        return;
    }
    // Closing a socket with unread input sends a reset, which makes the client lose the replies it hasn't
    // read yet. A client that keeps sending is cut off at the timeout.
    let _ = timeout(LINGER, discard_input(sockets, read)).await;
}

/// Reads to the end of the input.
async fn discard_input(sockets: &Sockets, read: &mut (impl AsyncRead + Unpin)) {
    while poll_fn(|context| poll_read(sockets, read, context)).await.is_ok_and(|(bytes, _)| !bytes.is_empty())
    {
        tokio::task::yield_now().await;
    }
}
