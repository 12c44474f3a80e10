//! The history of the job queues' producers and workers.

/// All job queue operations. A job's number is the index of the call that pushed it.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// Every command.
    pub calls: Vec<Call>,
    /// Jobs that a node sent to a worker before it could see the worker's disconnect.
    pub undelivered: Vec<usize>,
    /// The detected ends of processes, as (host, time).
    pub crashes: Vec<(usize, u64)>,
}

/// One command.
#[derive(Clone, Debug)]
pub struct Call {
    /// The kind of command.
    pub kind: Kind,
    /// The host that it was sent to.
    pub host: usize,
    /// When the command was sent.
    pub called: u64,
    /// The command's outcome.
    pub status: Status,
}

/// The kind of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Adds a job.
    Push,
    /// Blocks for a job.
    Pop,
    /// The final read of this queue.
    Remaining(usize),
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// The command was executed, and its reply contained these jobs.
    Done(Vec<usize>),
    /// The command was rejected with this error.
    Rejected(String),
    /// The reply was `UNKNOWN`.
    RepliedUnknown,
    /// There was no reply.
    Unknown,
}

impl Jobs {
    /// The jobs left in a queue at the end, if the final read succeeded.
    pub fn remaining(&self, queue: usize) -> Option<&[usize]> {
        self.calls.iter().rev().find_map(|call| match &call.status {
            Status::Done(jobs) if call.kind == Kind::Remaining(queue) => Some(&jobs[..]),
            _ => None,
        })
    }
}
