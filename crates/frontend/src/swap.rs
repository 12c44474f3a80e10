//! Drives the SWAPDB of this node's clients (`docs/decisions/0054-swaps.md`): opens it in the catalog, fences
//! its databases in every shard, and commits it. A transaction runs between the last two steps.
//!
//! `hold` has the other commands wait meanwhile, and `connection::reroute` repeats those that a fence has
//! rejected.
//!
//! Invariant: a swap is committed only after every shard has logged its fence.

use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use base::codec::Encode;
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, MappingEpoch, Time};
use bytes::Bytes;
use catalog::command::{CatalogCommand, CatalogOutcome, outcome_of};
use catalog::state::RELEASE_0_4_VERSION;
use catalog::state::swaps::{Pair, SwapStep};
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use resp::number::parse_integer;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::mapping::last_child_of;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

mod hold;

pub(crate) use hold::SwapHold;

/// The interval at which a cancellation, or a fence in the local group, is proposed again.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

/// The swaps that this node drives.
#[derive(Debug, Default)]
pub(crate) struct Swaps {
    by_client: BTreeMap<ClientId, Swap>,
    /// The fence of the catalog's open swap, and when this node first saw it.
    seen: Option<(MappingEpoch, Time)>,
    next_cancel: Time,
}

#[derive(Debug)]
struct Swap {
    pairs: Vec<Pair>,
    /// The place for SWAPDB's reply; `None` until its transaction has committed.
    ticket: Option<ReplyTicket>,
    since: Time,
    /// Names the requests of the current stage.
    id: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Until the view has reached this catalog index, and no other swap is open.
    Waiting(base::Index),
    Opening,
    Fencing(Fencing),
    /// Its transaction may run.
    Fenced(MappingEpoch),
    Committing,
    /// Nothing was swapped.
    Failed(RequestError),
}

#[derive(Debug, Default)]
struct Fencing {
    fence: MappingEpoch,
    asked: BTreeSet<GroupId>,
    fenced: BTreeSet<GroupId>,
    /// The newest shard that was split off before its parent's fence. The catalog may not have it yet.
    last_child: Option<GroupId>,
}

