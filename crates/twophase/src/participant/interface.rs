//! The interface between a participant and its node: inputs, effects and counters.

#[cfg(doc)]
use super::Participant;
use crate::ids::ReadId;
use crate::locks::Locks;
#[cfg(doc)]
use crate::message::ReplyBody;
use crate::message::{Reply, Request, Requester};
use crate::operation::Operation;
use crate::table::TxnStatus;
#[cfg(doc)]
use crate::table::TxnTable;
use base::{Acknowledgement, Duration, GroupId, Time, UnixMillis};
use bytes::Bytes;

/// An input to a participant.
#[derive(Clone, Debug)]
pub enum Input {
    /// The current wall-clock time.
    WallClock(UnixMillis),
    /// This replica is the leader, and has applied everything committed before its term.
    BecameLeader,
    /// A single-shard write is waiting for these locks. No new read may overtake it.
    WriteBlocked(Locks),
    /// This replica has stopped being the leader.
    LostLeadership,
    /// A request from a coordinator or another participant.
    Request(Request),
    /// A reply from another participant.
    Reply(Reply),
    /// The operation proposed with this token was applied.
    Applied {
        /// The token of [`Effect::Propose`].
        token: u64,
        /// The result of [`TxnTable::apply`].
        status: Option<TxnStatus>,
    },
    /// The log rejected the proposal with this token.
    NotProposed {
        /// The token of [`Effect::Propose`].
        token: u64,
    },
    /// Everything that this leader had proposed before [`Effect::Barrier`] is applied.
    BarrierPassed {
        /// The token of [`Effect::Barrier`].
        token: u64,
        /// The kind of window that the read may open, if any.
        window: Option<Window>,
    },
}

/// How a coordinator learns that a read's locks have held until it had all results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// The coordinator checks by its own clock. The leader's lease expires at this time.
    Leased(Time),
    /// The coordinator asks the leader afterwards.
    Validated,
}

/// An action that the node must perform for a participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Propose an operation after all earlier ones, and respond with [`Input::Applied`] or
    /// [`Input::NotProposed`].
    Propose {
        /// Increases with every proposal.
        token: u64,
        /// The operation.
        operation: Operation,
    },
    /// Send a reply.
    Reply {
        /// The recipient.
        to: Requester,
        /// The reply.
        reply: Reply,
    },
    /// Send a request to the leader of another shard.
    Request {
        /// The shard.
        to: GroupId,
        /// The request.
        request: Request,
    },
    /// Respond with [`Input::BarrierPassed`] once all proposals so far, of any kind, are applied.
    Barrier {
        /// Identifies the barrier.
        token: u64,
    },
    /// Run this query now on the applied state, and send the result as [`ReplyBody::Served`] or, if
    /// `shards` is set, as [`ReplyBody::Deferred`].
    Serve {
        /// The recipient.
        to: Requester,
        /// The read.
        read: ReadId,
        /// The query.
        query: Bytes,
        /// The field `shards` of the `Read` request.
        shards: Option<u32>,
        /// The remaining duration of the read's window.
        hold: Duration,
        /// Whether the coordinator may rely on `hold`. Otherwise the result needs a token, which the node
        /// passes to [`Participant::record_result`].
        is_leased: bool,
    },
    /// A read's locks have held since its result was taken. Send [`ReplyBody::Validated`] if none of its keys
    /// has expired, and once it is confirmed that this replica still leads.
    Validate {
        /// The recipient.
        to: Requester,
        /// The read.
        read: ReadId,
        /// As passed to [`Participant::record_result`].
        expires: Option<UnixMillis>,
        /// The field `acknowledgement` of the `Validate` request.
        acknowledgement: Option<Acknowledgement>,
    },
    /// Locks were released, so blocked commands may be retried.
    LocksReleased,
}

/// Statistics since the participant became the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Prepares proposed.
    pub prepares: u64,
    /// Prepares that had to wait for locks.
    pub waited: u64,
    /// Prepares rejected without being logged.
    pub rejected: u64,
    /// Prepared transactions old enough to start recovery.
    pub recoveries: u64,
}
