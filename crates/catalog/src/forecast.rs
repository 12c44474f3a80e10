//! Predicts each node's memory and disk use under a placement, from the data that the nodes hold now.
//! Operators' changes, the balancer and the rebuilding of dead nodes' replicas all consult this forecast.

use crate::state::Catalog;
use crate::state::databases::Mode;
use crate::state::moves::{Constraints, Move};
use base::{DatabaseIndex, GroupId, NodeId, OrdMap, Slot};
use std::cmp::Reverse;

/// A node's capacity and contents.
#[derive(Clone, Debug, Default)]
pub struct NodeCapacity {
    /// The node's memory limit for data.
    pub memory_bytes: u64,
    /// The free space on the node's disk, if known.
    pub disk_free_bytes: Option<u64>,
    /// The size of the node's local and available databases, which no placement moves.
    pub local_bytes: u64,
    /// The size of each of the node's shard replicas.
    pub held: OrdMap<GroupId, u64>,
}

/// The data that a restore would add to one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addition {
    /// The database's number; `None` if the database has no number yet.
    pub database: Option<DatabaseIndex>,
    /// The database's mode. The local mode names the node whose copy grows.
    pub mode: Mode,
    /// The memory that the new keys take, by their slots.
    pub slot_bytes: OrdMap<Slot, u64>,
}

base::codec!(Addition { database, mode, slot_bytes });

/// The predicted memory and disk use of all nodes under a placement.
#[derive(Clone, Debug)]
pub struct Forecast {
    sizes: OrdMap<GroupId, u64>,
    nodes: OrdMap<NodeId, Node>,
}

#[derive(Clone, Debug)]
struct Node {
    capacity: NodeCapacity,
    /// The size of the node's data once all replicas are in place.
    planned_bytes: u64,
    /// The part of `planned_bytes` that the node has yet to receive.
    incoming_bytes: u64,
}

impl Forecast {
    /// The forecast for shards of these sizes, on the nodes where `catalog` places them.
    pub fn new(catalog: &Catalog, sizes: OrdMap<GroupId, u64>, nodes: OrdMap<NodeId, NodeCapacity>) -> Self {
        let empty = |capacity: NodeCapacity| Node {
            planned_bytes: capacity.local_bytes,
            incoming_bytes: 0,
            capacity,
        };
        let mut forecast = Self { sizes, nodes: nodes.into_iter().map(|(id, it)| (id, empty(it))).collect() };
        for (group, placement) in catalog.placement() {
            placement.all().for_each(|replica| forecast.add(*group, replica.node));
        }
        forecast
    }

    /// The size of a group, if a node has reported it.
    pub fn size_of(&self, group: GroupId) -> Option<u64> {
        self.sizes.get(&group).copied().or(group.is_meta().then_some(0))
    }

    /// Places a further replica on a node.
    pub fn add(&mut self, group: GroupId, node: NodeId) {
        let bytes = self.size_of(group).unwrap_or(0);
        self.nodes.entry(node).and_modify(|node| {
            node.planned_bytes += bytes;
            node.incoming_bytes += bytes.saturating_sub(node.capacity.held.get(&group).copied().unwrap_or(0));
        });
    }

