//! The sizes of reads, and which forwarded ones wait for memory (`docs/decisions/0060-large-requests.md`).

use super::Replica;
use crate::groups::MultiRaft;
use crate::shared::Context;
use base::database::Database;
use command::{Flags, Spec, id, work};
use env::Env;
use env::request::Waiter;
use env::wire::{ForwardOp, ForwardRequest};
use shard::StateMachine;
use shard::op::{Invocation, Op, decode_op};

/// The assumed size of a range of a large value, if only its command can tell how long it is.
const RANGE_BYTES: u64 = 32 << 10;

/// A gateway's estimate of a read's reply.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadSize {
    /// About the bytes that it returns of the keys with a local replica.
    pub bytes: u64,
    /// The number of those keys.
    pub known_keys: u64,
    /// The number of the others.
    pub unknown_keys: u64,
    /// The number of the known ones of which it returns a range, which may be far longer than assumed.
    pub range_keys: u64,
    /// Whether a value is cold at this node.
    pub is_cold: bool,
}

impl ReadSize {
    /// The number of keys whose values may make the reply large.
    pub fn keys(self) -> u64 {
        self.known_keys + self.unknown_keys
    }

    /// Whether the reply may be far larger than `bytes`.
    pub fn is_guessed(self) -> bool {
        self.unknown_keys + self.range_keys > 0
    }

    /// What its ranges add to `bytes`, if each has this size.
    pub fn range_bytes_beyond(self, each: u64) -> u64 {
        self.range_keys * each.saturating_sub(RANGE_BYTES)
    }
}

impl std::ops::AddAssign for ReadSize {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.known_keys += other.known_keys;
        self.unknown_keys += other.unknown_keys;
        self.range_keys += other.range_keys;
        self.is_cold |= other.is_cold;
    }
}

impl MultiRaft {
    /// Estimates a read's reply by the values that this node has.
    #[inline]
    pub fn estimate_read(&mut self, command: &Invocation<'_>) -> ReadSize {
        let mut size = ReadSize::default();
        for key in returned_keys(command) {
            let Some(Replica { machine, .. }) = self.replica_mut(self.view.group_of(command.database, key))
            else {
                size.unknown_keys += 1;
                continue;
            };
            let is_cold = machine.keyspace().is_some_and(|it| it.is_cold(command.database, key));
            let bytes = reply_bytes_at(machine, command, key).unwrap_or(0);
            let range_keys = u64::from(is_long_range(command.spec, bytes));
            size += ReadSize { bytes, known_keys: 1, unknown_keys: 0, range_keys, is_cold };
        }
        size
    }
}

/// Whether a command's reply may be as large as the values that it names.
#[inline]
pub fn returns_values(spec: &Spec) -> bool {
    returns_whole_values(spec) || spec.is_readonly() && !spec.flags.has(Flags::FAST)
}

#[inline]
fn returns_whole_values(spec: &Spec) -> bool {
    matches!(spec.id, id::GET | id::MGET | id::GETEX | id::GETDEL | id::GETSET)
}

/// The keys whose values may make a command's reply large.
#[inline]
fn returned_keys<'a>(command: &Invocation<'a>) -> impl Iterator<Item = &'a [u8]> {
    let Invocation { spec, args, .. } = command;
    let keys = returns_values(spec).then(|| spec.keys(args));
    keys.into_iter().flatten().take(if returns_whole_values(spec) { usize::MAX } else { 1 })
}

#[inline]
fn reply_bytes_at(machine: &mut StateMachine, command: &Invocation<'_>, key: &[u8]) -> Option<u64> {
    let Invocation { spec, database, ref args, .. } = *command;
    let (time, is_cold) = (machine.time(), work::may_walk(spec) && machine.is_cold_command(command));
    // A view would create the database.
    let db = machine.keyspace_mut().filter(|it| it.len(database) > 0)?.database(database, time);
    let bytes = db.key_info(key)?.memory_bytes;
    Some(match work::may_walk(spec) {
        true if is_cold => bytes,
        true => work::walked_bytes(spec, args, &db),
        false if returns_whole_values(spec) => bytes,
        false => bytes.min(RANGE_BYTES),
    })
}

/// Whether `bytes` of `reply_bytes_at` are only assumed.
#[inline]
fn is_long_range(spec: &Spec, bytes: u64) -> bool {
    bytes == RANGE_BYTES && !work::may_walk(spec) && !returns_whole_values(spec)
}

/// About the bytes of resident values that an operation returns, and whether that may be far too low. Cold
/// values have their own queue.
pub(super) fn resident_reply_bytes(machine: &mut StateMachine, op: &Op<'_>) -> (u64, bool) {
    let (mut bytes, mut has_range) = (0, false);
    for command in op.commands() {
        for key in returned_keys(command) {
            if machine.keyspace().is_some_and(|it| !it.is_cold(command.database, key)) {
                let more = reply_bytes_at(machine, command, key).unwrap_or(0);
                (bytes, has_range) = (bytes + more, has_range || is_long_range(command.spec, more));
            }
        }
    }
    (bytes, has_range)
}

/// Whether a query may return many bytes of resident values. That of a script is judged by the whole values.
pub(super) fn is_large(machine: &mut StateMachine, env: &Env, op: &Op<'_>) -> bool {
    let (mut bytes, has_range) = resident_reply_bytes(machine, op);
    if let (Op::Fetch(..) | Op::Evaluate(_), Some(keyspace)) = (op, machine.keyspace()) {
        machine.visit_needed_keys(op, false, &mut |database, key| {
            bytes +=
                keyspace.value_bytes(database, key).filter(|_| !keyspace.is_cold(database, key)).unwrap_or(0);
        });
    }
    has_range || env.is_large_read(bytes)
}

/// Whether a request is a large read whose reply would join a full link. It then waits in its session.
#[inline]
pub(crate) fn awaits_link(machine: &mut StateMachine, env: &Env, request: &ForwardRequest) -> bool {
    let ForwardOp::Read { query, .. } = &request.body else { return false };
    env.is_link_full(request.session.node)
        && decode_op(&mut &query[..]).is_ok_and(|op| is_large(machine, env, &op))
}

/// Whether a forwarded read that is due now must be repeated by its gateway. In its session it would make
/// the others wait for the disk, or it has left that for a place in the log.
#[inline]
pub(super) fn lacks_memory(machine: &mut StateMachine, cx: &Context, waiter: Waiter, op: &Op<'_>) -> bool {
    let Waiter::Forwarded { session, .. } = waiter else { return false };
    // A client's read may have later commands behind it by now, and would then fail.
    let is_of_script = matches!(op, Op::Fetch(..) | Op::Evaluate(_));
    is_of_script && cx.env.is_link_full(session.node) && is_large(machine, cx.env, op)
        || cx.shared.values.has_too_many_copies(cx.env) && cx.env.is_large_read(machine.cold_read_copies(op))
}
