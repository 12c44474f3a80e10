//! The search commands that ask all shards of an index, in rounds of requests.
//!
//! | command | rounds |
//! |---|---|
//! | a search, at the leader of all shards | none: the gateway forks the indexes in one step |
//! | a search, at a follower of that leader | a grant, at whose points the gateway forks the indexes |
//! | any other search | the cut, which pins forks; the statistics, if the search has scores; the rows |
//! | `FT.INFO` | each shard's status |
//! | `FT.DROPINDEX DD` | some keys of each shard, and their deletion, until no key is left |
//!
//! A round ends when all shards have answered, so a late answer can't be mistaken for an answer in a later
//! round. A command that meets a new leader, a split or an incomplete index starts again, until
//! `request-timeout`.

use super::Prepared;
use super::cursors::Cursors;
use crate::connection::{Connections, GrantMin};
use crate::indexes::INDEXES_REMAIN;
use base::codec::{Decode, Encode};
use base::{Duration, GroupId, OrdMap, Slot, Time};
use bytes::Bytes;
use catalog::rejection::Rejection;
use catalog::state::databases::is_consistent;
use command::id;
use coordinator::Coordinator;
use coordinator::commit::CommitOwner;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::{Env, Io, ReplySink};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use search::info::Status;
use search::replica::Pin;
use search::task::{Cancellation, Work};
use search::wire::{Answer, KEYS_PER_ANSWER, Question, Statistics, Subject};
use search::{Fork, Request, shown};
use shard::errors::RequestError;
use shard::lock_set::CommitCondition;
use shard::op::{Invocation, Op, Transaction, expect_ranges};
use shard::state_machine::indexes::pin_of;
use std::sync::Arc;

/// A command that has taken this long no longer counts as load on the engine.
const LONG_AFTER: Duration = Duration::from_millis(10);
/// After this long, a search whose client has closed its input is abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// `FT.INFO` waits this long for the number of documents in a new index, then reports the count so far.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(1);
/// A search that waits for its index to be built starts again at this interval. Only a new attempt finds out
/// that the build has run out of memory.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);
const CHANGED: &str =
    "TRYAGAIN not executed: the index or a shard's leader changed meanwhile, or it is being rebuilt; retry";
const TIMED_OUT: &[u8] = b"-ERR Timeout limit was reached\r\n";

/// A handle on the searches in progress and the layers that they use. It sees no other feature's state.
pub(super) struct Searcher<'a> {
    pub(super) active: &'a mut OrdMap<u64, Search>,
    pub(super) cursors: &'a Cursors,
    pub(super) connections: &'a mut Connections,
    pub(super) env: &'a mut Env,
    pub(super) raft: &'a mut MultiRaft,
    pub(super) coordinator: &'a mut Coordinator,
}

#[derive(Debug)]
pub(super) struct Search {
    pub(super) id: u64,
    pub(super) ticket: ReplyTicket,
    pub(super) protocol: Protocol,
    pub(super) prepared: Prepared,
    /// When the search's timeout began.
    since: Time,
    /// When the search's latest attempt began.
    attempted_at: Time,
    /// A search in a transaction can't start again, because later commands may have changed the data.
    is_in_transaction: bool,
    has_deleted: bool,
    /// The connection's `GrantMin` before this search, if the user accepts stale reads.
    grant_min: GrantMin,
    order: Order,
    round: Round,
    pins: OrdMap<GroupId, Pin>,
    waiting: usize,
    replies: OrdMap<GroupId, Bytes>,
    /// The size of the shards' answers that this round has collected, or is merging.
    answer_bytes: usize,
    failure: Option<RequestError>,
}

/// A search's place among the searches that share a cut.
#[derive(Debug, Default)]
struct Order {
    next: Option<u64>,
    /// The previous search has no reply yet.
    is_behind: bool,
    /// An earlier search has restarted on a newer cut, so this search must restart too.
    is_stale: bool,
    has_restarted: bool,
}

#[derive(Debug)]
enum Round {
    /// The next tick starts the search again. While the index is being built, the tick only asks for the
    /// index's status, which locks nothing.
    Paused {
        is_building: bool,
    },
    Cut,
    /// A question was sent to each shard.
    Questions,
    Deletions {
        has_more: bool,
    },
    /// The reply is computed on another thread.
    Running(Cancellation),
    /// The search's reply waits for the reply of the previous search.
    Held(Bytes),
}

