//! A compact encoding of consecutive Raft heartbeats and their replies, which are most of an idle cluster's
//! traffic. Each message has only the fields in which it differs from the previous message.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::compact::{put_varint, varint};
use base::{Duration, GroupId, Index, NodeId, ReplicaId, Term, Time};
use raft::{Body, Message};

/// The most messages in one batch. The limit bounds the memory that a few bytes can decode to.
pub(crate) const BATCH_MAX: usize = 4096;

/// A message as numbers. The fields that change most often come first, for a short bitmap.
type Fields = [u64; 10];

/// Heartbeats, their replies and promises, each with its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftHeartbeats(pub Vec<(GroupId, Message)>);

fn fields_of(group: GroupId, Message { from, to, term, body }: &Message) -> Fields {
    let (kind, value, sent, round) = match *body {
        Body::Heartbeat { commit, sent, round } => (0, commit.0, sent, round),
        Body::HeartbeatReply { sent, round } => (1, 0, sent, round),
        Body::Promise { sent, duration } => (2, duration.as_nanos() as u64, sent, 0),
        _ => unreachable!("only heartbeats are batched"),
    };
    let [group, own, other, from, to] =
        [group.0, from.generation, to.generation, from.node.0, to.node.0].map(u64::from);
    [group, value, term.0, round, kind, own, other, sent.as_nanos(), from, to]
}

fn message_of(fields: Fields) -> Option<(GroupId, Message)> {
    let [group, value, term, round, kind, own, other, sent, from, to] = fields;
    let [group, own, other, from, to] = [group, own, other, from, to].map(|it| u32::try_from(it).ok());
    let sent = Time::from_nanos(sent);
    let body = match kind {
        0 => Body::Heartbeat { commit: Index(value), sent, round },
        1 => Body::HeartbeatReply { sent, round },
        2 => Body::Promise { sent, duration: Duration::from_nanos(value) },
        _ => return None,
    };
    let from = ReplicaId { node: NodeId(from?), generation: own? };
    let to = ReplicaId { node: NodeId(to?), generation: other? };
    Some((GroupId(group?), Message { from, to, term: Term(term), body }))
}

impl Encode for RaftHeartbeats {
    fn encode(&self, to: &mut Encoder<'_>) {
        let (mut bytes, mut expected) = (Vec::new(), Fields::default());
        for (group, message) in &self.0 {
            let fields = fields_of(*group, message);
            let changed = (0..fields.len()).filter(|at| fields[*at] != expected[*at]);
            put_varint(&mut bytes, changed.clone().map(|at| 1 << at).sum());
            changed.for_each(|at| put_varint(&mut bytes, fields[at]));
            expected = fields;
            expected[0] += 1;
        }
        to.bytes(&bytes);
    }
}

impl Decode for RaftHeartbeats {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let bytes = from.bytes()?;
        let (mut rest, mut fields, mut messages) = (&bytes[..], Fields::default(), Vec::new());
        while !rest.is_empty() {
            let changed = varint(&mut rest)?;
            for at in (0..fields.len()).filter(|at| changed & 1 << at != 0) {
                fields[at] = varint(&mut rest)?;
            }
            let message = message_of(fields).filter(|_| messages.len() < BATCH_MAX);
            messages.push(message.ok_or(DecodeError::Invalid("a batch of heartbeats"))?);
            fields[0] += 1;
        }
        Ok(Self(messages))
    }
}
