//! The definition of an index: the keys that it covers, and their fields.
//!
//! The catalog stores the arguments of `FT.CREATE`, so every later release must accept what `parse` accepts.

use crate::edition::Edition;
use crate::text::{Language, Rules, Tokenizer};
use json::path::Path;

mod filter;
mod parse;

/// A parsed definition.
#[derive(Debug)]
pub struct Schema {
    pub(crate) is_json: bool,
    prefixes: Vec<Vec<u8>>,
    pub(crate) language: Language,
    /// The factor of every document's score.
    pub(crate) score: f64,
    pub(crate) tokenizer: Tokenizer,
    pub(crate) has_own_stop_words: bool,
    /// The options that only save memory in Redis. `FT.INFO` repeats them.
    pub(crate) hints: Vec<String>,
    pub(crate) fields: Vec<Field>,
    pub(crate) filter: Option<filter::Filter>,
    names_tokenizer: bool,
    /// The value of `EDITION`, if the definition has that option.
    edition: Option<Edition>,
}

/// An indexed field.
#[derive(Debug)]
pub(crate) struct Field {
    /// The field's name in queries.
    pub(crate) name: Vec<u8>,
    pub(crate) locator: Locator,
    pub(crate) kind: FieldKind,
    pub(crate) flags: Vec<Flag>,
}

/// The place of a value in a key.
#[derive(Debug)]
pub(crate) struct Locator {
    /// The name of a hash field, or the text of `path`.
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
        /// The rules for folding case; `None` with CASESENSITIVE.
        folding: Option<Rules>,
    },
    Numeric,
    Geo,
    /// A GEOSHAPE field, which is accepted but never indexed.
    Shape {
        is_flat: bool,
    },
    Vector(VectorOptions),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    /// UNF: sorts by the original text instead of its lower-case form.
    Unnormalized,
    NoStem,
    NoIndex,
    WithSuffixTrie,
    IndexEmpty,
    IndexMissing,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorOptions {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    /// The parameters of HNSW; `None` for FLAT.
    pub(crate) graph: Option<GraphOptions>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    Cosine,
    L2,
    InnerProduct,
}

/// The type of a vector's numbers in keys and queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Float16,
    Float32,
    Float64,
}

/// The parameters of HNSW, with the paper's names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GraphOptions {
    pub(crate) m: usize,
    pub(crate) ef_construction: usize,
    pub(crate) ef_runtime: usize,
}

impl Schema {
    /// The prefixes of the indexed keys. The empty prefix covers all keys.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// The arguments to put before a new index's own arguments, which select the current rules. The parser's
    /// defaults can't change, because older indexes rely on them.
    pub fn new_defaults(&self, edition: Edition) -> Vec<&'static [u8]> {
        let mut arguments: Vec<&[u8]> = Vec::new();
        if !self.names_tokenizer {
            arguments.extend([&b"TOKENIZER"[..], b"unicode"]);
        }
        if self.edition.is_none() && edition >= Edition::V27 {
            arguments.extend([&b"EDITION"[..], b"27"]);
        }
        arguments
    }

    /// Whether the definition has the option `EDITION`, which cluster version 26 lacks.
    pub fn names_edition(&self) -> bool {
        self.edition.is_some()
    }

    /// The rules for the definition's paths and its `FILTER`.
    pub(crate) fn edition(&self) -> Edition {
        self.edition.unwrap_or(Edition::V26)
    }

    /// Whether this schema covers the same keys as `old`, and has the fields of `old` followed by further
    /// fields.
    pub(crate) fn extends(&self, old: &Self) -> bool {
        let [keys, old_keys] =
            [self, old].map(|it| (it.is_json, &it.prefixes, it.filter.as_ref().map(|it| &it.text)));
        let is_same =
            |(one, other): (&Field, &Field)| one.name == other.name && one.kind.name() == other.kind.name();
        keys == old_keys
            && self.fields.len() > old.fields.len()
            && self.fields.iter().zip(&old.fields).all(is_same)
    }

    /// The number of fields.
    pub fn field_count(&self) -> usize {
        self.fields.len()
    }

    /// Whether a key has one of the index's prefixes.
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

    /// Whether the field's options ask for case-insensitive sorting.
    pub(crate) fn sorts_folded(&self) -> bool {
        let is_text = matches!(self.kind, FieldKind::Text { .. } | FieldKind::Tag { .. });
        is_text && self.has(Flag::Sortable) && !self.has(Flag::Unnormalized) && !self.has(Flag::CaseSensitive)
    }

    /// The field's bit in postings; 0 unless it is a TEXT field.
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
            FieldKind::Shape { .. } => "GEOSHAPE",
            FieldKind::Vector(_) => "VECTOR",
        }
    }
}

impl Flag {
    /// The flags with their names, in the order in which `FT.INFO` lists them.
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

impl Element {
    pub(crate) fn name(self) -> &'static str {
        ["FLOAT16", "FLOAT32", "FLOAT64"][self as usize]
    }

    pub(crate) fn bytes(self) -> usize {
        [2, 4, 8][self as usize]
    }

    /// Rounds a number of a JSON document to this type, so that it equals the same number in a query's
    /// vector.
    pub(crate) fn round(self, number: f64) -> Option<f64> {
        match self {
            Element::Float16 => json::Precision::Half.round(number),
            Element::Float32 => Some((number as f32).into()),
            Element::Float64 => Some(number),
        }
    }

    /// Decodes little-endian numbers.
    pub(crate) fn decode(self, bytes: &[u8]) -> Option<Vec<f64>> {
        fn all<const N: usize>(bytes: &[u8], decode: impl Fn([u8; N]) -> f64) -> Option<Vec<f64>> {
            let (elements, rest) = bytes.as_chunks();
            rest.is_empty().then(|| elements.iter().copied().map(decode).collect())
        }
        match self {
            Element::Float16 => all(bytes, |it| json::half_to_f64(u16::from_le_bytes(it))),
            Element::Float32 => all(bytes, |it| f32::from_le_bytes(it).into()),
            Element::Float64 => all(bytes, f64::from_le_bytes),
        }
    }
}
