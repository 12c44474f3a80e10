//! HNSW, a hierarchical navigable small world graph (Malkov and Yashunin, 2016), as a persistent structure.
//!
//! A write only queues its vector, and [`Graph::work`] inserts the vector later. A removed node stays as a
//! tombstone that searches pass through, until `sweep` has removed the links to it.
//!
//! Invariants:
//! - No link leads to a freed node, and no new link leads to a tombstone.
//! - Every vector is either pending or has a node with the same id.
//! - A node without an incoming link on the base layer is listed as unreachable.

use super::array::{Array, BitSet, Id, IdSet};
use super::distance::{Space, Word, steps};
use super::nearest::{Beam, Neighbor};
use super::store::Store;
use crate::budget::Budget;
use crate::error::Result;
use crate::schema::GraphOptions;
use base::Rng;
use prefetch_index::prefetch_index;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

mod sweep;

#[derive(Clone, Debug)]
pub(super) struct Graph {
    options: GraphOptions,
    space: Space,
    vectors: Store,
    nodes: Array<Node>,
    /// The node at which searches begin. It is on the highest layer.
    entry: Option<Id>,
    /// The vectors that wait to be inserted, and have no node yet.
    pending: IdSet,
    unreachable: IdSet,
    /// The tombstones for the next sweep.
    tombstones: IdSet,
    sweep: Option<sweep::Sweep>,
    /// The number of sweeps that have begun.
    sweeps: u32,
    rng: Rng,
}

#[derive(Clone, Debug)]
struct Node {
    /// For a tombstone, the number of sweeps that had begun at its removal.
    removed_at: Option<u32>,
    /// The number of links to this node on the base layer.
    incoming: u32,
    base: Arc<[Id]>,
    /// The node's links on each layer from layer 1 up.
    upper: Arc<[Vec<Id>]>,
}

impl Node {
    #[inline]
    fn links(&self, layer: usize) -> &[Id] {
        if layer == 0 { &self.base } else { &self.upper[layer - 1] }
    }
}

impl Graph {
    pub(super) fn new(options: GraphOptions, space: Space, vectors: Store) -> Self {
        Self {
            options,
            space,
            vectors,
            nodes: Array::default(),
            entry: None,
            pending: IdSet::default(),
            unreachable: IdSet::default(),
            tombstones: IdSet::default(),
            sweep: None,
            sweeps: 0,
            rng: Rng::new(0),
        }
    }

    pub(super) fn vectors(&self) -> &Store {
        &self.vectors
    }

    /// The graph's memory, without the vectors.
    pub(super) fn memory_bytes(&self) -> u64 {
        ((self.nodes.len() + self.pending.len()) * (size_of::<Node>() + 40 + 8 * self.options.m)) as u64
    }

    /// Sets or removes a document's vector.
    pub(super) fn set(&mut self, document: Id, vector: Option<&[Word]>) {
        match self.vectors.detach(document) {
            Some(id) if self.nodes.get(id).is_some() => {
                self.node_mut(id).removed_at = Some(self.sweeps);
                self.tombstones.insert(id);
                self.unreachable.remove(id);
            }
            Some(id) => {
                self.pending.remove(id);
                self.vectors.free(id);
            }
            None => {}
        }
        vector.into_iter().for_each(|vector| self.pending.insert(self.vectors.insert(document, vector)));
    }

    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn pending_documents(&self) -> impl Iterator<Item = Id> {
        self.pending.iter().filter_map(|id| self.vectors.document(id))
    }

    pub(super) fn unreachable_documents(&self) -> impl Iterator<Item = Id> {
        self.unreachable.iter().filter_map(|id| self.vectors.document(id))
    }

    pub(super) fn has_work(&self) -> bool {
        self.pending.len() > 0 || self.needs_sweep()
    }

    /// Takes a step of a sweep, or else inserts one pending vector. Returns the cost.
    pub(super) fn work(&mut self) -> usize {
        if self.needs_sweep() {
            return self.sweep_step();
        }
        let Some(id) = self.pending.first() else { return 0 };
        self.pending.remove(id);
        self.insert(id) * steps(self.vectors.get(id))
    }

