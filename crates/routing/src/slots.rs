//! The slot map. Each split adds a boundary and raises the map's epoch; no boundary is ever removed.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, OrdMap, OrdSet, Slot, slot_of};
use core::fmt;

const SLOTS: usize = Slot::COUNT as usize;

/// The group that owns each slot.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotMap {
    epoch: u64,
    /// The group of each slot. Ids are at most [`SlotMap::GROUP_MAX`], so 16 bits suffice.
    /// Shared, because every optimistic transaction has a copy of the map.
    groups: Arc<[u16; SLOTS]>,
    /// The contents of `groups` as ranges with one owner each. Finding them would take a pass over all slots.
    ranges: Arc<[(SlotRange, GroupId)]>,
}

/// A contiguous, inclusive range of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange {
    /// The first slot.
    pub first: Slot,
    /// The last slot, not before the first.
    pub last: Slot,
}

/// The reason a set of ranges isn't a valid map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotMapError {
    /// The range ends before it begins.
    Reversed(SlotRange),
    /// The slot is in two ranges.
    Overlap(Slot),
    /// The slot is in no range.
    Missing(Slot),
    /// The group can't own slots: it is the meta group, or above [`SlotMap::GROUP_MAX`].
    NotAShard(GroupId),
}

impl SlotMap {
    /// The highest group id that may own slots.
    pub const GROUP_MAX: GroupId = GroupId(u16::MAX as u32);

    /// A map that gives each of the groups 1 to `shards` one contiguous range. Their sizes differ by at most
    /// one.
    ///
    /// # Panics
    /// If `shards` is zero or exceeds the number of slots.
    pub fn even(epoch: u64, shards: u32) -> Self {
        assert!((1..=u32::from(Slot::COUNT)).contains(&shards), "from one shard to one for every slot");
        let mut groups = empty();
        for shard in 1..=shards {
            let SlotRange { first, last } =
                Self::even_range(GroupId(shard), shards).expect("it is one of them");
            // There are no more groups than slots, so the id fits.
            groups[first.number().into()..=last.number().into()].fill(shard as u16);
        }
        Self::new(epoch, groups)
    }

    /// The range that `SlotMap::even` gives to this group among `shards` shards, if the group is one of them.
    pub fn even_range(GroupId(shard): GroupId, shards: u32) -> Option<SlotRange> {
        let end_of = |shard| (shard * SLOTS as u32 / shards) as u16;
        (1..=shards).contains(&shard).then(|| SlotRange::new(end_of(shard - 1), end_of(shard) - 1))?
    }

    /// A map in which one group owns all slots.
    ///
    /// # Panics
    /// If that group can't own slots.
    pub fn all_to(epoch: u64, group: GroupId) -> Self {
        let owner = u16::try_from(group.0).ok().filter(|&owner| owner != UNASSIGNED);
        let mut groups = empty();
        groups.fill(owner.expect("a group from 1 to SlotMap::GROUP_MAX"));
        Self::new(epoch, groups)
    }

    /// Builds a map from ranges in any order, which must cover every slot exactly once.
    pub fn from_ranges(
        epoch: u64,
        ranges: impl IntoIterator<Item = (SlotRange, GroupId)>,
    ) -> Result<Self, SlotMapError> {
        let mut groups = empty();
        for (range, group) in ranges {
            let Some(owner) = u16::try_from(group.0).ok().filter(|&owner| owner != UNASSIGNED) else {
                return Err(SlotMapError::NotAShard(group));
            };
            if range.last < range.first {
                return Err(SlotMapError::Reversed(range));
            }
            for slot in range.slots() {
                let entry = &mut groups[usize::from(slot.number())];
                if *entry != UNASSIGNED {
                    return Err(SlotMapError::Overlap(slot));
                }
                *entry = owner;
            }
        }
        match all_slots().find(|slot| groups[usize::from(slot.number())] == UNASSIGNED) {
            Some(slot) => Err(SlotMapError::Missing(slot)),
            None => Ok(Self::new(epoch, groups)),
        }
    }

    /// Whether a shard has been split since the cluster was created.
    pub fn has_splits(&self) -> bool {
        self.epoch > 1
    }

    /// The map in which `child` has the slots from `at` to the end of the range that contains `at`.
    ///
    /// # Panics
    /// If `child` can't own slots.
    #[must_use]
    pub fn with_split(&self, at: Slot, child: GroupId) -> Self {
        let (mut groups, from) = (empty(), usize::from(at.number()));
        groups.copy_from_slice(&self.groups[..]);
        let count = groups[from..].iter().take_while(|owner| **owner == groups[from]).count();
        groups[from..from + count].fill(u16::try_from(child.0).expect("a group up to SlotMap::GROUP_MAX"));
        Self::new(self.epoch + 1, groups)
    }

    /// Each shard's last slot. An operation on a whole database carries these to state the range that it
    /// expects each shard to have. Empty until the first split.
    pub fn last_slots(&self) -> OrdMap<GroupId, Slot> {
        self.ranges().take_while(|_| self.has_splits()).map(|(range, group)| (group, range.last)).collect()
    }

