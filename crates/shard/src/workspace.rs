//! `Workspace`: the private keyspace of an optimistic transaction, on which cross-shard commands and scripts
//! execute (`docs/decisions/0011-computing-over-shards.md`).
//!
//! A workspace records a write set, and the version of every key that it reads. The shards apply the write
//! set only if those versions are unchanged, so no result depends on where a key was loaded from, or on how
//! fresh the key was.
//!
//! Before a command runs, `load` gets the command's keys from this node's replicas. If a key is still
//! lacking, the command halts with `Halt::Missing`, and may run again once the key is supplied. A command on
//! a large value of another node is sent to that node (`remote`, `evaluate`). KEYS, SCAN and DBSIZE are sent
//! to the shards' leaders (`listing`). `flush` empties a database. A script's read of a local replica loads
//! nothing (`in_place`), and a script's large result is logged as the command that computes it (`replay`).
//!
//! A workspace knows nothing of nodes, clients or rounds, and can be sent to another thread.

use crate::errors::RequestError;
use crate::keyspace_events::record_lookups;
use crate::limits::{FIELD_EXPIRY_MARGIN_MS, INLINE_WORK_BYTES_MAX};
use crate::lock_set::DatabaseKey;
use crate::op::{FetchLevel, Invocation, seed_of};
use base::database::EventClass;
use base::database::{Database, EventClasses};
use base::meter::{Account, Allowance, Meter, check_request_bytes, request_bytes_max};
use base::{DatabaseId, GroupId, OrdMap, OrdSet, Revision, UnixMillis};
use bytes::Bytes;
use catalog::modes;
use command::spec::Group;
use command::{Error, Flags, Scope, id, work};
use keys::KeyTable;
use keyspace::{Encodings, Keyspace, SharedValue};
use needs::{Needs, Question, Replicas};
use read_plan::{NamedKey, named_keys};
use read_set::{FetchedKey, LoadedValues};
use resp::Writer;
use routing::SlotMap;
use std::cell::{Cell, RefCell};
use view::RecordingView;
use write_log::WriteLog;

pub(crate) mod apply;
mod evaluate;
mod fields;
mod flush;
mod in_place;
mod invocation;
mod keys;
mod listing;
mod load;
pub mod needs;
mod page;
pub mod read_plan;
pub mod read_set;
mod remote;
mod replay;
#[cfg(test)]
mod tests;
mod view;
mod write_log;
pub(crate) mod write_set;

pub use fields::FieldChecks;
pub use invocation::OwnedInvocation;
pub use write_log::SubTransaction;

/// An execution leaves the engine's thread once it has produced mutations of this size.
const INLINE_WRITE_BYTES_MAX: usize = 4 << 20;

/// Loaded keys, and the record of the commands that ran on them.
#[derive(Debug)]
pub struct Workspace {
    layout: Layout,
    seed: u64,
    keys: KeyTable,
    /// The bytes that were copied to load the keys.
    bytes: u64,
    /// The most bytes of mutations that an execution has produced.
    written_bytes_max: usize,
    /// The number and size of the values read directly from local replicas that a value cache could make
    /// cold.
    peeked: LoadedValues,
    answers: OrdMap<Question, Bytes>,
    /// Whether a script is running in the workspace.
    pub(crate) in_script: bool,
    /// Whether any execution has begun.
    has_begun: bool,
    /// Whether a hash was loaded with a field that expires.
    has_expiring_fields: bool,
    /// Whether COPY and MOVE log the value instead of its source key, which a flush could delete before the
    /// write set is applied. The first flush sets this for all later executions.
    logs_copied_values: bool,
    execution: ExecutionState,
}

