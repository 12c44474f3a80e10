//! Things that are found by their names and stand in the order of a keyed hash, which is equal on all copies: so any stretch of hashes is a
//! fair share, and names that are alike don't stand together.

use crate::short::Short;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use prefetch_index::prefetch_index;
use siphasher::sip::SipHasher13;

/// Computes hashes under the cluster's secret key, so that nobody can aim at one.
#[derive(Clone, Debug)]
pub(crate) struct Hasher(SipHasher13);

impl Hasher {
    pub(crate) fn new(key: [u64; 2]) -> Self {
        Self(SipHasher13::new_with_keys(key[0], key[1]))
    }

    #[inline]
    pub(crate) fn of(&self, name: &[u8]) -> u64 {
        self.0.hash(name)
    }
}

/// How many hashes an array holds before it is divided.
const ARRAY_MAX: usize = 128;
/// How many cells there may be for each array. Hashes that are spread as they should be need a few; those that aren't get longer arrays.
const CELLS_MAX: usize = 16;
/// Who walks through an array asks for the node that is so far ahead.
const NODES_AHEAD: usize = 8;
/// So many places of an array share a line of the cache.
const PLACES_OF_A_LINE: usize = 4;

/// An ordered map by extendible hashing (Fagin, Nievergelt, Pippenger and Strong 1979): the upper bits of a hash say in which array it is,
/// and the bits behind them about where, because hashes are spread evenly. So the memory that a lookup needs can be asked for before, of many
/// names at once.
#[derive(Clone, Debug)]
pub(crate) struct Names<T> {
    /// The array of each value of the upper bits; empty where there is one array at most.
    cells: Vec<u32>,
    arrays: Vec<Array<T>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Array<T> {
    /// How many upper bits its hashes have in common.
    depth: u32,
    /// By their hashes, in order.
    nodes: Vec<(u64, Box<Node<T>>)>,
}

#[derive(Clone, Debug)]
struct Node<T> {
    name: Short,
    value: T,
    /// The next with this hash, in the order of names. There hardly ever is one.
    next: Option<Box<Node<T>>>,
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Self { cells: Vec::new(), arrays: Vec::new(), len: 0 }
    }
}

impl<T> Node<T> {
    /// Asks for its memory, which lies in up to three lines.
    #[inline]
    fn ask_for(&self) {
        ask_for(&self.name);
        ask_for(&self.value);
        ask_for(&self.next);
        // Its end, where the next one would begin.
        prefetch_index(core::slice::from_ref(self), 1);
    }
}

impl<T> Array<T> {
    /// About where a hash stands.
    fn guess(&self, hash: u64) -> usize {
        ((u128::from(hash << self.depth) * self.nodes.len() as u128) >> 64) as usize
    }

    /// Where a hash that belongs here stands, or would.
    fn place(&self, hash: u64) -> usize {
        let mut at = self.guess(hash);
        while at > 0 && self.nodes[at - 1].0 >= hash {
            at -= 1;
        }
        while self.nodes.get(at).is_some_and(|(known, _)| *known < hash) {
            at += 1;
        }
        at
    }

    /// The first node of a hash that belongs here.
    fn get(&self, hash: u64) -> Option<&Node<T>> {
        self.nodes.get(self.place(hash)).filter(|(known, _)| *known == hash).map(|(_, node)| &**node)
    }
}

