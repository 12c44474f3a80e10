//! HNSW, a hierarchical navigable small world graph (Malkov and Yashunin, 2016), as a persistent structure.
//!
//! A write only queues its vector, and [`Graph::work`] inserts it later. A removed node stays as a tombstone
//! that searches pass through, until `sweep` has taken the links to it away.
//!
//! Invariants: no link leads to a freed node, and no new link to a tombstone. A document is pending, or has a
//! node; a node without an incoming link on the base layer is listed as unreachable.

use super::array::{Array, BitSet, Id, IdSet, Slab};
use super::distance::steps;
use super::vectors::{Nearest, Neighbor};
use crate::budget::Budget;
use crate::error::Result;
use crate::schema::{GraphOptions, Metric};
use base::Rng;
use prefetch_index::prefetch_index;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::convert::Infallible;
use std::sync::Arc;

mod sweep;

#[derive(Clone, Debug)]
pub(super) struct Graph {
    options: GraphOptions,
    metric: Metric,
    nodes: Slab<Node>,
    node_of_document: Array<Id>,
    /// A node on the highest layer.
    entry: Option<Id>,
    /// Documents without a node.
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
    vector: Arc<[f32]>,
    state: State,
    /// The links to it on the base layer.
    incoming: u32,
    base: Arc<[Id]>,
    /// Its links from layer 1 up.
    upper: Arc<[Vec<Id>]>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Live {
        document: Id,
    },
    /// Removed when this many sweeps had begun.
    Tombstone {
        sweeps: u32,
    },
}

impl Node {
    #[inline]
    fn links(&self, layer: usize) -> &[Id] {
        if layer == 0 { &self.base } else { &self.upper[layer - 1] }
    }

    fn document(&self) -> Option<Id> {
        if let State::Live { document } = self.state { Some(document) } else { None }
    }
}

impl Graph {
    pub(super) fn new(options: GraphOptions, metric: Metric) -> Self {
        Self {
            options,
            metric,
            nodes: Slab::default(),
            node_of_document: Array::default(),
            entry: None,
            pending: IdSet::default(),
            unreachable: IdSet::default(),
            tombstones: IdSet::default(),
            sweep: None,
            sweeps: 0,
            rng: Rng::new(0),
        }
    }

    /// Its memory. Only tombstones own their vectors.
    pub(super) fn memory_bytes(&self, vector_bytes: u64) -> u64 {
        let (nodes, live) = (self.nodes.values.len() as u64, self.node_of_document.len() as u64);
        let node_bytes = (size_of::<Node>() + 40 + 8 * self.options.m) as u64;
        (nodes + self.pending.len() as u64) * node_bytes + (nodes - live) * vector_bytes
    }

    pub(super) fn enqueue(&mut self, document: Id) {
        self.pending.insert(document);
    }

    pub(super) fn remove(&mut self, document: Id) {
        self.pending.remove(document);
        if let Some(id) = self.node_of_document.set(document, None) {
            self.node_mut(id).state = State::Tombstone { sweeps: self.sweeps };
            self.tombstones.insert(id);
            self.unreachable.remove(id);
        }
    }

    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn pending_documents(&self) -> impl Iterator<Item = Id> {
        self.pending.iter()
    }

    pub(super) fn unreachable_documents(&self) -> impl Iterator<Item = Id> {
        self.unreachable.iter().filter_map(|id| self.node(id).document())
    }

    pub(super) fn has_work(&self) -> bool {
        self.pending.len() > 0 || self.needs_sweep()
    }

    /// Takes a step of a sweep, or else inserts one pending vector. Returns the cost.
    pub(super) fn work(&mut self, vectors: &Array<Arc<[f32]>>) -> usize {
        if self.needs_sweep() {
            return self.sweep_step();
        }
        let Some(document) = self.pending.first() else { return 0 };
        self.pending.remove(document);
        let vector = vectors.get(document).expect("a pending document has a vector");
        self.insert(document, vector) * steps(vector)
    }

