//! The grammar of queries: operators here, and their operands in `words`, `patterns`, `fields` and `vectors`.
//!
//! The dialects differ in precedence. In dialect 2, `-`, `~` and `@field:` take one operand, and a space
//! binds tighter than `|`. In dialect 1, `|` binds tighter, consecutive words are one operand, and `-` takes
//! all that follows.
//!
//! A parser returns `None` for an operand that consists of stop words.

use super::{Clause, Query, VectorQuery};
use crate::edition::Edition;
use crate::error::{Error, Result, check_limit, rejected, shown};
use crate::limits::{DEPTH_MAX, QUERY_BYTES_MAX, TERMS_MAX};
use crate::schema::{Flag, Schema};
use crate::text::{Language, Tokenizer, find_unescaped, is_separator, unescape};
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeMap;

mod fields;
mod patterns;
mod vectors;
mod words;

/// The options that decide what a query means.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub(crate) schema: &'a Schema,
    pub(crate) edition: Edition,
    pub(crate) dialect: usize,
    pub(crate) parameters: BTreeMap<&'a [u8], &'a [u8]>,
    /// The total length of the parameters' values so far, with each value counted as often as it was used.
    substituted_bytes: Cell<usize>,
    pub(crate) tokenizer: Cow<'a, Tokenizer>,
    /// The language for stemming; `None` with VERBATIM.
    pub(crate) language: Option<Cow<'a, Language>>,
    /// The TEXT fields that are searched.
    pub(crate) fields: u64,
}

struct Parser<'a> {
    context: &'a Context<'a>,
    text: &'a [u8],
    at: usize,
    depth: usize,
    terms: usize,
    /// The TEXT fields of the current operand.
    fields: u64,
    vectors: Vec<VectorQuery>,
}

type Operand = Result<Option<Clause>>;

impl<'a> Context<'a> {
    /// A context with the default options.
    pub(crate) fn new(schema: &'a Schema, edition: Edition) -> Self {
        Self {
            schema,
            edition,
            dialect: 1,
            parameters: BTreeMap::new(),
            substituted_bytes: Cell::new(0),
            tokenizer: Cow::Borrowed(&schema.tokenizer),
            language: Some(Cow::Borrowed(&schema.language)),
            fields: schema.text_bits(|field| !field.has(Flag::NoIndex)),
        }
    }

    /// The value of a parameter. The caller may copy it, so repeated uses count like the query's own text.
    pub(crate) fn parameter(&self, name: &[u8]) -> Result<&'a [u8]> {
        let missing = || rejected(format_args!("No such parameter `{}`", shown(name)));
        let value = self.parameters.get(name).copied().ok_or_else(missing)?;
        self.substituted_bytes.update(|bytes| bytes + value.len());
        if self.substituted_bytes.get() > QUERY_BYTES_MAX {
            let given_bytes = self.parameters.values().map(|value| value.len()).sum();
            let repeated_bytes = self.substituted_bytes.get().saturating_sub(given_bytes);
            check_limit(
                repeated_bytes,
                QUERY_BYTES_MAX,
                "bytes of repeated parameters",
                "search-query-bytes-max",
            )?;
        }
        Ok(value)
    }
}

pub(crate) fn parse(text: &[u8], context: &Context<'_>) -> Result<Query> {
    check_limit(text.len(), QUERY_BYTES_MAX, "bytes in a query", "search-query-bytes-max")?;
    let mut parser =
        Parser { context, text, at: 0, depth: 0, terms: 0, fields: u64::MAX, vectors: Vec::new() };
    let clause = if parser.peek().is_some() { parser.expression()? } else { None };
    let knn = parser.eat_arrow(b'[').then(|| parser.knn()).transpose()?;
    if parser.peek().is_some() {
        return Err(parser.syntax_error());
    }
    Ok(Query { clause: clause.unwrap_or(Clause::NOTHING), vectors: parser.vectors, knn })
}

impl<'a> Parser<'a> {
    fn is_first_dialect(&self) -> bool {
        self.context.dialect == 1
    }

    fn expression(&mut self) -> Operand {
        if self.is_first_dialect() { self.sequence(b"") } else { self.alternatives() }
    }

    /// Parses operands with spaces between them, until the end or one of `ends`.
    fn sequence(&mut self, ends: &[u8]) -> Operand {
        let mut parts = Vec::new();
        loop {
            parts.extend(if self.is_first_dialect() { self.alternatives()? } else { self.unary()? });
            if self.peek().is_none_or(|next| b")|=".contains(&next) || ends.contains(&next)) {
                return Ok(join(parts, Clause::And));
            }
        }
    }

    /// Parses operands with `|` between them.
    fn alternatives(&mut self) -> Operand {
        let mut parts = Vec::new();
        loop {
            parts.extend(if self.is_first_dialect() { self.unary()? } else { self.sequence(b"")? });
            if !self.eat(b'|') {
                return Ok(join(parts, Clause::Or));
            }
        }
    }

