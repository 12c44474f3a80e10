//! Log operations. One Raft entry is one batch: all operations that reached the group's leader between two
//! flushes.
//!
//! The format is specified in `docs/formats/operations.md` and pinned by golden tests. Integers are varints
//! (LEB128), except the two in the header. Decoding borrows slices of the entry, so apply copies only the
//! data that the keyspace stores.

use crate::state_machine::fences::FenceAction;
use crate::state_machine::flush_marks::FlushMark;
use crate::state_machine::jobs::JobFences;
use crate::wait::WaitToken;
use crate::workspace::write_set::{Action, Mutation};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::filters::FilterEdit;
use base::database::{Database, ScanPosition};
use base::meter::{MERGED_ELEMENT_BYTES, STORED_ELEMENT_BYTES};
use base::{
    DatabaseId, Entry, GroupId, JobId, MappingEpoch, Membership, NodeId, OrdMap, Payload, Revision,
    SessionId, Slot, UnixMillis,
};
use catalog::state::databases::is_available;
use command::{Context, Spec, id};
use resp::{Protocol, Writer};
use routing::{SlotMap, SlotRange};
use smallvec::SmallVec;

mod batch;
mod codec;
#[cfg(test)]
mod tests;
pub mod upload;

pub use batch::{BatchReader, BatchWriter, seed_of};
pub(crate) use codec::{HAS_EPOCH, slice};
pub use codec::{begin_transaction, decode_op, encode_invocation, encode_op, fenced_epoch};

/// A command's name and arguments, usually few enough for the stack.
pub type Args<'a> = SmallVec<&'a [u8], 8>;

/// Borrows stored arguments as `Args`. Built at the point of use, because `Args` is often larger than the
/// bytes it refers to.
pub fn args_of(owned: &[impl AsRef<[u8]>]) -> Args<'_> {
    owned.iter().map(AsRef::as_ref).collect()
}

