//! Tells the evicting nodes which keys other nodes have read. Followers report their reads to their leader.
//! Reads of available databases are reported to all nodes, because every node serves these databases, and an
//! eviction on one node deletes the key everywhere.

use super::Memory;
use super::budgets::Victims;
use crate::follower_reads::Follower;
use crate::groups::{MultiRaft, Replicas};
use crate::replica::is_shard;
use crate::shared::Shared;
use base::GroupId;
use catalog::memory::EvictionStrategy::{Lfu, Lru};
use catalog::state::databases::is_available;
use env::Env;
use env::wire::PeerMessage;
use env::wire::reads::ReadMessage;
use keyspace::usage::{ACCESS_KEY_BYTES_MAX, ACCESSES_MAX, Access};
use shard::op::Invocation;

/// Unless an eviction policy needs all reads, followers report only about this many in a tick. Each reported
/// read costs the leader a lookup.
const REPORTED_READS_MAX: u64 = 256;

/// Which of their reads the followers report.
#[derive(Debug, Default)]
pub(crate) struct AccessReports {
    /// Whether all reads must be reported, because a limit evicts by LRU or LFU.
    are_needed: bool,
    /// The node's count of follower reads before this tick.
    reads_before: u64,
}

fn follower_reads(env: &Env) -> u64 {
    env.counters().follower_reads + env.counters().stale_reads
}

impl MultiRaft {
    /// Sends the reads of available databases since the last tick, while a limit and a policy need them.
    pub(crate) fn tick_accesses(&mut self, env: &mut Env) {
        let memory = &self.shared.memory;
        let is_by_usage = |it: Victims| matches!(it.policy.strategy, Some(Lru | Lfu));
        let evicts_by_usage = memory.all_limits().flat_map(|it| memory.victims_of(it)).any(is_by_usage);
        self.shared.memory.access_reports =
            AccessReports { are_needed: evicts_by_usage, reads_before: follower_reads(env) };
        let is_wanted = evicts_by_usage && self.view.gossip_members.len() > 1;
        let local =
            self.replica_mut(self.view.local_group).and_then(|replica| replica.machine.keyspace_mut());
        let Some(keyspace) = local else { return };
        keyspace.record_accesses(is_wanted.then_some(is_available as _));
        let accesses = keyspace.take_accesses();
        if !accesses.is_empty() {
            env.send_to_all(&PeerMessage::Accesses(accesses));
        }
    }
}

impl Replicas {
    /// Records a peer's reads.
    pub fn handle_accesses(&mut self, env: &Env, group: GroupId, accesses: &[Access]) {
        let replica = self.get_mut(group);
        if let Some(keyspace) = replica.and_then(|it| it.machine.keyspace_mut()) {
            accesses.iter().for_each(|access| keyspace.merge_access(access, env.wall()));
        }
    }
}

impl Memory {
    /// Whether a follower could report all accesses of `read` that eviction depends on.
    #[inline]
    pub(crate) fn can_report_accesses(&self, read: &Invocation<'_>) -> bool {
        !self.access_reports.are_needed
            || read.args.len() <= ACCESSES_MAX / 2
                && read.args.iter().all(|it| it.len() <= ACCESS_KEY_BYTES_MAX)
    }
}

impl Follower<'_> {
    /// Starts to count and record this follower's reads. Reads in log entries are counted by the leader
    /// instead.
    #[inline]
    pub(crate) fn begin_reads(&mut self, env: &Env, shared: &Shared) {
        let Some(keyspace) = self.machine.keyspace_mut() else { return };
        keyspace.take_lookups();
        keyspace.set_clock(env.wall());
        keyspace.set_lfu(shared.memory.limits.lfu);
        let AccessReports { are_needed, reads_before } = shared.memory.access_reports;
        if are_needed || follower_reads(env) < reads_before + REPORTED_READS_MAX {
            keyspace.record_accesses(Some(|_| true));
        }
    }

    #[inline]
    pub(crate) fn end_reads(&mut self, env: &mut Env, shared: &mut Shared) {
        self.machine.keyspace_mut().into_iter().for_each(|keyspace| keyspace.record_accesses(None));
        shared.observers.collect_events(env, self.machine);
        self.make_room_for_accesses(env, shared);
    }

    /// Reports the accesses before the next tick, if an access that eviction depends on could otherwise be
    /// lost.
    #[inline]
    pub(crate) fn make_room_for_accesses(&mut self, env: &mut Env, shared: &Shared) {
        if shared.memory.access_reports.are_needed
            && self.machine.keyspace().is_some_and(|it| it.access_count() >= ACCESSES_MAX / 2)
        {
            self.report_accesses(env);
        }
    }

    /// Sends a follower's accesses to its leader.
    #[inline]
    pub(crate) fn report_accesses(&mut self, env: &mut Env) {
        if let Some(leader) = self.raft.leader().filter(|_| is_shard(self.group, self.raft))
            && let Some(keyspace) = self.machine.keyspace_mut().filter(|it| it.access_count() > 0)
        {
            env.send(leader.node, &ReadMessage::Accesses(self.group, keyspace.take_accesses()).into());
        }
    }
}
