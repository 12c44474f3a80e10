//! The list interface: ordered elements, addressed by index.

use super::{Direction, WrongType};
use alloc::vec::Vec;

/// A read-only view of a list. It has at least one element, since removing the last one deletes the key.
pub trait List {
    /// The number of elements.
    fn len(&self) -> usize;
    /// Always false.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The element at `index`, counted from 0; in logarithmic time.
    fn get(&self, index: usize) -> Option<&[u8]>;
    /// All elements, in order.
    fn elements(&self) -> Vec<&[u8]> {
        (0..self.len()).filter_map(|index| self.get(index)).collect()
    }
    /// Visits elements and their indexes from `from` in `direction` until `visit` returns false. Visits
    /// nothing if `from` is out of range.
    fn walk(&self, from: usize, direction: Direction, visit: &mut dyn FnMut(usize, &[u8]) -> bool);
}

/// List operations of a database.
pub trait Lists {
    /// The list under `key`.
    fn list(&self, key: &[u8]) -> Result<Option<&dyn List>, WrongType>;

    /// Inserts `elements` in order before index `at`, or appends them if `at` is the length. A missing key
    /// counts as an empty list. Returns the new length.
    ///
    /// # Panics
    /// If `at` is greater than the length.
    fn list_insert(&mut self, key: &[u8], at: usize, elements: &[&[u8]]) -> Result<usize, WrongType>;
    /// Removes up to `count` elements starting at `from`, and the key with the last one.
    fn list_remove(&mut self, key: &[u8], from: usize, count: usize) -> Result<(), WrongType>;
    /// Replaces the element at `at`. Returns true if it existed.
    fn list_replace(&mut self, key: &[u8], at: usize, element: &[u8]) -> Result<bool, WrongType>;
}
