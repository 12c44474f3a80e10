//! The operands that begin with `@field`: tags, numeric ranges, circles, and text in certain fields.

use super::words::empty_not_indexed;
use super::{Operand, Parser, join};
use crate::args::{is, number};
use crate::edition::Edition;
use crate::error::{Error, Result, rejected, shown, unsupported};
use crate::geo::Circle;
use crate::query::{Clause, Pattern};
use crate::schema::{Field, FieldKind, Flag};
use crate::text::{find_unescaped, is_separator, split_unescaped, unescape};
use std::borrow::Cow;

impl<'a> Parser<'a> {
    pub(super) fn field_clause(&mut self) -> Operand {
        let mut names = Vec::new();
        // Use `eat_adjacent`, because `eat` would skip a comparison's operator as punctuation.
        while names.is_empty() || self.eat_adjacent(b"|") {
            self.eat(b'@');
            names.push(unescape(self.take_until(is_separator)));
            self.at = self.text.len() - self.rest().trim_ascii_start().len();
        }
        let operator =
            ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|it| self.eat_adjacent(it.as_bytes()));
        if operator.is_none() {
            self.expect(b':')?;
        }
        match (&names[..], operator) {
            ([name], Some(operator)) => self.comparison(name, operator).map(Some),
            ([name], None) if self.eat(b'{') => self.tags(name),
            ([name], None) if self.eat(b'[') => self.bracketed(name).map(Some),
            (_, Some(_)) => Err(self.syntax_error()),
            (names, None) => {
                let mut fields = 0;
                for name in names {
                    fields |= self.field(name, "TEXT")?.map_or(0, |(_, field)| field.text_bit());
                }
                let outer = std::mem::replace(&mut self.fields, fields);
                let clause = if self.is_first_dialect() { self.alternatives() } else { self.unary() };
                self.fields = outer;
                clause
            }
        }
    }

    /// Parses `ismissing(@field)`.
    pub(super) fn missing(&mut self) -> Operand {
        self.enclosed(b'(')?;
        self.expect(b'@')?;
        let name = unescape(self.take_until(is_separator));
        self.expect(b')')?;
        let field = self.context.schema.field(&name).ok_or_else(|| self.unknown_field(&name))?;
        match self.context.schema.fields[field].has(Flag::IndexMissing) {
            true => Ok(Some(Clause::Missing { field })),
            false => Err(rejected(format_args!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                shown(&name)
            ))),
        }
    }

    /// The field of this name, which must be of this type. `None` matches nothing, and stands for a NOINDEX
    /// field, or an unknown field in dialect 1.
    pub(super) fn field(&self, name: &[u8], kind: &str) -> Result<Option<(usize, &'a Field)>> {
        let schema = self.context.schema;
        match schema.field(name).map(|at| (at, &schema.fields[at])) {
            None if self.is_first_dialect() => Ok(None),
            None => Err(self.unknown_field(name)),
            Some((_, field)) if field.kind.name() != kind => Err(rejected(format_args!(
                "Syntax error at offset {}: Expected a {kind} field, but `{}` is a {} field",
                self.at,
                shown(name),
                field.kind.name()
            ))),
            Some(found) => Ok(Some(found).filter(|(_, field)| !field.has(Flag::NoIndex))),
        }
    }

    pub(super) fn unknown_field(&self, name: &[u8]) -> Error {
        rejected(format_args!("Unknown field at offset {} near {}", self.at, shown(name)))
    }

    /// Parses `{a | b}`. Unlike in Redis, punctuation needs no backslash where it can't be misread.
    fn tags(&mut self, name: &[u8]) -> Operand {
        let (found, mut parts) = (self.field(name, "TAG")?, Vec::new());
        let is_scored = self.context.edition >= Edition::V27;
        loop {
            self.count_term()?;
            let pattern = self.tag(|text| match found.map(|(_, field)| field.kind) {
                Some(FieldKind::Tag { folding: Some(rules), .. }) => rules.fold(text),
                _ => text.into(),
            })?;
            match found {
                Some((_, field)) if pattern == Pattern::Exact(Vec::new()) && !field.has(Flag::IndexEmpty) => {
                    return Err(empty_not_indexed());
                }
                found => parts.extend(found.map(|(field, _)| Clause::Tag { field, pattern, is_scored })),
            }
            if !self.eat(b'|') {
                self.expect(b'}')?;
                return Ok(join(parts, Clause::Or).or(Some(Clause::NOTHING)));
            }
        }
    }

    fn tag(&mut self, fold: impl Fn(&[u8]) -> Cow<'_, [u8]>) -> Result<Pattern> {
        self.take_until(|byte| !byte.is_ascii_whitespace());
        if self.eat_adjacent(b"w'") {
            return Ok(Pattern::wildcard(&fold(self.wildcard_text()?)));
        }
        let has_start = self.eat_adjacent(b"*");
        let is_parameter = self.rest().starts_with(b"$");
        let text = match self.rest() {
            [quote @ (b'"' | b'\''), ..] if self.eat_adjacent(&[*quote]) => {
                self.context.edition.unescape_quoted(self.enclosed(*quote)?)
            }
            _ => {
                let text = self.take_until(|byte| b"|{}*".contains(&byte));
                match words(text)[..] {
                    [] if !has_start => return Err(self.syntax_error()),
                    [word] => self.resolve_term(word)?,
                    // Beside other words, `$5` is a price unless PARAMS has that name.
                    ref words => Vec::from_iter(
                        words.iter().map(|word| self.resolve_term(word).unwrap_or_else(|_| unescape(word))),
                    )
                    .join(&b' ')
                    .into(),
                }
            }
        };
        Ok(match (has_start, self.eat_adjacent(b"*")) {
            (false, false) => Pattern::Exact(fold(&text).into_owned()),
            // An empty parameter must not match every tag.
            _ if is_parameter && text.is_empty() => Pattern::Wildcard(Vec::new()),
            (has_start, has_end) => Pattern::affix(has_start, &fold(&text), has_end),
        })
    }

    /// A numeric range, a circle or a vector range, after `@field:[`.
    fn bracketed(&mut self, name: &[u8]) -> Result<Clause> {
        let start = self.at;
        let text = self.enclosed(b']')?;
        let mut parts: Vec<&[u8]> =
            words(text).into_iter().flat_map(|word| word.split(|byte| *byte == b',')).collect();
        parts.retain(|part| !part.is_empty());
        match parts[..] {
            [command, radius, vector] if is(command, "VECTOR_RANGE") => {
                self.vector_range(name, radius, vector)
            }
            [command, _]
                if ["WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT"].iter().any(|it| is(command, it)) =>
            {
                Err(unsupported(format_args!(
                    "a query on the GEOSHAPE field `{}`, which isn't indexed,",
                    shown(name)
                )))
            }
            [only] if !only.starts_with(b"(") => self.range(name, only, only),
            [min, max] => self.range(name, min, max),
            [longitude, latitude, radius, unit] => {
                let [longitude, latitude, radius, unit] =
                    [longitude, latitude, radius, unit].map(|it| self.resolve(it));
                let circle = Circle::parse([&longitude?, &latitude?, &radius?, &unit?])?;
                Ok(self
                    .field(name, "GEO")?
                    .map_or(Clause::NOTHING, |(field, _)| Clause::Near { field, circle }))
            }
            _ => {
                self.at = start;
                Err(self.syntax_error())
            }
        }
    }

    /// Parses a comparison such as `@field >= 5`, after its operator.
    fn comparison(&mut self, name: &[u8], operator: &str) -> Result<Clause> {
        let rest = self.rest().trim_ascii_start();
        let value = &rest[..find_unescaped(rest, |byte| is_separator(byte) && !b"+-.$".contains(&byte))];
        self.at = self.text.len() - rest.len() + value.len();
        let excluded = [b"(", value].concat();
        match operator {
            "==" => self.range(name, value, value),
            "!=" => Ok(Clause::Not(Box::new(self.range(name, value, value)?))),
            ">=" => self.range(name, value, b"inf"),
            "<=" => self.range(name, b"-inf", value),
            ">" => self.range(name, &excluded, b"inf"),
            _ => self.range(name, b"-inf", &excluded),
        }
    }

    fn range(&self, name: &[u8], min: &[u8], max: &[u8]) -> Result<Clause> {
        let (min, max) = self.context.bounds(min, max)?;
        Ok(self.field(name, "NUMERIC")?.map_or(Clause::NOTHING, |(field, _)| Clause::Range {
            field,
            min,
            max,
        }))
    }
}

