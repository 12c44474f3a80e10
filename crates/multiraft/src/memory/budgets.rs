//! The memory limits besides `maxmemory`, and the order in which databases give way.
//!
//! A database may have a limit and an eviction policy of its own. Local databases have a common limit just
//! below the node's, so that they are refused or evicted before any replicated data is.

use super::Memory;
use crate::groups::Replicas;
use crate::memory::eviction::Evictor;
use crate::per_group::Totals;
use crate::replica::Replica;
use crate::replica::admission::{gap_bytes, growing_databases, growth_of};
use base::{DatabaseId, GroupId, OrdMap, OrdSet};
use bytes::Bytes;
use catalog::memory::EvictionPolicy;
use catalog::state::databases::{is_available, is_consistent};
use env::request::{Outcome, Waiter};
use env::{Env, Io};
use shard::errors::RequestError;
use shard::op::Op;

/// Local databases grow only while the node's data is below this percentage of its limit.
pub(super) const LOCAL_PERCENT: u64 = 90;

/// A smaller write isn't checked for its own size, because it exceeds a limit by too little to matter.
const LARGE_WRITE_BYTES: u64 = 4 << 10;

/// A kind of memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// A database's own limit.
    Database(DatabaseId),
    /// The common limit of the local databases. All of the node's data counts against it.
    Local,
    /// `maxmemory`.
    Node,
}

impl Limit {
    /// The database whose bytes count against this limit, or `None` if all data counts.
    pub(super) fn database(self) -> Option<DatabaseId> {
        if let Self::Database(id) = self { Some(id) } else { None }
    }
}

/// The databases that are local to this node, or have a limit or a policy of their own.
#[derive(Debug, Default)]
pub(crate) struct Budgets {
    databases: OrdMap<DatabaseId, Budget>,
    /// The bytes of `Limit::Local`, or 0 if there is no such limit.
    local_bytes: u64,
    has_limits: bool,
}

#[derive(Debug, Default)]
struct Budget {
    /// The database's own limit, or 0 if it has none.
    bytes: u64,
    policy: Option<EvictionPolicy>,
    is_local: bool,
    /// The database's number and name, for errors.
    title: String,
    /// For each replica: the database's size, and the bytes that pending operations may add and will free.
    counted: [Totals; 3],
}

/// The keys among which one step of eviction chooses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Victims {
    pub(crate) limit: Limit,
    pub(crate) policy: EvictionPolicy,
    /// Whether `policy` is the databases' own policy, instead of the node's.
    pub(crate) is_own: bool,
}

impl Budgets {
    #[inline]
    pub(super) fn has_limits(&self) -> bool {
        self.has_limits
    }

    /// Counts one replica's part of each limited or local database.
    pub(super) fn count(&mut self, group: GroupId, replica: Option<&Replica>) {
        for (id, budget) in
            self.databases.iter_mut().filter(|(_, budget)| budget.bytes > 0 || budget.is_local)
        {
            let pending = replica.into_iter().flat_map(|it| it.proposals.memory());
            let pending = pending.filter_map(|it| it.of_databases.get(id));
            let (growth, freed) = pending.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
            let parts = [replica.map_or(0, |replica| replica.machine.memory_bytes_of(*id)), growth, freed];
            budget.counted.iter_mut().zip(parts).for_each(|(totals, part)| totals.set(group, part));
        }
    }

    pub(super) fn counted(&self, database: DatabaseId) -> Option<&[Totals; 3]> {
        self.databases.get(&database).map(|budget| &budget.counted)
    }

    pub(super) fn title_of(&self, database: DatabaseId) -> Option<&str> {
        self.databases.get(&database).map(|budget| &budget.title[..])
    }

    /// The databases that have a limit of their own.
    pub(super) fn limited_databases(&self) -> impl Iterator<Item = DatabaseId> {
        self.databases.iter().filter(|(_, budget)| budget.bytes > 0).map(|(id, _)| *id)
    }
}

impl Memory {
    /// The limits in force, in the order in which keys are evicted for them.
    pub(super) fn all_limits(&self) -> impl Iterator<Item = Limit> {
        let own = self.budgets.limited_databases().map(Limit::Database);
        own.chain([Limit::Local, Limit::Node]).filter(|limit| self.bytes_of(*limit) > 0)
    }

    /// A limit's bytes on this node; 0 if there is none.
    pub(super) fn bytes_of(&self, limit: Limit) -> u64 {
        match limit {
            Limit::Database(id) => self.budgets.databases.get(&id).map_or(0, |it| it.bytes),
            Limit::Local => self.budgets.local_bytes,
            Limit::Node => self.limits.bytes,
        }
    }

    /// Fails if a write may not add data to `database` in `group`, because of the database's own limit or the
    /// limit of the local databases.
    pub(crate) fn check_budget(&self, group: GroupId, database: DatabaseId) -> Result<(), RequestError> {
        self.check(database, |limit| self.rejects(limit, Some(group)))
    }

    /// Fails if `bytes` wouldn't fit into the database's own limit or the limit of the local databases, even
    /// after all eviction that these limits allow.
    pub(crate) fn check_fit(&self, database: DatabaseId, bytes: u64) -> Result<(), RequestError> {
        self.check(database, |limit| {
            let may_evict = |budget: &Budget| budget.policy.unwrap_or(self.limits.policy).strategy.is_some();
            let local = self.budgets.databases.values().filter(|budget| budget.is_local && may_evict(budget));
            let kept = match limit {
                Limit::Local => self.used.saturating_sub(local.map(|budget| budget.counted[0].sum()).sum()),
                _ => 0,
            };
            (1..kept + bytes).contains(&self.bytes_of(limit))
        })
    }

