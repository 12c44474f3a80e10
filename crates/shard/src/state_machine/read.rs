//! Serves reads, which go through no log entry and change no replicated state.

use super::execute::{Attached, Execution, run_command, run_transaction};
use super::indexes::{is_pin, run_pin};
use super::{State, StateMachine};
use crate::keyspace_events::notify_misses;
use crate::limits::FIELD_EXPIRY_MARGIN_MS;
use crate::op::{FetchKey, FetchLevel, Invocation, Op, Transaction};
use crate::spending::Spending;
use crate::state_machine::fences::DATABASE_GONE;
use crate::whole_shard::{admit_listing, count_slots, run_alone, run_part};
use crate::workspace::read_set::{self, FetchedKey, ReadSet, WORKSPACE_BYTES_MAX};
use base::meter::Allowance;
use base::{Revision, UnixMillis};
use command::Error;
use keyspace::Keyspace;
use resp::Writer;
use twophase::Mode;

/// The most by which a shard's time may be ahead of a transaction's time for `peek` to succeed. Beyond that,
/// the transaction must use the shard's time, because its TTLs would otherwise be too short on that shard.
const TIME_LEAD_MS_MAX: u64 = 10;

/// The inputs of a read, besides its query and the data.
#[derive(Clone, Copy, Debug)]
pub struct ReadInput {
    /// The shard's time. The caller keeps it between [`StateMachine::time`] and the time bound.
    pub time: UnixMillis,
    /// The seed of the read's random choices.
    pub seed: u64,
    /// The memory that the read may use, if the node has a cap.
    pub allowance: Option<Allowance>,
    /// The number of shards, whose parts of a KEYS share that memory.
    pub shards: usize,
}

impl ReadInput {
    /// The read's memory budget, if the read has an allowance.
    #[inline]
    pub(crate) fn spending(self) -> Option<Spending> {
        self.allowance.map(|allowance| Spending::of_read(allowance, self.shards))
    }

    /// Calls `run` with the inputs of the read's commands.
    #[inline]
    pub(super) fn execute<R>(self, run: impl FnOnce(Execution<'_>) -> R) -> R {
        run(Execution { now: self.time, seed: self.seed, spending: self.spending().as_ref() })
    }
}

impl StateMachine {
    /// Serves a read.
    pub fn read(&mut self, invocation: &Invocation<'_>, input: ReadInput, to: &mut Vec<u8>) {
        self.read_blocking(invocation, false, input, to);
    }

    /// Like [`StateMachine::read`]. `has_waited` marks the retry of a blocking command.
    pub fn read_blocking(
        &mut self,
        invocation: &Invocation<'_>,
        has_waited: bool,
        input: ReadInput,
        to: &mut Vec<u8>,
    ) {
        let ReadInput { time: now, seed, .. } = input;
        if !self.fences.is_empty() && self.is_fenced(&Op::Command(invocation.clone())) {
            return Writer::new(to, invocation.protocol).error(DATABASE_GONE);
        }
        let after = self.position_after();
        match &mut self.state {
            State::Shard(keyspace) if is_pin(invocation) => {
                run_pin(Some(&mut self.indexes), keyspace, invocation, (now, seed), to);
            }
            State::Shard(keyspace) if invocation.spec.scope == command::Scope::Cluster => {
                let database = keyspace.database(invocation.database, now);
                if admit_listing(invocation, &database, input.spending().as_ref(), to) {
                    run_part(invocation, &database, seed, after, to);
                }
            }
            State::Shard(keyspace) if invocation.spec.group == command::spec::Group::Cluster => {
                count_slots(&keyspace.database(invocation.database, now), to);
            }
            State::Shard(_) if invocation.spec.execute.is_none() => self.versions(invocation, now, to),
            State::Shard(keyspace) => {
                if let Err(Error::WouldBlock(_)) = input
                    .execute(|execution| run_command(keyspace, None, invocation, has_waited, execution, to))
                {
                    push_blocking_args(keyspace, invocation, now, to);
                }
                notify_misses(keyspace, std::slice::from_ref(invocation), now);
            }
            State::Catalog(_) | State::Blank => {
                Writer::new(to, invocation.protocol).error("ERR this group answers no commands");
            }
        }
    }

    /// Serves a read over all keys of a database that has only this shard, and writes the client's reply.
    /// The command must have no [`StateMachine::routing_error`].
    pub fn read_as_sole_shard(&mut self, invocation: &Invocation<'_>, input: ReadInput, to: &mut Vec<u8>) {
        let keyspace = self.keyspace_mut().expect("only a shard is asked for keys");
        let database = keyspace.database(invocation.database, input.time);
        if admit_listing(invocation, &database, input.spending().as_ref(), to) {
            run_alone(invocation, &database, input.seed, to);
        }
    }

    /// Serves a read-only transaction, like [`StateMachine::read`].
    pub fn read_transaction(&mut self, transaction: &Transaction<'_>, input: ReadInput, to: &mut Vec<u8>) {
        match &mut self.state {
            State::Shard(keyspace) => {
                let attached = Attached { available: None, indexes: Some(&mut self.indexes) };
                if input.execute(|execution| {
                    run_transaction(keyspace, attached, transaction, true, execution, to)
                }) {
                    notify_misses(keyspace, &transaction.commands, input.time);
                }
            }
            State::Catalog(_) | State::Blank => {}
        }
    }

