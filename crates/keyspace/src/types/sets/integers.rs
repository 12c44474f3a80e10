//! A set of a few hundred integers, as one array of 2, 4 or 8 bytes for each integer.
//!
//! The array is in the order of the members' keyed hashes, like any other set, but it stores no hashes. A
//! lookup compares all integers with vector instructions. An insertion or a scan finds its place by hashing a
//! few members.

use super::strings::{SetTree, StringSet};
use crate::packed::packed_len;
use crate::position::MemberOrder;
use crate::tree::size_class;
use crate::types::Contents;
use crate::types::form::Form;
use crate::types::members::{SCANNED_AT_ONCE_MAX, first_hash_of, scan_page};
use base::database::Set;
use base::database::sets::Member;
use resp::number::parse_integer;
use std::ops::RangeInclusive;

/// The sizes of the sets that have this form. A smaller set takes less memory as packed strings, and a larger
/// set is searched faster as a tree. The limits are small in tests, so that they often cross them.
pub(super) const COUNTS: RangeInclusive<usize> = if cfg!(test) { 3..=40 } else { 32..=512 };
/// A lookup compares this many integers without a branch.
const COMPARED_AT_ONCE: usize = 32;
/// A search for a place interpolates this many times at most, and then bisects.
const INTERPOLATIONS_MAX: usize = 6;

/// A set whose members are all integers in canonical decimal form.
#[derive(Clone, Debug)]
pub(crate) struct IntegerSet {
    /// The integers, in little-endian order.
    bytes: Vec<u8>,
    /// The bytes of each integer: the fewest of 2, 4 and 8 that hold every member.
    width: usize,
    order: MemberOrder,
}

impl IntegerSet {
    /// The set of these members, if they have this form.
    pub(super) fn of(members: &[impl AsRef<[u8]>], order: MemberOrder) -> Option<Box<Self>> {
        if !COUNTS.contains(&members.len()) {
            return None;
        }
        let hashed =
            members.iter().map(AsRef::as_ref).map(|it| parse_integer(it).map(|_| (order.of(it), it)));
        let mut hashed: Vec<_> = hashed.collect::<Option<_>>()?;
        hashed.sort_unstable();
        hashed.dedup();
        Self::of_ordered(hashed.len(), || hashed.iter().map(|(_, member)| *member), order)
    }

    /// The set of `count` distinct members that are in order, if they have this form.
    pub(super) fn of_ordered<'a, I: Iterator<Item = &'a [u8]>>(
        count: usize,
        members: impl FnOnce() -> I,
        order: MemberOrder,
    ) -> Option<Box<Self>> {
        if !COUNTS.contains(&count) {
            return None;
        }
        let integers: Vec<i64> = members().map(parse_integer).collect::<Option<_>>()?;
        Some(Box::new(Self::of_integers(&integers, order)))
    }

    fn of_integers(integers: &[i64], order: MemberOrder) -> Self {
        let width = integers.iter().copied().map(width_of).max().unwrap_or(2);
        let mut bytes = Vec::with_capacity(size_class(integers.len() * width));
        integers.iter().for_each(|integer| bytes.extend_from_slice(&integer.to_le_bytes()[..width]));
        Self { bytes, width, order }
    }

    /// The same members as strings, in the packed or the tree form.
    pub(super) fn to_strings(&self) -> StringSet {
        let mut set = Form::Tree(Box::new(SetTree::of_ordered(self, self.order)));
        set.normalize();
        set
    }

    /// The set's heap memory, which depends only on the members.
    pub(super) fn heap_bytes(&self) -> u64 {
        (size_class(size_of::<Self>()) + size_class(self.bytes.len())) as u64
    }

