//! What comes next in a pipeline, or in an entry of the log, is known before it is carried out: the keys of its commands are looked up in
//! steps, all keys one step at a time, so that the processor waits for memory once and not for every key.
//!
//! Reads are looked up when they come in, writes on every copy when their entry is applied.

use crate::node::Node;
use crate::op::{Invocation, Transaction, byte, slice, varint};
use base::DatabaseId;
use base::database::Kind;
use crdt::Store;
use keyspace::Keyspace;
use keyspace::prefetch::{Prefetch, TOGETHER_MAX, in_steps};

/// Where all that are looked at together have one key, a queue perhaps, so many are taken to have it.
const ONE_KEY_OPERATIONS: usize = 8 * TOGETHER_MAX;

/// What is brought near for more keys would have gone again before they are used.
const TRANSACTION_KEYS_MAX: usize = 512;

/// A pipeline shorter than this isn't worth it.
const TOGETHER_MIN: usize = 4;

/// After so much of what is written it is looked again whether the client reads now.
const LOOK_AGAIN_BYTES: usize = 4096;

/// Shorter input can't hold so many commands: `*2`, `$3`, a name and a key.
const BYTES_MIN: usize = TOGETHER_MIN * 20;

/// Shorter batches can't hold so many operations: where one comes from, and a command with a name and a key.
const BATCH_BYTES_MIN: usize = TOGETHER_MIN * 12;

impl Node {
    /// Prepares for the commands at the front of `data`. Answers how many of its bytes needn't be looked at again.
    #[inline]
    pub(crate) fn look_ahead(&mut self, slot: u32, data: &[u8]) -> usize {
        if data.len() < BYTES_MIN {
            return data.len();
        }
        self.bring_near(slot, data)
    }

    fn bring_near(&mut self, slot: u32, data: &[u8]) -> usize {
        let Some(client) = self.hub.clients.get(slot) else { return data.len() };
        // Who writes in a pipeline goes on writing, most often, and what is written isn't looked up yet.
        if client.current.is_write() {
            return data.len().min(LOOK_AGAIN_BYTES);
        }
        let index = client.database;
        let Some(database) = self.database(index) else { return data.len() };
        let mut keys: [&[u8]; TOGETHER_MAX] = [&[]; TOGETHER_MAX];
        let (mut count, mut seen) = (0, 0);
        for (place, (key, end)) in keys.iter_mut().zip(resp::request::keys_ahead(data)) {
            *place = key;
            count += 1;
            seen = end;
        }
        if count < TOGETHER_MIN {
            return data.len();
        }
        let coming = keys.map(|key| {
            let group = self.view.group_of(database, key);
            let copy = self.replicas.get(group.0 as usize).filter(|_| !key.is_empty())?;
            // Where another node leads, the key isn't looked up here now.
            let replica = copy.as_live().filter(|replica| replica.serves())?;
            replica.machine.keyspace()?.prefetch(database, key)
        });
        in_steps(&coming, false);
        seen
    }
}

/// Prepares for the operations at the front of what is left of a batch. Answers how many needn't be looked at again, at least one.
/// `available`: what a node's own group keeps beside what commands read.
#[inline]
pub(crate) fn look_ahead_in_batch(keyspace: &Keyspace, available: Option<&Store>, rest: &[u8]) -> usize {
    if rest.len() < BATCH_BYTES_MIN {
        return usize::MAX;
    }
    let mut coming = [None; TOGETHER_MAX];
    let mut beside = [const { None }; TOGETHER_MAX];
    let mut glances = [Glance::default(); TOGETHER_MAX];
    let (mut count, mut previous, mut runs) = (0, None, 0);
    for (place, glance) in coming.iter_mut().zip(glances_at_batch(rest)) {
        let Glance { database, key, .. } = glance;
        if previous.replace(key) != Some(key) {
            *place = keyspace.prefetch(database, key);
            beside[count] =
                available.zip(*place).and_then(|(store, key)| store.prefetch(database, key.hash()));
            runs += 1;
        }
        glances[count] = glance;
        count += 1;
    }
    if count >= TOGETHER_MIN && runs == 1 {
        let Glance { database, key, last, .. } = glances[0];
        let members = |kind| glances[..count].iter().map(move |glance| glance.member(kind));
        let has_members = !last.is_empty() && keyspace.prefetch_members(database, key, members);
        return if has_members || count < TOGETHER_MAX { count } else { ONE_KEY_OPERATIONS };
    }
    if count >= TOGETHER_MIN {
        in_steps(&coming, true);
        if available.is_some() {
            beside.iter().flatten().for_each(crdt::Prefetch::places);
            beside.iter().flatten().for_each(crdt::Prefetch::entry);
            beside.iter().flatten().for_each(crdt::Prefetch::elements);
        }
    }
    count.max(1)
}

