//! Tree nodes, with splitting and merging. Every node but the root is at least a quarter full.

use super::{Element, Tree};
use crate::compaction::{MovedRange, move_node};
use crate::prefetch::{PREFETCH_BATCH_MAX, prefetch_slice};
use std::sync::Arc;

/// A search loads a whole leaf and an insertion shifts half of it, so the capacity of a leaf is limited by
/// bytes.
const LEAF_BYTES_MAX: usize = 1536;
/// The upper bound on a leaf's capacity, for small elements.
pub(super) const LEAF_ELEMENTS_MAX: usize = 64;
/// The lower bound on a leaf's capacity, for large elements.
const LEAF_ELEMENTS_MIN: usize = 16;
pub(super) const INNER_MAX: usize = 32;
const INNER_MIN: usize = INNER_MAX / 4;

#[cfg(test)]
thread_local! {
    static VISITED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The number of nodes visited on this thread since the last call.
#[cfg(test)]
pub(crate) fn visited() -> usize {
    VISITED.take()
}

#[inline]
fn visit() {
    #[cfg(test)]
    VISITED.set(VISITED.get() + 1);
}

#[derive(Clone, Debug)]
enum Node<T: Element> {
    Leaf(Vec<T>),
    Inner(Vec<Child<T>>),
}

/// A pointer to a node, with cached totals.
#[derive(Clone, Debug)]
pub(super) struct Child<T: Element> {
    len: usize,
    bytes: u64,
    /// The key of the first element.
    first: T::Key,
    node: Arc<Node<T>>,
}

impl<T: Element> Child<T> {
    const LEAF_MAX: usize = match LEAF_BYTES_MAX / size_of::<T>() {
        ..LEAF_ELEMENTS_MIN => LEAF_ELEMENTS_MIN,
        LEAF_ELEMENTS_MAX.. => LEAF_ELEMENTS_MAX,
        fitting => fitting,
    };
    const LEAF_MIN: usize = Self::LEAF_MAX / 4;

    /// A leaf of these elements, of which there is at least one.
    pub(super) fn leaf(elements: Vec<T>) -> Self {
        Self {
            len: elements.len(),
            bytes: elements.iter().map(T::bytes).sum(),
            first: elements[0].key(),
            node: Arc::new(Node::Leaf(elements)),
        }
    }

    /// A node over these children, of which there is at least one.
    pub(super) fn inner(children: Vec<Self>) -> Self {
        Self {
            len: children.iter().map(|child| child.len).sum(),
            bytes: children.iter().map(|child| child.bytes).sum(),
            first: children[0].first,
            node: Arc::new(Node::Inner(children)),
        }
    }

    /// The root of a tree of these elements, built level by level.
    pub(super) fn root_of(elements: impl ExactSizeIterator<Item = T>) -> Option<Self> {
        let mut level = group(elements, Self::LEAF_MAX, Self::leaf);
        while level.len() > 1 {
            level = group(level.into_iter(), INNER_MAX, Self::inner);
        }
        level.pop()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether another tree shares the node.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.node) > 1
    }

    /// See `Tree::relocate_with`.
    pub(super) fn relocate(
        &mut self,
        mut range: MovedRange,
        move_element: &mut dyn FnMut(&mut T, MovedRange),
    ) {
        match move_node(&mut self.node) {
            Some(Node::Leaf(elements)) => {
                for element in elements {
                    range.next_part(element.bytes()).into_iter().for_each(|part| move_element(element, part));
                }
            }
            Some(Node::Inner(children)) => {
                for child in children {
                    range
                        .next_part(child.bytes)
                        .into_iter()
                        .for_each(|part| child.relocate(part, move_element));
                }
            }
            None => {}
        }
    }

    /// The number of levels below the node.
    pub(super) fn height(&self) -> usize {
        match &*self.node {
            Node::Leaf(_) => 0,
            Node::Inner(children) => 1 + children[0].height(),
        }
    }

    /// The node's child, if it has exactly one.
    pub(super) fn only_child(&self) -> Option<Self> {
        match &*self.node {
            Node::Inner(children) if children.len() == 1 => Some(children[0].clone()),
            _ => None,
        }
    }

    /// The leaf that holds the element at `rank`, which must exist, and its index there.
    pub(super) fn leaf_of(&self, rank: usize) -> (&[T], usize) {
        visit();
        match &*self.node {
            Node::Leaf(elements) => (elements, rank),
            Node::Inner(children) => {
                let (index, before) = find(children, rank);
                children[index].leaf_of(rank - before)
            }
        }
    }

    fn first_element(&self) -> &T {
        visit();
        match &*self.node {
            Node::Leaf(elements) => &elements[0],
            Node::Inner(children) => children[0].first_element(),
        }
    }

    /// The number of leading elements for which `is_before` is true, and the last of these elements.
    pub(super) fn search(&self, key: T::Key, is_before: &impl Fn(&T) -> bool) -> (usize, Option<&T>) {
        visit();
        // Binary search misses the cache at every step unless the whole node is prefetched.
        match &*self.node {
            Node::Leaf(elements) => {
                prefetch_slice(elements);
                let count = count_before(elements, T::key, key, is_before);
                (count, elements[..count].last())
            }
            Node::Inner(children) => {
                prefetch_slice(children);
                let count = count_before(
                    children,
                    |child| child.first,
                    key,
                    |child| is_before(child.first_element()),
                );
                let Some((last, others)) = children[..count].split_last() else { return (0, None) };
                let (within, element) = last.search(key, is_before);
                (others.iter().map(|child| child.len).sum::<usize>() + within, element)
            }
        }
    }

    /// Prefetches the search paths of the first `PREFETCH_BATCH_MAX` keys, one level at a time.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = T::Key>) {
        let mut paths = [(self.first, self); PREFETCH_BATCH_MAX];
        let count = paths.iter_mut().zip(keys).map(|(path, key)| path.0 = key).count();
        let paths = &mut paths[..count];
        for _ in 0..self.height() {
            for (key, at) in paths.iter_mut() {
                let Node::Inner(children) = &*at.node else { continue };
                *at = &children[children.partition_point(|child| child.first <= *key).saturating_sub(1)];
                prefetch_slice(std::slice::from_ref(&*at.node));
            }
            for (_, at) in paths.iter() {
                match &*at.node {
                    Node::Leaf(elements) => prefetch_slice(elements),
                    Node::Inner(children) => prefetch_slice(children),
                }
            }
        }
    }

    /// Inserts an element. If the node overflows, returns its new right sibling.
    pub(super) fn insert(&mut self, rank: usize, element: T) -> Option<Self> {
        visit();
        self.len += 1;
        self.bytes += element.bytes();
        if rank == 0 {
            self.first = element.key();
        }
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => {
                insert(elements, rank, element);
                if elements.len() <= Self::LEAF_MAX {
                    return None;
                }
            }
            Node::Inner(children) => {
                // At a boundary between two children, either will do.
                let (index, before) = match children.last() {
                    Some(last) if rank + 1 == self.len => (children.len() - 1, rank - last.len),
                    _ => find(children, rank),
                };
                let more = children[index].insert(rank - before, element)?;
                insert(children, index + 1, more);
                if children.len() <= INNER_MAX {
                    return None;
                }
            }
        }
        Some(self.split_half())
    }

    /// Splits a node in half, and returns the right half.
    fn split_half(&mut self) -> Self {
        let right = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => {
                let right = elements.split_off(elements.len() / 2);
                elements.shrink_to_fit();
                Self::leaf(right)
            }
            Node::Inner(children) => {
                let right = children.split_off(children.len() / 2);
                children.shrink_to_fit();
                Self::inner(right)
            }
        };
        self.len -= right.len;
        self.bytes -= right.bytes;
        right
    }

    /// Removes the element at `rank`, which must exist.
    pub(super) fn remove(&mut self, rank: usize) -> T {
        visit();
        let removed = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => {
                let removed = elements.remove(rank);
                if elements.len() * 2 < elements.capacity() {
                    elements.shrink_to(elements.len() + elements.len() / 4);
                }
                if let (0, Some(first)) = (rank, elements.first()) {
                    self.first = first.key();
                }
                removed
            }
            Node::Inner(children) => {
                let (index, before) = find(children, rank);
                let removed = children[index].remove(rank - before);
                if children[index].is_underfull() {
                    rebalance(children, index);
                }
                self.first = children[0].first;
                removed
            }
        };
        self.len -= 1;
        self.bytes -= removed.bytes();
        removed
    }

    /// Changes the element at `rank`, which must exist.
    pub(super) fn update<R>(&mut self, rank: usize, change: impl FnOnce(&mut T) -> R) -> R {
        visit();
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => {
                let element = &mut elements[rank];
                let before = element.bytes();
                let result = change(element);
                self.bytes = self.bytes - before + element.bytes();
                self.first = elements[0].key();
                result
            }
            Node::Inner(children) => {
                let (index, before) = find(children, rank);
                let child = &mut children[index];
                let bytes = child.bytes;
                let result = child.update(rank - before, change);
                self.bytes = self.bytes - bytes + child.bytes;
                self.first = children[0].first;
                result
            }
        }
    }

    /// Splits into the elements before `rank` and the rest.
    pub(super) fn split(self, rank: usize) -> (Tree<T>, Tree<T>) {
        visit();
        match Arc::unwrap_or_clone(self.node) {
            Node::Leaf(mut elements) => {
                let right = elements.split_off(rank);
                elements.shrink_to_fit();
                let tree =
                    |elements: Vec<T>| Tree { root: (!elements.is_empty()).then(|| Child::leaf(elements)) };
                (tree(elements), tree(right))
            }
            Node::Inner(mut children) => {
                let (index, before) = find(&children, rank);
                let after = children.split_off(index + 1);
                let middle = children.pop().expect("the child that was found");
                let (left_middle, right_middle) = middle.split(rank - before);
                let mut left = tree_over(children);
                left.append(left_middle);
                let mut right = right_middle;
                right.append(tree_over(after));
                (left, right)
            }
        }
    }

    /// Appends a node of at most the same height. Returns a new right sibling on overflow.
    pub(super) fn append(&mut self, height: usize, right: Self, right_height: usize) -> Option<Self> {
        visit();
        if height == right_height {
            return self.merge(right);
        }
        self.len += right.len;
        self.bytes += right.bytes;
        let Node::Inner(children) = Arc::make_mut(&mut self.node) else {
            unreachable!("a leaf has no height")
        };
        let last = children.last_mut().expect("a node has children");
        let more = last.append(height - 1, right, right_height)?;
        children.push(more);
        (children.len() > INNER_MAX).then(|| self.split_half())
    }

    /// Prepends a node of at most the same height. Returns a new right sibling on overflow.
    pub(super) fn prepend(&mut self, height: usize, left: Self, left_height: usize) -> Option<Self> {
        visit();
        if height == left_height {
            let right = std::mem::replace(self, left);
            return self.merge(right);
        }
        self.len += left.len;
        self.bytes += left.bytes;
        self.first = left.first;
        let Node::Inner(children) = Arc::make_mut(&mut self.node) else {
            unreachable!("a leaf has no height")
        };
        let more = children[0].prepend(height - 1, left, left_height)?;
        children.insert(1, more);
        (children.len() > INNER_MAX).then(|| self.split_half())
    }

    /// Merges with a right sibling of the same height. If two nodes remain, both are full enough, and the
    /// right one is returned.
    fn merge(&mut self, right: Self) -> Option<Self> {
        if !self.is_underfull() && !right.is_underfull() {
            return Some(right);
        }
        self.len += right.len;
        self.bytes += right.bytes;
        let is_overfull = match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(right.node)) {
            (Node::Leaf(elements), Node::Leaf(more)) => {
                elements.extend(more);
                elements.len() > Self::LEAF_MAX
            }
            (Node::Inner(children), Node::Inner(more)) => {
                children.extend(more);
                children.len() > INNER_MAX
            }
            _ => unreachable!("nodes of one height are of one kind"),
        };
        is_overfull.then(|| self.split_half())
    }

    fn is_underfull(&self) -> bool {
        match &*self.node {
            Node::Leaf(elements) => elements.len() < Self::LEAF_MIN,
            Node::Inner(children) => children.len() < INNER_MIN,
        }
    }

    /// Frees the last leaf, or releases a shared subtree. Returns the number of elements freed, or `None` if
    /// the caller should drop this node.
    pub(super) fn free_last_leaf(&mut self) -> Option<usize> {
        let Node::Inner(children) = Arc::get_mut(&mut self.node)? else { return None };
        let last = children.last_mut()?;
        let freed = match last.free_last_leaf() {
            Some(freed) => freed,
            None => {
                let last = children.pop()?;
                match Arc::into_inner(last.node) {
                    Some(Node::Leaf(elements)) => elements.len(),
                    _ => 1,
                }
            }
        };
        (!children.is_empty()).then_some(freed)
    }

    pub(super) fn check(&self, is_root: bool) {
        let (len, bytes, first) = match &*self.node {
            Node::Leaf(elements) => {
                base::invariant!("a leaf isn't too full", elements.len() <= Self::LEAF_MAX);
                base::invariant!(
                    "a leaf is full enough",
                    elements.len() >= if is_root { 1 } else { Self::LEAF_MIN }
                );
                (elements.len(), elements.iter().map(T::bytes).sum::<u64>(), elements[0].key())
            }
            Node::Inner(children) => {
                base::invariant!("a node isn't too full", children.len() <= INNER_MAX);
                base::invariant!(
                    "a node is full enough",
                    children.len() >= if is_root { 2 } else { INNER_MIN }
                );
                let height = children[0].height();
                for child in children {
                    base::invariant!("all leaves are equally far from the root", child.height() == height);
                    child.check(false);
                }
                let len = children.iter().map(|child| child.len).sum();
                (len, children.iter().map(|child| child.bytes).sum(), children[0].first)
            }
        };
        base::invariant!("a node knows how many elements it has", len == self.len);
        base::invariant!("a node knows how many bytes its elements take", bytes == self.bytes);
        base::invariant!("a node knows its first key", first == self.first);
    }
}

