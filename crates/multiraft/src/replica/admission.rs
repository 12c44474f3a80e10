//! Admission control at the leader: the memory, disk and clock checks before a proposal, and the accounting
//! of memory that pending operations add or free.

use super::Replica;
use crate::memory::offset_bytes;
use crate::shared::{Context, Shared};
use base::database::Database;
use base::meter::Overdraft;
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use catalog::memory::KEY_OVERHEAD_BYTES;
use catalog::state::databases::is_available;
use command::{Flags, Spec};
use env::Env;
use shard::errors::RequestError;
use shard::lock_set::DatabaseKey;
use shard::op::upload::{Piece, UploadOp};
use shard::op::{Invocation, Op, Transaction};
use std::collections::{BTreeMap, BTreeSet};

/// The growth that each counter's baseline counts as in a flush, including the baseline's place in the delta.
const BASELINE_GROWTH_BYTES: usize = 200;

const NO_ROOM_FOR_FLUSH: &[u8] = b"-OOM nothing was flushed: the nodes must remember each flushed counter that \
    another node has incremented, and a memory cap leaves no room for so many. Delete keys in batches, or raise the cap\r\n";

/// One replica's admission state.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The memory effects of the open batch.
    pub(super) batch: PendingMemory,
    /// Keys whose removal is pending, so that no key is chosen twice.
    removing: BTreeMap<DatabaseId, BTreeSet<Bytes>>,
    /// The number of keys evicted while this replica led.
    evicted: u64,
}

/// The memory effects of operations that are batched or in flight.
#[derive(Debug, Default)]
pub(crate) struct PendingMemory {
    /// The estimated bytes that the operations add.
    pub(crate) growth: u64,
    /// The bytes of the keys that the operations evict or expire.
    pub(crate) freed: u64,
    /// The keys that the operations evict or expire.
    keys: Vec<DatabaseKey>,
    /// The bytes of stored values that the operations' write sets send to the peers again.
    resent: u64,
    /// The parts of `growth` and `freed` in each database that has a limit.
    pub(crate) of_databases: BTreeMap<DatabaseId, (u64, u64)>,
}

impl Admission {
    /// Whether a key's removal is pending.
    pub(crate) fn is_removing(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.removing.get(&database).is_some_and(|keys| keys.contains(key))
    }

    /// The number of keys whose removal is pending.
    pub(crate) fn removing_count(&self) -> u64 {
        self.removing.values().map(|keys| keys.len() as u64).sum()
    }

    /// Releases the accounting of operations that were applied, or never will be.
    pub(super) fn release(&mut self, done: PendingMemory) {
        for (database, key) in done.keys {
            if let Some(keys) = self.removing.get_mut(&database) {
                keys.remove(&key);
            }
        }
    }
}

impl Shared {
    /// Whether [`Replica::admit`] could reject anything. Usually it can't, and callers skip it.
    #[inline]
    pub(crate) fn needs_admission(&self, env: &Env) -> bool {
        self.memory.is_limited()
            || self.values.is_used_anywhere()
            || env.clock_skewed()
            || self.has_time_ahead
            || self.must_check_capacity(env)
    }
}

impl Replica {
    /// The number of keys that this replica has evicted.
    pub fn evicted(&self) -> u64 {
        self.admission.evicted
    }

    /// Reserves memory for an operation about to be proposed, or returns the error that rejects it.
    pub(crate) fn admit(&mut self, cx: &mut Context, op: &Op<'_>) -> Result<(), RequestError> {
        if cx.shared.values.is_used_anywhere() {
            let is_undoable = cx.shared.may_grant(cx.env) && self.machine.may_need_undo(op);
            self.check_values(&cx.shared.values, op, is_undoable.then_some(1))?;
        }
        if let Op::Upload(UploadOp::Execute(id)) = op {
            return self.admit_uploaded(cx, *id);
        }
        if self.lacks_time_for(cx.env, op) {
            return Err(RequestError::UnknownTime);
        }
        self.check_flushes(cx, op)?;
        let resent = self.check_deltas(cx, op)?;
        let Some(mut bytes) = growth_of(op) else {
            let bytes = self.check_exempt(cx, op)?;
            self.reserve(cx, bytes, resent);
            return Ok(());
        };
        // Like any other write, an upload is checked against `maxmemory` only once, at its first piece.
        let is_reserved = matches!(op, Op::Upload(UploadOp::Piece(Piece { offset: 1.., .. })));
        let group = self.group;
        let is_on_all_nodes = self.id().is_local() && growing_databases(op).into_iter().any(is_available);
        if cx.shared.memory.is_full((!is_on_all_nodes).then_some(group)) && !is_reserved {
            return Err(RequestError::OutOfMemory);
        }
        let budgeted = if cx.shared.memory.has_budgets() { growing_databases(op) } else { BTreeSet::new() };
        budgeted.iter().try_for_each(|database| cx.shared.memory.check_budget(group, *database))?;
        if cx.shared.must_check_capacity(cx.env) {
            let (gap, computed) = (self.unmetered_gap_bytes(cx, op), self.computed_bytes(op));
            self.check_capacity(cx, op, bytes + gap + computed)?;
            bytes += computed;
        }
        self.reserve(cx, bytes, resent);
        cx.shared.memory.add_pending(group, None, bytes, 0);
        for database in
            budgeted.into_iter().filter(|it| cx.shared.memory.add_pending(group, Some(*it), bytes, 0))
        {
            self.admission.batch.of_databases.entry(database).or_default().0 += bytes;
        }
        Ok(())
    }

