//! A map from names to values, ordered by a keyed hash that is the same on all replicas. Equal hash ranges
//! therefore hold about equal numbers of entries, even if the names are similar.

use crate::directory::{Bucket, Directory};
use crate::inline_bytes::InlineBytes;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use prefetch_index::prefetch_index;
use siphasher::sip::SipHasher13;

/// SipHash under the cluster's secret key, so that clients can't choose hashes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hasher([u64; 2]);

impl Hasher {
    pub(crate) fn new(key: [u64; 2]) -> Self {
        Self(key)
    }

    #[inline]
    pub(crate) fn of(self, name: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.0[0], self.0[1]).hash(name)
    }
}

/// An array with this many hashes is split.
const ARRAY_MAX: usize = 128;
/// The prefetch distance during iteration.
const NODES_AHEAD: usize = 8;
/// The cache line size of most processors.
const LINE_BYTES: usize = 64;
/// Array slots per cache line.
const SLOTS_PER_LINE: usize = 4;

/// An ordered map. The upper bits of a hash select a sorted array, and the next bits estimate the index in
/// it, because hashes are uniform. So the memory for many lookups can be prefetched together.
#[derive(Clone, Debug)]
pub(crate) struct NameMap<T> {
    arrays: Directory<Array<T>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Array<T> {
    /// The length in bits of the prefix that the array's hashes share.
    depth: u32,
    /// Sorted by hash.
    nodes: Vec<(u64, Box<Node<T>>)>,
}

#[derive(Clone, Debug)]
struct Node<T> {
    name: InlineBytes,
    value: T,
    /// The collision chain, sorted by name. Almost always empty.
    next: Option<Box<Node<T>>>,
}

impl<T> Default for NameMap<T> {
    fn default() -> Self {
        Self { arrays: Directory::default(), len: 0 }
    }
}

impl<T> Default for Array<T> {
    fn default() -> Self {
        Self { depth: 0, nodes: Vec::new() }
    }
}

impl<T> Bucket for Array<T> {
    fn depth(&self) -> u32 {
        self.depth
    }

    fn split_off(&mut self, bit: u64) -> Self {
        self.depth += 1;
        let nodes = self.nodes.split_off(self.nodes.partition_point(|(hash, _)| hash & bit == 0));
        Self { depth: self.depth, nodes }
    }
}

impl<T> Node<T> {
    /// Prefetches the node, which spans up to three cache lines.
    #[inline]
    fn prefetch(&self) {
        prefetch_ref(&self.name);
        prefetch_ref(&self.value);
        prefetch_ref(&self.next);
        // The node's end.
        prefetch_index(core::slice::from_ref(self), 1);
    }
}

impl<T> Array<T> {
    /// Estimates the index of a hash.
    fn guess(&self, hash: u64) -> usize {
        ((u128::from(hash << self.depth) * self.nodes.len() as u128) >> 64) as usize
    }

    /// The index at which a hash is, or would be inserted.
    fn lower_bound(&self, hash: u64) -> usize {
        let mut at = self.guess(hash);
        while at > 0 && self.nodes[at - 1].0 >= hash {
            at -= 1;
        }
        while self.nodes.get(at).is_some_and(|(known, _)| *known < hash) {
            at += 1;
        }
        at
    }

