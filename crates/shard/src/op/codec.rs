//! The encoding of single operations. An operation's first byte is its kind.

use super::upload::UploadOp;
use super::{
    Args, BadBatch, DigestRequest, Evaluation, Evicted, FetchKey, FetchLevel, Invocation, ListingCheck, Op,
    Receipt, RequestId, TimeChange, Transaction, Watched, WriteSet,
};
use crate::state_machine::fences::FenceAction;
use crate::state_machine::flush_marks::FlushMark;
use crate::state_machine::jobs::JobFences;
use crate::wait::WaitToken;
use crate::workspace::write_set::Mutation;
use base::codec::{Decode, Encode};
use base::compact::{self, byte, put_slice, put_varint, varint};
use base::database::ScanPosition;
use base::{DatabaseId, JobId, MappingEpoch, Revision, SessionId, Slot, UnixMillis};
use bytes::Bytes;
use command::{CommandId, Dialect};
use resp::Protocol;

/// Appends an operation.
pub fn encode_op(to: &mut Vec<u8>, op: &Op<'_>) {
    match op {
        Op::Command(invocation) => encode_invocation(to, invocation),
        Op::Catalog(command) => put_opaque(to, 2, command),
        Op::Expire(keys) => {
            to.push(3);
            put_varint(to, keys.len() as u64);
            for (database, key) in keys {
                put_varint(to, database.0);
                put_slice(to, key);
            }
        }
        Op::Tick => to.push(4),
        Op::Drop(database) => {
            to.push(5);
            put_varint(to, database.0);
        }
        Op::Transaction(transaction) => {
            to.push(6);
            encode_transaction(to, transaction);
        }
        Op::Wakeup { token, invocation } => {
            to.push(7);
            for number in [u64::from(token.session.node.0), token.session.incarnation, token.id] {
                put_varint(to, number);
            }
            encode_invocation(to, invocation);
        }
        Op::Evict(keys) => {
            to.push(8);
            put_varint(to, keys.len() as u64);
            for evicted in keys {
                put_varint(to, evicted.database.0);
                put_slice(to, evicted.key);
                put_varint(to, evicted.revision.0);
            }
        }
        Op::Txn(operation) => put_opaque(to, 9, operation),
        Op::Fetch(keys, epoch) => encode_fetch(to, keys, *epoch),
        Op::Scan { database, from } => {
            to.push(11);
            put_key_cursor(to, (*database, *from));
        }
        Op::Fence { database, number, action } => {
            to.push(12);
            put_varint(to, database.0);
            put_varint(to, *number);
            to.push(action.code());
        }
        Op::Crdt(encoded) => put_opaque(to, 13, encoded),
        Op::Reject(reply) => put_opaque(to, 14, reply),
        Op::Upload(upload) => upload.encode(to),
        Op::Jobs(fences) => put_opaque(to, 21, &fences.to_bytes()),
        Op::Accumulator(job) => {
            to.push(22);
            put_varint(to, job.0);
        }
        Op::RaiseRevisions(floor) => {
            to.push(23);
            put_varint(to, floor.0);
        }
        Op::Digest(DigestRequest { asker, id, from: (database, from) }) => {
            to.push(24);
            [asker.0.into(), *id].into_iter().for_each(|number| put_varint(to, number));
            put_key_cursor(to, (*database, *from));
        }
        Op::Time(change) => encode_time_change(to, *change),
        Op::Split(split) => put_opaque(to, 27, &split.to_bytes()),
        Op::Search(question) => put_opaque(to, 28, question),
        Op::FenceMapping(epoch, databases) => encode_mapping_fence(to, *epoch, databases),
        Op::Watch(invocation) => {
            to.push(31);
            encode_invocation(to, invocation);
        }
        Op::Settle(id) => {
            to.push(15);
            encode_request_id(to, *id);
        }
        Op::Evaluate(evaluation) => encode_evaluation(to, evaluation),
    }
}

/// Appends an operation whose content has an encoding of its own.
fn put_opaque(to: &mut Vec<u8>, kind: u8, content: &[u8]) {
    to.push(kind);
    put_slice(to, content);
}

fn encode_time_change(to: &mut Vec<u8>, change: TimeChange) {
    let (kind, number) = match change {
        TimeChange::Jumped { skipped_ms } => (25, skipped_ms),
        TimeChange::StepBack { to } => (26, to.0),
        TimeChange::ReleaseBound => return to.push(32),
    };
    to.push(kind);
    put_varint(to, number);
}

