//! The messages that keep a leader's wait queue in step with a gateway's blocked commands.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::StreamId;
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use command::blocking::WaitCondition;
use shard::lock_set::DatabaseKey;
use shard::wait::{Demand, WaitDigest, WaitRequest};

/// A message about the blocked commands that one gateway has registered with one group's leader.
#[derive(Clone, Debug, PartialEq)]
pub enum WaitMessage {
    /// Registers a blocked command. The message is sent once, and the command stays registered while its
    /// session is renewed.
    Register {
        /// The command's id within the session.
        id: u64,
        /// The keys and conditions that the command waits for.
        request: WaitRequest,
        /// How many elements the command takes, and where it puts them.
        demand: Demand,
    },
    /// Renews all registrations of the session, if the leader has the same registrations. Sent periodically.
    Renew(WaitDigest),
    /// The leader's answer to `Renew` if it had other registrations. The leader has dropped them, and the
    /// gateway must register again.
    Lost,
}

impl Encode for WaitMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            WaitMessage::Register { id, request, demand } => {
                to.u8(1);
                to.u64(*id);
                encode_request(request, to);
                to.u32(demand.count);
                to.bool(demand.cross_shard);
                demand.destination.encode(to);
            }
            WaitMessage::Renew(digest) => to.tagged(2, digest.0),
            WaitMessage::Lost => to.u8(3),
        }
    }
}

impl Decode for WaitMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            1 => {
                let (id, request, count) = (from.u64()?, decode_request(from)?, from.u32()?);
                if count == 0 {
                    return Err(DecodeError::Invalid("the demand of a blocked command"));
                }
                let cross_shard = from.bool()?;
                let destination = from.bool()?.then(|| decode_key(from)).transpose()?;
                Ok(WaitMessage::Register { id, request, demand: Demand { count, destination, cross_shard } })
            }
            2 => Ok(WaitMessage::Renew(WaitDigest(from.u64()?))),
            3 => Ok(WaitMessage::Lost),
            _ => Err(DecodeError::Invalid("a message about blocked commands")),
        }
    }
}

fn encode_request(request: &WaitRequest, to: &mut Encoder<'_>) {
    to.u64(request.since.0);
    to.bool(request.exclusive);
    to.u32(request.keys.len() as u32);
    for (key, condition) in &request.keys {
        key.encode(to);
        encode_condition(condition, to);
    }
}

fn decode_request(from: &mut Decoder) -> Result<WaitRequest, DecodeError> {
    let (since, exclusive) = (UnixMillis(from.u64()?), from.bool()?);
    let mut keys = Vec::new();
    for _ in 0..from.u32()? {
        keys.push((decode_key(from)?, decode_condition(from)?));
    }
    Ok(WaitRequest { keys, since, exclusive })
}

fn decode_key(from: &mut Decoder) -> Result<DatabaseKey, DecodeError> {
    // Copied so that the key doesn't keep the whole frame alive.
    Ok((DatabaseId(from.u64()?), Bytes::copy_from_slice(&from.bytes()?)))
}

fn encode_condition(condition: &WaitCondition, to: &mut Encoder<'_>) {
    match condition {
        WaitCondition::KeyExists => to.u8(0),
        WaitCondition::EntryAfter(id) => to.tagged(1, (id.ms, id.sequence)),
        WaitCondition::Undelivered(group) => {
            to.u8(2);
            to.bytes(group);
        }
    }
}

fn decode_condition(from: &mut Decoder) -> Result<WaitCondition, DecodeError> {
    match from.u8()? {
        0 => Ok(WaitCondition::KeyExists),
        1 => Ok(WaitCondition::EntryAfter(StreamId { ms: from.u64()?, sequence: from.u64()? })),
        2 => Ok(WaitCondition::Undelivered(from.bytes()?.to_vec())),
        _ => Err(DecodeError::Invalid("what a command waits for")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::PeerMessage;
    use base::text::hex;
    use base::{GroupId, NodeId, SessionId};

    #[test]
    fn encodings_are_stable() {
        let key = |name: &'static str| (DatabaseId(1), Bytes::from(name));
        let register = |count, destination| WaitMessage::Register {
            id: 8,
            request: WaitRequest {
                keys: vec![(key("k"), WaitCondition::KeyExists)],
                since: UnixMillis(7),
                exclusive: true,
            },
            demand: Demand { count, destination, cross_shard: count > 1 },
        };
        let request = "01 0800000000000000 0700000000000000 01 01000000 0100000000000000 01000000 6b 00";
        let conditions = [
            WaitCondition::EntryAfter(StreamId { ms: 3, sequence: 4 }),
            WaitCondition::Undelivered(b"g".to_vec()),
        ];
        let keys = conditions.map(|condition| (key(""), condition)).into();
        let reader = WaitMessage::Register {
            id: 8,
            request: WaitRequest { keys, since: UnixMillis(7), exclusive: false },
            demand: Demand { count: 1, destination: None, cross_shard: false },
        };
        let reader_bytes = "01 0800000000000000 0700000000000000 00 02000000 \
                            0100000000000000 00000000 01 0300000000000000 0400000000000000 \
                            0100000000000000 00000000 02 01000000 67 01000000 00 00";
        for (message, body) in [
            (reader, reader_bytes.into()),
            (register(5, None), format!("{request} 05000000 01 00")),
            (register(1, Some(key("l"))), format!("{request} 01000000 00 01 0100000000000000 01000000 6c")),
            (WaitMessage::Renew(WaitDigest(9)), "02 0900000000000000".into()),
            (WaitMessage::Lost, "03".into()),
        ] {
            let session = SessionId { node: NodeId(3), incarnation: 5 };
            let message = PeerMessage::Waits { group: GroupId(2), session, message };
            let bytes = message.to_bytes();
            let written = hex(&bytes);
            assert_eq!(written, format!("24 02000000 03000000 0500000000000000 {body}").replace(' ', ""));
            assert_eq!(PeerMessage::from_bytes(bytes), Ok(message));
        }
        assert!(WaitMessage::from_bytes(register(0, None).to_bytes()).is_err());
    }
}
