//! Checks the `commands` workload: the replies and the final state of each round must fit one serial order of
//! its requests, as the model executes them.
//!
//! The order respects real time and each pipeline, whose consecutive reads may swap. A request with an
//! unknown outcome takes effect at any later time, or never. An EXEC may abort needlessly, but never commits
//! after a change of its watched key. A listing may or may not show a key that expires while it runs.

use super::Violation;
use crate::commands::{Action, Model, Request, StoredKey, render};
use crate::history::History;
use crate::history::commands::{Call, Outcome, Round};
use base::OrdSet;
use command::id;
use resp::{ErrorKind, Frame};

/// The random choices that are tried for an SPOP without a reply.
const CHOICES_MAX: u64 = 100;

/// Checks all rounds.
pub fn check(history: &History) -> Vec<Violation> {
    history
        .rounds
        .iter()
        .filter_map(|round| check_round(round).err())
        .map(|text| Violation::new("commands", text))
        .collect()
}

/// Checks one round. The error lists its requests, and the longest order that fits.
pub fn check_round(round: &Round) -> Result<(), String> {
    // Skip rounds with a blocking pop whose outcome is unknown. A requeue may undo that pop, which only
    // `queues` models.
    let may_requeue = |it: &Call| {
        it.outcome == Outcome::Unknown && it.request.action.blocks() && it.request.action.is_write()
    };
    let Some((setup @ Call { outcome: Outcome::Done(..), .. }, _)) = round.calls.split_first() else {
        return Ok(());
    };
    if round.calls.iter().any(may_requeue) {
        return Ok(());
    }
    let mut model = Model::new(&round.keys, round.policy);
    model.execute(&setup.request, None);
    let mut search = Search { calls: &round.calls, seen: OrdSet::new(), order: Vec::new(), longest: None };
    let has_no_effect = |call: &Call| match call.outcome {
        Outcome::Done(..) => false,
        Outcome::Unknown => !call.request.action.is_write(),
        Outcome::Rejected => true,
    };
    let done = 1 | search.mask(|_, call| has_no_effect(call));
    if search.extend(State { model, done, intact: 0, waited: 0, expired: Vec::new() }) {
        Ok(())
    } else {
        Err(search.describe())
    }
}

/// Whether the reply that a client has `seen` is acceptable for the model's reply. They must be equal, with
/// one exception. In a transaction that has committed, a flush replies UNKNOWN if the drop of its search
/// indexes is unconfirmed. The flushed keys must be gone all the same.
fn fits(action: &Action, seen: &Frame, modelled: &Frame) -> bool {
    let fits_part = |((action, seen), modelled): ((&Action, &Frame), &Frame)| {
        seen == modelled
            || seen.error_kind() == Some(ErrorKind::Unknown)
                && action.any(&|it| matches!(it.spec.id, id::FLUSHDB | id::FLUSHALL))
    };
    match (action, seen, modelled) {
        (Action::Transaction(actions), Frame::Array(seen), Frame::Array(modelled))
            if seen.len() == actions.len() && modelled.len() == actions.len() =>
        {
            actions.iter().zip(seen).zip(modelled).all(fits_part)
        }
        _ => seen == modelled,
    }
}

/// A prefix of a serial order. The masks have a bit for each call.
#[derive(Clone)]
struct State {
    model: Model,
    /// The calls that are in the prefix, or can no longer take effect.
    done: u64,
    /// The watches whose keys haven't changed.
    intact: u64,
    /// The blocking calls that have found nothing once.
    waited: u64,
    /// The keys that have expired, each with the calls that may have been running then.
    expired: Vec<(StoredKey, u64)>,
}

struct Search<'a> {
    calls: &'a [Call],
    seen: OrdSet<[u64; 5]>,
    order: Vec<usize>,
    longest: Option<(Vec<usize>, State)>,
}