fn encode_evaluation(to: &mut Vec<u8>, evaluation: &Evaluation<'_>) {
    let Evaluation { has_waited, in_script, wants_deadline, .. } = *evaluation;
    to.extend([16, u8::from(has_waited) | u8::from(in_script) << 1 | u8::from(wants_deadline) << 2]);
    put_varint(to, evaluation.time.0);
    put_varint(to, evaluation.seed);
    put_varint(to, evaluation.small_bytes_max.into());
    encode_transaction(to, &evaluation.transaction);
}

fn decode_evaluation<'a>(rest: &mut &'a [u8]) -> Result<Evaluation<'a>, BadBatch> {
    let (flags, time, seed) = (byte(rest)?, UnixMillis(varint(rest)?), varint(rest)?);
    let [has_waited, in_script, wants_deadline] = [1, 2, 4].map(|flag| flags & flag != 0);
    let (small_bytes_max, transaction) = (narrow(varint(rest)?)?, decode_transaction(rest)?);
    Ok(Evaluation { time, seed, has_waited, in_script, wants_deadline, small_bytes_max, transaction })
}

fn encode_mapping_fence(to: &mut Vec<u8>, epoch: MappingEpoch, databases: &[DatabaseId]) {
    to.push(29);
    put_varint(to, epoch.0);
    put_varint(to, databases.len() as u64);
    databases.iter().for_each(|database| put_varint(to, database.0));
}

/// The epoch of an encoded `Op::FenceMapping`. Returns `None` for any other operation.
#[inline]
pub fn fenced_epoch(op: &[u8]) -> Option<MappingEpoch> {
    varint(&mut op.strip_prefix(&[29])?).ok().map(MappingEpoch)
}

