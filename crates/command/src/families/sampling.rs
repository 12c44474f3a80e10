//! Random sampling for HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP: their arguments, and the indexes to
//! return.
//!
//! The sample depends only on the seed and the collection's internal order, so all replicas pick the same
//! elements.

use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::REPLY_BYTES_MAX;
use base::Rng;
use base::meter::Meter;
use resp::{Protocol, Writer};
use std::collections::BTreeSet;

/// The arguments `[count [WITH…]]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SampleRequest {
    /// Positive: the number of distinct elements. Negative: the number of picks with replacement. `None`: one
    /// element.
    pub(crate) count: Option<i64>,
    /// WITHVALUES or WITHSCORES.
    pub(crate) with_values: bool,
}

impl SampleRequest {
    /// Parses the arguments. `option` is the name of the option that may follow the count.
    pub(crate) fn parse(args: &[&[u8]], option: &str) -> Result<Self, Error> {
        let Some(count) = args.first() else { return Ok(Self { count: None, with_values: false }) };
        let count = integer(count)?;
        if count == i64::MIN {
            return Err(Error::Other(
                "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
            ));
        }
        let with_values = match &args[1..] {
            [] => false,
            [arg] if is(arg, option) => true,
            _ => return Err(Error::Syntax),
        };
        if with_values && count.unsigned_abs() > i64::MAX as u64 / 2 {
            return Err(Error::Other("ERR value is out of range"));
        }
        Ok(Self { count: Some(count), with_values })
    }

    /// Writes the reply for a missing key.
    pub(crate) fn reply_empty(&self, reply: &mut Writer<'_>) {
        match self.count {
            None => reply.null(),
            Some(_) => reply.array(0),
        }
    }

    /// Writes the array header for `picks` elements, if the reply is an array.
    pub(crate) fn reply_header(&self, picks: usize, reply: &mut Writer<'_>) {
        match self.count {
            None => {}
            Some(_) if self.with_values && reply.protocol() == Protocol::Resp2 => reply.array(2 * picks),
            Some(_) => reply.array(picks),
        }
    }
}

/// An iterator over sampled indexes into a collection.
#[derive(Debug)]
pub(crate) enum Sample {
    /// Sampling with replacement.
    Repeated {
        /// The seeded generator.
        rng: Rng,
        /// The size of the collection.
        length: u64,
        /// The number of picks remaining.
        left: usize,
    },
    /// Distinct indexes, in ascending order.
    Distinct(std::collections::btree_set::IntoIter<usize>),
    /// All elements.
    All(std::ops::Range<usize>),
}

/// The minimum encoded size of an element in a reply.
const ELEMENT_BYTES_MIN: u64 = 6;

impl Sample {
    /// Samples as `request` specifies from `length` elements; `length` must not be zero.
    pub(crate) fn new(
        request: &SampleRequest,
        length: usize,
        seed: u64,
        meter: Meter<'_>,
    ) -> Result<Self, Error> {
        let rng = Rng::new(seed);
        match request.count {
            None => Ok(Sample::Repeated { rng, length: length as u64, left: 1 }),
            Some(count) if count < 0 => {
                let picks = count.unsigned_abs();
                if picks > REPLY_BYTES_MAX as u64 / ELEMENT_BYTES_MIN {
                    return Err(Error::ReplyTooLong);
                }
                Ok(Sample::Repeated { rng, length: length as u64, left: picks as usize })
            }
            Some(count) => Ok(match usize::try_from(count) {
                Ok(count) if count < length => {
                    meter.charge_elements(count)?;
                    Sample::Distinct(distinct(rng, count, length).into_iter())
                }
                _ => Sample::All(0..length),
            }),
        }
    }

    /// The number of indexes remaining.
    pub(crate) fn len(&self) -> usize {
        match self {
            Sample::Repeated { left, .. } => *left,
            Sample::Distinct(indexes) => indexes.len(),
            Sample::All(range) => range.len(),
        }
    }
}

impl Iterator for Sample {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        match self {
            Sample::Repeated { rng, length, left } => {
                *left = left.checked_sub(1)?;
                Some(rng.below(*length) as usize)
            }
            Sample::Distinct(indexes) => indexes.next(),
            Sample::All(range) => range.next(),
        }
    }
}

/// A uniformly random set of `count` distinct indexes below `length` (Floyd's algorithm, in Bentley, 1987).
fn distinct(mut rng: Rng, count: usize, length: usize) -> BTreeSet<usize> {
    let mut indexes = BTreeSet::new();
    for newest in length - count..length {
        let index = rng.below(newest as u64 + 1) as usize;
        indexes.insert(if indexes.contains(&index) { newest } else { index });
    }
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picks(count: i64, length: usize, seed: u64) -> Vec<usize> {
        let request = SampleRequest { count: Some(count), with_values: false };
        Sample::new(&request, length, seed, Meter::NONE).expect("it is no huge count").collect()
    }

    #[test]
    fn distinct_samples_are_uniform() {
        let mut seen = std::collections::BTreeMap::new();
        for seed in 0..6_000 {
            *seen.entry(picks(2, 4, seed)).or_insert(0) += 1;
        }
        assert_eq!(seen.len(), 6);
        assert!(seen.values().all(|count| (850..1150).contains(count)), "{seen:?}");
    }

    #[test]
    fn negative_count_repeats_and_large_count_returns_all() {
        assert_eq!(picks(-100, 1, 3), vec![0; 100]);
        let mut some = picks(-100, 5, 3);
        assert_eq!(some.len(), 100);
        some.sort_unstable();
        some.dedup();
        assert_eq!(some, [0, 1, 2, 3, 4]);
        assert_eq!(picks(i64::MAX, 3, 3), [0, 1, 2]);
        assert!(picks(0, 3, 3).is_empty());
    }

    #[test]
    fn oversized_count_is_rejected_before_sampling() {
        let request = SampleRequest { count: Some(-1_000_000_000), with_values: false };
        assert!(matches!(Sample::new(&request, 3, 1, Meter::NONE), Err(Error::ReplyTooLong)));
    }
}