/// The state of one execution, which [`Workspace::begin`] resets.
#[derive(Debug)]
struct ExecutionState {
    now: UnixMillis,
    keyspace: Keyspace,
    writes: WriteLog,
    /// The KEYS, SCAN and DBSIZE commands that each shard has evaluated, with their times and digests. A
    /// repeated command gets the same answer, and is validated only once.
    listings: OrdMap<Question, (GroupId, (OwnedInvocation, UnixMillis, u64))>,
    /// The number of keys that the shards have counted in each database.
    stored_counts: OrdMap<DatabaseId, u64>,
    /// The size of the messages, emitted commands and partial results that wait for the commit.
    effect_bytes: usize,
    /// The commands that each shard executes in the commit of a job's page.
    deferred: Vec<(GroupId, OwnedInvocation)>,
    /// The shard and the encoded checkpoint of a job's page.
    checkpoint: Option<(GroupId, Bytes)>,
    /// The number of commands that have run.
    commands: u64,
    /// The number of SCAN commands that have run.
    scans: u64,
    grows: bool,
    /// The growth of the data that the execution's commands were charged for.
    grown_bytes: usize,
    /// Whether the execution's further results must be discarded, because they build on a guessed key or on a
    /// command that lacked keys. A spoiled execution continues only to discover which keys it needs.
    is_spoiled: bool,
}

/// The parameters of a workspace.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The secret hash key that orders the members of collections, as on every shard. Random picks depend on
    /// that order.
    pub hash_key: [u64; 2],
    /// Maps keys to shards.
    pub slots: SlotMap,
    /// The thresholds of OBJECT ENCODING.
    pub encodings: Encodings,
    /// The classes of keyspace events that are enabled. Events of other classes aren't recorded.
    pub event_classes: EventClasses,
    /// The most bytes that may be written to one shard.
    pub write_bytes_max: usize,
    /// The cost of a round trip, in bytes that could have been fetched instead.
    pub round_trip_bytes: u32,
    /// The largest value that is fetched from another node at once.
    pub small_bytes_max: u32,
    /// An execution leaves the engine's thread once it has read this much of the values that may be cold.
    pub peeked_bytes_max: Option<u64>,
    /// An execution also leaves the engine's thread once it has copied this many bytes.
    pub inline_bytes_max: u64,
    /// An execution stops guessing keys once it has this many, because more keys wouldn't fit into memory.
    pub keys_max: usize,
    /// The growth that all commands of an execution may cause together, and each command's working memory.
    pub allowance: Option<Allowance>,
    /// Whether the workspace also fetches values that only later commands may need.
    pub reads_ahead: bool,
    /// Whether a script's read-only commands may run directly on the local replicas, in the first execution.
    pub reads_in_place: bool,
    /// Whether the workspace also fetches ahead in a sequence of numbered keys. A wrong guess may wait for a
    /// lock or for a shard's leader, so this pays only where values may be cold.
    pub predicts_sequences: bool,
    /// Whether the workspace may put questions to shards and nodes. A shard's own evaluation of a command may
    /// not.
    pub can_ask: bool,
    /// Whether the database merges single bits, so that the write set must say which bits were set.
    pub records_bits: bool,
    /// The hash fields that must not expire before the commit.
    pub field_checks: FieldChecks,
    /// The hashes that are exempt from `field_checks`, because a lock hides their fields' expiry from others.
    pub locked_hashes: OrdSet<DatabaseKey>,
}

/// The reason why a command produced no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The command needs keys or answers. Unless the execution is spoiled, the command has had no effect, and
    /// may be repeated.
    Missing(Needs),
    /// A key has changed since it was loaded.
    Conflict,
    /// The command would take too long on the engine's thread, or can't be part of a batch.
    TooLong,
    /// The command can't be executed. The variant carries the error for the client.
    Failed(Bytes),
}

