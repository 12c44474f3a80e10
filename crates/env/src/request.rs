//! A request to a Raft group, its outcome, and the `Waiter` that the outcome goes to.

use crate::api::ClientId;
use base::{Acknowledgement, GroupId, SessionId, Time};
use bytes::Bytes;
use shard::errors::RequestError;
use shard::workspace::read_set::ReadSet;

/// A request to a group, in the encoding used on the wire and in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// An operation for the group's log.
    Write(Bytes),
    /// A query for the group's leader.
    Read(Bytes),
}

/// How a leader learns that it still leads, before it reveals the result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The leader confirms by a round of its own, or by its lease.
    ByLeader,
    /// The read's gateway is a follower, and has acknowledged the leader since the read arrived at the
    /// gateway. If leader and gateway are a quorum, the leader needs no round.
    ByFollower(Acknowledgement),
    /// The leader needs no confirmation, because the reader validates the result later.
    Waived,
}

impl Confirmation {
    /// The confirmation that a waiter's read needs, if no follower vouches for the leader.
    #[inline]
    pub fn for_waiter(waiter: &Waiter) -> Self {
        if matches!(waiter, Waiter::Fetch { is_validated: true, .. }) { Self::Waived } else { Self::ByLeader }
    }
}

/// The result of a request to a group's leader.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Executed; carries the reply.
    Done(Bytes),
    /// The values fetched for an optimistic transaction.
    Fetched(Box<ReadSet>),
    /// Not executed; carries the error reply.
    Rejected(RequestError),
    /// Not executed: this replica isn't the leader. Carries the request if it is still known and can be
    /// forwarded without reordering its connection's commands.
    NotLeader(Option<Request>),
    /// Not executed: an earlier request of the same session is missing.
    OutOfOrder,
    /// May or may not have been executed.
    Unknown,
}

/// A connection's index in the front end's table, which finds the connection without a search. Unlike a
/// [`ClientId`], the index is reused once the connection has closed, so any state that outlives an input must
/// keep the `ClientId` too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u32);

impl ConnectionId {
    /// The id of the connection at `index`.
    #[inline]
    pub fn new(index: u32) -> Self {
        Self(index)
    }

    /// The index in the table.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Identifies a command's entry in its connection's reply queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTicket {
    connection: ConnectionId,
    client: ClientId,
    sequence: u64,
    since: Time,
}

impl ReplyTicket {
    /// The ticket for a client's command number `sequence`, which arrived at `since`.
    #[inline]
    pub fn new(connection: ConnectionId, client: ClientId, sequence: u64, since: Time) -> Self {
        Self { connection, client, sequence, since }
    }

    /// The command's position among its client's commands.
    #[inline]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The client's connection. The id may have been reused since.
    #[inline]
    pub fn connection(&self) -> ConnectionId {
        self.connection
    }

    /// When the command arrived. The request timeout counts from there, across all retries.
    #[inline]
    pub fn since(&self) -> Time {
        self.since
    }

    /// The client that sent the command.
    #[inline]
    pub fn client(&self) -> ClientId {
        self.client
    }
}

