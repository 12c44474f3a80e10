//! The flows of a link. The messages of one flow arrive in order. On a congested link the driver lets the
//! flows take turns, so that a large message delays only its own flow.
//!
//! No protocol's safety depends on the order of messages, and the simulator's lossy links check that. Order
//! within a flow only avoids retries.

use crate::wire::reads::ReadMessage;
use crate::wire::{PeerMessage, TxnMessage};
use base::GroupId;
use base::codec::{Decode, Decoder};
use bytes::Bytes;

/// A class of messages that keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// The heartbeats of the node and of all groups. This flow goes before all other flows.
    Heartbeats,
    /// The other Raft messages of one group.
    Raft(GroupId),
    /// The requests to one group, and the replies to forwarded requests.
    Requests(GroupId),
    /// Snapshot chunks, and the log entries of a backup.
    Snapshots,
    /// Forwarded scripts, the replies to transactions, and cross-shard reads.
    Transactions,
    /// Pub/sub, gossip and the rest.
    Other,
}

impl Flow {
    fn of(message: &PeerMessage) -> Self {
        match message {
            // A heartbeat's commit index is at most the follower's match index, so it may overtake appends.
            PeerMessage::Raft { message, .. } if message.body.is_heartbeat() => Flow::Heartbeats,
            PeerMessage::Raft { group, .. } => Flow::Raft(*group),
            // No commit index may overtake a grant, or the follower would be past the granted point.
            PeerMessage::Read(ReadMessage::GrantRequest(..) | ReadMessage::Grant(_)) => Flow::Heartbeats,
            PeerMessage::Read(ReadMessage::Accesses(group, _)) => Flow::Requests(*group),
            PeerMessage::Heartbeat(_)
            | PeerMessage::RaftHeartbeats(_)
            | PeerMessage::Majority(_)
            | PeerMessage::Health(_)
            | PeerMessage::Allowance(_)
            | PeerMessage::NotServing
            | PeerMessage::MemberRemoved
            | PeerMessage::SentinelPort(_)
            | PeerMessage::Faults(_)
            | PeerMessage::Memory(_)
            | PeerMessage::IndexProbe(_)
            | PeerMessage::BuiltIndexes(_)
            | PeerMessage::Ping(_)
            | PeerMessage::Distances(_)
            | PeerMessage::Pong(_) => Flow::Heartbeats,
            PeerMessage::Request(request) => Flow::Requests(request.group),
            PeerMessage::Reply(reply) => Flow::Requests(reply.group),
            PeerMessage::Txn(TxnMessage::Request { to: group, .. })
            | PeerMessage::ReadStarted { group, .. }
            | PeerMessage::Waits { group, .. }
            | PeerMessage::CancelWait { group, .. }
            | PeerMessage::WaitRetried { group, .. }
            | PeerMessage::TraceStart { group, .. }
            | PeerMessage::TraceEvents { group, .. } => Flow::Requests(*group),
            PeerMessage::Backup(message) if message.is_urgent() => Flow::Heartbeats,
            PeerMessage::Backup(message) if message.is_bulk() => Flow::Snapshots,
            PeerMessage::ChunkRequest(_) | PeerMessage::Chunk { .. } => Flow::Snapshots,
            // A leader drops a run that a later run has overtaken, whatever their groups.
            PeerMessage::RunRequest(_)
            | PeerMessage::RunReply(_)
            | PeerMessage::Read(_)
            | PeerMessage::Txn(TxnMessage::Reply { .. })
            | PeerMessage::PinQuestion(_)
            | PeerMessage::PinAnswer(_)
            | PeerMessage::PageRequest(_)
            | PeerMessage::PageReply { .. } => Flow::Transactions,
            _ => Flow::Other,
        }
    }
}

/// Splits a frame into consecutive messages of one flow, without copying. Each part is a valid frame.
pub fn split_by_flow(frame: &Bytes) -> Vec<(Flow, Bytes)> {
    let mut runs: Vec<(Flow, Bytes)> = Vec::new();
    let mut decoder = Decoder::new(frame.clone());
    let mut start = 0;
    while start < frame.len() {
        let (flow, end) = match PeerMessage::decode(&mut decoder) {
            Ok(message) => (Flow::of(&message), frame.len() - decoder.remaining()),
            Err(_) => (Flow::Other, frame.len()),
        };
        match runs.last_mut() {
            Some((last, run)) if *last == flow => *run = frame.slice(start - run.len()..end),
            _ => runs.push((flow, frame.slice(start..end))),
        }
        start = end;
    }
    runs
}