    /// The documents near `query` that `accepts` allows. `None` if the search reached too small a part of the
    /// graph.
    pub(super) fn search(
        &self,
        query: &[Word],
        mut beam: Beam,
        accepts: impl Fn(Id) -> bool,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Vec<Neighbor>>> {
        let Some(start) = self.descend(query, 0) else { return Ok(None) };
        self.search_layer(query, (start, 0), &mut beam, accepts, |count| budget.spend(count * steps(query)))?;
        let of_document = |found: Neighbor| Some(Neighbor { id: self.vectors.document(found.id)?, ..found });
        Ok(beam.is_saturated().then(|| beam.into_vec().into_iter().filter_map(of_document).collect()))
    }

    #[inline]
    fn node(&self, id: Id) -> &Node {
        self.nodes.get(id).expect("no link leads to a freed node")
    }

    fn node_mut(&mut self, id: Id) -> &mut Node {
        self.nodes.get_mut(id).expect("no link leads to a freed node")
    }

    #[inline]
    fn neighbor(&self, query: &[Word], id: Id) -> Neighbor {
        Neighbor { distance: self.space.distance(query, self.vectors.get(id)), id }
    }

    /// Walks greedily through the layers above `layer`, and returns the nearest node.
    fn descend(&self, query: &[Word], layer: usize) -> Option<Neighbor> {
        let mut best = self.neighbor(query, self.entry?);
        let mut batch = Vec::new();
        for layer in (layer + 1..=self.node(best.id).upper.len()).rev() {
            let mut from = None;
            while from.replace(best.id) != Some(best.id) {
                batch.clear();
                batch.extend(self.node(best.id).links(layer).iter().map(|id| (*id, self.vectors.get(*id))));
                self.space.for_each_distance(query, &batch, |id, distance| {
                    if distance < best.distance {
                        best = Neighbor { distance, id };
                    }
                });
            }
        }
        Some(best)
    }

    /// Searches one layer (the paper's algorithm 2), and collects the nodes of accepted documents in `beam`.
    /// `pay` gets the number of distances before they are computed.
    fn search_layer<E>(
        &self,
        query: &[Word],
        (start, layer): (Neighbor, usize),
        beam: &mut Beam,
        accepts: impl Fn(Id) -> bool,
        mut pay: impl FnMut(usize) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let (mut visited, mut frontier) =
            (BitSet::below(self.vectors.end()), BinaryHeap::from([Reverse(start)]));
        let mut unseen = Vec::with_capacity(2 * self.options.m);
        visited.insert(start.id);
        if self.vectors.document(start.id).is_some_and(&accepts) {
            beam.offer(start);
        }
        while let Some(Reverse(current)) = frontier.pop().filter(|next| !beam.is_beyond(next.0.distance)) {
            let links = self.node(current.id).links(layer).iter();
            unseen.clear();
            unseen.extend(links.filter(|id| visited.insert(**id)).map(|id| (*id, self.vectors.get(*id))));
            pay(unseen.len())?;
            self.space.for_each_distance(query, &unseen, |id, distance| {
                if beam.admits(distance) {
                    let found = Neighbor { distance, id };
                    prefetch_index(&self.node(id).base, 0);
                    frontier.push(Reverse(found));
                    if self.vectors.document(id).is_some_and(&accepts) {
                        beam.offer(found);
                    }
                }
            });
        }
        Ok(())
    }

    /// Inserts a vector's node (the paper's algorithm 1). Returns the number of distances computed.
    fn insert(&mut self, id: Id) -> usize {
        let vector = self.vectors.get(id);
        let level =
            std::iter::repeat_with(|| self.rng.chance(1, self.options.m as u64)).take_while(|up| *up).count();
        let (layers, mut distances) = self.candidates(vector, level);
        // Copies of one vector would link only to each other, and trap the searches that reach them. So a
        // copy gets no links, and stays among the unreachable nodes.
        let is_copy =
            layers.last().is_some_and(|base| base.iter().any(|it| self.vectors.get(it.id) == vector));
        let (level, layers) = if is_copy { (0, Vec::new()) } else { (level, layers) };
        let upper = vec![Vec::new(); level].into();
        self.nodes.set(id, Some(Node { removed_at: None, incoming: 0, base: Arc::default(), upper }));
        self.unreachable.insert(id);
        for (layer, found) in layers.iter().rev().enumerate() {
            let links = self.select(found, self.options.m, &mut distances);
            links.iter().for_each(|neighbor| self.link(*neighbor, id, layer, &mut distances));
            self.set_links(id, layer, links);
        }
        if self.entry.is_none_or(|entry| level > self.node(entry).upper.len()) {
            self.entry = Some(id);
        }
        distances
    }

    /// The nearest nodes on each layer from `level` down, and the number of distances computed.
    fn candidates(&self, vector: &[Word], level: usize) -> (Vec<Vec<Neighbor>>, usize) {
        let (Some(mut start), mut layers, mut distances) = (self.descend(vector, level), Vec::new(), 1)
        else {
            return (Vec::new(), 1);
        };
        let (top, ef) = (self.node(start.id).upper.len(), self.options.ef_construction.max(self.options.m));
        for layer in (0..=level.min(top)).rev() {
            let count = |count| {
                distances += count;
                Ok::<_, !>(())
            };
            let mut beam = Beam::new(ef, f64::INFINITY);
            let Ok(()) = self.search_layer(vector, (start, layer), &mut beam, |_| true, count);
            let found = beam.into_vec();
            start = found.first().copied().unwrap_or(start);
            layers.push(found);
        }
        (layers, distances)
    }

    /// Selects a node's neighbors (the paper's algorithm 4). The candidates come nearest first. A candidate
    /// is skipped if it is nearer to a neighbor that was already selected than to the node.
    fn select(&self, candidates: &[Neighbor], count_max: usize, distances: &mut usize) -> Vec<Id> {
        let mut kept: Vec<Id> = Vec::with_capacity(count_max);
        for candidate in candidates {
            let vector = self.vectors.get(candidate.id);
            let is_covered = |other: &Id| {
                *distances += 1;
                self.neighbor(vector, *other).distance < candidate.distance
            };
            if kept.len() < count_max && !kept.iter().any(is_covered) {
                kept.push(candidate.id);
            }
        }
        kept
    }

    /// Adds a link, and prunes the links of `from` if there are too many.
    fn link(&mut self, from: Id, to: Id, layer: usize, distances: &mut usize) {
        let (node, count_max) =
            (self.node(from), if layer == 0 { 2 * self.options.m } else { self.options.m });
        let mut links = [node.links(layer), &[to]].concat();
        if links.len() > count_max {
            let mut candidates: Vec<_> =
                links.iter().map(|id| self.neighbor(self.vectors.get(from), *id)).collect();
            candidates.sort_unstable();
            *distances += candidates.len();
            links = self.select(&candidates, count_max, distances);
        }
        self.set_links(from, layer, links);
    }

    fn set_links(&mut self, id: Id, layer: usize, links: Vec<Id>) {
        if layer > 0 {
            Arc::make_mut(&mut self.node_mut(id).upper)[layer - 1] = links;
            return;
        }
        let old = std::mem::replace(&mut self.node_mut(id).base, links[..].into());
        links.iter().filter(|link| !old.contains(link)).for_each(|link| self.count_incoming(*link, 1));
        old.iter().filter(|link| !links.contains(link)).for_each(|link| self.count_incoming(*link, -1));
    }

    fn count_incoming(&mut self, id: Id, change: i32) {
        let node = self.node_mut(id);
        node.incoming = node.incoming.strict_add_signed(change);
        match (node.incoming, change) {
            _ if node.removed_at.is_some() => {}
            (0, _) => self.unreachable.insert(id),
            (1, 1) => self.unreachable.remove(id),
            _ => {}
        }
    }
}
