//! No read shows the form of a set.

use super::integers::{COUNT_MAX, COUNTS};
use super::{Collection, Contents, Cursor, Encodings, SetOperation, SetValue, StringSet};
use crate::Keyspace;
use base::Rng;
use base::database::Set;

fn member(rng: &mut Rng, others_in_40: u64) -> Vec<u8> {
    const OTHERS: [&str; 10] = [
        "-32768",
        "32768",
        "-2147483648",
        "2147483648",
        "-9223372036854775808",
        "9223372036854775807",
        "9223372036854775808",
        "-0",
        "01",
        "x",
    ];
    match rng.below(40) < others_in_40 {
        true => OTHERS[rng.below(10) as usize].into(),
        false => (rng.below(50) as i64 - 9).to_string().into_bytes(),
    }
}

fn page(set: &dyn Set, cursor: u64, limit: usize) -> (Option<u64>, Vec<Vec<u8>>) {
    let mut members = Vec::new();
    (set.scan(cursor, limit, &mut |member| members.push(member.to_vec())), members)
}

#[test]
fn a_set_of_integers_reads_like_a_set_of_strings() {
    assert_eq!(size_of::<Option<Collection>>(), 24, "the form of a set takes no room of its own");
    let (order, rng) = (Keyspace::new([1, 2]).placement.members(), &mut Rng::new(1));
    let (mut set, mut strings, mut binary_steps) = (SetValue::default(), StringSet::default(), 0);
    for step in 0..3000 {
        let is_adding = rng.below(10) < [9, 5, 0][step / 50 % 3];
        let members: Vec<_> =
            (0..=rng.below(5)).map(|_| member(rng, if is_adding { 1 } else { 15 })).collect();
        let members: Vec<_> = members.iter().map(Vec::as_slice).collect();
        if is_adding {
            assert_eq!(set.add_all(&members, order), strings.add_all(&members, order));
        } else {
            assert_eq!(
                set.remove_all(&members, order),
                members.iter().filter(|it| strings.remove(it)).count()
            );
        }
        set.normalize();
        strings.normalize();
        set.check(order);
        binary_steps += usize::from(matches!(set, SetValue::Integers(_)));
        assert!(members.iter().all(|member| set.as_set().contains(member) == strings.contains(member)));
        assert_eq!(set.encoding(&Encodings::default()), strings.encoding(&Encodings::default()));
        let (rank, budget_bytes) = (rng.below(set.len() as u64 + 1) as usize, rng.below(400) as usize);
        let part = |set: &dyn Contents| {
            format!("{:?}", set.part(Cursor { rank, ..Cursor::default() }, budget_bytes))
        };
        assert_eq!(part(&set), part(&strings));
        let (next, limit) = (page(&strings, 0, 2).0.unwrap_or(1), rng.below(6) as usize);
        for cursor in [0, next, rng.below(1 << 53), u64::MAX] {
            assert_eq!(page(set.as_set(), cursor, limit), page(&strings, cursor, limit));
        }
        if step % 300 == 299 {
            (set, strings) = Default::default();
        }
    }
    assert!((1000..2900).contains(&binary_steps), "{binary_steps} steps");
}

#[test]
fn a_seeker_finds_what_a_lookup_finds_in_every_form() {
    let (order, rng) = (Keyspace::new([1, 2]).placement.members(), &mut Rng::new(2));
    let sets = [2, 30, 35, 200, 3000].map(|count| {
        let members = Vec::from_iter((0..count).map(|_| rng.below(2 * count).to_string()));
        let mut set = SetValue::default();
        set.add_all(&members, order);
        set
    });
    for (set, other) in sets.iter().flat_map(|set| sets.iter().map(move |other| (set, other))) {
        let (mut contains, mut common) = (other.as_set().seeker(), 0);
        set.as_set().walk_hashed(&mut |hash, member| {
            assert_eq!(contains(hash, &member), other.as_set().contains(&member));
            common += usize::from(other.as_set().contains(&member));
            true
        });
        for (operation, count) in [
            (SetOperation::Intersection, common),
            (SetOperation::Difference, set.len() - common),
            (SetOperation::Union, set.len() + other.len() - common),
        ] {
            let mut result = SetValue::combine(operation, vec![set, other], order);
            result.normalize();
            result.check(order);
            assert_eq!(result.len(), count);
        }
    }
}

#[test]
fn a_set_that_hovers_at_a_limit_keeps_its_form_and_is_accounted_like_a_loaded_set() {
    let order = Keyspace::new([1, 2]).placement.members();
    let all = Vec::from_iter((0..=COUNT_MAX as i64).map(|number| ((number - 9) * 99).to_string()));
    let is_binary = |set: &SetValue, count: usize| {
        let mut loaded = SetValue::default();
        loaded.add_all(&all[..count], order);
        set.check(order);
        assert_eq!(set.cost(), loaded.cost(), "{count} members");
        matches!(set, SetValue::Integers(_))
    };
    let mut set = SetValue::default();
    for count in 1..=all.len() {
        set.add_all(&all[count - 1..count], order);
        assert_eq!(is_binary(&set, count), (*COUNTS.start()..=COUNT_MAX).contains(&count));
    }
    for count in (1..all.len()).rev() {
        set.remove_all(&[all[count].as_bytes()], order);
        assert_eq!(is_binary(&set, count), COUNTS.contains(&count));
    }
}