/// One operation of a group's state machine.
#[derive(Clone, Debug)]
pub enum Op<'a> {
    /// A client's command.
    Command(Invocation<'a>),
    /// A catalog change: an encoded `CatalogCommand`.
    Catalog(&'a [u8]),
    /// Removes keys that the leader has found expired.
    Expire(Vec<(DatabaseId, &'a [u8])>),
    /// A no-op that carries only the batch's time, to raise the time bound.
    Tick,
    /// Drops a database.
    Drop(DatabaseId),
    /// Commands that take effect atomically.
    Transaction(Transaction<'a>),
    /// The retry of a blocking command after a wake-up.
    Wakeup {
        /// The woken waiter.
        token: WaitToken,
        /// The command.
        invocation: Invocation<'a>,
    },
    /// Evicts keys that the leader has chosen to free memory.
    Evict(Vec<Evicted<'a>>),
    /// A two-phase commit step: an encoded `twophase::Operation`.
    Txn(&'a [u8]),
    /// Fetches keys for an optimistic transaction. A query, never logged.
    Fetch(Vec<FetchKey<'a>>, MappingEpoch),
    /// Fetches one page of the shard's keys and values. A query, never logged.
    Scan {
        /// The database.
        database: DatabaseId,
        /// The cursor at which the page starts.
        from: ScanPosition,
    },
    /// Fences a database, or lifts its fence.
    Fence {
        /// The database.
        database: DatabaseId,
        /// The number of the closing that requests the change. A change with an outdated number is ignored.
        number: u64,
        /// The change to make.
        action: FenceAction,
    },
    /// An encoded `CrdtOp`. Only in the local group.
    Crdt(&'a [u8]),
    /// Rejects a forwarded write with this reply. The rejection is logged because the gateway has sent the
    /// write before: a delayed duplicate, perhaps at another leader, must not be executed.
    Reject(&'a [u8]),
    /// Asks for the results of a request that was forwarded for execution. If the request has not been
    /// executed, the shard promises never to execute it.
    Settle(RequestId),
    /// Evaluates one command of an optimistic transaction. A query, never logged.
    Evaluate(Box<Evaluation<'a>>),
    /// A step of a large operation that is split over several entries.
    Upload(upload::UploadOp<'a>),
    /// Opens, fences and forgets jobs.
    Jobs(Box<JobFences>),
    /// Fetches the partial results of a job. A query, never logged.
    Accumulator(JobId),
    /// Makes the keys that later entries change have at least this revision.
    RaiseRevisions(Revision),
    /// Makes every replica report the digests of a page of its keys, as of the end of this entry.
    Digest(DigestRequest),
    /// Records a jump of the shard's time, steps the time back, or lowers the time's upper bound.
    Time(TimeChange),
    /// Detaches the upper slots as a new shard. A split is always the first operation of its entry.
    Split(Box<Split>),
    /// An encoded `search::wire::Question`. A query, never logged.
    Search(&'a [u8]),
    /// Makes these databases reject every operation that was routed by a mapping older than this epoch.
    FenceMapping(MappingEpoch, Vec<DatabaseId>),
    /// A WATCH of missing keys. The shard gives each key a version, which changes when the key is created.
    Watch(Invocation<'a>),
}

/// The split of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The shard's slots before the split.
    pub slots: SlotRange,
    /// The first slot of the new shard.
    pub at: Slot,
    /// The new shard.
    pub child: GroupId,
    /// The replicas of the new shard, which are on the same nodes as the parent's.
    pub members: Membership,
}

impl Split {
    /// The split that an entry begins with, if any. The split may still have no effect when it is applied.
    pub fn of_entry(entry: &Entry) -> Option<Self> {
        let Payload::Command(batch) = &entry.payload else { return None };
        match BatchReader::new(batch).ok()?.next().ok()?? {
            (_, Op::Split(split)) => Some(*split),
            _ => None,
        }
    }
}

impl Encode for Split {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.slots.encode(to);
        self.at.encode(to);
        to.u32(self.child.0);
        self.members.encode(to);
    }
}

impl Decode for Split {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (slots, at, child) = (SlotRange::decode(from)?, Slot::decode(from)?, GroupId(from.u32()?));
        if child.is_meta() || child > SlotMap::GROUP_MAX {
            return Err(DecodeError::Invalid("the id of a new shard"));
        }
        Ok(Self { slots, at, child, members: Membership::decode(from)? })
    }
}

/// A change of a shard's time, other than its steady advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeChange {
    /// The shard's time has jumped ahead, over a span that the leader's clock hasn't run through.
    Jumped {
        /// The length of the jump.
        skipped_ms: u64,
    },
    /// Sets the time back, unless that could revive a key.
    StepBack {
        /// The new time.
        to: UnixMillis,
    },
    /// Lowers the time's upper bound to the time itself, so that the next leader needn't wait for the bound.
    /// After a split in the same entry, it applies to both halves.
    ReleaseBound,
}

/// A request for the digests of a page of keys, by which a shard's replicas are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestRequest {
    /// The node that compares the digests.
    pub asker: NodeId,
    /// The id that the asking node has given to the request.
    pub id: u64,
    /// Where the page begins.
    pub from: keyspace::KeyCursor,
}

impl<'a> Op<'a> {
    /// The mapping epoch by which the operation was routed. A batch of transactions counts as being as old as
    /// its oldest command.
    #[inline]
    pub fn epoch(&self) -> MappingEpoch {
        let of_transaction = |it: &Transaction<'_>| {
            it.commands.iter().map(|command| command.epoch).min().unwrap_or_default().max(it.epoch)
        };
        match self {
            Op::Command(invocation) | Op::Wakeup { invocation, .. } | Op::Watch(invocation) => {
                invocation.epoch
            }
            Op::Transaction(transaction) => of_transaction(transaction),
            Op::Evaluate(evaluation) => of_transaction(&evaluation.transaction),
            Op::Fetch(_, epoch) => *epoch,
            _ => MappingEpoch::ANY,
        }
    }

    /// Whether the operation may run a command that needs a memory meter. Always true for a Prepare, an
    /// uploaded operation and a wake-up, whose commands aren't inspected.
    #[inline]
    pub fn may_be_metered(&self) -> bool {
        match self {
            Op::Wakeup { .. } | Op::Upload(upload::UploadOp::Execute(_)) => true,
            Op::Txn(operation) => twophase::Operation::is_prepare(operation),
            op => !op.commands().iter().all(Invocation::is_bounded),
        }
    }

    /// The client commands that the operation executes, excluding the retries of blocking commands.
    #[inline]
    pub fn commands(&self) -> &[Invocation<'a>] {
        match self {
            Op::Command(invocation) => std::slice::from_ref(invocation),
            Op::Transaction(transaction) => &transaction.commands,
            _ => &[],
        }
    }
}

/// A command with all its context. Its effect is a pure function of the invocation and the shard's state.
#[derive(Clone, Debug)]
pub struct Invocation<'a> {
    /// The command's entry in the command table.
    pub spec: &'static Spec,
    /// The database that the client selected.
    pub database: DatabaseId,
    /// The other database, for COPY and MOVE.
    pub target: Option<DatabaseId>,
    /// The epoch of the mapping by which the gateway translated the client's database numbers.
    pub epoch: MappingEpoch,
    /// The protocol version of the reply.
    pub protocol: Protocol,
    /// The dialect of the command's arguments.
    pub dialect: command::Dialect,
    /// The command's name and arguments.
    pub args: Args<'a>,
}

impl Invocation<'_> {
    /// The context in which the command runs on `db`, outside a script and without having blocked. The reply
    /// is appended to `to`.
    #[inline]
    pub(crate) fn context<'c>(
        &'c self,
        db: &'c mut dyn Database,
        seed: u64,
        to: &'c mut Vec<u8>,
    ) -> Context<'c> {
        let context = Context::new(db, self.database, &self.args, Writer::new(to, self.protocol));
        let is_available = is_available(self.database);
        Context { target: self.target, dialect: self.dialect, seed, is_available, ..context }
    }

    /// Whether the size of the arguments limits the command's memory, so that the command needs no meter.
    #[inline]
    pub fn is_bounded(&self) -> bool {
        command::is_bounded(self.spec, &self.args)
    }

    /// Whether the command is FLUSHDB or FLUSHALL.
    #[inline]
    pub fn is_flush(&self) -> bool {
        matches!(self.spec.id, id::FLUSHDB | id::FLUSHALL)
    }

    /// Whether the command may set a TTL relative to its execution time.
    pub fn has_relative_ttl(&self) -> bool {
        match self.spec.id {
            id::SETEX | id::PSETEX | id::EXPIRE | id::PEXPIRE | id::HEXPIRE | id::HPEXPIRE => true,
            id::RESTORE | id::RESTORE_ASKING => self.args.get(2).is_some_and(|ttl| *ttl != b"0"),
            _ => self.has_expiry_option([b"EX", b"PX"]),
        }
    }

    /// Whether the command may set an absolute expiry time.
    pub fn has_deadline(&self) -> bool {
        match self.spec.id {
            id::EXPIREAT | id::PEXPIREAT | id::HEXPIREAT | id::HPEXPIREAT => true,
            _ => self.has_expiry_option([b"EXAT", b"PXAT"]),
        }
    }

    fn has_expiry_option(&self, units: [&[u8]; 2]) -> bool {
        let first_option = match self.spec.id {
            id::SET => 3,
            id::GETEX | id::INCREX | id::HGETEX | id::HSETEX | id::MSETEX => 2,
            _ => return false,
        };
        self.args.iter().skip(first_option).any(|arg| units.iter().any(|unit| arg.eq_ignore_ascii_case(unit)))
    }
}

/// A key that an optimistic transaction fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchKey<'a> {
    /// The database.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// How much of the key is fetched.
    pub level: FetchLevel,
}

/// How much of a key is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FetchLevel {
    /// Only the key's version.
    Version,
    /// The key's version, type and expiry. This is enough for a key that will be overwritten.
    Metadata,
    /// The key's metadata, and its value if that has at most this many bytes. A larger value gives its size.
    SmallValue(u32),
    /// The key's metadata and value.
    Value,
    /// Like `Value`, but ignores the key's lock, which the asking transaction holds itself. The transaction's
    /// commit verifies that claim.
    LockedValue,
}

impl FetchLevel {
    /// Whether a value of this size is fetched.
    pub fn includes(self, bytes: u64) -> bool {
        match self {
            Self::SmallValue(bytes_max) => bytes <= u64::from(bytes_max),
            level => level >= Self::Value,
        }
    }
}

/// A key chosen for eviction. It is spared if it has changed since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evicted<'a> {
    /// The database.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// The revision that the key had when the leader chose it.
    pub revision: Revision,
}

