//! To merge is to take the least upper bound: it doesn't matter in which order, how often, and in what company.

use super::plain::chosen;
use super::*;
use base::Rng;

/// What each type does, so that each is proven alone.
const TYPES: [&str; 6] = [
    "SET K V;SET K N EX 1;SET K N;APPEND K V;DEL K;EXPIRE K 1;PERSIST K;GETEX K PX 700;RENAME K K;COPY K K REPLACE;SETBIT K N 1",
    "SET K N;INCR K;DECRBY K N;INCRBYFLOAT K 0.1;DEL K;EXPIRE K 1;PERSIST K",
    "HSET K F V F V;HDEL K F F;HINCRBY K F 3;HSET K F N;HINCRBYFLOAT K F 0.3;DEL K;EXPIRE K 1;HPEXPIRE K 800 FIELDS 1 F;HPERSIST K FIELDS 1 F",
    "SADD K F F F;SREM K F F;DEL K;SPOP K;EXPIRE K 1;SMOVE K K F;SUNIONSTORE K K K",
    "ZADD K N F N F;ZINCRBY K 2.5 F;ZINCRBY K 0.1 F;ZREM K F F;DEL K;EXPIRE K 1;ZPOPMIN K",
    "PFADD K F F;PFMERGE K K K;DEL K;SET K V",
];

/// Copies that have changed apart from each other, and heard of some of it.
fn apart(rng: &mut Rng, table: &str) -> (Vec<Copy>, Vec<Delta>) {
    let mut copies: Vec<Copy> = (1..=3).map(Copy::new).collect();
    let mut deltas: Vec<Delta> = Vec::new();
    for _ in 0..rng.below(40) {
        let index = rng.below(3) as usize;
        let copy = &mut copies[index];
        copy.shown.now = copy.shown.now.plus(rng.below(3));
        if rng.chance(1, 2) {
            (0..rng.between(1, 3)).for_each(|_| _ = copy.ask(&chosen(rng, table)));
            deltas.extend(copy.store.take_delta());
        } else if let Some(delta) = rng.pick(&deltas) {
            deltas.extend(copy.hears(&[delta]));
        }
    }
    (copies, deltas)
}

/// The same state at a node that has never written: it has nothing to say about what it hears.
fn observer(of: &Backup) -> Copy {
    let mut copy = of.restored(START);
    copy.store.start(Origin { node: NodeId(9), start: 9 });
    copy
}

fn joined(copies: &[&Backup]) -> Copy {
    let (first, others) = copies.split_first().expect("there are copies");
    let mut all = observer(first);
    for other in others {
        let other = observer(other);
        assert!(all.fetches(&Range::WHOLE, &other).is_empty());
    }
    all
}

#[test]
fn merging_is_commutative_associative_and_idempotent_for_every_type() {
    for table in TYPES {
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let (mut copies, _) = apart(&mut rng, table);
            let [a, b, c] = &[0, 1, 2].map(|index: usize| copies[index].backup());
            assert_equal(&mut [joined(&[a]), joined(&[a, a])]);
            assert_equal(&mut [joined(&[a, b]), joined(&[b, a])]);
            let right = joined(&[b, c]).backup();
            let all = joined(&[a, b, c]);
            assert_equal(&mut [all, joined(&[a, &right])]);
        }
    }
}

#[test]
fn who_has_heard_the_same_has_the_same_in_whatever_order_it_came() {
    for table in TYPES {
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let (_, deltas) = apart(&mut rng, table);
            let mut copies = [7, 8, 9].map(Copy::new);
            for copy in &mut copies {
                // Some come twice, some are missing at first.
                let mut heard: Vec<&Delta> = deltas.iter().chain(deltas.iter().take(5)).collect();
                for index in (1..heard.len()).rev() {
                    heard.swap(index, rng.below(index as u64 + 1) as usize);
                }
                assert!(copy.hears(&heard).is_empty(), "who hasn't counted has nothing to fold in");
                copy.shown.now = START.plus(2_000);
            }
            assert_equal(&mut copies);
        }
    }
}
