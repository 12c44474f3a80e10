//! Predicts each node's use of memory and disk under a placement. Every change of the placement checks this
//! forecast first, and so does a restore beside live data.

use super::budgets::{LOCAL_PERCENT, Limit};
use super::quotas::CAPPED_PERCENT;
use super::usage::{by_leaders, part_of};
use super::{Memory, MemoryView};
use base::meter::{Allowance, request_bytes_max};
use base::{GroupId, NodeId, OrdMap};
use catalog::Catalog;
use catalog::command::{CatalogCommand, CatalogOutcome};
use catalog::forecast::{Addition, Forecast, NodeCapacity};
use catalog::state::databases::{Mode, is_consistent};
use env::Env;

/// The size of each shard, and each node's capacity and contents.
type Measures = (OrdMap<GroupId, u64>, OrdMap<NodeId, NodeCapacity>);

impl MemoryView<'_> {
    /// The forecast for the members that have reported, under the placement of `catalog`.
    pub fn forecast(&self, env: &Env, catalog: &Catalog) -> Forecast {
        // One CONFIG SET may change both the placement and the limit.
        let new = Some(maxmemory(catalog))
            .filter(|new| self.replicas.catalog().is_some_and(|it| maxmemory(it) != *new));
        self.forecast_of(env, catalog, Limit::Node, new)
    }

    /// The forecast for the data that counts against `limit`. `bytes` replaces the limit of each host.
    fn forecast_of(&self, env: &Env, catalog: &Catalog, limit: Limit, bytes: Option<u64>) -> Forecast {
        let (sizes, nodes) = self.measure(env, catalog, limit, bytes);
        Forecast::new(catalog, sizes, nodes)
    }

    /// The reported sizes of the data that counts against a limit. `bytes` replaces the limit of each host.
    fn measure(&self, env: &Env, catalog: &Catalog, limit: Limit, bytes: Option<u64>) -> Measures {
        let (own, local_group) = (self.memory_report(env), self.view.local_group);
        let reports = self.memory.reports.with(env.me(), &own);
        let size = |replica| part_of(replica, limit).map_or(0, |part| part.bytes);
        let shards = by_leaders(reports.clone(), local_group).into_iter();
        let sizes = shards.map(|(group, (_, replica))| (group, size(replica))).collect();
        let nodes = reports.map(|(node, report)| {
            let mut held = OrdMap::from_iter(report.replicas.iter().map(|(group, it)| (*group, size(it))));
            let local_bytes = held.remove(&local_group).unwrap_or(0);
            let memory_bytes = match bytes.filter(|_| limit != Limit::Node || !report.is_capped) {
                // Each engine has a whole local or available database.
                Some(bytes) if limit.database().is_some_and(|id| !is_consistent(id)) => bytes,
                Some(bytes) => bytes.div_ceil(catalog.engines_with(node).max(1) as u64),
                None => report.capacity_bytes,
            };
            (node, NodeCapacity { memory_bytes, disk_free_bytes: report.disk_free_bytes, local_bytes, held })
        });
        (sizes, nodes.collect())
    }

    /// Describes the nodes that would evict keys or refuse writes if they got `additions`.
    pub fn shortage_with(&self, env: &Env, catalog: &Catalog, additions: &[Addition]) -> Option<String> {
        let (sizes, mut nodes) = self.measure(env, catalog, Limit::Node, None);
        for (node, capacity) in &mut nodes {
            let percent = self.memory.usable_percent(env, catalog, *node, additions);
            capacity.memory_bytes -= capacity.memory_bytes / 100 * (100 - percent);
        }
        self.shortage_of(catalog, (sizes, nodes), additions).or_else(|| {
            additions.iter().find_map(|addition| {
                let (index, record) = catalog.databases().get_key_value(&addition.database?)?;
                let bytes = Some(record.options.maxmemory).filter(|bytes| *bytes > 0)?;
                let measures = self.measure(env, catalog, Limit::Database(record.id), Some(bytes));
                let shortage = self.shortage_of(catalog, measures, std::slice::from_ref(addition))?;
                Some(format!("in database {}, {shortage}", index.0))
            })
        })
    }

    /// Two limits for each addition, on the longest element that one request can write into its database. The
    /// first limit is the highest that this node's cap allows. The second limit holds once the connected
    /// nodes have all additions. `None` if no connected node has a memory cap.
    pub fn element_limits(
        &self,
        env: &Env,
        catalog: &Catalog,
        additions: &[Addition],
    ) -> Option<Vec<[usize; 2]>> {
        let [before, after] =
            self.forecasts(catalog, self.measure(env, catalog, Limit::Node, None), additions);
        let allowance_after = |(node, allowance): (NodeId, Option<Allowance>)| {
            let added = after.planned_bytes(node).unwrap_or(0) - before.planned_bytes(node).unwrap_or(0);
            // A node with a value cache keeps only a part of its data in memory.
            let free = self.memory.health_of(env, node).memory_free.unwrap_or(u64::MAX);
            Some(env.config().allowance_after(allowance?, added.min(free)))
        };
        let peers = env.peers().iter().filter(|(node, _)| env.is_connected(**node));
        let nodes = peers
            .map(|(node, peer)| (*node, peer.allowance()))
            .chain([(env.me(), self.memory.allowance(env))]);
        let afterwards = nodes.filter_map(allowance_after).reduce(|one, other| one.zip(other, usize::min))?;
        let limits = |addition: &Addition| {
            let has_deltas = addition.mode == Mode::Available;
            let parts = if has_deltas { env.available_write_parts() } else { 1 };
            let limit = |allowance| request_bytes_max(allowance) / parts;
            // Some commands, such as JSON.SET, must also fit into their grant.
            let (_, granted) = self.memory.divide_room(env, afterwards, has_deltas);
            let highest = env.config().allowance(|| 0).map_or(env.config().write_bytes_max, limit);
            [highest, limit(granted).min(granted.growth_bytes)]
        };
        Some(additions.iter().map(limits).collect())
    }

    fn shortage_of(&self, catalog: &Catalog, measures: Measures, additions: &[Addition]) -> Option<String> {
        let [before, after] = self.forecasts(catalog, measures, additions);
        after.shortage(&before)
    }

    /// The forecasts before and after some data is added.
    fn forecasts(
        &self,
        catalog: &Catalog,
        (mut sizes, mut nodes): Measures,
        additions: &[Addition],
    ) -> [Forecast; 2] {
        let before = Forecast::new(catalog, sizes.clone(), nodes.clone());
        for Addition { mode, slot_bytes, .. } in additions {
            if *mode == Mode::Consistent {
                for (slot, bytes) in slot_bytes {
                    *sizes.entry(self.view.slots.group_of(*slot)).or_default() += bytes;
                }
            }
            let holds = |node: NodeId| [Mode::Available, Mode::Local(node)].contains(mode);
            for (_, capacity) in nodes.iter_mut().filter(|(node, _)| holds(**node)) {
                capacity.local_bytes += slot_bytes.values().sum::<u64>();
            }
        }
        [before, Forecast::new(catalog, sizes, nodes)]
    }

    /// Describes the nodes that couldn't hold the replicas which `commands` place on them.
    pub fn shortage_after(&self, env: &Env, commands: &[CatalogCommand]) -> Option<String> {
        let (catalog, mut changed) = (self.replicas.catalog()?, self.replicas.catalog()?.clone());
        commands.iter().for_each(|command| drop(changed.apply(command.clone())));
        self.forecast(env, &changed).shortage(&self.forecast(env, catalog)).or_else(|| {
            catalog.databases().iter().find_map(|(index, record)| {
                let bytes = Some(record.options.maxmemory).filter(|bytes| *bytes > 0)?;
                let forecast = |it| self.forecast_of(env, it, Limit::Database(record.id), Some(bytes));
                Some(format!("in database {}, {}", index.0, forecast(&changed).shortage(&forecast(catalog))?))
            })
        })
    }

    /// Describes the shortage if a joining node couldn't hold the replicas that it would get. The first node
    /// of a new zone may get a replica of every shard.
    pub fn join_shortage(&self, env: &Env, join: &CatalogCommand) -> Option<String> {
        let (catalog, mut changed) = (self.replicas.catalog()?, self.replicas.catalog()?.clone());
        let CatalogOutcome::Joined { node } = changed.apply(join.clone()) else { return None };
        // A retry, a further engine, and the replacement of a lost disk are never refused.
        let is_added = changed.hosts().engines.len() > catalog.hosts().engines.len();
        self.forecast(env, catalog).shortage_of_new(&changed, node, maxmemory(catalog)).filter(|_| is_added)
    }

    /// Describes the nodes that couldn't hold their replicas if this node moved to the zone that it was
    /// started with.
    pub fn zone_shortage(&self, env: &Env) -> Option<String> {
        let (node, catalog) = (env.me(), self.replicas.catalog()?);
        let zone = env.config().zone.clone().filter(|zone| catalog.zone_of(node) != Some(zone))?;
        self.shortage_after(env, &[CatalogCommand::SetZone { node, zone }])
    }

    /// The bytes of data that a member holds, and the bytes that it may hold, as far as this node knows.
    pub fn memory_of(&self, env: &Env, node: NodeId) -> Option<(u64, u64)> {
        let (used, capacity, disk_free) = if node == env.me() {
            let used = self.replicas.iter().map(|it| it.machine.data_bytes()).sum();
            let free = super::usage::usable_disk_bytes(env);
            (used, self.capacity_bytes(env), env.config().value_cache.and(free))
        } else {
            let report = self.memory.reports.of(node)?;
            (report.used_bytes(), report.capacity_bytes, report.cache.and(report.disk_free_bytes))
        };
        // With a value cache, the disk is often the nearer limit. The disk needs twice the size of the data.
        Some((used, disk_free.map_or(capacity, |free| capacity.min(used + free / 2))))
    }
}

impl Memory {
    /// The percentage of a node's capacity that data can take before any key is evicted or refused.
    fn usable_percent(&self, env: &Env, catalog: &Catalog, node: NodeId, additions: &[Addition]) -> u64 {
        let has_local = catalog.databases().values().any(|record| record.is_local_to(node))
            || additions.iter().any(|addition| addition.mode == Mode::Local(node));
        let is_capped = match node == env.me() {
            true => self.memory_limit(env).is_some(),
            false => self.reports.of(node).is_some_and(|report| report.is_capped),
        };
        let is_capped_cache = is_capped && self.is_cache();
        let lower = [has_local.then_some(LOCAL_PERCENT), is_capped_cache.then_some(CAPPED_PERCENT)];
        lower.into_iter().flatten().min().unwrap_or(100)
    }
}

fn maxmemory(catalog: &Catalog) -> u64 {
    let bytes = catalog::settings::memory::from_catalog(catalog).bytes;
    if bytes > 0 { bytes } else { u64::MAX }
}