/// What the front end must do for a search that has left the `Searcher`.
pub(super) enum Action {
    Reply(Bytes),
    /// Check the command against its index's current definition, and start the command again.
    Prepare,
    /// Drop the index, whose keys are deleted.
    DropIndex,
}

/// The action that ends a search's step; `None` while the search waits.
type Next = Option<Action>;

/// A search that has left the `Searcher`, with the action that the front end must take.
pub(super) type Ready = Option<(Search, Action)>;

impl Search {
    /// Orders this search behind an `earlier` search of its connection.
    pub(super) fn follow(&mut self, earlier: &mut Self) {
        (earlier.order.next, self.order.is_behind) = (Some(self.id), true);
    }

    fn waiter(&self, group: GroupId, since: Time) -> Waiter {
        Waiter::Search { id: self.id, group, since }
    }

    fn begin_round(&mut self, round: Round, shards: usize) {
        if !matches!(round, Round::Running(_)) {
            self.answer_bytes = 0;
        }
        (self.round, self.waiting, self.failure) = (round, shards, None);
    }
}

impl Searcher<'_> {
    pub(super) fn begin(&mut self, mut search: Search) -> Ready {
        let next = self.start(&mut search);
        self.proceed(search, next)
    }

    /// Begins searches that share the cut `id`. If `may_follow` is set, the local replicas take the cut if
    /// they can. Otherwise the shards' leaders take it.
    pub(super) fn begin_together(&mut self, id: u64, mut searches: Vec<Search>, may_follow: bool) {
        if !(may_follow && self.fork_locally(id, &mut searches)) {
            self.take_cut(id, &mut searches);
        }
        self.active.extend(searches.into_iter().map(|search| (search.id, search)));
    }

    /// Continues a search whose shards this node's replicas have forked.
    pub(super) fn handle_forks(&mut self, id: u64, forks: Vec<Fork>) -> Ready {
        let mut search = self.active.remove(&id)?;
        let next = self.search_forks(&mut search, forks);
        self.proceed(search, next)
    }

    /// Lets the search that follows the `ended` search reply, or start again.
    pub(super) fn release_next(&mut self, ended: &Search, has_failed: bool) -> Ready {
        let mut search = self.active.remove(&ended.order.next?)?;
        search.order.is_behind = false;
        search.order.is_stale = ended.order.has_restarted || ended.order.is_stale;
        // As for any pipelined command, the timeout counts from the connection's last progress.
        search.since = if has_failed { ended.since } else { self.env.now() };
        let next = if let Round::Held(reply) = &search.round { reply_with(reply.clone()) } else { None };
        self.proceed(search, next)
    }

    /// Begins a search inside a transaction, given each shard's reply to the search's pin.
    pub(super) fn begin_pinned(
        &mut self,
        search: Search,
        replies: OrdMap<GroupId, Bytes>,
        since: Time,
    ) -> Ready {
        self.end_round(Search { is_in_transaction: true, replies, since, ..search })
    }

    /// Handles the result of a cut over several shards.
    pub(super) fn handle_cut(
        &mut self,
        id: u64,
        parts: Result<OrdMap<GroupId, Bytes>, RequestError>,
    ) -> Ready {
        let mut search = self.active.remove(&id)?;
        match parts {
            Ok(replies) => search.replies = replies,
            Err(error) => search.failure = Some(error),
        }
        self.end_round(search)
    }

    /// Handles one shard's reply, or the output of a task.
    pub(super) fn handle_part(
        &mut self,
        id: u64,
        group: GroupId,
        reply: Result<Bytes, RequestError>,
    ) -> Ready {
        let reply = reply.and_then(|reply| self.check_room(id, reply.len()).map(|()| reply));
        let search = self.active.get_mut(&id)?;
        match reply {
            Ok(_) if search.failure.is_some() => {}
            Ok(reply) => {
                search.answer_bytes += reply.len();
                search.replies.insert(group, reply);
            }
            Err(error) => {
                search.failure.get_or_insert(error);
                (search.replies, search.answer_bytes) = (OrdMap::new(), 0);
            }
        }
        search.waiting = search.waiting.saturating_sub(1);
        if search.waiting > 0 {
            return None;
        }
        let search = self.active.remove(&id)?;
        self.end_round(search)
    }

    /// Fails if a memory cap leaves no room for a shard's answer of this size. The answers of one search must
    /// fit one allowance, and so must the answers of all searches together. The oldest search is exempt from
    /// the second limit, so that it never waits for newer searches.
    fn check_room(&self, id: u64, bytes: usize) -> Result<(), RequestError> {
        let search = self.active.get(&id).filter(|it| matches!(it.round, Round::Questions));
        let own = search.map_or(0, |it| it.answer_bytes + bytes);
        if !self.env.is_large_read(own as u64) {
            return Ok(());
        }
        self.raft.memory().check_reply_size(self.env, own)?;
        let all = self.active.values().map(|it| it.answer_bytes).sum::<usize>() + bytes;
        let is_oldest = self.active.range(..id).all(|(_, older)| older.answer_bytes == 0);
        // A search in a transaction can't start again.
        if is_oldest || search.is_some_and(|it| it.is_in_transaction) {
            return Ok(());
        }
        self.raft.memory().check_reply_size(self.env, all).map_err(|_| RequestError::MemoryBusy)
    }

    /// Restarts a paused command, or ends a search that has lost its client or reached its TIMEOUT.
    pub(super) fn tick(&mut self, id: u64) -> Ready {
        let mut search = self.active.remove(&id)?;
        let (age, request) = (self.env.now().since(search.ticket.since()), search.prepared.request.as_ref());
        if age >= LONG_AFTER {
            self.connections.release_share(search.ticket);
        }
        let is_late = request.and_then(|request| request.timeout()).is_some_and(|timeout| age > timeout);
        let client = self.connections.of(search.ticket);
        let is_abandoned = client.is_none_or(|client| client.is_input_closed() && age > ABANDONED_AFTER);
        let next = match search.round {
            _ if search.order.is_behind => None,
            _ if is_late || request.is_some() && is_abandoned => reply_with(Bytes::from_static(TIMED_OUT)),
            Round::Paused { is_building: true }
                if self.env.now().since(search.attempted_at) < ATTEMPT_INTERVAL =>
            {
                self.ask_all(&mut search, Subject::Status)
            }
            Round::Paused { .. } => self.restart(&mut search),
            _ => None,
        };
        self.proceed(search, next)
    }

    pub(super) fn new_search(
        &mut self,
        id: u64,
        connection: ConnectionId,
        prepared: Prepared,
    ) -> Option<Search> {
        let client = self.connections.get(connection)?;
        let accepts_stale = self.raft.view().reads.accepts_stale(client.user().name());
        let is_alone = client.batch().is_none() && client.pending() == 0;
        let grant_min =
            client.grant_min(self.raft.next_grant_request()).filter(|_| accepts_stale && is_alone);
        let protocol = client.protocol();
        self.env.alias_trace(TraceKey::Client(client.id()), TraceKey::Scatter(id));
        let ticket = self.connections.suspend_for_reply(connection);
        Some(Search {
            id,
            ticket,
            protocol,
            prepared,
            since: ticket.since(),
            attempted_at: self.env.now(),
            is_in_transaction: false,
            has_deleted: false,
            grant_min,
            order: Order::default(),
            round: Round::Cut,
            pins: OrdMap::new(),
            waiting: 0,
            replies: OrdMap::new(),
            answer_bytes: 0,
            failure: None,
        })
    }

    fn proceed(&mut self, mut search: Search, next: Next) -> Ready {
        let next = match next {
            Some(Action::Reply(reply)) if search.order.is_behind => {
                search.round = Round::Held(reply);
                None
            }
            Some(Action::Reply(reply)) if search.order.is_stale && !reply.starts_with(b"-") => {
                self.restart(&mut search)
            }
            next => next,
        };
        let Some(action) = next else {
            self.active.insert(search.id, search);
            return None;
        };
        if let Round::Running(task) = &search.round {
            task.cancel();
        }
        match action {
            Action::Reply(_) if search.has_deleted => Some((search, Action::Reply(INDEXES_REMAIN.into()))),
            action => Some((search, action)),
        }
    }

    fn start(&mut self, search: &mut Search) -> Next {
        let Prepared { spec, request, definition, epoch, .. } = &search.prepared;
        if request.is_none() {
            let is_info = spec.id == id::FT_INFO;
            return self.ask_all(search, if is_info { Subject::Status } else { Subject::Keys });
        }
        if let Some(forks) =
            self.raft.fork_index(&mut Io::new(self.env, self.connections), definition, *epoch)
        {
            base::mark!("search_forks_under_leases");
            self.env.trace(TraceKey::Scatter(search.id), None, Kind::Read, 0);
            return self.search_forks(search, forks);
        }
        if let Some(fork) = self.fork_stale(search) {
            return self.search_forks(search, vec![fork]);
        }
        if !self.fork_locally(search.id, std::slice::from_mut(search)) {
            self.take_cut(search.id, std::slice::from_mut(search));
        }
        None
    }

    fn fork_stale(&mut self, search: &Search) -> Option<Fork> {
        let (grant_min, Prepared { definition, epoch, .. }) = (search.grant_min?, &search.prepared);
        let [group] = self.raft.view().groups_of(definition.database)[..] else { return None };
        let grant =
            self.raft.followers().stale_grant(self.env, group).filter(|grant| grant.request >= grant_min)?;
        let fork = self.raft.followers().fork_stale(self.env, &grant, definition, *epoch)?;
        self.env.trace(TraceKey::Scatter(search.id), group, Kind::Stale, grant.age_ms());
        Some(fork)
    }

    /// Begins to fork the indexes at this node's leaders or followers. Returns false if they can't.
    fn fork_locally(&mut self, id: u64, searches: &mut [Search]) -> bool {
        searches.iter_mut().for_each(|search| search.begin_round(Round::Cut, 0));
        let waiter = Waiter::Search { id, group: GroupId::META, since: searches[0].since };
        let indexes = searches.iter().map(|it| (&it.prepared.definition, it.prepared.epoch));
        self.raft.fork_and_confirm(&mut Io::new(self.env, self.connections), waiter, indexes.clone())
            || self.raft.followers().fork_cut(self.env, waiter, indexes)
    }

    /// Searches local forks of all shards.
    fn search_forks(&mut self, search: &mut Search, forks: Vec<Fork>) -> Next {
        if let Some(client) = self.connections.of(search.ticket) {
            client.keep_grant_min(search.grant_min);
        }
        let request = search.prepared.request.clone().expect("only a query is forked");
        self.compute(search, Work::Whole(request, search.protocol, forks.into()))
    }

    /// Starts a command again with the index's current definition. FT.DROPINDEX keeps its original
    /// definition, because the name may belong to an index on other keys by now.
    fn restart(&mut self, search: &mut Search) -> Next {
        search.begin_round(Round::Paused { is_building: false }, 0);
        if search.order.is_behind {
            return None;
        }
        (search.order.is_stale, search.order.has_restarted) = (false, true);
        search.attempted_at = self.env.now();
        if search.prepared.spec.id == id::FT_DROPINDEX {
            if self.raft.indexes().definition(search.prepared.definition.id).is_none() {
                let has_deleted = std::mem::take(&mut search.has_deleted);
                let rest = if has_deleted { ", after some of its keys were deleted" } else { "" };
                return reply_with(error_reply(format!("ERR {}{rest}", Rejection::IndexChanged.text())));
            }
        } else if self.connections.is_connected(search.ticket) {
            return Some(Action::Prepare);
        }
        self.start(search)
    }

    fn take_cut(&mut self, id: u64, searches: &mut [Search]) {
        let (database, since) = (searches[0].prepared.database(), searches[0].since);
        let groups = self.raft.view().groups_of(database);
        searches.iter_mut().for_each(|search| search.begin_round(Round::Cut, groups.len()));
        let args = Vec::from_iter(searches.iter().map(|search| search.prepared.pin_args()));
        let commands = searches.iter().zip(&args).map(|(search, args)| search.prepared.pin(args)).collect();
        let part = Transaction { commands, ..Transaction::default() };
        let is_atomic = groups.len() > 1 || is_consistent(database) && self.raft.view().slots.has_splits();
        let is_atomic =
            is_atomic && (searches.len() > 1 || !base::bug!(self.env.config().bugs.search_skips_cut));
        let io = &mut Io::new(self.env, self.connections);
        if !is_atomic {
            let op =
                if let [pin] = &part.commands[..] { Op::Command(pin.clone()) } else { Op::Transaction(part) };
            return groups
                .into_iter()
                .for_each(|group| self.raft.read_op(io, group, Waiter::Search { id, group, since }, &op));
        }
        base::mark!("search_takes_a_cut");
        let mut parts = groups.into_iter().map(|group| (group, part.clone())).collect();
        expect_ranges(&mut parts, &self.raft.view().slots);
        let owner = CommitOwner::Search { id };
        self.coordinator.commit_two_phase(io, self.raft, owner, since, CommitCondition::Always, parts);
    }

    /// Sends a question to every shard, with the last slot that this node expects the shard to have.
    fn ask_all(&mut self, search: &mut Search, subject: fn(Slot) -> Subject) -> Next {
        let slots = self.raft.view().slots_of(search.prepared.database());
        let subjects = slots.ranges().map(|(slots, group)| (group, subject(slots.last))).collect();
        self.ask(search, subjects)
    }

    /// Asks every pinned shard for its rows, or for its statistics if those are still needed.
    fn ask_pinned(&mut self, search: &mut Search, statistics: Option<Statistics>) -> Next {
        let edition = search.prepared.request.as_ref().expect("only searches have pins").edition();
        let subject =
            |(group, pin): (&GroupId, &Pin)| match (search.prepared.args.clone(), statistics.clone()) {
                (args, Some(statistics)) => (*group, Subject::Rows(*pin, args, edition, statistics)),
                (args, None) => (*group, Subject::Statistics(*pin, args, edition)),
            };
        let subjects = search.pins.iter().map(subject).collect();
        self.ask(search, subjects)
    }

    fn ask(&mut self, search: &mut Search, subjects: Vec<(GroupId, Subject)>) -> Next {
        search.begin_round(Round::Questions, subjects.len());
        for (group, subject) in subjects {
            let question = Question { index: search.prepared.definition.id, subject }.to_bytes();
            let (io, waiter) = (&mut Io::new(self.env, self.connections), search.waiter(group, search.since));
            match search.is_in_transaction {
                true => self.raft.ask_pin(io, group, waiter, question),
                false => self.raft.read_op(io, group, waiter, &Op::Search(&question)),
            }
        }
        None
    }

    fn compute(&mut self, search: &mut Search, work: Work) -> Next {
        match self.raft.run_search(self.env, work, search.waiter(GroupId::META, search.since)) {
            Ok(reply) => reply_with(reply),
            Err(task) => {
                base::mark!("search_runs_on_another_thread");
                search.begin_round(Round::Running(task), 1);
                None
            }
        }
    }

    fn end_round(&mut self, mut search: Search) -> Ready {
        let mut replies = std::mem::take(&mut search.replies);
        let next = match (search.failure.take(), &search.round) {
            (Some(error), _) if error.is_retryable() || error.is_unknown() => {
                self.pause(&mut search, false, error.to_resp())
            }
            (Some(error), _) => reply_with(error.to_resp()),
            (None, Round::Running(_)) => {
                reply_with(replies.pop_first().map(|(_, reply)| reply).unwrap_or_default())
            }
            (None, Round::Held(_)) => None,
            (None, Round::Cut) => {
                let pin = |(group, reply): (&GroupId, &Bytes)| {
                    pin_of(search.prepared.token, reply).map(|pin| (*group, pin)).ok_or(reply.clone())
                };
                match replies.iter().map(pin).collect() {
                    Ok(pins) => {
                        search.pins = pins;
                        let needs_statistics =
                            search.prepared.request.as_deref().is_some_and(Request::needs_statistics);
                        self.ask_pinned(&mut search, (!needs_statistics).then(Statistics::default))
                    }
                    Err(error) if error.starts_with(b"-") => reply_with(error),
                    Err(_) => reply_with(RequestError::UnknownReply.to_resp()),
                }
            }
            (None, Round::Deletions { .. })
                if let Some(error) = replies.values().find(|reply| reply.starts_with(b"-")) =>
            {
                self.pause(&mut search, false, error.clone())
            }
            (None, Round::Deletions { has_more: true }) => {
                search.since = self.env.now();
                self.ask_all(&mut search, Subject::Keys)
            }
            (None, Round::Deletions { .. }) => Some(Action::DropIndex),
            (None, Round::Questions | Round::Paused { .. }) => self.handle_answers(&mut search, replies),
        };
        self.proceed(search, next)
    }

    fn handle_answers(&mut self, search: &mut Search, replies: OrdMap<GroupId, Bytes>) -> Next {
        let (mut status, mut statistics, mut rows, mut keys) = (None, None, Vec::new(), Vec::new());
        let is_whole = |status: &Option<(Status, usize)>| {
            status.as_ref().is_some_and(|(_, count)| *count == replies.len())
        };
        let wait_max = COUNT_WAIT_MAX.min(self.env.config().request_timeout / 2);
        let awaits_count =
            search.prepared.spec.id == id::FT_INFO && self.env.now().since(search.since) < wait_max;
        for (group, reply) in &replies {
            match Answer::from_bytes(reply.clone()) {
                Ok(Answer::Status(more)) if awaits_count && more.is_listing() => {
                    return self.pause(search, true, error_reply(CHANGED));
                }
                Ok(Answer::Status(more)) => {
                    let (sum, count) = status.get_or_insert_with(|| (Status::default(), 0));
                    sum.add(more);
                    *count += 1;
                }
                Ok(Answer::Statistics(more)) => statistics.get_or_insert_with(Statistics::default).add(&more),
                Ok(Answer::Rows(more)) => rows.push(more),
                Ok(Answer::Keys(more)) => keys.push((*group, more)),
                Ok(Answer::Retry) => return self.pause(search, false, error_reply(CHANGED)),
                Ok(Answer::Failed(error)) => return reply_with(error_reply(error)),
                Err(_) => return reply_with(RequestError::UnknownReply.to_resp()),
            }
        }
        let Prepared { spec, name, definition, request, .. } = &search.prepared;
        match (is_whole(&status), status, request) {
            (true, Some((status, _)), _) if spec.id == id::FT_INFO => {
                let mut reply = Vec::new();
                let cursors = [None, Some(&search.prepared)].map(|index| self.cursors.count(index));
                status.write(
                    name,
                    &definition.schema,
                    cursors,
                    &mut Writer::new(&mut reply, search.protocol),
                );
                reply_with(reply.into())
            }
            (_, Some((status, _)), _) if !status.is_building() => self.restart(search),
            (is_whole, Some((status, _)), _) => {
                base::mark!("search_waits_for_its_index");
                let progress =
                    is_whole.then(|| format!(" ({:.0} % done)", (status.progress() * 100.0).floor()));
                let (name, progress) = (shown(name), progress.unwrap_or_default());
                let error = format!(
                    "TRYAGAIN not executed: index '{name}' is being built{progress}; FT.INFO shows its progress"
                );
                self.pause(search, true, error_reply(error))
            }
            (_, None, Some(_)) if statistics.is_some() => self.ask_pinned(search, statistics),
            (_, None, Some(request)) => {
                self.compute(search, Work::Merge(Arc::clone(request), search.protocol, rows))
            }
            (_, None, None) => self.delete(search, keys),
        }
    }

    /// Pauses a search until a tick starts it again, or ends it with `error` if it can't be retried.
    fn pause(&mut self, search: &mut Search, is_building: bool, error: Bytes) -> Next {
        // Give up shortly before the timeout, since another attempt would likely end in a less useful error.
        let timeout = self.env.config().request_timeout;
        if search.is_in_transaction {
            // Reply ERR, because after TRYAGAIN a client would send the whole transaction again.
            let error = String::from_utf8_lossy(&error);
            let reason = error
                .split_once(' ')
                .map_or("", |(_, reason)| reason.trim().trim_start_matches("not executed: "))
                .trim_end_matches("; retry");
            return reply_with(error_reply(format_args!(
                "ERR the transaction was executed, except for this search: {reason}"
            )));
        }
        if self.env.now().since(search.since) >= timeout - timeout / 10 {
            return reply_with(error);
        }
        search.begin_round(Round::Paused { is_building }, 0);
        None
    }

    /// Deletes one batch of keys for FT.DROPINDEX DD. The index is dropped last, so that an interrupted
    /// command can be repeated.
    fn delete(&mut self, search: &mut Search, mut keys: Vec<(GroupId, Vec<Bytes>)>) -> Next {
        keys.retain(|(_, keys)| !keys.is_empty());
        if keys.is_empty() {
            return Some(Action::DropIndex);
        }
        let has_more = keys.iter().any(|(_, keys)| keys.len() >= KEYS_PER_ANSWER);
        search.begin_round(Round::Deletions { has_more }, keys.len());
        search.has_deleted = true;
        for (group, mut args) in keys {
            args.insert(0, Bytes::from_static(b"unlink"));
            // Any epoch will do, because SWAPDB moves an index together with its keys.
            let unlink = Op::Command(Invocation {
                epoch: base::MappingEpoch::ANY,
                ..search.prepared.invocation(id::UNLINK, &args)
            });
            let waiter = search.waiter(group, self.env.now());
            self.raft.write(&mut Io::new(self.env, self.connections), group, waiter, &unlink);
        }
        None
    }
}

fn reply_with(reply: Bytes) -> Next {
    Some(Action::Reply(reply))
}

pub(crate) fn error_reply(error: impl std::fmt::Display) -> Bytes {
    let mut reply = Vec::new();
    Writer::new(&mut reply, Protocol::Resp2).error(error);
    reply.into()
}
