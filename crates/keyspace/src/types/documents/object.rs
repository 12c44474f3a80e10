//! The members of a JSON object, in the order in which they were added. A large object also has an index of
//! their names.

use super::Stored;
use crate::blob::Blob;
use crate::compaction::MovedRange;
use crate::tree::{Element, Tree};
use base::database::documents::{Json, Node, text_size};

/// An object with at most this many members gets no index, and is searched member by member.
const UNINDEXED_MAX: usize = if cfg!(test) { 3 } else { 16 };

#[derive(Clone, Debug)]
pub(crate) struct Object {
    members: Tree<Member>,
    /// All member names, sorted. Empty if the object has no index.
    index: Tree<Name>,
}

#[derive(Clone, Debug)]
struct Member {
    name: Name,
    value: Stored,
}

#[derive(Clone, Debug)]
struct Name {
    text: Blob,
    /// A number that ascends with the members' ranks but, unlike a rank, never changes. Replicas may have
    /// different serials.
    serial: u64,
}

impl Element for Member {
    type Key = u64;

    fn key(&self) -> u64 {
        self.name.serial
    }

    fn bytes(&self) -> u64 {
        text_size(self.name.text.bytes()) + self.value.size()
    }

    fn relocate(&mut self, range: MovedRange) {
        self.name.text.relocate(range);
        self.value.relocate(range);
    }
}

impl Element for Name {
    type Key = ();

    fn key(&self) {}

    /// The name's memory is counted with its member.
    fn bytes(&self) -> u64 {
        0
    }
}

impl Object {
    /// An object of members with distinct names.
    pub(super) fn new(members: &[(Vec<u8>, Json)]) -> Self {
        let members = members.iter().enumerate().map(|(rank, (name, value))| Member {
            name: Name { text: Blob::new(name), serial: rank as u64 },
            value: Stored::new(value),
        });
        let mut object = Self { members: Tree::from_ordered(members), index: Tree::default() };
        object.index_if_large();
        object
    }

    pub(super) fn relocate(&mut self, range: MovedRange) {
        self.members.relocate(range);
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// The total size of the object's members.
    pub(super) fn bytes(&self) -> u64 {
        self.members.bytes()
    }

    pub(super) fn get(&self, rank: usize) -> Option<(&[u8], &Stored)> {
        self.members.get(rank).map(|member| (member.name.text.bytes(), &member.value))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Stored)> {
        self.members.iter().map(|member| (member.name.text.bytes(), &member.value))
    }

    /// The rank and the value of a member.
    pub(super) fn find(&self, name: &[u8]) -> Option<(usize, &Stored)> {
        if self.index.is_empty() {
            return self
                .iter()
                .enumerate()
                .find_map(|(rank, (found, value))| (found == name).then_some((rank, value)));
        }
        let (_, last) = self.index.search_last((), |found| found.text.bytes() <= name);
        let serial = last.filter(|found| found.text.bytes() == name)?.serial;
        let (count, member) = self.members.search_last(serial, |member| member.name.serial <= serial);
        Some((count - 1, &member?.value))
    }

    /// Changes the value at `rank`, which must exist.
    pub(super) fn update<R>(&mut self, rank: usize, change: impl FnOnce(&mut Stored) -> R) -> R {
        self.members.update(rank, |member| change(&mut member.value))
    }

    /// Adds a member with a new name.
    pub(super) fn push(&mut self, name: &[u8], value: Stored) {
        let serial = self.members.last().map_or(0, |last| last.name.serial + 1);
        let name = Name { text: Blob::new(name), serial };
        if !self.index.is_empty() {
            self.index.insert(self.index_rank(&name), name.clone());
        }
        self.members.push(Member { name, value });
        self.index_if_large();
    }

    /// Removes the member at `rank`, which must exist.
    pub(super) fn remove(&mut self, rank: usize) {
        let member = self.members.remove(rank);
        if !self.index.is_empty() {
            self.index.remove(self.index_rank(&member.name));
        }
    }

    fn index_rank(&self, name: &Name) -> usize {
        self.index.search((), |found| found.text.bytes() < name.text.bytes())
    }

    fn index_if_large(&mut self) {
        if self.index.is_empty() && self.len() > UNINDEXED_MAX {
            let mut names: Vec<Name> = self.members.iter().map(|member| member.name.clone()).collect();
            names.sort_unstable_by(|one, other| one.text.bytes().cmp(other.text.bytes()));
            self.index = Tree::from_ordered(names.into_iter());
        }
    }

    pub(super) fn check(&self) {
        self.members.check(|one, next| one.name.serial < next.name.serial);
        self.index.check(|one, next| one.text.bytes() < next.text.bytes());
        base::invariant!("an index has all names", self.index.is_empty() || self.index.len() == self.len());
        for (rank, (name, _)) in self.iter().enumerate() {
            base::invariant!(
                "a member is found by its name",
                self.find(name).is_some_and(|found| found.0 == rank)
            );
        }
    }
}
