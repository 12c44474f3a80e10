//! A parsed query, whose fields and parameters are resolved.

use crate::geo::Circle;
use crate::index::distance::{Space, Word};
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) mod parse;
mod pattern;
mod span;

pub(crate) use pattern::Pattern;
pub(crate) use span::Span;

/// The documents that a search selects.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) clause: Clause,
    /// The vectors that KNN and VECTOR_RANGE compare with.
    pub(crate) vectors: Vec<VectorQuery>,
    pub(crate) knn: Option<Knn>,
}

/// A condition on a document. `fields` has the bits of TEXT fields, and `field` a position in the schema.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Clause {
    All,
    And(Vec<Clause>),
    /// A disjunction. Without parts, it matches nothing.
    Or(Vec<Clause>),
    Not(Box<Clause>),
    /// Matches everything, and adds to the score where its part matches.
    Optional(Box<Clause>),
    Weighted(f64, Box<Clause>),
    Text {
        pattern: Pattern,
        fields: u64,
    },
    /// Consecutive words. `terms` are index terms that every document with the phrase has, and select the
    /// candidates.
    Phrase {
        words: Vec<Vec<u8>>,
        terms: Vec<Vec<u8>>,
        kind: PhraseKind,
        fields: u64,
    },
    /// The candidates whose text has a run of words that matches the span.
    Span {
        span: Span,
        candidates: Box<Clause>,
        fields: u64,
    },
    Tag {
        field: usize,
        pattern: Pattern,
        is_scored: bool,
    },
    /// A numeric range that includes both bounds.
    Range {
        field: usize,
        min: f64,
        max: f64,
    },
    Near {
        field: usize,
        circle: Circle,
    },
    /// The documents within the radius of one of the query's vectors.
    Within {
        vector: usize,
    },
    Missing {
        field: usize,
    },
    Keys(Vec<Vec<u8>>),
}

/// How a phrase is compared with a document's text.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PhraseKind {
    WithoutStopWords,
    WithStopWords,
    /// Compares stop words too. With `has_start`, the phrase's first word may be the end of a longer word.
    /// With `has_end`, its last word may be the start of a longer word.
    Affix {
        has_start: bool,
        has_end: bool,
    },
    /// The phrase is a single number, which must follow a minus sign in the text.
    Negative,
}

#[derive(Debug)]
pub(crate) struct VectorQuery {
    pub(crate) field: usize,
    pub(crate) space: Space,
    pub(crate) vector: Arc<[Word]>,
    /// The radius of VECTOR_RANGE; infinite for KNN.
    pub(crate) radius: f64,
    /// The name under which results have their distance.
    pub(crate) alias: Option<Vec<u8>>,
}

/// Keeps the `k` matches that are nearest to one of the query's vectors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Knn {
    pub(crate) vector: usize,
    pub(crate) k: usize,
    /// The width of a graph search; `None` for the index's `EF_RUNTIME`.
    pub(crate) ef: Option<usize>,
}

impl PhraseKind {
    /// Whether `words`, as many as the phrase has, match the phrase. An `Affix` phrase has at least two
    /// words.
    pub(crate) fn matches(self, phrase: &[Vec<u8>], words: &[Cow<'_, [u8]>]) -> bool {
        words.iter().zip(phrase).enumerate().all(|(at, (word, wanted))| match self {
            Self::Affix { has_start: true, .. } if at == 0 => word.ends_with(wanted),
            Self::Affix { has_end: true, .. } if at + 1 == phrase.len() => word.starts_with(wanted),
            _ => **word == **wanted,
        })
    }
}

impl Clause {
    pub(crate) const NOTHING: Self = Clause::Or(Vec::new());

    /// Whether the clause's matches can differ in their scores. A tag makes a difference only in a choice
    /// (`is_choice`), where some matches have the tag and others don't.
    pub(crate) fn is_ranked(&self, is_choice: bool) -> bool {
        match self {
            Clause::And(parts) => parts.iter().any(|part| part.is_ranked(is_choice)),
            Clause::Or(parts) => parts.iter().any(|part| part.is_ranked(true)),
            Clause::Optional(part) => part.is_ranked(true),
            Clause::Weighted(_, part) => part.is_ranked(is_choice),
            Clause::Tag { is_scored, .. } => *is_scored && is_choice,
            clause => matches!(clause, Clause::Text { .. } | Clause::Phrase { .. }),
        }
    }
}
