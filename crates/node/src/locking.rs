//! Which keys an operation reads or changes, as transactions over several shards lock them: single keys, or a database in this shard
//! where all of it is looked at.

use crate::op::{Effects, Invocation, Op, Transaction, decode_op, encode_op};
use base::DatabaseId;
use bytes::Bytes;
use command::Place;
use twophase::{Check, Lock, Locks, Mode, Part};

/// A key in a database.
pub type KeyOf = (DatabaseId, Bytes);

/// How a shard takes its part of a transaction over several shards: the first byte of `twophase::Prepare::operations`, drawn in
/// `docs/formats/operations.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    /// The commands are carried out; one that fails stops none of the others.
    Each,
    /// If a command answers 0, nothing is done anywhere, and that is the answer (MSETNX, MSETEX).
    AllOrNone,
    /// Nothing is done; the rest are the bytes that the client is to hear.
    Refuse,
    /// As [`Manner::Each`], for several transactions at once: refused if the replies exceed [`BATCH_REPLIES_BYTES_MAX`].
    Batch,
}

/// A shard's replies are kept by all its copies and travel as one message, which mustn't grow with the number of clients.
pub(crate) const BATCH_REPLIES_BYTES_MAX: usize = 4 << 20;

impl Manner {
    const fn code(self) -> u8 {
        match self {
            Manner::Each => 1,
            Manner::AllOrNone => 2,
            Manner::Refuse => 3,
            Manner::Batch => 4,
        }
    }

    fn of_code(code: u8) -> Option<Self> {
        [Manner::Each, Manner::AllOrNone, Manner::Refuse, Manner::Batch]
            .into_iter()
            .find(|manner| manner.code() == code)
    }
}

/// Shows every lock that an operation needs. As long as `visit` says so, it goes on.
pub(crate) fn all<'a>(
    op: &Op<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    match op {
        Op::Command(invocation) | Op::Offered { invocation, .. } => of_command(invocation, visit),
        Op::Transaction(transaction) => of_transaction(transaction, visit),
        Op::Fetch(wanted) => {
            wanted.iter().all(|wanted| visit(wanted.database, Some(wanted.key), Mode::Shared))
        }
        Op::Walk { database, .. } => visit(*database, None, Mode::Shared),
        Op::Drop(database) | Op::Gate { database, .. } => visit(*database, None, Mode::Exclusive),
        // What has expired, or goes for room, is looked at key by key where it goes.
        Op::Meta(_)
        | Op::Expire(_)
        | Op::Tick
        | Op::Evict(_)
        | Op::Transactional(_)
        | Op::Word(_)
        | Op::Refusal(_) => true,
    }
}

fn of_transaction<'a>(
    transaction: &Transaction<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    transaction.watched.iter().all(|watched| visit(watched.database, Some(watched.key), Mode::Shared))
        && transaction.commands.iter().all(|command| of_command(command, visit))
        && transaction.effects.iter().flat_map(Effects::mutations).all(|mutation| {
            mutation.places().all(|(database, key)| visit(database, Some(key), Mode::Exclusive))
        })
}

fn of_command<'a>(
    invocation: &Invocation<'a>,
    visit: &mut impl FnMut(DatabaseId, Option<&'a [u8]>, Mode) -> bool,
) -> bool {
    let Invocation { spec, database, target, words, .. } = invocation;
    // Of a command that writes, all keys: what it has changed must be known to be taken back, and some specs say "read" of what is
    // changed all the same (XREADGROUP).
    let mode = if spec.is_write() { Mode::Exclusive } else { Mode::Shared };
    if spec.place == Place::Cluster {
        return visit(*database, None, mode);
    }
    let keys = spec.keys(words);
    let databases = || std::iter::once(*database).chain(*target);
    let named = databases().all(|database| keys.iter().all(|key| visit(database, Some(key), mode)));
    named && (spec.key_patterns(words).is_empty() || visit(*database, None, Mode::Shared))
}

/// The locks of a transaction's part.
pub(crate) fn locks_of(transaction: &Transaction<'_>) -> Locks {
    let mut named = Vec::with_capacity(transaction.commands.len());
    of_transaction(transaction, &mut |database, key, mode| {
        named.push((database, key, mode));
        true
    });
    // Before anything is copied: a long transaction often names the same keys again and again.
    named.sort_unstable();
    named.dedup();
    let copied = |(database, key, mode): (_, Option<&[u8]>, _)| Lock {
        database,
        key: key.map(Bytes::copy_from_slice),
        mode,
    };
    Locks::new(named.into_iter().map(copied))
}

/// What a gateway asks of a shard for a part of a transaction that changes something.
pub(crate) fn part_that_changes(manner: Manner, mut transaction: Transaction<'_>) -> Part {
    let locks = locks_of(&transaction);
    let watched = std::mem::take(&mut transaction.watched);
    let checks = watched.iter().map(|watched| Check {
        database: watched.database,
        key: Bytes::copy_from_slice(watched.key),
        version: watched.version,
    });
    Part { locks, checks: checks.collect(), operations: encode(manner, transaction) }
}

/// What a gateway asks of a shard for a part of a transaction that only reads: the versions are looked at where it is read.
pub(crate) fn part_that_reads(transaction: Transaction<'_>) -> Part {
    Part { locks: locks_of(&transaction), checks: Vec::new(), operations: encode(Manner::Each, transaction) }
}

/// Operations that are refused wherever they are applied.
pub(crate) fn refusal(error: &[u8]) -> Bytes {
    let mut bytes = vec![Manner::Refuse.code()];
    bytes.extend_from_slice(error);
    bytes.into()
}

fn encode(manner: Manner, transaction: Transaction<'_>) -> Bytes {
    let mut bytes = vec![manner.code()];
    encode_op(&mut bytes, &Op::Transaction(transaction));
    bytes.into()
}

/// What a part's operations say.
pub(crate) fn decode(operations: &[u8]) -> Option<(Manner, Transaction<'_>)> {
    let (code, mut rest) = operations.split_first()?;
    match Manner::of_code(*code)? {
        Manner::Refuse => Some((Manner::Refuse, Transaction::default())),
        manner => match decode_op(&mut rest).ok()? {
            Op::Transaction(transaction) if rest.is_empty() => Some((manner, transaction)),
            _ => None,
        },
    }
}
