//! Frees a graph's tombstones in small steps, following the consolidation of FreshDiskANN (Singh and others,
//! 2021): each link to a tombstone is replaced by a link to one of the tombstone's neighbors.
//!
//! A sweep covers the tombstones that existed when it began. No vector is inserted until the sweep has ended.

use super::{Graph, Node};
use crate::budget::LOOKUP_STEPS;
use crate::index::array::{Id, IdSet};
use crate::index::distance::steps;

/// A sweep begins when one node in this many is a tombstone.
const NODES_PER_TOMBSTONE: usize = 5;

/// A sweep in progress.
#[derive(Clone, Debug)]
pub(super) struct Sweep {
    /// The next node whose links are repaired.
    next: Id,
    /// An id above all nodes' ids.
    end: Id,
    /// The tombstones that are freed once all links are repaired.
    doomed: IdSet,
    /// The surviving node with the highest layer so far. It becomes the graph's entry.
    highest: Option<Id>,
}

impl Graph {
    pub(super) fn needs_sweep(&self) -> bool {
        self.sweep.is_some() || self.tombstones.len() * NODES_PER_TOMBSTONE > self.nodes.len()
    }

    /// Repairs or frees one node, and returns the cost.
    pub(super) fn sweep_step(&mut self) -> usize {
        let mut sweep = self.sweep.take().unwrap_or_else(|| {
            self.sweeps += 1;
            Sweep {
                next: Id(0),
                end: self.vectors.end(),
                doomed: std::mem::take(&mut self.tombstones),
                highest: None,
            }
        });
        let mut cost = 10 * LOOKUP_STEPS;
        if sweep.next < sweep.end {
            let id = sweep.next;
            sweep.next.0 += 1;
            if self.nodes.get(id).is_some_and(|node| !self.is_doomed(node)) {
                cost += self.repair(id);
                let height = |id: Id| (self.node(id).upper.len(), !self.node(id).base.is_empty());
                sweep.highest = sweep.highest.filter(|it| height(*it) >= height(id)).or(Some(id));
            }
        } else if let Some(id) = sweep.doomed.first() {
            self.entry = sweep.highest;
            sweep.doomed.remove(id);
            self.vectors.free(id);
            for link in self.nodes.set(id, None).expect("only a sweep frees nodes").base.iter() {
                if self.nodes.get(*link).is_some() {
                    self.count_incoming(*link, -1);
                }
            }
        }
        self.sweep = Some(sweep).filter(|sweep| sweep.doomed.len() > 0);
        cost
    }

    fn is_doomed(&self, node: &Node) -> bool {
        node.removed_at.is_some_and(|sweeps| sweeps < self.sweeps)
    }

    /// Replaces a node's links to the tombstones of this sweep, and returns the cost.
    fn repair(&mut self, id: Id) -> usize {
        let (node, mut distances) = (self.node(id).clone(), 0);
        for layer in 0..=node.upper.len() {
            let (lost, mut links): (Vec<Id>, Vec<Id>) =
                node.links(layer).iter().partition(|link| self.is_doomed(self.node(**link)));
            let is_isolated = layer == 0 && lost.len() > 3 * links.len();
            for tombstone in &lost {
                let is_free = |link: &&Id| {
                    **link != id && !links.contains(link) && self.vectors.document(**link).is_some()
                };
                let candidates =
                    self.node(*tombstone).links(layer).iter().filter(is_free).inspect(|_| distances += 1);
                let nearest = candidates.map(|link| self.neighbor(self.vectors.get(id), *link)).min();
                links.extend(nearest.map(|neighbor| neighbor.id));
            }
            if !lost.is_empty() {
                self.set_links(id, layer, links);
            }
            // After a mass deletion, too few neighbors are left for a repair, so the vector is inserted
            // again.
            if let Some(document) = self.vectors.document(id).filter(|_| is_isolated) {
                let vector = self.vectors.get(id).to_vec();
                self.set(document, Some(&vector));
            }
        }
        distances * steps(self.vectors.get(id))
    }
}
