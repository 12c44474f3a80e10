//! The lock set of an operation, and the encoding of a shard's part of a cross-shard transaction.
//!
//! A lock covers one key, or this shard's part of a database if the operation accesses all of it.

use crate::op::{FetchLevel, Invocation, Op, Transaction, WriteSet, decode_op, encode_op};
use base::{DatabaseId, MappingEpoch, OrdSet};
use bytes::Bytes;
use command::Scope;
use twophase::{Check, Lock, Locks, Mode, Part};

/// A key in a database.
pub type DatabaseKey = (DatabaseId, Bytes);

/// The condition under which a shard accepts its part of a cross-shard transaction. It is the first byte of
/// `twophase::Prepare::operations`, specified in `docs/formats/operations.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitCondition {
    /// All commands are executed; one that fails doesn't stop the others.
    Always,
    /// If a command replies 0, the transaction aborts with that reply (MSETNX, MSETEX).
    AllOrNone,
    /// Nothing is executed; the remaining bytes are the client's error reply.
    Reject,
    /// Like [`CommitCondition::Always`], for a batch of transactions: rejected if the replies exceed
    /// `BATCH_REPLIES_BYTES_MAX`.
    Batch,
    /// If a command replies with an error, the transaction aborts (the commands that a job has emitted).
    NoErrors,
}

/// The limit on the replies of a batch of transactions on one shard. All replicas store these replies, and
/// they travel as one message, whose size must not grow with the number of clients.
pub const BATCH_REPLIES_BYTES_MAX: usize = 4 << 20;

/// The rejection of a batch whose replies exceed `BATCH_REPLIES_BYTES_MAX`. The gateway divides the batch.
pub const BATCH_TOO_LARGE: &[u8] = b"-TRYAGAIN one by one\r\n";

impl CommitCondition {
    const fn code(self) -> u8 {
        match self {
            CommitCondition::Always => 1,
            CommitCondition::AllOrNone => 2,
            CommitCondition::Reject => 3,
            CommitCondition::Batch => 4,
            CommitCondition::NoErrors => 5,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        [Self::Always, Self::AllOrNone, Self::Reject, Self::Batch, Self::NoErrors]
            .into_iter()
            .find(|condition| condition.code() == code)
    }
}

/// Calls `visit` for every lock that an operation needs. Stops and returns false as soon as `visit` does.
pub fn visit_locks<'a>(
    op: &Op<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    match op {
        Op::Command(invocation) | Op::Wakeup { invocation, .. } | Op::Watch(invocation) => {
            visit_command(invocation, visit)
        }
        Op::Transaction(transaction) => visit_transaction(transaction, visit),
        Op::Fetch(wanted, _) => wanted.iter().all(|wanted| {
            wanted.level == FetchLevel::LockedValue || visit(wanted.database, Some(wanted.key), Mode::Shared)
        }),
        Op::Evaluate(evaluation) => visit_transaction(&evaluation.transaction, &mut |database, key, _| {
            visit(database, key, Mode::Shared)
        }),
        Op::Scan { database, .. } => visit(*database, None, Mode::Shared),
        Op::Drop(database) | Op::Fence { database, .. } => visit(*database, None, Mode::Exclusive),
        // Wait for prepared transactions: they emit keyspace events at their commit, with the old database
        // numbers.
        Op::FenceMapping(_, databases) => {
            databases.iter().all(|database| visit(*database, None, Mode::Exclusive))
        }
        // An `Execute` needs the locks of the uploaded operation, which only the shard can look up.
        Op::Upload(_) => true,
        // Expiry and eviction check locks key by key when they are applied.
        Op::Catalog(_)
        | Op::Expire(_)
        | Op::Tick
        | Op::Evict(_)
        | Op::Txn(_)
        | Op::Crdt(_)
        | Op::Reject(_)
        | Op::Jobs(_)
        | Op::Accumulator(_)
        | Op::RaiseRevisions(_)
        | Op::Digest(_)
        | Op::Time(_)
        | Op::Split(_)
        | Op::Search(_)
        | Op::Settle(_) => true,
    }
}

fn visit_transaction<'a>(
    transaction: &Transaction<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    transaction.watched.iter().all(|watched| visit(watched.database, Some(watched.key), Mode::Shared))
        && transaction.listings.iter().all(|listing| visit(listing.command.database, None, Mode::Shared))
        && transaction.commands.iter().all(|command| visit_command(command, visit))
        && transaction.write_set.iter().flat_map(WriteSet::mutations).all(|mutation| {
            mutation.written_keys().all(|(database, key)| visit(database, Some(key), Mode::Exclusive))
        })
}

