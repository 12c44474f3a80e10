//! Changes that are made together travel together: one delta, applied as one by every copy.

use crate::entries::Writer;
use alloc::vec::Vec;
use base::codec::Encode;
use base::compact::put_varint;
use base::{Dot, Dots, Origin};
use bytes::Bytes;

/// What one batch has changed, for all other copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The changes that it makes known.
    pub dots: Dots,
    /// What [`Store::merge`](crate::Store::merge) takes.
    pub bytes: Bytes,
}

/// The version of a delta's bytes.
pub(crate) const VERSION: u8 = 1;

/// A batch under way. Its first dot belongs to no element, so that nothing but the batch itself makes it known: whoever lacks it, lacks
/// the batch, even if somebody has deleted everything that it added.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    first: u64,
    last: u64,
    has_changes: bool,
    /// None where there is nobody to tell.
    entries: Option<Writer>,
}

impl Batch {
    /// A batch that begins with this dot.
    pub(crate) fn new(first: u64, is_told: bool) -> Self {
        Self { first, last: first, has_changes: false, entries: is_told.then(Writer::default) }
    }

    /// Something has changed, and `tell` says what.
    #[inline]
    pub(crate) fn tell(&mut self, tell: impl FnOnce(&mut Writer)) {
        self.has_changes = true;
        if let Some(entries) = &mut self.entries {
            tell(entries);
        }
    }

    /// How many bytes it is to tell.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.as_ref().map_or(0, Writer::len)
    }

    /// The sequence that the next element will have.
    pub(crate) fn next(&self) -> u64 {
        self.last + 1
    }

    /// A dot for an element.
    pub(crate) fn dot(&mut self, origin: Origin) -> Dot {
        self.last += 1;
        Dot { origin, sequence: self.last }
    }

    /// Whether a dot is one of this batch.
    pub(crate) fn has(&self, own: Origin, dot: Dot) -> bool {
        dot.origin == own && dot.sequence >= self.first
    }

    /// All its dots, unless nothing was changed.
    pub(crate) fn dots(&self, origin: Origin) -> Option<Dots> {
        self.has_changes.then_some(Dots { origin, first: self.first, last: self.last })
    }

    /// The delta of these dots, if there is somebody to tell.
    pub(crate) fn finish(self, dots: Dots) -> Option<Delta> {
        let entries = self.entries?;
        let mut bytes = Vec::with_capacity(entries.len() + 40);
        bytes.push(VERSION);
        bytes.extend_from_slice(&dots.origin.to_bytes());
        put_varint(&mut bytes, dots.first);
        put_varint(&mut bytes, dots.last);
        entries.finish(&mut bytes);
        Some(Delta { dots, bytes: Bytes::from(bytes) })
    }
}