impl super::Context<'_> {
    /// The least and the greatest number of a range.
    pub(crate) fn bounds(&self, min: &[u8], max: &[u8]) -> Result<(f64, f64)> {
        const EMPTY: (f64, f64) = (1.0, 0.0);
        Ok(self.bound(min, f64::next_up)?.zip(self.bound(max, f64::next_down)?).unwrap_or(EMPTY))
    }

    /// Parses a bound of a range. After `(` the bound is excluded, and `inward` gives the next number inside
    /// the range. `None` if there is no such number.
    fn bound(&self, text: &[u8], inward: fn(f64) -> f64) -> Result<Option<f64>> {
        let (is_excluded, unsigned) = text.strip_prefix(b"(").map_or((false, text), |rest| (true, rest));
        let value = match unsigned {
            [b'$', name @ ..] | [b'+', b'$', name @ ..] => number(self.parameter(name)?),
            [b'-', b'$', name @ ..] => number(self.parameter(name)?).map(|value| -value),
            literal => number(literal),
        };
        let value = value
            .ok_or_else(|| rejected(format_args!("Syntax error: Invalid numeric value ({})", shown(text))))?;
        Ok(if is_excluded { Some(inward(value)).filter(|next| *next != value) } else { Some(value) })
    }
}

/// The parts of a text between spaces that aren't escaped.
pub(super) fn words(text: &[u8]) -> Vec<&[u8]> {
    split_unescaped(text, |byte| byte.is_ascii_whitespace()).filter(|word| !word.is_empty()).collect()
}