/// Prepares for a command with many keys, as MGET and MSET have.
#[inline]
pub(crate) fn look_ahead_in_command(keyspace: &Keyspace, invocation: &Invocation<'_>) {
    let Invocation { spec, database, words, .. } = invocation;
    if words.len() > 2 * TOGETHER_MIN && spec.may_name_several_keys() {
        look_ahead_of(spec.keys(words).into_iter().map(|key| keyspace.prefetch(*database, key)));
    }
}

/// Prepares for the first commands of a transaction.
pub(crate) fn look_ahead_in_transaction(keyspace: &Keyspace, transaction: &Transaction<'_>) {
    let keys = transaction.commands.iter().flat_map(|Invocation { spec, database, words, .. }| {
        spec.keys(words).into_iter().map(|key| (*database, key))
    });
    look_ahead_of(keys.take(TRANSACTION_KEYS_MAX).map(|(database, key)| keyspace.prefetch(database, key)));
}

/// Takes all steps of these lookups, as many together as fit.
pub(crate) fn look_ahead_of<'a>(mut lookups: impl Iterator<Item = Option<Prefetch<'a>>>) {
    loop {
        let mut coming = [None; TOGETHER_MAX];
        let mut count = 0;
        for (place, lookup) in coming.iter_mut().zip(&mut lookups) {
            *place = lookup;
            count += 1;
        }
        in_steps(&coming, true);
        if count < TOGETHER_MAX {
            return;
        }
    }
}

/// What a command seems to be about. Words that it doesn't have are empty.
#[derive(Clone, Copy, Debug, Default)]
struct Glance<'a> {
    database: DatabaseId,
    /// Its second word.
    key: &'a [u8],
    /// The first and the last word behind the key.
    first: &'a [u8],
    last: &'a [u8],
}

impl<'a> Glance<'a> {
    /// Values stand behind their fields, and scores before their members.
    fn member(&self, kind: Kind) -> &'a [u8] {
        if kind == Kind::Hash { self.first } else { self.last }
    }
}

/// The commands at the front of a batch. A cheap look: nothing is judged, and whatever isn't a command ends it.
fn glances_at_batch(mut rest: &[u8]) -> impl Iterator<Item = Glance<'_>> {
    std::iter::from_fn(move || {
        if byte(&mut rest).ok()? == 1 {
            for _ in 0..4 {
                varint(&mut rest).ok()?;
            }
        }
        if byte(&mut rest).ok()? != 1 {
            return None;
        }
        let has_target = byte(&mut rest).ok()? & 2 != 0;
        varint(&mut rest).ok()?;
        let database = DatabaseId(varint(&mut rest).ok()?);
        if has_target {
            varint(&mut rest).ok()?;
        }
        let mut glance = Glance { database, ..Glance::default() };
        for word in 0..varint(&mut rest).ok()? {
            let text = slice(&mut rest).ok()?;
            match word {
                0 => {}
                1 => glance.key = text,
                2 => (glance.first, glance.last) = (text, text),
                _ => glance.last = text,
            }
        }
        Some(glance)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{BatchReader, BatchWriter, Invocation, Op, Provenance};
    use base::{NodeId, SessionId, UnixMillis};
    use resp::Protocol;

    #[test]
    fn the_keys_of_a_batch_are_seen_up_to_what_is_no_command() {
        let provenance =
            Provenance { session: SessionId { node: NodeId(3), start: 500 }, sequence: 1 << 40, floor: 7 };
        let command = |words: &[&'static [u8]], target| {
            Op::Command(Invocation {
                spec: command::resolve(words).expect("there is such a command"),
                database: DatabaseId(300),
                target,
                protocol: Protocol::Resp3,
                words: words.iter().copied().collect(),
            })
        };
        let mut batch = BatchWriter::default();
        batch.push(Some(provenance), &command(&[b"SET", b"one", b"value"], None));
        batch.push(None, &command(&[b"COPY", b"two", b"three", b"DB", b"1"], Some(DatabaseId(2))));
        batch.push(None, &command(&[b"DEL", b"four"], None));
        batch.push(None, &Op::Tick);
        batch.push(None, &command(&[b"DEL", b"five"], None));
        let bytes = batch.finish(UnixMillis(1), 2);
        let reader = BatchReader::new(&bytes).expect("it was written here");
        let glances: Vec<_> = glances_at_batch(reader.rest()).collect();
        assert!(glances.iter().all(|glance| glance.database == DatabaseId(300)));
        let words = glances.iter().map(|glance| [glance.key, glance.first, glance.last].map(<[u8]>::to_vec));
        let seen = [["one", "value", "value"], ["two", "three", "1"], ["four", "", ""]];
        assert!(words.eq(seen.map(|words| words.map(Vec::from))));
    }
}
