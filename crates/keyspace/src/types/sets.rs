//! Sets: members in the order of their keyed hash.

use super::form::{Form, TreeForm};
use super::members::{Members, Named};
use super::{Collection, OTHER_TYPE, Typed, digest_bytes};
use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::{Command, collections};
use crate::position::MemberOrder;
use crate::rdb::{self, Value};
use crate::tree::{BULK_MIN, Entry, Head};
use crate::view::View;
use base::database::sets::SetOperation;
use base::database::{Database, Set, Sets, WrongType};
use siphasher::sip::SipHasher13;

/// The head of a set's member: the member's hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberHash(u64);

impl Head for MemberHash {
    type Key = u64;

    fn key(self) -> u64 {
        self.0
    }
}

impl Named for MemberHash {}

/// The tree form of a set.
#[derive(Clone, Debug)]
pub(crate) struct SetTree(pub(super) Members<MemberHash>);

/// A set.
pub(crate) type SetValue = Form<SetTree>;

impl SetTree {
    fn member<'a>(&self, bytes: &'a [u8]) -> Entry<'a, MemberHash> {
        Entry::new(MemberHash(self.0.hash(bytes)), bytes)
    }

    /// Computes a union, an intersection or a difference by merging the sets in hash order. The result shares
    /// long members with the inputs. A union also shares the unchanged nodes of the largest set.
    fn combine(operation: SetOperation, mut sets: Vec<Self>, order: MemberOrder) -> Self {
        if operation != SetOperation::Difference {
            sets.sort_by_key(Self::len);
        }
        if operation == SetOperation::Union {
            let mut union = sets.pop().unwrap_or_else(|| Self::empty(order));
            let mut pending = Vec::new();
            for set in &sets {
                pending.extend(set.0.tree().iter());
                // Merge early, so that memory stays proportional to the result even if a key is given many
                // times.
                if pending.len() >= union.len() {
                    union.0.put_all(std::mem::take(&mut pending));
                }
            }
            union.0.put_all(pending);
            return union;
        }
        let mut result = Self::empty(order);
        if let Some((first, others)) = sets.split_first() {
            let mut kept: Vec<_> = first.0.tree().iter().collect();
            let is_wanted = operation == SetOperation::Intersection;
            for mut seeker in others.iter().map(|set| set.0.seeker()) {
                kept.retain(|member| seeker.contains(member.key(), member.bytes) == is_wanted);
            }
            result.0.put_all(kept);
        }
        result
    }
}

impl SetValue {
    /// Adds a member. Returns false if it already exists.
    fn add(&mut self, member: &[u8], order: MemberOrder) -> bool {
        if let Form::Packed(packed) = self {
            let Err(place) = packed.locate::<&[u8]>(order, member) else { return false };
            if packed.replace(place, &[member]) {
                return true;
            }
        }
        let set = self.promote(order);
        let member = set.member(member);
        set.0.add(member)
    }

    /// Adds members, and returns the number of new ones.
    fn add_all(&mut self, members: &[impl AsRef<[u8]>], order: MemberOrder) -> usize {
        let before = self.count();
        for (at, member) in members.iter().enumerate() {
            if let Form::Tree(set) = self
                && members.len() - at >= BULK_MIN
            {
                let rest = members[at..].iter().map(|member| set.member(member.as_ref())).collect();
                set.0.put_all(rest);
                break;
            }
            self.add(member.as_ref(), order);
        }
        self.count() - before
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Form::Packed(packed) => {
                let found = packed.find_name::<&[u8]>(member).map(|(span, _)| span);
                found.is_some_and(|span| packed.replace::<&[u8]>(span, &[]))
            }
            Form::Tree(set) => set.0.remove(member, |_| ()).is_some(),
        }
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

impl TreeForm for SetTree {
    type Row<'a> = &'a [u8];

    fn empty(order: MemberOrder) -> Self {
        Self(Members::new(order))
    }

    fn len(&self) -> usize {
        self.0.tree().len()
    }

