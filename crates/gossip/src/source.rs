//! The interface to the replicated data, which is opaque to this crate.

use alloc::vec::Vec;
use base::{Context, Digest, Range};
use bytes::Bytes;

/// A node's replica. It must report only durable state, because peers rely on it. Ranges come from peers, so
/// their bounds may be any bytes.
pub trait Source {
    /// The causal context: the dots of all changes seen.
    fn context(&self) -> &Context;

    /// True if a change in `missing` was applied here but isn't in the context, because it depends on other
    /// missing changes. Those changes may be lost for good, so redelivering the first change doesn't help. A
    /// range repair from a peer that has seen the change does.
    fn needs_repair(&self, _missing: &Context) -> bool {
        false
    }

    /// The digest of a range. The digest of the full range is needed about once a second, so it must be
    /// cheap.
    fn digest(&self, range: &Range) -> Digest;

    /// Splits a range into at most `parts` adjacent parts of about equal size, in order. Returns one part if
    /// it can't be divided.
    fn split(&self, range: &Range, parts: usize) -> Vec<Range>;

    /// Encodes the entries of a range with the causal context, and returns the range covered. That is a
    /// prefix if the whole would exceed `bytes_max`, but at least one entry.
    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes);

    /// True if all delivered ranges are here and can be merged without exposing part of an atomic change. The
    /// ranges are from different points in time, so this needs the deltas written in between.
    fn is_repair_consistent(&self) -> bool {
        true
    }

    /// The number of bytes delivered but not yet applied. Fetching pauses while it is large (backpressure).
    fn backlog_bytes(&self) -> usize {
        0
    }
}