    fn unary(&mut self) -> Operand {
        self.depth += 1;
        check_limit(self.depth, DEPTH_MAX, "levels of nesting", "search-depth-max")?;
        let operand = |parser: &mut Self, ends: &[u8]| {
            Ok((if parser.is_first_dialect() { parser.sequence(ends) } else { parser.unary() })?
                .map(Box::new))
        };
        let mut clause = if self.eat(b'-') {
            operand(self, b"-~\"")?.map(Clause::Not)
        } else if self.eat(b'~') {
            operand(self, b"~")?.map(Clause::Optional)
        } else {
            self.primary()?
        };
        if self.eat_arrow(b'{') {
            clause = self.with_attributes(clause)?;
        }
        self.depth -= 1;
        Ok(clause)
    }

    fn primary(&mut self) -> Operand {
        if self.eat(b'(') {
            let clause = self.expression()?;
            self.expect(b')')?;
            return Ok(clause);
        }
        self.count_term()?;
        if self.peek() == Some(b'@') {
            return self.field_clause();
        }
        let is_missing = |start: &[u8]| start.eq_ignore_ascii_case(b"ismissing(");
        if self.rest().get(.."ismissing(".len()).is_some_and(is_missing) {
            return self.missing();
        }
        let mut parts = Vec::from_iter(self.text_clause()?);
        while self.is_first_dialect() && self.peek().is_some_and(|next| !is_separator(next)) {
            parts.extend(self.text_clause()?);
        }
        Ok(join(parts, Clause::And))
    }

    fn count_term(&mut self) -> Result<()> {
        self.terms += 1;
        check_limit(self.terms, TERMS_MAX, "terms in a query", "search-terms-max")
    }

    // The methods below scan the query's characters.

    fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    /// Skips to the next byte with a meaning, and returns it. As in Redis, other punctuation counts as a
    /// space.
    fn peek(&mut self) -> Option<u8> {
        loop {
            let follows_word = self.at > 0 && !is_separator(self.text[self.at - 1]);
            match self.rest() {
                // The sign of a number, a hyphen before a digit, and an apostrophe aren't operators.
                [b'-', word @ ..]
                    if is_number(word) || follows_word && word.first().is_some_and(u8::is_ascii_digit) => {}
                [b'\'', rest @ ..] if follows_word || self.is_first_dialect() || !rest.contains(&b'\'') => {}
                [first @ (b'@' | b'$'), second, ..] if !is_separator(*second) => return Some(*first),
                [b'=', b'>', ..] => return Some(b'='),
                [first, ..] if !is_separator(*first) || b"\"'|(){}[]:;-~*%".contains(first) => {
                    return Some(*first);
                }
                [_, ..] => {}
                [] => return None,
            }
            self.at += 1;
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        self.peek() == Some(byte) && self.eat_adjacent(&[byte])
    }

    /// Takes these bytes if they come next, without a space.
    fn eat_adjacent(&mut self, bytes: &[u8]) -> bool {
        let is_next = self.rest().starts_with(bytes);
        self.at += if is_next { bytes.len() } else { 0 };
        is_next
    }

    /// Takes `=>` and this bracket.
    fn eat_arrow(&mut self, bracket: u8) -> bool {
        let before = self.at;
        let is_next = self.eat(b'=') && self.eat_adjacent(b">") && self.eat(bracket);
        self.at = if is_next { self.at } else { before };
        is_next
    }

    fn expect(&mut self, byte: u8) -> Result<()> {
        if self.eat(byte) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Takes the text up to a byte that `is_end` accepts. Backslashes stay in the text.
    fn take_until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a [u8] {
        let text = &self.rest()[..find_unescaped(self.rest(), is_end)];
        self.at += text.len();
        text
    }

    /// Takes the text up to a closing bracket or quote, and skips that byte.
    fn enclosed(&mut self, close: u8) -> Result<&'a [u8]> {
        let text = self.take_until(|byte| byte == close);
        if self.eat_adjacent(&[close]) { Ok(text) } else { Err(self.syntax_error()) }
    }

    /// A literal without its backslashes, or the value of a `$parameter`.
    fn resolve(&self, text: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        match text {
            [b'$', name @ ..] => self.context.parameter(name).map(Cow::Borrowed),
            literal => Ok(unescape(literal)),
        }
    }

    /// Like `resolve`, for a word or a tag. Here a parameter's value may have escaping backslashes too.
    fn resolve_term(&self, text: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        match text {
            [b'$', name @ ..] => Ok(self.context.edition.unescape_parameter(self.context.parameter(name)?)),
            literal => Ok(unescape(literal)),
        }
    }

    /// The pattern after `w'`, with its backslashes.
    fn wildcard_text(&mut self) -> Result<&'a [u8]> {
        match self.enclosed(b'\'')? {
            [b'$', name @ ..] => self.context.parameter(name),
            pattern => Ok(pattern),
        }
    }

    fn syntax_error(&self) -> Error {
        match self.rest() {
            [] => rejected(format_args!("Syntax error at offset {}: the query ends too early", self.at)),
            rest => rejected(format_args!(
                "Syntax error at offset {} near {}",
                self.at,
                shown(&rest[..rest.len().min(32)])
            )),
        }
    }
}

/// Whether the first word of a text has only digits.
fn is_number(text: &[u8]) -> bool {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && text.get(digits).is_none_or(|next| is_separator(*next))
}

fn join(mut parts: Vec<Clause>, combine: fn(Vec<Clause>) -> Clause) -> Option<Clause> {
    if parts.len() > 1 { Some(combine(parts)) } else { parts.pop() }
}
