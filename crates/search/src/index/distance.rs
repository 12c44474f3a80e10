//! Distances between vectors.
//!
//! A search compares *ranking distances*. They have the same order as the true distances, even where the true
//! distances would overflow or round to the same number. [`Space::reported`] gives the distance that a client
//! sees.
//!
//! Invariant: every processor computes the same bits. Each of `SUMS` partial sums takes its elements in
//! order, without fused multiplication. The compiler may only choose how many partial sums one instruction
//! handles.

use super::array::Id;
use crate::schema::{Element, Metric, VectorOptions};
use prefetch_index::prefetch_index;
use std::ops::{Add, Mul, RangeInclusive, Sub};
use std::sync::Arc;

/// Enough independent sums to hide the latency of an addition.
const SUMS: usize = 32;

/// The magnitudes of sums that have lost nothing to overflow or underflow, in each precision.
const SINGLE_SUMS: RangeInclusive<f32> = 1e-30..=f32::MAX;
const DOUBLE_SUMS: RangeInclusive<f64> = 1e-300..=1e300;

/// Below this cosine distance, subtracting from 1 has cancelled too many digits.
const COSINE_DISTANCE_MIN: f32 = 1e-3;

/// The bits of a single-precision number, or half of those of a double. Vectors are stored as words, so that
/// the store and the graph are the same code for all types.
pub(crate) type Word = u32;

/// The metric and the precision of one field. FLOAT16 is compared in single precision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    metric: Metric,
    is_double: bool,
}

trait Float:
    Copy + PartialOrd + From<f32> + Add<Output = Self> + Sub<Output = Self> + Mul<Output = Self>
{
}

impl Float for f32 {}
impl Float for f64 {}

impl Space {
    pub(crate) fn of(options: VectorOptions) -> Self {
        Self { metric: options.metric, is_double: options.element == Element::Float64 }
    }

    /// The number of words in a prepared vector.
    pub(crate) fn words(self, dimensions: usize) -> usize {
        dimensions << usize::from(self.is_double)
    }

    /// Converts a vector to the form in which it is stored and compared. For the cosine metric, that form has
    /// unit length.
    pub(crate) fn prepare(self, vector: &[f64]) -> Arc<[Word]> {
        let mut vector = vector.to_vec();
        if self.metric == Metric::Cosine {
            normalize(&mut vector);
        }
        // Adding zero gives -0 the bits of 0, so that equal vectors have equal words.
        let numbers = vector.iter().map(|number| number + 0.0);
        match self.is_double {
            true => numbers.map(f64::to_bits).flat_map(|bits| [bits as Word, (bits >> 32) as Word]).collect(),
            false => numbers.map(|number| (number as f32).to_bits()).collect(),
        }
    }

    /// The ranking distance between prepared vectors.
    #[inline]
    pub(crate) fn distance(self, one: &[Word], other: &[Word]) -> f64 {
        #[cfg(target_arch = "x86_64")]
        if std::arch::is_x86_feature_detected!("avx2") {
            #[expect(unsafe_code, reason = "the only way to choose instructions at run time")]
            // SAFETY: the processor has the one feature that the function requires.
            return unsafe { self.with_avx2(one, other) };
        }
        self.portable(one, other)
    }

    /// Converts a ranking distance to the distance that Redis reports: the squared distance for L2, and 1
    /// minus the inner product for the other metrics.
    pub(crate) fn reported(self, ranking: f64) -> f64 {
        let sum = match ranking.abs() {
            size if size > *DOUBLE_SUMS.end() => f64::INFINITY.copysign(ranking),
            size if size < *DOUBLE_SUMS.start() => 0.0,
            _ => ranking,
        };
        self.round(if self.metric == Metric::InnerProduct { 1.0 + sum } else { sum })
    }

    /// Rounds a distance or a radius to the precision of the vectors, if it is within the range of their
    /// type.
    pub(crate) fn round(self, distance: f64) -> f64 {
        let single = distance as f32;
        if !self.is_double && single.is_normal() { single.into() } else { distance }
    }

    /// Visits each of a few vectors with its distance from `query`. The first cache lines of all vectors are
    /// prefetched together, which overlaps their TLB misses. The rest of each vector is prefetched while the
    /// previous vector is compared.
    #[inline]
    pub(crate) fn for_each_distance(
        self,
        query: &[Word],
        batch: &[(Id, &[Word])],
        mut visit: impl FnMut(Id, f64),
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
    fn with_avx2(self, one: &[Word], other: &[Word]) -> f64 {
        self.portable(one, other)
    }

    #[inline(always)]
    fn portable(self, one: &[Word], other: &[Word]) -> f64 {
        if self.is_double {
            let (one, other) = (one.as_chunks().0, other.as_chunks().0);
            let sum = self.metric.sum(one, other, double);
            return if DOUBLE_SUMS.contains(&sum.abs()) { sum } else { self.metric.extreme(one, other, sum) };
        }
        let sum = self.metric.sum(one, other, f32::from_bits);
        if SINGLE_SUMS.contains(&sum.abs()) {
            return sum.into();
        }
        self.metric.sum(one, other, |word| f64::from(f32::from_bits(word)))
    }
}

impl Metric {
    /// The ranking distance, computed in the precision of `N`. For the inner product it is the negated
    /// product, since adding 1 would make all small products equal.
    #[inline(always)]
    fn sum<E: Copy, N: Float>(self, one: &[E], other: &[E], number: impl Fn(E) -> N + Copy) -> N {
        let mut factor = N::from(1.0);
        if self != Metric::L2 {
            let product = sum(one, other, |x, y| number(x) * number(y));
            if self == Metric::InnerProduct {
                return N::from(0.0) - product;
            }
            let distance = N::from(1.0) - product;
            if distance >= N::from(COSINE_DISTANCE_MIN) {
                return distance;
            }
            // Between unit vectors, the cosine distance is half the squared Euclidean distance.
            factor = N::from(0.5);
        }
        factor * sum(one, other, |x, y| (number(x) - number(y)) * (number(x) - number(y)))
    }

