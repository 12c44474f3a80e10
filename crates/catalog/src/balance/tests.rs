use super::*;
use crate::command::CatalogOutcome;
use crate::member::{Addresses, JoinRequest};
use crate::state::InitialCluster;
use base::Rng;
use base::codec::{Decode, Encode};

const MIB: u64 = 1 << 20;

/// A catalog, and the load on it.
struct Cluster {
    catalog: Catalog,
    measured: Measurements,
}

impl Cluster {
    /// Shards of these sizes in MiB, on nodes with 16 GiB that have been members for long.
    fn new(nodes: u32, sizes: &[u64]) -> Self {
        let catalog = Catalog::bootstrap(&InitialCluster::with_shards(sizes.len() as u32), 7, [1, 2]);
        let mut cluster = Self { catalog, measured: Measurements::default() };
        for (id, size) in (1..).zip(sizes) {
            let load = ShardLoad { bytes: size * MIB, is_settled: true, ..ShardLoad::default() };
            cluster.measured.shards.insert(GroupId(id), load);
        }
        (1..=nodes).for_each(|node| cluster.join(node, None));
        cluster
    }

    fn join(&mut self, node: u32, zone: Option<&str>) {
        let addresses = Addresses { peer: format!("host:{node}"), ..Addresses::default() };
        let request = JoinRequest {
            nonce: 100 + u128::from(node),
            addresses,
            host: None,
            zone: zone.map(String::from),
        };
        if node > 1 {
            self.apply(CatalogCommand::AddNode { request });
        }
        self.measured.nodes.insert(
            NodeId(node),
            NodeLoad { capacity_bytes: 16 << 30, room_bytes: 16 << 30, ..NodeLoad::default() },
        );
    }

    fn apply(&mut self, command: CatalogCommand) {
        let outcome = self.catalog.apply(CatalogCommand::from_bytes(command.to_bytes()).unwrap());
        assert!(!matches!(outcome, CatalogOutcome::Rejected(_)), "{command:?}: {outcome:?}");
        self.catalog.check();
    }

    fn set(&mut self, key: &str, value: &str) {
        self.apply(CatalogCommand::Set { key: key.into(), value: value.into() });
    }

    fn decide(&self) -> Vec<Decision> {
        decide(&self.catalog, &self.measured, &Thresholds::default())
    }

    /// Carries decisions out until there are none, and returns how many replicas have moved.
    fn balance(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..200 {
            let decisions = self.decide();
            if decisions.is_empty() {
                return moves;
            }
            moves += decisions.iter().filter(|it| matches!(it, Decision::MoveReplica(..))).count();
            decisions.into_iter().for_each(|decision| self.apply(decision.command()));
        }
        panic!("the balancer doesn't stop: {:?}", self.decide());
    }

    fn shard(&mut self, id: u32) -> &mut ShardLoad {
        self.measured.shards.get_mut(&GroupId(id)).unwrap()
    }

    fn node(&mut self, id: u32) -> &mut NodeLoad {
        self.measured.nodes.get_mut(&NodeId(id)).unwrap()
    }

    fn replicas(&self) -> Vec<usize> {
        self.measured.nodes.keys().map(|node| self.catalog.replicas_on(*node).count() - 1).collect()
    }

    fn leader(&self, shard: u32) -> NodeId {
        self.catalog.placement()[&GroupId(shard)].preferred_leader().unwrap()
    }

    fn split(&self) -> Option<(u16, Reason)> {
        self.decide().into_iter().find_map(|decision| match decision {
            Decision::Split(_, at, reason) => Some((at.number(), reason)),
            _ => None,
        })
    }
}

#[test]
fn small_shards_are_spread_by_the_catalog_alone() {
    for nodes in 1..8 {
        assert_eq!(Cluster::new(nodes, &[1; 16]).decide(), []);
    }
}

#[test]
fn a_new_node_gets_its_share_with_few_moves() {
    let mut cluster = Cluster::new(3, &[500; 8]);
    assert_eq!(cluster.balance(), 0);
    cluster.join(4, None);
    assert_eq!(cluster.replicas(), [8, 8, 8, 0]);
    assert_eq!(cluster.decide().len(), 2, "a node receives two large shards at a time");
    assert_eq!((cluster.balance(), cluster.replicas()), (6, vec![6; 4]));
    assert!((1..=4).all(|node| (1..=8).filter(|shard| cluster.leader(*shard) == NodeId(node)).count() == 2));
}

#[test]
fn a_large_cluster_gives_a_new_node_its_share_too() {
    let mut cluster = Cluster::new(20, &[100; 200]);
    cluster.balance();
    cluster.join(21, None);
    let moves = cluster.balance();
    assert!((25..=29).contains(&moves) && cluster.replicas()[20] == moves, "{:?}", cluster.replicas());
}

#[test]
fn nodes_hold_data_in_proportion_to_their_memory() {
    let mut cluster = Cluster::new(6, &[100; 24]);
    cluster.node(1).capacity_bytes = 4 << 30;
    cluster.balance();
    assert!(cluster.replicas()[0] <= 4, "{:?}", cluster.replicas());
}

#[test]
fn busy_shards_get_different_leaders_and_one_hot_shard_moves_nothing() {
    let mut cluster = Cluster::new(3, &[1; 12]);
    cluster.set("leader-placement", "spread");
    let twin = (2..=12).find(|shard| cluster.leader(*shard) == cluster.leader(1)).unwrap();
    cluster.shard(1).rate = 50_000;
    assert_eq!(cluster.decide(), []);
    cluster.shard(twin).rate = 50_000;
    assert_eq!(cluster.balance(), 0);
    assert_ne!(cluster.leader(1), cluster.leader(twin));
}

