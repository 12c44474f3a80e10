//! The encoding of the messages between nodes. A message's first byte is its tag, which is never reused.

use super::{
    ChunkId, ForwardOp, ForwardReply, ForwardRequest, ForwardResult, Heartbeat, Leadership, PeerMessage,
    TxnMessage,
};
use crate::request::Confirmation;
use crate::trace::propagation::SpanId;
use base::NodeId;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use catalog::member::PeerAddress;

impl Encode for PeerMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Raft { group, message } => to.tagged(1, (group, message)),
            Self::Heartbeat(heartbeat) => to.tagged(2, heartbeat),
            Self::Request(request) => to.tagged(3, request),
            Self::Reply(reply) => to.tagged(4, reply),
            Self::ChunkRequest(id) => to.tagged(5, id),
            Self::Chunk { id, bytes } => to.tagged(6, (id, bytes)),
            Self::Removed { group, replica } => to.tagged(7, (group, replica)),
            Self::CheckMembership { group, replica } => to.tagged(8, (group, replica)),
            Self::CancelWait { group, session, id } => to.tagged(10, (group, session, id)),
            Self::Wakeup { session, id } => to.tagged(11, (session, id)),
            Self::Broadcast { serial: None, id, request } => to.tagged(12, (id, request)),
            Self::BroadcastReply { id, response } => to.tagged(13, (id, response)),
            Self::Txn(TxnMessage::Request { to: group, request }) => to.tagged(14, (group, request)),
            Self::Txn(TxnMessage::Reply { to: requester, reply }) => to.tagged(15, (requester, reply)),
            Self::WaitRetried { group, session, id } => to.tagged(16, (group, session, id)),
            Self::TraceStart { group, span } => to.tagged(17, (group, span)),
            Self::TraceEvents { group, span, events } => {
                to.tagged(18, (group, span));
                span.encode_events(events, to);
            }
            Self::PageRequest(request) => to.tagged(19, request),
            Self::PageReply { name, outcome } => to.tagged(20, (name, outcome)),
            Self::Gossip(message) => to.tagged(21, message),
            Self::WantCommitNotify => to.u8(22),
            Self::Broadcast { serial: Some(serial), id, request } => to.tagged(23, (serial, id, request)),
            Self::Majority(majority) => to.tagged(24, majority),
            Self::AddressChanged(addresses) => to.tagged(25, addresses),
            Self::LeaseSnapshot(request) => to.tagged(26, request),
            Self::SnapshotLeased(request, grant) => to.tagged(27, (request, grant)),
            Self::Located(PeerAddress { node, address }) => to.tagged(28, (node, address)),
            Self::Health(health) => to.tagged(29, health),
            Self::Ping(sent_at) => to.tagged(30, sent_at),
            Self::Pong(sent_at) => to.tagged(31, sent_at),
            Self::Gather(request) => to.tagged(32, request),
            Self::GatherReply { request, report } => to.tagged(33, (request, report)),
            Self::RunRequest(request) => to.tagged(34, request),
            Self::RunReply(reply) => to.tagged(35, reply),
            Self::Waits { group, session, message } => to.tagged(36, (group, session, message)),
            Self::NotServing => to.u8(37),
            Self::Backup(message) => to.tagged(39, message),
            Self::ClientCommand { request, args } => to.tagged(40, (request, args)),
            Self::Faults(faults) => to.tagged(41, faults),
            Self::ReadStarted { group, session, id } => to.tagged(42, (group, session, id)),
            Self::Digests(digests) => to.tagged(43, digests),
            Self::Split(message) => to.tagged(44, message),
            Self::Load(load) => to.tagged(45, load),
            Self::Accesses(accesses) => to.tagged(46, accesses),
            Self::Relay(message) => to.tagged(47, message),
            Self::SentinelPort(port) => {
                to.u8(48);
                to.u16(*port);
            }
            Self::MemberRemoved => to.u8(49),
            Self::Memory(report) => to.tagged(50, report),
            Self::IndexProbe(probe) => to.tagged(51, probe),
            Self::BuiltIndexes(built) => to.tagged(52, built),
            Self::PinQuestion(question) => to.tagged(53, question),
            Self::PinAnswer(answer) => to.tagged(54, answer),
            Self::Distances(distances) => to.tagged(55, distances),
            Self::Read(message) => to.tagged(56, message),
            Self::RaftHeartbeats(batch) => to.tagged(57, batch),
            Self::Value(message) => to.tagged(58, message),
            Self::Allowance(allowance) => to.tagged(59, allowance),
        }
    }
}

