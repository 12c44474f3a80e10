//! The read phase of an optimistic transaction: gets the keys and answers that its workspace can't load from
//! the local replicas.
//!
//! A first attempt asks the leaders only for data that the local replicas can't supply. A later attempt asks
//! the leaders for all keys, because a stale local replica may have caused the conflict.

use super::QuestionId;
use super::copies::keys_max;
use super::local_read::{self, MISSES_MAX};
use super::memory_queue::inline_bytes_max;
use super::rounds::LaterRounds;
use super::txn::{OccTxn, Remainder, Stage, Thread, TxnKind};
use crate::coordinator::Coordinator;
use crate::event::Event;
use base::{DatabaseId, Duration, GroupId, OrdMap, OrdSet};
use bytes::Bytes;
use env::request::Waiter;
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Protocol;
use shard::errors::RequestError;
use shard::lock_set::DatabaseKey;
use shard::op::{FetchKey, FetchLevel, Op};
use shard::workspace::Workspace;
use shard::workspace::needs::{Needs, Question, Supplies};
use shard::workspace::read_plan::{named_keys, violates_watch};
use shard::workspace::read_set::{self, FetchedKey, ReadSet};

/// A query with more key bytes than this is split, to bound the message size.
const QUERY_BYTES_MAX: usize = 1 << 20;

/// In a first attempt, a reply of at least this size restarts the timeout, as each piece of an upload does.
/// `scratch-bytes-max` bounds how often that can happen.
const LARGE_REPLY_BYTES: usize = 1 << 20;

/// The more steps a transaction has, the larger the values that it fetches instead of paying a round trip in
/// each step. At most this many steps are counted for that.
const FETCH_SHARES_MAX: usize = 64;

/// The queries of one round, and their results so far.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    /// The round's queries. An element becomes `None` once its query is answered.
    queries: Vec<Option<Query>>,
    outstanding: usize,
    supplies: Supplies,
    /// The keys that further rounds must fetch before the execution continues.
    later: LaterRounds,
}

#[derive(Debug)]
enum Query {
    Keys(GroupId, KeysQuery),
    /// Cold values at the local follower, which may be stale.
    Peek(GroupId, Vec<DatabaseKey>),
    Question(Question),
}

#[derive(Debug, Default)]
struct KeysQuery {
    keys: Vec<(DatabaseId, Bytes, FetchLevel)>,
    /// For each key: whether only its version is asked for, because the local follower has its value.
    is_local: Vec<bool>,
    bytes: usize,
}

impl PendingReads {
    fn is_peek(&self, part: u32) -> bool {
        matches!(self.queries.get(part as usize), Some(Some(Query::Peek(..))))
    }
}

impl OccTxn {
    /// The keys that the transaction's steps name and that `is_wanted` accepts.
    pub(super) fn declared_keys(
        &self,
        small_bytes_max: u32,
        is_wanted: impl Fn(DatabaseId, &[u8]) -> bool,
    ) -> Needs {
        let mut needs = Needs::default();
        let steps = self.steps.iter().filter(|step| self.reads_ahead || step.as_script().is_none());
        for step in steps.filter(|step| !step.keys().is_empty()) {
            for named in named_keys(&step.request.invocation(), small_bytes_max) {
                if is_wanted(named.database, named.key) {
                    let level = if self.reads_ahead { named.level } else { named.required_level() };
                    needs.add_key((named.database, Bytes::copy_from_slice(named.key)), level);
                }
            }
        }
        needs
    }
}

