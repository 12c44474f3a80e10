//! Linearizability: there is a total order of all commands that respects real time, and in which every reply
//! is the one a single sequential copy would give (Herlihy and Wing, "Linearizability", 1990, section 2).
//! This rules out stale reads and lost acknowledged writes.
//!
//! The search is that of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993), with Lowe's
//! memoization of visited configurations ("Testing for Linearizability", 2017). Keys that no command combines
//! are checked separately, because linearizability is local (Herlihy and Wing, theorem 1).
//!
//! A command with an unknown outcome may take effect at any time after its call, or never. A rejected command
//! is left out of the history, so if it did take effect, the replies that observed it can't be linearized.

use base::OrdMap;

/// The sequential specification of an object.
pub trait Model {
    /// The object's state.
    type State: Clone + Ord;
    /// A command.
    type Action;
    /// A reply.
    type Reply;

    /// The initial state.
    fn start(&self) -> Self::State;

    /// Appends to `next` the states that `action` can produce from `state` while returning `reply` (any
    /// reply, if `None`). Appends nothing if that reply is impossible in `state`.
    fn step(
        &self,
        state: &Self::State,
        action: &Self::Action,
        reply: Option<&Self::Reply>,
        next: &mut Vec<Self::State>,
    );
}

/// One command of a history.
#[derive(Clone, Debug)]
pub struct Call<A, R> {
    /// When the command was sent.
    pub called: u64,
    /// When the command's reply arrived; `None` if the outcome is unknown.
    pub returned: Option<u64>,
    /// The command.
    pub action: A,
    /// The command's reply; `None` if its outcome is unknown.
    pub reply: Option<R>,
    /// The index of its predecessor in a pipeline, which must take effect before it.
    pub after: Option<usize>,
}

/// The result of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    Violated {
        /// The longest valid prefix found, as call indexes in order.
        explained: Vec<usize>,
        /// The indexes of the calls that were due next, none of which could follow that prefix.
        stuck: Vec<usize>,
    },
    /// The search exceeded its limit.
    Undecided,
}

/// The maximum number of calls in one history.
pub const CALLS_MAX: usize = 128;

/// Searches for a linearization of `calls`, visiting at most `configurations_max` configurations.
///
/// # Panics
/// If there are more than [`CALLS_MAX`] calls. Callers split histories by key beforehand.
pub fn check<M: Model>(model: &M, calls: &[Call<M::Action, M::Reply>], configurations_max: usize) -> Verdict {
    assert!(calls.len() <= CALLS_MAX, "a history of {} calls", calls.len());
    let mut search = Search::new(model, calls);
    let first = search.intern(vec![model.start()]);
    search.run(first, configurations_max)
}

/// A set of calls, by their positions in [`Search::order`].
type Mask = u128;

/// A search node: the calls linearized so far, and the resulting state (a set of states, if the model is
/// non-deterministic).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    /// The linearized calls that have a reply.
    answered: Mask,
    /// The linearized calls with an unknown outcome.
    unknown: Mask,
    state: u32,
}

struct Search<'a, M: Model> {
    model: &'a M,
    calls: &'a [Call<M::Action, M::Reply>],
    /// The answered calls by call time, followed by those with an unknown outcome.
    order: Vec<usize>,
    /// Each call's position in `order`.
    position: Vec<usize>,
    /// The number of answered calls.
    answered: usize,
    states: Vec<Vec<M::State>>,
    numbers: OrdMap<Vec<M::State>, u32>,
    /// Memoized transitions, by state and call.
    transitions: OrdMap<(u32, u32), Option<u32>>,
    /// For each set of answered calls and state: the sets of unknown calls with which it was reached.
    seen: OrdMap<(Mask, u32), Vec<Mask>>,
}

