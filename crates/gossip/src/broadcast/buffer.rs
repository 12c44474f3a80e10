//! The buffer of recent deltas, which serves pulls from peers that missed some.

use crate::message::Delta;
use alloc::collections::VecDeque;
use base::{Dots, OrdMap, Origin};

/// A size-bounded FIFO of deltas.
#[derive(Debug, Default)]
pub(crate) struct DeltaBuffer {
    /// Keyed by origin and first dot. The deltas of one origin don't overlap.
    deltas: OrdMap<(Origin, u64), Delta>,
    /// Oldest first.
    order: VecDeque<(Origin, u64)>,
    bytes: usize,
}

impl DeltaBuffer {
    pub fn insert(&mut self, delta: &Delta, bytes_max: usize) {
        let key = (delta.dots.origin, delta.dots.first);
        self.bytes += delta.size();
        if let Some(before) = self.deltas.insert(key, delta.clone()) {
            self.bytes -= before.size();
        } else {
            self.order.push_back(key);
        }
        while self.bytes > bytes_max {
            let Some(delta) = self.order.pop_front().and_then(|oldest| self.deltas.remove(&oldest)) else {
                break;
            };
            self.bytes -= delta.size();
        }
    }

    /// The deltas that overlap `dots`, in order.
    pub fn find(&self, dots: Dots) -> impl Iterator<Item = &Delta> {
        let first = (dots.origin, dots.first);
        let before = self.deltas.range(..first).next_back().map(|(_, delta)| delta);
        let overlapping =
            before.filter(move |delta| delta.dots.origin == dots.origin && delta.dots.last >= dots.first);
        let following = self.deltas.range(first..=(dots.origin, dots.last)).map(|(_, delta)| delta);
        overlapping.into_iter().chain(following)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn check(&self) {
        base::invariant!(
            "the delta buffer's byte count is exact",
            self.bytes == self.deltas.values().map(Delta::size).sum()
        );
        base::invariant!("the delta buffer orders every delta", self.order.len() == self.deltas.len());
    }
}
