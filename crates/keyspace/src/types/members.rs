//! What is found by its name, in the order of a keyed hash: members of a set, fields of a hash. The order is state, so
//! that a scan's cursor (the hash it has come to) is good on every replica, and a random pick the same on each.

use crate::position::MemberOrder;
use crate::prefetch::TOGETHER_MAX;
use crate::tree::{Element, Tree};

/// A scan over no more elements has them all in one step, whatever it asks for, as Redis does it with what is a listpack there: programs rely
/// on it.
const SCANNED_AT_ONCE_MAX: usize = if cfg!(test) { 8 } else { 128 };
/// With a longer name it is no listpack there, and programs rely on getting it page by page.
const SCANNED_AT_ONCE_NAME_BYTES_MAX: usize = 64;

/// What one cursor stands for are the elements whose hashes agree in all but these low bits. So a cursor has 53 bits, which every client can hold.
const DROPPED_BITS: u32 = 10;

/// Fewer elements stay in the processor's cache by themselves while they are used.
const FAR_MIN: usize = 8192;
/// To hash a longer name once more takes longer than to wait for memory.
const BROUGHT_NAME_BYTES_MAX: usize = 256;

/// An element with a name and the hash of it.
pub(crate) trait Named: Element<Key = u64> {
    fn name(&self) -> &[u8];
}

/// Elements by name.
#[derive(Clone, Debug)]
pub(crate) struct Members<T: Named> {
    tree: Tree<T>,
    order: MemberOrder,
}

impl<T: Named> Members<T> {
    pub(crate) fn new(order: MemberOrder) -> Self {
        Self { tree: Tree::default(), order }
    }

    /// In order.
    pub(crate) fn tree(&self) -> &Tree<T> {
        &self.tree
    }

    /// The hash by which `name` is ordered.
    pub(crate) fn hash(&self, name: &[u8]) -> u64 {
        self.order.of(name)
    }

    /// The rank and the element of a name with this hash (`Ok`), or what its rank would be (`Err`).
    fn locate(&self, hash: u64, name: &[u8]) -> Result<(usize, &T), usize> {
        match self.tree.search_last(hash, |element| (element.key(), element.name()) <= (hash, name)) {
            (count, Some(last)) if last.key() == hash && last.name() == name => Ok((count - 1, last)),
            (count, _) => Err(count),
        }
    }

    /// Prepares for searches of these names, if there are so many elements that it pays; whether there are.
    pub(crate) fn bring_near<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> bool {
        let is_far = self.tree.len() >= FAR_MIN;
        if is_far {
            let short = names.take(TOGETHER_MAX).filter(|name| name.len() <= BROUGHT_NAME_BYTES_MAX);
            self.tree.bring_near(short.map(|name| self.hash(name)));
        }
        is_far
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&T> {
        Some(self.locate(self.hash(name), name).ok()?.1)
    }

    /// Adds an element, or puts it in the place of the one with its name, which comes back.
    pub(crate) fn put(&mut self, element: T) -> Option<T> {
        match self.locate(element.key(), element.name()) {
            Ok((rank, _)) => Some(self.tree.update(rank, |found| std::mem::replace(found, element))),
            Err(rank) => {
                self.tree.insert(rank, element);
                None
            }
        }
    }

    /// Adds an element unless there is one with its name; whether it was added.
    pub(crate) fn add(&mut self, element: T) -> bool {
        let Err(rank) = self.locate(element.key(), element.name()) else { return false };
        self.tree.insert(rank, element);
        true
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<T> {
        let (rank, _) = self.locate(self.hash(name), name).ok()?;
        Some(self.tree.remove(rank))
    }

    /// Takes out an element with this hash for which `is_it` holds.
    pub(crate) fn remove_hashed(&mut self, hash: u64, is_it: impl Fn(&T) -> bool) -> Option<T> {
        let rank = self.tree.search(hash, |element| element.key() < hash);
        let twins = self.tree.iter_from(rank).take_while(|element| element.key() == hash);
        let index = twins.enumerate().find(|(_, element)| is_it(element))?.0;
        Some(self.tree.remove(rank + index))
    }

    /// Visits elements from `cursor` on, `limit` or a few more: those that one cursor stands for stay together. Where to go on.
    pub(crate) fn scan(&self, cursor: u64, limit: usize, mut visit: impl FnMut(&T)) -> Option<u64> {
        let from = cursor.saturating_mul(1 << DROPPED_BITS);
        let start = self.tree.search(from, |element| element.key() < from);
        let is_small = self.tree.len() <= SCANNED_AT_ONCE_MAX
            && self.tree.iter().all(|element| element.name().len() <= SCANNED_AT_ONCE_NAME_BYTES_MAX);
        let mut left = if is_small { usize::MAX } else { limit.max(1) };
        let mut last = None;
        for element in self.tree.iter_from(start) {
            let place = element.key() >> DROPPED_BITS;
            if left == 0 && last != Some(place) {
                return Some(place);
            }
            visit(element);
            left = left.saturating_sub(1);
            last = Some(place);
        }
        None
    }

    pub(crate) fn bury(&mut self, limit: usize) -> bool {
        self.tree.bury(limit)
    }

    pub(crate) fn check(&self) {
        self.tree.check(|a, b| (a.key(), a.name()) < (b.key(), b.name()));
        for element in self.tree.iter() {
            base::invariant!(
                "a member stands where its hash says",
                element.key() == self.hash(element.name())
            );
        }
    }
}
