//! Search: secondary indexes over hashes and JSON documents, and the queries of `FT.SEARCH` and
//! `FT.AGGREGATE` (`docs/decisions/0053-search.md`).
//!
//! An index is a persistent structure, so a [`Fork`] of it takes constant time and can be searched on any
//! thread. The crate is deterministic: it reads no clock, and measures work in steps.
//!
//! A write travels through:
//!
//! 1. [`replica`]: a replica's indexes, which follow its keyspace.
//! 2. `document`: the values that a [`schema`] selects from a key. `text` splits them into terms.
//! 3. `index`: one index, made of dictionaries, ordered numbers and vectors. Large changes take slices.
//!
//! A search travels through:
//!
//! 1. [`request`]: the command's options. `query` parses its query, and `aggregate` its pipeline, by the
//!    rules of an [`Edition`].
//! 2. [`task`]: the work on forks, which [`wire`] carries between nodes.
//! 3. `plan`: the matching documents, and their scores. `select` makes a `row` of the best, and `highlight`
//!    marks its words.
//! 4. `reply`: the merged rows as RESP, or in the pages of a [`cursor`]. [`info`] answers `FT.INFO`.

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
