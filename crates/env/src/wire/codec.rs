//! The encoding of the messages between nodes. A message's first byte is its tag, which is never reused.

use super::backup::BackupMessage;
use super::broadcast::{BroadcastRequest, BroadcastResponse, BroadcastSerial};
use super::digests::Digests;
use super::gather::GatherRequest;
use super::page::{PageId, PageRequest, PageResult};
use super::run::{RunReply, RunRequest};
use super::snapshot_lease::{SnapshotLeaseGrant, SnapshotLeaseRequest};
use super::wait::WaitMessage;
use super::{
    ChunkId, ForwardOp, ForwardReply, ForwardRequest, ForwardResult, Heartbeat, Leadership, PeerMessage,
    TxnMessage,
};
use crate::peer::Health;
use crate::request::Confirmation;
use crate::trace::propagation::SpanId;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, NodeId, ReplicaId, SessionId, Time};
use catalog::member::{Addresses, PeerAddress};

impl Encode for PeerMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            PeerMessage::Raft { group, message } => {
                to.u8(1);
                to.u32(group.0);
                message.encode(to);
            }
            PeerMessage::Heartbeat(heartbeat) => {
                to.u8(2);
                heartbeat.encode(to);
            }
            PeerMessage::Request(request) => {
                to.u8(3);
                request.encode(to);
            }
            PeerMessage::Reply(reply) => {
                to.u8(4);
                reply.encode(to);
            }
            PeerMessage::ChunkRequest(id) => {
                to.u8(5);
                id.encode(to);
            }
            PeerMessage::Chunk { id, bytes } => {
                to.u8(6);
                id.encode(to);
                to.option(bytes.as_ref());
            }
            PeerMessage::Removed { group, replica } => {
                to.u8(7);
                to.u32(group.0);
                replica.encode(to);
            }
            PeerMessage::CheckMembership { group, replica } => {
                to.u8(8);
                to.u32(group.0);
                replica.encode(to);
            }
            PeerMessage::Waits { group, session, message } => {
                to.u8(36);
                to.u32(group.0);
                encode_session(*session, to);
                message.encode(to);
            }
            PeerMessage::CancelWait { group, session, id }
            | PeerMessage::WaitRetried { group, session, id } => {
                to.u8(if matches!(self, PeerMessage::CancelWait { .. }) { 10 } else { 16 });
                to.u32(group.0);
                encode_session(*session, to);
                to.u64(*id);
            }
            PeerMessage::Wakeup { session, id } => {
                to.u8(11);
                encode_session(*session, to);
                to.u64(*id);
            }
            PeerMessage::Broadcast { serial, id, request } => {
                to.u8(if serial.is_some() { 23 } else { 12 });
                serial.iter().for_each(|serial| serial.encode(to));
                to.u64(*id);
                request.encode(to);
            }
            PeerMessage::Txn(TxnMessage::Request { to: group, request }) => {
                to.u8(14);
                to.u32(group.0);
                request.encode(to);
            }
            PeerMessage::Txn(TxnMessage::Reply { to: requester, reply }) => {
                to.u8(15);
                requester.encode(to);
                reply.encode(to);
            }
            PeerMessage::BroadcastReply { id, response } => {
                to.u8(13);
                to.u64(*id);
                response.encode(to);
            }
            rest => rest.encode_rest(to),
        }
    }
}

