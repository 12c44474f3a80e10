//! The selection of optional workloads.

use super::pool::PoolWorkload;
use super::{
    accounts, available, backups, batches, commands, flushes, gathers, jobs, keyspace_jobs, leases,
    list_append, locks, long_scripts, patterns, pipelines, queues, searches, short_ttls, stale_reads,
    subscribers, swaps, users,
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
    /// A continuous backup, and single full backups.
    pub backups: bool,
    /// Searches of documents that transactions across shards replace.
    pub searches: bool,
    /// Counters in two databases that are swapped.
    pub swaps: bool,
    /// Flushes of databases with a search index. They are off beside an attached Redis, which each flush
    /// would force into a new full sync.
    pub flushes: bool,
    /// All commands, in all forms.
    pub commands: bool,
    /// True if the databases of `commands` have a small memory limit, with any eviction policy.
    pub eviction: bool,
    /// True if the nodes have the memory limit, instead of the databases. No other workload may have keys
    /// then.
    pub maxmemory: bool,
    /// True if the databases of `commands` are local.
    pub local: bool,
    /// Exports.
    pub exports: bool,
    /// An attached Redis. Every node must have every shard.
    pub attached: bool,
    /// ACL users.
    pub users: bool,
    /// Long scripts beside writers of their keys.
    pub long_scripts: bool,
    /// Reads with bounded staleness.
    pub stale_reads: bool,
    /// Keys and hash fields with short TTLs, which are polled until they expire.
    pub short_ttls: bool,
}

impl WorkloadSet {
    /// Draws two or three workloads, so that a run stays cheap.
    pub fn draw(rng: &mut base::Rng) -> Self {
        let mut set =
            Self { commands: rng.chance(1, 2), cross_shard_queues: rng.chance(1, 2), ..Self::default() };
        (set.eviction, set.local) = (set.commands && rng.chance(1, 4), set.commands && rng.chance(1, 6));
        (set.exports, set.attached) = (rng.chance(1, 5), rng.chance(1, 5));
        if set.eviction && rng.chance(1, 2) {
            return Self { maxmemory: true, users: true, gathers: rng.chance(1, 2), ..set };
        }
        let count = rng.between(2, 4) - u64::from(set.commands);
        let mut others = vec![
            &mut set.queues,
            &mut set.accounts,
            &mut set.cross_shard_accounts,
            &mut set.list_append,
            &mut set.available,
            &mut set.batches,
            &mut set.patterns,
            &mut set.locks,
            &mut set.leases,
            &mut set.subscribers,
            &mut set.jobs,
            &mut set.gathers,
            &mut set.pipelines,
            &mut set.keyspace_jobs,
            &mut set.backups,
            &mut set.searches,
            &mut set.swaps,
            &mut set.flushes,
            &mut set.users,
            &mut set.long_scripts,
            &mut set.stale_reads,
            &mut set.short_ttls,
        ];
        (0..count).for_each(|_| *others.swap_remove(rng.below(others.len() as u64) as usize) = true);
        Self { available: set.available || set.batches || set.patterns, ..set }
    }

    /// Creates the enabled workloads.
    pub(super) fn workloads(self, hosts: usize) -> impl Iterator<Item = Box<dyn PoolWorkload>> {
        let kinds: [(bool, Box<dyn PoolWorkload>); 23] = [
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
            (self.flushes && !self.attached, Box::new(flushes::Flushes::default())),
            (self.commands, Box::new(commands::Commands::new(self))),
            (self.users, Box::new(users::Users::default())),
            (self.long_scripts, Box::new(long_scripts::LongScripts)),
            (self.stale_reads, Box::new(stale_reads::StaleReads::default())),
            (self.short_ttls, Box::new(short_ttls::ShortTtls::default())),
        ];
        kinds.into_iter().filter_map(|(enabled, kind)| enabled.then_some(kind))
    }
}
