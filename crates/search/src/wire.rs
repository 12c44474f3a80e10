//! A gateway's questions to a shard's leader, and the answers (`docs/formats/search.md`).

use crate::edition::Edition;
use crate::info::Status;
pub use crate::plan::score::Statistics;
use crate::replica::Pin;
use base::Slot;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;

/// The most keys in an [`Answer::Keys`].
pub const KEYS_PER_ANSWER: usize = 1000;

/// A gateway's request about one index. A question is a read, and is never logged.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// The id of the index's definition.
    pub index: u64,
    /// The question's kind and arguments.
    pub subject: Subject,
}

/// The kinds of question.
#[derive(Clone, Debug, PartialEq)]
pub enum Subject {
    /// Asks for the index's state. The gateway expects the shard to end at this slot.
    Status(Slot),
    /// Asks for some of the index's keys. The gateway expects the shard to end at this slot.
    Keys(Slot),
    /// Asks for the statistics of a pinned fork, for the command with these arguments.
    Statistics(Pin, Vec<Bytes>, Edition),
    /// Asks for the rows of a pinned fork, scored by the statistics of all shards. This question ends the
    /// pin.
    Rows(Pin, Vec<Bytes>, Edition, Statistics),
}

/// A shard's answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The index's state. This is also the answer to any question that must wait for the index to be built.
    Status(Status),
    /// As many of the index's keys as one command should delete, or fewer if there are no more.
    Keys(Vec<Bytes>),
    /// See [`Subject::Statistics`].
    Statistics(Statistics),
    /// The shard's encoded rows, for [`Work::Merge`](crate::task::Work::Merge).
    Rows(Bytes),
    /// The shard lacks the definition or the pin, or has other slots. The search must start again.
    Retry,
    /// The error reply for the client, without RESP's leading `-`.
    Failed(String),
}

base::codec!(Question { index, subject }, Pin { token, stamp });

impl Encode for Subject {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Status(last) => to.tagged(1, last),
            Self::Keys(last) => to.tagged(2, last),
            Self::Statistics(pin, args, Edition::V26) => to.tagged(3, (pin, args)),
            Self::Rows(pin, args, Edition::V26, statistics) => to.tagged(4, (pin, args, statistics)),
            Self::Statistics(pin, args, Edition::V27) => to.tagged(5, (pin, args)),
            Self::Rows(pin, args, Edition::V27, statistics) => to.tagged(6, (pin, args, statistics)),
        }
    }
}

impl Decode for Subject {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Status(Slot::decode(from)?),
            2 => Self::Keys(Slot::decode(from)?),
            3 => Self::Statistics(Pin::decode(from)?, from.list()?, Edition::V26),
            4 => Self::Rows(Pin::decode(from)?, from.list()?, Edition::V26, Statistics::decode(from)?),
            5 => Self::Statistics(Pin::decode(from)?, from.list()?, Edition::V27),
            6 => Self::Rows(Pin::decode(from)?, from.list()?, Edition::V27, Statistics::decode(from)?),
            _ => return Err(DecodeError::Invalid("the kind of a search's question")),
        })
    }
}

base::enum_codec!(Answer, "the kind of a search's answer", {
    1 => Status(status),
    2 => Keys(keys),
    3 => Statistics(statistics),
    4 => Rows(rows),
    5 => Retry,
    6 => Failed(error),
});
