//! The balancer under memory pressure. The nodes must then fill evenly, because the first full node limits
//! the cluster's capacity. If no shard is small enough to even two nodes out, a shard is halved until one of
//! the resulting shards is small enough.

use super::moves::Loads;
use super::splits::{is_allowed, replicas_per_engine, shard_count, shards_wanted};
use super::{Decision, Measurements, NodeLoad, Reason, Thresholds};
use crate::settings::balance;
use crate::state::Catalog;
use crate::state::moves::{Constraints, Move};
use base::OrdSet;

/// From this fill on, a node gives up even the replicas that have only just arrived there.
pub const URGENT_PERCENT: u64 = 75;

/// A shard below one part in this many of its node's memory isn't split for balance.
const SMALL_SHARE: u64 = 64;
/// Once each engine has this many replicas, only a shard above one part in `LARGE_SHARE` of its node's memory
/// is split for balance.
const REPLICAS_PER_ENGINE_MAX: usize = 24;
const LARGE_SHARE: u64 = 12;
/// No shard is split for balance once this many small shards can neither move nor be split.
const INDIVISIBLE_MAX: usize = 2;

/// Whether there is memory pressure: a node is short of memory, and not every node has every shard anyway.
/// The first split costs most, so it has a higher threshold.
pub(super) fn exists(catalog: &Catalog, measured: &Measurements) -> bool {
    let share = if shard_count(catalog) > 1 { 3 } else { 2 };
    measured.nodes.values().any(|node| node.used_bytes >= node.capacity_bytes / share)
        && shards_wanted(catalog, &Vec::from_iter(catalog.active().map(|(node, _)| node))) > 1
}

pub(super) fn is_urgent(node: &NodeLoad) -> bool {
    node.used_bytes >= node.capacity_bytes / 100 * URGENT_PERCENT
}

/// Halves the smallest shard that could relieve the fullest node, if all such shards are too large to move.
pub(super) fn split(catalog: &Catalog, measured: &Measurements, thresholds: &Thresholds) -> Option<Decision> {
    let loads = Loads::of_bytes(catalog, measured, thresholds);
    let mut moves = allowed_moves(catalog, &loads);
    moves.retain(|step| has_room(measured, *step) && loads.matters(*step));
    let fits = |it: &Move| {
        loads.improves(*it) && measured.shards[&it.shard].bytes < measured.nodes[&it.to].room_bytes
    };
    if moves.iter().any(fits) || measured.shards.values().any(|it| !it.is_settled) && !measured.is_degraded {
        return None;
    }
    let share = if replicas_per_engine(catalog, measured) < REPLICAS_PER_ENGINE_MAX {
        SMALL_SHARE
    } else {
        LARGE_SHARE
    };
    // If shards that can't be halved again are small and still don't fit, the targets are as good as full.
    let is_indivisible = |it: &&Move| {
        let (shard, source) = (&measured.shards[&it.shard], &measured.nodes[&it.from]);
        shard.cut.is_none() && loads.improves(**it) && shard.bytes <= source.capacity_bytes / LARGE_SHARE
    };
    if OrdSet::from_iter(moves.iter().filter(is_indivisible).map(|it| it.shard)).len() >= INDIVISIBLE_MAX {
        return None;
    }
    let is_large =
        |it: &&Move| measured.shards[&it.shard].bytes > measured.nodes[&it.from].capacity_bytes / share;
    let shards = OrdSet::from_iter(
        moves.iter().filter(is_large).map(|it| (measured.shards[&it.shard].bytes, it.shard)),
    );
    let mut allowed = shards.into_iter().filter(|(_, shard)| is_allowed(catalog, measured, *shard));
    allowed.find_map(|(_, shard)| Some(Decision::Split(shard, measured.shards[&shard].cut?, Reason::Memory)))
}

/// Why a nearly full node isn't relieved although another node has room. Call this when `decide` returns
/// nothing.
pub fn obstacle(catalog: &Catalog, measured: &Measurements, thresholds: &Thresholds) -> Option<String> {
    let percent = |node: &NodeLoad| node.used_bytes.saturating_mul(100) / node.capacity_bytes.max(1);
    let (id, fullest) = measured.nodes.iter().max_by_key(|(_, node)| percent(node))?;
    let (other, emptiest) = measured.nodes.iter().min_by_key(|(_, node)| percent(node))?;
    let (high, low) = (percent(fullest), percent(emptiest));
    if !exists(catalog, measured) || !is_urgent(fullest) || low + 20 > high.min(100) {
        return None;
    }
    let (settings, loads) = (balance::from_catalog(catalog), Loads::of_bytes(catalog, measured, thresholds));
    let moves = allowed_moves(catalog, &loads);
    let why = match () {
        _ if !settings.moves => "auto-balance is off",
        _ if !loads.relieving_moves().any(|step| step.from == *id) => {
            "its local and available databases can't move"
        }
        _ if moves.is_empty() => "the zones allow no move, or the emptier nodes have its shards already",
        _ if !moves.iter().any(|step| has_room(measured, *step)) => "the emptier nodes lack disk space",
        _ if !settings.splits => "its shards are too large to move, and auto-split is off",
        _ if measured.nodes.values().any(|node| node.is_disk_full) => {
            "a full disk keeps its shards from being split"
        }
        _ => "its shards are too large to move, and one key or hash tag is most of each",
    };
    Some(format!(
        "the balancer can't relieve node {id}, which is {high} % full while node {other} is {low} %: {why}"
    ))
}

fn allowed_moves(catalog: &Catalog, loads: &Loads) -> Vec<Move> {
    let constraints = Constraints::of(catalog);
    loads
        .relieving_moves()
        .filter(|it| constraints.check(&catalog.placement()[&it.shard], *it).is_ok())
        .collect()
}

/// Whether the target of a move could take a small shard.
fn has_room(measured: &Measurements, Move { from, to, .. }: Move) -> bool {
    measured.nodes[&to].room_bytes > measured.nodes[&from].capacity_bytes / SMALL_SHARE
}