#[test]
fn moves_end_and_keep_the_constraints_under_any_steady_load() {
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let sizes: Vec<u64> = (0..rng.between(1, 30)).map(|_| 1 << rng.below(11)).collect();
        let mut cluster = Cluster::new(1, &sizes);
        cluster.set(setting::WEIGHTED, "yes");
        cluster.measured.shards.values_mut().for_each(|shard| shard.rate = 1 << rng.below(17));
        for node in 2..rng.between(3, 10) as u32 {
            cluster.join(node, ["a", "b", "c", "d"].get(rng.below(6) as usize).copied());
            cluster.node(node).capacity_bytes = rng.between(8, 64) << 30;
        }
        cluster.set("leader-zone", if rng.chance(1, 3) { "a" } else { "" });
        assert!(cluster.balance() <= 3 * sizes.len(), "seed {seed}");
        // Recomputing the placement finds nothing to repair.
        let before = cluster.catalog.placement().clone();
        let after = crate::state::placement::place(
            &cluster.catalog.hosts(),
            &cluster.catalog.slots().groups(),
            &before,
            &mut 9_999,
        );
        assert!(after.iter().skip(1).eq(before.iter().skip(1)), "seed {seed}");
    }
}

#[test]
fn an_operator_can_take_over() {
    let mut cluster = Cluster::new(3, &[1; 4]);
    cluster.set("auto-balance", "no");
    cluster.join(4, None);
    assert_eq!((cluster.decide(), cluster.replicas()), (vec![], vec![4, 4, 4, 0]));
    cluster.set("auto-balance", "yes");
    assert_eq!(cluster.replicas(), [3; 4]);
}

#[test]
fn a_leadership_returns_to_the_leader_zone_after_its_rest() {
    let mut cluster = Cluster::new(2, &[1]);
    cluster.join(3, Some("a"));
    cluster.set("leader-zone", "a");
    cluster.apply(CatalogCommand::PreferLeader { group: GroupId(1), node: NodeId(1) });
    cluster.measured.resting_leaders.insert(GroupId(1));
    assert_eq!(cluster.decide(), []);
    cluster.measured.resting_leaders.clear();
    assert_eq!((cluster.balance(), cluster.leader(1)), (0, NodeId(3)));
}

#[test]
fn a_shard_is_split_only_if_that_relieves_something() {
    let mut cluster = Cluster::new(3, &[1_000]);
    cluster.shard(1).cut = Slot::new(9);
    cluster.set("shard-bytes-max", "1");
    assert_eq!(cluster.split(), None, "auto-split is off");
    cluster.set("auto-split", "yes");
    assert_eq!(cluster.split(), Some((9, Reason::TooLarge)));
    cluster.set("shard-bytes-max", &(8u64 << 30).to_string());
    cluster.node(1).used_bytes = 9 << 30;
    assert_eq!(cluster.split(), None, "each of three nodes has everything anyway");
    cluster.join(4, None);
    cluster.node(4).is_new = true;
    assert_eq!(cluster.split(), Some((9, Reason::Memory)));
    cluster.node(1).used_bytes = 0;
    assert_eq!(cluster.split(), None, "the new node may replace another");
    cluster.node(4).is_new = false;
    assert_eq!(cluster.split(), Some((9, Reason::FewShards)));
    cluster.node(2).is_disk_full = true;
    assert_eq!(cluster.split(), None);
}

#[test]
fn no_shard_is_split_for_a_node_that_the_smallest_pieces_do_not_fit_into() {
    for (sizes, is_split) in [([3_000, 700, 9_000], true), ([3_000, 700, 700], false)] {
        let mut cluster = Cluster::new(3, &sizes);
        cluster.balance();
        cluster.set("auto-split", "yes");
        cluster.join(4, None);
        cluster.shard(1).cut = Slot::new(9);
        for node in 1..=4 {
            let (used_bytes, room_bytes) = if node < 4 { (20 << 30, 0) } else { (15 << 30, 500 * MIB) };
            *cluster.node(node) = NodeLoad { used_bytes, room_bytes, ..*cluster.node(node) };
        }
        assert_eq!(
            cluster.split().is_some_and(|(_, reason)| reason == Reason::Memory),
            is_split,
            "{sizes:?}"
        );
    }
}

#[test]
fn a_saturated_leader_splits_its_shard_unless_one_key_is_hot() {
    let mut cluster = Cluster::new(4, &[1]);
    cluster.set("auto-split", "yes");
    cluster.measured.accesses = vec![1_000; 64];
    assert_eq!(cluster.split(), None);
    cluster.node(cluster.leader(1).0).is_saturated = true;
    assert_eq!(cluster.split(), Some((8192, Reason::Saturated)));
    cluster.measured.accesses[20] = 500_000;
    assert_eq!(cluster.split(), None);
}

#[test]
fn move_encodings_are_stable() {
    let (step, ids) =
        (Move { shard: GroupId(3), from: NodeId(1), to: NodeId(4) }, [3, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0]);
    assert_eq!(CatalogCommand::MoveReplica(step).to_bytes(), [&[1, 34], &ids[..]].concat());
    assert_eq!(CatalogOutcome::Moving(step).to_bytes(), [&[1, 9], &ids[..]].concat());
}