    /// The group that owns `slot`.
    #[inline]
    pub fn group_of(&self, slot: Slot) -> GroupId {
        // The mask is a no-op for a valid slot, but eliminates the bounds check.
        GroupId(u32::from(self.groups[usize::from(slot.number()) & (SLOTS - 1)]))
    }

    /// The group that owns the slot of `key`.
    #[inline]
    pub fn group_of_key(&self, key: &[u8]) -> GroupId {
        self.group_of(slot_of(key))
    }

    /// The maximal contiguous ranges with a single owner, in slot order.
    pub fn ranges(&self) -> impl Iterator<Item = (SlotRange, GroupId)> + '_ {
        self.ranges.iter().copied()
    }

    /// The ranges that `group` owns, in slot order.
    pub fn ranges_of(&self, group: GroupId) -> impl Iterator<Item = SlotRange> + '_ {
        self.ranges().filter(move |(_, owner)| *owner == group).map(|(range, _)| range)
    }

    /// All groups that own slots.
    pub fn groups(&self) -> OrdSet<GroupId> {
        self.ranges().map(|(_, group)| group).collect()
    }

    fn new(epoch: u64, groups: Box<[u16; SLOTS]>) -> Self {
        let ranges = groups.chunk_by(|a, b| a == b).scan(0u16, |next, run| {
            let first = *next;
            *next += run.len() as u16;
            let range = SlotRange { first: Slot::of_hash(first), last: Slot::of_hash(*next - 1) };
            Some((range, GroupId(u32::from(run[0]))))
        });
        Self { epoch, ranges: ranges.collect(), groups: groups.into() }
    }
}

impl SlotRange {
    /// The range `first..=last`, or `None` if it is reversed or either number isn't a slot.
    pub fn new(first: u16, last: u16) -> Option<Self> {
        let (first, last) = (Slot::new(first)?, Slot::new(last)?);
        (first <= last).then_some(Self { first, last })
    }

    /// The number of slots.
    pub fn count(self) -> u16 {
        self.last.number() - self.first.number() + 1
    }

    /// Whether `slot` is in this range.
    #[inline]
    pub fn contains(self, slot: Slot) -> bool {
        (self.first..=self.last).contains(&slot)
    }

    /// The slots below `at`, and the others; `None` if either part would be empty.
    pub fn cut(self, at: Slot) -> Option<(Self, Self)> {
        Some((
            Self::new(self.first.number(), at.number().checked_sub(1)?)?,
            Self::new(at.number(), self.last.number())?,
        ))
    }

    /// The range's slots, in order.
    pub fn slots(self) -> impl Iterator<Item = Slot> {
        (self.first.number()..=self.last.number()).map(Slot::of_hash)
    }
}

/// Marks a slot without an owner. Group 0 is the meta group, which never owns slots.
const UNASSIGNED: u16 = 0;

fn empty() -> Box<[u16; SLOTS]> {
    // Allocate directly on the heap instead of moving an array there.
    let table: Result<Box<[u16; SLOTS]>, _> = vec![UNASSIGNED; SLOTS].into_boxed_slice().try_into();
    table.unwrap_or_else(|_| unreachable!("the table has a place for every slot"))
}

fn all_slots() -> impl Iterator<Item = Slot> {
    (0..Slot::COUNT).map(Slot::of_hash)
}

impl Encode for SlotRange {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u16(self.first.number());
        to.u16(self.last.number());
    }
}

impl Decode for SlotRange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Self::new(from.u16()?, from.u16()?).ok_or(DecodeError::Invalid("a range of slots"))
    }
}

impl Encode for SlotMap {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.epoch);
        to.u16(self.ranges().count() as u16);
        for (range, group) in self.ranges() {
            range.encode(to);
            to.u32(group.0);
        }
    }
}

impl Decode for SlotMap {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        const BAD: DecodeError = DecodeError::Invalid("a map of slots");
        let epoch = from.u64()?;
        let count = from.u16()?;
        let mut ranges = Vec::with_capacity(usize::from(count).min(from.remaining() / 8));
        for _ in 0..count {
            let range = SlotRange::new(from.u16()?, from.u16()?).ok_or(BAD)?;
            ranges.push((range, GroupId(from.u32()?)));
        }
        Self::from_ranges(epoch, ranges).map_err(|_| BAD)
    }
}

impl fmt::Debug for SlotMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlotMap {{ epoch: {}", self.epoch)?;
        for (range, group) in self.ranges() {
            write!(f, ", {range}: {}", group.0)?;
        }
        write!(f, " }}")
    }
}

impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl fmt::Display for SlotMapError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotMapError::Reversed(range) => {
                write!(f, "the range from slot {} to {} ends before it begins", range.first, range.last)
            }
            SlotMapError::Overlap(slot) => write!(f, "slot {slot} is given to two groups"),
            SlotMapError::Missing(slot) => write!(f, "slot {slot} is given to no group"),
            SlotMapError::NotAShard(group) => write!(f, "{group} can't own slots"),
        }
    }
}

impl core::error::Error for SlotMapError {}

