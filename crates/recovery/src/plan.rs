//! The recovery plan: the replica from which each group is recovered, and the data that is lost.

use crate::load::{Load, Loaded, ReplicaReport};
use crate::splits::slots_of;
use crate::survivors::Survivors;
use crate::transactions::{self, History, TornTransaction, Unchecked};
use crate::{Error, Progress};
use base::{DatabaseId, DatabaseIndex, GroupId, NodeId, OrdMap};
use catalog::CLUSTER_VERSION;
use catalog::Catalog;
use catalog::state::databases::{DatabaseRecord, Mode, is_available, is_consistent};
use catalog::state::{InitialCluster, Timing};
use keyspace::Keyspace;
use shard::StateMachine;
use shard::state_machine::State;
use shard::state_machine::mapping::swap_receipt_slot;
use storage::Disk;
use twophase::{Decision, TxId};

/// The operator's choices.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Ends a shard's log at its first unreadable entry, instead of skipping the unreadable entries.
    pub stop_at_corruption: bool,
    /// Injected bugs.
    pub bugs: crate::Bugs,
}

impl Options {
    /// The options without injected bugs.
    pub fn new(stop_at_corruption: bool) -> Self {
        Self { stop_at_corruption, bugs: crate::Bugs::default() }
    }
}

/// The contents that a recovery or an export of the survivors will have.
#[derive(Debug)]
pub struct Plan {
    /// The old cluster's catalog, with the adopted databases.
    pub catalog: Catalog,
    /// The node whose directory and addresses the recovered node takes over.
    pub survivor: NodeId,
    /// The replica from which `catalog` was read. `None` if none is readable; `catalog` is then that of a new
    /// cluster.
    pub meta: Option<ReplicaReport>,
    /// The chosen replica of every shard; `None` if none survives.
    pub shards: OrdMap<GroupId, Option<ReplicaReport>>,
    /// The survivors' local groups, in the order given.
    pub local_groups: Vec<ReplicaReport>,
    /// The node whose replica of the available databases is kept, if one has its CRDT state.
    pub available_from: Option<NodeId>,
    /// The databases that have keys but are newer than the catalog.
    pub adopted: Vec<AdoptedDatabase>,
    /// The transactions that may be torn, oldest first.
    pub torn: Vec<TornTransaction>,
    /// The shards that may lack further transactions, which can't be named.
    pub unchecked: OrdMap<GroupId, Unchecked>,
    /// The problems that `storage` has found in the directories.
    pub warnings: Vec<String>,
    /// Whether a hash field has an expiry time.
    pub fields_expire: bool,
    options: Options,
    decisions: OrdMap<TxId, Decision>,
    outcomes_at_gaps: OrdMap<(GroupId, TxId), Decision>,
}

/// A database that the catalog doesn't know.
#[derive(Clone, Debug)]
pub struct AdoptedDatabase {
    /// The database's id.
    pub id: DatabaseId,
    /// The database's new index and name. `None` if all indexes are taken; its keys are then lost.
    pub declared: Option<(DatabaseIndex, String)>,
}

impl Plan {
    /// Whether a part of the catalog is unreadable. The lost part may have set a password or removed a user.
    pub fn may_lack_access_rules(&self) -> bool {
        self.meta.as_ref().is_none_or(ReplicaReport::is_damaged)
    }

    /// The numbers of still prepared transactions that the recovery commits, and that it rolls back.
    pub fn open_transactions(&self) -> (usize, usize) {
        let commits = self.decisions.values().filter(|decision| **decision == Decision::Commit).count();
        (commits, self.decisions.len() - commits)
    }

    /// The local databases that are lost, each with the member that held it. A member's local databases are
    /// lost if its local group doesn't survive. The new cluster has one node, so a database that several
    /// members hold also loses all copies but one.
    pub fn lost_local_databases(&self) -> impl Iterator<Item = (DatabaseId, NodeId)> {
        self.catalog.databases().values().flat_map(move |record| {
            let is_lost = move |home: &NodeId| {
                self.catalog.active_member(*home).is_some() && self.kept_home(record) != Some(*home)
            };
            record.homes().filter(is_lost).map(|home| (record.id, home))
        })
    }

