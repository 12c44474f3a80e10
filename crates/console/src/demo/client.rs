//! A scene's connection to one node, and the checks of its replies. This module writes nothing to the
//! transcript.

use super::stage::Failure;
use super::text::Text;
use super::transcript::{Exchange, Line, Mode, Reply, abridged};
use crate::connection::Connection;
use crate::error::Error;
use crate::terminal::reply;
use resp::Frame;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timeout for one reply. It is longer than any command of a scene may wait on its node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection. Commands are given as words separated by spaces.
pub(super) struct Client {
    connection: Connection,
    caller: Text,
    pub(super) node: u32,
    pub(super) mode: Option<Mode>,
}

impl Client {
    pub(super) fn new(connection: Connection, caller: Text, node: u32) -> Self {
        Self { connection, caller, node, mode: None }
    }

    /// The transcript's entry for `commands`, with all replies pending.
    pub(super) fn exchange(&self, commands: &[&str]) -> Exchange {
        let lines = commands.iter().map(|command| Line { command: (*command).into(), reply: Reply::Pending });
        Exchange { caller: self.caller.clone(), node: self.node, mode: self.mode, lines: lines.collect() }
    }

    pub(super) async fn send(&mut self, command: &str) -> Result<(), Error> {
        self.connection.send(&command.split(' ').collect::<Vec<_>>()).await
    }

    /// The next frame, as the answer to `command`.
    pub(super) async fn receive(&mut self, command: &str) -> Result<Answer, Error> {
        let frame = timeout(REPLY_TIMEOUT, self.connection.receive()).await.unwrap_or(Err(Error::NoReply))?;
        Ok(Answer { node: self.node, command: command.into(), frame, at: Instant::now() })
    }

    /// Executes a command. An error reply is an answer like any other.
    pub(super) async fn call(&mut self, command: &str) -> Result<Answer, Error> {
        self.send(command).await?;
        self.receive(command).await
    }

    /// Like `call`, for arguments that have spaces.
    pub(super) async fn call_args(&mut self, args: &[&str]) -> Result<Answer, Error> {
        self.connection.send(args).await?;
        self.receive(args[0]).await
    }

    pub(super) async fn call_json<T: DeserializeOwned>(&mut self, command: &str) -> Result<T, Error> {
        self.connection.call_json(&command.split(' ').collect::<Vec<_>>()).await
    }
}

/// A node's reply to a command.
pub(super) struct Answer {
    node: u32,
    command: String,
    pub(super) frame: Frame,
    /// When the reply arrived.
    pub(super) at: Instant,
}

impl Answer {
    /// Whether the reply is `expected`, written as by [`abridged`]. An error is written as its code.
    pub(super) fn is(&self, expected: &str) -> bool {
        abridged(&self.frame) == expected
    }

    /// Fails the scene unless the reply is `expected`.
    pub(super) fn require(&self, expected: &str) -> Result<(), Failure> {
        if self.is(expected) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// The reply as a number.
    pub(super) fn number(&self) -> Result<u64, Failure> {
        number(&self.frame).ok_or_else(|| self.unexpected())
    }

    /// The reply as an array of `N` numbers.
    pub(super) fn numbers<const N: usize>(&self) -> Result<[u64; N], Failure> {
        let numbers =
            || self.frame.elements()?.iter().map(number).collect::<Option<Vec<_>>>()?.try_into().ok();
        numbers().ok_or_else(|| self.unexpected())
    }

    pub(super) fn unexpected(&self) -> Failure {
        let (node, command, reply) = (self.node, &self.command, reply::text(&self.frame).replace('\n', " "));
        Failure(text!(
            "{node}'s reply to {command} isn't what the scene expects: {reply}",
            "{node}对 {command} 的回复与预期不符：{reply}",
            node
        ))
    }
}

fn number(frame: &Frame) -> Option<u64> {
    match frame {
        Frame::Integer(number) => u64::try_from(*number).ok(),
        Frame::Bulk(digits) => str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}
