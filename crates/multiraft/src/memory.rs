//! `maxmemory`: the limit on the data of all replicas on one node, and its accounting.
//!
//! Usage is the keyspaces' own accounting, a function of their state, summed over the local replicas, plus an
//! estimate for operations that are proposed but not yet applied. A leader checks it before proposing a
//! command that may add data, so a rejected command leaves no trace in any log. If the policy allows
//! eviction, keys are evicted first.
//!
//! | module | role |
//! |---|---|
//! | `budgets` | the limits of single databases, and the common limit of the local databases |
//! | `usage` | the nodes' reports of what they hold |
//! | `quotas`, `quota` | a quota for each limit of each node, derived from the reports |
//! | `forecast` | the memory and disk that a placement would need |
//! | `eviction` | chooses keys, by the shards' `priorities` and `floors` and the peers' `accesses` |
//! | `capacity` | the limits that disks and the system impose |
//! | `grants` | the memory of single entries |
//! | `resident` | watches the process's real memory |
//! | `catch_up` | pauses a follower whose shard has outgrown its node |
//! | `growth` | a gateway's estimate of what a write adds |

use crate::groups::{MultiRaft, Replicas};
use crate::per_group::{GroupSet, Totals};
use crate::replica::Replica;
use crate::replica::split::part_to_split_off;
use crate::shared::Shared;
use crate::startup::identity::StoredIdentity;
use base::{DatabaseId, GroupId, Time};
use budgets::{Budgets, Limit};
use catalog::memory::MemoryLimits;
use catalog::view::CatalogView;
use env::Env;
use quota::Quota;

pub(crate) mod accesses;
pub(crate) mod budgets;
pub(crate) mod capacity;
pub(crate) mod catch_up;
pub(crate) mod eviction;
mod floors;
mod forecast;
pub(crate) mod grants;
mod growth;
mod priorities;
mod quota;
mod quotas;
mod resident;
pub(crate) mod usage;

pub use growth::Growth;
pub(crate) use growth::offset_bytes;

/// How far the estimate for pending operations may exceed the limit before commands are rejected. The
/// estimate is too high if the operations overwrite existing data and add nothing.
pub(crate) const OVERSHOOT_BYTES_MAX: u64 = 4 << 20;

/// Memory accounting for the replicas on this node.
#[derive(Debug, Default)]
pub struct Memory {
    /// The limits in force.
    pub(crate) limits: MemoryLimits,
    /// Bytes used by the applied states.
    pub(crate) used: u64,
    /// The part of `used` that a value cache may keep on disk.
    pub(crate) movable: Totals,
    /// The part of the fixed data that lagging replicas will lose to finished splits. The new shards may be
    /// here already, and a memory cap's limit leaves room for these duplicates.
    pub(crate) split_off: Totals,
    /// Bytes that pending operations may add.
    pub(crate) pending_growth: u64,
    /// Bytes that the next operation adds beyond the size of its arguments.
    next_growth: u64,
    /// The limits besides `maxmemory`.
    budgets: Budgets,
    quotas: quotas::Quotas,
    priorities: priorities::Priorities,
    resident: resident::Resident,
    pub(crate) catch_up: catch_up::CatchUp,
    /// Bytes that the layers above keep between requests, and that count as data under a memory cap.
    pub(crate) retained_bytes: u64,
    /// The size of the data that the node had at its start or before an upgrade. It falls when the data
    /// shrinks.
    inherited_bytes: u64,
    /// Whether this process has run at a cluster version without grants.
    is_upgraded: bool,
    /// Since when a limit has been exceeded.
    exceeded_since: Option<Time>,
    /// For each replica, as last counted: its size, the bytes that its pending operations may add, and the
    /// bytes that they will free.
    counted: [Totals; 3],
    /// The groups that may have changed since they were last counted.
    pub(crate) uncounted: GroupSet,
    pub(crate) reports: usage::UsageReports,
    /// The shards' reservations and claims on the free memory.
    pub(crate) turns: grants::Turns,
    pub(crate) spills: crate::values::Spills,
    access_reports: accesses::AccessReports,
}

