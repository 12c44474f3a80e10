//! Drives the SWAPDB of this node's clients (`docs/decisions/0054-swaps.md`) in three steps: open the swap in
//! the catalog, fence its databases in every shard, and commit the swap. If the SWAPDB is in a transaction,
//! the transaction's commands on keys run between the last two steps.
//!
//! Meanwhile `hold` makes other commands wait, and `connection::reroute` repeats the commands that a fence
//! has rejected. `abandoned` ends a swap that its gateway doesn't finish.
//!
//! Invariants: a swap is committed only after every shard has logged its fence. A transaction on consistent
//! databases runs only once its swap is *bound* to it: the swap then commits if and only if the transaction
//! does.

use crate::args::parse_number;
use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::reply::{CommandResult, Reply};
use crate::databases::check_database;
use crate::diagnostics::slowlog::SlowLog;
use crate::operation_ids::OperationIds;
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, Index, MappingEpoch, OrdMap, OrdSet, Time};
use bytes::Bytes;
use catalog::command::{CatalogCommand, CatalogOutcome, outcome_of};
use catalog::state::databases::{is_consistent, is_local};
use catalog::state::swaps::{Pair, SwapStep};
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::mapping::last_child_of;
use std::borrow::Cow;

mod abandoned;
mod hold;
pub(crate) mod selection;
mod transaction;

pub(crate) use hold::SwapHold;

/// The interval at which a cancellation, or a fence in the local group, is proposed again.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

const SWAP_IN_PROGRESS: &str =
    "-TRYAGAIN not executed: another SWAPDB, or its transaction, is still in progress; retry\r\n";

/// The swaps that this node drives.
#[derive(Debug, Default)]
pub(crate) struct Swaps {
    by_client: OrdMap<ClientId, Swap>,
    watchdog: abandoned::Watchdog,
}

#[derive(Debug)]
struct Swap {
    kind: Kind,
    pairs: Vec<Pair>,
    /// The number of pairs that have been exchanged so far.
    committed: usize,
    /// The SWAPDB that awaits its reply, and the number of pairs up to which it commits.
    request: Option<(ReplyTicket, usize)>,
    /// The fence under which the swap's transaction has begun.
    began_at: Option<MappingEpoch>,
    /// Whether the other clients of this node's local databases wait for this swap.
    holds_local: bool,
    since: Time,
    /// The operation id of the current stage's requests.
    id: u64,
    stage: Stage,
}

/// The kind of request that a swap serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A SWAPDB outside a transaction.
    Alone,
    /// A transaction on keys of consistent databases. Its receipt decides whether the swap commits.
    Bound,
    /// A transaction on keys of local databases. It isn't bound, since no other node could read its receipt.
    Local,
    /// Any other transaction.
    Unbound,
}

#[derive(Debug)]
enum Stage {
    /// Waiting until this node has applied this catalog index, and no other swap is open.
    Waiting(Index),
    Opening,
    Fencing(Fencing),
    Binding(MappingEpoch),
    /// The fences are logged, and the transaction may run. The swap is next renewed at the given time.
    Fenced(MappingEpoch, Time),
    Committing(MappingEpoch),
    Done,
    /// The swap has failed. The transaction's remaining SWAPDB commands get this error.
    Failed(RequestError),
}

#[derive(Debug, Default)]
struct Fencing {
    fence: MappingEpoch,
    asked: OrdSet<GroupId>,
    fenced: OrdSet<GroupId>,
    /// The newest shard that was split off before its parent's fence. The catalog may not have it yet.
    last_child: Option<GroupId>,
}

impl Swaps {
    /// Whether no client of this node has a swap.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// Whether a client has a swap in progress.
    pub(crate) fn has_swap(&self, client: ClientId) -> bool {
        let swap = self.by_client.get(&client);
        swap.is_some_and(|swap| !matches!(swap.stage, Stage::Done | Stage::Failed(_)))
    }
}

