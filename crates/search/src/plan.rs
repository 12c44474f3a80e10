//! Finds the documents that match a query in one fork.
//!
//! Every clause has an upper bound on its number of matches. A conjunction lists the matches of its most
//! selective part, and filters them by the other parts. So the cost depends on the smallest part, and not on
//! the size of the index.
//!
//! Invariant: lists of ids are sorted, and have no duplicates.

use crate::budget::{Budget, LOOKUP_STEPS};
use crate::document::{Document, Values};
use crate::error::Result;
use crate::index::array::Id;
use crate::index::numbers::{Numbers, ordered};
use crate::index::postings::Postings;
use crate::index::{FieldIndex, Index, distance};
use crate::query::{Clause, Pattern, PhraseKind, Query, Span};
use crate::replica::Fork;
use crate::text::{IDEOGRAPH_LEADS, Token, copied_bytes, has_ideographs, visit_word_ranges};
use std::borrow::Cow;

pub(crate) mod score;

/// A query, bound to a fork.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    fork: &'a Fork,
    query: &'a Query,
    root: Node<'a>,
}

#[derive(Debug)]
struct Node<'a> {
    /// An upper bound on the number of the node's matches.
    estimate: usize,
    operator: Operator<'a>,
}

#[derive(Debug)]
enum Operator<'a> {
    All,
    /// A conjunction, with the most selective part first.
    And(Vec<Node<'a>>),
    Or(Vec<Node<'a>>),
    Not(Box<Node<'a>>),
    Optional(Box<Node<'a>>),
    Weighted(f64, Box<Node<'a>>),
    /// Matches any of these terms. If they add to the score, `scored` numbers them, in the same way on every
    /// shard.
    Terms {
        terms: Vec<&'a Postings>,
        fields: u64,
        scored: Option<usize>,
    },
    Range {
        numbers: &'a Numbers,
        field: usize,
        min: u64,
        max: u64,
    },
    /// The candidates whose content satisfies the clause.
    Checked {
        candidates: Box<Node<'a>>,
        clause: &'a Clause,
    },
    Ids(Vec<Id>),
}

struct Binder<'a, 'b, 'c> {
    index: &'a Index,
    /// The number of the next scored term, or `None` while terms add nothing to the score.
    scored: Option<usize>,
    budget: &'b mut Budget<'c>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(fork: &'a Fork, query: &'a Query, budget: &mut Budget<'_>) -> Result<Self> {
        let root = Binder { index: &fork.index, scored: Some(0), budget }.bind(&query.clause)?;
        Ok(Self { fork, query, root })
    }

    /// Whether the plan matches every document of the index.
    pub(crate) fn matches_all(&self) -> bool {
        matches!(self.root.operator, Operator::All | Operator::Optional(_)) && self.fork.slots.is_none()
    }

    pub(crate) fn matches(&self, budget: &mut Budget<'_>) -> Result<Vec<Id>> {
        let mut ids = self.collect(&self.root, budget)?;
        ids.retain(|id| self.fork.owns(*id));
        Ok(ids)
    }

    fn collect(&self, node: &Node<'_>, budget: &mut Budget<'_>) -> Result<Vec<Id>> {
        budget.spend(node.estimate)?;
        let mut ids = Vec::new();
        match &node.operator {
            Operator::All | Operator::Optional(_) | Operator::Not(_) => {
                ids.extend(self.fork.index.documents().map(|(id, _)| id));
                return self.retain(node, ids, budget);
            }
            Operator::And(parts) => {
                let first = self.collect(&parts[0], budget)?;
                return parts[1..].iter().try_fold(first, |ids, part| self.retain(part, ids, budget));
            }
            Operator::Weighted(_, part) => return self.collect(part, budget),
            Operator::Checked { candidates, clause } => {
                return self.check(clause, self.collect(candidates, budget)?, budget);
            }
            Operator::Or(parts) => {
                for part in parts {
                    let more = budget.holding(size_of_val(&ids[..]), |budget| self.collect(part, budget))?;
                    ids.extend(more);
                    // Remove duplicates early, so that the matches of many large parts don't pile up.
                    if ids.len() > 2 * self.fork.index.len() {
                        normalize(&mut ids);
                    }
                }
            }
            Operator::Terms { terms, fields, .. } => {
                terms.iter().for_each(|term| {
                    term.for_each(|it| ids.extend((it.fields & fields != 0).then_some(it.id)))
                });
            }
            Operator::Range { numbers, min, max, .. } => ids.extend(numbers.range(*min, *max)),
            Operator::Ids(all) => ids.clone_from(all),
        }
        budget.spend(if ids.is_sorted() { 0 } else { 2 * ids.len() })?;
        normalize(&mut ids);
        Ok(ids)
    }

    /// Keeps the `ids` that match `node`.
    fn retain(&self, node: &Node<'_>, ids: Vec<Id>, budget: &mut Budget<'_>) -> Result<Vec<Id>> {
        // Count the list's memory, because each level of a nested query may have its own list.
        budget.holding(size_of_val(&ids[..]), |budget| self.filter(node, ids, budget))
    }

    fn filter(&self, node: &Node<'_>, mut ids: Vec<Id>, budget: &mut Budget<'_>) -> Result<Vec<Id>> {
        let lookups = ids.len() * LOOKUP_STEPS;
        match &node.operator {
            _ if ids.is_empty() => {}
            Operator::All | Operator::Optional(_) => {}
            Operator::And(parts) => {
                return parts.iter().try_fold(ids, |ids, part| self.filter(part, ids, budget));
            }
            Operator::Weighted(_, part) => return self.filter(part, ids, budget),
            Operator::Checked { candidates, clause } => {
                return self.check(clause, self.filter(candidates, ids, budget)?, budget);
            }
            Operator::Not(part) => {
                let excluded = self.retain(part, ids.clone(), budget)?;
                keep(&mut ids, &excluded, false);
            }
            Operator::Or(parts) if node.estimate > ids.len() * parts.len() => {
                let mut unmatched = ids.clone();
                for part in parts {
                    budget.spend(unmatched.len())?;
                    let matched = self.retain(part, unmatched.clone(), budget)?;
                    keep(&mut unmatched, &matched, false);
                }
                keep(&mut ids, &unmatched, false);
            }
            Operator::Terms { terms, fields, .. } if node.estimate > lookups.saturating_mul(terms.len()) => {
                budget.spend(lookups * terms.len())?;
                ids.retain(|id| {
                    terms.iter().any(|term| term.get(*id).is_some_and(|it| it.fields & fields != 0))
                });
            }
            Operator::Range { field, min, max, .. } if node.estimate > lookups / 2 => {
                budget.spend(2 * lookups)?;
                let (index, range) = (&self.fork.index, *min..=*max);
                let numbers = |id: Id| index.document(id).values(&index.schema.fields[*field]).numbers();
                ids.retain(|id| numbers(*id).into_iter().any(|number| range.contains(&ordered(number))));
            }
            _ => {
                budget.spend(ids.len())?;
                keep(&mut ids, &self.collect(node, budget)?, true);
            }
        }
        Ok(ids)
    }

    fn check(&self, clause: &Clause, ids: Vec<Id>, budget: &mut Budget<'_>) -> Result<Vec<Id>> {
        let (index, mut kept) = (&self.fork.index, Vec::new());
        budget.spend(ids.len() * LOOKUP_STEPS / 2)?;
        for id in ids {
            let document = index.document(id);
            let is_match = match clause {
                Clause::Phrase { words, fields, kind, .. } => {
                    budget.spend(document.size.words as usize * (LOOKUP_STEPS / 2 + words.len() / 4))?;
                    self.has_phrase(document, words, *fields, *kind, budget)?
                }
                Clause::Span { span, fields, .. } => self.has_span(document, span, *fields, budget)?,
                Clause::Near { field, circle } => match document.values(&index.schema.fields[*field]) {
                    Values::Points(points) => points.into_iter().any(|point| circle.contains(point)),
                    _ => false,
                },
                Clause::Within { vector } => {
                    budget.spend(distance::steps(&self.query.vectors[*vector].vector))?;
                    self.distance(*vector, id).is_some()
                }
                Clause::Missing { field } => document.values(&index.schema.fields[*field]) == Values::Missing,
                _ => unreachable!("the index decides the others"),
            };
            kept.extend(is_match.then_some(id));
        }
        Ok(kept)
    }

    /// A document's distance from one of the query's vectors, if that is within its radius.
    pub(crate) fn distance(&self, vector: usize, id: Id) -> Option<f64> {
        let query = &self.query.vectors[vector];
        let ranking = self.fork.index.vectors(query.field)?.distance(id, &query.vector)?;
        Some(query.space.reported(ranking)).filter(|distance| *distance <= query.radius)
    }

    fn has_span(
        &self,
        document: &Document,
        span: &Span,
        fields: u64,
        budget: &mut Budget<'_>,
    ) -> Result<bool> {
        self.any_text(document, fields, budget, |text, budget| {
            budget.spend(span.steps(text.len()))?;
            Ok(span.is_in(text, &self.fork.index.schema.tokenizer))
        })
    }

    fn has_phrase(
        &self,
        document: &Document,
        phrase: &[Vec<u8>],
        fields: u64,
        kind: PhraseKind,
        budget: &mut Budget<'_>,
    ) -> Result<bool> {
        let schema = &self.fork.index.schema;
        let tokenizer = if matches!(kind, PhraseKind::WithStopWords | PhraseKind::Affix { .. }) {
            &schema.tokenizer.without_stop_words()
        } else {
            &schema.tokenizer
        };
        self.any_text(document, fields, budget, |text, _| {
            let mut is_found = false;
            if kind == PhraseKind::Negative {
                visit_word_ranges(text, tokenizer.rules, |word| {
                    is_found |= text[..word.start].ends_with(b"-") && text[word] == phrase[0];
                });
                return Ok(is_found);
            }
            // Keep only the latest words, since the words of a whole text take many times its size.
            let mut words: Vec<Cow<'_, [u8]>> = Vec::new();
            tokenizer.tokenize(text, |token| {
                let (Token::Word(word), false) = (token, is_found) else { return };
                if words.len() == 2 * phrase.len() {
                    words.drain(..phrase.len());
                }
                words.push(word);
                is_found =
                    words.rchunks_exact(phrase.len()).next().is_some_and(|last| kind.matches(phrase, last));
            });
            Ok(is_found)
        })
    }

    /// Whether `matches` accepts any of a document's texts in these fields. The budget holds enough memory
    /// for `matches` to tokenize the text.
    fn any_text(
        &self,
        document: &Document,
        fields: u64,
        budget: &mut Budget<'_>,
        matches: impl Fn(&[u8], &mut Budget<'_>) -> Result<bool>,
    ) -> Result<bool> {
        for field in self.fork.index.schema.fields.iter().filter(|field| field.text_bit() & fields != 0) {
            for text in document.values(field).texts() {
                if budget.holding(copied_bytes(text), |budget| matches(text, budget))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

impl<'a> Binder<'a, '_, '_> {
    fn bind(&mut self, clause: &'a Clause) -> Result<Node<'a>> {
        self.budget.spend(LOOKUP_STEPS)?;
        self.budget.hold(size_of::<Node<'_>>())?;
        let (index, all) = (self.index, self.index.len());
        let everything = |operator| Node { estimate: all, operator };
        let checked = |candidates: Node<'a>, penalty: usize| Node {
            estimate: candidates.estimate + penalty,
            operator: Operator::Checked { candidates: Box::new(candidates), clause },
        };
        Ok(match clause {
            Clause::All => everything(Operator::All),
            Clause::And(parts) => {
                conjunction(parts.iter().map(|part| self.bind(part)).collect::<Result<_>>()?)
            }
            Clause::Or(parts) => {
                let parts: Vec<_> = parts.iter().map(|part| self.bind(part)).collect::<Result<_>>()?;
                Node { estimate: parts.iter().map(|part| part.estimate).sum(), operator: Operator::Or(parts) }
            }
            Clause::Not(part) => everything(Operator::Not(Box::new(self.bind(part)?))),
            Clause::Optional(part) => everything(Operator::Optional(Box::new(self.bind(part)?))),
            Clause::Weighted(weight, part) => {
                let part = Box::new(self.bind(part)?);
                Node { estimate: part.estimate, operator: Operator::Weighted(*weight, part) }
            }
            Clause::Text { pattern, fields } => self.text(pattern, *fields)?,
            Clause::Phrase { terms, .. } if terms.is_empty() => checked(everything(Operator::All), 1),
            Clause::Phrase { terms, fields, .. } => {
                let terms = terms.iter().map(|term| self.text(&Pattern::Exact(term.clone()), *fields));
                checked(conjunction(terms.collect::<Result<_>>()?), 0)
            }
            Clause::Span { span, candidates, .. } => checked(self.candidates(span, candidates)?, 0),
            Clause::Tag { field, pattern, is_scored } => match index.field(*field) {
                FieldIndex::Tags(tags) => {
                    let scored = if *is_scored { self.next_scored() } else { None };
                    any_of(pattern.expand(index, tags, self.budget)?, u64::MAX, scored)
                }
                _ => any_of(Vec::new(), 0, None),
            },
            Clause::Range { field, min, max } => self.range(*field, (*min, *max)),
            Clause::Near { field, circle } => checked(self.range(*field, circle.latitudes()), 0),
            // These clauses read every candidate, so a penalty puts them last in a conjunction.
            Clause::Within { .. } | Clause::Missing { .. } => checked(everything(Operator::All), 1),
            Clause::Keys(keys) => {
                self.budget.spend(keys.len() * LOOKUP_STEPS)?;
                Node {
                    estimate: keys.len(),
                    operator: Operator::Ids(keys.iter().filter_map(|key| index.find(key)).collect()),
                }
            }
        })
    }

    fn text(&mut self, pattern: &Pattern, fields: u64) -> Result<Node<'a>> {
        Ok(any_of(pattern.expand(self.index, self.index.words(), self.budget)?, fields, self.next_scored()))
    }

    fn next_scored(&mut self) -> Option<usize> {
        self.scored.as_mut().map(|next| std::mem::replace(next, *next + 1))
    }

    /// The documents whose text must be compared with a span.
    fn candidates(&mut self, span: &Span, candidates: &'a Clause) -> Result<Node<'a>> {
        if !span.needs_ideographs {
            return self.bind(candidates);
        }
        let (words, mut ideographs) = (self.index.words(), Vec::new());
        for lead in IDEOGRAPH_LEADS {
            for term in words.texts().with_prefix(&[lead]) {
                self.budget.spend(4)?;
                // Pairs can be skipped, because a document with a pair also has its single characters.
                let is_ideograph = term.len() <= char::MAX.len_utf8() && has_ideographs(term);
                ideographs.extend(is_ideograph.then(|| words.get(term)).flatten());
            }
        }
        self.budget.hold(size_of_val(&ideographs[..]))?;
        let with_ideographs = any_of(ideographs, u64::MAX, None);
        if with_ideographs.estimate == 0 {
            return Ok(with_ideographs);
        }
        // Score none of these terms: only some shards get here, and all must number the scored terms alike.
        let scored = self.scored.take();
        let with_letters = self.bind(candidates)?;
        self.scored = scored;
        Ok(std::cmp::min_by_key(with_ideographs, with_letters, |node| node.estimate))
    }

    fn range(&self, field: usize, (min, max): (f64, f64)) -> Node<'a> {
        let FieldIndex::Numbers(numbers) = self.index.field(field) else {
            return any_of(Vec::new(), 0, None);
        };
        let (min, max) = (ordered(min), ordered(max));
        Node { estimate: numbers.count(min, max), operator: Operator::Range { numbers, field, min, max } }
    }
}

fn conjunction(mut parts: Vec<Node<'_>>) -> Node<'_> {
    parts.sort_by_key(|part| part.estimate);
    Node { estimate: parts[0].estimate, operator: Operator::And(parts) }
}

fn any_of(terms: Vec<&Postings>, fields: u64, scored: Option<usize>) -> Node<'_> {
    Node {
        estimate: terms.iter().map(|term| term.len()).sum(),
        operator: Operator::Terms { terms, fields, scored },
    }
}

fn normalize(ids: &mut Vec<Id>) {
    // The stable sort merges runs that are sorted already.
    ids.sort();
    ids.dedup();
}

/// Keeps the ids that are among `others` if `is_among`, and otherwise the ids that aren't.
fn keep(ids: &mut Vec<Id>, others: &[Id], is_among: bool) {
    let mut others = others.iter().peekable();
    ids.retain(|id| {
        while others.next_if(|other| *other < id).is_some() {}
        (others.peek() == Some(&id)) == is_among
    });
}
