//! The kinds of error replies that Sihai's own clients act on.
//!
//! A RESP error is only text, and its first word must stay as each release has sent it. This module is the
//! one place that knows the wordings, and they must also match the errors of earlier releases. A test of
//! `node` provokes these errors, and fails if an error is reworded.

/// What an error reply means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Not executed: the node reaches no majority.
    NoQuorum,
    /// Not executed: the node is starting.
    Loading,
    /// Not executed, for another cause that will pass.
    TryAgain,
    /// The command may have been executed.
    Unknown,
    /// The connection isn't authenticated.
    NoAuth,
    /// The user or the password is wrong.
    WrongPassword,
    /// The node is in protected mode.
    Protected,
    /// The user may not run the command.
    CommandDenied,
    /// The user may not use a key, a channel or a job.
    AccessDenied,
    /// Not executed: a memory limit leaves no room for the command.
    OutOfMemory,
    /// Not executed: the request needs more memory than a node's memory cap leaves for one request.
    RequestTooLarge,
    /// The key has another type.
    WrongType,
    /// The target key of RESTORE exists.
    KeyExists,
    /// The source key of RENAME doesn't exist.
    NoSuchKey,
    /// The function library doesn't exist.
    NoSuchLibrary,
    /// The search index or the alias exists.
    IndexExists,
    /// An available database rejects the command.
    NeedsConsistency,
    /// The node refuses to stop, because a group would lose its majority.
    NodeNeeded,
    /// The server, or its cluster version, doesn't have the command or the option.
    Unsupported,
    /// Any other error. Nothing was executed, and another attempt won't help.
    Other,
}

use ErrorKind::*;

/// An error's first words, a phrase that must follow them somewhere, and its kind. The first match counts.
const WORDINGS: &[(&str, &str, ErrorKind)] = &[
    ("NOQUORUM not executed:", "", NoQuorum),
    ("NOQUORUM", "", TryAgain),
    ("LOADING", "", Loading),
    ("TRYAGAIN", "", TryAgain),
    ("ERR the data can't be given:", "; retry", TryAgain),
    ("ERR the data can't be given:", "has no replica of", TryAgain),
    ("ERR the data can't be given:", " was replaced", TryAgain),
    ("UNKNOWN", "", Unknown),
    ("NOAUTH", "", NoAuth),
    ("WRONGPASS", "", WrongPassword),
    ("DENIED", "", Protected),
    ("NOPERM this user has no permissions to run", "", CommandDenied),
    ("NOPERM", "", AccessDenied),
    ("OOM not executed: it has waited too long", "", TryAgain),
    ("OOM not executed: the node has no room for this request", "", TryAgain),
    ("OOM the request needs at least", "", RequestTooLarge),
    ("OOM", "", OutOfMemory),
    ("WRONGTYPE", "", WrongType),
    ("BUSYKEY", "", KeyExists),
    ("ERR no such key", "", NoSuchKey),
    ("ERR Library not found", "", NoSuchLibrary),
    ("Index already exists", "", IndexExists),
    ("ERR Alias already exists", "", IndexExists),
    ("ERR node", " keeps running: ", NodeNeeded),
    ("ERR unknown command", "", Unsupported),
    ("ERR", " in an available database", NeedsConsistency),
];

impl ErrorKind {
    /// Classifies the text of an error reply, without its dash and line end.
    pub fn of(error: &str) -> Self {
        let matches = |(start, phrase, _): &&(&str, &str, Self)| {
            let rest = error.strip_prefix(start).filter(|rest| rest.is_empty() || rest.starts_with(' '));
            rest.is_some_and(|rest| rest.contains(phrase))
        };
        WORDINGS.iter().find(matches).map_or(Other, |(.., kind)| *kind)
    }

    /// Whether nothing was executed, and another attempt may succeed.
    pub fn is_retryable(self) -> bool {
        matches!(self, NoQuorum | Loading | TryAgain)
    }

    /// Whether the cause will pass. The command may have been executed.
    pub fn is_transient(self) -> bool {
        self.is_retryable() || self == Unknown
    }

    /// Whether a memory limit has refused the command.
    pub fn is_out_of_memory(self) -> bool {
        matches!(self, OutOfMemory | RequestTooLarge)
    }

    /// Whether the user lacks a permission.
    pub fn is_denied(self) -> bool {
        matches!(self, CommandDenied | AccessDenied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_inside_an_error_do_not_change_its_kind() {
        for error in ["UNKNOWNX a", "ERR there is no job 'NOPERM'", "ERR Unknown field 'already exists'", ""]
        {
            assert_eq!(ErrorKind::of(error), Other, "{error}");
        }
        assert_eq!(ErrorKind::of("LOADING"), Loading);
    }
}
