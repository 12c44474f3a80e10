//! The editions of the rules by which a search matches, sorts and groups.
//!
//! The gateway and the leader of each shard all parse a search, and their results fit together only if they
//! follow the same rules. So the gateway chooses the newest edition that its cluster version allows, and
//! names that edition in its questions to the shards. The paths and the `FILTER` of an index keep the edition
//! of the index's definition, so that all replicas index the same values.

use crate::args::bad_value;
use crate::error::Result;
use crate::text::{unescape, unescape_punctuation};
use json::path::{Alphabet, BadPath, Path};
use std::borrow::Cow;

/// An edition, named after the cluster version that enables it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// The rules up to release 0.4.0.
    V26,
    /// Follows Redis in how it folds the case of `SORTABLE` text, treats JSON arrays, paths and backslashes,
    /// and scores tags. Distances travel between nodes in double precision.
    V27,
}

impl Edition {
    /// Parses the value of `EDITION`.
    pub(crate) fn named(name: &[u8]) -> Result<Self> {
        match name {
            b"26" => Ok(Edition::V26),
            b"27" => Ok(Edition::V27),
            _ => Err(bad_value("EDITION", name, "26 or 27")),
        }
    }

    /// Parses a JSON path. As in Redis, and unlike in `JSON.GET`, `$name` means `$.name`.
    pub(crate) fn parse_path(self, text: &[u8]) -> std::result::Result<Path, BadPath> {
        match text {
            _ if self < Edition::V27 => Path::parse(text, Alphabet::Ascii),
            [b'$', rest @ ..] if !matches!(rest, [] | [b'.' | b'[', ..]) => {
                Path::parse(&[b"$.", rest].concat(), Alphabet::Unicode)
            }
            _ => Path::parse(text, Alphabet::Unicode),
        }
    }

    /// The value of a quoted tag, or of a string in an expression.
    pub(crate) fn unescape_quoted(self, text: &[u8]) -> Cow<'_, [u8]> {
        if self >= Edition::V27 { unescape_punctuation(text) } else { unescape(text) }
    }

    /// The value of a parameter that stands for a word or a tag.
    pub(crate) fn unescape_parameter(self, value: &[u8]) -> Cow<'_, [u8]> {
        if self >= Edition::V27 { unescape_punctuation(value) } else { value.into() }
    }
}