/// A handle that drives swaps, and holds back the commands that they affect.
#[derive(Debug)]
pub struct Swapper<'a> {
    pub(crate) swaps: &'a mut Swaps,
    pub(crate) swap_hold: &'a mut SwapHold,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) operation_ids: &'a mut OperationIds,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Swapper<'_> {
    /// Runs a SWAPDB that no transaction has prepared.
    pub(crate) fn swap_databases(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let Some(pair) = parse_swap(self.raft, args)? else { return self.reply(connection).ok() };
        let Some(ticket) = self.changer().begin(connection, args) else { return Ok(()) };
        if self.swaps.has_swap(ticket.client()) {
            // A database of this SWAPDB appeared during its transaction, whose prepared swap is still open.
            self.changer().finish(ticket, &RequestError::Interrupted.to_resp());
            return Ok(());
        }
        let swap = Swap { request: Some((ticket, 1)), ..Swap::new(Kind::Alone, vec![pair], ticket.since()) };
        self.swaps.by_client.insert(ticket.client(), swap);
        self.advance_swaps();
        Ok(())
    }

    /// Handles the reply of the catalog or a shard.
    pub fn handle_reply(&mut self, id: u64, group: GroupId, reply: Result<Bytes, RequestError>) {
        let mut all = self.swaps.by_client.iter_mut();
        let Some((&client, swap)) = all.find(|(_, swap)| swap.id == id) else {
            return self.handle_settlement(id, reply);
        };
        let outcome = reply.clone().ok().filter(|_| group.is_meta()).and_then(|it| outcome_of(it).ok());
        let is_decided = swap.is_decided();
        match (&mut swap.stage, outcome, reply) {
            (Stage::Fencing(fencing), _, Ok(reply)) => {
                fencing.fenced.insert(group);
                fencing.last_child = fencing.last_child.max(last_child_of(&reply));
            }
            (Stage::Fencing(fencing), _, Err(error)) if error.is_contention() || error.is_unknown() => {
                fencing.asked.remove(&group);
            }
            (Stage::Waiting(_) | Stage::Fenced(..) | Stage::Done | Stage::Failed(_), ..) => {}
            // Another node may have committed the swap first.
            (&mut Stage::Committing(fence), Some((outcome, as_of)), _)
                if is_decided || outcome == CatalogOutcome::Done =>
            {
                self.finish_swap_request(client, fence, as_of)
            }
            (Stage::Committing(_), ..) if is_decided => self.leave_swap_to_others(client),
            (_, Some((CatalogOutcome::SwapConflict, as_of)), _) => swap.stage = Stage::Waiting(as_of),
            (Stage::Committing(_), _, Err(error)) => self.fail_swap(client, error),
            (&mut Stage::Binding(fence), Some((CatalogOutcome::Done, _)), _) => {
                swap.stage = Stage::Fenced(fence, self.env.now() + abandoned::renewal_interval(self.env));
                self.connections.resume_held([client]);
            }
            (_, Some((CatalogOutcome::SwapOpened(fence), _)), _) => {
                swap.stage = Stage::Fencing(Fencing { fence, ..Fencing::default() });
            }
            (_, Some((CatalogOutcome::Rejected(reason), _)), _) => {
                self.fail_swap(client, RequestError::Other(format!("-ERR {}\r\n", reason.text()).into()));
            }
            // Even if the swap was opened, nobody will commit it, so the outcome is known.
            (_, _, Err(error)) if error.is_unknown() => self.fail_swap(client, RequestError::TimedOut),
            (_, _, reply) => self.fail_swap(client, reply.err().unwrap_or(RequestError::UnknownReply)),
        }
    }

    /// Takes the next steps of all swaps.
    #[inline]
    pub(crate) fn advance_swaps(&mut self) {
        if self.swaps.by_client.is_empty() && self.raft.view().swaps.open().is_none() {
            return;
        }
        // Clients wait for the next change of the catalog.
        self.raft.observers_mut().subscribe_to_commits(self.env);
        // The oldest swap goes first, or a client that keeps swapping would starve the others.
        let by_age: OrdSet<_> = self.swaps.by_client.iter().map(|(id, swap)| (swap.since, *id)).collect();
        for (_, client) in by_age {
            let Some(mut swap) = self.swaps.by_client.remove(&client) else { continue };
            let result = self.advance_swap(client, &mut swap);
            self.swaps.by_client.insert(client, swap);
            result.unwrap_or_else(|error| self.fail_swap(client, error));
        }
        self.end_abandoned_swap();
    }

    fn advance_swap(&mut self, client: ClientId, swap: &mut Swap) -> Result<(), RequestError> {
        let (view, now) = (self.raft.view(), self.env.now());
        let is_late = now.since(swap.since) >= self.env.config().request_timeout * 4 / 5;
        match &mut swap.stage {
            Stage::Waiting(_) if is_late && view.swaps.open().is_some() => {
                return Err(RequestError::Other(SWAP_IN_PROGRESS.into()));
            }
            Stage::Waiting(_) if is_late => return Err(RequestError::TimedOut),
            Stage::Fencing(_) if is_late => return Err(RequestError::ShardsBusy),
            Stage::Waiting(as_of) if *as_of <= view.as_of && view.swaps.open().is_none() => {
                return self.open_swap(swap);
            }
            // The swap was cancelled, and must be opened again.
            Stage::Fencing(fencing) if view.swaps.epoch() > fencing.fence => {
                swap.stage = Stage::Waiting(view.as_of)
            }
            Stage::Fencing(fencing) if view.swaps.fence() == Some(fencing.fence) => {
                let fence = fencing.fence;
                if self.fence_groups(swap)? {
                    if swap.kind == Kind::Bound {
                        self.propose_step(swap, Stage::Binding(fence), SwapStep::Bind(fence));
                        return Ok(());
                    }
                    swap.stage = Stage::Fenced(fence, now + abandoned::renewal_interval(self.env));
                    self.connections.resume_held([client]);
                    return self.advance_swap(client, swap);
                }
            }
            &mut Stage::Fenced(fence, _) if let Some((_, count)) = swap.request => {
                self.propose_step(swap, Stage::Committing(fence), SwapStep::Commit(fence, count as u32));
            }
            Stage::Fenced(fence, renewal) if now >= *renewal => {
                *renewal = now + abandoned::renewal_interval(self.env);
                self.write_step(Waiter::None, SwapStep::Renew(*fence));
            }
            _ => {}
        }
        Ok(())
    }

    fn open_swap(&mut self, swap: &mut Swap) -> Result<(), RequestError> {
        // Wait for a local transaction that is still running although its swap was cancelled.
        if self.swaps.by_client.values().any(|other| other.holds_local && other.began_at.is_some()) {
            return Ok(());
        }
        // If a shard has no majority, the fences would only stop the other shards' clients in vain.
        let needs_shards = swap.pairs.iter().any(|pair| self.raft.local_group_at(pair.0).is_none());
        let mut shards = self.raft.view().shards.iter().filter(|_| needs_shards);
        if let Some(shard) = shards.find(|shard| self.raft.leaders().lacks_majority(self.env, **shard)) {
            return Err(RequestError::NoQuorum(*shard));
        }
        let step = SwapStep::Open(self.env.me(), swap.pairs.clone());
        self.propose_step(swap, Stage::Opening, step);
        Ok(())
    }

    /// Sends the fences that are due. Returns whether all groups have logged their fence.
    fn fence_groups(&mut self, swap: &mut Swap) -> Result<bool, RequestError> {
        let Stage::Fencing(fencing) = &mut swap.stage else { return Ok(false) };
        let view = self.raft.view();
        let indexes = swap.pairs.iter().flat_map(|Pair(a, b)| [*a, *b]);
        let databases: OrdSet<DatabaseId> = indexes.filter_map(|index| self.raft.database(index)).collect();
        let has_moved = |began_at| databases.iter().any(|id| view.swaps.has_moved(*id, began_at));
        if swap.kind == Kind::Local && swap.began_at.is_some_and(has_moved) {
            return Err(RequestError::Other(transaction::OVERTAKEN.into()));
        }
        let (consistent, mut local): (Vec<_>, Vec<_>) = databases.iter().partition(|id| is_consistent(**id));
        local.retain(|id| is_local(*id) && swap.kind != Kind::Alone);
        swap.holds_local |= swap.kind == Kind::Local || !local.is_empty();
        let shards = view.shards.iter().filter(|_| !consistent.is_empty()).map(|it| (*it, &consistent));
        let groups: Vec<_> =
            shards.chain((!local.is_empty()).then_some((view.local_group, &local))).collect();
        let waiter = Waiter::Swap { id: swap.id, since: swap.since };
        for (group, databases) in groups.iter().filter(|(group, _)| fencing.asked.insert(*group)) {
            let io = &mut Io::new(self.env, self.connections);
            self.raft.write(io, *group, waiter, &Op::FenceMapping(fencing.fence, databases.to_vec()));
        }
        let mut awaited = groups.iter().map(|(group, _)| group).chain(&fencing.last_child);
        Ok(awaited.all(|group| fencing.fenced.contains(group)))
    }

    fn propose_step(&mut self, swap: &mut Swap, stage: Stage, step: SwapStep) {
        (swap.id, swap.stage) = (self.operation_ids.allocate(), stage);
        self.write_step(Waiter::Swap { id: swap.id, since: swap.since }, step);
    }

    fn write_step(&mut self, waiter: Waiter, step: SwapStep) {
        self.changer().submit(waiter, &CatalogCommand::Swap(step));
    }

    /// Replies to the SWAPDB whose pairs the catalog has exchanged by `as_of`.
    fn finish_swap_request(&mut self, client: ClientId, fence: MappingEpoch, as_of: Index) {
        let Swaps { by_client, watchdog } = &mut *self.swaps;
        let Some(swap) = by_client.get_mut(&client) else { return };
        let Some((ticket, count)) = swap.request.take() else { return };
        swap.committed = count;
        if count < swap.pairs.len() {
            swap.stage = Stage::Fenced(fence, self.env.now());
        } else {
            swap.stage = Stage::Done;
            watchdog.record_end(fence);
        }
        if swap.kind == Kind::Alone {
            by_client.remove(&client);
        }
        self.changer().reply_once_applied(ticket, as_of, Bytes::from_static(b"+OK\r\n"));
    }

    /// Stops trying to commit a swap that another node will commit. If all its databases are fenced, no
    /// client can see the old mapping any more, so the client gets OK.
    fn leave_swap_to_others(&mut self, client: ClientId) {
        let Some(swap) = self.swaps.by_client.get_mut(&client) else { return };
        let is_fenced = |pair: &Pair| self.raft.database(pair.0).is_some_and(is_consistent);
        if let Some((ticket, _)) = swap.request.take_if(|_| swap.pairs.iter().all(is_fenced)) {
            base::mark!("swap_left_to_others");
            swap.committed = swap.pairs.len();
            self.changer().finish(ticket, b"+OK\r\n");
        }
        self.fail_swap(client, RequestError::Unknown);
    }

    fn fail_swap(&mut self, client: ClientId, error: RequestError) {
        let Some(swap) = self.swaps.by_client.get_mut(&client) else { return };
        let (request, reply) = (swap.request.take(), error.to_resp());
        swap.stage = Stage::Failed(error);
        if swap.kind == Kind::Alone {
            self.swaps.by_client.remove(&client);
        }
        match request {
            Some((ticket, _)) => self.changer().finish(ticket, &reply),
            None => self.connections.resume_held([client]),
        }
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

/// Parses and checks the arguments of SWAPDB. Returns `None` if both name the same database.
pub(crate) fn parse_swap(raft: &MultiRaft, args: &[&[u8]]) -> Result<Option<Pair>, Cow<'static, str>> {
    let number = parse_number::<i32>;
    let a = number(args[1]).ok_or("ERR invalid first DB index")?;
    let b = number(args[2]).ok_or("ERR invalid second DB index")?;
    let open = |number: i32| {
        let index = u32::try_from(number).map_err(|_| command::Error::DatabaseIndex.text().into_owned())?;
        check_database(raft, DatabaseIndex(index))
    };
    let (a, b) = (open(a)?, open(b)?);
    if let Some(catalog) = raft.catalog() {
        catalog.check_swap(Pair(a, b)).map_err(|reason| format!("ERR {reason}"))?;
    }
    Ok((a != b).then_some(Pair(a, b)))
}