/// A frame of the depth-first search: a configuration and its untried successors.
struct Frame {
    at: Configuration,
    /// Positions of the candidate calls, the most promising last.
    next: Vec<u8>,
    /// The call that led here.
    by: usize,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, calls: &'a [Call<M::Action, M::Reply>]) -> Self {
        let mut order: Vec<usize> = (0..calls.len()).collect();
        order.sort_by_key(|&call| (calls[call].returned.is_none(), calls[call].called));
        let mut position = vec![0; calls.len()];
        (0..).zip(&order).for_each(|(at, &call)| position[call] = at);
        Self {
            model,
            calls,
            answered: calls.iter().filter(|call| call.returned.is_some()).count(),
            order,
            position,
            states: Vec::new(),
            numbers: OrdMap::new(),
            transitions: OrdMap::new(),
            seen: OrdMap::new(),
        }
    }

    fn intern(&mut self, states: Vec<M::State>) -> u32 {
        if let Some(number) = self.numbers.get(&states) {
            return *number;
        }
        let number = self.states.len() as u32;
        self.states.push(states.clone());
        self.numbers.insert(states, number);
        number
    }

    fn run(&mut self, first: u32, configurations_max: usize) -> Verdict {
        let start = Configuration { answered: 0, unknown: 0, state: first };
        let mut stack = vec![self.frame(start, usize::MAX)];
        let mut longest: (Vec<usize>, Configuration) = (Vec::new(), start);
        let mut configurations = 0;
        while let Some(frame) = stack.last_mut() {
            if frame.at.answered.count_ones() as usize == self.answered {
                return Verdict::Linearizable;
            }
            let at = frame.at;
            let Some(position) = frame.next.pop() else {
                stack.pop();
                continue;
            };
            let Some(next) = self.successor(at, usize::from(position)) else { continue };
            if !self.is_new(next) {
                continue;
            }
            configurations += 1;
            if configurations > configurations_max {
                return Verdict::Undecided;
            }
            stack.push(self.frame(next, self.order[usize::from(position)]));
            if next.answered.count_ones() > longest.1.answered.count_ones() {
                longest = (stack[1..].iter().map(|frame| frame.by).collect(), next);
            }
        }
        let stuck = self.candidates(longest.1).map(|position| self.order[position]).collect();
        Verdict::Violated { explained: longest.0, stuck }
    }

    /// Records a configuration. It isn't new if it was reached before with a subset of its unknown calls
    /// used: a search that failed from there fails from here too.
    fn is_new(&mut self, next: Configuration) -> bool {
        let used = self.seen.entry((next.answered, next.state)).or_default();
        if used.iter().any(|earlier| earlier & !next.unknown == 0) {
            return false;
        }
        used.retain(|earlier| next.unknown & !earlier != 0);
        used.push(next.unknown);
        true
    }

    /// The configuration after the call at `position`, if the call's reply is possible.
    fn successor(&mut self, at: Configuration, position: usize) -> Option<Configuration> {
        let call = self.order[position];
        if let Some(before) = self.calls[call].after
            && self.calls[before].returned.is_some()
            && at.answered & bit(self.position[before]) == 0
        {
            return None;
        }
        let state = self.state_after(at.state, call)?;
        if position < self.answered {
            return Some(Configuration { answered: at.answered | bit(position), state, ..at });
        }
        // Linearizing an unknown call that changes nothing can't help.
        (state != at.state).then_some(Configuration { unknown: at.unknown | bit(position), state, ..at })
    }

    fn state_after(&mut self, state: u32, call: usize) -> Option<u32> {
        let key = (state, call as u32);
        if let Some(known) = self.transitions.get(&key) {
            return *known;
        }
        let mut next = Vec::new();
        for state in &self.states[state as usize] {
            let Call { action, reply, .. } = &self.calls[call];
            self.model.step(state, action, reply.as_ref(), &mut next);
        }
        next.sort();
        next.dedup();
        let number = if next.is_empty() { None } else { Some(self.intern(next)) };
        self.transitions.insert(key, number);
        number
    }

    fn frame(&self, at: Configuration, by: usize) -> Frame {
        let mut next: Vec<u8> = Vec::new();
        let horizon = self.horizon(at);
        for position in self.answered..self.order.len() {
            if at.unknown & bit(position) == 0 && self.at(position).called <= horizon {
                next.push(position as u8);
            }
        }
        let unknown = next.len();
        next.extend(self.candidates(at).map(|position| position as u8));
        // Try the call with the earliest reply first.
        next[unknown..].sort_by_key(|&position| std::cmp::Reverse(self.at(usize::from(position)).returned));
        Frame { at, next, by }
    }

    fn at(&self, position: usize) -> &Call<M::Action, M::Reply> {
        &self.calls[self.order[position]]
    }

    /// The earliest reply time among the calls not yet linearized. A call sent after it can't be next.
    fn horizon(&self, at: Configuration) -> u64 {
        let mut horizon = u64::MAX;
        for position in at.answered.trailing_ones() as usize..self.answered {
            let call = self.at(position);
            if call.called > horizon {
                break;
            }
            if at.answered & bit(position) == 0 {
                horizon = horizon.min(call.returned.unwrap_or(u64::MAX));
            }
        }
        horizon
    }

    /// The positions of the answered calls that may be next.
    fn candidates(&self, at: Configuration) -> impl Iterator<Item = usize> {
        let horizon = self.horizon(at);
        (at.answered.trailing_ones() as usize..self.answered)
            .take_while(move |&position| self.at(position).called <= horizon)
            .filter(move |&position| at.answered & bit(position) == 0)
    }
}

fn bit(position: usize) -> Mask {
    1 << position
}

#[cfg(test)]
mod tests;
