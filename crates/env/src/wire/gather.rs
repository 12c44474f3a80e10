//! The request with which `SIHAI GATHER` asks a peer for a report.

use base::Time;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};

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

impl Encode for GatherRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.incarnation);
        to.u64(self.id);
        to.u64(self.sent_at.as_nanos());
        match self.topic {
            Topic::Status => to.u8(1),
            Topic::History { since_ms } => {
                to.u8(2);
                to.u64(since_ms);
            }
            Topic::Transactions => to.u8(3),
            Topic::SlowLog => to.u8(4),
            Topic::Clients => to.u8(5),
            Topic::Keys => to.u8(6),
        }
    }
}

impl Decode for GatherRequest {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (incarnation, id, sent_at) = (from.u64()?, from.u64()?, Time::from_nanos(from.u64()?));
        let topic = match from.u8()? {
            1 => Topic::Status,
            2 => Topic::History { since_ms: from.u64()? },
            3 => Topic::Transactions,
            4 => Topic::SlowLog,
            5 => Topic::Clients,
            6 => Topic::Keys,
            _ => return Err(DecodeError::Invalid("the topic of a report")),
        };
        Ok(Self { incarnation, id, sent_at, topic })
    }
}
