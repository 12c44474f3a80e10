//! A persistent B+tree whose leaves are blocks: sorted runs of elements in an encoding of their own. Stream
//! entries and the expiry index are stored in such trees (decision 67).
//!
//! Inner nodes store the first key, the number of elements and the bytes below each child. A write takes one
//! descent, by key. Clones share their nodes, and a write copies the shared nodes on its path.
//!
//! The boundaries of the blocks depend on history and differ between replicas. Nothing that replicas compare
//! may depend on them.

use crate::capacity;
use crate::compaction::{MovedRange, move_node};
use crate::prefetch::prefetch_slice;
use std::fmt::Debug;
use std::sync::Arc;

/// The most children of a node. The limit is small in tests, so that their trees are deep.
const CHILDREN_MAX: usize = if cfg!(test) { 6 } else { 32 };
/// Two adjacent nodes are merged if they have at most this many children together.
const CHILDREN_MERGED: usize = CHILDREN_MAX * 3 / 4;

/// A sorted run of elements. A block in a tree is never empty.
pub(crate) trait Block: Clone + Debug {
    /// The sort key of an element. Several elements may have the same key.
    type Key: Copy + Ord + Debug;

    /// The key of the first element.
    fn first(&self) -> Self::Key;
    /// The number of elements.
    fn len(&self) -> usize;
    /// The sum of the elements' accounted memory.
    fn bytes(&self) -> u64;
    /// One block with the elements of this block and the next one, if both are short.
    fn merged(&self, next: &Self) -> Option<Self>;
}

/// An ordered sequence of blocks.
#[derive(Clone, Debug)]
pub(crate) struct BlockTree<B: Block> {
    root: Option<Child<B>>,
}

/// A node with its cached totals.
#[derive(Clone, Debug)]
struct Child<B: Block> {
    first: B::Key,
    len: usize,
    bytes: u64,
    node: Node<B>,
}

#[derive(Clone, Debug)]
enum Node<B: Block> {
    Leaf(B),
    Inner(Arc<Vec<Child<B>>>),
}

impl<B: Block> Default for BlockTree<B> {
    fn default() -> Self {
        Self { root: None }
    }
}

