//! Stops a pipeline at TRYAGAIN, NOQUORUM, UNKNOWN or a starting node's LOADING. The commands that this node
//! has read by the time it sends the error were written without knowledge of it, and must not take effect
//! without the failed one.

use super::{Batch, Client};
use bytes::Bytes;
use coordinator::commit::pipeline::{error_behind, stops_pipeline};
use shard::errors::RequestError;

const BEHIND_LOADING: &[u8] =
    b"-LOADING not executed: an earlier command of its pipeline found this node starting; retry them in order\r\n";

/// A connection's last such error, while commands behind it remain to be rejected.
#[derive(Debug)]
pub(super) struct Failure {
    /// The reply to those commands.
    error: RequestError,
    extent: Extent,
}

/// The commands that are behind a failure.
#[derive(Clone, Copy, Debug)]
enum Extent {
    /// All that arrive until the replies before this sequence number have been sent.
    UntilSent(u64),
    /// Those that begin within this many bytes of unparsed input.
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
        // A read that waits for a hung disk keeps its place in the log, and so do the writes behind it.
        let is_in_log = matches!(self.batch(), Some(Batch::Log(_))) && sequence < self.last_write;
        is_in_log.then_some(RequestError::Unknown)
    }

    /// Records that the current command gets LOADING. A search's LOADING, during a build, stops nothing.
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
    /// The failure, if any, that an immediate reply stands for. `sequence` is that of the next reply.
    #[inline]
    pub(super) fn of_immediate(reply: &[u8], sequence: u64) -> Option<Box<Self>> {
        stops_pipeline(reply)
            .then(|| Box::new(Self { error: error_behind(reply), extent: Extent::UntilSent(sequence) }))
    }
}
