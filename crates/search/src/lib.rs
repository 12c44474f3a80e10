//! Search: secondary indexes over hashes and JSON documents, and the queries of `FT.SEARCH` and
//! `FT.AGGREGATE` (`docs/decisions/0053-search.md`).
//!
//! The entry points are `Schema`, the parsed definition of an index; `Indexes`, the indexes of one replica;
//! `Request`, a parsed search; and `task`, which runs a request on forks of the indexes.
//!
//! A write passes through these modules:
//!
//! 1. [`replica`] keeps a replica's indexes up to date with its keyspace.
//! 2. `document` reads the values that a [`schema`] selects from a key, and `text` splits them into terms.
//! 3. `index` stores the terms, numbers and vectors. A large change is indexed in slices.
//!
//! A search passes through these modules:
//!
//! 1. [`request`] parses the command's options, `query` its query, and `aggregate` its pipeline. All follow
//!    the rules of one [`Edition`].
//! 2. [`task`] runs the search on forks, and [`wire`] carries the work and its results between nodes.
//! 3. `plan` finds and scores the matching documents. `select` turns the best matches into rows (`row`), and
//!    `highlight` marks their words.
//! 4. `reply` writes the merged rows as RESP, and [`cursor`] hands them out in pages.
//!
//! [`info`] answers `FT.INFO`.
//!
//! Invariants:
//! - An index is derived from its replica's keyspace, and is never logged or stored in a snapshot.
//! - An index is copy-on-write, so a [`Fork`] copies no documents, and can be searched on any thread.
//! - The crate is deterministic: it reads no clock, and measures work in steps.

#![deny(unsafe_code)]

mod aggregate;
mod args;
mod budget;
pub mod cursor;
mod document;
mod edition;
mod error;
mod geo;
mod highlight;
mod index;
pub mod info;
pub mod limits;
mod plan;
mod query;
pub mod replica;
mod reply;
pub mod request;
mod row;
pub mod schema;
mod select;
pub mod task;
mod text;
mod value;
pub mod wire;

pub use edition::Edition;
pub use error::{Error, shown};
pub use replica::{Definition, Fork, Indexes};
pub use request::Request;
pub use schema::Schema;
