//! The order of entries: by slot (14 bits), then by a keyed hash of the key (50 bits). A position fits into a
//! SCAN cursor, and keys that share a position stay together. With slots disabled, all 64 bits are hash.

use base::Slot;
use base::database::ScanPosition;
use base::slot::slot_of;
use siphasher::sip::SipHasher13;
use std::cell::RefCell;

/// The bits of a position that hold the hash.
pub(crate) const HASH_BITS: u32 = 50;

/// A position in the order of entries. Keys can collide on one, but rarely do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Position(u64);

impl Position {
    /// The lowest position.
    pub(crate) const FIRST: Self = Self(0);
    /// The highest position.
    pub(crate) const LAST: Self = Self(u64::MAX);

    /// Where `slot` starts.
    pub(crate) fn of_slot(slot: u16) -> Self {
        Self(u64::from(slot) << HASH_BITS)
    }

    /// The position that `Position::bits` has encoded.
    #[inline]
    pub(crate) fn of_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The position as a number, which sorts like the position. With slots disabled, it is the key's hash.
    #[inline]
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// The position of a scan cursor.
    pub(crate) fn of_scan(scan: ScanPosition) -> Self {
        Self(u64::from(scan.slot.number()) << HASH_BITS | scan.hash >> (64 - HASH_BITS))
    }

    /// Converts to a scan cursor.
    pub(crate) fn to_scan(self) -> ScanPosition {
        ScanPosition { slot: Slot::of_hash(self.slot()), hash: self.0 << (64 - HASH_BITS) }
    }

    /// The number of the slot.
    #[inline]
    pub(crate) fn slot(self) -> u16 {
        (self.0 >> HASH_BITS) as u16
    }

    /// The hash, in the upper bits of the result.
    #[inline]
    pub(crate) fn hash(self) -> u64 {
        self.0 << (64 - HASH_BITS)
    }

    /// The next position, unless this is the last.
    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Advances by `distance`. The result must stay in the slot.
    pub(crate) fn plus(self, distance: u64) -> Self {
        Self(self.0 + distance)
    }
}

/// Computes positions under the cluster's secret key, so that clients can't choose them.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    hasher: SipHasher13,
    /// The hash bits that are used: all, except in tests that force collisions.
    mask: u64,
    slots: Slots,
    /// Caches the position of the last key, because a command looks its key up several times.
    last: RefCell<(Vec<u8>, Option<Position>)>,
}

/// The content of a position's upper bits.
#[derive(Clone, Copy, Debug)]
enum Slots {
    OfKeys,
    /// The upper bits are hash bits too.
    Disabled,
    /// The upper bits are zero, so that a table needs only one page.
    One,
}

/// The longest key whose position is cached.
const CACHED_KEY_BYTES_MAX: usize = 256;

impl Placement {
    /// A placement under this secret key.
    pub(crate) fn new(key: [u64; 2]) -> Self {
        Self {
            hasher: SipHasher13::new_with_keys(key[0], key[1]),
            mask: u64::MAX,
            slots: Slots::OfKeys,
            last: RefCell::default(),
        }
    }

    /// A placement that puts all keys into slot 0.
    pub(crate) fn in_one_slot(key: [u64; 2]) -> Self {
        Self { slots: Slots::One, ..Self::new(key) }
    }

    /// Makes a key's position its full hash.
    pub(crate) fn disable_slots(&mut self) {
        (self.slots, self.last) = (Slots::Disabled, RefCell::default());
    }

    /// Uses only the upper `bits` of the hash, so that keys collide.
    #[cfg(test)]
    pub(crate) fn colliding(key: [u64; 2], bits: u32) -> Self {
        Self { mask: u64::MAX << (64 - bits), ..Self::new(key) }
    }

    /// The secret key.
    pub(crate) fn hash_key(&self) -> [u64; 2] {
        let (first, second) = self.hasher.keys();
        [first, second]
    }

    /// The order of the members of collections, which uses the same secret key.
    pub(crate) fn members(&self) -> MemberOrder {
        MemberOrder { key: self.hash_key(), mask: self.mask }
    }

    /// The position of `key`, cached.
    #[inline]
    pub(crate) fn of(&self, key: &[u8]) -> Position {
        if key.len() > CACHED_KEY_BYTES_MAX {
            return self.compute(key);
        }
        let (last, known) = &mut *self.last.borrow_mut();
        if last != key {
            key.clone_into(last);
            *known = None;
        }
        *known.get_or_insert_with(|| self.compute(key))
    }

    /// The position of `key`, bypassing the cache.
    #[inline]
    pub(crate) fn compute(&self, key: &[u8]) -> Position {
        let hash = self.hasher.hash(key) & self.mask;
        let slot = match self.slots {
            Slots::OfKeys => slot_of(key).number(),
            Slots::Disabled => return Position::of_bits(hash),
            Slots::One => 0,
        };
        Position(u64::from(slot) << HASH_BITS | hash >> (64 - HASH_BITS))
    }
}

/// Computes the hashes that order the members of a collection.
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
