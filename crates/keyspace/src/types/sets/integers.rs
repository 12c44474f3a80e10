//! A set of a few hundred integers, as one array of 2, 4 or 8 bytes for each integer.
//!
//! The array is in the order of the members' keyed hashes, like any other set, but it stores no hashes. A
//! lookup compares all integers with vector instructions. An insertion or a scan finds its place by hashing a
//! few members.

use super::strings::{MemberHash, SetTree, StringSet};
use crate::packed::{Packed, ROWS_MAX};
use crate::position::MemberOrder;
use crate::prefetch::prefetch_slice;
use crate::tree::{size_class, slot_cost};
use crate::types::form::Form;
use crate::types::members::{SCANNED_AT_ONCE_MAX, first_hash_of, scan_page};
use crate::types::{COLLECTION_BYTES, Collection, Contents};
use base::database::Set;
use base::database::sets::{Member, Seeker};
use resp::number::{IntegerText, parse_integer};
use std::ops::RangeInclusive;

/// The sizes at which a set of integers always has this form. A smaller set takes less memory as packed
/// strings, and a larger set is searched faster as a tree. The limits are small in tests, so that they often
/// cross them.
pub(super) const COUNTS: RangeInclusive<usize> = if cfg!(test) { 3..=40 } else { 32..=512 };
/// A growing set keeps this form up to this size, so that a set whose size hovers at the end of `COUNTS`
/// isn't rebuilt by every write. Beyond `COUNTS`, another replica may have the tree form.
pub(super) const COUNT_MAX: usize = *COUNTS.end() + *COUNTS.end() / 8;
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
    /// The memory that a tree would account for the members.
    tree_bytes: u64,
    order: MemberOrder,
}

impl IntegerSet {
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
        let bytes = match width {
            2 => encode::<2>(integers),
            4 => encode::<4>(integers),
            _ => encode::<8>(integers),
        };
        Self { bytes, width, tree_bytes: integers.iter().copied().map(tree_bytes_of).sum(), order }
    }

    /// The set of the members for which `is_kept` is true, which may be too few for this form.
    pub(super) fn filter(&self, mut is_kept: impl FnMut(&[u8]) -> bool) -> Self {
        let mut integers = self.integers();
        integers.retain(|integer| is_kept(IntegerText::new(*integer).as_bytes()));
        Self::of_integers(&integers, self.order)
    }

    /// Converts the integers to a set of strings, in the packed or the tree form.
    pub(super) fn to_strings(&self) -> StringSet {
        self.to_packed()
            .map_or_else(|| Form::Tree(Box::new(SetTree::of_ordered(self, self.order))), Form::Packed)
    }

    /// See `Contents::cost`. At a size at which other replicas may have a tree, the set is accounted as a
    /// tree.
    pub(super) fn cost(&self) -> u64 {
        if self.len() > *COUNTS.end() {
            return COLLECTION_BYTES + self.tree_bytes;
        }
        (size_of::<Option<Collection>>() + size_class(size_of::<Self>()) + size_class(self.bytes.len()))
            as u64
    }

    /// The members from `index` on, in order.
    pub(super) fn members_from(&self, index: usize) -> impl Iterator<Item = Member<'_>> {
        (index..self.len()).map(|index| Member::Digits(IntegerText::new(self.integer(index))))
    }

    /// Adds a member, unless it exists. Returns false, and changes nothing, if the result wouldn't have this
    /// form.
    pub(super) fn try_add(&mut self, member: &[u8]) -> bool {
        let Some(integer) = parse_integer(member) else { return false };
        prefetch_slice(&self.bytes);
        let index = self.count_before(self.order.of(member), member);
        if index < self.len() && self.integer(index) == integer {
            return true;
        }
        if self.len() == COUNT_MAX {
            return false;
        }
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
        self.tree_bytes += tree_bytes_of(integer);
        true
    }

    /// Removes a member, if it exists.
    pub(super) fn remove(&mut self, member: &[u8]) {
        let Some(index) = self.position(member, 0) else { return };
        self.tree_bytes -= tree_bytes_of(self.integer(index));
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
        let counts = *COUNTS.start()..=COUNT_MAX;
        base::invariant!("a set of integers is within its limits", counts.contains(&self.len()));
        let rebuilt = Self::of_integers(&self.integers(), self.order);
        base::invariant!("integers take the fewest bytes", self.width == rebuilt.width);
        let tree = SetTree::of_ordered(self, self.order);
        base::invariant!(
            "a set of integers knows its tree's memory",
            self.tree_bytes == tree.0.tree().bytes()
        );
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
        match self.width {
            2 => self.bytes.as_chunks().0.iter().map(|it| i16::from_le_bytes(*it).into()).collect(),
            4 => self.bytes.as_chunks().0.iter().map(|it| i32::from_le_bytes(*it).into()).collect(),
            _ => self.bytes.as_chunks().0.iter().map(|it| i64::from_le_bytes(*it)).collect(),
        }
    }

    /// The index of a member, if that index is at least `from`.
    fn position(&self, member: &[u8], from: usize) -> Option<usize> {
        let (integer, bytes) = (parse_integer(member)?, &self.bytes[from * self.width..]);
        let found = match self.width {
            2 => position(bytes, i16::try_from(integer).ok()?, i16::from_le_bytes),
            4 => position(bytes, i32::try_from(integer).ok()?, i32::from_le_bytes),
            _ => position(bytes, integer, i64::from_le_bytes),
        };
        Some(from + found?)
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
            let member = IntegerText::new(self.integer(probe));
            let found = self.order.of(member.as_bytes());
            if (found, member.as_bytes()) < (hash, name) {
                (low, low_hash) = (probe + 1, found);
            } else {
                (high, high_hash) = (probe, found);
            }
            probes += 1;
        }
        low
    }

    /// The members as packed strings, if they fit that form.
    fn to_packed(&self) -> Option<Packed> {
        let members = (self.len() <= ROWS_MAX).then(|| self.members())?;
        Packed::of(members.len(), || members.iter().map(|member| &member[..]))
    }
}

impl Set for IntegerSet {
    #[inline]
    fn len(&self) -> usize {
        self.bytes.len() >> self.width.trailing_zeros()
    }

    fn contains(&self, member: &[u8]) -> bool {
        self.position(member, 0).is_some()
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

    /// All sets have one order, so each member is searched from the place of the last member that was found.
    fn seeker(&self) -> Seeker<'_> {
        let mut from = 0;
        Box::new(move |_, member| {
            let found = self.position(member, from);
            from = found.unwrap_or(from);
            found.is_some()
        })
    }

    /// Returns the same pages as a scan of the same members as strings.
    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8])) -> Option<u64> {
        let start = if cursor == 0 || self.to_packed().is_some() {
            0
        } else {
            self.count_before(first_hash_of(cursor), b"")
        };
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

/// The memory that a tree accounts for an integer's text.
fn tree_bytes_of(integer: i64) -> u64 {
    let digits = integer.unsigned_abs().max(1).ilog10() as usize + 1;
    slot_cost::<MemberHash>(usize::from(integer < 0) + digits)
}

/// An array of these integers, with `N` bytes for each.
fn encode<const N: usize>(integers: &[i64]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size_class(integers.len() * N));
    integers.iter().for_each(|integer| bytes.extend_from_slice(&integer.to_le_bytes()[..N]));
    bytes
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
