//! Rebuilds the `CatalogView` after the local catalog has changed, and applies the new settings to the
//! replicas.

use super::{MultiRaft, Replicas};
use base::database::EventClasses;
use base::{DatabaseId, DatabaseIndex, GroupId, MappingEpoch, NodeId};
use catalog::Catalog;
use catalog::settings::{attached, durability, encodings, failover, reads};
use catalog::state::databases::is_consistent;
use catalog::view::{CatalogView, databases_of, quorums_of};
use env::Env;
use env::api::Level;
use std::sync::Arc;

const LEASES_IGNORED: &str = "--lease-reads yes is ignored: it applies to a new cluster only, and this one has lease-reads no. Change it with CONFIG SET lease-reads";

/// The differences between two catalog views that other layers act on.
#[derive(Debug)]
pub struct ViewChange {
    /// The shards that the old view lacked.
    pub new_shards: Vec<GroupId>,
    /// Whether databases were swapped, created or dropped.
    pub databases_changed: bool,
}

impl MultiRaft {
    /// The current view.
    #[inline]
    pub fn view(&self) -> &CatalogView {
        &self.view
    }

    /// The catalog, as far as the local replica of the meta group has applied it.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.replicas.catalog()
    }

    /// The open database at an index.
    pub fn database(&self, index: DatabaseIndex) -> Option<DatabaseId> {
        self.view.databases.get(index.0 as usize).copied().flatten()
    }

    /// The mapping epoch for an operation that the current view has routed to `database`.
    #[inline]
    pub fn mapping_epoch(&self, database: DatabaseId) -> MappingEpoch {
        // After a restart, the catalog may be behind the fences that it has caused in the local group.
        let local = self.view.local_group_of(database).and_then(|group| self.replica(group));
        local.map(|local| local.machine.mapping().newest()).unwrap_or_default().max(self.view.swaps.epoch())
    }

    /// The thresholds by which OBJECT ENCODING names encodings.
    pub fn encodings(&self) -> keyspace::Encodings {
        self.shared.encodings
    }

    /// Rebuilds the `CatalogView` and applies the settings, if the catalog has changed.
    pub fn refresh_view(&mut self, env: &mut Env) -> Option<ViewChange> {
        let replica = self.replica(GroupId::META)?;
        let as_of = replica.machine.applied();
        if self.view.as_of == as_of && self.view.known {
            return None;
        }
        let catalog = replica.machine.catalog()?;
        let timing = (catalog.timing(), catalog.election_timeout());
        let slots = catalog.slots().clone();
        let databases = databases_of(catalog, env.me());
        let (local_group, split) = (catalog.local_group(), catalog.open_split());
        // Most changes, such as the reports of jobs, leave the groups alone.
        let (placement, quorums) = match self.view.known && *self.view.placement == *catalog.placement() {
            true => (Arc::clone(&self.view.placement), self.view.quorums.clone()),
            false => (Arc::new(catalog.placement().clone()), quorums_of(catalog)),
        };
        let closing = catalog.databases().values().any(|record| record.closing().is_some());
        let event_classes = catalog.events();
        let encodings = encodings::from_catalog(catalog);
        let memory =
            catalog::settings::memory::from_catalog(catalog).per_engine(catalog.engines_with(env.me()));
        let (durability, reads) = (durability::from_catalog(catalog), reads::from_catalog(catalog));
        let attached = attached::from_catalog(catalog);
        let (failover, leaders) = (failover::from_catalog(catalog), catalog.leaders());
        let has_notice = self.removals.noticed_at().is_some();
        let removed = has_notice || catalog.is_removed(env.me());
        let any_removed = has_notice || catalog.nodes().keys().any(|node| catalog.is_removed(*node));
        let swaps = catalog.swaps().clone();
        let swapped = databases != self.view.databases || swaps.moves() != self.view.swaps.moves();
        if swapped {
            self.shared.observers.report_gap("databases were swapped, created or dropped");
        }
        let shards: Vec<GroupId> = placement.keys().copied().filter(|group| !group.is_meta()).collect();
        let last = shards.last().copied().unwrap_or_default();
        self.ensure_group(env, last);
        if !Arc::ptr_eq(&placement, &self.view.placement) || leaders != self.view.leaders {
            self.wake_all();
        }
        let new_shards =
            shards.iter().copied().filter(|group| self.view.shards.binary_search(group).is_err()).collect();
        self.shared.observers.set_event_classes(event_classes);
        env.set_detailed_events(event_classes.has_any(EventClasses::DETAILED));
        (self.shared.encodings, self.shared.memory.limits, self.shared.catalog_index) =
            (encodings, memory, as_of);
        env.config_mut().lease_reads = reads.uses_leases;
        if std::mem::take(&mut self.was_started_with_leases) && !reads.uses_leases {
            env.log(Level::Warn, LEASES_IGNORED);
        }
        self.replicas_min = durability.replicas_min;
        env.fsync_mut().set_every_second(durability.every_second);
        for keyspace in self.replicas.iter_mut().filter_map(|it| it.machine.keyspace_mut()) {
            keyspace.listen(event_classes);
            keyspace.set_encodings(encodings);
            keyspace.set_lfu(memory.lfu);
        }
        let (addresses, departed) =
            (std::mem::take(&mut self.view.addresses), std::mem::take(&mut self.view.departed));
        self.view = CatalogView {
            as_of,
            known: true,
            slots,
            shards,
            quorums,
            placement,
            split,
            local_group,
            gossip_members: Vec::new(),
            databases,
            swaps,
            has_closing_database: closing,
            addresses,
            departed,
            removed,
            any_removed,
            leaders,
            failover,
            reads,
            attached,
        };
        self.follow_view(env);
        self.timekeeper().update_timing(env, timing);
        Some(ViewChange { new_shards, databases_changed: swapped })
    }

    /// Lets the replicas of the shards and of the local group campaign, now that the cluster version allows
    /// them to serve data.
    pub fn end_abstention(&mut self) {
        for replica in self.replicas.iter_mut() {
            replica.raft.set_abstaining(false);
            self.shared.dirty.push(replica.group);
        }
    }

    /// Updates the state that is derived from a new view.
    fn follow_view(&mut self, env: &mut Env) {
        let has_local_data = self.view.databases.iter().flatten().any(|it| !is_consistent(*it));
        self.shared.memory.turns.groups = self.view.shards.len() + usize::from(has_local_data);
        self.ensure_local_group(env);
        self.indexer().refresh(env);
        self.identity.refresh_silence(&self.view, self.shared.observers.event_classes(), env);
        self.shared.memory.refresh_budgets(&self.replicas, env);
        self.measure_memory(env);
    }
}

impl Replicas {
    /// The first engine of the process in which `node` runs, as far as this node knows.
    pub fn host_of(&self, node: NodeId) -> NodeId {
        self.catalog().map_or(node, |catalog| catalog.host_of(node))
    }
}
