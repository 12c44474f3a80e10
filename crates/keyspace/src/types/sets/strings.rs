//! Sets of any members, in the packed and the tree form.

use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::packed::Packed;
use crate::position::MemberOrder;
use crate::rdb::{self, Value};
use crate::tree::{BULK_MIN, Entry, Head, TreeBuilder};
use crate::types::digest_bytes;
use crate::types::form::{Form, TreeForm};
use crate::types::members::{Members, Named};
use base::database::Set;
use base::database::sets::{Member, Seeker};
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

/// A member of a set, with its hash.
pub(super) type HashedMember<'a> = Entry<'a, MemberHash>;

impl<'a> HashedMember<'a> {
    /// Hashes a member.
    pub(super) fn of(member: &'a [u8], order: MemberOrder) -> Self {
        Entry::new(MemberHash(order.of(member)), member)
    }
}

/// The tree form of a set.
#[derive(Clone, Debug)]
pub(crate) struct SetTree(pub(crate) Members<MemberHash>);

/// A set that stores its members as strings.
pub(crate) type StringSet = Form<SetTree>;

impl SetTree {
    /// The tree of the members of a set in another form.
    pub(super) fn of_ordered(set: &dyn Set, order: MemberOrder) -> Self {
        let mut tree = TreeBuilder::default();
        set.walk(&mut |member| {
            tree.push(HashedMember::of(member, order));
            true
        });
        Self(Members::of_ordered(tree.finish(), order))
    }

    fn member<'a>(&self, bytes: &'a [u8]) -> HashedMember<'a> {
        Entry::new(MemberHash(self.0.hash(bytes)), bytes)
    }
}

impl StringSet {
    /// The set of these distinct members, which are in order.
    pub(super) fn of_ordered(members: &[HashedMember<'_>], order: MemberOrder) -> Self {
        match Packed::of(members.len(), || members.iter().map(|member| member.bytes)) {
            Some(packed) => Form::Packed(packed),
            None => {
                Form::Tree(Box::new(SetTree(Members::of_ordered(members.iter().copied().collect(), order))))
            }
        }
    }

    /// Adds a member, unless it exists.
    fn add(&mut self, member: &[u8], order: MemberOrder) {
        if let Form::Packed(packed) = self {
            let Err(place) = packed.locate::<&[u8]>(order, member) else { return };
            if packed.replace(place, &[member]) {
                return;
            }
        }
        self.promote(order).push(member);
    }

    /// Adds members, and returns the number of new ones.
    pub(super) fn add_all(&mut self, members: &[impl AsRef<[u8]>], order: MemberOrder) -> usize {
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

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Form::Packed(packed) => {
                let found = packed.find_name::<&[u8]>(member).map(|(span, _)| span);
                found.is_some_and(|span| packed.replace::<&[u8]>(span, &[]))
            }
            Form::Tree(set) => set.0.remove(member, |_| ()).is_some(),
        }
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

    fn encoding(of: &StringSet, limits: &Encodings) -> &'static str {
        if of.count() <= limits.set_intset_entries && of.rows().all(|member| rdb::integer(member).is_some()) {
            "intset"
        } else if limits.set.fits(of.count(), of.rows()) {
            "listpack"
        } else {
            "hashtable"
        }
    }
}

impl Set for StringSet {
    fn len(&self) -> usize {
        self.count()
    }

    fn contains(&self, member: &[u8]) -> bool {
        match self {
            Form::Packed(packed) => packed.find_name::<&[u8]>(member).is_some(),
            Form::Tree(set) => set.0.get(member).is_some(),
        }
    }

    fn get(&self, index: usize) -> Option<Member<'_>> {
        self.rows_from(index).next().map(Member::Stored)
    }

    fn walk(&self, visit: &mut dyn FnMut(&[u8]) -> bool) {
        let _ = self.rows().all(visit);
    }

    fn walk_hashed<'a>(&'a self, visit: &mut dyn FnMut(Option<u64>, Member<'a>) -> bool) {
        let _ = match self {
            Form::Packed(_) => self.rows().all(|member| visit(None, Member::Stored(member))),
            Form::Tree(set) => set.0.tree().iter().all(|it| visit(Some(it.key()), Member::Stored(it.bytes))),
        };
    }

    fn seeker(&self) -> Seeker<'_> {
        let Form::Tree(set) = self else { return Box::new(|_, member| self.contains(member)) };
        let mut seeker = set.0.seeker();
        Box::new(move |hash, member| {
            seeker.find(hash.unwrap_or_else(|| set.0.hash(member)), member).is_some()
        })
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