    /// Up to `ef` accepted documents near `query`.
    pub(super) fn search(
        &self,
        query: &[f32],
        ef: usize,
        accepts: impl Fn(Id) -> bool,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbor>> {
        let Some(start) = self.descend(query, 0) else { return Ok(Vec::new()) };
        let found =
            self.search_layer(query, start, (0, ef), accepts, |count| budget.spend(count * steps(query)))?;
        let of_document = |found: Neighbor| Some(Neighbor { id: self.node(found.id).document()?, ..found });
        Ok(found.into_iter().filter_map(of_document).collect())
    }

    #[inline]
    fn node(&self, id: Id) -> &Node {
        self.nodes.values.get(id).expect("no link leads to a freed node")
    }

    fn node_mut(&mut self, id: Id) -> &mut Node {
        self.nodes.values.get_mut(id).expect("no link leads to a freed node")
    }

    #[inline]
    fn neighbor(&self, query: &[f32], id: Id) -> Neighbor {
        Neighbor { distance: self.metric.distance(query, &self.node(id).vector), id }
    }

    /// Walks greedily through the layers above `layer`, and returns the nearest node.
    fn descend(&self, query: &[f32], layer: usize) -> Option<Neighbor> {
        let mut best = self.neighbor(query, self.entry?);
        let mut batch = Vec::new();
        for layer in (layer + 1..=self.node(best.id).upper.len()).rev() {
            let mut from = None;
            while from.replace(best.id) != Some(best.id) {
                batch.clear();
                batch.extend(
                    self.node(best.id).links(layer).iter().map(|id| (*id, &self.node(*id).vector[..])),
                );
                self.metric.for_each_distance(query, &batch, |id, distance| {
                    if distance < best.distance {
                        best = Neighbor { distance, id: *id };
                    }
                });
            }
        }
        Some(best)
    }

    /// The paper's algorithm 2: up to `ef` nodes of accepted documents, the nearest first. `pay` gets the
    /// number of distances before they are computed.
    fn search_layer<E>(
        &self,
        query: &[f32],
        start: Neighbor,
        (layer, ef): (usize, usize),
        accepts: impl Fn(Id) -> bool,
        mut pay: impl FnMut(usize) -> std::result::Result<(), E>,
    ) -> std::result::Result<Vec<Neighbor>, E> {
        let (mut visited, mut nearest) = (BitSet::below(self.nodes.end()), Nearest::new(ef));
        let (mut frontier, mut unseen) = (BinaryHeap::from([Reverse(start)]), Vec::new());
        visited.insert(start.id);
        if self.node(start.id).document().is_some_and(&accepts) {
            nearest.offer(start);
        }
        while let Some(Reverse(current)) = frontier.pop().filter(|next| !nearest.is_beyond(next.0.distance)) {
            let links = self.node(current.id).links(layer).iter();
            unseen.clear();
            let nodes = links.filter(|id| visited.insert(**id)).map(|id| (*id, self.node(*id)));
            unseen.extend(nodes.map(|(id, node)| ((id, node), &node.vector[..])));
            pay(unseen.len())?;
            self.metric.for_each_distance(query, &unseen, |(id, node), distance| {
                if nearest.admits(distance) {
                    let found = Neighbor { distance, id: *id };
                    prefetch_index(&node.base, 0);
                    frontier.push(Reverse(found));
                    if node.document().is_some_and(&accepts) {
                        nearest.offer(found);
                    }
                }
            });
        }
        Ok(nearest.into_vec())
    }

    /// The paper's algorithm 1. Returns the number of distances.
    fn insert(&mut self, document: Id, vector: &Arc<[f32]>) -> usize {
        let level =
            std::iter::repeat_with(|| self.rng.chance(1, self.options.m as u64)).take_while(|up| *up).count();
        let (layers, mut distances) = self.candidates(vector, level);
        // Copies of one vector would link only to each other, and trap the searches that reach them. So a
        // copy gets no links, and stays among the unreachable nodes.
        let is_copy =
            layers.last().is_some_and(|base| base.iter().any(|it| self.node(it.id).vector == *vector));
        let (level, layers) = if is_copy { (0, Vec::new()) } else { (level, layers) };
        let (id, upper) = (self.nodes.allocate(), vec![Vec::new(); level].into());
        let state = State::Live { document };
        self.nodes
            .values
            .set(id, Some(Node { vector: vector.clone(), state, incoming: 0, base: Arc::default(), upper }));
        self.node_of_document.set(document, Some(id));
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

    /// The nearest nodes on each layer from `level` down, and the number of distances.
    fn candidates(&self, vector: &[f32], level: usize) -> (Vec<Vec<Neighbor>>, usize) {
        let (Some(mut start), mut layers, mut distances) = (self.descend(vector, level), Vec::new(), 1)
        else {
            return (Vec::new(), 1);
        };
        let (top, ef) = (self.node(start.id).upper.len(), self.options.ef_construction.max(self.options.m));
        for layer in (0..=level.min(top)).rev() {
            let count = |count| {
                distances += count;
                Ok::<_, Infallible>(())
            };
            let Ok(found) = self.search_layer(vector, start, (layer, ef), |_| true, count);
            start = found.first().copied().unwrap_or(start);
            layers.push(found);
        }
        (layers, distances)
    }

    /// The paper's algorithm 4. Of candidates in order, it keeps those that no kept one is nearer to.
    fn select(&self, candidates: &[Neighbor], count_max: usize, distances: &mut usize) -> Vec<Id> {
        let mut kept: Vec<Id> = Vec::with_capacity(count_max);
        for candidate in candidates {
            let vector = &self.node(candidate.id).vector;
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

    /// Adds a link, and prunes the node's links if they are too many.
    fn link(&mut self, from: Id, to: Id, layer: usize, distances: &mut usize) {
        let (node, count_max) =
            (self.node(from), if layer == 0 { 2 * self.options.m } else { self.options.m });
        let mut links = [node.links(layer), &[to]].concat();
        if links.len() > count_max {
            let mut candidates: Vec<_> = links.iter().map(|id| self.neighbor(&node.vector, *id)).collect();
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
            _ if node.document().is_none() => {}
            (0, _) => self.unreachable.insert(id),
            (1, 1) => self.unreachable.remove(id),
            _ => {}
        }
    }
}
