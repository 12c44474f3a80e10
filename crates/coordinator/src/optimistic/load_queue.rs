//! Bounds the cold values that a node's transactions hold together. A transaction that would exceed the bound
//! ends its attempt, and begins the next when others have ended. Its resident values count too, since it
//! keeps copies of them while it waits for the disk. One without cold values never waits.
//!
//! Invariant: one that waits holds neither values nor locks, so those that it waits for can end.

use super::txn::{OccTxn, TxnKind};
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::FetchLevel;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::LoadedValues;
use std::collections::VecDeque;

/// A value that is cold at a follower may be resident at its leader. Up to this much is fetched to find out.
const UNCERTAIN_BYTES_MAX: u64 = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct LoadQueue {
    /// The sum of the attempts' `reserved_bytes`.
    reserved_bytes: u64,
    waiting: VecDeque<Waiting>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    id: u64,
    round: u32,
    bytes: u64,
    /// It fits once the others have at most this much.
    others_bytes_max: u64,
}

impl LoadQueue {
    pub(super) fn release(&mut self, bytes: u64) {
        self.reserved_bytes -= bytes;
    }

    /// Whether the first transaction fits now.
    pub(super) fn is_due(&self) -> bool {
        self.waiting.front().is_some_and(|first| self.reserved_bytes <= first.others_bytes_max)
    }
}

impl OccTxn {
    /// The limit on its resident values that may be cold, if they count. Jobs bound their own pages.
    pub(super) fn peeked_bytes_max(&self, raft: &MultiRaft) -> Option<u64> {
        let counts = raft.has_value_caches()
            && raft.view().local_group_of(self.database()).is_none()
            && !matches!(self.kind, TxnKind::Page { .. });
        counts.then(|| raft.loaded_bytes_max())
    }

    /// The values that its attempt will have at least, once it has got its `needs`.
    fn expected_values(&self, raft: &MultiRaft, needs: &Needs) -> LoadedValues {
        let mut values = self.attempt.loaded;
        values.extend(needs.keys.iter().filter_map(|((database, key), level)| {
            let bytes = raft.cold_bytes(*database, key).filter(|_| *level > FetchLevel::Metadata)?;
            let may_be_withheld = matches!(level, FetchLevel::SmallValue(max) if bytes > u64::from(*max))
                && !raft.is_serving(raft.view().group_of(*database, key));
            (!may_be_withheld).then_some(bytes)
        }));
        values
    }
}

impl Coordinator {
    /// Reserves memory for the values that an attempt has, and for its `needs`. Returns false if it has ended
    /// the attempt instead, to wait or because they exceed `loaded-bytes-max`.
    pub(super) fn reserve_values(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        needs: &Needs,
    ) -> bool {
        if !raft.has_value_caches() {
            return true;
        }
        for id in raft.take_cold_fetches() {
            self.occ.txns.get_mut(&id).into_iter().for_each(|txn| txn.attempt.has_cold_values = true);
        }
        let (Some(txn), queue) = (self.occ.txns.get_mut(&id), &mut self.occ.load_queue) else { return false };
        // Each shard checks only its own part, and all would load theirs at once.
        if let Err(error) = raft.check_loaded_values(txn.expected_values(raft, needs)) {
            self.fail_fetch(io, raft, id, error);
            return false;
        }
        let limit = raft.loaded_bytes_max().min(io.env.config().reserved_value_bytes_max);
        let mut more_bytes = 0;
        for (database, key) in needs.values() {
            let Some(bytes) = raft.cold_bytes(*database, key) else { continue };
            more_bytes += bytes;
            txn.attempt.has_cold_values |= more_bytes > UNCERTAIN_BYTES_MAX.min(limit / 16)
                || raft.is_serving(raft.view().group_of(*database, key));
        }
        if txn.attempt.has_cold_values
            && let [member] = txn.members[..]
        {
            self.occ.step_queues.report_cold_values(io, member.origin);
        }
        let bytes = (txn.attempt.loaded.bytes + more_bytes).min(limit);
        // Jobs bound their own pages.
        if !txn.attempt.has_cold_values
            || bytes <= txn.attempt.reserved_bytes
            || matches!(txn.kind, TxnKind::Page { .. })
        {
            return true;
        }
        // The largest transaction leaves room for small ones. Each value takes about twice its size.
        let total_max = limit.saturating_add(limit / 4);
        let others = queue.reserved_bytes - txn.attempt.reserved_bytes;
        if others + bytes <= total_max {
            (queue.reserved_bytes, txn.attempt.reserved_bytes) = (others + bytes, bytes);
            return true;
        }
        base::mark!("occ_waits_to_load_values");
        txn.retry_cause = RequestError::QueueTimedOut;
        // One that finds its keys one by one would otherwise start again for each.
        let bytes = bytes.max(2 * txn.attempt.reserved_bytes).min(limit);
        let others_bytes_max = total_max - bytes;
        self.end_occ_attempt(io.env, raft, id);
        let waiting =
            self.occ.txns.get(&id).map(|txn| Waiting { id, round: txn.round, bytes, others_bytes_max });
        self.occ.load_queue.waiting.extend(waiting);
        false
    }

    /// Begins the attempts that fit now.
    pub(super) fn resume_loads(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if !self.occ.load_queue.is_due() {
            return;
        }
        // Nothing times out in a queue that moves.
        for Waiting { id, .. } in &self.occ.load_queue.waiting {
            if let Some(txn) = self.occ.txns.get_mut(id).filter(|txn| !txn.is_batch()) {
                txn.since = io.env.now();
            }
        }
        while self.occ.load_queue.is_due()
            && let Some(Waiting { id, round, bytes, .. }) = self.occ.load_queue.waiting.pop_front()
        {
            if let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round) {
                txn.attempt.reserved_bytes += bytes;
                self.occ.load_queue.reserved_bytes += bytes;
                self.begin_occ_attempt(io, raft, id);
            }
        }
    }
}