    /// The ranking distance of doubles whose `plain` sum is outside of `DOUBLE_SUMS`. Beyond those bounds, a
    /// ranking distance follows the logarithm of the true sum, which a double can hold.
    #[cold]
    fn extreme(self, one: &[[Word; 2]], other: &[[Word; 2]], plain: f64) -> f64 {
        // The square roots of the terms, with the terms' signs, neither overflow nor underflow.
        let roots = one.iter().zip(other).map(|(x, y)| (double(*x), double(*y))).map(|(x, y)| match self {
            Metric::L2 => (x - y).abs().min(f64::MAX),
            Metric::Cosine => (x - y).abs() * std::f64::consts::FRAC_1_SQRT_2,
            Metric::InnerProduct => (x.abs().sqrt() * y.abs().sqrt()).copysign(-x * y),
        });
        let largest = largest(roots.clone());
        // If the terms have a usual size, the sum is small only because they cancel each other, and it is
        // valid.
        if largest == 0.0 || (1e-140..=1e140).contains(&largest) {
            return plain;
        }
        let scaled: f64 = roots.map(|root| root / largest).map(|root| root * root.abs()).sum();
        if scaled == 0.0 {
            return 0.0;
        }
        let (logarithm, (min, max)) =
            (2.0 * libm::log(largest) + libm::log(scaled.abs()), DOUBLE_SUMS.into_inner());
        let size = match (logarithm - libm::log(max), libm::log(min) - logarithm) {
            (above @ 0.0.., _) => max * (1.0 + above),
            (_, below @ 0.0..) => min / (1.0 + below),
            _ => libm::exp(logarithm),
        };
        size.copysign(scaled)
    }
}

/// The steps that computing one distance costs.
pub(crate) fn steps(vector: &[Word]) -> usize {
    3 + vector.len() / SUMS
}

#[inline(always)]
fn double([low, high]: [Word; 2]) -> f64 {
    f64::from_bits(u64::from(low) | u64::from(high) << 32)
}

/// The greatest magnitude among some numbers.
fn largest(numbers: impl Iterator<Item = f64>) -> f64 {
    numbers.fold(0.0, |largest, number| largest.max(number.abs()))
}

/// Gives a vector the length 1, unless it is zero.
fn normalize(vector: &mut [f64]) {
    // The squares of very large or very small numbers would leave the range of a double.
    let largest = largest(vector.iter().copied());
    if largest > 0.0 {
        vector.iter_mut().for_each(|number| *number /= largest);
        let length = sum(vector, vector, |x, y| x * y).sqrt();
        vector.iter_mut().for_each(|number| *number /= length);
    }
}

#[inline(always)]
fn sum<E: Copy, N: Float>(one: &[E], other: &[E], term: impl Fn(E, E) -> N) -> N {
    let ((one, one_rest), (other, other_rest)) = (one.as_chunks::<SUMS>(), other.as_chunks::<SUMS>());
    let mut sums = [N::from(0.0); SUMS];
    for (one, other) in one.iter().zip(other) {
        for at in 0..SUMS {
            sums[at] = sums[at] + term(one[at], other[at]);
        }
    }
    let rest = one_rest.iter().zip(other_rest).fold(N::from(0.0), |sum, (x, y)| sum + term(*x, *y));
    fold(&sums) + rest
}

/// Adds up the partial sums. Inlining this would keep the compiler from holding the sums in vector registers.
#[inline(never)]
fn fold<N: Float>(sums: &[N; SUMS]) -> N {
    let eight: [N; 8] = std::array::from_fn(|at| (sums[at] + sums[at + 8]) + (sums[at + 16] + sums[at + 24]));
    ((eight[0] + eight[4]) + (eight[2] + eight[6])) + ((eight[1] + eight[5]) + (eight[3] + eight[7]))
}

#[cfg(test)]
mod tests {
    use super::Space;
    use crate::schema::Metric;

    #[test]
    fn all_instruction_sets_give_the_same_bits() {
        let rng = &mut base::Rng::new(1);
        for dimensions in [1, 31, 32, 33, 384, 1000] {
            let vectors = [(); 2]
                .map(|()| Vec::from_iter((0..dimensions).map(|_| rng.below(2001) as f64 / 1000.0 - 1.0)));
            let exact: f64 = vectors[0].iter().zip(&vectors[1]).map(|(x, y)| (x - y).powi(2)).sum();
            for (is_double, error) in [(false, 1e-5), (true, 1e-13)] {
                for metric in [Metric::Cosine, Metric::L2, Metric::InnerProduct] {
                    let space = Space { metric, is_double };
                    let [one, other] = vectors.each_ref().map(|vector| space.prepare(vector));
                    let distance = space.distance(&one, &other);
                    assert_eq!(distance.to_bits(), space.portable(&one, &other).to_bits());
                    assert!(metric != Metric::L2 || (distance - exact).abs() <= exact * error);
                }
            }
        }
    }
}
