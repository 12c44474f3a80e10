//! Group commit for short optimistic requests. The requests that meet at a node execute in sequence on one
//! workspace, and their writes commit as one transaction (`docs/decisions/0020-batches-of-transactions.md`).
//!
//! Requests that probably share keys use the same *batch queue*. The batches of a queue follow each other, so
//! that they don't abort each other. A batch that must be repeated, or a small batch that waits for distant
//! nodes, is *overlapped*: it holds back only the requests on its own keys.
//!
//! Invariant: no request fails because of another request. A request that can't finish in a batch ends the
//! batch, and runs alone. If a batch fails before it has taken effect, each of its requests runs alone.

use super::cold_runs::{batch_cold_bytes_max, cold_bytes};
use super::footprint::Footprint;
use super::txn::Run;
use crate::coordinator::Coordinator;
use base::{DatabaseId, Duration, GroupId, OrdMap, Slot, Time, slot_of};
use bytes::Bytes;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::op::args_of;
use shard::scripting::step::{Step, StepKind};
use shard::wait::awaited_keys;
use std::collections::VecDeque;

/// A batch or a run is full once it has this many steps.
pub(super) const STEPS_MAX: usize = 1024;

/// While some shard has no leader, a batch waits only this long for the previous batch. At other times the
/// wait is longer, because a slow batch is likely to commit, and the next batch would only conflict with it.
const OUTAGE_WAIT_MAX: Duration = Duration::from_millis(200);

/// A batch may be overlapped only if it has at most this many steps. Larger batches mean that the CPU is the
/// bottleneck.
const OVERLAP_STEPS_MAX: usize = 128;

/// Up to this many batches of a batch queue begin within a round trip, at least `OVERLAP_AFTER_MIN` apart.
const OVERLAPS_MAX: u32 = 4;
const OVERLAP_AFTER_MIN: Duration = Duration::from_micros(500);

/// How long a batch queue remembers contention. This covers the time in which replies travel to the clients.
const CONTENDED_FOR: Duration = Duration::from_secs(3);

/// Identifies a batch queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchKey {
    database: DatabaseId,
    /// The shard of the requests' first keys, if these keys share a shard.
    home: Option<GroupId>,
    /// Whether the queue is for attempts of blocking commands, whose commits have no timeout.
    pub(super) is_blocking: bool,
    /// For attempts of blocking commands, the slot of the key that they wait for. A batch for several busy
    /// keys would hardly ever pass validation.
    queue: Option<Slot>,
    /// Whether the queue's requests need cold values, and so wait for the disk.
    has_cold_values: bool,
}

/// The batch queues that are in use.
#[derive(Debug, Default)]
pub(super) struct BatchQueues {
    all: OrdMap<BatchKey, BatchQueue>,
    /// Whether some batch queue may be able to start a batch.
    is_due: bool,
}

#[derive(Debug, Default)]
struct BatchQueue {
    waiting: VecDeque<Run>,
    /// The id and start time of the batch that all waiting runs wait for.
    in_flight: Option<(u64, Time)>,
    /// When the next batch may overlap the batch in flight.
    overlap_at: Option<Time>,
    overlapped: Vec<OverlappedBatch>,
    /// If the last batch had to queue for locks: its keys, and until when they count as contended.
    contended: Option<(Footprint, Time)>,
}

/// A batch in flight that holds back only the requests on its own keys.
#[derive(Debug)]
struct OverlappedBatch {
    id: u64,
    since: Time,
    /// The runs that wait for this batch, oldest first.
    held: Vec<Run>,
    /// The keys of the batch and of the held runs, so that no held run is overtaken on its own keys.
    footprint: Footprint,
}

impl BatchQueue {
    /// The batch in flight, and when the waiting runs may overlap it.
    fn next_overlap(&self) -> Option<(u64, Time)> {
        let has_room = self.overlapped.len() < 2 * OVERLAPS_MAX as usize;
        Some((self.in_flight?.0, self.overlap_at.filter(|_| has_room && !self.waiting.is_empty())?))
    }

