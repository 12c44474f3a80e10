//! The request with which `SIHAI GATHER` asks a peer for a report.

use base::Time;

/// A request for a report. The reply repeats the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatherRequest {
    /// The requester's incarnation, so that the requester ignores the replies to its predecessor.
    pub incarnation: u64,
    /// The request's id within the incarnation.
    pub id: u64,
    /// When the request was sent, on the requester's monotonic clock.
    pub sent_at: Time,
    /// The subject of the report.
    pub topic: Topic,
}

/// The subject of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The node's status.
    Status,
    /// The node's samples and events.
    History {
        /// The earliest time of interest, in Unix milliseconds.
        since_ms: u64,
    },
    /// The node's cross-shard transactions in flight.
    Transactions,
    /// The node's slow log.
    SlowLog,
    /// The node's clients.
    Clients,
    /// The numbers of keys in the node's replicas of shards.
    Keys,
}

base::codec!(GatherRequest { incarnation, id, sent_at, topic });

base::enum_codec!(Topic, "the topic of a report", {
    1 => Status,
    2 => History { since_ms },
    3 => Transactions,
    4 => SlowLog,
    5 => Clients,
    6 => Keys,
});
