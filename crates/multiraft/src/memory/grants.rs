//! The memory that a leader grants to an entry (`docs/decisions/0060-memory.md`). Every replica enforces the
//! logged [`Grant`], so the leader goes by the replica that has the least room.
//!
//! A node's replicas share the node's room, but their leaders can't see each other's entries. So the nodes
//! that may lead divide the room for growth evenly. On one node, the *small part*, a quarter of the room, is
//! divided among the shards. The entries in flight reserve the rest, the *large part*. If an operation
//! overdraws its grant, the gateway repeats the operation, and until then its shard *claims* the memory that
//! was needed. Several claims can be met at once, as the parts of a cross-shard transaction require.
//!
//! The replies of a transaction's parts all meet at one gateway. So the leading nodes also divide the room
//! for the work of Prepares, and a prepared part's reply stays reserved until its transaction has ended.

use super::Memory;
use crate::groups::MultiRaft;
use crate::shared::Context;
use base::meter::Allowance;
use base::{Duration, GroupId, Index, OrdSet, Time};
use catalog::Feature;
use env::Env;
use raft::Raft;
use shard::StateMachine;
use shard::spending::Grant;

/// The working memory that every operation gets, however little room there is.
const WORK_BYTES_MIN: u32 = 4 << 10;

/// The shards divide `1 / SMALL_PART` of the room evenly.
const SMALL_PART: usize = 4;

/// A claim ends this long after its overdraft. The gateway might not repeat the request, or repeat it as
/// several smaller requests.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(500);

/// An entry loses its reservation after this time even if it isn't applied, since its group may have lost its
/// majority.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The kinds of metered operations in an entry, which decide its grant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Metering {
    /// Whether an operation writes to an available database.
    pub(crate) has_deltas: bool,
    /// Whether an operation is one shard's part of a cross-shard transaction.
    pub(crate) has_prepare: bool,
}

/// How the shards that this node leads share the large part of the room.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The number of groups whose entries may need memory on this node, according to the catalog.
    pub(crate) groups: usize,
    /// The number of nodes that lead shards.
    leading_nodes: usize,
    reservations: Vec<Reservation>,
    /// The shards' claims, in order of priority. A claim that has been met moves to the end.
    claims: Vec<Claim>,
}

/// The memory of a shard's entries in flight, up to the entry at `index`.
#[derive(Debug)]
struct Reservation {
    group: GroupId,
    index: Index,
    memory: Allowance,
    since: Time,
}

#[derive(Debug)]
struct Claim {
    group: GroupId,
    memory: Allowance,
    since: Time,
    is_met: bool,
}

impl Turns {
    /// This node's part of the memory of a request that has parts on up to `shards` shards. The results meet
    /// at one gateway, so the nodes that lead those shards divide the memory evenly.
    pub(crate) fn share_of(&self, bytes: usize, shards: usize) -> usize {
        bytes / self.leading_nodes.min(shards).max(1)
    }

    /// Reserves memory for a shard's entry: all of `room` that no other shard has reserved or claimed. The
    /// shard's own claim takes priority over later claims.
    fn reserve(&mut self, group: GroupId, index: Index, room: Allowance, now: Time) -> Allowance {
        self.reservations.retain(|it| now.since(it.since) < RESERVATION_TIMEOUT);
        self.claims.retain(|it| now.since(it.since) < CLAIM_TIMEOUT);
        let mut memory = self.room_beside(group, room, &self.claims);
        if let Some(at) = self.claims.iter().position(|claim| claim.group == group) {
            let claimed = self.claims[at].memory.zip(room, usize::min);
            let granted = self.room_beside(group, room, &self.claims[..at]).zip(claimed, usize::min);
            memory = memory.zip(granted, usize::max);
            if granted == claimed {
                self.claims[at].is_met = true;
                self.claims[at..].rotate_left(1);
            }
        }
        match self.reservations.iter_mut().find(|it| it.group == group) {
            _ if memory == Allowance::default() => {}
            Some(it) => {
                *it = Reservation { group, index, memory: memory.zip(it.memory, usize::max), since: now }
            }
            None => self.reservations.push(Reservation { group, index, memory, since: now }),
        }
        memory
    }

    /// The part of `room` that the other shards' reservations and `claims` leave.
    fn room_beside(&self, group: GroupId, room: Allowance, claims: &[Claim]) -> Allowance {
        let reserved = self.reservations.iter().filter(|it| it.group != group).map(|it| it.memory);
        let unreserved = claims.iter().filter(|claim| claim.group != group).map(|claim| {
            let own = self.reservations.iter().find(|it| it.group == claim.group);
            claim.memory.zip(own.map(|it| it.memory).unwrap_or_default(), usize::saturating_sub)
        });
        reserved.chain(unreserved).fold(room, |room, taken| room.zip(taken, usize::saturating_sub))
    }

    /// Makes a shard claim the memory that one of its operations has lacked.
    pub(crate) fn record_overdraft(&mut self, group: GroupId, needed: Allowance, now: Time) {
        // A command stops at its first failed charge, so it may need more than `needed`.
        let memory = needed.zip(needed, |bytes, _| bytes.saturating_add(bytes / 4));
        self.claims.retain(|claim| claim.group != group || !claim.is_met);
        match self.claims.iter_mut().find(|claim| claim.group == group) {
            Some(claim) => (claim.memory, claim.since) = (claim.memory.zip(memory, usize::max), now),
            None => {
                let at = self.claims.partition_point(|claim| !claim.is_met);
                self.claims.insert(at, Claim { group, memory, since: now, is_met: false });
            }
        }
    }

