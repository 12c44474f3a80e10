//! Sorting by an integer prefix of the order, such as a hash or a score. The sort moves and compares only
//! integers, which is faster than comparing large items through their pointers.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Sorts items by `prefix`, and items with equal prefixes by `compare`. The sort is stable, and merges sorted
/// runs in linear time.
pub fn sort_by_prefix<T>(items: &mut [T], prefix: impl Fn(&T) -> u64, compare: impl Fn(&T, &T) -> Ordering) {
    // The low half of each number is the index of the item that belongs at that number's place.
    let numbered =
        items.iter().zip(0..).map(|(item, index): (_, u128)| u128::from(prefix(item)) << 64 | index);
    let mut order = sorted(numbered.collect());
    for start in 0..items.len() {
        // Follow one cycle of the permutation. A place that has its item points at itself.
        let mut at = start;
        loop {
            let from = core::mem::replace(&mut order[at], at as u128) as u64 as usize;
            if from == start {
                break;
            }
            items.swap(at, from);
            at = from;
        }
    }
    for ties in items.chunk_by_mut(|a, b| prefix(a) == prefix(b)) {
        ties.sort_by(&compare);
    }
}

/// An integer that sorts as `number` does under [`f64::total_cmp`].
#[inline]
pub fn float_prefix(number: f64) -> u64 {
    let bits = number.to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// Sorts numbers. The function isn't generic, so that all callers share one compiled sort.
fn sorted(mut numbers: Vec<u128>) -> Vec<u128> {
    numbers.sort();
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn sorting_by_a_prefix_equals_a_stable_sort() {
        const NUMBERS: [f64; 7] = [f64::NEG_INFINITY, -1.5, -0.0, 0.0, f64::MIN_POSITIVE, 2.0, f64::INFINITY];
        let mut rng = Rng::new(1);
        for count in 0..200 {
            let item = |index| (NUMBERS[rng.below(7) as usize], rng.below(4), index);
            let mut items: Vec<(f64, u64, usize)> = (0..count).map(item).collect();
            let mut expected = items.clone();
            expected.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
            sort_by_prefix(&mut items, |item| float_prefix(item.0), |a, b| a.1.cmp(&b.1));
            assert_eq!(items, expected);
        }
    }
}
