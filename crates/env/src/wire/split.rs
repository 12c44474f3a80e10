//! The messages by which a shard's leader has the gateways pause for a split.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use catalog::state::splits::OpenSplit;

/// A step of one attempt to split a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitMessage {
    /// The leader's random id of the attempt.
    pub attempt: u64,
    /// The step.
    pub step: SplitStep,
}

/// The steps of a [`SplitMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitStep {
    /// To a gateway: hold back commands on the new shard's slots.
    Hold(OpenSplit),
    /// To the leader: the commands from before the hold are answered.
    Drained,
    /// To the leader: the gateway holds nothing, since a split would abort its export.
    Busy,
    /// To a gateway: the attempt is given up.
    Release,
}

impl Encode for SplitMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.attempt);
        match self.step {
            SplitStep::Hold(split) => {
                to.u8(1);
                split.encode(to);
            }
            SplitStep::Drained => to.u8(2),
            SplitStep::Busy => to.u8(3),
            SplitStep::Release => to.u8(4),
        }
    }
}

impl Decode for SplitMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let attempt = from.u64()?;
        let step = match from.u8()? {
            1 => SplitStep::Hold(OpenSplit::decode(from)?),
            2 => SplitStep::Drained,
            3 => SplitStep::Busy,
            4 => SplitStep::Release,
            _ => return Err(DecodeError::Invalid("a step of a split")),
        };
        Ok(Self { attempt, step })
    }
}