impl Swap {
    fn new(kind: Kind, pairs: Vec<Pair>, since: Time) -> Self {
        let stage = Stage::Waiting(Index::ZERO);
        Self {
            kind,
            pairs,
            committed: 0,
            request: None,
            began_at: None,
            holds_local: false,
            since,
            id: 0,
            stage,
        }
    }

    /// Whether the swap takes effect even without this node, once its transaction has reached a SWAPDB.
    fn is_decided(&self) -> bool {
        self.kind == Kind::Bound || self.committed > 0
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Stage, Swap};
    use crate::testing::{CLIENT, Fixture};
    use base::{DatabaseIndex, GroupId};
    use catalog::state::swaps::Pair;
    use shard::errors::RequestError;

    #[test]
    fn an_unknown_outcome_reaches_the_client_only_once_the_swap_is_being_committed() {
        let committing = Stage::Committing(Default::default());
        for (stage, error) in [(Stage::Opening, RequestError::TimedOut), (committing, RequestError::Unknown)]
        {
            let (mut node, connection) = Fixture::new();
            let ticket = node.connections.ticket(connection, None);
            let swap = Swap::new(Kind::Alone, vec![Pair(DatabaseIndex(0), DatabaseIndex(1))], ticket.since());
            node.state
                .swaps
                .by_client
                .insert(CLIENT, Swap { request: Some((ticket, 1)), id: 7, stage, ..swap });
            node.frontend().swapper().handle_reply(7, GroupId::META, Err(RequestError::Unknown));
            assert_eq!(node.take_output().as_bytes(), error.to_resp().trim_ascii_end());
            assert!(node.state.swaps.is_empty());
        }
    }
}
