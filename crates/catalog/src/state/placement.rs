//! Replica placement: a pure function of the members and the previous placement, so all catalog replicas
//! compute the same result.
//!
//! - One node: each group has a single voter.
//! - Two nodes: the existing voter stays the only one, and the other node is a learner. Two voters would need
//!   both disks for every write and stop at the loss of either.
//! - Three or more, or a factor of 1: `replication-factor` voters per shard, as far as there are nodes.
//!   Replica counts and preferred leaderships differ by at most one between nodes. Replicas move only if
//!   necessary.
//! - The meta group is on every node: five voters, or seven like the shards, as far as there are nodes.
//! - The engines of one process count as one node, their host, and divide its replicas among them.
//! - Zones, `leader-zone` and dead hosts (`topology`) take precedence over even counts.
//! - Counts are evened out only until the balancer or an operator takes over (`moves`).
//!
//! A replica that stays on its node keeps its id, even if it is promoted or demoted. A replica placed on a
//! node gets a new id, even if that node hosted the group earlier.

use super::topology::Topology;
use base::{GroupId, NodeId, OrdMap, OrdSet, ReplicaId};
use engines::Hosts;
use std::cmp::Reverse;
use std::collections::VecDeque;

pub(crate) mod engines;
#[cfg(test)]
mod tests;

/// The fewest voters that survive the loss of one voter.
pub(crate) const VOTERS: usize = 3;

/// The number of voters of the meta group, given enough nodes.
pub(crate) const META_VOTERS: usize = 5;

/// The desired replicas of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The voters; the preferred leader comes first.
    pub replicas: Vec<ReplicaId>,
    /// The learners.
    pub learners: Vec<ReplicaId>,
}

impl Placement {
    /// All replicas, voters first.
    pub fn all(&self) -> impl Iterator<Item = ReplicaId> {
        self.replicas.iter().chain(&self.learners).copied()
    }

    /// The replica on `node`.
    pub fn on_node(&self, node: NodeId) -> Option<ReplicaId> {
        self.all().find(|replica| replica.node == node)
    }

    /// The node that should lead the group when all is healthy.
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().map(|replica| replica.node)
    }
}

/// Places the meta group and `shards` on `hosts`, which must not be empty, moving as little as possible from
/// `previous`. New replicas take their generations from `next_generation`.
pub fn place(
    hosts: &Hosts,
    shards: &OrdSet<GroupId>,
    previous: &OrdMap<GroupId, Placement>,
    next_generation: &mut u32,
) -> OrdMap<GroupId, Placement> {
    let empty = Placement::default();
    let members: &OrdSet<NodeId> = &hosts.engines.keys().copied().collect();
    let by_host: OrdMap<_, _> =
        previous.iter().map(|(group, placed)| (*group, hosts.by_host(placed))).collect();
    let before = |group: GroupId| by_host.get(&group).unwrap_or(&empty);
    let mut plans = OrdMap::from([(GroupId::META, plan_meta(members, hosts, before(GroupId::META)))]);
    if members.len() < VOTERS && hosts.replication.factor > 1 {
        plans.extend(shards.iter().map(|&shard| (shard, plan_single_voter(members, before(shard)))));
    } else {
        plans.extend(Spread::new(members, hosts, shards, &by_host).plans());
    }
    hosts.assign_engines(&mut plans, previous);
    let before = |group: GroupId| previous.get(&group).unwrap_or(&empty);
    let placed =
        plans.into_iter().map(|(group, plan)| (group, plan.assign_ids(before(group), next_generation)));
    placed.collect()
}

/// The nodes chosen for a group.
struct Plan {
    /// The preferred leader comes first.
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
}

impl Plan {
    /// Assigns replica ids. A replica that stays on its node keeps its id.
    fn assign_ids(self, before: &Placement, next_generation: &mut u32) -> Placement {
        let mut assign = |node: NodeId| {
            before.on_node(node).unwrap_or_else(|| {
                let fresh = ReplicaId { node, generation: *next_generation };
                *next_generation += 1;
                fresh
            })
        };
        Placement {
            replicas: self.voters.into_iter().map(&mut assign).collect(),
            learners: self.learners.into_iter().map(&mut assign).collect(),
        }
    }
}

