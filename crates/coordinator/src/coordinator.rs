//! The coordinator's state, and its share of a tick and a flush.

use crate::commit::Commits;
use crate::event::Event;
use crate::jobs::JobRunner;
use crate::map_reduce::MapReduce;
use crate::optimistic::OccTable;
use crate::scripts::Scripts;
use base::Time;
use env::{Env, Io};
use multiraft::MultiRaft;
use std::collections::VecDeque;

/// The transactions, scripts and map-reduce calls that this node coordinates.
#[derive(Debug)]
pub struct Coordinator {
    /// Cross-shard commits that this node coordinates.
    pub(crate) commits: Commits,
    /// Optimistic transactions that execute on this node.
    pub(crate) occ: OccTable,
    /// ALLSHARDS calls and pages in progress.
    pub(crate) map_reduce: MapReduce,
    /// This node's part in the jobs.
    pub(crate) jobs: JobRunner,
    /// The script cache and running scripts.
    pub(crate) scripts: Scripts,
    /// Results for the front end, in order.
    pub(crate) events: VecDeque<Event>,
}

impl Coordinator {
    /// The script cache and running scripts.
    pub fn scripts(&self) -> &Scripts {
        &self.scripts
    }

    /// A coordinator with nothing in flight.
    pub fn new(env: &Env) -> Self {
        let config = twophase::CoordinatorConfig {
            clock_drift_permille: env.config().clock_drift_permille,
            bugs: env.config().bugs.twophase,
            ..twophase::CoordinatorConfig::new(env.session())
        };
        let mut coordinator = Self {
            commits: Commits::new(config),
            occ: OccTable::default(),
            map_reduce: MapReduce::default(),
            jobs: JobRunner::default(),
            scripts: Scripts::default(),
            events: VecDeque::new(),
        };
        coordinator.propagate_wall_clock(env);
        coordinator
    }

    /// The next result for the front end.
    #[inline]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Periodic work: handshakes and timeouts.
    pub fn tick(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.tick_shard_handshakes(io.env, raft);
        self.tick_occ(io, raft);
        self.tick_txn_batches(io.env, raft);
        self.tick_delegations(io.env);
        self.tick_map_reduce(io, raft);
        self.wake_jobs();
    }

    /// Whether nothing is left to flush or to deliver.
    pub fn is_idle(&self) -> bool {
        !self.commits.has_effects()
            && !self.map_reduce.has_local_results()
            && self.events.is_empty()
            && !self.has_occ_work()
            && !self.jobs.is_awake()
    }

    /// When the coordinator must next be flushed.
    pub fn deadline(&self) -> Option<Time> {
        [self.occ.deadline(), self.commits.deadline(), self.jobs.deadline()].into_iter().flatten().min()
    }

    /// Checks the invariants of the 2PC coordinator.
    pub fn check(&self) {
        self.commits.check();
    }
}
