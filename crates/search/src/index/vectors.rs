//! The vectors of one field, and the search for the nearest.
//!
//! Invariant: every vector is a candidate. Those that a graph can't reach are compared one by one.

use super::array::{Array, BitSet, Id};
use super::distance::steps;
use super::graph::Graph;
use crate::budget::Budget;
use crate::error::Result;
use crate::schema::VectorOptions;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// A graph search compares about this many vectors for each that it keeps.
const VISITS_PER_RESULT: usize = 25;

/// The vectors that a scan compares at once.
const BATCH: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Vectors {
    options: VectorOptions,
    by_document: Array<Arc<[f32]>>,
    graph: Option<Graph>,
}

/// A document or a node, ordered by its distance from a query.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Neighbor {
    pub(crate) distance: f32,
    pub(crate) id: Id,
}

/// The nearest neighbors so far.
#[derive(Debug)]
pub(super) struct Nearest {
    heap: BinaryHeap<Neighbor>,
    count_max: usize,
}

impl Vectors {
    pub(crate) fn new(options: VectorOptions) -> Self {
        let graph = options.graph.map(|graph| Graph::new(graph, options.metric));
        Self { options, by_document: Array::default(), graph }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let vector_bytes = 48 + 4 * self.options.dimensions as u64;
        self.by_document.len() as u64 * vector_bytes
            + self.graph.as_ref().map_or(0, |it| it.memory_bytes(vector_bytes))
    }

    /// Sets or removes a document's vector.
    pub(crate) fn set(&mut self, id: Id, vector: Option<&[f32]>) {
        self.by_document.set(id, vector.map(|vector| self.options.metric.prepare(vector)));
        if let Some(graph) = &mut self.graph {
            graph.remove(id);
            vector.into_iter().for_each(|_| graph.enqueue(id));
        }
    }

    /// The number of vectors that wait for their place in the graph.
    pub(crate) fn pending(&self) -> usize {
        self.graph.as_ref().map_or(0, Graph::pending)
    }

    pub(crate) fn has_work(&self) -> bool {
        self.graph.as_ref().is_some_and(Graph::has_work)
    }

    /// Takes a step of the graph's construction, and returns its cost.
    pub(crate) fn work(&mut self) -> usize {
        self.graph.as_mut().map_or(0, |graph| graph.work(&self.by_document))
    }

    pub(crate) fn distance(&self, id: Id, query: &[f32]) -> Option<f32> {
        Some(self.options.metric.distance(query, self.by_document.get(id)?))
    }

    /// The `k` nearest documents `among` some or all, in no order. `ef` is the width of a graph search.
    pub(crate) fn nearest(
        &self,
        query: &[f32],
        (k, ef): (usize, Option<usize>),
        among: Option<&[Id]>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbor>> {
        let (all, mut nearest) = (self.by_document.len(), Nearest::new(k));
        let count = among.map_or(all, <[Id]>::len);
        let ef = ef.or(self.options.graph.map(|graph| graph.ef_runtime)).unwrap_or(0).max(k);
        // A filter that keeps one in n makes a graph search n times longer, and a scan n times shorter.
        let is_graph_cheaper = count.saturating_mul(count) > (VISITS_PER_RESULT * all).saturating_mul(ef);
        if let Some(graph) = self.graph.as_ref().filter(|_| is_graph_cheaper && k > 0) {
            let filter = among.map(|ids| {
                let mut set = BitSet::below(Id(ids.last().map_or(0, |last| last.0 + 1)));
                ids.iter().for_each(|id| _ = set.insert(*id));
                set
            });
            let accepts = |id: Id| filter.as_ref().is_none_or(|set| set.contains(id));
            let found = graph.search(query, ef, accepts, budget)?;
            // Fewer results mean that the search was confined to a part of the graph.
            if found.len() == ef {
                let is_new = |id: &Id| accepts(*id) && found.iter().all(|neighbor| neighbor.id != *id);
                let rest = graph.pending_documents().filter(|id| accepts(*id));
                let rest = rest.chain(graph.unreachable_documents().filter(is_new));
                self.scan(query, self.of(rest), &mut nearest, budget)?;
                found.into_iter().for_each(|neighbor| nearest.offer(neighbor));
                return Ok(nearest.into_vec());
            }
        }
        budget.require(count * steps(query))?;
        match among {
            Some(ids) => self.scan(query, self.of(ids.iter().copied()), &mut nearest, budget)?,
            None => self.scan(query, self.by_document.iter(), &mut nearest, budget)?,
        }
        Ok(nearest.into_vec())
    }

    fn of(&self, ids: impl Iterator<Item = Id>) -> impl Iterator<Item = (Id, &Arc<[f32]>)> {
        ids.filter_map(|id| Some((id, self.by_document.get(id)?)))
    }

    fn scan<'a>(
        &self,
        query: &[f32],
        vectors: impl Iterator<Item = (Id, &'a Arc<[f32]>)>,
        nearest: &mut Nearest,
        budget: &mut Budget<'_>,
    ) -> Result<()> {
        let (mut vectors, mut batch) = (vectors.map(|(id, vector)| (id, &vector[..])), Vec::new());
        loop {
            batch.clear();
            batch.extend(vectors.by_ref().take(BATCH));
            budget.spend(batch.len() * steps(query))?;
            self.options.metric.for_each_distance(query, &batch, |id, distance| {
                nearest.offer(Neighbor { distance, id: *id })
            });
            if batch.len() < BATCH {
                return Ok(());
            }
        }
    }
}

impl Nearest {
    pub(super) fn new(count_max: usize) -> Self {
        Self { heap: BinaryHeap::new(), count_max }
    }

    /// Whether a neighbor at this distance could be kept.
    #[inline]
    pub(super) fn admits(&self, distance: f32) -> bool {
        self.heap.len() < self.count_max
            || self.heap.peek().is_some_and(|farthest| distance < farthest.distance)
    }

    /// Whether all that are kept are nearer, and there is no room for more.
    pub(super) fn is_beyond(&self, distance: f32) -> bool {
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

    /// The nearest first.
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