fn plan_meta(members: &OrdSet<NodeId>, hosts: &Hosts, before: &Placement) -> Plan {
    let Hosts { topology, replication, .. } = hosts;
    if members.len() < VOTERS {
        return plan_single_voter(members, before);
    }
    // Prefer the voters, and then the learners, which needn't catch up.
    let known = before.all().map(|replica| replica.node).filter(|node| members.contains(node));
    let candidates: Vec<NodeId> = known.chain(members.iter().copied()).collect();
    let (dead, alive): (Vec<NodeId>, Vec<NodeId>) =
        candidates.iter().partition(|node| topology.is_dead(**node));
    let choose = |wanted: usize, candidates: &[NodeId]| {
        let most = match replication.factor > VOTERS {
            true => topology.voters_per_zone_max(members.iter().copied(), wanted),
            false => topology.meta_voters_per_zone_max(members.iter().copied(), wanted),
        };
        let mut voters = Vec::new();
        for &node in candidates {
            if voters.len() < wanted
                && !voters.contains(&node)
                && topology.count_in_zone_of(node, voters.iter().copied()) < most
            {
                voters.push(node);
            }
        }
        voters
    };
    // The meta group must survive every failure that the shards survive.
    let fewest = replication.voters(members.len()).max(VOTERS);
    let mut voters = choose(META_VOTERS, &alive);
    if voters.len() < META_VOTERS.max(fewest) {
        voters = choose(fewest, &[alive, dead].concat());
    }
    if let Some(at) = voters.iter().position(|voter| leader_hosts(hosts).contains(voter)) {
        voters[..=at].rotate_right(1);
    }
    let learners = members.iter().copied().filter(|node| !voters.contains(node)).collect();
    Plan { voters, learners }
}

/// The living hosts of the first zone in `leader-zone` that has a living host.
pub(super) fn leader_hosts(Hosts { engines, topology, replication, .. }: &Hosts) -> OrdSet<NodeId> {
    let living = engines.keys().copied().filter(|host| !topology.is_dead(*host));
    let hosts_of =
        |zone: &String| OrdSet::from_iter(living.clone().filter(|host| topology.is_in(*host, zone)));
    replication.leader_zones.iter().map(hosts_of).find(|hosts| !hosts.is_empty()).unwrap_or_default()
}

/// Plans one voter, and learners on the other nodes. The voter is the oldest member that voted before, so
/// that all groups have the same voter if possible. Then only the loss of one particular disk loses
/// acknowledged writes.
fn plan_single_voter(members: &OrdSet<NodeId>, before: &Placement) -> Plan {
    let oldest = |replicas: &[ReplicaId]| {
        replicas.iter().map(|replica| replica.node).filter(|node| members.contains(node)).min()
    };
    let voter =
        oldest(&before.replicas).or_else(|| oldest(&before.learners)).or_else(|| members.first().copied());
    let learners = members.iter().copied().filter(|&node| Some(node) != voter).collect();
    Plan { voters: voter.into_iter().collect(), learners }
}

/// The working state for spreading shards evenly over the nodes.
struct Spread<'a> {
    members: &'a OrdSet<NodeId>,
    topology: &'a Topology,
    voters: usize,
    voters_per_zone_max: usize,
    only_repairs: bool,
    /// Unless this set is empty, every shard has a voter on one of these hosts, and that voter leads.
    leader_hosts: OrdSet<NodeId>,
    shards: &'a OrdSet<GroupId>,
    previous: &'a OrdMap<GroupId, Placement>,
    /// The shards on each node.
    hosted: OrdMap<NodeId, OrdSet<GroupId>>,
    /// The shards on each node that weren't there in `previous`.
    added: OrdMap<NodeId, OrdSet<GroupId>>,
    /// The nodes of each shard.
    holders: OrdMap<GroupId, OrdSet<NodeId>>,
}

impl<'a> Spread<'a> {
    /// Places every shard, with replica counts that are as even as the topology allows.
    fn new(
        members: &'a OrdSet<NodeId>,
        hosts: &'a Hosts,
        shards: &'a OrdSet<GroupId>,
        previous: &'a OrdMap<GroupId, Placement>,
    ) -> Self {
        let (topology, voters) = (&hosts.topology, hosts.replication.voters(members.len()));
        let empty: OrdMap<_, _> = members.iter().map(|&node| (node, OrdSet::new())).collect();
        let holders = shards.iter().map(|&shard| (shard, OrdSet::new())).collect();
        let voters_per_zone_max = topology.voters_per_zone_max(members.iter().copied(), voters);
        let mut spread = Self {
            members,
            topology,
            voters,
            voters_per_zone_max,
            only_repairs: hosts.only_repairs,
            leader_hosts: leader_hosts(hosts),
            shards,
            previous,
            hosted: empty.clone(),
            added: empty,
            holders,
        };
        spread.keep_existing();
        spread.add_missing();
        spread.rebalance();
        spread
    }

    fn plans(self) -> impl Iterator<Item = (GroupId, Plan)> {
        let leaders = Leaders::new(&self).balanced();
        self.holders.into_iter().map(move |(shard, holders)| {
            let leader = leaders[&shard];
            let before = self.previous.get(&shard).map_or(&[][..], |placement| &placement.replicas);
            // Existing replicas keep their order; new ones follow.
            let staying = before.iter().map(|replica| replica.node).filter(|node| holders.contains(node));
            let mut voters = vec![leader];
            for node in staying.chain(holders.iter().copied()) {
                if !voters.contains(&node) {
                    voters.push(node);
                }
            }
            (shard, Plan { voters, learners: Vec::new() })
        })
    }

