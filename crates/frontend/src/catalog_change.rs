//! Commands that change the catalog. A client gets its reply once this node and its responsive peers have
//! applied the change, so that the client's next command sees the change.

use crate::args::owned_args;
use crate::catalog_size::{CatalogSize, NO_ROOM};
use crate::connection::Connections;
use crate::diagnostics::slowlog::SlowLog;
use crate::frontend::Frontend;
use crate::indexes::{INDEXES_REMAIN, UNKNOWN_INDEX_TO_DROP};
use base::codec::Encode;
use base::meter::request_bytes_max;
use base::{DatabaseId, DatabaseIndex, GroupId, Index, Time};
use bytes::Bytes;
use catalog::balance::{Decision, Reason};
use catalog::command::{CatalogCommand, CatalogOutcome, outcome_of};
use catalog::rejection::Rejection;
use catalog::state::indexes::IndexChange;
use command::{Spec, id};
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::{Op, args_of};

/// The error of a flush that has deleted the keys, but has failed to drop their indexes from the catalog.
const INDEXES_UNCONFIRMED: &[u8] =
    b"-UNKNOWN the keys were deleted, but the catalog didn't confirm that the search indexes are dropped; check FT._LIST before you create an index\r\n";

/// The catalog changes that this node's clients have asked for.
#[derive(Debug, Default)]
pub(crate) struct CatalogChanges {
    /// The unanswered commands, with their arguments for the slow log.
    requests: Vec<(ReplyTicket, &'static Spec, Vec<Bytes>)>,
    /// Replies other than OK, to be sent when their change commits.
    replies: Vec<(ReplyTicket, Bytes)>,
    /// The commands that have deleted keys and now drop indexes, each with the error to send on failure.
    deletions: Vec<(ReplyTicket, &'static [u8])>,
    /// The index commands that lost a race with another change of the same search index. Each is retried once
    /// this node has applied the catalog up to the given log index.
    overtaken: Vec<(ReplyTicket, Index)>,
    committed: Vec<CommittedChange>,
    drop_waiters: Vec<DropWaiter>,
    size: CatalogSize,
}

/// A committed catalog change. Its client is answered once this node, and then the other nodes, have applied
/// the change.
#[derive(Debug)]
struct CommittedChange {
    as_of: Index,
    /// When to stop waiting for this node to apply the change.
    deadline: Time,
    ticket: ReplyTicket,
    reply: Bytes,
}

/// A client that waits for a database id to be dropped.
#[derive(Debug)]
struct DropWaiter {
    ticket: ReplyTicket,
    id: DatabaseId,
    /// The catalog log index at which the drop began.
    as_of: Index,
    reply: Bytes,
}

impl CatalogChanges {
    /// Whether a client's last command waits for the shards to close a database.
    pub(crate) fn awaits_drop(&self, client: env::api::ClientId) -> bool {
        self.drop_waiters.iter().any(|waiter| waiter.ticket.client() == client)
    }
}

/// A handle that proposes clients' catalog changes, and sends their replies.
#[derive(Debug)]
pub(crate) struct CatalogChanger<'a> {
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl CatalogChanger<'_> {
    /// Proposes a catalog change, and replies when it has taken effect. The connection is suspended
    /// meanwhile, since later commands depend on the change.
    pub(crate) fn propose(&mut self, connection: ConnectionId, args: &[&[u8]], command: &CatalogCommand) {
        if let Some(ticket) = self.begin(connection, args) {
            self.propose_for(ticket, command, None);
        }
    }

    /// Reserves the reply of a command that will change the catalog, and suspends its connection.
    pub(crate) fn begin(&mut self, connection: ConnectionId, args: &[&[u8]]) -> Option<ReplyTicket> {
        let ticket = self.connections.ticket(connection, None);
        let client = self.connections.get(connection)?;
        client.suspend();
        let spec = client.current();
        self.catalog_changes.requests.push((ticket, spec, owned_args(args)));
        Some(ticket)
    }

    /// Proposes a catalog change for a client that already has its ticket. `reply`, if given, is sent on
    /// success.
    pub(crate) fn propose_for(
        &mut self,
        ticket: ReplyTicket,
        command: &CatalogCommand,
        reply: Option<Bytes>,
    ) {
        let (encoded, bytes_max) =
            (command.to_bytes(), self.raft.memory().least_allowance(self.env).map(request_bytes_max));
        if let Some((catalog, bytes_max)) = self.raft.catalog().zip(bytes_max)
            && !self.catalog_changes.size.admit(catalog, command, encoded.len(), bytes_max)
        {
            return self.finish(ticket, NO_ROOM);
        }
        if let Some(reply) = reply {
            self.catalog_changes.replies.push((ticket, reply));
        }
        let io = &mut Io::new(self.env, self.connections);
        self.raft.write(io, GroupId::META, Waiter::Catalog(ticket), &Op::Catalog(&encoded));
    }

    /// Proposes a catalog change for the front end itself, with no check of its size. The outcome goes to
    /// `waiter`.
    pub(crate) fn submit(&mut self, waiter: Waiter, command: &CatalogCommand) {
        let io = &mut Io::new(self.env, self.connections);
        self.raft.write(io, GroupId::META, waiter, &Op::Catalog(&command.to_bytes()));
    }

    /// Drops indexes for a command that has deleted their keys, and then sends `reply` (by default OK).
    pub(crate) fn drop_after_deletion(
        &mut self,
        ticket: ReplyTicket,
        change: IndexChange,
        reply: Option<Bytes>,
    ) {
        // The deletion, or the script that contained it, may have used up the request's timeout.
        let since = self.env.final_step_start(ticket.since());
        let ticket = ReplyTicket::new(ticket.connection(), ticket.client(), ticket.sequence(), since);
        let is_flush = matches!(change, IndexChange::Clear(_));
        let error = if is_flush { INDEXES_UNCONFIRMED } else { INDEXES_REMAIN };
        self.catalog_changes.deletions.push((ticket, error));
        self.propose_for(ticket, &CatalogCommand::Index(change), reply);
    }

    /// Holds a reply back until this node has applied the catalog up to `as_of`.
    pub(crate) fn reply_once_applied(&mut self, ticket: ReplyTicket, as_of: Index, reply: Bytes) {
        let timeout = self.env.config().request_timeout;
        self.catalog_changes.committed.push(CommittedChange {
            as_of,
            deadline: self.env.final_step_start(ticket.since()) + timeout,
            ticket,
            reply,
        });
    }

    /// Sends the reply to a catalog change, and records it in the slow log if necessary.
    pub(crate) fn finish(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        if let Some(at) = self.catalog_changes.requests.iter().position(|(request, ..)| *request == ticket) {
            let (_, spec, args) = self.catalog_changes.requests.swap_remove(at);
            let args = args_of(&args);
            self.slow_log.record_reply(self.connections, self.env, ticket, ticket.since(), spec, &args);
        }
        self.connections.reply(ticket, reply);
    }

    /// The reply to a DATABASE command, or `None` if the client must wait for a drop to finish.
    fn database_change_reply(
        &mut self,
        ticket: ReplyTicket,
        as_of: Index,
        outcome: &CatalogOutcome,
    ) -> Option<Bytes> {
        let CatalogOutcome::Database { index: DatabaseIndex(index), id, complete } = *outcome else {
            return None;
        };
        let creates =
            self.connections.of(ticket).is_some_and(|client| client.current().id == id::DATABASE_CREATE);
        let reply = if creates { format!(":{index}\r\n").into() } else { Bytes::from_static(b"+OK\r\n") };
        if complete {
            return Some(reply);
        }
        self.catalog_changes.drop_waiters.push(DropWaiter { ticket, id, as_of, reply });
        None
    }

    /// Replies to clients whose database has been dropped, was reopened because it had keys, or is still
    /// pending at the request timeout.
    pub(crate) fn poll_drop_waiters(&mut self) {
        if self.catalog_changes.drop_waiters.is_empty() {
            return;
        }
        let (now, timeout, known) =
            (self.env.now(), self.env.config().request_timeout, self.raft.view().as_of);
        let mut replies = Vec::new();
        for DropWaiter { ticket, id, as_of, reply } in std::mem::take(&mut self.catalog_changes.drop_waiters)
        {
            let found = self.raft.catalog().and_then(|catalog| catalog.database_by_id(id));
            let waits_for = found.and_then(|(_, record)| record.closing());
            match (found, waits_for) {
                _ if as_of > known && now.since(ticket.since()) < timeout => {
                    self.catalog_changes.drop_waiters.push(DropWaiter { ticket, id, as_of, reply });
                }
                (None, _) => replies.push((ticket, reply)),
                (Some((index, _)), None) => {
                    replies.push((ticket, format!("-{}\r\n", not_empty_error(index)).into()));
                }
                (Some(_), Some(_)) if now.since(ticket.since()) < timeout => {
                    self.catalog_changes.drop_waiters.push(DropWaiter { ticket, id, as_of, reply });
                }
                (Some((index, record)), Some(closing)) => {
                    let holders =
                        self.raft.catalog().map(|catalog| catalog.holders(record)).unwrap_or_default();
                    let split =
                        self.raft.view().split.filter(|_| catalog::state::databases::is_consistent(id));
                    let child = split.map(|it| format!("{}, which is being split off", it.child));
                    let pending: Vec<String> =
                        holders.difference(&closing.acked).map(ToString::to_string).chain(child).collect();
                    let error = format!(
                        "-UNKNOWN database {} is being closed; that completes as soon as these have answered: {}{}. There is no need to retry; DATABASE INFO shows the progress\r\n",
                        index.0,
                        pending.join(", "),
                        if closing.force { "" } else { ". If one of them has keys, it stays as it is" }
                    );
                    replies.push((ticket, error.into()));
                }
            }
        }
        for (ticket, reply) in replies {
            self.finish(ticket, &reply);
        }
    }
}

impl Frontend<'_> {
    /// Handles the result of a client's catalog change.
    pub fn handle_catalog_result(&mut self, ticket: ReplyTicket, reply: Result<Bytes, RequestError>) {
        let outcome = reply.map(outcome_of);
        let overtaken_at = match outcome {
            Ok(Ok((CatalogOutcome::Rejected(Rejection::PlacementChanged), as_of))) => Some(as_of),
            _ => None,
        };
        if self.state.placement_changes.retries(ticket, overtaken_at) {
            return;
        }
        let deletion = self.state.catalog_changes.deletions.extract_if(.., |(of, _)| *of == ticket).next();
        let custom = self.state.catalog_changes.replies.iter().position(|(waiting, _)| *waiting == ticket);
        let custom = custom.map(|at| self.state.catalog_changes.replies.swap_remove(at).1);
        let request = self.state.catalog_changes.requests.iter().find(|(request, ..)| *request == ticket);
        let reply = match outcome {
            Ok(Ok((CatalogOutcome::Rejected(reason), as_of))) => Bytes::from(match reason {
                Rejection::IndexExists => format!("-{}\r\n", reason.text()),
                // For a drop, libraries expect Redis's error, although the index may exist.
                Rejection::IndexChanged
                    if request.is_some_and(|(_, spec, _)| spec.id == id::FT_DROPINDEX) =>
                {
                    format!("-{}\r\n", UNKNOWN_INDEX_TO_DROP)
                }
                Rejection::IndexChanged if request.is_some() => {
                    return self.state.catalog_changes.overtaken.push((ticket, as_of));
                }
                _ => format!("-ERR {}\r\n", reason.text()),
            }),
            Ok(Ok((outcome @ CatalogOutcome::Database { .. }, as_of))) => {
                if let Some(reply) = self.changer().database_change_reply(ticket, as_of, &outcome) {
                    self.changer().reply_once_applied(ticket, as_of, reply);
                }
                return;
            }
            // The database is being swapped.
            Ok(Ok((CatalogOutcome::SwapConflict, _))) => RequestError::Interrupted.to_resp(),
            Ok(Ok((CatalogOutcome::JobStopping(job), as_of))) => {
                return self.jobs().await_job_stop(ticket, job, as_of);
            }
            Ok(Ok((outcome, as_of))) => {
                if let Some((_, _, args)) = request.filter(|(_, spec, _)| spec.id == id::CONFIG_SET) {
                    self.finish_config_set(&args.clone());
                }
                if let CatalogOutcome::Moving(step) = outcome {
                    self.env.record_decision(Decision::MoveReplica(step, Reason::Operator));
                }
                let reply = match outcome {
                    CatalogOutcome::Deleted(count) | CatalogOutcome::Splitting(base::GroupId(count)) => {
                        Bytes::from(format!(":{count}\r\n"))
                    }
                    _ => custom.unwrap_or_else(|| Bytes::from_static(b"+OK\r\n")),
                };
                self.changer().reply_once_applied(ticket, as_of, reply);
                return;
            }
            Ok(Err(_)) => RequestError::UnknownReply.to_resp(),
            // A flush and FT.DROPINDEX DD have deleted their keys by now.
            Err(_) if let Some((_, error)) = deletion => Bytes::from_static(error),
            Err(error) => error.to_resp(),
        };
        self.changer().finish(ticket, &reply);
    }

