//! The wildcard patterns and fuzzy words of TEXT fields. A pattern matches single terms, and may also match a
//! span of several words.

use super::{Operand, Parser, join};
use crate::error::Result;
use crate::query::{Clause, Pattern, Span};
use crate::text::{Token, is_separator};

/// The most `%` around a fuzzy word.
const DISTANCE_MAX: usize = 3;

impl Parser<'_> {
    /// A wildcard pattern, after `w'`.
    pub(super) fn wildcard(&mut self) -> Operand {
        let tokenizer = &self.context.schema.tokenizer;
        let pattern = Pattern::wildcard(&tokenizer.rules.fold(self.wildcard_text()?));
        let Some(span) = pattern.symbols().and_then(|symbols| Span::of_wildcard(symbols, tokenizer)) else {
            return Ok(Some(self.text(pattern)));
        };
        let (mut whole, mut partial) = (Vec::new(), Vec::new());
        let (without_stop_words, stop_words) = (tokenizer.without_stop_words(), tokenizer.stop_words());
        for literal in span.literals() {
            let (mut pairs, mut characters) = (Vec::new(), Vec::new());
            without_stop_words.tokenize_word(literal.as_bytes().into(), &mut |token| match token {
                Token::Pair(pair) => pairs.push(pair.into_owned()),
                Token::Word(word) if tokenizer.divides(&word) => characters.push(word.into_owned()),
                Token::Word(letters) => partial.push(Pattern::affix(true, &letters, true)),
            });
            // Prefer pairs as candidates, because they are far rarer than their characters.
            whole.extend(if pairs.is_empty() { characters } else { pairs }.into_iter().map(Pattern::Exact));
        }
        // Letters may be part of a longer word. If that word can be a stop word, the index may lack it.
        partial.retain(|letters| !stop_words.iter().any(|stop_word| letters.matches(stop_word)));
        let required = self.terms(if whole.is_empty() { partial } else { whole })?;
        Ok(Some(self.with_span(pattern, span, join(required, Clause::And))))
    }

    /// A fuzzy word, with its `%` signs.
    pub(super) fn fuzzy(&mut self) -> Operand {
        let (distance, tokenizer) =
            ((0..DISTANCE_MAX).take_while(|_| self.eat(b'%')).count(), &self.context.tokenizer);
        self.peek();
        let text = String::from_utf8_lossy(&tokenizer.rules.fold(&self.word()?)).into_owned();
        (0..distance).try_for_each(|_| self.expect(b'%'))?;
        // A parameter that has only separators, or is empty, would match every short word.
        if text.bytes().all(is_separator) {
            return Ok(Some(Clause::NOTHING));
        }
        let word = Vec::from_iter(text.chars());
        if !tokenizer.divides(text.as_bytes()) {
            return Ok(Some(self.text(Pattern::Fuzzy(word, distance))));
        }
        // Each edit removes at most one of the characters that are words by themselves.
        let alone = word.iter().filter(|character| tokenizer.rules.stands_alone(**character));
        let alone = self.terms(alone.map(|it| Pattern::Exact(it.to_string().into_bytes())).collect())?;
        let (span, candidates) =
            (Span::of_fuzzy(&word, distance), (alone.len() > distance).then_some(Clause::Or(alone)));
        Ok(Some(self.with_span(Pattern::Fuzzy(word, distance), span, candidates)))
    }

    fn terms(&mut self, patterns: Vec<Pattern>) -> Result<Vec<Clause>> {
        patterns.into_iter().map(|pattern| self.count_term().map(|()| self.text(pattern))).collect()
    }

    /// Matches the terms of a pattern, and the `candidates` whose text has the span. Without `candidates`,
    /// all documents are compared.
    fn with_span(&self, pattern: Pattern, span: Span, candidates: Option<Clause>) -> Clause {
        let (candidates, fields) =
            (Box::new(candidates.unwrap_or(Clause::All)), self.fields & self.context.fields);
        Clause::Or(vec![self.text(pattern), Clause::Span { span, candidates, fields }])
    }
}
