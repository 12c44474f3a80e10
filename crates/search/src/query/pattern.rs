//! The terms that one word of a query stands for.

use crate::budget::Budget;
use crate::error::Result;
use crate::index::Index;
use crate::index::dictionary::Dictionary;
use crate::index::postings::Postings;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    /// The other words with this stem.
    Variants(Vec<u8>),
    Wildcard(Vec<Symbol>),
    /// The words within this Levenshtein distance.
    Fuzzy(Vec<char>, usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Symbol {
    Byte(u8),
    /// `?`
    Character,
    /// `*`
    Any,
}

impl Symbol {
    pub(crate) fn byte(self) -> Option<u8> {
        if let Symbol::Byte(byte) = self { Some(byte) } else { None }
    }
}

impl Pattern {
    /// A literal, with anything before it, after it, or both.
    pub(crate) fn affix(has_start: bool, literal: &[u8], has_end: bool) -> Self {
        let literal = literal.iter().copied().map(Symbol::Byte);
        let any = |is_open: bool| is_open.then_some(Symbol::Any).into_iter();
        Pattern::Wildcard(any(has_start).chain(literal).chain(any(has_end)).collect())
    }

    /// Parses the content of `w'…'`.
    pub(crate) fn wildcard(text: &[u8]) -> Self {
        let mut bytes = text.iter().copied();
        let next = || match bytes.next()? {
            b'*' => Some(Symbol::Any),
            b'?' => Some(Symbol::Character),
            b'\\' => bytes.next().map(Symbol::Byte),
            byte => Some(Symbol::Byte(byte)),
        };
        Pattern::Wildcard(std::iter::from_fn(next).collect())
    }

    /// The symbols of a wildcard pattern.
    pub(crate) fn symbols(&self) -> Option<&[Symbol]> {
        if let Pattern::Wildcard(symbols) = self { Some(symbols) } else { None }
    }

    /// The postings of all terms in a dictionary that match the pattern. Unlike in Redis, their number has no
    /// limit.
    pub(crate) fn expand<'a>(
        &self,
        index: &'a Index,
        dictionary: &'a Dictionary,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<&'a Postings>> {
        let prefix: Vec<u8> = match self {
            Pattern::Exact(text) => return Ok(dictionary.get(text).into_iter().collect()),
            Pattern::Variants(stem) => return Ok(index.variants(stem)),
            Pattern::Wildcard(symbols) => symbols.iter().map_while(|symbol| symbol.byte()).collect(),
            Pattern::Fuzzy(..) => Vec::new(),
        };
        let mut terms = Vec::new();
        for text in dictionary.texts().with_prefix(&prefix) {
            budget.spend(4 + self.steps(text.len()))?;
            terms.extend(self.matches(text).then(|| dictionary.get(text)).flatten());
        }
        budget.hold(size_of_val(&terms[..]))?;
        Ok(terms)
    }

    /// The steps that matching the pattern against this many bytes costs.
    pub(crate) fn steps(&self, bytes: usize) -> usize {
        match self {
            Pattern::Wildcard(symbols) => bytes * symbols.len() / 16,
            Pattern::Fuzzy(word, _) => bytes * word.len() / 4,
            Pattern::Exact(_) | Pattern::Variants(_) => bytes / 8,
        }
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        match self {
            Pattern::Wildcard(symbols) => matches_wildcard(symbols, text),
            Pattern::Fuzzy(word, distance_max) => {
                let text = String::from_utf8_lossy(text);
                text.chars().count().abs_diff(word.len()) <= *distance_max
                    && strsim::generic_levenshtein(word, &Vec::from_iter(text.chars())) <= *distance_max
            }
            Pattern::Exact(_) | Pattern::Variants(_) => unreachable!("these are looked up"),
        }
    }
}

/// Matches a wildcard pattern. After a mismatch, only the last `*` takes more text, so the time is at most
/// the product of the two lengths.
fn matches_wildcard(mut symbols: &[Symbol], mut text: &[u8]) -> bool {
    let mut retry: Option<(&[Symbol], &[u8])> = None;
    loop {
        (symbols, text) = match (symbols, text, retry) {
            ([], [], _) | ([Symbol::Any], _, _) => return true,
            ([Symbol::Any, rest @ ..], _, _) => *retry.insert((rest, text)),
            ([Symbol::Byte(byte), rest @ ..], [first, after @ ..], _) if byte == first => (rest, after),
            ([Symbol::Character, rest @ ..], [_, ..], _) => (rest, after_character(text)),
            (_, _, Some((rest, from @ [_, ..]))) => *retry.insert((rest, after_character(from))),
            _ => return false,
        };
    }
}

fn after_character(text: &[u8]) -> &[u8] {
    &text[1 + text[1..].iter().take_while(|byte| **byte & 0xc0 == 0x80).count()..]
}
