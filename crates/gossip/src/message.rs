//! Gossip messages, specified in `docs/formats/gossip.md`. They may be lost, duplicated, delayed and
//! reordered. Nothing depends on a single message, because a node detects missing data and requests it again.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};

/// Delta broadcast messages.
mod broadcast;
/// Failure detector messages.
mod probe;
/// Anti-entropy messages.
mod repair;

pub use broadcast::{Broadcast, Delta};
pub use probe::Probe;
pub use repair::{Division, Repair};

/// The first byte of every message. Other versions are rejected.
const VERSION: u8 = 1;

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Failure detection.
    Probe(Probe),
    /// Delta broadcast.
    Broadcast(Broadcast),
    /// Anti-entropy.
    Repair(Repair),
}

impl From<Probe> for Message {
    fn from(message: Probe) -> Self {
        Message::Probe(message)
    }
}

impl From<Broadcast> for Message {
    fn from(message: Broadcast) -> Self {
        Message::Broadcast(message)
    }
}

impl From<Repair> for Message {
    fn from(message: Repair) -> Self {
        Message::Repair(message)
    }
}

impl Encode for Message {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(VERSION);
        match self {
            Message::Probe(message) => message.encode(to),
            Message::Broadcast(message) => message.encode(to),
            Message::Repair(message) => message.encode(to),
        }
    }
}

impl Decode for Message {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        if from.u8()? != VERSION {
            return Err(DecodeError::Invalid("the gossip version"));
        }
        match from.peek()? {
            1..=15 => Probe::decode(from).map(Message::Probe),
            16..=31 => Broadcast::decode(from).map(Message::Broadcast),
            32..=47 => Repair::decode(from).map(Message::Repair),
            _ => Err(DecodeError::Invalid("a gossip message kind")),
        }
    }
}

#[cfg(test)]
mod tests;
