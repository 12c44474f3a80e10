//! Distributes the replicas planned for a host over its engines. Leader counts and replica counts differ by
//! at most one between engines, and a replica stays on its engine unless balance requires a move.

use super::{Placement, Plan};
use crate::settings::replication::Replication;
use crate::state::topology::Topology;
use base::{GroupId, NodeId, OrdMap, ReplicaId};
use std::cmp::Reverse;

/// The grouping of engines into processes.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// The members of each host, which is identified by its first engine.
    pub engines: OrdMap<NodeId, Vec<NodeId>>,
    /// The host of every additional engine, including removed engines.
    pub host_of: OrdMap<NodeId, NodeId>,
    /// The zones of the hosts, and which are dead.
    pub topology: Topology,
    /// The replication factor and the leaders' zone.
    pub replication: Replication,
    /// Whether replicas and leaderships stay where they are, unless a constraint forbids it.
    pub only_repairs: bool,
}

impl Hosts {
    /// The placement as it would be if every host had one engine.
    pub(super) fn by_host(&self, placement: &Placement) -> Placement {
        let mut seen = Vec::new();
        let mut on_host = |replica: &ReplicaId| {
            let node = self.host_of.get(&replica.node).copied().unwrap_or(replica.node);
            let is_first = !seen.contains(&node);
            seen.push(node);
            is_first.then_some(ReplicaId { node, ..*replica })
        };
        Placement {
            replicas: placement.replicas.iter().filter_map(&mut on_host).collect(),
            learners: placement.learners.iter().filter_map(&mut on_host).collect(),
        }
    }

    /// Replaces the hosts in `plans` with engines. The meta group's replica stays on a host's first engine,
    /// and the other engines get learners.
    pub(super) fn assign_engines(
        &self,
        plans: &mut OrdMap<GroupId, Plan>,
        previous: &OrdMap<GroupId, Placement>,
    ) {
        for (host, engines) in self.engines.iter().filter(|(_, engines)| engines.len() > 1) {
            let (mut led, mut followed) = (Vec::new(), Vec::new());
            for (group, plan) in plans.iter_mut() {
                if group.is_meta() {
                    plan.learners.extend(&engines[1..]);
                    continue;
                }
                let mut positions = plan.voters.iter_mut().chain(&mut plan.learners).enumerate();
                let Some((rank, position)) = positions.find(|(_, node)| *node == host) else { continue };
                let keeps =
                    |engine: &&NodeId| previous.get(group).is_some_and(|it| it.on_node(**engine).is_some());
                *position = engines.iter().find(keeps).copied().unwrap_or(NodeId::NONE);
                if rank == 0 { led.push(position) } else { followed.push(position) }
            }
            let mut loads = engines.iter().map(|engine| (*engine, 0)).collect();
            distribute(led, &mut loads, self.only_repairs);
            distribute(followed, &mut loads, self.only_repairs);
        }
    }
}

/// Assigns engines to the unassigned `positions`, and adds all positions to `loads`. Unless `only_fills` is
/// set, also reassigns positions until the loads are as even as possible.
fn distribute(mut positions: Vec<&mut NodeId>, loads: &mut OrdMap<NodeId, usize>, only_fills: bool) {
    for position in &positions {
        loads.entry(**position).and_modify(|load| *load += 1);
    }
    positions.retain(|position| !only_fills || **position == NodeId::NONE);
    while let Some((&lightest, &least)) = loads.iter().min_by_key(|(_, load)| **load) {
        let load_of = |engine: NodeId| loads.get(&engine).copied().unwrap_or(usize::MAX);
        let heaviest = positions.iter_mut().min_by_key(|position| Reverse(load_of(***position)));
        let Some(position) = heaviest.filter(|position| load_of(***position) > least + 1) else { return };
        loads.entry(std::mem::replace(*position, lightest)).and_modify(|load| *load -= 1);
        loads.insert(lightest, least + 1);
    }
}
