//! Sets: members in the order of their keyed hash. A set of a few hundred integers stores them in binary, and
//! any other set stores strings. No reply shows the form, and the accounted memory depends only on the
//! members.

use super::form::{Form, TreeForm};
use super::members::sort_distinct;
use super::{Collection, Contents, Typed, digest_bytes};
use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::{Command, collections};
use crate::part::{Budget, Cursor};
use crate::position::MemberOrder;
use crate::rdb::Value;
use crate::view::View;
use base::database::sets::SetOperation;
use base::database::{Database, Set, Sets, WrongType};
use integers::{COUNTS, IntegerSet};
use resp::number::parse_integer;
use siphasher::sip::SipHasher13;
use std::cmp::Reverse;
use strings::{HashedMember, SetTree, StringSet};

/// Sets that store integers in binary.
mod integers;
/// Sets that store strings.
mod strings;

/// A set.
#[derive(Clone, Debug)]
pub(crate) enum SetValue {
    Strings(StringSet),
    Integers(Box<IntegerSet>),
}

impl Default for SetValue {
    fn default() -> Self {
        SetValue::Strings(StringSet::default())
    }
}

impl SetValue {
    /// See `Collection::load_part`.
    pub(super) fn load_part(&mut self, members: &[Vec<u8>], order: MemberOrder) -> Result<(), BadChunk> {
        if self.add_all(members, order) < members.len() {
            Err(BadChunk("a duplicate member"))
        } else {
            Ok(())
        }
    }

    /// The set of these distinct members, which are in order.
    fn of_ordered(members: &[HashedMember<'_>], order: MemberOrder) -> Self {
        match IntegerSet::of_ordered(members.len(), || members.iter().map(|member| member.bytes), order) {
            Some(integers) => SetValue::Integers(integers),
            None => SetValue::Strings(StringSet::of_ordered(members, order)),
        }
    }

    fn as_set(&self) -> &dyn Set {
        match self {
            SetValue::Strings(set) => set,
            SetValue::Integers(set) => &**set,
        }
    }

    fn len(&self) -> usize {
        match self {
            SetValue::Strings(set) => set.count(),
            SetValue::Integers(set) => set.len(),
        }
    }

    /// Adds members, and returns the number of new ones.
    fn add_all(&mut self, members: &[impl AsRef<[u8]>], order: MemberOrder) -> usize {
        let (before, mut rest) = (self.len(), members);
        if before == 0 && members.len() > 1 {
            let mut hashed = Vec::from_iter(members.iter().map(|it| HashedMember::of(it.as_ref(), order)));
            sort_distinct(&mut hashed);
            *self = Self::of_ordered(&hashed, order);
            return self.len();
        }
        while let (SetValue::Integers(set), [member, more @ ..]) = (&mut *self, rest) {
            if set.try_add(member.as_ref()) {
                rest = more
            } else {
                *self = SetValue::Strings(set.to_strings())
            }
        }
        if let SetValue::Strings(set) = self {
            set.add_all(rest, order);
            if before < *COUNTS.start() {
                self.pack_integers(order);
            }
        }
        self.len() - before
    }

    /// Removes members, and returns the number of those that existed.
    fn remove_all(&mut self, members: &[&[u8]], order: MemberOrder) -> usize {
        let before = self.len();
        match self {
            SetValue::Integers(set) => {
                members.iter().for_each(|member| set.remove(member));
                self.unpack_few_integers();
            }
            SetValue::Strings(set) => {
                let mut may_fit = before > *COUNTS.end();
                for member in members {
                    may_fit |= set.remove(member) && parse_integer(member).is_none();
                }
                if may_fit {
                    self.pack_integers(order);
                }
            }
        }
        before - self.len()
    }

    /// Switches to the binary form if the members fit that form. The test may read hundreds of members, so
    /// only a write that can change the test's result calls this function.
    fn pack_integers(&mut self, order: MemberOrder) {
        if let SetValue::Strings(set) = self
            && let Some(integers) = IntegerSet::of_ordered(set.count(), || set.rows(), order)
        {
            *self = SetValue::Integers(integers);
        }
    }

    /// Switches from the binary form to strings if too few members are left.
    fn unpack_few_integers(&mut self) {
        if let SetValue::Integers(set) = self
            && set.len() < *COUNTS.start()
        {
            *self = SetValue::Strings(set.to_strings());
        }
    }

    /// The members in a tree, which shares its nodes with the set if the set is a tree.
    fn to_tree(&self, order: MemberOrder) -> SetTree {
        if let SetValue::Strings(Form::Tree(set)) = self {
            return (**set).clone();
        }
        SetTree::of_ordered(self.as_set(), order)
    }

    /// Computes a union, an intersection or a difference by merging the sets in hash order. The result shares
    /// long members with the inputs. A union also shares the unchanged nodes of the largest set.
    fn combine(operation: SetOperation, mut sets: Vec<&Self>, order: MemberOrder) -> Self {
        match operation {
            SetOperation::Union => sets.sort_by_key(|set| Reverse(set.len())),
            SetOperation::Intersection => sets.sort_by_key(|set| set.len()),
            SetOperation::Difference => {}
        }
        let Some((first, others)) = sets.split_first() else { return Self::default() };
        match operation {
            SetOperation::Union => first.union(others, order),
            _ => first.select(others, operation == SetOperation::Intersection, order),
        }
    }

    fn union(&self, others: &[&Self], order: MemberOrder) -> Self {
        let (mut tree, mut pending, mut pending_len) = (self.to_tree(order), Vec::new(), 0);
        for (index, set) in others.iter().enumerate() {
            pending.push(set.to_tree(order));
            pending_len += set.len();
            // Merge early, so that memory stays proportional to the result even if a key is given many times.
            if pending_len >= tree.len() || index + 1 == others.len() {
                tree.0.put_all(pending.iter().flat_map(|set| set.0.tree().iter()).collect());
                (pending, pending_len) = (Vec::new(), 0);
            }
        }
        let mut result = SetValue::Strings(Form::Tree(Box::new(tree)));
        result.pack_integers(order);
        result
    }

    /// The members that are in all of the `others` if `is_wanted`, and otherwise in none.
    fn select(&self, others: &[&Self], is_wanted: bool, order: MemberOrder) -> Self {
        let mut seekers = Vec::from_iter(others.iter().map(|set| set.as_set().seeker()));
        let mut is_kept = |hash: Option<u64>, member: &[u8]| {
            seekers.iter_mut().all(|contains| contains(hash, member) == is_wanted)
        };
        if let SetValue::Integers(set) = self {
            let mut result = SetValue::Integers(Box::new(set.filter(|member| is_kept(None, member))));
            result.unpack_few_integers();
            return result;
        }
        let tree = self.to_tree(order);
        let kept = tree.0.tree().iter().filter(|member| is_kept(Some(member.key()), member.bytes));
        Self::of_ordered(&kept.collect::<Vec<_>>(), order)
    }
}

impl Typed for SetValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::Set(set) = collection { Some(set) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::Set(set) = collection { Some(set) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::Set(self)
    }
}

impl Contents for SetValue {
    fn count(&self) -> usize {
        self.len()
    }

