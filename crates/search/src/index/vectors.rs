//! The vectors of one field, and the search for the nearest vectors.
//!
//! Invariant: every vector is a candidate. The vectors that a graph can't reach are compared one by one.

use super::array::{BitSet, Id};
use super::distance::{Space, Word, steps};
use super::graph::Graph;
use super::nearest::{Beam, Nearest, Neighbor};
use super::store::Store;
use crate::budget::Budget;
use crate::error::Result;
use crate::schema::VectorOptions;

/// A graph search compares about this many vectors for each neighbor that it keeps.
const VISITS_PER_RESULT: usize = 25;

/// The number of vectors that a scan compares in one batch.
const BATCH: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Vectors {
    options: VectorOptions,
    space: Space,
    algorithm: Algorithm,
}

#[derive(Clone, Debug)]
enum Algorithm {
    Flat(Store),
    Hnsw(Box<Graph>),
}

impl Vectors {
    pub(crate) fn new(options: VectorOptions) -> Self {
        let space = Space::of(options);
        let store = Store::new(space.words(options.dimensions));
        let algorithm = match options.graph {
            Some(graph) => Algorithm::Hnsw(Box::new(Graph::new(graph, space, store))),
            None => Algorithm::Flat(store),
        };
        Self { options, space, algorithm }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.store().memory_bytes() + self.graph().map_or(0, Graph::memory_bytes)
    }

    /// Sets or removes a document's vector.
    pub(crate) fn set(&mut self, id: Id, vector: Option<&[f64]>) {
        let vector = vector.map(|vector| self.space.prepare(vector));
        match &mut self.algorithm {
            Algorithm::Hnsw(graph) => graph.set(id, vector.as_deref()),
            Algorithm::Flat(store) => {
                store.detach(id).into_iter().for_each(|old| store.free(old));
                vector.into_iter().for_each(|vector| _ = store.insert(id, &vector));
            }
        }
    }

    /// The number of vectors that wait for their place in the graph.
    pub(crate) fn pending(&self) -> usize {
        self.graph().map_or(0, Graph::pending)
    }

    pub(crate) fn has_work(&self) -> bool {
        self.graph().is_some_and(Graph::has_work)
    }

    /// Takes a step of the graph's construction, and returns its cost.
    pub(crate) fn work(&mut self) -> usize {
        if let Algorithm::Hnsw(graph) = &mut self.algorithm { graph.work() } else { 0 }
    }

    pub(crate) fn distance(&self, id: Id, query: &[Word]) -> Option<f64> {
        Some(self.space.distance(query, self.store().of_document(id)?))
    }

    /// The number of neighbors that a search for `k` keeps on its way.
    pub(crate) fn width(&self, k: usize, ef: Option<usize>) -> usize {
        ef.or(self.options.graph.map(|graph| graph.ef_runtime)).unwrap_or(0).max(k)
    }

    /// The `k` nearest documents, in no order. `among` restricts the candidates, and `ef` is the width of a
    /// graph search. Other shards have `ef` documents within `bound`, so documents beyond `bound` may be left
    /// out.
    pub(crate) fn nearest(
        &self,
        query: &[Word],
        (k, ef): (usize, Option<usize>),
        among: Option<&[Id]>,
        bound: f64,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbor>> {
        let (all, mut nearest) = (self.store().len(), Nearest::new(k));
        let count = among.map_or(all, <[Id]>::len);
        let ef = self.width(k, ef);
        // A filter that keeps one in n makes a graph search n times longer, and a scan n times shorter.
        let is_graph_cheaper = count.saturating_mul(count) > (VISITS_PER_RESULT * all).saturating_mul(ef);
        if let Some(graph) = self.graph().filter(|_| is_graph_cheaper && k > 0) {
            let filter = among.map(|ids| {
                let mut set = BitSet::below(Id(ids.last().map_or(0, |last| last.0 + 1)));
                ids.iter().for_each(|id| _ = set.insert(*id));
                set
            });
            let accepts = |id: Id| filter.as_ref().is_none_or(|set| set.contains(id));
            if let Some(found) = graph.search(query, Beam::new(ef, bound), accepts, budget)? {
                let is_new = |id: &Id| accepts(*id) && found.iter().all(|neighbor| neighbor.id != *id);
                let rest = graph.pending_documents().filter(|id| accepts(*id));
                let rest = rest.chain(graph.unreachable_documents().filter(is_new));
                self.scan(query, self.of(rest), &mut nearest, budget)?;
                found
                    .into_iter()
                    .filter(|it| it.distance <= bound)
                    .for_each(|neighbor| nearest.offer(neighbor));
                return Ok(nearest.into_vec());
            }
        }
        budget.require(count * steps(query))?;
        match among {
            Some(ids) => self.scan(query, self.of(ids.iter().copied()), &mut nearest, budget)?,
            None => self.scan(query, self.store().iter(), &mut nearest, budget)?,
        }
        Ok(nearest.into_vec())
    }

    fn store(&self) -> &Store {
        match &self.algorithm {
            Algorithm::Flat(store) => store,
            Algorithm::Hnsw(graph) => graph.vectors(),
        }
    }

    fn graph(&self) -> Option<&Graph> {
        if let Algorithm::Hnsw(graph) = &self.algorithm { Some(graph) } else { None }
    }

    fn of(&self, ids: impl Iterator<Item = Id>) -> impl Iterator<Item = (Id, &[Word])> {
        ids.filter_map(|id| Some((id, self.store().of_document(id)?)))
    }

    fn scan<'a>(
        &self,
        query: &[Word],
        mut vectors: impl Iterator<Item = (Id, &'a [Word])>,
        nearest: &mut Nearest,
        budget: &mut Budget<'_>,
    ) -> Result<()> {
        let mut batch = Vec::new();
        loop {
            batch.clear();
            batch.extend(vectors.by_ref().take(BATCH));
            budget.spend(batch.len() * steps(query))?;
            self.space
                .for_each_distance(query, &batch, |id, distance| nearest.offer(Neighbor { distance, id }));
            if batch.len() < BATCH {
                return Ok(());
            }
        }
    }
}
