//! JSON documents as text and as CBOR, and the JSONPath expressions that select values in them. The types of
//! the values are defined in [`base::database::documents`], and the `keyspace` crate stores them.
//!
//! The entry points are `parse`, which reads JSON text; `format` and `to_text`, which write text as Redis
//! does; `path::Path`, which parses a path and selects its matches; and `cbor::decode`, which reads the
//! documents in the RDB files of Redis 8.8.
//!
//! Invariants:
//! - Logged commands parse their arguments with this crate. So the input that it accepts, and the values that
//!   a path selects, must be the same in every release.
//! - Input is untrusted. The depth and size of a document, and the work of a path, are limited.
#![forbid(unsafe_code)]

/// Decoding of the CBOR in which Redis 8.8 saves documents.
pub mod cbor;
/// Formatting of values as text.
mod format;
/// Parsing of text.
mod parse;
/// JSONPath.
pub mod path;
/// The floating-point types of Redis's packed arrays.
mod precision;

pub use format::{Layout, TooLong, format, to_text};
pub use parse::{parse, parse_metered};
pub use precision::{Precision, half_to_f64};

use base::database::documents::{Content, DEPTH_MAX, DOCUMENT_BYTES_MAX, Node, Number};
use base::meter::Overdraft;
use std::fmt;

/// Why a value is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadJson {
    /// The input is malformed. The text says where and how.
    Syntax(String),
    /// The value is nested deeper than [`DEPTH_MAX`].
    TooDeep,
    /// The value takes more memory than [`DOCUMENT_BYTES_MAX`].
    TooLarge,
    /// The value exceeds its request's memory allowance.
    Overdraft(Overdraft),
}

impl fmt::Display for BadJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadJson::Syntax(text) => f.write_str(text),
            BadJson::Overdraft(overdraft) => overdraft.fmt(f),
            BadJson::TooDeep => write!(
                f,
                "recursion limit exceeded: a document may nest {DEPTH_MAX} arrays and objects (json-depth-max)"
            ),
            BadJson::TooLarge => write!(
                f,
                "the document would take more than {DOCUMENT_BYTES_MAX} bytes of memory (json-bytes-max)"
            ),
        }
    }
}

/// Whether two values are equal, whatever the order of their members. `same` compares numbers. Members are
/// looked up in `other`.
pub fn are_equal(one: &dyn Node, other: &dyn Node, same: fn(Number, Number) -> bool) -> bool {
    one.count() == other.count()
        && match (one.content(), other.content()) {
            (Content::Number(one), Content::Number(other)) => same(one, other),
            (Content::Array, Content::Array) => {
                one.children().zip(other.children()).all(|((_, one), (_, other))| are_equal(one, other, same))
            }
            (Content::Object, Content::Object) => one.children().all(|(name, value)| {
                other.member(name).is_some_and(|(_, found)| are_equal(value, found, same))
            }),
            (one, other) => one == other,
        }
}

#[cfg(test)]
mod tests;
