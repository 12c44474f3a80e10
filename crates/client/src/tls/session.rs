//! The encryption of one connection, separate from its socket. So the same code serves tokio's sockets,
//! blocking sockets, and the keepalive thread, which writes while the runtime is stalled.
//!
//! Invariant: a write reports bytes as written only once the socket has taken all of their ciphertext. So
//! nothing needs a flush, and the callers' queues measure the whole backlog. In return, a write that would
//! block must be repeated with the same bytes first.

use super::errors;
use rustls::Connection;
use std::collections::VecDeque;
use std::io::{self, BufRead, IoSlice, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::ReadBuf;

/// The exporter label of RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// One TLS connection. The connection's reader and its writer each have a clone.
#[derive(Clone, Debug)]
pub struct Session(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    connection: Connection,
    /// Plaintext for which the reader had no room.
    unread: VecDeque<u8>,
    /// The number of plaintext bytes that are encrypted, but not yet reported as written.
    unreported: usize,
    has_received: bool,
    is_at_end: bool,
    /// The error that has ended the input. The error is reported after the plaintext that came before it,
    /// because Redis 8 follows a complete snapshot with a record that can't be decrypted.
    failure: Option<rustls::Error>,
}

impl Session {
    /// The size of a read from the socket. By itself, rustls would make a system call for every 4 KiB.
    pub const READ_BYTES: usize = 64 << 10;

    /// Wraps a connection whose handshake is still to come.
    pub fn new(connection: impl Into<Connection>) -> Self {
        Self(Arc::new(Mutex::new(State {
            connection: connection.into(),
            unread: VecDeque::new(),
            unreported: 0,
            has_received: false,
            is_at_end: false,
            failure: None,
        })))
    }

    /// Whether the handshake is incomplete.
    pub fn is_handshaking(&self) -> bool {
        self.lock().connection.is_handshaking()
    }

    /// Whether the other side has presented a certificate. A presented certificate has been verified.
    pub fn has_remote_certificate(&self) -> bool {
        self.lock().connection.peer_certificates().is_some_and(|chain| !chain.is_empty())
    }

    /// A value that only the two ends of this connection have.
    pub fn channel_binding(&self) -> [u8; 32] {
        let exported = self.lock().connection.export_keying_material([0; 32], BINDING_LABEL, None);
        exported.expect("a stream is handed out after its handshake")
    }

    /// Reads plaintext that has arrived earlier. Returns false if the socket must be read instead.
    pub fn read_buffered(&self, to: &mut ReadBuf<'_>) -> io::Result<bool> {
        let mut state = self.lock();
        if state.unread.is_empty() {
            return state.check_failure().map(|()| state.is_at_end);
        }
        let count = put(state.unread.as_slices().0, to);
        state.unread.drain(..count);
        if state.unread.is_empty() {
            // An idle connection keeps no buffer.
            state.unread = VecDeque::new();
        }
        Ok(true)
    }

    /// Decrypts the bytes of one read from the socket. Empty `ciphertext` means the end of the input. An end
    /// without TLS's closing message is no error: many clients send none, and every protocol here delimits
    /// its own messages.
    pub fn decrypt(&self, mut ciphertext: &[u8], to: &mut ReadBuf<'_>) -> io::Result<()> {
        let state = &mut *self.lock();
        state.is_at_end |= ciphertext.is_empty();
        while !ciphertext.is_empty() && !state.is_at_end {
            state.has_received = true;
            state.connection.read_tls(&mut ciphertext)?;
            let processed = state.connection.process_new_packets();
            state.is_at_end = processed.as_ref().map_or(true, rustls::IoState::peer_has_closed);
            state.failure = processed.err();
            let mut reader = state.connection.reader();
            while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
                let length = plaintext.len();
                state.unread.extend(&plaintext[put(plaintext, to)..]);
                reader.consume(length);
            }
        }
        if state.is_at_end && state.connection.is_handshaking() {
            state.check_failure()?;
            return Err(errors::disconnected(state.has_received));
        }
        Ok(())
    }

    /// Encrypts a prefix of `slices` and gives it to `send`. Returns the length of that prefix.
    pub fn write(
        &self,
        slices: &[IoSlice<'_>],
        send: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut state = self.lock();
        if state.unreported == 0 {
            state.unreported = state.connection.writer().write_vectored(slices)?;
        }
        state.send_all(send)?;
        let count = state.unreported.min(slices.iter().map(|slice| slice.len()).sum());
        state.unreported -= count;
        Ok(count)
    }

    /// Sends TLS's own messages: those of the handshake, and alerts.
    pub fn send_pending(&self, send: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>) -> io::Result<()> {
        self.lock().send_all(send)
    }

    /// Queues the closing message.
    pub fn close(&self) {
        self.lock().connection.send_close_notify();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn check_failure(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |error| Err(errors::to_io(error)))
    }

    fn send_all(&mut self, send: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>) -> io::Result<()> {
        let mut socket = WriteWith(send);
        while self.connection.wants_write() {
            if self.connection.write_tls(&mut socket)? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

/// Copies as many bytes as fit, and returns their number.
fn put(bytes: &[u8], to: &mut ReadBuf<'_>) -> usize {
    let count = bytes.len().min(to.remaining());
    to.put_slice(&bytes[..count]);
    count
}

/// Adapts a function to the `Write` that rustls takes.
struct WriteWith<F>(F);

impl<F: FnMut(&[IoSlice<'_>]) -> io::Result<usize>> Write for WriteWith<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
