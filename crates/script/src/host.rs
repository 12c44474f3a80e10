//! The `Host` trait, a script's only access to the outside. The interpreter knows no commands: the host runs
//! them on its own data.

use resp::Protocol;

/// The error for a call of `redis.emit` outside the function that processes a job's pages.
pub const NOT_IN_A_JOB: &str = "ERR redis.emit can only be called by the function of a job (JOB START)";

/// Serves `redis.call`, `redis.pcall`, `redis.emit`, `redis.acl_check_cmd` and `redis.log`.
pub trait Host {
    /// Executes a command (`args`, starting with its name) and appends its reply in `protocol` to `reply`. A
    /// command's error is a reply too.
    ///
    /// A host that must fetch data first has two options:
    ///
    /// - Return `DataUnavailable` and remember the reason. The execution stops, and the script can't observe
    ///   it.
    /// - Return a speculative reply. The script continues only to reveal which other data it needs, and
    ///   its results are discarded. It may then compute only briefly between two commands, but the host must
    ///   bound the number of commands.
    fn call(
        &mut self,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<ReplyKind, DataUnavailable>;

    /// Queues a write for `redis.emit`, or returns the error that rejects it.
    fn emit(&mut self, _args: &[&[u8]]) -> Result<(), String> {
        Err(NOT_IN_A_JOB.into())
    }

    /// Whether the script's user may run this command, or `None` if the command is unknown.
    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool>;

    /// Logs a message from `redis.log`.
    fn log(&mut self, level: LogLevel, text: &[u8]);
}

/// Whether a reply is based on real data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// The real reply.
    Actual,
    /// A guess, made without the data.
    Speculative,
}

/// The host can't serve a call now, so the execution must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataUnavailable;

/// The level of a `redis.log` message, with Redis's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// `redis.LOG_DEBUG`.
    Debug = 0,
    /// `redis.LOG_VERBOSE`.
    Verbose = 1,
    /// `redis.LOG_NOTICE`.
    Notice = 2,
    /// `redis.LOG_WARNING`.
    Warning = 3,
}

impl LogLevel {
    /// The level of this number, if there is one.
    pub fn from_number(number: f64) -> Option<Self> {
        // Truncates, as C does.
        match number as i64 {
            0 => Some(Self::Debug),
            1 => Some(Self::Verbose),
            2 => Some(Self::Notice),
            3 => Some(Self::Warning),
            _ => None,
        }
    }
}
