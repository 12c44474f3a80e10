//! Reads that retry `EINTR`. A read from a socket with a timeout is interrupted by any signal, and also when
//! a stopped process continues (Ctrl-Z, then `fg`).

use std::io::{self, ErrorKind, Read};

/// A reader that never returns [`ErrorKind::Interrupted`].
pub struct Uninterrupted<R>(pub R);

impl<R: Read> Read for Uninterrupted<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(to) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }
}
