//! A TCP connection of a node, plain or with TLS. A plain connection costs one extra branch per read or
//! write.
//!
//! Writes need no flush. After a write has returned `WouldBlock`, the next write must begin with the same
//! bytes (see `tls::Session`). Every output queue and `write_all` behave that way.

use client::tls::Session;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

thread_local! {
    /// The read buffer for encrypted data. A thread's connections share it, so that idle connections are
    /// cheap.
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; Session::READ_BYTES]);
}

/// An established connection.
#[derive(Debug)]
pub struct Stream {
    /// The receiving side.
    pub read: ReadHalf,
    /// The sending side.
    pub write: WriteHalf,
}

/// The receiving side of a [`Stream`].
#[derive(Debug)]
pub struct ReadHalf {
    socket: OwnedReadHalf,
    tls: Option<Session>,
}

/// The sending side of a [`Stream`].
#[derive(Debug)]
pub struct WriteHalf {
    socket: OwnedWriteHalf,
    tls: Option<Session>,
}

/// A connection that belongs to no runtime, on its way to another thread.
#[derive(Debug)]
pub struct DetachedStream {
    socket: std::net::TcpStream,
    tls: Option<Session>,
}

impl DetachedStream {
    /// Registers the connection with the current thread's runtime.
    pub(crate) fn attach(self) -> io::Result<Stream> {
        Ok(Stream::new(TcpStream::from_std(self.socket)?, self.tls))
    }
}

impl Stream {
    /// A connection without TLS.
    pub fn plain(socket: TcpStream) -> Self {
        Self::new(socket, None)
    }

    /// This end's address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr()
    }

    pub(crate) fn new(socket: TcpStream, tls: Option<Session>) -> Self {
        let (read, write) = socket.into_split();
        Self { read: ReadHalf { socket: read, tls: tls.clone() }, write: WriteHalf { socket: write, tls } }
    }

    pub(crate) fn detach(self) -> io::Result<DetachedStream> {
        let socket = self.read.socket.reunite(self.write.socket).map_err(io::Error::other)?;
        Ok(DetachedStream { socket: socket.into_std()?, tls: self.write.tls })
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.read.socket.as_ref()
    }

    pub(crate) fn tls(&self) -> Option<&Session> {
        self.read.tls.as_ref()
    }

    /// Drops the TLS of a connection that has failed, so that its remaining input can be discarded.
    pub(crate) fn without_tls(mut self) -> Self {
        (self.read.tls, self.write.tls) = (None, None);
        self
    }

    /// Completes the TLS handshake, if there is one.
    pub(crate) async fn handshake(&mut self) -> io::Result<()> {
        let Some(tls) = &self.read.tls else { return Ok(()) };
        let (read, write) = (&mut self.read.socket, &mut self.write.socket);
        let done = poll_fn(|context| {
            loop {
                ready!(to_poll(tls.send_pending(|slices| poll_send(write, context, slices))))?;
                if !tls.is_handshaking() {
                    return Poll::Ready(Ok(()));
                }
                ready!(poll_decrypt(read, tls, context, &mut ReadBuf::new(&mut [])))?;
            }
        });
        // The alert tells the other side the reason, if it still listens.
        done.await.inspect_err(|_| _ = tls.send_pending(|slices| write.try_write_vectored(slices)))
    }
}

impl WriteHalf {
    /// Writes without blocking. The write bypasses tokio, which assumes that a socket is full until the
    /// runtime has polled the socket.
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let socket = socket2::SockRef::from(self.socket.as_ref());
        write_with(self.tls.as_ref(), slices, |slices| match slices {
            [one] => socket.send(one),
            several => socket.send_vectored(several),
        })
    }
}

/// Writes without blocking. After `WouldBlock`, the task of `context` is woken when there is room.
pub(crate) fn poll_send(
    socket: &mut (impl AsyncWrite + Unpin),
    context: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> io::Result<usize> {
    match Pin::new(socket).poll_write_vectored(context, slices) {
        Poll::Ready(written) => written,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

fn to_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

fn write_with(
    tls: Option<&Session>,
    slices: &[IoSlice<'_>],
    mut send: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
) -> io::Result<usize> {
    match tls {
        None => send(slices),
        Some(tls) => tls.write(slices, send),
    }
}

/// Reads the socket once, and decrypts the data into `to`. If no TLS record is completed, `to` gets nothing.
fn poll_decrypt(
    socket: &mut OwnedReadHalf,
    tls: &Session,
    context: &mut Context<'_>,
    to: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    CIPHERTEXT.with_borrow_mut(|buffer| {
        let mut ciphertext = ReadBuf::new(buffer);
        ready!(Pin::new(socket).poll_read(context, &mut ciphertext))?;
        Poll::Ready(tls.decrypt(ciphertext.filled(), to))
    })
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, tls } = self.get_mut();
        let Some(tls) = tls else { return Pin::new(socket).poll_read(context, to) };
        let room = to.remaining();
        while to.remaining() == room && !tls.read_buffered(to)? {
            ready!(poll_decrypt(socket, tls, context, to))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, tls } = self.get_mut();
        to_poll(write_with(tls.as_ref(), slices, |slices| poll_send(socket, context, slices)))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(tls) = &self.tls {
            tls.close();
            // All data is in the socket already, and a peer that doesn't read must not delay the close.
            let _ = tls.send_pending(|slices| self.socket.try_write_vectored(slices));
        }
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(context, to)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(context)
    }
}
