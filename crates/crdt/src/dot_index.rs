//! A membership test for the dots that a delta removes. The removal of a large key tests each of its
//! elements, and a binary search of so many dots would miss the processor's cache at most steps.

use alloc::vec::Vec;
use base::Dot;

/// The average number of dots in a bucket.
const DOTS_PER_BUCKET: usize = 4;

/// Dots that are sorted into buckets by a hash of their sequence numbers.
pub(crate) struct DotIndex<'a> {
    dots: &'a [Dot],
    /// The index in `dots` at which each bucket begins, except for the first bucket.
    starts: Vec<usize>,
}

impl<'a> DotIndex<'a> {
    /// Reorders `dots`, and indexes them. A few dots are a single bucket, which allocates nothing.
    pub(crate) fn new(dots: &'a mut [Dot]) -> Self {
        let buckets = (dots.len() / DOTS_PER_BUCKET).max(1);
        dots.sort_unstable_by_key(|dot| (bucket_of(*dot, buckets), *dot));
        let mut start = 0;
        let starts = Vec::from_iter((1..buckets).map(|bucket| {
            start += dots[start..].iter().take_while(|dot| bucket_of(**dot, buckets) < bucket).count();
            start
        }));
        Self { dots, starts }
    }

    /// Whether `dot` is one of the indexed dots.
    #[inline]
    pub(crate) fn contains(&self, dot: Dot) -> bool {
        let bucket = bucket_of(dot, self.starts.len() + 1);
        let start = bucket.checked_sub(1).map_or(0, |previous| self.starts[previous]);
        let end = self.starts.get(bucket).copied().unwrap_or(self.dots.len());
        self.dots[start..end].binary_search(&dot).is_ok()
    }
}

/// A dot's bucket, by Fibonacci hashing.
#[inline]
fn bucket_of(dot: Dot, buckets: usize) -> usize {
    let hash = dot.sequence.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((u128::from(hash) * buckets as u128) >> 64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{NodeId, Origin};

    #[test]
    fn the_index_has_exactly_its_dots() {
        let origins = [1, 2, 3].map(|node| Origin::unnumbered(NodeId(node), 1));
        for (count, stride) in [(0, 1), (1, 1), (7, 3), (8, 1), (1000, 1), (1000, 16), (300, 1 << 40)] {
            let dot = |number: u64, origin| Dot { origin, sequence: 1 + number * stride };
            let has = |number: u64, origin: usize| number < count && number % 3 != origin as u64;
            let all = || (0..count + 10).flat_map(|number| (0..3).map(move |origin| (number, origin)));
            let chosen = all().filter(|(number, origin)| has(*number, *origin));
            let mut dots = Vec::from_iter(chosen.map(|(number, origin)| dot(number, origins[origin])));
            let index = DotIndex::new(&mut dots);
            for (number, origin) in all() {
                assert_eq!(index.contains(dot(number, origins[origin])), has(number, origin), "{number}");
            }
        }
    }
}