impl ExecutionState {
    fn new(layout: &Layout, now: UnixMillis) -> Self {
        let mut keyspace = Keyspace::without_slots(layout.hash_key);
        keyspace.set_encodings(layout.encodings);
        // LRU/LFU data is kept by the shards.
        keyspace.hide_usage(true);
        // An execution has one time, at which none of its keys has expired.
        keyspace.disable_expiry_index();
        // Applying a mutation emits the event `new`, so none may be dropped while that is enabled.
        let compacts = !layout.event_classes.has(EventClass::New);
        let writes = WriteLog::new(compacts, layout.allowance.map_or(usize::MAX, request_bytes_max));
        Self {
            now,
            keyspace,
            writes,
            listings: OrdMap::new(),
            stored_counts: OrdMap::new(),
            effect_bytes: 0,
            deferred: Vec::new(),
            checkpoint: None,
            commands: 0,
            scans: 0,
            grows: false,
            grown_bytes: 0,
            is_spoiled: false,
        }
    }
}

impl Workspace {
    /// An empty workspace. `seed` determines the random choices of its commands.
    pub fn new(layout: Layout, seed: u64) -> Self {
        let execution = ExecutionState { is_spoiled: true, ..ExecutionState::new(&layout, UnixMillis(0)) };
        let (keys, answers) = (KeyTable::new(layout.hash_key), OrdMap::new());
        Self {
            layout,
            seed,
            keys,
            bytes: 0,
            written_bytes_max: 0,
            peeked: LoadedValues::default(),
            answers,
            in_script: false,
            has_begun: false,
            has_expiring_fields: false,
            logs_copied_values: false,
            execution,
        }
    }

