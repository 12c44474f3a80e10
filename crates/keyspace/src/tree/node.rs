//! Tree nodes, with splitting and merging. Every node but the root is at least a quarter full.

use super::BTree;
use super::leaf::{Fill, Leaf, count_before, insert};
use crate::compaction::{MovedRange, move_node};
use crate::prefetch::{PREFETCH_BATCH_MAX, prefetch_slice};
use std::sync::Arc;

pub(super) const INNER_MAX: usize = 32;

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
enum Node<L: Leaf> {
    Leaf(L),
    Inner(Vec<Child<L>>),
}

/// A pointer to a node, with cached totals.
#[derive(Clone, Debug)]
pub(super) struct Child<L: Leaf> {
    len: usize,
    bytes: u64,
    /// The key of the first element.
    first: L::Key,
    node: Arc<Node<L>>,
}

impl<L: Leaf> Child<L> {
    /// A pointer to a leaf, which has at least one element.
    pub(super) fn leaf(leaf: L) -> Self {
        Self { len: leaf.len(), bytes: leaf.bytes(), first: leaf.key(0), node: Arc::new(Node::Leaf(leaf)) }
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

    /// The root of a tree over these leaves, built level by level. Only the last leaf may be underfull.
    pub(super) fn root_of(mut level: Vec<Self>) -> Option<Self> {
        let last = level.len().checked_sub(1)?;
        rebalance(&mut level, last);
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

    /// See `BTree::relocate_leaves`.
    pub(super) fn relocate(
        &mut self,
        mut range: MovedRange,
        move_elements: &mut dyn FnMut(&mut L, MovedRange),
    ) {
        match move_node(&mut self.node) {
            Some(Node::Leaf(leaf)) => move_elements(leaf, range),
            Some(Node::Inner(children)) => {
                for child in children {
                    range
                        .next_part(child.bytes)
                        .into_iter()
                        .for_each(|part| child.relocate(part, move_elements));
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
    pub(super) fn leaf_of(&self, rank: usize) -> (&L, usize) {
        visit();
        match &*self.node {
            Node::Leaf(leaf) => (leaf, rank),
            Node::Inner(children) => {
                let (index, before) = find(children, self.len, rank);
                children[index].leaf_of(rank - before)
            }
        }
    }

    fn first_element(&self) -> L::Item<'_> {
        visit();
        match &*self.node {
            Node::Leaf(leaf) => leaf.get(0),
            Node::Inner(children) => children[0].first_element(),
        }
    }

    /// See `BTree::search_last`.
    pub(super) fn search<'a>(
        &'a self,
        key: L::Key,
        is_before: &impl Fn(L::Item<'a>) -> bool,
    ) -> (usize, Option<L::Item<'a>>) {
        visit();
        // Binary search misses the cache at every step unless the whole node is prefetched.
        match &*self.node {
            Node::Leaf(leaf) => {
                leaf.prefetch();
                let count = leaf.count_before(key, is_before);
                (count, count.checked_sub(1).map(|last| leaf.get(last)))
            }
            Node::Inner(children) => {
                prefetch_slice(children);
                let count = count_before(
                    children,
                    |child| child.first,
                    key,
                    |index| is_before(children[index].first_element()),
                );
                let Some((last, others)) = children[..count].split_last() else { return (0, None) };
                let (within, element) = last.search(key, is_before);
                (others.iter().map(|child| child.len).sum::<usize>() + within, element)
            }
        }
    }

    /// Prefetches the search paths of the first `PREFETCH_BATCH_MAX` keys, one level at a time.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = L::Key>) {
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
                    Node::Leaf(leaf) => leaf.prefetch(),
                    Node::Inner(children) => prefetch_slice(children),
                }
            }
        }
    }

    /// See `BTree::edit`. The node may be overfull or underfull afterwards, which its parent mends.
    pub(super) fn edit<R>(
        &mut self,
        rank: usize,
        change: impl FnOnce(&mut L, usize, &mut u64) -> R,
    ) -> (R, Fill) {
        visit();
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => {
                let result = change(leaf, rank, &mut self.bytes);
                self.len = leaf.len();
                if rank == 0 && self.len > 0 {
                    self.first = leaf.key(0);
                }
                (result, leaf.fill())
            }
            Node::Inner(children) => {
                let (index, before) = find(children, self.len, rank);
                let child = &mut children[index];
                let (other_len, other_bytes) = (self.len - child.len, self.bytes - child.bytes);
                let (result, fill) = child.edit(rank - before, change);
                (self.len, self.bytes) = (other_len + child.len, other_bytes + child.bytes);
                match fill {
                    Fill::Enough => {}
                    Fill::Under => rebalance(children, index),
                    Fill::Over => {
                        let more = child.split_overfull(Some(rank - before));
                        insert(children, index + 1, more);
                    }
                }
                self.first = children[0].first;
                (result, Fill::of(children.len(), INNER_MAX))
            }
        }
    }

