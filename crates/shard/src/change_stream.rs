//! Converts a shard's changes into commands for an attached Redis replica. The keyspace's
//! [journal](keyspace::journal) translates each mutation, and an [`AppliedChange`] holds the commands of one
//! operation.
//!
//! A few commands are much shorter than their mutations, and are sent as the client gave them.

use crate::op::Invocation;
use base::database::Database;
use base::{DatabaseId, GroupId, Index, UnixMillis};
use command::args::is;
use keyspace::Keyspace;
use keyspace::journal::{Command, Record};

/// The first bytes of a HyperLogLog in the sparse encoding.
const SPARSE_SKETCH: &[u8] = b"HYLL\x01";

/// The effect of one operation of a shard's log.
#[derive(Clone, Debug)]
pub struct AppliedChange {
    /// The shard.
    pub group: GroupId,
    /// The index of the log entry that contains the operation.
    pub index: Index,
    /// The journal's records, each with its database. A Redis replica executes them as one transaction. An
    /// error gives the reason why the change can't be expressed as commands.
    pub records: Result<Vec<(DatabaseId, Record)>, &'static str>,
}

impl AppliedChange {
    /// Takes the effect of the operation that was just applied. Returns `None` if nothing has changed.
    pub fn take(group: GroupId, index: Index, keyspace: &mut Keyspace) -> Option<Self> {
        let records = keyspace.take_journal().into_records();
        (!records.is_empty()).then_some(Self { group, index, records: Ok(records) })
    }

    /// A change of the whole node that can't be expressed as commands.
    pub fn lost(why: &'static str) -> Self {
        Self { group: GroupId::META, index: Index::ZERO, records: Err(why) }
    }

    /// The approximate size of the change in memory.
    pub fn bytes(&self) -> usize {
        let bytes = |(_, record): &(DatabaseId, Record)| match record {
            Record::Command(command) => size_of::<Record>() + command.bytes(),
            Record::Copy { from, to, .. } => size_of::<Record>() + from.len() + to.len(),
            Record::Flush | Record::Gap | Record::Overflow => size_of::<Record>(),
        };
        size_of::<Self>() + self.records.iter().flatten().map(bytes).sum::<usize>()
    }
}

/// Whether a command may be shorter than its mutations, and has the same effect on Redis 7.0.
pub(crate) fn may_be_sent_verbatim(Invocation { spec, args, .. }: &Invocation<'_>) -> bool {
    match spec.name {
        "lrem" | "pfadd" => true,
        "bitop" => ["and", "or", "xor", "not"].iter().any(|operation| is(args[1], operation)),
        _ => false,
    }
}

/// Runs a command that [`may_be_sent_verbatim`], and records the command in place of its mutations.
pub(crate) fn record_verbatim<R>(
    keyspace: &mut Keyspace,
    Invocation { spec, database, args, .. }: &Invocation<'_>,
    now: UnixMillis,
    run: impl FnOnce(&mut Keyspace) -> R,
) -> R {
    // A Redis replica doesn't expire keys by itself, so it would run the command on the expired value.
    let has_expired_key = spec.keys(args).iter().any(|key| keyspace.is_expired(*database, key, now));
    let mut journal = keyspace.take_journal();
    let result = run(keyspace);
    let mutations = keyspace.take_journal();
    // A dense HyperLogLog is changed byte by byte, so a replica must have exactly the same bytes.
    let mut is_sparse = || {
        let view = keyspace.database(*database, now);
        view.string(args[1]).ok().flatten().is_some_and(|sketch| sketch.has_at(0, SPARSE_SKETCH))
    };
    if mutations.is_empty() || has_expired_key || spec.name == "pfadd" && !is_sparse() {
        journal.append(mutations);
    } else {
        journal.push(*database, Record::Command(Command::new(args)));
    }
    keyspace.append_to_journal(journal);
    result
}
