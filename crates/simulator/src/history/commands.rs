//! The history of the requests that were drawn from the command table.

use crate::commands::{Keys, Request};
use catalog::memory::EvictionPolicy;
use resp::Frame;

/// The requests on one set of keys.
#[derive(Clone, Debug)]
pub struct Round {
    /// The round's keys.
    pub keys: Keys,
    /// The databases' policy, if their memory is limited.
    pub policy: Option<EvictionPolicy>,
    /// The round's requests, in the order in which they were sent. The first is the setup.
    pub calls: Vec<Call>,
}

/// One request.
#[derive(Clone, Debug)]
pub struct Call {
    /// The worker that sent the request.
    pub worker: usize,
    /// The request.
    pub request: Request,
    /// When the request was sent. A worker's calls with the same time are a pipeline.
    pub called: u64,
    /// The index, among the round's calls, of the WATCH that guards the request.
    pub watch: Option<usize>,
    /// The outcome, as far as the client has learned it.
    pub outcome: Outcome,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The request may have been executed, or may still be.
    Unknown,
    /// The request wasn't executed.
    Rejected,
    /// The request was executed. The fields are the time of its reply, and the normalized reply.
    Done(u64, Frame),
}
