//! Bounds the memory that a node's transactions hold together: their copies of resident values, the cold
//! values that they load, and under a memory cap their write sets. A transaction that would exceed the bound
//! ends its attempt, and begins the next attempt when other transactions have ended. Each `Class` has its own
//! bound and queue. So a small transaction doesn't wait for large transactions, and a transaction without
//! cold values doesn't wait for the disk. Jobs bound their own pages.
//!
//! Invariant: a waiting transaction holds neither values nor locks, so the transactions that it waits for can
//! end.

use super::copies::room_bytes;
use super::txn::{Attempt, OccTxn, Stage, TxnKind};
use crate::coordinator::Coordinator;
use base::Time;
use env::api::ClientId;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::FetchLevel;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::{self, LoadedValues, WORKSPACE_BYTES_MAX};
use std::collections::VecDeque;

/// A value that is cold at a follower may be resident at its leader. An attempt fetches up to this many bytes
/// of such values before it counts as waiting for the disk.
const UNCERTAIN_BYTES_MAX: u64 = 256 << 10;

/// A transaction counts as small up to this fraction of the limit for large transactions.
const SMALL_PER_LARGE: u64 = 64;

/// The memory class of an attempt. An attempt only moves down this list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    #[default]
    Small,
    Large,
    /// The attempt loads cold values. Its resident values count too, since it keeps them while it waits for
    /// the disk.
    Cold,
}

const CLASSES: [Class; 3] = [Class::Small, Class::Large, Class::Cold];

/// An attempt's share of its class's memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reservation {
    class: Class,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct MemoryQueues([Queue; CLASSES.len()]);

#[derive(Debug, Default)]
struct Queue {
    /// The sum of the attempts' reservations.
    reserved_bytes: u64,
    waiting: VecDeque<Waiting>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    id: u64,
    round: u32,
    bytes: u64,
    /// The transaction fits once the other transactions of its class have reserved at most this many bytes.
    others_bytes_max: u64,
    /// The wait since this time counts against the transaction's timeout, unless the queue makes progress.
    since: Time,
}

impl Queue {
    fn is_due(&self) -> bool {
        self.waiting.front().is_some_and(|first| self.reserved_bytes <= first.others_bytes_max)
    }
}

impl MemoryQueues {
    fn of(&mut self, class: Class) -> &mut Queue {
        &mut self.0[class as usize]
    }

    pub(super) fn release(&mut self, reservation: Reservation) {
        self.of(reservation.class).reserved_bytes -= reservation.bytes;
    }

    fn replace(&mut self, reservation: &mut Reservation, new: Reservation) {
        self.release(std::mem::replace(reservation, new));
        self.of(new.class).reserved_bytes += new.bytes;
    }

    /// Whether the first transaction of some queue fits now.
    pub(super) fn is_due(&self) -> bool {
        self.0.iter().any(Queue::is_due)
    }
}

/// The limit for the class `Large`. Two transactions with this many bytes of copies never run at the same
/// time.
fn large_bytes_max(env: &Env, raft: &MultiRaft) -> u64 {
    let of_cap = raft.memory().copy_room_bytes(env).map_or(u64::MAX, |room| room / 4);
    of_cap.min(WORKSPACE_BYTES_MAX).min(env.config().reserved_copy_bytes_max)
}

/// The most bytes that an execution copies on the engine's thread, where it copies before it reserves memory.
pub(super) fn inline_bytes_max(env: &Env, raft: &MultiRaft) -> u64 {
    large_bytes_max(env, raft) / 2
}

impl Attempt {
    /// A lower bound on the loaded values that the attempt will hold once it has got its `needs`.
    fn expected_values(&self, raft: &MultiRaft, needs: &Needs) -> LoadedValues {
        let mut values = self.loaded;
        values.extend(needs.keys.iter().filter_map(|((database, key), level)| {
            let bytes =
                raft.memory_view().cold_bytes(*database, key).filter(|_| *level > FetchLevel::Metadata)?;
            let may_be_withheld =
                !level.includes(bytes) && !raft.is_serving(raft.view().group_of(*database, key));
            (!may_be_withheld).then_some(bytes)
        }));
        values
    }

