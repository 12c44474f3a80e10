//! Inbound connections: tells TLS from plain text by the first byte, and runs the handshake. A connection
//! that fails gets a rate-limited log line, and is closed within a bounded time.

use super::key_exchange::Hello;
use super::{FIRST_BYTE, Mode, NodeTls};
use crate::refusal_log::RefusalLog;
use crate::stream::Stream;
use client::tls::{HANDSHAKE_TIMEOUT, Session, errors};
use rustls::ServerConnection;
use std::fmt::Display;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a refused connection may take to read the reason.
const REFUSAL_LINGER: Duration = Duration::from_millis(500);

/// An inbound connection whose handshake may still be running. Yields `None` if it was refused or has gone.
pub type Establishing = Pin<Box<dyn Future<Output = Option<Stream>>>>;

/// The protocol of a port.
#[derive(Clone, Copy, Debug)]
pub enum Service {
    /// Redis clients.
    Client,
    /// Other nodes.
    Peer,
    /// The console, probes and metrics.
    Http,
}

/// The TLS of one port.
#[derive(Debug)]
pub struct Acceptor {
    tls: Arc<NodeTls>,
    service: Service,
    log: RefusalLog,
}

impl Acceptor {
    /// Creates the acceptor for a port with this protocol.
    pub fn new(tls: Arc<NodeTls>, service: Service) -> Self {
        Self { tls, service, log: RefusalLog::new(service.noun()) }
    }

    pub(crate) fn for_other_thread(&self) -> Self {
        Self::new(self.tls.clone(), self.service)
    }

    pub(crate) async fn establish(self: Rc<Self>, socket: TcpStream, address: SocketAddr) -> Option<Stream> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let mut first = [0];
        match timeout_at(deadline, socket.peek(&mut first)).await {
            // Normal for port probes.
            Ok(Ok(0) | Err(_)) => None,
            Ok(_) if first == [FIRST_BYTE] => self.handshake(socket, address, deadline).await,
            // A silent connection counts as plain too: a pool opens plain connections long before it uses
            // them.
            _ if self.tls.settings.mode == Mode::Optional => Some(Stream::plain(socket)),
            Ok(_) => {
                self.log(address, "it doesn't use TLS, which this node requires (--tls-mode)");
                close(Stream::plain(socket), &self.service.plain_refusal()).await;
                None
            }
            Err(_) => {
                self.log(address, errors::timed_out());
                None
            }
        }
    }

    async fn handshake(
        &self,
        mut socket: TcpStream,
        address: SocketAddr,
        deadline: Instant,
    ) -> Option<Stream> {
        let hello = timeout_at(deadline, Hello::read(&mut socket)).await;
        let hello = hello.unwrap_or_else(|_| Err(errors::timed_out()));
        let hello = hello.inspect_err(|error| self.log(address, error)).ok()?;
        let connection = ServerConnection::new(self.tls.configs().server(self.service).choose(&hello.groups));
        let session = Session::new(connection.inspect_err(|error| self.log(address, error)).ok()?);
        // The alert tells the other side the reason, if it still listens.
        let begun = session
            .decrypt(&hello.bytes, &mut ReadBuf::new(&mut []))
            .inspect_err(|_| _ = session.send_pending(|slices| socket.try_write_vectored(slices)));
        let mut stream = Stream::new(socket, Some(session));
        let rest = async {
            begun?;
            stream.handshake().await
        };
        match timeout_at(deadline, rest).await {
            Ok(Ok(())) => return Some(stream),
            Ok(Err(error)) => {
                self.log(address, error);
                close(stream.without_tls(), &[]).await;
            }
            Err(_) => self.log(address, errors::timed_out()),
        }
        None
    }

    fn log(&self, address: SocketAddr, why: impl Display) {
        self.log.warn(format_args!("{} {address} was refused: {why}", self.service.noun()));
    }
}

/// Sends `reason`, and drains the input before closing. Closing a socket with unread input sends a reset,
/// which would discard the reason.
async fn close(mut stream: Stream, reason: &[u8]) {
    let closing = async {
        stream.write_all(reason).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // The connection is dropped either way.
    let _ = timeout(REFUSAL_LINGER, closing).await;
}

impl Service {
    fn noun(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
            Self::Http => "HTTP client",
        }
    }

    /// The reply to a plain connection, in the protocol that it expects.
    fn plain_refusal(self) -> Vec<u8> {
        match self {
            Self::Client => {
                b"-ERR this port requires TLS: connect with rediss:// or redis-cli --tls\r\n".into()
            }
            Self::Peer => crate::handshake::encode_refusal("this node requires TLS (--tls-cert-file)"),
            Self::Http => {
                b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\nthis port requires TLS: use https://\n"
                    .into()
            }
        }
    }
}
