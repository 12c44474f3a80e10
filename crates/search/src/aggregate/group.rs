//! GROUPBY and its reducers. Their partial results can be merged, so each shard groups its own rows.

use crate::budget::{Budget, LOOKUP_STEPS};
use crate::error::{Result, check_limit};
use crate::limits::RESULTS_MAX;
use crate::row::Row;
use crate::value::Value;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use std::collections::BTreeMap;

/// One GROUPBY step. Its output rows have a column for each key, and then a column for each reducer.
#[derive(Debug)]
pub(super) struct Grouping {
    pub(super) keys: Vec<usize>,
    pub(super) reducers: Vec<Reducer>,
}

#[derive(Debug)]
pub(super) struct Reducer {
    pub(super) kind: ReducerKind,
    pub(super) column: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ReducerKind {
    Count,
    CountDistinct,
    Sum,
    Extreme {
        is_max: bool,
    },
    Average,
    Deviation,
    Quantile(f64),
    List,
    /// FIRST_VALUE. `by` is the column and direction that rank the rows; without it, the rows' order counts.
    First {
        by: Option<(usize, bool)>,
    },
}

/// The state of each reducer, by the group's keys.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    all: BTreeMap<Vec<Value>, Vec<State>>,
    bytes: usize,
}

/// A reducer's partial result for one group. Each reducer uses only some of the fields.
#[derive(Clone, Debug, Default)]
struct State {
    count: u64,
    sum: f64,
    /// The sum of the squared differences from the mean.
    squares: f64,
    /// The sort key and the value of the row that ranks first so far.
    first: Option<(Value, Value)>,
    /// The distinct values, each with its number of occurrences.
    values: BTreeMap<Value, u64>,
}

impl Groups {
    /// The memory of the groups that were computed on this node.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Grouping {
    /// Adds a row to its group. `rank` gives the row's place among all rows. If a key is a list, the row
    /// joins the group of each element.
    pub(super) fn add(
        &self,
        groups: &mut Groups,
        row: &Row,
        rank: impl Fn() -> Value,
        budget: &mut Budget<'_>,
    ) -> Result<()> {
        let choices = || self.keys.iter().map(|key| row.value(*key).elements());
        let count = choices().fold(1usize, |count, elements| count.saturating_mul(elements.len().max(1)));
        for mut number in 0..count {
            let choose = |elements: &[Value]| {
                let Some(at) = number.checked_rem(elements.len()) else { return Value::Null };
                let chosen = &elements[at];
                number /= elements.len();
                if chosen.is_absent() { Value::Null } else { chosen.clone() }
            };
            let states = self.reducers.iter().map(|reducer| reducer.state_of(row, &rank));
            self.add_states(groups, choices().map(choose).collect(), states, budget)?;
        }
        Ok(())
    }

    pub(super) fn merge(&self, groups: &mut Groups, more: Groups, budget: &mut Budget<'_>) -> Result<()> {
        more.all
            .into_iter()
            .try_for_each(|(keys, states)| self.add_states(groups, keys, states.into_iter(), budget))
    }

    pub(super) fn finish(&self, groups: Groups) -> Vec<Row> {
        let row = |(keys, states): (Vec<Value>, Vec<State>)| {
            let mut row = Row::default();
            row.values.extend(keys);
            row.values.extend(self.reducers.iter().zip(states).map(|(reducer, state)| reducer.result(state)));
            row
        };
        groups.all.into_iter().map(row).collect()
    }

    fn add_states(
        &self,
        groups: &mut Groups,
        keys: Vec<Value>,
        more: impl Iterator<Item = State>,
        budget: &mut Budget<'_>,
    ) -> Result<()> {
        let states = groups.all.entry(keys).or_insert_with_key(|keys| {
            groups.bytes +=
                keys.iter().map(Value::bytes).sum::<usize>() + self.reducers.len() * size_of::<State>();
            vec![State::default(); self.reducers.len()]
        });
        budget.spend(LOOKUP_STEPS * (1 + self.keys.len()))?;
        for ((reducer, state), more) in self.reducers.iter().zip(states).zip(more) {
            budget.spend(LOOKUP_STEPS * (1 + 2 * more.values.len()) / 2)?;
            groups.bytes += reducer.merge(state, more);
        }
        check_limit(groups.all.len(), RESULTS_MAX, "groups", "search-results-max")?;
        budget.check_bytes(groups.bytes)
    }
}

