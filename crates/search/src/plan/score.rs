//! Scores of matches. They depend on statistics over all shards, so that a document's score doesn't depend
//! on how the keys are divided.

use super::{Node, Operator, Plan};
use crate::budget::{Budget, LOOKUP_STEPS};
use crate::document::TextSize;
use crate::error::Result;
use crate::index::array::Id;
use crate::index::postings::Postings;

/// The usual parameters of BM25 (Robertson and Zaragoza, 2009), which are also Redis's.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// A scoring function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scorer {
    Bm25,
    /// TF-IDF, normalized by the document's most frequent term.
    TfIdf,
    /// TF-IDF, normalized by the document's length.
    TfIdfByLength,
    /// Every document gets the index's SCORE.
    Document,
}

/// The collection statistics of one shard, or of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    documents: u64,
    /// The total number of words in the documents.
    length: u64,
    /// For each scored word or tag of the query, the number of documents that contain it.
    frequencies: Vec<u64>,
}

impl Statistics {
    /// Adds another shard's statistics to this sum.
    pub fn add(&mut self, other: &Self) {
        self.documents = self.documents.saturating_add(other.documents);
        self.length = self.length.saturating_add(other.length);
        self.frequencies.resize(self.frequencies.len().max(other.frequencies.len()), 0);
        self.frequencies
            .iter_mut()
            .zip(&other.frequencies)
            .for_each(|(sum, more)| *sum = sum.saturating_add(*more));
    }

    /// The score of one word of the query, as a function of its occurrences in a document.
    fn term_scorer(&self, scorer: Scorer, term: usize) -> impl Fn(f64, TextSize) -> f64 {
        let all = self.documents.max(1) as f64;
        // A document with several terms of one pattern is counted for each term, so the count needs a limit.
        let having = (self.frequencies.get(term).copied().unwrap_or(0) as f64).clamp(1.0, all);
        let average = (self.length as f64 / all).max(f64::MIN_POSITIVE);
        let rarity = match scorer {
            Scorer::Bm25 => libm::log(1.0 + (all - having + 0.5) / (having + 0.5)),
            _ => libm::log2(1.0 + (all + 1.0) / having).floor(),
        };
        move |count, size| match scorer {
            Scorer::Bm25 => {
                rarity * count * (K1 + 1.0) / (count + K1 * (1.0 - B + B * f64::from(size.words) / average))
            }
            Scorer::TfIdf => rarity * count / f64::from(size.frequency_max.max(1)),
            _ => rarity * count / f64::from(size.words.max(1)),
        }
    }
}

impl Plan<'_> {
    pub(crate) fn statistics(&self, budget: &mut Budget<'_>) -> Result<Statistics> {
        let (fork, index) = (self.fork, &self.fork.index);
        let mut statistics =
            Statistics { documents: index.len() as u64, length: index.length(), frequencies: Vec::new() };
        if fork.slots.is_some() {
            budget.spend(index.len() * LOOKUP_STEPS / 4)?;
            for (_, document) in index.documents().filter(|(id, _)| !fork.owns(*id)) {
                statistics.documents -= 1;
                statistics.length -= u64::from(document.size.words);
            }
        }
        let mut nodes = vec![&self.root];
        while let Some(node) = nodes.pop() {
            match &node.operator {
                Operator::And(parts) | Operator::Or(parts) => nodes.extend(parts),
                Operator::Optional(part)
                | Operator::Weighted(_, part)
                | Operator::Checked { candidates: part, .. } => nodes.push(part),
                Operator::Terms { terms, scored: Some(number), .. } => {
                    let mut count = node.estimate as u64;
                    for term in terms.iter().filter(|_| fork.slots.is_some()) {
                        budget.spend(term.len() * LOOKUP_STEPS / 4)?;
                        term.for_each(|posting| count -= u64::from(!fork.owns(posting.id)));
                    }
                    statistics.frequencies.resize(statistics.frequencies.len().max(number + 1), 0);
                    statistics.frequencies[*number] = count;
                }
                _ => {}
            }
        }
        Ok(statistics)
    }

    /// The scores of matches.
    pub(crate) fn scores(
        &self,
        ids: &[Id],
        scorer: Scorer,
        statistics: &Statistics,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<f64>> {
        let mut parts = Vec::new();
        let scoring = Scoring { plan: self, scorer, statistics };
        scoring.add(&self.root, ids, self.fork.index.schema.score, &mut parts, budget)?;
        // Sort before adding: a conjunction's order differs between shards, and a sum's rounding depends on
        // its order.
        parts.sort_by_key(|part| (part.id, part.term));
        let mut parts = parts.into_iter().peekable();
        let sum = |id: &Id| {
            std::iter::from_fn(|| parts.next_if(|part| part.id == *id)).fold(0.0, |sum, it| sum + it.score)
        };
        Ok(ids.iter().map(sum).collect())
    }
}

