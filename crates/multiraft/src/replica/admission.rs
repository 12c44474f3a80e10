//! Admission control at the leader: the memory, disk and clock checks before a proposal.

use super::Replica;
use super::clock::ShardClock;
use super::large_parts::is_oversized_batch;
use super::proposals::Proposals;
use crate::memory::capacity::check_capacity;
use crate::memory::grants::least_allowance;
use crate::memory::offset_bytes;
use crate::shared::{Context, Shared};
use crate::values::entries::ReplicaValues;
use base::database::Database;
use base::meter::{Allowance, Overdraft};
use base::{DatabaseId, GroupId, OrdSet, UnixMillis};
use bytes::Bytes;
use catalog::memory::KEY_OVERHEAD_BYTES;
use catalog::state::databases::is_available;
use command::{Flags, Spec};
use env::Env;
use raft::Raft;
use shard::errors::RequestError;
use shard::op::upload::{Piece, UploadOp};
use shard::op::{Invocation, Op, Transaction};
use shard::{StateMachine, lock_set};
use twophase::Prepare;

/// The growth that each counter's baseline counts as in a flush, including the baseline's place in the delta.
const BASELINE_GROWTH_BYTES: usize = 200;

const NO_ROOM_FOR_FLUSH: &[u8] = b"-OOM nothing was flushed: the nodes must remember each flushed counter that \
    another node has incremented, and a memory cap leaves no room for so many. Delete keys in batches, or raise the cap\r\n";

/// The checks of a leader's next operation. An operation that passes reserves its memory in `proposals`.
pub(crate) struct Admission<'a> {
    pub(crate) group: GroupId,
    pub(crate) raft: &'a Raft,
    /// Mutable only because the view of a database is.
    pub(crate) machine: &'a mut StateMachine,
    pub(crate) values: &'a ReplicaValues,
    pub(super) clock: &'a ShardClock,
    pub(super) proposals: &'a mut Proposals,
}

impl Shared {
    /// Whether [`Admission::admit`] could reject anything. Usually it can't, and callers skip it.
    #[inline]
    pub(crate) fn needs_admission(&self, env: &Env) -> bool {
        self.memory.is_limited()
            || self.values.is_used_anywhere()
            || env.clock_skewed()
            || self.has_time_ahead
            || self.memory.must_check_capacity(env)
    }
}

impl Admission<'_> {
    /// Reserves memory for an operation about to be proposed, or returns the error that rejects it.
    pub(crate) fn admit(&mut self, cx: &mut Context, op: &Op<'_>) -> Result<(), RequestError> {
        if cx.shared.values.is_used_anywhere() {
            let is_undoable = cx.shared.memory.may_grant(cx.env) && self.machine.may_need_undo(op);
            self.check_values(&cx.shared.values, op, is_undoable.then_some(1))?;
        }
        if let Op::Upload(UploadOp::Execute(id)) = op {
            return self.admit_uploaded(cx, *id);
        }
        if self.clock.lacks_time_for(self.raft, self.machine, cx.env, op) {
            return Err(RequestError::UnknownTime);
        }
        self.check_flushes(cx, op)?;
        let resent = self.check_deltas(cx, op)?;
        let Some(mut bytes) = growth_of(op) else {
            let bytes = self.check_exempt(cx, op)?;
            self.proposals.reserve(cx, bytes, resent);
            return Ok(());
        };
        // Like any other write, an upload is checked against `maxmemory` only once, at its first piece.
        let is_reserved = matches!(op, Op::Upload(UploadOp::Piece(Piece { offset: 1.., .. })));
        let group = self.group;
        let is_on_all_nodes =
            self.raft.id().is_local() && growing_databases(op).into_iter().any(is_available);
        if cx.shared.memory.is_full((!is_on_all_nodes).then_some(group)) && !is_reserved {
            return Err(RequestError::OutOfMemory);
        }
        let budgeted = if cx.shared.memory.has_budgets() { growing_databases(op) } else { OrdSet::new() };
        budgeted.iter().try_for_each(|database| cx.shared.memory.check_budget(group, *database))?;
        if cx.shared.memory.must_check_capacity(cx.env) {
            let (gap, computed) = (self.unmetered_gap_bytes(cx, op), computed_bytes(self.machine, op));
            check_capacity(self.raft, cx, op, bytes + gap + computed)?;
            bytes += computed;
        }
        self.proposals.reserve(cx, bytes, resent);
        cx.shared.memory.add_pending(group, None, bytes, 0);
        budgeted.into_iter().for_each(|database| self.proposals.charge(cx, database, bytes, 0));
        Ok(())
    }

    /// Checks and reserves memory for one shard's part of a cross-shard transaction.
    pub(super) fn admit_part(&mut self, cx: &mut Context, prepare: &Prepare) -> Result<(), RequestError> {
        let Some((condition, part)) = lock_set::decode(&prepare.operations) else { return Ok(()) };
        let op = Op::Transaction(part);
        if is_oversized_batch(self.machine, cx.env, condition, &op) {
            base::mark!("oversized_batch_refused");
            return Err(RequestError::Other(lock_set::BATCH_TOO_LARGE.into()));
        }
        if cx.shared.values.is_used_anywhere() {
            self.check_values(&cx.shared.values, &op, Some(prepare.participants.len()))?;
        }
        self.admit(cx, &op)
    }

    fn least_allowance(&self, cx: &Context) -> Option<Allowance> {
        least_allowance(self.group, self.raft, self.machine, cx)
    }

    /// Checks that a flush of an available database fits into memory. A flush leaves a baseline for each
    /// counter that another node has incremented, and a baseline takes more memory than its counter, on every
    /// node.
    pub(super) fn check_flushes(&self, cx: &Context, op: &Op<'_>) -> Result<(), RequestError> {
        let Some((store, keyspace)) = self.machine.crdt_parts() else { return Ok(()) };
        let mut flushes = op.commands().iter().filter(|command| command.is_flush()).peekable();
        let Some(least) = flushes.peek().and_then(|_| self.least_allowance(cx)) else {
            return Ok(());
        };
        let databases = flushes.flat_map(|flush| match flush.spec.id {
            command::id::FLUSHALL => keyspace.database_ids(),
            _ => vec![flush.database],
        });
        let counters =
            OrdSet::from_iter(databases).into_iter().map(|it| store.count_foreign_counters(it, keyspace));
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
        let Some(least) = self.raft.id().is_local().then(|| self.least_allowance(cx)).flatten() else {
            return Ok(0);
        };
        let bytes = writes.resent_bytes(|database, key| stored_bytes(self.machine, database, key));
        let allowed_bytes = least.growth_bytes / cx.env.available_growth_parts();
        check_growth(bytes, allowed_bytes)?;
        let pending: u64 = self.proposals.memory().map(|it| it.resent).sum();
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
        let bytes = writes.stored_bytes().saturating_add(computed_bytes(self.machine, op));
        check_growth(bytes, allowance.growth_bytes)
            .inspect_err(|_| base::mark!("exempt_write_set_refused"))?;
        Ok(bytes)
    }

    /// The padding of SETBIT or SETRANGE that the leader must make room for before it logs an operation. If
    /// the entry carries a memory allowance (a grant), the padding counts against that allowance instead, so
    /// that a command which doesn't fit fails alone and evicts nothing.
    pub(crate) fn unmetered_gap_bytes(&mut self, cx: &Context, op: &Op<'_>) -> u64 {
        let bytes = gap_bytes(self.machine, op);
        if bytes > 0 && cx.shared.memory.may_grant(cx.env) && self.least_allowance(cx).is_some() {
            0
        } else {
            bytes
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
                self.proposals.mark_removing(cx, (*database, Bytes::copy_from_slice(key)), bytes);
            }
        }
    }
}

