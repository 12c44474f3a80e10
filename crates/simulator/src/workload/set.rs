//! The selection of optional workloads.

use super::pool::PoolWorkload;
use super::{
    accounts, available, backups, batches, gathers, jobs, keyspace_jobs, leases, list_append, locks,
    patterns, pipelines, queues, searches, subscribers, swaps,
};

/// The workloads that run in addition to the base clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkloadSet {
    /// Queues with blocking pops.
    pub queues: bool,
    /// True if those queues have separate slots, and so may lie on different shards.
    pub cross_shard_queues: bool,
    /// Transfers between accounts in one slot.
    pub accounts: bool,
    /// List-append transactions across slots.
    pub list_append: bool,
    /// Transfers between accounts on two shards.
    pub cross_shard_accounts: bool,
    /// Counters and sets in available databases.
    pub available: bool,
    /// Atomic multi-key writes in an available database. Needs `available`.
    pub batches: bool,
    /// A rate limiter, sessions, carts, presence and a bitmap in an available database. Needs `available`.
    pub patterns: bool,
    /// Locks without a TTL.
    pub locks: bool,
    /// Locks with a TTL, checked by scripts.
    pub leases: bool,
    /// Pub/sub and client-side caching.
    pub subscribers: bool,
    /// A pool of workers that block on several queues over several shards.
    pub jobs: bool,
    /// Consoles that poll with SIHAI GATHER.
    pub gathers: bool,
    /// Pipelines across shards, and readers that check their order. Not for `pipeline-order shard`.
    pub pipelines: bool,
    /// Jobs over a database, under conflicting writes.
    pub keyspace_jobs: bool,
    /// A continuous backup, and single ones.
    pub backups: bool,
    /// Searches of documents that transactions across shards replace.
    pub searches: bool,
    /// Counters in two databases that are swapped.
    pub swaps: bool,
}

impl WorkloadSet {
    /// The selected workloads, for a cluster of `hosts` hosts.
    pub(super) fn workloads(self, hosts: usize) -> impl Iterator<Item = Box<dyn PoolWorkload>> {
        let kinds: [(bool, Box<dyn PoolWorkload>); 17] = [
            (self.queues, Box::new(queues::Queues { cross_shard: self.cross_shard_queues })),
            (self.accounts, Box::new(accounts::Accounts::default())),
            (self.cross_shard_accounts, Box::new(accounts::Accounts::cross_shard())),
            (self.list_append, Box::new(list_append::ListAppend::default())),
            (self.available, Box::new(available::Available::default())),
            (self.locks, Box::new(locks::Locks::default())),
            (self.leases, Box::new(leases::Leases::default())),
            (self.subscribers, Box::new(subscribers::Subscribers::default())),
            (self.available && self.batches, Box::new(batches::Batches::default())),
            (self.jobs, Box::new(jobs::Jobs { hosts })),
            (self.gathers, Box::new(gathers::Gathers::default())),
            (self.pipelines, Box::new(pipelines::Pipelines::default())),
            (self.keyspace_jobs, Box::new(keyspace_jobs::KeyspaceJobs::default())),
            (self.backups, Box::new(backups::Backups::default())),
            (self.available && self.patterns, Box::new(patterns::Patterns::default())),
            (self.searches, Box::new(searches::Searches::default())),
            (self.swaps, Box::new(swaps::Swaps::default())),
        ];
        kinds.into_iter().filter_map(|(enabled, kind)| enabled.then_some(kind))
    }
}