impl PeerMessage {
    /// Encodes the less frequent messages.
    fn encode_rest(&self, to: &mut Encoder<'_>) {
        match self {
            PeerMessage::PageRequest(request) => {
                to.u8(19);
                request.encode(to);
            }
            PeerMessage::PageReply { name, outcome } => {
                to.u8(20);
                name.encode(to);
                outcome.encode(to);
            }
            PeerMessage::Read(message) => {
                to.u8(56);
                message.encode(to);
            }
            PeerMessage::Value(message) => (58u8, message.clone()).encode(to),
            PeerMessage::WantCommitNotify => to.u8(22),
            PeerMessage::Majority(majority) => {
                to.u8(24);
                to.u32(*majority);
            }
            PeerMessage::AddressChanged(addresses) => {
                to.u8(25);
                addresses.encode(to);
            }
            PeerMessage::Located(peer) => {
                to.u8(28);
                to.u32(peer.node.0);
                to.str(&peer.address);
            }
            PeerMessage::Health(health) => {
                to.u8(29);
                health.encode(to);
            }
            PeerMessage::Allowance(allowance) => {
                to.u8(59);
                allowance.encode(to);
            }
            PeerMessage::LeaseSnapshot(request) => {
                to.u8(26);
                request.encode(to);
            }
            PeerMessage::SnapshotLeased(request, grant) => {
                to.u8(27);
                request.encode(to);
                grant.encode(to);
            }
            PeerMessage::Gossip(message) => {
                to.u8(21);
                message.encode(to);
            }
            PeerMessage::Ping(sent_at) | PeerMessage::Pong(sent_at) => {
                to.u8(if matches!(self, PeerMessage::Ping(_)) { 30 } else { 31 });
                to.u64(sent_at.as_nanos());
            }
            PeerMessage::RunRequest(request) => {
                to.u8(34);
                request.encode(to);
            }
            PeerMessage::RunReply(reply) => {
                to.u8(35);
                reply.encode(to);
            }
            PeerMessage::NotServing => to.u8(37),
            PeerMessage::MemberRemoved => to.u8(49),
            PeerMessage::ReadStarted { group, session, id } => {
                to.u8(42);
                to.u32(group.0);
                encode_session(*session, to);
                to.u64(*id);
            }
            PeerMessage::Memory(report) => {
                to.u8(50);
                report.encode(to);
            }
            PeerMessage::Backup(message) => {
                to.u8(39);
                message.encode(to);
            }
            _ => self.encode_background(to),
        }
    }

    /// Encodes the messages of search, and of work that no client waits for.
    fn encode_background(&self, to: &mut Encoder<'_>) {
        match self {
            PeerMessage::IndexProbe(probe) => {
                to.u8(51);
                probe.encode(to);
            }
            PeerMessage::BuiltIndexes(built) => {
                to.u8(52);
                built.encode(to);
            }
            PeerMessage::PinQuestion(question) => {
                to.u8(53);
                question.encode(to);
            }
            PeerMessage::RaftHeartbeats(batch) => {
                to.u8(57);
                batch.encode(to);
            }
            PeerMessage::Distances(all) => {
                to.u8(55);
                to.list(all.iter());
            }
            PeerMessage::PinAnswer(answer) => {
                to.u8(54);
                answer.encode(to);
            }
            PeerMessage::Accesses(accesses) => {
                to.u8(46);
                to.list(accesses.iter());
            }
            PeerMessage::Relay(message) => {
                to.u8(47);
                message.encode(to);
            }
            PeerMessage::SentinelPort(port) => {
                to.u8(48);
                to.u16(*port);
            }
            PeerMessage::Load(load) => {
                to.u8(45);
                load.encode(to);
            }
            PeerMessage::Split(message) => {
                to.u8(44);
                message.encode(to);
            }
            PeerMessage::Digests(digests) => {
                to.u8(43);
                digests.encode(to);
            }
            _ => self.encode_diagnostics(to),
        }
    }

    /// Encodes the messages for traces and reports.
    fn encode_diagnostics(&self, to: &mut Encoder<'_>) {
        match self {
            PeerMessage::TraceStart { group, span } => {
                to.u8(17);
                to.u32(group.0);
                span.encode(to);
            }
            PeerMessage::TraceEvents { group, span, events } => {
                to.u8(18);
                to.u32(group.0);
                span.encode(to);
                span.encode_events(events, to);
            }
            PeerMessage::Gather(request) => {
                to.u8(32);
                request.encode(to);
            }
            PeerMessage::ClientCommand { request, args } => {
                to.u8(40);
                request.encode(to);
                to.list(args.iter());
            }
            PeerMessage::GatherReply { request, report } => {
                to.u8(33);
                request.encode(to);
                to.bytes(report);
            }
            PeerMessage::Faults(faults) => {
                to.u8(41);
                to.list(faults.iter());
            }
            _ => unreachable!("the callers write all others"),
        }
    }
}