    /// Builds a transaction that runs `commands` on one key, on condition that the key doesn't exist. The
    /// transaction isn't rejected when memory is full, and the shard decides whether an expiry time has
    /// passed.
    pub fn create_key(
        layout: Layout,
        key: DatabaseKey,
        commands: &[Invocation<'_>],
    ) -> Option<SubTransaction> {
        let mut workspace = Self::new(layout, 0);
        let absent = FetchedKey { database: key.0, key: key.1, version: Revision::NONE, content: None };
        workspace.supply(needs::Supplies { keys: vec![absent], answers: Vec::new() }).ok()?;
        workspace.begin(UnixMillis(0)).ok()?;
        commands.iter().try_for_each(|command| workspace.run(command, false, None, &mut Vec::new())).ok()?;
        workspace.restore_grows(false);
        workspace.sub_transactions().into_values().next()
    }

    /// Gives up the workspace's keyspace, so that no further command can run. The record of the accessed keys
    /// stays. Returns the collections that local shards have shared with the workspace, each with its group.
    pub fn release_values(&mut self) -> impl Iterator<Item = (GroupId, SharedValue)> {
        // Drop the keyspace first, so that a shard taking a value back sees whether it is still shared.
        self.execution.keyspace = Keyspace::without_slots(self.layout.hash_key);
        self.spoil();
        self.keys.iter_mut().filter_map(|loaded| {
            let shared = loaded.release_collection()?;
            Some((self.layout.slots.group_of_key(&loaded.fetched.key), shared))
        })
    }

    /// The number of keys that are loaded or were read in place.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Whether a key is loaded or was read in place.
    pub fn has_key(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keys.get_any(database, key).is_some()
    }

    /// The keys that the execution has accessed, each with the level at which another attempt should fetch
    /// it.
    pub fn accessed_keys(&self) -> impl Iterator<Item = (DatabaseKey, FetchLevel)> {
        self.keys.iter().filter(|loaded| loaded.is_touched.get()).map(|loaded| {
            let FetchedKey { database, key, content, .. } = &loaded.fetched;
            let is_metadata =
                |content: &read_set::Content| content.value.is_none() && content.withheld_bytes.is_none();
            let level =
                if !loaded.is_in_place && !loaded.is_released && content.as_ref().is_some_and(is_metadata) {
                    FetchLevel::Metadata
                } else {
                    FetchLevel::SmallValue(self.layout.small_bytes_max)
                };
            ((*database, key.clone()), level)
        })
    }

    /// The databases whose keys the execution has listed or counted.
    pub fn listed_databases(&self) -> impl Iterator<Item = DatabaseId> {
        self.execution.listings.values().map(|(_, (command, ..))| command.database)
    }

    /// Whether the execution has listed or counted any database's keys.
    pub(crate) fn has_listings(&self) -> bool {
        !self.execution.listings.is_empty()
    }

    pub(crate) fn reads_ahead(&self) -> bool {
        self.layout.reads_ahead
    }

    pub(crate) fn predicts_sequences(&self) -> bool {
        self.layout.predicts_sequences
    }

    /// The approximate number of bytes that were copied to load the workspace's keys.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Takes the number and size of the values that have counted against `peeked_bytes_max` since the last
    /// call.
    pub fn take_peeked(&mut self) -> LoadedValues {
        std::mem::take(&mut self.peeked)
    }

    /// The time at which the workspace's commands run.
    pub fn now(&self) -> UnixMillis {
        self.execution.now
    }

    /// Whether the execution's results must be discarded, so that only a new execution can give a result.
    pub fn is_spoiled(&self) -> bool {
        self.execution.is_spoiled
    }

    /// Marks the execution as spoiled, so that the results of further commands are discarded.
    pub(crate) fn spoil(&mut self) {
        self.execution.is_spoiled = true;
    }

    /// Runs the next command and appends its reply to `out`. `replicas` is `Some` only on the engine's
    /// thread.
    pub fn run(
        &mut self,
        invocation: &Invocation<'_>,
        has_waited: bool,
        replicas: Option<&dyn Replicas>,
        out: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let Invocation { spec, database, protocol, args, .. } = invocation;
        if spec.scope != Scope::Keys {
            return self.run_listing(invocation, replicas, out);
        }
        if let Some(error) = modes::workspace_rejection(*database, spec, args) {
            Writer::new(out, *protocol).error(error);
            return Ok(());
        }
        let mut named = named_keys(invocation, self.layout.small_bytes_max);
        named.retain(|key| !self.execution.writes.has_flushed(key.database));
        if let Some(replicas) = replicas
            && self.read_in_place(invocation, &named, replicas, out)?
        {
            self.execution.commands += 1;
            return self.check_request_size(0);
        }
        // Loading a value counts as a use of its key for eviction, but EXISTS or TTL must not count as a use.
        let is_use = self.in_script || !spec.is_readonly() || spec.touches_on_read() || spec.id == id::TOUCH;
        if !is_use || !self.layout.reads_ahead {
            named.iter_mut().for_each(|key| key.level = key.required_level());
        }
        let has_values = self.load_named(&named, replicas)?;
        if self.has_expiring_fields {
            self.record_fields(invocation, &named);
        }
        if replicas.is_some() && self.walks_far(invocation, &named) {
            return Err(Halt::TooLong);
        }
        let seed = self.next_seed();
        if !has_values && named.iter().any(|key| self.is_withheld(key)) {
            self.run_remotely(invocation, &named, has_waited, seed, out)?;
        } else {
            let is_complete = has_values && spec.key_patterns(args).is_empty();
            while !self.execute(invocation, has_waited, seed, is_complete, replicas, out)? {}
            self.mark_diverged(invocation, &named, has_values);
        }
        self.execution.commands += 1;
        self.execution.grows |= spec.flags.has(Flags::DENYOOM);
        self.written_bytes_max = self.written_bytes_max.max(self.execution.writes.produced_bytes());
        if replicas.is_some() && self.execution.writes.produced_bytes() > INLINE_WRITE_BYTES_MAX {
            return Err(Halt::TooLong);
        }
        self.check_request_size(0)?;
        // The commit checks each shard's share against the limit. This looser check only bounds the memory.
        if self.execution.writes.bytes() > 2 * self.layout.write_bytes_max {
            return Err(Halt::Failed(write_set_too_large(
                self.execution.writes.bytes(),
                self.layout.write_bytes_max,
            )));
        }
        Ok(())
    }

    /// The seed of the next command's random choices.
    fn next_seed(&self) -> u64 {
        seed_of(self.seed, self.execution.commands + 1)
    }

    /// The memory account of the next command, under a memory cap.
    fn open_account(&self) -> Option<Account> {
        let account = self.layout.allowance.map(Account::new);
        // The memory that earlier commands have added counts against this command's allowance too. This can't
        // fail, because that growth was allowed before.
        _ = Meter::of(&account).charge_growth(self.execution.grown_bytes);
        account
    }

    /// Counts something besides a mutation that waits for the commit, such as a published message. Fails like
    /// `check_request_size`.
    pub(crate) fn hold_effect(&mut self, bytes: usize) -> Result<(), Halt> {
        self.execution.effect_bytes += bytes;
        self.check_request_size(0)
    }

    /// Fails if the commit would be larger than one request may be under a memory cap. The commit has the
    /// mutations and other effects, and names each key that the shards must validate. `missing_bytes` is the
    /// length of the names that are yet to be loaded.
    fn check_request_size(&self, missing_bytes: usize) -> Result<(), Halt> {
        let ExecutionState { writes, effect_bytes, .. } = &self.execution;
        let needed_bytes = writes.bytes() + effect_bytes + self.keys.name_bytes() + missing_bytes;
        check_request_bytes(self.layout.allowance, needed_bytes)
            .map_err(|overdraft| Halt::Failed(RequestError::of_overdraft(overdraft).to_resp()))
    }

    /// Executes a command on the keyspace. Returns false if the command must be repeated, because it has
    /// accessed keys that it doesn't name, as SORT … BY does. `is_complete` promises that there are no such
    /// keys.
    fn execute(
        &mut self,
        invocation: &Invocation<'_>,
        has_waited: bool,
        seed: u64,
        is_complete: bool,
        replicas: Option<&dyn Replicas>,
        out: &mut Vec<u8>,
    ) -> Result<bool, Halt> {
        let Invocation { spec, database, .. } = *invocation;
        let (reply_at, writes_before) = (out.len(), self.execution.writes.count());
        let account = self.open_account();
        let mut db = RecordingView {
            view: self.execution.keyspace.database(database, self.execution.now),
            database,
            layout: &self.layout,
            keys: (!is_complete).then_some(&self.keys),
            missing: RefCell::default(),
            missing_bytes: Cell::new(0),
            needs_whole_shard: Cell::new(false),
            writes: &mut self.execution.writes,
            logs_copied_values: self.logs_copied_values,
        };
        let mut context = command::Context {
            has_waited,
            in_script: self.in_script,
            meter: Meter::of(&account),
            ..invocation.context(&mut db, seed, out)
        };
        let result = command::run(spec, &mut context);
        if db.needs_whole_shard.get() {
            return Err(needs_whole_shard(spec));
        }
        let (missing_bytes, missing) = (db.missing_bytes.get(), db.missing.into_inner());
        if missing.is_empty() {
            check_overdraft(result)?;
            self.execution.grown_bytes = account.map_or(0, |account| account.needed().growth_bytes);
            return Ok(true);
        }
        out.truncate(reply_at);
        let has_written = self.execution.writes.count() > writes_before;
        self.execution.is_spoiled |= has_written;
        self.check_request_size(missing_bytes)?;
        self.check_fetchable(&missing)?;
        let needs = self.load_missing(missing, replicas)?;
        if needs.is_empty() && !has_written { Ok(false) } else { Err(Halt::Missing(needs)) }
    }

    /// Records that a command may have changed keys whose values aren't loaded.
    fn mark_diverged(&mut self, invocation: &Invocation<'_>, named: &[NamedKey<'_>], has_values: bool) {
        for key in named.iter().filter(|_| !has_values && invocation.spec.is_write()) {
            if let Some(loaded) = self.keys.get_mut(key.database, key.key) {
                loaded.has_diverged = true;
            }
        }
    }

