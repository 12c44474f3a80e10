//! The memory that a leader grants to an entry (`docs/decisions/0060-memory.md`). Every replica enforces the
//! logged [`Grant`], so the leader takes the room of the replica that has the least.
//!
//! A node's replicas share its room, but their leaders can't see each other's entries. So the nodes that may
//! lead divide the room for growth evenly. On one node, a quarter of the room is divided among the shards,
//! and one shard at a time has the *turn* to use the rest. An operation that overdraws the small part is
//! repeated by its gateway, and its shard is then next in line for the turn.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use crate::shared::{Context, Shared};
use base::meter::Allowance;
use base::{Duration, GroupId, Index, NodeId, Time};
use catalog::Feature;
use env::Env;
use shard::spending::Grant;
use std::collections::VecDeque;

/// The shards without the turn share one part in this many of the room.
const SMALL_PART: usize = 4;

/// A shard keeps its place in line for this long after an overdraft. Its gateway may not repeat the request.
const PLACE_TIMEOUT: Duration = Duration::from_millis(500);

/// A shard loses the turn after this time, even if its entry isn't applied. It may have lost its majority.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Which of the shards that this node leads may use most of the room.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The groups whose entries may need memory here. The catalog decides their number.
    pub(crate) groups: usize,
    /// The shard that has the turn, its last entry with the large grant, and when that was proposed.
    holder: Option<(GroupId, Index, Time)>,
    /// The shards that wait, each with the time of its last overdraft.
    waiting: VecDeque<(GroupId, Time)>,
}

impl Turns {
    /// Gives the turn to a shard's entry, unless another shard has the turn or is before it in line.
    fn take(&mut self, group: GroupId, index: Index, now: Time) -> bool {
        self.holder.take_if(|(.., since)| now.since(*since) >= TURN_TIMEOUT);
        self.waiting.retain(|(_, since)| now.since(*since) < PLACE_TIMEOUT);
        let is_free = self.holder.is_none_or(|(holder, ..)| holder == group);
        let is_next = self.waiting.front().is_none_or(|(first, _)| *first == group);
        if is_free && is_next {
            self.waiting.pop_front();
            self.holder = Some((group, index, now));
        }
        is_free && is_next
    }

    /// Puts a shard in line, because one of its operations has had too little memory.
    pub(crate) fn record_overdraft(&mut self, group: GroupId, now: Time) {
        match self.waiting.iter_mut().find(|(waiting, _)| *waiting == group) {
            Some((_, since)) => *since = now,
            None => self.waiting.push_back((group, now)),
        }
    }

    /// Ends a shard's turn if it has applied the entry with the large grant.
    #[inline]
    pub(crate) fn record_applied(&mut self, group: GroupId, applied: Index) {
        self.holder.take_if(|(holder, index, _)| *holder == group && *index <= applied);
    }
}

impl MultiRaft {
    /// Whether the entries of some group may get grants.
    #[inline]
    pub fn may_grant(&self, env: &Env) -> bool {
        self.shared.may_grant(env)
    }
}

impl Shared {
    /// Whether the entries of some group may get grants.
    #[inline]
    pub(crate) fn may_grant(&self, env: &Env) -> bool {
        (env.config().memory_cap_bytes.is_some() || env.has_constrained_peer())
            && env.supports(Feature::Grants)
    }
}

impl Replica {
    /// The grant for the entry that is about to be proposed, if a connected replica has a memory cap.
    pub(crate) fn grant(&self, cx: &mut Context) -> Option<Grant> {
        let least = self.least_allowance(cx)?;
        let (groups, since) = (cx.shared.turns.groups.max(1), self.machine.applied());
        let leaders = groups.min(cx.env.peers().len() + 1);
        let room = Allowance { growth_bytes: least.growth_bytes / leaders, ..least };
        if groups == 1 {
            return Some(Grant { since, room, limit: room });
        }
        let part = |part_of: &dyn Fn(usize) -> usize| room.zip(room, |bytes, _| part_of(bytes));
        let limit = part(&|bytes| bytes - bytes / SMALL_PART);
        let has_turn = cx.shared.turns.take(self.group, self.raft.last_index().next(), cx.env.now());
        Some(Grant {
            since,
            room: if has_turn { limit } else { part(&|bytes| bytes / SMALL_PART / groups) },
            limit,
        })
    }

    /// The least memory that one request may use on any connected replica.
    fn least_allowance(&self, cx: &Context) -> Option<Allowance> {
        // The node's total may not have the entries that this replica has just applied.
        let uncounted = self.machine.data_bytes().saturating_sub(cx.shared.memory.counted[0].of(self.group));
        let own = cx
            .env
            .config()
            .allowance(|| cx.shared.capped_bytes(cx.env) + cx.shared.memory.pending_growth + uncounted);
        // Every node stores the available databases of the local group.
        let stores = |node: NodeId| self.id().is_local() || self.raft.membership().on_node(node).is_some();
        let peers = cx.env.peers().iter().filter(|(node, _)| stores(**node) && cx.env.is_connected(**node));
        peers
            .filter_map(|(_, peer)| peer.allowance())
            .chain(own)
            .reduce(|one, other| one.zip(other, usize::min))
    }
}