    /// The first node with this hash.
    fn get(&self, hash: u64) -> Option<&Node<T>> {
        self.nodes.get(self.lower_bound(hash)).filter(|(known, _)| *known == hash).map(|(_, node)| &**node)
    }
}

impl<T> NameMap<T> {
    /// The approximate memory of an entry: its node, and a slot in an array that is two-thirds full.
    pub(crate) fn bytes_of(name: &[u8]) -> u64 {
        size_of::<Node<T>>() as u64 + 24 + <InlineBytes>::heap_bytes(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, hash: u64, name: &[u8]) -> Option<&T> {
        let mut node = self.arrays.get(hash).get(hash)?;
        while *node.name != *name {
            node = node.next.as_ref()?;
        }
        Some(&node.value)
    }

    /// The value for this name, inserted if absent.
    pub(crate) fn get_or_default(&mut self, hash: u64, name: &[u8]) -> &mut T
    where
        T: Default,
    {
        let new = |next| Box::new(Node { name: name.into(), value: T::default(), next });
        if self.arrays.get(hash).nodes.len() >= ARRAY_MAX {
            self.arrays.split(hash);
        }
        let array = self.arrays.get_mut(hash);
        let place = array.lower_bound(hash);
        if array.nodes.get(place).is_none_or(|(known, _)| *known != hash) {
            self.len += 1;
            array.nodes.insert(place, (hash, new(None)));
            return &mut array.nodes[place].1.value;
        }
        let mut node = &mut array.nodes[place].1;
        if *node.name > *name {
            let first = core::mem::replace(node, new(None));
            node.next = Some(first);
            self.len += 1;
        }
        while *node.name != *name {
            if node.next.as_ref().is_none_or(|next| *next.name > *name) {
                let next = node.next.take();
                node.next = Some(new(next));
                self.len += 1;
            }
            node = node.next.as_mut().expect("there is one now");
        }
        &mut node.value
    }

    pub(crate) fn remove(&mut self, hash: u64, name: &[u8]) -> Option<T> {
        let array = self.arrays.get_mut(hash);
        let place = array.lower_bound(hash);
        let first = &mut array.nodes.get_mut(place).filter(|(known, _)| *known == hash)?.1;
        let value = if *first.name == *name {
            match first.next.take() {
                Some(next) => core::mem::replace(first, next).value,
                None => array.nodes.remove(place).1.value,
            }
        } else {
            let mut node = first;
            while node.next.as_ref().is_some_and(|next| *next.name != *name) {
                node = node.next.as_mut()?;
            }
            let mut removed = node.next.take()?;
            node.next = removed.next.take();
            removed.value
        };
        self.len -= 1;
        if array.nodes.len() < array.nodes.capacity() / 4 {
            array.nodes.shrink_to(array.nodes.len() * 2);
        }
        if self.len == 0 {
            *self = Self::default();
        }
        Some(value)
    }

    /// The entries whose hashes lie in `hashes`, in order.
    pub(crate) fn range(&self, hashes: RangeInclusive<u64>) -> impl Iterator<Item = (u64, &[u8], &T)> {
        let (first, last) = hashes.into_inner();
        let nodes = self.arrays.range(first, last).flat_map(move |array| {
            let from = array.nodes.partition_point(|(hash, _)| *hash < first);
            let rest = &array.nodes[from..];
            rest.iter().enumerate().map(move |(at, place)| {
                rest.get(at + NODES_AHEAD).into_iter().for_each(|(_, node)| node.prefetch());
                place
            })
        });
        nodes.take_while(move |(hash, _)| *hash <= last).flat_map(|(hash, first)| {
            let nodes = core::iter::successors(Some(first), |node| node.next.as_ref());
            nodes.map(|node| (*hash, &*node.name, &node.value))
        })
    }

    /// Moves the entries from the hash `from` on to new allocations, and deducts their size from
    /// `budget_bytes`. `move_value` moves one value, deducts its size, and returns whether it has finished.
    /// If this method returns false, `from` is the hash at which to resume.
    #[expect(clippy::replace_box, reason = "the new allocation is the purpose")]
    pub(crate) fn relocate(
        &mut self,
        from: &mut u64,
        budget_bytes: &mut u64,
        mut move_value: impl FnMut(&mut T, &mut u64) -> bool,
    ) -> bool
    where
        T: Default,
    {
        loop {
            let Some((hash, ..)) = self.range(*from..=u64::MAX).next() else { return true };
            let array = self.arrays.get_mut(hash);
            let place = array.lower_bound(hash);
            let node = &mut array.nodes[place].1;
            if *budget_bytes == 0 || !move_value(&mut node.value, budget_bytes) {
                return false;
            }
            let name = core::mem::replace(&mut node.name, InlineBytes::from(&[][..]));
            *node = Box::new(Node { name, value: core::mem::take(&mut node.value), next: node.next.take() });
            node.name.relocate();
            *budget_bytes = budget_bytes.saturating_sub(Self::bytes_of(&node.name));
            let Some(next) = hash.checked_add(1) else { return true };
            *from = next;
        }
    }

    /// Prefetch step 1: the array header.
    pub(crate) fn prefetch(&self, hash: u64) -> Lookup<'_, T> {
        let array = self.arrays.get(hash);
        prefetch_ref(array);
        Lookup { array, hash }
    }
}

/// Prefetches the first cache line of a value.
#[inline]
pub(crate) fn prefetch_ref<T>(it: &T) {
    prefetch_index(core::slice::from_ref(it), 0);
}

/// Prefetches all cache lines of some bytes.
#[inline]
pub(crate) fn prefetch_bytes(bytes: &[u8]) {
    (0..bytes.len()).step_by(LINE_BYTES).for_each(|at| prefetch_index(bytes, at));
    prefetch_index(bytes, bytes.len().saturating_sub(1));
}

/// The prefetch state of an upcoming lookup. Affects speed only. Running each step for many lookups at once
/// overlaps their cache misses.
#[derive(Debug)]
pub(crate) struct Lookup<'a, T> {
    array: &'a Array<T>,
    hash: u64,
}

