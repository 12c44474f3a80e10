//! A blocking TCP connection, plain or with TLS.

use crate::tls::Session;
use crate::uninterrupted::Uninterrupted;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use tokio::io::ReadBuf;

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) tcp: TcpStream,
    tls: Option<Session>,
    ciphertext: Vec<u8>,
}

impl Socket {
    /// Completes the TLS handshake, if there is one.
    pub(super) fn establish(tcp: TcpStream, tls: Option<Session>) -> io::Result<Self> {
        let mut ciphertext = Vec::new();
        if let Some(tls) = &tls {
            handshake(&tcp, tls, &mut ciphertext).map_err(|error| match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => io::Error::new(
                    ErrorKind::InvalidData,
                    "it doesn't answer the TLS handshake: is TLS on there?",
                ),
                _ => io::Error::new(ErrorKind::InvalidData, error),
            })?;
        }
        Ok(Self { tcp, tls, ciphertext })
    }

    /// A second handle. One thread may write while another waits in a read.
    pub(super) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { tcp: self.tcp.try_clone()?, tls: self.tls.clone(), ciphertext: Vec::new() })
    }
}

fn handshake(mut tcp: &TcpStream, tls: &Session, ciphertext: &mut Vec<u8>) -> io::Result<()> {
    loop {
        tls.send_pending(|slices| tcp.write_vectored(slices))?;
        if !tls.is_handshaking() {
            return Ok(());
        }
        // After a failure, send the TLS alert, which tells the server the reason if it still listens.
        decrypt(Uninterrupted(tcp), tls, ciphertext, &mut ReadBuf::new(&mut []))
            .inspect_err(|_| _ = tls.send_pending(|slices| tcp.write_vectored(slices)))?;
    }
}

fn decrypt(
    mut from: impl Read,
    tls: &Session,
    ciphertext: &mut Vec<u8>,
    to: &mut ReadBuf<'_>,
) -> io::Result<()> {
    ciphertext.resize(Session::READ_BYTES, 0);
    let count = from.read(ciphertext)?;
    tls.decrypt(&ciphertext[..count], to)
}

impl Read for Socket {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.tcp.read(to) };
        let mut to = ReadBuf::new(to);
        while to.filled().is_empty() && !tls.read_buffered(&mut to)? {
            decrypt(&self.tcp, tls, &mut self.ciphertext, &mut to)?;
        }
        Ok(to.filled().len())
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.write(bytes),
            Some(tls) => tls.write(&[IoSlice::new(bytes)], |slices| self.tcp.write_vectored(slices)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
