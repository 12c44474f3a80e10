//! The guarantees of placement, over long series of joins, removals and replacements.

use super::{META_VOTERS, Placement, VOTERS, place};
use crate::state::placement::engines::Hosts;
use base::{GroupId, NodeId, OrdMap, OrdSet, ReplicaId, Rng};

/// A cluster that grows and shrinks, and remembers every replica it ever had.
struct Cluster {
    members: OrdSet<NodeId>,
    shards: OrdSet<GroupId>,
    placed: OrdMap<GroupId, Placement>,
    next_generation: u32,
    next_node: u32,
    retired: OrdSet<(GroupId, ReplicaId)>,
}

impl Cluster {
    fn single_node(shards: u32) -> Self {
        let mut cluster = Self {
            members: OrdSet::new(),
            shards: (1..=shards).map(GroupId).collect(),
            placed: OrdMap::new(),
            next_generation: 1,
            next_node: 1,
            retired: OrdSet::new(),
        };
        cluster.join();
        cluster
    }

    fn with_nodes(shards: u32, nodes: usize) -> Self {
        let mut cluster = Self::single_node(shards);
        (1..nodes).for_each(|_| cluster.join());
        cluster
    }

    fn join(&mut self) {
        self.members.insert(NodeId(self.next_node));
        self.next_node += 1;
        self.place();
    }

    fn remove(&mut self, node: NodeId) {
        assert!(self.members.remove(&node));
        self.place();
    }

    /// A node loses its disk and rejoins under a new id.
    fn replace(&mut self, node: NodeId) {
        assert!(self.members.remove(&node));
        self.join();
    }

    fn place(&mut self) {
        let before = std::mem::take(&mut self.placed);
        let engines = self.members.iter().map(|node| (*node, vec![*node])).collect();
        let hosts = Hosts { engines, ..Hosts::default() };
        self.placed = place(&hosts, &self.shards, &before, &mut self.next_generation);
        let again = place(&hosts, &self.shards, &self.placed, &mut self.next_generation.clone());
        assert_eq!(again, self.placed, "what is well placed stays as it is");
        for (&group, placement) in &before {
            let now: OrdSet<_> = self.placed[&group].all().collect();
            self.retired.extend(placement.all().filter(|old| !now.contains(old)).map(|old| (group, old)));
        }
        self.check(&before);
    }

    fn check(&self, before: &OrdMap<GroupId, Placement>) {
        let nodes = self.members.len();
        let groups: Vec<_> = [GroupId::META].into_iter().chain(self.shards.iter().copied()).collect();
        assert!(self.placed.keys().eq(groups.iter()));
        for (&group, placement) in &self.placed {
            let on: OrdSet<_> = placement.all().map(|replica| replica.node).collect();
            assert_eq!(on.len(), placement.all().count(), "one copy a node: {placement:?}");
            assert!(on.is_subset(&self.members));
            let wanted = match (group.is_meta(), nodes) {
                (_, 1 | 2) => 1,
                (true, META_VOTERS..) => META_VOTERS,
                _ => VOTERS,
            };
            assert_eq!(placement.replicas.len(), wanted, "voters of {group} on {nodes} nodes");
            let everywhere = group.is_meta() || nodes < VOTERS;
            assert_eq!(placement.all().count(), if everywhere { nodes } else { VOTERS });
            for replica in placement.all() {
                assert!(!self.retired.contains(&(group, replica)), "{replica} is back in {group}");
                let old = before.get(&group).and_then(|before| before.on_node(replica.node));
                assert_eq!(old.unwrap_or(replica), replica, "who stays keeps its name");
            }
        }
        if nodes >= VOTERS {
            assert_even(
                "copies",
                self.count(|placement| placement.all().map(|replica| replica.node).collect()),
            );
            assert_even(
                "leaders",
                self.count(|placement| placement.preferred_leader().into_iter().collect()),
            );
        }
    }