    /// Reserves the growth of an operation that has passed all checks, and the bytes that it sends again.
    pub(super) fn reserve(&mut self, cx: &mut Context, growth: u64, resent: u64) {
        self.admission.batch.growth += growth;
        self.admission.batch.resent += resent;
        cx.shared.memory.pending_growth += growth;
    }

    /// Checks that a flush of an available database fits into memory. A flush leaves a baseline for each
    /// counter that another node has incremented, and a baseline takes more memory than its counter, on every
    /// node.
    pub(super) fn check_flushes(&self, cx: &Context, op: &Op<'_>) -> Result<(), RequestError> {
        let Some((store, keyspace)) = self.machine.crdt_parts() else { return Ok(()) };
        let mut flushes = op.commands().iter().filter(|command| command.is_flush()).peekable();
        let Some(least) = flushes.peek().and_then(|_| self.least_allowance(cx)) else { return Ok(()) };
        let databases = flushes.flat_map(|flush| match flush.spec.id {
            command::id::FLUSHALL => keyspace.database_ids(),
            _ => vec![flush.database],
        });
        let counters =
            BTreeSet::from_iter(databases).into_iter().map(|it| store.count_foreign_counters(it, keyspace));
        match counters.sum::<usize>() * BASELINE_GROWTH_BYTES > least.growth_bytes {
            true => Err(RequestError::Other(Bytes::from_static(NO_ROOM_FOR_FLUSH))),
            false => Ok(()),
        }
    }

    /// Checks the deltas of a script's writes to an available database, and returns the bytes that the deltas
    /// send again. A write set has no meter. So the leader limits all write sets in flight to the growth that
    /// it would grant to the commands of one entry.
    pub(super) fn check_deltas(&self, cx: &Context, op: &Op<'_>) -> Result<u64, RequestError> {
        let Op::Transaction(Transaction { write_set: Some(writes), .. }) = op else { return Ok(0) };
        let Some(least) = self.id().is_local().then(|| self.least_allowance(cx)).flatten() else {
            return Ok(0);
        };
        let bytes = writes.resent_bytes(|database, key| self.stored_bytes(database, key));
        let allowed_bytes = least.growth_bytes / cx.env.available_growth_parts();
        check_growth(bytes, allowed_bytes)?;
        let pending: u64 = self.pending_memory().map(|it| it.resent).sum();
        if bytes > 0 && pending + bytes > allowed_bytes as u64 {
            return Err(RequestError::MemoryBusy);
        }
        Ok(bytes)
    }

    /// Checks an operation that a full node doesn't refuse, and returns the bytes that it adds under a memory
    /// cap. As in Redis, a script that begins with a deletion is exempt, whatever it writes afterwards. A
    /// write set has no meter, so the leader limits it to the allowance that a metered command would have.
    pub(super) fn check_exempt(&self, cx: &Context, op: &Op<'_>) -> Result<u64, RequestError> {
        self.check_fixed_values(cx, op)?;
        let Op::Transaction(Transaction { write_set: Some(writes), .. }) = op else { return Ok(0) };
        let Some(allowance) = self.least_allowance(cx) else { return Ok(0) };
        let bytes = writes.stored_bytes().saturating_add(self.computed_bytes(op));
        check_growth(bytes, allowance.growth_bytes)
            .inspect_err(|_| base::mark!("exempt_write_set_refused"))?;
        Ok(bytes)
    }

    /// The bytes of padding that SETBIT or SETRANGE adds when it writes past the end of a string.
    pub(crate) fn gap_bytes(&mut self, op: &Op<'_>) -> u64 {
        // Take the largest gap, not the sum: a pipeline usually extends one string many times.
        op.commands().iter().map(|it| self.gap_bytes_of(it.spec, it.database, &it.args)).max().unwrap_or(0)
    }

    /// The padding of SETBIT or SETRANGE that the leader must make room for before it logs an operation. If
    /// the entry carries a memory allowance (a grant), the padding counts against that allowance instead, so
    /// that a command which doesn't fit fails alone and evicts nothing.
    pub(crate) fn unmetered_gap_bytes(&mut self, cx: &Context, op: &Op<'_>) -> u64 {
        let bytes = self.gap_bytes(op);
        if bytes > 0 && cx.shared.may_grant(cx.env) && self.least_allowance(cx).is_some() { 0 } else { bytes }
    }

    /// The bytes that a write set adds beyond its own size.
    pub(crate) fn computed_bytes(&self, op: &Op<'_>) -> u64 {
        let Op::Transaction(Transaction { write_set: Some(writes), .. }) = op else { return 0 };
        writes.implied_growth(|database, key| self.stored_bytes(database, key))
    }

