//! [`OrdMap`] and [`OrdSet`]: ordered collections with the interface of `BTreeMap` and `BTreeSet`.
//!
//! The compiler generates a B-tree's code again for each pair of key and value types, and the node's state
//! has hundreds of such pairs. An `OrdMap` is a sorted vector of sorted vectors, which takes a small fraction
//! of that code (`docs/decisions/dependencies.md`).
//!
//! An insertion or a removal moves entries within one leaf. A leaf holds a few kilobytes, and in a map with
//! millions of entries a few hundred entries. The crates that store users' data, such as `keyspace`, have
//! larger maps whose memory is accounted, and use B-trees.

mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;

pub use map::{Entry, OrdMap};
pub use set::OrdSet;
