//! Group commit for scripts. One whose turn has come takes along those that only wait for it, or for each other: they run one after the other
//! on its scratch, and what all of them did is one transaction. So a pipeline of scripts, or many clients at one queue, cost the rounds of
//! one. (`docs/decisions/0020-batches-of-transactions.md`.)
//!
//! What it must never do: let one fail for another's sake. Whatever stops a batch before it has taken effect, each runs again by itself.

use super::{Run, Runs, Stage, wanted_by};
use crate::everywhere::is_everywhere;
use crate::node::Node;
use crate::scratch::Request;
use base::Duration;
use command::Spec;
use std::collections::BTreeSet;
use std::sync::Arc;

/// So many scripts go together at most, and so many of one connection are taken before the first is answered.
pub(crate) const SCRIPTS_MAX: usize = 256;
/// A script whose words are longer goes by itself.
const WORDS_BYTES_MAX: usize = 64 << 10;
/// A batch whose try hasn't come to its commit after so long is taken apart: one of them may need a shard that doesn't answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

impl Run {
    /// Whether this one, which has its turn, can take the other along.
    fn suits(&self, other: &Run) -> bool {
        let setting = |run: &Run| {
            (
                run.plan.requests.first().map(|request| request.database),
                run.plan.user.as_ref().map(Arc::as_ptr),
            )
        };
        // A batch has as much time as the oldest in it.
        other.plan.batches
            && setting(self) == setting(other)
            && self.since.max(other.since) <= self.since.min(other.since) + PATIENCE
    }
}

impl Runs {
    /// A run whose try begins takes others along; fewer with every try, for the more they read, the sooner somebody changes it.
    pub(super) fn take_along(&mut self, id: u64) {
        let Some(first) = self.live.get(&id).filter(|run| run.plan.batches) else { return };
        let most = SCRIPTS_MAX.checked_shr(first.tries / 2).unwrap_or(0);
        let mut batch = BTreeSet::from([id]);
        let mut next: BTreeSet<u64> = self.turns.behind(id, &first.turns).collect();
        while batch.len() < most
            && let Some(other) = next.pop_first()
        {
            let run = &self.live[&other];
            if first.suits(run) && self.turns.before(other, &run.turns).all(|before| batch.contains(&before))
            {
                batch.insert(other);
                next.extend(self.turns.behind(other, &run.turns));
            }
        }
        for other in batch.into_iter().skip(1) {
            let Some(run) = self.live.get_mut(&other) else { continue };
            run.stage = Stage::Along;
            let (wanted, since) = (run.wanted.clone(), run.since);
            let Some(first) = self.live.get_mut(&id) else { return };
            first.wanted.extend(wanted);
            first.since = first.since.min(since);
            first.along.push(other);
        }
    }

    /// The commands of a run, and behind them those that it has taken along.
    pub(super) fn requests_of(&self, id: u64) -> Vec<Request> {
        let along = self.live.get(&id).into_iter().flat_map(|run| &run.along);
        let runs = std::iter::once(&id).chain(along).filter_map(|id| self.live.get(id));
        runs.flat_map(|run| run.plan.requests.iter().cloned()).collect()
    }

    /// Those that a run has taken along wait for their turns again; `for_good`: none of them goes with others any more.
    pub(super) fn take_apart(&mut self, id: u64, for_good: bool) {
        let Some(first) = self.live.get_mut(&id).filter(|run| !run.along.is_empty()) else { return };
        first.wanted = wanted_by(&first.plan.requests, &first.plan.watched);
        first.plan.batches = !for_good;
        for other in std::mem::take(&mut first.along) {
            if let Some(run) = self.live.get_mut(&other) {
                (run.stage, run.plan.batches) = (Stage::Waiting, !for_good);
            }
        }
    }
}

impl Node {
    /// Whether a client's script may go with others: not if somebody wants to know what this very one has done.
    pub(crate) fn script_batches(&mut self, slot: u32, spec: &Spec, words: &[&[u8]]) -> bool {
        self.hub.clients.get(slot).is_some_and(|client| self.tracking.of(client.id).is_none())
            && self.monitors.is_empty()
            && !self.hub.journeys.is_on()
            && !is_everywhere(spec, words)
            && words.iter().map(|word| word.len()).sum::<usize>() <= WORDS_BYTES_MAX
    }

    /// Begins the scripts that have come in this round, now that all of them are here.
    pub(crate) fn begin_scripts(&mut self) {
        for id in std::mem::take(&mut self.runs.arrived) {
            self.take_turn(id);
        }
    }

    /// Nothing of a batch has taken effect, for a reason that may be of one alone.
    pub(super) fn run_one_by_one(&mut self, id: u64) {
        base::mark!("a_batch_of_scripts_is_taken_apart");
        self.runs.take_apart(id, true);
        self.run_again(id);
    }
}