    /// Keeps the replicas that are on current members, unless their zone has too many.
    fn keep_existing(&mut self) {
        for &shard in self.shards {
            let before = self.previous.get(&shard);
            let nodes = before.into_iter().flat_map(Placement::all).map(|replica| replica.node);
            let mut staying: Vec<_> = nodes.filter(|node| self.members.contains(node)).collect();
            if staying.len() > self.voters {
                // The factor was lowered, so there is a choice.
                staying.sort_by_key(|node| self.topology.is_dead(*node));
            }
            let leader = staying.iter().find(|node| self.leader_hosts.contains(node));
            let least_loaded = || self.leader_hosts.iter().min_by_key(|host| self.hosted[host].len());
            for node in leader.or_else(least_loaded).copied().into_iter().chain(staying) {
                if self.holders[&shard].len() < self.voters && self.fits(shard, node, None) {
                    self.put(shard, node);
                }
            }
        }
    }

    /// Adds replicas to under-replicated shards, on the least loaded nodes.
    fn add_missing(&mut self) {
        for &shard in self.shards {
            while self.holders[&shard].len() < self.voters {
                let others = self.hosted.iter().filter(|(node, _)| self.fits(shard, **node, None));
                let Some((&node, _)) =
                    others.min_by_key(|(node, hosted)| (self.topology.is_dead(**node), hosted.len(), **node))
                else {
                    break;
                };
                self.put(shard, node);
            }
        }
    }

    /// Moves replicas to less loaded nodes until the counts are even. Prefers to move newly added replicas.
    fn rebalance(&mut self) {
        while let Some(chain) = self.chain_of_added().or_else(|| self.single_move()) {
            for Move { shard, from, to } in chain {
                self.take(shard, from);
                self.put(shard, to);
            }
        }
    }

    /// A chain that moves only newly added replicas, which have no data to copy yet.
    fn chain_of_added(&self) -> Option<Vec<Move>> {
        // Moves that fit one by one may together put two replicas into a zone.
        if !self.topology.is_empty() {
            return None;
        }
        let loads = self.hosted.iter().map(|(&node, hosted)| (node, hosted.len())).collect();
        balancing_chain(&loads, &self.added, |shard| {
            self.members.iter().copied().filter(move |node| !self.holders[&shard].contains(node))
        })
    }

    /// A move between two nodes whose counts differ by more than one: from the most to the least loaded, if a
    /// replica fits. Prefers a newly added replica, and avoids a preferred leader.
    fn single_move(&self) -> Option<Vec<Move>> {
        if self.only_repairs {
            return None;
        }
        let load = |node: &NodeId| self.hosted[node].len();
        let mut sources: Vec<NodeId> = self.members.iter().copied().collect();
        let mut targets: Vec<NodeId> =
            sources.iter().copied().filter(|node| !self.topology.is_dead(*node)).collect();
        sources.sort_by_key(|node| Reverse(load(node)));
        targets.sort_by_key(load);
        let pairs = sources.iter().flat_map(|&from| targets.iter().map(move |&to| (from, to)));
        pairs.filter(|(from, to)| load(from) >= load(to) + 2).find_map(|(from, to)| {
            let mut movable =
                self.hosted[&from].iter().copied().filter(|&shard| self.fits(shard, to, Some(from)));
            let first = movable.clone().next()?;
            let added = self.added[&from].iter().copied().find(|&shard| self.fits(shard, to, Some(from)));
            let shard =
                added.or_else(|| movable.find(|&shard| !self.is_led_by(shard, from))).unwrap_or(first);
            Some(vec![Move { shard, from, to }])
        })
    }

    /// Whether `node` may get a replica of `shard`, while `leaving` gives up its replica.
    fn fits(&self, shard: GroupId, node: NodeId, leaving: Option<NodeId>) -> bool {
        let holders = &self.holders[&shard];
        let staying = holders.iter().copied().filter(|holder| Some(*holder) != leaving);
        !holders.contains(&node)
            && staying.clone().chain([node]).any(|holder| self.may_lead(holder))
            && self.topology.count_in_zone_of(node, staying) < self.voters_per_zone_max
    }

    fn may_lead(&self, node: NodeId) -> bool {
        self.leader_hosts.is_empty() || self.leader_hosts.contains(&node)
    }

    fn was_on(&self, shard: GroupId, node: NodeId) -> bool {
        self.previous.get(&shard).is_some_and(|before| before.on_node(node).is_some())
    }