    /// The node whose copy of a local database is kept: the first of its nodes that survives.
    pub fn kept_home(&self, record: &DatabaseRecord) -> Option<NodeId> {
        record.homes().find(|home| self.local_groups.iter().any(|own| own.node == *home))
    }

    /// The id of every node's local group.
    pub fn local_group(&self) -> GroupId {
        self.catalog.local_group()
    }

    /// Whether `node` has a copy of this local database that isn't kept, because another node's copy is.
    pub fn is_other_copy(&self, id: DatabaseId, node: NodeId) -> bool {
        self.catalog
            .database_by_id(id)
            .is_some_and(|(_, it)| it.is_local_to(node) && self.kept_home(it) != Some(node))
    }

    /// The local databases that are taken from one node.
    pub(crate) fn local_databases(&self, node: NodeId) -> impl Iterator<Item = DatabaseId> {
        let all = self.catalog.databases().values();
        all.filter(move |record| self.kept_home(record) == Some(node)).map(|record| record.id)
    }

    /// Declares the databases that only the shards and local groups know. The catalog would otherwise give
    /// out their ids again.
    fn adopt_databases(&mut self) {
        let mut unknown = OrdMap::new();
        for report in self.shards.values().flatten().chain(&self.local_groups) {
            for id in report.keys.keys().filter(|id| !self.catalog.has_allocated_database(**id)) {
                let mode = match (is_consistent(*id), is_available(*id)) {
                    (true, _) => Mode::Consistent,
                    (_, true) => Mode::Available,
                    _ => Mode::Local(report.node),
                };
                unknown.insert(*id, mode);
            }
        }
        for (id, mode) in unknown {
            self.adopted.push(AdoptedDatabase { id, declared: self.catalog.adopt_database(id, mode) });
        }
    }
}

impl<D: Disk> Survivors<D> {
    /// Makes the plan. This reads all data once, and changes nothing.
    pub fn plan(&self, options: Options, progress: Progress<'_>) -> Result<Plan, Error> {
        let (mut catalog, meta) = self.load_catalog(progress)?;
        self.children().into_iter().for_each(|(child, first)| catalog.adopt_shard(child, first));
        let mut plan = Plan {
            shards: catalog.slots().groups().into_iter().map(|shard| (shard, None)).collect(),
            catalog,
            survivor: self.nodes[0].id,
            meta,
            local_groups: Vec::new(),
            available_from: None,
            adopted: Vec::new(),
            torn: Vec::new(),
            unchecked: OrdMap::new(),
            warnings: self.warnings(),
            fields_expire: false,
            options,
            decisions: OrdMap::new(),
            outcomes_at_gaps: OrdMap::new(),
        };
        self.plan_shards(&mut plan, progress)?;
        if let Some(fence) = plan.catalog.swaps().fence() {
            let shard =
                self.load_shard(&plan, plan.catalog.slots().group_of(swap_receipt_slot()), progress)?;
            plan.catalog.settle_swap(shard.has_swap_receipt(fence));
        }
        for node in self.nodes.iter().filter(|node| node.has(plan.local_group())).collect::<Vec<_>>() {
            let Loaded { machine, report, .. } = self.load_local_group(&plan, node.id, progress)?;
            plan.fields_expire |= machine.keyspace().is_some_and(Keyspace::has_expiring_fields);
            plan.local_groups.push(report);
        }
        let with_state = plan.local_groups.iter().filter(|own| own.snapshot.lost.is_empty());
        plan.available_from = with_state.min_by_key(|own| own.is_damaged()).map(|own| own.node);
        plan.adopt_databases();
        Ok(plan)
    }

