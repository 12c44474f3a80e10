//! Gives every local replica the search indexes that the catalog defines, and builds them in slices between
//! the node's other work. Followers build their indexes too, so that a new leader can search at once.

use crate::follower_reads::cuts::CutResult;
use crate::groups::{MultiRaft, Replicas};
use crate::shared::Shared;
use crate::submit::local_leader;
use base::{DatabaseId, Duration, GroupId, MappingEpoch, OrdMap, OrdSet, Slot, Time, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_consistent;
use catalog::view::CatalogView;
use env::api::{Level, LongWork};
use env::request::Waiter;
use env::{Env, Io};
use search::task::{Cancellation, Task, Work};
use search::{Definition, Fork, Schema};
use shard::StateMachine;
use shard::op::args_of;
use std::sync::Arc;

mod memory;
mod pins;
mod rebuilds;

use memory::Rationing;
use rebuilds::Established;

/// Converts `inline_work_bytes_max` to steps: this many bytes take about as long as one step of a search.
const BYTES_PER_STEP: u64 = 20;
/// A write indexes only this fraction of `inline_work_bytes_max` at once, since each word takes a lookup.
const BYTES_PER_INDEXED_BYTE: u64 = 8;

/// The pause after each slice of a build while the node has other work. A slice takes about a millisecond.
const BUSY_PAUSE: Duration = Duration::from_millis(2);
/// A node counts as busy for this long after a command, because the client is likely to send another.
const BUSY_FOR: Duration = Duration::from_millis(20);

const BUILDS_PAUSED: &str = "the search indexes aren't built any further, because this node's memory cap leaves no room for \
    them. Searches of an incomplete index get OOM. Drop an index, delete keys, or raise the cap";

/// The definitions, and the progress of the builds.
#[derive(Debug, Default)]
pub(crate) struct Indexing {
    /// The index definitions, by id. A definition is `None` if this release can't parse it.
    definitions: OrdMap<u64, Option<Definition>>,
    of_shards: Arc<[Definition]>,
    of_local_group: Arc<[Definition]>,
    /// The groups whose indexes have work.
    unfinished: OrdSet<GroupId>,
    next_slice_at: Time,
    /// Whether a slice has just run. The pause begins at the next flush, which knows when the slice has
    /// ended.
    has_run: bool,
    /// The node's count of commands at the last slice.
    commands: u64,
    busy_until: Time,
    rationing: Rationing,
    pins: pins::PinQuestions,
}

impl Indexing {
    pub(crate) fn deadline(&self) -> Option<Time> {
        (!self.unfinished.is_empty()).then_some(self.next_slice_at)
    }

    fn definitions_of(&self, is_local_group: bool) -> &Arc<[Definition]> {
        if is_local_group { &self.of_local_group } else { &self.of_shards }
    }

    fn newest_id(&self) -> u64 {
        self.definitions.last_key_value().map_or(0, |(id, _)| *id)
    }

    /// All parsed definitions.
    pub(crate) fn parsed_definitions(&self) -> impl Iterator<Item = &Definition> {
        self.definitions.values().flatten()
    }

    /// Whether an index covers a key.
    pub(crate) fn is_indexed(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.parsed_definitions().any(|it| it.database == database && it.schema.covers(key))
    }
}

/// The state of searches that the replicas share.
#[derive(Debug, Default)]
pub(crate) struct Searches {
    established: Established,
    /// The shards' parts of searches that run on another thread, and when each is cancelled.
    deadlines: Vec<(Time, Cancellation)>,
}

impl Searches {
    /// Cancels the shards' parts of searches that have run out of time.
    pub(crate) fn cancel_late(&mut self, now: Time) {
        self.deadlines.extract_if(.., |(deadline, _)| *deadline <= now).for_each(|(_, task)| task.cancel());
    }
}

/// A request to fork one index on one shard, with the slots and the epoch that the gateway's catalog has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForkRequest {
    database: DatabaseId,
    index: u64,
    last_slot: Slot,
    epoch: MappingEpoch,
}

