//! Chooses the shard to split. A split can't be undone and makes commands span shards, so each split must
//! solve a problem of size, memory or load.

use super::{Decision, Measurements, NodeLoad, Reason, ShardLoad, Thresholds};
use crate::settings::replication;
use crate::state::Catalog;
use crate::state::splits::SHARDS_MAX;
use base::{GroupId, NodeId, OrdSet, Slot};
use routing::SlotRange;

/// Enough replicas on each engine to spread them evenly.
const REPLICAS_PER_ENGINE: usize = 2;
/// No shard is split once each engine has this many replicas.
const REPLICAS_PER_ENGINE_MAX: usize = 256;

pub(super) fn choose(
    catalog: &Catalog,
    measured: &Measurements,
    thresholds: &Thresholds,
    bytes_max: u64,
) -> Option<Decision> {
    let Measurements { nodes, shards, .. } = measured;
    // A host that only replaces another must cause no split, so a new host counts only if a node needs
    // relief.
    let lacks_shards = |counts_new: bool| {
        let engines = nodes.iter().filter(|(_, node)| counts_new || !node.is_new).map(|(id, _)| *id);
        shard_count(catalog) < shards_wanted(catalog, &engines.collect::<Vec<_>>())
    };
    let (may_relieve, may_spread) = (lacks_shards(true), lacks_shards(false));
    let largest = shards.values().map(|shard| shard.bytes).max()?;
    let by_bytes = |id: GroupId, shard: &ShardLoad| {
        let holders = catalog.placement_of(id)?.all().filter_map(|replica| nodes.get(&replica.node));
        let is_short = holders.into_iter().any(|node| {
            node.used_bytes >= node.capacity_bytes / 2
                && shard.bytes > thresholds.base_bytes.min(node.capacity_bytes / 8)
        });
        let reason = match shard.bytes {
            bytes if bytes > bytes_max => Reason::TooLarge,
            bytes if bytes < largest / 2 => return None,
            _ if may_relieve && is_short => Reason::Memory,
            bytes if may_spread && bytes > thresholds.spread_bytes => Reason::FewShards,
            _ => return None,
        };
        Some((shard.bytes, Decision::Split(id, shard.cut?, reason)))
    };
    let leaders = catalog.leaders();
    let by_load = |(slots, id): (SlotRange, GroupId)| {
        let leader: &NodeLoad = nodes.get(&leaders.of(id, catalog.placement_of(id)?)?.node)?;
        let (rate, at) = (leader.is_saturated && is_allowed(catalog, measured, id))
            .then(|| cut_of(slots, &measured.accesses))??;
        (rate > thresholds.base_rate).then_some((rate, Decision::Split(id, at, Reason::Saturated)))
    };
    let settled = shards.iter().filter(|(id, _)| is_allowed(catalog, measured, **id));
    let large = settled.filter_map(|(id, shard)| by_bytes(*id, shard)).max_by_key(|(bytes, _)| *bytes);
    let busy =
        || catalog.slots().ranges().filter(|_| may_relieve).filter_map(by_load).max_by_key(|(rate, _)| *rate);
    large.or_else(busy).map(|(_, decision)| decision)
}

/// Whether a shard may be split now.
pub(super) fn is_allowed(catalog: &Catalog, measured: &Measurements, shard: GroupId) -> bool {
    let mut holders = catalog.placement()[&shard].all().filter_map(|it| measured.nodes.get(&it.node));
    measured.shards.get(&shard).is_some_and(|it| it.is_settled)
        && !holders.any(|node| node.is_disk_full)
        && shard_count(catalog) < SHARDS_MAX
        && replicas_per_engine(catalog, measured) < REPLICAS_PER_ENGINE_MAX
}

pub(super) fn replicas_per_engine(catalog: &Catalog, measured: &Measurements) -> usize {
    let replicas = catalog.placement().values().last().map_or(0, |placement| placement.all().count());
    shard_count(catalog) * replicas / measured.nodes.len().max(1)
}

pub(super) fn shard_count(catalog: &Catalog) -> usize {
    catalog.placement().len() - 1
}

/// The number of shards that these engines can share. The number is 1 if each engine has every shard anyway.
pub(super) fn shards_wanted(catalog: &Catalog, engines: &[NodeId]) -> usize {
    let hosts: OrdSet<NodeId> = engines.iter().map(|engine| catalog.host_of(*engine)).collect();
    let replicas = replication::from_catalog(catalog).replicas(hosts.len());
    if engines.len() > replicas { (REPLICAS_PER_ENGINE * engines.len()).div_ceil(replicas) } else { 1 }
}

/// The number of accesses to `slots`, and the slot that best halves the accesses. A quarter must lie on each
/// side, so a hot key causes no split.
fn cut_of(slots: SlotRange, accesses: &[u64]) -> Option<(u64, Slot)> {
    let width = usize::from(Slot::COUNT).checked_div(accesses.len())?;
    let firsts = (0..).map(|range| Slot::of_hash((range * width) as u16));
    let inside: Vec<(Slot, u64)> =
        firsts.zip(accesses.iter().copied()).filter(|(first, _)| slots.contains(*first)).collect();
    let total = inside.iter().map(|(_, count)| count).sum();
    Some((total, routing::median_cut(&inside, total)?))
}