impl<B: Block> BlockTree<B> {
    /// The number of elements.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    /// The sum of the elements' accounted memory.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.root.as_ref().map_or(0, |root| root.bytes)
    }

    /// The key of the first element.
    #[inline]
    pub(crate) fn first(&self) -> Option<B::Key> {
        self.root.as_ref().map(|root| root.first)
    }

    /// The block for `key`, and the number of elements before that block. The block for a key is the last
    /// block that begins at or before the key, or else the first block.
    pub(crate) fn find(&self, key: B::Key) -> Option<(&B, usize)> {
        let (mut child, mut before) = (self.root.as_ref()?, 0);
        loop {
            let children = match &child.node {
                Node::Leaf(block) => return Some((block, before)),
                Node::Inner(children) => children,
            };
            let index = index_for(children, key);
            let len_of = |children: &[Child<B>]| children.iter().map(|child| child.len).sum::<usize>();
            before += match index > children.len() / 2 {
                true => child.len - len_of(&children[index..]),
                false => len_of(&children[..index]),
            };
            child = &children[index];
        }
    }

    /// The block of the element at `rank`, and the element's index in that block.
    pub(crate) fn at(&self, mut rank: usize) -> Option<(&B, usize)> {
        let mut child = self.root.as_ref().filter(|root| rank < root.len)?;
        loop {
            match &child.node {
                Node::Leaf(block) => return Some((block, rank)),
                Node::Inner(children) => {
                    let mut index = 0;
                    while rank >= children[index].len {
                        rank -= children[index].len;
                        index += 1;
                    }
                    child = &children[index];
                }
            }
        }
    }

    /// The blocks from the element at `rank` on, each with the index of its first element from `rank` on.
    pub(crate) fn iter_from(&self, mut rank: usize) -> impl Iterator<Item = (&B, usize)> {
        std::iter::from_fn(move || {
            let (block, index) = self.at(rank)?;
            rank += block.len() - index;
            Some((block, index))
        })
    }

    /// Appends a block that isn't empty.
    pub(crate) fn push(&mut self, block: B) {
        match self.root {
            None => self.root = Some(Child::leaf(block)),
            Some(_) => self.edit(block.first(), |_| Some(block)),
        }
    }

    /// Changes the [block for](Self::find) `key`, unless the tree is empty. `change` may empty the block, or
    /// return another block to insert behind it. The order of the elements must be kept.
    pub(crate) fn edit(&mut self, key: B::Key, change: impl FnOnce(&mut B) -> Option<B>) {
        let Some(root) = &mut self.root else { return };
        match root.edit(key, change) {
            Some(right) => self.root = self.root.take().map(|left| Child::inner(vec![left, right])),
            None => self.lower_root(),
        }
    }

    /// Removes the blocks that lie within the first `count` elements, in logarithmic time. The returned tree
    /// holds those blocks, and is only fit to be freed.
    pub(crate) fn remove_blocks(&mut self, count: usize) -> Self {
        if count >= self.len() {
            return std::mem::take(self);
        }
        let mut removed = Vec::new();
        if self.at(0).is_some_and(|(block, _)| block.len() <= count) {
            self.root.iter_mut().for_each(|root| root.remove_blocks(count, &mut removed));
            self.lower_root();
        }
        Self { root: (!removed.is_empty()).then(|| Child::inner(removed)) }
    }

    /// Moves the nodes within the range to new allocations, and lets `move_block` move their blocks.
    pub(crate) fn relocate(&mut self, range: MovedRange, move_block: fn(&mut B)) {
        self.root.iter_mut().for_each(|root| root.relocate(range, move_block));
    }

    /// Frees about `limit` elements of a discarded tree; shared nodes are only released. Returns whether any
    /// are left.
    pub(crate) fn free_some(&mut self, mut limit: usize) -> bool {
        self.root.take_if(|root| !root.free_some(&mut limit));
        self.root.is_some()
    }

    /// Panics if the structure or a cached total is wrong.
    pub(crate) fn check(&self) {
        self.root.iter().for_each(|root| _ = root.check());
    }

    /// Removes an empty root, and replaces a root that has one child with that child.
    #[inline]
    fn lower_root(&mut self) {
        self.root.take_if(|root| root.len == 0);
        while let Some(Child { node: Node::Inner(children), .. }) = &mut self.root
            && children.len() == 1
        {
            self.root = Arc::make_mut(children).pop();
        }
    }
}

impl<B: Block> Child<B> {
    fn leaf(block: B) -> Self {
        Self { first: block.first(), len: block.len(), bytes: block.bytes(), node: Node::Leaf(block) }
    }

    fn inner(children: Vec<Self>) -> Self {
        Self {
            first: children[0].first,
            len: children.iter().map(|child| child.len).sum(),
            bytes: children.iter().map(|child| child.bytes).sum(),
            node: Node::Inner(Arc::new(children)),
        }
    }

    /// See `BlockTree::edit`. Returns a new right sibling, if there is one.
    fn edit(&mut self, key: B::Key, change: impl FnOnce(&mut B) -> Option<B>) -> Option<Self> {
        let children = match &mut self.node {
            Node::Leaf(block) => {
                let right = change(block);
                (self.len, self.bytes) = (block.len(), block.bytes());
                if self.len > 0 {
                    self.first = block.first();
                }
                return right.map(Self::leaf);
            }
            Node::Inner(children) => Arc::make_mut(children),
        };
        let index = index_for(children, key);
        let child = &mut children[index];
        let (len, bytes) = (child.len, child.bytes);
        let right = child.edit(key, change);
        self.len = self.len - len + child.len;
        self.bytes = self.bytes - bytes + child.bytes;
        if let Some(right) = right {
            self.len += right.len;
            self.bytes += right.bytes;
            capacity::reserve(children, 1);
            children.insert(index + 1, right);
        } else if child.len < len {
            merge_around(children, index);
        }
        self.first = children.first()?.first;
        if children.len() <= CHILDREN_MAX {
            return None;
        }
        let right = Self::inner(children.split_off(children.len() / 2));
        capacity::shrink(children);
        self.len -= right.len;
        self.bytes -= right.bytes;
        Some(right)
    }