impl Decode for PeerMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Raft { group: field(from)?, message: field(from)? },
            2 => Self::Heartbeat(field(from)?),
            3 => Self::Request(field(from)?),
            4 => Self::Reply(field(from)?),
            5 => Self::ChunkRequest(field(from)?),
            6 => Self::Chunk { id: field(from)?, bytes: field(from)? },
            7 => Self::Removed { group: field(from)?, replica: field(from)? },
            8 => Self::CheckMembership { group: field(from)?, replica: field(from)? },
            10 => Self::CancelWait { group: field(from)?, session: field(from)?, id: field(from)? },
            11 => Self::Wakeup { session: field(from)?, id: field(from)? },
            12 => Self::Broadcast { serial: None, id: field(from)?, request: field(from)? },
            13 => Self::BroadcastReply { id: field(from)?, response: field(from)? },
            14 => Self::Txn(TxnMessage::Request { to: field(from)?, request: field(from)? }),
            15 => Self::Txn(TxnMessage::Reply { to: field(from)?, reply: field(from)? }),
            16 => Self::WaitRetried { group: field(from)?, session: field(from)?, id: field(from)? },
            17 => Self::TraceStart { group: field(from)?, span: field(from)? },
            18 => {
                let (group, span) = (field(from)?, SpanId::decode(from)?);
                Self::TraceEvents { group, span, events: span.decode_events(from)? }
            }
            19 => Self::PageRequest(field(from)?),
            20 => Self::PageReply { name: field(from)?, outcome: field(from)? },
            21 => Self::Gossip(field(from)?),
            22 => Self::WantCommitNotify,
            23 => Self::Broadcast { serial: Some(field(from)?), id: field(from)?, request: field(from)? },
            24 => Self::Majority(field(from)?),
            25 => Self::AddressChanged(field(from)?),
            26 => Self::LeaseSnapshot(field(from)?),
            27 => Self::SnapshotLeased(field(from)?, field(from)?),
            28 => Self::Located(PeerAddress { node: field(from)?, address: field(from)? }),
            29 => Self::Health(field(from)?),
            30 => Self::Ping(field(from)?),
            31 => Self::Pong(field(from)?),
            32 => Self::Gather(field(from)?),
            33 => Self::GatherReply { request: field(from)?, report: field(from)? },
            34 => Self::RunRequest(field(from)?),
            35 => Self::RunReply(field(from)?),
            36 => Self::Waits { group: field(from)?, session: field(from)?, message: field(from)? },
            37 => Self::NotServing,
            39 => Self::Backup(field(from)?),
            40 => Self::ClientCommand { request: field(from)?, args: field(from)? },
            41 => Self::Faults(field(from)?),
            42 => Self::ReadStarted { group: field(from)?, session: field(from)?, id: field(from)? },
            43 => Self::Digests(field(from)?),
            44 => Self::Split(field(from)?),
            45 => Self::Load(field(from)?),
            46 => Self::Accesses(field(from)?),
            47 => Self::Relay(field(from)?),
            48 => Self::SentinelPort(from.u16()?),
            49 => Self::MemberRemoved,
            50 => Self::Memory(field(from)?),
            51 => Self::IndexProbe(field(from)?),
            52 => Self::BuiltIndexes(field(from)?),
            53 => Self::PinQuestion(field(from)?),
            54 => Self::PinAnswer(field(from)?),
            55 => Self::Distances(field(from)?),
            56 => Self::Read(field(from)?),
            57 => Self::RaftHeartbeats(field(from)?),
            58 => Self::Value(field(from)?),
            59 => Self::Allowance(field(from)?),
            _ => return Err(DecodeError::Invalid("a message between nodes")),
        })
    }
}

/// Decodes the next field of a message, whose type says how.
#[inline]
fn field<T: Decode>(from: &mut Decoder) -> Result<T, DecodeError> {
    T::decode(from)
}

base::codec!(Heartbeat { wall_ms, version, can_lead, leads, removed, active_peers });

base::codec!(Leadership { group, term });

impl Encode for ForwardRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        (self.group, self.session, self.id, self.watermark).encode(to);
        if let Some(follows) = self.follows {
            to.tagged(4, follows);
        }
        match self.confirmation {
            Confirmation::ByLeader => {}
            Confirmation::ByFollower(acknowledgement) => to.tagged(5, acknowledgement),
            Confirmation::Waived => to.u8(6),
        }
        match &self.body {
            ForwardOp::Write { sequence, is_retry, op } => to.tagged(1, (sequence, is_retry, op)),
            ForwardOp::Read { after, is_retry, is_independent, query } => {
                to.tagged(if *is_independent { 3 } else { 2 }, (after, is_retry, query))
            }
        }
    }
}

impl Decode for ForwardRequest {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, session, id, watermark) = Decode::decode(from)?;
        let (follows, kind) = match from.u8()? {
            4 => (Some(from.u64()?), from.u8()?),
            kind => (None, kind),
        };
        let (confirmation, kind) = match kind {
            5 => (Confirmation::ByFollower(Decode::decode(from)?), from.u8()?),
            6 => (Confirmation::Waived, from.u8()?),
            kind => (Confirmation::ByLeader, kind),
        };
        let body = match kind {
            1 => ForwardOp::Write { sequence: from.u64()?, is_retry: from.bool()?, op: from.bytes()? },
            2 | 3 => ForwardOp::Read {
                after: from.u64()?,
                is_retry: from.bool()?,
                is_independent: kind == 3,
                query: from.bytes()?,
            },
            _ => return Err(DecodeError::Invalid("a request")),
        };
        Ok(Self { group, session, id, watermark, follows, confirmation, body })
    }
}

base::codec!(ForwardReply { group, session, id, result });

impl Encode for ForwardResult {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Done(reply) => to.tagged(1, reply),
            Self::NotLeader(hint) => to.tagged(2, hint.unwrap_or(NodeId::NONE)),
            Self::OutOfOrder => to.u8(3),
            Self::Rejected(error) => to.tagged(4, error),
            Self::Unknown => to.u8(5),
        }
    }
}

impl Decode for ForwardResult {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Done(from.bytes()?),
            2 => Self::NotLeader(Some(NodeId::decode(from)?).filter(|node| *node != NodeId::NONE)),
            3 => Self::OutOfOrder,
            4 => Self::Rejected(from.bytes()?),
            5 => Self::Unknown,
            _ => return Err(DecodeError::Invalid("an answer")),
        })
    }
}

base::codec!(ChunkId { group, index, term, number });
