//! Distances between vectors.
//!
//! Invariant: every processor computes the same bits. Each of `SUMS` partial sums takes its elements in
//! order, without fused multiplication, and the compiler may only choose how many of them an instruction
//! holds.

use super::array::Id;
use crate::schema::Metric;
use prefetch_index::prefetch_index;
use std::sync::Arc;

/// Enough independent sums to hide the latency of an addition.
const SUMS: usize = 32;

impl Metric {
    /// The form in which vectors are stored and compared: for the cosine, of unit length.
    pub(crate) fn prepare(self, vector: &[f32]) -> Arc<[f32]> {
        let length = vector.iter().map(|element| f64::from(*element).powi(2)).sum::<f64>().sqrt();
        let scale = if self == Metric::Cosine && length > 0.0 { length } else { 1.0 };
        vector.iter().map(|element| (f64::from(*element) / scale) as f32).collect()
    }

    /// The distance between prepared vectors, as in Redis: L2 is squared, and the others are 1 less the
    /// inner product.
    #[inline]
    pub(crate) fn distance(self, one: &[f32], other: &[f32]) -> f32 {
        #[cfg(target_arch = "x86_64")]
        if std::arch::is_x86_feature_detected!("avx2") {
            #[expect(unsafe_code, reason = "the only way to choose instructions at run time")]
            // SAFETY: the processor has the one feature that the function requires.
            return unsafe { self.with_avx2(one, other) };
        }
        self.portable(one, other)
    }

    /// Visits each of a few vectors with its distance from `query`. Their first lines are loaded together,
    /// which overlaps the misses of the TLB, and the rest of each while the one before it is compared.
    #[inline]
    pub(crate) fn for_each_distance(
        self,
        query: &[f32],
        batch: &[(Id, &[f32])],
        mut visit: impl FnMut(Id, f32),
    ) {
        batch.iter().for_each(|(_, vector)| prefetch_index(vector, 0));
        for (at, (item, vector)) in batch.iter().enumerate() {
            if let Some((_, next)) = batch.get(at + 1) {
                keyspace::prefetch::prefetch_slice(next);
            }
            visit(*item, self.distance(query, vector));
        }
    }

    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2")]
    fn with_avx2(self, one: &[f32], other: &[f32]) -> f32 {
        self.portable(one, other)
    }

    #[inline(always)]
    fn portable(self, one: &[f32], other: &[f32]) -> f32 {
        let distance = match self {
            Metric::L2 => sum(one, other, |x, y| (x - y) * (x - y)),
            Metric::InnerProduct => 1.0 - sum(one, other, |x, y| x * y),
            Metric::Cosine => (1.0 - sum(one, other, |x, y| x * y)).max(0.0),
        };
        // Products can overflow in both directions.
        if distance.is_nan() { f32::INFINITY } else { distance }
    }
}

/// The cost of one distance.
pub(crate) fn steps(vector: &[f32]) -> usize {
    3 + vector.len() / SUMS
}

#[inline(always)]
fn sum(one: &[f32], other: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let ((one, one_rest), (other, other_rest)) = (one.as_chunks::<SUMS>(), other.as_chunks::<SUMS>());
    let mut sums = [0.0; SUMS];
    for (one, other) in one.iter().zip(other) {
        for at in 0..SUMS {
            sums[at] += term(one[at], other[at]);
        }
    }
    let rest: f32 = one_rest.iter().zip(other_rest).map(|(x, y)| term(*x, *y)).sum();
    fold(&sums) + rest
}

/// Adds the partial sums. Inlined, it would keep the compiler from holding them in vector registers.
#[inline(never)]
fn fold(sums: &[f32; SUMS]) -> f32 {
    let eight: [f32; 8] =
        std::array::from_fn(|at| (sums[at] + sums[at + 8]) + (sums[at + 16] + sums[at + 24]));
    ((eight[0] + eight[4]) + (eight[2] + eight[6])) + ((eight[1] + eight[5]) + (eight[3] + eight[7]))
}

#[cfg(test)]
mod tests {
    use crate::schema::Metric;

    #[test]
    fn all_instruction_sets_give_the_same_bits() {
        let rng = &mut base::Rng::new(1);
        for dimensions in [1, 31, 32, 33, 384, 1000] {
            let [one, other] = [(); 2]
                .map(|()| Vec::from_iter((0..dimensions).map(|_| rng.below(2001) as f32 / 1000.0 - 1.0)));
            for metric in [Metric::Cosine, Metric::L2, Metric::InnerProduct] {
                assert_eq!(metric.distance(&one, &other).to_bits(), metric.portable(&one, &other).to_bits());
            }
            let exact: f64 = one.iter().zip(&other).map(|(x, y)| f64::from(x - y).powi(2)).sum();
            assert!((f64::from(Metric::L2.distance(&one, &other)) - exact).abs() <= exact * 1e-5);
        }
    }
}
