//! Lists: elements by rank.

use super::form::{Form, TreeForm};
use super::{Collection, FREED_AT_ONCE_MAX, Typed, digest_bytes};
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::collections;
use crate::position::MemberOrder;
use crate::rdb::Value;
use crate::tree::{BULK_MIN, Entry, Head, PackedTree};
use crate::view::View;
use base::database::{Direction, List, Lists, WrongType};
use siphasher::sip::SipHasher13;

/// The minimum overhead of an element in a Redis listpack.
const LISTPACK_ELEMENT_BYTES: usize = 2;

/// A list's element has only its bytes.
impl Head for () {
    type Key = ();

    fn key(self) {}
}

/// A list.
pub(crate) type ListValue = Form<PackedTree<()>>;

impl Typed for ListValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::List(list) = collection { Some(list) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::List(list) = collection { Some(list) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::List(self)
    }
}

impl ListValue {
    /// Inserts many elements at `rank`, by splitting and joining the tree.
    pub(crate) fn insert_all(&mut self, rank: usize, elements: &[&[u8]], order: MemberOrder) {
        if self.insert_packed(rank, elements) {
            return;
        }
        let list = self.promote(order);
        let part = elements.iter().map(|element| Entry::new((), element)).collect();
        let tail = list.split_off(rank);
        list.append(part);
        list.append(tail);
    }

    /// Inserts a few elements at `rank`, one by one.
    fn insert(&mut self, rank: usize, elements: &[&[u8]], order: MemberOrder) {
        if self.insert_packed(rank, elements) {
            return;
        }
        let list = self.promote(order);
        for (index, element) in elements.iter().enumerate() {
            list.insert(rank + index, Entry::new((), element));
        }
    }

    fn insert_packed(&mut self, rank: usize, elements: &[&[u8]]) -> bool {
        let Form::Packed(packed) = self else { return false };
        let place = if rank == packed.len() { packed.end() } else { packed.span::<&[u8]>(rank, 0) };
        packed.replace(place, elements)
    }

    fn replace(&mut self, rank: usize, element: &[u8], order: MemberOrder) {
        if let Form::Packed(packed) = self
            && packed.replace(packed.span::<&[u8]>(rank, 1), &[element])
        {
            return;
        }
        self.promote(order).replace(rank, Entry::new((), element));
    }

    fn get(&self, rank: usize) -> Option<&[u8]> {
        match self {
            Form::Packed(packed) => packed.rows::<&[u8]>().nth(rank),
            Form::Tree(list) => list.get(rank).map(|entry| entry.bytes),
        }
    }
}

impl TreeForm for PackedTree<()> {
    type Row<'a> = &'a [u8];

    fn empty(_: MemberOrder) -> Self {
        Self::default()
    }

    fn len(&self) -> usize {
        self.len()
    }

    fn bytes(&self) -> u64 {
        self.bytes()
    }

    fn rows_from(&self, rank: usize) -> impl Iterator<Item = &[u8]> {
        self.iter_from(rank).map(|entry| entry.bytes)
    }

    fn push(&mut self, row: &[u8]) {
        self.insert(self.len(), Entry::new((), row));
    }

    fn relocate(&mut self, range: MovedRange) {
        self.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.free_some(limit)
    }

    fn check(&self) {
        self.check(|_, _| true);
    }

    fn are_ordered(_: MemberOrder, _: &[u8], _: &[u8]) -> bool {
        true
    }

    fn row_bytes(row: &[u8]) -> usize {
        row.len()
    }

    fn digest(row: &[u8], hasher: &mut SipHasher13) {
        digest_bytes(hasher, row);
    }

    fn value(rows: Vec<&[u8]>) -> Value {
        Value::List(rows.into_iter().map(<[u8]>::to_vec).collect())
    }

