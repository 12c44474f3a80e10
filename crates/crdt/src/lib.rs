//! The data of *available* databases: every node changes its own copy, alone if it must, and when copies have heard of each other's
//! changes they are equal. Increments all count, what is added wins over what deletes it at the same time, and nothing that was deleted
//! comes back.
//!
//! [`Store`] keeps what that takes: everything is a set of *elements*, each with a dot of its own (`base::causal`), that come and go
//! but never change. A copy is the set of its elements and the context of what it has seen; whoever has seen a dot and hasn't
//! the element knows that it is deleted. All types are readings of such sets (`cell`, `data`), so that one merge serves all of them.
//!
//! What commands read is a plain database, to which the store writes whatever is visible, and where most strings are kept with their elements (`notes`); [`View`] puts both together as a
//! [`Database`](base::database::Database). Nothing here reads a clock, draws lots or knows of nodes and wires.
//!
//! The design is explained in docs/decisions/0013-available-data.md; docs/formats/available.md draws all bytes.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

/// Numbers that are added to, in units in which sums are exact.
mod amount;
/// Changes on their way into a delta.
mod batch;
/// Rules that tests leave out.
#[cfg(feature = "bugs")]
pub mod bugs;
/// What the elements of a string, a field or a score come to.
mod cell;
/// The elements of one database, and what follows from them.
mod data;
/// What empties a database waits for what it deletes.
mod early;
/// Elements and what they say.
mod element;
/// The language in which copies tell each other of elements.
mod entries;
/// What a repair brings waits until it is whole.
mod held;
/// What starts have counted that are over.
mod inherit;
/// What others have changed comes in.
mod merge;
/// What is found by its name, in an order that all copies share.
mod names;
/// Strings that are kept once.
mod notes;
/// What will be changed is brought near.
mod prefetch;
/// Comparing and exchanging ranges.
mod repair;
/// Starts that are over leave the context.
mod retire;
/// The time had run ahead, and is set right.
mod rewind;
/// Ways of keeping the data that a log must name.
mod rules;
/// Few bytes without an allocation.
mod short;
/// What is visible is written to where commands read it.
mod show;
/// The state in pieces, while it changes.
mod snapshot;
/// The state of one copy, and how it is changed here.
mod store;
/// What was taken of others range by range.
mod taken;
/// A database as commands see it.
mod view;
/// Integers that don't overflow.
mod wide;

pub use batch::Delta;
pub use merge::{MergeError, Merged};
pub use prefetch::Prefetch;
pub use rules::Rule;
pub use show::Copies;
pub use snapshot::BadPiece;
pub use store::{Census, Store};
pub use view::View;

/// Makes one HyperLogLog of two, register by register the greater; nothing if one of them isn't any.
pub type Sketches = fn(&[u8], &[u8]) -> Option<alloc::vec::Vec<u8>>;

#[cfg(test)]
mod tests;
