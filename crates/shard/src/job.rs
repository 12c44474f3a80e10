//! One page of a job: [`listing`] chooses its keys at the shard's leader, and `run` processes them in a
//! workspace. `emit` has the writes that the function queues. The shard's record of the committed pages is in
//! [`crate::state_machine::jobs`].

use crate::scripting::step::Script;
use crate::state_machine::jobs::Checkpoint;
use base::GroupId;
use catalog::jobs::JobDefinition;
use std::sync::Arc;

pub(crate) mod emit;
pub mod listing;
mod run;

/// A page of a job, as the one step of an optimistic transaction.
#[derive(Clone, Debug)]
pub struct Page {
    /// The job.
    pub definition: Arc<JobDefinition>,
    /// The shard of its keys.
    pub group: GroupId,
    /// The call of the function. Its keys are those listed, some of which may be gone by the time it runs.
    pub script: Script,
    /// The checkpoint after the page, without the counts and the result that the execution adds.
    pub checkpoint: Checkpoint,
}
