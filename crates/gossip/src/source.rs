//! The data that are spread. This crate never learns what they are.

use alloc::vec::Vec;
use base::{Context, Digest, Range};
use bytes::Bytes;

/// What a node has, on disk: it says what it may be held to. Ranges come from other nodes, so their ends may be any bytes.
pub trait Source {
    /// Which changes were seen.
    fn context(&self) -> &Context;

    /// Whether a change among `missing` was applied here and doesn't count as seen, for it rests on others that are missing. Those may be lost
    /// for good, and to be told it again doesn't help: the ranges of who has seen it do.
    fn awaits(&self, _missing: &Context) -> bool {
        false
    }

    /// What lies in a range, in brief. It is asked for that of everything about once a second, so that must not cost much.
    fn digest(&self, range: &Range) -> Digest;

    /// Adjacent parts that make up the range, about equally full, in order: at most `parts`, and one if it can't be divided.
    fn split(&self, range: &Range, parts: usize) -> Vec<Range>;

    /// The entries in a range together with what was seen, and which range that is: its front, if all of it would be more than
    /// `bytes_max`, but at least one entry.
    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes);

    /// Whether the ranges that were delivered are all here, and can be taken in without a part of some change showing before the rest. They are of
    /// different moments, so that takes the changes that were made in between.
    fn holds_whole(&self) -> bool {
        true
    }

    /// How many bytes were delivered and aren't applied yet. While they are many, nothing more is fetched.
    fn backlog_bytes(&self) -> usize {
        0
    }
}
