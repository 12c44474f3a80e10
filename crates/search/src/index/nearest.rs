//! The nearest neighbors that a search has found so far.

use super::array::Id;
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// Beyond its bound, a beam is `NARROWING` times narrower, but at least `NARROW_WIDTH_MIN` wide. With these
/// values, many shards together find about as many true neighbors as one shard does at the full width.
const NARROWING: usize = 3;
const NARROW_WIDTH_MIN: usize = 7;

/// A document or a node, ordered by its ranking distance from a query.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Neighbor {
    pub(crate) distance: f64,
    pub(crate) id: Id,
}

/// The nearest neighbors so far.
#[derive(Debug)]
pub(super) struct Nearest {
    heap: BinaryHeap<Neighbor>,
    count_max: usize,
}

/// The best nodes that a graph search has found, from which the search goes on. Other shards may already have
/// enough results within `bound`. A node beyond the bound is then no result. Only the few nearest of such
/// nodes are followed, since they may lead to a result.
#[derive(Debug)]
pub(super) struct Beam {
    wide: Nearest,
    narrow: Nearest,
    bound: f64,
    visited: usize,
}

impl Beam {
    pub(super) fn new(width: usize, bound: f64) -> Self {
        let narrow = Nearest::new(width.div_ceil(NARROWING).max(NARROW_WIDTH_MIN));
        Self { wide: Nearest::new(width), narrow, bound, visited: 0 }
    }

    /// Whether a node at this distance is worth following.
    #[inline]
    pub(super) fn admits(&mut self, distance: f64) -> bool {
        self.visited += 1;
        self.wide.admits(distance) && (distance <= self.bound || self.narrow.admits(distance))
    }

    /// Whether a node at this distance, which was admitted earlier, is no longer worth following.
    pub(super) fn is_beyond(&self, distance: f64) -> bool {
        self.wide.is_beyond(distance) || distance > self.bound && self.narrow.is_beyond(distance)
    }

    #[inline]
    pub(super) fn offer(&mut self, neighbor: Neighbor) {
        self.wide.offer(neighbor);
        if self.bound < f64::INFINITY {
            self.narrow.offer(neighbor);
        }
    }

    /// Whether the search had enough nodes to choose from.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_beyond(f64::INFINITY) && self.visited + 1 >= self.wide.count_max
    }

    /// The neighbors, nearest first.
    pub(super) fn into_vec(self) -> Vec<Neighbor> {
        self.wide.into_vec()
    }
}

impl Nearest {
    pub(super) fn new(count_max: usize) -> Self {
        Self { heap: BinaryHeap::new(), count_max }
    }

    /// Whether a neighbor at this distance could be kept.
    #[inline]
    fn admits(&self, distance: f64) -> bool {
        self.heap.len() < self.count_max
            || self.heap.peek().is_some_and(|farthest| distance < farthest.distance)
    }

    /// Whether the heap is full, and all neighbors in it are nearer than `distance`.
    fn is_beyond(&self, distance: f64) -> bool {
        self.heap.len() >= self.count_max
            && self.heap.peek().is_none_or(|farthest| distance > farthest.distance)
    }

    #[inline]
    pub(super) fn offer(&mut self, neighbor: Neighbor) {
        if self.heap.len() < self.count_max {
            self.heap.push(neighbor);
        } else if let Some(mut farthest) = self.heap.peek_mut().filter(|it| neighbor.distance < it.distance) {
            *farthest = neighbor;
        }
    }

    /// The neighbors, nearest first.
    pub(super) fn into_vec(self) -> Vec<Neighbor> {
        self.heap.into_sorted_vec()
    }
}

impl Eq for Neighbor {}

impl Ord for Neighbor {
    fn cmp(&self, other: &Self) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.id.cmp(&other.id))
    }
}

impl PartialOrd for Neighbor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