impl ForkRequest {
    /// The requests for all shards of an index.
    pub(crate) fn all(view: &CatalogView, index: &Definition, epoch: MappingEpoch) -> Vec<(GroupId, Self)> {
        let (database, index) = (index.database, index.id);
        let request = |last_slot| Self { database, index, last_slot, epoch };
        view.slots_of(database).ranges().map(|(slots, group)| (group, request(slots.last))).collect()
    }

    pub(crate) fn is_possible(self, machine: &StateMachine) -> bool {
        machine.txns().allows(self.database, None, twophase::Mode::Shared)
            && machine.indexes().complete().any(|id| id == self.index)
    }

    pub(crate) fn execute(self, machine: &mut StateMachine, time: UnixMillis) -> Option<Fork> {
        let is_routed = machine.accepts_epoch(self.database, self.epoch);
        is_routed.then(|| machine.fork_index(self.database, self.index, self.last_slot, time))?
    }
}

/// The steps that a search may take on the engine's thread.
fn inline_steps(env: &Env) -> u64 {
    env.config().inline_work_bytes_max / BYTES_PER_STEP
}

/// Under a memory cap, a search with larger results runs on another thread, where few run at once.
const INLINE_BYTES_MAX: usize = 256 << 10;

impl Shared {
    /// Does a shard's part of a search, or else returns it as a task for another thread.
    pub(crate) fn try_search(&mut self, env: &Env, mut work: Work) -> Result<Bytes, Box<Task>> {
        self.try_inline(env, &mut work).ok_or_else(|| {
            // Time out before the gateway gives up, so that the client learns the cause.
            let limit = env.config().request_timeout * 4 / 5;
            let deadline = env.now() + work.timeout().map_or(limit, |it| it.min(limit));
            let own = |bytes, _| self.memory.turns.share_of(bytes, usize::MAX);
            let allowance = self.memory.allowance(env).map(|all| all.zip(all, own));
            let task = Box::new(Task::new(work).within(allowance));
            self.searches.deadlines.push((deadline, task.cancellation()));
            task
        })
    }

    /// The output of a search's work, unless that takes too long or too much memory for this thread.
    fn try_inline(&self, env: &Env, work: &mut Work) -> Option<Bytes> {
        let allowance = self.memory.fit_to_resident(env, self.memory.allowance(env));
        let bytes = allowance.map_or(usize::MAX, |it| it.work_bytes.min(INLINE_BYTES_MAX));
        work.try_within(inline_steps(env), bytes).map(Bytes::from)
    }

    /// Wakes a group after a read if it has indexes: the read may have made a pin, which takes memory and
    /// must expire.
    #[inline]
    pub(crate) fn wake_if_indexed(&mut self, group: GroupId, machine: &StateMachine) {
        if !machine.indexes().is_empty() {
            self.wake(group);
        }
    }
}

/// A handle that tells which indexes exist, and how far they are built.
#[derive(Clone, Copy)]
pub struct Indexes<'a> {
    indexing: &'a Indexing,
    searches: &'a Searches,
    replicas: &'a Replicas,
    view: &'a CatalogView,
}

/// A handle that defines and builds the replicas' indexes, and routes the questions about pinned forks.
pub(crate) struct Indexer<'a> {
    indexing: &'a mut Indexing,
    replicas: &'a mut Replicas,
    shared: &'a mut Shared,
    view: &'a CatalogView,
}

