//! Messages between coordinators and participants, and their encoding. They may be lost, duplicated, delayed
//! and reordered. Receivers check each message against their own state rather than trusting it.

use crate::ids::{Participants, ReadId, Timestamp, TxId};
use crate::locks::Locks;
use crate::operation::{Decision, Prepare};
use crate::table::TxnStatus;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Acknowledgement, Duration, GroupId, SessionId};
use bytes::Bytes;

/// The sender of a request, and so the recipient of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requester {
    /// The coordinator with this session.
    Coordinator(SessionId),
    /// The current leader of this shard.
    Shard(GroupId),
}

/// A request to a shard's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The sender.
    pub from: Requester,
    /// The content.
    pub body: RequestBody,
}

/// The content of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// Prepare a transaction. The reply is [`ReplyBody::Status`] or [`ReplyBody::Rejected`].
    Prepare(Prepare),
    /// Log an abort tombstone unless the transaction is already prepared. The reply is [`ReplyBody::Status`],
    /// sent once the log entry is applied.
    TryAbort {
        /// The transaction.
        id: TxId,
        /// All shards of the transaction.
        participants: Participants,
        /// Echoed in the reply. If nonzero, the reply must be based on an entry proposed after this request
        /// arrived.
        round: u64,
    },
    /// Report a transaction's status without logging anything. The reply is [`ReplyBody::Status`].
    Query {
        /// The transaction.
        id: TxId,
    },
    /// Apply a transaction's outcome. The reply is [`ReplyBody::Resolved`].
    Resolve {
        /// The transaction.
        id: TxId,
        /// All shards of the transaction.
        participants: Participants,
        /// The outcome.
        decision: Decision,
        /// True if the coordinator has all results.
        has_results: bool,
    },
    /// Raise the low watermark as far as allowed. The reply is [`ReplyBody::Watermark`].
    RaiseWatermark {
        /// The requested watermark.
        wanted: Timestamp,
    },
    /// Lock briefly in memory and run a query. The reply is [`ReplyBody::Served`],
    /// [`ReplyBody::Deferred`] or [`ReplyBody::ReadRejected`].
    Read {
        /// The read.
        read: ReadId,
        /// The locks that the query needs.
        locks: Locks,
        /// The query, in the shard's encoding.
        query: Bytes,
        /// The number of shards that the read spans. Set only if the coordinator accepts
        /// [`ReplyBody::Deferred`].
        shards: Option<u32>,
    },
    /// Release a read's locks. There is no reply.
    Release {
        /// The read.
        read: ReadId,
    },
    /// Release a read's locks, and report whether they have held until now. The reply is
    /// [`ReplyBody::Validated`] or [`ReplyBody::ReadRejected`].
    Validate {
        /// The read.
        read: ReadId,
        /// The token of the result that the coordinator has.
        token: u64,
        /// Set if the coordinator's node follows the shard. It may save the leader a round of heartbeats.
        acknowledgement: Option<Acknowledgement>,
    },
    /// Release the locks of a read whose deferred result isn't wanted any more. There is no reply.
    Abandon {
        /// The read.
        read: ReadId,
    },
    /// Put off the recovery of a freeze, whose coordinator still needs its locks. There is no reply.
    Renew {
        /// The freeze.
        id: TxId,
        /// Whether the freeze will last much longer than a commit.
        is_long: bool,
    },
}

/// A reply from a shard's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The shard.
    pub from: GroupId,
    /// The content.
    pub body: ReplyBody,
}

/// The content of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyBody {
    /// A transaction's status.
    Status {
        /// The transaction.
        id: TxId,
        /// The request's round, if the reply is based on an entry proposed after the request arrived.
        /// Otherwise 0.
        round: u64,
        /// The status.
        status: TxnStatus,
    },
    /// The Prepare wasn't logged. This is not an abort, because a duplicate of the request may be in flight.
    Rejected {
        /// The transaction.
        id: TxId,
        /// The reason.
        rejection: Rejection,
    },
    /// The outcome is known here, or the transaction is forgotten.
    Resolved {
        /// The transaction.
        id: TxId,
    },
    /// The shard's low watermark.
    Watermark {
        /// The current low watermark.
        watermark: Timestamp,
    },
    /// The result of a read.
    Served {
        /// The read.
        read: ReadId,
        /// How long the locks stay held after this reply, by the leader's clock.
        hold: Duration,
        /// The query's result.
        result: Bytes,
    },
    /// The shard has captured the state for a read's query. The result may arrive after the window has ended.
    /// The token also lets the coordinator validate the window.
    Deferred {
        /// The read.
        read: ReadId,
        /// How long the locks stay held after the first such reply, by the leader's clock. It is zero if the
        /// leader relies on no clock.
        hold: Duration,
        /// Identifies the captured state. A duplicate of the request may capture another state.
        token: u64,
        /// How far the query has got.
        progress: Progress,
    },
    /// A read's result was still current when [`RequestBody::Validate`] was sent.
    Validated {
        /// The read.
        read: ReadId,
    },
    /// A read wasn't served, or its window couldn't be validated.
    ReadRejected {
        /// The read.
        read: ReadId,
        /// The reason.
        rejection: Rejection,
    },
}