    /// Ends a shard's reservation once the shard has applied the reserving entries. Only the `prepared_bytes`
    /// of its prepared transactions' replies stay reserved.
    #[inline]
    pub(crate) fn release(&mut self, group: GroupId, applied: Index, prepared_bytes: impl Fn() -> usize) {
        self.reservations.retain_mut(|it| {
            if it.group != group || it.index > applied {
                return true;
            }
            it.memory = Allowance { growth_bytes: 0, work_bytes: prepared_bytes() };
            it.memory.work_bytes > WORK_BYTES_MIN as usize
        });
    }
}

impl MultiRaft {
    /// Counts the nodes that lead shards, if entries may get grants.
    pub(super) fn count_leading_nodes(&mut self, env: &Env) {
        if self.shared.memory.may_grant(env) {
            let leaders = self.view.shards.iter().filter_map(|shard| self.leader_of(env, *shard));
            self.shared.memory.turns.leading_nodes = OrdSet::from_iter(leaders).len();
        }
    }
}

impl Memory {
    /// Whether the entries of some group may get grants.
    #[inline]
    pub fn may_grant(&self, env: &Env) -> bool {
        let config = env.config();
        (config.memory_cap_bytes.is_some() || env.has_constrained_peer() || config.starves_entries)
            && env.supports(Feature::Grants)
    }

    /// Divides this leader's part of `room`, the least allowance of any replica. Returns the small part,
    /// which all groups share evenly, and the large part, which is the most that one operation can get.
    pub(super) fn divide_room(&self, env: &Env, room: Allowance, has_deltas: bool) -> (Allowance, Allowance) {
        let groups = self.turns.groups.max(1);
        let leaders =
            if has_deltas { env.available_growth_parts() } else { groups.min(env.peers().len() + 1) };
        let all = Allowance { growth_bytes: room.growth_bytes / leaders, ..room };
        let small = all.zip(all, |bytes, _| if groups == 1 { 0 } else { bytes / SMALL_PART });
        (small, all.zip(small, usize::saturating_sub))
    }

    /// The small and the large part of the room, for an entry with a Prepare. The leading nodes divide the
    /// working memory. The replies of aborted Prepares stay in memory until they are sent. So the large part
    /// has no working memory while a link is full, and never more than the resident memory leaves.
    fn room_for_prepares(&self, env: &Env, small: Allowance, large: Allowance) -> (Allowance, Allowance) {
        let own =
            |all: Allowance| Allowance { work_bytes: self.turns.share_of(all.work_bytes, usize::MAX), ..all };
        let mut large = self.fit_to_resident(env, Some(own(large))).unwrap_or_default();
        if env.active_peers().any(|node| env.is_link_full(node)) {
            large.work_bytes = 0;
        }
        (own(small), large)
    }
}

/// The grant for the entry that is about to be proposed, if a connected replica has a memory cap.
pub(crate) fn grant(
    group: GroupId,
    raft: &Raft,
    machine: &StateMachine,
    cx: &mut Context,
    metering: Metering,
) -> Option<Grant> {
    let (groups, since) = (cx.shared.memory.turns.groups.max(1), machine.applied());
    if cx.env.config().starves_entries {
        let limit = Allowance { growth_bytes: usize::MAX, work_bytes: usize::MAX };
        // A read that went straight into a sole replica's log may have other commands behind it.
        let work_bytes = if raft.progress().count() > 1 { 0 } else { usize::MAX };
        let room = if cx.env.rng().chance(1, 3) { Allowance { growth_bytes: 0, work_bytes } } else { limit };
        return Some(Grant { since, room, limit, work_bytes_min: 0 });
    }
    let (small, limit) =
        cx.shared.memory.divide_room(cx.env, least_allowance(group, raft, machine, cx)?, metering.has_deltas);
    let room = if groups == 1 {
        limit
    } else {
        let (small, large) = match metering.has_prepare {
            true => cx.shared.memory.room_for_prepares(cx.env, small, limit),
            false => (small, limit),
        };
        let reserved = cx.shared.memory.turns.reserve(group, raft.last_index().next(), large, cx.env.now());
        reserved.zip(small, |reserved, small| reserved + small / groups)
    };
    Some(Grant { since, room, limit, work_bytes_min: WORK_BYTES_MIN })
}

/// The least memory that one request may use on any connected replica.
pub(crate) fn least_allowance(
    group: GroupId,
    raft: &Raft,
    machine: &StateMachine,
    cx: &Context,
) -> Option<Allowance> {
    // The node's total may not yet include the entries that this replica has just applied.
    let uncounted = machine.data_bytes().saturating_sub(cx.shared.memory.counted[0].of(group));
    // Every node stores the available databases of the local group.
    let stores = |node| raft.id().is_local() || raft.membership().on_node(node).is_some();
    cx.shared.memory.least_allowance_of(cx.env, cx.shared.memory.pending_growth + uncounted, stores)
}
