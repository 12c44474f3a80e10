//! The two forms of a collection: packed while it is small, and a tree when it is large. The form depends
//! only on the contents, so replicas agree on everything that follows from it: memory use, and how a scan is
//! paged.

use super::{COLLECTION_BYTES, Collection, Contents};
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::packed::{Packed, Row, packed_len};
use crate::part::{Budget, Cursor};
use crate::position::MemberOrder;
use crate::rdb::Value;
use siphasher::sip::SipHasher13;
use std::fmt::Debug;

/// A collection whose tree form is `T`.
#[derive(Clone, Debug)]
pub(crate) enum Form<T> {
    Packed(Packed),
    Tree(Box<T>),
}

/// The tree form of one collection type, and the type-specific behaviour of both forms.
pub(crate) trait TreeForm: Clone + Debug + Sized {
    /// An element.
    type Row<'a>: Row<'a>
    where
        Self: 'a;

    /// Whether the packed form has the same order as the tree. If not, the packed form is in insertion order.
    const IS_ORDERED_WHEN_PACKED: bool = true;

    /// An empty collection in tree form.
    fn empty(order: MemberOrder) -> Self;
    /// The number of elements.
    fn len(&self) -> usize;
    /// The memory of the elements.
    fn bytes(&self) -> u64;
    /// The elements from `rank` on, in order.
    fn rows_from(&self, rank: usize) -> impl Iterator<Item = Self::Row<'_>>;
    /// Adds a new element. If `IS_ORDERED_WHEN_PACKED`, the element must sort after all others.
    fn push(&mut self, row: Self::Row<'_>);
    /// See `Contents::relocate`.
    fn relocate(&mut self, range: MovedRange);
    /// See `Contents::free_some`.
    fn free_some(&mut self, limit: usize) -> bool;
    /// Panics if an invariant of this form is broken.
    fn check(&self);

    /// Whether two neighbours are in order.
    fn are_ordered(order: MemberOrder, left: Self::Row<'_>, right: Self::Row<'_>) -> bool;
    /// The size of an element for the budget of a part.
    fn row_bytes(row: Self::Row<'_>) -> usize;
    /// Hashes an element.
    fn digest(row: Self::Row<'_>, hasher: &mut SipHasher13);
    /// An RDB value with these elements.
    fn value(rows: Vec<Self::Row<'_>>) -> Value;
    /// As [`Contents::encoding`].
    fn encoding(of: &Form<Self>, limits: &Encodings) -> &'static str;
}

impl<T> Default for Form<T> {
    fn default() -> Self {
        Form::Packed(Packed::default())
    }
}

impl<T: TreeForm> Form<T> {
    /// The number of elements.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        match self {
            Form::Packed(packed) => packed.len(),
            Form::Tree(tree) => tree.len(),
        }
    }

    /// The elements from `rank` on, in order.
    pub(crate) fn rows_from(&self, rank: usize) -> impl Iterator<Item = T::Row<'_>> {
        let (packed, tree) = match self {
            Form::Packed(packed) => (Some(packed.rows::<T::Row<'_>>().skip(rank)), None),
            Form::Tree(tree) => (None, Some(tree.rows_from(rank))),
        };
        packed.into_iter().flatten().chain(tree.into_iter().flatten())
    }

    /// All elements, in order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = T::Row<'_>> {
        self.rows_from(0)
    }

    /// The elements of `Contents::part`, and the next cursor if there are more.
    pub(crate) fn part_rows(&self, cursor: Cursor, budget_bytes: usize) -> (Vec<T::Row<'_>>, Option<Cursor>) {
        let mut budget = Budget::new(budget_bytes);
        let mut part =
            Vec::with_capacity(self.count().saturating_sub(cursor.rank).min(budget.elements_max()));
        let _ = self
            .rows_from(cursor.rank)
            .try_for_each(|row| budget.take(T::row_bytes(row)).then(|| part.push(row)));
        let rank = cursor.rank + part.len();
        (part, (rank < self.count()).then_some(Cursor { rank, ..cursor }))
    }

    /// Converts to the tree form if necessary, and returns the tree.
    pub(crate) fn promote(&mut self, order: MemberOrder) -> &mut T {
        if let Form::Packed(packed) = self {
            let mut tree = Box::new(T::empty(order));
            packed.rows::<T::Row<'_>>().for_each(|row| tree.push(row));
            *self = Form::Tree(tree);
        }
        match self {
            Form::Tree(tree) => tree,
            Form::Packed(_) => unreachable!("it has just become a tree"),
        }
    }
}

impl<T: TreeForm> Contents for Form<T> {
    fn count(&self) -> usize {
        self.count()
    }

    fn cost(&self) -> u64 {
        match self {
            Form::Packed(packed) => size_of::<Option<Collection>>() as u64 + packed.heap_bytes(),
            Form::Tree(tree) => COLLECTION_BYTES + tree.bytes(),
        }
    }

    fn normalize(&mut self) {
        let Form::Tree(tree) = self else { return };
        let tree = &**tree;
        if let Some(packed) = Packed::of(tree.len(), || tree.rows_from(0)) {
            *self = Form::Packed(packed);
        }
    }

    fn encoding(&self, limits: &Encodings) -> &'static str {
        T::encoding(self, limits)
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        self.rows().for_each(|row| T::digest(row, hasher));
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        let (rows, next) = self.part_rows(cursor, budget_bytes);
        (T::value(rows), next)
    }

    fn relocate(&mut self, range: MovedRange) {
        if let Form::Tree(tree) = self {
            tree.relocate(range);
        }
    }

    fn free_some(&mut self, limit: usize) -> bool {
        match self {
            Form::Packed(packed) => {
                *packed = Packed::default();
                false
            }
            Form::Tree(tree) => tree.free_some(limit),
        }
    }

    fn check(&self, order: MemberOrder) {
        match self {
            Form::Packed(packed) => {
                packed.check::<T::Row<'_>>();
                if !T::IS_ORDERED_WHEN_PACKED {
                    let is_first = |(rank, row): (usize, T::Row<'_>)| {
                        self.rows().position(|other| other.name() == row.name()) == Some(rank)
                    };
                    base::invariant!("no element is there twice", self.rows().enumerate().all(is_first));
                    return;
                }
            }
            Form::Tree(tree) => {
                let len = packed_len(tree.len(), tree.rows_from(0));
                base::invariant!("a small collection is packed", len.is_none());
                tree.check();
            }
        }
        let mut before = None;
        for row in self.rows() {
            let is_ordered = before.is_none_or(|before| T::are_ordered(order, before, row));
            base::invariant!("elements are in order", is_ordered);
            before = Some(row);
        }
    }
}