    /// Loads a shard as planned, with its transactions resolved. A lost shard is empty.
    pub(crate) fn load_shard(
        &self,
        plan: &Plan,
        group: GroupId,
        progress: Progress<'_>,
    ) -> Result<StateMachine, Error> {
        let (hash_key, slots) = (plan.catalog.hash_key(), slots_of(&plan.catalog, group));
        let mut machine = StateMachine::new(State::Shard(Keyspace::new(hash_key)));
        if let Some(planned) = &plan.shards[&group] {
            let loaded = self.load_from(plan, (group, planned.ancestor), planned.node, progress)?;
            machine = self.as_planned(loaded, planned, group)?;
        }
        for id in machine.txns().all_prepared().collect::<Vec<_>>() {
            machine.resolve_prepared(id, plan.decisions[&id]);
        }
        slots.into_iter().for_each(|slots| machine.restrict(slots));
        Ok(machine)
    }

    /// Loads a shard from its own replica on `node`, or from that of its ancestor.
    fn load_from(
        &self,
        plan: &Plan,
        (shard, ancestor): (GroupId, Option<GroupId>),
        node: NodeId,
        progress: Progress<'_>,
    ) -> Result<Loaded, Error> {
        let (group, hash_key) = (ancestor.unwrap_or(shard), plan.catalog.hash_key());
        let (slots, skips_gaps) = (slots_of(&plan.catalog, shard), !plan.options.stop_at_corruption);
        let outcome_at_gap = &mut |id| plan.outcomes_at_gaps.get(&(group, id)).copied();
        let mut loaded =
            self.node(node).load(Load { group, hash_key, slots, skips_gaps, outcome_at_gap }, progress)?;
        loaded.report.ancestor = ancestor;
        loaded.report.is_sole_voter &= ancestor.is_none();
        Ok(loaded)
    }

    /// Reports the state of a lost shard's slots in the nearest ancestor that still has them. An ancestor is
    /// a shard from which the lost shard was split.
    fn plan_from_ancestor(
        &self,
        plan: &Plan,
        lost: GroupId,
        progress: Progress<'_>,
    ) -> Result<Option<ReplicaReport>, Error> {
        let Some(slots) = slots_of(&plan.catalog, lost) else { return Ok(None) };
        for ancestor in self.ancestors(&plan.catalog, lost) {
            let Some(node) = self.best(ancestor) else { continue };
            let Loaded { machine, report, .. } =
                self.load_from(plan, (lost, Some(ancestor)), node.id, progress)?;
            let has_slots = |own: shard::state_machine::split::Ownership| own.slots.contains(slots.first);
            if machine.ownership().map_or(!report.keys.is_empty() || !report.is_damaged(), has_slots) {
                return Ok(Some(report));
            }
        }
        Ok(None)
    }

    /// Loads one of the plan's local groups.
    pub(crate) fn reload_local_group(
        &self,
        plan: &Plan,
        planned: &ReplicaReport,
        progress: Progress<'_>,
    ) -> Result<StateMachine, Error> {
        self.as_planned(self.load_local_group(plan, planned.node, progress)?, planned, plan.local_group())
    }

    fn as_planned(
        &self,
        loaded: Loaded,
        planned: &ReplicaReport,
        group: GroupId,
    ) -> Result<StateMachine, Error> {
        let why = "the disk has returned other data than for the plan; copy the directory to a sound disk";
        match loaded.report == *planned {
            true => Ok(loaded.machine),
            false => Err(self.node(planned.node).unreadable(group, why)),
        }
    }

    /// Loads a node's local group. The replay ends at a gap, because later CRDT operations build on the
    /// missing operations.
    fn load_local_group(&self, plan: &Plan, node: NodeId, progress: Progress<'_>) -> Result<Loaded, Error> {
        let (group, hash_key) = (plan.local_group(), plan.catalog.hash_key());
        self.node(node).load(
            Load { group, hash_key, slots: None, skips_gaps: false, outcome_at_gap: &mut |_| None },
            progress,
        )
    }