impl Replica {
    #[inline]
    pub(crate) fn admission(&mut self) -> Admission<'_> {
        let Self { group, raft, machine, values, clock, proposals, .. } = self;
        Admission { group: *group, raft, machine, values, clock, proposals }
    }

    /// The number of keys that this replica has evicted.
    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Whether this replica is serving and not backing off.
    pub(crate) fn may_evict(&self, env: &Env) -> bool {
        env.now() >= self.backoff_until && self.is_serving()
    }

    /// Counts the evictions just applied. Every replica evicts the same keys, so only the leader reports
    /// them.
    pub(super) fn count_evicted(&mut self, env: &mut Env) {
        let Some(keyspace) = self.machine.keyspace_mut() else { return };
        let evicted = keyspace.take_evicted();
        if self.raft.is_leader() {
            env.counters_mut().evicted += evicted;
            self.evicted += evicted;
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
pub(crate) fn growing_databases(op: &Op<'_>) -> OrdSet<DatabaseId> {
    let commands = op.commands().iter().filter(|command| command.spec.flags.has(Flags::DENYOOM));
    let effects = if let Op::Transaction(transaction) = op { transaction.write_set } else { None };
    let mutations = effects.iter().filter(|effects| effects.grows).flat_map(|effects| effects.mutations());
    commands.map(|command| command.database).chain(mutations.map(|mutation| mutation.database)).collect()
}

/// The estimated bytes that a command adds.
fn bytes_of(invocation: &Invocation<'_>) -> u64 {
    invocation.args.iter().map(|arg| arg.len() as u64).sum::<u64>() + KEY_OVERHEAD_BYTES
}

/// The bytes of padding that SETBIT or SETRANGE adds when it writes past the end of a string.
pub(crate) fn gap_bytes(machine: &mut StateMachine, op: &Op<'_>) -> u64 {
    // Take the largest gap, not the sum: a pipeline usually extends one string many times.
    op.commands().iter().map(|it| gap_bytes_of(machine, it.spec, it.database, &it.args)).max().unwrap_or(0)
}

pub(crate) fn gap_bytes_of(
    machine: &mut StateMachine,
    spec: &Spec,
    database: DatabaseId,
    args: &[&[u8]],
) -> u64 {
    let Some(bytes) = offset_bytes(spec, args) else { return 0 };
    let time = machine.time();
    let Some(keyspace) = machine.keyspace_mut() else { return 0 };
    let info = keyspace.database(database, time).key_info(args[1]);
    bytes.saturating_sub(info.map_or(0, |info| info.memory_bytes))
}

/// The bytes that a write set adds beyond its own size.
pub(crate) fn computed_bytes(machine: &StateMachine, op: &Op<'_>) -> u64 {
    let Op::Transaction(Transaction { write_set: Some(writes), .. }) = op else { return 0 };
    writes.implied_growth(|database, key| stored_bytes(machine, database, key))
}

/// The memory of a key; 0 if it is missing.
fn stored_bytes(machine: &StateMachine, database: DatabaseId, key: &[u8]) -> u64 {
    let found = machine.keyspace().and_then(|it| it.candidate(database, key, machine.time()));
    found.map_or(0, |it| it.memory_bytes)
}