/// Distributes items evenly over the fewest nodes. If there are several nodes, each is at least half full.
fn group<E, N>(mut items: impl ExactSizeIterator<Item = E>, max: usize, node: fn(Vec<E>) -> N) -> Vec<N> {
    let nodes = (1..=items.len().div_ceil(max)).rev().map(|nodes_left| {
        let count = items.len().div_ceil(nodes_left);
        let mut members = Vec::with_capacity(count);
        members.extend(items.by_ref().take(count));
        node(members)
    });
    nodes.collect()
}

/// The number of items with a smaller key, or with an equal key and `is_before`.
#[inline]
fn count_before<E, K: Ord>(
    all: &[E],
    key_of: impl Fn(&E) -> K,
    key: K,
    is_before: impl Fn(&E) -> bool,
) -> usize {
    // A binary search on keys alone is branch-free, and usually at most one item has the key.
    let smaller = all.partition_point(|one| key_of(one) < key);
    let is_tie_before = |one: &E| key_of(one) == key && is_before(one);
    match &all[smaller..] {
        [first, rest @ ..] if is_tie_before(first) => smaller + 1 + rest.partition_point(is_tie_before),
        _ => smaller,
    }
}

/// The child in which the element of this rank is or would be put, and how many elements come before that
/// child.
fn find<T: Element>(children: &[Child<T>], rank: usize) -> (usize, usize) {
    let mut before = 0;
    let last = children.len() - 1;
    for (index, child) in children[..last].iter().enumerate() {
        if rank < before + child.len {
            return (index, before);
        }
        before += child.len;
    }
    (last, before)
}