    /// Returns the size of the cold values among `needs`, and records whether the attempt will probably wait
    /// for the disk.
    fn count_cold_needs(&mut self, env: &Env, raft: &MultiRaft, needs: &Needs) -> u64 {
        let (mut bytes, uncertain_max) = (0, UNCERTAIN_BYTES_MAX.min(cold_bytes_max(env, raft) / 16));
        for (database, key) in needs.values() {
            let Some(more) = raft.memory_view().cold_bytes(*database, key) else { continue };
            bytes += more;
            self.has_cold_values |=
                bytes > uncertain_max || raft.is_serving(raft.view().group_of(*database, key));
        }
        bytes
    }
}

fn cold_bytes_max(env: &Env, raft: &MultiRaft) -> u64 {
    raft.loaded_bytes_max().min(env.config().reserved_value_bytes_max)
}

impl OccTxn {
    /// The limit on the values that the transaction takes from local replicas and that could be cold. `None`
    /// if such values aren't counted for this transaction.
    pub(super) fn peeked_bytes_max(&self, raft: &MultiRaft) -> Option<u64> {
        let counts = raft.has_value_caches()
            && raft.view().local_group_of(self.database()).is_none()
            && !self.is_page();
        counts.then(|| raft.loaded_bytes_max())
    }

    /// Rejects the transaction if it would exceed `loaded-bytes-max`, or if its copies wouldn't fit even
    /// alone.
    fn check_size(
        &self,
        env: &Env,
        raft: &MultiRaft,
        needs: &Needs,
        copied: u64,
    ) -> Result<(), RequestError> {
        if raft.has_value_caches() {
            // Each shard checks only its own part, but all shards would load their parts at the same time.
            raft.check_loaded_values(self.attempt.expected_values(raft, needs))?;
        }
        match room_bytes(env, raft) {
            Some(room) if copied > room && !self.is_page() => {
                Err(RequestError::Other(read_set::too_large_for_cap(copied, room)))
            }
            _ => Ok(()),
        }
    }
}

impl Coordinator {
    /// Reserves memory for the values that an attempt holds, and for its `needs`. Returns false if the
    /// attempt was ended instead, because it must wait for memory or exceeds a limit.
    pub(super) fn reserve_values(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        needs: &Needs,
    ) -> bool {
        for id in raft.take_cold_fetches() {
            self.occ.txns.get_mut(&id).into_iter().for_each(|txn| txn.attempt.has_cold_values = true);
        }
        let Some(txn) = self.occ.txns.get_mut(&id) else { return false };
        let copied = txn.attempt.copies.expected_bytes(raft, needs);
        if let Err(error) = txn.check_size(io.env, raft, needs, copied) {
            self.fail_fetch(io, raft, id, error);
            return false;
        }
        let cold =
            if raft.has_value_caches() { txn.attempt.count_cold_needs(io.env, raft, needs) } else { 0 };
        if txn.attempt.has_cold_values
            && let [member] = txn.members[..]
        {
            self.occ.step_queues.report_cold_values(io, member.origin);
        }
        self.reserve_memory(io.env, raft, id, copied, cold)
    }

