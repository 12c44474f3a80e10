//! The pipeline of `FT.AGGREGATE`.
//!
//! Each shard runs the steps before the first GROUPBY, SORTBY or LIMIT, and computes a partial result of that
//! step. The gateway merges the shards' results, and runs the remaining steps. After a KNN query the gateway
//! runs all steps, since only the gateway knows which rows are the nearest overall.

use crate::budget::{Budget, LOOKUP_STEPS};
use crate::error::Result;
use crate::row::{Best, Projection, Row};
use crate::select::{Matches, Partial};
use crate::value::Value;
use bytes::Bytes;
use expression::Expression;
use group::{Grouping, Groups};
use std::cmp::Ordering;

pub(crate) mod expression;
mod functions;
pub(crate) mod group;
mod parse;

pub(crate) use parse::PipelineParser;

#[derive(Debug)]
pub(crate) struct Pipeline {
    steps: Vec<Step>,
    /// The columns of the last step, with their names.
    pub(crate) shown: Vec<(Bytes, usize)>,
    /// The columns whose JSON path is returned with all its matches, although the steps see only the first
    /// match.
    pub(crate) arrays: Option<Projection>,
}

#[derive(Debug)]
enum Step {
    /// Sets a column.
    Apply(usize, Expression),
    Filter(Expression),
    Group(Grouping),
    Arrange(Arrangement),
}

/// SORTBY, LIMIT, or both.
#[derive(Debug)]
struct Arrangement {
    /// Columns, and whether each is in descending order.
    keys: Vec<(usize, bool)>,
    /// Whether the rows are groups. As in Redis, nil then sorts as the least value.
    is_grouped: bool,
    offset: usize,
    count: usize,
}

impl Pipeline {
    pub(crate) fn run_on_shard(&self, matches: &Matches<'_>, budget: &mut Budget<'_>) -> Result<Partial> {
        let (row_steps, rest) = self.split();
        let (mut part, arrangement) = (Partial::default(), self.first_arrangement());
        let mut best = Best::new(arrangement.end(), |one: &Row, other: &Row| arrangement.order(one, other));
        matches.for_each(budget, |mut row, budget| {
            if !row_steps
                .iter()
                .try_fold(true, |is_kept, step| Ok(is_kept && step.run_on_row(&mut row, budget)?))?
            {
                return Ok(());
            }
            part.total += 1;
            match rest.first() {
                Some(Step::Group(grouping)) => {
                    grouping.add(&mut part.groups, &row, || Value::text(row.key()), budget)
                }
                _ => best.offer(row, budget),
            }
        })?;
        Ok(Partial { rows: best.finish(budget)?, ..part })
    }

    pub(crate) fn merge_groups(&self, all: &mut Groups, more: Groups, budget: &mut Budget<'_>) -> Result<()> {
        let Some(Step::Group(grouping)) = self.split().1.first() else { return Ok(()) };
        grouping.merge(all, more, budget)
    }

    /// Runs the remaining steps on the merged results of the shards. With `from_start`, runs all steps.
    pub(crate) fn run_on_gateway(
        &self,
        all: Partial,
        from_start: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Partial> {
        let Partial { mut total, mut rows, groups } = all;
        let steps = match self.split().1 {
            _ if from_start => &self.steps[..],
            [Step::Group(grouping), rest @ ..] => {
                rows = grouping.finish(groups);
                total = rows.len() as u64;
                rest
            }
            rest => {
                rows.sort_by(Row::natural_order);
                rest
            }
        };
        for step in steps {
            budget.spend(rows.len() * LOOKUP_STEPS)?;
            let before = rows.len();
            rows = step.run(rows, budget)?;
            if matches!(step, Step::Group(_)) || matches!(step, Step::Filter(_)) && rows.len() < before {
                total = rows.len() as u64;
            }
        }
        Ok(Partial { total, rows, ..Partial::default() })
    }

    /// Splits the steps into the leading APPLY and FILTER steps, which work on single rows, and the rest.
    fn split(&self) -> (&[Step], &[Step]) {
        self.steps.split_at(
            self.steps.iter().take_while(|it| matches!(it, Step::Apply(..) | Step::Filter(_))).count(),
        )
    }

    fn first_arrangement(&self) -> &Arrangement {
        if let [Step::Arrange(first), ..] = self.split().1 { first } else { const { &Arrangement::ALL } }
    }
}

impl Step {
    /// Runs APPLY or FILTER, and returns whether the row is kept.
    fn run_on_row(&self, row: &mut Row, budget: &mut Budget<'_>) -> Result<bool> {
        match self {
            Step::Apply(column, expression) => {
                let value = expression.evaluate(row, budget)?;
                row.values.resize(row.values.len().max(column + 1), Value::Missing);
                row.values[*column] = value;
                budget.check_bytes(row.bytes()).map(|()| true)
            }
            Step::Filter(expression) => Ok(expression.evaluate(row, budget)?.is_true()),
            Step::Group(_) | Step::Arrange(_) => unreachable!("these need all rows"),
        }
    }

    fn run(&self, mut rows: Vec<Row>, budget: &mut Budget<'_>) -> Result<Vec<Row>> {
        match self {
            Step::Apply(..) | Step::Filter(_) => {
                let (mut kept, mut bytes) = (Vec::new(), 0);
                for mut row in rows {
                    if self.run_on_row(&mut row, budget)? {
                        bytes += row.bytes();
                        budget.check_bytes(bytes)?;
                        kept.push(row);
                    }
                }
                Ok(kept)
            }
            Step::Group(grouping) => {
                let mut groups = Groups::default();
                for (at, row) in rows.iter().enumerate() {
                    grouping.add(&mut groups, row, || Value::Number(at as f64), budget)?;
                }
                Ok(grouping.finish(groups))
            }
            Step::Arrange(arrangement) => {
                rows.sort_by(|one, other| arrangement.order(one, other));
                rows.truncate(arrangement.end());
                Ok(rows.split_off(arrangement.offset.min(rows.len())))
            }
        }
    }
}

impl Arrangement {
    const ALL: Self = Self { keys: Vec::new(), is_grouped: false, offset: 0, count: usize::MAX };

    fn end(&self) -> usize {
        self.offset.saturating_add(self.count)
    }

    fn order(&self, one: &Row, other: &Row) -> Ordering {
        let is_least = |value: &Value| self.is_grouped && matches!(value, Value::Null);
        let mut orders = self.keys.iter().map(|(at, descends)| {
            let (one, other) = (one.value(*at), other.value(*at));
            let nil_first = if *descends { Ordering::Equal } else { is_least(other).cmp(&is_least(one)) };
            nil_first.then_with(|| one.sort_order(other, *descends))
        });
        orders.find(|order| order.is_ne()).unwrap_or_else(|| one.natural_order(other))
    }
}
