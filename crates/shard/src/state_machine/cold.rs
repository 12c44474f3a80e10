//! Finds the values that an operation needs in memory (`docs/decisions/0059-cold-values.md`). A cold value is
//! only on disk. An entry is applied once its cold values are loaded. In `read`, a query runs on a fork that
//! loads them. `task` packages the disk work for another thread, and `offline` does it synchronously.
//!
//! Invariant: an operation uses no value that this module doesn't list for it. So a command is assumed to
//! need the values of all its keys, unless `uses_values` knows otherwise.

use super::{State, StateMachine};
use crate::lock_set::{self, visit_locks};
use crate::op::upload::UploadOp;
use crate::op::{BatchReader, FetchKey, Invocation, Op, WriteSet, decode_op};
use crate::workspace::write_set::Action;
use base::codec::Decode;
use base::{DatabaseId, Entry, OrdSet, Payload};
use bytes::Bytes;
use command::spec::Group;
use command::{Scope, Spec, id};
use keyspace::Keyspace;
use keyspace::cold::{ColdValue, Load};
use twophase::{Mode, Operation};

pub mod effects;
pub mod offline;
pub mod read;
pub mod task;

type Visit<'v> = &'v mut dyn FnMut(DatabaseId, &[u8]);

/// Whether a command may use more of a string, hash or document than its type, size and TTL.
#[inline]
pub fn uses_values(spec: &Spec, args: &[&[u8]]) -> bool {
    let compares =
        |arg: &&[u8]| arg.eq_ignore_ascii_case(b"get") || matches!(arg, [b'i' | b'I', b'f' | b'F', ..]);
    match spec.id {
        id::SET => args.iter().skip(3).any(compares),
        id::SETEX | id::PSETEX | id::SETNX | id::MSET | id::MSETNX | id::MSETEX => false,
        id::DEL | id::UNLINK | id::EXISTS | id::TYPE | id::TOUCH => false,
        id::TTL | id::PTTL | id::EXPIRETIME | id::PEXPIRETIME => false,
        id::EXPIRE | id::PEXPIRE | id::EXPIREAT | id::PEXPIREAT | id::PERSIST => false,
        id::MEMORY_USAGE | id::OBJECT_REVISION | id::OBJECT_IDLETIME | id::OBJECT_FREQ => false,
        _ => {
            let is_of_other_type = matches!(
                spec.group,
                Group::List | Group::Set | Group::SortedSet | Group::Geo | Group::Stream
            );
            !is_of_other_type && spec.execute.is_some() && spec.scope != Scope::Cluster
        }
    }
}

impl StateMachine {
    /// Whether any value may be cold. If this is false, all values are in memory.
    #[inline]
    pub fn may_have_cold_values(&self) -> bool {
        self.keyspace().is_some_and(Keyspace::may_have_cold_values)
    }

    /// Whether a command needs a cold value.
    #[inline]
    pub fn is_cold_command(&self, command: &Invocation<'_>) -> bool {
        let Some(keyspace) = self.keyspace().filter(|it| it.may_have_cold_values()) else { return false };
        let mut is_cold = false;
        self.visit_command(command, &mut |database, key| {
            is_cold = is_cold || keyspace.is_cold(database, key)
        });
        is_cold
    }

    /// The cold values that an entry needs in the present state, without duplicates. An operation with more
    /// work than `inline_bytes_max` runs on a fork, and then also needs the values that it only overwrites.
    pub fn cold_values_of(&mut self, entry: &Entry, inline_bytes_max: u64) -> Vec<ColdValue> {
        let (mut values, mut seen) = (Vec::new(), OrdSet::new());
        if !self.may_have_cold_values() {
            return values;
        }
        let is_forked = self.is_forked(entry, inline_bytes_max);
        let Some(keyspace) = self.keyspace() else { return values };
        // The entry may abort a prepared flush, and then use the keys that the abort has restored.
        let flushes = Vec::from_iter(self.txns.undos().filter(|undo| undo.flushed().next().is_some()));
        self.visit_entry(entry, is_forked, &mut |database, key| {
            let aside = flushes.iter().flat_map(|undo| keyspace.cold_values_aside(undo, database, key));
            let all = keyspace.cold_value(database, key).into_iter().chain(aside);
            values.extend(all.filter(|it| seen.insert((database, it.key.clone(), it.checksum()))));
        });
        values
    }

    /// Keeps the values that an entry needs in memory, until `Keyspace::unpin_values`.
    pub fn pin_values_of(&mut self, entry: &Entry, inline_bytes_max: u64) {
        let (is_forked, mut keys) = (self.is_forked(entry, inline_bytes_max), Vec::new());
        self.visit_entry(entry, is_forked, &mut |database, key| keys.push((database, key.to_vec())));
        if let Some(keyspace) = self.keyspace_mut() {
            keys.iter().for_each(|(database, key)| keyspace.pin_value(*database, key));
        }
    }