    /// The memory of a key; 0 if it is missing.
    fn stored_bytes(&self, database: DatabaseId, key: &[u8]) -> u64 {
        let found = self.machine.keyspace().and_then(|it| it.candidate(database, key, self.machine.time()));
        found.map_or(0, |it| it.memory_bytes)
    }

    pub(crate) fn gap_bytes_of(&mut self, spec: &Spec, database: DatabaseId, args: &[&[u8]]) -> u64 {
        let Some(bytes) = offset_bytes(spec, args) else { return 0 };
        let time = self.machine.time();
        let Some(keyspace) = self.machine.keyspace_mut() else { return 0 };
        let info = keyspace.database(database, time).key_info(args[1]);
        bytes.saturating_sub(info.map_or(0, |info| info.memory_bytes))
    }

    /// The memory effects of each in-flight entry and of the open batch.
    pub(crate) fn pending_memory(&self) -> impl Iterator<Item = &PendingMemory> {
        self.inflight.iter().map(|inflight| &inflight.memory).chain([&self.admission.batch])
    }

    /// Whether this replica is serving and not backing off.
    pub(crate) fn may_evict(&self, env: &Env) -> bool {
        env.now() >= self.backoff_until && self.is_serving()
    }

    /// Records that the next operation removes a key of `bytes` bytes.
    pub(crate) fn mark_removing(&mut self, cx: &mut Context, (database, key): DatabaseKey, bytes: u64) {
        if self.admission.removing.entry(database).or_default().insert(key.clone()) {
            self.admission.batch.freed += bytes;
            self.admission.batch.keys.push((database, key));
            cx.shared.memory.add_pending(self.group, None, 0, bytes);
            if cx.shared.memory.add_pending(self.group, Some(database), 0, bytes) {
                self.admission.batch.of_databases.entry(database).or_default().1 += bytes;
            }
        }
    }

    /// Records that the next operation removes each of `keys` that has expired entirely.
    pub(super) fn mark_expired(
        &mut self,
        cx: &mut Context,
        keys: &[(DatabaseId, Box<[u8]>)],
        now: UnixMillis,
    ) {
        for (database, key) in keys {
            let Some(keyspace) = self.machine.keyspace() else { return };
            let Some(candidate) = keyspace.candidate(*database, key, now) else { continue };
            // In the other keys, only fields have expired.
            if candidate.deadline.is_some_and(|at| at <= now) {
                let bytes = candidate.memory_bytes;
                self.mark_removing(cx, (*database, Bytes::copy_from_slice(key)), bytes);
            }
        }
    }

    /// Counts the evictions just applied. Every replica evicts the same keys, so only the leader reports
    /// them.
    pub(super) fn count_evicted(&mut self, env: &mut Env) {
        let Some(keyspace) = self.machine.keyspace_mut() else { return };
        let evicted = keyspace.take_evicted();
        if self.raft.is_leader() {
            env.counters_mut().evicted += evicted;
            self.admission.evicted += evicted;
        }
    }
}

/// Refuses a growth that exceeds its allowance.
fn check_growth(bytes: u64, allowed_bytes: usize) -> Result<(), RequestError> {
    let overdraft = Overdraft { needed_bytes: bytes as usize, allowed_bytes };
    if overdraft.needed_bytes > allowed_bytes { Err(RequestError::of_overdraft(overdraft)) } else { Ok(()) }
}

/// The estimated bytes that an operation adds; `None` if it adds no data. An element that is handed to a
/// blocked command only moves. The first piece of an upload reserves the memory for all pieces.
pub(crate) fn growth_of(op: &Op<'_>) -> Option<u64> {
    if let Op::Upload(UploadOp::Piece(piece)) = op {
        return piece.grows.then_some(if piece.offset == 0 { piece.total_bytes as u64 } else { 0 });
    }
    let may_grow = |invocation: &Invocation<'_>| invocation.spec.flags.has(Flags::DENYOOM);
    let effects = if let Op::Transaction(transaction) = op { transaction.write_set } else { None };
    let grows = op.commands().iter().any(may_grow) || effects.is_some_and(|effects| effects.grows);
    grows.then(|| {
        op.commands().iter().map(bytes_of).sum::<u64>() + effects.map_or(0, |effects| effects.len() as u64)
    })
}

/// The databases to which an operation may add data.
pub(crate) fn growing_databases(op: &Op<'_>) -> BTreeSet<DatabaseId> {
    let commands = op.commands().iter().filter(|command| command.spec.flags.has(Flags::DENYOOM));
    let effects = if let Op::Transaction(transaction) = op { transaction.write_set } else { None };
    let mutations = effects.iter().filter(|effects| effects.grows).flat_map(|effects| effects.mutations());
    commands.map(|command| command.database).chain(mutations.map(|mutation| mutation.database)).collect()
}

/// The estimated bytes that a command adds.
fn bytes_of(invocation: &Invocation<'_>) -> u64 {
    invocation.args.iter().map(|arg| arg.len() as u64).sum::<u64>() + KEY_OVERHEAD_BYTES
}
