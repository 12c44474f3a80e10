//! What placement promises, over long series of joins, removals and replacements.

use super::{Hosts, META_VOTERS, Placement, VOTERS, place};
use base::{GroupId, NodeId, ReplicaId, Rng};
use std::collections::{BTreeMap, BTreeSet};

/// A cluster that grows and shrinks, and remembers every replica there ever was.
struct World {
    members: BTreeSet<NodeId>,
    shards: BTreeSet<GroupId>,
    placed: BTreeMap<GroupId, Placement>,
    next_generation: u32,
    next_node: u32,
    retired: BTreeSet<(GroupId, ReplicaId)>,
}

impl World {
    fn of_one(shards: u32) -> Self {
        let mut world = Self {
            members: BTreeSet::new(),
            shards: (1..=shards).map(GroupId).collect(),
            placed: BTreeMap::new(),
            next_generation: 1,
            next_node: 1,
            retired: BTreeSet::new(),
        };
        world.join();
        world
    }

    fn of(shards: u32, nodes: usize) -> Self {
        let mut world = Self::of_one(shards);
        (1..nodes).for_each(|_| world.join());
        world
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

    /// Somebody lost its disk and came back as somebody else.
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
            let now: BTreeSet<_> = self.placed[&group].all().collect();
            self.retired.extend(placement.all().filter(|old| !now.contains(old)).map(|old| (group, old)));
        }
        self.check(&before);
    }

    fn check(&self, before: &BTreeMap<GroupId, Placement>) {
        let nodes = self.members.len();
        let groups: Vec<_> = [GroupId::META].into_iter().chain(self.shards.iter().copied()).collect();
        assert!(self.placed.keys().eq(groups.iter()));
        for (&group, placement) in &self.placed {
            let on: BTreeSet<_> = placement.all().map(|replica| replica.node).collect();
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

    /// How often each node is among `what` of the shards.
    fn count(&self, what: impl Fn(&Placement) -> Vec<NodeId>) -> BTreeMap<NodeId, usize> {
        let mut counts: BTreeMap<_, _> = self.members.iter().map(|&node| (node, 0)).collect();
        for shard in &self.shards {
            for node in what(&self.placed[shard]) {
                *counts.get_mut(&node).expect("a member") += 1;
            }
        }
        counts
    }

    /// How many copies of shards there are that weren't in `before`.
    fn fresh_since(&self, before: &BTreeMap<GroupId, Placement>) -> usize {
        let fresh = |shard: &GroupId| {
            self.placed[shard].all().filter(|replica| !before[shard].all().any(|old| old == *replica)).count()
        };
        self.shards.iter().map(fresh).sum()
    }

    /// The fewest new copies with which three of each shard can be spread evenly over the members: whatever a node
    /// keeps beyond its share has to go somewhere else.
    fn fewest_fresh(&self, before: &BTreeMap<GroupId, Placement>) -> usize {
        let mut kept: Vec<usize> = self
            .members
            .iter()
            .map(|&node| self.shards.iter().filter(|shard| before[shard].on_node(node).is_some()).count())
            .collect();
        kept.sort_by(|a, b| b.cmp(a));
        let (copies, nodes) = (self.shards.len() * VOTERS, kept.len());
        let share = |rank: usize| copies / nodes + usize::from(rank < copies % nodes);
        copies - kept.iter().enumerate().map(|(rank, &kept)| kept.min(share(rank))).sum::<usize>()
    }
}

fn assert_even(what: &str, counts: BTreeMap<NodeId, usize>) {
    let (least, most) = (counts.values().min().expect("a node"), counts.values().max().expect("a node"));
    assert!(most - least <= 1, "{what} are uneven: {counts:?}");
}

fn nodes(replicas: &[ReplicaId]) -> Vec<u32> {
    replicas.iter().map(|replica| replica.node.0).collect()
}

#[test]
fn with_two_nodes_the_first_votes_alone_and_the_second_learns() {
    let world = World::of(16, 2);
    for placement in world.placed.values() {
        assert_eq!((nodes(&placement.replicas), nodes(&placement.learners)), (vec![1], vec![2]));
    }
}

#[test]
fn with_three_nodes_everybody_votes_and_leads_a_third() {
    let mut world = World::of(16, 2);
    let before = world.placed.clone();
    world.join();
    assert_eq!(world.fresh_since(&before), 16, "only the newcomer gets copies");
    let mut leads: Vec<_> =
        world.count(|placement| placement.preferred_leader().into_iter().collect()).into_values().collect();
    leads.sort();
    assert_eq!(leads, [5, 5, 6]);
    assert_eq!(nodes(&world.placed[&GroupId::META].replicas), [1, 2, 3]);
}

#[test]
fn of_five_nodes_five_vote_on_meta_and_the_sixth_learns() {
    let mut world = World::of(16, 4);
    assert_eq!(nodes(&world.placed[&GroupId::META].learners), [4]);
    world.join();
    world.join();
    let meta = world.placed[&GroupId::META].clone();
    assert_eq!((nodes(&meta.replicas), nodes(&meta.learners)), (vec![1, 2, 3, 4, 5], vec![6]));
    world.remove(NodeId(2));
    assert_eq!(nodes(&world.placed[&GroupId::META].replicas), [1, 3, 4, 5, 6]);
    world.remove(NodeId(1));
    let meta = &world.placed[&GroupId::META];
    assert_eq!((nodes(&meta.replicas), nodes(&meta.learners)), (vec![3, 4, 5], vec![6]));
}

#[test]
fn when_three_shrink_to_two_one_node_keeps_the_vote_in_every_group() {
    for gone in 1..=3 {
        let mut world = World::of(16, 3);
        world.remove(NodeId(gone));
        let voter = if gone == 1 { 2 } else { 1 };
        for placement in world.placed.values() {
            assert_eq!(nodes(&placement.replicas), [voter]);
        }
    }
}

#[test]
fn when_the_voter_of_two_leaves_the_learner_votes_under_the_name_it_has() {
    let mut world = World::of(4, 2);
    let learners: Vec<_> = world.placed.values().map(|placement| placement.learners.clone()).collect();
    world.remove(NodeId(1));
    let voters: Vec<_> = world.placed.values().map(|placement| placement.replicas.clone()).collect();
    assert_eq!(voters, learners);
}

#[test]
fn a_node_that_takes_anothers_place_gets_what_that_one_kept() {
    let mut world = World::of(16, 3);
    let before = world.placed.clone();
    world.replace(NodeId(2));
    assert_eq!(world.fresh_since(&before), 16);
    for shard in &world.shards {
        let old: BTreeSet<_> = before[shard].replicas.iter().map(|replica| replica.node).collect();
        let now: BTreeSet<_> = world.placed[shard].replicas.iter().map(|replica| replica.node).collect();
        assert_eq!(old.difference(&now).collect::<Vec<_>>(), [&NodeId(2)]);
    }
}

#[test]
fn joining_moves_no_more_copies_than_the_newcomers_share() {
    for shards in [1, 2, 3, 5, 16, 100] {
        let mut world = World::of(shards, 3);
        for nodes in 4..=9 {
            let before = world.placed.clone();
            world.join();
            let share = shards as usize * VOTERS / nodes;
            let fresh = world.fresh_since(&before);
            assert!(fresh <= share + 1, "{fresh} copies moved to {nodes} nodes with {shards} shards");
        }
    }
}

#[test]
fn any_series_of_joins_removals_and_replacements_keeps_every_promise_with_few_movements() {
    let (mut exact, mut all) = (0, 0);
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut world = World::of_one(1 + rng.below(40) as u32);
        for _ in 0..30 {
            let before = world.placed.clone();
            let members: Vec<_> = world.members.iter().copied().collect();
            let somebody = *rng.pick(&members).expect("a member");
            match rng.below(5) {
                0 | 1 if members.len() < 12 => world.join(),
                2 | 3 if members.len() > 1 => world.remove(somebody),
                _ => world.replace(somebody),
            }
            if world.members.len() >= VOTERS {
                let (fresh, fewest) = (world.fresh_since(&before), world.fewest_fresh(&before));
                // The bound doesn't know that a node can't keep two copies of a shard, so it can't always be reached.
                assert!(fresh <= fewest + 1, "seed {seed}: {members:?} became {:?}", world.members);
                exact += usize::from(fresh == fewest);
                all += 1;
            }
        }
    }
    assert!(exact * 100 >= all * 99, "the fewest movements in {exact} of {all} cases");
}

#[test]
fn leaders_stay_where_they_are_if_that_is_even() {
    let mut world = World::of(15, 3);
    let before = world.placed.clone();
    world.replace(NodeId(3));
    for shard in &world.shards {
        let old = before[shard].preferred_leader();
        if old != Some(NodeId(3)) {
            assert_eq!(world.placed[shard].preferred_leader(), old);
        }
    }
}

#[test]
fn every_slot_a_shard_of_its_own_is_placed_too() {
    let world = World::of(16_384, 4);
    assert_eq!(world.placed.len(), 16_385);
}

#[test]
fn engines_share_what_their_host_would_keep_alone() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut alone = World::of_one(rng.between(1, 40) as u32);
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
                    hosts.of.insert(engine, host);
                }
            }
            placed = place(&hosts, &alone.shards, &placed, &mut generation);
            assert_eq!(place(&hosts, &alone.shards, &placed, &mut generation), placed, "it stays as it is");
            for (group, placement) in &placed {
                assert_eq!(nodes(&hosts.coarse(placement).replicas), nodes(&alone.placed[group].replicas));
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