impl Memory {
    /// The cluster's memory settings.
    #[inline]
    pub fn limits(&self) -> &MemoryLimits {
        &self.limits
    }

    /// The size of all replicas' data, as of the last tick or later.
    pub fn used_bytes(&self) -> u64 {
        self.used
    }

    /// This engine's part of the process's resident memory at the last measurement, or 0 before the first.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.resident.bytes
    }

    /// Updates one replica's size now, ahead of the next count of all changed replicas.
    pub(crate) fn recount(&mut self, group: GroupId, data_bytes: u64) {
        if self.counted[0].of(group) != data_bytes {
            self.counted[0].set(group, data_bytes);
            self.used = self.counted[0].sum();
            self.uncounted.insert(group);
        }
    }

    /// Whether `maxmemory` or a database's limit is set.
    #[inline]
    pub fn is_limited(&self) -> bool {
        self.limits.bytes != 0 || self.budgets.has_limits()
    }

    /// Whether the node is a cache: `maxmemory` is set, and its policy evicts keys.
    pub(crate) fn is_cache(&self) -> bool {
        self.limits.bytes != 0 && self.limits.policy.strategy.is_some()
    }

    /// Whether any limit is exceeded.
    #[inline]
    pub(crate) fn has_excess(&self) -> bool {
        self.quotas.all.iter().any(|quota| quota.excess(self.next_growth) > 0)
    }

    /// Whether `maxmemory` rejects a command that may add data to `group`, after eviction has been tried. The
    /// limits of all nodes that store the group count. Without a group, the limits of all nodes count.
    #[inline]
    pub(crate) fn is_full(&self, group: Option<GroupId>) -> bool {
        self.rejects(Limit::Node, group)
    }

    /// Counts the bytes that a pending operation of a group adds and frees. They count against the limit of
    /// `database`, or without a database against the nodes' limits. Returns whether there is such a limit.
    pub(crate) fn add_pending(
        &mut self,
        group: GroupId,
        database: Option<DatabaseId>,
        growth: u64,
        freed: u64,
    ) -> bool {
        let concerned =
            self.quotas.all.iter_mut().filter(|it| it.limit.database() == database && it.covers(group));
        concerned.fold(false, |_, quota| {
            quota.add_pending(growth, freed);
            true
        })
    }

    #[inline]
    fn rejects(&self, limit: Limit, group: Option<GroupId>) -> bool {
        let mut reached = self.quotas.all.iter().filter(|it| it.limit == limit && self.is_spent(it));
        reached.any(|quota| group.is_none_or(|group| quota.covers(group)))
    }

    /// Whether a quota is reached, and no leader can evict for it.
    #[inline]
    fn is_spent(&self, quota: &Quota) -> bool {
        quota.is_reached()
            && (quota.state.is_exhausted && quota.excess(0) > 0 && !quota.others.can_evict
                || self.victims_of(quota.limit).is_empty())
    }

    /// The bytes of a replica that count against a limit, less the bytes that pending operations will free.
    fn kept_bytes(&self, limit: Limit, replica: &Replica) -> u64 {
        let used = self.counted_for(limit).map_or(0, |[used, ..]| used.of(replica.group));
        used.saturating_sub(replica.proposals.memory().map(|it| it.freed).sum())
    }

    fn counted_for(&self, limit: Limit) -> Option<&[Totals; 3]> {
        limit.database().map_or(Some(&self.counted), |id| self.budgets.counted(id))
    }

    /// The total size of a quota's groups, and the bytes that their pending operations may add and will free.
    fn sums_of(&self, quota: &Quota) -> [u64; 3] {
        let counted = self.counted_for(quota.limit);
        let sum = |totals: &Totals| quota.groups.iter().map(|group| totals.of(*group)).sum();
        counted.map_or([0; 3], |counted| counted.each_ref().map(sum))
    }

    /// Panics if a replica has changed unnoticed.
    pub(crate) fn check_counts(&self, replicas: &Replicas, dirty: &[GroupId]) {
        let Self { counted: [used, ..], uncounted, .. } = self;
        for (group, state) in (0..).map(GroupId).zip(replicas.states()) {
            let bytes = state.active().map_or(0, |replica| replica.machine.data_bytes());
            let is_known = uncounted.contains(group) || dirty.contains(&group) || used.of(group) == bytes;
            base::invariant!("the memory total follows every replica", is_known, "{group}");
        }
    }
}