impl MultiRaft {
    /// The handle that changes the indexes.
    #[inline]
    pub(crate) fn indexer(&mut self) -> Indexer<'_> {
        let Self { indexing, replicas, shared, view, .. } = self;
        Indexer { indexing, replicas, shared, view }
    }

    /// The search indexes.
    pub fn indexes(&self) -> Indexes<'_> {
        let Self { indexing, shared, replicas, view, .. } = self;
        Indexes { indexing, searches: &shared.searches, replicas, view }
    }

    /// Forks an index on all its shards in one step. That requires that this node leads the shards, that it
    /// needs no round of heartbeats, and that no shard has a prepared write. As for a split local read, the
    /// forks show each transaction whole or not at all.
    pub fn fork_index(&mut self, io: &mut Io, index: &Definition, epoch: MappingEpoch) -> Option<Vec<Fork>> {
        let requests = ForkRequest::all(&self.view, index, epoch);
        let is_leased = requests.iter().all(|(group, _)| self.replicas.is_leased(io.env, *group));
        is_leased.then(|| self.fork_at_leaders(io, &requests))?
    }

    /// Like `fork_index`, but for several indexes, and for shards that need a round of heartbeats. Returns
    /// whether the indexes were forked. The forks come from `poll_cut` once the rounds are confirmed.
    pub fn fork_and_confirm<'a>(
        &mut self,
        io: &mut Io,
        waiter: Waiter,
        indexes: impl Iterator<Item = (&'a Definition, MappingEpoch)>,
    ) -> bool {
        let requests =
            Vec::from_iter(indexes.flat_map(|(index, epoch)| ForkRequest::all(&self.view, index, epoch)));
        let is_led = requests.iter().all(|(group, _)| self.is_serving(*group));
        let Some(forks) = is_led.then(|| self.fork_at_leaders(io, &requests)).flatten() else { return false };
        let result = CutResult { forks: forks.into_iter().enumerate().collect(), outcomes: Vec::new() };
        let confirm = |(group, _): &(GroupId, ForkRequest)| {
            let raft = &mut self.replicas.get_mut(*group)?.raft;
            Some((*group, self.shared.context(io).confirm(*group, raft)?))
        };
        match &Vec::from_iter(requests.iter().filter_map(confirm))[..] {
            [] => self.shared.follower_reads.cuts.report(waiter, Some(result)),
            rounds => self.shared.confirmations.hold_forks(io.env, waiter, result, rounds),
        }
        true
    }

    fn fork_at_leaders(&mut self, io: &mut Io, requests: &[(GroupId, ForkRequest)]) -> Option<Vec<Fork>> {
        let fork = |(group, request): &(GroupId, ForkRequest)| {
            let replica = local_leader(&mut self.replicas, &self.forwarders, *group)?;
            let time = replica.read_time(&mut self.shared.context(io), || true)?;
            request.execute(&mut replica.machine, time)
        };
        requests.iter().map(fork).collect()
    }

    /// Does a gateway's part of a search, and returns its output. Work that takes long runs on another thread
    /// instead: the output then goes to `waiter`, and the returned `Err` can cancel the work.
    pub fn run_search(&self, env: &mut Env, mut work: Work, waiter: Waiter) -> Result<Bytes, Cancellation> {
        self.shared.try_inline(env, &mut work).ok_or_else(|| {
            let task = Task::new(work).within(self.shared.memory.allowance(env));
            start_task(env, task, waiter)
        })
    }
}

impl<'a> Indexes<'a> {
    /// The parsed definition with this id.
    pub fn definition(&self, id: u64) -> Option<&'a Definition> {
        self.indexing.definitions.get(&id)?.as_ref()
    }
}