    /// Loads the catalog, or makes a new one if no replica is readable. The replay ends at a gap: the catalog
    /// gives out ids in order, so after a gap, databases would get each other's keys.
    fn load_catalog(&self, progress: Progress<'_>) -> Result<(Catalog, Option<ReplicaReport>), Error> {
        let (group, hash_key) = (GroupId::META, [0; 2]);
        if let Some(node) = self.best(group) {
            let load =
                Load { group, hash_key, slots: None, skips_gaps: false, outcome_at_gap: &mut |_| None };
            let Loaded { machine, report, .. } = node.load(load, progress)?;
            match machine.catalog() {
                Some(catalog) if catalog.version() > CLUSTER_VERSION => {
                    return Err(Error::Version(catalog.version()));
                }
                Some(catalog) => return Ok((catalog.clone(), Some(report))),
                None => {}
            }
        }
        let (shards, hash_key) = self.layout();
        let cluster = self.nodes.iter().find_map(|node| node.cluster()).unwrap_or_default();
        let (addresses, timing) = (Default::default(), Timing::default());
        let initial = InitialCluster { addresses, shards, timing, version: CLUSTER_VERSION };
        Ok((Catalog::bootstrap(&initial, cluster, hash_key), None))
    }

    fn plan_shards(&self, plan: &mut Plan, progress: Progress<'_>) -> Result<(), Error> {
        let mut chosen: Vec<_> = plan.shards.keys().filter_map(|id| Some((*id, self.best(*id)?))).collect();
        // Damaged logs come last, so that the intact logs can supply the outcomes that were lost in gaps.
        chosen.sort_by_key(|(group, node)| node.reader.replicas[group].damaged.is_some());
        let (hash_key, skips_gaps) = (plan.catalog.hash_key(), !plan.options.stop_at_corruption);
        let mut histories: OrdMap<GroupId, History> = OrdMap::new();
        let mut ranges = Vec::new();
        for (group, node) in chosen {
            let slots = slots_of(&plan.catalog, group);
            let outcome_at_gap = &mut |id| {
                // A commit anywhere is final, but a deposed leader may have logged an abort.
                let outcomes: Vec<Decision> = histories.values().filter_map(|one| one.outcome(id)).collect();
                let commit = outcomes.iter().find(|outcome| **outcome == Decision::Commit);
                let outcome = *commit.or(outcomes.first())?;
                plan.outcomes_at_gaps.insert((group, id), outcome);
                Some(outcome)
            };
            let Loaded { machine, report, history } =
                node.load(Load { group, hash_key, slots, skips_gaps, outcome_at_gap }, progress)?;
            plan.fields_expire |= machine.keyspace().is_some_and(Keyspace::has_expiring_fields);
            plan.shards.insert(group, Some(report));
            histories.insert(group, history);
            ranges.extend(machine.ownership().map(|own| (group, own, machine.time())));
        }
        for (group, own, time) in &ranges {
            let has_parent =
                ranges.iter().any(|(_, it, _)| it.slots.last.number() + 1 == own.slots.first.number());
            if let Some(history) = histories.get_mut(group).filter(|_| own.origin.0 > 0 && !has_parent) {
                history.inherited_through = twophase::Timestamp::from_millis(*time);
            }
        }
        let comparison = transactions::compare(&histories, &plan.shards, plan.options);
        // A shard that is taken from an ancestor has counted as lost in the comparison of transactions.
        for lost in plan.shards.iter().filter(|(_, it)| it.is_none()).map(|(id, _)| *id).collect::<Vec<_>>() {
            plan.shards.insert(lost, self.plan_from_ancestor(plan, lost, progress)?);
        }
        (plan.decisions, plan.torn, plan.unchecked) =
            (comparison.decisions, comparison.torn, comparison.unchecked);
        Ok(())
    }
}
