use super::*;
use crate::Rng;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::ops::Bound;

fn bounds(rng: &mut Rng, keys: u64) -> (Bound<u64>, Bound<u64>) {
    let start = rng.below(keys);
    let end = start + 1 + rng.below(keys / 4 + 1);
    [start, end]
        .map(|key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][rng.below(3) as usize])
        .into()
}

/// Takes each item from the front or from the back.
fn from_both_ends<I: DoubleEndedIterator>(mut items: I, mut rng: Rng) -> Vec<I::Item> {
    core::iter::from_fn(|| if rng.chance(1, 2) { items.next() } else { items.next_back() }).collect()
}

#[test]
fn a_map_agrees_with_a_b_tree() {
    for seed in 0..24 {
        let (mut rng, keys) = (Rng::new(seed), [8, 200, 3000][seed as usize % 3]);
        let (mut map, mut model) = (OrdMap::new(), BTreeMap::new());
        for step in 0..12_000 {
            // The map grows and shrinks in turns, and some seeds insert in ascending order.
            let key = if seed % 2 == 0 { rng.below(keys) } else { step % keys };
            let grows = (step / 3000 % 2 == 0) != rng.chance(1, 8);
            match rng.below(400) {
                0 => {
                    let (range, count) = (bounds(&mut rng, keys), rng.below(300) as usize);
                    let is_match = |key: &u64, _: &mut u64| !key.is_multiple_of(7);
                    assert!(
                        map.extract_if(range, is_match)
                            .take(count)
                            .eq(model.extract_if(range, is_match).take(count))
                    );
                }
                1 if !grows => {
                    map.retain(|_, value| *value % 5 != 0);
                    model.retain(|_, value| *value % 5 != 0);
                }
                2 if !grows && step % 4 == 0 => _ = (map.clear(), model.clear()),
                3..20 => {
                    let (range, ends) = (bounds(&mut rng, keys), Rng::new(step));
                    assert_eq!(map.range(range).len(), model.range(range).count());
                    assert_eq!(
                        from_both_ends(map.range(range), ends.clone()),
                        from_both_ends(model.range(range), ends)
                    );
                }
                20..30 => assert_eq!(map.pop_first(), model.pop_first()),
                30..200 if grows => assert_eq!(map.insert(key, step), model.insert(key, step)),
                _ if grows => {
                    let value = map.entry(key).and_modify(|value| *value += 1).or_insert(step);
                    assert_eq!(value, model.entry(key).and_modify(|value| *value += 1).or_insert(step));
                }
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            let probe = rng.below(keys);
            assert_eq!((map.len(), map.get(&probe)), (model.len(), model.get(&probe)));
            assert_eq!(
                (map.first_key_value(), map.last_key_value()),
                (model.first_key_value(), model.last_key_value())
            );
        }
        assert_eq!(format!("{map:?}"), format!("{model:?}"));
        assert!(map.iter_mut().eq(model.iter_mut()));
        assert_eq!(map, OrdMap::from_iter(model.into_iter().rev()), "equality doesn't depend on the leaves");
    }
}

#[test]
fn a_large_map_has_every_key_in_order() {
    // The multiplier is odd, so the keys are a permutation.
    let set =
        OrdSet::from_iter((0..1_u32 << 19).map(|number| number.wrapping_mul(2_654_435_761) % (1 << 19)));
    assert!(set.into_iter().eq(0..1 << 19));
}

#[test]
fn set_operations_agree_with_a_b_tree() {
    let mut rng = Rng::new(1);
    for _ in 0..200 {
        let [one, other] =
            [6, 150].map(|count| BTreeSet::from_iter((0..rng.below(count)).map(|_| rng.below(100))));
        let [own, own_other] = [&one, &other].map(|set| OrdSet::from_iter(set.iter().copied()));
        assert!(own.difference(&own_other).eq(one.difference(&other)));
        assert!(own_other.intersection(&own).eq(other.intersection(&one)));
        assert_eq!(own.is_subset(&own_other), one.is_subset(&other));
    }
}