impl Coordinator {
    /// Creates the workspace of an attempt, and fetches the keys that are known to need it.
    pub(super) fn begin_reading(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        let Some(database) = self.occ.txns.get(&id).map(|txn| txn.database()) else { return };
        let Some(mut layout) = self.workspace_layout(io.env, raft, database) else {
            return self.fail_occ(io, raft, id, RequestError::NoCatalog);
        };
        let has_locks = self.occ.txns.get(&id).and_then(|txn| self.frozen_txn(txn.lock_id?)).is_some();
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        // Each step would take a round trip for a value that isn't fetched.
        let small_bytes_max =
            layout.round_trip_bytes.saturating_mul(txn.steps.len().min(FETCH_SHARES_MAX) as u32);
        (layout.small_bytes_max, layout.reads_ahead) = (small_bytes_max, txn.reads_ahead);
        layout.peeked_bytes_max = txn.peeked_bytes_max(raft);
        if !txn.is_page() {
            // The limit on values that may be cold counts the values that are loaded.
            layout.reads_in_place = layout.peeked_bytes_max.is_none();
            (layout.inline_bytes_max, layout.keys_max) =
                (inline_bytes_max(io.env, raft), keys_max(io.env, raft));
        }
        if !has_locks {
            txn.expiring_hashes.clear();
        }
        layout.locked_hashes = txn.expiring_hashes.clone();
        txn.attempt.since = Some(io.env.now());
        txn.attempt.workspace = Some(Box::new(Workspace::new(layout, txn.seed)));
        let first_key = txn.steps.first().and_then(|step| step.keys().first().copied());
        let home = first_key.and_then(|key| raft.replica(raft.view().group_of(database, key)));
        txn.attempt.time = home.map(|replica| replica.machine().time()).unwrap_or_default();
        let mut needs = txn.read_plan.clone();
        for (database, key, _) in &txn.conditions.watched {
            needs.add_key((*database, key.clone()), FetchLevel::Version);
        }
        // A watched key is fetched in any case, and must come with as much of its value as the commands need.
        let asks_leaders = !needs.is_empty();
        // Checks the shards or the steps' keys, whichever are fewer.
        let shards = &raft.view().shards;
        if asks_leaders
            || shards.len() > txn.steps.len()
            || !shards.iter().all(|group| raft.replicas().can_peek(io.env, *group))
        {
            needs.merge(txn.declared_keys(small_bytes_max, |database, key| {
                asks_leaders || !raft.replicas().can_peek(io.env, raft.view().group_of(database, key))
            }));
        }
        self.start_round(io, raft, id, needs, Supplies::default());
    }