    /// Counts how often `what` yields each node, over all shards.
    fn count(&self, what: impl Fn(&Placement) -> Vec<NodeId>) -> OrdMap<NodeId, usize> {
        let mut counts: OrdMap<_, _> = self.members.iter().map(|&node| (node, 0)).collect();
        for shard in &self.shards {
            for node in what(&self.placed[shard]) {
                *counts.get_mut(&node).expect("a member") += 1;
            }
        }
        counts
    }

    /// The number of shard replicas that weren't in `before`.
    fn added_since(&self, before: &OrdMap<GroupId, Placement>) -> usize {
        let added = |shard: &GroupId| {
            self.placed[shard].all().filter(|replica| !before[shard].all().any(|old| old == *replica)).count()
        };
        self.shards.iter().map(added).sum()
    }

    /// A lower bound on the new replicas needed for an even spread: every replica beyond a node's share has
    /// to move.
    fn fewest_added(&self, before: &OrdMap<GroupId, Placement>) -> usize {
        let mut kept: Vec<usize> = self
            .members
            .iter()
            .map(|&node| self.shards.iter().filter(|shard| before[shard].on_node(node).is_some()).count())
            .collect();
        kept.sort_by(|a, b| b.cmp(a));
        let (replicas, nodes) = (self.shards.len() * VOTERS, kept.len());
        let share = |rank: usize| replicas / nodes + usize::from(rank < replicas % nodes);
        replicas - kept.iter().enumerate().map(|(rank, &kept)| kept.min(share(rank))).sum::<usize>()
    }
}

fn assert_even(what: &str, counts: OrdMap<NodeId, usize>) {
    let (least, most) = (counts.values().min().expect("a node"), counts.values().max().expect("a node"));
    assert!(most - least <= 1, "{what} are uneven: {counts:?}");
}

fn nodes(replicas: &[ReplicaId]) -> Vec<u32> {
    replicas.iter().map(|replica| replica.node.0).collect()
}

#[test]
fn two_nodes_give_one_voter_and_one_learner() {
    let cluster = Cluster::with_nodes(16, 2);
    for placement in cluster.placed.values() {
        assert_eq!((nodes(&placement.replicas), nodes(&placement.learners)), (vec![1], vec![2]));
    }
}

#[test]
fn three_nodes_all_vote_and_share_leadership() {
    let mut cluster = Cluster::with_nodes(16, 2);
    let before = cluster.placed.clone();
    cluster.join();
    assert_eq!(cluster.added_since(&before), 16, "only the newcomer gets copies");
    let mut leads: Vec<_> =
        cluster.count(|placement| placement.preferred_leader().into_iter().collect()).into_values().collect();
    leads.sort();
    assert_eq!(leads, [5, 5, 6]);
    assert_eq!(nodes(&cluster.placed[&GroupId::META].replicas), [1, 2, 3]);
}

#[test]
fn meta_group_has_at_most_five_voters() {
    let mut cluster = Cluster::with_nodes(16, 4);
    assert_eq!(nodes(&cluster.placed[&GroupId::META].learners), [4]);
    cluster.join();
    cluster.join();
    let catalog = cluster.placed[&GroupId::META].clone();
    assert_eq!((nodes(&catalog.replicas), nodes(&catalog.learners)), (vec![1, 2, 3, 4, 5], vec![6]));
    cluster.remove(NodeId(2));
    assert_eq!(nodes(&cluster.placed[&GroupId::META].replicas), [1, 3, 4, 5, 6]);
    cluster.remove(NodeId(1));
    let catalog = &cluster.placed[&GroupId::META];
    assert_eq!((nodes(&catalog.replicas), nodes(&catalog.learners)), (vec![3, 4, 5], vec![6]));
}

#[test]
fn shrinking_to_two_leaves_one_voter_for_all_groups() {
    for gone in 1..=3 {
        let mut cluster = Cluster::with_nodes(16, 3);
        cluster.remove(NodeId(gone));
        let voter = if gone == 1 { 2 } else { 1 };
        for placement in cluster.placed.values() {
            assert_eq!(nodes(&placement.replicas), [voter]);
        }
    }
}

