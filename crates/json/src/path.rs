//! JSONPath in the dialect of Redis 8.8, which differs from RFC 9535 in its names, its comparisons and its
//! regular expressions. `Path::parse` parses a path, and `Path::select` finds its matches.
//!
//! A *legacy* path doesn't begin with `$`. A legacy path selects values like any other path, but commands
//! reply with one result instead of a list.

use base::database::documents::{Json, Node};
use base::meter::{Meter, Overdraft};
use pattern::Pattern;
use std::cmp::Ordering;
use std::fmt;

/// The grammar.
mod parse;
/// Regular expressions.
mod pattern;
/// Evaluation.
mod select;

pub use pattern::Alphabet;

/// A parsed path.
#[derive(Debug)]
pub struct Path {
    is_legacy: bool,
    alphabet: Alphabet,
    segments: Vec<Segment>,
}

/// A value that a path has selected.
pub struct Match<'a> {
    /// The child ranks that lead from the document's root to the value.
    pub at: Vec<usize>,
    /// The value.
    pub node: &'a dyn Node,
}

/// Why a path has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadPath {
    /// The path is malformed at this offset. The text says what was expected there.
    Syntax(usize, &'static str),
    /// The path would visit the document's values too often, or compile too large regular expressions.
    TooCostly,
    /// The path's matches exceed the request's memory allowance.
    Overdraft(Overdraft),
}

impl fmt::Display for BadPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadPath::Syntax(at, expected) => {
                write!(f, "invalid JSON path: expected {expected} at position {at}")
            }
            BadPath::Overdraft(overdraft) => overdraft.fmt(f),
            BadPath::TooCostly => {
                write!(f, "the path visits the document's values too often (json-path-steps-max)")
            }
        }
    }
}

#[derive(Debug)]
struct Segment {
    /// `..`: the selector also applies to all descendants.
    descends: bool,
    selector: Selector,
}

#[derive(Debug)]
enum Selector {
    Names(Vec<Vec<u8>>),
    Indexes(Vec<i64>),
    Slice { start: i64, end: i64, step: usize },
    All,
    Filter(Condition),
}

#[derive(Debug)]
enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Exists(Term),
    Equal(Term, Term),
    Unequal(Term, Term),
    Ordered(Term, fn(Ordering) -> bool, Term),
    /// `=~` with a literal pattern.
    Matches(Term, Pattern),
    /// `=~` with patterns from the document.
    MatchesTerm(Term, Term),
}

#[derive(Debug)]
enum Term {
    Literal(Json),
    /// A path from the value that the filter tests: `@…`.
    Relative(Vec<Segment>),
    /// A path from the document's root: `$…`.
    Absolute(Vec<Segment>),
}

impl Path {
    /// Parses a path, legacy or not. Its regular expressions use `alphabet`.
    pub fn parse(text: &[u8], alphabet: Alphabet) -> Result<Self, BadPath> {
        let is_legacy = !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..]);
        Ok(Self { is_legacy, alphabet, segments: parse::path(text, is_legacy, alphabet)? })
    }

    /// Whether the path is a legacy path, which doesn't begin with `$`.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether the path names the whole document.
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether the path consists of single names and indexes, and so has at most one match.
    pub fn is_singular(&self) -> bool {
        self.segments.iter().all(|segment| match &segment.selector {
            Selector::Names(names) => names.len() == 1 && !segment.descends,
            Selector::Indexes(indexes) => indexes.len() == 1 && !segment.descends,
            _ => false,
        })
    }

    /// The name with which a singular path ends; `None` if the path ends with an index.
    pub fn last_name(&self) -> Option<&[u8]> {
        let Selector::Names(names) = &self.segments.last()?.selector else { return None };
        Some(&names[0])
    }

    /// The matches in a document, in the order of the path's selectors and of the document.
    pub fn select<'a>(&self, root: &'a dyn Node) -> Result<Vec<Match<'a>>, BadPath> {
        self.select_metered(root, Meter::NONE)
    }

    /// The matches of [`Path::select`], which are charged as temporary data.
    pub fn select_metered<'a>(
        &self,
        root: &'a dyn Node,
        meter: Meter<'_>,
    ) -> Result<Vec<Match<'a>>, BadPath> {
        select::select(&self.segments, root, self.alphabet, meter)
    }

    /// The matches of the path without its last segment.
    pub fn select_parents<'a>(&self, root: &'a dyn Node) -> Result<Vec<Match<'a>>, BadPath> {
        select::select(
            self.segments.split_last().map_or(&[], |(_, parents)| parents),
            root,
            self.alphabet,
            Meter::NONE,
        )
    }
}
