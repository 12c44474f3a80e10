//! A search's work on the forks of shards, and the merge of their results.
//!
//! A shard returns everything that the reply could need from it: its first rows up to the end of the page,
//! its `k` nearest rows for KNN, or its partial groups.

use crate::aggregate::group::Groups;
use crate::budget::{Budget, LOOKUP_STEPS};
use crate::edition::Edition;
use crate::error::Result;
use crate::index::FieldIndex;
use crate::index::array::Id;
use crate::plan::Plan;
use crate::plan::score::{Scorer, Statistics};
use crate::replica::Fork;
use crate::request::{Output, Page, Request};
use crate::row::{Best, Row, read_contents};
use crate::value::Value;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use std::cmp::Ordering;

/// The result of one shard, or of the whole search.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    /// The number of rows before a limit.
    pub(crate) total: u64,
    pub(crate) rows: Vec<Row>,
    pub(crate) groups: Groups,
}

impl Partial {
    /// The memory of this partial result's rows and groups.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(Row::bytes).sum::<usize>() + self.groups.bytes()
    }
}

/// The matches of one fork.
pub(crate) struct Matches<'a> {
    request: &'a Request,
    fork: &'a Fork,
    plan: &'a Plan<'a>,
    ids: Vec<Id>,
    /// `scores` and `distances` are each either empty or have an entry for every id.
    scores: Vec<f64>,
    distances: Vec<f64>,
}

impl Request {
    /// Evaluates the search on one fork. KNN may leave out documents beyond the ranking distance `bound`.
    pub(crate) fn select(
        &self,
        fork: &Fork,
        plan: &Plan<'_>,
        statistics: &Statistics,
        bound: f64,
        budget: &mut Budget<'_>,
    ) -> Result<Partial> {
        let is_count = matches!(self.output, Output::Page(Page { count: 0, .. })) && self.query.knn.is_none();
        if is_count {
            let total = if plan.matches_all() { fork.index.len() } else { plan.matches(budget)?.len() };
            return Ok(Partial { total: total as u64, ..Partial::default() });
        }
        let mut matches = || self.matches(fork, plan, statistics, bound, budget);
        match &self.output {
            _ if self.query.knn.is_some() => matches()?.best(usize::MAX, Row::natural_order, budget),
            Output::Page(page) => {
                matches()?.best(page.offset + page.count, |one, other| page.order(one, other), budget)
            }
            Output::Aggregate(pipeline) => pipeline.run_on_shard(&matches()?, budget),
            Output::Tags(field) => tags_of(fork, *field, budget),
        }
    }

    /// For KNN, the number of neighbors that its search keeps on its way.
    pub(crate) fn knn_width(&self, fork: &Fork) -> Option<usize> {
        let knn = self.query.knn?;
        Some(fork.index.vectors(self.query.vectors[knn.vector].field)?.width(knn.k, knn.ef))
    }

    /// Merges the shards' results into the rows of the reply.
    pub(crate) fn merge(&self, parts: Vec<Partial>, budget: &mut Budget<'_>) -> Result<Partial> {
        let mut all = Partial::default();
        for part in parts {
            budget.spend(part.rows.len() * LOOKUP_STEPS)?;
            all.total = all.total.saturating_add(part.total);
            all.rows.extend(part.rows);
            if let Output::Aggregate(pipeline) = &self.output {
                pipeline.merge_groups(&mut all.groups, part.groups, budget)?;
            }
        }
        if let Some(knn) = self.query.knn {
            all.rows.sort_by(Row::natural_order);
            all.rows.truncate(knn.k);
            all.total = all.rows.len() as u64;
        }
        match &self.output {
            Output::Page(page) => {
                all.rows.sort_by(|one, other| page.order(one, other));
                all.rows.truncate(page.offset + page.count);
                all.rows.drain(..page.offset.min(all.rows.len()));
            }
            Output::Tags(_) => {
                all.rows.sort_by(|one, other| one.values.cmp(&other.values));
                all.rows.dedup_by(|one, other| one.values == other.values);
            }
            Output::Aggregate(pipeline) => {
                all = pipeline.run_on_gateway(all, self.query.knn.is_some(), budget)?
            }
        }
        self.read_contents(&mut all, budget)?;
        Ok(all)
    }