/// Commands that take effect atomically unless a watched key has changed. The result is a pure function of
/// the transaction and the shard's state. A transaction that is sent as a query is read-only.
#[derive(Clone, Debug, Default)]
pub struct Transaction<'a> {
    /// Keys that must still have these versions.
    pub watched: Vec<Watched<'a>>,
    /// The commands, in order.
    pub commands: Vec<Invocation<'a>>,
    /// Mutations computed elsewhere from the watched versions. Applied after the commands.
    pub write_set: Option<WriteSet<'a>>,
    /// KEYS, SCAN and DBSIZE commands that must still have the same results.
    pub listings: Vec<ListingCheck<'a>>,
    /// The transaction fails once the shard's time reaches this deadline. A hash field that the transaction
    /// has read expires at that time, and the expiry of a field doesn't change its key's version.
    pub deadline: Option<UnixMillis>,
    /// The forwarded requests that the transaction executes. It fails if one was already executed or
    /// cancelled.
    pub receipts: Vec<Receipt<'a>>,
    /// The search indexes that the transaction's flushes drop. The shard keeps these marks after the commit.
    pub flush_marks: Vec<FlushMark>,
    /// The encoded checkpoint, if the transaction is a page of a job. It must be the job's next checkpoint.
    pub checkpoint: Option<&'a [u8]>,
    /// The last slot that the sender expects the shard to have, which reveals an unexpected split. It is set
    /// only if the transaction concerns a whole database, and the cluster has ever split a shard.
    pub last_slot: Option<Slot>,
    /// The mapping epoch by which the transaction was routed, unless all its commands have a later epoch.
    pub epoch: MappingEpoch,
    /// Whether the commands must only keep their order, and needn't take effect together. Such a pipeline
    /// ends at the first command that has to wait for memory or would block, and the earlier commands keep
    /// their effects.
    pub is_pipeline: bool,
}