    fn is_led_by(&self, shard: GroupId, node: NodeId) -> bool {
        self.previous.get(&shard).and_then(Placement::preferred_leader) == Some(node)
    }

    fn put(&mut self, shard: GroupId, node: NodeId) {
        self.hosted.entry(node).or_default().insert(shard);
        self.holders.entry(shard).or_default().insert(node);
        if !self.was_on(shard, node) {
            self.added.entry(node).or_default().insert(shard);
        }
    }

    fn take(&mut self, shard: GroupId, node: NodeId) {
        for of_node in [&mut self.hosted, &mut self.added] {
            of_node.entry(node).or_default().remove(&shard);
        }
        self.holders.entry(shard).or_default().remove(&node);
    }
}

/// The working state for spreading preferred leaders evenly.
struct Leaders<'s, 'a> {
    spread: &'s Spread<'a>,
    leader_of: OrdMap<GroupId, NodeId>,
    led: OrdMap<NodeId, OrdSet<GroupId>>,
}

impl<'s, 'a> Leaders<'s, 'a> {
    /// Starts from the previous preferred leaders. If a leader is gone, the next replica in order takes its
    /// place.
    fn new(spread: &'s Spread<'a>) -> Self {
        let led = spread.members.iter().map(|&node| (node, OrdSet::new())).collect();
        let mut leaders = Self { spread, leader_of: OrdMap::new(), led };
        for (&shard, holders) in &spread.holders {
            let before = spread.previous.get(&shard);
            let staying = before.into_iter().flat_map(Placement::all).map(|replica| replica.node);
            let leader = staying
                .chain(holders.iter().copied())
                .find(|node| holders.contains(node) && spread.may_lead(*node));
            leaders.prefer(shard, leader.expect("every shard has copies"));
        }
        leaders
    }

    /// Moves preferences until they are as even as possible. With evenly spread replicas, the counts then
    /// differ by at most one.
    fn balanced(mut self) -> OrdMap<GroupId, NodeId> {
        while !self.spread.only_repairs
            && let Some(chain) = self.chain()
        {
            for step in chain {
                self.prefer(step.shard, step.to);
            }
        }
        self.leader_of
    }

    fn chain(&self) -> Option<Vec<Move>> {
        let loads = self.led.iter().map(|(&node, led)| (node, led.len())).collect();
        balancing_chain(&loads, &self.led, |shard| {
            self.spread.holders[&shard].iter().copied().filter(|node| self.spread.may_lead(*node))
        })
    }

    fn prefer(&mut self, shard: GroupId, node: NodeId) {
        if let Some(before) = self.leader_of.insert(shard, node) {
            self.led.entry(before).or_default().remove(&shard);
        }
        self.led.entry(node).or_default().insert(shard);
    }
}

/// The move of a shard's replica, or of its preferred leadership, from one node to another.
struct Move {
    shard: GroupId,
    from: NodeId,
    to: NodeId,
}

/// Finds the shortest chain of moves, each starting where the last ended, from a node to a node whose load is
/// lower by at least two. Applying the chain makes the loads more even. If no chain exists, the assignment is
/// optimal (Harvey, Ladner, Lovász and Tamir, "Semi-matchings for bipartite graphs and load balancing",
/// 2003). Each node may move its shards in `movable` to the nodes that `targets` yields.
fn balancing_chain<T: Iterator<Item = NodeId>>(
    loads: &OrdMap<NodeId, usize>,
    movable: &OrdMap<NodeId, OrdSet<GroupId>>,
    targets: impl Fn(GroupId) -> T,
) -> Option<Vec<Move>> {
    let fewest = loads.values().min()?;
    let mut sources: Vec<_> = loads.iter().filter(|(_, load)| **load >= fewest + 2).collect();
    sources.sort_by_key(|(node, load)| (Reverse(**load), **node));
    sources.into_iter().find_map(|(&source, load)| {
        // Breadth-first search; records the move by which each node was reached.
        let mut reached: OrdMap<NodeId, Option<Move>> = OrdMap::from([(source, None)]);
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            for &shard in &movable[&from] {
                for to in targets(shard) {
                    if reached.contains_key(&to) {
                        continue;
                    }
                    reached.insert(to, Some(Move { shard, from, to }));
                    if loads[&to] + 2 <= *load {
                        return Some(path_to(to, reached));
                    }
                    queue.push_back(to);
                }
            }
        }
        None
    })
}

/// The moves that led to `end`, first to last.
fn path_to(end: NodeId, mut reached: OrdMap<NodeId, Option<Move>>) -> Vec<Move> {
    let mut steps = Vec::new();
    let mut at = end;
    while let Some(step) = reached.remove(&at).flatten() {
        at = step.from;
        steps.push(step);
    }
    steps.reverse();
    steps
}
