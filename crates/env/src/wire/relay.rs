//! The messages with which nodes find and fetch the published messages that they lack. Times travel as
//! ages, because the nodes' clocks differ.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Duration, NodeId, Time};
use bytes::Bytes;

/// How long a published message may be missing before its subscribers are closed.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A message about a stream, which is the sequence of messages that one node, the stream's origin, has
/// published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelayMessage {
    /// How far the sender's own stream has come.
    Position(Position),
    /// A request for the messages that the sender lacks.
    Fetch(Fetch),
    /// The reply to a `Fetch`.
    Batch(Batch),
}

/// How far a stream has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The stream's random id, as in `BroadcastSerial`.
    pub id: u64,
    /// The incarnation of the stream's origin.
    pub incarnation: u64,
    /// The time since the stream began.
    pub age: Duration,
    /// The number of the stream's last message.
    pub last: u64,
    /// The number and age of the stream's newest message from PUBLISH, and of its newest keyspace event.
    pub newest: [(u64, Duration); 2],
    /// Whether the stream's last message is `BroadcastRequest::End`.
    pub has_ended: bool,
    /// The origin's incarnations from this number up to the stream's incarnation, exclusive, have published
    /// nothing.
    pub silent_since: Option<u64>,
}

/// A request for the messages of a stream that follow number `after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The stream's origin.
    pub origin: NodeId,
    /// The id of the origin's stream that the sender knows, if any.
    pub id: Option<u64>,
    /// The number of the last message that the sender has of that stream.
    pub after: u64,
    /// The sender's own time, which the reply repeats.
    pub asked_at: Time,
}

/// The reply to a fetch: the sender's position in a stream, and the next messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The request.
    pub fetch: Fetch,
    /// How far the sender has the stream.
    pub position: Position,
    /// How long ago the sender last knew that it had the whole stream.
    pub confirmed_ago: Duration,
    /// The encoded `BroadcastRequest`s that follow `fetch.after`. Empty if the sender no longer keeps the
    /// first of these messages, or knows another stream of that origin.
    pub messages: Vec<Bytes>,
}

fn put_age(to: &mut Encoder<'_>, age: Duration) {
    to.u64(age.as_millis() as u64);
}

fn age(from: &mut Decoder) -> Result<Duration, DecodeError> {
    from.u64().map(Duration::from_millis)
}

impl Encode for Position {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.id);
        to.u64(self.incarnation);
        put_age(to, self.age);
        to.u64(self.last);
        for (number, age) in self.newest {
            to.u64(number);
            put_age(to, age);
        }
        to.u8(u8::from(self.has_ended) | u8::from(self.silent_since.is_some()) << 1);
        self.silent_since.into_iter().for_each(|incarnation| to.u64(incarnation));
    }
}

impl Decode for Position {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (id, incarnation, stream_age, last) = (from.u64()?, from.u64()?, age(from)?, from.u64()?);
        let newest = [(from.u64()?, age(from)?), (from.u64()?, age(from)?)];
        let flags @ 0..4 = from.u8()? else { return Err(DecodeError::Invalid("a stream's flags")) };
        let silent_since = (flags & 2 != 0).then(|| from.u64()).transpose()?;
        Ok(Self { id, incarnation, age: stream_age, last, newest, has_ended: flags & 1 != 0, silent_since })
    }
}

base::codec!(Fetch { origin, id, after, asked_at });

impl Encode for Batch {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.fetch.encode(to);
        self.position.encode(to);
        // Rounded up, so that relaying in a circle never makes a report newer.
        put_age(to, self.confirmed_ago + Duration::from_nanos(999_999));
        self.messages.encode(to);
    }
}

impl Decode for Batch {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (fetch, position) = (Fetch::decode(from)?, Position::decode(from)?);
        Ok(Self { fetch, position, confirmed_ago: age(from)?, messages: from.list()? })
    }
}

base::enum_codec!(RelayMessage, "a relay message", {
    1 => Position(position),
    2 => Fetch(fetch),
    3 => Batch(batch),
});