    /// Splits an overfull node, and returns the right part. `changed` is the rank of the element that has
    /// made the node overfull.
    pub(super) fn split_overfull(&mut self, changed: Option<usize>) -> Self {
        let right = match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => Self::leaf(leaf.split_at(leaf.split_index(changed))),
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

    /// Splits into the elements before `rank` and the rest.
    pub(super) fn split(self, rank: usize) -> (BTree<L>, BTree<L>) {
        visit();
        match Arc::unwrap_or_clone(self.node) {
            Node::Leaf(mut leaf) => {
                let right = leaf.split_at(rank);
                let tree = |leaf: L| BTree { root: (!leaf.is_empty()).then(|| Child::leaf(leaf)) };
                (tree(leaf), tree(right))
            }
            Node::Inner(mut children) => {
                let (index, before) = find(&children, self.len, rank);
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
        (children.len() > INNER_MAX).then(|| self.split_overfull(None))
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
        (children.len() > INNER_MAX).then(|| self.split_overfull(None))
    }

    /// Merges with a right sibling of the same height. If two nodes remain, both are full enough, and the
    /// right one is returned.
    fn merge(&mut self, right: Self) -> Option<Self> {
        if self.fill() != Fill::Under && right.fill() != Fill::Under {
            return Some(right);
        }
        self.len += right.len;
        self.bytes += right.bytes;
        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(right.node)) {
            (Node::Leaf(leaf), Node::Leaf(more)) => leaf.join(more),
            (Node::Inner(children), Node::Inner(more)) => children.extend(more),
            _ => unreachable!("nodes of one height are of one kind"),
        }
        (self.fill() == Fill::Over).then(|| self.split_overfull(None))
    }

    fn fill(&self) -> Fill {
        match &*self.node {
            Node::Leaf(leaf) => leaf.fill(),
            Node::Inner(children) => Fill::of(children.len(), INNER_MAX),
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
                    Some(Node::Leaf(leaf)) => leaf.freed_count(),
                    _ => 1,
                }
            }
        };
        (!children.is_empty()).then_some(freed)
    }

    pub(super) fn check(&self, is_root: bool) {
        base::invariant!("a node isn't too full", self.fill() != Fill::Over);
        base::invariant!("a node is full enough", is_root || self.fill() != Fill::Under);
        let (len, bytes, first) = match &*self.node {
            Node::Leaf(leaf) => (leaf.len(), leaf.bytes(), leaf.key(0)),
            Node::Inner(children) => {
                base::invariant!("an inner node has several children", children.len() >= 2);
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
pub(super) fn group<E, N>(
    mut items: impl ExactSizeIterator<Item = E>,
    max: usize,
    node: fn(Vec<E>) -> N,
) -> Vec<N> {
    let nodes = (1..=items.len().div_ceil(max)).rev().map(|nodes_left| {
        let count = items.len().div_ceil(nodes_left);
        let mut members = Vec::with_capacity(count);
        members.extend(items.by_ref().take(count));
        node(members)
    });
    nodes.collect()
}

/// The child in which the element of this rank is or would be put, and how many elements come before that
/// child. The children have `len` elements together.
#[inline]
fn find<L: Leaf>(children: &[Child<L>], len: usize, rank: usize) -> (usize, usize) {
    let last = children.len() - 1;
    let before_last = len - children[last].len;
    if rank >= before_last {
        return (last, before_last);
    }
    let mut before = 0;
    for (index, child) in children[..last].iter().enumerate() {
        if rank < before + child.len {
            return (index, before);
        }
        before += child.len;
    }
    (last, before)
}

/// Refills an underfull child from a sibling, or merges the two.
fn rebalance<L: Leaf>(children: &mut Vec<Child<L>>, index: usize) {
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

fn tree_over<L: Leaf>(mut children: Vec<Child<L>>) -> BTree<L> {
    let root = if children.len() > 1 { Some(Child::inner(children)) } else { children.pop() };
    BTree { root }
}

#[cfg(test)]
impl<L: Leaf> BTree<L> {
    /// How many nodes two trees share.
    pub(super) fn shares_with(&self, other: &Self) -> usize {
        fn nodes<L: Leaf>(child: &Child<L>, all: &mut Vec<*const Node<L>>) {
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

    /// The memory that the allocator gives to the nodes, if `of_leaf` returns that of a leaf's own
    /// allocations.
    pub(super) fn allocated_bytes(&self, of_leaf: fn(&L) -> usize) -> usize {
        use super::packed_leaf::size_class;
        fn below<L: Leaf>(child: &Child<L>, of_leaf: fn(&L) -> usize) -> usize {
            let own = match &*child.node {
                Node::Leaf(leaf) => of_leaf(leaf),
                Node::Inner(children) => {
                    size_class(children.capacity() * size_of::<Child<L>>())
                        + children.iter().map(|child| below(child, of_leaf)).sum::<usize>()
                }
            };
            own + size_class(size_of::<(usize, usize, Node<L>)>())
        }
        self.root.as_ref().map_or(0, |root| below(root, of_leaf))
    }
}