impl Frontend<'_> {
    /// Parses and checks the arguments of SWAPDB. `None` if they name the same database.
    pub(crate) fn parse_swap(&self, args: &[&[u8]]) -> Result<Option<Pair>, Cow<'static, str>> {
        let number = |arg: &[u8]| parse_integer(arg).and_then(|number| i32::try_from(number).ok());
        let a = number(args[1]).ok_or("ERR invalid first DB index")?;
        let b = number(args[2]).ok_or("ERR invalid second DB index")?;
        let open = |number: i32| {
            let index = DatabaseIndex(u32::try_from(number).ok()?);
            self.raft.database(index).map(|_| index)
        };
        let (a, b) = open(a).zip(open(b)).ok_or_else(|| command::Error::DatabaseIndex.text().into_owned())?;
        if let Some(catalog) = self.raft.catalog() {
            catalog.check_swap(Pair(a, b)).map_err(|reason| format!("ERR {reason}"))?;
        }
        Ok((a != b).then_some(Pair(a, b)))
    }

    /// Swaps databases for a SWAPDB command, or commits the swap that its transaction has prepared.
    pub(crate) fn swap_databases(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let Some(pair) = self.parse_swap(args)? else { return self.reply_ok(connection) };
        if self.env.cluster_version() < RELEASE_0_4_VERSION {
            self.change_catalog(connection, args, &CatalogCommand::SwapDatabases { a: pair.0, b: pair.1 });
            return Ok(());
        }
        let Some(ticket) = self.await_catalog_change(connection, args) else { return Ok(()) };
        let since = ticket.since();
        // A SWAPDB of a database that its transaction has just replaced isn't part of the prepared swap.
        if self.state.swaps.by_client.get(&ticket.client()).is_some_and(|swap| swap.pairs[0] != pair) {
            self.release_swap(ticket.client());
        }
        let swap =
            self.state.swaps.by_client.entry(ticket.client()).or_insert_with(|| Swap::new(vec![pair], since));
        (swap.ticket, swap.since) = (Some(ticket), since);
        self.advance_swaps();
        Ok(())
    }

    /// Fences the databases that a client's EXEC will swap. Returns false until that is done; the client is
    /// then resumed.
    pub(crate) fn prepare_swap(
        &mut self,
        connection: ConnectionId,
        pairs: Vec<Pair>,
    ) -> Result<bool, RequestError> {
        let Some(client) = self.connections.get(connection) else { return Ok(false) };
        let swap = self
            .state
            .swaps
            .by_client
            .entry(client.id)
            .or_insert_with(|| Swap::new(pairs.clone(), client.arrived));
        match &swap.stage {
            // A change of permissions or databases has changed the transaction meanwhile.
            _ if swap.pairs != pairs => Err(RequestError::Interrupted),
            Stage::Fenced(_) => Ok(true),
            Stage::Failed(error) => Err(error.clone()),
            _ => {
                client.hold();
                self.advance_swaps();
                Ok(false)
            }
        }
    }

    /// Like `release_swap`, unless the client's EXEC is still in progress.
    #[inline]
    pub(crate) fn release_unused_swap(&mut self, connection: ConnectionId) {
        if !self.state.swaps.by_client.is_empty()
            && let Some(client) =
                self.connections.at(connection).filter(|client| !client.transaction.is_executing())
        {
            self.release_swap(client.id);
        }
    }

    /// Whether a client's EXEC has prepared a swap, or is doing so.
    pub(crate) fn has_swap(&self, client: ClientId) -> bool {
        self.state.swaps.by_client.contains_key(&client)
    }

    /// Cancels the swap that a client's EXEC has prepared and not committed, if there is one.
    #[inline]
    pub(crate) fn release_swap(&mut self, client: ClientId) {
        if self.state.swaps.by_client.get(&client).is_some_and(|swap| swap.ticket.is_none()) {
            self.state.swaps.by_client.remove(&client);
            self.cancel_abandoned_swap();
        }
    }

    /// The epoch for a client's operation on a database. A transaction passes the fences of its own swap.
    pub(crate) fn client_epoch(&self, connection: ConnectionId, database: DatabaseId) -> MappingEpoch {
        let own =
            self.connections.at(connection).and_then(|client| self.state.swaps.by_client.get(&client.id));
        match own {
            Some(Swap { stage: Stage::Fenced(fence), .. }) => self.raft.mapping_epoch(database).max(*fence),
            _ => self.raft.mapping_epoch(database),
        }
    }

    /// Handles the reply of the catalog or a shard.
    pub fn handle_swap_reply(&mut self, id: u64, group: GroupId, reply: Result<Bytes, RequestError>) {
        let mut all = self.state.swaps.by_client.iter_mut();
        let Some((&client, swap)) = all.find(|(_, swap)| swap.id == id) else { return };
        let outcome = reply.clone().ok().filter(|_| group.is_meta()).and_then(|it| outcome_of(it).ok());
        match (&mut swap.stage, outcome, reply) {
            (Stage::Fencing(fencing), _, Ok(reply)) => {
                fencing.fenced.insert(group);
                fencing.last_child = fencing.last_child.max(last_child_of(&reply));
            }
            (Stage::Fencing(fencing), _, Err(error)) if error.is_contention() || error.is_unknown() => {
                fencing.asked.remove(&group);
            }
            (Stage::Waiting(_) | Stage::Fenced(_) | Stage::Failed(_), ..) => {}
            (_, Some((CatalogOutcome::SwapConflict, as_of)), _) => swap.stage = Stage::Waiting(as_of),
            (Stage::Committing, _, reply) => {
                if let Some(ticket) = self.state.swaps.by_client.remove(&client).and_then(|swap| swap.ticket)
                {
                    // The view may still show it as open.
                    self.state.swaps.next_cancel = self.env.now() + RESEND_INTERVAL;
                    self.handle_catalog_result(ticket, reply);
                }
            }
            (_, Some((CatalogOutcome::SwapOpened(fence), _)), _) => {
                swap.stage = Stage::Fencing(Fencing { fence, ..Fencing::default() });
            }
            (_, Some((CatalogOutcome::Rejected(reason), _)), _) => {
                self.fail_swap(client, RequestError::Other(format!("-ERR {reason}\r\n").into()));
            }
            // Even if it was opened, nobody will commit it.
            (_, _, Err(error)) if error.is_unknown() => self.fail_swap(client, RequestError::TimedOut),
            (_, _, reply) => self.fail_swap(client, reply.err().unwrap_or(RequestError::UnknownReply)),
        }
    }

    /// Takes the next steps of all swaps.
    #[inline]
    pub(crate) fn advance_swaps(&mut self) {
        if self.state.swaps.by_client.is_empty() && self.raft.view().swaps.open().is_none() {
            return;
        }
        // Clients wait for the next change of the catalog.
        self.raft.subscribe_to_commits(self.env);
        // The oldest goes first, or a client that keeps swapping would starve the others.
        let by_age: BTreeSet<_> =
            self.state.swaps.by_client.iter().map(|(id, swap)| (swap.since, *id)).collect();
        for (_, client) in by_age {
            let Some(mut swap) = self.state.swaps.by_client.remove(&client) else { continue };
            let result = self.advance_swap(client, &mut swap);
            self.state.swaps.by_client.insert(client, swap);
            result.unwrap_or_else(|error| self.fail_swap(client, error));
        }
        self.cancel_abandoned_swap();
    }

    fn advance_swap(&mut self, client: ClientId, swap: &mut Swap) -> Result<(), RequestError> {
        let (view, timeout) = (self.raft.view(), self.env.config().request_timeout);
        match &mut swap.stage {
            Stage::Waiting(_) | Stage::Fencing(_) if self.env.now().since(swap.since) >= timeout * 4 / 5 => {
                return Err(RequestError::TimedOut);
            }
            Stage::Waiting(as_of) if *as_of <= view.as_of && view.swaps.open().is_none() => {
                // Its fences would stop the other shards' clients in vain.
                let needs_shards = swap.pairs.iter().any(|pair| self.raft.local_group_at(pair.0).is_none());
                let mut shards = view.shards.iter().filter(|_| needs_shards);
                if let Some(shard) = shards.find(|shard| self.raft.lacks_majority(self.env, **shard)) {
                    return Err(RequestError::NoQuorum(*shard));
                }
                let step = SwapStep::Open(self.env.me(), swap.pairs.clone());
                self.propose_swap_step(swap, Stage::Opening, step);
            }
            // It was cancelled.
            Stage::Fencing(fencing) if view.swaps.epoch() > fencing.fence => {
                swap.stage = Stage::Waiting(view.as_of)
            }
            Stage::Fencing(fencing) if view.swaps.fence() == Some(fencing.fence) => {
                let waiter = Waiter::Swap { id: swap.id, since: swap.since };
                if self.fence_shards(fencing, waiter) {
                    swap.stage = Stage::Fenced(fencing.fence);
                    self.resume_held([client]);
                    return self.advance_swap(client, swap);
                }
            }
            Stage::Fenced(fence) if swap.ticket.is_some() => {
                let step = SwapStep::Commit(*fence);
                self.propose_swap_step(swap, Stage::Committing, step);
            }
            _ => {}
        }
        Ok(())
    }

    /// Sends the fences that are due. Returns whether all shards have theirs.
    fn fence_shards(&mut self, fencing: &mut Fencing, waiter: Waiter) -> bool {
        let databases: Vec<DatabaseId> = self.raft.view().swaps.fenced().collect();
        let shards = if databases.is_empty() { Vec::new() } else { self.raft.view().shards.clone() };
        let fence = Op::FenceMapping(fencing.fence, databases);
        for shard in shards.iter().filter(|shard| fencing.asked.insert(**shard)) {
            self.write(*shard, waiter, &fence);
        }
        shards.iter().chain(&fencing.last_child).all(|shard| fencing.fenced.contains(shard))
    }

    fn propose_swap_step(&mut self, swap: &mut Swap, stage: Stage, step: SwapStep) {
        (swap.id, swap.stage) = (self.state.next_operation_id(), stage);
        let waiter = Waiter::Swap { id: swap.id, since: swap.since };
        self.write(GroupId::META, waiter, &Op::Catalog(&CatalogCommand::Swap(step).to_bytes()));
    }

    fn fail_swap(&mut self, client: ClientId, error: RequestError) {
        let Some(swap) = self.state.swaps.by_client.get_mut(&client) else { return };
        if let Some(ticket) = swap.ticket {
            self.state.swaps.by_client.remove(&client);
            self.reply_to_catalog_change(ticket, &error.to_resp());
        } else {
            swap.stage = Stage::Failed(error);
            self.resume_held([client]);
        }
    }

    /// Cancels the open swap if its gateway has given it up, is lost, or keeps the other clients waiting for
    /// too long.
    fn cancel_abandoned_swap(&mut self) {
        let (swaps, own, now) = (&self.raft.view().swaps, &mut self.state.swaps, self.env.now());
        let Some((fence, open)) = swaps.fence().zip(swaps.open()) else { return };
        if own.seen.is_none_or(|(seen, _)| seen != fence) {
            (own.seen, own.next_cancel) = (Some((fence, now)), now);
        }
        let is_late =
            own.seen.is_some_and(|(_, at)| now.since(at) >= self.env.config().request_timeout * 3 / 5);
        let is_driven = |swap: &Swap| !matches!(swap.stage, Stage::Waiting(_) | Stage::Failed(_));
        let is_abandoned = match open.gateway == self.env.me() {
            true => is_late || !own.by_client.values().any(is_driven),
            false => {
                self.raft.is_serving(GroupId::META) && (is_late || !self.env.is_in_contact(open.gateway))
            }
        };
        if is_abandoned && now >= own.next_cancel {
            base::mark!("swap_cancelled");
            own.next_cancel = now + RESEND_INTERVAL;
            let cancel = CatalogCommand::Swap(SwapStep::Cancel(fence));
            self.write(GroupId::META, Waiter::None, &Op::Catalog(&cancel.to_bytes()));
        }
    }
}

impl Swap {
    fn new(pairs: Vec<Pair>, since: Time) -> Self {
        Self { pairs, ticket: None, since, id: 0, stage: Stage::Waiting(base::Index::ZERO) }
    }
}
