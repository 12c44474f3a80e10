//! Processes one page of a job's keys. [`listing`] chooses the keys at the shard's leader, `run` processes
//! them in a workspace, and `emit` handles the writes that the job's function queues. The shard's record of
//! committed pages is in [`crate::state_machine::jobs`].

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
    /// The shard that holds the page's keys.
    pub group: GroupId,
    /// The call of the job's function on the listed keys. Some keys may be gone when the function runs.
    pub script: Script,
    /// The checkpoint after the page, without the counts and the result that the execution adds.
    pub checkpoint: Checkpoint,
}