    fn encoding(of: &ListValue, limits: &Encodings) -> &'static str {
        let (elements, bytes) = limits.list_bounds();
        // A tree accounts an element as at most twice its size in a listpack, so a large list needs no walk.
        if matches!(of, Form::Tree(list) if list.bytes() > 2 * bytes as u64) {
            return "quicklist";
        }
        let mut left = Some(bytes);
        for (nth, element) in of.rows().enumerate() {
            left = left.and_then(|left| left.checked_sub(element.len() + LISTPACK_ELEMENT_BYTES));
            if left.is_none() || nth >= elements {
                return "quicklist";
            }
        }
        "listpack"
    }
}

impl List for ListValue {
    fn len(&self) -> usize {
        self.count()
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        self.get(index)
    }

    fn elements(&self) -> Vec<&[u8]> {
        self.rows().collect()
    }

    fn walk(&self, from: usize, direction: Direction, visit: &mut dyn FnMut(usize, &[u8]) -> bool) {
        let _ = match (direction, self) {
            (Direction::Forward, _) => {
                // Without `zip`, the elements of a leaf compile to one plain loop.
                self.rows_from(from).enumerate().all(|(nth, element)| visit(from + nth, element))
            }
            (Direction::Backward, Form::Tree(list)) => {
                let mut elements = (0..=from).rev().zip(list.iter_back_from(from));
                elements.all(|(index, element)| visit(index, element.bytes))
            }
            (Direction::Backward, Form::Packed(packed)) => {
                let mut elements = (0..=from).rev().zip(packed.rows_back_from::<&[u8]>(from));
                elements.all(|(index, element)| visit(index, element))
            }
        };
    }
}

impl Lists for View<'_> {
    fn list(&self, key: &[u8]) -> Result<Option<&dyn List>, WrongType> {
        Ok(self.typed::<ListValue>(key)?.map(|list| list as &dyn List))
    }

    fn list_insert(&mut self, key: &[u8], at: usize, elements: &[&[u8]]) -> Result<usize, WrongType> {
        let translate = |view: &Self| collections::list_insert(view, key, at, elements);
        let inserted = self.edit(key, true, translate, |list: &mut ListValue, order, _| {
            assert!(at <= list.count(), "the insertion index is within the list");
            if elements.len() >= BULK_MIN {
                list.insert_all(at, elements, order);
            } else {
                list.insert(at, elements, order);
            }
            (list.count(), !elements.is_empty())
        })?;
        Ok(inserted.unwrap_or(0))
    }

    fn list_remove(&mut self, key: &[u8], from: usize, count: usize) -> Result<(), WrongType> {
        let translate = |view: &Self| collections::list_remove(view, key, from, count);
        self.edit(key, false, translate, |list: &mut ListValue, _, lazy_free| {
            let before = list.count();
            match list {
                Form::Packed(packed) => _ = packed.replace::<&[u8]>(packed.span::<&[u8]>(from, count), &[]),
                // Removing a few elements is much cheaper than splitting and joining the tree.
                Form::Tree(tree) if count <= FREED_AT_ONCE_MAX => {
                    tree.remove_few(from, count.min(before.saturating_sub(from)))
                }
                Form::Tree(tree) => {
                    let removed = tree.remove_range(from, count);
                    Form::Tree(Box::new(removed)).into_collection().release(lazy_free);
                }
            }
            ((), list.count() < before)
        })?;
        Ok(())
    }

    fn list_replace(&mut self, key: &[u8], at: usize, element: &[u8]) -> Result<bool, WrongType> {
        let translate = |_: &Self| collections::list_replace(key, at, element);
        let replaced = self.edit(key, false, translate, |list: &mut ListValue, order, _| {
            let exists = at < list.count();
            if exists {
                list.replace(at, element, order);
            }
            (exists, exists)
        })?;
        Ok(replaced.unwrap_or(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_accounts_an_element_as_at_most_twice_its_size_in_a_listpack() {
        let bytes = vec![0; 70_000];
        for length in 0..bytes.len() {
            let cost = Entry::new((), &bytes[..length]).cost();
            assert!(cost <= 2 * (length + LISTPACK_ELEMENT_BYTES) as u64, "{length}");
        }
    }
}