    /// Puts loaded values into the keyspace and into the undo logs, wherever those still refer to the values.
    pub fn install(&mut self, load: &Load) {
        let State::Shard(keyspace) = &mut self.state else { return };
        keyspace.install(load);
        self.txns.undos_mut().for_each(|undo| undo.install(keyspace, load));
    }

    fn is_forked(&mut self, entry: &Entry, inline_bytes_max: u64) -> bool {
        ops_of(entry).next().is_some_and(|op| self.is_long_write(&op, inline_bytes_max))
    }

    fn visit_entry(&self, entry: &Entry, is_forked: bool, visit: Visit<'_>) {
        let has_grant = batch_of(entry).is_some_and(|batch| batch.grant.is_some());
        for (position, op) in ops_of(entry).enumerate() {
            let with_written = is_forked && position == 0 || has_grant && self.may_need_undo(&op);
            self.visit_needed_keys(&op, with_written, visit);
        }
    }

    /// Whether an operation with limited memory needs an undo log, which holds the values that it overwrites.
    pub fn may_need_undo(&self, op: &Op<'_>) -> bool {
        let needs_undo = |op: &Op<'_>| matches!(op, Op::Transaction(it) if it.may_need_undo());
        match op {
            Op::Upload(UploadOp::Execute(id)) => {
                self.uploads.operation(*id).is_some_and(|op| needs_undo(&op))
            }
            op => needs_undo(op),
        }
    }

    /// Visits the keys whose values an operation uses. `with_written` adds the keys that it only overwrites.
    pub fn visit_needed_keys(&self, op: &Op<'_>, with_written: bool, visit: Visit<'_>) {
        op.commands().iter().for_each(|command| self.visit_command(command, visit));
        match op {
            Op::Wakeup { invocation, .. } => self.visit_command(invocation, visit),
            Op::Transaction(transaction) => {
                for mutation in transaction.write_set.iter().flat_map(WriteSet::mutations) {
                    match mutation.action {
                        Action::Put { .. } | Action::PutString { .. } | Action::Remove => {}
                        Action::SetExpiry { .. } | Action::SetUsage { .. } | Action::Notify { .. } => {}
                        _ => visit(mutation.database, mutation.key),
                    }
                }
            }
            Op::Fetch(keys, _) => {
                // A fetch compares its level with the size of the whole record, which is larger.
                let bytes = |it: &FetchKey<'_>| self.keyspace()?.value_bytes(it.database, it.key);
                let needed = keys.iter().filter(|it| it.level.includes(bytes(it).unwrap_or(0)));
                needed.for_each(|it| visit(it.database, it.key))
            }
            Op::Evaluate(evaluation) => {
                evaluation.transaction.watched.iter().for_each(|it| visit(it.database, it.key))
            }
            Op::Upload(UploadOp::Execute(id)) => {
                let uploaded =
                    self.uploads.content(*id).and_then(|content| decode_op(&mut &content[..]).ok());
                if let Some(op) = uploaded.filter(|op| !matches!(op, Op::Upload(_))) {
                    self.visit_needed_keys(&op, with_written, visit);
                }
            }
            Op::Txn(operation) if Operation::is_prepare(operation) => {
                let operation = Operation::from_bytes(Bytes::copy_from_slice(operation));
                let Ok(Operation::Prepare(mut prepare)) = operation else { return };
                self.uploads.resolve_prepare(&mut prepare);
                // A snapshot includes the old values in undo logs, so overwritten values are needed too.
                if let Some((_, transaction)) = lock_set::decode(&prepare.operations) {
                    self.visit_needed_keys(&Op::Transaction(transaction), true, visit);
                }
            }
            _ => {}
        }
        if with_written {
            visit_locks(op, &mut |database, key, mode| {
                key.filter(|_| mode == Mode::Exclusive).into_iter().for_each(|key| visit(database, key));
                true
            });
        }
    }

    #[inline]
    fn visit_command(&self, command: &Invocation<'_>, visit: Visit<'_>) {
        let Invocation { spec, database, ref args, .. } = *command;
        if !uses_values(spec, args) {
            return;
        }
        match spec.only_key(args) {
            Some(key) => visit(database, key),
            None => spec.keys(args).into_iter().for_each(|key| visit(database, key)),
        }
        // This is a fallback: gateways that know of a value cache send no command with key patterns.
        for pattern in spec.key_patterns(args) {
            let prefix = pattern.split(|byte| *byte == b'*').next().unwrap_or_default();
            let keys = self.keyspace().into_iter().flat_map(|it| it.all_keys(database, self.txns.undos()));
            keys.filter(|key| key.starts_with(prefix)).for_each(|key| visit(database, key));
        }
    }
}

fn batch_of(entry: &Entry) -> Option<BatchReader<'_>> {
    if let Payload::Command(batch) = &entry.payload { BatchReader::new(batch).ok() } else { None }
}

/// The operations of an entry, up to the first that can't be decoded. `apply` reports that error.
fn ops_of(entry: &Entry) -> impl Iterator<Item = Op<'_>> {
    let mut batch = batch_of(entry);
    std::iter::from_fn(move || Some(batch.as_mut()?.next().ok()??.1))
}
