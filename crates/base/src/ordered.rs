//! [`OrdMap`] and [`OrdSet`]: ordered collections with the interface of `BTreeMap` and `BTreeSet`.
//!
//! The compiler generates a B-tree's code again for each pair of key and value types, and the node's state
//! has hundreds of such pairs. An `OrdMap` is a sorted vector of sorted vectors, which takes a small fraction
//! of that code (`docs/decisions/dependencies.md`).
//!
//! An insertion or a removal moves the entries of one leaf. Leaves grow with the map, so that this cost stays
//! below a microsecond up to millions of entries. Indexes over a user's data use a B-tree instead.

mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;

pub use map::{Entry, OrdMap};
pub use set::OrdSet;