    /// Fetches the keys and answers that an execution has lacked.
    pub(super) fn fetch_needs(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, mut needs: Needs) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        if raft.has_value_caches() && txn.has_script() {
            txn.add_cold_keys(io.env, raft, &mut needs);
        }
        // On the engine's thread, the execution has tried the local replicas itself.
        let peeks = txn.thread != Thread::Engine;
        if peeks && !self.reserve_values(io, raft, id, &needs) {
            return;
        }
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let mut supplies = Supplies::default();
        if peeks {
            let (view, time) = (raft.view(), txn.attempt.time);
            let groups: Vec<GroupId> =
                needs.keys.keys().map(|(database, key)| view.group_of(*database, key)).collect();
            let (mut groups, bytes_max) = (groups.into_iter(), txn.peeked_bytes_max(raft));
            let loaded = &mut txn.attempt.loaded;
            raft.peeker().lend_replicas(io.env, |replicas| {
                needs.keys.retain(|(database, key), level| {
                    let wanted = FetchKey { database: *database, key, level: whole(*level) };
                    // Stop peeking beyond the limit: `start_round` then refuses the transaction.
                    let group = groups.next().filter(|_| bytes_max.is_none_or(|max| loaded.bytes <= max));
                    let found = group.and_then(|group| replicas.peek(group, wanted, time));
                    loaded.extend(bytes_max.and_then(|_| found.as_ref()?.loaded_bytes()));
                    found.map(|fetched| supplies.keys.push(fetched)).is_none()
                });
            });
            supplies.keys.iter().for_each(|fetched| txn.attempt.copies.add_key(fetched));
        }
        let is_unlocked = |key: &DatabaseKey| {
            !txn.read_plan.keys.contains_key(key) && !txn.whole_databases.contains(&key.0)
        };
        txn.attempt.reads_unlocked_since =
            (txn.lock_id.is_some() && needs.keys.keys().any(is_unlocked)).then(|| io.env.now());
        self.start_round(io, raft, id, needs, supplies);
    }

    /// Starts a round of queries.
    fn start_round(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        mut needs: Needs,
        supplies: Supplies,
    ) {
        if !self.reserve_values(io, raft, id, &needs) {
            return;
        }
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        txn.round += 1;
        txn.round_time.begin(io.env.now());
        let later = LaterRounds::split_off(io.env, raft, &txn.attempt.copies, &mut needs);
        let peeks = txn.take_cold_peeks(io.env, raft, &mut needs);
        txn.attempt.queried_keys += needs.keys.len();
        if io.env.tracer().is_on() && !needs.keys.is_empty() {
            io.env.trace(TraceKey::Optimistic(id), None, Kind::Fetches, needs.keys.len() as u64);
        }
        let mut queries = queries_for(io.env, raft, needs, txn.misses < MISSES_MAX, &txn.expiring_hashes);
        // The peeks go first, while the replicas are still in the state that `take_cold_peeks` checked.
        queries.splice(..0, peeks.into_iter().map(|(group, keys)| Query::Peek(group, keys)));
        txn.attempt.queries += queries.len();
        let (round, since) = (txn.round, txn.since);
        // If there are several queries, the commit validates all keys. Watched keys can't rely on that,
        // because a stale version of a watched key would end the transaction before its commit.
        let validates_keys = txn.attempt.queries > 1 && txn.conditions.watched.is_empty();
        for (part, query) in (0..).zip(&queries) {
            let is_validated = validates_keys && matches!(query, Query::Keys(..));
            let waiter = Waiter::Fetch { txn: id, round, part, is_validated, since };
            match query {
                Query::Keys(group, query) => {
                    let wanted = query.keys.iter().map(|(database, key, level)| FetchKey {
                        database: *database,
                        key,
                        level: *level,
                    });
                    raft.read_op(io, *group, waiter, &Op::Fetch(wanted.collect(), txn.epoch()));
                }
                Query::Peek(group, keys) => {
                    raft.peeker().peek_cold(io, *group, waiter, keys, txn.attempt.time)
                }
                Query::Question(Question::Shard(group, query)) => {
                    base::mark!("command_evaluated_at_its_shard");
                    raft.read(io, *group, waiter, query.clone(), false);
                }
                Query::Question(Question::Node { args, is_resp3 }) => {
                    self.events.push_back(Event::Question {
                        id: QuestionId { txn: id, round, part },
                        args: args.clone(),
                        protocol: if *is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
                    })
                }
            }
        }
        let outstanding = queries.len();
        txn.stage = Stage::Fetching(PendingReads {
            queries: queries.into_iter().map(Some).collect(),
            outstanding,
            supplies,
            later,
        });
        self.finish_round(io, raft, id);
    }

    /// Handles an encoded reply to a query, or an error.
    pub fn handle_occ_reply(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        question: QuestionId,
        reply: Result<Bytes, RequestError>,
    ) {
        let QuestionId { txn: id, round, part } = question;
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round) else { return };
        let is_peek = matches!(&txn.stage, Stage::Fetching(reads) if reads.is_peek(part));
        let reply = match reply {
            Ok(reply) => reply,
            // The next attempt asks the leader, whose copy may be readable.
            Err(error) if is_peek && !error.is_of_values() => {
                txn.loads_at_followers = false;
                let cause = if error.is_transient() { error } else { RequestError::TimedOut };
                return self.retry_occ_after(io, raft, id, &cause);
            }
            // Nothing was executed, so the attempt can be repeated.
            Err(error) if error.is_retryable() => return self.retry_occ_after(io, raft, id, &error),
            Err(error) => return self.fail_fetch(io, raft, id, error),
        };
        let Stage::Fetching(reads) = &mut txn.stage else { return };
        let Some(query) = reads.queries.get_mut(part as usize) else { return };
        if let Some(Query::Keys(_, query)) = query {
            if reply.len() >= LARGE_REPLY_BYTES && txn.retries == 0 {
                txn.since = io.env.now();
            }
            return match read_set::decode(&reply, &query.keys) {
                Ok(result) => self.handle_occ_values(io, raft, question, result),
                Err(_) => self.fail_occ(io, raft, id, RequestError::UnknownReply),
            };
        }
        if let Some(Query::Question(question)) = query.take() {
            txn.attempt.copies.add_answer(&reply);
            reads.supplies.answers.push((question, reply));
            reads.outstanding -= 1;
            if self.reserve_values(io, raft, id, &Needs::default()) {
                self.finish_round(io, raft, id);
            }
        }
    }

    /// Handles the keys that one query has returned.
    pub fn handle_occ_values(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        question: QuestionId,
        result: ReadSet,
    ) {
        let QuestionId { txn: id, round, part } = question;
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round) else { return };
        let Stage::Fetching(reads) = &mut txn.stage else { return };
        let (group, query) = match reads.queries.get_mut(part as usize).and_then(Option::take) {
            Some(Query::Keys(group, query)) => (group, Some(query)),
            Some(Query::Peek(group, _)) => (group, None),
            _ => return,
        };
        if raft.has_value_caches() && group != raft.view().local_group {
            let loaded = &mut txn.attempt.loaded;
            loaded.extend(result.keys.iter().filter_map(FetchedKey::loaded_bytes));
            if let Err(error) = raft.check_loaded_values(*loaded) {
                return self.fail_fetch(io, raft, id, error);
            }
        }
        let Some(query) = query else {
            result.keys.iter().for_each(|fetched| txn.attempt.copies.add_key(fetched));
            reads.supplies.keys.extend(result.keys);
            reads.outstanding -= 1;
            return self.finish_round(io, raft, id);
        };
        txn.attempt.time = txn.attempt.time.max(result.time);
        let watched = txn.conditions.watched.iter().cloned().collect();
        for ((mut fetched, (.., level)), is_local) in
            result.keys.into_iter().zip(&query.keys).zip(query.is_local)
        {
            if violates_watch(&watched, &fetched) {
                return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
            }
            // Drop the watch from the version, so that the transaction's own read of a missing key stays
            // valid if the key is missing again at the commit.
            fetched.version = fetched.version.without_watch();
            if is_local && fetched.content.is_some() {
                let Some(local) = local_read::value_of(raft, group, &fetched, result.time) else {
                    base::mark!("local_read_version_mismatch");
                    txn.misses += 1;
                    return self.handle_occ_conflict(io, raft, id);
                };
                txn.attempt.copies.add_key(&local);
                reads.supplies.keys.push(local);
            } else if *level == FetchLevel::Version {
                txn.attempt.queried_keys -= 1;
            } else if reads.later.defer(&fetched) {
                txn.attempt.queried_keys -= 1;
                txn.attempt.copies.record_withheld(&fetched);
            } else {
                txn.attempt.copies.add_key(&fetched);
                reads.supplies.keys.push(fetched);
            }
        }
        reads.outstanding -= 1;
        // Reserve again: without a local replica, the values' sizes weren't known before.
        if self.reserve_values(io, raft, id, &Needs::default()) {
            self.finish_round(io, raft, id);
        }
    }

    /// Fails a transaction whose fetch has failed. If the cause may be cold values that were only read ahead,
    /// the script first runs again without reading ahead, and pauses for each key.
    pub(super) fn fail_fetch(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, error: RequestError) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let may_be_of_values =
            raft.has_value_caches() && matches!(error, RequestError::Other(_)) && !error.is_transient();
        if !(may_be_of_values && txn.reads_ahead && matches!(txn.kind, TxnKind::Alone(_)) && txn.has_script())
        {
            return self.fail_occ(io, raft, id, error);
        }
        base::mark!("script_runs_without_read_ahead");
        let wasted = txn.attempt.since.map_or(Duration::ZERO, |since| io.env.now().since(since));
        txn.reads_ahead = false;
        txn.extend_timeout(wasted, io.env.now());
        txn.read_plan = txn.declared_keys(io.env.config().round_trip_bytes, |_, _| true);
        self.end_occ_attempt(io.env, raft, id);
        self.begin_occ_attempt(io, raft, id);
    }

    /// Once all results of the round have arrived, hands them to the execution.
    fn finish_round(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let Stage::Fetching(PendingReads { outstanding: 0, supplies, later, .. }) = &mut txn.stage else {
            return;
        };
        let (supplies, later) = (std::mem::take(supplies), std::mem::take(later).needs);
        // A script may need many loads in a row, so they extend its timeout. `script-timeout` bounds them.
        let is_loading_script = (txn.attempt.has_cold_values || !txn.reads_ahead)
            && matches!(txn.kind, TxnKind::Alone(_))
            && txn.has_script();
        if txn.retries == 0 && (is_loading_script || !later.is_empty()) {
            let (now, is_large) = (io.env.now(), txn.attempt.copies.bytes() >= LARGE_REPLY_BYTES as u64);
            let took = txn.round_time.end(now, is_large);
            txn.extend_timeout(took, now);
        }
        if !later.is_empty() {
            base::mark!("occ_fetches_in_parts");
            return self.start_round(io, raft, id, later, supplies);
        }
        if let Some(paused) = txn.attempt.paused.take() {
            return self.resume_occ(io.env, id, paused, supplies);
        }
        let Some(workspace) = &mut txn.attempt.workspace else { return };
        if let Err(halt) = workspace.supply(supplies) {
            return self.handle_occ_halt(io, raft, id, Vec::new(), halt);
        }
        txn.stage = Stage::Runnable;
        self.occ.runnable.push_back(id);
    }
}