impl Indexer<'_> {
    /// Takes the definitions from the catalog.
    pub(crate) fn refresh(&mut self, env: &mut Env) {
        let Some(catalog) = self.replicas.catalog() else { return };
        let (table, known) = (catalog.indexes(), &self.indexing.definitions);
        let is_usable = |database| is_consistent(database) || self.view.databases.contains(&Some(database));
        let all = || table.all().filter(|(database, ..)| is_usable(*database));
        if all().count() == known.len() && all().all(|(.., record)| known.contains_key(&record.id)) {
            return;
        }
        let definitions: OrdMap<_, _> = all()
            .map(|(database, _, record)| {
                let schema = || Schema::parse(&args_of(&record.arguments)).ok().map(Arc::new);
                let parse = || schema().map(|schema| Definition { id: record.id, database, schema });
                (record.id, known.get(&record.id).map_or_else(parse, Clone::clone))
            })
            .collect();
        let parsed = definitions.values().flatten().cloned();
        let (of_shards, of_local_group): (Vec<_>, Vec<_>) = parsed.partition(|it| is_consistent(it.database));
        let indexing = &mut self.indexing;
        (indexing.definitions, indexing.of_shards, indexing.of_local_group) =
            (definitions, of_shards.into(), of_local_group.into());
        self.replicas.groups().for_each(|group| self.tick(env, group));
    }

    /// Brings a replica's indexes up to date with the definitions, and finds out whether they have work.
    pub(crate) fn tick(&mut self, env: &mut Env, group: GroupId) {
        let Some(replica) = self.replicas.get_mut(group) else { return };
        let Some((indexes, keyspace)) = replica.machine.indexes_mut() else { return };
        let indexing = &mut self.indexing;
        let definitions = indexing.definitions_of(group == self.view.local_group);
        let inline_bytes_max = (env.config().inline_work_bytes_max / BYTES_PER_INDEXED_BYTE) as usize;
        if indexes.define(definitions, keyspace, inline_bytes_max) | indexes.expire_pins(env.now()) {
            self.shared.wake(group);
        }
        indexes.ration(indexing.rationing.is_paused(), indexing.rationing.turn(), keyspace);
        if let Some(discarded) = indexes.take_discarded() {
            self.shared.memory.uncounted.insert(group);
            start_task(env, Task::new(Work::Free(discarded)), Waiter::None);
        }
        if indexes.has_work() && !keyspace.has_unvisited_keys() {
            indexing.unfinished.insert(group);
        }
        self.shared.memory.limit_indexes(env, group, &mut replica.machine);
    }

    /// Stops the builds when the node's memory is full, and resumes them when it has room again.
    #[inline]
    fn pause_builds_if_full(&mut self, env: &mut Env) {
        let is_full = !self.indexing.definitions.is_empty() && self.shared.memory.lacks_index_memory(env);
        let mut rationing = self.indexing.rationing;
        let oldest_behind =
            || self.replicas.iter().filter_map(|it| it.machine.indexes().oldest_behind()).min();
        if !rationing.update(env.now(), is_full, oldest_behind) {
            return;
        }
        self.indexing.rationing = rationing;
        if is_full && !std::mem::take(&mut self.indexing.unfinished).is_empty() {
            base::mark!("index_build_paused");
            env.log(Level::Error, BUILDS_PAUSED);
        }
        self.replicas.groups().for_each(|group| self.tick(env, group));
    }

    /// Runs one slice of the builds, if a slice is due. The indexes that searches wait for come first.
    #[inline]
    pub(crate) fn build(&mut self, env: &mut Env) {
        self.pause_builds_if_full(env);
        if self.indexing.deadline().is_none_or(|at| at > env.now()) {
            return;
        }
        let commands = std::mem::replace(&mut self.indexing.commands, env.counters().commands);
        if commands != env.counters().commands || !self.shared.dirty.is_empty() {
            self.indexing.busy_until = env.now() + BUSY_FOR;
        }
        let pauses = self.indexing.has_run && env.now() < self.indexing.busy_until;
        self.indexing.has_run = !pauses;
        self.indexing.next_slice_at = env.now() + if pauses { BUSY_PAUSE } else { Duration::ZERO };
        if pauses {
            return;
        }
        let mut groups: Vec<GroupId> = self.indexing.unfinished.iter().copied().collect();
        groups.sort_by_cached_key(|group| {
            self.replicas.get(*group).map(|it| (!it.machine.indexes().is_building(), !it.is_serving()))
        });
        let mut steps = (2 * inline_steps(env)).max(1) as usize;
        for group in groups {
            let has_work = self.replicas.get_mut(group).and_then(|it| it.machine.indexes_mut()).is_some_and(
                |(indexes, keyspace)| {
                    steps = steps.saturating_sub(indexes.work(keyspace, steps));
                    indexes.has_work() && !keyspace.has_unvisited_keys()
                },
            );
            self.shared.wake(group);
            self.shared.memory.uncounted.insert(group);
            if !has_work {
                self.indexing.unfinished.remove(&group);
            }
            if steps == 0 {
                break;
            }
        }
    }
}

fn start_task(env: &mut Env, task: Task, waiter: Waiter) -> Cancellation {
    let task = Box::new(task);
    let cancellation = task.cancellation();
    env.emit(LongWork::Search(waiter, task).into_effect(GroupId::META));
    cancellation
}
