//! Accepts clients' connections, up to the limit on their number.

use crate::ports::Listener;
use crate::stream::Stream;
use crate::tls::Establishing;
use base::Duration;
use status::sentinel::Port;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpStream;

/// How long accepting pauses when the process has no file descriptors left.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(300);
/// The error for clients above the limit, as in Redis.
pub(super) const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// Counts an engine's open connections, including those in their handshake. Clones share the count.
#[derive(Clone, Debug)]
pub struct ClientCounts {
    open: Arc<AtomicUsize>,
    max: usize,
}

/// Counts one connection as open until the permit is dropped.
#[derive(Debug)]
pub struct Permit(Arc<AtomicUsize>);

/// A connection that the node doesn't know yet.
#[derive(Debug)]
pub struct Arrival {
    pub(crate) address: SocketAddr,
    pub(crate) port: Port,
    pub(crate) permit: Permit,
}

impl ClientCounts {
    /// Creates a counter that admits at most `max` clients at once.
    pub fn new(max: usize) -> Self {
        Self { open: Arc::default(), max }
    }

    /// How many clients are connected.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub(super) fn is_full(&self) -> bool {
        self.open() >= self.max
    }

    /// Counts a new connection.
    pub(crate) fn arrival(&self, address: SocketAddr, port: Port) -> Arrival {
        self.open.fetch_add(1, Ordering::Relaxed);
        Arrival { address, port, permit: Permit(self.open.clone()) }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts clients forever, and gives each connection to `adopt` once it is established.
pub async fn accept(
    listener: impl Into<Listener>,
    port: Port,
    counts: ClientCounts,
    adopt: impl Fn(Stream, Arrival) + 'static,
) {
    let (listener, adopt) = (listener.into(), Rc::new(adopt));
    let mut warned = false;
    loop {
        match listener.accept().await {
            Ok((socket, _)) if counts.is_full() => reject(socket),
            Ok((socket, address)) => {
                warned = false;
                let (adopt, arrival) = (adopt.clone(), counts.arrival(address, port));
                when_established(listener.establish(socket, address), move |stream| adopt(stream, arrival));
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

/// Awaits a connection's handshake in a task of its own.
pub(crate) fn when_established(stream: Establishing, adopt: impl FnOnce(Stream) + 'static) {
    tokio::task::spawn_local(async move { stream.await.map(adopt) });
}

/// Closes a connection above the limit, with an error reply.
pub(crate) fn reject(stream: TcpStream) {
    // Best effort. Bypasses tokio, which doesn't know yet that a new socket is writable.
    let _ = socket2::SockRef::from(&stream).send(TOO_MANY);
}

/// Enables `TCP_NODELAY` and TCP keepalive.
pub(crate) fn configure_socket(stream: &TcpStream) {
    // Neither option is needed for correctness, and neither fails on a live socket.
    let _ = stream.set_nodelay(true);
    let _ = socket2::SockRef::from(stream)
        .set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 3));
}
