//! A run whose keys others change again and again would never come through: one client that writes without a pause is enough. So it *claims* them
//! first: the shards lock them for reading, and stand still there until the run's own transaction takes the claim's place, ahead of all who wait.
//!
//! Nothing but progress rests on a claim. Versions are checked as ever, so one that has ended by itself, because its run or its gateway was slow, does no harm.

use super::Stage;
use crate::commits::After;
use crate::locking;
use crate::node::Node;
use crate::op::Transaction;
use base::{Duration, GroupId};
use std::collections::BTreeMap;
use twophase::gateway::Input;
use twophase::{Lock, Locks, Mode, Part};

/// After so many tries whose keys were changed meanwhile, a run claims them.
const LOSSES_MAX: u32 = 2;
/// A try that takes longer makes no claim: a lane waits only for a young lock, and pipelined writes of others would hear `TRYAGAIN`.
const TRY_MAX: Duration = Duration::from_millis(50);
/// So long a claim waits for its locks.
const PATIENCE: Duration = Duration::from_millis(600);

impl Node {
    /// The keys of this run's try were changed before it could commit: it begins anew.
    pub(super) fn run_has_lost(&mut self, id: u64) {
        if let Some(run) = self.runs.live.get_mut(&id) {
            run.losses = if self.hub.now.since(run.fetched_at) <= TRY_MAX { run.losses + 1 } else { 0 };
        }
        self.run_again(id);
    }

    /// Claims the keys that a run wants, if it has lost often enough; whether it does.
    pub(super) fn claim(&mut self, id: u64) -> bool {
        let Some(run) = self.runs.live.get(&id).filter(|run| run.losses >= LOSSES_MAX) else { return false };
        let mut locks = BTreeMap::<GroupId, Vec<Lock>>::new();
        for (database, key) in run.wanted.keys() {
            let lock = Lock { database: *database, key: Some(key.clone()), mode: Mode::Shared };
            locks.entry(self.view.group_of(*database, key)).or_default().push(lock);
        }
        // A node's own group takes part in no transaction over shards.
        if locks.is_empty() || locks.contains_key(&self.view.own) {
            return false;
        }
        base::mark!("a_run_claims_its_keys");
        let nothing = locking::part_that_reads(Transaction::default());
        let part = |(group, locks)| (group, Part { locks: Locks::new(locks), ..nothing.clone() });
        let ticket = self.begin_commit(After::Claim(id), self.hub.now, 0);
        if let Some(run) = self.runs.live.get_mut(&id) {
            (run.stage, run.claim) = (Stage::Claiming, Some(ticket));
        }
        let (parts, deadline) = (locks.into_iter().map(part).collect(), self.hub.now + PATIENCE);
        self.step_gateway(Input::StandStill { ticket, parts, deadline });
        true
    }

    /// A claim holds, or couldn't be had: the try goes on either way.
    pub(crate) fn run_claimed(&mut self, id: u64, ticket: u64) {
        if self.runs.live.get(&id).is_some_and(|run| run.claim == Some(ticket)) {
            self.fetch_all(id);
        }
    }

    /// Gives back what a run has claimed, or is about to.
    pub(super) fn unclaim(&mut self, id: u64) {
        if let Some(ticket) = self.runs.live.get_mut(&id).and_then(|run| run.claim.take()) {
            self.step_gateway(Input::GoOn { ticket });
        }
    }
}
