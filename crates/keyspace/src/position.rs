//! Where an entry stands in the order of all entries: by slot, then by a keyed hash of its key. Both fit into 64
//! bits (14 and 50), so a position is what SCAN's cursor carries, and keys that share one stay together. Where slots are left out, all
//! 64 are of the hash.

use base::Slot;
use base::database::ScanPosition;
use base::slot::slot_of;
use siphasher::sip::SipHasher13;
use std::cell::RefCell;

/// How many bits of the 64 are hash.
pub(crate) const HASH_BITS: u32 = 50;

/// A place in the order of entries; several keys can share it, though hardly ever do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Position(u64);

impl Position {
    /// Where everything starts.
    pub(crate) const FIRST: Self = Self(0);
    /// Where everything ends.
    pub(crate) const LAST: Self = Self(u64::MAX);

    /// Where `slot` starts.
    pub(crate) fn of_slot(slot: u16) -> Self {
        Self(u64::from(slot) << HASH_BITS)
    }

    /// Where the keys of this hash stand, if slots are left out.
    #[inline]
    pub(crate) fn of_whole(hash: u64) -> Self {
        Self(hash)
    }

    /// The hash of the keys that stand here, if slots are left out.
    #[inline]
    pub(crate) fn whole(self) -> u64 {
        self.0
    }

    /// Where a scan goes on.
    pub(crate) fn of_scan(scan: ScanPosition) -> Self {
        Self(u64::from(scan.slot.number()) << HASH_BITS | scan.hash >> (64 - HASH_BITS))
    }

    /// As scans write it.
    pub(crate) fn to_scan(self) -> ScanPosition {
        ScanPosition { slot: Slot::of_hash(self.slot()), hash: self.0 << (64 - HASH_BITS) }
    }

    /// The number of the slot.
    #[inline]
    pub(crate) fn slot(self) -> u16 {
        (self.0 >> HASH_BITS) as u16
    }

    /// The hash, in the upper bits of the answer.
    #[inline]
    pub(crate) fn hash(self) -> u64 {
        self.0 << (64 - HASH_BITS)
    }

    /// The place after this one, if it isn't the last.
    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// This place moved on by `distance`, which must stay in the slot.
    pub(crate) fn plus(self, distance: u64) -> Self {
        Self(self.0 + distance)
    }
}

/// Computes positions under the cluster's secret key, so that nobody can aim at one.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    hasher: SipHasher13,
    /// Which bits of the hash count; all of them, except where a test wants collisions.
    mask: u64,
    has_slots: bool,
    /// The key that was asked for last, and where it stands: a command asks for its key several times.
    last: RefCell<(Vec<u8>, Option<Position>)>,
}

/// A longer key isn't remembered.
const REMEMBERED_BYTES_MAX: usize = 256;

impl Placement {
    /// Under this key.
    pub(crate) fn new(key: [u64; 2]) -> Self {
        Self {
            hasher: SipHasher13::new_with_keys(key[0], key[1]),
            mask: u64::MAX,
            has_slots: true,
            last: RefCell::default(),
        }
    }

    /// From now on a key's position is its hash.
    pub(crate) fn leave_slots_out(&mut self) {
        (self.has_slots, self.last) = (false, RefCell::default());
    }

    /// Only `bits` upper bits of the hash count, so that keys collide.
    #[cfg(test)]
    pub(crate) fn colliding(key: [u64; 2], bits: u32) -> Self {
        Self { mask: u64::MAX << (64 - bits), ..Self::new(key) }
    }

    /// The secret key.
    pub(crate) fn hash_key(&self) -> [u64; 2] {
        let (first, second) = self.hasher.keys();
        [first, second]
    }

    /// The order of the members of collections, under the same key.
    pub(crate) fn members(&self) -> MemberOrder {
        MemberOrder { key: self.hash_key(), mask: self.mask }
    }

    /// Where `key` stands.
    #[inline]
    pub(crate) fn of(&self, key: &[u8]) -> Position {
        if key.len() > REMEMBERED_BYTES_MAX {
            return self.compute(key);
        }
        let (last, known) = &mut *self.last.borrow_mut();
        if last != key {
            key.clone_into(last);
            *known = None;
        }
        *known.get_or_insert_with(|| self.compute(key))
    }

    /// The same, for a key that isn't the next to be asked for again.
    #[inline]
    pub(crate) fn compute(&self, key: &[u8]) -> Position {
        let hash = self.hasher.hash(key) & self.mask;
        if !self.has_slots {
            return Position::of_whole(hash);
        }
        Position(u64::from(slot_of(key).number()) << HASH_BITS | hash >> (64 - HASH_BITS))
    }
}

/// Computes where members stand in the order of their collection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberOrder {
    key: [u64; 2],
    mask: u64,
}

impl MemberOrder {
    /// The hash of a member, of 63 bits: some clients read a scan's cursor into a signed integer.
    #[inline]
    pub(crate) fn of(&self, member: &[u8]) -> u64 {
        (SipHasher13::new_with_keys(self.key[0], self.key[1]).hash(member) & self.mask) >> 1
    }
}
