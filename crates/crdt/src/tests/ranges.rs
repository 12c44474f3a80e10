use super::*;
use crate::bugs::Bugs;
use base::Rng;

fn filled(keys: u64) -> Replica {
    let mut replica = Replica::new(1);
    for key in 0..keys {
        replica.call(&format!("SET key:{key} value:{key}"));
    }
    replica.store.take_delta();
    replica
}

#[test]
fn split_ranges_are_balanced_and_digests_add_up() {
    let mut replica = filled(5_000);
    let members: Vec<String> = (0..5_000).map(|member| member.to_string()).collect();
    replica.call(&format!("SADD large {}", members.join(" ")));
    replica.store.take_delta();
    for parts in [2, 16, 64] {
        let ranges = replica.split(&Range::ALL, parts);
        assert_eq!(ranges.len(), parts);
        assert_eq!((ranges[0].from.len(), ranges[parts - 1].to.len()), (0, 0));
        assert!(ranges.windows(2).all(|pair| pair[0].to == pair[1].from));
        let mut sum = Digest::default();
        for range in &ranges {
            let digest = replica.digest(range);
            let even = 10_000 / parts as u64;
            assert!((even / 2..=even * 2).contains(&digest.entries), "{digest:?} of {even}");
            sum += digest;
        }
        assert_eq!(sum, replica.digest(&Range::ALL));
    }
    let (first, last) = crate::data::FULL_RANGE;
    let counts = replica.store.databases[&DATABASE].counts(first, last, 100, &replica.materialized);
    let of_large_set = counts.iter().filter(|(at, _)| at.part() != 0).count();
    assert!((40..=60).contains(&of_large_set), "{of_large_set} groups");
    // Split down to a single element.
    let mut range = Range::ALL;
    while replica.digest(&range).entries > 1 {
        range = replica
            .split(&range, 16)
            .into_iter()
            .find(|part| replica.digest(part).entries > 0)
            .expect("some");
    }
    assert_eq!(replica.split(&range, 16).len(), 1);
}

#[test]
fn extract_respects_the_size_limit() {
    let (from, mut to) = (filled(2_000), Replica::new(2));
    let (mut rest, mut chunks) = (Some(Range::ALL), 0);
    while let Some(range) = rest {
        let (extracted, bytes) = from.extract(&range, 4_000);
        assert!(bytes.len() < 10_000, "{}", bytes.len());
        for is_new in [true, false] {
            let before = to.digest(&Range::ALL);
            assert_eq!(to.store.merge_range(&extracted, &bytes, START, &mut to.materialized), Ok(()));
            assert_eq!(to.digest(&Range::ALL) != before, is_new);
        }
        rest = range.after(&extracted);
        assert_eq!(rest.is_none(), to.store.context() == from.store.context());
        chunks += 1;
    }
    assert!(chunks > 10, "{chunks}");
    assert_converged(&mut [from, to]);
}

/// Anti-entropy as nodes run it: split ranges that differ, and fetch small ones. Returns the bytes
/// transferred.
fn repair(to: &mut Replica, from: &Replica) -> usize {
    let mut moved = 0;
    let mut open = std::vec![Range::ALL];
    while let Some(range) = open.pop() {
        let digest = from.digest(&range);
        moved += size_of::<Digest>() + range.from.len();
        if to.store.match_range(&range, digest, from.store.context(), &mut to.materialized) {
            continue;
        }
        let parts = from.split(&range, 16);
        if digest.entries <= 8 || parts.len() == 1 {
            let (extracted, bytes) = from.extract(&range, usize::MAX);
            assert_eq!(extracted, range);
            moved += bytes.len();
            to.store.merge_range(&range, &bytes, START, &mut to.materialized).expect("it is a range");
        } else {
            open.extend(parts);
        }
    }
    moved
}

#[test]
fn repair_traffic_is_proportional_to_the_difference() {
    let mut a = filled(20_000);
    let mut b = Replica::new(2);
    b.fetch(&Range::ALL, &a);
    for key in 0..10 {
        a.call(&format!("SET key:{} new", key * 999));
        b.call(&format!("DEL key:{}", key * 1_001 + 1));
    }
    a.store.take_delta();
    b.store.take_delta();
    let all = a.state().len();
    let moved = repair(&mut b, &a) + repair(&mut a, &b);
    assert!(moved < all / 20, "{moved} of {all} bytes");
    assert_converged(&mut [a, b]);
}

#[test]
fn range_context_blocks_a_late_deleted_element() {
    for is_remembered in [true, false] {
        let bugs = Bugs { no_range_contexts: !is_remembered, ..Bugs::default() };
        let [mut a, mut b] = [1, 2].map(Replica::new);
        b.store.bugs = bugs;
        let old = a.run_batch(&["SADD s x"]);
        a.run_batch(&["DEL s"]);
        a.run_batch(&["SET other 1"]);
        let key = a.store.hasher.of(b"s");
        let [from, to] = [key, key + 1].map(|at| Bytes::copy_from_slice(&at.to_be_bytes()));
        let range = Range::new(from, to).expect("the key lies there");
        // The digests match, so no elements are sent.
        assert!(b.store.match_range(&range, a.digest(&range), a.store.context(), &mut b.materialized));
        b.merge_all(&[&old]);
        assert_eq!(b.call("EXISTS s"), if is_remembered { ":0" } else { ":1" });
        b.fetch(&Range::ALL, &a);
        assert_eq!(b.call("EXISTS s"), ":0");
    }
}

#[test]
fn snapshot_is_point_in_time_under_writes() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut replica = filled(rng.below(60));
        let table =
            "SET K V;INCR K;HSET K F V F V;SADD K F F;DEL K;ZINCRBY K 1 F;EXPIRE K 1;SET key:N V;DEL key:N";
        (0..30).for_each(|_| _ = replica.call(&super::single_replica::random_command(&mut rng, table)));
        replica.store.take_delta();
        let before = (replica.state(), replica.store.clock);
        replica.begin_snapshot();
        let mut backup = Backup::default();
        while backup.take_chunk(&mut replica, rng.between(1, 600) as usize) {
            // Keys move between annotations and entries.
            replica.store.rules.annotates = rng.chance(2, 3);
            for _ in 0..rng.below(6) {
                replica.call(&super::single_replica::random_command(&mut rng, table));
            }
            if rng.chance(1, 30) {
                replica.clear();
            }
            replica.store.take_delta();
        }
        let mut other = backup.restored(START);
        other.check();
        assert_eq!((other.state(), other.store.clock), before, "{seed}");
        replica.check();
    }
}
