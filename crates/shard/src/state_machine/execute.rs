//! Executes one operation that has passed deduplication, fences and locks.

use super::fork::Fork;
use super::indexes::{is_pin, run_pin};
use super::read::push_version;
use super::{State, StateMachine};
use crate::change_stream::{may_be_sent_verbatim, record_verbatim};
use crate::errors::RequestError;
use crate::keyspace_events::record_lookups;
use crate::lock_set::named_locks;
use crate::nil::is_nil;
use crate::op::{Evicted, Invocation, ListingCheck, Op, Transaction, seed_of};
use crate::prefetch::{prefetch_all, prefetch_command, prefetch_transaction};
use crate::spending::Spending;
use crate::state_machine::crdt::{CrdtState, remove_expired};
use crate::whole_shard::{admit_listing, part_of, run_alone, run_part};
use crate::workspace::apply::apply_write_set;
use base::UnixMillis;
use base::codec::{Decode, Encode, Encoder};
use base::meter::Meter;
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::jobs::JobChange;
use catalog::state::databases::is_available;
use command::Error;
use keyspace::Keyspace;
use search::Indexes;

impl StateMachine {
    /// Executes an operation, and appends its reply to `self.reply`. If `fork` is given, the operation has
    /// already run on that fork, which is only joined. An operation that exceeds its memory has no effect.
    pub(super) fn run(&mut self, op: &Op<'_>, execution: Execution<'_>, fork: Option<Box<Fork>>) {
        if let Op::Fence { database, number, action } = op {
            let keys = self.apply_fence(*database, *number, *action);
            return self.reply.extend_from_slice(&keys.to_le_bytes());
        }
        let available = self.available.as_deref_mut();
        match (&mut self.state, op) {
            (State::Shard(keyspace), Op::Command(invocation)) => match fork {
                Some(fork) => _ = fork.join(keyspace, execution, &mut self.reply),
                // The reply carries any error; a failed command has changed nothing.
                None => _ = run_command(keyspace, available, invocation, false, execution, &mut self.reply),
            },
            (State::Shard(keyspace), Op::Wakeup { invocation, .. }) => {
                if base::bug!(self.bugs.wakeups_run_twice) {
                    let _ = run_command(keyspace, None, invocation, true, execution, &mut Vec::new());
                }
                // The reply carries any error; a failed command has changed nothing.
                let _ = run_command(keyspace, available, invocation, true, execution, &mut self.reply);
            }
            (State::Shard(keyspace), Op::Expire(keys)) => {
                let mut available = available;
                for (database, key) in keys {
                    if self.txns.allows(*database, Some(key), twophase::Mode::Exclusive) {
                        remove_expired(keyspace, available.as_deref_mut(), *database, key, self.time);
                    }
                }
            }
            (State::Shard(keyspace), Op::Evict(keys)) => {
                let free = |evicted: &&Evicted<'_>| {
                    self.txns.allows(evicted.database, Some(evicted.key), twophase::Mode::Exclusive)
                };
                let mut available = available;
                for evicted in keys.iter().filter(free) {
                    match available.as_deref_mut() {
                        // Evict on all nodes: replicas that lack different keys would never converge.
                        Some(available) if is_available(evicted.database) => {
                            available.evict(keyspace, evicted, self.time);
                        }
                        _ => {
                            keyspace.evict(evicted.database, evicted.key, evicted.revision, self.time);
                        }
                    }
                }
            }
            (State::Shard(keyspace), Op::Drop(database)) => {
                keyspace.drop_database(*database);
                self.fences.close_forever(*database);
                if let Some(available) = available {
                    available.store.drop_database(*database);
                }
            }
            (State::Shard(_), Op::Transaction(transaction)) => {
                self.run_transaction_op(transaction, execution, fork)
            }
            (State::Catalog(_), Op::Catalog(command)) => self.run_catalog_command(command),
            (State::Shard(_), Op::Settle(id)) => {
                if base::bug!(self.bugs.settle_ignores_receipts) {
                    return super::receipts::Settlement::NotExecuted
                        .encode(&mut Encoder::new(&mut self.reply));
                }
                self.receipts.settle(*id).encode(&mut Encoder::new(&mut self.reply));
            }
            (State::Shard(keyspace), Op::Jobs(fences)) => self.jobs.set_fences(fences, keyspace),
            (State::Shard(_), Op::RaiseRevisions(floor)) => {
                self.raise_revisions(*floor);
                self.reply.extend_from_slice(b"+OK\r\n");
            }
            (State::Shard(_), Op::Digest(request)) => self.digest_request = Some(*request),
            (State::Shard(_), Op::Time(change)) => self.change_time(*change),
            (State::Shard(_), Op::Split(split)) => self.split(split),
            (State::Shard(_), Op::FenceMapping(epoch, databases)) => self.fence_mapping(*epoch, databases),
            (State::Shard(_), Op::Watch(watch)) => self.watch(watch),
            (_, Op::Upload(upload)) => self.run_upload_op(upload),
            (_, Op::Reject(reply)) => self.reply.extend_from_slice(reply),
            (_, Op::Fetch(..) | Op::Scan { .. } | Op::Evaluate(_) | Op::Accumulator(_) | Op::Search(_)) => {}
            (_, Op::Tick | Op::Txn(_) | Op::Fence { .. } | Op::Crdt(_)) => {}
            // An operation for the other kind of group is a no-op on every replica.
            (State::Shard(_), Op::Catalog(_)) | (State::Catalog(_) | State::Blank, _) => {}
        }
    }

    /// Sets a watch on each missing key of a WATCH, and replies with the version of every key.
    fn watch(&mut self, watch: &Invocation<'_>) {
        let State::Shard(keyspace) = &mut self.state else { return };
        let keys = &watch.args[1..];
        keys.iter().for_each(|key| keyspace.watch_absent(watch.database, key, self.time));
        for key in keys {
            push_version(keyspace, keyspace.version(watch.database, key, self.time), true, &mut self.reply);
        }
    }

    fn run_catalog_command(&mut self, command: &[u8]) {
        let State::Catalog(catalog) = &mut self.state else { return };
        let command = CatalogCommand::from_bytes(Bytes::copy_from_slice(command))
            .expect("apply has already decoded it");
        if !matches!(command, CatalogCommand::Job(JobChange::Reports(_))) {
            self.catalog_changed_at = self.applied;
        }
        let mut to = Encoder::new(&mut self.reply);
        catalog.apply(command).encode(&mut to);
        // The index lets a gateway wait until its own catalog has applied the change.
        to.u64(self.applied.0);
    }

    /// Executes a single-shard transaction, unless one of its requests was settled as not executed, or its
    /// checkpoint is out of date.
    fn run_transaction_op(
        &mut self,
        transaction: &Transaction<'_>,
        execution: Execution<'_>,
        fork: Option<Box<Fork>>,
    ) {
        let State::Shard(keyspace) = &mut self.state else { return };
        if !transaction.receipts.iter().all(|receipt| self.receipts.accepts(receipt.id)) {
            base::mark!("settled_request_not_executed");
            return self.reply.push(0);
        }
        let Ok(checkpoint) = self.jobs.admit(transaction.checkpoint) else { return self.reply.push(0) };
        let blind = base::bug!(self.bugs.exec_ignores_watch)
            .then(|| Transaction { watched: Vec::new(), ..transaction.clone() });
        let transaction = blind.as_ref().unwrap_or(transaction);
        prefetch_transaction(keyspace, transaction);
        keyspace.hide_usage(true);
        let may_need_undo = execution.spending.is_some() && transaction.may_need_undo();
        let is_undoable = may_need_undo && !has_available_command(transaction);
        let is_rehearsed =
            may_need_undo && !is_undoable && !base::bug!(self.bugs.transactions_skip_rehearsal);
        if is_rehearsed && !rehearse(keyspace, transaction, execution) {
            return keyspace.hide_usage(false);
        }
        if is_undoable {
            begin_undoable(keyspace, transaction);
        }
        let available = self.available.as_deref_mut();
        let took_effect = match fork {
            Some(fork) => fork.join_transaction(keyspace, execution, &mut self.reply),
            None => run_transaction(
                keyspace,
                Attached { available, indexes: Some(&mut self.indexes) },
                transaction,
                true,
                execution,
                &mut self.reply,
            ),
        };
        if is_undoable {
            let undo = keyspace.end_undoable();
            match took_effect || base::bug!(self.bugs.overdraft_skips_undo) {
                true => keyspace.commit(undo),
                false => keyspace.rollback(undo),
            };
        }
        // A transaction without writes runs to its end even after it exceeds its memory, and is refused then.
        if took_effect && !execution.is_overdrawn() {
            self.receipts.commit(&transaction.receipts);
            self.flush_marks.commit(&transaction.flush_marks);
            checkpoint.into_iter().for_each(|checkpoint| self.jobs.commit(checkpoint));
        }
        keyspace.hide_usage(false);
    }
}