impl Transaction<'_> {
    /// Whether a command may exceed its memory after an earlier command has written, which needs an undo log.
    pub fn may_need_undo(&self) -> bool {
        let mut behind_write = self.commands.iter().skip_while(|command| !command.spec.is_write()).skip(1);
        !self.is_pipeline && behind_write.any(|command| !command.is_bounded())
    }
}

/// Sets `last_slot` in every part from `slots`, if any part concerns a whole database and a shard has ever
/// been split. A shard whose range ends elsewhere then rejects its part.
pub fn expect_ranges(parts: &mut OrdMap<GroupId, Transaction<'_>>, slots: &SlotMap) {
    let is_whole = |part: &Transaction<'_>| {
        !part.listings.is_empty() || part.commands.iter().any(|it| it.spec.scope == command::Scope::Cluster)
    };
    if slots.has_splits() && parts.values().any(is_whole) {
        let last_slots = slots.last_slots();
        parts.iter_mut().for_each(|(group, part)| part.last_slot = last_slots.get(group).copied());
    }
}

/// A shard's part of KEYS, SCAN or DBSIZE, and the result that a transaction has seen.
#[derive(Clone, Debug)]
pub struct ListingCheck<'a> {
    /// The command.
    pub command: Invocation<'a>,
    /// The shard time at which the command ran. Validation repeats the command at that time, so that keys
    /// that have merely expired since cause no conflict.
    pub time: UnixMillis,
    /// The digest of the command's result.
    pub digest: u64,
}

/// The results of a forwarded request, which the shard keeps for its gateway.
#[derive(Clone, Copy, Debug)]
pub struct Receipt<'a> {
    /// The request.
    pub id: RequestId,
    /// The encoded results, opaque to the shard.
    pub results: &'a [u8],
}

/// One command of an optimistic transaction, with everything that its result depends on.
#[derive(Clone, Debug)]
pub struct Evaluation<'a> {
    /// The transaction's time.
    pub time: UnixMillis,
    /// The seed of the command's random choices.
    pub seed: u64,
    /// Whether the command is the retry of a blocking command.
    pub has_waited: bool,
    /// Whether a script has called the command.
    pub in_script: bool,
    /// Whether the answer may include the time at which a hash field that the command names expires.
    pub wants_deadline: bool,
    /// The largest value that the answer includes.
    pub small_bytes_max: u32,
    /// The command, the versions of its keys, and a write set with the mutations that precede it.
    pub transaction: Transaction<'a>,
}

/// The encoded mutations of an optimistic transaction on one shard, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteSet<'a> {
    /// Whether a command that produced these mutations is rejected when memory is full (`DENYOOM`).
    pub grows: bool,
    count: u64,
    bytes: &'a [u8],
}

impl<'a> WriteSet<'a> {
    /// Wraps `count` consecutively encoded mutations.
    pub fn new(grows: bool, count: u64, bytes: &'a [u8]) -> Self {
        Self { grows, count, bytes }
    }

