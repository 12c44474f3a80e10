//! Messages between coordinators and participants, and their encoding. They may be lost, duplicated, delayed
//! and reordered. Receivers check each message against their own state rather than trusting it.

use crate::ids::{Participants, ReadId, Timestamp, TxId};
use crate::locks::Locks;
use crate::operation::{Decision, Prepare};
use crate::table::{AbortReason, TxnStatus};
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

impl Encode for Requester {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Requester::Coordinator(session) => {
                to.u8(1);
                session.encode(to);
            }
            Requester::Shard(group) => {
                to.u8(2);
                to.u32(group.0);
            }
        }
    }
}

impl Decode for Requester {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            1 => Ok(Requester::Coordinator(SessionId::decode(from)?)),
            2 => Ok(Requester::Shard(GroupId(from.u32()?))),
            _ => Err(DecodeError::Invalid("a requester")),
        }
    }
}

impl Encode for Request {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.from.encode(to);
        match &self.body {
            RequestBody::Prepare(prepare) => {
                to.u8(1);
                prepare.encode(to);
            }
            RequestBody::TryAbort { id, participants, round } => {
                to.u8(2);
                id.encode(to);
                participants.encode(to);
                to.u64(*round);
            }
            RequestBody::Query { id } => {
                to.u8(3);
                id.encode(to);
            }
            RequestBody::Resolve { id, participants, decision, has_results } => {
                to.u8(4);
                id.encode(to);
                participants.encode(to);
                decision.encode(to);
                to.bool(*has_results);
            }
            RequestBody::RaiseWatermark { wanted } => {
                to.u8(5);
                to.u64(wanted.0);
            }
            RequestBody::Read { read, locks, query, shards } => {
                to.u8(if shards.is_some() { 9 } else { 6 });
                read.encode(to);
                locks.encode(to);
                to.bytes(query);
                shards.iter().for_each(|shards| to.u32(*shards));
            }
            RequestBody::Release { read } => {
                to.u8(7);
                read.encode(to);
            }
            RequestBody::Abandon { read } => {
                to.u8(10);
                read.encode(to);
            }
            RequestBody::Validate { read, token, acknowledgement } => {
                to.u8(11);
                read.encode(to);
                to.u64(*token);
                to.option(acknowledgement.as_ref());
            }
            RequestBody::Renew { id, is_long } => {
                to.u8(8);
                id.encode(to);
                to.bool(*is_long);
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

impl Encode for Reply {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.from.0);
        match &self.body {
            ReplyBody::Status { id, round, status } => {
                to.u8(1);
                id.encode(to);
                to.u64(*round);
                status.encode(to);
            }
            ReplyBody::Rejected { id, rejection } => {
                to.u8(2);
                id.encode(to);
                rejection.encode(to);
            }
            ReplyBody::Resolved { id } => {
                to.u8(3);
                id.encode(to);
            }
            ReplyBody::Watermark { watermark } => {
                to.u8(4);
                to.u64(watermark.0);
            }
            ReplyBody::Served { read, hold, result } => {
                to.u8(5);
                read.encode(to);
                to.u64(u64::try_from(hold.as_nanos()).unwrap_or(u64::MAX));
                to.bytes(result);
            }
            ReplyBody::ReadRejected { read, rejection } => {
                to.u8(6);
                read.encode(to);
                rejection.encode(to);
            }
            ReplyBody::Deferred { read, hold, token, progress } => {
                to.u8(7);
                read.encode(to);
                to.u64(u64::try_from(hold.as_nanos()).unwrap_or(u64::MAX));
                to.u64(*token);
                progress.encode(to);
            }
            ReplyBody::Validated { read } => {
                to.u8(8);
                read.encode(to);
            }
        }
    }
}

impl Decode for Reply {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let group = GroupId(from.u32()?);
        let body = match from.u8()? {
            1 => ReplyBody::Status {
                id: TxId::decode(from)?,
                round: from.u64()?,
                status: TxnStatus::decode(from)?,
            },
            2 => ReplyBody::Rejected { id: TxId::decode(from)?, rejection: Rejection::decode(from)? },
            3 => ReplyBody::Resolved { id: TxId::decode(from)? },
            4 => ReplyBody::Watermark { watermark: Timestamp(from.u64()?) },
            5 => ReplyBody::Served {
                read: ReadId::decode(from)?,
                hold: Duration::from_nanos(from.u64()?),
                result: from.bytes()?,
            },
            6 => ReplyBody::ReadRejected { read: ReadId::decode(from)?, rejection: Rejection::decode(from)? },
            7 => ReplyBody::Deferred {
                read: ReadId::decode(from)?,
                hold: Duration::from_nanos(from.u64()?),
                token: from.u64()?,
                progress: Progress::decode(from)?,
            },
            8 => ReplyBody::Validated { read: ReadId::decode(from)? },
            _ => return Err(DecodeError::Invalid("a reply about a transaction")),
        };
        Ok(Self { from: group, body })
    }
}

impl Encode for TxnStatus {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            TxnStatus::Unknown => to.u8(1),
            TxnStatus::Waiting => to.u8(2),
            TxnStatus::Absent(watermark) => {
                to.u8(3);
                to.u64(watermark.0);
            }
            TxnStatus::Aborted(reason) => {
                to.u8(4);
                reason.encode(to);
            }
            TxnStatus::Prepared(result) => {
                to.u8(5);
                to.bytes(result);
            }
            TxnStatus::Committed(result) => {
                to.u8(6);
                to.option(result.as_ref());
            }
            TxnStatus::Forgotten(watermark) => {
                to.u8(7);
                to.u64(watermark.0);
            }
        }
    }
}

impl Decode for TxnStatus {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => TxnStatus::Unknown,
            2 => TxnStatus::Waiting,
            3 => TxnStatus::Absent(Timestamp(from.u64()?)),
            4 => TxnStatus::Aborted(AbortReason::decode(from)?),
            5 => TxnStatus::Prepared(from.bytes()?),
            6 => TxnStatus::Committed(from.option()?),
            7 => TxnStatus::Forgotten(Timestamp(from.u64()?)),
            _ => return Err(DecodeError::Invalid("a transaction status")),
        })
    }
}

impl Encode for Progress {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Progress::Pending => to.u8(1),
            Progress::Done(result) => {
                to.u8(2);
                to.bytes(result);
            }
            Progress::Failed(error) => {
                to.u8(3);
                to.bytes(error);
            }
        }
    }
}

impl Decode for Progress {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Progress::Pending,
            2 => Progress::Done(from.bytes()?),
            3 => Progress::Failed(from.bytes()?),
            _ => return Err(DecodeError::Invalid("a query's progress")),
        })
    }
}

impl Encode for Rejection {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Rejection::Older(than) => {
                to.u8(1);
                to.u64(than.0);
            }
            Rejection::LockTimeout => to.u8(2),
            Rejection::Busy => to.u8(3),
            Rejection::BadTimestamp => to.u8(4),
            Rejection::NoWindow => to.u8(5),
            Rejection::Frozen(locks) => {
                to.u8(6);
                locks.encode(to);
            }
            Rejection::NoRoom => to.u8(7),
        }
    }
}

impl Decode for Rejection {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Rejection::Older(Timestamp(from.u64()?)),
            2 => Rejection::LockTimeout,
            3 => Rejection::Busy,
            4 => Rejection::BadTimestamp,
            5 => Rejection::NoWindow,
            6 => Rejection::Frozen(Locks::decode(from)?),
            7 => Rejection::NoRoom,
            _ => return Err(DecodeError::Invalid("a rejection reason")),
        })
    }
}

#[cfg(test)]
mod tests;