impl<T> Names<T> {
    /// What a name takes in memory, about: its node, and the node's place in an array that is two thirds full.
    pub(crate) fn bytes_of(name: &[u8]) -> u64 {
        size_of::<Node<T>>() as u64 + 24 + Short::heap_bytes(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// How many upper bits choose a cell.
    fn depth(&self) -> u32 {
        self.cells.len().max(1).trailing_zeros()
    }

    fn cell_of(&self, hash: u64) -> usize {
        hash.checked_shr(64 - self.depth()).unwrap_or(0) as usize
    }

    /// The number of the array to which a hash belongs.
    fn array_of(&self, hash: u64) -> usize {
        self.cells.get(self.cell_of(hash)).map_or(0, |number| *number as usize)
    }

    pub(crate) fn get(&self, hash: u64, name: &[u8]) -> Option<&T> {
        let mut node = self.arrays.get(self.array_of(hash))?.get(hash)?;
        while *node.name != *name {
            node = node.next.as_ref()?;
        }
        Some(&node.value)
    }

    /// What has this name; it comes to be if it isn't there.
    pub(crate) fn get_or_default(&mut self, hash: u64, name: &[u8]) -> &mut T
    where
        T: Default,
    {
        let new = |next| Box::new(Node { name: name.into(), value: T::default(), next });
        if self.arrays.is_empty() {
            self.arrays.push(Array { depth: 0, nodes: Vec::new() });
        }
        if self.arrays[self.array_of(hash)].nodes.len() >= ARRAY_MAX {
            self.divide(hash);
        }
        let number = self.array_of(hash);
        let array = &mut self.arrays[number];
        let place = array.place(hash);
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

    /// Makes two arrays of the one to which a hash belongs, unless that would take too many cells.
    fn divide(&mut self, hash: u64) {
        let number = self.array_of(hash);
        if self.arrays[number].depth == self.depth() {
            if self.cells.len() >= CELLS_MAX * self.arrays.len() {
                return;
            }
            let cells = if self.cells.is_empty() { &[0][..] } else { &self.cells };
            self.cells = cells.iter().flat_map(|cell| [*cell, *cell]).collect();
        }
        let array = &mut self.arrays[number];
        array.depth += 1;
        let (depth, bit) = (array.depth, 1 << (64 - array.depth));
        let upper = array.nodes.split_off(array.nodes.partition_point(|(hash, _)| hash & bit == 0));
        let new = self.arrays.len() as u32;
        self.arrays.push(Array { depth, nodes: upper });
        let width = 1 << (self.depth() - depth);
        let start = self.cell_of(hash | bit) / width * width;
        self.cells[start..start + width].fill(new);
    }

    pub(crate) fn remove(&mut self, hash: u64, name: &[u8]) -> Option<T> {
        let number = self.array_of(hash);
        let array = self.arrays.get_mut(number)?;
        let place = array.place(hash);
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

    /// All whose hashes lie in `hashes`, with hash and name, in order.
    pub(crate) fn range(&self, hashes: RangeInclusive<u64>) -> impl Iterator<Item = (u64, &[u8], &T)> {
        let (first, last) = hashes.into_inner();
        let mut cell = self.cell_of(first);
        let arrays = core::iter::from_fn(move || {
            let number = if self.cells.is_empty() && cell == 0 { 0 } else { *self.cells.get(cell)? };
            let array = self.arrays.get(number as usize)?;
            let width = 1 << (self.depth() - array.depth);
            cell = (cell / width + 1) * width;
            Some(array)
        });
        let nodes = arrays.flat_map(move |array| {
            let from = array.nodes.partition_point(|(hash, _)| *hash < first);
            let rest = &array.nodes[from..];
            rest.iter().enumerate().map(move |(at, place)| {
                rest.get(at + NODES_AHEAD).into_iter().for_each(|(_, node)| node.ask_for());
                place
            })
        });
        nodes.take_while(move |(hash, _)| *hash <= last).flat_map(|(hash, first)| {
            let nodes = core::iter::successors(Some(first), |node| node.next.as_ref());
            nodes.map(|node| (*hash, &*node.name, &node.value))
        })
    }

    /// All, with hash and name, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &[u8], &T)> {
        self.range(0..=u64::MAX)
    }

    /// The first step of a lookup to come: where the array is.
    pub(crate) fn coming(&self, hash: u64) -> Option<Coming<'_, T>> {
        let array = self.arrays.get(self.array_of(hash))?;
        ask_for(array);
        Some(Coming { array, hash })
    }
}

/// Asks for the memory at which this begins, and doesn't wait for it.
#[inline]
pub(crate) fn ask_for<T>(it: &T) {
    prefetch_index(core::slice::from_ref(it), 0);
}

/// A lookup to come. It finds nothing and changes nothing, and the lookup itself doesn't rely on it: it only brings the memory near, a step
/// at a time, so that many lookups wait for it together.
#[derive(Debug)]
pub(crate) struct Coming<'a, T> {
    array: &'a Array<T>,
    hash: u64,
}

impl<'a, T> Coming<'a, T> {
    /// The second step: the places where the hash should stand.
    pub(crate) fn places(&self) {
        let guess = self.array.guess(self.hash);
        for at in [guess.saturating_sub(PLACES_OF_A_LINE), guess, guess + PLACES_OF_A_LINE] {
            prefetch_index(&self.array.nodes, at);
        }
    }

    /// The third step: its node, or the places that will make room for one.
    pub(crate) fn node(&self) {
        let (nodes, place) = (&self.array.nodes, self.array.place(self.hash));
        match nodes.get(place).filter(|(known, _)| *known == self.hash) {
            Some((_, node)) => node.ask_for(),
            None => (place..=nodes.len()).step_by(PLACES_OF_A_LINE).for_each(|at| prefetch_index(nodes, at)),
        }
    }

    /// The name that has come near, and what it stands for.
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
    fn names_with_one_hash_stay_apart() {
        let mut rng = Rng::new(1);
        let (mut names, mut model) = (Names::default(), BTreeMap::new());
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
            let all: Vec<_> = names.iter().map(|(hash, name, value)| ((hash, [name[0]]), *value)).collect();
            assert_eq!(all, model.iter().map(|(name, value)| (*name, *value)).collect::<Vec<_>>());
        }
    }

    /// Hashes as they are, and such as they should never be.
    #[test]
    fn thousands_of_names_stand_in_order_whatever_their_hashes() {
        for spread in [0, 20, 40, 63] {
            let mut rng = Rng::new(spread);
            let (mut names, mut model) = (Names::default(), BTreeMap::new());
            for step in 0..30_000u64 {
                // More come than go, and then the other way round.
                let (hash, comes) =
                    (rng.next_u64() >> spread, rng.chance(if step < 20_000 { 3 } else { 1 }, 4));
                let known = model.range(hash..).next().map(|(hash, _)| *hash).filter(|_| !comes);
                let hash = known.unwrap_or(hash);
                if comes {
                    *names.get_or_default(hash, b"n") = step;
                    model.insert(hash, step);
                } else {
                    assert_eq!(names.remove(hash, b"n"), model.remove(&hash));
                }
                if let Some(coming) = names.coming(hash) {
                    coming.places();
                    coming.node();
                    assert_eq!(coming.value().map(|(_, value)| value), model.get(&hash));
                }
                if step % 1_000 == 0 {
                    let all: Vec<_> = names.iter().map(|(hash, _, value)| (hash, *value)).collect();
                    assert_eq!(all, model.iter().map(|(hash, value)| (*hash, *value)).collect::<Vec<_>>());
                    let (first, last) = (hash, hash.saturating_add(u64::MAX >> spread >> 5));
                    let some = names.range(first..=last).map(|(hash, _, _)| hash);
                    assert!(some.eq(model.range(first..=last).map(|(hash, _)| *hash)));
                }
            }
            assert_eq!(names.len(), model.len());
            assert!(names.cells.len() <= CELLS_MAX * 2 * names.arrays.len());
        }
    }
}
