//! The memory that a leader grants to an entry (`docs/decisions/0064-memory.md`). Every replica enforces the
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
use base::{Duration, GroupId, Index, Time};
use catalog::Feature;
use env::Env;
use shard::spending::Grant;
use std::collections::VecDeque;

/// The work that every operation gets.
const WORK_BYTES_MIN: u32 = 4 << 10;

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
    /// The shard that has left the line last. While nobody waits, only it gets the turn for a while, since
    /// its request may come again in smaller pieces.
    served: Option<(GroupId, Time)>,
}

impl Turns {
    /// Gives the turn to a shard's entry, unless another shard has the turn or is before it in line.
    fn take(&mut self, group: GroupId, index: Index, now: Time) -> bool {
        self.holder.take_if(|(.., since)| now.since(*since) >= TURN_TIMEOUT);
        self.waiting.retain(|(_, since)| now.since(*since) < PLACE_TIMEOUT);
        let is_free = self.holder.is_none_or(|(holder, ..)| holder == group);
        self.served.take_if(|(_, since)| now.since(*since) >= PLACE_TIMEOUT);
        let is_next = self.waiting.front().or(self.served.as_ref()).is_none_or(|(first, _)| *first == group);
        if is_free && is_next {
            self.served = self.waiting.pop_front().or(self.served);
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
        (env.config().memory_cap_bytes.is_some()
            || env.has_constrained_peer()
            || env.config().starves_entries)
            && env.supports(Feature::Grants)
    }
}

impl Replica {
    /// The grant for the entry that is about to be proposed, if a connected replica has a memory cap.
    pub(crate) fn grant(&self, cx: &mut Context) -> Option<Grant> {
        let (groups, since) = (cx.shared.turns.groups.max(1), self.machine.applied());
        if cx.env.config().starves_entries {
            let limit = Allowance { growth_bytes: usize::MAX, work_bytes: usize::MAX };
            // A command that went straight into a sole replica's log may have others behind it.
            let is_starved = self.raft.progress().count() > 1 && cx.env.rng().chance(1, 3);
            let room = if is_starved { Allowance::default() } else { limit };
            return Some(Grant { since, room, limit, work_bytes_min: 0 });
        }
        let least = self.least_allowance(cx)?;
        let leaders = groups.min(cx.env.peers().len() + 1);
        let all = Allowance { growth_bytes: least.growth_bytes / leaders, ..least };
        let (room, limit) = if groups == 1 {
            (all, all)
        } else {
            let small = all.zip(all, |bytes, _| bytes / SMALL_PART);
            let large = all.zip(small, usize::saturating_sub);
            let has_turn = cx.shared.turns.take(self.group, self.raft.last_index().next(), cx.env.now());
            (if has_turn { large } else { small.zip(small, |bytes, _| bytes / groups) }, large)
        };
        Some(Grant { since, room, limit, work_bytes_min: WORK_BYTES_MIN })
    }

    /// The least memory that one request may use on any connected replica.
    fn least_allowance(&self, cx: &Context) -> Option<Allowance> {
        // The node's total may not have the entries that this replica has just applied.
        let uncounted = self.machine.data_bytes().saturating_sub(cx.shared.memory.counted[0].of(self.group));
        // Every node stores the available databases of the local group.
        let stores = |node| self.id().is_local() || self.raft.membership().on_node(node).is_some();
        cx.shared.least_allowance(cx.env, cx.shared.memory.pending_growth + uncounted, stores)
    }
}
