//! Which engine of a host keeps the copies that were planned for that host. Engines lead equally many shards, or one more, and keep equally
//! many, or one more; a copy stays with its engine unless that takes a move.

use super::{Placement, Plan};
use base::{GroupId, NodeId, ReplicaId};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Who runs in one process with whom.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    /// The members of each host, which is named by the first of them.
    pub engines: BTreeMap<NodeId, Vec<NodeId>>,
    /// The host of every further engine, also of those that were removed.
    pub of: BTreeMap<NodeId, NodeId>,
}

impl Hosts {
    /// The placement as it would be if every host had one engine.
    pub(super) fn coarse(&self, placement: &Placement) -> Placement {
        let mut seen = Vec::new();
        let mut on_host = |replica: &ReplicaId| {
            let node = self.of.get(&replica.node).copied().unwrap_or(replica.node);
            let is_first = !seen.contains(&node);
            seen.push(node);
            is_first.then_some(ReplicaId { node, ..*replica })
        };
        Placement {
            replicas: placement.replicas.iter().filter_map(&mut on_host).collect(),
            learners: placement.learners.iter().filter_map(&mut on_host).collect(),
        }
    }

    /// Puts engines in the place of the hosts that `plans` name. Meta stays with the first, and the others learn it.
    pub(super) fn refine(
        &self,
        plans: &mut BTreeMap<GroupId, Plan>,
        previous: &BTreeMap<GroupId, Placement>,
    ) {
        for (host, engines) in self.engines.iter().filter(|(_, engines)| engines.len() > 1) {
            let (mut led, mut followed) = (Vec::new(), Vec::new());
            for (group, plan) in plans.iter_mut() {
                if group.is_meta() {
                    plan.learners.extend(&engines[1..]);
                    continue;
                }
                let mut places = plan.voters.iter_mut().chain(&mut plan.learners).enumerate();
                let Some((rank, place)) = places.find(|(_, node)| *node == host) else { continue };
                let keeps =
                    |engine: &&NodeId| previous.get(group).is_some_and(|it| it.on_node(**engine).is_some());
                *place = engines.iter().find(keeps).copied().unwrap_or(NodeId::NONE);
                if rank == 0 { led.push(place) } else { followed.push(place) }
            }
            let mut loads = engines.iter().map(|engine| (*engine, 0)).collect();
            deal(led, &mut loads);
            deal(followed, &mut loads);
        }
    }
}

/// Fills the places that name nobody, and changes others until no change would make `loads`, to which they are added, more even.
fn deal(mut places: Vec<&mut NodeId>, loads: &mut BTreeMap<NodeId, usize>) {
    for place in &places {
        loads.entry(**place).and_modify(|load| *load += 1);
    }
    while let Some((&lightest, &least)) = loads.iter().min_by_key(|(_, load)| **load) {
        let load_of = |engine: NodeId| loads.get(&engine).copied().unwrap_or(usize::MAX);
        let heaviest = places.iter_mut().min_by_key(|place| Reverse(load_of(***place)));
        let Some(place) = heaviest.filter(|place| load_of(***place) > least + 1) else { return };
        loads.entry(std::mem::replace(*place, lightest)).and_modify(|load| *load -= 1);
        loads.insert(lightest, least + 1);
    }
}