    fn check(&self, database: DatabaseId, rejects: impl Fn(Limit) -> bool) -> Result<(), RequestError> {
        let Some(budget) = self.budgets.databases.get(&database) else { return Ok(()) };
        let (title, why) = (&budget.title, "OOM command not allowed when used memory > 'maxmemory'");
        Err(RequestError::Other(Bytes::from(if rejects(Limit::Database(database)) {
            format!(
                "-{why} of database {title}. Delete keys, or change its limit or its policy with DATABASE SET\r\n"
            )
        } else if budget.is_local && rejects(Limit::Local) {
            format!(
                "-{why}: database {title} is local, and the last {} % of this node's limit are for replicated data\r\n",
                100 - LOCAL_PERCENT
            )
        } else {
            return Ok(());
        })))
    }

    /// Whether `maxmemory`, or the limit of an available database, is nearly reached.
    pub fn is_short(&self) -> bool {
        let is_concerned = |limit: &Limit| match limit {
            Limit::Database(id) => is_available(*id),
            other => *other == Limit::Node,
        };
        let mut concerned = self.quotas.all.iter().filter(|quota| is_concerned(&quota.limit));
        concerned.any(|quota| quota.used() > quota.bytes / 100 * LOCAL_PERCENT)
    }

    /// Whether any database has a budget.
    #[inline]
    pub(crate) fn has_budgets(&self) -> bool {
        self.budgets.has_limits
    }

    /// The steps of eviction for a limit. Databases with a policy of their own give way first.
    pub(super) fn victims_of(&self, limit: Limit) -> Vec<Victims> {
        let budgets = self.budgets.databases.iter().filter(|(id, _)| self.counts_for(limit, **id));
        let policies = budgets.map(|(_, budget)| budget.policy).chain((limit == Limit::Node).then_some(None));
        let mut all: Vec<Victims> = Vec::new();
        for own in policies {
            let (policy, is_own) = (own.unwrap_or(self.limits.policy), own.is_some());
            if policy.strategy.is_some() && !all.iter().any(|it| (it.policy, it.is_own) == (policy, is_own)) {
                all.push(Victims { limit, policy, is_own });
            }
        }
        all.sort_by_key(|victims| !victims.is_own);
        all
    }

    /// Whether a database's keys are among the victims.
    pub(super) fn is_among(&self, victims: Victims, database: DatabaseId) -> bool {
        let own = self.budgets.databases.get(&database).and_then(|budget| budget.policy);
        own == victims.is_own.then_some(victims.policy) && self.counts_for(victims.limit, database)
    }

    pub(super) fn counts_for(&self, limit: Limit, database: DatabaseId) -> bool {
        match limit {
            Limit::Database(id) => id == database,
            Limit::Local => self.budgets.databases.get(&database).is_some_and(|budget| budget.is_local),
            Limit::Node => true,
        }
    }

    /// Takes the budgets from the catalog.
    pub(crate) fn refresh_budgets(&mut self, replicas: &Replicas, env: &Env) {
        let Some(catalog) = replicas.catalog() else { return };
        let (mut databases, engines) = (OrdMap::new(), catalog.engines_with(env.me()) as u64);
        for (index, record) in catalog.databases() {
            let (options, is_local) = (&record.options, record.is_local_to(env.me()));
            if is_local || options.maxmemory > 0 || options.policy.is_some() {
                let name = record.name.as_ref().map_or(String::new(), |name| format!(" ('{name}')"));
                // Each engine has a whole local or available database.
                let shares = if is_consistent(record.id) { engines } else { 1 };
                let (bytes, title) = (options.maxmemory.div_ceil(shares), format!("{}{name}", index.0));
                let budget = Budget { bytes, policy: options.policy, is_local, title, ..Budget::default() };
                databases.insert(record.id, budget);
            }
        }
        let cache_bytes = env.config().value_cache.map_or(0, |cache| cache.bytes);
        let node_bytes =
            self.memory_limit(env).map(|it| it.saturating_sub(cache_bytes)).unwrap_or(self.limits.bytes);
        let local_bytes =
            if databases.values().any(|it| it.is_local) { node_bytes / 100 * LOCAL_PERCENT } else { 0 };
        let has_own = databases.values().any(|budget| budget.bytes > 0);
        self.budgets = Budgets { databases, local_bytes, has_limits: has_own || local_bytes > 0 };
        self.quotas.record_change();
        if self.budgets.has_limits {
            replicas.groups().for_each(|group| self.uncounted.insert(group));
        }
    }
}

impl Evictor<'_> {
    /// Rejects a write that can't fit into its database's limits, before the write makes other databases
    /// evict. Returns whether the write was rejected.
    #[inline]
    pub(crate) fn reject_if_oversized(
        &mut self,
        io: &mut Io,
        group: GroupId,
        waiter: Waiter,
        op: &Op<'_>,
    ) -> bool {
        let rejection = self.shared.memory.has_budgets().then(|| self.check_size(group, op));
        let Some(Err(error)) = rejection else { return false };
        self.shared.context(io).complete(group, waiter, Outcome::Rejected(error));
        true
    }

    fn check_size(&mut self, group: GroupId, op: &Op<'_>) -> Result<(), RequestError> {
        let Some(bytes) = growth_of(op) else { return Ok(()) };
        let bytes = bytes
            + self.replicas.wake(self.shared, group).map_or(0, |replica| gap_bytes(&mut replica.machine, op));
        let mut databases = if bytes < LARGE_WRITE_BYTES { OrdSet::new() } else { growing_databases(op) };
        match databases.pop_first() {
            Some(database) if databases.is_empty() => self.shared.memory.check_fit(database, bytes),
            _ => Ok(()),
        }
    }
}