impl<T> Clone for Lookup<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Lookup<'_, T> {}

impl<'a, T> Lookup<'a, T> {
    /// Step 2: the array slots around the estimated index.
    pub(crate) fn prefetch_slots(&self) {
        let guess = self.array.guess(self.hash);
        for at in [guess.saturating_sub(SLOTS_PER_LINE), guess, guess + SLOTS_PER_LINE] {
            prefetch_index(&self.array.nodes, at);
        }
    }

    /// Step 3: the node or, if there is none, the slots that an insertion would shift.
    pub(crate) fn prefetch_node(&self) {
        let (nodes, place) = (&self.array.nodes, self.array.lower_bound(self.hash));
        match nodes.get(place).filter(|(known, _)| *known == self.hash) {
            Some((_, node)) => node.prefetch(),
            None => (place..=nodes.len()).step_by(SLOTS_PER_LINE).for_each(|at| prefetch_index(nodes, at)),
        }
    }

    /// The name and value of the first node with this hash.
    pub(crate) fn value(&self) -> Option<(&'a [u8], &'a T)> {
        self.array.get(self.hash).map(|node| (&*node.name, &node.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use base::Rng;

    #[test]
    fn colliding_names_stay_distinct() {
        let mut rng = Rng::new(1);
        let (mut names, mut model) = (NameMap::default(), BTreeMap::new());
        for step in 0..20_000 {
            let name = [b'a' + rng.below(20) as u8];
            let hash = u64::from(name[0] % 3);
            if rng.chance(1, 2) {
                *names.get_or_default(hash, &name) = step;
                model.insert((hash, name), step);
            } else {
                assert_eq!(names.remove(hash, &name), model.remove(&(hash, name)));
            }
            assert_eq!(names.len(), model.len());
            let name = [b'a' + rng.below(20) as u8];
            let hash = u64::from(name[0] % 3);
            assert_eq!(names.get(hash, &name), model.get(&(hash, name)));
            let all: Vec<_> =
                names.range(0..=u64::MAX).map(|(hash, name, value)| ((hash, [name[0]]), *value)).collect();
            assert_eq!(all, model.iter().map(|(name, value)| (*name, *value)).collect::<Vec<_>>());
        }
    }

    /// Covers uniform hashes and heavily skewed ones.
    #[test]
    fn order_holds_for_skewed_hashes() {
        for spread in [0, 20, 40, 63] {
            let mut rng = Rng::new(spread);
            let (mut names, mut model) = (NameMap::default(), BTreeMap::new());
            for step in 0..30_000u64 {
                // The map grows first, and then shrinks.
                let (hash, is_insert) =
                    (rng.next_u64() >> spread, rng.chance(if step < 20_000 { 3 } else { 1 }, 4));
                let known = model.range(hash..).next().map(|(hash, _)| *hash).filter(|_| !is_insert);
                let hash = known.unwrap_or(hash);
                if is_insert {
                    *names.get_or_default(hash, b"n") = step;
                    model.insert(hash, step);
                } else {
                    assert_eq!(names.remove(hash, b"n"), model.remove(&hash));
                }
                let lookup = names.prefetch(hash);
                lookup.prefetch_slots();
                lookup.prefetch_node();
                assert_eq!(lookup.value().map(|(_, value)| value), model.get(&hash));
                if step % 1_000 == 0 {
                    let all: Vec<_> =
                        names.range(0..=u64::MAX).map(|(hash, _, value)| (hash, *value)).collect();
                    assert_eq!(all, model.iter().map(|(hash, value)| (*hash, *value)).collect::<Vec<_>>());
                    let (first, last) = (hash, hash.saturating_add(u64::MAX >> spread >> 5));
                    let some = names.range(first..=last).map(|(hash, _, _)| hash);
                    assert!(some.eq(model.range(first..=last).map(|(hash, _)| *hash)));
                }
            }
            assert_eq!(names.len(), model.len());
            assert!(names.arrays.is_bounded());
        }
    }
}