/// The completion target of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// A client of this node.
    Client(ReplyTicket),
    /// One part of a command over all shards.
    Scatter {
        /// The scatter.
        id: u64,
        /// The shard of this part.
        group: GroupId,
        /// When the request began.
        since: Time,
    },
    /// A join request.
    Join(u64),
    /// A client whose command changes the catalog.
    Catalog(ReplyTicket),
    /// A client that asked for the versions of its watched keys.
    Watch(ReplyTicket),
    /// An attempt of a blocking command.
    Blocked {
        /// The blocked command.
        id: u64,
        /// The blocked client.
        client: ClientId,
        /// When the attempt began.
        since: Time,
        /// Whether the command writes. Once proposed, a writing attempt waits for its outcome without a
        /// timeout.
        writes: bool,
    },
    /// The requeue of an element that was popped for a client that has disconnected.
    Requeue(u64),
    /// A MIGRATE of keys to another server.
    Migrate {
        /// The migration.
        id: u64,
        /// The number of the shard being queried, or the index of the key being deleted.
        at: u32,
        /// When the request began.
        since: Time,
    },
    /// A page of a shard's keys, for a map-reduce function.
    Page {
        /// The page task.
        id: u64,
        /// When the request began.
        since: Time,
    },
    /// A client that waits for the local catalog to catch up, e.g. because it named an unknown script.
    CatalogSync(ClientId),
    /// This node's catalog read barrier at startup.
    StartupBarrier,
    /// A client's EXEC.
    Exec(ReplyTicket),
    /// An atomic commit on one or more shards.
    Commit {
        /// The commit.
        id: u64,
        /// The commit's client, if it has exactly one client.
        client: Option<ClientId>,
        /// When the request began.
        since: Time,
    },
    /// The catalog, which waits for a database to be fenced.
    Fence {
        /// The database.
        database: base::DatabaseId,
        /// The number of the closing that requested the fence.
        number: u64,
    },
    /// One shard's part of a search, or the output of its task.
    Search {
        /// The search.
        id: u64,
        /// The shard of this part.
        group: GroupId,
        /// When the request began.
        since: Time,
    },
    /// A step of a SWAPDB, in the catalog or a shard.
    Swap {
        /// The step.
        id: u64,
        /// When the request began.
        since: Time,
    },
    /// The jobs on this node, which continue once the entry is applied.
    Jobs,
    /// The computation of a job's result, which needs the shard's partial results.
    JobResult {
        /// The computation.
        id: u64,
    },
    /// The group's 2PC participant, with the token of its proposal.
    Participant(u64),
    /// One fetch of an optimistic transaction.
    Fetch {
        /// The transaction.
        txn: u64,
        /// The round within the transaction.
        round: u32,
        /// The part within the round.
        part: u32,
        /// Whether the transaction's commit will validate the result, which may therefore be stale.
        is_validated: bool,
        /// When the request began.
        since: Time,
    },
    /// The settlement of a run that was forwarded to a shard's leader.
    Settle {
        /// The run's sequence.
        sequence: u64,
        /// When the request began.
        since: Time,
    },
    /// A request forwarded to this leader by a gateway, which may be this node itself.
    Forwarded {
        /// The gateway's session; the reply goes to its node.
        session: SessionId,
        /// The request's id within the forwarding session.
        id: u64,
    },
    /// A piece of a large write.
    Piece {
        /// The transfer: the uploads of one write.
        transfer: u64,
        /// The position of the piece's upload in that transfer.
        position: u32,
        /// The offset in the upload at which the piece ends.
        end: u64,
    },
    /// The execution of a large write whose pieces have all arrived.
    Upload {
        /// The transfer: the uploads of one write.
        transfer: u64,
        /// The write's client, if it has exactly one client.
        client: Option<ClientId>,
        /// When the write's timeout begins.
        since: Time,
    },
    /// The result is discarded.
    None,
}

// Every write in flight holds a `Waiter`, so the type must stay small.
const _: () = assert!(size_of::<Waiter>() <= 40);

impl Waiter {
    /// When the request began, if the waiter knows. A retry doesn't restart the request's timeout.
    pub fn since(&self) -> Option<Time> {
        match *self {
            Waiter::Client(ticket)
            | Waiter::Catalog(ticket)
            | Waiter::Watch(ticket)
            | Waiter::Exec(ticket) => Some(ticket.since()),
            Waiter::Scatter { since, .. }
            | Waiter::Search { since, .. }
            | Waiter::Swap { since, .. }
            | Waiter::Blocked { since, .. }
            | Waiter::Migrate { since, .. }
            | Waiter::Page { since, .. }
            | Waiter::Commit { since, .. }
            | Waiter::Settle { since, .. }
            | Waiter::Upload { since, .. }
            | Waiter::Fetch { since, .. } => Some(since),
            Waiter::Join(_)
            | Waiter::CatalogSync(_)
            | Waiter::StartupBarrier
            | Waiter::Requeue(_)
            | Waiter::Forwarded { .. }
            | Waiter::Participant(_)
            | Waiter::Fence { .. }
            | Waiter::Jobs
            | Waiter::JobResult { .. }
            | Waiter::Piece { .. }
            | Waiter::None => None,
        }
    }

    /// The local client on whose behalf the operation runs, directly or through a task.
    pub fn author(&self) -> Option<ClientId> {
        match *self {
            Waiter::Blocked { client, .. } => Some(client),
            Waiter::Commit { client, .. } | Waiter::Upload { client, .. } => client,
            _ => self.client(),
        }
    }

    /// The waiting client, for [`Waiter::Client`] and [`Waiter::Exec`].
    pub fn client(&self) -> Option<ClientId> {
        match self {
            Waiter::Client(ticket) | Waiter::Exec(ticket) => Some(ticket.client()),
            _ => None,
        }
    }
}
