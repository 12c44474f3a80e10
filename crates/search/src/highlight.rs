//! `HIGHLIGHT`: puts tags around the query's words in the returned TEXT fields. As in Redis, a word is marked
//! wherever it occurs, even outside the phrase or the field that the query names.

use crate::args::Args;
use crate::budget::Budget;
use crate::error::{Result, rejected, shown, unsupported};
use crate::query::{Clause, Pattern};
use crate::row::{Projection, Row, Source};
use crate::schema::Schema;
use crate::text::{copied_bytes, unescape, visit_word_ranges};
use crate::value::Value;
use std::ops::Range;

/// The arguments of `HIGHLIGHT`, before their names are resolved.
pub(crate) struct HighlightOptions<'a> {
    fields: &'a [&'a [u8]],
    tags: [&'a [u8]; 2],
}

#[derive(Debug)]
pub(crate) struct Highlight {
    /// The names of the marked fields in the reply, and their positions in the schema.
    names: Vec<(Vec<u8>, usize)>,
    tags: [Vec<u8>; 2],
    patterns: Vec<Pattern>,
}

impl<'a> HighlightOptions<'a> {
    pub(crate) fn parse(args: &mut Args<'a>) -> Result<Self> {
        let mut options = Self { fields: &[], tags: [b"<b>", b"</b>"] };
        loop {
            if args.eat("FIELDS") {
                options.fields = args.list("HIGHLIGHT")?;
            } else if args.eat("TAGS") {
                options.tags = [args.value("HIGHLIGHT")?, args.value("HIGHLIGHT")?];
            } else {
                return Ok(options);
            }
        }
    }

    pub(crate) fn resolve(
        &self,
        schema: &Schema,
        clause: &Clause,
        projection: &Projection,
    ) -> Result<Highlight> {
        if let Some(name) = self.fields.iter().find(|name| schema.field(name).is_none()) {
            return Err(rejected(format_args!("Property `{}` is not in schema", shown(name))));
        }
        let mut names = Vec::new();
        for (at, field) in schema.fields.iter().enumerate() {
            let is_its = |source: &Source| match source {
                Source::Other(locator) => locator.text == field.locator.text,
                source => matches!(source, Source::Field(other, _) if *other == at),
            };
            match projection {
                _ if field.text_bit() == 0
                    || !self.fields.is_empty() && !self.fields.contains(&&field.name[..]) => {}
                Projection::Whole if schema.is_json => {
                    return Err(unsupported("HIGHLIGHT of JSON without RETURN"));
                }
                Projection::Whole => names.push((field.locator.text.clone(), at)),
                Projection::Named(all) => names.extend(
                    all.iter().filter(|(_, source)| is_its(source)).map(|(name, _)| (name.to_vec(), at)),
                ),
            }
        }
        Ok(Highlight { names, tags: self.tags.map(<[u8]>::to_vec), patterns: patterns_of(clause) })
    }
}

impl Highlight {
    /// Marks the content of a row.
    pub(crate) fn apply(&self, row: &mut Row, schema: &Schema, budget: &mut Budget<'_>) -> Result<()> {
        let mut bytes = 0;
        // Skip fields that are JSON arrays, because tags could make an array's text invalid JSON.
        let names =
            Vec::from_iter(self.names.iter().filter(|(_, at)| !row.has_array(&schema.fields[*at].locator)));
        for (_, value) in row.content.iter_mut().filter(|(name, _)| names.iter().any(|(it, _)| it == name)) {
            let Value::Text(text) = value else { continue };
            budget.spend(
                8 * text.len() + self.patterns.iter().map(|it| 1 + it.steps(text.len())).sum::<usize>(),
            )?;
            let (mut marked, mut done) = (Vec::new(), 0);
            for Range { start, end } in self.matches(text, schema, budget)? {
                for part in [&text[done..start], &self.tags[0], &text[start..end], &self.tags[1]] {
                    bytes += part.len();
                    budget.check_bytes(bytes).and_then(|()| budget.spend(part.len() / 16))?;
                    marked.extend_from_slice(part);
                }
                done = end;
            }
            marked.extend_from_slice(&text[done..]);
            *text = marked.into();
        }
        Ok(())
    }

    /// The byte ranges of the matching words, in order. Adjacent matching ideographs share one range.
    fn matches(&self, text: &[u8], schema: &Schema, budget: &Budget<'_>) -> Result<Vec<Range<usize>>> {
        // A vector that grows by doubling may have room for twice as many ranges as it holds.
        let bytes_of = |count: usize| 2 * count * size_of::<Range<usize>>();
        let copied_bytes = copied_bytes(text);
        budget.check_allowed(copied_bytes)?;
        let room_bytes = budget.room_bytes() - copied_bytes;
        let (rules, mut found) = (schema.tokenizer.rules, Vec::<Range<usize>>::new());
        let is_match = |range: &Range<usize>| {
            let written = unescape(&text[range.clone()]);
            let term = rules.fold(&written);
            let stem = schema.language.stem_of_indexed(&term);
            self.patterns.iter().any(|pattern| match pattern {
                Pattern::Exact(word) => **word == *term,
                _ if schema.tokenizer.is_stop_word(&term) => false,
                Pattern::Variants(wanted) => stem.as_ref() == Some(wanted),
                pattern => pattern.matches(&term),
            })
        };
        let mut previous: Option<Range<usize>> = None;
        visit_word_ranges(text, rules, |word| {
            if bytes_of(found.len()) > room_bytes {
                return;
            }
            let pair =
                previous.replace(word.clone()).filter(|it| it.end == word.start).map(|it| it.start..word.end);
            match (pair.into_iter().chain([word]).find(is_match), found.last_mut()) {
                (Some(next), Some(last)) if next.start <= last.end => last.end = next.end,
                (next, _) => found.extend(next),
            }
        });
        budget.check_allowed(copied_bytes + bytes_of(found.len())).map(|()| found)
    }
}

/// The words of a clause that aren't negated.
fn patterns_of(clause: &Clause) -> Vec<Pattern> {
    match clause {
        Clause::And(parts) | Clause::Or(parts) => parts.iter().flat_map(patterns_of).collect(),
        Clause::Optional(part) | Clause::Weighted(_, part) => patterns_of(part),
        Clause::Text { pattern, fields: 1.. } => vec![pattern.clone()],
        Clause::Phrase { words, terms, .. } => {
            if terms.is_empty() { words } else { terms }.iter().cloned().map(Pattern::Exact).collect()
        }
        Clause::Span { candidates, .. } => {
            patterns_of(candidates).into_iter().filter(|it| matches!(it, Pattern::Exact(_))).collect()
        }
        _ => Vec::new(),
    }
}
