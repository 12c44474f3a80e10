//! The operands that search TEXT fields: words, phrases and affixes.

use super::{Operand, Parser, join};
use crate::error::{Error, Result, rejected};
use crate::query::{Clause, Pattern, PhraseKind};
use crate::schema::Flag;
use crate::text::{Token, Tokenizer, has_ideographs, is_separator, unescape};
use std::borrow::Cow;

impl<'a> Parser<'a> {
    pub(super) fn text_clause(&mut self) -> Operand {
        self.count_term()?;
        if self.peek() == Some(b'%') {
            return self.fuzzy();
        }
        if self.eat_adjacent(b"w'") {
            return self.wildcard();
        }
        let has_start = self.eat_adjacent(b"*");
        let is_parameter = self.rest().starts_with(b"$");
        let is_negative = super::is_number(self.rest())
            && self.text[..self.at]
                .strip_suffix(b"-")
                .is_some_and(|it| it.last().is_none_or(|last| is_separator(*last)));
        let quoted = match self.rest() {
            [quote @ (b'"' | b'\''), ..] => {
                self.eat_adjacent(&[*quote]).then(|| self.enclosed(*quote)).transpose()?
            }
            _ => None,
        };
        let word = match quoted {
            Some(text) => unescape(text),
            None if has_start
                && self.rest().first().is_none_or(|next| *next != b'$' && is_separator(*next)) =>
            {
                return Ok(Some(Clause::All));
            }
            None => self.word()?,
        };
        let (word, has_end) = (self.context.tokenizer.rules.fold(&word), self.eat_adjacent(b"*"));
        if (has_start || has_end) && !self.context.tokenizer.divides(&word) {
            let affix = self.text(Pattern::affix(has_start, &word, has_end));
            return Ok(Some(if is_parameter && word.is_empty() { Clause::NOTHING } else { affix }));
        }
        if word.is_empty() {
            let fields = self.context.schema.text_bits(|field| field.has(Flag::IndexEmpty));
            let empty = self.text(Pattern::Exact(Vec::new()));
            return if fields & self.fields == 0 { Err(empty_not_indexed()) } else { Ok(Some(empty)) };
        }
        let tokens_by = |tokenizer: &Tokenizer| {
            let mut tokens = Vec::new();
            match quoted {
                Some(text) => tokenizer.tokenize(text, |token| tokens.push(token)),
                None => tokenizer.tokenize_word(Cow::Borrowed(&word), &mut |token| tokens.push(token)),
            }
            tokens
        };
        // A parameter uses the index's stop words, which are missing from the index even with NOSTOPWORDS.
        let tokens =
            tokens_by(if is_parameter { &self.context.schema.tokenizer } else { &self.context.tokenizer });
        tokens.iter().skip(1).try_for_each(|_| self.count_term())?;
        if has_start || has_end {
            let all = tokens_by(&self.context.tokenizer.without_stop_words());
            all.iter().skip(tokens.len()).try_for_each(|_| self.count_term())?;
            if let Some(clause) = self.affix_of_words((has_start, &word, has_end), &all, &tokens) {
                return Ok(Some(clause));
            }
        }
        if is_parameter && let Some(clause) = self.with_stop_words(&word, &tokens)? {
            return Ok(Some(clause));
        }
        Ok(match &tokens[..] {
            [Token::Word(number)] if is_negative => {
                let escaped = self.text(Pattern::Exact([b"-", &number[..]].concat()));
                Some(Clause::Or(vec![escaped, self.phrase(&tokens, &tokens, PhraseKind::Negative)]))
            }
            [] => None,
            [Token::Word(word)] if quoted.is_none() => self.stemmed(word),
            [Token::Word(term)] | [Token::Word(_), Token::Word(_), Token::Pair(term)] => {
                Some(self.text(Pattern::Exact(term.to_vec())))
            }
            _ => Some(self.phrase(&tokens, &tokens, PhraseKind::WithoutStopWords)),
        })
    }