    /// Completes the catalog changes that this node has applied, or that have reached the request timeout.
    pub(crate) fn poll_catalog_changes(&mut self) {
        for (ticket, as_of) in std::mem::take(&mut self.state.catalog_changes.overtaken) {
            self.retry_index_change(ticket, as_of);
        }
        if self.state.catalog_changes.committed.is_empty() {
            return;
        }
        let (now, known) = (self.env.now(), self.raft.view().as_of);
        let ready: Vec<CommittedChange> = self
            .state
            .catalog_changes
            .committed
            .extract_if(.., |change| change.as_of <= known || now >= change.deadline)
            .collect();
        for CommittedChange { as_of, ticket, reply, .. } in ready {
            // SCRIPT LOAD needn't wait for the other nodes, because a node that meets an unknown script syncs
            // its catalog. For other changes, a node can't tell that it is behind.
            let request = self.state.catalog_changes.requests.iter().find(|(request, ..)| *request == ticket);
            if request.is_some_and(|(_, spec, _)| spec.id == id::SCRIPT_LOAD) {
                self.changer().finish(ticket, &reply);
            } else {
                self.reply_when_catalog_applied(ticket, as_of, reply);
            }
        }
    }

    /// Retries an index command that lost a race, once this node has the newer definition of the index.
    #[cold]
    fn retry_index_change(&mut self, ticket: ReplyTicket, as_of: Index) {
        let request = self.state.catalog_changes.requests.iter().find(|(request, ..)| *request == ticket);
        let is_in_time = self.env.now().since(ticket.since()) < self.env.config().request_timeout;
        let index = self.connections.of(ticket).filter(|_| is_in_time).map(|client| client.database());
        let Some(((_, spec, args), index)) = request.cloned().zip(index) else {
            let error = b"-TRYAGAIN not executed: another command has just changed the index; retry\r\n";
            return self.changer().finish(ticket, error);
        };
        if self.raft.view().as_of < as_of {
            return self.state.catalog_changes.overtaken.push((ticket, as_of));
        }
        match self.change_of_index(ticket.connection(), index, spec, &shard::op::args_of(&args)) {
            Ok(change) => self.changer().propose_for(ticket, &CatalogCommand::Index(change), None),
            Err(error) => self.changer().finish(ticket, &crate::search::error_reply(error)),
        }
    }
}

/// The error for dropping a database that has keys, or changing its mode.
pub(crate) fn not_empty_error(index: DatabaseIndex) -> String {
    format!(
        "ERR database {} isn't empty, and stays as it is: FLUSHDB empties it (a local one on each of its nodes), and DATABASE DROP name FORCE drops it with its keys",
        index.0
    )
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fixture, parse};
    use base::Index;

    #[test]
    fn a_reply_waits_for_the_local_catalog_until_the_request_timeout() {
        let (mut node, connection) = Fixture::new();
        let ticket =
            node.frontend().changer().begin(connection, &parse("script flush").1).expect("it is open");
        node.frontend().changer().reply_once_applied(ticket, Index(5), "+OK\r\n".into());
        node.frontend().poll_catalog_changes();
        assert_eq!((node.is_suspended(connection), node.take_output()), (true, "".into()));
        node.advance_ms(10_000);
        node.frontend().poll_catalog_changes();
        assert_eq!(node.take_output(), "+OK");
    }
}
