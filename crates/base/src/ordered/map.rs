//! [`OrdMap`]. Its methods behave like those of `BTreeMap` with the same names. Two costs differ: an
//! iterator's `len` visits every leaf, and an iterator's `last` visits every entry, so use `next_back`.

use super::iter::{Entries, Keys, Pairs};
use alloc::vec::{self, Vec};
use core::borrow::Borrow;
use core::ops::{Bound, Index, RangeBounds};
use core::{fmt, mem, slice};

/// A leaf of a small map is split at about this size.
const LEAF_BYTES: usize = 2048;

/// A leaf of a large map may hold `leaves / LEAVES_PER_ENTRY` entries. A split moves all later leaves, so
/// splits must become rarer as the map grows.
const LEAVES_PER_ENTRY: usize = 32;

/// A map that iterates in the order of its keys.
#[derive(Clone)]
pub struct OrdMap<K, V> {
    /// The entries, in order. No leaf is empty, unless it is the only leaf.
    leaves: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The index of a leaf, and an index into that leaf or just behind it.
type Position = (usize, usize);

pub(super) type Iter<'a, K, V> = Pairs<Entries<slice::Iter<'a, Vec<(K, V)>>, slice::Iter<'a, (K, V)>>>;
type IterMut<'a, K, V> = Pairs<Entries<slice::IterMut<'a, Vec<(K, V)>>, slice::IterMut<'a, (K, V)>>>;

/// The place of a key in a map, whether or not the map has the key.
pub struct Entry<'a, K, V> {
    map: &'a mut OrdMap<K, V>,
    key: K,
    found: Result<Position, Position>,
}