impl Search<'_> {
    fn mask(&self, matches: impl Fn(usize, &Call) -> bool) -> u64 {
        self.calls.iter().enumerate().filter(|(at, call)| matches(*at, call)).map(|(at, _)| 1 << at).sum()
    }

    /// Whether the prefix can be extended to a complete serial order.
    fn extend(&mut self, mut state: State) -> bool {
        if self.mask(|_, call| matches!(call.outcome, Outcome::Done(..))) & !state.done == 0 {
            return true;
        }
        let running =
            state.expired.iter().fold(0, |all: u64, (_, calls)| all.rotate_left(21) ^ calls & !state.done);
        if !self.seen.insert([state.model.digest(), state.done, state.intact, state.waited, running]) {
            return false;
        }
        if self.longest.as_ref().is_none_or(|(order, _)| order.len() < self.order.len()) {
            self.longest = Some((self.order.clone(), state.clone()));
        }
        for at in 0..self.calls.len() {
            for next in self.successors(&state, at) {
                self.order.push(at);
                if self.extend(next) {
                    return true;
                }
                self.order.pop();
            }
        }
        state.model.removals().iter().any(|it| self.extend(self.remove(&state, it)))
    }

    /// The state after an expiry or an eviction.
    fn remove(&self, state: &State, removal: &Request) -> State {
        let mut next = self.execute(state.clone(), removal, None).0;
        let ends_before = |time| self.mask(|_, it| matches!(it.outcome, Outcome::Done(end, _) if end < time));
        let running = self.mask(|_, call| ends_before(call.called) & !state.done == 0);
        let (before, after) = (state.model.short_lived(), next.model.short_lived());
        next.expired.extend(before.into_iter().filter(|it| !after.contains(it)).map(|key| (key, running)));
        next
    }

    /// The possible states after `state` if the call with index `at` comes next.
    fn successors(&self, state: &State, at: usize) -> Vec<State> {
        let Call { request, outcome, watch, .. } = &self.calls[at];
        let is_watched = |watch: &usize| matches!(self.calls[*watch].outcome, Outcome::Done(..));
        if !self.may_be_next(state, at)
            || watch.filter(is_watched).is_some_and(|it| state.intact & 1 << it == 0)
        {
            return Vec::new();
        }
        let seen = if let Outcome::Done(_, reply) = outcome { Some(reply) } else { None };
        let is_open = seen.is_none() && request.action.any(&|it| it.spec.name == "spop");
        let mut successors = Vec::new();
        for seed in 0..if is_open { CHOICES_MAX } else { 1 } {
            let mut next = state.clone();
            (next.model.seed, next.model.has_waited) = (seed, state.waited & 1 << at != 0);
            let expired =
                state.expired.iter().filter(|(_, running)| running & 1 << at != 0).map(|it| it.0.clone());
            next.model.expiring = state.model.short_lived().into_iter().chain(expired).collect();
            let (mut next, reply) = self.execute(next, request, seen);
            if request.action.blocks() && reply == Frame::Null {
                successors.push(State { waited: next.waited | 1 << at, ..next.clone() });
            }
            if seen.is_none_or(|seen| fits(&request.action, seen, &reply)) {
                // The calls before this write in its pipeline can no longer take effect.
                next.done |=
                    1 << at | self.mask(|other, _| request.action.is_write() && self.is_behind(at, other));
                next.intact |= u64::from(request.action.watched_key().is_some()) << at;
                successors.insert(0, next);
            }
        }
        successors
    }

    fn may_be_next(&self, state: &State, at: usize) -> bool {
        let precedes = |other: usize, call: &Call| match call.outcome {
            Outcome::Done(returned, _) => returned < self.calls[at].called || self.is_behind(at, other),
            Outcome::Unknown | Outcome::Rejected => false,
        };
        state.done & 1 << at == 0 && self.mask(precedes) & !state.done == 0
    }

    /// Whether the call `at` must follow the call `other`, because both are in one pipeline.
    fn is_behind(&self, at: usize, other: usize) -> bool {
        let [call, earlier] = [at, other].map(|at| &self.calls[at]);
        other < at
            && (call.worker, call.called) == (earlier.worker, earlier.called)
            && (call.request.action.is_write()
                || earlier.request.action.is_write()
                || call.watch == Some(other))
    }

    fn execute(&self, mut state: State, request: &Request, seen: Option<&Frame>) -> (State, Frame) {
        let watches = Vec::from_iter((0..self.calls.len()).filter(|at| state.intact & 1 << at != 0));
        let content = |model: &mut Model, at: usize| {
            let Request { database, action } = &self.calls[at].request;
            action.watched_key().map(|key| model.content(*database, key))
        };
        let before = Vec::from_iter(watches.iter().map(|at| content(&mut state.model, *at)));
        let reply = state.model.execute(request, seen);
        for (at, before) in watches.into_iter().zip(before) {
            state.intact &= !(u64::from(content(&mut state.model, at) != before) << at);
        }
        (state, reply)
    }

    fn describe(&self) -> String {
        let (order, state) = self.longest.as_ref().expect("the search has begun");
        let mut text = format!("no serial order fits these requests; the longest is {order:?}");
        for (at, Call { worker, request, called, outcome, .. }) in self.calls.iter().enumerate() {
            let Request { database, action } = request;
            text +=
                &format!("\n  {at}: worker {worker} at {} us in {database}: {action:?} -> ", called / 1000);
            let Outcome::Done(returned, reply) = outcome else {
                text += &format!("{outcome:?}");
                continue;
            };
            text += &format!("{} at {} us", render(reply), returned / 1000);
            if self.may_be_next(state, at) {
                text += &format!(
                    "\n     the model: {}",
                    render(&state.model.clone().execute(request, Some(reply)))
                );
            }
        }
        text
    }
}
