//! A RESP client, over any byte stream to a node.

use crate::error::Error;
use futures_util::future::BoxFuture;
use resp::Frame;
use serde::de::DeserializeOwned;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The largest reply that the console reads.
pub(crate) const REPLY_BYTES_MAX: usize = 16 << 20;
/// The timeout for one reply. A node replies within five seconds, even without a quorum.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);
/// The least room in the input buffer for one read.
const READ_BYTES: usize = 64 << 10;

/// A client's connection to a node.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens client connections.
pub trait Connector: Send + Sync {
    /// Connects on behalf of the browser at `remote`. Only the demo has a choice of `node`.
    fn connect(&self, node: Option<u32>, remote: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;
}

/// A connection. After any error but [`Error::Reply`] it must be dropped.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    input: Vec<u8>,
    /// The offset of the next frame in `input`.
    position: usize,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, input: Vec::new(), position: 0 }
    }

    /// Executes a command. An error reply is an [`Error::Reply`].
    pub(crate) async fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Frame, Error> {
        self.send(args).await?;
        let reply = self.receive_in_time().await?;
        reply.error().map(|text| Error::Reply(text.into_owned())).map_or(Ok(reply), Err)
    }

    /// Executes a command that replies with JSON.
    pub(crate) async fn call_json<T: DeserializeOwned>(&mut self, args: &[&str]) -> Result<T, Error> {
        let reply = self.call(args).await?;
        serde_json::from_slice(reply.as_bytes().unwrap_or_default())
            .map_err(|error| Error::Malformed(error.to_string()))
    }

    /// Executes commands as a pipeline. Error replies are among the results.
    pub(crate) async fn call_all<A: AsRef<[u8]>>(
        &mut self,
        commands: &[Vec<A>],
    ) -> Result<Vec<Frame>, Error> {
        let mut request = Vec::new();
        commands.iter().for_each(|args| resp::push_command(&mut request, args));
        self.write(&request).await?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.receive_in_time().await?);
        }
        Ok(replies)
    }

    /// Sends a command without waiting for its reply.
    pub(crate) async fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<(), Error> {
        let mut request = Vec::new();
        resp::push_command(&mut request, args);
        self.write(&request).await
    }

    /// Waits for the next frame, however long it takes. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<Frame, Error> {
        loop {
            let parsed = Frame::parse(&self.input[self.position..]);
            if let Some((frame, length)) = parsed.map_err(|error| Error::Malformed(error.0.into()))? {
                self.position += length;
                return Ok(frame);
            }
            self.input.drain(..std::mem::take(&mut self.position));
            if self.input.len() > REPLY_BYTES_MAX {
                return Err(Error::ReplyTooLarge);
            }
            // Parsing starts over after each read, so reads grow with the frame.
            self.input.reserve(self.input.len().max(READ_BYTES));
            if !matches!(self.stream.read_buf(&mut self.input).await, Ok(1..)) {
                return Err(Error::NoReply);
            }
        }
    }

    /// Waits for the next frame, as long as a node may take to reply.
    pub(crate) async fn receive_in_time(&mut self) -> Result<Frame, Error> {
        timeout(REPLY_TIMEOUT, self.receive()).await.unwrap_or(Err(Error::NoReply))
    }

    /// Writes a request. Only a timeout is an error: a write fails if the node has rejected the connection,
    /// and the next read then gets the node's reason.
    async fn write(&mut self, request: &[u8]) -> Result<(), Error> {
        timeout(REPLY_TIMEOUT, self.stream.write_all(request)).await.map(drop).map_err(|_| Error::NoReply)
    }
}