/// Refills an underfull child from a sibling, or merges the two.
fn rebalance<T: Element>(children: &mut Vec<Child<T>>, index: usize) {
    if children.len() == 1 {
        return;
    }
    let left = index.saturating_sub(1);
    let right = children.remove(left + 1);
    if children[left].len == 0 {
        children[left] = right;
    } else if right.len > 0
        && let Some(more) = children[left].merge(right)
    {
        children.insert(left + 1, more);
    }
}

fn tree_over<T: Element>(mut children: Vec<Child<T>>) -> Tree<T> {
    let root = if children.len() > 1 { Some(Child::inner(children)) } else { children.pop() };
    Tree { root }
}

/// Inserts an item. The vector grows in small steps, because there are many small collections.
fn insert<T>(all: &mut Vec<T>, index: usize, new: T) {
    if all.len() == all.capacity() {
        all.reserve_exact((all.len() / 4).max(1));
    }
    all.insert(index, new);
}

#[cfg(test)]
impl<T: Element> Tree<T> {
    /// How many nodes two trees share.
    pub(super) fn shares_with(&self, other: &Self) -> usize {
        fn nodes<T: Element>(child: &Child<T>, all: &mut Vec<*const Node<T>>) {
            all.push(Arc::as_ptr(&child.node));
            if let Node::Inner(children) = &*child.node {
                children.iter().for_each(|child| nodes(child, all));
            }
        }
        let of = |tree: &Self| {
            let mut all = Vec::new();
            tree.root.iter().for_each(|root| nodes(root, &mut all));
            all.into_iter().collect::<std::collections::BTreeSet<_>>()
        };
        of(self).intersection(&of(other)).count()
    }
}
