//! Propagation of traces to other nodes and back. The encoding is specified in `docs/formats/wire.md`.

use super::TraceKey;
use crate::environment::Env;
use crate::request::Waiter;
use crate::trace::record::{Kind, TraceEvent};
use crate::wire::{PeerMessage, TxnMessage};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Duration, GroupId, NodeId, SessionId};
use twophase::{Progress, ReadId, ReplyBody, RequestBody, Requester, TxId, TxnStatus};

/// Identifies a gateway's request to a group's leader on both nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpanId {
    /// A forwarded request.
    Request {
        /// The gateway's session.
        session: SessionId,
        /// The request's id within the forwarding session.
        id: u64,
    },
    /// A shard's part of a transaction.
    Transaction(TxId),
    /// A shard's part of an atomic read.
    Read(ReadId),
    /// Scripts that were forwarded to the shard's leader. The scripts may work on other shards too.
    Run {
        /// The gateway's session.
        session: SessionId,
        /// The sequence number of the scripts' run.
        sequence: u64,
    },
}

impl SpanId {
    /// The session of the requesting gateway.
    pub fn session(&self) -> SessionId {
        match self {
            SpanId::Request { session, .. } | SpanId::Run { session, .. } => *session,
            SpanId::Transaction(id) => id.session,
            SpanId::Read(id) => id.session,
        }
    }

    /// The span of a 2PC request, if the request does a client's work rather than follow-up work.
    pub fn of_request(body: &RequestBody) -> Option<Self> {
        match body {
            RequestBody::Prepare(prepare) => Some(SpanId::Transaction(prepare.id)),
            RequestBody::Read { read, .. } => Some(SpanId::Read(*read)),
            _ => None,
        }
    }

    /// The span that a 2PC reply belongs to.
    pub fn of_reply(body: &ReplyBody) -> Option<Self> {
        match body {
            ReplyBody::Status { id, .. } | ReplyBody::Rejected { id, .. } => Some(SpanId::Transaction(*id)),
            ReplyBody::Deferred { progress: Progress::Pending, .. } => None,
            ReplyBody::Served { read, .. }
            | ReplyBody::Deferred { read, .. }
            | ReplyBody::ReadRejected { read, .. } => Some(SpanId::Read(*read)),
            ReplyBody::Resolved { .. } | ReplyBody::Watermark { .. } | ReplyBody::Validated { .. } => None,
        }
    }
}

impl Env {
    /// Called before a request is forwarded. If the request is traced, asks the leader to trace it too.
    pub fn trace_request(&mut self, group: GroupId, waiter: &Waiter, id: u64, leader: NodeId) {
        if let Some(key) = TraceKey::of(group, waiter) {
            self.trace_remote(group, key, SpanId::Request { session: self.session, id }, leader);
        }
    }

    /// Attaches a span at a group's leader to the trace of `key`, and asks a remote leader to record the
    /// span.
    pub fn trace_remote(&mut self, group: GroupId, key: TraceKey, span: SpanId, leader: NodeId) {
        if !self.tracer.has(key) {
            return;
        }
        self.tracer.alias(key, TraceKey::Span(group, span));
        if leader != self.me {
            self.tracer.record(self.now, key, group, Kind::Asked, leader.0.into());
            self.send(leader, &PeerMessage::TraceStart { group, span });
        }
    }

    /// Sends a span's events to the node that asked for them, ahead of the reply. `is_last` ends the span.
    pub fn send_trace_events(&mut self, group: GroupId, span: SpanId, is_last: bool) {
        let (key, to) = (TraceKey::Span(group, span), span.session());
        if to == self.session || !self.tracer.has(key) {
            return;
        }
        let events = if is_last { self.tracer.end(key).unwrap_or_default() } else { self.tracer.take(key) };
        self.send(to.node, &PeerMessage::TraceEvents { group, span, events });
    }

    /// Records a shard's reply to a transaction or an atomic read.
    pub fn trace_txn_reply(&mut self, message: &TxnMessage) {
        let TxnMessage::Reply { to: Requester::Coordinator(_), reply } = message else { return };
        let Some(span) = SpanId::of_reply(&reply.body) else { return };
        let (kind, is_last) = match &reply.body {
            ReplyBody::Status { status: TxnStatus::Prepared(_) | TxnStatus::Committed(_), .. } => {
                (Kind::Prepared, true)
            }
            ReplyBody::Status { status: TxnStatus::Waiting | TxnStatus::Unknown, .. } => (Kind::Waits, false),
            ReplyBody::Served { .. } | ReplyBody::Deferred { progress: Progress::Done(_), .. } => {
                (Kind::Read, true)
            }
            _ => (Kind::Refused, true),
        };
        self.tracer.record(self.now, TraceKey::Span(reply.from, span), reply.from, kind, 0);
        self.send_trace_events(reply.from, span, is_last);
    }
}

base::enum_codec!(SpanId, "a trace span's kind", {
    1 => Request { session, id },
    2 => Transaction(id),
    3 => Read(id),
    4 => Run { session, sequence },
});

/// Stands for an event that concerns no group.
const NO_GROUP: u32 = u32::MAX;

impl SpanId {
    /// Encodes the events of this span. Only the events of a run name their node and group. For any other
    /// span, the receiver knows both.
    pub(crate) fn encode_events(&self, events: &[TraceEvent], to: &mut Encoder<'_>) {
        to.list(events.iter());
        for event in events.iter().filter(|_| matches!(self, SpanId::Run { .. })) {
            to.u32(event.node.0);
            to.u32(event.group.map_or(NO_GROUP, |group| group.0));
        }
    }

    pub(crate) fn decode_events(&self, from: &mut Decoder) -> Result<Vec<TraceEvent>, DecodeError> {
        let mut events: Vec<TraceEvent> = from.list()?;
        for event in events.iter_mut().filter(|_| matches!(self, SpanId::Run { .. })) {
            event.node = NodeId(from.u32()?);
            event.group = Some(from.u32()?).filter(|group| *group != NO_GROUP).map(GroupId);
        }
        Ok(events)
    }
}

impl Encode for TraceEvent {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.after.encode(to);
        to.u8(self.kind as u8);
        to.u64(self.number);
    }
}

impl Decode for TraceEvent {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (after, code) = (Duration::decode(from)?, from.u8()?);
        let kind = Kind::ALL.iter().copied().find(|kind| *kind as u8 == code);
        let kind = kind.ok_or(DecodeError::Invalid("a trace event's kind"))?;
        Ok(Self { after, node: NodeId::NONE, group: None, kind, number: from.u64()? })
    }
}