impl Decode for PeerMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => PeerMessage::Raft { group: GroupId(from.u32()?), message: raft::Message::decode(from)? },
            2 => PeerMessage::Heartbeat(Heartbeat::decode(from)?),
            3 => PeerMessage::Request(ForwardRequest::decode(from)?),
            4 => PeerMessage::Reply(ForwardReply::decode(from)?),
            5 => PeerMessage::ChunkRequest(ChunkId::decode(from)?),
            6 => PeerMessage::Chunk { id: ChunkId::decode(from)?, bytes: from.option()? },
            7 => PeerMessage::Removed { group: GroupId(from.u32()?), replica: ReplicaId::decode(from)? },
            8 => PeerMessage::CheckMembership {
                group: GroupId(from.u32()?),
                replica: ReplicaId::decode(from)?,
            },
            36 => PeerMessage::Waits {
                group: GroupId(from.u32()?),
                session: decode_session(from)?,
                message: WaitMessage::decode(from)?,
            },
            10 => PeerMessage::CancelWait {
                group: GroupId(from.u32()?),
                session: decode_session(from)?,
                id: from.u64()?,
            },
            11 => PeerMessage::Wakeup { session: decode_session(from)?, id: from.u64()? },
            kind @ (12 | 23) => {
                let serial = (kind == 23).then(|| BroadcastSerial::decode(from)).transpose()?;
                PeerMessage::Broadcast { serial, id: from.u64()?, request: BroadcastRequest::decode(from)? }
            }
            13 => PeerMessage::BroadcastReply { id: from.u64()?, response: BroadcastResponse::decode(from)? },
            14 => {
                let to = GroupId(from.u32()?);
                PeerMessage::Txn(TxnMessage::Request { to, request: twophase::Request::decode(from)? })
            }
            15 => {
                let to = twophase::Requester::decode(from)?;
                PeerMessage::Txn(TxnMessage::Reply { to, reply: twophase::Reply::decode(from)? })
            }
            16 => PeerMessage::WaitRetried {
                group: GroupId(from.u32()?),
                session: decode_session(from)?,
                id: from.u64()?,
            },
            17 => PeerMessage::TraceStart { group: GroupId(from.u32()?), span: SpanId::decode(from)? },
            18 => {
                let (group, span) = (GroupId(from.u32()?), SpanId::decode(from)?);
                PeerMessage::TraceEvents { group, span, events: span.decode_events(from)? }
            }
            19 => PeerMessage::PageRequest(PageRequest::decode(from)?),
            20 => PeerMessage::PageReply { name: PageId::decode(from)?, outcome: PageResult::decode(from)? },
            22 => PeerMessage::WantCommitNotify,
            24 => PeerMessage::Majority(from.u32()?),
            25 => PeerMessage::AddressChanged(Addresses::decode(from)?),
            26 => PeerMessage::LeaseSnapshot(SnapshotLeaseRequest::decode(from)?),
            27 => PeerMessage::SnapshotLeased(
                SnapshotLeaseRequest::decode(from)?,
                SnapshotLeaseGrant::decode(from)?,
            ),
            28 => PeerMessage::Located(PeerAddress { node: NodeId(from.u32()?), address: from.string()? }),
            29 => PeerMessage::Health(Health::decode(from)?),
            30 => PeerMessage::Ping(Time::from_nanos(from.u64()?)),
            31 => PeerMessage::Pong(Time::from_nanos(from.u64()?)),
            32 => PeerMessage::Gather(GatherRequest::decode(from)?),
            33 => PeerMessage::GatherReply { request: GatherRequest::decode(from)?, report: from.bytes()? },
            34 => PeerMessage::RunRequest(RunRequest::decode(from)?),
            35 => PeerMessage::RunReply(RunReply::decode(from)?),
            37 => PeerMessage::NotServing,
            42 => PeerMessage::ReadStarted {
                group: GroupId(from.u32()?),
                session: decode_session(from)?,
                id: from.u64()?,
            },
            39 => PeerMessage::Backup(Box::new(BackupMessage::decode(from)?)),
            40 => PeerMessage::ClientCommand { request: GatherRequest::decode(from)?, args: from.list()? },
            21 => PeerMessage::Gossip(gossip::Message::decode(from)?),
            kind => decode_background(kind, from)?,
        })
    }
}

