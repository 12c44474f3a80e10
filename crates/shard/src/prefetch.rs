//! CPU cache prefetching for key lookups.
//!
//! The upcoming commands of a pipeline or log entry are known before they execute. Their keys are looked up
//! in stages, all keys one stage at a time, so that the cache misses overlap.
//!
//! Reads are prefetched when they arrive. Writes, and the reads that wait for them, are prefetched when their
//! entry is applied.

use crate::op::{HAS_EPOCH, Invocation, Transaction, slice};
use base::DatabaseId;
use base::compact::{byte, varint};
use base::database::Kind;
use crdt::Store;
use keyspace::Keyspace;
use keyspace::prefetch::{PREFETCH_BATCH_MAX, Prefetch, prefetch_batch};

/// If all peeked operations use one key, such as a queue, this many operations are assumed to use that key.
const ONE_KEY_OPERATIONS: usize = 8 * PREFETCH_BATCH_MAX;

/// Beyond this many keys, prefetched lines would be evicted before they are used.
pub(crate) const TRANSACTION_KEYS_MAX: usize = 2048;

/// A shorter pipeline isn't worth prefetching.
pub const PREFETCH_MIN: usize = 4;

/// While a client sends writes, the node checks after this many bytes whether it has switched to reads.
pub const RECHECK_BYTES: usize = 4096;

/// Shorter input can't hold `PREFETCH_MIN` commands: each has `*2`, `$3`, a name and a key.
pub const BYTES_MIN: usize = PREFETCH_MIN * 20;

/// A shorter batch can't hold `PREFETCH_MIN` operations: each has a request id tag and a command with a name
/// and a key.
const BATCH_BYTES_MIN: usize = PREFETCH_MIN * 12;

/// Prefetches the keys of the operations at the front of `rest`, the remainder of a batch. Returns how many
/// operations need no further prefetch, at least one. `available` is the local group's CRDT store.
#[inline]
pub(crate) fn prefetch_entry(keyspace: &Keyspace, available: Option<&Store>, rest: &[u8]) -> usize {
    if rest.len() < BATCH_BYTES_MIN {
        return usize::MAX;
    }
    let mut prefetches = [None; PREFETCH_BATCH_MAX];
    let mut crdt_prefetches = [None; PREFETCH_BATCH_MAX];
    let mut peeks = [Peek::default(); PREFETCH_BATCH_MAX];
    let (mut count, mut previous, mut runs) = (0, None, 0);
    for (entry, peek) in prefetches.iter_mut().zip(peek_batch(rest)) {
        let Peek { database, key, .. } = peek;
        if previous.replace(key) != Some(key) {
            *entry = keyspace.prefetch(database, key);
            crdt_prefetches[count] =
                available.zip(*entry).and_then(|(store, key)| store.prefetch(database, key.hash()));
            runs += 1;
        } else {
            crdt_prefetches[count] = crdt_prefetches[count - 1];
        }
        peeks[count] = peek;
        count += 1;
    }
    if count >= PREFETCH_MIN && available.is_some() {
        crdt_prefetches.iter().flatten().for_each(crdt::Prefetch::slots);
        crdt_prefetches.iter().flatten().for_each(crdt::Prefetch::entry);
        crdt_prefetches.iter().flatten().for_each(crdt::Prefetch::elements);
        for (lookup, peek) in crdt_prefetches.iter().zip(&peeks) {
            lookup.iter().for_each(|lookup| lookup.part(|kind| peek.member(kind)));
        }
    }
    if count >= PREFETCH_MIN && runs == 1 {
        let Peek { database, key, last, .. } = peeks[0];
        let members = |kind| peeks[..count].iter().map(move |peek| peek.member(kind));
        let has_members = !last.is_empty() && keyspace.prefetch_members(database, key, members);
        return if has_members || count < PREFETCH_BATCH_MAX { count } else { ONE_KEY_OPERATIONS };
    }
    if count >= PREFETCH_MIN {
        prefetch_batch(&prefetches, true);
    }
    count.max(1)
}

/// Prefetches the keys of the first [`PREFETCH_BATCH_MAX`] of these encoded reads.
pub fn prefetch_queries<'a>(keyspace: &Keyspace, mut queries: impl Iterator<Item = &'a [u8]>) {
    let prefetches = std::array::from_fn(|_| {
        let Peek { database, key, .. } = peek_command(&mut queries.next()?)?;
        keyspace.prefetch(database, key)
    });
    prefetch_batch(&prefetches, false);
}

/// Prefetches for a command with many keys, such as MGET or MSET.
#[inline]
pub(crate) fn prefetch_command(keyspace: &Keyspace, invocation: &Invocation<'_>) {
    let Invocation { spec, database, args, .. } = invocation;
    if args.len() > 2 * PREFETCH_MIN && spec.may_name_several_keys() {
        prefetch_all(spec.keys(args).into_iter().map(|key| keyspace.prefetch(*database, key)));
    }
}

