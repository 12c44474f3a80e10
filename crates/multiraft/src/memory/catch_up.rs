//! Under a memory cap, a follower pauses rather than catch up with a shard that doesn't fit
//! (`docs/decisions/0060-memory.md`).
//!
//! Leaders keep a shard within the room of its connected replicas, but a shard may outgrow a node that is
//! down. When that node returns, it compares its replicas with the sizes that their leaders report. A paused
//! replica keeps its log and its vote, and takes no entries. The replica goes on once the shard fits again.

use super::Memory;
use super::usage::by_leaders;
use crate::groups::MultiRaft;
use crate::replica::Replica;
use crate::shared::Context;
use base::meter::Allowance;
use base::{Duration, GroupId, Index, NodeId, Time};
use catalog::Feature;
use env::api::Level;
use env::wire::PeerMessage;
use env::wire::values::ValueMessage;
use env::{Env, LOGGED_WRITE_COPIES, ResidentGrowth};
use shard::StateMachine;
use storage::SnapshotRecord;

/// The interval between two requests for a snapshot.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// A peer's delta of at most this size is merged however much memory is resident.
const SMALL_DELTA_BYTES_MAX: u64 = 1 << 20;

/// Why a follower takes no entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misfit {
    /// The leader's state doesn't fit.
    State,
    /// The leader's state fits, but its log leads through a state that doesn't. A snapshot skips that state.
    Log,
}

/// A node's limit for the data that its followers take.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// The most data that this node has held while its replicas were level with their leaders. An upgraded
    /// node may hold more than the shares of its cap allow.
    proven_bytes: u64,
    /// A shard whose replica is paused.
    pub(crate) paused: Option<GroupId>,
    next_request: Time,
    /// Whether the node lacks writes to available databases, because it has no room for their repair.
    pub(crate) is_merge_paused: bool,
    /// The size of the ranges that the running repair has fetched.
    pub(super) staged_bytes: u64,
}

impl CatchUp {
    /// The limit for the data in memory, if the node has a memory cap.
    fn limit_bytes(&self, env: &Env) -> Option<u64> {
        let limit = env.config().data_and_work_bytes()? + env.config().share_bytes()?;
        env.supports(Feature::Grants).then_some(limit.max(self.proven_bytes))
    }

    /// The limit for the total size of the shards. There is no limit if a value cache can move values to
    /// disk.
    fn shards_limit_bytes(&self, env: &Env) -> Option<u64> {
        self.limit_bytes(env).filter(|_| env.config().value_cache.is_none())
    }
}

impl Memory {
    /// The memory that a repair of the available databases may take beside this node's data, under a memory
    /// cap. The growth is for the repair's merge, and the work is for its fetched ranges. `staged_bytes` of
    /// these ranges are resident already.
    pub fn repair_allowance(&self, env: &Env, staged_bytes: u64) -> Option<Allowance> {
        let config = env.config();
        let margin = config.share_bytes()? / 2;
        let room = (self.catch_up.limit_bytes(env)? + margin).saturating_sub(self.capped_bytes(env));
        let below = |bytes_max: u64| (bytes_max + staged_bytes).saturating_sub(self.resident.bytes);
        // While a merge runs, its growth takes up to half as much resident memory again.
        let growth = below(config.resident_bytes_max(ResidentGrowth::Exempt)?) / 3 * 2;
        // Fetched ranges must never make this node count as full, which would stop the writes on all nodes.
        let work = below(config.resident_bytes_max(ResidentGrowth::Data)? - margin);
        Some(Allowance { growth_bytes: growth.min(room) as usize, work_bytes: work.min(room) as usize })
    }

    /// Whether the memory cap leaves room to log and merge a peer's delta of this size. A small delta always
    /// has room, because it may be the deletion that frees memory.
    pub fn has_room_for_delta(&self, env: &Env, bytes: u64) -> bool {
        let needed_bytes = self.resident.bytes + bytes * LOGGED_WRITE_COPIES;
        bytes <= SMALL_DELTA_BYTES_MAX || env.config().memory_cap_bytes.is_none_or(|cap| needed_bytes <= cap)
    }