    /// Fetches keys for an optimistic transaction. `None` if the values to be copied exceed
    /// `WORKSPACE_BYTES_MAX`. A missing key has the version of its watch, if it has one.
    pub fn fetch(&mut self, wanted: &[FetchKey<'_>], now: UnixMillis) -> Option<ReadSet> {
        let State::Shard(keyspace) = &mut self.state else { return None };
        let current = keyspace.revision();
        let current = if base::bug!(self.bugs.fetch_ignores_revision_base) {
            Revision(self.applied.0)
        } else {
            current
        };
        let (mut keys, mut bytes) = (Vec::with_capacity(wanted.len()), 0);
        for wanted in wanted {
            let mut fetched =
                read_set::fetch_key(&mut keyspace.database(wanted.database, now), wanted, false);
            let value = fetched.content.as_ref().and_then(|content| content.value.as_ref());
            bytes += value.map_or(0, read_set::Value::copied_bytes);
            if bytes > WORKSPACE_BYTES_MAX {
                return None;
            }
            if self.in_entry && fetched.version == current {
                fetched.version = Revision::CHANGING;
            } else if fetched.version == Revision::NONE {
                fetched.version = keyspace.version(wanted.database, wanted.key, now);
            }
            keys.push(fetched);
        }
        Some(ReadSet { time: now, keys })
    }

    /// Reads a key without the guarantees of a read: this replica may be behind, and a prepared transaction's
    /// value is returned as if it had committed. The caller catches both cases by validating the version.
    /// Returns `None` if validation could miss a wrong value, if the value is cold, or if `now` is too far
    /// behind the shard's time.
    pub fn peek(&mut self, wanted: FetchKey<'_>, now: UnixMillis) -> Option<FetchedKey> {
        if self.is_key_moved(wanted.key) {
            return None;
        }
        let State::Shard(keyspace) = &mut self.state else { return None };
        let FetchKey { database, key, level } = wanted;
        if level > FetchLevel::Metadata && keyspace.is_cold(database, key) {
            return None;
        }
        let fetched = peek_key(keyspace, self.time, wanted, now)?;
        let is_ambiguous = !self.txns.allows(database, Some(key), Mode::Shared)
            && self.txns.undos().any(|undo| undo.may_restore(database, key, fetched.version));
        (!is_ambiguous).then_some(fetched)
    }

    /// Writes each key's version for WATCH. `Revision::NONE` asks the gateway to log a watch.
    fn versions(&mut self, invocation: &Invocation<'_>, now: UnixMillis, to: &mut Vec<u8>) {
        let State::Shard(keyspace) = &self.state else { return };
        for key in &invocation.args[1..] {
            let version = keyspace.version(invocation.database, key, now);
            let lasts = keyspace.has_recent_watch(invocation.database, key);
            push_version(keyspace, if lasts { version } else { version.without_watch() }, self.in_entry, to);
        }
    }
}

/// Reads a key at `now` from a shard whose time is `time`. Returns `None` if a later check of the key's
/// version couldn't prove the result right.
pub(super) fn peek_key(
    keyspace: &mut Keyspace,
    time: UnixMillis,
    wanted: FetchKey<'_>,
    now: UnixMillis,
) -> Option<FetchedKey> {
    // A field expires without a change of the version.
    let has_expiring_field = keyspace
        .first_field_expiry(wanted.database, wanted.key)
        .is_some_and(|at| at < now.plus(FIELD_EXPIRY_MARGIN_MS));
    (!has_expiring_field && time <= now.plus(TIME_LEAD_MS_MAX))
        .then(|| read_set::fetch_key(&mut keyspace.database(wanted.database, now), &wanted, true))
}

/// Appends a key's version for WATCH as a little-endian number. `in_entry` is true if the current entry may
/// have more operations, which could change the key again without changing its revision.
pub(super) fn push_version(keyspace: &Keyspace, version: Revision, in_entry: bool, to: &mut Vec<u8>) {
    let is_changing = in_entry && version == keyspace.revision();
    to.extend_from_slice(&if is_changing { Revision::CHANGING } else { version }.0.to_le_bytes());
}

/// After a blocking read has found nothing, appends to its reply the arguments with which the gateway must
/// retry. Appends nothing if the arguments are unchanged.
fn push_blocking_args(
    keyspace: &mut Keyspace,
    invocation: &Invocation<'_>,
    now: UnixMillis,
    to: &mut Vec<u8>,
) {
    let view = keyspace.database(invocation.database, now);
    let args = invocation.spec.blocking_args(&view, &invocation.args);
    push_args(args.unwrap_or_default(), to);
}

/// Appends the arguments for a retry to a blocking command's reply. Each argument has a four-byte
/// little-endian length prefix.
pub fn push_args(args: Vec<Vec<u8>>, to: &mut Vec<u8>) {
    for arg in args {
        // Arguments come from requests, which are bounded far below 4 GiB.
        to.extend_from_slice(&(arg.len() as u32).to_le_bytes());
        to.extend_from_slice(&arg);
    }
}