impl Reducer {
    /// The partial result for a single row.
    fn state_of(&self, row: &Row, rank: impl Fn() -> Value) -> State {
        let (value, mut state) = (row.value(self.column), State::default());
        match (self.kind, value.to_number()) {
            (ReducerKind::Count, _) => state.count = 1,
            (ReducerKind::First { by }, _) => {
                state.first =
                    Some((by.map_or_else(rank, |(column, _)| row.value(column).clone()), value.clone()));
            }
            _ if value.is_absent() => {}
            (ReducerKind::CountDistinct, _) => _ = state.values.insert(value.clone(), 1),
            (ReducerKind::List, _) => state.values.extend(value.elements().iter().map(|it| (it.clone(), 1))),
            (_, None) => {}
            (ReducerKind::Quantile(_), Some(number)) => _ = state.values.insert(Value::Number(number), 1),
            (ReducerKind::Extreme { .. }, Some(number)) => {
                state.first = Some((Value::Number(number), Value::Number(number)))
            }
            (_, Some(number)) => (state.count, state.sum) = (1, number),
        }
        state
    }

    /// Merges the partial result `more` into `state`. Returns the bytes by which the state has grown.
    fn merge(&self, state: &mut State, more: State) -> usize {
        let (count, added) = (state.count as f64, more.count as f64);
        if state.count > 0 && more.count > 0 {
            // Chan, Golub and LeVeque's update avoids the cancellation that a plain sum of squares suffers.
            state.squares += (more.sum / added - state.sum / count).powi(2) * count * added / (count + added);
        }
        state.count = state.count.saturating_add(more.count);
        (state.sum, state.squares) = (state.sum + more.sum, state.squares + more.squares);
        let descends = matches!(
            self.kind,
            ReducerKind::Extreme { is_max: true } | ReducerKind::First { by: Some((_, true)) }
        );
        let first_bytes =
            |state: &State| state.first.as_ref().map_or(0, |(rank, value)| rank.bytes() + value.bytes());
        let bytes_before = first_bytes(state);
        let firsts = state.first.take().into_iter().chain(more.first);
        state.first =
            firsts.min_by(|one, other| one.0.sort_order(&other.0, descends).then(one.1.cmp(&other.1)));
        let mut growth = first_bytes(state).saturating_sub(bytes_before);
        for (value, count) in more.values {
            let bytes = value.bytes();
            let known = state.values.entry(value).or_default();
            growth += if *known == 0 { bytes } else { 0 };
            *known = known.saturating_add(count);
        }
        growth
    }

    fn result(&self, state: State) -> Value {
        let State { count, sum, squares, first, values } = state;
        let first = first.map(|(_, value)| value).filter(|value| !value.is_absent());
        Value::Number(match self.kind {
            ReducerKind::Count => count as f64,
            ReducerKind::CountDistinct => values.len() as f64,
            // A group without numbers has the same results as in Redis.
            ReducerKind::Sum if count == 0 => f64::NAN,
            ReducerKind::Extreme { is_max } if first.is_none() => {
                if is_max {
                    f64::NEG_INFINITY
                } else {
                    f64::INFINITY
                }
            }
            ReducerKind::Sum => sum,
            ReducerKind::Average => sum / count as f64,
            ReducerKind::Deviation => (squares / count.saturating_sub(1).max(1) as f64).sqrt(),
            ReducerKind::Extreme { .. } | ReducerKind::First { .. } => return first.unwrap_or(Value::Null),
            ReducerKind::List => return Value::List(values.into_keys().collect()),
            ReducerKind::Quantile(quantile) => {
                let mut rank = quantile * values.values().map(|count| *count as f64).sum::<f64>();
                let mut reached = values.into_iter().skip_while(|(_, count)| {
                    rank -= *count as f64;
                    rank > 0.0
                });
                return reached.next().map_or(Value::Number(f64::NAN), |(value, _)| value);
            }
        })
    }
}

impl Encode for Groups {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.all.encode(to);
    }
}

impl Decode for Groups {
    fn decode(from: &mut Decoder) -> std::result::Result<Self, DecodeError> {
        Ok(Self { all: Decode::decode(from)?, bytes: 0 })
    }
}

base::codec!(State { count, sum, squares, first, values });