/// The progress of a deferred query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The query is still running. The shard repeats this report until the query ends.
    Pending,
    /// The query has finished, with this result.
    Done(Bytes),
    /// The query has failed, with this error for the client.
    Failed(Bytes),
}

/// The reason a leader rejected a request without logging it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// A younger transaction holds the locks. Retry with a timestamp later than this one.
    Older(Timestamp),
    /// The wait for locks timed out.
    LockTimeout,
    /// The lock queue is full, or the shard takes no Prepare at the moment.
    Busy,
    /// The timestamp is implausibly far in the future.
    BadTimestamp,
    /// The leader can't open a window for a read, or the window has ended before its validation.
    NoWindow,
    /// A long freeze holds the keys of these locks. The list may be incomplete.
    Frozen(Locks),
    /// The result of a read is large, and earlier results for its coordinator still wait for the link or the
    /// disk.
    NoRoom,
}

base::enum_codec!(Requester, "a requester", {
    1 => Coordinator(session),
    2 => Shard(group),
});

impl Encode for Request {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.from.encode(to);
        match &self.body {
            RequestBody::Prepare(prepare) => to.tagged(1, prepare),
            RequestBody::TryAbort { id, participants, round } => to.tagged(2, (id, participants, round)),
            RequestBody::Query { id } => to.tagged(3, id),
            RequestBody::Resolve { id, participants, decision, has_results } => {
                to.tagged(4, (id, participants, decision, has_results))
            }
            RequestBody::RaiseWatermark { wanted } => to.tagged(5, wanted),
            RequestBody::Read { read, locks, query, shards: None } => to.tagged(6, (read, locks, query)),
            RequestBody::Release { read } => to.tagged(7, read),
            RequestBody::Renew { id, is_long } => to.tagged(8, (id, is_long)),
            RequestBody::Read { read, locks, query, shards: Some(shards) } => {
                to.tagged(9, (read, locks, query, shards))
            }
            RequestBody::Abandon { read } => to.tagged(10, read),
            RequestBody::Validate { read, token, acknowledgement } => {
                to.tagged(11, (read, token, acknowledgement))
            }
        }
    }
}

impl Decode for Request {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let requester = Requester::decode(from)?;
        let body = match from.u8()? {
            1 => RequestBody::Prepare(Prepare::decode(from)?),
            2 => RequestBody::TryAbort {
                id: TxId::decode(from)?,
                participants: Participants::decode(from)?,
                round: from.u64()?,
            },
            3 => RequestBody::Query { id: TxId::decode(from)? },
            4 => RequestBody::Resolve {
                id: TxId::decode(from)?,
                participants: Participants::decode(from)?,
                decision: Decision::decode(from)?,
                has_results: from.bool()?,
            },
            5 => RequestBody::RaiseWatermark { wanted: Timestamp(from.u64()?) },
            tag @ (6 | 9) => RequestBody::Read {
                read: ReadId::decode(from)?,
                locks: Locks::decode(from)?,
                query: from.bytes()?,
                shards: (tag == 9).then(|| from.u32()).transpose()?,
            },
            7 => RequestBody::Release { read: ReadId::decode(from)? },
            8 => RequestBody::Renew { id: TxId::decode(from)?, is_long: from.bool()? },
            10 => RequestBody::Abandon { read: ReadId::decode(from)? },
            11 => RequestBody::Validate {
                read: ReadId::decode(from)?,
                token: from.u64()?,
                acknowledgement: from.option()?,
            },
            _ => return Err(DecodeError::Invalid("a request about a transaction")),
        };
        Ok(Self { from: requester, body })
    }
}

base::codec!(Reply { from, body });
base::enum_codec!(ReplyBody, "a reply about a transaction", {
    1 => Status { id, round, status },
    2 => Rejected { id, rejection },
    3 => Resolved { id },
    4 => Watermark { watermark },
    5 => Served { read, hold, result },
    6 => ReadRejected { read, rejection },
    7 => Deferred { read, hold, token, progress },
    8 => Validated { read },
});

base::enum_codec!(TxnStatus, "a transaction status", {
    1 => Unknown,
    2 => Waiting,
    3 => Absent(watermark),
    4 => Aborted(reason),
    5 => Prepared(result),
    6 => Committed(result),
    7 => Forgotten(watermark),
});

base::enum_codec!(Progress, "a query's progress", {
    1 => Pending,
    2 => Done(result),
    3 => Failed(error),
});

base::enum_codec!(Rejection, "a rejection reason", {
    1 => Older(than),
    2 => LockTimeout,
    3 => Busy,
    4 => BadTimestamp,
    5 => NoWindow,
    6 => Frozen(locks),
    7 => NoRoom,
});

#[cfg(test)]
mod tests;
