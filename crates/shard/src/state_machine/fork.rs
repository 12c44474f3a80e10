//! Long operations, such as a union of large sets. They run on a fork of their keys, on another thread, so
//! that they don't stall the node's other shards (`docs/decisions/0036-long-operations.md`).
//!
//! A forked read just returns its reply. A forked write must be the first operation of its entry. The write
//! runs before that entry is applied, and `apply` then copies the fork's results into the shard (a *join*).
//!
//! Invariant: the state and the replies don't depend on whether an operation was forked.

use super::execute::{Attached, Execution, run_command, run_transaction};
use super::{ReadInput, StateMachine};
use crate::keyspace_events::{notify_misses, record_lookups};
use crate::lock_set::visit_locks;
use crate::op::upload::UploadOp;
use crate::op::{BatchReader, DigestRequest, Invocation, Op, WriteSet, decode_op, encode_op, seed_of};
use crate::spending::Spending;
use crate::workspace::write_set::Action;
use base::codec::Decode;
use base::{DatabaseId, Entry, Payload, Revision, UnixMillis};
use bytes::Bytes;
use command::{Flags, work};
use keyspace::cold::Load;
use keyspace::{DigestPage, Keyspace};
use twophase::{Mode, Operation};

/// An element that an operation carries counts as this many bytes of work.
const ELEMENT_BYTES: u64 = 16;

/// A command or transaction, with a copy-on-write copy of the keys that it accesses.
#[derive(Debug)]
pub struct Fork {
    /// The encoded `Op::Command`, `Op::Transaction` or `Op::Digest`.
    op: Bytes,
    keyspace: Keyspace,
    time: UnixMillis,
    seed: u64,
    spending: Option<Spending>,
    is_write: bool,
    /// The operation's output, once it has run.
    output: Vec<u8>,
    /// The output of an `Op::Digest`.
    page: DigestPage,
}

impl Fork {
    /// Executes the operation. This is the part that takes long.
    pub fn run(&mut self) {
        let Self { op, keyspace, time, seed, spending, is_write, output, page } = self;
        let execution = Execution { now: *time, seed: *seed, spending: spending.as_ref() };
        match decode_op(&mut &op[..]) {
            // The reply carries any error.
            Ok(Op::Command(command)) => _ = run_command(keyspace, None, &command, false, execution, output),
            Ok(Op::Transaction(transaction)) => {
                keyspace.hide_usage(*is_write);
                run_transaction(keyspace, Attached::default(), &transaction, true, execution, output);
            }
            Ok(Op::Digest(_)) => page.keys = keyspace.key_digests(),
            _ => unreachable!("no other operation is forked"),
        }
        // Serializing the journal and freeing memory also take long, so they are done on this thread.
        if *is_write {
            keyspace.serialize_journal();
            while keyspace.reclaim(1 << 16) {}
        } else {
            *keyspace = Keyspace::new(keyspace.hash_key());
        }
    }

    /// The disk read that loads the fork's cold values, if any. `shard` must be unchanged since the fork.
    pub fn cold_values(&self, shard: &Keyspace) -> Option<Load> {
        Some(shard.cold_values_of(&self.keyspace)).filter(|it| !it.is_empty()).map(|it| shard.new_load(it))
    }

    /// Installs the cold values that `load` has read, and then executes the operation.
    pub(super) fn run_with(&mut self, load: &Load) {
        self.keyspace.install(load);
        self.run();
    }

    /// Charges the memory that the fork has used to its operation's allowance, and returns whether the memory
    /// fits. If the operation is rejected, this must not be called, because other replicas haven't run the
    /// operation.
    fn charge(&self, execution: Execution<'_>) -> bool {
        execution.spending.zip(self.spending.as_ref()).into_iter().for_each(|(own, fork)| own.adopt(fork));
        !execution.is_overdrawn()
    }

    /// The reply to a read that has run.
    pub fn into_reply(self) -> Bytes {
        self.output.into()
    }

    /// The digests, once they are computed.
    pub fn into_page(self) -> DigestPage {
        self.page
    }

    /// Copies the effects of a write that has run into the shard, and appends the write's output to `to`. If
    /// the write has exceeded its memory, does neither and returns false.
    pub(super) fn join(self, shard: &mut Keyspace, execution: Execution<'_>, to: &mut Vec<u8>) -> bool {
        if !self.charge(execution) {
            return false;
        }
        let op = decode_op(&mut &self.op[..]).expect("it was decoded when it was forked");
        shard.join(self.keyspace, keys_of(&op, |mode| mode == Mode::Exclusive).unwrap_or_default());
        to.extend_from_slice(&self.output);
        true
    }