/// The inputs of a command or a transaction, besides its arguments and the data.
#[derive(Clone, Copy)]
pub(super) struct Execution<'a> {
    /// The shard's time.
    pub(super) now: UnixMillis,
    /// The seed of the operation's random choices.
    pub(super) seed: u64,
    /// The operation's memory budget, if its memory is limited.
    pub(super) spending: Option<&'a Spending>,
}

impl Execution<'_> {
    /// Whether a command has been refused for lack of memory.
    #[inline]
    pub(super) fn is_overdrawn(self) -> bool {
        self.spending.is_some_and(Spending::is_overdrawn)
    }
}

/// Executes a command, on the CRDT store if its database is available.
#[inline]
pub(super) fn run_command(
    keyspace: &mut Keyspace,
    available: Option<&mut CrdtState>,
    invocation: &Invocation<'_>,
    has_waited: bool,
    Execution { now, seed, spending }: Execution<'_>,
    to: &mut Vec<u8>,
) -> Result<(), Error> {
    let spending = spending.filter(|_| !invocation.is_bounded());
    let (account, start) = (spending.map(Spending::open_account), to.len());
    let inputs = (now, seed, Meter::of(&account));
    let result = match available {
        Some(available) if is_available(invocation.database) => {
            available.run(keyspace, invocation, inputs, to)
        }
        _ => run_on_keyspace(keyspace, invocation, has_waited, inputs, to),
    };
    if let (Some(spending), Some(account)) = (spending, &account) {
        spending.settle(account, &result, to.len() - start);
    }
    result
}