/// Prefetches for the first keys that a transaction validates or uses.
pub(crate) fn prefetch_transaction(keyspace: &Keyspace, transaction: &Transaction<'_>) {
    let keys = transaction.commands.iter().flat_map(|Invocation { spec, database, args, .. }| {
        spec.keys(args).into_iter().map(|key| (*database, key))
    });
    let keys = transaction.watched.iter().map(|watched| (watched.database, watched.key)).chain(keys);
    prefetch_all(keys.take(TRANSACTION_KEYS_MAX).map(|(database, key)| keyspace.prefetch(database, key)));
}

/// Runs all stages of these lookups, in groups of the maximum size.
pub fn prefetch_all<'a>(mut lookups: impl Iterator<Item = Option<Prefetch<'a>>>) {
    loop {
        let mut prefetches = [None; PREFETCH_BATCH_MAX];
        let mut count = 0;
        for (entry, lookup) in prefetches.iter_mut().zip(&mut lookups) {
            *entry = lookup;
            count += 1;
        }
        prefetch_batch(&prefetches, true);
        if count < PREFETCH_BATCH_MAX {
            return;
        }
    }
}

/// A cheap guess at a command's key and member. Missing arguments are empty.
#[derive(Clone, Copy, Debug, Default)]
struct Peek<'a> {
    database: DatabaseId,
    /// The argument after the command name.
    key: &'a [u8],
    /// The first argument after the key. `last` is the command's last argument.
    first: &'a [u8],
    last: &'a [u8],
}

impl<'a> Peek<'a> {
    /// The argument that probably names a member. Hash fields come before their values, and sorted set
    /// members after their scores.
    fn member(&self, kind: Kind) -> &'a [u8] {
        if kind == Kind::Hash { self.first } else { self.last }
    }
}

/// Peeks at the commands at the front of a batch, without validation, until an operation is no command.
fn peek_batch(mut rest: &[u8]) -> impl Iterator<Item = Peek<'_>> {
    std::iter::from_fn(move || {
        if byte(&mut rest).ok()? == 1 {
            for _ in 0..4 {
                varint(&mut rest).ok()?;
            }
        }
        peek_command(&mut rest)
    })
}

/// Peeks at the operation at the front of `rest`, if it is a command, and advances past the command.
#[inline]
fn peek_command<'a>(rest: &mut &'a [u8]) -> Option<Peek<'a>> {
    if byte(rest).ok()? != 1 {
        return None;
    }
    let flags = byte(rest).ok()?;
    let has_target = flags & 2 != 0;
    if flags & HAS_EPOCH != 0 {
        varint(rest).ok()?;
    }
    varint(rest).ok()?;
    let database = DatabaseId(varint(rest).ok()?);
    if has_target {
        varint(rest).ok()?;
    }
    let mut peek = Peek { database, ..Peek::default() };
    for position in 0..varint(rest).ok()? {
        let text = slice(rest).ok()?;
        match position {
            0 => {}
            1 => peek.key = text,
            2 => (peek.first, peek.last) = (text, text),
            _ => peek.last = text,
        }
    }
    Some(peek)
}

#[cfg(test)]
mod tests {
    use super::peek_batch;
    use crate::op::{BatchReader, BatchWriter, Invocation, Op, RequestId};
    use base::{DatabaseId, NodeId, SessionId, UnixMillis};
    use resp::Protocol;

    #[test]
    fn peeking_a_batch_stops_at_the_first_non_command() {
        let request_id = RequestId {
            session: SessionId { node: NodeId(3), incarnation: 500 },
            sequence: 1 << 40,
            watermark: 7,
        };
        let command = |args: &[&'static [u8]], target| {
            Op::Command(Invocation {
                spec: command::resolve(args).expect("there is such a command"),
                database: DatabaseId(300),
                target,
                epoch: base::MappingEpoch::FIRST,
                protocol: Protocol::Resp3,
                dialect: command::Dialect::LATEST,
                args: args.iter().copied().collect(),
            })
        };
        let mut batch = BatchWriter::default();
        batch.push(Some(request_id), &command(&[b"SET", b"one", b"value"], None));
        batch.push(None, &command(&[b"COPY", b"two", b"three", b"DB", b"1"], Some(DatabaseId(2))));
        batch.push(None, &command(&[b"DEL", b"four"], None));
        batch.push(None, &Op::Tick);
        batch.push(None, &command(&[b"DEL", b"five"], None));
        let bytes = batch.finish(UnixMillis(1), 2);
        let reader = BatchReader::new(&bytes).expect("it was written here");
        let peeks: Vec<_> = peek_batch(reader.rest()).collect();
        assert!(peeks.iter().all(|peek| peek.database == DatabaseId(300)));
        let args = peeks.iter().map(|peek| [peek.key, peek.first, peek.last].map(<[u8]>::to_vec));
        let expected = [["one", "value", "value"], ["two", "three", "1"], ["four", "", ""]];
        assert!(args.eq(expected.map(|args| args.map(Vec::from))));
    }
}