    /// Like `join`, for a transaction. Returns whether the transaction took effect.
    pub(super) fn join_transaction(
        self,
        shard: &mut Keyspace,
        execution: Execution<'_>,
        to: &mut Vec<u8>,
    ) -> bool {
        let took_effect = self.output.first() == Some(&1);
        self.join(shard, execution, to) && took_effect
    }
}

impl StateMachine {
    /// Whether a command has more than `bytes_max` of work in the present state.
    #[inline]
    pub fn is_long_command(&mut self, command: &Invocation<'_>, bytes_max: u64) -> bool {
        let Invocation { spec, database, ref args, .. } = *command;
        // Keys don't count as work that a fork saves, since each key has to be forked and joined.
        let elements = || (args.len() + 2).saturating_sub(2 * spec.keys(args).len()) as u64;
        if (args.len() as u64 + 2) * ELEMENT_BYTES > bytes_max && elements() * ELEMENT_BYTES > bytes_max {
            return true;
        }
        if work::may_walk(spec) {
            // The estimate may read the values, so it is skipped if a value is cold.
            let (is_cold, time) = (self.is_cold_command(command), self.time);
            let keyspace = self.keyspace_mut().filter(|_| !is_cold);
            return keyspace
                .is_some_and(|it| work::walked_bytes(spec, args, &it.database(database, time)) > bytes_max);
        }
        args.get(3).is_some_and(|dump| dump.len() as u64 > bytes_max && spec.is_restore())
    }

    /// Whether a write would be forked if it began the next entry.
    #[inline]
    pub fn is_long_write(&mut self, op: &Op<'_>, bytes_max: u64) -> bool {
        self.long_write(op, bytes_max).is_some()
    }

    /// The fork that should run before `entry` is applied, if there is one.
    #[inline]
    pub fn fork_entry(&mut self, entry: &Entry, bytes_max: u64) -> Option<Box<Fork>> {
        let (Payload::Command(batch), None) = (&entry.payload, &self.fork) else { return None };
        let mut batch = BatchReader::new(batch).ok()?;
        let (time, seed) = (self.time.max(batch.time), seed_of(batch.seed, 0));
        let first = batch.next().ok()??.1;
        let op = self.long_write(&first, bytes_max)?;
        let spending =
            batch.grant.filter(|_| first.may_be_metered()).map(|grant| self.spending_history.open(grant));
        self.fork_op(op, (time, seed, spending), Some(self.revision_at(entry.index)))
    }

    /// Keeps the fork of the next entry, which has run, until that entry is applied.
    pub fn set_fork(&mut self, fork: Box<Fork>) {
        if base::bug!(self.bugs.forks_are_not_joined) {
            self.fork = self.fork_op(fork.op, (fork.time, fork.seed, None), Some(self.revision().next()));
            return self.fork.iter_mut().for_each(|unchanged| unchanged.output.clone_from(&fork.output));
        }
        self.fork = Some(fork);
    }