    /// Reads the content of the rows whose documents are on this node.
    pub(crate) fn read_contents(&self, part: &mut Partial, budget: &mut Budget<'_>) -> Result<()> {
        let (arrays, highlight) = match &self.output {
            Output::Page(page) => (None, page.highlight.as_ref()),
            Output::Aggregate(pipeline) => (pipeline.arrays.as_ref(), None),
            Output::Tags(_) => (None, None),
        };
        let read = |row: &mut Row, budget: &mut Budget<'_>| {
            self.projection.iter().chain(arrays).try_for_each(|it| row.read_content(it, self, budget))?;
            highlight.map_or(Ok(()), |it| it.apply(row, &self.schema, budget))
        };
        if self.projection.is_some() || arrays.is_some() {
            read_contents(&mut part.rows, read, budget)
        } else {
            Ok(())
        }
    }

    /// Encodes a shard's result for the gateway. The rows of KNN carry their distances in single precision.
    /// From edition 27 on, their exact ranking distances follow the rows.
    pub(crate) fn encode_partial(&self, mut part: Partial) -> Bytes {
        let (mut bytes, mut exact) = (Vec::new(), Vec::new());
        if let Some(knn) = self.query.knn {
            for row in &mut part.rows {
                exact.push(row.distance.to_bits());
                row.distance = self.query.vectors[knn.vector].space.reported(row.distance);
            }
        }
        let to = &mut Encoder::new(&mut bytes);
        part.encode(to);
        if self.edition >= Edition::V27 {
            to.list(exact.iter());
        }
        bytes.into()
    }

    /// Decodes the output of `encode_partial`.
    pub(crate) fn decode_partial(&self, bytes: Bytes) -> std::result::Result<Partial, DecodeError> {
        let from = &mut Decoder::new(bytes);
        let mut part = Partial::decode(from)?;
        let exact = if self.edition >= Edition::V27 { from.list()? } else { Vec::new() };
        part.rows.iter_mut().zip(exact).for_each(|(row, bits)| row.distance = f64::from_bits(bits));
        if from.is_empty() { Ok(part) } else { Err(DecodeError::Invalid("the end of a shard's rows")) }
    }

    fn matches<'a>(
        &'a self,
        fork: &'a Fork,
        plan: &'a Plan<'a>,
        statistics: &Statistics,
        bound: f64,
        budget: &mut Budget<'_>,
    ) -> Result<Matches<'a>> {
        let (ids, distances) = match self.query.knn {
            None => (plan.matches(budget)?, Vec::new()),
            Some(knn) => {
                let (query, among) =
                    (&self.query.vectors[knn.vector], (!plan.matches_all()).then(|| plan.matches(budget)));
                let vectors = fork.index.vectors(query.field).expect("the parser has checked the field");
                let mut nearest = vectors.nearest(
                    &query.vector,
                    (knn.k, knn.ef),
                    among.transpose()?.as_deref(),
                    bound,
                    budget,
                )?;
                nearest.sort_unstable_by_key(|neighbor| neighbor.id);
                nearest.into_iter().map(|neighbor| (neighbor.id, neighbor.distance)).unzip()
            }
        };
        let scores = match self.scorer {
            None | Some(Scorer::Document) => Vec::new(),
            Some(scorer) => plan.scores(&ids, scorer, statistics, budget)?,
        };
        Ok(Matches { request: self, fork, plan, ids, scores, distances })
    }
}

/// The tags that a fork's own documents have in a field.
fn tags_of(fork: &Fork, field: usize, budget: &mut Budget<'_>) -> Result<Partial> {
    let FieldIndex::Tags(tags) = fork.index.field(field) else { return Ok(Partial::default()) };
    let mut all = Best::new(usize::MAX, |_: &Row, _: &Row| Ordering::Equal);
    for text in tags.texts().with_prefix(b"") {
        budget.spend(LOOKUP_STEPS + text.len() / 16)?;
        let mut is_own = fork.slots.is_none();
        if let Some(postings) = fork.slots.and_then(|_| tags.get(text)) {
            budget.spend(postings.len())?;
            postings.for_each(|posting| is_own = is_own || fork.owns(posting.id));
        }
        if is_own {
            let mut row = Row::default();
            row.values.push(Value::text(text));
            all.offer(row, budget)?;
        }
    }
    Ok(Partial { rows: all.finish(budget)?, ..Partial::default() })
}

impl Matches<'_> {
    /// Makes a row of each match, and hands the row to `visit`.
    pub(crate) fn for_each(
        &self,
        budget: &mut Budget<'_>,
        mut visit: impl FnMut(Row, &mut Budget<'_>) -> Result<()>,
    ) -> Result<()> {
        let Request { schema, columns, .. } = self.request;
        budget.spend(self.ids.len() * LOOKUP_STEPS / 2 * (1 + 2 * columns.len()))?;
        for (at, id) in self.ids.iter().enumerate() {
            let (score, distance) =
                (self.scores.get(at).unwrap_or(&schema.score), self.distances.get(at).unwrap_or(&0.0));
            let mut row = Row::new(self.fork.index.document(*id), *score, *distance);
            row.check_room_for(columns.iter(), self.request, budget)?;
            row.read_columns(*id, self.request, self.plan)?;
            budget.spend(row.bytes() / 64)?;
            visit(row, budget)?;
        }
        Ok(())
    }

    fn best(
        &self,
        count: usize,
        order: impl Fn(&Row, &Row) -> Ordering,
        budget: &mut Budget<'_>,
    ) -> Result<Partial> {
        let mut best = Best::new(count, order);
        self.for_each(budget, |row, budget| best.offer(row, budget))?;
        Ok(Partial { total: self.ids.len() as u64, rows: best.finish(budget)?, ..Partial::default() })
    }
}

impl Page {
    fn order(&self, one: &Row, other: &Row) -> Ordering {
        let by_column =
            |(column, is_descending)| one.value(column).sort_order(other.value(column), is_descending);
        self.sort.map_or(Ordering::Equal, by_column).then_with(|| one.natural_order(other))
    }
}

base::codec!(Partial { total, rows, groups });