struct Scoring<'a> {
    plan: &'a Plan<'a>,
    scorer: Scorer,
    statistics: &'a Statistics,
}

/// One query term's part of one document's score.
struct Contribution {
    id: Id,
    term: u32,
    score: f64,
}

impl Scoring<'_> {
    /// Appends a node's contributions to the scores of `ids`, which must all match the node.
    fn add(
        &self,
        node: &Node<'_>,
        ids: &[Id],
        weight: f64,
        to: &mut Vec<Contribution>,
        budget: &mut Budget<'_>,
    ) -> Result<()> {
        let mut where_matched = |part: &Node<'_>| match part.operator {
            _ if part.estimate == 0 => Ok(()),
            // Terms add nothing to a document that lacks them.
            Operator::Terms { .. } => self.add(part, ids, weight, to, budget),
            _ => {
                let ids = self.plan.retain(part, ids.to_vec(), budget)?;
                budget.holding(size_of_val(&ids[..]), |budget| self.add(part, &ids, weight, to, budget))
            }
        };
        match &node.operator {
            Operator::Or(parts) => parts.iter().try_for_each(where_matched),
            Operator::Optional(part) => where_matched(part),
            Operator::And(parts) => parts.iter().try_for_each(|part| self.add(part, ids, weight, to, budget)),
            Operator::Weighted(factor, part) => self.add(part, ids, weight * factor, to, budget),
            Operator::Checked { candidates, .. } => self.add(candidates, ids, weight, to, budget),
            Operator::Terms { terms, fields, scored: Some(number) } => {
                let score = self.statistics.term_scorer(self.scorer, *number);
                for (id, count) in
                    ids.iter().zip(occurrences(terms, *fields, ids, budget)?).filter(|(_, it)| *it > 0)
                {
                    let score = weight * score(count as f64, self.plan.fork.index.document(*id).size);
                    to.push(Contribution { id: *id, term: *number as u32, score });
                }
                budget.check_allowed(size_of_val(&to[..]))
            }
            _ => Ok(()),
        }
    }
}

/// How often each of these documents has the terms.
fn occurrences(terms: &[&Postings], fields: u64, ids: &[Id], budget: &mut Budget<'_>) -> Result<Vec<u64>> {
    budget.spend(ids.len())?;
    let mut counts = vec![0; ids.len()];
    for term in terms {
        budget.spend(term.len().min(ids.len()) * LOOKUP_STEPS)?;
        if term.len() > 2 * ids.len() {
            for (id, count) in ids.iter().zip(&mut counts) {
                *count += term
                    .get(*id)
                    .filter(|it| it.fields & fields != 0)
                    .map_or(0, |it| u64::from(it.frequency));
            }
        } else {
            term.for_each(|posting| match ids.binary_search(&posting.id) {
                Ok(at) if posting.fields & fields != 0 => counts[at] += u64::from(posting.frequency),
                _ => {}
            });
        }
    }
    Ok(counts)
}

base::codec!(Statistics { documents, length, frequencies });