    /// The fork that serves a long read, like [`StateMachine::read`]. `op` is the decoded `query`.
    #[inline]
    pub fn fork_read(
        &mut self,
        op: &Op<'_>,
        query: &Bytes,
        input: ReadInput,
        bytes_max: u64,
    ) -> Option<Box<Fork>> {
        // WATCH and the blocking reads need more than their keys.
        let is_plain = |command: &Invocation<'_>| {
            command.spec.execute.is_some() && !command.spec.flags.has(Flags::BLOCKING)
        };
        if !self.is_long(op, bytes_max) || !op.commands().iter().all(is_plain) {
            return None;
        }
        let fork = self.fork_op(query.clone(), (input.time, input.seed, input.spending()), None)?;
        let keyspace = self.keyspace_mut()?;
        for Invocation { spec, database, args, .. } in op.commands() {
            record_lookups(&mut keyspace.database(*database, input.time), spec, args);
        }
        notify_misses(keyspace, op.commands(), input.time);
        Some(fork)
    }

    /// Returns the encoded command or transaction that a write executes, if it has more work than
    /// `bytes_max`.
    #[inline]
    fn long_write(&mut self, op: &Op<'_>, bytes_max: u64) -> Option<Bytes> {
        let encoded = match op {
            // The CRDT state of available databases can't be forked.
            _ if self.available.is_some() => return None,
            Op::Upload(UploadOp::Execute(id)) => self.uploads.content(*id)?.clone(),
            Op::Txn(operation) if Operation::is_prepare(operation) => {
                let operation = Operation::from_bytes(Bytes::copy_from_slice(operation));
                let Ok(Operation::Prepare(mut prepare)) = operation else { return None };
                self.uploads.resolve_prepare(&mut prepare);
                crate::lock_set::transaction_of(&prepare.operations)?
            }
            op if self.is_long(op, bytes_max) => {
                let mut encoded = Vec::new();
                encode_op(&mut encoded, op);
                return Some(encoded.into());
            }
            _ => return None,
        };
        let is_long = self.is_long(&decode_op(&mut &encoded[..]).ok()?, bytes_max);
        is_long.then_some(encoded)
    }

    #[inline]
    fn is_long(&mut self, op: &Op<'_>, bytes_max: u64) -> bool {
        op.commands().iter().any(|command| self.is_long_command(command, bytes_max))
            || matches!(op, Op::Transaction(transaction)
                if transaction.write_set.is_some_and(|writes| has_more_work(&writes, bytes_max)))
    }

    /// Forks an operation, unless the operation accesses keys that it doesn't name. `revision` is `None` for
    /// a read.
    fn fork_op(
        &self,
        op: Bytes,
        (time, seed, spending): (UnixMillis, u64, Option<Spending>),
        revision: Option<Revision>,
    ) -> Option<Box<Fork>> {
        let shard = self.keyspace()?;
        let keys = keys_of(&decode_op(&mut &op[..]).ok()?, |_| true)?;
        let mut keyspace = shard.fork(keys, revision.unwrap_or(shard.revision()));
        keyspace.journal_like(shard);
        let (output, page) = Default::default();
        Some(Box::new(Fork {
            op,
            keyspace,
            time,
            seed,
            spending,
            is_write: revision.is_some(),
            output,
            page,
        }))
    }

    /// The fork that computes the digests of a page of keys.
    pub fn fork_digests(&self, request: DigestRequest) -> Option<Box<Fork>> {
        let ((keyspace, next), mut op) = (self.keyspace()?.fork_page(request.from), Vec::new());
        encode_op(&mut op, &Op::Digest(request));
        let (output, page) = (Vec::new(), DigestPage { keys: Vec::new(), next });
        Some(Box::new(Fork {
            op: op.into(),
            keyspace,
            time: self.time,
            seed: 0,
            spending: None,
            is_write: false,
            output,
            page,
        }))
    }
}

/// Whether a write set has more than `bytes_max` of work. Strings don't count: they are only copied.
fn has_more_work(writes: &WriteSet<'_>, bytes_max: u64) -> bool {
    let work = |action: Action<'_>| match action {
        Action::Put { value, .. } => value.len() as u64,
        Action::ListInsert { elements, .. }
        | Action::SetAdd { members: elements }
        | Action::SetRemove { members: elements }
        | Action::HashRemove { fields: elements }
        | Action::SortedSetRemove { members: elements } => elements.len() as u64 * ELEMENT_BYTES,
        Action::HashSet { fields, .. } => fields.len() as u64 * ELEMENT_BYTES,
        Action::SortedSetPut { members } => members.len() as u64 * ELEMENT_BYTES,
        _ => 0,
    };
    // Like a command, a write set counts as at least one element, so that a limit of zero forks every write
    // set.
    writes.len() as u64 * ELEMENT_BYTES > bytes_max
        && writes.mutations().map(|mutation| work(mutation.action)).sum::<u64>().max(ELEMENT_BYTES)
            > bytes_max
}

/// The distinct keys that an operation locks in a wanted mode. `None` if the operation locks a whole
/// database.
pub(super) fn keys_of<'a>(
    op: &Op<'a>,
    is_wanted: impl Fn(Mode) -> bool,
) -> Option<Vec<(DatabaseId, &'a [u8])>> {
    let mut keys = Vec::new();
    let names_all = visit_locks(op, &mut |database, key, mode| {
        keys.extend(key.filter(|_| is_wanted(mode)).map(|key| (database, key)));
        key.is_some()
    });
    keys.sort_unstable();
    keys.dedup();
    names_all.then_some(keys)
}