/// A handle that tells how much data this node and its peers hold, and how much more fits.
#[derive(Clone, Copy)]
pub struct MemoryView<'a> {
    pub(crate) memory: &'a Memory,
    pub(crate) replicas: &'a Replicas,
    pub(crate) view: &'a CatalogView,
    pub(crate) identity: &'a StoredIdentity,
}

/// A handle that counts the replicas' data, reports it, and derives the quotas. It changes only `Memory`.
pub struct Accounting<'a> {
    memory: &'a mut Memory,
    dirty: &'a [GroupId],
    replicas: &'a Replicas,
    view: &'a CatalogView,
    identity: &'a StoredIdentity,
}

impl MultiRaft {
    /// The accounting, for the memory that the layers above take.
    #[inline]
    pub fn memory_mut(&mut self) -> &mut Memory {
        &mut self.shared.memory
    }

    /// The handle that keeps the accounting up to date.
    pub fn accounting(&mut self) -> Accounting<'_> {
        let Self { shared: Shared { memory, dirty, .. }, replicas, view, identity, .. } = self;
        Accounting { memory, dirty, replicas, view, identity }
    }

    /// The capacities, forecasts and estimates that need the replicas as well as the accounting.
    #[inline]
    pub fn memory_view(&self) -> MemoryView<'_> {
        let Self { shared, replicas, view, identity, .. } = self;
        MemoryView { memory: &shared.memory, replicas, view, identity }
    }

    /// The memory usage and limits of this node's replicas.
    #[inline]
    pub fn memory(&self) -> &Memory {
        &self.shared.memory
    }

    /// Recomputes the accounting, if admission control is active.
    pub fn measure_memory(&mut self, env: &mut Env) {
        if self.shared.needs_admission(env) {
            self.accounting().count();
        }
        self.accounting().update_quotas(env);
    }
}

impl Accounting<'_> {
    fn memory_view(&self) -> MemoryView<'_> {
        MemoryView { memory: self.memory, replicas: self.replicas, view: self.view, identity: self.identity }
    }

    /// Counts the replicas that may have changed.
    pub(crate) fn count(&mut self) {
        let Memory { counted, uncounted, used, movable, split_off, pending_growth, budgets, quotas, .. } =
            &mut *self.memory;
        self.dirty.iter().for_each(|group| uncounted.insert(*group));
        uncounted.retain(|group| {
            let replica = self.replicas.get(group);
            let pending = replica.into_iter().flat_map(|it| it.proposals.memory());
            let (growth, freed) = pending.fold((0, 0), |sum, it| (sum.0 + it.growth, sum.1 + it.freed));
            let parts = [replica.map_or(0, |replica| replica.machine.data_bytes()), growth, freed];
            counted.iter_mut().zip(parts).for_each(|(totals, part)| totals.set(group, part));
            let cached = replica.and_then(|it| it.machine.keyspace()).filter(|it| it.has_value_cache());
            movable.set(group, cached.map_or(0, |it| it.value_sizes().movable_bytes()));
            let fixed_bytes = parts[0].saturating_sub(movable.of(group));
            let part =
                replica.and_then(|it| part_to_split_off(it.group, &it.machine, self.view, fixed_bytes));
            split_off.set(group, part.unwrap_or(0));
            budgets.count(group, replica);
            quotas.record_role(group, replica.is_some_and(Replica::is_serving));
            // An open batch grows without a flush, so its group stays uncounted.
            replica.is_some_and(|it| it.proposals.has_open_batch())
        });
        (*used, *pending_growth) = (counted[0].sum(), counted[1].sum());
        let memory = &mut *self.memory;
        for at in 0..memory.quotas.all.len() {
            let sums = memory.sums_of(&memory.quotas.all[at]);
            memory.quotas.all[at].set_sums(sums);
        }
    }
}