fn encode_fetch(to: &mut Vec<u8>, keys: &[FetchKey<'_>], epoch: MappingEpoch) {
    if epoch == MappingEpoch::FIRST {
        to.push(10);
    } else {
        to.push(30);
        put_varint(to, epoch.0);
    }
    put_varint(to, keys.len() as u64);
    for wanted in keys {
        put_varint(to, wanted.database.0);
        put_slice(to, wanted.key);
        encode_level(to, wanted.level);
    }
}

fn encode_level(to: &mut Vec<u8>, level: FetchLevel) {
    match level {
        FetchLevel::Version => to.push(0),
        FetchLevel::Metadata => to.push(1),
        FetchLevel::Value => to.push(2),
        FetchLevel::LockedValue => to.push(4),
        FetchLevel::SmallValue(bytes_max) => {
            to.push(3);
            put_varint(to, bytes_max.into());
        }
    }
}

fn decode_level(rest: &mut &[u8]) -> Result<FetchLevel, BadBatch> {
    match byte(rest)? {
        0 => Ok(FetchLevel::Version),
        1 => Ok(FetchLevel::Metadata),
        2 => Ok(FetchLevel::Value),
        3 => Ok(FetchLevel::SmallValue(narrow(varint(rest)?)?)),
        4 => Ok(FetchLevel::LockedValue),
        _ => Err(BadBatch("a fetch level")),
    }
}

pub(super) fn encode_request_id(to: &mut Vec<u8>, id: RequestId) {
    for number in [u64::from(id.session.node.0), id.session.incarnation, id.sequence, id.watermark] {
        put_varint(to, number);
    }
}

pub(super) fn decode_request_id(rest: &mut &[u8]) -> Result<RequestId, BadBatch> {
    let session = SessionId { node: base::NodeId(narrow(varint(rest)?)?), incarnation: varint(rest)? };
    Ok(RequestId { session, sequence: varint(rest)?, watermark: varint(rest)? })
}

fn encode_transaction(to: &mut Vec<u8>, transaction: &Transaction<'_>) {
    put_varint(to, transaction.watched.len() as u64);
    for watched in &transaction.watched {
        put_varint(to, watched.database.0);
        put_slice(to, watched.key);
        put_varint(to, watched.version.0);
    }
    let write_set = transaction.write_set.as_ref();
    let parts = transaction.listings.len()
        + transaction.receipts.len()
        + transaction.flush_marks.len()
        + transaction.commands.len();
    let has_epoch = transaction.epoch != MappingEpoch::FIRST;
    let singles = [
        write_set.is_some(),
        transaction.checkpoint.is_some(),
        transaction.last_slot.is_some(),
        transaction.deadline.is_some(),
        has_epoch,
        transaction.is_pipeline,
    ];
    put_varint(to, parts as u64 + singles.into_iter().map(u64::from).sum::<u64>());
    to.extend(transaction.is_pipeline.then_some(PIPELINE));
    if let Some(deadline) = transaction.deadline {
        to.push(8);
        put_varint(to, deadline.0);
    }
    if has_epoch {
        to.push(7);
        put_varint(to, transaction.epoch.0);
    }
    if let Some(slot) = transaction.last_slot {
        to.push(6);
        put_varint(to, slot.number().into());
    }
    if let Some(checkpoint) = transaction.checkpoint {
        to.push(5);
        put_slice(to, checkpoint);
    }
    for listing in &transaction.listings {
        to.push(3);
        encode_invocation(to, &listing.command);
        put_varint(to, listing.time.0);
        put_varint(to, listing.digest);
    }
    for receipt in &transaction.receipts {
        to.push(4);
        encode_request_id(to, receipt.id);
        put_slice(to, receipt.results);
    }
    for mark in &transaction.flush_marks {
        put_opaque(to, 9, &mark.to_bytes());
    }
    for invocation in &transaction.commands {
        encode_invocation(to, invocation);
    }
    if let Some(write_set) = write_set {
        to.push(2);
        to.push(u8::from(write_set.grows));
        put_varint(to, write_set.count);
        to.extend_from_slice(write_set.bytes);
    }
}

/// Encodes the start of a transaction without watched keys, with capacity for the commands that
/// [`encode_invocation`] then appends.
pub fn begin_transaction(commands: usize, bytes: usize, is_pipeline: bool) -> Vec<u8> {
    let mut to = Vec::with_capacity(bytes + 12);
    to.extend_from_slice(&[6, 0]);
    put_varint(&mut to, commands as u64 + u64::from(is_pipeline));
    to.extend(is_pipeline.then_some(PIPELINE));
    to
}

/// The part of a transaction that marks it as a pipeline.
const PIPELINE: u8 = 10;

/// The dialects, by their numbers in a command's flags.
const DIALECTS: [Dialect; 7] = [
    Dialect::Redis7,
    Dialect::Redis8,
    Dialect::Redis8Types,
    Dialect::Redis8Info,
    Dialect::DetailedEvents,
    Dialect::UnicodePatterns,
    Dialect::UnicodePatternsAndEvents,
];

/// The flag of a command whose epoch follows its flags.
pub(crate) const HAS_EPOCH: u8 = 1 << 7;

/// Appends a command. Forwarded reads use the same encoding.
pub fn encode_invocation(to: &mut Vec<u8>, invocation: &Invocation<'_>) {
    to.push(1);
    let flags = u8::from(invocation.protocol == Protocol::Resp3) | u8::from(invocation.target.is_some()) << 1;
    let flags = flags | (invocation.dialect as u8) << 2;
    if invocation.epoch == MappingEpoch::FIRST {
        to.push(flags);
    } else {
        to.push(flags | HAS_EPOCH);
        put_varint(to, invocation.epoch.0);
    }
    put_varint(to, u64::from(invocation.spec.id.0));
    put_varint(to, invocation.database.0);
    if let Some(target) = invocation.target {
        put_varint(to, target.0);
    }
    put_varint(to, invocation.args.len() as u64);
    for arg in &invocation.args {
        put_slice(to, arg);
    }
}

/// Reads one operation from the front of `rest`.
pub fn decode_op<'a>(rest: &mut &'a [u8]) -> Result<Op<'a>, BadBatch> {
    match byte(rest)? {
        1 => Ok(Op::Command(decode_invocation(rest)?)),
        2 => Ok(Op::Catalog(slice(rest)?)),
        3 => {
            let count = varint(rest)?;
            let mut keys = Vec::new();
            for _ in 0..count {
                keys.push((DatabaseId(varint(rest)?), slice(rest)?));
            }
            Ok(Op::Expire(keys))
        }
        4 => Ok(Op::Tick),
        5 => Ok(Op::Drop(DatabaseId(varint(rest)?))),
        6 => decode_transaction(rest).map(Op::Transaction),
        7 => {
            let node = base::NodeId(narrow(varint(rest)?)?);
            let session = SessionId { node, incarnation: varint(rest)? };
            let token = WaitToken { session, id: varint(rest)? };
            Ok(Op::Wakeup { token, invocation: decode_command(rest)? })
        }
        8 => {
            let count = varint(rest)?;
            let mut keys = Vec::new();
            for _ in 0..count {
                let database = DatabaseId(varint(rest)?);
                keys.push(Evicted { database, key: slice(rest)?, revision: Revision(varint(rest)?) });
            }
            Ok(Op::Evict(keys))
        }
        9 => Ok(Op::Txn(slice(rest)?)),
        kind @ (10 | 30) => {
            let epoch = if kind == 10 { MappingEpoch::FIRST } else { MappingEpoch(varint(rest)?) };
            let count = varint(rest)?;
            let mut keys = Vec::new();
            for _ in 0..count {
                let (database, key) = (DatabaseId(varint(rest)?), slice(rest)?);
                let level = decode_level(rest)?;
                keys.push(FetchKey { database, key, level });
            }
            Ok(Op::Fetch(keys, epoch))
        }
        11 => key_cursor(rest).map(|(database, from)| Op::Scan { database, from }),
        12 => {
            let (database, number) = (DatabaseId(varint(rest)?), varint(rest)?);
            let action = FenceAction::from_code(byte(rest)?).ok_or(BadBatch("a fence action"))?;
            Ok(Op::Fence { database, number, action })
        }
        13 => Ok(Op::Crdt(slice(rest)?)),
        14 => Ok(Op::Reject(slice(rest)?)),
        15 => decode_request_id(rest).map(Op::Settle),
        16 => Ok(Op::Evaluate(Box::new(decode_evaluation(rest)?))),
        kind @ 18..=20 => UploadOp::decode(kind, rest).map(Op::Upload),
        21 => Ok(Op::Jobs(Box::new(JobFences::from_bytes(Bytes::copy_from_slice(slice(rest)?))?))),
        22 => Ok(Op::Accumulator(JobId(varint(rest)?))),
        23 => Ok(Op::RaiseRevisions(Revision(varint(rest)?))),
        24 => {
            let asker = base::NodeId(u32::try_from(varint(rest)?).map_err(|_| BadBatch("a node"))?);
            Ok(Op::Digest(DigestRequest { asker, id: varint(rest)?, from: key_cursor(rest)? }))
        }
        25 => Ok(Op::Time(TimeChange::Jumped { skipped_ms: varint(rest)? })),
        26 => Ok(Op::Time(TimeChange::StepBack { to: UnixMillis(varint(rest)?) })),
        27 => Ok(Op::Split(Box::new(super::Split::from_bytes(Bytes::copy_from_slice(slice(rest)?))?))),
        28 => Ok(Op::Search(slice(rest)?)),
        29 => {
            let epoch = MappingEpoch(varint(rest)?);
            let databases = (0..varint(rest)?).map(|_| varint(rest).map(DatabaseId));
            Ok(Op::FenceMapping(epoch, databases.collect::<Result<_, _>>()?))
        }
        31 => decode_command(rest).map(Op::Watch),
        32 => Ok(Op::Time(TimeChange::ReleaseBound)),
        _ => Err(BadBatch("an operation's kind")),
    }
}