/// The slot at which a split divides `weights` most evenly. `weights` must be in slot order. `None` unless
/// each side gets at least a quarter of `total`.
pub fn median_cut(weights: &[(Slot, u64)], total: u64) -> Option<Slot> {
    let (sum, mut below) = (weights.iter().map(|(_, weight)| weight).sum::<u64>(), 0);
    let cuts = weights.windows(2).filter_map(|pair| {
        below += pair[0].1;
        (pair[0].0 < pair[1].0).then_some((below.min(sum - below), pair[1].0))
    });
    cuts.max().filter(|(smaller, _)| *smaller >= total.div_ceil(4).max(1)).map(|(_, at)| at)
}

#[cfg(test)]
mod tests {
    use super::{SlotMap, SlotMapError, SlotRange};
    use alloc::format;
    use alloc::vec;
    use alloc::vec::Vec;
    use base::codec::{Decode, DecodeError, Encode};
    use base::{GroupId, Rng, Slot, slot_of};
    use bytes::Bytes;

    fn range(first: u16, last: u16) -> SlotRange {
        SlotRange::new(first, last).expect("slots in order")
    }

    #[test]
    fn even_map_has_contiguous_balanced_ranges() {
        for shards in [1, 2, 3, 7, 16, 100, 1000, 16_383, 16_384] {
            let map = SlotMap::even(1, shards);
            let ranges: Vec<_> = map.ranges().collect();
            assert_eq!(ranges.len(), shards as usize);
            assert!(ranges.iter().zip(1..).all(|((_, group), number)| group.0 == number));
            let counts = ranges.iter().map(|(range, _)| range.count());
            let (least, most) = (counts.clone().min().unwrap(), counts.clone().max().unwrap());
            assert!(most - least <= 1, "{shards} shards with {least} to {most} slots");
            assert_eq!(counts.map(u32::from).sum::<u32>(), 16_384);
        }
    }

    #[test]
    fn key_maps_to_the_group_of_its_slot() {
        let map = SlotMap::even(1, 16);
        assert_eq!(slot_of(b"foo").number(), 12_182);
        assert_eq!(map.group_of_key(b"foo"), GroupId(12));
        assert_eq!(map.group_of(Slot::of_hash(0)), GroupId(1));
        assert_eq!(map.group_of(Slot::of_hash(16_383)), GroupId(16));
        assert_eq!(map.ranges_of(GroupId(2)).collect::<Vec<_>>(), vec![range(1024, 2047)]);
        assert_eq!(map.ranges_of(GroupId::META).count(), 0);
    }

    #[test]
    fn gaps_and_overlaps_are_rejected() {
        let one = GroupId(1);
        let made = |ranges: &[(SlotRange, GroupId)]| SlotMap::from_ranges(1, ranges.iter().copied());
        assert_eq!(
            made(&[(range(0, 9), one)]).unwrap_err(),
            SlotMapError::Missing(Slot::new(10).expect("a slot"))
        );
        assert_eq!(
            made(&[(range(0, 16_383), one), (range(7, 7), GroupId(2))]).unwrap_err(),
            SlotMapError::Overlap(Slot::new(7).expect("a slot"))
        );
        for group in [GroupId::META, GroupId(65_536)] {
            assert_eq!(made(&[(range(0, 16_383), group)]).unwrap_err(), SlotMapError::NotAShard(group));
        }
        let backwards = SlotRange { first: Slot::of_hash(9), last: Slot::of_hash(8) };
        assert_eq!(made(&[(backwards, one)]).unwrap_err(), SlotMapError::Reversed(backwards));
        let scattered = made(&[(range(10, 16_383), one), (range(0, 4), one), (range(5, 9), GroupId(3))]);
        let scattered = scattered.expect("every slot once");
        assert_eq!(scattered.ranges_of(one).collect::<Vec<_>>(), vec![range(0, 4), range(10, 16_383)]);
        assert_eq!(format!("{scattered:?}"), "SlotMap { epoch: 1, 0-4: 1, 5-9: 3, 10-16383: 1 }");
    }

    #[test]
    fn encoding_round_trips_and_rejects_invalid_bytes() {
        let mut rng = Rng::new(1);
        for _ in 0..20 {
            let mut ranges = Vec::new();
            let mut first = 0u64;
            while first < 16_384 {
                let last = (first + rng.below(2000)).min(16_383);
                ranges.push((range(first as u16, last as u16), GroupId(1 + rng.below(65_535) as u32)));
                first = last + 1;
            }
            let map = SlotMap::from_ranges(rng.next_u64(), ranges).expect("every slot once");
            assert_eq!(SlotMap::from_bytes(map.to_bytes()), Ok(map));
        }
        let bytes = SlotMap::even(3, 2).to_bytes();
        assert_eq!(bytes.len(), 8 + 2 + 2 * 8);
        for end in 0..bytes.len() {
            assert_eq!(SlotMap::from_bytes(bytes.slice(..end)), Err(DecodeError::Short));
        }
        let mut overlapping = bytes.to_vec();
        overlapping[12] = 0x01;
        assert!(SlotMap::from_bytes(Bytes::from(overlapping)).is_err());
    }
}