    /// Reserves memory for an attempt's writes, its `copied` bytes of copies, and the `cold` bytes that it is
    /// about to load. Returns false if the attempt was ended instead, to wait for memory.
    pub(super) fn reserve_memory(
        &mut self,
        env: &Env,
        raft: &mut MultiRaft,
        id: u64,
        copied: u64,
        cold: u64,
    ) -> bool {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return false };
        let (held, large_max) = (txn.attempt.reservation, large_bytes_max(env, raft));
        let copied = copied + txn.attempt.copies.write_bytes(env).min(large_max);
        let (class, bytes, limit) = if txn.attempt.has_cold_values || held.class == Class::Cold {
            (Class::Cold, txn.attempt.loaded.bytes.max(copied) + cold, cold_bytes_max(env, raft))
        } else if copied + cold > large_max / SMALL_PER_LARGE || held.class == Class::Large {
            (Class::Large, copied + cold, large_max)
        } else {
            (Class::Small, copied + cold, large_max / 4)
        };
        let (bytes, own) = (bytes.min(limit), if held.class == class { held.bytes } else { 0 });
        if bytes <= own || txn.is_page() {
            return true;
        }
        // The largest transaction leaves room for others. Each value takes about twice its size.
        let (queues, total_max) = (&mut self.occ.memory_queues, limit.saturating_add(limit / 4));
        if queues.of(class).reserved_bytes - own + bytes <= total_max {
            queues.replace(&mut txn.attempt.reservation, Reservation { class, bytes });
            return true;
        }
        if class == Class::Cold {
            base::mark!("occ_waits_to_load_values");
        } else {
            base::mark!("occ_waits_for_memory");
        }
        txn.retry_cause = RequestError::QueueTimedOut;
        // Double the reservation. Otherwise a transaction that finds its keys one by one would restart for
        // each key.
        let bytes = bytes.max(2 * held.bytes).min(limit);
        let others_bytes_max = total_max - bytes;
        self.end_occ_attempt(env, raft, id);
        let waiting = self.occ.txns.get(&id).map(|txn| Waiting {
            id,
            round: txn.round,
            bytes,
            others_bytes_max,
            since: env.now(),
        });
        self.occ.memory_queues.of(class).waiting.extend(waiting);
        false
    }

    /// Extends the timeouts of transactions that wait for memory which a transaction on a worker holds. Such
    /// a wait is like a wait for the worker itself, so only `script-timeout` ends it.
    pub(super) fn tick_memory_queues(&mut self, env: &Env) {
        for class in CLASSES {
            let is_on_worker =
                |txn: &OccTxn| matches!(txn.stage, Stage::Running) && txn.attempt.reservation.class == class;
            if !self.occ.memory_queues.of(class).waiting.is_empty()
                && self.occ.txns.values().any(|txn| is_on_worker(txn))
            {
                self.extend_timeouts(env, class);
            }
        }
    }

    /// Extends the timeouts of a queue's transactions by the time that they have spent in the queue. Their
    /// earlier waits still count.
    fn extend_timeouts(&mut self, env: &Env, class: Class) {
        for Waiting { id, since, .. } in &mut self.occ.memory_queues.of(class).waiting {
            let waited = env.now().since(std::mem::replace(since, env.now()));
            if let Some(txn) = self.occ.txns.get_mut(id).filter(|txn| !txn.is_batch()) {
                txn.extend_timeout(waited, env.now());
            }
        }
    }

    /// This node's clients whose scripts wait for memory.
    pub fn clients_waiting_for_memory(&self) -> impl Iterator<Item = ClientId> {
        let waiting = self.occ.memory_queues.0.iter().flat_map(|queue| &queue.waiting);
        waiting.filter_map(|it| match self.occ.txns.get(&it.id)?.kind {
            TxnKind::Alone(owner) => Some(owner.client()),
            _ => None,
        })
    }

    /// Begins the attempts that fit now.
    pub(super) fn resume_waiting_for_memory(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        for class in CLASSES {
            if !self.occ.memory_queues.of(class).is_due() {
                continue;
            }
            // Time in a queue that makes progress doesn't count against the timeouts.
            self.extend_timeouts(io.env, class);
            while self.occ.memory_queues.of(class).is_due()
                && let Some(Waiting { id, round, bytes, .. }) =
                    self.occ.memory_queues.of(class).waiting.pop_front()
            {
                if let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round) {
                    self.occ
                        .memory_queues
                        .replace(&mut txn.attempt.reservation, Reservation { class, bytes });
                    self.begin_occ_attempt(io, raft, id);
                }
            }
        }
    }
}
