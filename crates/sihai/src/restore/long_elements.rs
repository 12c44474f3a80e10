//! The order in which a restore sends the keys that have long elements.
//!
//! An element, such as a hash field or a JSON document, travels in one request. Under a memory cap, the limit
//! of a request falls as the nodes fill. So an element that the original cluster took early may be refused
//! late in a restore. The restore then starts again, and sends the longest elements first.

use super::cluster::Cluster;
use crate::load::demand::{element_limits_command, element_limits_in};
use crate::load::plan::CHUNK_BYTES;
use base::{OrdMap, OrdSet};
use catalog::forecast::Addition;
use catalog::state::databases::Mode;

/// The limit of a request on a full node is above one part in this many of the limit on an empty node.
const LIMIT_RANGE: usize = 8;

/// Keys are sent in *rounds*, by the length of their longest element. There are this many rounds for each
/// doubling of that length, so the lengths within a round differ by at most about a fifth.
const ROUNDS_PER_DOUBLING: f64 = 4.0;

/// The parts of a backup that have long elements, and the longest element of each database.
#[derive(Debug, Default)]
pub(super) struct LongElements {
    /// For each round, the parts of the backup that have a key of that round.
    parts: OrdMap<u32, OrdSet<usize>>,
    /// The length of the longest element of each destination, with the mode of that destination.
    longest: OrdMap<u32, (Mode, usize)>,
}

/// The round of a key whose longest element has this length. Higher rounds are sent first.
pub(super) fn round_of(length: usize) -> u32 {
    ((length as f64).log2() * ROUNDS_PER_DOUBLING) as u32
}

impl LongElements {
    /// Records a key of this part and database, whose longest element has this length.
    pub(super) fn add(&mut self, part: usize, (database, mode): (u32, Mode), length: usize) {
        self.parts.entry(round_of(length)).or_default().insert(part);
        let (_, longest) = self.longest.entry(database).or_insert((mode, 0));
        *longest = length.max(*longest);
    }

    /// The rounds that must go before all other keys, in order, each with the parts that have its keys.
    pub(super) fn rounds(&self) -> impl Iterator<Item = (u32, &OrdSet<usize>)> {
        let lowest = round_of(self.length_max() / LIMIT_RANGE);
        self.parts.range(lowest..).rev().map(|(round, parts)| (*round, parts))
    }

    /// Whether another order can help: an element is longer than an ordinary request, and a node without data
    /// would take every element.
    pub(super) fn can_order_help(&self, cluster: &mut Cluster) -> Result<bool, String> {
        let nothing =
            |&(mode, _): &(Mode, usize)| Addition { database: None, mode, slot_bytes: OrdMap::new() };
        let command = element_limits_command(Vec::from_iter(self.longest.values().map(nothing)));
        let reply = cluster.call(&Vec::from_iter(command.iter().map(Vec::as_slice)))?;
        let mut databases = self.longest.values().zip(element_limits_in(&reply));
        Ok(self.length_max() > CHUNK_BYTES
            && databases.all(|((_, length), limits)| *length as u64 <= limits.when_empty))
    }

    fn length_max(&self) -> usize {
        self.longest.values().map(|(_, length)| *length).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_elements_go_first_and_short_ones_get_no_round() {
        let mut long = LongElements::default();
        for (part, length) in [(1, 9 << 20), (2, 12 << 20), (3, 0), (3, 1 << 20), (4, (9 << 20) + 1)] {
            long.add(part, (0, Mode::Consistent), length);
        }
        let parts = Vec::from_iter(long.rounds().map(|(_, parts)| Vec::from_iter(parts.iter().copied())));
        assert_eq!(parts, [vec![2], vec![1, 4]]);
    }
}