    /// Whether a command's work grows with its values, and they are large.
    fn walks_far(&mut self, invocation: &Invocation<'_>, named: &[NamedKey<'_>]) -> bool {
        let Invocation { spec, database, ref args, .. } = *invocation;
        let moves = matches!(spec.id, id::RENAME | id::RENAMENX | id::COPY) && !self.is_one_shard(named);
        if !moves && !work::may_walk(spec) {
            return false;
        }
        let db = self.execution.keyspace.database(database, self.execution.now);
        let moved = moves.then(|| db.key_info(args[1])).flatten().map_or(0, |info| info.unpacked_bytes);
        moved + work::walked_bytes(spec, args, &db) > INLINE_WORK_BYTES_MAX
    }

    fn is_one_shard(&self, named: &[NamedKey<'_>]) -> bool {
        named.windows(2).all(|pair| {
            self.layout.slots.group_of_key(pair[0].key) == self.layout.slots.group_of_key(pair[1].key)
        })
    }

    /// The answer to a question, if it has been supplied.
    pub(crate) fn answer(&self, question: Question) -> Result<Bytes, Halt> {
        let answer = self.answers.get(&question).cloned();
        answer.ok_or_else(|| Halt::Missing(Needs { questions: [question].into(), ..Needs::default() }))
    }

    /// Whether the cluster version lets shards and nodes answer a `Question`.
    pub(crate) fn can_ask(&self) -> bool {
        self.layout.can_ask
    }

    /// Whether a command has run that is rejected when memory is full (`DENYOOM`).
    pub(crate) fn grows(&self) -> bool {
        self.execution.grows
    }

    /// Exempts the last command from the memory check. `before` is the value of `grows` before it ran.
    pub(crate) fn restore_grows(&mut self, before: bool) {
        self.execution.grows = before;
    }

    /// The arguments with which a blocking command that found nothing must retry; see
    /// [`command::Spec::blocking_args`].
    pub(crate) fn blocking_args(&mut self, invocation: &Invocation<'_>) -> Option<Vec<Vec<u8>>> {
        let view = self.execution.keyspace.database(invocation.database, self.execution.now);
        invocation.spec.blocking_args(&view, &invocation.args)
    }

    /// The keys of a command that had an expiry time when they were loaded, with that time.
    pub(crate) fn expiries(&self, invocation: &Invocation<'_>) -> Vec<(Bytes, UnixMillis)> {
        let named = named_keys(invocation, self.layout.small_bytes_max);
        let fetched = named.iter().filter_map(|key| Some(&self.keys.get(key.database, key.key)?.fetched));
        fetched
            .filter_map(|fetched| Some((fetched.key.clone(), fetched.content.as_ref()?.expires_at?)))
            .collect()
    }

    /// The numbers of keys that a read has just found and missed.
    pub(crate) fn count_lookups(&mut self, read: &Invocation<'_>) -> [u64; 2] {
        let ExecutionState { keyspace, now, .. } = &mut self.execution;
        record_lookups(&mut keyspace.database(read.database, *now), read.spec, &read.args);
        keyspace.take_lookups()
    }

    /// Whether a command changes a hash that was loaded with a field that expires soon.
    pub(crate) fn writes_expiring_hash(&self, command: &OwnedInvocation) -> bool {
        let soon = self.execution.now.plus(FIELD_EXPIRY_MARGIN_MS);
        let loaded = || self.keys.get(command.database, &command.args[1])?.fetched.content.as_ref();
        command.spec.group == Group::Hash
            && command.spec.is_write()
            && loaded().is_some_and(|it| it.field_expiry().is_some_and(|at| at < soon))
    }

    /// The shard that holds all keys that the execution has accessed, if a single shard does.
    pub fn only_shard(&self) -> Option<GroupId> {
        let accessed = self.keys.iter().filter(|loaded| loaded.is_touched.get());
        let mut groups = accessed.map(|loaded| self.layout.slots.group_of_key(&loaded.fetched.key));
        groups.next().filter(|first| groups.all(|group| group == *first))
    }

    /// A new workspace for the same transaction.
    pub fn without_keys(&self) -> Self {
        Self::new(self.layout.clone(), self.seed)
    }

    /// The size that the workspace's write set may reach. Returns `u64::MAX` if an execution was stopped for
    /// writing too much on the engine's thread, because the full size is then unknown.
    pub fn expected_write_bytes(&self) -> u64 {
        if self.written_bytes_max > INLINE_WRITE_BYTES_MAX { u64::MAX } else { self.written_bytes_max as u64 }
    }

    /// The number of mutations so far.
    pub fn write_count(&self) -> usize {
        self.execution.writes.count()
    }

    /// Protects the mutations so far from compaction, because `truncate_writes` may cut the write set here.
    pub(crate) fn keep_writes(&mut self) {
        self.execution.writes.keep();
    }

    /// The total size of the mutations so far.
    pub(crate) fn write_bytes(&self) -> usize {
        self.execution.writes.bytes()
    }

    /// Ends the execution, and discards all mutations but the first `count`.
    pub fn truncate_writes(&mut self, count: usize) {
        self.execution.writes.truncate(count);
        self.spoil();
    }

    /// The sub-transaction of every shard whose keys were read or written.
    pub fn sub_transactions(&self) -> OrdMap<GroupId, SubTransaction> {
        let mut parts = self.checkpoint_part();
        for loaded in self.keys.iter().filter(|loaded| loaded.is_touched.get() && !loaded.is_guess) {
            let FetchedKey { database, key, version, .. } = &loaded.fetched;
            let part = parts.entry(self.layout.slots.group_of_key(key)).or_default();
            part.watched.push((*database, key.clone(), *version));
            part.deadline = part.deadline.into_iter().chain(loaded.deadline(&self.layout)).min();
        }
        for (group, listing) in self.execution.listings.values() {
            parts.entry(*group).or_default().listings.push(listing.clone());
        }
        parts.values_mut().for_each(SubTransaction::check_absence_at_counts);
        for (group, command) in self.execution.deferred.iter().chain(self.execution.writes.replayed()) {
            parts.entry(*group).or_default().commands.push(command.clone());
        }
        for flush in self.execution.writes.flushes() {
            for group in self.layout.slots.groups() {
                parts.entry(group).or_default().commands.push(flush.clone());
            }
        }
        let bytes_per_shard = self.execution.writes.stored_bytes() / parts.len().max(1);
        for (group, mutation) in self.execution.writes.iter() {
            let part = parts.entry(group).or_default();
            part.reserve(bytes_per_shard);
            part.push(mutation);
            part.grows = self.execution.grows;
        }
        parts
    }
}

/// The error for a write set of `bytes` bytes that exceeds the limit.
pub fn write_set_too_large(bytes: usize, bytes_max: usize) -> Bytes {
    Bytes::from(format!(
        "-ERR not executed: what it does to one shard takes {bytes} bytes, and write-bytes-max is {bytes_max}\r\n"
    ))
}

/// Ends the whole execution, which then has no effect, if a command has exceeded its memory. Any other error
/// of a command is already in its reply.
fn check_overdraft(result: Result<(), Error>) -> Result<(), Halt> {
    match result {
        Err(error @ Error::Overdraft(_)) => Err(Halt::Failed(format!("-{error}\r\n").into())),
        _ => Ok(()),
    }
}

fn needs_whole_shard(spec: &command::Spec) -> Halt {
    let name = spec.name;
    Halt::Failed(Bytes::from(format!(
        "-ERR '{name}' concerns all keys of a database, and can't run together with commands over several shards\r\n"
    )))
}