#[expect(missing_docs, reason = "the methods are those of BTreeMap")]
impl<K, V> OrdMap<K, V> {
    pub const fn new() -> Self {
        Self { leaves: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        // A map that is filled and cleared over and over keeps its only leaf.
        match &mut self.leaves[..] {
            [only] => only.clear(),
            _ => self.leaves = Vec::new(),
        }
        self.len = 0;
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Pairs(Entries::of(self.leaves.iter()))
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        Pairs(Entries::of(self.leaves.iter_mut()))
    }

    pub fn keys(&self) -> Keys<Iter<'_, K, V>> {
        Keys(self.iter())
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> Keys<<Self as IntoIterator>::IntoIter> {
        Keys(self.into_iter())
    }

    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> + ExactSizeIterator {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (self.len > 0).then(|| self.remove_at((0, 0)))
    }

    fn insert_at(&mut self, (mut leaf, mut slot): Position, entry: (K, V)) -> &mut V {
        if self.leaves.is_empty() {
            self.leaves = alloc::vec![Vec::new()];
        }
        let (count, len) = (self.leaves.len(), self.leaves[leaf].len());
        let entries_min = (LEAF_BYTES / size_of::<(K, V)>().max(1)).clamp(8, 64);
        if len >= (count / LEAVES_PER_ENTRY).max(entries_min).next_power_of_two() {
            // Keys often arrive in ascending order, and then leave full leaves behind.
            let kept = if leaf + 1 == count && slot == len { len } else { len / 2 };
            let upper = self.leaves[leaf].split_off(kept);
            self.leaves.insert(leaf + 1, upper);
            if slot >= kept {
                (leaf, slot) = (leaf + 1, slot - kept);
            }
        }
        self.len += 1;
        &mut self.leaves[leaf].insert_mut(slot, entry).1
    }

    /// Removes an entry. The next entry takes its position, unless the removed entry was the last of a leaf
    /// that stays.
    fn remove_at(&mut self, (leaf, slot): Position) -> (K, V) {
        let is_sole_leaf = self.leaves.len() == 1;
        let entries = &mut self.leaves[leaf];
        let entry = entries.remove(slot);
        self.len -= 1;
        if !is_sole_leaf && entries.is_empty() {
            self.leaves.remove(leaf);
        } else if !is_sole_leaf && entries.len() <= entries.capacity() / 4 {
            entries.shrink_to(2 * entries.len());
        }
        entry
    }
}

#[expect(missing_docs, reason = "the methods are those of BTreeMap")]
impl<K: Ord, V> OrdMap<K, V> {
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok((leaf, slot)) = self.find(key) else { return None };
        let (key, value) = &self.leaves[leaf][slot];
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok((leaf, slot)) = self.find(key) else { return None };
        Some(&mut self.leaves[leaf][slot].1)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((leaf, slot)) => return Some(mem::replace(&mut self.leaves[leaf][slot].1, value)),
            Err(position) => self.insert_at(position, (key, value)),
        };
        None
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.find(&key), map: self, key }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_entry(key).map(|(_, value)| value)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(position) = self.find(key) else { return None };
        Some(self.remove_at(position))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut position = (0, 0);
        while self.remove_next(&mut position, &mut |key, value| Some(!keep(key, value))).is_some() {}
    }

    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut is_match: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)> {
        let mut position = self.span(range.start_bound(), Bound::Unbounded).0;
        core::iter::from_fn(move || {
            self.remove_next(&mut position, &mut |key, value| {
                range.contains(key).then(|| is_match(key, value))
            })
        })
    }

    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let ((first, start), (last, end)) = self.span(range.start_bound(), range.end_bound());
        let mut entries = Entries::of(slice::Iter::default());
        match self.leaves.get(first..=last) {
            Some([only]) => entries.front = only[start..end].iter(),
            Some([front, between @ .., back]) => {
                entries =
                    Entries { front: front[start..].iter(), leaves: between.iter(), back: back[..end].iter() }
            }
            _ => {}
        }
        Pairs(entries)
    }

    /// The position of `key`, or else the position at which it would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((_, earlier)) = self.leaves.split_last() else { return Err((0, 0)) };
        let leaf = earlier.partition_point(|entries| entries[entries.len() - 1].0.borrow() < key);
        match self.leaves[leaf].binary_search_by(|entry| entry.0.borrow().cmp(key)) {
            Ok(slot) => Ok((leaf, slot)),
            Err(slot) => Err((leaf, slot)),
        }
    }

    /// The position of a range's first entry, and the position behind its last entry.
    fn span<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> (Position, Position)
    where
        K: Borrow<Q>,
    {
        let position = |key, is_behind| match self.find(key) {
            Ok((leaf, slot)) => (leaf, slot + usize::from(is_behind)),
            Err(position) => position,
        };
        let start = match start {
            Bound::Included(key) | Bound::Excluded(key) => position(key, matches!(start, Bound::Excluded(_))),
            Bound::Unbounded => (0, 0),
        };
        let end = match end {
            Bound::Included(key) | Bound::Excluded(key) => position(key, matches!(end, Bound::Included(_))),
            Bound::Unbounded => self.leaves.last().map_or((0, 0), |last| (self.leaves.len() - 1, last.len())),
        };
        (start, end.max(start))
    }

    /// Advances `position` to the next entry for which `is_match` is true, and removes that entry. The search
    /// ends at an entry for which `is_match` is `None`.
    fn remove_next(
        &mut self,
        position: &mut Position,
        is_match: &mut dyn FnMut(&K, &mut V) -> Option<bool>,
    ) -> Option<(K, V)> {
        loop {
            let Some((key, value)) = self.leaves.get_mut(position.0)?.get_mut(position.1) else {
                *position = (position.0 + 1, 0);
                continue;
            };
            if is_match(key, value)? {
                return Some(self.remove_at(*position));
            }
            position.1 += 1;
        }
    }
}

#[expect(missing_docs, reason = "the methods are those of BTreeMap's Entry")]
impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self.found {
            Ok((leaf, slot)) => &mut self.map.leaves[leaf][slot].1,
            Err(position) => self.map.insert_at(position, (self.key, make())),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    pub fn and_modify(self, modify: impl FnOnce(&mut V)) -> Self {
        if let Ok((leaf, slot)) = self.found {
            modify(&mut self.map.leaves[leaf][slot].1);
        }
        self
    }
}

impl<K, V> Default for OrdMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for OrdMap<K, V> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrdMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().zip(other).all(|(own, other)| own == other)
    }
}

impl<K: Eq, V: Eq> Eq for OrdMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for OrdMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrdMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrdMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrdMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for OrdMap<K, V> {
    type Item = (K, V);
    type IntoIter = Entries<vec::IntoIter<Vec<(K, V)>>, vec::IntoIter<(K, V)>>;

    fn into_iter(self) -> Self::IntoIter {
        Entries::of(self.leaves.into_iter())
    }
}

impl<'a, K, V> IntoIterator for &'a OrdMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrdMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