    /// Takes the runs for the next batch.
    fn take_runs(&mut self, raft: &MultiRaft, key: BatchKey) -> Vec<Run> {
        let (mut runs, mut steps, mut bytes, bytes_max) = (Vec::new(), 0, 0, batch_cold_bytes_max(raft));
        while let Some(run) = self.waiting.pop_front_if(|_| steps < STEPS_MAX && bytes <= bytes_max) {
            if let Some(batch) = self.overlapped.iter_mut().find(|it| it.footprint.overlaps(&run.steps)) {
                batch.footprint.add(&run.steps);
                batch.held.push(run);
            } else {
                steps += run.steps.len();
                bytes += if key.has_cold_values { cold_bytes(raft, &run) } else { 0 };
                runs.push(run);
            }
        }
        runs
    }

    /// Stops waiting for the batches that `is_over` accepts, given their id and start time. Returns whether
    /// there was such a batch.
    fn release(&mut self, is_over: impl Fn(u64, Time) -> bool) -> bool {
        let mut has_released = self.in_flight.take_if(|(id, since)| is_over(*id, *since)).is_some();
        for batch in self.overlapped.extract_if(.., |it| is_over(it.id, it.since)) {
            batch.held.into_iter().rev().for_each(|run| self.waiting.push_front(run));
            has_released = true;
        }
        has_released
    }
}

impl BatchKey {
    /// The batch queue for a run whose first keys are on shard `home`.
    pub(super) fn of(raft: &MultiRaft, home: Option<GroupId>, run: &Run) -> Self {
        let first = &run.steps[0];
        // Shards without other members commit together in one phase, so one batch queue serves them all.
        let has_others =
            |home: &GroupId| raft.replica(*home).is_none_or(|replica| replica.raft().progress().count() > 1);
        let is_blocking = matches!(first.kind, StepKind::Attempt { .. });
        let home = home.filter(has_others);
        let queue = home.and_then(|_| queue_of(first)).map(slot_of);
        let key = Self { database: first.request.database, home, is_blocking, queue, has_cold_values: false };
        if cold_bytes(raft, run) > 0 { key.with_cold_values() } else { key }
    }

    /// The corresponding batch queue for runs that need cold values. Attempts of blocking commands stay in
    /// their queue, to keep their order.
    pub(super) fn with_cold_values(self) -> Self {
        Self { has_cold_values: !self.is_blocking, ..self }
    }
}

/// The key by which a blocking command's attempt is batched: the smallest key that the command waits for. The
/// first key wouldn't do, because consumers name the same keys in different orders.
pub(super) fn queue_of(step: &Step) -> Option<&[u8]> {
    let StepKind::Attempt { .. } = step.kind else { return None };
    awaited_keys(step.request.spec, &args_of(&step.request.args)).into_iter().min()
}

impl BatchQueues {
    pub(super) fn push(&mut self, key: BatchKey, run: Run) {
        let queue = self.all.entry(key).or_default();
        queue.waiting.push_back(run);
        self.is_due |= queue.in_flight.is_none();
    }

    /// Returns runs that a batch had no room for to the front of their batch queue.
    pub(super) fn push_front(&mut self, key: BatchKey, runs: Vec<Run>) {
        let queue = self.all.entry(key).or_default();
        runs.into_iter().rev().for_each(|run| queue.waiting.push_front(run));
    }

    /// Lets the requests outside a batch's footprint pass it.
    pub(super) fn overlap(&mut self, key: BatchKey, id: u64, footprint: Footprint) {
        if let Some(queue) = self.all.get_mut(&key)
            && let Some((id, since)) = queue.in_flight.take_if(|(of, _)| *of == id)
        {
            queue.overlapped.push(OverlappedBatch { id, since, held: Vec::new(), footprint });
            self.is_due = true;
        }
    }

    /// Records that a batch of `steps` steps has begun to commit. All its keys are known now, so the next
    /// batch may overlap it.
    pub(super) fn record_commit(&mut self, env: &Env, key: BatchKey, id: u64, steps: usize) {
        if let Some(queue) =
            self.all.get_mut(&key).filter(|_| key.home.is_some() && steps <= OVERLAP_STEPS_MAX)
            && queue.in_flight.is_some_and(|(of, _)| of == id)
        {
            let nearest = env.round_trips().min().unwrap_or_default();
            queue.overlap_at = Some(env.now() + (nearest / OVERLAPS_MAX).max(OVERLAP_AFTER_MIN));
        }
    }

