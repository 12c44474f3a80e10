use super::*;
use crate::bugs::Bugs;
use base::Rng;

fn filled(keys: u64) -> Copy {
    let mut copy = Copy::new(1);
    for key in 0..keys {
        copy.ask(&format!("SET key:{key} value:{key}"));
    }
    copy.store.take_delta();
    copy
}

#[test]
fn ranges_are_about_equally_full_and_add_up() {
    let mut copy = filled(5_000);
    let members: Vec<String> = (0..5_000).map(|member| member.to_string()).collect();
    copy.ask(&format!("SADD large {}", members.join(" ")));
    copy.store.take_delta();
    for parts in [2, 16, 64] {
        let ranges = copy.split(&Range::WHOLE, parts);
        assert_eq!(ranges.len(), parts);
        assert_eq!((ranges[0].from.len(), ranges[parts - 1].to.len()), (0, 0));
        assert!(ranges.windows(2).all(|pair| pair[0].to == pair[1].from));
        let mut sum = Digest::default();
        for range in &ranges {
            let digest = copy.digest(range);
            let even = 10_000 / parts as u64;
            assert!((even / 2..=even * 2).contains(&digest.entries), "{digest:?} of {even}");
            sum += digest;
        }
        assert_eq!(sum, copy.digest(&Range::WHOLE));
    }
    // Down to what can't be divided.
    let mut range = Range::WHOLE;
    while copy.digest(&range).entries > 1 {
        range = copy.split(&range, 16).into_iter().find(|part| copy.digest(part).entries > 0).expect("some");
    }
    assert_eq!(copy.split(&range, 16).len(), 1);
}

#[test]
fn a_range_comes_in_pieces_that_fit() {
    let (from, mut to) = (filled(2_000), Copy::new(2));
    let (mut rest, mut pieces) = (Some(Range::WHOLE), 0);
    while let Some(range) = rest {
        let (taken, bytes) = from.extract(&range, 4_000);
        assert!(bytes.len() < 10_000, "{}", bytes.len());
        for is_new in [true, false] {
            let before = to.digest(&Range::WHOLE);
            assert_eq!(to.store.merge_range(&taken, &bytes, START, &mut to.shown), Ok(()));
            assert_eq!(to.digest(&Range::WHOLE) != before, is_new);
        }
        rest = range.behind(&taken);
        assert_eq!(rest.is_none(), to.store.context() == from.store.context());
        pieces += 1;
    }
    assert!(pieces > 10, "{pieces}");
    assert_equal(&mut [from, to]);
}

/// As two nodes do it: divide what differs, fetch what is small.
fn repair(to: &mut Copy, from: &Copy) -> usize {
    let mut moved = 0;
    let mut open = std::vec![Range::WHOLE];
    while let Some(range) = open.pop() {
        let digest = from.digest(&range);
        moved += size_of::<Digest>() + range.from.len();
        if to.store.agree(&range, digest, from.store.context(), &mut to.shown) {
            continue;
        }
        let parts = from.split(&range, 16);
        if digest.entries <= 8 || parts.len() == 1 {
            let (taken, bytes) = from.extract(&range, usize::MAX);
            assert_eq!(taken, range);
            moved += bytes.len();
            to.store.merge_range(&range, &bytes, START, &mut to.shown).expect("it is a range");
        } else {
            open.extend(parts);
        }
    }
    moved
}

#[test]
fn who_differs_in_few_keys_moves_few() {
    let mut a = filled(20_000);
    let mut b = Copy::new(2);
    b.fetches(&Range::WHOLE, &a);
    for key in 0..10 {
        a.ask(&format!("SET key:{} new", key * 999));
        b.ask(&format!("DEL key:{}", key * 1_001 + 1));
    }
    a.store.take_delta();
    b.store.take_delta();
    let all = a.state().len();
    let moved = repair(&mut b, &a) + repair(&mut a, &b);
    assert!(moved < all / 20, "{moved} of {all} bytes");
    assert_equal(&mut [a, b]);
}

#[test]
fn what_a_range_has_shown_to_be_deleted_doesn_t_come_back_for_a_moment() {
    for is_remembered in [true, false] {
        let bugs = Bugs { ranges_are_forgotten: !is_remembered, ..Bugs::default() };
        let [mut a, mut b] = [1, 2].map(Copy::new);
        b.store.bugs = bugs;
        let old = a.does(&["SADD s x"]);
        a.does(&["DEL s"]);
        a.does(&["SET other 1"]);
        let key = a.store.hasher.of(b"s");
        let [from, to] = [key, key + 1].map(|at| Bytes::copy_from_slice(&at.to_be_bytes()));
        let range = Range::new(from, to).expect("the key lies there");
        // The copies agree here without anything being sent.
        assert!(b.store.agree(&range, a.digest(&range), a.store.context(), &mut b.shown));
        b.hears(&[&old]);
        assert_eq!(b.ask("EXISTS s"), if is_remembered { ":0" } else { ":1" });
        b.fetches(&Range::WHOLE, &a);
        assert_eq!(b.ask("EXISTS s"), ":0");
    }
}

#[test]
fn a_snapshot_is_the_state_at_its_beginning_whatever_changes_meanwhile() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut copy = filled(rng.below(60));
        let table =
            "SET K V;INCR K;HSET K F V F V;SADD K F F;DEL K;ZINCRBY K 1 F;EXPIRE K 1;SET key:N V;DEL key:N";
        (0..30).for_each(|_| _ = copy.ask(&super::plain::chosen(&mut rng, table)));
        copy.store.take_delta();
        let before = (copy.state(), copy.store.clock);
        copy.begin_snapshot();
        let mut backup = Backup::default();
        while backup.go_on(&mut copy, rng.between(1, 600) as usize) {
            // Keys come to be kept once, and twice again.
            copy.store.rules.is_noting = rng.chance(2, 3);
            for _ in 0..rng.below(6) {
                copy.ask(&super::plain::chosen(&mut rng, table));
            }
            if rng.chance(1, 30) {
                copy.clear();
            }
            copy.store.take_delta();
        }
        let mut other = backup.restored(START);
        other.check();
        assert_eq!((other.state(), other.store.clock), before, "{seed}");
        copy.check();
    }
}
