//! Wildcard patterns and fuzzy words that span several words of a text.
//!
//! Redis takes all characters between two ASCII separators as one word. Sihai's index has such a text as
//! several words if it contains ideographs, emoji or other punctuation, so no single term can match a pattern
//! like `*华人民*`. The index then only finds candidates, and [`Span::is_in`] compares their texts.

use super::pattern::Symbol;
use crate::text::{Rules, Tokenizer, has_ideographs, is_separator, split_unescaped, unescape};

/// A pattern that is compared with every run of adjacent words.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Span {
    glyphs: Vec<Glyph>,
    /// The Levenshtein distance that a match may have.
    distance_max: usize,
    /// Whether the pattern's own characters could all be in one word. Such a pattern spans several words only
    /// in a text with ideographs, so other texts need no comparison.
    pub(crate) needs_ideographs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Glyph {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
}

impl Span {
    /// The span of a wildcard pattern, unless single terms give all its matches.
    pub(crate) fn of_wildcard(symbols: &[Symbol], tokenizer: &Tokenizer) -> Option<Self> {
        let mut glyphs = Vec::new();
        for part in symbols.split_inclusive(|symbol| symbol.byte().is_none()) {
            let literal = Vec::from_iter(part.iter().filter_map(|symbol| symbol.byte()));
            glyphs.extend(str::from_utf8(&literal).ok()?.chars().map(Glyph::Literal));
            match part.last() {
                Some(Symbol::Character) => glyphs.push(Glyph::One),
                Some(Symbol::Any) => glyphs.push(Glyph::Any),
                _ => {}
            }
        }
        let mut span = Self { glyphs, distance_max: 0, needs_ideographs: false };
        let literals = span.literals();
        span.needs_ideographs = !literals.iter().any(|literal| tokenizer.divides(literal.as_bytes()));
        let has_gap = literals.len() > 1 || span.glyphs.contains(&Glyph::One);
        (has_gap || !span.needs_ideographs).then_some(span)
    }

    /// The span of a fuzzy word that the index would have as several words.
    pub(crate) fn of_fuzzy(word: &[char], distance_max: usize) -> Self {
        let glyphs = word.iter().copied().map(Glyph::Literal).collect();
        Self { glyphs, distance_max, needs_ideographs: false }
    }

    /// The literal texts between the span's wildcards.
    pub(crate) fn literals(&self) -> Vec<String> {
        let character = |glyph: &Glyph| if let Glyph::Literal(it) = glyph { Some(*it) } else { None };
        let parts = self.glyphs.split(|glyph| character(glyph).is_none()).filter(|part| !part.is_empty());
        parts.map(|part| part.iter().filter_map(character).collect()).collect()
    }

    /// The steps that comparing the span with this many bytes costs.
    pub(crate) fn steps(&self, bytes: usize) -> usize {
        bytes * (2 + self.glyphs.len() / 4)
    }

    /// Whether the span matches a run of words between two ASCII separators of a text.
    pub(crate) fn is_in(&self, text: &[u8], tokenizer: &Tokenizer) -> bool {
        split_unescaped(text, is_separator).filter(|part| tokenizer.divides(part)).any(|part| {
            let unescaped = unescape(part);
            let folded = tokenizer.rules.fold(&unescaped);
            (!self.needs_ideographs || has_ideographs(&folded))
                && self.matches_run(&String::from_utf8_lossy(&folded), tokenizer.rules)
        })
    }

    /// Sellers's algorithm for approximate matching, with matches that begin and end where a word does.
    /// `costs[n]` is the least edit distance between the first `n` glyphs and a run that ends here.
    fn matches_run(&self, text: &str, rules: Rules) -> bool {
        let ends_word = |character: &char| rules.stands_alone(*character) || rules.separates(*character);
        let mut costs = vec![self.distance_max + 1; self.glyphs.len() + 1];
        let (mut characters, mut is_boundary) = (text.chars().peekable(), true);
        while let Some(character) = characters.next() {
            if is_boundary {
                costs[0] = 0;
                for (at, glyph) in self.glyphs.iter().enumerate() {
                    costs[at + 1] = costs[at + 1].min(costs[at] + usize::from(*glyph != Glyph::Any));
                }
            }
            let (mut diagonal, is_separator) = (costs[0], rules.separates(character));
            costs[0] += if is_separator { self.distance_max + 1 } else { 1 };
            for (at, glyph) in self.glyphs.iter().enumerate() {
                let skipped = costs[at].min(costs[at + 1]);
                let cost = match glyph {
                    // No wildcard and no edit stands for punctuation or a space.
                    _ if is_separator && *glyph != Glyph::Literal(character) => {
                        costs[at] + usize::from(*glyph != Glyph::Any)
                    }
                    _ if is_separator => diagonal.min(costs[at] + 1),
                    Glyph::Any => skipped,
                    Glyph::Literal(wanted) if *wanted != character => skipped.min(diagonal) + 1,
                    Glyph::Literal(_) | Glyph::One => diagonal.min(skipped + 1),
                };
                diagonal = std::mem::replace(&mut costs[at + 1], cost);
            }
            is_boundary = ends_word(&character) || characters.peek().is_none_or(ends_word);
            if is_boundary && costs[self.glyphs.len()] <= self.distance_max {
                return true;
            }
        }
        false
    }
}