    /// Records how much a repair of the available databases has fetched, and whether it has paused for lack
    /// of room.
    pub fn report_repair(&mut self, staged_bytes: u64, is_paused: bool) {
        (self.catch_up.staged_bytes, self.catch_up.is_merge_paused) = (staged_bytes, is_paused);
    }
}

impl MultiRaft {
    /// Pauses and resumes this node's followers. Runs at every heartbeat.
    pub fn tick_catch_up(&mut self, env: &mut Env) {
        let Some(share) = env.config().share_bytes() else { return };
        let leaders = by_leaders(self.shared.memory.reports.of_peers(env.me()), self.view.local_group);
        let sizes = |replica: &Replica| {
            let (_, usage) = leaders.get(&replica.group).filter(|_| !replica.raft.is_leader())?;
            usage.leads_in.map(|_| (replica.machine.data_bytes(), usage.total.bytes))
        };
        let gap: u64 = self.replicas.iter().filter_map(sizes).map(|(own, led)| own.abs_diff(led)).sum();
        let is_known = |it: &Replica| !it.is_shard() || it.raft.is_leader() || sizes(it).is_some();
        let is_level = gap <= share && self.replicas.iter().all(is_known);
        let (held, catch_up) = (self.shared.memory.capped_bytes(env), &mut self.shared.memory.catch_up);
        if is_level {
            catch_up.proven_bytes = catch_up.proven_bytes.max(held);
        }
        let Some(limit) = catch_up.shards_limit_bytes(env) else { return };
        let is_request_due = env.now() >= catch_up.next_request;
        let mut room = limit.saturating_sub(held);
        catch_up.paused = None;
        for replica in self.replicas.iter_mut() {
            // Without a leader's report, a follower stays as it is.
            let misfit = match sizes(replica) {
                Some((own, led)) if gap > share && led > own + room => Some(Misfit::State),
                Some((own, led)) if gap > share && led < own && held > limit => Some(Misfit::Log),
                Some((own, led)) => {
                    room = room.saturating_sub(led.saturating_sub(own));
                    None
                }
                None => replica.misfit.filter(|_| !replica.raft.is_leader()),
            };
            if misfit.is_some() && replica.misfit.is_none() {
                base::mark!("follower_pauses_for_memory");
                let mib = env.config().cap_for_data(held + gap).div_ceil(1 << 20);
                env.log(Level::Error, format!(
                    "{}: its data doesn't fit under this node's memory cap, so this replica has paused; nothing is lost. \
                     Delete keys, or restart this node with a cap of {mib} MiB",
                    replica.group
                ));
            }
            replica.misfit = misfit;
            catch_up.paused = catch_up.paused.or(misfit.map(|_| replica.group));
            if let Some(leader) =
                replica.raft.leader().filter(|_| misfit == Some(Misfit::Log) && is_request_due)
            {
                request_snapshot_of(replica.group, env, leader.node, replica.raft.last_index().next());
                catch_up.next_request = env.now() + REQUEST_INTERVAL;
            }
        }
    }
}

/// Whether a snapshot that `leader` offers is too large for this node. The shard may have shrunk since that
/// snapshot, so the leader is then asked for a new snapshot.
pub(crate) fn refuse_snapshot(
    group: GroupId,
    machine: &StateMachine,
    cx: &mut Context,
    leader: NodeId,
    snapshot: &SnapshotRecord,
) -> bool {
    let limit = cx.shared.memory.catch_up.shards_limit_bytes(cx.env);
    let Some((limit, share)) = limit.zip(cx.env.config().share_bytes()) else { return false };
    let bytes: u64 = snapshot.chunks.iter().map(|chunk| chunk.bytes).sum();
    let growth = bytes.saturating_sub(machine.data_bytes());
    let is_too_large = growth > share && cx.shared.memory.capped_bytes(cx.env) + growth > limit;
    if is_too_large {
        request_snapshot_of(group, cx.env, leader, snapshot.index.next());
    }
    is_too_large
}

/// Asks a leader for a snapshot that includes the entry at `index`.
pub(crate) fn request_snapshot_of(group: GroupId, env: &mut Env, leader: NodeId, index: Index) {
    env.send(leader, &PeerMessage::Value(ValueMessage::SnapshotRequest(group, index)));
}
