//! Commands on two counters in each of two databases, which SWAPDB exchanges. Each round has new counters.

/// An atomic request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The round of its counters.
    pub round: usize,
    /// The request's commands, in order.
    pub steps: Vec<Step>,
    /// When the request was sent.
    pub called: u64,
    /// The request's outcome.
    pub outcome: Outcome,
}

/// A command. The numbers are a database and a counter, each 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Returns the new value.
    Increment(usize, usize),
    /// Returns the value, or 0 if there is none.
    Get(usize, usize),
    /// Like `Get`, and deletes the counter.
    Take(usize, usize),
    /// Exchanges the databases, and returns 0.
    Swap,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No reply yet.
    Pending,
    /// The time of the reply, and the number that each command has returned.
    Done(u64, Vec<i64>),
    /// Not executed.
    Rejected,
    /// Perhaps executed.
    Unknown,
}

impl Request {
    /// Whether the request may have exchanged the databases.
    pub fn may_swap(&self) -> bool {
        self.steps.contains(&Step::Swap) && self.outcome != Outcome::Rejected
    }
}
