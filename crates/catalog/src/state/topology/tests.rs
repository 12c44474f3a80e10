use crate::command::{CatalogCommand, CatalogOutcome};
use crate::member::{Addresses, JoinRequest};
use crate::state::{Catalog, InitialCluster};
use base::codec::{Decode, Encode};
use base::{GroupId, NodeId, OrdSet, ReplicaId, Rng};

/// A cluster with one host for each letter, which names its zone.
fn cluster(zones: &str) -> Catalog {
    let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(12), 1, [0, 0]);
    apply(&mut catalog, CatalogCommand::SetZone { node: NodeId(1), zone: zones[..1].into() });
    zones[1..].chars().for_each(|zone| join(&mut catalog, zone));
    catalog
}

fn join(catalog: &mut Catalog, zone: char) {
    let nonce = catalog.nodes().len() as u128 + 1;
    let addresses = Addresses { peer: nonce.to_string(), ..Addresses::default() };
    let request = JoinRequest { nonce, addresses, host: None, zone: Some(zone.into()) };
    apply(catalog, CatalogCommand::AddNode { request });
}

fn apply(catalog: &mut Catalog, command: CatalogCommand) -> CatalogOutcome {
    let outcome = catalog.apply(CatalogCommand::from_bytes(command.to_bytes()).unwrap());
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()).as_ref(), Ok(&*catalog));
    outcome
}

fn rebuild_all(catalog: &mut Catalog, node: NodeId) {
    for (group, dead) in catalog.replicas_on(node).collect::<Vec<_>>() {
        if let Some(&on) = catalog.spares_for(group, node).first() {
            apply(catalog, CatalogCommand::RebuildReplica { group, dead, on });
        }
    }
}

fn shard_counts(catalog: &Catalog) -> Vec<usize> {
    catalog.active().map(|(node, _)| catalog.replicas_on(node).count() - 1).collect()
}

#[test]
fn with_three_zones_none_has_a_majority_of_any_group() {
    for seed in 0..60 {
        let (mut rng, mut catalog) = (Rng::new(seed), cluster("a"));
        for _ in 0..30 {
            let members: Vec<NodeId> = catalog.active().map(|(node, _)| node).collect();
            let (node, zone) = (*rng.pick(&members).unwrap(), *rng.pick(&['a', 'a', 'b', 'c', 'd']).unwrap());
            match rng.below(7) {
                0 => _ = apply(&mut catalog, CatalogCommand::RemoveNode { node, force: false }),
                1 => _ = apply(&mut catalog, CatalogCommand::SetZone { node, zone: zone.into() }),
                2 => _ = apply(&mut catalog, CatalogCommand::MarkAlive { host: node }),
                3 => rebuild_all(&mut catalog, node),
                _ => join(&mut catalog, zone),
            }
            let zones: OrdSet<_> = catalog.active().map(|(node, _)| catalog.zone_of(node)).collect();
            for placement in catalog.placement().values().filter(|_| zones.len() >= 3) {
                let voters = &placement.replicas;
                let count = |zone| voters.iter().filter(|voter| catalog.zone_of(voter.node) == zone).count();
                assert!(
                    zones.iter().all(|zone| count(*zone) <= voters.len() / 2),
                    "seed {seed}: {catalog:?}"
                );
            }
        }
    }
}

#[test]
fn replicas_are_even_within_a_zone() {
    assert_eq!(shard_counts(&cluster("aabbcc")), [6; 6]);
    assert_eq!(shard_counts(&cluster("aaabbc")), [4, 4, 4, 6, 6, 12]);
    assert_eq!(shard_counts(&cluster("aaab")), [8, 8, 8, 12]);
    assert_eq!(shard_counts(&cluster("aaaa")), [9; 4]);
}

#[test]
fn dead_host_gets_no_replicas_until_it_returns() {
    let mut catalog = cluster("abcc");
    rebuild_all(&mut catalog, NodeId(1));
    assert_eq!(shard_counts(&catalog), [12, 12, 6, 6], "zone a has no spare");
    rebuild_all(&mut catalog, NodeId(3));
    join(&mut catalog, 'a');
    assert_eq!(shard_counts(&catalog), [6, 12, 0, 12, 6]);
    apply(&mut catalog, CatalogCommand::MarkAlive { host: NodeId(3) });
    assert_eq!(shard_counts(&catalog), [6, 12, 6, 6, 6]);
}

#[test]
fn encodings_are_pinned() {
    let request =
        JoinRequest { nonce: 0, addresses: Addresses::default(), host: None, zone: Some("a".into()) };
    let (node, dead) = (NodeId(2), ReplicaId { node: NodeId(3), generation: 4 });
    for (command, bytes) in [
        (CatalogCommand::AddNode { request }, &[&[1, 23][..], &[0; 28], b"\x01\0\0\0a"].concat()[..]),
        (CatalogCommand::SetZone { node, zone: "a".into() }, b"\x01\x18\x02\0\0\0\x01\0\0\0a"),
        (
            CatalogCommand::RebuildReplica { group: GroupId(5), dead, on: node },
            b"\x01\x19\x05\0\0\0\x03\0\0\0\x04\0\0\0\x02\0\0\0",
        ),
        (CatalogCommand::MarkAlive { host: node }, b"\x01\x1a\x02\0\0\0"),
    ] {
        assert_eq!(command.to_bytes(), bytes, "{command:?}");
    }
    let mut catalog = cluster("a");
    catalog.topology.dead.insert(NodeId(1));
    let state = catalog.to_bytes();
    assert_eq!(state[0], 5);
    assert!(state.ends_with(b"\x01\0\0\0\x01\0\0\0\x01\0\0\0a\x01\0\0\0\x01\0\0\0"));
}