#[inline]
fn run_on_keyspace(
    keyspace: &mut Keyspace,
    invocation: &Invocation<'_>,
    has_waited: bool,
    (now, seed, meter): (UnixMillis, u64, Meter<'_>),
    to: &mut Vec<u8>,
) -> Result<(), Error> {
    let Invocation { spec, database, ref args, .. } = *invocation;
    prefetch_command(keyspace, invocation);
    let mut run = |keyspace: &mut Keyspace| {
        let mut view = keyspace.database(database, now);
        let mut context = command::Context { has_waited, meter, ..invocation.context(&mut view, seed, to) };
        let result = command::run(spec, &mut context);
        if spec.is_readonly() {
            record_lookups(&mut view, spec, args);
        }
        result
    };
    if keyspace.is_journaled() && may_be_sent_verbatim(invocation) {
        return record_verbatim(keyspace, invocation, now, run);
    }
    run(keyspace)
}

/// Makes the writes of a transaction undoable, until `Keyspace::end_undoable`.
pub(super) fn begin_undoable(keyspace: &mut Keyspace, transaction: &Transaction<'_>) {
    let locks = named_locks(transaction);
    let changed = locks.iter().filter(|(.., mode)| *mode == twophase::Mode::Exclusive);
    let keys = changed.filter_map(|(database, key, _)| Some((*database, (*key)?)));
    prefetch_all(keys.clone().map(|(database, key)| keyspace.prefetch(database, key)));
    keyspace.begin_undoable(keys);
}

/// Does a trial run of a transaction on an available database, and returns whether the transaction fits into
/// its memory. If it doesn't fit, the overdraft is recorded. The CRDT store has no undo log, so the trial
/// changes only the materialized values, and is then rolled back.
fn rehearse(keyspace: &mut Keyspace, transaction: &Transaction<'_>, execution: Execution<'_>) -> bool {
    let Some(spending) = execution.spending else { return true };
    let (trial, lookups) = (spending.clone(), keyspace.take_lookups());
    begin_undoable(keyspace, transaction);
    let execution = Execution { spending: Some(&trial), ..execution };
    run_transaction(keyspace, Attached::default(), transaction, true, execution, &mut Vec::new());
    let undo = keyspace.end_undoable();
    keyspace.rollback(undo);
    keyspace.set_lookups(lookups);
    if trial.is_overdrawn() {
        base::mark!("rehearsal_overdraws");
        spending.adopt(&trial);
    }
    !trial.is_overdrawn()
}

/// Whether the whole transaction must be undone if one command exceeds its memory. This is false for a
/// pipeline, and for a transaction without writes.
fn is_atomic(transaction: &Transaction<'_>) -> bool {
    let Transaction { commands, is_pipeline, write_set, .. } = transaction;
    let writes = write_set.is_some() || commands.iter().any(|command| command.spec.is_write());
    writes && !is_pipeline
}

/// Whether a command with this reply would block its client outside a transaction.
fn would_block(invocation: &Invocation<'_>, reply: &[u8]) -> bool {
    command::blocking::timeout_ms(invocation.spec, &invocation.args).is_some() && is_nil(reply)
}

fn has_available_command(transaction: &Transaction<'_>) -> bool {
    transaction.commands.iter().any(|command| is_available(command.database))
}

/// The state beside a keyspace that a transaction may use.
#[derive(Default)]
pub(super) struct Attached<'a> {
    pub(super) available: Option<&'a mut CrdtState>,
    pub(super) indexes: Option<&'a mut Indexes>,
}

