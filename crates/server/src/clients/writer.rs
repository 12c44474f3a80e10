//! The sending side of a client's connection.

use crate::outgoing::Outgoing;
use crate::stream::{self, poll_send};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncWrite, DuplexStream, WriteHalf};

/// The sending side of a socket or an in-process pipe. An enum keeps a write to a socket a direct call.
pub(crate) enum Writer {
    Tcp(stream::WriteHalf),
    InProcess(WriteHalf<DuplexStream>),
}

impl Writer {
    /// Writes as much of `queue` as the connection takes without blocking.
    pub(super) fn write_now(&mut self, queue: &mut Outgoing, scratch: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => queue.write(scratch, |slices| socket.try_write(slices)),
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
            Self::Tcp(socket) => queue.write(scratch, |slices| poll_send(socket, context, slices)),
            Self::InProcess(pipe) => queue.write(scratch, |slices| poll_send(pipe, context, slices)),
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