    fn cost(&self) -> u64 {
        match self {
            SetValue::Strings(set) => set.cost(),
            SetValue::Integers(set) => set.cost(),
        }
    }

    fn normalize(&mut self) {
        if let SetValue::Strings(set) = self {
            set.normalize();
        }
    }

    fn encoding(&self, limits: &Encodings) -> &'static str {
        match self {
            SetValue::Strings(set) => set.encoding(limits),
            SetValue::Integers(set) if set.len() <= limits.set_intset_entries => "intset",
            SetValue::Integers(set) if set.len() > limits.set.entries => "hashtable",
            SetValue::Integers(set) => set.to_strings().encoding(limits),
        }
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        match self {
            SetValue::Strings(set) => set.digest(hasher),
            SetValue::Integers(set) => set.members_from(0).for_each(|member| digest_bytes(hasher, &member)),
        }
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        match self {
            SetValue::Strings(set) => set.part(cursor, budget_bytes),
            SetValue::Integers(set) => {
                let mut budget = Budget::new(budget_bytes);
                let members = set.members_from(cursor.rank).take_while(|member| budget.take(member.len()));
                let part: Vec<_> = members.map(|member| member.to_vec()).collect();
                let rank = cursor.rank + part.len();
                (Value::Set(part), (rank < set.len()).then_some(Cursor { rank, ..cursor }))
            }
        }
    }

    fn relocate(&mut self, range: MovedRange) {
        if let SetValue::Strings(set) = self {
            set.relocate(range);
        }
    }

    fn free_some(&mut self, limit: usize) -> bool {
        match self {
            SetValue::Strings(set) => set.free_some(limit),
            SetValue::Integers(_) => {
                *self = Self::default();
                false
            }
        }
    }

    fn check(&self, order: MemberOrder) {
        match self {
            SetValue::Strings(set) => {
                set.check(order);
                let integers = IntegerSet::of_ordered(set.count(), || set.rows(), order);
                base::invariant!("a set of integers is stored in binary", integers.is_none());
            }
            SetValue::Integers(set) => set.check(),
        }
    }
}

impl Sets for View<'_> {
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType> {
        Ok(self.typed::<SetValue>(key)?.map(SetValue::as_set))
    }

    fn set_add(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let translate = |_: &Self| Command::variadic(&[b"SADD", key], members);
        let added = self.edit(key, true, translate, |set: &mut SetValue, order, _| {
            let new = set.add_all(members, order);
            (new, new > 0)
        })?;
        Ok(added.unwrap_or(0))
    }

    fn set_store(
        &mut self,
        target: &[u8],
        operation: SetOperation,
        sources: &[&[u8]],
    ) -> Option<(usize, bool)> {
        let order = self.keyspace().placement.members();
        let missing = SetValue::default();
        let set_of = |key: &&[u8]| Some(self.typed::<SetValue>(key).ok()?.unwrap_or(&missing));
        let result = SetValue::combine(operation, sources.iter().map(set_of).collect::<Option<_>>()?, order);
        let count = result.len();
        let translation = self.translate(|view| collections::set_store(view, target, operation, sources));
        // The target may also be a source, so the journal must not make a Redis replica delete it first.
        let journal = self.keyspace_mut().journal.take_if(|_| count > 0);
        let existed = self.remove(target);
        let (position, mut change) = self.change(target);
        change.put_collection(position, target, result.into_collection(), None);
        if journal.is_some() {
            self.keyspace_mut().journal = journal;
            self.record(target, translation);
        }
        Some((count, existed))
    }

    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let translate = |_: &Self| Command::variadic(&[b"SREM", key], members);
        let removed = self.edit(key, false, translate, |set: &mut SetValue, order, _| {
            let gone = set.remove_all(members, order);
            (gone, gone > 0)
        })?;
        Ok(removed.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests;