#[test]
fn promoted_learner_keeps_its_replica_id() {
    let mut cluster = Cluster::with_nodes(4, 2);
    let learners: Vec<_> = cluster.placed.values().map(|placement| placement.learners.clone()).collect();
    cluster.remove(NodeId(1));
    let voters: Vec<_> = cluster.placed.values().map(|placement| placement.replicas.clone()).collect();
    assert_eq!(voters, learners);
}

#[test]
fn replacement_node_takes_over_the_replicas() {
    let mut cluster = Cluster::with_nodes(16, 3);
    let before = cluster.placed.clone();
    cluster.replace(NodeId(2));
    assert_eq!(cluster.added_since(&before), 16);
    for shard in &cluster.shards {
        let old: OrdSet<_> = before[shard].replicas.iter().map(|replica| replica.node).collect();
        let now: OrdSet<_> = cluster.placed[shard].replicas.iter().map(|replica| replica.node).collect();
        assert_eq!(old.difference(&now).collect::<Vec<_>>(), [&NodeId(2)]);
    }
}

#[test]
fn join_moves_only_the_new_nodes_share() {
    for shards in [1, 2, 3, 5, 16, 100] {
        let mut cluster = Cluster::with_nodes(shards, 3);
        for nodes in 4..=9 {
            let before = cluster.placed.clone();
            cluster.join();
            let share = shards as usize * VOTERS / nodes;
            let added = cluster.added_since(&before);
            assert!(added <= share + 1, "{added} copies moved to {nodes} nodes with {shards} shards");
        }
    }
}

#[test]
fn random_membership_changes_keep_invariants_with_few_moves() {
    let (mut exact, mut all) = (0, 0);
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut cluster = Cluster::single_node(1 + rng.below(40) as u32);
        for _ in 0..30 {
            let before = cluster.placed.clone();
            let members: Vec<_> = cluster.members.iter().copied().collect();
            let node = *rng.pick(&members).expect("a member");
            match rng.below(5) {
                0 | 1 if members.len() < 12 => cluster.join(),
                2 | 3 if members.len() > 1 => cluster.remove(node),
                _ => cluster.replace(node),
            }
            if cluster.members.len() >= VOTERS {
                let (added, fewest) = (cluster.added_since(&before), cluster.fewest_added(&before));
                // The bound ignores that a node can't have two replicas of a shard, so it can't always be
                // reached.
                assert!(added <= fewest + 1, "seed {seed}: {members:?} became {:?}", cluster.members);
                exact += usize::from(added == fewest);
                all += 1;
            }
        }
    }
    assert!(exact * 100 >= all * 99, "the fewest movements in {exact} of {all} cases");
}

#[test]
fn balanced_leaders_do_not_move() {
    let mut cluster = Cluster::with_nodes(15, 3);
    let before = cluster.placed.clone();
    cluster.replace(NodeId(3));
    for shard in &cluster.shards {
        let old = before[shard].preferred_leader();
        if old != Some(NodeId(3)) {
            assert_eq!(cluster.placed[shard].preferred_leader(), old);
        }
    }
}

#[test]
#[ignore = "second tier"]
fn one_shard_per_slot_can_be_placed() {
    let cluster = Cluster::with_nodes(16_384, 4);
    assert_eq!(cluster.placed.len(), 16_385);
}