fn put_key_cursor(to: &mut Vec<u8>, (database, from): keyspace::KeyCursor) {
    for number in [database.0, from.slot.number().into(), from.hash] {
        put_varint(to, number);
    }
}

fn key_cursor(rest: &mut &[u8]) -> Result<keyspace::KeyCursor, BadBatch> {
    let database = DatabaseId(varint(rest)?);
    Ok((database, ScanPosition { slot: decode_slot(rest)?, hash: varint(rest)? }))
}

fn decode_slot(rest: &mut &[u8]) -> Result<Slot, BadBatch> {
    u16::try_from(varint(rest)?).ok().and_then(Slot::new).ok_or(BadBatch("a slot"))
}

/// The minimum encoded size of a command: kind, flags, id, database, argument count, and a one-letter name.
const COMMAND_BYTES_MIN: usize = 7;

fn decode_transaction<'a>(rest: &mut &'a [u8]) -> Result<Transaction<'a>, BadBatch> {
    let mut transaction = Transaction::default();
    for _ in 0..varint(rest)? {
        transaction.watched.push(Watched {
            database: DatabaseId(varint(rest)?),
            key: slice(rest)?,
            version: Revision(varint(rest)?),
        });
    }
    let count = varint(rest)?;
    // Don't trust `count` beyond what the input can hold.
    transaction.commands.reserve((count as usize).min(rest.len() / COMMAND_BYTES_MIN));
    for _ in 0..count {
        match byte(rest)? {
            1 if transaction.write_set.is_none() => transaction.commands.push(decode_invocation(rest)?),
            2 if transaction.write_set.is_none() => transaction.write_set = Some(decode_write_set(rest)?),
            3 => {
                let (command, time) = (decode_command(rest)?, UnixMillis(varint(rest)?));
                transaction.listings.push(ListingCheck { command, time, digest: varint(rest)? });
            }
            4 => transaction.receipts.push(Receipt { id: decode_request_id(rest)?, results: slice(rest)? }),
            5 if transaction.checkpoint.is_none() => transaction.checkpoint = Some(slice(rest)?),
            6 if transaction.last_slot.is_none() => transaction.last_slot = Some(decode_slot(rest)?),
            7 => transaction.epoch = MappingEpoch(varint(rest)?),
            8 if transaction.deadline.is_none() => transaction.deadline = Some(UnixMillis(varint(rest)?)),
            9 => transaction.flush_marks.push(FlushMark::from_bytes(Bytes::copy_from_slice(slice(rest)?))?),
            PIPELINE if !transaction.is_pipeline => transaction.is_pipeline = true,
            _ => return Err(BadBatch("a part of a transaction")),
        }
    }
    Ok(transaction)
}

