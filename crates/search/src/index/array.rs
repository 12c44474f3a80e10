//! Persistent arrays and sets of ids. Cloning takes constant time, and a write copies only its path.

use keyspace::tree::{Element, Tree, slot_bytes};
use std::sync::Arc;

const LEAF: usize = 32;
const BRANCH: usize = 128;

type Leaf<T> = [Option<T>; LEAF];
type Branch<T> = [Option<Arc<Leaf<T>>>; BRANCH];

/// The number of a document in its index, or of a node in its graph. Ids are local to a replica, and are
/// reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) u32);

/// Values by id, in a trie of three levels: a lookup is much cheaper than in a B+tree.
#[derive(Clone, Debug)]
pub(crate) struct Array<T> {
    branches: Arc<Vec<Arc<Branch<T>>>>,
    len: usize,
}

/// An array that chooses the ids of its values.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    pub(crate) values: Array<T>,
    free: Tree<Id>,
    end: Id,
}

/// An ordered set of ids.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdSet(Tree<Id>);

/// A set of ids below a bound, for one search.
#[derive(Debug)]
pub(crate) struct BitSet(Vec<u64>);

impl Element for Id {
    type Key = Self;

    fn key(&self) -> Self {
        *self
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl<T> Default for Array<T> {
    fn default() -> Self {
        Self { branches: Arc::default(), len: 0 }
    }
}

impl<T: Clone> Array<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, Id(id): Id) -> Option<&T> {
        let id = id as usize;
        self.branches.get(id / LEAF / BRANCH)?[id / LEAF % BRANCH].as_ref()?[id % LEAF].as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: Id) -> Option<&mut T> {
        self.place(id).as_mut()
    }

    /// Sets or removes a value, and returns the old one.
    pub(crate) fn set(&mut self, id: Id, value: Option<T>) -> Option<T> {
        self.len += usize::from(value.is_some());
        let old = std::mem::replace(self.place(id), value);
        self.len -= usize::from(old.is_some());
        old
    }

    /// The values, in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Id, &T)> {
        let leaves = self.branches.iter().flat_map(|branch| branch.iter()).enumerate();
        leaves.filter_map(|(number, leaf)| Some((number * LEAF, leaf.as_ref()?))).flat_map(|(first, leaf)| {
            (first as u32..).zip(leaf.iter()).filter_map(|(id, value)| Some((Id(id), value.as_ref()?)))
        })
    }

    fn place(&mut self, Id(id): Id) -> &mut Option<T> {
        let (id, branches) = (id as usize, Arc::make_mut(&mut self.branches));
        while branches.len() <= id / LEAF / BRANCH {
            branches.push(Arc::new([const { None }; BRANCH]));
        }
        let leaf = &mut Arc::make_mut(&mut branches[id / LEAF / BRANCH])[id / LEAF % BRANCH];
        &mut Arc::make_mut(leaf.get_or_insert_with(|| Arc::new([const { None }; LEAF])))[id % LEAF]
    }
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { values: Array::default(), free: Tree::default(), end: Id(0) }
    }
}

impl<T: Clone> Slab<T> {
    /// An id above all ids that were allocated.
    pub(crate) fn end(&self) -> Id {
        self.end
    }

    /// Allocates an unused id.
    pub(crate) fn allocate(&mut self) -> Id {
        if let Some(last) = self.free.len().checked_sub(1) {
            return self.free.remove(last);
        }
        let end = self.end.0.checked_add(1).expect("a shard has far fewer than 4 Gi keys");
        std::mem::replace(&mut self.end, Id(end))
    }

    /// Lets an id without a value be allocated again.
    pub(crate) fn release(&mut self, id: Id) {
        self.free.push(id);
    }
}

impl IdSet {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn first(&self) -> Option<Id> {
        self.0.first().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Id> {
        self.0.iter().copied()
    }

    pub(crate) fn insert(&mut self, id: Id) {
        let (rank, last) = self.0.search_last(id, |_| true);
        if last != Some(&id) {
            self.0.insert(rank, id);
        }
    }

    pub(crate) fn remove(&mut self, id: Id) {
        let (rank, last) = self.0.search_last(id, |_| true);
        if last == Some(&id) {
            self.0.remove(rank - 1);
        }
    }
}

impl BitSet {
    pub(crate) fn below(end: Id) -> Self {
        Self(vec![0; (end.0 as usize).div_ceil(64)])
    }

    #[inline]
    pub(crate) fn contains(&self, Id(id): Id) -> bool {
        self.0.get(id as usize / 64).is_some_and(|word| word >> (id % 64) & 1 == 1)
    }

    /// Adds an id, and returns whether the id is new.
    #[inline]
    pub(crate) fn insert(&mut self, id: Id) -> bool {
        let is_new = !self.contains(id);
        self.0[id.0 as usize / 64] |= 1 << (id.0 % 64);
        is_new
    }
}
