//! Merging is a lattice join: commutative, associative and idempotent.

use super::single_replica::{FIELD_TTLS, random_command};
use super::*;
use base::Rng;

/// Command templates for each type, so that each is tested alone.
const TYPES: [&str; 7] = [
    FIELD_TTLS,
    "SET K V;SET K N EX 1;SET K N;APPEND K V;DEL K;EXPIRE K 1;PERSIST K;GETEX K PX 700;RENAME K K;COPY K K REPLACE;SETBIT K N 1",
    "SET K N;INCR K;DECRBY K N;INCRBYFLOAT K 0.1;DEL K;EXPIRE K 1;PERSIST K",
    "HSET K F V F V;HDEL K F F;HINCRBY K F 3;HSET K F N;HINCRBYFLOAT K F 0.3;DEL K;EXPIRE K 1;HPEXPIRE K 800 FIELDS 1 F;HPERSIST K FIELDS 1 F",
    "SADD K F F F;SREM K F F;DEL K;SPOP K;EXPIRE K 1;SMOVE K K F;SUNIONSTORE K K K",
    "ZADD K N F N F;ZINCRBY K 2.5 F;ZINCRBY K 0.1 F;ZREM K F F;DEL K;EXPIRE K 1;ZPOPMIN K",
    "PFADD K F F;PFMERGE K K K;DEL K;SET K V",
];

/// Replicas that have written concurrently and merged some of each other's deltas.
fn diverged(rng: &mut Rng, table: &str) -> (Vec<Replica>, Vec<Delta>) {
    let mut replicas: Vec<Replica> = (1..=3).map(Replica::new).collect();
    let rule = if rng.chance(1, 3) { Rule::Generations } else { Rule::FieldTtls };
    // The others enable the rule when they merge one of its elements.
    replicas.iter_mut().filter(|_| rng.chance(1, 2)).for_each(|replica| replica.store.enable(rule));
    let mut deltas: Vec<Delta> = Vec::new();
    for _ in 0..rng.below(40) {
        let index = rng.below(3) as usize;
        let replica = &mut replicas[index];
        replica.materialized.now = replica.materialized.now.plus(rng.below(3));
        if rng.chance(1, 2) {
            (0..rng.between(1, 3)).for_each(|_| _ = replica.call(&random_command(rng, table)));
            deltas.extend(replica.store.take_delta());
        } else if let Some(delta) = rng.pick(&deltas) {
            deltas.extend(replica.merge_all(&[delta]));
        }
    }
    (replicas, deltas)
}

/// The same state on a node that has never written, so that merging causes no local writes.
fn observer(of: &Backup) -> Replica {
    let mut replica = of.restored(START);
    replica.store.start(Origin { node: NodeId(9), incarnation: 9 });
    replica
}

fn joined(replicas: &[&Backup]) -> Replica {
    let (first, others) = replicas.split_first().expect("there are copies");
    let mut all = observer(first);
    for other in others {
        let other = observer(other);
        assert!(all.fetch(&Range::ALL, &other).is_empty());
    }
    all
}

#[test]
fn merging_is_commutative_associative_and_idempotent_for_every_type() {
    for table in TYPES {
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let (mut replicas, _) = diverged(&mut rng, table);
            let [a, b, c] = &[0, 1, 2].map(|index: usize| replicas[index].backup());
            assert_converged(&mut [joined(&[a]), joined(&[a, a])]);
            assert_converged(&mut [joined(&[a, b]), joined(&[b, a])]);
            let right = joined(&[b, c]).backup();
            let all = joined(&[a, b, c]);
            assert_converged(&mut [all, joined(&[a, &right])]);
        }
    }
}

#[test]
fn delivery_order_does_not_matter() {
    for table in TYPES {
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let (_, deltas) = diverged(&mut rng, table);
            let mut replicas = [7, 8, 9].map(Replica::new);
            for replica in &mut replicas {
                // Deltas are shuffled, and some are duplicated.
                let mut received: Vec<&Delta> = deltas.iter().chain(deltas.iter().take(5)).collect();
                for index in (1..received.len()).rev() {
                    received.swap(index, rng.below(index as u64 + 1) as usize);
                }
                assert!(
                    replica.merge_all(&received).is_empty(),
                    "a replica without increments folds nothing"
                );
                replica.materialized.now = START.plus(2_000);
            }
            assert_converged(&mut replicas);
        }
    }
}

/// Merges, expiry and collections cause local writes here, so only the final state can be compared.
#[test]
fn replicas_converge_while_keys_expire_and_garbage_is_collected() {
    let all_types = TYPES.join(";") + ";FLUSHDB;SETBIT K 1030 1;BITFIELD K SET u8 1020 N";
    for (seed, table) in (0..1_600).zip(TYPES.into_iter().chain([&*all_types]).cycle()) {
        let mut rng = Rng::new(seed);
        let new = if seed % 3 == 0 { Replica::with_generations } else { Replica::with_field_ttls };
        let mut replicas = [new(1), new(2), Replica::new(3)];
        let mut deltas: Vec<Delta> = Vec::new();
        for _ in 0..120 {
            let index = rng.below(3) as usize;
            let replica = &mut replicas[index];
            match rng.below(20) {
                0..10 => {
                    match random_command(&mut rng, table).replace("k3", "k0").replace("k4", "k1") {
                        line if line == "FLUSHDB" => replica.clear(),
                        line => _ = replica.call(&line),
                    }
                    deltas.extend(replica.store.take_delta());
                }
                10..17 if !deltas.is_empty() => {
                    let back = rng.below(deltas.len().min(10) as u64) as usize;
                    deltas.extend(replica.merge_all(&[&deltas[deltas.len() - 1 - back]]));
                }
                17 => deltas.extend(replica.collect(None)),
                _ => {
                    let millis = rng.below(700);
                    deltas.extend(replicas.iter_mut().flat_map(|replica| replica.wait(millis)));
                }
            }
            replicas[index].check();
        }
        converge(&mut replicas, deltas);
        let restored = replicas[0].backup().restored(replicas[0].materialized.now);
        assert_eq!(restored.state(), replicas[0].state(), "seed {seed}");
        for _ in 0..2 {
            let deltas = super::generations::wait(&mut replicas, 2_000);
            converge(&mut replicas, deltas);
            let deltas = replicas[0].collect(None);
            converge(&mut replicas, deltas);
        }
        let fields = replicas[0].store.databases.values().flat_map(|data| data.keys(0, u64::MAX));
        let now = replicas[0].materialized.now;
        let left =
            fields.flat_map(|(.., entry)| entry.expired_fields(now).chain(entry.fields_with_leftovers()));
        assert_eq!(left.count(), 0, "seed {seed}");
    }
}