fn decode_write_set<'a>(rest: &mut &'a [u8]) -> Result<WriteSet<'a>, BadBatch> {
    let flags = byte(rest)?;
    if flags > 1 {
        return Err(BadBatch("effects of another release"));
    }
    let count = varint(rest)?;
    let start = *rest;
    for _ in 0..count {
        Mutation::decode(rest)?;
    }
    Ok(WriteSet { grows: flags == 1, count, bytes: &start[..start.len() - rest.len()] })
}

/// Reads a command inside another operation.
fn decode_command<'a>(rest: &mut &'a [u8]) -> Result<Invocation<'a>, BadBatch> {
    if byte(rest)? != 1 {
        return Err(BadBatch("a command inside an operation"));
    }
    decode_invocation(rest)
}

fn decode_invocation<'a>(rest: &mut &'a [u8]) -> Result<Invocation<'a>, BadBatch> {
    let flags = byte(rest)?;
    let dialect =
        *DIALECTS.get(usize::from((flags & !HAS_EPOCH) >> 2)).ok_or(BadBatch("a command's flags"))?;
    let epoch = if flags & HAS_EPOCH == 0 { MappingEpoch::FIRST } else { MappingEpoch(varint(rest)?) };
    let id = u16::try_from(varint(rest)?).map_err(|_| BadBatch("a command's number"))?;
    let spec = command::by_id(CommandId(id)).ok_or(BadBatch("a command of another release"))?;
    let database = DatabaseId(varint(rest)?);
    let target = if flags & 2 == 0 { None } else { Some(DatabaseId(varint(rest)?)) };
    let count = varint(rest)? as usize;
    let mut args = Args::new();
    for _ in 0..count {
        args.push(slice(rest)?);
    }
    if args.is_empty() || !spec.accepts_argc(args.len()) {
        return Err(BadBatch("a command's arguments"));
    }
    let protocol = if flags & 1 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
    Ok(Invocation { spec, database, target, epoch, protocol, dialect, args })
}

pub(super) fn narrow(value: u64) -> Result<u32, BadBatch> {
    u32::try_from(value).map_err(|_| BadBatch("a number"))
}

/// Reads a length and that many bytes. Unlike `compact::slice`, its error tells a wrong length from an early
/// end.
pub(crate) fn slice<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], BadBatch> {
    let length = usize::try_from(varint(rest)?).unwrap_or(usize::MAX);
    compact::take(rest, length).map_err(|_| BadBatch("a length"))
}