    /// The members from `index` on, in order.
    pub(super) fn members_from(&self, index: usize) -> impl Iterator<Item = Member<'_>> {
        (index..self.len()).map(|index| Member::of_integer(self.integer(index)))
    }

    /// Adds a member, unless it exists. Returns false, and changes nothing, if the result wouldn't have this
    /// form.
    pub(super) fn try_add(&mut self, member: &[u8]) -> bool {
        let Some(integer) = parse_integer(member) else { return false };
        if self.position(integer).is_some() {
            return true;
        }
        if self.len() == *COUNTS.end() {
            return false;
        }
        let index = self.count_before(self.order.of(member), member);
        if width_of(integer) > self.width {
            let mut integers = self.integers();
            integers.insert(index, integer);
            *self = Self::of_integers(&integers, self.order);
            return true;
        }
        let (start, length) = (index * self.width, self.bytes.len());
        self.bytes.reserve_exact(size_class(length + self.width) - length);
        self.bytes.resize(length + self.width, 0);
        self.bytes.copy_within(start..length, start + self.width);
        self.bytes[start..start + self.width].copy_from_slice(&integer.to_le_bytes()[..self.width]);
        true
    }

    /// Removes a member, if it exists.
    pub(super) fn remove(&mut self, member: &[u8]) {
        let Some(index) = parse_integer(member).and_then(|integer| self.position(integer)) else { return };
        let may_narrow = self.width > 2 && width_of(self.integer(index)) == self.width;
        self.bytes.drain(index * self.width..(index + 1) * self.width);
        if may_narrow && (0..self.len()).all(|index| width_of(self.integer(index)) < self.width) {
            *self = Self::of_integers(&self.integers(), self.order);
        } else if size_class(self.bytes.len()) < self.bytes.capacity() {
            self.bytes = self.bytes.clone();
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        base::invariant!("a set of integers is within its limits", COUNTS.contains(&self.len()));
        let narrowest = Self::of_integers(&self.integers(), self.order).width;
        base::invariant!("integers take the fewest bytes", self.width == narrowest);
        self.to_strings().check(self.order);
    }

    #[inline]
    fn integer(&self, index: usize) -> i64 {
        match self.width {
            2 => i16::from_le_bytes(self.bytes.as_chunks().0[index]).into(),
            4 => i32::from_le_bytes(self.bytes.as_chunks().0[index]).into(),
            _ => i64::from_le_bytes(self.bytes.as_chunks().0[index]),
        }
    }

    fn integers(&self) -> Vec<i64> {
        (0..self.len()).map(|index| self.integer(index)).collect()
    }

    /// The index of an integer.
    fn position(&self, integer: i64) -> Option<usize> {
        match self.width {
            2 => position(&self.bytes, i16::try_from(integer).ok()?, i16::from_le_bytes),
            4 => position(&self.bytes, i32::try_from(integer).ok()?, i32::from_le_bytes),
            _ => position(&self.bytes, integer, i64::from_le_bytes),
        }
    }

    /// The number of members that sort before a name with this hash. Hashes are spread evenly, so
    /// interpolation finds the place after about four probes.
    fn count_before(&self, hash: u64, name: &[u8]) -> usize {
        let (mut low, mut high, mut low_hash, mut high_hash) = (0, self.len(), 0, u64::MAX >> 1);
        let mut probes = 0;
        while low < high {
            let share = if probes < INTERPOLATIONS_MAX {
                (hash - low_hash) as f32 / (high_hash - low_hash) as f32
            } else {
                0.5
            };
            let probe = (low + (share * (high - low) as f32) as usize).min(high - 1);
            let member = Member::of_integer(self.integer(probe));
            let found = self.order.of(&member);
            if (found, &member[..]) < (hash, name) {
                (low, low_hash) = (probe + 1, found);
            } else {
                (high, high_hash) = (probe, found);
            }
            probes += 1;
        }
        low
    }

    /// Whether the members would be packed if they were strings.
    fn fits_packed(&self) -> bool {
        self.len() <= SCANNED_AT_ONCE_MAX
            && packed_len(self.len(), self.members().iter().map(|it| &it[..])).is_some()
    }
}

impl Set for IntegerSet {
    #[inline]
    fn len(&self) -> usize {
        self.bytes.len() >> self.width.trailing_zeros()
    }

    fn contains(&self, member: &[u8]) -> bool {
        parse_integer(member).and_then(|integer| self.position(integer)).is_some()
    }

    fn get(&self, index: usize) -> Option<Member<'_>> {
        self.members_from(index).next()
    }

    fn walk(&self, visit: &mut dyn FnMut(&[u8]) -> bool) {
        let _ = self.members_from(0).all(|member| visit(&member));
    }

    fn walk_hashed<'a>(&'a self, visit: &mut dyn FnMut(Option<u64>, Member<'a>) -> bool) {
        let _ = self.members_from(0).all(|member| visit(None, member));
    }

    /// Returns the same pages as a scan of the same members as strings.
    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8])) -> Option<u64> {
        let start =
            if cursor == 0 || self.fits_packed() { 0 } else { self.count_before(first_hash_of(cursor), b"") };
        let limit = if self.len() <= SCANNED_AT_ONCE_MAX { usize::MAX } else { limit };
        scan_page(self.members_from(start), limit, |member| self.order.of(member), |member| visit(&member))
    }
}

/// The fewest bytes of 2, 4 and 8 that hold an integer.
fn width_of(integer: i64) -> usize {
    match integer {
        _ if i16::try_from(integer).is_ok() => 2,
        _ if i32::try_from(integer).is_ok() => 4,
        _ => 8,
    }
}

/// The index of `wanted` in an array of integers of `N` bytes.
fn position<T: PartialEq, const N: usize>(
    bytes: &[u8],
    wanted: T,
    decode: impl Fn([u8; N]) -> T,
) -> Option<usize> {
    let (all, _) = bytes.as_chunks::<N>();
    let (blocks, _) = all.as_chunks::<COMPARED_AT_ONCE>();
    let lacks =
        |block: &&[_; COMPARED_AT_ONCE]| !block.iter().fold(false, |has, one| has | (decode(*one) == wanted));
    let start = blocks.iter().take_while(lacks).count() * COMPARED_AT_ONCE;
    all[start..].iter().position(|one| decode(*one) == wanted).map(|index| start + index)
}
