//! Predicts each node's memory and disk under a placement. Every change of the placement asks this first.

use super::usage::by_leaders;
use crate::groups::MultiRaft;
use base::NodeId;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::forecast::{Forecast, NodeCapacity};
use env::Env;
use std::collections::BTreeMap;

impl MultiRaft {
    /// The forecast for the members that have reported, under the placement of `catalog`.
    pub fn forecast(&self, env: &Env, catalog: &Catalog) -> Forecast {
        let (own, local_group) = (self.memory_report(env), self.view.local_group);
        let reports = self.usage_reports.with(env.me(), &own);
        let shards = by_leaders(reports.clone(), local_group).into_iter();
        let sizes = shards.map(|(group, (_, replica))| (group, replica.total.bytes)).collect();
        let nodes = reports.map(|(node, report)| {
            let mut held =
                BTreeMap::from_iter(report.replicas.iter().map(|(group, it)| (*group, it.total.bytes)));
            let local_bytes = held.remove(&local_group).unwrap_or(0);
            let (memory_bytes, disk_free_bytes) = (report.capacity_bytes, report.disk_free_bytes);
            (node, NodeCapacity { memory_bytes, disk_free_bytes, local_bytes, held })
        });
        Forecast::new(catalog, sizes, nodes.collect())
    }

    /// Describes the nodes that couldn't hold what these commands place on them.
    pub fn shortage_after(&self, env: &Env, commands: &[CatalogCommand]) -> Option<String> {
        let (catalog, mut changed) = (self.catalog()?, self.catalog()?.clone());
        commands.iter().for_each(|command| drop(changed.apply(command.clone())));
        self.forecast(env, &changed).shortage(&self.forecast(env, catalog))
    }

    /// The same for a change to the zone that this node was started with.
    pub fn zone_shortage(&self, env: &Env) -> Option<String> {
        let (node, catalog) = (env.me(), self.catalog()?);
        let zone = env.config().zone.clone().filter(|zone| catalog.zone_of(node) != Some(zone))?;
        self.shortage_after(env, &[CatalogCommand::SetZone { node, zone }])
    }

    /// The bytes of a member's data, and those that it may hold, as far as this node knows.
    pub fn memory_of(&self, env: &Env, node: NodeId) -> Option<(u64, u64)> {
        if node == env.me() {
            return Some((
                self.replicas().map(|it| it.machine.resident_bytes()).sum(),
                self.capacity_bytes(env),
            ));
        }
        let report = self.usage_reports.of(node).filter(|_| env.supports(catalog::Feature::MemoryReports))?;
        Some((report.used_bytes(), report.capacity_bytes))
    }
}
