//! The messages by which a shard's leader has the gateways pause for a split.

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

base::codec!(SplitMessage { attempt, step });

base::enum_codec!(SplitStep, "a step of a split", {
    1 => Hold(split),
    2 => Drained,
    3 => Busy,
    4 => Release,
});
