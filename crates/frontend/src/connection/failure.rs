//! Stops a pipeline after a *failure*: TRYAGAIN, NOQUORUM, UNKNOWN, or a starting node's LOADING. The client
//! sent the following commands before it could see the error, so they must not take effect without the failed
//! command. They are rejected, up to the end of the input that this node has read when it sends the error.

use super::{Batch, Client};
use bytes::Bytes;
use coordinator::commit::pipeline::{error_behind, stops_pipeline};
use shard::errors::RequestError;

const BEHIND_LOADING: &[u8] =
    b"-LOADING not executed: an earlier command of its pipeline found this node starting; retry them in order\r\n";

/// A connection's last error that stops a pipeline, while commands behind the error remain to be rejected.
#[derive(Debug)]
pub(super) struct Failure {
    /// The error for the commands behind the failure.
    error: RequestError,
    extent: Extent,
}

/// The commands that are behind a failure.
#[derive(Clone, Copy, Debug)]
enum Extent {
    /// All commands that arrive until the replies before this sequence number have been sent.
    UntilSent(u64),
    /// The commands that begin within this many bytes of unparsed input.
    Bytes(usize),
}

impl Client {
    /// The error for the current command, if it is behind a failure.
    #[inline]
    pub(crate) fn failure(&self) -> Option<&RequestError> {
        self.failure.as_ref().map(|failure| &failure.error)
    }

    /// Records the error reply to pending command `sequence`. Returns the reply to send instead, if any.
    #[cold]
    pub(super) fn record_error(&mut self, sequence: u64, reply: &[u8]) -> Option<RequestError> {
        if !stops_pipeline(reply) {
            return None;
        }
        let sent = match self.failure.as_ref().map(|failure| failure.extent) {
            Some(Extent::UntilSent(other)) => other.max(sequence + 1),
            _ => sequence + 1,
        };
        self.failure =
            Some(Box::new(Failure { error: error_behind(reply), extent: Extent::UntilSent(sent) }));
        // A failed read keeps its place in the log, for example while the disk hangs. So do the writes behind
        // the read, which may still take effect. The client must therefore get UNKNOWN.
        let is_in_log = matches!(self.batch(), Some(Batch::Log(_))) && sequence < self.last_write;
        is_in_log.then_some(RequestError::Unknown)
    }

    /// Records that the current command gets LOADING, which stops its pipeline.
    #[cold]
    pub(crate) fn record_loading(&mut self) {
        let error = RequestError::Other(Bytes::from_static(BEHIND_LOADING));
        self.failure = Some(Box::new(Failure { error, extent: Extent::UntilSent(self.next_sequence()) }));
    }

    /// Moves the failure's extent past `bytes` of parsed input.
    #[inline]
    pub(super) fn consume_failure(&mut self, bytes: usize) {
        if let Some(Failure { extent: Extent::Bytes(left), .. }) = self.failure.as_deref_mut() {
            *left = left.saturating_sub(bytes);
            if *left == 0 {
                self.failure = None;
            }
        }
    }

    /// Limits the failure to the input so far, if its reply is in the output that is being sent.
    #[inline]
    pub(super) fn bound_failure(&mut self) {
        if let Some(failure) = &mut self.failure
            && matches!(failure.extent, Extent::UntilSent(sequence) if sequence <= self.first)
            && !self.reroute.has_backlog()
        {
            failure.extent = Extent::Bytes(self.input.len());
            self.consume_failure(0);
        }
    }

    /// Records that the current command is a write that goes to its shard while others may be pending.
    #[inline]
    pub(crate) fn record_write(&mut self) {
        self.last_write = self.next_sequence();
    }
}

impl Failure {
    /// The failure that an immediate reply causes, if any. `sequence` is the next reply's sequence number.
    #[inline]
    pub(super) fn of_immediate(reply: &[u8], sequence: u64) -> Option<Box<Self>> {
        stops_pipeline(reply)
            .then(|| Box::new(Self { error: error_behind(reply), extent: Extent::UntilSent(sequence) }))
    }
}