fn visit_command<'a>(
    invocation: &Invocation<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    let Invocation { spec, database, target, args, .. } = invocation;
    // A write locks all its keys exclusively: every changed key needs an undo record, and some specs flag
    // changed keys as read-only (XREADGROUP).
    let mode = if spec.is_write() { Mode::Exclusive } else { Mode::Shared };
    if spec.scope == Scope::Cluster {
        return visit(*database, None, mode);
    }
    let keys = spec.keys(args);
    let databases = || std::iter::once(*database).chain(*target);
    let named = databases().all(|database| keys.iter().all(|key| visit(database, Some(key), mode)));
    named && (spec.key_patterns(args).is_empty() || visit(*database, None, Mode::Shared))
}

/// The locks that a transaction's part names, sorted and without duplicates.
pub(crate) fn named_locks<'a>(transaction: &Transaction<'a>) -> Vec<(DatabaseId, Option<&'a [u8]>, Mode)> {
    let mut named = Vec::with_capacity(transaction.commands.len());
    visit_transaction(transaction, &mut |database, key, mode| {
        named.push((database, key, mode));
        true
    });
    named.sort_unstable();
    named.dedup();
    named
}

/// The locks of a transaction's part.
fn locks_of(transaction: &Transaction<'_>) -> Locks {
    let copied = |(database, key, mode): (_, Option<&[u8]>, _)| Lock {
        database,
        key: key.map(Bytes::copy_from_slice),
        mode,
    };
    Locks::new(named_locks(transaction).into_iter().map(copied))
}

/// Builds a shard's part of a read-write transaction.
pub fn write_part(condition: CommitCondition, mut transaction: Transaction<'_>) -> Part {
    let locks = locks_of(&transaction);
    let watched = std::mem::take(&mut transaction.watched);
    let copied: OrdSet<_> = transaction.write_set.iter().flat_map(WriteSet::copied_keys).collect();
    transaction.watched.extend(watched.iter().filter(|it| copied.contains(&(it.database, it.key))).copied());
    let checks = watched.iter().map(|watched| Check {
        database: watched.database,
        key: Bytes::copy_from_slice(watched.key),
        version: watched.version,
    });
    Part { locks, checks: checks.collect(), operations: encode(condition, transaction) }
}

/// Builds a shard's part of a read-only transaction. Watched versions are checked when it is read.
pub fn read_part(transaction: Transaction<'_>) -> Part {
    conditional_read_part(CommitCondition::Always, transaction)
}

/// Like `read_part`, but the shard accepts the part only under `condition`.
pub fn conditional_read_part(condition: CommitCondition, transaction: Transaction<'_>) -> Part {
    Part { locks: locks_of(&transaction), checks: Vec::new(), operations: encode(condition, transaction) }
}

/// Builds a part that only takes locks. `last_slot` and `epoch` are as in a `Transaction`.
pub fn freeze_part(locks: Locks, last_slot: Option<base::Slot>, epoch: MappingEpoch) -> Part {
    Part { locks, ..read_part(Transaction { last_slot, epoch, ..Transaction::default() }) }
}

/// Encodes a part that every shard rejects with `error`.
pub fn rejection(error: &[u8]) -> Bytes {
    let mut bytes = vec![CommitCondition::Reject.code()];
    bytes.extend_from_slice(error);
    bytes.into()
}

fn encode(condition: CommitCondition, transaction: Transaction<'_>) -> Bytes {
    let mut bytes = vec![condition.code()];
    encode_op(&mut bytes, &Op::Transaction(transaction));
    bytes.into()
}

/// The encoded `Op::Transaction` in a part's operations, unless the part is a rejection.
pub(crate) fn transaction_of(operations: &Bytes) -> Option<Bytes> {
    (CommitCondition::from_code(*operations.first()?)? != CommitCondition::Reject)
        .then(|| operations.slice(1..))
}

/// Decodes a part's operations.
pub fn decode(operations: &[u8]) -> Option<(CommitCondition, Transaction<'_>)> {
    let mut rest = operations.get(1..)?;
    match condition_of(operations)? {
        CommitCondition::Reject => Some((CommitCondition::Reject, Transaction::default())),
        condition => match decode_op(&mut rest).ok()? {
            Op::Transaction(transaction) if rest.is_empty() => Some((condition, transaction)),
            _ => None,
        },
    }
}

/// Decodes only the condition.
pub fn condition_of(operations: &[u8]) -> Option<CommitCondition> {
    CommitCondition::from_code(*operations.first()?)
}
