//! The sending side of a client's connection.

use crate::engine::{poll_write_queue, write_queue};
use crate::outgoing::Outgoing;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncWrite, DuplexStream, WriteHalf};
use tokio::net::tcp::OwnedWriteHalf;

/// An enum rather than a trait object, so that a write to a socket stays a direct call.
pub(super) enum Writer {
    Tcp(OwnedWriteHalf),
    InProcess(WriteHalf<DuplexStream>),
}

impl Writer {
    /// Writes as much of `queue` as the connection takes without blocking.
    pub(super) fn write_now(&mut self, queue: &mut Outgoing, scratch: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => write_queue(queue, scratch, socket),
            Self::InProcess(_) => self.poll_write(queue, scratch, &mut Context::from_waker(Waker::noop())),
        }
    }

    /// Writes `queue`. If bytes remain, the task of `context` is woken when there is room again.
    pub(super) fn poll_write(
        &mut self,
        queue: &mut Outgoing,
        scratch: &mut Vec<u8>,
        context: &mut Context<'_>,
    ) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => poll_write_queue(queue, scratch, socket, context),
            Self::InProcess(pipe) => poll_write_queue(queue, scratch, pipe, context),
        }
    }

    /// Ends the output, so that the client reads EOF.
    pub(super) fn poll_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(context),
            Self::InProcess(pipe) => Pin::new(pipe).poll_shutdown(context),
        }
    }
}