    /// Records that a batch has got its locks. `contended` is the batch's footprint if it had to queue for
    /// them.
    pub(super) fn record_locks(&mut self, now: Time, key: BatchKey, contended: Option<Footprint>) {
        self.all
            .entry(key)
            .and_modify(|queue| queue.contended = contended.map(|it| (it, now + CONTENDED_FOR)));
    }

    /// Whether an attempt of these steps without locks would probably end in a conflict.
    pub(super) fn expects_conflict(&self, key: BatchKey, steps: &[Step]) -> bool {
        self.all
            .get(&key)
            .and_then(|queue| queue.contended.as_ref())
            .is_some_and(|(keys, _)| keys.overlaps(steps))
    }

    /// Records that a batch has ended.
    pub(super) fn release(&mut self, key: BatchKey, id: u64) {
        if let Some(queue) = self.all.get_mut(&key) {
            queue.release(|of, _| of == id);
        }
        self.is_due = true;
    }

    /// Stops waiting for slow batches, and forgets old contention.
    pub(super) fn tick(&mut self, now: Time, raft: &MultiRaft, split_after: Duration) {
        let is_outage = !self.all.is_empty() && raft.leaders().leaderless_shards().next().is_some();
        let wait_max = if is_outage { OUTAGE_WAIT_MAX } else { split_after };
        for queue in self.all.values_mut() {
            self.is_due |= queue.release(|_, since| now.since(since) >= wait_max);
            self.is_due |= queue.contended.take_if(|(_, until)| *until <= now).is_some();
        }
    }

    /// When a batch may next be overlapped.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.all.values().filter_map(|queue| Some(queue.next_overlap()?.1)).min()
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }
}

impl Coordinator {
    /// Overlaps the batches whose commit takes a while, so that waiting runs on other keys can pass them.
    pub(super) fn overlap_batches(&mut self, now: Time) {
        let next =
            self.occ.batch_queues.all.iter().filter_map(|(key, queue)| Some((*key, queue.next_overlap()?)));
        for (key, (id, _)) in Vec::from_iter(next.filter(|(_, (_, at))| *at <= now)) {
            base::mark!("batches_overlap");
            let footprint = self.occ.txns.get(&id).map(|txn| Footprint::of(txn)).unwrap_or_default();
            self.occ.batch_queues.overlap(key, id, footprint);
        }
    }

    /// Adds waiting runs to batch `id` if the batch has locked all their keys. In a later batch, these runs
    /// would have to queue for the same locks again.
    pub(super) fn share_locks(&mut self, env: &mut Env, key: BatchKey, id: u64) {
        let queue = self.occ.batch_queues.all.get_mut(&key);
        let batch = queue.and_then(|queue| queue.overlapped.iter_mut().find(|it| it.id == id));
        let Some((batch, txn)) = batch.zip(self.occ.txns.get(&id)) else { return };
        let is_locked = |step: &Step| {
            let has_key =
                |key| txn.read_plan.keys.contains_key(&(step.request.database, Bytes::copy_from_slice(key)));
            step.keys().into_iter().all(has_key)
        };
        let mut steps = txn.steps.len();
        let runs = Vec::from_iter(batch.held.extract_if(.., |run| {
            let joins = steps < STEPS_MAX && run.steps.iter().all(is_locked);
            steps += if joins { run.steps.len() } else { 0 };
            joins
        }));
        self.assign_runs(env, id, key, &runs);
        self.occ.txns.entry(id).and_modify(|txn| txn.add_runs(runs));
    }

    /// Starts a batch in every batch queue that has requests and no batch in flight.
    pub(super) fn start_batches(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if !std::mem::take(&mut self.occ.batch_queues.is_due) {
            return;
        }
        let mut batches = Vec::new();
        self.occ.batch_queues.all.retain(|key, queue| {
            let runs = if queue.in_flight.is_none() { queue.take_runs(raft, *key) } else { Vec::new() };
            if !runs.is_empty() {
                self.occ.last_id += 1;
                queue.in_flight = Some((self.occ.last_id, io.env.now()));
                queue.overlap_at = None;
                batches.push((self.occ.last_id, *key, runs));
            }
            queue.in_flight.is_some() || !queue.overlapped.is_empty() || queue.contended.is_some()
        });
        for (id, key, runs) in batches {
            self.start_batch(io, raft, id, key, runs);
        }
    }
}