    /// The size of a node's data once all replicas are in place.
    pub fn planned_bytes(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node).map(|node| node.planned_bytes)
    }

    /// The size of the largest further replica that fits on a node, even before departing replicas have left.
    pub fn room_bytes(&self, node: NodeId) -> u64 {
        let Some(Node { capacity, incoming_bytes, .. }) = self.nodes.get(&node) else { return 0 };
        let memory =
            capacity.memory_bytes.saturating_sub(capacity.local_bytes + capacity.held.values().sum::<u64>());
        memory.min(capacity.disk_free_bytes.unwrap_or(u64::MAX)).saturating_sub(*incoming_bytes)
    }

    /// Describes the nodes that get more data than in the forecast `before`, and more than they can hold.
    pub fn shortage(&self, before: &Self) -> Option<String> {
        let grows = |(id, node): &(&NodeId, &Node)| {
            before.nodes.get(id).is_none_or(|it| it.planned_bytes < node.planned_bytes)
        };
        let short = self.nodes.iter().filter(grows).filter_map(|(id, node)| {
            let Node {
                capacity: NodeCapacity { memory_bytes, disk_free_bytes, .. },
                planned_bytes,
                incoming_bytes,
            } = *node;
            if planned_bytes > memory_bytes {
                return Some(format!("node {id} {}", describe_excess(planned_bytes, memory_bytes)));
            }
            let free = disk_free_bytes.filter(|free| *free < incoming_bytes)?;
            Some(format!(
                "node {id} would get {} more, and its disk has {} free",
                size(incoming_bytes),
                size(free)
            ))
        });
        Some(Vec::from_iter(short.take(5)).join("; ")).filter(|text| !text.is_empty())
    }

    /// Describes the shortage of a new node, if `changed` places clearly more data on the node than its limit
    /// and than any other node has. A full cluster is a little above its limit, and must still be able to add
    /// a replica.
    pub fn shortage_of_new(&self, changed: &Catalog, node: NodeId, memory_bytes: u64) -> Option<String> {
        let placed = changed.placement().iter().filter(|(_, placement)| placement.on_node(node).is_some());
        let bytes: u64 = placed.filter_map(|(group, _)| self.size_of(*group)).sum();
        let most = self.nodes.values().map(|node| node.planned_bytes).fold(memory_bytes, u64::max);
        (bytes.saturating_sub(most) > most / 10)
            .then(|| format!("this node {}", describe_excess(bytes, memory_bytes)))
    }

    /// The moves that take the replicas off a member and its engines, each to the node that stays emptiest.
    /// The catalog alone would choose the targets by their number of replicas.
    pub fn moves_off(mut self, catalog: &Catalog, leaving: NodeId) -> Vec<Move> {
        let leaves = |node: NodeId| node == leaving || catalog.host_of(node) == leaving;
        let (constraints, mut moves) = (Constraints::of(catalog), Vec::new());
        let mut shards = Vec::from_iter(catalog.placement().iter().filter(|(group, _)| !group.is_meta()));
        shards.sort_by_key(|(shard, _)| Reverse(self.size_of(**shard)));
        for (&shard, placement) in shards {
            let Some(from) = placement.all().map(|replica| replica.node).find(|node| leaves(*node)) else {
                continue;
            };
            let is_target =
                |to: NodeId| !leaves(to) && constraints.check(placement, Move { shard, from, to }).is_ok();
            let fill = |to: NodeId| Some((self.nodes.get(&to)?.fill(self.size_of(shard)?), to));
            let targets = catalog.active().map(|(node, _)| node).filter(|to| is_target(*to)).filter_map(fill);
            if let Some((_, to)) = targets.min_by(|a, b| a.0.total_cmp(&b.0)) {
                self.add(shard, to);
                moves.push(Move { shard, from, to });
            }
        }
        moves
    }
}

impl Node {
    /// The share of its memory that the node would use with `more` further bytes.
    fn fill(&self, more: u64) -> f64 {
        (self.planned_bytes + more) as f64 / self.capacity.memory_bytes.max(1) as f64
    }
}

fn describe_excess(bytes: u64, limit: u64) -> String {
    let percent = bytes.saturating_mul(100).div_ceil(limit.max(1));
    format!("would hold {}, {percent} % of its limit of {}", size(bytes), size(limit))
}

fn size(bytes: u64) -> String {
    if bytes < 1 << 20 {
        format!("{bytes} bytes")
    } else {
        format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::codec::{Decode, Encode};

    #[test]
    fn addition_encoding_is_stable() {
        let slot_bytes = OrdMap::from([(Slot::new(258).unwrap(), 9)]);
        let addition =
            Addition { database: Some(DatabaseIndex(5)), mode: Mode::Local(NodeId(3)), slot_bytes };
        let bytes = [1, 5, 0, 0, 0, 4, 3, 0, 0, 0, 1, 0, 0, 0, 2, 1, 9, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(addition.to_bytes(), bytes[..]);
        assert_eq!(Addition::from_bytes(bytes.to_vec().into()).unwrap(), addition);
    }
}