    /// A word, or the value of a parameter.
    pub(super) fn word(&mut self) -> Result<Cow<'a, [u8]>> {
        let start = self.at;
        self.eat_adjacent(b"$");
        if self.take_until(is_separator).is_empty() {
            return Err(self.syntax_error());
        }
        self.resolve_term(&self.text[start..self.at])
    }

    pub(super) fn text(&self, pattern: Pattern) -> Clause {
        Clause::Text { pattern, fields: self.fields & self.context.fields }
    }

    /// The clause for a word, its stem, and the stem's other words. A document with the word itself matches
    /// twice, and so scores higher.
    fn stemmed(&self, word: &[u8]) -> Option<Clause> {
        let mut parts = vec![self.text(Pattern::Exact(word.to_vec()))];
        let stemmed = self.context.schema.text_bits(|field| !field.has(Flag::NoStem));
        let fields = stemmed & self.fields & self.context.fields;
        if let Some(stem) = self.context.language.as_ref().and_then(|language| language.stem(word)) {
            parts.extend(
                (stem != word).then(|| Clause::Text { pattern: Pattern::Exact(stem.clone()), fields }),
            );
            parts.push(Clause::Text { pattern: Pattern::Variants(stem), fields });
        }
        join(parts, Clause::Or)
    }

    /// The clause for a parameter's value that has stop words, which the index lacks. Leaving them out would
    /// let a user's text widen the query, so the documents' texts are compared instead.
    fn with_stop_words(&mut self, value: &[u8], tokens: &[Token<'_>]) -> Operand {
        let mut all = Vec::new();
        self.context.tokenizer.without_stop_words().tokenize_word(value.into(), &mut |token| all.push(token));
        all.iter().skip(tokens.len()).try_for_each(|_| self.count_term())?;
        Ok(match all.len() {
            0 => Some(Clause::NOTHING),
            count => (count > tokens.len()).then(|| self.phrase(&all, tokens, PhraseKind::WithStopWords)),
        })
    }

    /// The clause for an affix that the index has as several words, like `pizza🍕ti*`. `None` if those words
    /// are whole anyway, because each `*` is beside an ideograph, an emoji or a separator.
    fn affix_of_words(
        &self,
        (has_start, text, has_end): (bool, &[u8], bool),
        all: &[Token<'_>],
        indexed: &[Token<'_>],
    ) -> Option<Clause> {
        let letters = |token: Option<&Token<'_>>| match token? {
            Token::Word(word) if !self.context.tokenizer.divides(word) => Some(word.to_vec()),
            _ => None,
        };
        let first = letters(all.first()).filter(|word| has_start && text.starts_with(word));
        let last = letters(all.last()).filter(|word| has_end && text.ends_with(word));
        let suffix = first.as_ref().map(|word| Pattern::affix(true, word, false));
        let prefix = last.as_ref().map(|word| Pattern::affix(false, word, true));
        let mut parts = Vec::from_iter(suffix.into_iter().chain(prefix).map(|pattern| self.text(pattern)));
        if parts.is_empty() && indexed.is_empty() {
            return Some(Clause::NOTHING);
        }
        if !parts.is_empty() && all.len() > 1 {
            let is_whole = |token: &&Token<'_>| {
                letters(Some(token)).is_none_or(|word| ![&first, &last].contains(&&Some(word)))
            };
            let kind = PhraseKind::Affix { has_start: first.is_some(), has_end: last.is_some() };
            parts.push(self.phrase(all, &Vec::from_iter(indexed.iter().filter(is_whole).cloned()), kind));
        }
        join(parts, Clause::And)
    }

    /// The clause for a phrase of `tokens`. Its candidates are the documents with the `indexed` tokens.
    fn phrase(&self, tokens: &[Token<'_>], indexed: &[Token<'_>], kind: PhraseKind) -> Clause {
        let word = |token: &Token<'_>| if let Token::Word(word) = token { Some(word.to_vec()) } else { None };
        let pair = |token: &Token<'_>| if let Token::Pair(pair) = token { Some(pair.to_vec()) } else { None };
        let mut terms = Vec::from_iter(indexed.iter().filter_map(pair));
        // Prefer pairs as candidates, because they are far rarer than their characters.
        let has_pairs = !terms.is_empty();
        terms.extend(indexed.iter().filter_map(word).filter(|word| !(has_pairs && has_ideographs(word))));
        let words = tokens.iter().filter_map(word).collect();
        Clause::Phrase { words, terms, kind, fields: self.fields & self.context.fields }
    }
}

pub(super) fn empty_not_indexed() -> Error {
    rejected("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")
}
