//! JSON documents as text and as CBOR, and the paths that select values in them. The values themselves are
//! those of [`base::database::documents`].
//!
//! Logged commands parse their arguments with this crate. So what it accepts, and what a path selects, must
//! be the same in every release.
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
    /// It is malformed. The text says where and how.
    Syntax(String),
    /// It exceeds [`DEPTH_MAX`].
    TooDeep,
    /// It exceeds [`DOCUMENT_BYTES_MAX`].
    TooLarge,
    /// It exceeds its request's allowance.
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