    /// Moves the subtrees that lie within the first `count` elements to `removed`. The node must have more
    /// than `count` elements.
    fn remove_blocks(&mut self, mut count: usize, removed: &mut Vec<Self>) {
        let Node::Inner(children) = &mut self.node else { return };
        let (children, known) = (Arc::make_mut(children), removed.len());
        let mut whole = 0;
        while children[whole].len <= count {
            count -= children[whole].len;
            whole += 1;
        }
        removed.extend(children.drain(..whole));
        children[0].remove_blocks(count, removed);
        self.first = children[0].first;
        for child in &removed[known..] {
            self.len -= child.len;
            self.bytes -= child.bytes;
        }
    }

    /// One node with the elements of this node and its right sibling, if both are short.
    #[inline]
    fn merged(&self, next: &Self) -> Option<Self> {
        match (&self.node, &next.node) {
            (Node::Leaf(block), Node::Leaf(next)) => block.merged(next).map(Self::leaf),
            (Node::Inner(children), Node::Inner(next)) => (children.len() + next.len() <= CHILDREN_MERGED)
                .then(|| Self::inner([&children[..], &next[..]].concat())),
            _ => unreachable!("siblings have the same height"),
        }
    }

    fn relocate(&mut self, mut range: MovedRange, move_block: fn(&mut B)) {
        match &mut self.node {
            // A block is moved by the step in which it begins.
            Node::Leaf(block) => range.next_parts(1, self.bytes).for_each(|_| move_block(block)),
            Node::Inner(children) => {
                for child in move_node(children).into_iter().flatten() {
                    let part = range.next_part(child.bytes);
                    part.into_iter().for_each(|part| child.relocate(part, move_block));
                }
            }
        }
    }

    /// Frees blocks from the end, and deducts their elements from `limit`. Returns false if the caller should
    /// drop this node.
    fn free_some(&mut self, limit: &mut usize) -> bool {
        let children = match &mut self.node {
            Node::Leaf(_) => None,
            Node::Inner(children) => Arc::get_mut(children),
        };
        let Some(children) = children else {
            *limit = limit.saturating_sub(if let Node::Leaf(_) = self.node { self.len } else { 1 });
            return false;
        };
        while *limit > 0 && children.pop_if(|last| !last.free_some(limit)).is_some() {}
        !children.is_empty()
    }

    /// Panics if a cached total is wrong. Returns the node's height.
    fn check(&self) -> usize {
        let (totals, height) = match &self.node {
            Node::Leaf(block) => ((block.first(), block.len(), block.bytes()), 0),
            Node::Inner(children) => {
                base::invariant!("a node isn't too full", children.len() <= CHILDREN_MAX);
                let heights = Vec::from_iter(children.iter().map(Self::check));
                base::invariant!("all blocks are equally deep", heights.iter().all(|it| *it == heights[0]));
                let len = children.iter().map(|child| child.len).sum();
                ((children[0].first, len, children.iter().map(|child| child.bytes).sum()), heights[0] + 1)
            }
        };
        base::invariant!("a node has elements", self.len > 0);
        base::invariant!("a node knows its totals", totals == (self.first, self.len, self.bytes));
        height
    }
}

/// The last child that begins at or before `key`, or else the first child. Most keys are at either end.
#[inline]
fn index_for<B: Block>(children: &[Child<B>], key: B::Key) -> usize {
    match children {
        [_, second, ..] if key < second.first => 0,
        [_, .., last] if key < last.first => {
            // Binary search misses the cache at every step unless the whole node is prefetched.
            prefetch_slice(children);
            children.partition_point(|child| child.first <= key) - 1
        }
        _ => children.len() - 1,
    }
}

/// Removes a child that has become empty, or merges a child that has become short with a sibling.
fn merge_around<B: Block>(children: &mut Vec<Child<B>>, index: usize) {
    if children[index].len == 0 {
        children.remove(index);
        return capacity::shrink(children);
    }
    for left in index.saturating_sub(1)..(index + 1).min(children.len() - 1) {
        if let Some(merged) = children[left].merged(&children[left + 1]) {
            children[left] = merged;
            children.remove(left + 1);
            return capacity::shrink(children);
        }
    }
}