    /// The encoded size in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether there are no mutations.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Decodes the mutations.
    pub fn mutations(&self) -> impl Iterator<Item = Mutation<'a>> {
        let mut rest = self.bytes;
        // Decoding the operation has validated all of them.
        std::iter::from_fn(move || if rest.is_empty() { None } else { Mutation::decode(&mut rest).ok() })
    }

    /// The logical size of the keys and elements that the write set stores. Removals aren't subtracted.
    pub fn stored_bytes(&self) -> u64 {
        let (mut rest, mut before, mut bytes) = (self.bytes, self.bytes.len(), 0);
        while let Ok(mutation) = Mutation::decode(&mut rest) {
            if let elements @ 1.. = mutation.stored_elements() {
                bytes += before - rest.len() + elements * STORED_ELEMENT_BYTES;
            }
            before = rest.len();
        }
        bytes as u64
    }

    /// The bytes that the write set adds beyond its own size: padding, copies, decoded values and empty
    /// filters. `stored_bytes` gives the size of a key before the write set.
    pub fn implied_growth(&self, stored_bytes: impl Fn(DatabaseId, &[u8]) -> u64) -> u64 {
        let (mut sizes, mut growth) = (OrdMap::new(), 0u64);
        for Mutation { database, key, action } in self.mutations() {
            let size_of =
                |key| sizes.get(&(database, key)).copied().unwrap_or_else(|| stored_bytes(database, key));
            let (target, before, after) = match action {
                Action::Splice { offset, .. } | Action::SetBits { offset, .. } => {
                    ((database, key), size_of(key), offset)
                }
                Action::Copy { into, to } => ((into, to), 0, size_of(key)),
                Action::Put { value, .. } => {
                    ((database, key), value.len() as u64, keyspace::rdb::restored_bytes(value) as u64)
                }
                Action::FilterEdit { edit: FilterEdit::Create(options) } => {
                    ((database, key), 0, options.layer_bytes())
                }
                _ => continue,
            };
            growth = growth.saturating_add(after.saturating_sub(before));
            sizes.insert(target, after.max(before));
        }
        growth
    }

    /// The memory that the CRDT deltas of a write to an available database take beyond the write set's own
    /// size. Elements have metadata, and a change inside a string, a rename and a copy each send a whole
    /// value. `stored_bytes` gives a key's size.
    pub fn resent_bytes(&self, stored_bytes: impl Fn(DatabaseId, &[u8]) -> u64) -> u64 {
        let (mut sizes, mut sum) = (OrdMap::new(), 0u64);
        for mutation in self.mutations().filter(|it| is_available(it.database)) {
            sum = sum.saturating_add((mutation.stored_elements() * MERGED_ELEMENT_BYTES) as u64);
            let Mutation { database, key, action } = mutation;
            let size = || sizes.get(&(database, key)).copied().unwrap_or_else(|| stored_bytes(database, key));
            let (target, after, sent) = match action {
                Action::PutString { value, .. } => (key, value.len() as u64, 0),
                Action::Put { value, .. } => {
                    (key, value.len() as u64, 2 * keyspace::rdb::restored_bytes(value) as u64)
                }
                Action::Splice { offset, part } => {
                    let after = size().max(offset.saturating_add(part.len() as u64));
                    (key, after, after - part.len() as u64)
                }
                Action::SetBits { offset, .. } => (key, size().max(offset), offset.saturating_sub(size())),
                Action::Rename { to } | Action::Copy { to, .. } => (to, size(), size()),
                _ => continue,
            };
            sizes.insert((database, target), after);
            sum = sum.saturating_add(sent);
        }
        sum
    }

    /// The source keys of the write set's copies. A fork contains only the keys that its operation writes or
    /// watches, so the source keys must stay in the transaction's list of watched keys.
    pub fn copied_keys(&self) -> impl Iterator<Item = (DatabaseId, &'a [u8])> {
        let copies = self.mutations().filter(|it| matches!(it.action, Action::Copy { .. }));
        copies.map(|it| (it.database, it.key))
    }
}

/// A key and the version that its client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watched<'a> {
    /// The database.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// The version that the client has seen.
    pub version: Revision,
}

/// The deduplication key of a forwarded write, which makes it take effect at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The gateway's session.
    pub session: SessionId,
    /// The write's position among the session's writes to this group, from 1.
    pub sequence: u64,
    /// The lowest sequence that the gateway still awaits a reply for. Cached replies below it may be dropped.
    pub watermark: u64,
}

base::codec!(RequestId { session, sequence, watermark });

/// A batch that this release can't decode; names the part that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadBatch(pub &'static str);

impl From<DecodeError> for BadBatch {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Short => BadBatch("the end"),
            DecodeError::Invalid(what) => BadBatch(what),
        }
    }
}