fn decode_background(kind: u8, from: &mut Decoder) -> Result<PeerMessage, DecodeError> {
    Ok(match kind {
        41 => PeerMessage::Faults(from.list()?),
        43 => PeerMessage::Digests(Digests::decode(from)?),
        44 => PeerMessage::Split(super::split::SplitMessage::decode(from)?),
        45 => PeerMessage::Load(Box::new(super::load::Load::decode(from)?)),
        46 => PeerMessage::Accesses(from.list()?),
        47 => PeerMessage::Relay(Box::new(super::relay::RelayMessage::decode(from)?)),
        48 => PeerMessage::SentinelPort(from.u16()?),
        49 => PeerMessage::MemberRemoved,
        50 => PeerMessage::Memory(Box::new(Decode::decode(from)?)),
        51 => PeerMessage::IndexProbe(Decode::decode(from)?),
        52 => PeerMessage::BuiltIndexes(Decode::decode(from)?),
        53 => PeerMessage::PinQuestion(Decode::decode(from)?),
        54 => PeerMessage::PinAnswer(Decode::decode(from)?),
        55 => PeerMessage::Distances(from.list()?),
        56 => PeerMessage::Read(Decode::decode(from)?),
        57 => PeerMessage::RaftHeartbeats(Decode::decode(from)?),
        58 => PeerMessage::Value(Decode::decode(from)?),
        59 => PeerMessage::Allowance(Decode::decode(from)?),
        _ => return Err(DecodeError::Invalid("a message between nodes")),
    })
}

base::codec!(Heartbeat { wall_ms, version, can_lead, leads, removed, active_peers });

base::codec!(Leadership { group, term });

impl Encode for ForwardRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        encode_session(self.session, to);
        to.u64(self.id);
        to.u64(self.watermark);
        if let Some(follows) = self.follows {
            to.u8(4);
            to.u64(follows);
        }
        match self.confirmation {
            Confirmation::ByLeader => {}
            Confirmation::ByFollower(acknowledgement) => (5u8, acknowledgement).encode(to),
            Confirmation::Waived => to.u8(6),
        }
        match &self.body {
            ForwardOp::Write { sequence, is_retry, op } => {
                to.u8(1);
                to.u64(*sequence);
                to.bool(*is_retry);
                to.bytes(op);
            }
            ForwardOp::Read { after, is_retry, is_independent, query } => {
                to.u8(if *is_independent { 3 } else { 2 });
                to.u64(*after);
                to.bool(*is_retry);
                to.bytes(query);
            }
        }
    }
}

impl Decode for ForwardRequest {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, session) = (GroupId(from.u32()?), decode_session(from)?);
        let (id, watermark) = (from.u64()?, from.u64()?);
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

impl Encode for ForwardReply {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        encode_session(self.session, to);
        to.u64(self.id);
        match &self.result {
            ForwardResult::Done(reply) => {
                to.u8(1);
                to.bytes(reply);
            }
            ForwardResult::NotLeader(hint) => {
                to.u8(2);
                to.u32(hint.unwrap_or(NodeId::NONE).0);
            }
            ForwardResult::OutOfOrder => to.u8(3),
            ForwardResult::Rejected(error) => {
                to.u8(4);
                to.bytes(error);
            }
            ForwardResult::Unknown => to.u8(5),
        }
    }
}

impl Decode for ForwardReply {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, session, id) = (GroupId(from.u32()?), decode_session(from)?, from.u64()?);
        let result = match from.u8()? {
            1 => ForwardResult::Done(from.bytes()?),
            2 => ForwardResult::NotLeader(Some(NodeId(from.u32()?)).filter(|node| *node != NodeId::NONE)),
            3 => ForwardResult::OutOfOrder,
            4 => ForwardResult::Rejected(from.bytes()?),
            5 => ForwardResult::Unknown,
            _ => return Err(DecodeError::Invalid("an answer")),
        };
        Ok(Self { group, session, id, result })
    }
}

base::codec!(ChunkId { group, index, term, number });

fn encode_session(session: SessionId, to: &mut Encoder<'_>) {
    to.u32(session.node.0);
    to.u64(session.incarnation);
}

fn decode_session(from: &mut Decoder) -> Result<SessionId, DecodeError> {
    Ok(SessionId { node: NodeId(from.u32()?), incarnation: from.u64()? })
}
