//! SWAPDB takes effect at one moment for all nodes, and at its place in a transaction. The requests on each
//! round's counters must be linearizable together with the swaps of that time.

use super::Violation;
use super::linearizability::{self, Call, Model, Verdict};
use crate::history::History;
use crate::history::swaps::{Outcome, Request, Step};
use std::ops::RangeInclusive;

const CONFIGURATIONS_MAX: usize = 2_000_000;

struct Databases;

impl Model for Databases {
    type State = [[i64; 2]; 2];
    type Action = Vec<Step>;
    type Reply = Vec<i64>;

    fn start(&self) -> Self::State {
        Default::default()
    }

    fn step(
        &self,
        state: &Self::State,
        steps: &Vec<Step>,
        reply: Option<&Vec<i64>>,
        next: &mut Vec<Self::State>,
    ) {
        let mut state = *state;
        let execute = |step: &Step| match *step {
            Step::Increment(database, counter) => {
                state[database][counter] += 1;
                state[database][counter]
            }
            Step::Get(database, counter) => state[database][counter],
            Step::Take(database, counter) => std::mem::take(&mut state[database][counter]),
            Step::Swap => {
                state.reverse();
                0
            }
        };
        let results: Vec<i64> = steps.iter().map(execute).collect();
        next.extend(reply.is_none_or(|reply| *reply == results).then_some(state));
    }
}

/// Checks every round.
pub fn check(history: &History) -> Vec<Violation> {
    let violation = (0..rounds(history)).find_map(|round| check_round(&history.swaps, round, &[]));
    violation.map(|text| Violation::new("swaps", text)).into_iter().collect()
}

/// The number of rounds.
pub(super) fn rounds(history: &History) -> usize {
    history.swaps.iter().map(|request| request.round + 1).max().unwrap_or(0)
}

/// The time from a round's first request to its last reply.
pub(super) fn span_of(requests: &[Request], round: usize) -> Option<RangeInclusive<u64>> {
    let own = || requests.iter().filter(|request| request.round == round);
    Some(own().map(|request| request.called).min()?..=own().filter_map(returned).max()?)
}

fn returned(request: &Request) -> Option<u64> {
    if let Outcome::Done(at, _) = request.outcome { Some(at) } else { None }
}

/// Checks one round, together with further reads of its counters within its span.
pub(super) fn check_round(requests: &[Request], round: usize, reads: &[Request]) -> Option<String> {
    let (began, ended) = span_of(requests, round)?.into_inner();
    let requests =
        requests.iter().filter(|it| it.called <= ended && returned(it).is_none_or(|at| at >= began));
    let mut calls = Vec::new();
    for request in requests.chain(reads) {
        let writes = request.steps.iter().any(|step| !matches!(step, Step::Get(..)));
        let (action, reply) = match &request.outcome {
            Outcome::Done(_, results) if request.round == round => {
                (request.steps.clone(), Some(results.clone()))
            }
            Outcome::Unknown | Outcome::Pending if request.round == round && writes => {
                (request.steps.clone(), None)
            }
            _ if request.may_swap() => (vec![Step::Swap], returned(request).map(|_| vec![0])),
            _ => continue,
        };
        calls.push(Call { called: request.called, returned: returned(request), action, reply, after: None });
    }
    let text = match linearizability::check(&Databases, &calls, CONFIGURATIONS_MAX) {
        Verdict::Linearizable => return None,
        Verdict::Undecided => "the search for an order has reached its limit".into(),
        Verdict::Violated { explained, stuck } => {
            let [last, stuck] = [&explained[explained.len().saturating_sub(6)..], &stuck[..]]
                .map(|some| some.iter().map(|at| &calls[*at]).collect::<Vec<_>>());
            format!("none of {stuck:?} can follow {last:?}")
        }
    };
    Some(format!("round {round}: {text}"))
}
