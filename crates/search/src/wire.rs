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

impl Encode for Question {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.index);
        match &self.subject {
            Subject::Status(last) | Subject::Keys(last) => {
                to.u8(if matches!(self.subject, Subject::Status(_)) { 1 } else { 2 });
                last.encode(to);
            }
            Subject::Statistics(pin, args, edition) | Subject::Rows(pin, args, edition, _) => {
                to.u8(match (&self.subject, edition) {
                    (Subject::Statistics(..), Edition::V26) => 3,
                    (_, Edition::V26) => 4,
                    (Subject::Statistics(..), Edition::V27) => 5,
                    (_, Edition::V27) => 6,
                });
                to.u64(pin.token);
                to.u64(pin.stamp);
                to.list(args.iter());
            }
        }
        if let Subject::Rows(.., statistics) = &self.subject {
            statistics.encode(to);
        }
    }
}

impl Decode for Question {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let pin = |from: &mut Decoder| Ok(Pin { token: from.u64()?, stamp: from.u64()? });
        let index = from.u64()?;
        let subject = match from.u8()? {
            1 => Subject::Status(Slot::decode(from)?),
            2 => Subject::Keys(Slot::decode(from)?),
            3 => Subject::Statistics(pin(from)?, from.list()?, Edition::V26),
            4 => Subject::Rows(pin(from)?, from.list()?, Edition::V26, Statistics::decode(from)?),
            5 => Subject::Statistics(pin(from)?, from.list()?, Edition::V27),
            6 => Subject::Rows(pin(from)?, from.list()?, Edition::V27, Statistics::decode(from)?),
            _ => return Err(DecodeError::Invalid("the kind of a search's question")),
        };
        Ok(Self { index, subject })
    }
}

impl Encode for Answer {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Answer::Status(status) => (to.u8(1), status.encode(to)),
            Answer::Keys(keys) => (to.u8(2), to.list(keys.iter())),
            Answer::Statistics(statistics) => (to.u8(3), statistics.encode(to)),
            Answer::Rows(rows) => (to.u8(4), to.bytes(rows)),
            Answer::Retry => (to.u8(5), ()),
            Answer::Failed(error) => (to.u8(6), to.str(error)),
        };
    }
}

impl Decode for Answer {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Answer::Status(Status::decode(from)?),
            2 => Answer::Keys(from.list()?),
            3 => Answer::Statistics(Statistics::decode(from)?),
            4 => Answer::Rows(from.bytes()?),
            5 => Answer::Retry,
            6 => Answer::Failed(from.string()?),
            _ => return Err(DecodeError::Invalid("the kind of a search's answer")),
        })
    }
}
