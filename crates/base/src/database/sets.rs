//! The set interface. Members are ordered by a keyed hash, identically on all replicas.

use super::WrongType;
use crate::text::IntegerText;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Deref;

/// An operation on several sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperation {
    /// The members of any set.
    Union,
    /// The members of all sets.
    Intersection,
    /// The members of the first set and of no other.
    Difference,
}

/// The bytes of a set's member. A set may store an integer in binary, and then has no digits to lend.
#[derive(Clone, Copy, Debug)]
pub enum Member<'a> {
    /// Bytes that the set stores.
    Stored(&'a [u8]),
    /// The text of an integer that the set stores in binary.
    Digits(IntegerText),
}

impl Deref for Member<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Member::Stored(bytes) => bytes,
            Member::Digits(text) => text.as_bytes(),
        }
    }
}

/// Tells whether a set contains a member. The first argument is the member's hash, if it is known.
pub type Seeker<'a> = Box<dyn FnMut(Option<u64>, &[u8]) -> bool + 'a>;

/// A read-only view of a set. It has at least one member.
pub trait Set {
    /// The number of members.
    fn len(&self) -> usize;
    /// Always false.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// True if the set contains `member`.
    fn contains(&self, member: &[u8]) -> bool;
    /// The member at `index` in the set's own order, for random picks; in logarithmic time.
    fn get(&self, index: usize) -> Option<Member<'_>>;
    /// Visits the members in the set's order until `visit` returns false.
    fn walk(&self, visit: &mut dyn FnMut(&[u8]) -> bool);
    /// Like `walk`, but `visit` may keep the members, and gets each member's hash if the set stores it.
    fn walk_hashed<'a>(&'a self, visit: &mut dyn FnMut(Option<u64>, Member<'a>) -> bool) {
        let _ = (0..self.len()).filter_map(|index| self.get(index)).all(|member| visit(None, member));
    }
    /// A faster `contains` for the members of another set of the same database, which must be looked up in
    /// the order of that set's `walk_hashed`. All sets have the same order, so the lookups are a merge.
    fn seeker(&self) -> Seeker<'_> {
        Box::new(|_, member| self.contains(member))
    }
    /// All members, in the set's order.
    fn members(&self) -> Vec<Member<'_>> {
        let mut members = Vec::with_capacity(self.len());
        self.walk_hashed(&mut |_, member| {
            members.push(member);
            true
        });
        members
    }
    /// Visits about `limit` members from `cursor` (0 to begin), or all members of a small set. Returns the
    /// next cursor, or `None` at the end. A member that exists throughout a scan is visited at least once,
    /// despite concurrent writes and whichever replica serves each call.
    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8])) -> Option<u64>;
}

/// Set operations of a database.
pub trait Sets {
    /// The set under `key`.
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType>;

    /// Adds members. A missing key counts as an empty set. Returns the number of new members.
    fn set_add(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType>;
    /// Removes `target`, stores the result of an operation there, and returns the result's size and whether
    /// `target` existed. Missing sources count as empty. `None` if nothing was done, because this database
    /// has no faster way than [`Sets::set_add`] or a source isn't a set.
    fn set_store(
        &mut self,
        _target: &[u8],
        _operation: SetOperation,
        _sources: &[&[u8]],
    ) -> Option<(usize, bool)> {
        None
    }
    /// Removes members, and the key with the last one. Returns the number removed.
    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType>;
}