/// Executes a transaction and returns whether it took effect.
///
/// The output is one byte (1 if the transaction took effect, 0 if a watched key had changed), then each
/// command's reply with a four-byte little-endian length prefix. The gateway builds the client's reply from
/// this output. If `alone`, no other shard takes part, so a command over all shards gives its final reply.
/// Otherwise such a command gives this shard's partial result, which the gateway merges.
///
/// An atomic transaction that exceeds its memory ends early, and the caller must undo it. A pipeline ends
/// after a blocking command that has found nothing, and has no replies for the later commands.
pub(super) fn run_transaction(
    keyspace: &mut Keyspace,
    Attached { mut available, mut indexes }: Attached<'_>,
    transaction: &Transaction<'_>,
    alone: bool,
    Execution { now, seed, spending }: Execution<'_>,
    to: &mut Vec<u8>,
) -> bool {
    let unchanged = transaction.deadline.is_none_or(|deadline| now < deadline)
        && transaction.watched.iter().all(|watched| {
            keyspace.version(watched.database, watched.key, now).is_unchanged_since(watched.version)
        })
        && transaction.listings.iter().all(|ListingCheck { command, time, digest }| {
            part_of(command, &keyspace.database(command.database, *time), 0).digest(command.spec) == *digest
        });
    to.push(u8::from(unchanged));
    if !unchanged {
        return false;
    }
    let mut awaits_memory = false;
    for (position, invocation) in transaction.commands.iter().enumerate() {
        let length_at = to.len();
        to.extend_from_slice(&[0; 4]);
        // Mixed differently from batch positions, so that no two commands of a batch share a seed.
        let seed = seed.rotate_left(32) ^ seed_of(0, position as u64 + 1);
        if awaits_memory {
            to.extend_from_slice(&RequestError::MemoryBusy.to_resp());
        } else if is_pin(invocation) {
            run_pin(indexes.as_deref_mut(), keyspace, invocation, (now, seed), to);
        } else if invocation.spec.scope == command::Scope::Cluster && !invocation.spec.is_write() {
            let database = keyspace.database(invocation.database, now);
            match alone {
                _ if !admit_listing(invocation, &database, spending, to) => {}
                true => run_alone(invocation, &database, seed, to),
                false => run_part(invocation, &database, seed, None, to),
            }
        } else {
            let _ = run_command(
                keyspace,
                available.as_deref_mut(),
                invocation,
                false,
                Execution { now, seed, spending },
                to,
            );
        }
        if let Some(spending) = spending.filter(|spending| spending.is_overdrawn()) {
            // `rehearse` lets a counter be copied or renamed, which the CRDT store refuses. Only that
            // difference lets a transaction overdraw after its trial run, and it can't be undone here.
            let is_rehearsed =
                available.is_some() && transaction.may_need_undo() && has_available_command(transaction);
            if is_atomic(transaction) && !is_rehearsed {
                base::mark!("transaction_overdraws");
                return false;
            }
            // A logged transaction without writes leaves the refusal in `spending`, and so fails as a whole.
            let fails_alone = transaction.is_pipeline || is_rehearsed;
            let refusal = fails_alone.then(|| spending.take_refusal_of_command()).flatten();
            if let Some(error) = refusal.filter(|_| transaction.is_pipeline) {
                to.truncate(length_at + 4);
                to.extend_from_slice(&error.to_resp());
                awaits_memory = error == RequestError::MemoryBusy;
            }
        }
        // Replies are bounded far below 4 GiB.
        let length = (to.len() - length_at - 4) as u32;
        to[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
        if transaction.is_pipeline && would_block(invocation, &to[length_at + 4..]) {
            break;
        }
    }
    if let Some(write_set) = &transaction.write_set {
        apply_write_set(keyspace, available, write_set.mutations(), now);
    }
    true
}
