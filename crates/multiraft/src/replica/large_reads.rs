//! Estimates the sizes of reads, and decides which forwarded reads must wait for memory
//! (`docs/decisions/0060-memory.md`).

use super::Replica;
use crate::peek::Peeker;
use crate::shared::Context;
use base::database::Database;
use command::{Spec, id, work};
use env::Env;
use env::request::Waiter;
use env::wire::{ForwardOp, ForwardRequest};
use shard::StateMachine;
use shard::op::{Invocation, Op, decode_op};

/// The assumed size of a range of a large value, if only executing the command can tell the real size.
const RANGE_BYTES: u64 = 32 << 10;

/// An estimate of the size of a read's reply.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadSize {
    /// The approximate bytes that the read returns for the keys that have a local replica.
    pub bytes: u64,
    /// The number of the read's keys that have a local replica.
    pub known_keys: u64,
    /// The number of the read's keys that have no local replica.
    pub unknown_keys: u64,
    /// The number of known keys of which the read returns a range. A range may be far longer than assumed.
    pub range_keys: u64,
    /// Whether a value is cold at this node.
    pub is_cold: bool,
}

impl ReadSize {
    /// The number of keys whose values may make the reply large.
    pub fn keys(self) -> u64 {
        self.known_keys + self.unknown_keys
    }

    /// Whether the read is large, and so takes turns with other large reads.
    pub(super) fn is_large(self, env: &Env) -> bool {
        self.range_keys > 0 || env.is_large_read(self.bytes)
    }

    /// By how much the read's ranges exceed what `bytes` assumes, if each range has `each` bytes.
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

impl Peeker<'_> {
    /// Estimates a read's reply by the values that this node has.
    #[inline]
    pub fn estimate_read(&mut self, command: &Invocation<'_>) -> ReadSize {
        let mut size = ReadSize::default();
        for key in returned_keys(command) {
            let Some(Replica { machine, .. }) =
                self.replicas.wake(self.shared, self.view.group_of(command.database, key))
            else {
                size.unknown_keys += 1;
                continue;
            };
            let is_cold = machine.keyspace().is_some_and(|it| it.is_cold(command.database, key));
            size += ReadSize { known_keys: 1, is_cold, ..size_at(machine, command, key).unwrap_or_default() };
        }
        size
    }
}

/// Whether a command's reply may be as large as the values that it names.
#[inline]
pub fn returns_values(spec: &Spec) -> bool {
    returns_whole_values(spec) || spec.is_readonly() && !command::is_bounded(spec, &[])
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

/// The estimated size of a command's reply for one key, or `None` if the key doesn't exist.
#[inline]
fn size_at(machine: &mut StateMachine, command: &Invocation<'_>, key: &[u8]) -> Option<ReadSize> {
    let Invocation { spec, database, ref args, .. } = *command;
    let (time, is_cold) = (machine.time(), work::may_walk(spec) && machine.is_cold_command(command));
    // A view would create the database.
    let db = machine.keyspace_mut().filter(|it| it.len(database) > 0)?.database(database, time);
    let bytes = db.key_info(key)?.unpacked_bytes;
    let (bytes, range_keys) = match work::may_walk(spec) {
        true if is_cold => (bytes, 0),
        true => (work::walked_bytes(spec, args, &db), 0),
        false if returns_whole_values(spec) || bytes < RANGE_BYTES => (bytes, 0),
        false => (RANGE_BYTES, 1),
    };
    Some(ReadSize { bytes, range_keys, ..ReadSize::default() })
}

/// The estimated size of an operation's reply, cold values included.
pub(super) fn whole_size(machine: &mut StateMachine, op: &Op<'_>) -> ReadSize {
    size_of_values(machine, op, true)
}

fn size_of_values(machine: &mut StateMachine, op: &Op<'_>, with_cold: bool) -> ReadSize {
    let mut size = ReadSize::default();
    let woken = if let Op::Wakeup { invocation, .. } = op { Some(invocation) } else { None };
    for command in op.commands().iter().chain(woken) {
        for key in returned_keys(command) {
            let is_cold = machine.keyspace().is_some_and(|it| it.is_cold(command.database, key));
            if with_cold || !is_cold {
                size += ReadSize { is_cold, ..size_at(machine, command, key).unwrap_or_default() };
            }
        }
    }
    size
}

/// Whether a query may return many bytes of resident values. A script's query counts with the whole values.
fn is_large(machine: &mut StateMachine, env: &Env, op: &Op<'_>) -> bool {
    // Cold values have their own queue.
    let mut size = size_of_values(machine, op, false);
    if let (Op::Fetch(..) | Op::Evaluate(_), Some(keyspace)) = (op, machine.keyspace()) {
        machine.visit_needed_keys(op, false, &mut |database, key| {
            size.bytes +=
                keyspace.value_bytes(database, key).filter(|_| !keyspace.is_cold(database, key)).unwrap_or(0);
        });
    }
    size.is_large(env)
}

/// Whether a request is a large read whose reply would join a full link. Such a read waits in its session.
#[inline]
pub(crate) fn awaits_link(machine: &mut StateMachine, env: &Env, request: &ForwardRequest) -> bool {
    let ForwardOp::Read { query, .. } = &request.body else { return false };
    env.is_link_full(request.session.node)
        && decode_op(&mut &query[..]).is_ok_and(|op| is_large(machine, env, &op))
}

/// Whether a forwarded read that is due now lacks memory, and so must be repeated by its gateway. The read
/// can't wait in its session: it would make the session's other requests wait for the disk, or it has already
/// left the session for a place in the log.
#[inline]
pub(super) fn lacks_memory(
    machine: &mut StateMachine,
    cx: &mut Context,
    waiter: Waiter,
    op: &Op<'_>,
) -> bool {
    let Waiter::Forwarded { session, .. } = waiter else { return false };
    // Only a script's read is repeated for a full link. A client's read may have later commands behind it by
    // now, and would then fail.
    let is_of_script = matches!(op, Op::Fetch(..) | Op::Evaluate(_));
    let fills_link = is_of_script && cx.env.is_link_full(session.node) && is_large(machine, cx.env, op);
    // Admit an extra read despite the full link. Otherwise clients' replies could fill the link again before
    // every repetition.
    fills_link && !cx.env.admit_extra_read(session.node)
        || cx.shared.values.has_too_many_copies(cx.env) && cx.env.is_large_read(machine.cold_read_copies(op))
}