#[test]
fn engines_share_their_hosts_replicas_evenly() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut alone = Cluster::single_node(rng.between(1, 40) as u32);
        let mut hosts = Hosts { engines: [(NodeId(1), vec![NodeId(1)])].into(), ..Hosts::default() };
        let (mut placed, mut generation) = (alone.placed.clone(), alone.next_generation);
        for engine in (100..130).map(NodeId) {
            let host = NodeId(1 + rng.below(hosts.engines.len() as u64) as u32);
            let engines = hosts.engines.entry(host).or_default();
            match rng.below(6) {
                0 => {
                    hosts.engines.insert(NodeId(alone.next_node), vec![NodeId(alone.next_node)]);
                    alone.join();
                }
                1 if engines.len() > 1 => _ = engines.remove(1),
                _ => {
                    engines.push(engine);
                    hosts.host_of.insert(engine, host);
                }
            }
            placed = place(&hosts, &alone.shards, &placed, &mut generation);
            assert_eq!(place(&hosts, &alone.shards, &placed, &mut generation), placed, "it stays as it is");
            for (group, placement) in &placed {
                assert_eq!(nodes(&hosts.by_host(placement).replicas), nodes(&alone.placed[group].replicas));
                assert_eq!(placement.replicas.len(), alone.placed[group].replicas.len());
            }
            for engines in hosts.engines.values() {
                let count = |has: fn(&Placement, NodeId) -> bool| {
                    let of = |engine| placed.values().skip(1).filter(|shard| has(shard, engine)).count();
                    engines.iter().map(|engine| (*engine, of(*engine))).collect()
                };
                assert_even("copies", count(|shard, engine| shard.on_node(engine).is_some()));
                assert_even("leaders", count(|shard, engine| shard.preferred_leader() == Some(engine)));
            }
        }
    }
}

/// Replicas of every release must compute the same placement from one log. The digest is that of
/// cluster version 12.
#[test]
fn placement_without_zones_is_pinned() {
    let (mut rng, mut digest) = (Rng::new(1), 0);
    for shards in 1..=24 {
        let mut cluster = Cluster::single_node(shards);
        for _ in 0..40 {
            let node = *rng.pick(&Vec::from_iter(cluster.members.clone())).unwrap();
            match rng.below(5) {
                0 if cluster.members.len() > 3 => cluster.replace(node),
                1 | 2 if cluster.members.len() > 2 => cluster.remove(node),
                _ => cluster.join(),
            }
            for replica in cluster.placed.values().flat_map(Placement::all) {
                digest = crate::digest::fnv1a(digest, &base::codec::Encode::to_bytes(&replica));
            }
        }
    }
    assert_eq!(digest, 8_227_635_679_972_203_364);
}

#[test]
fn every_factor_is_placed_on_any_zones() {
    use crate::settings::replication::Replication;
    let (mut rng, shards) = (Rng::new(1), (1..=12).map(GroupId).collect());
    for _ in 0..60 {
        let (mut hosts, mut placed, mut next_generation) = (Hosts::default(), OrdMap::new(), 1);
        let zones = rng.between(1, 5);
        for node in (1..=9).map(NodeId) {
            hosts.engines.insert(node, vec![node]);
            hosts.topology.add(node, Some(rng.below(zones).to_string()));
            let leader_zones = Vec::from_iter(rng.chance(1, 2).then(|| "0".to_string()));
            hosts.replication = Replication { factor: 1 + 2 * rng.below(4) as usize, leader_zones };
            placed = place(&hosts, &shards, &placed, &mut next_generation);
            assert_eq!(place(&hosts, &shards, &placed, &mut next_generation), placed);

            let (nodes, voters) =
                (|| hosts.engines.keys().copied(), hosts.replication.voters(node.0 as usize));
            let most = hosts.topology.voters_per_zone_max(nodes(), voters);
            let is_leading =
                |node| !hosts.replication.leader_zones.is_empty() && hosts.topology.is_in(node, "0");
            assert!(placed[&GroupId::META].replicas.len() >= voters);
            for placement in placed.values().skip(1).filter(|_| node.0 > 2) {
                let holders = || placement.all().map(|replica| replica.node);
                assert_eq!((placement.replicas.len(), holders().count()), (voters, voters));
                assert!(holders().all(|node| hosts.topology.count_in_zone_of(node, holders()) <= most));
                assert_eq!(placement.preferred_leader().is_some_and(is_leading), nodes().any(is_leading));
            }
        }
    }
}
