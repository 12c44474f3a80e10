//! The definition of an index: the keys that it covers, and their fields.
//!
//! The catalog stores the arguments of `FT.CREATE`, so every later release must accept what `parse` accepts.

use crate::text::{Language, StopWords};
use json::path::Path;

mod parse;

/// A parsed definition.
#[derive(Debug)]
pub struct Schema {
    pub(crate) is_json: bool,
    prefixes: Vec<Vec<u8>>,
    pub(crate) language: Language,
    /// The factor of every document's score.
    pub(crate) score: f64,
    pub(crate) stop_words: StopWords,
    pub(crate) has_own_stop_words: bool,
    /// The options that only save memory in Redis. `FT.INFO` repeats them.
    pub(crate) hints: Vec<String>,
    pub(crate) fields: Vec<Field>,
}

/// An indexed field.
#[derive(Debug)]
pub(crate) struct Field {
    /// Its name in queries.
    pub(crate) name: Vec<u8>,
    pub(crate) locator: Locator,
    pub(crate) kind: FieldKind,
    pub(crate) flags: Vec<Flag>,
}

/// The place of a value in a key.
#[derive(Debug)]
pub(crate) struct Locator {
    /// A field of a hash, or the text of `path`.
    pub(crate) text: Vec<u8>,
    pub(crate) path: Option<Path>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldKind {
    /// `bit` stands for the field in postings.
    Text {
        weight: f64,
        bit: u64,
    },
    Tag {
        separator: Option<u8>,
    },
    Numeric,
    Geo,
    Vector(VectorOptions),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    /// Sorts by the original text, and not in lower case.
    Unnormalized,
    NoStem,
    NoIndex,
    WithSuffixTrie,
    IndexEmpty,
    IndexMissing,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorOptions {
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    /// `None` for FLAT.
    pub(crate) graph: Option<GraphOptions>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    Cosine,
    L2,
    InnerProduct,
}

/// The parameters of HNSW, with the paper's names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GraphOptions {
    pub(crate) m: usize,
    pub(crate) ef_construction: usize,
    pub(crate) ef_runtime: usize,
}

impl Schema {
    /// The prefixes of the indexed keys. The empty one covers all.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// The number of fields.
    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    /// Whether a key has one of its prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The position of the field with this name.
    pub(crate) fn field(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The bits of the TEXT fields that `is_wanted` selects.
    pub(crate) fn text_bits(&self, is_wanted: impl Fn(&Field) -> bool) -> u64 {
        self.fields.iter().filter(|field| is_wanted(field)).fold(0, |bits, field| bits | field.text_bit())
    }
}

impl Field {
    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Its bit in postings; 0 unless it is a TEXT field.
    pub(crate) fn text_bit(&self) -> u64 {
        if let FieldKind::Text { bit, .. } = self.kind { bit } else { 0 }
    }
}

impl FieldKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector(_) => "VECTOR",
        }
    }
}

impl Flag {
    /// In the order of `FT.INFO`.
    const NAMES: [(Self, &str); 8] = [
        (Flag::CaseSensitive, "CASESENSITIVE"),
        (Flag::Sortable, "SORTABLE"),
        (Flag::Unnormalized, "UNF"),
        (Flag::NoStem, "NOSTEM"),
        (Flag::NoIndex, "NOINDEX"),
        (Flag::WithSuffixTrie, "WITHSUFFIXTRIE"),
        (Flag::IndexEmpty, "INDEXEMPTY"),
        (Flag::IndexMissing, "INDEXMISSING"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

impl Metric {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Metric::Cosine => "COSINE",
            Metric::L2 => "L2",
            Metric::InnerProduct => "IP",
        }
    }
}