    fn bytes(&self) -> u64 {
        self.0.tree().bytes()
    }

    fn rows_from(&self, rank: usize) -> impl Iterator<Item = &[u8]> {
        self.0.tree().iter_from(rank).map(Entry::name)
    }

    fn push(&mut self, row: &[u8]) {
        let member = self.member(row);
        self.0.add(member);
    }

    fn relocate(&mut self, range: MovedRange) {
        self.0.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.0.free_some(limit)
    }

    fn check(&self) {
        self.0.check();
    }

    fn are_ordered(order: MemberOrder, left: &[u8], right: &[u8]) -> bool {
        (order.of(left), left) < (order.of(right), right)
    }

    fn row_bytes(row: &[u8]) -> usize {
        row.len()
    }

    fn digest(row: &[u8], hasher: &mut SipHasher13) {
        digest_bytes(hasher, row);
    }

    fn value(rows: Vec<&[u8]>) -> Value {
        Value::Set(rows.into_iter().map(<[u8]>::to_vec).collect())
    }

    fn encoding(of: &SetValue, limits: &Encodings) -> &'static str {
        let count = of.count();
        if count <= limits.set_intset_entries && of.rows().all(|member| rdb::integer(member).is_some()) {
            "intset"
        } else if limits.set.fits(count, of.rows()) {
            "listpack"
        } else {
            "hashtable"
        }
    }

    fn load_part(of: &mut SetValue, part: Value, order: MemberOrder) -> Result<(), BadChunk> {
        let Value::Set(members) = part else { return Err(OTHER_TYPE) };
        if of.add_all(&members, order) < members.len() {
            return Err(BadChunk("a duplicate member"));
        }
        Ok(())
    }
}

impl Set for SetValue {
    fn len(&self) -> usize {
        self.count()
    }

    fn contains(&self, member: &[u8]) -> bool {
        match self {
            Form::Packed(packed) => packed.find_name::<&[u8]>(member).is_some(),
            Form::Tree(set) => set.0.get(member).is_some(),
        }
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        self.rows_from(index).next()
    }

    fn walk(&self, visit: &mut dyn FnMut(&[u8]) -> bool) {
        let _ = self.rows().all(visit);
    }

    fn members(&self) -> Vec<&[u8]> {
        self.rows().collect()
    }

    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8])) -> Option<u64> {
        match self {
            // Return everything in one step and ignore the cursor, which may date from the tree form.
            Form::Packed(_) => {
                self.rows().for_each(visit);
                None
            }
            Form::Tree(set) => set.0.scan(cursor, limit, |member| visit(member.name())),
        }
    }
}

impl Sets for View<'_> {
    fn set(&self, key: &[u8]) -> Result<Option<&dyn Set>, WrongType> {
        Ok(self.typed::<SetValue>(key)?.map(|set| set as &dyn Set))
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
        let tree_of = |key: &&[u8]| {
            let mut set = self.typed::<SetValue>(key).ok()?.cloned().unwrap_or_default();
            Some(set.promote(order).clone())
        };
        let result = SetTree::combine(operation, sources.iter().map(tree_of).collect::<Option<_>>()?, order);
        let count = result.len();
        let translation = self.translate(|view| collections::set_store(view, target, operation, sources));
        // The target may also be a source, so the journal must not make a Redis replica delete it first.
        let journal = self.keyspace_mut().journal.take_if(|_| count > 0);
        let existed = self.remove(target);
        let (position, mut change) = self.change(target);
        change.put_collection(position, target, Form::Tree(Box::new(result)).into_collection(), None);
        if journal.is_some() {
            self.keyspace_mut().journal = journal;
            self.record(target, translation);
        }
        Some((count, existed))
    }

    fn set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let translate = |_: &Self| Command::variadic(&[b"SREM", key], members);
        let removed = self.edit(key, false, translate, |set: &mut SetValue, _, _| {
            let gone = members.iter().filter(|member| set.remove(member)).count();
            (gone, gone > 0)
        })?;
        Ok(removed.unwrap_or(0))
    }
}
