//! For whom something is done, and since when that is waited for.

use crate::api::ClientId;
use crate::blocking::Blocked;
use crate::commits::Commits;
use crate::everywhere::Everywhere;
use crate::hub::Waiter;
use crate::migration::Migration;
use crate::node::{Copy, Node};
use crate::runs::Runs;
use crate::scatter::Job;
use base::Time;
use std::collections::BTreeMap;

impl Node {
    /// The client for whom something is done, if it is one of this node's.
    pub(crate) fn client_behind(&self, waiter: Waiter) -> Option<ClientId> {
        match waiter {
            Waiter::Blocked(id) => self.blocked.client_of(id),
            Waiter::Commit(id) => self.client_of_commit(id),
            waiter => waiter.client(),
        }
    }

    /// When somebody began to wait; what is tried anew for them doesn't begin anew.
    pub(crate) fn asked_at(&self, waiter: Waiter) -> Time {
        let Node { blocked, runs, jobs, migrations, commits, everywhere, .. } = self;
        Errands { blocked, runs, jobs, migrations, commits, everywhere }.since(waiter).unwrap_or(self.hub.now)
    }

    /// Answers those who have waited at this node's copies for as long as a request may take, wherever they have waited before.
    pub(crate) fn time_out(&mut self) {
        let Node { blocked, runs, jobs, migrations, commits, everywhere, hub, replicas, .. } = self;
        let errands = Errands { blocked, runs, jobs, migrations, commits, everywhere };
        let (now, limit) = (hub.now, hub.config.request_timeout);
        let is_late = |waiter, here_since| now.since(errands.since(waiter).unwrap_or(here_since)) >= limit;
        for replica in replicas.iter_mut().filter_map(Copy::live) {
            // The disk's answer may be among what is still to be heard.
            if !hub.has_just_woken() {
                replica.time_out(hub, is_late);
            }
            replica.tend_locks(hub, is_late);
        }
    }
}

/// All that a node does in several steps, and that knows when it began.
struct Errands<'a> {
    blocked: &'a Blocked,
    runs: &'a Runs,
    jobs: &'a BTreeMap<u64, Job>,
    migrations: &'a BTreeMap<u64, Migration>,
    commits: &'a Commits,
    everywhere: &'a Everywhere,
}

impl Errands<'_> {
    fn since(&self, waiter: Waiter) -> Option<Time> {
        match waiter {
            Waiter::Client(ticket) | Waiter::Meta(ticket) | Waiter::Watch(ticket) | Waiter::Exec(ticket) => {
                Some(ticket.since())
            }
            Waiter::Blocked(id) => self.blocked.tried_at(id),
            Waiter::Run { run, .. } => self.runs.since(run),
            Waiter::Scatter { job, .. } => self.jobs.get(&job).map(Job::since),
            Waiter::Migrate { job, .. } => self.migrations.get(&job).map(Migration::since),
            Waiter::Commit(id) => self.commits.since(id),
            Waiter::Page(id) => self.everywhere.page_since(id),
            Waiter::Join(_)
            | Waiter::Learner(_)
            | Waiter::Remote { .. }
            | Waiter::Participant(_)
            | Waiter::Gate { .. }
            | Waiter::Nobody => None,
        }
    }
}
