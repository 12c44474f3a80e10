//! The errors of definitions and searches.

use base::meter::Overdraft;
use std::fmt::{self, Display};

/// Why a command has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The command is malformed, unsupported or beyond a limit. The text is the reply, without `ERR`.
    Rejected(String),
    /// The search needs more steps than its budget has, or more memory than its trial run has.
    OverBudget,
    /// The search's results need more memory than the node has for them.
    Overdraft(Overdraft),
    /// The index lacks recent writes or expiries, and the search has no memory to apply them to its fork.
    Backlog(Overdraft),
    /// The search was cancelled. If a client still waits for the search, only a shard can have cancelled it.
    Cancelled,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Rejected(text) => write!(f, "ERR {text}"),
            Error::Overdraft(overdraft) => write!(f, "OOM {overdraft}"),
            Error::Backlog(Overdraft { needed_bytes, allowed_bytes }) => write!(
                f,
                "OOM the search needs {needed_bytes} bytes to index recent changes, and the node's memory cap leaves \
                 {allowed_bytes} for it. Retry. If the node stays full, drop an index, delete keys, or raise the cap"
            ),
            Error::Cancelled => write!(
                f,
                "ERR Timeout limit was reached: TIMEOUT, or request-timeout for a search over several nodes or in MULTI"
            ),
            Error::OverBudget => {
                write!(f, "ERR the search takes too much work (search-steps-max): narrow it")
            }
        }
    }
}

pub(crate) fn rejected(text: impl Display) -> Error {
    Error::Rejected(text.to_string())
}

/// The error for a feature of Redis that Sihai lacks.
pub(crate) fn unsupported(feature: impl Display) -> Error {
    rejected(format_args!("{feature} is not supported"))
}

/// Fails if `count` exceeds `max`. The error says `what` was counted, and gives the limit's `name`.
pub(crate) fn check_limit(count: usize, max: usize, what: &str, name: &str) -> Result<()> {
    if count <= max {
        Ok(())
    } else {
        Err(rejected(format_args!("at most {max} {what} are allowed ({name})")))
    }
}

/// The start of a client's argument, for an error message.
pub fn shown(arg: &[u8]) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(128)]).replace(char::is_control, " ")
}