/// The queries for `needs`. If `reads_locally`, large values are taken from local followers.
fn queries_for(
    env: &mut Env,
    raft: &mut MultiRaft,
    needs: Needs,
    reads_locally: bool,
    locked: &OrdSet<DatabaseKey>,
) -> Vec<Query> {
    let mut by_group = OrdMap::<GroupId, Vec<KeysQuery>>::new();
    for (name, level) in needs.keys {
        let (is_locked, (database, key)) = (locked.contains(&name), name);
        let group = raft.view().group_of(database, &key);
        let is_local = reads_locally
            && !is_locked
            && level > FetchLevel::Metadata
            && local_read::has_large(raft, group, (database, &key), env.config().local_read_bytes_min);
        let level = if is_locked {
            FetchLevel::LockedValue
        } else if is_local {
            raft.observers_mut().subscribe_to_commits(env);
            // Unlike a fetch of the metadata, this counts as a use of the key, by which the leader evicts.
            FetchLevel::SmallValue(0)
        } else if raft.is_serving(group) {
            // A local leader shares any value for free.
            whole(level)
        } else {
            level
        };
        let queries = by_group.entry(group).or_default();
        if queries.last().is_none_or(|last| last.bytes + key.len() > QUERY_BYTES_MAX) {
            queries.push(KeysQuery::default());
        }
        if let Some(query) = queries.last_mut() {
            query.bytes += key.len();
            query.keys.push((database, key, level));
            query.is_local.push(is_local);
        }
    }
    let keys = by_group
        .into_iter()
        .flat_map(|(group, queries)| queries.into_iter().map(move |query| Query::Keys(group, query)));
    keys.chain(needs.questions.into_iter().map(Query::Question)).collect()
}

/// Raises `level` so that a large value isn't withheld.
fn whole(level: FetchLevel) -> FetchLevel {
    if matches!(level, FetchLevel::SmallValue(_)) { FetchLevel::Value } else { level }
}
